//! Answers the questions of `doctor`, `netcheck` and delayed calls from what the transport has seen.

use homing_core::io::DialTarget;
use homing_core::message::Network;
use homing_os::clock;
use homing_types::RelayRef;

use crate::activity::acknowledgements;
use crate::health::NetworkState;
use crate::{Transport, limits, network_watch};

impl Transport {
    /// Returns what the health conditions of the network are derived from.
    pub fn network_state(&self) -> NetworkState {
        NetworkState {
            facts: self.facts(),
            network: self.network(),
            faults: self.shared.relays.faults(),
            relays: self.relays(),
            insufficient_mtu: self.insufficient_mtu(),
        }
    }

    /// Returns what is known about UDP. A direct path proves that it works, even if the relay's UDP
    /// ports are closed.
    pub fn network(&self) -> Network {
        let mut network = self.shared.facts.borrow().network;
        if network.udp_v4 == Some(true) || network.udp_v6 == Some(true) {
            return network;
        }
        let direct = self.shared.links.any_direct_address();
        match direct.map(|it| self.shared.ports.behind(it).unwrap_or(it)) {
            Some(address) if address.is_ipv4() => network.udp_v4 = Some(true),
            Some(_) => network.udp_v6 = Some(true),
            None => {}
        }
        network
    }

    /// Returns the relays that are connected. One without an error may still be connecting.
    pub fn connected_relays(&self) -> Vec<RelayRef> {
        self.shared.relays.connected()
    }

    /// Returns whether this node has relays, and reaches none of them.
    pub fn has_lost_relays(&self) -> bool {
        self.shared.relays.are_unreachable()
    }

    /// Returns whether this node reaches no relay and hears no peer, which overload does not explain.
    pub fn is_cut_off(&self) -> bool {
        let is_long_ago = |at| clock::since_boot().since(at) >= limits::CUT_OFF_AFTER;
        self.has_lost_relays() && self.shared.links.heard_at().is_none_or(is_long_ago)
    }

    /// Counts the acknowledgements on the connections that carry streams to a target.
    pub fn stream_acknowledgements(&self, target: &DialTarget) -> u64 {
        let DialTarget::Endpoint { endpoint, .. } = target else { return 0 };
        self.shared.streams.connections_with(*endpoint).iter().map(acknowledgements).sum()
    }

    /// Returns the MTU towards the relay if UDP fails and that MTU is too small for QUIC.
    pub fn insufficient_mtu(&self) -> Option<u32> {
        let facts = self.facts();
        if !facts.network.is_udp_blocked() {
            return None;
        }
        let relay = facts.relays.first().and_then(|relay| relay.authority().parse().ok());
        network_watch::mtu_v4(relay).filter(|mtu| *mtu < limits::MTU_V4_MIN)
    }
}
