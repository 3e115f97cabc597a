//! The state of the relays in use.

use homing_base::RelayRef;
use homing_core::io::EndpointFacts;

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
