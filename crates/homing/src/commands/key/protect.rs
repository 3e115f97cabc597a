//! `homing key protect`: moves the root out of the key file.
//!
//! ```text
//! write the backup ──► sync it ──► read it back ──► rename a working key over the key file
//! ```
//! Only the last step removes the root, and it is atomic. A second run reads back the backup that
//! it finds.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::hint::shell_path;
use homing_api::keys::OutdatedNode;
use homing_api::{ApiError, Code, HOMING};
use homing_types::{IdentityKey, NodeId, RootKey, identity};
use serde::Serialize;
use zeroize::Zeroizing;

use super::encryption::{self, Unlock, UnlockArgs};
use super::{KeyFacts, files, history, root, words};
use crate::commands::Outcome;
use crate::output;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ProtectArgs {
    /// The encrypted file to write, or its directory, ideally on another disk
    #[arg(required_unless_present = "words")]
    file: Option<PathBuf>,
    /// Show the root as 24 words to write down, instead of writing a file
    #[arg(long, conflicts_with_all = ["file", "recipient", "passphrase_file", "age_identity"])]
    words: bool,
    /// Encrypt to this age recipient; may be repeated [default: that of --age-identity]
    #[arg(long, value_name = "KEY", requires = "age_identity")]
    recipient: Vec<String>,
    #[command(flatten)]
    unlock: UnlockArgs,
    /// Go on although some peers or relays are too old to follow
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct Protection {
    #[serde(flatten)]
    key: KeyFacts,
    backup: Option<String>,
    outdated: Vec<OutdatedNode>,
    restart_needed: bool,
}

pub(super) async fn run(session: &Session, args: &ProtectArgs) -> Outcome {
    let path = session.identity_file().await?;
    let old = super::load(&path)?;
    let backup = args
        .file
        .as_ref()
        .map(|file| if file.is_dir() { file.join("root.age") } else { file.clone() });

    let (key, outdated) = match RootKey::of(&old) {
        Some(root) => {
            expect_replaceable(&path)?;
            let predecessor = history::predecessor(&session.home, old.node_id(), [])?;
            let outdated = outdated(session, old.node_id()).await?;
            if !args.force {
                expect_none(&outdated)?;
            }

            match &backup {
                Some(backup) => back_up(session, args, backup, &old)?,
                None => words::back_up(&root)?,
            }

            // Typing takes minutes, and only the root that was backed up may be replaced.
            if super::load(&path)?.signing_key() != root.public() {
                return Err(ApiError::new(
                    Code::AlreadyExists,
                    "the key file has changed meanwhile",
                )
                .hint("run the command again"));
            }
            let key = history::issue(&session.home, &root, predecessor)?;
            files::replace_key(&path, &key)?;
            (key, outdated)
        }
        None => {
            // The root has already left the key file, so only its backup is tested.
            match &backup {
                Some(backup) => expect_earlier(args, backup, &old)?,
                None => words::test(old.node_id())?,
            }
            (old.clone(), Vec::new())
        }
    };

    let changed = old.certificate().is_none();
    let done = Protection {
        key: KeyFacts::of(&key, &path, Some(changed)),
        backup: backup.map(|backup| backup.display().to_string()),
        outdated,
        restart_needed: super::needs_restart(session, &key, &path).await,
    };
    session.finish(&done, || vec![key.node_id().to_string()], || text(session, &done, changed))
}

fn text(session: &Session, done: &Protection, changed: bool) -> String {
    let place = done.backup.as_deref().unwrap_or("your 24 words");
    format!(
        "{} the root is in {place}, and this agent has a working key\n{}\
         Every earlier copy of the key file is still the root. Delete those in images, volumes and backups.\n{}",
        session.out.mark(changed),
        done.key.text(),
        super::restart_line(done.restart_needed)
    )
}

/// Fails for a key file that is not Homing's to replace.
fn expect_replaceable(path: &Path) -> Result<(), ApiError> {
    let real = path.canonicalize().map_err(|error| files::unwritable(path, &error))?;
    let refuse = |code, why: String| {
        let from = shell_path(path);
        ApiError::new(code, format!("cannot replace {}", real.display())).why(why).hint(format!(
            "protect a copy, and use it in place of this file: {HOMING} key import {from} \
             --identity copy.json, then: {HOMING} key protect root.age --identity copy.json"
        ))
    };
    if !root::text_of(&root::read_secret(&real)?)
        .is_ok_and(|text| identity::from_json(&text).is_ok())
    {
        return Err(refuse(
            Code::Usage,
            "it is an OpenSSH or PKCS#8 key or a backup, which may be needed as it is".into(),
        ));
    }
    if homing_os::disk::Disk::of(&real).is_some_and(|disk| disk.read_only) {
        return Err(refuse(Code::PermissionDenied, "it is mounted read-only".into()));
    }
    files::draft(&real, &[]).map_err(|error| refuse(Code::PermissionDenied, error.to_string()))?;
    if real.metadata().is_ok_and(|file| file.nlink() > 1) {
        output::inform("warning: the key file has another hard link, which keeps the root");
    }
    Ok(())
}

/// Asks the daemon, if it runs, who cannot follow.
async fn outdated(session: &Session, id: NodeId) -> Result<Vec<OutdatedNode>, ApiError> {
    match super::daemon_of(session, id).await {
        Some(client) => Ok(client.key_support().await?.nodes),
        None => Ok(Vec::new()),
    }
}

fn expect_none(outdated: &[OutdatedNode]) -> Result<(), ApiError> {
    if outdated.is_empty() {
        return Ok(());
    }
    let nodes: Vec<_> = outdated.iter().map(|it| format!("{} {}", it.role, it.label)).collect();
    Err(ApiError::new(Code::VersionIncompatible, "some nodes would not learn of the working key")
        .why(format!("they run an older version of Homing: {}", nodes.join(", ")))
        .hint("upgrade them first, or add --force"))
}

/// Succeeds only once `backup` is durable and has been seen to hold the root.
fn back_up(
    session: &Session,
    args: &ProtectArgs,
    backup: &Path,
    root: &IdentityKey,
) -> Result<(), ApiError> {
    files::expect_outside(session, backup)?;
    if files::is_stream(backup) || (backup.exists() && !backup.is_file()) {
        return Err(ApiError::new(Code::Usage, "the backup must be a regular file")
            .why("it is read back before the root is removed"));
    }
    let (unlock, is_new) = (args.unlock.read()?, !backup.exists());
    if is_new {
        let plain = Zeroizing::new(identity::to_json(root));
        files::create(backup, &unlock.encrypt(&args.recipient, plain.as_bytes())?)?;
    } else {
        session.out.advise(&format!("note: {} exists, so it is only read back", backup.display()));
        files::sync(backup).map_err(|error| files::unwritable(backup, &error))?;
    }
    read_back(&unlock, backup, root).inspect_err(|_| {
        // Its passphrase may have a typo, so it would block the next attempt.
        if is_new {
            let _ = std::fs::remove_file(backup);
        }
    })
}

fn read_back(unlock: &Unlock, backup: &Path, key: &IdentityKey) -> Result<(), ApiError> {
    let bytes = root::read_secret(backup)?;
    if encryption::is_encrypted(&bytes)
        && root::from_key_file(backup, &unlock.decrypt(&bytes)?)
            .is_ok_and(|root| root.public() == key.public())
    {
        return Ok(());
    }
    Err(ApiError::new(
        Code::AlreadyExists,
        format!("{} is not an encrypted backup of this root", backup.display()),
    )
    .hint("it is never overwritten; choose another file"))
}

/// Checks the backup of an agent that is protected already.
fn expect_earlier(args: &ProtectArgs, backup: &Path, key: &IdentityKey) -> Result<(), ApiError> {
    if !backup.exists() {
        return Err(ApiError::new(Code::AlreadyExists, "this agent is already protected")
            .why("the root is no longer here, so no backup was written")
            .hint("copy the earlier backup instead"));
    }
    read_back(&args.unlock.read()?, backup, key)
}
