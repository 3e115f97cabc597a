//! Decodes text files by their byte-order mark (Unicode Standard, section 23.8).
//!
//! Notepad and PowerShell 5 write UTF-8 with a mark, and PowerShell's `>` writes UTF-16. Files
//! without a mark are read as UTF-8.

use std::borrow::Cow;

/// The decoded byte-order mark.
const MARK: char = '\u{feff}';
/// Number of bytes inspected to detect UTF-16 without a byte-order mark.
const LOOKED_AT_BYTES: usize = 64;

/// Decodes a text file and strips its byte-order mark.
///
/// # Errors
/// Returns [`EncodingError`] with the likely encoding if it is unsupported.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(EncodingError::Utf32),
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes).map(Cow::Owned),
        _ if is_unmarked_utf_16(bytes) => Err(EncodingError::Unmarked),
        _ => utf_8(bytes).map(Cow::Borrowed),
    }
}

/// Returns whether a file is UTF-16 and so must be decoded before it is split into lines.
#[must_use]
pub fn is_utf_16(head: &[u8]) -> bool {
    head.starts_with(&[0xff, 0xfe]) || head.starts_with(&[0xfe, 0xff]) || is_unmarked_utf_16(head)
}

fn utf_8(bytes: &[u8]) -> Result<&str, EncodingError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.trim_prefix(MARK)),
        Err(error) => {
            let (before, rest) = bytes.split_at(error.valid_up_to());
            let line = 1 + before.iter().filter(|b| **b == b'\n').count();
            Err(EncodingError::Other { line, byte: rest.first().copied().unwrap_or_default() })
        }
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(EncodingError::Damaged);
    }
    char::decode_utf16(pairs.iter().map(|pair| unit(*pair)))
        .collect::<Result<_, _>>()
        .map_err(|_| EncodingError::Damaged)
}

/// Detects UTF-16 by the zero in every second byte of Latin text; UTF-8 text has no zeros.
fn is_unmarked_utf_16(bytes: &[u8]) -> bool {
    let (pairs, _) = bytes[..bytes.len().min(LOOKED_AT_BYTES)].as_chunks::<2>();
    let zeros = |at: usize| pairs.iter().filter(|pair| pair[at] == 0 && pair[1 - at] != 0).count();
    !pairs.is_empty() && zeros(0).max(zeros(1)) * 2 > pairs.len()
}

/// An error decoding a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The file is UTF-16 without a byte-order mark.
    #[error("it is UTF-16 without a byte-order mark, not UTF-8")]
    Unmarked,
    /// The file contains an incomplete UTF-16 character.
    #[error("it contains invalid UTF-16")]
    Damaged,
    /// The file is UTF-32.
    #[error("it is UTF-32, not UTF-8")]
    Utf32,
    /// The file is binary or uses a legacy encoding.
    #[error(
        "it is not UTF-8: line {line} has the byte 0x{byte:02x}, as in Latin-1 or Windows-1252"
    )]
    Other {
        /// The line number, starting at 1.
        line: usize,
        /// The first invalid byte.
        byte: u8,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved_as_utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        for text in ["", "name = \"plänner\"\n", "{\"a\": \"🛰\"}"] {
            let marked = format!("\u{feff}{text}");
            let little = saved_as_utf_16(&marked, u16::to_le_bytes);
            let big = saved_as_utf_16(&marked, u16::to_be_bytes);
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:02x?}");
            }
        }
    }

    #[test]
    fn another_encoding_is_named() {
        let latin = b"a = 1\nname = \"pl\xe4nner\"\n";
        assert_eq!(decode(latin), Err(EncodingError::Other { line: 2, byte: 0xe4 }));
        let unmarked = saved_as_utf_16("name = 1", u16::to_le_bytes);
        assert_eq!(decode(&unmarked), Err(EncodingError::Unmarked));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(EncodingError::Damaged));
        assert_eq!(decode(b"\xff\xfe\x3d\xd8"), Err(EncodingError::Damaged), "half an emoji");
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Utf32));
    }
}
