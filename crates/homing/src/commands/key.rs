//! `homing key`: the identity file, its root and its working keys.

mod backup;
mod confirm;
pub(super) mod elsewhere;
mod encryption;
mod files;
mod history;
mod issue;
mod machine;
mod merge;
mod owner;
mod protect;
mod restore;
mod retire;
mod root;
mod source;
mod theft;
mod words;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use homing_api::hint::shell_path;
use homing_api::keys::KeyCertificate;
use homing_api::{ApiError, Client, Code, HOMING};
use homing_core::io::Stored;
use homing_home::backup::Backup;
use homing_home::home::Home;
use homing_home::identity_file::{self, IdentityFileError};
use homing_home::store::{self, Store};
use homing_os::{clock, text_file};
use homing_types::{Address, IdentityKey, NodeId, Now, PublicKey};
use serde::Serialize;
use zeroize::Zeroizing;

use super::{Outcome, info};
use crate::output;
use crate::render::{certificate_fields, fields};
use crate::session::{Session, api_error};

/// Create, inspect, back up or replace this agent's key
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
    /// Copy every key on this machine to a safe place
    #[command(after_help = help_text!("key-backup"))]
    Backup(backup::BackupArgs),
    /// Put the keys of a backup back
    #[command(after_help = help_text!("key-restore"))]
    Restore(restore::RestoreArgs),
    /// Move the root to a backup, and keep a replaceable working key here
    #[command(after_help = help_text!("key-protect"))]
    Protect(protect::ProtectArgs),
    /// Replace a lost, stolen or old working key, and keep the address
    #[command(after_help = help_text!("key-issue"))]
    Issue(issue::IssueArgs),
    /// List or confirm the grants and fleets of an earlier key
    #[command(after_help = help_text!("key-confirm"))]
    Confirm(confirm::ConfirmArgs),
    /// End an address for good
    #[command(after_help = help_text!("key-retire"))]
    Retire(retire::RetireArgs),
    /// Create a secret from which `key issue LABEL` derives many addresses
    #[command(after_help = help_text!("key-owner-secret"))]
    OwnerSecret {
        /// The file to create, or - for a pipe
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
    certificate: Option<KeyCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<bool>,
}

impl KeyFacts {
    fn of(key: &IdentityKey, file: &Path, changed: Option<bool>) -> Self {
        let (public_key, node_id) = (key.public(), key.node_id());
        let file = file.display().to_string();
        let address = Address::of(&node_id);
        Self {
            schema: "homing.key/v1",
            address,
            node_id,
            public_key,
            file,
            certificate: key.certificate().map(Into::into),
            changed,
        }
    }

    fn text(&self) -> String {
        let pairs = vec![
            ("address", self.address.to_string()),
            ("node ID", self.node_id.to_string()),
            ("public key", self.public_key.to_string()),
            ("file", info::tilde(&self.file)),
        ];
        fields(&[pairs, certificate_fields(self.certificate.as_ref())].concat())
    }
}

pub(crate) async fn run(session: &Session, command: KeyCommand) -> Outcome {
    match command {
        KeyCommand::Init => create(session, &session.identity_file().await?, None),
        KeyCommand::Import { file } => {
            let file = if file == Path::new("-") { "/dev/stdin".into() } else { file };
            refuse_backup(&file)?;
            let key = identity_file::load_for_import(&file).map_err(|error| match error {
                IdentityFileError::Missing { .. } => api_error(error).hint("check the path"),
                _ => api_error(error),
            })?;
            homing_node::preflight::check_date(&key, None, clock::wall()).map_err(api_error)?;
            if read_stored(&file).is_some_and(|bytes| Backup::decode(&bytes).is_some()) {
                output::inform(&format!(
                    "note: this imports only the agent's key; for all: {HOMING} key restore {}",
                    shell_path(&file)
                ));
            }
            create(session, &session.identity_file().await?, Some(key))
        }
        KeyCommand::Backup(args) => backup::run(session, &args).await,
        KeyCommand::Restore(args) => restore::run(session, &args).await,
        KeyCommand::Protect(args) => protect::run(session, &args).await,
        KeyCommand::Issue(args) => issue::run(session, &args).await,
        KeyCommand::Confirm(args) => confirm::run(session, args).await,
        KeyCommand::Retire(args) => retire::run(session, &args).await,
        KeyCommand::OwnerSecret { file } => owner::create(session, &file),
        KeyCommand::Show => show(session, &session.identity_file().await?, ""),
        KeyCommand::Check { file } => {
            let file = match file {
                Some(file) => file,
                None => session.identity_file().await?,
            };
            refuse_backup(&file)?;
            expect_current(&session.home, &load(&file)?)?;
            show(session, &file, "✓ the identity is valid\n")
        }
    }
}

