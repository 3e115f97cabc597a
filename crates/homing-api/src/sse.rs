//! A decoder for Server-Sent Events (WHATWG HTML §9.2) with bounded memory.

pub mod lexer;

use std::string::FromUtf8Error;

use self::lexer::{Field, Lexer, Token};

/// A decoded event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SseEvent {
    /// The `event:` field; empty when there was none.
    pub event: String,
    /// The `data:` lines, joined with newlines.
    pub data: String,
}

/// The default size limit of an event; the daemon's own events are about 500 bytes.
const EVENT_BYTES_MAX: usize = 1_024 * 1_024;

/// Splits a byte stream into events. Feed with [`SseDecoder::push`], drain with [`SseDecoder::poll_event`].
#[derive(Debug)]
pub struct SseDecoder {
    current: PartialEvent,
    lexer: Lexer,
    ready: std::collections::VecDeque<SseEvent>,
    bytes_max: usize,
    last_id: Option<String>,
    retry_ms: Option<u64>,
}

/// An event whose closing blank line has not arrived yet.
#[derive(Debug, Default)]
struct PartialEvent {
    /// The value and the length of the current line, unless that is data.
    value: Vec<u8>,
    line_bytes: usize,
    name: String,
    id: Option<String>,
    /// The `data:` lines so far, each followed by a line feed.
    data: Vec<u8>,
    oversized: bool,
}

impl Default for SseDecoder {
    fn default() -> Self {
        Self::with_limit(EVENT_BYTES_MAX)
    }
}

/// The error for an event that exceeds the decoder's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an event is larger than {bytes_max} bytes")]
pub struct SseTooLong {
    /// The limit that was exceeded.
    pub bytes_max: usize,
}

impl SseDecoder {
    /// Creates a decoder for events of up to `bytes_max` bytes.
    #[must_use]
    pub fn with_limit(bytes_max: usize) -> Self {
        Self {
            current: PartialEvent::default(),
            lexer: Lexer::default(),
            ready: std::collections::VecDeque::new(),
            bytes_max,
            last_id: None,
            retry_ms: None,
        }
    }

    /// Returns the ID of the last complete event, to be sent as `Last-Event-ID`.
    #[must_use]
    pub fn last_id(&self) -> Option<&str> {
        self.last_id.as_deref()
    }

    /// Returns the reconnection delay from the last `retry:` field.
    #[must_use]
    pub fn retry_ms(&self) -> Option<u64> {
        self.retry_ms
    }

    /// Discards any partial event before decoding a new connection.
    pub fn restart(&mut self) {
        self.current = PartialEvent::default();
        self.lexer = Lexer::default();
    }

