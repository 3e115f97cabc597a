//! Finds MCP tool calls, A2A tasks and their outcomes in bytes that pass by.
//!
//! An [`Observer`] takes a body or a stream in pieces of any size, and yields one [`Seen`] for each
//! message, also in a batch. It keeps a few short strings, however large a message is, and never
//! arguments or results. It does not validate, so nothing may be allowed on its word.

mod digest;
mod members;
pub(crate) mod parts;
mod rest;
pub mod roots;
mod seen;
pub mod shared;

use std::borrow::Cow;

use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use serde_json::Value;

use self::digest::Digest;
use self::members::{Draft, Member, Place};
use self::parts::Parts;

pub use self::seen::{Handle, Refusal, Seen, TaskState};

/// Longer names and IDs are cut.
pub const TEXT_BYTES_MAX: usize = 512;
const DATA_FIELD: &[u8] = b"data:";

/// How messages are delimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// One message or batch, as in an HTTP body.
    Json,
    /// One per line, as on stdio.
    Lines,
    /// One per Server-Sent Event.
    Events,
}

impl Framing {
    /// Returns the framing that `Content-Type` names, if any.
    pub fn declared(headers: &HeaderMap) -> Option<Self> {
        let kind = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
        let suffix = kind.rsplit(['/', '+']).next()?;
        if suffix.eq_ignore_ascii_case("json") {
            return Some(Self::Json);
        }
        kind.eq_ignore_ascii_case("text/event-stream").then_some(Self::Events)
    }

    /// Returns the framing of an HTTP body that can be observed, which a compressed one cannot.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        Self::declared(headers).filter(|_| !is_encoded(headers))
    }
}

/// Returns whether a body has a content coding, such as gzip.
pub fn is_encoded(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(CONTENT_ENCODING).iter();
    let mut transfer = headers.get_all("transfer-encoding").iter();
    codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity"))
        || transfer.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
}

/// Reads one direction of a body or stream.
#[derive(Debug)]
pub struct Observer {
    framing: Framing,
    scanner: Scanner,
    /// How much of `data:` the current line of an event begins with, or `None` for another field.
    matched: Option<usize>,
    after_cr: bool,
}

impl Observer {
    /// Creates an observer for the start of a body or stream with this framing.
    pub fn new(framing: Framing) -> Self {
        Self { framing, scanner: Scanner::default(), matched: Some(0), after_cr: false }
    }

    /// Reads more bytes, and passes each message that they complete to `found`.
    pub fn push(&mut self, bytes: &[u8], mut found: impl FnMut(Seen)) {
        match self.framing {
            Framing::Json => self.scanner.push(bytes, &mut found),
            Framing::Lines => {
                for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                    self.scanner.push(piece, &mut found);
                    if piece.ends_with(b"\n") {
                        self.scanner = Scanner::default();
                    }
                }
            }
            Framing::Events => {
                for piece in bytes.split_inclusive(|byte| matches!(byte, b'\r' | b'\n')) {
                    self.on_event_piece(piece, &mut found);
                }
            }
        }
    }

    /// Returns what has been read of a message that has begun and not ended.
    pub fn unfinished(&self) -> Option<Seen> {
        self.scanner.objects.first().map(|_| self.scanner.draft.clone().finish())
    }

    /// Returns whether the current body, line or event is neither a message nor a batch.
    pub fn has_given_up(&self) -> bool {
        self.scanner.has_given_up
    }

    /// Returns whether the unfinished message has content and no offer, and is not in a batch.
    pub(crate) fn is_in_content(&self) -> bool {
        let seen = &self.scanner.draft.seen;
        seen.has_content && !seen.has_offer && !self.scanner.is_in_batch
    }

    /// Reads a line of an event stream, or a part of one (WHATWG HTML §9.2.6).
    fn on_event_piece(&mut self, piece: &[u8], found: &mut impl FnMut(Seen)) {
        if std::mem::replace(&mut self.after_cr, piece.ends_with(b"\r")) && piece == b"\n" {
            return;
        }
        let complete = piece.strip_suffix(b"\n").or(piece.strip_suffix(b"\r"));
        let text = complete.unwrap_or(piece);
        if let Some(matched) = self.matched {
            let (name, data) = text.split_at(text.len().min(DATA_FIELD.len() - matched));
            self.matched = DATA_FIELD[matched..].starts_with(name).then_some(matched + name.len());
            if self.matched.is_some() {
                self.scanner.push(data, found);
            }
        }
        if complete.is_some() && self.matched.replace(0) == Some(0) {
            self.scanner = Scanner::default();
        }
    }
}

/// Reads the whole text of one message. Anything but an object has no members.
pub(crate) fn read_whole(text: &str) -> (Seen, Parts) {
    let mut scanner = Scanner { parts: Some(Parts::default()), ..Scanner::default() };
    let mut message = Seen::default();
    if text.starts_with('{') {
        scanner.push(text.as_bytes(), &mut |seen| message = seen);
    }
    (message, scanner.parts.unwrap_or_default())
}

