//! Simulates NAT mapping, filtering and expiry as described in RFC 4787.
//!
//! ```text
//! inside socket ──outbound──► box (mapping: which outside port?) ──► next layer … ──► internet
//! inside socket ◄──inbound─── box (filtering: who may answer?)  ◄──
//! ```
//! NATs act on individual packets, so the result of hole punching follows from their rules. TCP and
//! hairpinning are not modelled.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use homing_types::Mono;
use serde::Deserialize;

/// How long a mapping lasts after the last outbound packet (RFC 4787 §4.3).
const EXPIRY: Duration = Duration::from_secs(120);

/// How external ports are assigned (RFC 4787 §4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mapping {
    /// The same port is used for all destinations.
    EndpointIndependent,
    /// Each destination gets a different port (a symmetric NAT).
    AddressAndPortDependent,
}

/// Which inbound packets are accepted (RFC 4787 §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filtering {
    /// Accepts packets from any source.
    EndpointIndependent,
    /// Accepts packets from any port of a previously contacted address.
    AddressDependent,
    /// Accepts packets only from a previously contacted address and port.
    AddressAndPortDependent,
}

/// The behaviour of one NAT device.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NatRules {
    /// How external ports are assigned (RFC 4787 §4.1).
    pub mapping: Mapping,
    /// Which inbound packets are accepted (RFC 4787 §5).
    pub filtering: Filtering,
}

/// The type of network that a host is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum NatKind {
    /// A public address without NAT.
    Public,
    /// Independent mapping, no filter.
    FullCone,
    /// Independent mapping, address filter.
    AddressRestricted,
    /// Independent mapping, address and port filter: the common home router.
    PortRestricted,
    /// Dependent mapping, address and port filter.
    Symmetric,
    /// A home router behind a carrier-grade NAT, both port-restricted.
    Cgnat,
    /// A home router behind a symmetric carrier-grade NAT.
    CgnatSymmetric,
    /// TCP only.
    UdpBlocked,
}

impl NatKind {
    /// Returns the NAT devices between the host and the internet, innermost first.
    pub(crate) fn layers(self) -> Vec<NatRules> {
        use Filtering::{AddressAndPortDependent as Port, AddressDependent as Addr};
        use Mapping::{AddressAndPortDependent as Varies, EndpointIndependent as One};
        let rules = |mapping, filtering| NatRules { mapping, filtering };
        match self {
            NatKind::Public | NatKind::UdpBlocked => Vec::new(),
            NatKind::FullCone => vec![rules(One, Filtering::EndpointIndependent)],
            NatKind::AddressRestricted => vec![rules(One, Addr)],
            NatKind::PortRestricted => vec![rules(One, Port)],
            NatKind::Symmetric => vec![rules(Varies, Port)],
            NatKind::Cgnat => vec![rules(One, Port), rules(One, Port)],
            NatKind::CgnatSymmetric => vec![rules(One, Port), rules(Varies, Port)],
        }
    }

    /// Returns whether outbound UDP is allowed.
    pub(crate) fn udp(self) -> bool {
        self != NatKind::UdpBlocked
    }

    /// Returns whether the external port depends on the destination.
    pub(crate) fn mapping_varies(self) -> bool {
        self.layers().iter().any(|rules| rules.mapping == Mapping::AddressAndPortDependent)
    }
}

/// A NAT device and its mapping table.
#[derive(Clone, Debug)]
pub(crate) struct NatBox {
    rules: NatRules,
    outside: Ipv4Addr,
    next_port: u16,
    mappings: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    inside: SocketAddr,
    /// The one destination, for dependent mappings.
    towards: Option<SocketAddr>,
    port: u16,
    last_out: Mono,
    permitted: Vec<(SocketAddr, Mono)>,
}

impl NatBox {
    /// Creates a NAT with the given external address.
    pub(crate) fn new(rules: NatRules, outside: Ipv4Addr) -> Self {
        Self { rules, outside, next_port: 20_000, mappings: Vec::new() }
    }

