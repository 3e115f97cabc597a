//! Cuts a stream of Server-Sent Events between events, so that another can go on where it breaks.

use bytes::{Bytes, BytesMut};
use homing_mcp::observe::Seen;
use homing_mcp::renumber::{mark, marked_id};
use memchr::memchr2;

use crate::limits::EVENT_BYTES_MAX;

/// Holds the start of an event until its end has come (WHATWG HTML §9.2.6).
#[derive(Default)]
pub(super) struct Splitter {
    held: BytesMut,
    /// How much of `held` is known to contain no end of an event.
    searched: usize,
    is_in_line: bool,
    has_field: bool,
    is_after_cr: bool,
    /// Whether a part of the current event has been passed on, because it is too large to hold.
    pub(super) is_torn: bool,
}

impl Splitter {
    pub(super) fn push(&mut self, data: &[u8]) {
        self.held.extend_from_slice(data);
    }

    /// Takes the next event, or a comment between events, byte for byte.
    pub(super) fn next_event(&mut self) -> Option<Bytes> {
        while let Some(&byte) = self.held.get(self.searched) {
            let is_after_cr = std::mem::take(&mut self.is_after_cr);
            let rest = &self.held[self.searched..];
            if !matches!(byte, b'\r' | b'\n') {
                self.has_field |= !self.is_in_line && byte != b':';
                self.is_in_line = true;
                self.searched += memchr2(b'\r', b'\n', rest).unwrap_or(rest.len());
                continue;
            }
            self.searched += if rest.starts_with(b"\r\n") { 2 } else { 1 };
            self.is_after_cr = rest == b"\r";
            let ends_line = std::mem::take(&mut self.is_in_line) || (is_after_cr && byte == b'\n');
            if !ends_line || !self.has_field {
                self.has_field = false;
                self.is_torn = false;
                return Some(self.take());
            }
        }
        self.is_torn |= self.held.len() > EVENT_BYTES_MAX;
        (self.is_torn && !self.held.is_empty()).then(|| self.take())
    }

    /// Takes all that has been searched, which at the end of a stream is an incomplete event.
    pub(super) fn take(&mut self) -> Bytes {
        let taken = self.held.split_to(std::mem::take(&mut self.searched)).freeze();
        if self.held.is_empty() {
            // An idle stream should not keep the room that its largest event took.
            self.held = BytesMut::new();
        }
        taken
    }
}

/// Returns an event's `id`.
pub(super) fn id_of(event: &[u8]) -> Option<&[u8]> {
    lines(event).filter_map(|line| field(line, b"id:")).last().filter(|id| !id.is_empty())
}

/// Rewrites an event of a later leg, so that its own ID and that of its question name the leg.
pub(super) fn marked(event: Bytes, seen: Option<&Seen>, leg: u32) -> Bytes {
    let asks =
        |seen: &&Seen| seen.method.is_some() && (seen.id.is_some() || seen.cancels.is_some());
    let data = seen.filter(asks).and_then(|seen| {
        let parts: Vec<_> = lines(&event).filter_map(|line| field(line, b"data:")).collect();
        mark(&String::from_utf8_lossy(&parts.join(&b' ')), seen, leg)
    });
    let id = id_of(&event).map(|id| marked_id(leg, &String::from_utf8_lossy(id)));
    let changes = [("id:", id), ("data:", data)];
    let changes: Vec<_> =
        changes.into_iter().filter_map(|(name, new)| Some((name, new?))).collect();
    if changes.is_empty() {
        return event;
    }
    let mut new = Vec::new();
    for line in lines(&event) {
        if !changes.iter().any(|(name, _)| line.starts_with(name.as_bytes())) {
            new.extend_from_slice(line);
            new.push(b'\n');
        }
    }
    for (name, value) in changes {
        new.extend_from_slice(format!("{name} {value}\n").as_bytes());
    }
    new.push(b'\n');
    new.into()
}

fn lines(event: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    let ends = memchr::memchr2_iter(b'\r', b'\n', event);
    let all = ends.map(move |end| &event[std::mem::replace(&mut start, end + 1)..end]);
    all.filter(|line| !line.is_empty())
}

fn field<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let value = line.strip_prefix(name)?;
    Some(value.strip_prefix(b" ").unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_events_pass_however_the_stream_is_split() {
        for end in ["\n", "\r", "\r\n"] {
            let whole = ": hello|id: 7|: inner|data: a||data: b||".replace('|', end);
            let stream = format!("{whole}data: c{end}");
            for size in 1..=stream.len() {
                let mut splitter = Splitter::default();
                let mut events = Vec::new();
                for piece in stream.as_bytes().chunks(size) {
                    splitter.push(piece);
                    events.extend(std::iter::from_fn(|| splitter.next_event()));
                }
                assert_eq!(events.concat(), whole.as_bytes());
                events.retain(|event| event.len() > 1);
                assert_eq!(events.len(), 3, "{events:?}");
                assert_eq!(
                    marked(events.remove(1), None, 2),
                    ": inner\ndata: a\nid: homing-2-7\n\n"
                );
            }
        }
    }
}
