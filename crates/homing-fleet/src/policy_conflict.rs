//! Describes what is lost when one policy takes the place of another.

use homing_api::words;
use homing_base::PublicKey;
use homing_base::fleet::{Ledger, Notice, Policy, short_key};

/// The most differences that one message spells out.
const SHOWN_MAX: usize = 3;

/// Describes the conflict between a fleet's policies, if there is one.
#[must_use]
pub fn describe_conflict(ledger: &Ledger) -> Option<String> {
    let (winner, (_, current)) = ledger.policy_notice().zip(ledger.policy())?;
    let describe = |lost: &Notice| {
        let losses = losses(lost, current).map(|list| format!(", and drops: {list}"));
        format!(
            "{} overrides {} without having seen it{}",
            title(ledger, winner),
            title(ledger, lost),
            losses.unwrap_or_default()
        )
    };
    let conflicts: Vec<_> = ledger.overridden_policies().map(describe).collect();
    (!conflicts.is_empty()).then(|| conflicts.join("; "))
}

/// Lists what `signer` would discard of other signers' policies by signing `draft`.
pub(crate) fn discarded(ledger: &Ledger, signer: PublicKey, draft: &Policy) -> Vec<String> {
    let current = ledger.policy_notice().filter(|notice| notice.signer() != signer);
    let describe = |notice: &Notice| {
        let (title, losses) = (title(ledger, notice), losses(notice, draft)?);
        Some(format!("this policy replaces {title}, and drops: {losses}"))
    };
    current.into_iter().chain(ledger.overridden_policies()).filter_map(describe).collect()
}

fn title(ledger: &Ledger, notice: &Notice) -> String {
    let (key, version) = (notice.signer(), notice.policy().map_or(0, |(version, _)| version));
    let signer = match ledger.delegates().find(|(delegate, _)| **delegate == key) {
        Some((_, name)) => format!("delegate {name}"),
        None if key == ledger.root() => "the fleet key".to_owned(),
        None => format!("key {}", short_key(&key)),
    };
    format!("version {version} by {signer} ({})", notice.issued())
}

/// Lists the parts of an earlier policy that `next` does not have.
fn losses(earlier: &Notice, next: &Policy) -> Option<String> {
    let (_, earlier) = earlier.policy()?;
    let default = (earlier.default != next.default).then(|| format!("default {}", earlier.default));
    let groups = earlier.groups.iter().filter(|(name, set)| next.groups.get(*name) != Some(*set));
    let groups = groups.map(|(name, set)| format!("group {name} = {set}"));
    let kept: Vec<_> = next.rules.iter().map(ToString::to_string).collect();
    let rules = earlier.rules.iter().map(ToString::to_string).filter(|rule| !kept.contains(rule));
    let all: Vec<_> = default.into_iter().chain(groups).chain(rules).collect();
    let shown = words::abridged(all.iter().map(|s| format!("\"{s:.120}\"")), SHOWN_MAX);
    (!shown.is_empty()).then(|| shown.join(", "))
}
