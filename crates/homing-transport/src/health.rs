//! The state of the relays and lanes in use, for diagnosis.

use homing_core::io::EndpointFacts;
use homing_core::message::Network;
use homing_types::RelayRef;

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
    pub fn why_down(&self) -> &str {
        self.error.as_deref().unwrap_or("no connection has been established")
    }
}

/// What the health conditions of the network are derived from.
pub struct NetworkState {
    /// What the endpoint knows about its own connectivity.
    pub facts: EndpointFacts,
    /// The measurements in `facts`, corrected by the direct paths that work.
    pub network: Network,
    /// What is wrong on the way to each relay.
    pub faults: Vec<(RelayRef, RelayFault)>,
    /// The state of the connection to each relay.
    pub relays: Vec<RelayHealth>,
    /// The MTU, if it is too small for QUIC.
    pub insufficient_mtu: Option<u32>,
}

/// A fault on the way to a relay. The connection may work in spite of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayFault {
    /// Its name does not resolve, and no earlier address is known.
    Dns,
    /// Its name does not resolve, so the last good addresses are used.
    DnsStale,
    /// Its name took seconds to resolve.
    DnsSlow,
    /// IPv6 stayed silent, while IPv4 connected.
    Ipv6,
    /// Full packets were lost, so the connection sends small ones.
    Mtu,
}

/// The TCP lanes with one endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LaneState {
    /// The lanes that are connected, whichever side has opened them.
    pub open: usize,
    /// Why the latest lane was given up, until another one works.
    pub fault: Option<LaneFault>,
}

/// Why a lane was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneFault {
    /// TCP did not connect.
    Unconnected,
    /// The connection ended, stalled or delivered wrong bytes.
    Broken,
    /// It carried much less than QUIC.
    Slow,
}
