//! Cuts a stream of Server-Sent Events between events, so that another can go on where it breaks.

use bytes::{Bytes, BytesMut};
use homing_api::sse::lexer::{Field, Lexer, Token};
use homing_mcp::event;
use homing_mcp::observe::Seen;
use homing_mcp::renumber::{mark, marked_id};

use crate::limits::EVENT_BYTES_MAX;

/// Holds the start of an event until its end has come.
#[derive(Default)]
pub(super) struct Splitter {
    held: BytesMut,
    /// How much of `held` is known to contain no end of an event.
    searched: usize,
    lexer: Lexer,
    has_field: bool,
    /// Whether a part of the current event has been passed on, because it is too large to hold.
    pub(super) is_torn: bool,
}

impl Splitter {
    pub(super) fn push(&mut self, data: &[u8]) {
        self.held.extend_from_slice(data);
    }

    /// Takes the next event, or a comment between events, byte for byte.
    pub(super) fn next_event(&mut self) -> Option<Bytes> {
        let mut rest = &self.held[self.searched..];
        while let Some((token, text)) = self.lexer.read(&mut rest) {
            self.searched += text.len();
            match token {
                Token::Name | Token::Line { is_complete: false, .. } => continue,
                Token::Line { field, .. } => self.has_field |= field != Field::Comment,
                Token::EventEnd => self.has_field = false,
                Token::LineFeed => {}
            }
            // Some clients wait for the LF, so it stays with its event.
            let has_line_feed = text.ends_with(b"\r") && rest.starts_with(b"\n");
            if !self.has_field && !has_line_feed {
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

/// Rewrites an event of a later leg, so that its own ID and that of its question name the leg.
pub(super) fn marked(event: Bytes, seen: Option<&Seen>, leg: u32) -> Bytes {
    let asks =
        |seen: &&Seen| seen.method.is_some() && (seen.id.is_some() || seen.cancels.is_some());
    let data = seen.filter(asks).and_then(|seen| mark(&event::data(&event), seen, leg));
    let id = event::id(&event).map(|id| marked_id(leg, &String::from_utf8_lossy(id)));
    if id.is_none() && data.is_none() {
        return event;
    }
    event::with(&event, id.as_deref(), data.as_deref()).into()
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
