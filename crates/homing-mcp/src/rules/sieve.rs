//! Reads a server's output once, and removes from it what the caller may not see.
//!
//! An offer is any response with `result.tools`, `.tasks` or `.capabilities`, so it need not be
//! matched to its request, which may have travelled on another stream. A message is held until it
//! is complete, or until it has turned out to be the result of a tool.

use std::borrow::Cow;
use std::mem::take;

use homing_api::sse::lexer::{Lexer, Token};
use homing_api::{ApiError, Code};
use hyper::body::Bytes;
use memchr::{memchr, memchr2};
use serde_json::value::RawValue;

use super::listeners::Listeners;
use super::{View, events, joined, keep, offers};
use crate::event;
use crate::message::Message;
use crate::observe::{Framing, Observer, Seen};
use crate::scan::replace_lone_surrogates;
use crate::wire::{MESSAGE_BYTES_MAX, too_large};

/// The most that is held of a tool's result. A smaller one goes on in one piece.
pub const RESULT_HELD_BYTES_MAX: usize = 4_096;

/// Those for whom the output is read.
pub struct Audience<'a> {
    /// `None` if the caller's rules name no tools. All bytes then pass at once.
    pub view: Option<&'a dyn View>,
    /// The client's subscriptions.
    pub listeners: &'a mut Listeners,
    /// Receives each message of the server before the client does.
    pub found: &'a mut dyn FnMut(Seen),
}

/// Splits output into units: lines, events or one whole body.
#[derive(Debug)]
pub struct Sieve {
    framing: Framing,
    /// `None` until it is needed, so that other programs' output is not scanned.
    observer: Option<Observer>,
    /// The start of the current unit, unless that has been passed on.
    held: Vec<u8>,
    /// The messages in that unit.
    seen: Vec<Seen>,
    /// Whether the unit is too large to hold.
    is_oversized: bool,
    is_in_unit: bool,
    lexer: Lexer,
}

impl Sieve {
    /// Creates a sieve for the start of a body or stream.
    pub fn new(framing: Framing) -> Self {
        Self {
            framing,
            observer: None,
            held: Vec::new(),
            seen: Vec::new(),
            is_oversized: false,
            is_in_unit: false,
            lexer: Lexer::default(),
        }
    }

    /// Reads the messages from here on, even without a [`View`].
    pub fn observe(&mut self) {
        self.observer.get_or_insert_with(|| Observer::new(self.framing));
    }

    /// Returns whether another message may be inserted after what has been passed on.
    pub fn is_between_units(&self) -> bool {
        !self.is_in_unit || !self.is_empty()
    }

