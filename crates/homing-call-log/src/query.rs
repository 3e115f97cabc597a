//! Finds calls in the log's files.
//!
//! A filter searches the text of a line, and only the lines that match are parsed. That is exact,
//! because JSON escapes every quote in a value, so `"service":"web"` can only be that member.

use std::io;
use std::net::Ipv6Addr;
use std::path::Path;

use data_encoding::HEXLOWER;
use homing_api::calls::{Call, CallQuery};
use homing_api::{ApiError, Code};
use homing_types::NodeId;
use memchr::memmem::Finder;

use crate::files;
use crate::limits::{QUERY_CALLS_DEFAULT, QUERY_CALLS_MAX};

/// The shortest prefix of a node ID that selects a peer. Shorter ones are likely to be names.
const ID_DIGITS_MIN: usize = 8;

/// A query, prepared for searching.
#[derive(Debug)]
pub struct Filter {
    /// A line must contain one text of each group.
    groups: Vec<Vec<Finder<'static>>>,
    tag: Option<Finder<'static>>,
    tags_key: Finder<'static>,
    /// The time as the records spell it, which sorts like the time itself.
    since: Option<String>,
    at_key: Finder<'static>,
    before: u64,
    limit: usize,
}

impl Filter {
    /// Prepares a query. `resolved` is the agent that its peer means at present, if that is known;
    /// calls that were recorded under the same name also match.
    ///
    /// # Errors
    /// `usage` if the limit is out of range.
    pub fn new(query: &CallQuery, resolved: Option<NodeId>) -> Result<Self, ApiError> {
        let limit = query.limit.unwrap_or(QUERY_CALLS_DEFAULT);
        if !(1..=QUERY_CALLS_MAX).contains(&limit) {
            let message = format!("the limit must be between 1 and {QUERY_CALLS_MAX}");
            return Err(ApiError::new(Code::Usage, message));
        }

        let (mut groups, mut tag) = (Vec::new(), None);
        let mut outcomes = if query.denied { vec!["denied", "limited"] } else { Vec::new() };
        outcomes.extend(query.failed.then_some("failed"));
        if !outcomes.is_empty() {
            groups.push(outcomes.iter().map(|outcome| member("outcome", outcome)).collect());
        }
        groups.extend(query.tool.iter().map(|tool| match tool.strip_suffix('*') {
            Some(start) => {
                let whole = format!("\"tool\":{}", quoted(start));
                // Without its closing quote, the text matches every name that starts this way.
                vec![finder(&whole[..whole.len() - 1])]
            }
            None => vec![member("tool", tool)],
        }));
        groups.extend(query.service.iter().map(|service| vec![member("service", service)]));
        groups.extend(query.direction.map(|side| vec![member("direction", side.label())]));

        if let Some(peer) = query.peer.as_deref().map(|peer| peer.trim().to_ascii_lowercase()) {
            match peer.strip_prefix("tag:") {
                // The records do not say in which fleet a peer had a tag.
                Some(name) => tag = name.split('.').next().map(|name| finder(&quoted(name))),
                None => groups.push(spellings(&peer, resolved)),
            }
        }

        Ok(Self {
            groups,
            tag,
            tags_key: finder("\"peer_tags\":["),
            since: query.since.map(|since| since.to_string()),
            at_key: finder("\"at\":\""),
            before: query.before.unwrap_or(u64::MAX),
            limit: limit as usize,
        })
    }

    /// Returns whether a line of the log matches.
    #[must_use]
    pub fn matches(&self, line: &[u8]) -> bool {
        let is_recent = |since: &String| value(&self.at_key, line, b'"') >= since.as_bytes();
        let has_tag = |tag: &Finder<'_>| tag.find(value(&self.tags_key, line, b']')).is_some();
        self.since.as_ref().is_none_or(is_recent)
            && self.tag.as_ref().is_none_or(has_tag)
            && self.groups.iter().all(|group| group.iter().any(|text| text.find(line).is_some()))
    }

    /// Returns the latest matching calls in `home`, oldest first. Damaged lines are skipped.
    ///
    /// # Errors
    /// `permission_denied` or `internal` if a file cannot be read.
    pub fn read(&self, home: &Path) -> Result<Vec<Call>, ApiError> {
        let mut calls = Vec::new();
        let scanned = files::scan(home, self.before, &mut |_, line| {
            if self.matches(line) {
                calls.extend(serde_json::from_slice::<Call>(line).ok());
            }
            calls.len() < self.limit
        });
        scanned.map_err(|error| unreadable(home, &error))?;
        calls.reverse();
        Ok(calls)
    }
}

pub(crate) fn unreadable(home: &Path, error: &io::Error) -> ApiError {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    let code = if is_denied { Code::PermissionDenied } else { Code::Internal };
    ApiError::new(code, "the call log cannot be read")
        .why(error.to_string())
        .hint(format!("check calls.jsonl and calls/ in {}", home.display()))
}

/// Lists the ways in which a record can name a peer.
fn spellings(peer: &str, resolved: Option<NodeId>) -> Vec<Finder<'static>> {
    let is_id = peer.len() >= ID_DIGITS_MIN && peer.bytes().all(|byte| byte.is_ascii_hexdigit());
    let address = peer.parse::<Ipv6Addr>().ok().map(|ip| HEXLOWER.encode(&ip.octets()[1..]));
    let ids = [resolved.map(|id| id.to_string()), is_id.then(|| peer.to_owned()), address];
    let ids = ids.into_iter().flatten().map(|id| finder(&format!("\"peer\":\"{id}")));
    // `db-1` also selects `db-1.research`.
    let in_fleet = format!("\"peer_name\":{}", quoted(&format!("{peer}.")));
    ids.chain([member("peer_name", peer), finder(&in_fleet[..in_fleet.len() - 1])]).collect()
}

/// Returns the text between `key` and the next `end`, which is empty if there is no such key.
fn value<'a>(key: &Finder<'_>, line: &'a [u8], end: u8) -> &'a [u8] {
    let Some(at) = key.find(line) else { return &[] };
    let rest = &line[at + key.needle().len()..];
    &rest[..memchr::memchr(end, rest).unwrap_or(0)]
}

fn member(key: &str, value: &str) -> Finder<'static> {
    finder(&format!("\"{key}\":{}", quoted(value)))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn finder(text: &str) -> Finder<'static> {
    Finder::new(text).into_owned()
}
