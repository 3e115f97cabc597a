//! Decides what a backup adds to the keys of a home. It does no I/O.
//!
//! A key is replaced only by its proven successor: a later working key of the same identity, or the
//! key that a fleet's ledger accepts in place of one that it no longer does.

use std::collections::BTreeSet;
use std::path::Path;

use homing_fleet::update;
use homing_home::backup::{CERTIFICATE, Files, IDENTITY};
use homing_home::identity_file;
use homing_types::fleet::{Ledger, Notice};
use homing_types::{IdentityKey, PublicKey};
use serde::Serialize;
use zeroize::Zeroizing;

const KEY: &str = "key.json";
const NEXT_KEY: &str = "key.next.json";
const LEDGER: &str = "ledger";
const POLICY: &str = "policy.toml";
/// The files of a fleet that are sets of lines.
const LISTS: [&str; 3] = ["confirmations", "folded", "oidc-tokens"];
/// The files of a fleet that are removed once they have served.
const PASSING: [&str; 2] = [NEXT_KEY, "first-token"];

/// What happens to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// It was missing.
    Restored,
    /// The backup has its successor.
    Replaced,
    /// It is here, but the backup has more of its fleet's files.
    Completed,
    /// It is here.
    Unchanged,
    /// A later one is here.
    Kept,
    /// A different one is here.
    Skipped,
}

/// The decision about one key.
pub(super) struct Step {
    /// The key's path in the home.
    pub(super) path: String,
    pub(super) action: Action,
    /// The files to write, by their path in the home.
    pub(super) writes: Files,
}

/// Compares the `saved` files of a home with those that are `here`.
pub(super) fn plan(here: &Files, saved: &Files) -> Vec<Step> {
    let mut steps = Vec::new();
    for path in [IDENTITY, CERTIFICATE] {
        let Some(bytes) = saved.get(path) else { continue };
        let action = match here.get(path) {
            None => Action::Restored,
            Some(found) if found == bytes => Action::Unchanged,
            Some(found) => compare_identities(key_of(found), key_of(bytes)),
        };
        let is_written = matches!(action, Action::Restored | Action::Replaced);
        let writes = is_written.then(|| (path.to_owned(), bytes.clone())).into_iter().collect();
        steps.push(Step { path: path.to_owned(), action, writes });
    }
    for name in fleets(saved) {
        let prefix = format!("fleets/{name}/");
        let (action, writes) = plan_fleet(&below(here, &prefix), &below(saved, &prefix));
        let writes = writes.into_iter().map(|(path, it)| (format!("{prefix}{path}"), it)).collect();
        steps.push(Step { path: format!("{prefix}{KEY}"), action, writes });
    }
    steps
}

/// Lists the fleets that have files.
pub(super) fn fleets(files: &Files) -> BTreeSet<&str> {
    files.keys().filter_map(|path| path.strip_prefix("fleets/")?.split('/').next()).collect()
}

/// Decodes a key file.
pub(super) fn key_of(bytes: &[u8]) -> Option<IdentityKey> {
    identity_file::parse(Path::new(KEY), bytes).ok()
}

/// Decodes a ledger's file.
pub(super) fn ledger_of(bytes: &[u8]) -> Option<Ledger> {
    Ledger::restore(update::decode(&homing_types::text::decode(bytes).ok()?).ok()?).ok()
}

fn compare_identities(here: Option<IdentityKey>, saved: Option<IdentityKey>) -> Action {
    let (Some(here), Some(saved)) = (here, saved) else { return Action::Skipped };
    if here.node_id() != saved.node_id() {
        Action::Skipped
    } else if here.signing_key() == saved.signing_key() {
        Action::Unchanged
    } else if here.certificate().is_some()
        && saved.generation() > here.generation()
        && saved.epoch() >= here.epoch()
    {
        Action::Replaced
    } else {
        Action::Kept
    }
}

fn below(files: &Files, prefix: &str) -> Files {
    let inner = files.iter().filter_map(|(path, it)| Some((path.strip_prefix(prefix)?, it)));
    inner.map(|(path, bytes)| (path.to_owned(), bytes.clone())).collect()
}

