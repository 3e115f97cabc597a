//! A vendor's report with its endorsements, and the entry point for verifying it.
//!
//! ```text
//! evidence = CBOR array of byte strings: the report, then each endorsement
//! ```

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use homing_types::{Wall, text};
use minicbor::bytes::ByteSlice;
use serde::{Deserialize, Serialize};

use crate::azure::{self, Envelope};
use crate::collateral::{Item, Kind};
use crate::limits::{ENDORSEMENTS_MAX, REPORT_BYTES_MAX};
use crate::{Claims, Collateral, Roots, VerifyError, intel, nitro, nvidia, reader, snp};

/// Hardware whose evidence chains to a pinned vendor root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Platform {
    /// An Intel TDX trust domain.
    Tdx,
    /// An Intel SGX enclave.
    Sgx,
    /// An AMD SEV-SNP guest.
    Snp,
    /// An AWS Nitro enclave.
    Nitro,
    /// An NVIDIA H100 or H200 GPU.
    Nvidia,
}

impl Platform {
    /// Every platform.
    pub const ALL: [Self; 5] = [Self::Tdx, Self::Sgx, Self::Snp, Self::Nitro, Self::Nvidia];

    /// Returns the name used in commands and JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tdx => "tdx",
            Self::Sgx => "sgx",
            Self::Snp => "snp",
            Self::Nitro => "nitro",
            Self::Nvidia => "nvidia",
        }
    }

    /// Guesses the platform from the start of a report.
    #[must_use]
    pub fn of_report(report: &[u8]) -> Option<Self> {
        Self::of_native_report(&native_report(report).ok()?)
    }

    /// Guesses the platform of a report in the hardware's own format.
    pub(crate) fn of_native_report(report: &[u8]) -> Option<Self> {
        match report {
            [3..=5, 0, 2, 0, 0x81, ..] => Some(Self::Tdx),
            [3..=5, 0, 2, 0, 0, ..] => Some(Self::Sgx),
            [0x84, 0x44, ..] | [0xd2, 0x84, ..] => Some(Self::Nitro),
            [0x11, 0xe0, ..] => Some(Self::Nvidia),
            [_, 0, 0, 0, ..] if report.len() == snp::REPORT_BYTES => Some(Self::Snp),
            _ => None,
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Platform {
    type Err = VerifyError;

    fn from_str(text: &str) -> Result<Self, VerifyError> {
        let found = Self::ALL.into_iter().find(|known| text.eq_ignore_ascii_case(known.as_str()));
        found.ok_or_else(|| VerifyError::rejected("expected tdx, sgx, snp, nitro or nvidia"))
    }
}

/// Unverified evidence, as a device produces it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The quote, report or document in the vendor's format, or Azure's parts in one envelope.
    pub report: Vec<u8>,
    /// Certificates and other [collateral items](Item) that the attester supplies.
    pub endorsements: Vec<Vec<u8>>,
}

impl Evidence {
    /// Encodes the evidence as one byte string.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let parts = std::iter::once(&self.report).chain(&self.endorsements);
        let parts: Vec<&ByteSlice> = parts.map(|part| part.as_slice().into()).collect();
        minicbor::to_vec(parts).expect("writing to a vector cannot fail")
    }

    /// Decodes the output of [`Evidence::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, VerifyError> {
        let invalid = |error: minicbor::decode::Error| VerifyError::malformed("evidence", error);
        let mut decoder = minicbor::Decoder::new(bytes);
        let parts = decoder.array_iter::<&ByteSlice>().map_err(invalid)?.take(1 + ENDORSEMENTS_MAX);
        let mut parts = parts.map(|part| part.map(|part| part.to_vec()).map_err(invalid));
        let report = parts.next().transpose()?.unwrap_or_default();
        let evidence = Self { report, endorsements: parts.collect::<Result<_, _>>()? };
        if evidence.to_bytes() != bytes {
            return Err(VerifyError::malformed("evidence", "it is too long or not canonical"));
        }
        Ok(evidence)
    }

    /// Reads a report as tools save it: binary, hex, Base64, or the JSON of NVIDIA's `nvattest`.
    /// Azure's HCL report is accepted in place of an SEV-SNP report.
    pub fn from_file(contents: &[u8]) -> Result<Self, VerifyError> {
        let text = text::decode(contents).ok().filter(|_| Platform::of_report(contents).is_none());
        let decoded = match text.as_deref().map(str::trim) {
            Some(json) if json.starts_with(['{', '[']) => {
                let [evidence] =
                    nvidia::parse_tool_output(json)?.try_into().map_err(|all: Vec<_>| {
                        let reason = format!("expected one GPU per file, found {}", all.len());
                        VerifyError::malformed("GPU evidence", reason)
                    })?;
                return Ok(evidence);
            }
            Some(text) => reader::hex(text).or_else(|| reader::base64(text)),
            None => None,
        };
        azure::wrap_saved_report(decoded.unwrap_or_else(|| contents.to_vec())).map(Self::from)
    }

    /// Parses the endorsements.
    pub(crate) fn stapled(&self) -> Result<Collateral, VerifyError> {
        if self.report.len() > REPORT_BYTES_MAX || self.endorsements.len() > ENDORSEMENTS_MAX {
            let reason =
                format!("it exceeds {REPORT_BYTES_MAX} bytes or {ENDORSEMENTS_MAX} endorsements");
            return Err(VerifyError::malformed("evidence", reason));
        }
        self.endorsements.iter().map(|bytes| Item::parse(bytes.clone())).collect()
    }
}

