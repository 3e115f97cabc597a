//! The grammar of Server-Sent Events (WHATWG HTML §9.2.6), for everything that reads them.
//!
//! A proxy and its client must agree on where an event ends and what its data is. So nothing else
//! looks for line breaks or the names of fields.

use std::mem::replace;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const NAME_BYTES_MAX: usize = BYTE_ORDER_MARK.len() + "event".len();

/// What a line holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// The event's type.
    Event,
    /// A line of its data.
    Data,
    /// The ID from which the stream can be resumed.
    Id,
    /// The delay before it is resumed.
    Retry,
    /// A comment.
    Comment,
    /// A field that readers ignore.
    Unknown,
}

/// A piece of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    /// A line, or as much of it as has arrived.
    Line {
        /// What the line holds.
        field: Field,
        /// The next part of its value.
        value: &'a [u8],
        /// Whether the line ends here, with one more byte.
        is_complete: bool,
    },
    /// The start of a line whose field is not known yet.
    Name,
    /// The blank line that ends an event.
    EventEnd,
    /// The LF of a CR LF. The line has ended at the CR, since no LF need follow.
    LineFeed,
}

/// Reads a stream in pieces of any size, without holding or copying values.
#[derive(Debug, Default)]
pub struct Lexer {
    name: [u8; NAME_BYTES_MAX],
    name_bytes: u8,
    field: Option<Field>,
    has_value: bool,
    is_after_cr: bool,
}

impl Lexer {
    /// Takes the next token off `bytes`, and returns it with its text. `None` means no bytes.
    pub fn read<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<(Token<'a>, &'a [u8])> {
        if bytes.is_empty() {
            return None;
        }
        let end = memchr::memchr2(b'\r', b'\n', bytes);
        let length = end.map_or(bytes.len(), |at| at + 1);
        let text = bytes.split_off(..length)?;
        let token = match end {
            Some(0) if self.is_after_cr && text == b"\n" => Token::LineFeed,
            Some(0) if self.name_bytes == 0 && self.field.is_none() => Token::EventEnd,
            _ => self.on_line(&text[..end.unwrap_or(length)], end.is_some()),
        };
        self.is_after_cr = text.ends_with(b"\r");
        Some((token, text))
    }

    fn on_line<'a>(&mut self, mut value: &'a [u8], is_complete: bool) -> Token<'a> {
        while self.field.is_none()
            && let Some(&byte) = value.split_off_first()
        {
            if byte == b':' {
                self.field = Some(self.named());
            } else if let Some(slot) = self.name.get_mut(usize::from(self.name_bytes)) {
                *slot = byte;
                self.name_bytes += 1;
            } else {
                self.field = Some(Field::Unknown);
            }
        }
        if !value.is_empty() && !replace(&mut self.has_value, true) {
            value = value.trim_prefix(b" ");
        }
        let mut field = self.field;
        if is_complete {
            // A line without a colon is a field with an empty value.
            field.get_or_insert_with(|| self.named());
            *self = Self::default();
        }
        field.map_or(Token::Name, |field| Token::Line { field, value, is_complete })
    }

    fn named(&self) -> Field {
        let name = &self.name[..usize::from(self.name_bytes)];
        match name.trim_prefix(BYTE_ORDER_MARK) {
            b"event" => Field::Event,
            b"data" => Field::Data,
            b"id" => Field::Id,
            b"retry" => Field::Retry,
            b"" => Field::Comment,
            _ => Field::Unknown,
        }
    }
}
