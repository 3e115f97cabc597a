//! Lays out human-readable output. The words for values come from [`homing_api::words`].
//!
//! Column order is stable across versions, and colour is never the only indicator of meaning.

mod table;
pub(crate) mod wrap;

use std::fmt::Display;

use homing_api::peers::PeerSummary;
pub(crate) use homing_api::words;
pub(crate) use table::{Table, fields, fields_in};

/// Joins values with commas. Tables and fields show an empty result, as for `None`, as `–`.
pub(crate) fn listed(values: impl IntoIterator<Item: Display>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
}

pub(crate) fn yes_no(fact: bool) -> &'static str {
    if fact { "yes" } else { "no" }
}

/// Returns the fields that identify a peer.
pub(crate) fn identity(peer: &PeerSummary) -> Vec<(&'static str, String)> {
    let (address, node_id) = (peer.address.to_string(), peer.node_id.to_string());
    vec![("name", listed(&peer.name)), ("address", address), ("node ID", node_id)]
}

/// Formats one direction of a protocol's traffic, such as `3 in (1.2 kB)`.
pub(crate) fn traffic(messages: u64, direction: &str, bytes: u64) -> String {
    format!("{messages} {direction} ({})", words::bytes(bytes))
}
