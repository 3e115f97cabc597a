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
    #[doc(hidden)]
    pub fn why_down(&self) -> &str {
        self.error.as_deref().unwrap_or("no connection has been established")
    }
}

/// What the health conditions of the network are derived from.
pub struct NetworkState {
    /// What the endpoint knows about its own connectivity.
    pub facts: EndpointFacts,
    /// The state of the connection to each relay.
    pub relays: Vec<RelayHealth>,
    /// The MTU, if it is too small for QUIC.
    pub insufficient_mtu: Option<u32>,
}
