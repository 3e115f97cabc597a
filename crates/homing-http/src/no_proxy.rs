//! The hosts that bypass a proxy, as listed in `NO_PROXY`.
//!
//! The rules are those of curl 7.86 and later. Entries are separated by commas or spaces. A name
//! covers its subdomains, whatever its case and its leading or trailing dot. An address or range
//! covers hosts that are given as addresses; names are not resolved. As in Go, `*.NAME` and
//! `HOST:PORT` also work. Other entries match nothing.
//!
//! hyper-util's matcher is not used, because it splits only at commas, and knows neither `*.NAME`
//! nor `HOST:PORT`.

use std::net::IpAddr;

use ipnet::IpNet;

/// A parsed `NO_PROXY` list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NoProxy(Vec<(Hosts, Option<u16>)>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    All,
    Range(IpNet),
    Domain(String),
}

impl NoProxy {
    /// Parses a list.
    #[must_use]
    pub fn parse(list: &str) -> Self {
        Self(list.split(|c: char| c == ',' || c.is_whitespace()).filter_map(entry).collect())
    }

    /// Returns whether a host is reached directly.
    #[must_use]
    pub fn covers(&self, host: &str, port: u16) -> bool {
        let (ip, name) = (address(host), domain(host));
        let covers = |hosts: &Hosts| match (hosts, ip) {
            (Hosts::All, _) => true,
            (Hosts::Range(range), Some(ip)) => range.contains(&ip),
            (Hosts::Domain(domain), None) => {
                name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
            _ => false,
        };
        self.0.iter().any(|(hosts, only)| only.is_none_or(|only| only == port) && covers(hosts))
    }
}

fn entry(text: &str) -> Option<(Hosts, Option<u16>)> {
    if text == "*" {
        return Some((Hosts::All, None));
    }
    if let Some((ip, bits)) = text.split_once('/') {
        return Some((Hosts::Range(IpNet::new(address(ip)?, bits.parse().ok()?).ok()?), None));
    }
    let (host, port) = match text.rsplit_once(':').filter(|_| address(text).is_none()) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (text, None),
    };
    let hosts = match address(host) {
        Some(ip) => Hosts::Range(ip.into()),
        None => Hosts::Domain(domain(host.trim_prefix("*."))),
    };
    (hosts != Hosts::Domain(String::new())).then_some((hosts, port))
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn domain(host: &str) -> String {
    host.trim_matches('.').to_ascii_lowercase()
}

/// Returns whether a host is this machine (RFC 6761 §6.3).
pub(crate) fn is_loopback(host: &str) -> bool {
    NoProxy::parse("localhost 127.0.0.0/8 ::1").covers(host, 0)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_addresses_and_ranges_match_as_in_curl() {
        for (list, direct, proxied) in [
            ("a.example, .Corp.Example", "Relay.CORP.example", "notcorp.example"),
            ("a.example\t.corp.example.", "corp.example", "example"),
            ("corp.example", "corp.example.", "corp.example.net"),
            ("*.corp.example", "a.corp.example", "a.example"),
            ("10.0.0.7", "10.0.0.7", "10.0.0.70"),
            ("0.7,10.1.2.3/16", "10.1.0.7", "10.2.0.7"),
            ("10.0.0.0/33,,junk/8, 192.168.0.0/16", "192.168.255.1", "10.0.0.0"),
            ("2001:db8::/32", "[2001:DB8:1::1]", "2001:db9::1"),
            ("[2001:db8:0::1]", "2001:db8::1", "2001:db8::2"),
            ("10.0.0.0/8", "10.0.0.1", "10.0.0.1.example"),
            ("a.example:443,b.example:80,.", "a.example", "b.example"),
        ] {
            let parsed = NoProxy::parse(list);
            assert!(parsed.covers(direct, 443), "{list}: {direct}");
            assert!(!parsed.covers(proxied, 443), "{list}: {proxied}");
        }
        assert!(["a.example", "::1"].iter().all(|host| NoProxy::parse(" * ").covers(host, 1)));
    }

    proptest! {
        #[test]
        fn a_range_covers_the_addresses_with_its_prefix(base: u128, flip in 0..32_u32, bits in 0..=32_u32) {
            let v4 = |n: u128| IpAddr::from(Ipv4Addr::from((n >> 96) as u32));
            let v6 = |n: u128| IpAddr::from(Ipv6Addr::from(n));
            let other = base ^ (1 << (127 - flip));
            for (base, other) in [(v4(base), v4(other)), (v6(base), v6(other))] {
                let list = NoProxy::parse(&format!("{base}/{bits}"));
                prop_assert_eq!(list.covers(&other.to_string(), 1), flip >= bits);
            }
        }
    }
}
