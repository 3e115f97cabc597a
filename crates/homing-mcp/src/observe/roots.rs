//! Takes a client's roots out of the bytes on their way to a server, without doing any I/O.
//!
//! | the client sends | the server receives |
//! |---|---|
//! | capabilities, in `initialize` or in `_meta` | the same without `roots` |
//! | a list of roots, as a result or in `inputResponses` | an empty list |
//! | `notifications/roots/list_changed` | a notification that it does not know, and so ignores |
//!
//! Only these values are held back, and each is padded to its old length. Messages of any size
//! therefore keep streaming, and `Content-Length` stays true. Every spelling of a key that some
//! parser accepts counts, as does every repetition.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;

use serde_json::value::RawValue;

use super::{Member, Place, Scanner, TEXT_BYTES_MAX};

/// The most that is held back. A list of a thousand roots is far smaller.
const HELD_BYTES_MAX: usize = 1_024 * 1_024;
const LIST_CHANGED: &str = "notifications/roots/list_changed";
/// The [`folded`] key under which `serde_json` reads a string as JSON, which could hide roots.
const RAW_VALUE: &str = "SERDEJSONPRIVATERAWVALUE";
const WITHHELD: &str = r#""notifications/homing/withheld""#;

/// Why input must not reach the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// Too much would have to be held back.
    #[error("the MCP roots or capabilities are too large to check")]
    Size,
    /// The stream may be an archive that contains MCP messages, which a change would damage.
    #[error("the stream has MCP roots among other data")]
    Mixed,
    /// The body has a zero byte, from which Python would detect UTF-16 or UTF-32.
    #[error("the MCP message is not in UTF-8")]
    Encoding,
}

/// Filters one body or stream.
#[derive(Debug)]
pub struct RootsFilter {
    /// Each reads the output of the one before. The first takes the input as a whole.
    passes: Vec<Pass>,
    is_mcp: bool,
}

impl RootsFilter {
    /// Creates a filter for an HTTP body. Unless it `is_mcp`, only JSON-RPC in it is changed.
    pub fn of_body(is_mcp: bool) -> Self {
        Self::new(&[Split::Never], is_mcp)
    }

    /// Creates a filter for a program's standard input, however the program splits it.
    pub fn of_stdio(is_mcp: bool) -> Self {
        Self::new(&[Split::Never, Split::LineFeed, Split::AnyBreak], is_mcp)
    }

    fn new(splits: &[Split], is_mcp: bool) -> Self {
        let pass = |split: &Split| Pass { split: *split, is_mcp, ..Pass::default() };
        Self { passes: splits.iter().map(pass).collect(), is_mcp }
    }

    /// Reads more bytes, and returns those that may go on.
    pub fn push(&mut self, mut bytes: Vec<u8>) -> Result<Vec<u8>, Unfit> {
        let is_read_alike = self.passes.len() > 1 && self.is_read_alike(&bytes);
        let (first, others) = self.passes.split_first_mut().expect("there is a pass");
        bytes = first.push(bytes)?;
        for pass in others {
            if is_read_alike && first.held.is_empty() {
                pass.is_mcp = first.is_mcp;
                pass.restart();
            } else {
                bytes = pass.push(bytes)?;
            }
        }
        let is_json = !self.passes[0].scanner.has_given_up;
        let is_body = self.passes.len() == 1;
        if self.is_mcp && is_json && is_body && bytes.contains(&0) {
            return Err(Unfit::Encoding);
        }
        if !self.is_mcp && !is_json && self.passes.iter().any(|pass| pass.has_changed) {
            return Err(Unfit::Mixed);
        }
        Ok(bytes)
    }

    /// Returns whether the next bytes are one whole line that all passes would read the same way.
    /// That is the usual input, and one pass is enough for it.
    fn is_read_alike(&self, bytes: &[u8]) -> bool {
        let is_at_start = |pass: &Pass| {
            let Scanner { objects, is_in_string, has_given_up, .. } = &pass.scanner;
            objects.is_empty() && !is_in_string && !has_given_up && pass.held.is_empty()
        };
        matches!(bytes, [b'{', line @ .., b'\n'] if Split::AnyBreak.find(line).is_none())
            && self.passes.iter().all(|it| is_at_start(it) && it.is_mcp == self.passes[0].is_mcp)
    }

