//! One piece of collateral, with the subject and validity period that it states.

use std::fmt;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use homing_types::Wall;
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::invalid;
use crate::limits::ITEM_BYTES_MAX;
use crate::nvidia::Rim;
use crate::x509::{ocsp, revocation};
use crate::{VerifyError, intel, snp, x509};

/// The format of an [`Item`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Intel's TCB info, QE identity and CRLs for one processor family, in the JSON of `dcap-qvl`.
    Intel,
    /// An X.509 certificate in DER.
    Certificate,
    /// A certificate revocation list in DER.
    Crl,
    /// An OCSP response in DER.
    Ocsp,
    /// An NVIDIA reference integrity manifest in XML.
    Rim,
}

impl Kind {
    pub(crate) fn describe(self, subject: &str) -> String {
        format!("the {self} for {subject}")
    }

    /// Returns whether the vendor reissues this kind regularly to announce revocations.
    pub(super) fn is_reissued(self) -> bool {
        matches!(self, Self::Intel | Self::Crl | Self::Ocsp)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Intel => "Intel collateral",
            Self::Certificate => "certificate",
            Self::Crl => "CRL",
            Self::Ocsp => "OCSP response",
            Self::Rim => "RIM",
        })
    }
}

/// A signed document from a vendor. Its signer is checked each time it is used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    /// The SHA-256 digest of the contents, in hex.
    pub id: String,
    /// The format of the contents.
    pub kind: Kind,
    /// The hardware, version or certificate that the item is about.
    pub subject: String,
    /// The start of the validity period.
    #[serde(serialize_with = "crate::claims::as_text")]
    pub valid_from: Wall,
    /// The end of the validity period.
    #[serde(serialize_with = "crate::claims::as_text")]
    pub valid_until: Wall,
    #[serde(skip)]
    bytes: Arc<[u8]>,
}

impl Item {
    pub(crate) fn parse(bytes: Vec<u8>) -> Result<Self, VerifyError> {
        if bytes.len() > ITEM_BYTES_MAX {
            return Err(invalid(format!("an item exceeds {ITEM_BYTES_MAX} bytes")));
        }
        let (kind, subject, (valid_from, valid_until)) = summarize(&bytes)?;
        let id = HEXLOWER.encode(&Sha256::digest(&bytes));
        Ok(Self { id, kind, subject, valid_from, valid_until, bytes: bytes.into() })
    }

    /// Returns the contents, which can also serve as an endorsement.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether `now` is within the validity period.
    #[must_use]
    pub fn is_current(&self, now: Wall) -> bool {
        (self.valid_from..=self.valid_until).contains(&now)
    }

    pub(crate) fn check_current(&self, now: Wall) -> Result<(), VerifyError> {
        if self.is_current(now) {
            return Ok(());
        }
        let what = self.kind.describe(&self.subject);
        Err(VerifyError::StaleCollateral {
            what,
            from: self.valid_from,
            until: self.valid_until,
            now,
        })
    }

    /// Detects corruption in items that contain their signer's certificate.
    pub(super) fn check_integrity(&self) -> Result<(), VerifyError> {
        match self.kind {
            Kind::Intel => intel::check_collateral_integrity(&self.bytes),
            Kind::Rim => Rim::parse(&self.bytes)?.check_signature(),
            Kind::Certificate | Kind::Crl | Kind::Ocsp => Ok(()),
        }
    }
}

fn summarize(bytes: &[u8]) -> Result<(Kind, String, (Wall, Wall)), VerifyError> {
    if bytes.starts_with(b"{") {
        let (subject, validity) = intel::summarize_collateral(bytes)?;
        Ok((Kind::Intel, subject, validity))
    } else if bytes.starts_with(b"<") {
        let rim = Rim::parse(bytes)?;
        Ok((Kind::Rim, rim.subject, x509::validity(&x509::parse(&rim.certificates[0])?)))
    } else if let Ok(certificate) = x509::parse(bytes) {
        // All VCEKs have the same common name.
        let key = snp::KeyId::of_certificate(&certificate).map(|id| id.to_string());
        let subject = key.unwrap_or_else(|| x509::common_name(certificate.subject()));
        Ok((Kind::Certificate, subject, x509::validity(&certificate)))
    } else if let Some(crl) = revocation::parse_crl(bytes) {
        Ok((Kind::Crl, x509::common_name(crl.issuer()), revocation::crl_validity(&crl)))
    } else if let Some(response) = ocsp::Response::parse(bytes) {
        Ok((Kind::Ocsp, response.subject(), response.validity()))
    } else {
        Err(invalid("expected certificates, a CRL, an OCSP response, a RIM or collateral in JSON"))
    }
}
