//! Limits the refused calls that are written, since anyone could use them to push out the rest.

use std::collections::HashMap;

use homing_api::calls::{Call, CallOutcome};
use homing_types::rate::Bucket;
use homing_types::{Mono, NodeId};

use crate::limits::{REFUSALS_IN_ALL, REFUSALS_PER_PEER, REFUSED_PEERS_MAX};

/// The allowances for refused calls.
#[derive(Default)]
pub(crate) struct Refusals {
    peers: HashMap<Option<NodeId>, Bucket>,
    all: Option<Bucket>,
    /// When the full allowances were last forgotten.
    swept: Mono,
}

impl Refusals {
    /// Returns whether a call is to be written.
    pub(crate) fn admit(&mut self, now: Mono, call: &Call) -> bool {
        if !matches!(call.outcome, CallOutcome::Denied | CallOutcome::Limited) {
            return true;
        }
        if self.peers.len() >= REFUSED_PEERS_MAX && now.since(self.swept).as_secs() >= 60 {
            self.peers.retain(|_, bucket| !bucket.is_full(now));
            self.swept = now;
        }
        let has_own = self.peers.len() < REFUSED_PEERS_MAX || self.peers.contains_key(&call.peer);
        let bucket = |(burst, per_minute): (u64, u64)| Bucket::new(now, burst, per_minute);
        let own = self.peers.entry(call.peer.filter(|_| has_own));
        own.or_insert_with(|| bucket(REFUSALS_PER_PEER)).take(now)
            && self.all.get_or_insert_with(|| bucket(REFUSALS_IN_ALL)).take(now)
    }
}
