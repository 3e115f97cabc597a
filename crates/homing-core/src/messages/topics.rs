//! This agent's topic subscriptions and subscribers.
//!
//! A subscription with `keep` is saved on both sides until the subscriber ends it. Others end when
//! the subscriber stops listening or restarts.
//!
//! A subscriber that returns without its store has forgotten what it kept, so its lists cannot end
//! those subscriptions. The publisher tells it apart by the ID of its inbox, and goes on queueing.
//! It also reminds the subscriber, which takes a subscription over as soon as a program listens.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{InstanceId, NodeId, Topic};

use super::limits::TOPICS_MAX;
use super::outbox::LimitReached;
use super::wire::Mail;
use super::{Messages, MessagesOutput, Rights};
use crate::io::{InboxId, MessageWrite, Subscription};

/// How long a peer's subscription lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Term {
    /// While the peer listens.
    Live,
    /// Until a list for this inbox omits it. A subscription that 0.5.0 stored names none.
    Kept(Option<InboxId>),
}

impl Term {
    fn is_kept(self) -> bool {
        self != Self::Live
    }
}

#[derive(Debug)]
pub(super) struct Topics {
    me: NodeId,
    /// Topics that currently have a local listener.
    live: BTreeSet<Topic>,
    /// Topics with a persistent subscription.
    kept: BTreeSet<Topic>,
    /// Each peer's subscriptions.
    subscribers: BTreeMap<NodeId, BTreeMap<Topic, Term>>,
    /// The last known instance of each connected peer and subscriber.
    instances: BTreeMap<NodeId, InstanceId>,
}