    /// Decodes more bytes.
    ///
    /// # Errors
    /// [`SseTooLong`] if an event exceeds the limit; that event is skipped.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SseTooLong> {
        let mut fits = true;
        self.push_with_overflow(bytes, |_| fits = false);
        if fits { Ok(()) } else { Err(SseTooLong { bytes_max: self.bytes_max }) }
    }

    /// Decodes more bytes, passing oversized events to `overflow` instead of queuing them.
    ///
    /// `overflow` receives the data of such an event in pieces, followed by `None` at its end.
    pub fn push_with_overflow(&mut self, bytes: &[u8], mut overflow: impl FnMut(Option<&[u8]>)) {
        let mut rest = bytes;
        while let Some((token, text)) = self.lexer.read(&mut rest) {
            if token == Token::EventEnd {
                self.dispatch(&mut overflow);
            }
            let Token::Line { field, value, is_complete } = token else { continue };
            let current = &mut self.current;
            if field == Field::Data {
                current.data.extend_from_slice(value);
            } else {
                current.line_bytes += text.len() - usize::from(is_complete);
                if current.line_bytes <= self.bytes_max {
                    current.value.extend_from_slice(value);
                }
            }
            if current.line_bytes + current.data.len() > self.bytes_max {
                current.oversized = true;
                overflow(Some(&std::mem::take(&mut current.data)));
            }
            if is_complete {
                self.on_line(field);
            }
        }
    }

    /// Returns the next complete event.
    pub fn poll_event(&mut self) -> Option<SseEvent> {
        self.ready.pop_front()
    }

    /// Completes an event. Its ID counts only now (§9.2.6), so an interrupted event is requested again.
    fn dispatch(&mut self, overflow: &mut impl FnMut(Option<&[u8]>)) {
        let PartialEvent { name, id, mut data, oversized, .. } = std::mem::take(&mut self.current);
        if let Some(id) = id {
            self.last_id = Some(id).filter(|id| !id.is_empty());
        }
        data.pop();
        if oversized {
            overflow(Some(&data));
            overflow(None);
        } else if !data.is_empty() {
            // The strict check is much faster than the lossy one.
            let data = String::from_utf8(data).unwrap_or_else(FromUtf8Error::into_utf8_lossy);
            self.ready.push_back(SseEvent { event: name, data });
        }
    }

    fn on_line(&mut self, field: Field) {
        let value = std::mem::take(&mut self.current.value);
        if std::mem::take(&mut self.current.line_bytes) > self.bytes_max {
            return;
        }
        let text = || String::from_utf8_lossy(&value).into_owned();
        match field {
            Field::Event => self.current.name = text(),
            Field::Data => self.current.data.push(b'\n'),
            Field::Id if !value.contains(&0) => self.current.id = Some(text()),
            Field::Retry => self.retry_ms = text().parse().ok().or(self.retry_ms),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(chunks: &[&str]) -> Vec<SseEvent> {
        let mut decoder = SseDecoder::default();
        chunks.iter().for_each(|c| decoder.push(c.as_bytes()).unwrap());
        std::iter::from_fn(|| decoder.poll_event()).collect()
    }

    #[test]
    fn events_survive_any_split_of_the_bytes() {
        let text = ": hello\n\nevent: stream\ndata: {\"id\":1}\n\ndata: a\r\ndata: b\r\n\r\ndata: unfinished";
        let whole = events(&[text]);
        let expected =
            |event: &str, data: &str| SseEvent { event: event.into(), data: data.into() };
        assert_eq!(whole, [expected("stream", "{\"id\":1}"), expected("", "a\nb")]);
        for at in 0..text.len() {
            assert_eq!(events(&[&text[..at], &text[at..]]), whole, "split at {at}");
        }
    }

    #[test]
    fn an_id_counts_once_its_event_is_complete_even_without_data() {
        let mut decoder = SseDecoder::default();
        decoder.push(b"id: 7\nretry: 250\ndata:\n\n").unwrap();
        assert_eq!((decoder.last_id(), decoder.retry_ms()), (Some("7"), Some(250)));
        assert_eq!(decoder.poll_event(), None);
        decoder.push(b"id: 8\ndata: {\"half").unwrap();
        decoder.restart();
        decoder.push(b"data: 1\n\n").unwrap();
        assert_eq!(
            (decoder.poll_event().unwrap().data.as_str(), decoder.last_id()),
            ("1", Some("7"))
        );
    }

    #[test]
    fn a_byte_order_mark_and_bare_carriage_returns_are_accepted() {
        assert_eq!(events(&["\u{feff}data: a\r\r"])[0].data, "a");
    }

    #[test]
    fn an_oversized_event_is_passed_on_in_pieces_and_the_stream_continues() {
        let long = "x y".repeat(20);
        let text = format!("data: {long}\r\ndata: z\nid: 5\n\ndata: next\n\n");
        for size in 1..text.len() {
            let (mut decoder, mut overflow) = (SseDecoder::with_limit(20), Vec::new());
            for chunk in text.as_bytes().chunks(size) {
                decoder.push_with_overflow(chunk, |data| overflow.extend(data.unwrap_or(b"$")));
            }
            let overflow = String::from_utf8(overflow).unwrap().replace("\n$", "$");
            assert_eq!(overflow, format!("{long}\nz$"), "chunks of {size}");
            assert_eq!(decoder.poll_event().unwrap().data, "next");
            assert_eq!(decoder.last_id(), Some("5"));
        }
    }

    #[test]
    fn an_endless_line_is_refused() {
        let mut decoder = SseDecoder::with_limit(100);
        assert_eq!(decoder.push(&[b'x'; 101]), Err(SseTooLong { bytes_max: 100 }));
    }
}
