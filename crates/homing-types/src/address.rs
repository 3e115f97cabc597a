//! Agent addresses: `fd` followed by the first 15 bytes of the node ID.
//!
//! An address is an IPv6 unique local address (RFC 4193 §3), formatted per RFC 5952. Because it is
//! a prefix of the node ID, it can be looked up in the DHT and checked against a public key.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use crate::node_id::NodeId;

/// The permanent address of an identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(Ipv6Addr);

impl Address {
    /// Derives the address from a node ID.
    #[must_use]
    pub fn of(id: &NodeId) -> Self {
        let mut bytes = [0xfd; 16];
        bytes[1..].copy_from_slice(&id.0[..15]);
        Self(Ipv6Addr::from(bytes))
    }

    /// Returns whether `id` has this address.
    #[must_use]
    pub fn matches(&self, id: &NodeId) -> bool {
        self.0.octets()[1..] == id.0[..15]
    }

    /// Returns the 15-byte node ID prefix.
    #[must_use]
    pub fn prefix(&self) -> [u8; 15] {
        let mut prefix = [0; 15];
        prefix.copy_from_slice(&self.0.octets()[1..]);
        prefix
    }

    /// Creates an address from a node ID prefix.
    #[must_use]
    pub fn from_prefix(prefix: [u8; 15]) -> Self {
        let mut bytes = [0xfd; 16];
        bytes[1..].copy_from_slice(&prefix);
        Self(Ipv6Addr::from(bytes))
    }

    /// Converts the address to a plain IPv6 address.
    #[must_use]
    pub fn ip(&self) -> Ipv6Addr {
        self.0
    }

    /// Abbreviates the address for tables, as in `fd3a:…:d04e`.
    #[must_use]
    pub fn fmt_short(&self) -> String {
        let groups = self.0.segments();
        format!("{:x}:…:{:x}", groups[0], groups[7])
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Address({})", self.0)
    }
}

impl FromStr for Address {
    type Err = AddressParseError;

    fn from_str(text: &str) -> Result<Self, AddressParseError> {
        let ip: Ipv6Addr = text.parse().map_err(|_| AddressParseError::NotIpv6)?;
        if ip.octets()[0] != 0xfd {
            return Err(AddressParseError::NotUla { ip });
        }
        Ok(Self(ip))
    }
}

impl serde::Serialize for Address {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Address {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// An error parsing an [`Address`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressParseError {
    /// The text is not an IPv6 address.
    #[error("not an IPv6 address")]
    NotIpv6,
    /// An IPv6 address outside `fd00::/8`.
    #[error("{ip} is not a Homing address: it must start with fd")]
    NotUla {
        /// The rejected address.
        ip: Ipv6Addr,
    },
}
