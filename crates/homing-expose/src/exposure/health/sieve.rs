//! Separates an MCP server's messages from whatever else it prints on stdout, without any I/O.
//!
//! Text without a line feed ends up in front of the next message. A response is rescued from there,
//! because its client would wait for ever. A request is not: servers often log those they receive.

use homing_mcp::message::{Frame, Message};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use memchr::{memchr, memchr_iter, memmem};

use super::limits::{BRACES_MAX, READ_BYTES_MAX};

/// A line of JSON without one of these is a structured log.
const KEYS: [&[u8]; 3] = [b"\"jsonrpc\"", b"\"id\"", b"\"method\""];
/// What may precede a message's brace: blanks, the bracket of a batch, and a byte order mark.
const LEADING: &[u8] = b" \t\r\n[\xef\xbb\xbf";

#[derive(Default)]
pub(super) struct Sieve {
    pub(super) messages: Vec<u8>,
    pub(super) stray: Vec<u8>,
    line: Line,
    held: Vec<u8>,
}

/// What the current line has begun with.
#[derive(Clone, Copy, Default, PartialEq)]
enum Line {
    #[default]
    Unknown,
    Message,
    Text,
}

impl Sieve {
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while let Some(end) = memchr(b'\n', bytes) {
            self.continue_line(&bytes[..=end]);
            self.end_line();
            bytes = &bytes[end + 1..];
        }
        self.continue_line(bytes);
    }

    fn continue_line(&mut self, piece: &[u8]) {
        if self.line == Line::Message {
            return self.messages.extend_from_slice(piece);
        }
        self.held.extend_from_slice(piece);
        if self.line == Line::Unknown {
            self.line = classify(&self.held);
        }
        match self.line {
            Line::Unknown => {}
            Line::Message => self.messages.append(&mut self.held),
            Line::Text => {
                let all = self.held.len();
                let brace = memchr(b'{', &self.held).filter(|_| all <= MESSAGE_BYTES_MAX);
                self.stray.extend(self.held.drain(..brace.unwrap_or(all)));
            }
        }
    }

    /// Sorts what is still held, at a line feed or at the end of the output.
    pub(super) fn end_line(&mut self) {
        self.line = Line::Unknown;
        let mut held = std::mem::take(&mut self.held);
        let start = memchr_iter(b'{', &held).take(BRACES_MAX).find(|at| is_response(&held[*at..]));
        if let Some(start) = start {
            self.messages.extend(held.drain(start..));
            held.push(b'\n');
        }
        self.stray.append(&mut held);
    }
}

fn classify(start: &[u8]) -> Line {
    let is_long = start.len() > READ_BYTES_MAX;
    let has_key = || KEYS.iter().any(|key| memmem::find(start, key).is_some());
    let mut marks = start.iter().filter(|byte| !LEADING.contains(byte));
    match (marks.next(), marks.next()) {
        // Some servers write the ID after a result of many megabytes.
        (Some(b'{'), Some(b'"')) if is_long || has_key() => Line::Message,
        (None | Some(b'{'), None | Some(b'"')) if !is_long => Line::Unknown,
        _ => Line::Text,
    }
}

fn is_response(bytes: &[u8]) -> bool {
    let frame = Frame::parse(bytes);
    let is_whole = |message: &Message| message.response_id().is_some() && message.is_well_formed();
    frame.defect.is_none() && frame.messages.iter().all(is_whole)
}

/// Returns the messages and the other output of a server that is read in pieces, for fuzzing.
#[must_use]
pub fn sift_stdout(output: &[u8], piece_bytes: usize) -> (Vec<u8>, Vec<u8>) {
    let mut sieve = Sieve::default();
    for piece in output.chunks(piece_bytes) {
        sieve.push(piece);
    }
    sieve.end_line();
    (sieve.messages, sieve.stray)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RESPONSE: &str = "{\"result\":{},\"jsonrpc\":\"2.0\",\"id\":1}\n";
    const NOISE: &[&str] = &[
        "",
        "ready\n",
        "loading…",
        "[INFO] ",
        "{'a': 1}",
        "42\n",
        "{\"level\":\"info\"}\n",
        "got {\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"ping\"}\n",
    ];

    proptest! {
        #[test]
        fn responses_and_noise_are_separated_however_they_are_read(
            noise in prop::collection::vec(prop::sample::select(NOISE), 1..6),
            size in 1..200_usize,
        ) {
            let (messages, stray) = sift_stdout(noise.join(RESPONSE).as_bytes(), size);
            prop_assert_eq!(messages, RESPONSE.repeat(noise.len() - 1).into_bytes());
            let stray = String::from_utf8(stray).unwrap();
            prop_assert_eq!(stray.replace('\n', ""), noise.concat().replace('\n', ""));
        }
    }
}