    /// Returns what is held at the end of the input, which belongs to an unfinished message.
    pub fn finish(&mut self) -> Result<Vec<u8>, Unfit> {
        let mut rest = Vec::new();
        for pass in &mut self.passes {
            rest = pass.push(rest)?;
            rest.append(&mut pass.held);
            pass.restart();
        }
        Ok(rest)
    }

    /// Returns the number of bytes that are held back.
    pub fn held_bytes(&self) -> usize {
        self.passes.iter().map(|pass| pass.held.len()).sum()
    }

    /// Returns whether a body has turned out not to be JSON, so that its rest needs no filter.
    pub fn is_done(&self) -> bool {
        self.passes.iter().all(|pass| pass.split == Split::Never && pass.scanner.has_given_up)
    }
}

/// Where a server starts a new message. A message that one server takes for part of a broken line
/// is complete to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Split {
    /// Go reads one JSON value after another.
    #[default]
    Never,
    /// Node.js reads lines.
    LineFeed,
    /// Python ends a line at a carriage return too.
    AnyBreak,
}

impl Split {
    fn find(self, bytes: &[u8]) -> Option<usize> {
        match self {
            Self::Never => None,
            Self::LineFeed => memchr::memchr(b'\n', bytes),
            Self::AnyBreak => memchr::memchr2(b'\n', b'\r', bytes),
        }
    }
}

/// An object whose members are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    Message,
    Params,
    Meta,
    InputResponses,
    Result,
}

/// A value that matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Version,
    Method,
    Capabilities,
    Roots,
}

impl Object {
    pub(super) fn member(self, key: &str) -> Member {
        let object = |object| Member::Object(Place::Client(object));
        match (self, folded(key).as_str()) {
            (Self::Result, "ROOTS") | (_, RAW_VALUE) => Member::Client(Field::Roots),
            (Self::Message, "JSONRPC") => Member::Client(Field::Version),
            (Self::Message, "METHOD") => Member::Client(Field::Method),
            (Self::Message, "PARAMS") => object(Self::Params),
            (Self::Message, "RESULT") | (Self::InputResponses, _) => object(Self::Result),
            (Self::Params, "META") => object(Self::Meta),
            (Self::Params, "INPUTRESPONSES") => object(Self::InputResponses),
            (Self::Params, "CAPABILITIES")
            | (Self::Meta, "IOMODELCONTEXTPROTOCOLCLIENTCAPABILITIES") => {
                Member::Client(Field::Capabilities)
            }
            _ => Member::Other,
        }
    }
}

impl Field {
    /// Returns what takes the place of a value, if anything does. It is never longer.
    fn replacement(self, value: &[u8]) -> Option<String> {
        match (self, value) {
            (Self::Method, _) => {
                let method: String = serde_json::from_slice(value).ok()?;
                (method == LIST_CHANGED).then(|| WITHHELD.to_owned())
            }
            (Self::Capabilities, [b'{', _, ..]) => {
                let Ok(mut all) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(value)
                else {
                    // Python would still read it, for example with `NaN` in it.
                    return Some("{}".to_owned());
                };
                let announced = all.len();
                all.retain(|key, _| !matches!(folded(key).as_str(), "ROOTS" | RAW_VALUE));
                (all.len() < announced).then(|| serde_json::to_string(&all).expect("it is JSON"))
            }
            (Self::Roots, [b'[' | b'{' | b'"', _, _, ..]) => Some("[]".to_owned()),
            _ => None,
        }
    }
}

/// Returns a key as lenient servers compare it: Go folds case, including `ſ` to `S`, and Python
/// also accepts `input_responses`.
fn folded(key: &str) -> String {
    let mut folded = key.to_uppercase();
    folded.retain(|letter| letter.is_ascii_alphanumeric());
    folded
}

/// One way of reading the input. Positions refer to `held`.
#[derive(Debug, Default)]
struct Pass {
    split: Split,
    scanner: Scanner,
    /// Whether the input is known to be MCP, or a message has had the key `jsonrpc`.
    is_mcp: bool,
    has_changed: bool,
    held: Vec<u8>,
    /// Where the key of the current field ends.
    field_start: Option<usize>,
    /// The replacements that wait for the message to show that it is JSON-RPC.
    edits: Vec<(Range<usize>, String)>,
}

