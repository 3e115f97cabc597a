//! Spaces out the records that are sent unasked, because hundreds at once would overflow a link's
//! queue, which closes the link.

use std::collections::{BTreeMap, VecDeque};

use homing_types::{Mono, NodeId};

use super::limits::{BACKLOG_MAX, BURST_MAX, REPEAT_PAUSE};
use super::wire::ReferenceMessage;

/// The records that wait for each peer.
#[derive(Default)]
pub(super) struct Pacer(BTreeMap<NodeId, Backlog>);

#[derive(Default)]
struct Backlog {
    waiting: VecDeque<ReferenceMessage>,
    /// When all that was sent would have gone at the steady rate.
    caught_up: Mono,
    due: Option<Mono>,
}

impl Backlog {
    /// Takes the newest record if its turn has come, so that a new version overtakes repetitions.
    fn next(&mut self, now: Mono) -> Option<ReferenceMessage> {
        let has_turn = self.caught_up.since(now) < REPEAT_PAUSE * BURST_MAX;
        let note = if has_turn { self.waiting.pop_back() } else { None };
        if note.is_some() {
            self.caught_up = self.caught_up.max(now).after(REPEAT_PAUSE);
        }
        self.due = (!self.waiting.is_empty()).then(|| now.after(REPEAT_PAUSE));
        note
    }
}

impl Pacer {
    /// Returns the record if it can go now. A full backlog drops its oldest, which is repeated later.
    pub(super) fn admit(
        &mut self,
        now: Mono,
        to: NodeId,
        note: ReferenceMessage,
    ) -> Option<ReferenceMessage> {
        let backlog = self.0.entry(to).or_default();
        if backlog.waiting.len() >= BACKLOG_MAX {
            backlog.waiting.pop_front();
        }
        backlog.waiting.push_back(note);
        backlog.next(now)
    }

    /// Takes one record for each peer whose turn has come.
    pub(super) fn release(&mut self, now: Mono) -> Vec<(NodeId, ReferenceMessage)> {
        self.0.iter_mut().filter_map(|(to, backlog)| Some((*to, backlog.next(now)?))).collect()
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.0.values().filter_map(|backlog| backlog.due).min()
    }

    pub(super) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }
}

/// Postpones all but the first few of the deadlines that are due, since each starts DHT lookups.
pub(super) fn stagger(now: Mono) -> impl FnMut(&mut Option<Mono>) {
    const AT_ONCE: u32 = 4;
    let mut due = 0_u32;
    move |deadline: &mut Option<Mono>| {
        if deadline.is_some_and(|at| at <= now) {
            due += 1;
            *deadline = Some(now.after(REPEAT_PAUSE * 4 * due.saturating_sub(AT_ONCE)));
        }
    }
}