/// Reads one JSON text.
#[derive(Debug, Default)]
struct Scanner {
    /// The open objects that are read, each with the member whose value comes next.
    objects: Vec<(Place, Option<Member>)>,
    /// The open arrays and objects within them that are not.
    skipped: usize,
    is_in_batch: bool,
    /// Set when the text is neither a message nor a batch.
    has_given_up: bool,
    is_in_string: bool,
    is_escaped: bool,
    /// The start of the current string or literal.
    text: Vec<u8>,
    /// Reads a `requestState`, which is too long to keep.
    digest: Digest,
    draft: Draft,
    /// `None` unless the whole text is held.
    parts: Option<Parts>,
}

impl Scanner {
    fn push(&mut self, mut bytes: &[u8], found: &mut impl FnMut(Seen)) {
        while !self.has_given_up && !bytes.is_empty() {
            if self.is_in_string {
                let read = self.read_string(bytes);
                self.draft.seen.bytes += read as u64;
                bytes = &bytes[read..];
                continue;
            }
            if self.objects.is_empty() {
                self.on_outer_byte(bytes[0]);
            } else {
                self.draft.seen.bytes += 1;
                self.on_inner_byte(bytes[0], found);
            }
            bytes = &bytes[1..];
        }
    }

    fn on_outer_byte(&mut self, byte: u8) {
        match byte {
            b'{' => {
                self.objects.push((Place::Message, None));
                self.draft.seen.bytes = 1;
            }
            b'[' if !self.is_in_batch => self.is_in_batch = true,
            // Commas of a batch, and a byte-order mark.
            b',' | 0xef | 0xbb | 0xbf => {}
            _ => self.has_given_up = !byte.is_ascii_whitespace(),
        }
    }

    fn on_inner_byte(&mut self, byte: u8, found: &mut impl FnMut(Seen)) {
        if let Some(parts) = self.parts.as_mut().filter(|_| self.skipped == 0) {
            parts.on_byte(byte, self.draft.seen.bytes as usize);
        }
        match (byte, self.member()) {
            (b'"', _) => {
                self.is_in_string = true;
                self.text.clear();
            }
            (b'{', Some(Member::Object(place))) => {
                self.draft.seen.has_result |= place == Place::TaskResult;
                self.objects.push((place, None));
            }
            (b'{' | b'[', member) => {
                self.draft.seen.has_answers |= member == Some(Member::Answers);
                self.draft.seen.has_content |= member == Some(Member::Content);
                self.draft.seen.has_offer |= member == Some(Member::Offer);
                self.skipped += 1;
            }
            (b'}' | b']', _) if self.skipped > 0 => self.skipped -= 1,
            (b',' | b'}', member) if self.skipped == 0 => {
                if let Some(member) = member
                    && !self.text.is_empty()
                {
                    let literal = serde_json::from_slice(&self.text).unwrap_or_default();
                    self.draft.on_value(member, literal);
                }
                self.text.clear();
                self.expect(None);
                if byte == b'}' && self.objects.pop().is_some() && self.objects.is_empty() {
                    found(std::mem::take(&mut self.draft).finish());
                }
            }
            (b':' | b' ' | b'\t' | b'\r' | b'\n', _) => {}
            _ => self.keep(&[byte]),
        }
    }

    /// Reads on in a string, and returns the number of bytes read.
    fn read_string(&mut self, bytes: &[u8]) -> usize {
        if std::mem::take(&mut self.is_escaped) {
            self.keep(&bytes[..1]);
            return 1;
        }
        let Some(at) = memchr::memchr2(b'"', b'\\', bytes) else {
            self.keep(bytes);
            return bytes.len();
        };
        if bytes[at] == b'\\' {
            self.is_escaped = true;
            self.keep(&bytes[..=at]);
        } else {
            self.keep(&bytes[..at]);
            self.is_in_string = false;
            self.on_string_end();
        }
        at + 1
    }

    fn on_string_end(&mut self) {
        if self.member() == Some(Member::RequestState) {
            self.draft.seen.request_state = Some(std::mem::take(&mut self.digest).finish());
        } else if self.is_reading() {
            let mut text = String::from_utf8_lossy(&self.text);
            if text.contains('\\') {
                text = serde_json::from_str(&format!("\"{text}\"")).map_or(text, Cow::Owned);
            }
            if let (Some(parts), Some((place, None))) = (&mut self.parts, self.objects.last()) {
                parts.on_key(place.part(&text));
            }
            match self.objects.last_mut() {
                Some((_, Some(member))) => self.draft.on_value(*member, Value::from(text)),
                Some((place, member)) => *member = Some(place.member(&text)),
                None => {}
            }
        }
        self.text.clear();
    }

    /// Returns the member whose value is being read, or `None` within a key.
    fn member(&self) -> Option<Member> {
        if self.skipped > 0 { Some(Member::Other) } else { self.objects.last()?.1 }
    }

    fn expect(&mut self, next: Option<Member>) {
        if let Some((_, member)) = self.objects.last_mut() {
            *member = next;
        }
    }

    fn is_reading(&self) -> bool {
        self.member().is_none_or(Member::has_text)
    }

    fn keep(&mut self, bytes: &[u8]) {
        if self.is_in_string && self.member() == Some(Member::RequestState) {
            self.digest.push(bytes);
        } else if self.is_reading() {
            let room = TEXT_BYTES_MAX - self.text.len();
            self.text.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }
}

#[cfg(test)]
mod tests;
