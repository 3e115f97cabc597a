//! This agent's topic subscriptions and subscribers.
//!
//! A subscription with `keep` is saved on both sides until the subscriber ends it. Others end when
//! the subscriber stops listening or restarts.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{InstanceId, NodeId, Topic};

use super::limits::TOPICS_MAX;
use super::outbox::LimitReached;
use super::wire::Mail;
use super::{Messages, MessagesOutput};
use crate::io::{MessageWrite, Subscription};

#[derive(Debug)]
pub(super) struct Topics {
    me: NodeId,
    /// Topics that currently have a local listener.
    live: BTreeSet<Topic>,
    /// Topics with a persistent subscription.
    kept: BTreeSet<Topic>,
    /// Each peer's subscriptions and whether they are persistent.
    subscribers: BTreeMap<NodeId, BTreeMap<Topic, bool>>,
    /// The last known instance of each connected peer and subscriber.
    instances: BTreeMap<NodeId, InstanceId>,
}

impl Topics {
    pub(super) fn new(me: NodeId, stored: Vec<(NodeId, Topic)>) -> Self {
        let mut topics = Self {
            me,
            live: BTreeSet::new(),
            kept: BTreeSet::new(),
            subscribers: BTreeMap::new(),
            instances: BTreeMap::new(),
        };
        for (who, topic) in stored {
            match who == me {
                true => drop(topics.kept.insert(topic)),
                false => drop(topics.subscribers.entry(who).or_default().insert(topic, true)),
            }
        }
        topics
    }

    pub(super) fn keeps(&self, topic: &Topic) -> bool {
        self.kept.contains(topic)
    }

    pub(super) fn listens(&self, topic: &Topic) -> bool {
        self.live.contains(topic)
    }

    /// Returns a topic's subscribers and whether each is persistent.
    pub(super) fn subscribers(&self, topic: &Topic) -> Vec<(NodeId, bool)> {
        let wanting = self.subscribers.iter();
        wanting.filter_map(|(peer, list)| Some((*peer, *list.get(topic)?))).collect()
    }

    /// Drops a peer's non-persistent subscriptions if it has restarted.
    pub(super) fn on_up(&mut self, peer: NodeId, instance: InstanceId) {
        if self.instances.insert(peer, instance) == Some(instance) {
            return;
        }
        if let Some(list) = self.subscribers.get_mut(&peer) {
            list.retain(|_, keep| *keep);
        }
    }

    pub(super) fn on_down(&mut self, peer: NodeId) {
        if !self.subscribers.contains_key(&peer) {
            self.instances.remove(&peer);
        }
    }

    /// Replaces a peer's subscriptions and returns the changes to persist.
    pub(super) fn on_list(&mut self, peer: NodeId, list: Vec<Subscription>) -> Vec<MessageWrite> {
        let new: BTreeMap<Topic, bool> =
            list.into_iter().map(|Subscription { topic, keep }| (topic, keep)).collect();
        let old = match new.is_empty() {
            true => self.subscribers.remove(&peer),
            false => self.subscribers.insert(peer, new.clone()),
        };
        let old = old.unwrap_or_default();
        let kept = |list: &BTreeMap<Topic, bool>| -> BTreeSet<Topic> {
            list.iter().filter(|(_, keep)| **keep).map(|(topic, _)| topic.clone()).collect()
        };
        let (old, new) = (kept(&old), kept(&new));
        let begun = new.difference(&old).cloned().map(|t| MessageWrite::Subscriber(peer, t));
        let ended = old.difference(&new).cloned().map(|t| MessageWrite::ForgetSubscriber(peer, t));
        begun.chain(ended).collect()
    }

    fn list(&self) -> Vec<Subscription> {
        let all: BTreeSet<&Topic> = self.live.union(&self.kept).collect();
        let wanted = |topic: &Topic| Subscription { keep: self.keeps(topic), topic: topic.clone() };
        all.into_iter().map(wanted).collect()
    }

