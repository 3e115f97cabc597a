//! Classifies IP addresses for the DHT, NAT traversal and the transport.
//!
//! Documentation and benchmarking ranges count as public, because test networks use them as such.

use std::net::{IpAddr, Ipv4Addr};

/// Returns whether `ip` can be routed across the internet.
#[must_use]
pub fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            // RFC 6598: used by carrier-grade NAT, Tailscale and some Kubernetes clusters.
            let shared = matches!(ip.octets(), [100, 64..128, ..]);
            is_routable(ip) && !ip.is_private() && !shared
        }
        // Global unicast is 2000::/3 (RFC 3587).
        IpAddr::V6(ip) => ip.segments()[0] >> 13 == 1,
    }
}

/// Returns whether `ip` is a unicast address that routers forward, public or private.
#[must_use]
pub fn is_routable(ip: Ipv4Addr) -> bool {
    !ip.is_link_local() && !matches!(ip.octets()[0], 0 | 127 | 224..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_internet_unicast_addresses_are_public() {
        for ip in "203.0.113.1 100.63.0.1 100.128.0.1 2001:db8::1 ::ffff:192.0.2.1".split(' ') {
            assert!(is_public(ip.parse().unwrap()), "{ip}");
        }
        let others = "10.0.0.1 172.17.0.1 100.64.0.1 127.0.0.1 169.254.0.1 0.0.0.0 224.0.0.1 \
                      255.255.255.255 :: ::1 fd00::1 fe80::1 ff02::1 ::ffff:10.0.0.1";
        for ip in others.split(' ') {
            assert!(!is_public(ip.parse().unwrap()), "{ip}");
        }
    }
}
