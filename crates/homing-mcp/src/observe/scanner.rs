//! Reads one JSON text in pieces, and descends only into the objects whose members matter.

use std::mem::take;

use memchr::memchr2;
use serde_json::Value;

use super::digest::Digest;
use super::members::{Draft, Member, Place};
use super::parts::Parts;
use super::root_fields::{Object, Role};
use super::{Seen, TEXT_BYTES_MAX};

/// The state between two pieces of the text.
#[derive(Clone, Debug, Default)]
pub(super) struct Scanner {
    /// The open objects that are read.
    pub(super) objects: Vec<OpenObject>,
    /// The open arrays and objects within them that are not.
    skipped: usize,
    pub(super) is_in_batch: bool,
    /// Set when the text is neither a message nor a batch.
    pub(super) has_given_up: bool,
    pub(super) is_in_string: bool,
    is_escaped: bool,
    /// The start of the current string or literal.
    pub(super) text: Vec<u8>,
    /// Reads a `requestState`, which is too long to keep.
    digest: Digest,
    pub(super) draft: Draft,
    /// `None` unless the whole text is held.
    pub(super) parts: Option<Parts>,
}

/// An object that is read. The search for roots accepts more spellings of a key than the call log,
/// so each has its own position.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenObject {
    place: Place,
    /// The member whose value comes next, or `None` before its key.
    member: Option<Member>,
    /// Present if the object is on the way to a client's roots, and those are sought.
    client: Option<Object>,
    /// What the member means for that search.
    pub(super) role: Option<Role>,
}

impl Scanner {
    /// Creates a scanner that also notes where the [`Parts`] of a message stand.
    pub(super) fn of_whole() -> Self {
        Self { parts: Some(Parts::default()), ..Self::default() }
    }

    pub(super) fn push(&mut self, mut bytes: &[u8], found: &mut dyn FnMut(Seen)) {
        while !self.has_given_up && !bytes.is_empty() {
            bytes = &bytes[self.step(bytes, found)..];
        }
    }

    /// Reads at least one byte, and stops where a member can begin or end. Returns the bytes read.
    pub(super) fn step(&mut self, bytes: &[u8], found: &mut dyn FnMut(Seen)) -> usize {
        if self.skipped > 0 || self.is_in_string {
            let read = if self.skipped > 0 { self.skip(bytes) } else { self.read_string(bytes) };
            self.draft.seen.bytes += read as u64;
            return read;
        }
        if self.objects.is_empty() {
            self.on_outer_byte(bytes[0]);
        } else {
            self.draft.seen.bytes += 1;
            self.on_inner_byte(bytes[0], found);
        }
        1
    }

    /// Takes the opening brace of a message.
    pub(super) fn begin_message(&mut self, client: Option<Object>) {
        self.open(Place::Message, client);
        self.draft.seen.bytes = 1;
    }

    fn open(&mut self, place: Place, client: Option<Object>) {
        self.objects.push(OpenObject { place, member: None, client, role: None });
    }

    fn on_outer_byte(&mut self, byte: u8) {
        match byte {
            b'{' => self.begin_message(None),
            b'[' if !self.is_in_batch => self.is_in_batch = true,
            // Commas of a batch, and a byte-order mark.
            b',' | 0xef | 0xbb | 0xbf => {}
            _ => self.has_given_up = !byte.is_ascii_whitespace(),
        }
    }

    fn on_inner_byte(&mut self, byte: u8, found: &mut dyn FnMut(Seen)) {
        if let Some(parts) = &mut self.parts {
            parts.on_byte(byte, self.draft.seen.bytes as usize);
        }
        match byte {
            b'"' => {
                self.is_in_string = true;
                self.text.clear();
            }
            b'{' | b'[' => self.on_container(byte == b'{'),
            b',' | b'}' => {
                self.on_member_end();
                if byte == b'}' && self.objects.pop().is_some() && self.objects.is_empty() {
                    found(take(&mut self.draft).finish());
                }
            }
            b':' | b' ' | b'\t' | b'\r' | b'\n' => {}
            _ => self.keep(&[byte]),
        }
    }