    /// Translates an outbound packet and returns its external source address.
    pub(crate) fn outbound(&mut self, now: Mono, from: SocketAddr, to: SocketAddr) -> SocketAddr {
        self.mappings.retain(|m| now.since(m.last_out) < EXPIRY);
        let towards = match self.rules.mapping {
            Mapping::EndpointIndependent => None,
            Mapping::AddressAndPortDependent => Some(to),
        };
        let found = self.mappings.iter().position(|m| m.inside == from && m.towards == towards);
        let at = found.unwrap_or_else(|| {
            self.next_port += 1;
            let (port, permitted) = (self.next_port, Vec::new());
            self.mappings.push(Entry { inside: from, towards, port, last_out: now, permitted });
            self.mappings.len() - 1
        });
        let mapping = &mut self.mappings[at];
        mapping.last_out = now;
        mapping.permitted.retain(|(peer, last)| *peer != to && now.since(*last) < EXPIRY);
        mapping.permitted.push((to, now));
        self.address(self.mappings[at].port)
    }

    /// Returns the internal destination of an inbound packet, or `None` if it is filtered.
    pub(crate) fn inbound(
        &self,
        now: Mono,
        to: SocketAddr,
        from: SocketAddr,
    ) -> Option<SocketAddr> {
        let live = |last: Mono| now.since(last) < EXPIRY;
        let mapping =
            self.mappings.iter().find(|m| self.address(m.port) == to && live(m.last_out))?;
        let mut permitted = mapping.permitted.iter().filter(|(_, last)| live(*last));
        let admitted = match self.rules.filtering {
            Filtering::EndpointIndependent => true,
            Filtering::AddressDependent => permitted.any(|(peer, _)| peer.ip() == from.ip()),
            Filtering::AddressAndPortDependent => permitted.any(|(peer, _)| *peer == from),
        };
        admitted.then_some(mapping.inside)
    }

    fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::V4(SocketAddrV4::new(self.outside, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(last: u8, port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], port))
    }

    fn boxed(kind: NatKind) -> NatBox {
        NatBox::new(kind.layers()[0], Ipv4Addr::new(198, 51, 100, 1))
    }

    #[test]
    fn a_symmetric_box_gives_every_destination_its_own_port() {
        let mut nat = boxed(NatKind::Symmetric);
        let one = nat.outbound(Mono(0), addr(1, 1), addr(8, 8));
        let two = nat.outbound(Mono(0), addr(1, 1), addr(9, 9));
        assert_ne!(one, two);
        let mut cone = boxed(NatKind::PortRestricted);
        let one = cone.outbound(Mono(0), addr(1, 1), addr(8, 8));
        let two = cone.outbound(Mono(0), addr(1, 1), addr(9, 9));
        assert_eq!(one, two);
    }

    #[test]
    fn nat_filters_follow_the_rfc() {
        let expectations = [
            (NatKind::FullCone, true, true),
            (NatKind::AddressRestricted, false, true),
            (NatKind::PortRestricted, false, false),
        ];
        for (kind, stranger, other_port) in expectations {
            let mut nat = boxed(kind);
            let outside = nat.outbound(Mono(0), addr(1, 1), addr(8, 8));
            let lets_in = |from| nat.inbound(Mono(1), outside, from).is_some();
            assert!(lets_in(addr(8, 8)), "{kind:?}: the one that was sent to");
            assert_eq!(lets_in(addr(9, 9)), stranger, "{kind:?}: a stranger");
            assert_eq!(lets_in(addr(8, 7)), other_port, "{kind:?}: another port");
        }
    }

    #[test]
    fn a_mapping_expires_after_its_last_packet_out() {
        let mut nat = boxed(NatKind::FullCone);
        let outside = nat.outbound(Mono(0), addr(1, 1), addr(8, 8));
        let late = Mono(0).after(Duration::from_secs(121));
        assert_eq!(nat.inbound(late, outside, addr(8, 8)), None);
    }
}