impl Pass {
    fn push(&mut self, mut bytes: Vec<u8>) -> Result<Vec<u8>, Unfit> {
        let mut at = self.held.len();
        if at == 0 {
            self.held = bytes;
        } else {
            self.held.append(&mut bytes);
        }
        while let Some(length) = self.split.find(&self.held[at..]) {
            self.scan(at, at + length);
            self.restart();
            at += length + 1;
        }
        self.scan(at, self.held.len());
        self.release()
    }

    fn restart(&mut self) {
        self.scanner = Scanner::default();
        self.field_start = None;
        self.edits.clear();
    }

    fn scan(&mut self, mut at: usize, end: usize) {
        while at < end && !self.scanner.has_given_up {
            let before = self.field();
            at += step(&mut self.scanner, &self.held[at..end]);
            match (before, self.field()) {
                (None, Some(Field::Version)) => self.is_mcp = true,
                (None, Some(_)) => self.field_start = Some(at),
                (Some(field), None) => self.on_field_end(field, at - 1),
                _ => {}
            }
            if self.is_mcp {
                self.apply_edits();
            } else if self.scanner.objects.is_empty() {
                self.edits.clear();
            }
        }
    }

    fn field(&self) -> Option<Field> {
        match self.scanner.objects.last() {
            Some((_, Some(Member::Client(field)))) => Some(*field),
            _ => None,
        }
    }

    fn on_field_end(&mut self, field: Field, end: usize) {
        let Some(start) = self.field_start.take() else { return };
        let Some(colon) = memchr::memchr(b':', &self.held[start..end]) else { return };
        let range = start + colon + 1..end;
        if let Some(text) = field.replacement(self.held[range.clone()].trim_ascii()) {
            self.edits.push((range, text));
        }
    }

    fn apply_edits(&mut self) {
        while let Some((range, text)) = self.edits.pop() {
            let mut padded = text.into_bytes();
            padded.resize(range.len(), b' ');
            self.held[range].copy_from_slice(&padded);
            self.has_changed = true;
        }
    }

    /// Returns the bytes before the first that may still change.
    fn release(&mut self) -> Result<Vec<u8>, Unfit> {
        if let (Some(Field::Method), Some(start)) = (self.field(), self.field_start) {
            // A broken line must not hold up the next, and the notification itself has no roots.
            let method = &self.held[start..];
            if method.len() > TEXT_BYTES_MAX || method.contains(&b'\n') {
                self.field_start = None;
            }
        }
        let first = self.edits.first().map(|(range, _)| range.start).or(self.field_start);
        let Some(first) = first else { return Ok(take(&mut self.held)) };
        if self.held.len() - first > HELD_BYTES_MAX {
            return Err(Unfit::Size);
        }
        self.field_start = self.field_start.map(|start| start - first);
        for (range, _) in &mut self.edits {
            *range = range.start - first..range.end - first;
        }
        Ok(self.held.drain(..first).collect())
    }
}

/// Feeds the scanner up to the next byte at which a field can begin or end, and returns how many
/// bytes that was.
fn step(scanner: &mut Scanner, bytes: &[u8]) -> usize {
    let last = if scanner.skipped > 0 {
        memchr::memchr2(b'}', b']', bytes)
    } else if scanner.is_in_string {
        memchr::memchr(b'"', bytes)
    } else if scanner.objects.is_empty() {
        let Some(at) = bytes.iter().position(u8::is_ascii_graphic) else { return bytes.len() };
        on_outer_byte(scanner, bytes[at]);
        return at + 1;
    } else {
        Some(0)
    };
    let length = last.map_or(bytes.len(), |last| last + 1);
    scanner.push(&bytes[..length], &mut drop);
    length
}

/// Reads a byte between messages. Servers skip the invalid items of a batch, and trim all kinds of
/// white space, so only text that begins as something else is left unread.
fn on_outer_byte(scanner: &mut Scanner, byte: u8) {
    match byte {
        b'{' => scanner.objects.push((Place::Client(Object::Message), None)),
        b'"' if scanner.is_in_batch => scanner.is_in_string = true,
        b'[' => {}
        _ => scanner.has_given_up = !scanner.is_in_batch,
    }
    scanner.is_in_batch |= matches!(byte, b'{' | b'[');
}

#[cfg(test)]
mod tests;