impl Topics {
    pub(super) fn new(me: NodeId, stored: Vec<(NodeId, Topic, Option<InboxId>)>) -> Self {
        let mut topics = Self {
            me,
            live: BTreeSet::new(),
            kept: BTreeSet::new(),
            subscribers: BTreeMap::new(),
            instances: BTreeMap::new(),
        };
        for (who, topic, inbox) in stored {
            if who == me {
                topics.kept.insert(topic);
            } else {
                topics.subscribers.entry(who).or_default().insert(topic, Term::Kept(inbox));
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
        wanting.filter_map(|(peer, list)| Some((*peer, list.get(topic)?.is_kept()))).collect()
    }

    /// Returns whether a peer has a persistent subscription to a topic.
    pub(super) fn is_kept_by(&self, peer: NodeId, topic: &Topic) -> bool {
        let term = self.subscribers.get(&peer).and_then(|list| list.get(topic));
        term.is_some_and(|term| term.is_kept())
    }

    /// Drops a peer's non-persistent subscriptions if it has restarted.
    pub(super) fn on_up(&mut self, peer: NodeId, instance: InstanceId) {
        if self.instances.insert(peer, instance) == Some(instance) {
            return;
        }
        if let Some(list) = self.subscribers.get_mut(&peer) {
            list.retain(|_, term| term.is_kept());
        }
    }

    pub(super) fn on_down(&mut self, peer: NodeId) {
        if !self.subscribers.contains_key(&peer) {
            self.instances.remove(&peer);
        }
    }

    /// Returns the subscriptions that a peer has after it has sent this list.
    fn after_list(
        &self,
        peer: NodeId,
        list: &[Subscription],
        inbox: Option<InboxId>,
    ) -> BTreeMap<Topic, Term> {
        let mut terms = BTreeMap::new();
        for Subscription { topic, keep } in list {
            terms.insert(topic.clone(), if *keep { Term::Kept(inbox) } else { Term::Live });
        }

        // What another inbox has kept stays, unless this one has taken it over. A peer could name
        // ever new inboxes, so a list and these together have twice the limit of a list.
        for (topic, old) in self.subscribers.get(&peer).into_iter().flatten() {
            let is_forgotten = old.is_kept() && *old != Term::Kept(inbox);
            let is_renewed = terms.get(topic).is_some_and(|new| new.is_kept());
            if is_forgotten && !is_renewed && terms.len() < 2 * TOPICS_MAX {
                terms.insert(topic.clone(), *old);
            }
        }
        terms
    }

    /// Replaces a peer's subscriptions and returns the changes to persist.
    fn replace(&mut self, peer: NodeId, new: BTreeMap<Topic, Term>) -> Vec<MessageWrite> {
        let old = self.subscribers.remove(&peer).unwrap_or_default();

        let mut writes = Vec::new();
        for (topic, term) in &new {
            if let Term::Kept(inbox) = term
                && old.get(topic) != Some(term)
            {
                writes.push(MessageWrite::Subscriber(peer, topic.clone(), *inbox));
            }
        }
        for (topic, term) in old {
            if term.is_kept() && !new.get(&topic).is_some_and(|new| new.is_kept()) {
                writes.push(MessageWrite::ForgetSubscriber(peer, topic));
            }
        }

        if !new.is_empty() {
            self.subscribers.insert(peer, new);
        }
        writes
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
                true => MessageWrite::Subscriber(me, topic, None),
                false => MessageWrite::ForgetSubscriber(me, topic),
            });
        }
        self.broadcast_topics(&before);
        Ok(changed)
    }

    /// Applies a peer's list of subscriptions. A peer that may not subscribe loses them all.
    pub(super) fn on_topics(
        &mut self,
        peer: NodeId,
        list: &[Subscription],
        inbox: Option<InboxId>,
        rights: Rights,
    ) {
        let terms = if rights.trusted && rights.topic {
            self.topics.after_list(peer, list, inbox)
        } else {
            BTreeMap::new()
        };
        for write in self.topics.replace(peer, terms) {
            self.persist(write);
        }

        self.remind(peer, inbox);
        self.outbox.retry_now(peer);
        self.outbox.resume_topics(peer, |topic| {
            list.iter().any(|it| it.topic == *topic) || !self.topics.is_kept_by(peer, topic)
        });
    }

    /// Names the persistent subscriptions that a peer may have forgotten, before their events go out.
    /// Those of its present inbox need no reminder.
    pub(super) fn remind(&mut self, peer: NodeId, present: Option<InboxId>) {
        for (topic, term) in self.topics.subscribers.get(&peer).into_iter().flatten() {
            if let Term::Kept(Some(inbox)) = *term
                && present != Some(inbox)
            {
                let mail = Mail::Kept(inbox, topic.clone());
                self.outputs.push_back(MessagesOutput::Send { to: peer, mail });
            }
        }
    }

    /// Takes over an earlier host's subscription to a topic that a program listens to. Otherwise the
    /// events that were kept for this agent would be lost if that program ended before reading them all.
    pub(super) fn on_reminder(&mut self, inbox: InboxId, topic: Topic) {
        if self.inbox_id != Some(inbox) && self.topics.listens(&topic) {
            // The topic is in the list already, so it is within the limit.
            let _ = self.keep(topic, true);
        }
    }

    /// Drops the non-persistent subscriptions of a peer that has gone. Its next link would bring them.
    pub(crate) fn forget_listener(&mut self, peer: NodeId) {
        let Some(list) = self.topics.subscribers.get_mut(&peer) else { return };
        list.retain(|_, term| term.is_kept());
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
        self.outbox.resume_topics(peer, |paused| *paused == topic);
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
        let one = |(topic, term): (&Topic, &Term)| Subscription {
            topic: topic.clone(),
            keep: term.is_kept(),
        };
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
        // Naming the inbox costs a write, which only a persistent subscription needs.
        let inbox = if self.topics.kept.is_empty() { self.inbox_id } else { Some(self.inbox_id()) };
        let mail = Mail::Topics(self.topics.list(), inbox);
        self.outputs.push_back(MessagesOutput::Send { to, mail });
    }
}

fn check(count: usize) -> Result<(), LimitReached> {
    match count {
        0..=TOPICS_MAX => Ok(()),
        _ => Err(LimitReached { what: "topics", max: TOPICS_MAX }),
    }
}
