//! Queues events for subscribers, and a gap for each event that a subscriber will not get.
//!
//! A gap travels in the subscriber's queue like an event, so it is saved, repeated and ordered like
//! one. Losses in a row share one gap.

use homing_types::{NodeId, Now, Topic};

use super::limits::{LIFETIME, LIVE_EVENT_LIFETIME, OUTBOX_PEER_BYTES_MAX, OUTBOX_PEER_MAX};
use super::outbox::RemovedMessage;
use super::{Messages, SendError, check};
use crate::io::{Envelope, MessageKind, MessageWrite, Outgoing, Placement, Publication};

/// What a subscriber may expect of this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It gets every event for which its queue has room.
    Present,
    /// It may never return, so it must not fill the outbox for the others.
    Away,
    /// It is away and has a successor, so its losses are not errors.
    Replaced,
    /// It may not subscribe.
    Denied,
}

impl Messages {
    /// Queues an event for each subscriber that has room for it.
    ///
    /// # Errors
    /// If the body is too long or malformed.
    pub fn publish(
        &mut self,
        now: Now,
        topic: &Topic,
        body: &[u8],
        standing: impl Fn(NodeId) -> Standing,
    ) -> Result<Publication, SendError> {
        let parcel = self.envelope(now, MessageKind::Event, topic, body.to_vec());
        check(&parcel)?;
        let (count, bytes) = self.outbox.len();
        let is_crowded = count >= OUTBOX_PEER_MAX || bytes >= OUTBOX_PEER_BYTES_MAX;

        let mut publication = Publication::default();
        for (to, keep) in self.topics.subscribers(topic) {
            let standing = standing(to);
            if standing == Standing::Denied || !(keep || self.outbox.is_up(to)) {
                continue;
            }
            let may_queue = standing == Standing::Present || !is_crowded;
            let make = |number| outgoing(now, number, to, parcel.clone(), keep);
            if may_queue && let Ok(message) = self.outbox.put(now.mono, to, keep, make) {
                self.on_queued(now, message, keep);
                publication.queued += 1;
                continue;
            }

            self.stats.refused += 1;
            self.queue_gap(now, to, topic, 1, keep);
            if standing != Standing::Replaced {
                publication.missed_by.push(to);
            }
        }
        self.pump(now);
        Ok(publication)
    }

    /// Leaves a gap in the place of an event or a gap that has expired, while the subscription lasts.
    pub(super) fn on_event_expired(&mut self, now: Now, left: &RemovedMessage) {
        let Outgoing { to, parcel, .. } = &left.message;
        let Some(topic) = &parcel.topic else { return };
        let subscription = self.topics.subscribers(topic).into_iter().find(|(peer, _)| peer == to);
        if let Some((_, keep)) = subscription
            && (keep || parcel.kind == MessageKind::Event)
        {
            self.queue_gap(now, *to, topic, parcel.missed().unwrap_or(1), keep);
        }
    }

    fn queue_gap(&mut self, now: Now, to: NodeId, topic: &Topic, missed: u64, keep: bool) {
        let (number, earlier) = self.outbox.take_gap(to, topic).unzip();
        let missed = missed.saturating_add(earlier.unwrap_or(0));
        // It gets a new ID, because the earlier gap may have arrived before a restart.
        let parcel = self.envelope(now, MessageKind::Gap, topic, missed.to_string().into_bytes());
        let make = |number| outgoing(now, number, to, parcel, keep);
        let message = self.outbox.put_gap(now.mono, keep, number, make);
        self.on_queued(now, message, keep);
    }

    fn envelope(&mut self, now: Now, kind: MessageKind, topic: &Topic, body: Vec<u8>) -> Envelope {
        Envelope { id: self.random_id(), created: now.wall, kind, topic: Some(topic.clone()), body }
    }

    fn on_queued(&mut self, now: Now, message: Outgoing, keep: bool) {
        self.schedule_expiry(now, &message);
        if keep {
            self.persist(MessageWrite::Outgoing(message));
        }
    }
}

fn outgoing(now: Now, number: u64, to: NodeId, parcel: Envelope, keep: bool) -> Outgoing {
    let expires = now.wall.after(if keep { LIFETIME } else { LIVE_EVENT_LIFETIME });
    Outgoing { number, to, parcel, expires, source: None, placement: Placement::Fixed }
}
