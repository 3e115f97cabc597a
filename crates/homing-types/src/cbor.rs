//! Bounded, deterministic CBOR (RFC 8949 §4.2.1), used to decode all wire formats.
//!
//! [`decode`] validates the input before building a value. It rejects non-minimal or indefinite
//! lengths, unsorted or duplicate keys, floats, null and trailing bytes, and limits depth, item
//! count and size. Each value therefore has one encoding, and input cannot force a large
//! allocation.
//!
//! Maps have unsigned integer keys. Unknown keys are skipped.

use minicbor::decode::Error as DecodeError;
use minicbor::{Decode, Decoder, Encode};

use crate::limits::{CBOR_DEPTH_MAX, CBOR_ITEMS_MAX};

/// Encodes `value`. Derived encoders with `#[cbor(map)]` write keys in ascending order.
#[must_use]
pub fn encode<T: Encode<()>>(value: &T) -> Vec<u8> {
    minicbor::to_vec(value).expect("encoding to memory cannot fail")
}

/// Decodes one value that fills `bytes` exactly, at most `bytes_max` long.
///
/// # Errors
/// [`CborError`] when the bytes are too long, not deterministic CBOR within the limits, or not a `T`.
pub fn decode<'b, T: Decode<'b, ()>>(bytes: &'b [u8], bytes_max: usize) -> Result<T, CborError> {
    if bytes.len() > bytes_max {
        return Err(CborError::TooLong { len: bytes.len(), max: bytes_max });
    }
    check_deterministic(bytes)?;
    minicbor::decode(bytes).map_err(|e| CborError::Shape(e.to_string()))
}

/// Decodes an array of fields with `read`, which is told how many there are.
///
/// # Errors
/// Fails if `read` fails, or does not stop exactly at the end of the array.
pub fn fields<'b, T>(
    d: &mut Decoder<'b>,
    read: impl FnOnce(&mut Decoder<'b>, u64) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut end = d.clone();
    end.skip()?;

    let count = d.array()?.ok_or_else(|| DecodeError::message("definite length expected"))?;
    let value = read(d, count)?;
    if d.position() != end.position() {
        return Err(DecodeError::message("wrong field count"));
    }
    Ok(value)
}

/// Decodes a list of at most `max` elements, each with `read`.
///
/// # Errors
/// Fails if `read` fails. A list that is too long is refused before any element is read.
pub fn list<'b, T>(
    d: &mut Decoder<'b>,
    max: usize,
    mut read: impl FnMut(&mut Decoder<'b>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    match d.array()? {
        Some(len) if len <= max as u64 => (0..len).map(|_| read(d)).collect(),
        _ => Err(DecodeError::message("list too long")),
    }
}

/// An error decoding CBOR.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CborError {
    /// The input exceeds the size limit.
    #[error("{len} bytes exceeds the limit of {max}")]
    TooLong {
        /// The actual size in bytes.
        len: usize,
        /// The maximum size in bytes.
        max: usize,
    },
    /// The input ends in the middle of a value.
    #[error("unexpected end of input")]
    Truncated,
    /// The input continues after the value.
    #[error("{0} trailing bytes after the value")]
    Trailing(usize),
    /// Valid CBOR that is not the deterministic encoding.
    #[error("not deterministic CBOR: {0}")]
    NotDeterministic(&'static str),
    /// The value is nested too deeply or has too many items.
    #[error("the value is nested too deeply or has too many items")]
    OutOfBounds,
    /// The CBOR is valid but does not match the expected type.
    #[error("unexpected structure: {0}")]
    Shape(String),
}

/// Checks that `bytes` are exactly one deterministic CBOR value within the limits.
///
/// # Errors
/// See [`CborError`].
pub fn check_deterministic(bytes: &[u8]) -> Result<(), CborError> {
    let mut walk = Walk { bytes, at: 0, items: 0 };
    walk.value(0)?;
    match bytes.len() - walk.at {
        0 => Ok(()),
        rest => Err(CborError::Trailing(rest)),
    }
}

struct Walk<'b> {
    bytes: &'b [u8],
    at: usize,
    items: usize,
}

impl Walk<'_> {
    fn value(&mut self, depth: usize) -> Result<(), CborError> {
        self.items += 1;
        if depth > CBOR_DEPTH_MAX || self.items > CBOR_ITEMS_MAX {
            return Err(CborError::OutOfBounds);
        }
        let (major, argument) = self.head()?;
        match major {
            0 | 1 => Ok(()),
            2 => self.skip(argument).map(|_| ()),
            3 => {
                let text = self.skip(argument)?;
                std::str::from_utf8(text).map(|_| ()).map_err(|e| CborError::Shape(e.to_string()))
            }
            4 => (0..argument).try_for_each(|_| self.value(depth + 1)),
            5 => self.map(argument, depth),
            6 => self.value(depth + 1),
            // head() lets only false and true through.
            _ => Ok(()),
        }
    }

    /// Checks that map keys are sorted by their encoded bytes (§4.2.1).
    fn map(&mut self, entries: u64, depth: usize) -> Result<(), CborError> {
        let mut previous: Option<&[u8]> = None;
        for _ in 0..entries {
            let start = self.at;
            self.value(depth + 1)?;
            let key = &self.bytes[start..self.at];
            if previous.is_some_and(|p| p >= key) {
                return Err(CborError::NotDeterministic("map keys out of order or repeated"));
            }
            previous = Some(key);
            self.value(depth + 1)?;
        }
        Ok(())
    }

    /// Reads the next item's major type and argument, requiring the shortest encoding.
    fn head(&mut self) -> Result<(u8, u64), CborError> {
        let first = self.skip(1)?[0];
        let (major, info) = (first >> 5, first & 0x1f);
        if major == 7 {
            return match info {
                20..=21 => Ok((7, 0)),
                22 => Err(CborError::NotDeterministic("null is not allowed; omit the key")),
                _ => Err(CborError::NotDeterministic("floats and simple values are not allowed")),
            };
        }
        let (argument, least) = match info {
            0..=23 => (u64::from(info), 0),
            24 => (self.number(1)?, 24),
            25 => (self.number(2)?, 1 << 8),
            26 => (self.number(4)?, 1 << 16),
            27 => (self.number(8)?, 1 << 32),
            _ => return Err(CborError::NotDeterministic("indefinite or reserved length")),
        };
        if argument < least {
            return Err(CborError::NotDeterministic("a number is not in its shortest form"));
        }
        Ok((major, argument))
    }

    fn number(&mut self, len: u64) -> Result<u64, CborError> {
        Ok(self.skip(len)?.iter().fold(0, |n, b| (n << 8) | u64::from(*b)))
    }

    fn skip(&mut self, len: u64) -> Result<&[u8], CborError> {
        let rest = &self.bytes[self.at..];
        let len = usize::try_from(len).map_err(|_| CborError::Truncated)?;
        let taken = rest.get(..len).ok_or(CborError::Truncated)?;
        self.at += len;
        Ok(taken)
    }
}
