//! A bounds-checked cursor over the vendors' binary formats, and their text encodings.

use data_encoding::{BASE64, Encoding, HEXLOWER_PERMISSIVE};

use crate::VerifyError;

pub(crate) struct Reader<'a> {
    what: &'static str,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts reading `bytes`, which errors refer to as `what`.
    pub(crate) fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, rest: bytes }
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], VerifyError> {
        self.rest
            .split_off(..len)
            .ok_or_else(|| VerifyError::malformed(self.what, "it is truncated"))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], VerifyError> {
        Ok(self.take(N)?.try_into().expect("take returns N bytes"))
    }

    pub(crate) fn u8(&mut self) -> Result<u8, VerifyError> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn u16_le(&mut self) -> Result<u16, VerifyError> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32_le(&mut self) -> Result<u32, VerifyError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian 16-bit length and that many bytes.
    pub(crate) fn sized_le(&mut self) -> Result<&'a [u8], VerifyError> {
        let len = self.u16_le()?;
        self.take(len.into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the bytes that are left.
    pub(crate) fn rest(self) -> &'a [u8] {
        self.rest
    }

    /// Fails if any bytes are left.
    pub(crate) fn finish(self) -> Result<(), VerifyError> {
        if self.is_empty() {
            return Ok(());
        }
        Err(VerifyError::malformed(self.what, "it has trailing bytes"))
    }
}

/// Decodes hex in either case, ignoring white space and a leading `0x`.
pub(crate) fn hex(text: &str) -> Option<Vec<u8>> {
    decode(&HEXLOWER_PERMISSIVE, text.trim_start().trim_start_matches("0x"))
}

/// Decodes Base64, ignoring white space.
pub(crate) fn base64(text: &str) -> Option<Vec<u8>> {
    decode(&BASE64, text)
}

fn decode(encoding: &Encoding, text: &str) -> Option<Vec<u8>> {
    encoding.decode(text.split_whitespace().collect::<String>().as_bytes()).ok()
}
