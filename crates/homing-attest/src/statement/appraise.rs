//! Verifies each part of a statement and its binding.

use homing_types::Wall;
use homing_types::attestation::{Appraisal, Claims, EvidenceKind};

use super::{Part, Statement, gpu_digests, platform_of};
use crate::binding::{Binding, MISMATCH};
use crate::software::Software;
use crate::tpm::Quote;
use crate::{Collateral, Evidence, Roots, VerifyError};

const REFRESH_HINT: &str = "on the verifier, run: homing attest collateral refresh";

impl Statement {
    /// Verifies all evidence offline. The caller checks the statement's origin and freshness.
    #[must_use]
    pub fn appraise(&self, now: Wall, roots: &Roots, collateral: &Collateral) -> Appraisal {
        let kinds = &self.parts.iter().map(|part| part.kind).collect();
        let gpu_digests = &gpu_digests(&self.parts);
        let mut appraisal = Appraisal::default();
        for part @ Part { kind, .. } in &self.parts {
            let binding = Binding { subject: &self.subject, kind: *kind, kinds, gpu_digests };
            match part.verify(now, &binding, roots, collateral) {
                Ok((claims, until)) => {
                    appraisal.claims.push(claims);
                    appraisal.valid_until = appraisal.valid_until.into_iter().chain(until).min();
                }
                Err(error) if error.needs_collateral() => {
                    let reason =
                        format!("cannot verify the {kind} evidence: {error}; {REFRESH_HINT}");
                    appraisal.invalid.insert(*kind, reason);
                }
                Err(error) => {
                    appraisal.invalid.insert(*kind, format!("invalid {kind} evidence: {error}"));
                }
            }
        }
        // One bad GPU disqualifies them all.
        appraisal.claims.retain(|claims| !appraisal.invalid.contains_key(&claims.kind));
        appraisal.unavailable = self.unavailable.clone();
        appraisal
    }
}

impl Part {
    /// Returns the claims and the expiry of the collateral used.
    fn verify(
        &self,
        now: Wall,
        binding: &Binding<'_>,
        roots: &Roots,
        collateral: &Collateral,
    ) -> Result<(Claims, Option<Wall>), VerifyError> {
        let Some(platform) = platform_of(self.kind) else {
            return match self.kind {
                EvidenceKind::Tpm => {
                    Ok((Quote::parse(&self.evidence)?.verify(&binding.sha256())?, None))
                }
                _ => {
                    let software =
                        Software::verify_beside(&self.evidence, &binding.subject.record)?;
                    Ok((software.claims(), None))
                }
            };
        };

        // The vendor's signature shows that the evidence is genuine, but only the binding shows
        // that it was made for this statement.
        let found = crate::verify(
            platform,
            &Evidence::from_bytes(&self.evidence)?,
            roots,
            collateral,
            now,
        )?;
        if !binding.matches(&found) {
            return Err(VerifyError::rejected(MISMATCH));
        }

        let mut claims = Claims::new(self.kind);
        found.measurements.iter().for_each(|(name, value)| claims.measure(name, value));
        claims.problems.extend(found.debug.then(|| format!("{platform} is in debug mode")));
        claims
            .problems
            .extend(found.skipped.iter().map(|check| format!("{check}; {REFRESH_HINT}")));
        (claims.advisories, claims.endorsed) = (found.advisories, true);
        Ok((claims, Some(found.valid_until)))
    }
}
