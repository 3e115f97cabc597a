//! Notes where a few values stand in a message, for a reader that holds its whole text.

use std::ops::Range;

/// A value that can be read in full, or replaced, without reading the message again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// `jsonrpc`.
    Protocol,
    /// `id`.
    Id,
    /// `result`, of which only the presence is known.
    Result,
    /// `error`, of which only the presence is known.
    Error,
    /// `params.name`.
    Name,
    /// `params.uri`.
    Uri,
    /// `params.taskId`.
    Task,
    /// The token with which a request asks for progress.
    WantedProgress,
    /// The token for which a notification reports progress.
    Progress,
    /// The lowest level of the log messages that a stateless request asks for.
    WantedLevel,
    /// The level of a log message.
    Level,
    /// The ID of the subscription to which a notification belongs.
    Subscription,
    /// The protocol version in the result of a handshake.
    Negotiated,
}

impl Part {
    /// Returns the parameter with this key, if it names what a request acts on.
    pub(crate) fn of_subject(key: &str) -> Option<Self> {
        match key {
            "name" => Some(Self::Name),
            "uri" => Some(Self::Uri),
            "taskId" => Some(Self::Task),
            _ => None,
        }
    }
}

/// The parts of one message, each at most once, with their bytes in its text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parts {
    found: Vec<(Part, Range<usize>)>,
    /// Whether the value of the last one is being read.
    is_open: bool,
}

impl Parts {
    pub(crate) fn find(&self, part: Part) -> Option<Range<usize>> {
        self.found.iter().find(|(own, _)| *own == part).map(|(_, bytes)| bytes.clone())
    }

    /// Notes that the bytes `old` have been replaced by `length` others.
    pub(crate) fn on_replaced(&mut self, old: &Range<usize>, length: usize) {
        let edges = self.found.iter_mut().flat_map(|(_, bytes)| [&mut bytes.start, &mut bytes.end]);
        for edge in edges.filter(|edge| **edge >= old.end) {
            *edge = *edge - old.len() + length;
        }
    }

    pub(super) fn on_key(&mut self, part: Option<Part>) {
        self.is_open = part.is_some();
        if let Some(part) = part {
            // Most parsers take the last of two equal keys.
            self.found.retain(|(own, _)| *own != part);
            self.found.push((part, 0..0));
        }
    }

    /// Takes a byte outside strings and skipped values. `read` includes that byte.
    pub(super) fn on_byte(&mut self, byte: u8, read: usize) {
        let Some((_, bytes)) = self.found.last_mut().filter(|_| self.is_open) else { return };
        if byte == b':' {
            *bytes = read..read;
        } else if matches!(byte, b',' | b'}') {
            bytes.end = read - 1;
            self.is_open = false;
        }
    }
}
