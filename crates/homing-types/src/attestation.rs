//! Kinds of attestation evidence and the requirements that grants, fleet rules and services set.
//!
//! ```text
//! text   tdx,nvidia,mrtd=91eb…,rtmr1=0f3c…,max-age=300s,allow-advisories
//! CBOR   { 1 kinds [uint] | 2 measurements [{1 name, 2 value bstr}] | 3 max age s? | 4 advisories? }
//! ```
//! Every kind must be presented and every measurement name must match. Values with the same name
//! are alternatives. See `spec/21-attestation.md`; `homing-attest` verifies the evidence itself.

mod appraisal;
mod claims;
mod requirement;

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

pub use appraisal::{Appraisal, printable};
pub use claims::{Claims, Mismatch};
pub use requirement::{Measurement, Requirement, RequirementError};

/// The technology that produced a piece of evidence.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Encode,
    Decode,
    serde::Serialize,
    serde::Deserialize,
)]
#[cbor(index_only)]
#[serde(rename_all = "lowercase")]
pub enum EvidenceKind {
    /// An Intel TDX quote.
    #[n(1)]
    Tdx,
    /// An Intel SGX quote.
    #[n(2)]
    Sgx,
    /// An AMD SEV-SNP report.
    #[n(3)]
    Snp,
    /// An AWS Nitro Enclaves attestation document.
    #[n(4)]
    Nitro,
    /// A TPM 2.0 quote.
    #[n(5)]
    Tpm,
    /// An NVIDIA GPU attestation report.
    #[n(6)]
    Nvidia,
    /// A signed statement about the software, without hardware backing.
    #[n(7)]
    Software,
}

impl EvidenceKind {
    /// Every kind, in wire order.
    pub const ALL: &[Self] =
        &[Self::Tdx, Self::Sgx, Self::Snp, Self::Nitro, Self::Tpm, Self::Nvidia, Self::Software];

    /// Returns the name used in commands, JSON and the binding.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tdx => "tdx",
            Self::Sgx => "sgx",
            Self::Snp => "snp",
            Self::Nitro => "nitro",
            Self::Tpm => "tpm",
            Self::Nvidia => "nvidia",
            Self::Software => "software",
        }
    }

    /// Returns the name of the default measurement, used for unnamed values.
    #[must_use]
    pub fn main_measurement(self) -> &'static str {
        match self {
            Self::Tdx => "mrtd",
            Self::Sgx => "mrenclave",
            Self::Snp => "measurement",
            Self::Nvidia => "gpu_measurement",
            Self::Nitro => "pcr0",
            Self::Tpm => "boot",
            Self::Software => "build",
        }
    }
}

impl fmt::Display for EvidenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for EvidenceKind {
    type Err = RequirementError;

    fn from_str(text: &str) -> Result<Self, RequirementError> {
        match text.to_ascii_lowercase().as_str() {
            "tpm2" => Ok(Self::Tpm),
            "sev-snp" => Ok(Self::Snp),
            name => (Self::ALL.iter().copied().find(|kind| kind.as_str() == name))
                .ok_or_else(|| RequirementError::Kind(text.to_owned())),
        }
    }
}
