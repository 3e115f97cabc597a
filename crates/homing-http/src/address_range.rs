//! Ranges of IP addresses, for trusted proxies and for the networks that cards may come from.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

/// An address or a range of addresses: `10.0.0.1`, `10.0.0.0/8`, `fd00::/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange(IpNet);

impl AddressRange {
    /// Returns whether the range contains `address`. IPv4-mapped addresses count as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl From<IpAddr> for AddressRange {
    fn from(base: IpAddr) -> Self {
        Self(base.into())
    }
}

impl FromStr for AddressRange {
    type Err = AddressRangeError;

    fn from_str(text: &str) -> Result<Self, AddressRangeError> {
        // The parser of `IpNet` would accept `010.0.0.0`, which other programs read as octal.
        let (base, bits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let base: IpAddr = base.parse().map_err(|_| AddressRangeError)?;
        let Some(bits) = bits else { return Ok(base.into()) };
        let bits = bits.parse().map_err(|_| AddressRangeError)?;
        IpNet::new(base, bits).map(Self).map_err(|_| AddressRangeError)
    }
}

/// An invalid address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an address or range such as 10.0.0.1, 10.0.0.0/8 or fd00::/8")]
pub struct AddressRangeError;

/// A network that the configuration permits although it is not public.
///
/// Text: `10.0.0.0/8`, `fd00::/8`, one address, or one address and port: `127.0.0.1:8080`, `[::1]:80`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedNetwork {
    range: AddressRange,
    port: Option<u16>,
}

impl AllowedNetwork {
    /// Returns whether the network contains an address, and allows its port.
    #[must_use]
    pub fn covers(&self, addr: SocketAddr) -> bool {
        self.range.contains(addr.ip()) && self.port.is_none_or(|port| port == addr.port())
    }
}

impl FromStr for AllowedNetwork {
    type Err = NetworkParseError;

    fn from_str(text: &str) -> Result<Self, NetworkParseError> {
        if let Ok(addr) = text.parse::<SocketAddr>() {
            return Ok(Self { range: addr.ip().into(), port: Some(addr.port()) });
        }
        let range = text.parse().map_err(|_| NetworkParseError(text.chars().take(64).collect()))?;
        Ok(Self { range, port: None })
    }
}

impl fmt::Display for AllowedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => write!(f, "{}", SocketAddr::new(self.range.0.addr(), port)),
            None => write!(f, "{}", self.range.0),
        }
    }
}

/// The error for an invalid network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid network; use a form such as 10.0.0.0/8, 10.1.2.3 or 10.1.2.3:8080")]
pub struct NetworkParseError(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_match_by_prefix() {
        let holds = |range: &str, ip: &str| {
            range.parse::<AddressRange>().unwrap().contains(ip.parse().unwrap())
        };
        assert!(holds("10.0.0.0/8", "10.255.0.1") && !holds("10.0.0.0/8", "11.0.0.1"));
        assert!(holds("10.0.0.1", "::ffff:10.0.0.1") && !holds("10.0.0.1", "10.0.0.2"));
        assert!(holds("fd00::/8", "fdff::1") && !holds("fd00::/8", "fe80::1"));
        assert!(holds("0.0.0.0/0", "1.2.3.4") && !holds("0.0.0.0/0", "::1"));
        for wrong in
            ["", "10.0.0.0/33", "::/129", "10.0.0/8", "010.0.0.0/8", "10.0.0.0/x", "10.0.0.0/-1"]
        {
            assert!(wrong.parse::<AddressRange>().is_err(), "{wrong}");
        }
    }
}
