//! Decides whether verified evidence earns a tick: only if the daemon would accept it too.

use homing_types::attestation::{Appraisal, Claims, EvidenceKind, Requirement};

use crate::session::Session;

/// What a successful check established, and what it left open.
#[derive(Debug)]
pub(super) struct Finding {
    /// The kinds that were required, or all kinds if none was.
    summary: String,
    /// The kinds that were presented but not required.
    others: String,
    /// The reasons not to rely on the evidence.
    pub(super) caveats: Vec<String>,
}

impl Finding {
    /// Judges evidence that has met the `required` conditions, of which there may be none.
    pub(super) fn new(claims: &[Claims], required: &[Requirement]) -> Self {
        let counts = |claims: &Claims| {
            required.is_empty() || required.iter().any(|r| r.kinds().contains(&claims.kind))
        };
        let (counted, others): (Vec<_>, Vec<_>) = claims.iter().cloned().partition(counts);
        let caveats = counted.iter().filter(|_| required.is_empty()).filter_map(caveat).collect();
        let summarize = |claims| {
            let appraisal = Appraisal { claims, ..Default::default() };
            appraisal.summary(required)
        };
        Self { summary: summarize(counted), others: summarize(others), caveats }
    }

    /// Formats the first lines of a result. `prefix` says whose evidence it is.
    pub(super) fn text(&self, session: &Session, prefix: &str) -> String {
        let mut text = format!("{} {prefix}{}\n", mark(session, &self.caveats), self.summary);
        text.extend(self.caveats.iter().map(|caveat| format!("  warning: {caveat}\n")));
        if !self.others.is_empty() {
            text += &format!("  also presented, but not required: {}\n", self.others);
        }
        text
    }
}

/// Returns a tick if there are no caveats.
pub(super) fn mark(session: &Session, caveats: &[String]) -> String {
    if caveats.is_empty() { session.out.good("✓") } else { "!".to_owned() }
}

/// Applies the weakest requirement that the evidence could meet.
fn caveat(claims: &Claims) -> Option<String> {
    if claims.kind == EvidenceKind::Software {
        return Some("anyone can present a software statement".into());
    }
    let weakest: Requirement = claims.kind.as_str().parse().expect("a kind is a requirement");
    weakest.check(std::slice::from_ref(claims)).err().map(|mismatch| mismatch.to_string())
}