/// Explains what to do with the encrypted backup of a root, which is not a key file.
fn refuse_backup(file: &Path) -> Result<(), ApiError> {
    if read_stored(file).is_some_and(|bytes| encryption::is_encrypted(&bytes)) {
        return Err(ApiError::new(
            Code::IdentityInvalid,
            format!("{} is an encrypted backup", file.display()),
        )
        .hint(format!(
            "restore it: {HOMING} key restore {0}; or, for a root, make a key from it: {HOMING} \
             key issue --root {0}",
            shell_path(file)
        )));
    }
    Ok(())
}

/// Reads `file`, unless it is a pipe, which can be read only once.
fn read_stored(file: &Path) -> Option<Zeroizing<Vec<u8>>> {
    let is_stored = file.is_file() && !text_file::is_descriptor(file);
    is_stored.then(|| root::read_backup(file).ok()).flatten()
}

/// Loads this agent's key.
pub(crate) async fn own(session: &Session) -> Result<IdentityKey, ApiError> {
    load(&session.identity_file().await?)
}

/// Writes the imported key, or a new one, to `path`. Only an earlier working key is replaced.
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
            existing if is_import && existing.signing_key() != new.signing_key() => {
                upgrade(path, &existing, &new)?;
                (new, true)
            }
            existing => (existing, false),
        },
        Err(error) => return Err(api_error(error)),
    };

    let facts = KeyFacts::of(&key, path, Some(changed));
    let is_working = changed && key.certificate().is_some();
    let restart = restart_line(is_working && path == own && session.home.holder().is_some());
    let head = if is_working {
        "✓ working key saved\n"
    } else if changed {
        "✓ identity saved; back up the file, because the address depends on it\n"
    } else {
        "unchanged: the identity already exists\n"
    };
    let text = || format!("{head}{}{restart}", facts.text());
    session.finish(&facts, || vec![facts.node_id.to_string()], text)
}

/// Replaces a working key with a later one of the same identity.
fn upgrade(path: &Path, old: &IdentityKey, new: &IdentityKey) -> Result<(), ApiError> {
    issue::replaceable(path, new.node_id())?;
    if new.generation() <= old.generation() {
        return Err(ApiError::new(
            Code::KeyReplaced,
            format!("{} holds a later key of this identity", path.display()),
        )
        .hint(format!("keep it, or write a new one: {HOMING} key issue --root FILE --renew")));
    }
    if new.epoch() < old.epoch() {
        return Err(ApiError::new(
            Code::IdentityInvalid,
            "the key shares its derived secrets with a stolen one",
        )
        .why("the machine that issued it did not know of the theft")
        .hint(format!("issue it again with --epoch {}", old.epoch())));
    }
    files::replace_key(path, new)
}

/// Fails if this home has seen a later key of the identity, or its retirement.
pub(super) fn expect_current(home: &Home, key: &IdentityKey) -> Result<(), ApiError> {
    let stored = store::peek_record(&home.database(), key.node_id());
    homing_node::preflight::check_key(key, stored.as_ref()).map_err(api_error)
}

/// Returns the client of this home's daemon, if that runs as `id`.
async fn daemon_of(session: &Session, id: NodeId) -> Option<&Client> {
    let client = session.home.holder().and(session.client().ok())?;
    client.info().await.is_ok_and(|info| info.node_id == id).then_some(client)
}

/// Returns whether a running daemon has loaded a key before `key` from `path`.
async fn needs_restart(session: &Session, key: &IdentityKey, path: &Path) -> bool {
    let Some(client) = daemon_of(session, key.node_id()).await else { return false };
    let running = client.key_status().await.ok().and_then(|status| status.certificate);
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    running.map_or(0, |it| it.generation) < key.generation().0
        && client.info().await.is_ok_and(|info| real(Path::new(&info.identity_file)) == real(path))
}

fn restart_line(is_needed: bool) -> String {
    if is_needed {
        format!("The daemon still uses the old key: {HOMING} restart\n")
    } else {
        String::new()
    }
}

fn home_owner(session: &Session) -> Option<NodeId> {
    Store::owner(&session.home.database()).ok().flatten()
}

fn stored(session: &Session, id: NodeId) -> Option<Stored> {
    store::peek(&session.home.database(), id, now())
}

fn now() -> Now {
    Now { mono: clock::since_boot(), wall: clock::wall() }
}

fn show(session: &Session, path: &Path, head: &str) -> Outcome {
    let key = load(path)?;
    let facts = KeyFacts::of(&key, path, None);
    if let Err(error) = expect_current(&session.home, &key) {
        output::inform(&format!("warning: {error}"));
    }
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
            shell_path(path)
        )),
        other => other,
    })
}
