//! IPv6 hosts on the public network, without NAT.
//!
//! A host's address is `2001:db8::` (RFC 3849) followed by its IPv4 address. An IPv6-only host has
//! no IPv4 address or route.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::Result;

use crate::topology::{Host, Lab};

/// The IP versions that a host supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    /// IPv4 only.
    V4,
    /// IPv6 only.
    V6,
    /// Dual stack.
    Both,
}

impl Lab {
    /// Creates a public host with these IP versions. Fails if the kernel lacks IPv6.
    pub fn host_speaking(&self, families: Families) -> Result<Host> {
        let (network, host) = (self.public(), self.host(self.public())?);
        if families == Families::V4 {
            return Ok(host);
        }
        network.namespace().enable_ipv6()?;
        let router = ipv6_of(network.gateway());
        network.namespace().ip(&format!("address replace {router}/64 dev public nodad"))?;
        host.namespace().enable_ipv6()?;
        host.namespace().ip(&format!(
            "address add {}/64 dev eth0 nodad\nroute replace ::/0 via {router} dev eth0",
            ipv6_of(host.address())
        ))?;
        if families == Families::V6 {
            host.namespace().ip(&format!("address delete {}/16 dev eth0", host.address()))?;
        }
        Ok(host)
    }
}

impl Families {
    /// Returns the host's addresses for these IP versions.
    #[must_use]
    pub fn addresses(self, host: &Host) -> Vec<IpAddr> {
        let (v4, v6) = (IpAddr::V4(host.address()), IpAddr::V6(ipv6_of(host.address())));
        match self {
            Self::V4 => vec![v4],
            Self::V6 => vec![v6],
            Self::Both => vec![v4, v6],
        }
    }
}

pub(crate) fn ipv6_of(ip: Ipv4Addr) -> Ipv6Addr {
    let [a, b, c, d] = ip.octets();
    let pair = u16::from_be_bytes;
    Ipv6Addr::new(0x2001, 0x0db8, 0, 0, 0, 0, pair([a, b]), pair([c, d]))
}
