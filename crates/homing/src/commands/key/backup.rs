//! `homing key backup`: copies every key of this machine into one file.
//!
//! ```text
//! write a draft ──► read it back ──► rename it ──► note which keys it covers
//! ```
//! An earlier backup of this machine is brought up to date, and keeps the keys that only it has.
//! No other file is replaced.

use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code};
use homing_home::backup::{AGENT, Backup};
use homing_home::reminder;
use serde::Serialize;
use zeroize::Zeroizing;

use super::elsewhere::Elsewhere;
use super::encryption::{self, Unlock, UnlockArgs};
use super::machine::{self, Place};
use super::merge::{self, Action};
use super::{KeyFacts, files, root};
use crate::commands::Outcome;
use crate::output;
use crate::session::{Session, api_error};

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The file or directory for the copy, ideally on another disk
    #[arg(required_unless_present = "done")]
    file: Option<PathBuf>,
    /// Only stop the reminder, because you have a copy or need none
    #[arg(long, conflicts_with_all = ["file", "encrypt", "passphrase_file", "age_identity", "recipient"])]
    done: bool,
    /// Encrypt the copy with age; the options below imply this
    #[arg(long)]
    encrypt: bool,
    /// Encrypt to this public age key; may be repeated [default: that of --age-identity]
    #[arg(long, value_name = "KEY", conflicts_with = "passphrase_file")]
    recipient: Vec<String>,
    /// Also copy the fleet keys in this directory, from now on; may be repeated
    #[arg(long, value_name = "DIR", conflicts_with = "done")]
    keys: Vec<PathBuf>,
    #[command(flatten)]
    unlock: UnlockArgs,
}

/// The `homing.key/v1` result, which has no identity on a machine with only other keys.
#[derive(Serialize)]
#[serde(untagged)]
enum Subject {
    Identity(Box<KeyFacts>),
    None { schema: &'static str, file: String, changed: bool },
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    subject: Subject,
    keys: Vec<Covered>,
    encrypted: bool,
}

#[derive(Serialize)]
struct Covered {
    role: String,
    path: String,
    description: String,
}

impl Report {
    fn of(backup: &Backup, path: &Path, changed: bool, encrypted: bool) -> Self {
        let file = path.display().to_string();
        let subject = match backup.main_identity() {
            Some(key) => Subject::Identity(Box::new(KeyFacts::of(&key, path, Some(changed)))),
            None => Subject::None { schema: "homing.key_backup/v1", file, changed },
        };
        let mut keys = Vec::new();
        for (role, files) in &backup.homes {
            keys.extend(files.keys().filter_map(|path| {
                let description = reminder::label(role, path)?;
                Some(Covered { role: role.clone(), path: path.clone(), description })
            }));
        }
        keys.sort_by_key(|key| (key.role.clone(), key.path.contains('/')));
        Self { subject, keys, encrypted }
    }

    fn names(&self) -> Vec<String> {
        match &self.subject {
            Subject::Identity(facts) => vec![facts.node_id.to_string()],
            Subject::None { file, .. } => vec![file.clone()],
        }
    }

