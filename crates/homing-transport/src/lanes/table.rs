//! What a node knows about all of its lanes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};

use homing_os::clock;
use homing_os::shares::Shares;
use homing_types::InstanceId;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::Semaphore;

use super::limits::{LANES_MAX, LANES_PER_PEER_MAX};
use super::sockets::Listeners;
use super::switch::Switch;
use crate::choice::lane::Choice;
use crate::health::{LaneFault, LaneState};

/// The lanes of one node.
pub struct Lanes {
    pub(super) room: Semaphore,
    pub(super) shares: Arc<Shares>,
    /// The incoming streams that may get a lane, by connection and stream ID.
    pub(super) hosted: Mutex<BTreeMap<(usize, u64), Weak<Switch>>>,
    pub(super) listeners: Mutex<Weak<Listeners>>,
    pub(super) peers: Mutex<BTreeMap<InstanceId, Peer>>,
    /// The TCP connections that were made.
    pub opened: AtomicU64,
    /// The lanes that could not connect, or whose bytes QUIC had to deliver.
    pub failed: AtomicU64,
}

/// The lanes with one endpoint.
#[derive(Default)]
pub(super) struct Peer {
    pub(super) choice: Choice,
    /// Cloned for each lane that is connected.
    pub(super) open: Arc<()>,
}

impl Default for Lanes {
    fn default() -> Self {
        Self {
            room: Semaphore::new(LANES_MAX),
            shares: Shares::of(LANES_PER_PEER_MAX),
            hosted: Mutex::default(),
            listeners: Mutex::default(),
            peers: Mutex::default(),
            opened: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }
}

impl Lanes {
    /// Counts the lanes that are open or being opened.
    pub fn count(&self) -> usize {
        LANES_MAX - self.room.available_permits()
    }

    /// Describes the lanes with one endpoint.
    pub fn with(&self, endpoint: InstanceId) -> LaneState {
        self.peers.lock().get(&endpoint).map_or_else(LaneState::default, |peer| LaneState {
            open: Arc::strong_count(&peer.open) - 1,
            fault: peer.choice.fault(),
        })
    }

    /// Returns the fault for which no lane is to be opened with an endpoint now.
    pub(super) fn pause(&self, endpoint: InstanceId) -> Option<LaneFault> {
        self.peers.lock().get(&endpoint)?.choice.pause(clock::since_boot())
    }

    /// Returns whether the endpoint is to dial the lanes that this side offers.
    pub(super) fn is_reversed(&self, endpoint: InstanceId) -> bool {
        self.peers.lock().get(&endpoint).is_some_and(|peer| peer.choice.is_reversed())
    }

    /// Locks the entry of an endpoint that has or had a lane.
    pub(super) fn peer(&self, endpoint: InstanceId) -> MappedMutexGuard<'_, Peer> {
        MutexGuard::map(self.peers.lock(), |peers| peers.entry(endpoint).or_default())
    }
}
