//! Keeps one peer's burst from taking every place in a listener's queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use homing_types::{NodeId, Service};
use tokio::sync::Semaphore;

/// The places in one queue that a peer may hold or wait for before its streams are accepted. Its
/// other streams line up behind those of other peers.
const ANSWERS_PER_PEER_MAX: usize = 256;

/// Lets each peer's streams to a service take turns.
#[derive(Debug, Default)]
pub(super) struct Turns {
    lines: BTreeMap<(NodeId, Service), Weak<Semaphore>>,
    /// The size beyond which the empty lines are removed.
    sweep_at: usize,
}

impl Turns {
    pub(super) fn line(&mut self, peer: NodeId, service: &Service) -> Arc<Semaphore> {
        if self.lines.len() > self.sweep_at {
            self.lines.retain(|_, line| line.strong_count() > 0);
            self.sweep_at = 2 * self.lines.len();
        }
        let known = self.lines.entry((peer, service.clone())).or_default();
        let line =
            known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(ANSWERS_PER_PEER_MAX)));
        *known = Arc::downgrade(&line);
        line
    }
}
