//! Multibase encodings for CIDs and peer IDs.
//!
//! The prefixes are `k` (base36), `z` (Bitcoin base58), `b` (unpadded base32) and `f`
//! (hexadecimal). [`TEXT_CHARS_MAX`] bounds the cost of the quadratic conversions.

use data_encoding::{BASE32_NOPAD, HEXLOWER_PERMISSIVE};

/// Maximum input length. A base32 CID with a 128-byte digest needs 215 characters.
pub const TEXT_CHARS_MAX: usize = 256;

const BASE36: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const BASE58: &[u8] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";

/// Encodes bytes as lowercase base36 with a multibase prefix.
#[must_use]
pub fn base36(bytes: &[u8]) -> String {
    format!("k{}", encode(BASE36, bytes))
}

/// Encodes bytes as unprefixed base58, as used by CIDv0 and peer IDs.
#[must_use]
pub fn base58(bytes: &[u8]) -> String {
    encode(BASE58, bytes)
}

/// Encodes bytes as lowercase base32 with a multibase prefix.
#[must_use]
pub fn base32(bytes: &[u8]) -> String {
    format!("b{}", BASE32_NOPAD.encode(bytes).to_ascii_lowercase())
}

/// Decodes unprefixed base58.
#[must_use]
pub fn from_base58(text: &str) -> Option<Vec<u8>> {
    decode(BASE58, text)
}

/// Decodes multibase text, returning `None` if it is invalid or too long.
#[must_use]
pub fn from_multibase(text: &str) -> Option<Vec<u8>> {
    let rest = text.get(1..).filter(|_| text.len() <= TEXT_CHARS_MAX)?;
    match text.as_bytes()[0] {
        b'k' | b'K' => decode(BASE36, &rest.to_ascii_lowercase()),
        b'z' => decode(BASE58, rest),
        b'b' | b'B' => BASE32_NOPAD.decode(rest.to_ascii_uppercase().as_bytes()).ok(),
        b'f' | b'F' => HEXLOWER_PERMISSIVE.decode(rest.as_bytes()).ok(),
        _ => None,
    }
}

/// Encodes leading zero bytes as zero digits and the rest as one big number.
fn encode(digits: &[u8], bytes: &[u8]) -> String {
    let base = u32::try_from(digits.len()).expect("an alphabet has at most 58 digits");
    let zeros = bytes.iter().take_while(|b| **b == 0).count();
    let mut number: Vec<u8> = Vec::new();
    for byte in &bytes[zeros..] {
        let mut carry = u32::from(*byte);
        for digit in &mut number {
            carry += u32::from(*digit) << 8;
            *digit = (carry % base) as u8;
            carry /= base;
        }
        while carry > 0 {
            number.push((carry % base) as u8);
            carry /= base;
        }
    }
    let zeros = std::iter::repeat_n(digits[0], zeros);
    zeros.chain(number.iter().rev().map(|d| digits[usize::from(*d)])).map(char::from).collect()
}

fn decode(digits: &[u8], text: &str) -> Option<Vec<u8>> {
    if text.len() > TEXT_CHARS_MAX {
        return None;
    }
    let base = u32::try_from(digits.len()).expect("an alphabet has at most 58 digits");
    let zeros = text.bytes().take_while(|c| *c == digits[0]).count();
    let mut number: Vec<u8> = Vec::new();
    for c in text.bytes().skip(zeros) {
        let digit = digits.iter().position(|d| *d == c)?;
        let mut carry = u32::try_from(digit).expect("an alphabet has at most 58 digits");
        for byte in &mut number {
            carry += u32::from(*byte) * base;
            *byte = (carry & 0xff) as u8;
            carry >>= 8;
        }
        while carry > 0 {
            number.push((carry & 0xff) as u8);
            carry >>= 8;
        }
    }
    number.extend(std::iter::repeat_n(0, zeros));
    number.reverse();
    Some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn known_texts() {
        // draft-msporny-base58, test vectors
        assert_eq!(base58(b"Hello World!"), "2NEpo7TZRRrLZSi2U");
        assert_eq!(base58(&[0, 0, 0x28, 0x7f, 0xb4, 0xcd]), "11233QC4");
        assert_eq!(from_multibase("k").as_deref(), Some(&[][..]));
        assert_eq!(from_multibase("?x"), None);
        assert_eq!(from_multibase(""), None);
        assert_eq!(from_multibase(&format!("z{}", "2".repeat(TEXT_CHARS_MAX))), None);
    }

    proptest! {
        #[test]
        fn every_base_round_trips(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(from_multibase(&base36(&bytes)), Some(bytes.clone()));
            prop_assert_eq!(from_multibase(&base32(&bytes)), Some(bytes.clone()));
            prop_assert_eq!(from_base58(&base58(&bytes)), Some(bytes));
        }

        #[test]
        fn no_text_panics(text in "\\PC{0,80}") {
            let _ = from_multibase(&text);
        }
    }
}
