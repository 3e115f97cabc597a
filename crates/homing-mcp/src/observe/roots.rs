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
//!
//! The filter also reports each message as an [`Observer`] would, so that the JSON
//! is read only once.

use std::mem::take;
use std::ops::Range;

use super::parts::Parts;
use super::root_fields::{Field, Object, Role};
use super::scanner::Scanner;
use super::{Framing, Observer, Seen, TEXT_BYTES_MAX, lines};

/// The most that is held back. A list of a thousand roots is far smaller.
const HELD_BYTES_MAX: usize = 1_024 * 1_024;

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
    /// Whether all passes are in the same state, so that the first can read for the others.
    is_in_step: bool,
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
        Self { passes: splits.iter().map(pass).collect(), is_in_step: true, is_mcp }
    }

    /// Reads more bytes, and returns those that may go on.
    pub fn push(&mut self, bytes: Vec<u8>) -> Result<Vec<u8>, Unfit> {
        self.observe(bytes, &mut drop)
    }

    /// Works like [`Self::push`], and passes each message that the bytes complete to `found`.
    pub fn observe(
        &mut self,
        mut bytes: Vec<u8>,
        found: &mut dyn FnMut(Seen),
    ) -> Result<Vec<u8>, Unfit> {
        if let [only] = &mut self.passes[..] {
            bytes = only.push(bytes, found)?;
        } else if self.passes[0].scanner.has_given_up {
            // Other data can have many short lines, and the passes never agree on it again.
            bytes = self.push_to_all(bytes, found)?;
        } else {
            for line in lines(&take(&mut bytes)) {
                bytes.append(&mut self.push_line(line, found)?);
            }
        }
        let is_json = !self.passes[0].scanner.has_given_up;
        let is_body = self.passes.len() == 1;
        if self.is_mcp && is_json && is_body && memchr::memchr(0, &bytes).is_some() {
            return Err(Unfit::Encoding);
        }
        if !self.is_mcp && !is_json && self.passes.iter().any(|pass| pass.has_changed) {
            return Err(Unfit::Mixed);
        }
        Ok(bytes)
    }

    /// Reads a line of stdio, or a part of one. The usual line is read by the first pass alone.
    fn push_line(&mut self, line: &[u8], found: &mut dyn FnMut(Seen)) -> Result<Vec<u8>, Unfit> {
        let complete = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n"));
        // Only the first pass would look for a message behind other text.
        let begins_alike = !self.passes[0].scanner.objects.is_empty() || line.starts_with(b"{");
        let has_break = Split::AnyBreak.find(complete.unwrap_or(line)).is_some();
        if !self.is_in_step || !begins_alike || has_break {
            return self.push_to_all(line.to_vec(), found);
        }

        let (first, others) = self.passes.split_first_mut().expect("there is a pass");
        let mut message = None;
        let mut has_several = false;
        let mut keep = |seen| has_several |= message.replace(seen).is_some();
        let passed = first.push(line.to_vec(), &mut keep)?;
        if !first.held.is_empty() || has_several {
            return self.push_to_others(passed, found);
        }

        // The other passes would have read the same, so they take the first one's state over.
        for pass in others {
            pass.is_mcp = first.is_mcp;
            pass.restart();
            if complete.is_none() {
                pass.scanner = first.scanner.clone();
                pass.field_start = first.field_start;
            }
        }
        self.is_in_step = complete.is_none() || self.is_between_messages();

        if let Some(seen) = message {
            found(seen);
        }
        Ok(passed)
    }

    fn push_to_all(
        &mut self,
        bytes: Vec<u8>,
        found: &mut dyn FnMut(Seen),
    ) -> Result<Vec<u8>, Unfit> {
        let passed = self.passes[0].push(bytes, &mut drop)?;
        self.push_to_others(passed, found)
    }

    /// Has the later passes read the output of the first.
    fn push_to_others(
        &mut self,
        mut bytes: Vec<u8>,
        found: &mut dyn FnMut(Seen),
    ) -> Result<Vec<u8>, Unfit> {
        for pass in &mut self.passes[1..] {
            bytes = pass.push_and_report(bytes, found)?;
        }
        self.is_in_step = self.is_between_messages();
        Ok(bytes)
    }

    /// Returns whether every kind of server would now begin a new message.
    pub fn is_between_messages(&self) -> bool {
        let is_at_start = |pass: &Pass| {
            let Scanner { objects, is_in_string, has_given_up, .. } = &pass.scanner;
            objects.is_empty() && !is_in_string && !has_given_up && pass.held.is_empty()
        };
        self.passes.iter().all(|it| is_at_start(it) && it.is_mcp == self.passes[0].is_mcp)
    }

    /// Returns what is held at the end of the input, which belongs to an unfinished message.
    /// Whole lines may be held behind a broken one, and those go to `found`.
    pub fn finish(&mut self, found: &mut dyn FnMut(Seen)) -> Result<Vec<u8>, Unfit> {
        let mut rest = Vec::new();
        for pass in &mut self.passes {
            rest = pass.push_and_report(rest, found)?;
            rest.append(&mut pass.held);
            pass.restart();
        }
        Ok(rest)
    }

    /// Returns an observer that goes on where the filter is in the current line of stdio.
    pub fn line_observer(&self) -> Observer {
        let by_line = self.passes.iter().find(|pass| pass.split == Split::LineFeed);
        let scanner = by_line.map_or_default(|pass| pass.scanner.clone());
        Observer { scanner, ..Observer::new(Framing::Lines) }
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

/// Takes the roots out of one valid MCP message, and reads it as [`super::read_whole`] does.
pub(crate) fn read_whole(text: &mut String) -> (Seen, Parts) {
    let held = take(text).into_bytes();
    let mut pass = Pass { scanner: Scanner::of_whole(), is_mcp: true, held, ..Pass::default() };
    let mut message = Seen::default();
    pass.scan(0, pass.held.len(), &mut |seen| message = seen);
    *text = String::from_utf8(pass.held).expect("only whole values are replaced");
    if pass.has_changed || !text.starts_with('{') {
        return super::read_whole(text);
    }
    (message, pass.scanner.parts.unwrap_or_default())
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
    /// Reports messages only if this pass splits stdio as the protocol does.
    fn push_and_report(
        &mut self,
        bytes: Vec<u8>,
        found: &mut dyn FnMut(Seen),
    ) -> Result<Vec<u8>, Unfit> {
        match self.split {
            Split::LineFeed => self.push(bytes, found),
            Split::Never | Split::AnyBreak => self.push(bytes, &mut drop),
        }
    }

    fn push(&mut self, mut bytes: Vec<u8>, found: &mut dyn FnMut(Seen)) -> Result<Vec<u8>, Unfit> {
        let mut at = self.held.len();
        if at == 0 {
            self.held = bytes;
        } else {
            self.held.append(&mut bytes);
        }
        while let Some(length) = self.split.find(&self.held[at..]) {
            self.scan(at, at + length, found);
            self.restart();
            at += length + 1;
        }
        self.scan(at, self.held.len(), found);
        self.release()
    }

    fn restart(&mut self) {
        self.scanner = Scanner::default();
        self.field_start = None;
        self.edits.clear();
    }

    fn scan(&mut self, mut at: usize, end: usize, found: &mut dyn FnMut(Seen)) {
        while at < end && !self.scanner.has_given_up {
            let before = self.field();
            at += step(&mut self.scanner, &self.held[at..end], found);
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
        match self.scanner.objects.last()?.role? {
            Role::Field(field) => Some(field),
            Role::Object(_) => None,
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
fn step(scanner: &mut Scanner, bytes: &[u8], found: &mut dyn FnMut(Seen)) -> usize {
    if scanner.is_in_string || !scanner.objects.is_empty() {
        return scanner.step(bytes, found);
    }
    let Some(at) = bytes.iter().position(u8::is_ascii_graphic) else { return bytes.len() };
    on_outer_byte(scanner, bytes[at]);
    at + 1
}

/// Reads a byte between messages. Servers skip the invalid items of a batch, and trim all kinds of
/// white space, so only text that begins as something else is left unread.
fn on_outer_byte(scanner: &mut Scanner, byte: u8) {
    match byte {
        b'{' => scanner.begin_message(Some(Object::Message)),
        b'"' if scanner.is_in_batch => scanner.is_in_string = true,
        b'[' => {}
        _ => scanner.has_given_up = !scanner.is_in_batch,
    }
    scanner.is_in_batch |= matches!(byte, b'{' | b'[');
}

#[cfg(test)]
mod tests;