    fn text(&self, mark: &str) -> String {
        let (facts, is_working) = match &self.subject {
            Subject::Identity(facts) => (facts.text(), facts.certificate.is_some()),
            Subject::None { file, .. } => (super::fields(&[("file", file.clone())]), false),
        };
        let care = if self.encrypted { "the copy is encrypted" } else { "keep the copy secret" };
        let working = "the working key is copied, but only the root's backup can replace it";
        match (&self.subject, self.keys.len()) {
            (_, 1) if is_working => format!("{mark} {working}\n{facts}"),
            (Subject::Identity(_), 1) => format!("{mark} the key is backed up; {care}\n{facts}"),
            _ => {
                let list: Vec<_> = self.keys.iter().map(|key| key.description.as_str()).collect();
                let note = if is_working { format!("note: {working}\n") } else { String::new() };
                format!("{mark} backed up {}; {care}\n{facts}{note}", list.join(", "))
            }
        }
    }
}

pub(super) async fn run(session: &Session, args: &BackupArgs) -> Outcome {
    for dir in &args.keys {
        if Elsewhere::remember(&session.home, dir)? == 0 {
            return Err(ApiError::new(
                Code::NotFound,
                format!("{} has no fleet key", dir.display()),
            )
            .hint("name the directory that has NAME/key.json"));
        }
    }

    let (places, here) = machine::read(session).await?;
    let Some(target) = &args.file else { return dismiss_reminder(session, &places, &here) };
    if files::is_stream(target) {
        return Err(ApiError::new(Code::Usage, "a backup cannot go to standard output")
            .why("it is read back before it counts")
            .hint("name a file instead of -, such as keys.json"));
    }

    let is_encrypted = args.encrypt || args.unlock.is_given() || !args.recipient.is_empty();
    let name = match here.main_identity() {
        _ if is_encrypted => "keys.age",
        Some(_) => "identity.json",
        None => "keys.json",
    };
    let path = if target.is_dir() { target.join(name) } else { target.clone() };
    files::expect_outside(session, &path)?;
    for place in &places {
        files::expect_outside(&session.with_home(place.home.clone()), &path)?;
    }

    let unlock = is_encrypted.then(|| args.unlock.read()).transpose()?;
    let writer = Writer { path: &path, unlock: unlock.as_ref(), recipients: &args.recipient };
    let (saved, changed) = if path.symlink_metadata().is_ok() {
        writer.update(&places, &here)?
    } else {
        writer.write(&here, false)?;
        (here.clone(), true)
    };

    // Without a directory there is no daemon, and so no reminder.
    for place in places.iter().filter(|place| place.home.dir().is_dir()) {
        if let Err(error) = reminder::record(&place.home, &here.homes[&place.role]) {
            let mark = place.home.backup_mark();
            let mark = mark.display();
            output::inform(&format!("warning: the reminder stays; cannot write {mark}: {error}"));
        }
    }

    // This check comes after the write, so that a missing key does not keep the others from being
    // saved.
    for place in &places {
        Elsewhere::read(&place.home)?.expect_covered(&saved, &path)?;
    }

    let report = Report::of(&saved, &path, changed, is_encrypted);
    let text = || {
        format!(
            "{}Keep it on another disk. On a new machine: homing key restore {}\n",
            report.text(&session.out.mark(changed)),
            shell_path(&path)
        )
    };
    session.finish(&report, || report.names(), text)
}

/// Ends the reminder for keys that were copied in another way.
fn dismiss_reminder(session: &Session, places: &[Place], here: &Backup) -> Outcome {
    let mut changed = false;
    for place in places {
        place.home.ensure().map_err(api_error)?;
        Elsewhere::forget_absent(&place.home)?;
        changed |= reminder::record(&place.home, &here.homes[&place.role])
            .map_err(|error| files::unwritable(&place.home.backup_mark(), &error))?;
    }
    let file = places.first().map_or(session.home.dir(), |place| &place.identity);
    let report = Report::of(here, file, changed, false);
    let text = || format!("{} the reminder is dismissed\n", session.out.mark(changed));
    session.finish(&report, || report.names(), text)
}

/// Where a backup goes, and how it is encrypted.
struct Writer<'a> {
    path: &'a Path,
    unlock: Option<&'a Unlock>,
    recipients: &'a [String],
}

