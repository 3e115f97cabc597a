//! Derives an agent's protocols from its services, and takes out the services that a caller is denied.

use homing_types::{Record, Service};

use super::{Listing, service_tag};
use crate::storage::{Filter, Match};

/// The protocols that a service can be named after.
const NAMED_PROTOCOLS: [&str; 6] = ["a2a", "grpc", "http", "https", "mcp", "ssh"];

/// Pairs the services in a record with their protocols. If the host states none for a service, its
/// name counts, as in `mcp` and `notes-mcp`.
pub(crate) fn spoken(record: &Record) -> Vec<(&Service, &'static str)> {
    let stated = record.protocols();
    let mut pairs = Vec::new();
    for service in &record.services {
        if let Some(protocol) = stated.get(service) {
            pairs.push((service, protocol.as_str()));
            continue;
        }
        let is_word = |protocol: &&str| service.as_str().split('-').any(|word| word == *protocol);
        pairs.extend(NAMED_PROTOCOLS.into_iter().filter(is_word).map(|it| (service, it)));
    }
    pairs
}

impl Listing {
    /// Makes a record's services searchable, and adds their protocols.
    pub(crate) fn add_services(&mut self, record: &Record) {
        for service in &record.services {
            self.add_tag(service_tag(service.as_str()));
        }
        for (_, protocol) in spoken(record) {
            if !self.protocols.iter().any(|known| known == protocol) {
                self.protocols.push(protocol.to_owned());
            }
        }
    }
}

/// What one caller may not use of one agent.
#[derive(Default)]
pub(crate) struct Denied {
    services: Vec<Service>,
    /// The protocols that only denied services speak. A card that declares one changes nothing.
    protocols: Vec<&'static str>,
}

impl Denied {
    pub(crate) fn new(record: &Record, services: Vec<Service>) -> Self {
        if services.is_empty() {
            return Self::default();
        }
        let pairs = spoken(record);
        let is_left = |protocol: &str| {
            pairs.iter().any(|(service, other)| *other == protocol && !services.contains(service))
        };
        let protocols = pairs.iter().map(|(_, it)| *it).filter(|it| !is_left(it)).collect();
        Self { services, protocols }
    }

    pub(crate) fn has_service(&self, service: &str) -> bool {
        self.services.iter().any(|denied| denied.as_str() == service)
    }

    pub(crate) fn has_protocol(&self, protocol: &str) -> bool {
        self.protocols.contains(&protocol)
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.services.iter().any(|denied| service_tag(denied.as_str()) == tag)
    }

    /// Takes the services and their protocols out of a listing.
    pub(crate) fn remove_from(&self, listing: &mut Listing) {
        listing.tags.retain(|tag| !self.has_tag(tag));
        listing.protocols.retain(|protocol| !self.has_protocol(protocol));
    }

    /// Returns whether a listing that has passed a filter also does without what is denied.
    pub(crate) fn still_fits(&self, listing: &Listing, filter: &Filter) -> bool {
        let is_left = |it: &String| listing.protocols.contains(it) && !self.has_protocol(it);
        let has_protocol = self.protocols.is_empty()
            || filter.protocols.is_empty()
            || filter.protocols.iter().any(is_left);
        has_protocol && !filter.tags.iter().any(|tag| self.has_tag(tag))
    }

    /// Returns whether a word of a search has matched nothing in its field but what is denied.
    pub(crate) fn explains(&self, listing: &Listing, found: &Match) -> bool {
        let items = match found.field.as_str() {
            "tags" => &listing.tags,
            "protocols" => &listing.protocols,
            _ => return false,
        };
        let is_denied = |item: &String| {
            if found.field == "tags" { self.has_tag(item) } else { self.has_protocol(item) }
        };
        let mut matching = items.iter().filter(|item| item.contains(&found.word)).peekable();
        matching.peek().is_some() && matching.all(is_denied)
    }
}
