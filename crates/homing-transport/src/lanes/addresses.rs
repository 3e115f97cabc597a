//! The addresses that a peer cannot make this node dial for a lane.

use std::net::IpAddr;

/// Metadata services outside the link-local range: Alibaba Cloud, Azure and Oracle Cloud.
const CLOUD_V4: [[u8; 4]; 3] = [[100, 100, 100, 200], [168, 63, 129, 16], [192, 0, 0, 192]];
/// How those of AWS, Google Cloud, Oracle Cloud, Akamai, Alibaba Cloud and Scaleway begin. Some are
/// whole addresses, because people also choose such prefixes for their own networks.
const CLOUD_V6: [&[u16]; 6] = [
    &[0xfd00, 0xec2],
    &[0xfd20, 0xce],
    &[0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe],
    &[0xfd00, 0xa9fe],
    &[0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200],
    &[0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42],
];

/// Returns whether an address would lead to this host's own services, or to those of its cloud.
pub(super) fn is_local(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_cloud = match ip {
        IpAddr::V4(v4) => v4.is_link_local() || CLOUD_V4.contains(&v4.octets()),
        IpAddr::V6(v6) => match v6.octets() {
            // NAT64 leads to the IPv4 address in the last bytes (RFC 6052 §2.1).
            [0, 0x64, 0xff, 0x9b, .., a, b, c, d] => is_local([a, b, c, d].into()),
            _ => {
                v6.is_unicast_link_local() || CLOUD_V6.iter().any(|p| v6.segments().starts_with(p))
            }
        },
    };
    is_cloud || ip.is_loopback() || ip.is_unspecified()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_addresses_are_local_in_every_form() {
        for v4 in ["169.254.169.254", "168.63.129.16", "100.100.100.200", "127.0.0.2"] {
            for prefix in ["", "::ffff:", "64:ff9b::"] {
                assert!(is_local(format!("{prefix}{v4}").parse().unwrap()), "{prefix}{v4}");
            }
        }
        for v6 in ["fd00:ec2::254", "fd20:ce::254", "fd00:42::42", "fe80::1", "::"] {
            assert!(is_local(v6.parse().unwrap()), "{v6}");
        }
        for peer in ["10.0.0.1", "168.63.129.17", "fd20:1::1", "fd00:42::7", "64:ff9b::192.0.2.1"] {
            assert!(!is_local(peer.parse().unwrap()), "{peer}");
        }
    }
}
