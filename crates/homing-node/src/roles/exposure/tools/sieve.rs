//! Removes forbidden tools from the lists in a server's output, without doing any I/O.
//!
//! A list is any response with `result.tools`, so it need not be matched to its request, which may
//! have travelled on another stream. All other messages keep their bytes.

use std::collections::BTreeMap;

use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::strict::Doubt;
use crate::primitives::mcp::observe::Framing;
use crate::primitives::mcp::scan::replace_lone_surrogates;
use crate::primitives::mcp::wire::{Frame, MESSAGE_BYTES_MAX, Message};

/// Says whether a tool may be listed.
pub(super) type Shows<'a> = &'a dyn Fn(&str) -> bool;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Splits output into units: lines, events or one whole body.
#[derive(Debug)]
pub(super) struct Sieve {
    framing: Framing,
    /// The start of the current unit, unless that has been passed on.
    held: Vec<u8>,
    is_in_unit: bool,
    is_in_line: bool,
    after_cr: bool,
}

impl Sieve {
    pub(super) fn new(framing: Framing) -> Self {
        Self { framing, held: Vec::new(), is_in_unit: false, is_in_line: false, after_cr: false }
    }

    /// Returns whether another message may be inserted after what has been passed on.
    pub(super) fn is_between_units(&self) -> bool {
        !self.is_in_unit || !self.held.is_empty()
    }

    /// Returns the bytes to pass on. Without `shows`, these are all of them, at once.
    ///
    /// # Errors
    /// [`Doubt::Size`] if a unit is too large to hold.
    pub(super) fn push(&mut self, chunk: Bytes, shows: Option<Shows<'_>>) -> Result<Bytes, Doubt> {
        let Some(shows) = shows else {
            self.skip(&chunk);
            let held = std::mem::take(&mut self.held);
            return Ok(if held.is_empty() { chunk } else { [&held[..], &chunk[..]].concat().into() });
        };
        let (mut passed, mut rest) = (Vec::new(), &chunk[..]);
        while !rest.is_empty() {
            let is_held = self.is_between_units();
            let (piece, after) = rest.split_at(self.advance(rest));
            rest = after;
            if !is_held {
                passed.extend_from_slice(piece);
                continue;
            }
            if self.held.len() + piece.len() > MESSAGE_BYTES_MAX {
                return Err(Doubt::Size);
            }
            self.held.extend_from_slice(piece);
            if !self.is_in_unit {
                passed.append(&mut self.finish(Some(shows)));
            }
        }
        Ok(passed.into())
    }

    /// Returns the unit that is held, at its end or at the end of the output.
    pub(super) fn finish(&mut self, shows: Option<Shows<'_>>) -> Vec<u8> {
        let unit = std::mem::take(&mut self.held);
        let changed = shows.and_then(|shows| {
            let text = String::from_utf8_lossy(&unit);
            if !text.contains("\"tools\"") {
                return None;
            }
            match self.framing {
                Framing::Json => filter(&text, shows),
                Framing::Lines => filter(&text, shows).map(|line| line + "\n"),
                Framing::Events => filter_event(&text, shows),
            }
        });
        changed.map_or(unit, String::into_bytes)
    }

    fn skip(&mut self, bytes: &[u8]) {
        // The last bytes decide where in a unit the output is.
        let mut rest = &bytes[bytes.len().saturating_sub(5)..];
        while !rest.is_empty() {
            rest = &rest[self.advance(rest)..];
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
    let all = lines.join(",");
    is_changed.then(|| if is_batch { format!("[{all}]") } else { all })
}

fn filter_list(response: &str, shows: Shows<'_>) -> Option<String> {
    #[derive(Deserialize)]
    struct Tool {
        name: String,
    }
    let envelope: Object<'_> = serde_json::from_str(response).ok()?;
    let result: Object<'_> = serde_json::from_str(envelope.get("result").copied()?.get()).ok()?;
    let mut tools: Vec<&RawValue> = serde_json::from_str(result.get("tools").copied()?.get()).ok()?;
    let all = tools.len();
    tools.retain(|tool| serde_json::from_str::<Tool>(tool.get()).is_ok_and(|t| shows(&t.name)));
    if tools.len() == all {
        return None;
    }
    let (tools, private) = (to_raw_value(&tools).ok()?, to_raw_value("private").ok()?);
    let mut result: Object<'_> = result;
    result.insert("tools".to_owned(), &*tools);
    // The list is this caller's own, so no cache may share it (MCP 2026-07-28).
    if let Some(scope) = result.get_mut("cacheScope") {
        *scope = &*private;
    }
    let result = to_raw_value(&result).ok()?;
    let mut envelope: Object<'_> = envelope;
    envelope.insert("result".to_owned(), &*result);
    serde_json::to_string(&envelope).ok()
}
