//! `homing topic`: events between trusted peers.

use clap::Subcommand;
use homing_types::Topic;

use super::{Outcome, recv};
use crate::render::{Table, words, yes_no};
use crate::session::Session;

/// Publish events or subscribe to them
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("topic"))]
pub(crate) enum TopicCommand {
    /// Publish an event to all subscribed trusted peers
    #[command(after_help = help_text!("topic-pub"))]
    Pub {
        /// The topic name: a-z, 0-9 and . _ - /
        topic: Topic,
        /// The event text, at most 32 KiB
        text: String,
    },
    /// Subscribe to a topic and print its events
    #[command(after_help = help_text!("topic-sub"))]
    Sub {
        /// The topic name: a-z, 0-9 and . _ - /
        topic: Topic,
        /// Read only from this peer: name, address or node ID
        #[arg(long, value_name = "PEER")]
        from: Option<String>,
        /// Stay subscribed after this command exits, until you run `homing topic drop`
        #[arg(long)]
        keep: bool,
        /// Stop after this many events
        #[arg(long, short, value_parser = clap::value_parser!(u32).range(1..))]
        count: Option<u32>,
    },
    /// List subscriptions and subscribers
    #[command(after_help = help_text!("topic-list"))]
    List,
    /// End a subscription made with --keep
    #[command(after_help = help_text!("topic-drop"))]
    Drop {
        /// The topic name
        topic: Topic,
        /// End this peer's subscription to this agent's events, until it next connects
        #[arg(long, value_name = "PEER")]
        subscriber: Option<String>,
    },
}

pub(crate) async fn run(session: &Session, command: TopicCommand) -> Outcome {
    match command {
        TopicCommand::Pub { topic, text } => publish(session, topic, text).await,
        TopicCommand::Sub { topic, from, keep, count } => {
            let client = session.client()?;
            if keep {
                client.keep_topic(topic.clone(), true, None).await?;
            }
            let events = client.follow_topic(&topic, from.as_deref()).await?;
            recv::follow(session, events, count, false).await
        }
        TopicCommand::List => list(session).await,
        TopicCommand::Drop { topic, subscriber } => {
            let done = session.client()?.keep_topic(topic.clone(), false, subscriber).await?;
            let text = match done.changed {
                true => format!("unsubscribed from {topic}\n"),
                false => format!("no persistent subscription to {topic}\n"),
            };
            session.finish(&done, || vec![topic.to_string()], || text)
        }
    }
}

async fn publish(session: &Session, topic: Topic, text: String) -> Outcome {
    let published = session.client()?.publish(topic.clone(), text).await?;
    session.finish(&published, Vec::new, || match published.peers {
        0 => format!("no subscriber of {topic} can receive the event\n"),
        n => format!("queued for {}\n", words::count(n, "peer")),
    })
}

async fn list(session: &Session) -> Outcome {
    let topics = session.client()?.topics().await?;
    let all = || topics.subscriptions.iter().chain(&topics.subscribers);
    let names = || all().map(|s| s.topic.to_string()).collect();
    session.finish(&topics, names, || {
        Table::of(all())
            .column("TOPIC", |s| &s.topic)
            .column("SUBSCRIBER", |s| s.peer.as_ref().map_or("this agent".into(), |p| p.label()))
            .column("PERSISTENT", |s| yes_no(s.keep))
            .render_or("no topics\n")
    })
}
