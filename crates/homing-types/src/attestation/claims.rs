//! The facts that verified evidence establishes, and their comparison with a requirement.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::{EvidenceKind, Requirement};

/// The facts that one verified piece of evidence establishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The technology that produced the evidence.
    pub kind: EvidenceKind,
    /// The measured values by name, in lowercase hexadecimal.
    pub measurements: BTreeMap<String, String>,
    /// The platform's open security advisories.
    pub advisories: Vec<String>,
    /// Findings that no requirement accepts, such as debug mode or a skipped revocation check.
    pub problems: Vec<String>,
    /// Whether the signing key chains to a trusted manufacturer.
    pub endorsed: bool,
}

impl Claims {
    /// The measurement that identifies a TPM: the digest of its attestation key.
    pub const TPM_KEY: &str = "ak";

    /// Creates claims without measurements or a manufacturer's endorsement.
    #[must_use]
    pub fn new(kind: EvidenceKind) -> Self {
        Self {
            kind,
            measurements: BTreeMap::new(),
            advisories: Vec::new(),
            problems: Vec::new(),
            endorsed: false,
        }
    }

    /// Adds a measured value.
    pub fn measure(&mut self, name: &str, value: &[u8]) {
        self.measurements.insert(name.to_owned(), HEXLOWER.encode(value));
    }
}

impl Requirement {
    /// Compares verified evidence with this requirement. The caller checks its age.
    ///
    /// # Errors
    /// Returns the first condition that is not met.
    pub fn check(&self, evidence: &[Claims]) -> Result<(), Mismatch> {
        let relevant = || evidence.iter().filter(|claims| self.kinds().contains(&claims.kind));
        if let Some(kind) = self.kinds().iter().find(|k| relevant().all(|c| c.kind != **k)) {
            return Err(Mismatch::Missing(*kind));
        }
        for name in self.measurements().iter().map(|measurement| &measurement.name) {
            let mut values = relevant().filter_map(|c| c.measurements.get(name)).peekable();
            if values.peek().is_none() {
                return Err(Mismatch::Unmeasured(name.clone()));
            }
            if let Some(value) = values.find(|value| !self.expects(name, value)) {
                return Err(Mismatch::Value { name: name.clone(), value: value.clone() });
            }
        }
        relevant().try_for_each(|claims| self.check_platform(claims))
    }

    fn expects(&self, name: &str, value: &str) -> bool {
        self.measurements().iter().any(|m| m.name == name && HEXLOWER.encode(&m.value) == value)
    }

    fn check_platform(&self, claims: &Claims) -> Result<(), Mismatch> {
        if let Some(problem) = claims.problems.first() {
            return Err(Mismatch::Problem(problem.clone()));
        }
        if !claims.advisories.is_empty() && !self.allows_advisories() {
            return Err(Mismatch::Advisories(claims.advisories.join(", ")));
        }
        let key = claims.measurements.get(Claims::TPM_KEY);
        let pinned = key.is_some_and(|key| self.expects(Claims::TPM_KEY, key));
        if claims.endorsed || pinned || claims.kind == EvidenceKind::Software {
            return Ok(());
        }
        Err(Mismatch::UnknownKey(key.cloned().unwrap_or_default()))
    }
}

/// The reason that verified evidence does not meet a requirement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// A required kind was not presented.
    #[error("no {0} evidence was presented")]
    Missing(EvidenceKind),
    /// The evidence has no measurement of the expected name.
    #[error("the evidence has no measurement named {0}")]
    Unmeasured(String),
    /// A measurement has an unexpected value.
    #[error("{name}={value} is not an accepted value")]
    Value {
        /// The measurement's name.
        name: String,
        /// The measured value in hexadecimal.
        value: String,
    },
    /// The evidence has one of the [`Claims::problems`].
    #[error("{0}")]
    Problem(String),
    /// The platform has open advisories.
    #[error("the platform has advisories ({0}) and the requirement lacks allow-advisories")]
    Advisories(String),
    /// Nothing shows that the signing key belongs to real hardware.
    #[error("the TPM key ak={0} is neither pinned nor certified by a trusted manufacturer")]
    UnknownKey(String),
}