    fn peers(&self) -> Vec<NodeId> {
        self.instances.keys().copied().collect()
    }
}

impl Messages {
    /// Replaces the non-persistent subscriptions.
    ///
    /// # Errors
    /// [`LimitReached`] if the total would exceed [`TOPICS_MAX`].
    pub fn listen(&mut self, topics: Vec<Topic>) -> Result<bool, LimitReached> {
        let live: BTreeSet<Topic> = topics.into_iter().collect();
        check(live.union(&self.topics.kept).count())?;
        let before = self.topics.list();
        self.topics.live = live;
        Ok(self.broadcast_topics(&before))
    }

    /// Starts or ends a persistent subscription and returns whether anything changed.
    ///
    /// # Errors
    /// [`LimitReached`] if the total would exceed [`TOPICS_MAX`].
    pub fn keep(&mut self, topic: Topic, keep: bool) -> Result<bool, LimitReached> {
        let before = self.topics.list();
        let changed = match keep {
            true => {
                check(before.len() + usize::from(before.iter().all(|s| s.topic != topic)))?;
                self.topics.kept.insert(topic.clone())
            }
            false => self.topics.kept.remove(&topic),
        };
        if changed {
            let me = self.topics.me;
            self.persist(match keep {
                true => MessageWrite::Subscriber(me, topic),
                false => MessageWrite::ForgetSubscriber(me, topic),
            });
        }
        self.broadcast_topics(&before);
        Ok(changed)
    }

    /// Drops the non-persistent subscriptions of a peer that has gone. Its next link would bring them.
    pub(crate) fn forget_listener(&mut self, peer: NodeId) {
        let Some(list) = self.topics.subscribers.get_mut(&peer) else { return };
        list.retain(|_, keep| *keep);
        if list.is_empty() {
            self.topics.subscribers.remove(&peer);
            self.topics.on_down(peer);
        }
    }

    /// Ends a peer's subscription to a topic, and returns whether it had one. If the peer still wants
    /// it, its next link brings it back, so the events that it has missed until now stay queued.
    pub fn drop_subscriber(&mut self, peer: NodeId, topic: Topic) -> bool {
        let Some(list) = self.topics.subscribers.get_mut(&peer) else { return false };
        let was_subscribed = list.remove(&topic).is_some();
        self.persist(MessageWrite::ForgetSubscriber(peer, topic));
        was_subscribed
    }

    /// Returns this agent's subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<Subscription> {
        self.topics.list()
    }

    /// Returns peers' subscriptions to this agent's topics.
    #[must_use]
    pub fn subscribers(&self) -> Vec<(NodeId, Subscription)> {
        let lists = self.topics.subscribers.iter();
        let one =
            |(topic, keep): (&Topic, &bool)| Subscription { topic: topic.clone(), keep: *keep };
        lists.flat_map(|(peer, list)| list.iter().map(|s| (*peer, one(s)))).collect()
    }

    fn broadcast_topics(&mut self, before: &[Subscription]) -> bool {
        let changed = self.topics.list() != before;
        if changed {
            let connected = self.topics.peers().into_iter().filter(|p| self.outbox.is_up(*p));
            connected.collect::<Vec<_>>().into_iter().for_each(|peer| self.send_topics(peer));
        }
        changed
    }

    /// Sends the subscription list over a new link unless it is empty.
    pub(super) fn send_topics_if_any(&mut self, peer: NodeId) {
        if !self.topics.list().is_empty() {
            self.send_topics(peer);
        }
    }

    pub(super) fn send_topics(&mut self, to: NodeId) {
        let mail = Mail::Topics(self.topics.list());
        self.outputs.push_back(MessagesOutput::Send { to, mail });
    }
}

fn check(count: usize) -> Result<(), LimitReached> {
    match count {
        0..=TOPICS_MAX => Ok(()),
        _ => Err(LimitReached { what: "topics", max: TOPICS_MAX }),
    }
}
