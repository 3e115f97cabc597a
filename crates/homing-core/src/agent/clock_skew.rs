//! Remembers the peers whose clocks disagree with ours, until a link proves otherwise.

use homing_base::{Mono, NodeId, Now, Wall};

use super::Agent;
use crate::io::Event;
use crate::limits::{CLOCK_EVENT_INTERVAL, CLOCK_SKEW_MEMORY, CLOCK_SKEWS_MAX};

impl Agent {
    /// Returns whether a peer's clock has disagreed with ours recently, and not agreed since.
    #[must_use]
    pub fn has_clock_skew(&self, now: Now) -> bool {
        self.clock_skews.values().any(|at| now.mono.since(*at) < CLOCK_SKEW_MEMORY)
    }

    /// Reports that a peer's current record, signed at `issued`, is not valid by our clock.
    pub(super) fn report_untimely_record(&mut self, now: Now, peer: NodeId, issued: Wall) {
        let signed = |time: Wall| i64::try_from(time.0).unwrap_or(i64::MAX);
        self.record_clock_skew(now, Some(peer), None, Some(signed(now.wall) - signed(issued)));
    }

    /// Reports a disagreement with the peer of a link, which may not be authenticated.
    pub(super) fn report_clock_skew(
        &mut self,
        now: Now,
        peer: Option<NodeId>,
        offset_ms: Option<i64>,
    ) {
        // A peer that has only refused our record has just been reported with its own.
        if peer.is_some() || !self.has_clock_skew(now) {
            self.record_clock_skew(now, peer, peer, offset_ms);
        }
    }

    fn record_clock_skew(
        &mut self,
        now: Now,
        source: Option<NodeId>,
        peer: Option<NodeId>,
        offset_ms: Option<i64>,
    ) {
        let is_recent = |at: Mono| now.mono.since(at) < CLOCK_EVENT_INTERVAL;
        if !self.has_clock_skew(now) || !self.clock_event_at.is_some_and(is_recent) {
            self.clock_event_at = Some(now.mono);
            self.notify(Event::ClockSkew { peer, offset_ms });
        }
        if self.clock_skews.len() >= CLOCK_SKEWS_MAX {
            self.clock_skews.pop_first();
        }
        self.clock_skews.insert(source, now.mono);
    }

    /// Notes that this agent and a peer have accepted each other's record.
    pub(super) fn on_clocks_agree(&mut self, peer: NodeId) {
        if self.clock_skews.remove(&Some(peer)).is_some() {
            self.clock_skews.remove(&None);
        }
    }
}
