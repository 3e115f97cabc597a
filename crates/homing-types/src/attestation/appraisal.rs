//! Appraises the evidence that one agent presented and derives a verdict.

use std::collections::BTreeMap;

use super::{Claims, EvidenceKind, Mismatch, Requirement};
use crate::time::Wall;

/// A reason has to fit into a field of an audit entry.
const REASON_BYTES_MAX: usize = 800;

/// The result of verifying everything that one agent presented.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Appraisal {
    /// The facts from each valid piece of evidence.
    pub claims: Vec<Claims>,
    /// The kinds that failed verification, with the reason. They have no claims.
    pub invalid: BTreeMap<EvidenceKind, String>,
    /// The kinds that the agent could not produce, with its own explanation.
    pub unavailable: BTreeMap<EvidenceKind, String>,
    /// Why the TPM's key could not be traced to its manufacturer, if that was tried.
    pub unendorsed: Option<String>,
    /// The earliest expiry of the certificates and collateral used.
    pub valid_until: Option<Wall>,
}

impl Appraisal {
    /// Creates the appraisal of an exchange that failed as a whole.
    #[must_use]
    pub fn failed(reason: &str) -> Self {
        let invalid = EvidenceKind::ALL.iter().map(|kind| (*kind, reason.to_owned())).collect();
        Self { invalid, ..Self::default() }
    }

    /// Compares the evidence with a requirement. If none is given, all evidence must be valid.
    ///
    /// # Errors
    /// Returns the reason as one printable line.
    pub fn check(&self, requirement: Option<&Requirement>) -> Result<(), String> {
        let reason = match requirement {
            Some(requirement) => requirement.check(&self.claims).err().map(|m| self.explain(&m)),
            None => {
                let problems = self.claims.iter().flat_map(|claims| &claims.problems);
                let none = || self.claims.is_empty().then(|| "no evidence was presented".into());
                self.invalid.values().chain(problems).next().cloned().or_else(none)
            }
        };
        reason.map_or(Ok(()), |reason| Err(printable(&reason)))
    }

    fn explain(&self, mismatch: &Mismatch) -> String {
        if let (Mismatch::UnknownKey(_), Some(reason)) = (mismatch, &self.unendorsed) {
            return format!("{mismatch}; {reason}");
        }
        let Mismatch::Missing(kind) = mismatch else { return mismatch.to_string() };
        match (self.invalid.get(kind), self.unavailable.get(kind)) {
            (Some(reason), _) => reason.clone(),
            (_, Some(reason)) => format!("{mismatch}; the attester reports: {reason}"),
            _ => mismatch.to_string(),
        }
    }

    /// Describes evidence that met the given requirements, including any caveats.
    #[must_use]
    pub fn summary(&self, met: &[Requirement]) -> String {
        let describe = |claims: &Claims| {
            let required = met.iter().any(|requirement| requirement.kinds().contains(&claims.kind));
            let note = match claims.kind {
                EvidenceKind::Software => "self-declared, no hardware",
                _ if !claims.advisories.is_empty() => "with advisories",
                _ if claims.endorsed => "certified by the manufacturer",
                _ if required => "pinned key",
                _ => "unknown key, which may not be in a real TPM",
            };
            format!("{} ({note})", claims.kind)
        };
        let sound = self.claims.iter().filter(|claims| claims.problems.is_empty());
        let mut parts: Vec<String> = sound.map(describe).collect();
        parts.dedup();
        parts.join(", ")
    }
}

/// Shortens a text from a peer and replaces everything but printable ASCII.
#[must_use]
pub fn printable(text: &str) -> String {
    let plain = |c: char| if c.is_ascii_graphic() { c } else { ' ' };
    text.chars().take(REASON_BYTES_MAX).map(plain).collect()
}
