//! The claims that verified evidence makes about a machine.

use std::collections::BTreeMap;
use std::fmt;

use data_encoding::HEXLOWER;
use homing_types::Wall;
use serde::{Serialize, Serializer};

use crate::error::printable;

/// The contents of genuine evidence. The caller must still compare the report data and the
/// measurements, and decide about debug mode, advisories and skipped checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Claims {
    /// The bytes that the attester chose: report data, Nitro's user data or a GPU's nonce.
    #[serde(serialize_with = "as_hex")]
    pub report_data: Vec<u8>,
    /// The nonce of a Nitro document.
    #[serde(serialize_with = "as_optional_hex")]
    pub nonce: Option<Vec<u8>>,
    /// The public key of a Nitro document.
    #[serde(serialize_with = "as_optional_hex")]
    pub public_key: Option<Vec<u8>>,
    /// The values that a policy can pin, by name.
    #[serde(serialize_with = "as_hex_values")]
    pub measurements: BTreeMap<String, Vec<u8>>,
    /// Whether the host can inspect the workload, which voids every other claim.
    pub debug: bool,
    /// Intel's assessment of the platform's patch level.
    pub tcb_status: Option<String>,
    /// Known weaknesses of the platform. Never empty if the TCB is not up to date.
    pub advisories: Vec<String>,
    /// The checks whose input was not available.
    pub skipped: Vec<SkippedCheck>,
    /// Versions and identifiers, for display.
    pub details: BTreeMap<String, String>,
    /// The earliest expiry among the certificates and collateral that were used.
    #[serde(serialize_with = "as_text")]
    pub valid_until: Wall,
}

impl Claims {
    /// Creates claims without measurements or findings.
    #[must_use]
    pub fn new(report_data: Vec<u8>, valid_until: Wall) -> Self {
        Self { report_data, valid_until, ..Self::default() }
    }

    pub(crate) fn add_measurement(&mut self, name: &str, value: &[u8]) {
        self.measurements.insert(name.to_owned(), value.to_vec());
    }

    pub(crate) fn add_detail(&mut self, name: &str, value: impl fmt::Display) {
        self.details.insert(name.to_owned(), printable(&value.to_string()));
    }

    pub(crate) fn skip(&mut self, check: Check, reason: String) {
        let skipped = SkippedCheck { check, reason };
        if !self.skipped.contains(&skipped) {
            self.skipped.push(skipped);
        }
    }

    pub(crate) fn expire_by(&mut self, until: Wall) {
        self.valid_until = self.valid_until.min(until);
    }
}

/// A check that depends on input which may be unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// No certificate in the chain has been revoked.
    Revocation,
    /// The measurements match the values that the vendor published.
    ReferenceMeasurements,
    /// A GPU's report and certificate have the same firmware ID.
    FirmwareId,
}

/// A check that could not be made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SkippedCheck {
    /// The check in question.
    pub check: Check,
    /// The input that was missing.
    pub reason: String,
}

impl fmt::Display for SkippedCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let check = match self.check {
            Check::Revocation => "revocation",
            Check::ReferenceMeasurements => "reference measurements",
            Check::FirmwareId => "firmware ID",
        };
        write!(f, "{check} not checked: {}", self.reason)
    }
}

pub(crate) fn as_text<S: Serializer>(time: &Wall, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

fn as_hex<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    HEXLOWER.encode(bytes).serialize(serializer)
}

fn as_optional_hex<S: Serializer>(
    bytes: &Option<Vec<u8>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    bytes.as_ref().map(|bytes| HEXLOWER.encode(bytes)).serialize(serializer)
}

fn as_hex_values<S: Serializer>(
    map: &BTreeMap<String, Vec<u8>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(map.iter().map(|(name, value)| (name, HEXLOWER.encode(value))))
}
