//! Describes what is lost when one policy takes the place of another.

use homing_api::words;
use homing_types::PublicKey;
use homing_types::fleet::{Ledger, Notice, Policy, short_key};

use crate::history::is_own;
use crate::losses::is_dismissed;

/// The most differences that one message spells out.
const SHOWN_MAX: usize = 3;

/// Describes the conflict between a fleet's policies, if there is one.
#[must_use]
pub fn describe_conflict(ledger: &Ledger) -> Option<String> {
    let (winner, (_, current)) = ledger.policy_notice().zip(ledger.policy())?;
    let describe = |lost: &Notice| {
        let losses = lost.policy().and_then(|(_, lost)| quote(&missing(lost, current)));
        let losses = losses.map(|list| format!(", and drops: {list}"));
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

/// Lists what signing `draft` would change in other administrators' policies.
pub(crate) fn discarded(ledger: &Ledger, is_foreign: bool, draft: &Policy) -> Vec<String> {
    let current = ledger.policy_notice().filter(|_| is_foreign);
    let all = current.into_iter().chain(ledger.overridden_policies());
    all.filter_map(|notice| replacement(ledger, notice, draft)).collect()
}

/// Says what `draft` drops from a signed policy and adds to it, unless they are the same.
pub(crate) fn replacement(ledger: &Ledger, notice: &Notice, draft: &Policy) -> Option<String> {
    let (_, signed) = notice.policy().filter(|(_, it)| *it != draft)?;
    let mut text = format!("this policy replaces {}", title(ledger, notice));
    for (verb, parts) in [("drops", missing(signed, draft)), ("adds", missing(draft, signed))] {
        text.extend(quote(&parts).map(|list| format!(", and {verb}: {list}")));
    }
    Some(text)
}

/// Returns whether `draft` is `earlier`, or brings back a part that `current` has taken out of it.
pub(crate) fn brings_back(draft: &Policy, earlier: &Policy, current: &Policy) -> bool {
    draft == earlier || !revived(draft, earlier, current).is_empty()
}

/// Lists the rules, groups and default of `earlier` that `later` lacks and `draft` has.
fn revived(draft: &Policy, earlier: &Policy, later: &Policy) -> Vec<String> {
    let still_gone = missing(earlier, draft);
    let mut parts = missing(earlier, later);
    parts.retain(|part| !still_gone.contains(part));
    parts
}

/// Says what `draft` brings back that another key than `own` has taken out, however long ago.
pub(crate) fn revival(
    ledger: &Ledger,
    history: &[Notice],
    own: Option<PublicKey>,
    draft: &Policy,
) -> Option<String> {
    let new = missing(draft, ledger.policy()?.1);
    let pairs = history.iter().zip(history.iter().skip(1));
    let foreign = pairs
        .filter(|(_, it)| !is_own(ledger, own, it.signer()) && !is_dismissed(ledger, it.signer()));
    foreign.rev().find_map(|(earlier, later)| {
        let mut parts = revived(draft, earlier.policy()?.1, later.policy()?.1);
        parts.retain(|part| new.contains(part));
        let list = quote(&parts)?;
        Some(format!("this policy brings back what {} has dropped: {list}", title(ledger, later)))
    })
}

/// Returns whether `draft` lacks all that `current` has added to `earlier`, as a copy of that would.
pub(crate) fn ignores(draft: &Policy, earlier: &Policy, current: &Policy) -> bool {
    let (added, dropped) = (missing(current, earlier), missing(current, draft));
    !added.is_empty() && added.iter().all(|part| dropped.contains(part))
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

/// Lists the parts of `policy` that `other` does not have.
fn missing(policy: &Policy, other: &Policy) -> Vec<String> {
    let default = (policy.default != other.default).then(|| format!("default {}", policy.default));
    let groups = policy.groups.iter().filter(|(name, set)| other.groups.get(*name) != Some(*set));
    let groups = groups.map(|(name, set)| format!("group {name} = {set}"));
    let kept: Vec<_> = other.rules.iter().map(ToString::to_string).collect();
    let rules = policy.rules.iter().map(ToString::to_string).filter(|rule| !kept.contains(rule));
    default.into_iter().chain(groups).chain(rules).collect()
}

fn quote(parts: &[String]) -> Option<String> {
    let shown = words::abridged(parts.iter().map(|s| format!("\"{s:.120}\"")), SHOWN_MAX);
    (!shown.is_empty()).then(|| shown.join(", "))
}
