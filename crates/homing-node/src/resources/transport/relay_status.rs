//! The latest known state of each relay.

use std::collections::BTreeMap;

use homing_base::RelayRef;
use homing_core::io::EndpointFacts;
use iroh::RelayUrl;
use parking_lot::Mutex;
use tokio::sync::watch;

/// One relay's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayHealth {
    /// The relay, as configured.
    pub relay: RelayRef,
    /// A description of the failure, or `None` if the relay appears healthy.
    pub error: Option<String>,
}

impl RelayHealth {
    /// Explains why a relay is not connected.
    pub(crate) fn why_down(&self) -> &str {
        self.error.as_deref().unwrap_or("no connection has been established")
    }
}

/// What the health conditions of the network are derived from.
pub(crate) struct NetworkState {
    pub(crate) facts: EndpointFacts,
    pub(crate) relays: Vec<RelayHealth>,
    /// The MTU, if it is too small for QUIC.
    pub(crate) insufficient_mtu: Option<u32>,
}

/// The health of all configured relays.
pub(super) struct Health {
    pub(super) down: Mutex<BTreeMap<RelayRef, String>>,
    pub(super) removed: tokio::sync::Mutex<BTreeMap<RelayRef, RelayUrl>>,
    pub(super) changed: watch::Sender<()>,
}

impl Health {
    pub(super) fn new() -> Self {
        Self {
            down: Mutex::default(),
            removed: tokio::sync::Mutex::default(),
            changed: watch::Sender::new(()),
        }
    }

    /// Wakes when a relay went down or came up.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns every relay's state, in configured order.
    pub(super) fn all(&self, configured: &[RelayRef]) -> Vec<RelayHealth> {
        let down = self.down();
        let state = |r: &RelayRef| RelayHealth { relay: r.clone(), error: down.get(r).cloned() };
        configured.iter().map(state).collect()
    }

    /// Returns the healthy relays, or all of them if none is healthy.
    pub(super) fn usable(&self, configured: &[RelayRef]) -> Vec<RelayRef> {
        let down = self.down();
        let usable: Vec<_> = configured.iter().filter(|r| !down.contains_key(r)).cloned().collect();
        if usable.is_empty() { configured.to_vec() } else { usable }
    }

    pub(super) fn is_down(&self, relay: &RelayRef) -> bool {
        self.down().contains_key(relay)
    }

    pub(super) fn down(&self) -> parking_lot::MutexGuard<'_, BTreeMap<RelayRef, String>> {
        self.down.lock()
    }
}