fn plan_fleet(here: &Files, saved: &Files) -> (Action, Files) {
    if here.is_empty() {
        return (Action::Restored, saved.clone());
    }

    let skipped = (Action::Skipped, Files::new());
    let ours = here.get(LEDGER).and_then(|bytes| ledger_of(bytes));
    let theirs = saved.get(LEDGER).and_then(|bytes| ledger_of(bytes));
    let ledger = match (&ours, &theirs) {
        (Some(ours), Some(theirs)) => match merge_ledgers(ours, theirs) {
            Some(merged) => Some(merged),
            None => return skipped,
        },
        _ => ours.clone().or_else(|| theirs.clone()),
    };

    let accepts = |key: PublicKey| ledger.as_ref().is_none_or(|it| it.accepts_signer(key));
    let (own_key, saved_key) = (signer(here, ledger.as_ref()), signer(saved, ledger.as_ref()));
    let action = match (own_key.map(|it| it.0), saved_key.map(|it| it.0)) {
        (None, _) if here.contains_key(KEY) => return skipped,
        (Some(own), None) if ours.is_none() && !accepts(own) => return skipped,
        (own, saved) if own == saved || saved.is_none() => Action::Unchanged,
        // Only a ledger of this home can show that both keys belong to the same fleet.
        (Some(_), _) if ours.is_none() => return skipped,
        (Some(_), Some(saved)) if !accepts(saved) && theirs.is_some() => Action::Kept,
        (_, Some(saved)) if !accepts(saved) => return skipped,
        (Some(own), _) if accepts(own) => return skipped,
        (Some(_), _) => Action::Replaced,
        (None, _) => Action::Restored,
    };

    let mut writes = if action == Action::Kept { Files::new() } else { other_files(here, saved) };
    if let (Action::Replaced | Action::Restored, Some((_, bytes))) = (action, saved_key) {
        writes.insert(KEY.to_owned(), Zeroizing::new(bytes.to_vec()));
    }
    if let Some(ledger) = ledger.as_ref().filter(|ledger| ours.as_ref() != Some(ledger)) {
        let text = update::encode(ledger.notices());
        writes.insert(LEDGER.to_owned(), Zeroizing::new(text.into_bytes()));
        if ledger.policy() != ours.as_ref().and_then(Ledger::policy) {
            writes.extend(saved.get(POLICY).map(|text| (POLICY.to_owned(), text.clone())));
        }
    }

    let is_completed = action == Action::Unchanged && !writes.is_empty();
    (if is_completed { Action::Completed } else { action }, writes)
}

/// Returns the key that signs for a fleet, which is the next one after an interrupted rotation.
fn signer<'a>(files: &'a Files, ledger: Option<&Ledger>) -> Option<(PublicKey, &'a [u8])> {
    let read = |name: &str| {
        let bytes = files.get(name)?;
        Some((key_of(bytes)?.public(), bytes.as_slice()))
    };
    read(NEXT_KEY).filter(|(key, _)| Some(*key) == ledger.map(Ledger::root)).or_else(|| read(KEY))
}

/// Returns `None` for two fleets, or if `theirs` would void something that was signed here later.
fn merge_ledgers(ours: &Ledger, theirs: &Ledger) -> Option<Ledger> {
    if ours.id() != theirs.id() {
        return None;
    }
    let latest = |ledger: &Ledger| ledger.notices().map(Notice::signed).max().unwrap_or_default();
    let now = latest(ours).max(latest(theirs));
    let mut merged = ours.clone();
    if merged.merge(now, theirs.notices().cloned().collect()).is_empty() {
        return Some(ours.clone());
    }
    let is_undone = |it: &Notice| it.signed() > latest(theirs) && !merged.contains(it.id());
    (!ours.notices().any(is_undone)).then_some(merged)
}

/// Returns the files that are missing here, and the lists that the backup has more lines of.
fn other_files(here: &Files, saved: &Files) -> Files {
    let mut writes = Files::new();
    for (name, bytes) in saved {
        if [KEY, LEDGER].contains(&name.as_str()) || PASSING.contains(&name.as_str()) {
            continue;
        }
        match here.get(name) {
            None => drop(writes.insert(name.clone(), bytes.clone())),
            Some(found) if LISTS.contains(&name.as_str()) => {
                let known: BTreeSet<_> = found.split(|byte| *byte == b'\n').collect();
                let lines = bytes.split(|byte| *byte == b'\n');
                let new: Vec<_> =
                    lines.filter(|it| !it.is_empty() && !known.contains(it)).collect();
                if !new.is_empty() {
                    let list = [found.trim_ascii_end(), b"\n", &new.join(&b'\n'), b"\n"].concat();
                    writes.insert(name.clone(), Zeroizing::new(list));
                }
            }
            Some(_) => {}
        }
    }
    writes
}
