//! Decodes text files by their byte-order mark (Unicode Standard, section 23.8).
//!
//! Notepad and PowerShell 5 write UTF-8 with a mark, and PowerShell's `>` writes UTF-16. Files
//! without a mark are read as UTF-8.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Decodes a text file and strips its byte-order mark.
///
/// # Errors
/// Returns [`EncodingError`] if the file is damaged or has another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let (encoding, mark_len) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    match encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark_len..]) {
        // C programs may save the zero that ends a string.
        Some(text) if text.trim_end_matches('\0').contains('\0') => Err(EncodingError::Zeros),
        Some(text) => Ok(text),
        None if encoding == UTF_8 && bytes.contains(&0) => Err(EncodingError::Zeros),
        None if encoding == UTF_8 => {
            let (before, rest) = bytes.split_at(Encoding::utf8_valid_up_to(bytes));
            let line = 1 + before.iter().filter(|b| **b == b'\n').count();
            Err(EncodingError::Other { line, byte: rest.first().copied().unwrap_or_default() })
        }
        None => Err(EncodingError::Damaged),
    }
}

/// Decodes a file whose comments may be in a legacy encoding. Invalid bytes become U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Decodes a PEM file, of which only the ASCII lines matter.
///
/// Files that were joined with `cat` or `>>` keep their marks and their encodings, and a PEM parser
/// would silently skip the block behind one.
#[must_use]
pub fn decode_pem(bytes: &[u8]) -> String {
    let ascii = bytes.iter().filter(|byte| matches!(byte, 1..0x80));
    let ascii: String = ascii.copied().map(char::from).collect();
    let lines = ascii.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns whether a file starts with a byte-order mark.
#[must_use]
pub fn has_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// An error decoding a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The file contains zeros, which no text does. PowerShell's `>>` appends UTF-16 to any file.
    #[error(
        "it has zero bytes, as in UTF-16 without a byte-order mark or after UTF-8, UTF-32 or a binary file"
    )]
    Zeros,
    /// The file contains an incomplete UTF-16 character.
    #[error("it contains invalid UTF-16")]
    Damaged,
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
                assert_eq!(decode_lossy(bytes), text, "{bytes:02x?}");
            }
        }
    }

    #[test]
    fn joined_pem_files_keep_every_block() {
        let block = "-----BEGIN A-----\nQQ==\n-----END A-----\n";
        let marked = format!("\u{feff}{block}");
        let wide = saved_as_utf_16(&marked, u16::to_le_bytes);
        let joined = [marked.as_bytes(), &wide, marked.as_bytes()].concat();
        assert_eq!(decode_pem(&joined), block.repeat(3));
    }

    #[test]
    fn another_encoding_is_named() {
        let latin = b"a = 1\nname = \"pl\xe4nner\"\n";
        assert_eq!(decode(latin), Err(EncodingError::Other { line: 2, byte: 0xe4 }));
        let unmarked = saved_as_utf_16("name = 1", u16::to_le_bytes);
        assert_eq!(decode(&unmarked), Err(EncodingError::Zeros));
        assert_eq!(decode(&[b"a = 1\n", &unmarked[..]].concat()), Err(EncodingError::Zeros));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(EncodingError::Damaged));
        assert_eq!(decode(b"\xff\xfe\x3d\xd8"), Err(EncodingError::Damaged), "half an emoji");
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError::Zeros));
    }
}
