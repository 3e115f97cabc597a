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

/// Returns whether other programs usually keep secrets under this name, or it is a copy of such a file.
#[must_use]
pub fn is_often_private(path: &Path) -> bool {
    let name = original_name(name_of(path));
    match name.rsplit_once('.') {
        Some((_, "example" | "sample" | "template" | "dist")) => false,
        Some(
            ("", "git" | "hg" | "svn" | "ssh" | "gnupg" | "aws" | "kube" | "docker")
            | ("", "envrc" | "netrc" | "npmrc" | "pypirc" | "pgpass" | "git-credentials")
            | ("", "htpasswd")
            | (_, "env" | "headers" | "token" | "pem" | "key" | "p12" | "age" | "tfstate")
            | ("credentials" | "secrets", "json" | "toml" | "yaml" | "yml"),
        ) => true,
        Some(("", rest)) if rest.ends_with("_history") => true,
        _ => name.starts_with(".env.") || ["id_rsa", "id_ecdsa", "id_ed25519"].contains(&name),
    }
}

/// Removes what an editor or a user adds to the name of a backup, as in `.env~` or `#.env#`.
fn original_name(name: &str) -> &str {
    let name = name.trim_matches(['#', '~']);
    match name.rsplit_once('.') {
        Some((original, "bak" | "backup" | "old" | "orig" | "save" | "swp")) => original,
        _ => name,
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_as_private_as_its_original() {
        let is_private = |name| is_often_private(Path::new(name));
        for name in [".env~", "#.env#", "server.key.bak", ".server.key.swp", "a.tfstate.backup"] {
            assert!(is_private(name), "{name}");
        }
        assert!(is_private(".bash_history"));
        for name in ["model.pt.bak", ".env.example~", "train_history", "~", ".bak"] {
            assert!(!is_private(name), "{name}");
        }
    }
}
