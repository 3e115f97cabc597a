//! Operator settings for the HTTP server.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use url::Url;

/// HTTP server settings. The defaults suit a registry exposed to the internet.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The base URL shown in catalogues, without a trailing slash.
    pub public_url: String,
    /// The display name in catalogues.
    pub title: String,
    /// Origins allowed by CORS. Default: none.
    pub cors_origins: Vec<String>,
    /// Proxies whose `X-Forwarded-For` is trusted. Default: none.
    pub trusted_proxies: Vec<AddressRange>,
    /// Hosts accepted besides `localhost`, IP addresses and the public URL. If this is empty (the
    /// default), a registry that is not on loopback accepts every host.
    pub allowed_hosts: Vec<String>,
    /// Optional request rate limit per client address.
    pub per_address: Option<Rate>,
    /// Optional update rate limit per signing key.
    pub per_key: Option<Rate>,
    /// Registries to query in federated searches, in addition to trusted peers.
    pub peers: Vec<Url>,
    /// Timeout for network lookups.
    pub resolve_timeout: Duration,
    /// Maximum concurrent requests.
    pub requests_max: usize,
    /// Maximum open connections.
    pub connections_max: usize,
    /// Maximum connections per address (or IPv6 /64), except for trusted proxies. Keep it below
    /// `subscribers_max` so that one client cannot use every event stream.
    pub connections_per_address_max: usize,
    /// Maximum concurrent event streams.
    pub subscribers_max: usize,
    /// Timeout for request headers and idle connections.
    pub head_timeout: Duration,
    /// Timeout for request bodies.
    pub body_timeout: Duration,
    /// Timeout for the start of a response.
    pub answer_timeout: Duration,
    /// Grace period for active requests at shutdown.
    pub drain_timeout: Duration,
    /// Interval for polling the database for changes.
    pub poll: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            public_url: "http://localhost:7400".into(),
            title: "Homing registry".into(),
            cors_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            allowed_hosts: Vec::new(),
            per_address: Some(Rate { per_second: 100, burst: 500 }),
            per_key: Some(Rate { per_second: 1, burst: 30 }),
            peers: Vec::new(),
            resolve_timeout: Duration::from_secs(3),
            requests_max: 512,
            connections_max: 4_096,
            connections_per_address_max: 128,
            subscribers_max: 256,
            head_timeout: Duration::from_secs(15),
            body_timeout: Duration::from_secs(10),
            answer_timeout: Duration::from_secs(30),
            drain_timeout: Duration::from_secs(10),
            poll: Duration::from_millis(500),
        }
    }
}

/// A token bucket that refills at `per_second` and holds up to `burst` tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Tokens per second.
    pub per_second: u32,
    /// The bucket's capacity.
    pub burst: u32,
}

/// An address or a range of addresses: `10.0.0.1`, `10.0.0.0/8`, `fd00::/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    base: IpAddr,
    bits: u32,
}

impl AddressRange {
    /// Returns whether the range contains `address`. IPv4-mapped addresses count as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.base, address.to_canonical()) {
            (IpAddr::V4(base), IpAddr::V4(ip)) => {
                same_bits(base.to_bits().into(), ip.to_bits().into(), 32, self.bits)
            }
            (IpAddr::V6(base), IpAddr::V6(ip)) => {
                same_bits(base.to_bits(), ip.to_bits(), 128, self.bits)
            }
            _ => false,
        }
    }
}

fn same_bits(a: u128, b: u128, width: u32, bits: u32) -> bool {
    bits == 0 || (a ^ b) >> (width - bits) == 0
}

impl FromStr for AddressRange {
    type Err = AddressRangeError;

    fn from_str(text: &str) -> Result<Self, AddressRangeError> {
        let (base, bits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let base: IpAddr = base.parse().map_err(|_| AddressRangeError)?;
        let width = if base.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(width), str::parse).map_err(|_| AddressRangeError)?;
        if bits > width { Err(AddressRangeError) } else { Ok(Self { base, bits }) }
    }
}

/// An invalid address range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an address or range such as 10.0.0.1, 10.0.0.0/8 or fd00::/8")]
pub struct AddressRangeError;

/// The client's socket address, which [`super::serve()`] adds to every request.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub SocketAddr);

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
        for wrong in ["", "10.0.0.0/33", "::/129", "10.0.0/8", "10.0.0.0/x", "10.0.0.0/-1"] {
            assert!(wrong.parse::<AddressRange>().is_err(), "{wrong}");
        }
    }
}
