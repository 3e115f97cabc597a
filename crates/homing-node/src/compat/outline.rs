//! The released scan of JSON that is too large to hold.

/// The largest outline; enough for the envelopes of a full JSON-RPC batch.
pub const OUTLINE_BYTES_MAX: usize = 64 * 1_024;
/// Longer strings are emptied in an outline.
const STRING_BYTES_MAX: usize = 1_024;

/// Reduces streamed JSON to the top-level members of an object, or of each object in an array.
///
/// Nested values are emptied: `{"result":{"a":[1]},"id":7}` becomes `{"result":{},"id":7}`.
#[derive(Debug, Default)]
pub struct Outline {
    kept: Vec<u8>,
    depth: usize,
    /// The start of the string being read, without its opening quote.
    string: Option<Vec<u8>>,
    escaped: bool,
}

impl Outline {
    /// Scans the next bytes of the JSON text, leaving out the contents of long strings.
    pub fn push(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            match (&mut self.string, byte) {
                (Some(_), b'"') if !self.escaped => {
                    let text = self.string.take().filter(|text| text.len() < STRING_BYTES_MAX);
                    self.keep(b"\"");
                    self.keep(&text.unwrap_or_default());
                    self.keep(b"\"");
                }
                (Some(text), _) => {
                    self.escaped = byte == b'\\' && !self.escaped;
                    if text.len() < STRING_BYTES_MAX {
                        text.push(byte);
                    }
                }
                (None, b'"') => self.string = Some(Vec::new()),
                (None, b'{' | b'[') => {
                    self.keep(&[byte]);
                    self.depth += 1;
                }
                (None, b'}' | b']') => {
                    self.depth = self.depth.saturating_sub(1);
                    self.keep(&[byte]);
                }
                (None, _) if byte.is_ascii_whitespace() => {}
                (None, _) => self.keep(&[byte]),
            }
        }
    }

    /// Returns the shortened JSON text.
    pub fn finish(self) -> Vec<u8> {
        self.kept
    }

    fn keep(&mut self, bytes: &[u8]) {
        let depth_max = if self.kept.first() == Some(&b'[') { 2 } else { 1 };
        if self.depth <= depth_max && self.kept.len() + bytes.len() <= OUTLINE_BYTES_MAX {
            self.kept.extend_from_slice(bytes);
        }
    }
}
