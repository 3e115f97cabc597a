//! Lays out human-readable output. The words for values come from [`homing_api::words`].
//!
//! Column order is stable across versions, and colour is never the only indicator of meaning.

mod table;
pub(crate) mod wrap;

use std::fmt::Display;

use homing_api::HOMING;
use homing_api::agent::HealthItem;
use homing_api::keys::KeyCertificate;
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

/// Returns the fields that describe a working key or a retirement.
pub(crate) fn certificate_fields(
    certificate: Option<&KeyCertificate>,
) -> Vec<(&'static str, String)> {
    let Some(KeyCertificate { working_key, generation, epoch, issued, .. }) = certificate else {
        return Vec::new();
    };
    let Some(key) = working_key else { return vec![("retired", issued.to_string())] };
    let mut pairs =
        vec![("working key", key.clone()), ("generation", format!("{generation} ({issued})"))];
    pairs
        .extend((*epoch > 0).then(|| ("epoch", format!("{epoch} (earlier keys count as stolen)"))));
    pairs
}

/// Formats a health item after `label`. Every new agent shows the reminder, so that takes one line.
pub(crate) fn health_item(label: &str, item: &HealthItem) -> String {
    if item.code == "key_not_backed_up" {
        // The keys are listed before the advice.
        let keys = item.text.split_once("; copy ").map(|(keys, _)| keys);
        let keys = keys.filter(|keys| *keys != "the agent's key").unwrap_or("the key");
        return format!(
            "note: back up {keys}: {HOMING} key backup ~/keys.json (or --done to dismiss this)\n"
        );
    }
    format!("{label}: {} ({})\n  {}\n", item.title, item.code, item.text)
}
