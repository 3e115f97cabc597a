//! Describes what is lost when one policy takes the place of another.

use homing_api::words;
use homing_types::fleet::{Body, Edit, Ledger, Notice, Policy, short_key};
use homing_types::{PublicKey, Wall};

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
fn replacement(ledger: &Ledger, notice: &Notice, draft: &Policy) -> Option<String> {
    let (_, signed) = notice.policy().filter(|(_, it)| *it != draft)?;
    let mut text = format!("this policy replaces {}", title(ledger, notice));
    for (verb, parts) in [("drops", missing(signed, draft)), ("adds", missing(draft, signed))] {
        text.extend(quote(&parts).map(|list| format!(", and {verb}: {list}")));
    }
    Some(text)
}

/// Lists the changes of other administrators that `draft` takes back, as an outdated file would.
///
/// `own` is the key that would sign it, and `last_set` the policy that was last set in this home.
pub(crate) fn undone(
    ledger: &Ledger,
    own: PublicKey,
    last_set: Option<&Policy>,
    draft: &Policy,
) -> Vec<String> {
    let Some((notice, (_, current))) = ledger.policy_notice().zip(ledger.policy()) else {
        return Vec::new();
    };
    let edits = notice.policy_edits();
    let seen_until = seen_until(ledger, own, notice, &edits);
    let changed_elsewhere = last_set.map_or_default(|last| current.differences(last));

    let mut undone = Vec::new();
    for difference in current.differences(draft) {
        let Some(edit) = edits.iter().find(|edit| edit.is_undone_by(&difference)) else { continue };
        let signer = signer_of(ledger, edit);
        let counts = match signer {
            Some(key) if is_dismissed(ledger, key) => false,
            // Only this home can tell that a copy of its key has dropped something.
            Some(key) if is_own(ledger, Some(own), key) => {
                difference.is_added && changed_elsewhere.contains(&difference)
            }
            // A door that was closed stays closed, however long ago. What was added becomes a
            // signer's own to drop once it has signed a policy that keeps it.
            _ => difference.is_added || edit.date() > seen_until,
        };
        if counts {
            let who = signer.map_or("another key".to_owned(), |key| holder(ledger, key));
            let verb = if difference.is_added { "dropped" } else { "added" };
            undone.push(format!("it would {difference}, which {who} {verb} at {}", edit.date()));
        }
    }
    undone
}

/// Returns the last time at which the holder of `own` is known to have had the policy in force:
/// when it got its key, or when it last signed one.
fn seen_until(ledger: &Ledger, own: PublicKey, current: &Notice, edits: &[Edit]) -> Wall {
    let is_ours = |key| is_own(ledger, Some(own), key);
    let delegations = ledger.authority().filter(|notice| delegated_key(notice) == Some(own));
    let signed = Some(current).filter(|notice| is_ours(notice.signer()));
    let edited = edits.iter().filter(|edit| signer_of(ledger, edit).is_some_and(is_ours));
    let dates = delegations.chain(signed).map(Notice::issued).chain(edited.map(Edit::date));
    dates.max().unwrap_or_default()
}

/// Finds an edit's signer among the keys that the fleet has or had.
fn signer_of(ledger: &Ledger, edit: &Edit) -> Option<PublicKey> {
    let others =
        ledger.authority().flat_map(|notice| [Some(notice.signer()), delegated_key(notice)]);
    others.flatten().chain([ledger.root()]).find(|key| edit.is_by(*key))
}

/// Returns the key that a notice lets sign policies, or stops from doing so.
fn delegated_key(notice: &Notice) -> Option<PublicKey> {
    match notice.body() {
        Body::Delegation { key, .. } | Body::Dismissal { key, .. } => Some(*key),
        _ => None,
    }
}

/// Names the holder of a key within a sentence.
pub(crate) fn holder(ledger: &Ledger, key: PublicKey) -> String {
    match ledger.delegates().find(|(delegate, _)| **delegate == key) {
        Some((_, name)) => format!("delegate {name}"),
        None if key == ledger.root() => "the fleet key".to_owned(),
        None => format!("key {}", short_key(&key)),
    }
}

fn title(ledger: &Ledger, notice: &Notice) -> String {
    let version = notice.policy().map_or(0, |(version, _)| version);
    format!("version {version} by {} ({})", holder(ledger, notice.signer()), notice.issued())
}

/// Lists the parts of `policy` that `other` does not have.
fn missing(policy: &Policy, other: &Policy) -> Vec<String> {
    policy.differences(other).into_iter().filter(|it| !it.is_added).map(|it| it.part).collect()
}

fn quote(parts: &[String]) -> Option<String> {
    let shown = words::abridged(parts.iter().map(|s| format!("\"{s:.120}\"")), SHOWN_MAX);
    (!shown.is_empty()).then(|| shown.join(", "))
}
