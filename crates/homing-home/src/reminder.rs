//! Finds the keys that no backup covers.
//!
//! A home's `key-backed-up` lists the fingerprints of the keys in its last backup. Any other key is
//! due, so a command that creates or replaces a key has nothing to remember. An empty file is from
//! an earlier version, and covers only the identity.

use std::fs;
use std::io;
use std::path::PathBuf;

use zeroize::Zeroizing;

use crate::backup::{self, CERTIFICATE, Files, IDENTITY, ROLES};
use crate::health::Health;
use crate::home::Home;
use crate::identity_file;

/// Begins a line of the mark that names a fleet whose backup may no longer lead to it.
const NEW_RELAY: &str = "a new relay of fleet ";

/// Returns the home that `role` has beside the agent's, whether or not it exists.
#[must_use]
pub fn home_of(agent: &Home, role: &str) -> Home {
    let mut dir = agent.dir().components().as_path().as_os_str().to_owned();
    dir.push(format!("-{role}"));
    Home::at(dir)
}

/// Returns how to name the key at `path` in the home of `role`, or `None` if it is not a key.
#[must_use]
pub fn label(role: &str, path: &str) -> Option<String> {
    let fleet = path.strip_circumfix("fleets/", "/key.json");
    match (path, fleet) {
        (IDENTITY, _) => Some(format!("the {role}'s key")),
        (CERTIFICATE, _) => Some("the relay's certificate".to_owned()),
        (_, Some(fleet)) if role == backup::AGENT => Some(format!("the key of fleet {fleet}")),
        (_, Some(fleet)) => Some(format!("the {role}'s key of fleet {fleet}")),
        _ => None,
    }
}

/// Records that the keys among `files` have a backup, and returns whether that is new.
///
/// # Errors
/// Fails if the home cannot be written.
pub fn record(home: &Home, files: &Files) -> io::Result<bool> {
    let keys = files.iter().filter(|(path, _)| label(backup::AGENT, path).is_some());
    let lines: Vec<_> = keys.map(|(_, bytes)| backup::fingerprint(bytes)).collect();
    let text = lines.join("\n") + "\n";
    if fs::read_to_string(home.backup_mark()).is_ok_and(|old| old == text) {
        return Ok(false);
    }
    homing_os::disk::replace_file(&home.backup_mark(), text.as_bytes()).map(|()| true)
}

/// Makes a backup due, because the last one lacks the address of a fleet's relay.
pub fn note_new_relay(home: &Home, fleet: &str) {
    let mark = fs::read_to_string(home.backup_mark()).unwrap_or_default();
    let line = format!("{NEW_RELAY}{fleet}\n");
    // Without a mark the fleet's key is due anyway, and a reminder must not fail the change.
    if !mark.is_empty() && !mark.contains(&line) {
        let _ = homing_os::disk::replace_file(&home.backup_mark(), (mark + &line).as_bytes());
    }
}

/// Reports the keys that have only one known copy.
pub fn update_health(health: &Health, home: &Home) {
    let due = due(home);
    health.set("key_not_backed_up", !due.is_empty(), || due.join(", "));
}

/// Names the keys in `home`, and in the homes of roles beside it, that need a backup.
#[must_use]
pub fn due(home: &Home) -> Vec<String> {
    let mut due = due_in(home, backup::AGENT);
    for role in ROLES {
        due.extend(due_in(&home_of(home, role), role));
    }
    due
}

fn due_in(home: &Home, role: &str) -> Vec<String> {
    if home.is_temporary() {
        return Vec::new();
    }

    let mark = fs::read_to_string(home.backup_mark()).ok();
    let covered: Vec<_> = mark.iter().flat_map(|mark| mark.lines()).collect();
    let is_due = |path: PathBuf| {
        let bytes = path.is_file().then(|| fs::read(path).map(Zeroizing::new).ok()).flatten();
        bytes.is_some_and(|bytes| !covered.contains(&backup::fingerprint(&bytes).as_str()))
    };

    let identity = home.identity();
    let is_elsewhere = identity.parent() != Some(home.dir()) || identity.is_symlink();
    // The root can issue a working key again, so only an outdated backup of one is worth a word.
    let is_replaceable = || {
        identity_file::load(&identity).is_ok_and(|key| {
            let id = key.node_id().to_string();
            key.certificate().is_some() && !covered.iter().any(|line| line.starts_with(&id))
        })
    };
    let is_exempt = is_elsewhere || mark.as_deref() == Some("") || is_replaceable();

    let mut paths = vec![CERTIFICATE.to_owned()];
    let fleets = fs::read_dir(home.dir().join("fleets")).into_iter().flatten().flatten();
    let names = fleets.filter_map(|entry| entry.file_name().into_string().ok());
    let names = names.filter(|name| backup::is_fleet_name(name));
    paths.extend(names.map(|name| format!("fleets/{name}/key.json")));
    paths.retain(|path| is_due(home.dir().join(path)));
    paths.sort();
    if !is_exempt && is_due(identity) {
        paths.insert(0, IDENTITY.to_owned());
    }

    let relays = covered.iter().copied().filter(|line| line.starts_with(NEW_RELAY));
    paths.iter().filter_map(|path| label(role, path)).chain(relays.map(str::to_owned)).collect()
}