impl From<Vec<u8>> for Evidence {
    fn from(report: Vec<u8>) -> Self {
        Self { report, endorsements: Vec::new() }
    }
}

/// Verifies that `evidence` comes from genuine hardware of the given platform, as of `now`.
pub fn verify(
    platform: Platform,
    evidence: &Evidence,
    roots: &Roots,
    collateral: &Collateral,
    now: Wall,
) -> Result<Claims, VerifyError> {
    let envelope = Envelope::parse(&evidence.report)?;
    let report = envelope.as_ref().map_or(&evidence.report, |envelope| &envelope.hardware);
    if let Some(found) = Platform::of_native_report(report).filter(|found| *found != platform) {
        return Err(VerifyError::rejected(format!("expected {platform} evidence, found {found}")));
    }
    let mut collateral = collateral.clone();
    collateral.merge_untrusted(now, evidence.stapled()?);
    let context = Context { roots, collateral, now };
    let claims = match platform {
        Platform::Tdx | Platform::Sgx => intel::verify(platform, report, &context),
        Platform::Snp => snp::verify(report, &context),
        Platform::Nitro => nitro::verify(report, &context),
        Platform::Nvidia => nvidia::verify(report, &context),
    }?;
    match envelope {
        Some(envelope) => envelope.verify(claims),
        None => Ok(claims),
    }
}

/// Returns what the hardware signed, without the envelope that evidence from Azure has.
pub(crate) fn native_report(report: &[u8]) -> Result<Cow<'_, [u8]>, VerifyError> {
    Ok(Envelope::parse(report)?.map_or(report.into(), |envelope| envelope.hardware.into()))
}

/// Everything that a report is verified against.
pub(crate) struct Context<'a> {
    pub(crate) roots: &'a Roots,
    /// The verifier's own collateral and the attester's endorsements.
    collateral: Collateral,
    pub(crate) now: Wall,
}

impl Context<'_> {
    pub(crate) fn items(&self, kind: Kind) -> impl Iterator<Item = &Item> {
        self.collateral.of_kind(kind)
    }

    /// Returns all certificates, those that are currently valid first.
    pub(crate) fn certificates(&self) -> Vec<Vec<u8>> {
        let mut items: Vec<_> = self.items(Kind::Certificate).collect();
        items.sort_by_key(|item| !item.is_current(self.now));
        items.iter().map(|item| item.bytes().to_vec()).collect()
    }

    /// Returns the newest version of an item, preferring one that is current.
    pub(crate) fn best(&self, kind: Kind, subject: &str) -> Option<&Item> {
        let versions = self.items(kind).filter(|item| item.subject == subject);
        versions.max_by_key(|item| (item.is_current(self.now), item.valid_from))
    }
}
