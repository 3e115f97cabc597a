//! Removes forbidden tools from the lists in a server's output, without doing any I/O.
//!
//! A list is any response with `result.tools`, so it need not be matched to its request, which may
//! have travelled on another stream. All other messages keep their bytes.

use std::collections::BTreeMap;

use homing_mcp::observe::{Framing, Observer, Seen};
use homing_mcp::scan::replace_lone_surrogates;
use homing_mcp::wire::{Frame, MESSAGE_BYTES_MAX, Message, too_large};
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::judge::{joined, keep};

/// Says whether a tool may be listed.
type Shows<'a> = &'a dyn Fn(&str) -> bool;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Splits output into units: lines, events or one whole body.
#[derive(Debug)]
pub(super) struct Sieve {
    framing: Framing,
    /// The start of the current unit, unless that has been passed on.
    held: Vec<u8>,
    /// The messages of a unit that is too large to hold.
    oversized: Option<(Observer, Vec<Seen>)>,
    is_in_unit: bool,
    is_in_line: bool,
    after_cr: bool,
}

impl Sieve {
    pub(super) fn new(framing: Framing) -> Self {
        Self {
            framing,
            held: Vec::new(),
            oversized: None,
            is_in_unit: false,
            is_in_line: false,
            after_cr: false,
        }
    }

    /// Returns whether another message may be inserted after what has been passed on.
    pub(super) fn is_between_units(&self) -> bool {
        !self.is_in_unit || !self.is_empty()
    }

    /// Returns whether nothing is held back.
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.oversized.is_none()
    }

    /// Notes bytes that were passed on while nothing was held.
    pub(super) fn skip(&mut self, bytes: &[u8]) {
        // The last bytes decide where in a unit the output is.
        let mut rest = &bytes[bytes.len().saturating_sub(5)..];
        while !rest.is_empty() {
            rest = &rest[self.advance(rest)..];
        }
    }

    /// Returns the bytes to pass on. Without `shows`, these are all of them, at once.
    pub(super) fn push(&mut self, chunk: Bytes, shows: Option<impl Fn(&str) -> bool>) -> Bytes {
        if shows.is_none() && self.is_empty() {
            self.skip(&chunk);
            return chunk;
        }
        let (mut passed, mut rest) = (Vec::new(), &chunk[..]);
        while !rest.is_empty() {
            let is_held = self.is_between_units();
            let (piece, after) = rest.split_at(self.advance(rest));
            rest = after;
            if !is_held {
                passed.extend_from_slice(piece);
                continue;
            }
            self.hold(piece);
            if !self.is_in_unit {
                passed.append(&mut self.finish(shows.as_ref()));
            }
        }
        passed.into()
    }

    /// Returns the unit that is held, at its end or at the end of the output.
    pub(super) fn finish(&mut self, shows: Option<impl Fn(&str) -> bool>) -> Vec<u8> {
        let unit = std::mem::take(&mut self.held);
        if let Some((_, seen)) = self.oversized.take() {
            return self.failures(&seen).into_bytes();
        }
        let changed = shows.and_then(|shows| {
            let text = String::from_utf8_lossy(&unit);
            if !text.contains("\"tools\"") {
                return None;
            }
            match self.framing {
                Framing::Json => filter(&text, &shows),
                Framing::Lines => filter(&text, &shows).map(|line| line + "\n"),
                Framing::Events => filter_event(&text, &shows),
            }
        });
        changed.map_or(unit, String::into_bytes)
    }

    fn hold(&mut self, piece: &[u8]) {
        self.held.extend_from_slice(piece);
        if self.held.len() > MESSAGE_BYTES_MAX || self.oversized.is_some() {
            let framing = self.framing;
            let (observer, all) =
                self.oversized.get_or_insert_with(|| (Observer::new(framing), Vec::new()));
            observer.push(&std::mem::take(&mut self.held), |seen| keep(all, seen));
        }
    }

    /// Returns the errors that stand in for responses too large to check.
    fn failures(&self, seen: &[Seen]) -> String {
        let ids = seen.iter().filter_map(|seen| serde_json::from_str(seen.response_id()?).ok());
        let lines: Vec<_> = ids.map(|id: Value| Message::failure(&id, &too_large()).line).collect();
        match self.framing {
            Framing::Json => joined(&lines, lines.len() > 1),
            Framing::Lines => lines.into_iter().map(|line| line + "\n").collect(),
            Framing::Events => events(&lines),
        }
    }

    /// Reads to the end of the current unit or of `bytes`, and returns the number of bytes read.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let end = match self.framing {
            Framing::Json => None,
            Framing::Lines => bytes.iter().position(|byte| *byte == b'\n'),
            Framing::Events => bytes.iter().position(|byte| self.ends_event(*byte)),
        };
        self.is_in_unit = end.is_none();
        end.map_or(bytes.len(), |at| at + 1)
    }

    /// An event ends with a blank line. If that is CR LF, the LF is a unit of its own.
    fn ends_event(&mut self, byte: u8) -> bool {
        let after_cr = std::mem::replace(&mut self.after_cr, byte == b'\r');
        if after_cr && byte == b'\n' {
            return !self.is_in_unit;
        }
        let is_break = matches!(byte, b'\r' | b'\n');
        self.is_in_unit = true;
        !std::mem::replace(&mut self.is_in_line, !is_break) && is_break
    }
}

