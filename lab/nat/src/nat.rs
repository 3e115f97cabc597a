//! NAT types, their RFC 4787 behaviour and the nftables rules that implement them.
//!
//! Linux preserves a source port while it is free, so masquerading is endpoint-independent. Without
//! an INPUT firewall ([`Nat::Masquerade`]), an early inbound probe takes the port and the outbound
//! flow gets a different one. Carrier-grade NAT is two nested routers; see [`crate::topology`].

use std::fmt;

/// A router's NAT type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Nat {
    /// One public port per inside port; any host may send to it.
    FullCone,
    /// One public port per inside port; only replies are let in.
    PortRestricted,
    /// A default Linux container host: masquerading without an INPUT firewall.
    Masquerade,
    /// A different public port for each destination.
    Symmetric,
    /// Drops UDP both ways; TCP passes through a port-restricted mapping.
    UdpBlocked,
}

/// How a socket's external address depends on the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mapping {
    /// The address is the same for all destinations.
    EndpointIndependent,
    /// The address depends on the remote IP.
    Address,
    /// The address depends on the remote IP and port.
    AddressAndPort,
    /// No UDP passes.
    None,
}

/// The filter on packets sent to a mapped address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filtering {
    /// Any sender is accepted.
    EndpointIndependent,
    /// Any port of a previously contacted IP address.
    Address,
    /// Only addresses and ports that were contacted first.
    AddressAndPort,
    /// No UDP passes.
    None,
}

impl Nat {
    /// Returns the expected behaviour of one router of this type.
    #[must_use]
    pub fn promise(self) -> (Mapping, Filtering) {
        match self {
            Self::FullCone => (Mapping::EndpointIndependent, Filtering::EndpointIndependent),
            Self::PortRestricted | Self::Masquerade => {
                (Mapping::EndpointIndependent, Filtering::AddressAndPort)
            }
            Self::Symmetric => (Mapping::AddressAndPort, Filtering::AddressAndPort),
            Self::UdpBlocked => (Mapping::None, Filtering::None),
        }
    }

    /// Builds the whole ruleset of a router whose inside is `lan` and outside is `wan`.
    #[must_use]
    pub fn rules(self) -> String {
        let masquerade = match self {
            Self::Symmetric => "oifname wan masquerade fully-random",
            _ => "oifname wan masquerade",
        };
        let (cone, inbound, outbound) = match self {
            Self::FullCone => (CONE_MAP, CONE_INBOUND, CONE_OUTBOUND),
            _ => ("", "", ""),
        };
        let admit = match self {
            Self::FullCone => "ct status dnat accept",
            _ => "",
        };
        let block = match self {
            Self::UdpBlocked => "meta l4proto udp drop",
            _ => "",
        };
        let firewall = if self == Self::Masquerade { "" } else { "iifname wan ct state new drop;" };
        format!(
            "flush ruleset
table ip lab {{
  {cone}
  chain inbound {{ type nat hook prerouting priority dstnat; policy accept; {inbound} }}
  chain outbound {{ type nat hook postrouting priority srcnat; policy accept; {outbound} {masquerade}; }}
  chain forward {{ type filter hook forward priority filter; policy drop; {block}
    ct state established,related accept
    iifname lan accept
    {admit}
  }}
  chain input {{ type filter hook input priority filter; policy accept; {firewall} }}
}}
"
        )
    }
}

/// Public port → inside socket, learnt from outbound flows.
const CONE_MAP: &str = "map cone { type inet_service : ipv4_addr . inet_service; \
                        size 65535; flags dynamic,timeout; timeout 10m; }";
const CONE_INBOUND: &str = "iifname wan meta l4proto udp dnat to udp dport map @cone;";
const CONE_OUTBOUND: &str =
    "oifname wan meta l4proto udp update @cone { udp sport : ip saddr . udp sport };";

impl fmt::Display for Nat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::FullCone => "fullcone",
            Self::PortRestricted => "prc",
            Self::Masquerade => "masq",
            Self::Symmetric => "sym",
            Self::UdpBlocked => "udpblock",
        })
    }
}
