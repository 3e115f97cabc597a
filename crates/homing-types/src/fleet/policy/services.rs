//! The entries in a rule's list of services: names, ports, port ranges and the wildcard.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{Policy, Rule};
use crate::Service;

/// The wildcard in a list of services; policy files may also write it as `*`.
const ALL: &str = "all";

impl Rule {
    /// Lists the ports and port ranges among the services.
    pub fn ports(&self) -> impl Iterator<Item = RangeInclusive<u16>> {
        self.services.iter().filter_map(ports)
    }

    pub(super) fn covers(&self, service: &Service) -> bool {
        if self.has_limits() && !service.takes_limits() {
            return false;
        }
        self.services.contains(service)
            || (has_wildcard(&self.services) && (self.denies() || !is_sensitive(service)))
            || port(service.as_str()).is_some_and(|port| self.covers_port(port))
    }

    pub(super) fn covers_port(&self, port: u16) -> bool {
        self.ports().any(|range| range.contains(&port))
    }
}

impl Policy {
    /// Lists services that stand for all those in `entry`: the rules treat each of the others like
    /// one of these. The wildcard leaves out what is open to all or has to be named.
    #[must_use]
    pub fn samples(&self, entry: &Service) -> Vec<Service> {
        if entry.as_str() != ALL {
            return ports(entry).map_or_else(|| vec![entry.clone()], |all| self.port_samples(&all));
        }
        let named = self.rules.iter().flat_map(|rule| &rule.services).filter(|service| {
            ports(service).is_none() && !is_sensitive(service) && !service.is_for_all_trusted()
        });
        // As a service, `all` stands for the names that no rule lists.
        let mut samples: BTreeSet<_> = named.chain([entry]).cloned().collect();
        samples.extend(self.port_samples(&(1..=u16::MAX)));
        samples.into_iter().collect()
    }

    fn port_samples(&self, within: &RangeInclusive<u16>) -> Vec<Service> {
        let ranges = self.rules.iter().flat_map(Rule::ports);
        let edges = ranges.flat_map(|range| [*range.start(), range.end().saturating_add(1)]);
        let edges = edges.filter(|port| within.contains(port)).chain([*within.start()]);
        edges.collect::<BTreeSet<_>>().into_iter().map(of_port).collect()
    }
}

pub(super) fn wildcard() -> Service {
    ALL.parse().expect("the wildcard is a valid name")
}

pub(super) fn has_wildcard(services: &[Service]) -> bool {
    services.iter().any(|service| service.as_str() == ALL)
}

/// Returns whether the service exposes the whole host or agent and so could bypass other rules.
pub(super) fn is_sensitive(service: &Service) -> bool {
    let name = service.as_str();
    name == Service::TUN || name == "console" || name.starts_with("console-")
}

fn of_port(port: u16) -> Service {
    port.to_string().parse().expect("a number is a valid name")
}

fn port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| !text.starts_with('0'))
}

/// Returns the ports of an entry such as `8000-8100`.
pub(super) fn range(entry: &Service) -> Option<RangeInclusive<u16>> {
    let (first, last) = entry.as_str().split_once('-')?;
    Some(port(first)?..=port(last)?).filter(|range| !range.is_empty())
}

fn ports(entry: &Service) -> Option<RangeInclusive<u16>> {
    range(entry).or_else(|| port(entry.as_str()).map(|port| port..=port))
}

/// Explains why an entry that looks like a port or a range is neither.
pub(super) fn fault(entry: &Service) -> Option<String> {
    let is_numeric = entry.as_str().bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    if !is_numeric || ports(entry).is_some() {
        return None;
    }
    let ends = entry.as_str().split_once('-').and_then(|(a, b)| port(a).zip(port(b)));
    Some(match ends {
        Some((high, low)) => format!("the range {entry} is empty; write {low}-{high}"),
        None => format!(
            "{entry} is not a port or a range of ports; a port is a number from 1 to 65535 without \
             leading zeros"
        ),
    })
}

fn parse(text: &str) -> Result<Service, String> {
    if text == "*" {
        return Ok(wildcard());
    }
    let entry = text.parse::<Service>().map_err(|error| {
        format!(
            "{text:?} is not a service: {error}; write a name, a port such as 8080, a range such \
             as \"8000-8100\", or \"*\""
        )
    })?;
    fault(&entry).map_or(Ok(entry), Err)
}

/// Reads one entry or a list of them.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Service>, D::Error> {
    Ok(Entries::deserialize(input)?.0)
}

struct Entries(Vec<Service>);

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Entries {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a service name, a port number, a range of ports or \"*\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self, E> {
        parse(text).map(|entry| Self(vec![entry])).map_err(E::custom)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Self, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(Self(entries)) = list.next_element()? {
            self.0.extend(entries);
        }
        Ok(self)
    }
}