/// Returns one event for each message.
pub(super) fn events(messages: &[String]) -> String {
    messages.iter().flat_map(|line| ["event: message\ndata: ", line.as_str(), "\n\n"]).collect()
}

/// Filters the data of an event, and keeps its other fields.
fn filter_event(event: &str, shows: Shows<'_>) -> Option<String> {
    let lines = event.trim_start_matches('\u{feff}').split(['\r', '\n']);
    let (data, others): (Vec<_>, Vec<_>) =
        lines.filter(|line| !line.is_empty()).partition(|line| line.starts_with("data:"));
    let data: Vec<_> = data.iter().map(|line| &line["data:".len()..]).collect();
    let data = format!("data: {}\n\n", filter(&data.join(" "), shows)?);
    Some(others.into_iter().chain([data.as_str()]).collect::<Vec<_>>().join("\n"))
}

/// Returns a message or batch on one line and without forbidden tools, or `None` if it has none.
fn filter(text: &str, shows: Shows<'_>) -> Option<String> {
    let Frame { messages, is_batch, defect } = Frame::parse(text.as_bytes());
    let mut is_changed = false;
    let mut lines = Vec::new();
    for message in messages {
        let changed = match &defect {
            // The client might still read a list in it, so its request fails instead.
            Some(defect) => message.response_id().map(|id| Message::failure(id, defect).line),
            None => filter_list(&replace_lone_surrogates(&message.line), shows),
        };
        is_changed |= changed.is_some();
        lines.push(changed.unwrap_or(message.line));
    }
    is_changed.then(|| joined(&lines, is_batch))
}

fn filter_list(response: &str, shows: Shows<'_>) -> Option<String> {
    #[derive(Deserialize)]
    struct Tool {
        name: String,
    }
    let envelope: Object<'_> = serde_json::from_str(response).ok()?;
    let result: Object<'_> = serde_json::from_str(envelope.get("result").copied()?.get()).ok()?;
    let mut tools: Vec<&RawValue> =
        serde_json::from_str(result.get("tools").copied()?.get()).ok()?;
    let all = tools.len();
    tools.retain(|tool| serde_json::from_str::<Tool>(tool.get()).is_ok_and(|t| shows(&t.name)));
    // The list is this caller's own, even a page that lost nothing, so no cache may share it. Clients
    // take a lifetime without a scope for public (MCP 2026-07-28).
    let is_cacheable = result.contains_key("cacheScope") || result.contains_key("ttlMs");
    if tools.len() == all && !is_cacheable {
        return None;
    }
    let (tools, private) = (to_raw_value(&tools).ok()?, to_raw_value("private").ok()?);
    let mut result: Object<'_> = result;
    result.insert("tools".to_owned(), &*tools);
    if is_cacheable {
        result.insert("cacheScope".to_owned(), &*private);
    }
    let result = to_raw_value(&result).ok()?;
    let mut envelope: Object<'_> = envelope;
    envelope.insert("result".to_owned(), &*result);
    serde_json::to_string(&envelope).ok()
}