impl Writer<'_> {
    /// Returns whether it has only public keys, and so cannot open what it writes.
    fn is_blind(&self) -> bool {
        !self.recipients.is_empty() && !matches!(self.unlock, Some(Unlock::Identity(_)))
    }

    /// Updates an earlier backup, and returns its new contents and whether they were written.
    fn update(&self, places: &[Place], here: &Backup) -> Result<(Backup, bool), ApiError> {
        let refuse = |why: &str| {
            ApiError::new(Code::AlreadyExists, format!("{} already exists", self.path.display()))
                .why(why)
                .hint("choose another file")
        };
        let foreign = || refuse("it is not an earlier backup of this machine's keys");

        let bytes = self.path.is_file().then(|| root::read_backup(self.path).ok()).flatten();
        let mut bytes = bytes.ok_or_else(foreign)?;
        let was_encrypted = encryption::is_encrypted(&bytes);
        if was_encrypted && self.is_blind() {
            return Err(refuse("it is encrypted, and may hold a key that this machine lacks")
                .hint(
                    "choose another file, such as one with the date; or add --age-identity FILE",
                ));
        }
        if was_encrypted {
            let hint = "to update it, add --encrypt; or choose another file";
            let unlock = self.unlock.ok_or_else(|| refuse("it is encrypted").hint(hint))?;
            bytes = unlock.decrypt(&bytes)?;
        }

        let old = decode(&bytes).ok_or_else(foreign)?;
        let new = combine(here, &old).map_err(refuse)?;
        if new == old && was_encrypted == self.unlock.is_some() && self.recipients.is_empty() {
            return Ok((new, false));
        }

        // A file is replaced only if this command would have written exactly its bytes, so that
        // nothing else in it is lost.
        let real = self.path.canonicalize().ok();
        if places.iter().any(|place| place.identity.canonicalize().ok() == real) {
            return Err(refuse("it is the key file in use"));
        }
        if Self::text(&old, was_encrypted).as_bytes() != bytes.as_slice() {
            return Err(refuse("this command did not write it, or it has been edited"));
        }

        self.write(&new, true).map(|()| (new, true))
    }

    /// Encodes a backup. An encrypted one must differ from the root that `key protect` writes.
    fn text(backup: &Backup, is_encrypted: bool) -> Zeroizing<String> {
        if is_encrypted { backup.encode_in_full() } else { backup.encode() }
    }

    /// Succeeds only once the file is durable and has been seen to hold `backup`.
    fn write(&self, backup: &Backup, replaces: bool) -> Result<(), ApiError> {
        let failed = |error| files::unwritable(self.path, &error);
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.to_owned());
        let text = Self::text(backup, self.unlock.is_some());
        let sealed = self.unlock.map(|it| it.encrypt(self.recipients, text.as_bytes()));
        let sealed = sealed.transpose()?;
        let draft = files::draft(&path, sealed.as_deref().unwrap_or(text.as_bytes()));
        let draft = draft.map_err(failed)?;
        let bytes = root::read_backup(draft.path())?;
        let found = match self.unlock {
            Some(_) if self.is_blind() => {
                decode(text.as_bytes()).filter(|_| sealed.as_deref() == Some(bytes.as_slice()))
            }
            Some(unlock) => decode(&unlock.decrypt(&bytes)?),
            None => decode(&bytes),
        };
        if found.as_ref() != Some(backup) {
            return Err(ApiError::new(Code::IdentityInvalid, "the backup could not be read back")
                .why("it differs from what was written")
                .hint("choose another disk"));
        }
        files::publish(draft, &path, replaces).map_err(failed)
    }
}

fn decode(bytes: &[u8]) -> Option<Backup> {
    Backup::decode(bytes).map_or_else(|| merge::key_of(bytes).map(|it| Backup::of(&it)), Result::ok)
}

/// Adds what only the `old` backup has, or says why it must not be replaced.
fn combine(here: &Backup, old: &Backup) -> Result<Backup, &'static str> {
    let (mut new, mut is_related) = (here.clone(), false);
    for (role, saved) in &old.homes {
        // A plain key does not say whose it is.
        let is_plain = role == AGENT && old.homes.len() == 1 && saved.len() == 1;
        let only = here.homes.keys().next().filter(|_| is_plain && here.homes.len() == 1);
        let own = only.unwrap_or(role);
        let is_root = |backup: &Backup, role: &str| {
            backup.identity(role).map(|it| it.certificate().is_none())
        };
        let files = new.homes.entry(own.clone()).or_default();
        for step in merge::plan(files, saved) {
            match step.action {
                Action::Skipped => return Err("it holds a different key"),
                Action::Replaced => return Err("it holds a later key than this machine"),
                Action::Restored => {}
                _ => is_related = true,
            }
            files.extend(step.writes);
        }
        if is_root(old, role) != is_root(&new, own) && is_root(old, role).is_some() {
            return Err("a root and a working key never replace each other");
        }
    }
    is_related.then_some(new).ok_or("it holds the keys of another machine")
}
