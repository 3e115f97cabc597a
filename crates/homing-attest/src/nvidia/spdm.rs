//! A GPU's report: an SPDM 1.1 measurement exchange (DMTF DSP0274).
//!
//! ```text
//! request   11 e0 01 ff | nonce [32] | slot u8
//! response  11 60 .. .. | count u8 | len u24 | blocks | nonce [32] | len u16 | fields | signature [96]
//! block     index u8 | 01 | len u16 | type u8 | len u16 | digest
//! field     id u16 | len u16 | value
//! ```
//! Integers are little-endian. The signature covers every byte before it, and zeros may follow it.
//! The field IDs are those of NVIDIA's verifier.

use std::collections::BTreeMap;

use crate::VerifyError;
use crate::reader::Reader;

const WHAT: &str = "GPU report";
/// GET_MEASUREMENTS for all blocks, with a signature.
const REQUEST: [u8; 4] = [0x11, 0xe0, 0x01, 0xff];
const RESPONSE: [u8; 2] = [0x11, 0x60];
const DMTF_FORMAT: u8 = 1;
const SIGNATURE_BYTES: usize = 96;
const NAME_BYTES_MAX: usize = 32;

const DRIVER_VERSION: u16 = 3;
const VBIOS_VERSION: u16 = 6;
const DECODER_STATUS: u16 = 11;
const CHIP_SKU: u16 = 15;
const PROJECT: u16 = 17;
const PROJECT_SKU: u16 = 18;
const FIRMWARE_ID: u16 = 20;
const DISABLED: &[u8] = &[0x55];

pub(super) struct Report<'a> {
    pub(super) nonce: &'a [u8],
    /// The digest of each block. RIMs count these from zero.
    pub(super) measurements: Vec<&'a [u8]>,
    pub(super) driver: &'a str,
    pub(super) vbios: String,
    /// The project, project SKU and chip SKU, joined with underscores.
    pub(super) board: String,
    /// Absent in reports from early drivers.
    pub(super) firmware_id: Option<&'a [u8]>,
    pub(super) decoder_disabled: bool,
    pub(super) signed: &'a [u8],
    pub(super) signature: &'a [u8],
}

impl<'a> Report<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, VerifyError> {
        let mut reader = Reader::new(WHAT, bytes);
        let (request, nonce, _slot) = (reader.take(4)?, reader.take(32)?, reader.u8()?);
        if request != REQUEST || !reader.take(4)?.starts_with(&RESPONSE) {
            return Err(VerifyError::malformed(WHAT, "expected signed SPDM 1.1 measurements"));
        }
        let [count, low, middle, high] = reader.array()?;
        let blocks = reader.take(u32::from_le_bytes([low, middle, high, 0]) as usize)?;
        let _responder_nonce = reader.take(32)?;
        let fields = parse_fields(reader.sized_le()?)?;
        let signature = reader.take(SIGNATURE_BYTES)?;
        let padding = reader.rest();
        if padding.iter().any(|byte| *byte != 0) {
            return Err(VerifyError::malformed(WHAT, "it has trailing bytes"));
        }

        let field = |id| fields.get(&id).copied();
        let name = |id| {
            let reason = || format!("field {id} is missing or invalid");
            field(id).and_then(parse_name).ok_or_else(|| VerifyError::malformed(WHAT, reason()))
        };
        let Some([d, c, b, a, e, ..]) = field(VBIOS_VERSION) else {
            return Err(VerifyError::malformed(WHAT, "it has no VBIOS version"));
        };
        Ok(Self {
            nonce,
            measurements: parse_blocks(blocks, count)?,
            driver: name(DRIVER_VERSION)?,
            vbios: [a, b, c, d, e].map(|part| format!("{part:02X}")).join("."),
            board: [name(PROJECT)?, name(PROJECT_SKU)?, name(CHIP_SKU)?].join("_").to_uppercase(),
            firmware_id: field(FIRMWARE_ID),
            decoder_disabled: field(DECODER_STATUS) == Some(DISABLED),
            signed: &bytes[..bytes.len() - padding.len() - SIGNATURE_BYTES],
            signature,
        })
    }
}

fn parse_blocks(bytes: &[u8], count: u8) -> Result<Vec<&[u8]>, VerifyError> {
    let mut reader = Reader::new(WHAT, bytes);
    let mut digests = Vec::new();
    for index in 1..=count {
        if reader.take(2)? != [index, DMTF_FORMAT] {
            return Err(VerifyError::malformed(WHAT, format!("block {index} is missing")));
        }
        let mut block = Reader::new(WHAT, reader.sized_le()?);
        let _type = block.u8()?;
        digests.push(block.sized_le()?);
        block.finish()?;
    }
    reader.finish().map(|()| digests)
}

fn parse_fields(bytes: &[u8]) -> Result<BTreeMap<u16, &[u8]>, VerifyError> {
    let mut reader = Reader::new(WHAT, bytes);
    let mut fields = BTreeMap::new();
    while !reader.is_empty() {
        if fields.insert(reader.u16_le()?, reader.sized_le()?).is_some() {
            return Err(VerifyError::malformed(WHAT, "a field appears twice"));
        }
    }
    Ok(fields)
}

/// Reads a padded version or part number. These end up in URLs, so the character set is restricted.
fn parse_name(bytes: &[u8]) -> Option<&str> {
    let name = str::from_utf8(bytes).ok()?.trim_matches(['\0', ' ']);
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    (is_plain && (1..=NAME_BYTES_MAX).contains(&name.len())).then_some(name)
}
