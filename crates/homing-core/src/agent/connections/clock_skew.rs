//! Remembers the peers whose clocks disagree with ours, until a link proves otherwise.

use std::collections::BTreeMap;

use homing_types::{Mono, NodeId, Wall};

use super::Connections;
use crate::agent::context::Context;
use crate::io::Event;
use crate::limits::{CLOCK_EVENT_INTERVAL, CLOCK_SKEW_MEMORY, CLOCK_SKEWS_MAX};

/// The recent disagreements about the time.
#[derive(Default)]
pub(crate) struct ClockSkews {
    /// When each peer's clock last disagreed with ours; `None` stands for unidentified peers.
    peers: BTreeMap<Option<NodeId>, Mono>,
    reported: Option<Mono>,
}

impl ClockSkews {
    pub(crate) fn any(&self, now: Mono) -> bool {
        self.peers.values().any(|at| now.since(*at) < CLOCK_SKEW_MEMORY)
    }

    /// Notes that this agent and a peer have accepted each other's record.
    pub(super) fn on_agreement(&mut self, peer: NodeId) {
        if self.peers.remove(&Some(peer)).is_some() {
            self.peers.remove(&None);
        }
    }

    /// Notes a disagreement, and returns whether it is time to report one.
    fn note(&mut self, now: Mono, peer: Option<NodeId>) -> bool {
        let is_due =
            !self.any(now) || self.reported.is_none_or(|at| now.since(at) >= CLOCK_EVENT_INTERVAL);
        if is_due {
            self.reported = Some(now);
        }
        if self.peers.len() >= CLOCK_SKEWS_MAX {
            self.peers.pop_first();
        }
        self.peers.insert(peer, now);
        is_due
    }
}

impl Context<'_, Connections> {
    /// Reports that a peer's current record, signed at `issued`, is not valid by our clock.
    pub(crate) fn report_untimely_record(&mut self, peer: NodeId, issued: Wall) {
        let (now, signed) = (self.now, |time: Wall| i64::try_from(time.0).unwrap_or(i64::MAX));
        if self.own().clock_skews.note(now.mono, Some(peer)) {
            let offset_ms = Some(signed(now.wall) - signed(issued));
            self.notify(Event::ClockSkew { peer: None, offset_ms });
        }
    }

    /// Reports a disagreement with the peer of a link, which may not be authenticated.
    pub(super) fn report_clock_skew(&mut self, peer: Option<NodeId>, offset_ms: Option<i64>) {
        let (now, skews) = (self.now.mono, &mut self.own().clock_skews);
        // A peer that has only refused our record has just been reported with its own.
        if (peer.is_some() || !skews.any(now)) && skews.note(now, peer) {
            self.notify(Event::ClockSkew { peer, offset_ms });
        }
    }
}
