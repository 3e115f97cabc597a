//! Byte-level scans of JSON that `serde_json` rejects or that is too large to hold.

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

/// Replaces each escaped lone surrogate with `\ufffd`.
///
/// RFC 8259 §8.2 allows them, and JavaScript writes one when a string is cut inside an emoji.
pub fn replace_lone_surrogates(json: &str) -> String {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let (mut repaired, mut next) = (json.to_owned(), 0);
    for (at, _) in json.match_indices('\\') {
        if at < next {
            continue;
        }
        next = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => next = at + 12,
            (Some(0xd800..=0xdfff), _) => repaired.replace_range(at..at + 6, "\\ufffd"),
            _ => {}
        }
    }
    repaired
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn any_sequence_of_escapes_decodes_like_lossy_utf_16() {
        let pieces: [(&str, &[u16]); 5] = [
            (r"\ud83d", &[0xd83d]),
            (r"\uDE00", &[0xde00]),
            (r"\\", &[0x5c]),
            ("ud83d", &[0x75, 0x64, 0x38, 0x33, 0x64]),
            ("é", &[0xe9]),
        ];
        for case in 0..625 {
            let chosen = [1, 5, 25, 125].map(|digit| pieces[case / digit % 5]);
            let text = format!("\"{}\"", chosen.map(|piece| piece.0).concat());
            let read: String = serde_json::from_str(&replace_lone_surrogates(&text)).unwrap();
            assert_eq!(read, String::from_utf16_lossy(&chosen.map(|piece| piece.1).concat()));
        }
    }

    #[test]
    fn an_outline_keeps_top_level_members_however_the_input_is_split() {
        let one =
            json!({ "result": { "id": 1, "a": ["}\"\\"] }, "b": "\"".repeat(600), "id": "a b" });
        let short = json!({ "result": {}, "b": "", "id": "a b" });
        for (value, expected) in [(json!([one, one]), json!([short, short])), (one, short)] {
            for size in 1..20 {
                let mut outline = Outline::default();
                format!("{value:#}").as_bytes().chunks(size).for_each(|c| outline.push(c));
                assert_eq!(outline.finish(), expected.to_string().as_bytes());
            }
        }
    }
}
