//! Recognises what is private by its path.

use std::path::Path;

use super::secret::Secret;
use crate::backup::{CERTIFICATE, IDENTITY};
use crate::home::Home;

/// What holds keys, passwords or messages in a home. The rest, such as a received file or the log,
/// may leave if it is named.
const STATE: [&str; 13] = [
    IDENTITY,
    CERTIFICATE,
    Home::IMPORTED_HEADERS,
    "config.toml",
    "daemon.json",
    "homing.db",
    "homing.db-wal",
    "proxy.json",
    "registry.db",
    "registry.db-wal",
    "services.json",
    "staged.json",
    "up.toml",
];

/// Judges a resolved directory, whichever agent it belongs to.
#[must_use]
pub fn at_place(dir: &Path) -> Option<Secret> {
    if is_home(dir) {
        return Some(Secret::Home);
    }
    let is_store = dir.ends_with("content") && dir.parent().is_some_and(is_home);
    (is_store || is_state(dir)).then_some(Secret::State)
}

/// Asks the disk only if a name fits.
pub(super) fn is_state(path: &Path) -> bool {
    path.ancestors()
        .take(2)
        .any(|part| STATE.contains(&name_of(part)) && part.parent().is_some_and(is_home))
}

fn is_home(dir: &Path) -> bool {
    let home = Home::at(dir);
    home.database().exists() && (home.pid().exists() || home.identity().exists())
}

/// Returns whether a daemon would bind its local API to this path.
#[must_use]
pub fn is_api_socket(path: &Path) -> bool {
    path.ends_with("homing.sock") || std::env::var_os("HOMING_SOCKET").is_some_and(|it| path == it)
}

/// Judges the path of a socket, which need not exist yet.
#[must_use]
pub fn at_socket(path: &Path) -> Option<Secret> {
    (is_api_socket(path) || path.canonicalize().is_ok_and(|real| is_api_socket(&real)))
        .then_some(Secret::Socket)
}

/// Returns whether other programs usually keep secrets under this name.
#[must_use]
pub fn is_often_private(path: &Path) -> bool {
    let name = name_of(path);
    match name.rsplit_once('.') {
        Some((_, "example" | "sample" | "template" | "dist")) => false,
        Some(
            ("", "git" | "hg" | "svn" | "ssh" | "gnupg" | "aws" | "kube" | "docker")
            | ("", "envrc" | "netrc" | "npmrc" | "pypirc" | "pgpass" | "git-credentials")
            | ("", "htpasswd")
            | (_, "env" | "headers" | "token" | "pem" | "key" | "p12" | "age")
            | ("credentials" | "secrets", "json" | "toml" | "yaml" | "yml"),
        ) => true,
        _ => name.starts_with(".env.") || ["id_rsa", "id_ecdsa", "id_ed25519"].contains(&name),
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
