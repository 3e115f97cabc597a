//! `netcheck`, and the facts about the network that `doctor` and `explain` share with it.

use std::net::{IpAddr, SocketAddr};

use homing_api::agent::HealthItem;
use homing_api::documents::{Netcheck, PeerDiagnosis};
use homing_api::peers::PathKind;
use homing_api::{ApiError, Schema};
use homing_control::network_health::{RELAY_FAULTS, UDP_FAULTS};
use homing_core::message::Network;
use homing_core::view::PeerView;
use homing_transport::paths;
use homing_types::Service;

use super::lookup::TAG_LOOKUP_MAX;
use super::{reason_if_asked, status_of};
use crate::node::Node;

/// What [`Node::lacks_relay_link`] means for an agent that is online.
pub(super) const NO_RELAY_LINK: &str =
    "a relay accepts this agent's connection, but does not answer through it";

impl Node {
    /// Reports network conditions and, optionally, the path to one peer.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        let diagnosis = match peer {
            Some(peer) => Some(self.diagnosis(peer).await?),
            None => None,
        };
        let network = self.shared.transport.network();
        let (global_v4, global_v6) = self.shared.transport.seen_from_outside();
        Ok(Netcheck {
            schema: Schema::new(),
            network: paths::facts_of(network),
            global_v4,
            global_v6,
            nat: nat(network, global_v4, homing_transport::own_v4()).to_owned(),
            relays: self.relay_links(),
            direct: self.query(homing_core::Agent::addresses).await?,
            peer: diagnosis,
            faults: self.conditions(&[&RELAY_FAULTS[..], &UDP_FAULTS[..]].concat()),
            lanes_open: self.lanes_open(&self.views().await?),
        })
    }

    async fn diagnosis(&self, peer: &str) -> Result<PeerDiagnosis, ApiError> {
        let peer = self.one_agent(peer, Service::CARD, &[self.node_id()], TAG_LOOKUP_MAX).await?;
        let view = self.view(&peer).await?;
        let idle = self.idle(std::slice::from_ref(&view)).await?.contains(&view.node_id);
        let reason = reason_if_asked(&self.shared, &view, self.now(), idle);
        let status = status_of(&self.shared, &view, self.now(), idle);
        let path = &status.path;
        let direct = match path.kind {
            PathKind::Direct => path.remote.as_deref().and_then(|a| a.parse().ok()),
            _ => None,
        };
        let published = view.record.iter().flat_map(|record| record.direct.iter().copied());
        Ok(PeerDiagnosis {
            peer: status.peer,
            path: status.path,
            why: reason.as_ref().map(|r| r.text.clone()),
            why_code: reason.as_ref().map(|r| r.code.to_owned()),
            hint: reason.and_then(|r| r.hint),
            their_network: view.network.map(paths::facts_of),
            candidates: direct.into_iter().chain(published).collect(),
            presence: status.presence,
            lanes: status.lanes,
            relay: status.relay,
        })
    }

    /// Lists the visible health conditions that have these codes, in their order.
    pub(super) fn conditions(&self, codes: &[&str]) -> Vec<HealthItem> {
        let visible = self.health();
        codes
            .iter()
            .filter_map(|code| visible.iter().find(|it| it.code == *code).cloned())
            .collect()
    }

    /// Counts the open lanes with these peers, unless lanes are turned off.
    pub(super) fn lanes_open(&self, peers: &[PeerView]) -> Option<usize> {
        let lanes = peers.iter().filter_map(|peer| paths::lanes(peer, &self.shared.transport));
        self.shared.config.tcp_lanes.then(|| lanes.map(|lanes| lanes.open).sum())
    }

    /// Returns whether this agent depends on relays and has a link to none of their nodes. A
    /// relay's connection can be up and yet carry nothing.
    pub(super) fn lacks_relay_link(&self, peers: &[PeerView]) -> bool {
        let public = &self.shared.pointers.servers.relays;
        self.shared.relay.is_none()
            && self.shared.transport.relays().iter().any(|it| !it.relay.is_among(public))
            && !peers.iter().any(|peer| peer.relay.is_some() && !peer.links.is_empty())
    }
}

/// Classifies the NAT. `own` is the source address of the default route.
fn nat(network: Network, seen: Option<SocketAddr>, own: Option<IpAddr>) -> &'static str {
    match network {
        // The NAT type is measured over IPv4 only.
        Network { udp_v4: Some(false), udp_v6: Some(true), .. } => "unknown",
        Network { udp_v4: Some(false), .. } => "udp blocked",
        _ if seen.is_some_and(|seen| Some(seen.ip()) == own) => "none",
        Network { udp_v4: None, .. } | Network { mapping_varies: None, .. } => "unknown",
        Network { mapping_varies: Some(true), .. } => "symmetric",
        Network { mapping_varies: Some(false), .. } => "cone",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nat_is_named_by_what_was_seen_of_it() {
        let own: IpAddr = "192.0.2.7".parse().unwrap();
        let at = |ip: &str| Some(SocketAddr::new(ip.parse().unwrap(), 4_000));
        let measured = |udp_v4, mapping_varies| Network { udp_v4, mapping_varies, udp_v6: None };
        for (network, seen, expected) in [
            (measured(Some(true), None), at("192.0.2.7"), "none"),
            (measured(Some(true), Some(false)), at("198.51.100.1"), "cone"),
            (measured(Some(true), Some(true)), at("198.51.100.1"), "symmetric"),
            (measured(Some(true), None), at("198.51.100.1"), "unknown"),
            (measured(Some(false), None), None, "udp blocked"),
            (Network { udp_v6: Some(true), ..measured(Some(false), None) }, None, "unknown"),
            (measured(None, None), None, "unknown"),
        ] {
            assert_eq!(nat(network, seen, Some(own)), expected, "{network:?}");
        }
    }
}