    /// Returns whether nothing is held back.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && !self.is_oversized
    }

    /// Reads more output. Returns the bytes to pass on in its place, or `None` if it passes as it is.
    pub fn push(&mut self, mut bytes: &[u8], audience: &mut Audience<'_>) -> Option<Bytes> {
        if audience.view.is_none() && self.is_empty() {
            self.watch(bytes, audience);
            // The last bytes decide where in a unit the output is.
            bytes = &bytes[bytes.len().saturating_sub(5)..];
            while !bytes.is_empty() {
                bytes = &bytes[self.advance(bytes)..];
            }
            return None;
        }

        self.observe();
        let length = bytes.len();
        let mut passed = Vec::new();
        while !bytes.is_empty() {
            let is_held = self.is_between_units();
            let (piece, rest) = bytes.split_at(self.advance(bytes));
            bytes = rest;
            if is_held {
                passed.append(&mut self.hold(piece, audience));
                continue;
            }

            // A piece in the middle of a unit that is not held passes without being copied.
            self.watch(piece, audience);
            if piece.len() == length {
                return None;
            }
            passed.extend_from_slice(piece);
        }

        Some(passed.into())
    }

    /// Returns the unit that is held, at its end or at the end of the output.
    pub fn finish(&mut self, audience: &mut Audience<'_>) -> Vec<u8> {
        let unit = take(&mut self.held);
        let seen = take(&mut self.seen);
        if let (Some(_), [only]) = (audience.view, &seen[..])
            && !self.is_oversized
            && let Some(ours) = audience.listeners.overrule(only, || self.data(&unit))
        {
            return self.with_data(&unit, ours).into_bytes();
        }
        for message in &seen {
            audience.listeners.on_output(message);
        }
        if take(&mut self.is_oversized) {
            return self.framed(&failures(&seen, &too_large())).into_bytes();
        }
        let changed = audience.view.and_then(|view| self.filter(&unit, &seen, view));
        changed.map_or(unit, String::into_bytes)
    }

    /// Returns messages in the framing of this output.
    pub fn framed(&self, messages: &[String]) -> String {
        match self.framing {
            Framing::Json => joined(messages, messages.len() > 1),
            Framing::Lines => messages.iter().flat_map(|line| [line.as_str(), "\n"]).collect(),
            Framing::Events => events(messages),
        }
    }

    fn watch(&mut self, bytes: &[u8], audience: &mut Audience<'_>) {
        let Some(observer) = &mut self.observer else { return };
        observer.push(bytes, |seen| {
            audience.listeners.on_output(&seen);
            (audience.found)(seen);
        });
    }

    /// Adds to the unit that is held, and returns what of it may go on.
    fn hold(&mut self, piece: &[u8], audience: &mut Audience<'_>) -> Vec<u8> {
        let observer = self.observer.as_mut().expect("what is held is observed");
        observer.push(piece, |seen| {
            keep(&mut self.seen, seen.clone());
            // A subscription that is served in the server's place has not ended.
            if audience.view.is_none() || !audience.listeners.is_refused_by(&seen) {
                (audience.found)(seen);
            }
        });
        if !self.is_oversized {
            self.held.extend_from_slice(piece);
        }
        let is_result = observer.is_in_content() && self.seen.is_empty();
        if is_result && self.held.len() > RESULT_HELD_BYTES_MAX {
            return take(&mut self.held);
        }
        if self.held.len() > MESSAGE_BYTES_MAX {
            self.is_oversized = true;
            self.held = Vec::new();
        }
        if self.is_in_unit { Vec::new() } else { self.finish(audience) }
    }

    /// Returns a unit as the caller may see it, or `None` if it stays as it is.
    fn filter(&self, unit: &[u8], seen: &[Seen], view: &dyn View) -> Option<String> {
        let is_single = memchr2(b'{', b'[', unit).is_some_and(|at| unit[at] == b'{');
        match seen {
            [only] if offers::is_hidden(only, view) => return Some(String::new()),
            [only] if is_single && only.has_content && !only.has_offer => return None,
            _ => {}
        }
        let text = self.data(unit);
        let has_offer = seen.iter().any(|seen| seen.has_offer);
        if !has_offer && !offers::KEYS.iter().any(|key| text.contains(key)) {
            return None;
        }
        match filter_messages(text.trim(), view) {
            Ok(changed) => Some(self.with_data(unit, changed?)),
            // The client might still read a list in it, so its request fails instead.
            Err(error) => {
                let defect = ApiError::new(Code::AgentFailed, "the message is not valid JSON");
                let failures = failures(seen, &defect.why(error.to_string()));
                (!failures.is_empty()).then(|| self.framed(&failures))
            }
        }
    }

    /// Returns the JSON of a unit on one line. Valid JSON has line breaks only between tokens.
    fn data(&self, unit: &[u8]) -> String {
        if self.framing == Framing::Events {
            return event::data(unit);
        }
        String::from_utf8_lossy(unit)
            .trim_start_matches('\u{feff}')
            .trim()
            .replace(['\r', '\n'], " ")
    }

    /// Returns a unit with other JSON. An event keeps its other fields.
    fn with_data(&self, unit: &[u8], data: String) -> String {
        if self.framing != Framing::Events {
            return self.framed(&[data]);
        }
        event::with(unit, None, Some(&data))
    }

    /// Reads to the end of the current unit or of `bytes`, and returns the number of bytes read.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let end = match self.framing {
            Framing::Json => None,
            Framing::Lines => memchr(b'\n', bytes),
            Framing::Events => self.find_event_end(bytes),
        };
        self.is_in_unit = end.is_none();
        end.map_or(bytes.len(), |at| at + 1)
    }

    /// An event ends with a blank line. If that is CR LF, the LF is a unit of its own.
    fn find_event_end(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut rest = bytes;
        loop {
            let (token, _) = self.lexer.read(&mut rest)?;
            if token == Token::EventEnd || (token == Token::LineFeed && !self.is_in_unit) {
                return Some(bytes.len() - rest.len() - 1);
            }
            self.is_in_unit = true;
        }
    }
}

/// Returns a message or batch as the caller may see it, or `None` if it has no offer.
fn filter_messages(text: &str, view: &dyn View) -> serde_json::Result<Option<String>> {
    let is_batch = text.starts_with('[');
    let messages: Vec<&RawValue> =
        if is_batch { serde_json::from_str(text)? } else { vec![serde_json::from_str(text)?] };
    let mut is_changed = false;
    let mut texts = Vec::new();
    for message in messages {
        let changed = offers::narrowed_response(&replace_lone_surrogates(message.get()), view);
        is_changed |= changed.is_some();
        texts.push(changed.map_or(Cow::Borrowed(message.get()), Cow::Owned));
    }
    Ok(is_changed.then(|| joined(&texts, is_batch)))
}

/// Returns the errors that stand in for responses which cannot be checked.
fn failures(seen: &[Seen], error: &ApiError) -> Vec<String> {
    seen.iter().filter_map(Seen::response_id).map(|id| Message::failure(id, error).line).collect()
}
