//! Finds MCP tool calls, A2A tasks and their outcomes in bytes that pass by.
//!
//! An [`Observer`] takes a body or a stream in pieces of any size, and yields one [`Seen`] for each
//! message, also in a batch. It keeps a few short strings, however large a message is, and never
//! arguments or results. It does not validate, so nothing may be allowed on its word.

mod digest;
mod members;
pub(crate) mod parts;
mod rest;
mod root_fields;
pub mod roots;
mod scanner;
mod seen;
pub mod shared;

use homing_api::sse::lexer::{Field, Lexer, Token};
use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, TRANSFER_ENCODING};
use memchr::memchr;

use self::parts::Parts;
use self::scanner::Scanner;

pub use self::seen::{Handle, Refusal, Seen, TaskState};

/// Longer names and IDs are cut.
pub const TEXT_BYTES_MAX: usize = 512;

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
        let value = headers.get(CONTENT_TYPE)?;
        if value == "application/json" {
            return Some(Self::Json);
        }
        let kind = value.to_str().ok()?.split(';').next()?.trim();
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
    let mut transfer = headers.get_all(TRANSFER_ENCODING).iter();
    codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity"))
        || transfer.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
}

/// Reads one direction of a body or stream.
#[derive(Debug)]
pub struct Observer {
    framing: Framing,
    scanner: Scanner,
    events: Lexer,
}

impl Observer {
    /// Creates an observer for the start of a body or stream with this framing.
    pub fn new(framing: Framing) -> Self {
        Self { framing, scanner: Scanner::default(), events: Lexer::default() }
    }

    /// Reads more bytes, and passes each message that they complete to `found`.
    pub fn push(&mut self, mut bytes: &[u8], mut found: impl FnMut(Seen)) {
        match self.framing {
            Framing::Json => self.scanner.push(bytes, &mut found),
            Framing::Lines => {
                for piece in lines(bytes) {
                    self.scanner.push(piece, &mut found);
                    if piece.ends_with(b"\n") {
                        self.scanner = Scanner::default();
                    }
                }
            }
            Framing::Events => {
                while let Some((token, _)) = self.events.read(&mut bytes) {
                    match token {
                        Token::Line { field: Field::Data, value, .. } => {
                            self.scanner.push(value, &mut found)
                        }
                        Token::EventEnd => self.scanner = Scanner::default(),
                        _ => {}
                    }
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
}

/// Splits bytes after each line feed.
fn lines(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1);
        bytes.split_off(..length).filter(|piece| !piece.is_empty())
    })
}

/// Reads the whole text of one message. Anything but an object has no members.
pub(crate) fn read_whole(text: &str) -> (Seen, Parts) {
    let mut scanner = Scanner::of_whole();
    let mut message = Seen::default();
    if text.starts_with('{') {
        scanner.push(text.as_bytes(), &mut |seen| message = seen);
    }
    (message, scanner.parts.unwrap_or_default())
}

#[cfg(test)]
mod tests;
