//! Parses the DNS names of agents. [`super::answer`] looks them up.
//!
//! ```text
//! NAME.agent.internal                      a name, an alias, or the first digits of a node ID
//! fd3a-…-d04e.address.agent.internal       an address, with hyphens
//! NAME.FLEET.agent.internal                a member, if this agent is in that fleet
//! SERVICE.(any of these)                   the same agent: URLs of the gateway resolve as they are
//! SERVICE.TAG[.FLEET].tag.agent.internal   a member with that tag that offers the service
//! d.f.ip6.arpa                             reverse of fd00::/8 (RFC 3596 §2.5)
//! ```
//! A node ID has 64 digits but a label holds only 63 (RFC 1035 §2.3.4), so a prefix is used.

use std::net::Ipv6Addr;

use hickory_proto::rr::Name;
use homing_core::io::PeerRef;
use homing_types::fleet::{MemberName, TagRef};
use homing_types::{Address, Service};

/// The forward zone, top-level label first.
const NAMES: [&str; 2] = ["internal", "agent"];
/// The reverse zone, top-level label first.
const ADDRESSES: [&str; 4] = ["arpa", "ip6", "f", "d"];
/// The label under which names are parsed as addresses.
pub(super) const BY_ADDRESS: &str = "address";
/// The label under which names are parsed as tags.
pub(super) const BY_TAG: &str = "tag";
/// The labels of a reverse name below the zone, one per nibble.
const NIBBLES: usize = 30;

/// A zone for which the server is authoritative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Zone {
    Names,
    Addresses,
}

impl Zone {
    /// Returns the fully qualified zone apex.
    pub(super) fn text(self) -> &'static str {
        match self {
            Zone::Names => "agent.internal.",
            Zone::Addresses => "d.f.ip6.arpa.",
        }
    }
}

/// A parsed query name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryName {
    /// A name outside both zones.
    Outside,
    Apex(Zone),
    /// An empty non-terminal (RFC 8020).
    Between(Zone),
    /// A name that cannot exist.
    Nothing(Zone),
    Agent(PeerRef),
    /// `NAME.FLEET` if there is such a fleet, and otherwise `SERVICE.NAME`.
    MemberOrService(MemberName),
    /// Any member with the tag that offers the service.
    Tag(TagRef, Service),
    Reverse(Address),
}

pub(super) fn asked(name: &Name) -> QueryName {
    let labels: Option<Vec<String>> = name
        .iter()
        .rev()
        .map(|label| std::str::from_utf8(label).ok().map(str::to_ascii_lowercase))
        .collect();
    // A label that is not text cannot name an agent.
    let Some(labels) = labels else { return QueryName::Outside };
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    if let Some(below) = labels.strip_prefix(&NAMES[..]) {
        return named(below);
    }
    match labels.strip_prefix(&ADDRESSES[..]) {
        Some(nibbles) => reversed(nibbles),
        None => QueryName::Outside,
    }
}

/// Parses the labels below `agent.internal`, rightmost first.
fn named(labels: &[&str]) -> QueryName {
    let agent =
        |peer: &str| peer.parse().map(QueryName::Agent).unwrap_or(QueryName::Nothing(Zone::Names));
    let is_service = |text: &str| text.parse::<Service>().is_ok();
    match *labels {
        [] => QueryName::Apex(Zone::Names),
        [BY_ADDRESS] => QueryName::Between(Zone::Names),
        [BY_ADDRESS, address] => by_address(address),
        [BY_ADDRESS, address, service] if is_service(service) => by_address(address),
        [BY_TAG, tag, service] => by_tag(tag, service),
        [BY_TAG, fleet, tag, service] => by_tag(&format!("{tag}.{fleet}"), service),
        [name] => agent(name),
        [name, service] if is_service(service) => format!("{service}.{name}")
            .parse()
            .map_or_else(|_| agent(name), QueryName::MemberOrService),
        [fleet, member, service] if is_service(service) => agent(&format!("{member}.{fleet}")),
        _ => QueryName::Nothing(Zone::Names),
    }
}

fn by_tag(tag: &str, service: &str) -> QueryName {
    match (format!("{}{tag}", TagRef::PREFIX).parse(), service.parse()) {
        (Ok(tag), Ok(service)) => QueryName::Tag(tag, service),
        _ => QueryName::Nothing(Zone::Names),
    }
}

