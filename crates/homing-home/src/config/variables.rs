//! Detects misspelt `HOMING_*` environment variables.
//!
//! An unknown variable is never an error: Kubernetes defines `HOMING_PORT` and others for a service
//! called `homing`, and scripts have their own.

use super::keys::{KEYS, nearest};

pub use homing_os::restart::{RESTARTED, ROLLBACK};

const PREFIX: &str = "HOMING_";
/// Holds the secret from which `homing key issue LABEL` derives a root.
pub const OWNER_SECRET: &str = "HOMING_OWNER_SECRET";
/// Holds the passphrase of a root's backup.
pub const ROOT_PASSPHRASE: &str = "HOMING_ROOT_PASSPHRASE";
/// Variables that hold a secret or name its file. A program that serves peers does not get them.
pub const SECRETS: &[&str] = &[
    "HOMING_JOIN",
    "HOMING_JOIN_FILE",
    "HOMING_OIDC_TOKEN",
    "HOMING_OIDC_TOKEN_FILE",
    OWNER_SECRET,
    ROOT_PASSPHRASE,
    "HOMING_OTLP_HEADERS",
    // These URLs can hold a password or a provider's key.
    "HOMING_REGISTRY_DATABASE",
    "HOMING_AUDIT_ANCHOR_URL",
    "HOMING_AUDIT_ANCHOR_KEY_FILE",
    "HOMING_AUDIT_ANCHOR_KEYSTORE",
    "HOMING_AUDIT_ANCHOR_PASSPHRASE_FILE",
    // The command of one service can hold a secret that another must not see.
    "HOMING_EXPOSE",
];
/// Variables that locate files.
const LOCATIONS: [&str; 2] = ["HOME", "SOCKET"];
/// Variables that Homing sets for the programs it runs.
const EXPORTED: &[&str] = &[
    "UNIT",
    "RESTARTED",
    "ROLLBACK",
    "GATEWAY",
    "SERVICE",
    "PEER_NAME",
    "PEER_ADDRESS",
    "PEER_NODE_ID",
    "PEER_FLEET",
    "PEER_MEMBER",
    "PEER_TAGS",
];
/// Plausible guesses that are not close in spelling to the real variable.
const GUESSES: [(&str, &str); 5] = [
    ("HOSTNAME", "NAME"),
    ("LOG", "LOG_LEVEL"),
    ("TUN", "TUN_ENABLED"),
    ("RELAY_URL", "RELAYS"),
    ("IDENTITY_FILE", "IDENTITY"),
];

fn names() -> Vec<String> {
    let keys = KEYS.iter().map(|key| key.variable().split_off(PREFIX.len()));
    let secrets = SECRETS.iter().map(|name| name[PREFIX.len()..].to_owned());
    keys.chain(LOCATIONS.map(str::to_owned)).chain(secrets).collect()
}

/// Returns whether `variable` has Homing's prefix but is not recognised.
#[must_use]
pub fn is_unknown(variable: &str) -> bool {
    variable
        .strip_prefix(PREFIX)
        .is_some_and(|name| !EXPORTED.contains(&name) && !names().iter().any(|known| known == name))
}

/// Returns the variable that was probably intended, if `variable` is unknown.
#[must_use]
pub fn suggestion(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(PREFIX).filter(|_| is_unknown(variable))?.to_ascii_uppercase();
    // Kubernetes derives these from the names of services.
    if name.ends_with("SERVICE_HOST") || name.split('_').any(|part| part == "PORT") {
        return None;
    }
    let names = names();
    let guess = GUESSES.iter().find(|(guess, _)| *guess == name).map(|(_, real)| *real);
    let intended = guess.or_else(|| nearest(&name, names.iter().map(String::as_str)))?;
    Some(format!("{PREFIX}{intended}"))
}
