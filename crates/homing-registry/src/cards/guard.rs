//! Restricts the addresses that a fetch may connect to, to prevent server-side request forgery.
//!
//! ```text
//! IPv4  everything but the special-purpose blocks (IANA registry, RFC 6890 and successors)
//! IPv6  2000::/3 without its special-purpose blocks; nothing else is global unicast (RFC 4291 §2.4)
//!       an embedded IPv4 address is checked as IPv4: ::ffff:0:0/96 (mapped), 64:ff9b::/96 (NAT64,
//!       RFC 6052), ISATAP (RFC 5214); 6to4 and Teredo are deprecated and always refused
//! ```
//! The configuration can allow further networks or single ports. The caller resolves names and
//! checks every resulting address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

pub use homing_http::address_range::{AllowedNetwork, NetworkParseError};

/// Checks whether a fetch may connect to an address.
///
/// # Errors
/// Returns the kind of address if it is not allowed.
pub fn check(addr: SocketAddr, allowed: &[AllowedNetwork]) -> Result<(), &'static str> {
    match special(addr.ip()) {
        Some(_) if allowed.iter().any(|network| network.covers(addr)) => Ok(()),
        Some(what) => Err(what),
        None => Ok(()),
    }
}

/// Returns the kind of a non-public address, or `None` for a public one.
#[must_use]
pub fn special(ip: IpAddr) -> Option<&'static str> {
    match ip {
        IpAddr::V4(ip) => special_v4(ip),
        IpAddr::V6(ip) => special_v6(ip),
    }
}

fn special_v4(ip: Ipv4Addr) -> Option<&'static str> {
    Some(match ip.octets() {
        [0, ..] => "unspecified",
        [10, ..] | [192, 168, ..] => "private",
        [172, b, ..] if b & 0xf0 == 16 => "private",
        [100, b, ..] if b & 0xc0 == 64 => "shared (CGNAT)",
        [127, ..] => "loopback",
        [169, 254, ..] => "link-local",
        [192, 0, 0, _] => "reserved for protocols",
        [192, 0, 2, _] | [198, 51, 100, _] | [203, 0, 113, _] => "reserved for documentation",
        [192, 88, 99, _] => "a 6to4 relay",
        [198, b, ..] if b & 0xfe == 18 => "reserved for benchmarks",
        [a, ..] if a & 0xf0 == 224 => "multicast",
        [a, ..] if a >= 240 => "reserved",
        _ => return None,
    })
}

fn special_v6(ip: Ipv6Addr) -> Option<&'static str> {
    let s = ip.segments();
    let embedded = Ipv4Addr::from((u32::from(s[6]) << 16) | u32::from(s[7]));
    Some(match s {
        [0, 0, 0, 0, 0, 0, 0, 0] => "unspecified",
        [0, 0, 0, 0, 0, 0, 0, 1] => "loopback",
        [0, 0, 0, 0, 0, 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => {
            return special_v4(embedded);
        }
        [0, ..] => "reserved",
        [0x64, 0xff9b, ..] => "a local NAT64",
        [a, ..] if a & 0xfe00 == 0xfc00 => "unique local",
        [a, ..] if a & 0xffc0 == 0xfe80 => "link-local",
        [a, ..] if a & 0xff00 == 0xff00 => "multicast",
        [a, ..] if a & 0xe000 != 0x2000 => "not global unicast",
        [0x2001, 0, ..] => "a Teredo tunnel",
        [0x2001, b, ..] if b < 0x200 => "reserved for protocols",
        [0x2001, 0xdb8, ..] => "reserved for documentation",
        [0x3fff, b, ..] if b < 0x1000 => "reserved for documentation",
        [0x2002, ..] => "a 6to4 tunnel",
        [_, _, _, _, 0 | 0x200, 0x5efe, ..] => return special_v4(embedded),
        _ => return None,
    })
}
