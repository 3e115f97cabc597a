//! Takes the long strings out of JSON, so that a body of any size can be screened in little memory.
//!
//! ```text
//! {"taskId":"t","raw":"JVBERi0x…"}  ──►  {"taskId":"t","raw":"\udead NONCE START END"}  and  JVBERi0x…
//! ```
//! The mark that replaces a string says where in the bytes that were set aside it stands. It begins
//! with a lone surrogate, which `serde_json` skips but refuses to decode. So a long string where an
//! ID or key is read makes the message unreadable, however a server would trim it.

use std::ops::Range;

use memchr::{memchr2, memmem};

use super::screen::Unreadable;

/// The start of every mark.
pub(super) const MARK: &str = r"\udead";
/// A string of this length is set aside. IDs and cursors are far shorter.
const LONG_BYTES: usize = 4_096;
/// The hex digits of each position in a mark.
const POSITION_DIGITS: usize = 16;

/// Abridges one JSON text, and restores it after it has been screened.
#[derive(Debug)]
pub struct Abridger {
    /// [`MARK`] and the nonce.
    mark: String,
    text: Vec<u8>,
    aside_bytes: u64,
    /// Where the current string begins in `text`, and among the bytes that are set aside.
    string: Option<(usize, u64)>,
    escape: Escape,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Escape {
    None,
    Begun,
    /// So many digits of `\uXXXX` are missing.
    Digits(u8),
}

/// A part of the restored text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// These bytes of the abridged text.
    Text(Range<usize>),
    /// These of the bytes that were set aside.
    Aside(Range<u64>),
}

impl Abridger {
    /// Creates an abridger. The text's author must not know `nonce`, or could forge a mark.
    pub fn new(nonce: u128) -> Self {
        let mark = format!("{MARK}{nonce:032x}");
        Self { mark, text: Vec::new(), aside_bytes: 0, string: None, escape: Escape::None }
    }

    /// Reads more of the text, and returns the bytes to set aside. Fails for an invalid string.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let mut aside = Vec::new();
        while !bytes.is_empty() {
            if self.escape == Escape::None {
                let plain = memchr2(b'"', b'\\', bytes).unwrap_or(bytes.len());
                self.text.extend_from_slice(&bytes[..plain]);
                bytes = &bytes[plain..];
            }

            // No parser sees the strings that are set aside, so their escapes are checked here.
            let Some(&byte) = bytes.split_off_first() else { break };
            self.escape = match (self.escape, byte) {
                (Escape::None, b'\\') => Escape::Begun,
                (Escape::None, _) => self.on_quote(&mut aside).map(|()| Escape::None)?,
                (Escape::Begun, b'u') => Escape::Digits(4),
                (Escape::Begun, _) if b"\"\\/bfnrt".contains(&byte) => Escape::None,
                (Escape::Digits(1), _) if byte.is_ascii_hexdigit() => Escape::None,
                (Escape::Digits(left), _) if byte.is_ascii_hexdigit() => Escape::Digits(left - 1),
                _ => return Err(Unreadable),
            };
            self.text.push(byte);
        }

        // A long string is set aside before it ends, so that it is never held whole.
        if let Some((start, _)) = self.string
            && self.text.len() - start >= LONG_BYTES
        {
            self.set_aside(start, &mut aside)?;
        }
        Ok(aside)
    }

    /// Returns the length of the abridged text so far.
    pub fn held_bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the abridged text. Fails if it ends within a string.
    pub fn finish(&mut self) -> Result<Vec<u8>, Unreadable> {
        if self.string.is_some() { Err(Unreadable) } else { Ok(std::mem::take(&mut self.text)) }
    }

    /// Lists what an abridged text stands for. Its values may have been replaced or left out.
    pub fn restore(&self, text: &[u8]) -> Vec<Piece> {
        let position = |at: usize| {
            let digits = str::from_utf8(text.get(at..at + POSITION_DIGITS)?).ok()?;
            u64::from_str_radix(digits, 16).ok()
        };
        let mut pieces = Vec::new();
        let mut done = 0;
        for found in memmem::find_iter(text, &self.mark) {
            let at = found + self.mark.len();
            if let Some((start, end)) = position(at).zip(position(at + POSITION_DIGITS)) {
                pieces.extend([Piece::Text(done..found), Piece::Aside(start..end)]);
                done = at + 2 * POSITION_DIGITS;
            }
        }
        pieces.push(Piece::Text(done..text.len()));
        pieces
    }

    fn on_quote(&mut self, aside: &mut Vec<u8>) -> Result<(), Unreadable> {
        let Some((start, from)) = self.string.take() else {
            self.string = Some((self.text.len() + 1, self.aside_bytes));
            return Ok(());
        };
        if self.aside_bytes == from && self.text.len() - start < LONG_BYTES {
            return Ok(());
        }
        self.set_aside(start, aside)?;
        if self.text.len() > start {
            return Err(Unreadable);
        }
        let Self { mark, aside_bytes: to, .. } = self;
        let mark = format!("{mark}{from:0POSITION_DIGITS$x}{to:0POSITION_DIGITS$x}");
        self.text.extend_from_slice(mark.as_bytes());
        Ok(())
    }

    /// Moves the text from `start` on to `aside`, except for an unfinished character. No parser sees
    /// these bytes, so they are checked here as one would.
    fn set_aside(&mut self, start: usize, aside: &mut Vec<u8>) -> Result<(), Unreadable> {
        let part = &self.text[start..];
        let length = match str::from_utf8(part) {
            Ok(_) => part.len(),
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Err(_) => return Err(Unreadable),
        };
        if part.iter().min().is_some_and(|lowest| *lowest < b' ') {
            return Err(Unreadable);
        }
        aside.extend_from_slice(&part[..length]);
        self.text.drain(start..start + length);
        self.aside_bytes += length as u64;
        Ok(())
    }
}
