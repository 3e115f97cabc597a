//! `homing key`: the identity file. It works without a daemon and never prints the secret.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use homing_api::{ApiError, Code, HOMING};
use homing_base::{Address, IdentityKey, NodeId, PublicKey};
use homing_node::identity_file::{self, IdentityFileError};
use homing_node::store::Store;
use serde::Serialize;

use super::{Outcome, info};
use crate::output;
use crate::render::fields;
use crate::session::{Session, api_error};

/// Create, import or inspect this agent's key
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("key"))]
pub(crate) enum KeyCommand {
    /// Create an identity unless one exists
    #[command(after_help = help_text!("key-init"))]
    Init,
    /// Use an existing Ed25519 key as this agent's identity
    #[command(after_help = help_text!("key-import"))]
    Import {
        /// Private key in OpenSSH, PKCS#8 or identity.json format, or - for standard input
        file: PathBuf,
    },
    /// Copy the key to a safe place, and stop the reminder to do so
    #[command(after_help = help_text!("key-backup"))]
    Backup {
        /// The file or directory for the copy, ideally on another disk
        file: PathBuf,
    },
    /// Show the address, node ID and public key
    #[command(after_help = help_text!("key-show"))]
    Show,
    /// Check the contents and permissions of a key file
    #[command(after_help = help_text!("key-check"))]
    Check {
        /// The file to check [default: this agent's key file]
        file: Option<PathBuf>,
    },
}

/// The `homing.key/v1` result.
#[derive(Debug, Serialize)]
struct KeyFacts {
    schema: &'static str,
    address: Address,
    node_id: NodeId,
    public_key: PublicKey,
    file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<bool>,
}

impl KeyFacts {
    fn of(key: &IdentityKey, file: &Path, changed: Option<bool>) -> Self {
        let (public_key, node_id) = (key.public(), key.node_id());
        let file = file.display().to_string();
        let address = Address::of(&node_id);
        Self { schema: "homing.key/v1", address, node_id, public_key, file, changed }
    }

    fn text(&self) -> String {
        fields(&[
            ("address", self.address.to_string()),
            ("node ID", self.node_id.to_string()),
            ("public key", self.public_key.to_string()),
            ("file", info::tilde(&self.file)),
        ])
    }
}

pub(crate) async fn run(session: &Session, command: KeyCommand) -> Outcome {
    match command {
        KeyCommand::Init => create(session, &session.identity_file().await?, None),
        KeyCommand::Import { file } => {
            let file = if file == Path::new("-") { "/dev/stdin".into() } else { file };
            let key = identity_file::load_for_import(&file).map_err(|error| match error {
                IdentityFileError::Missing { .. } => api_error(error).hint("check the path"),
                _ => api_error(error),
            })?;
            create(session, &session.identity_file().await?, Some(key))
        }
        KeyCommand::Backup { file } => backup(session, &own(session).await?, &file),
        KeyCommand::Show => show(session, &session.identity_file().await?, ""),
        KeyCommand::Check { file } => {
            let file = match file {
                Some(file) => file,
                None => session.identity_file().await?,
            };
            show(session, &file, "✓ the identity is valid\n")
        }
    }
}

/// Loads this agent's key.
pub(crate) async fn own(session: &Session) -> Result<IdentityKey, ApiError> {
    load(&session.identity_file().await?)
}

/// Writes the imported key, or a new one, to `path`. An existing key is never replaced.
fn create(session: &Session, path: &Path, imported: Option<IdentityKey>) -> Outcome {
    if path.starts_with(session.home.dir()) {
        session.home.ensure().map_err(api_error)?;
    }
    let is_import = imported.is_some();
    let new = imported.unwrap_or_else(identity_file::generate);
    let configured = super::config::layers(session).ok().and_then(|layers| layers.identity());
    let own = session.home.dir().join(configured.unwrap_or_else(|| "identity.json".into()));
    if path == own
        && !path.exists()
        && let Ok(Some(owner)) = Store::owner(&session.home.database())
        && owner != new.node_id()
    {
        // The daemon would refuse to start with a different key.
        return Err(api_error(homing_node::StartError::IdentityLost { path: path.into(), owner }));
    }
    let (key, changed) = match identity_file::create(path, &new) {
        Ok(()) => (new, true),
        Err(error @ IdentityFileError::Exists { .. }) => match load(path)? {
            existing if is_import && existing.node_id() != new.node_id() => {
                return Err(api_error(error).hint("import it as a separate agent with --home DIR"));
            }
            existing => (existing, false),
        },
        Err(error) => return Err(api_error(error)),
    };
    let facts = KeyFacts::of(&key, path, Some(changed));
    let head = if changed {
        "✓ identity saved; back up the file, because the address depends on it\n"
    } else {
        "unchanged: the identity already exists\n"
    };
    let text = || format!("{head}{}", facts.text());
    session.finish(&facts, || vec![facts.node_id.to_string()], text)
}

/// Copies `key` to `target` and records that it has a backup. No file is ever replaced.
fn backup(session: &Session, key: &IdentityKey, target: &Path) -> Outcome {
    let path = if target.is_dir() { target.join("identity.json") } else { target.to_owned() };
    if is_inside(&path, session.home.dir()) {
        return Err(ApiError::new(Code::Usage, "the backup would be in the agent's own directory")
            .hint("choose a place that survives the loss of that directory"));
    }
    let changed = match identity_file::create(&path, key) {
        Ok(()) => true,
        Err(error @ IdentityFileError::Exists { .. }) => {
            let existing = identity_file::load_for_import(&path).map(|found| found.node_id());
            if existing.ok() != Some(key.node_id()) {
                return Err(api_error(error).hint("it does not hold this key; choose another file"));
            }
            false
        }
        Err(error) => return Err(api_error(error)),
    };
    let mark = session.home.backup_mark();
    // Without a directory there is no daemon, and so no reminder.
    if let Err(error) = std::fs::write(&mark, "")
        && error.kind() != std::io::ErrorKind::NotFound
    {
        let mark = mark.display();
        output::inform(&format!("warning: the reminder stays; cannot write {mark}: {error}"));
    }
    let facts = KeyFacts::of(key, &path, Some(changed));
    let head = "the key is backed up; keep the copy secret";
    let text = || format!("{} {head}\n{}", session.out.mark(changed), facts.text());
    session.finish(&facts, || vec![facts.node_id.to_string()], text)
}

/// Returns whether `path`, which need not exist, leads into `dir`.
fn is_inside(path: &Path, dir: &Path) -> bool {
    let (Ok(path), Ok(dir)) = (std::path::absolute(path), dir.canonicalize()) else { return false };
    let existing = path.ancestors().find_map(|part| part.canonicalize().ok());
    existing.is_some_and(|existing| existing.starts_with(dir))
}

fn show(session: &Session, path: &Path, head: &str) -> Outcome {
    let facts = KeyFacts::of(&load(path)?, path, None);
    if let Some(warning) = identity_file::mount_warning(path) {
        output::inform(&format!("warning: {warning}"));
    }
    let text = || format!("{head}{}", facts.text());
    session.finish(&facts, || vec![facts.node_id.to_string()], text)
}

fn load(path: &Path) -> Result<IdentityKey, ApiError> {
    identity_file::load(path).map_err(|error| match api_error(error) {
        missing if missing.code == Code::NotFound => missing.hint(format!(
            "restore the file, or create a new key: {HOMING} key init --identity {}",
            path.display()
        )),
        other => other,
    })
}