fn by_address(text: &str) -> QueryName {
    match text.replace('-', ":").parse() {
        Ok(address) => QueryName::Agent(PeerRef::Address(address)),
        Err(_) => QueryName::Nothing(Zone::Names),
    }
}

/// Parses the nibbles after `fd`.
fn reversed(nibbles: &[&str]) -> QueryName {
    let digit = |text: &&str| match text.as_bytes() {
        [digit] => char::from(*digit).to_digit(16).map(u128::from),
        _ => None,
    };
    let Some(digits) = nibbles.iter().map(digit).collect::<Option<Vec<u128>>>() else {
        return QueryName::Nothing(Zone::Addresses);
    };
    match digits.len() {
        0 => QueryName::Apex(Zone::Addresses),
        1..NIBBLES => QueryName::Between(Zone::Addresses),
        NIBBLES => {
            let bits = digits.iter().fold(0xfd, |bits, digit| bits << 4 | digit);
            let [_, prefix @ ..] = Ipv6Addr::from_bits(bits).octets();
            QueryName::Reverse(Address::from_prefix(prefix))
        }
        _ => QueryName::Nothing(Zone::Addresses),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "fd3a:91c2:77e0:4b1d:9f02:6c8a:e511:d04e";

    fn of(text: &str) -> QueryName {
        asked(&Name::from_ascii(text).unwrap())
    }

    #[test]
    fn names_below_the_zone_mean_agents() {
        for text in ["agent-b.agent.internal.", "AGENT-B.Agent.Internal."] {
            assert_eq!(of(text), QueryName::Agent("agent-b".parse().unwrap()), "{text}");
        }
        assert_eq!(
            of("mcp.b.agent.internal."),
            QueryName::MemberOrService("mcp.b".parse().unwrap())
        );
        assert_eq!(of("mcp.db.lab.agent.internal."), QueryName::Agent("db.lab".parse().unwrap()));
        let hyphens = ADDRESS.replace(':', "-");
        for text in [format!("{hyphens}.address"), format!("mcp.{hyphens}.address")] {
            let wanted = QueryName::Agent(ADDRESS.parse().unwrap());
            assert_eq!(of(&format!("{text}.agent.internal.")), wanted);
        }
    }

    #[test]
    fn names_below_tag_mean_any_member() {
        for tag in ["worker", "worker.lab"] {
            let wanted =
                QueryName::Tag(format!("tag:{tag}").parse().unwrap(), "web".parse().unwrap());
            assert_eq!(of(&format!("web.{tag}.TAG.agent.internal.")), wanted);
        }
        assert_eq!(of("_x.worker.tag.agent.internal."), QueryName::Nothing(Zone::Names));
        assert_eq!(of("tag.agent.internal."), QueryName::Agent("tag".parse().unwrap()));
    }

    #[test]
    fn reverse_names_mean_addresses() {
        let digits: Vec<String> =
            ADDRESS.replace(':', "").chars().rev().map(String::from).collect();
        let name = format!("{}.ip6.arpa.", digits.join("."));
        assert_eq!(of(&name), QueryName::Reverse(ADDRESS.parse().unwrap()));
        assert_eq!(of(&name.to_uppercase()), QueryName::Reverse(ADDRESS.parse().unwrap()));
        assert_eq!(of("a.3.d.f.ip6.arpa."), QueryName::Between(Zone::Addresses));
        assert_eq!(of("d.f.ip6.arpa."), QueryName::Apex(Zone::Addresses));
        for wrong in ["g.d.f.ip6.arpa.".to_owned(), "3a.d.f.ip6.arpa.".into(), format!("0.{name}")]
        {
            assert_eq!(of(&wrong), QueryName::Nothing(Zone::Addresses), "{wrong}");
        }
    }

    #[test]
    fn everything_else_is_outside_or_nothing() {
        for text in [
            "example.com.",
            "internal.",
            "notagent.internal.",
            "agent.internal.example.com.",
            "e.f.ip6.arpa.",
            "ip6.arpa.",
            ".",
        ] {
            assert_eq!(of(text), QueryName::Outside, "{text}");
        }
        assert_eq!(of("agent.internal."), QueryName::Apex(Zone::Names));
        assert_eq!(of("address.agent.internal."), QueryName::Between(Zone::Names));
        for text in
            ["_x.agent.internal.", "a.b.c.d.agent.internal.", "fe80--1.address.agent.internal."]
        {
            assert_eq!(of(text), QueryName::Nothing(Zone::Names), "{text}");
        }
    }
}