    /// Descends into an object or array, or begins to skip it.
    fn on_container(&mut self, is_object: bool) {
        let Some(&OpenObject { member, role, .. }) = self.objects.last() else { return };
        let place = match member {
            Some(Member::Object(place)) if is_object => Some(place),
            _ => None,
        };
        let client = match role {
            Some(Role::Object(object)) if is_object => Some(object),
            _ => None,
        };
        let seen = &mut self.draft.seen;
        seen.has_result |= place == Some(Place::TaskResult);
        seen.has_answers |= member == Some(Member::Answers);
        seen.has_content |= member == Some(Member::Content);
        seen.has_offer |= matches!(member, Some(Member::Offer | Member::Tasks));
        seen.has_tasks |= member == Some(Member::Tasks) && !is_object;
        if place.is_some() || client.is_some() {
            self.open(place.unwrap_or(Place::Other), client);
        } else {
            self.skipped = 1;
        }
    }

    fn on_member_end(&mut self) {
        let Some(object) = self.objects.last_mut() else { return };
        object.role = None;
        if let Some(member) = object.member.take()
            && !self.text.is_empty()
        {
            self.draft.on_value(member, serde_json::from_slice(&self.text).unwrap_or_default());
        }
        self.text.clear();
    }

    /// Reads on to the end of a skipped value, and returns the number of bytes read. Arguments and
    /// results pass through this loop alone.
    fn skip(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.skipped > 0 {
            if self.is_escaped {
                self.is_escaped = false;
            } else if self.is_in_string {
                let Some(length) = memchr2(b'"', b'\\', &bytes[at..]) else { return bytes.len() };
                at += length;
                self.is_escaped = bytes[at] == b'\\';
                self.is_in_string = self.is_escaped;
            } else {
                match bytes[at] {
                    b'"' => self.is_in_string = true,
                    b'{' | b'[' => self.skipped += 1,
                    b'}' | b']' => self.skipped -= 1,
                    _ => {}
                }
            }
            at += 1;
        }
        at
    }

    /// Reads on in a string, and returns the number of bytes read.
    fn read_string(&mut self, bytes: &[u8]) -> usize {
        if take(&mut self.is_escaped) {
            self.keep(&bytes[..1]);
            return 1;
        }
        let Some(at) = memchr2(b'"', b'\\', bytes) else {
            self.keep(bytes);
            return bytes.len();
        };
        if bytes[at] == b'\\' {
            self.is_escaped = true;
            self.keep(&bytes[..=at]);
        } else {
            self.on_string_end(&bytes[..at]);
            self.is_in_string = false;
        }
        at + 1
    }

    /// Takes the last piece of a string, which has no escapes.
    fn on_string_end(&mut self, last: &[u8]) {
        if self.member() == Some(Member::RequestState) {
            self.digest.push(last);
            self.draft.seen.request_state = Some(take(&mut self.digest).finish());
        } else if self.is_reading() {
            match str::from_utf8(last) {
                // Nearly every string comes in one piece, and needs no copy.
                Ok(text) if self.text.is_empty() && text.len() <= TEXT_BYTES_MAX => {
                    self.on_text(text)
                }
                _ => {
                    self.keep(last);
                    self.on_text(&unescaped(&self.text));
                }
            }
        }
        self.text.clear();
    }

    fn on_text(&mut self, text: &str) {
        let Some(object) = self.objects.last_mut() else { return };
        if let Some(member) = object.member {
            return self.draft.on_value(member, Value::from(text));
        }
        object.member = Some(object.place.member(text));
        object.role = object.client.and_then(|client| client.role(text));
        if let Some(parts) = &mut self.parts {
            parts.on_key(object.place.part(text));
        }
    }

    /// Returns the member whose value is being read, or `None` within a key.
    fn member(&self) -> Option<Member> {
        self.objects.last()?.member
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

/// Decodes the inside of a JSON string. One that is invalid, or was cut, keeps its escapes.
fn unescaped(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    serde_json::from_str(&format!("\"{text}\"")).unwrap_or_else(|_| text.into_owned())
}
