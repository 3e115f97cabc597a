//! What a node knows about all of its lanes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_base::{InstanceId, Mono};
use homing_system::shares::Shares;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::limits::{LANES_MAX, LANES_PER_PEER_MAX};
use super::sockets::Listeners;
use super::switch::Switch;

/// The lanes of one node.
pub struct Lanes {
    pub(super) room: Semaphore,
    pub(super) shares: Arc<Shares>,
    /// The incoming streams that may get a lane, by connection and stream ID.
    pub(super) hosted: Mutex<BTreeMap<(usize, u64), Weak<Switch>>>,
    pub(super) listeners: Mutex<Weak<Listeners>>,
    pub(super) setbacks: Mutex<BTreeMap<InstanceId, Setback>>,
    /// The TCP connections that were made.
    pub opened: AtomicU64,
    /// The lanes that could not connect, or whose bytes QUIC had to deliver.
    pub failed: AtomicU64,
}

/// What failures have taught about one endpoint.
#[derive(Clone, Copy, Default)]
pub(super) struct Setback {
    /// Whether the host dials, because this side could not reach it.
    pub(super) is_reversed: bool,
    pub(super) pause: Duration,
    pub(super) until: Mono,
}

impl Default for Lanes {
    fn default() -> Self {
        let (hosted, listeners, setbacks, opened, failed) = Default::default();
        let (room, shares) = (Semaphore::new(LANES_MAX), Shares::of(LANES_PER_PEER_MAX));
        Self { room, shares, hosted, listeners, setbacks, opened, failed }
    }
}

impl Lanes {
    /// Counts the lanes that are open or being opened.
    pub fn count(&self) -> usize {
        LANES_MAX - self.room.available_permits()
    }

    pub(super) fn setback(&self, endpoint: InstanceId) -> Setback {
        self.setbacks.lock().get(&endpoint).copied().unwrap_or_default()
    }
}
