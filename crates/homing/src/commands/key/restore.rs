//! `homing key restore`: puts the keys of a backup back.
//!
//! Everything is compared before anything is written. Each key, and each new fleet with all its
//! files, then appears in one step, so a second run finishes an interrupted one.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::hint::shell_quote;
use homing_api::{ApiError, Code, HOMING};
use homing_home::backup::{AGENT, Backup, CERTIFICATE, Files, IDENTITY};
use homing_home::reminder;
use homing_home::store::Store;
use homing_os::clock;
use homing_types::{Name, NodeId, RootKey};
use serde::Serialize;

use super::encryption::UnlockArgs;
use super::machine::Place;
use super::merge::{self, Action, Step};
use super::source::{self, Source};
use super::{files, issue};
use crate::commands::Outcome;
use crate::session::{Session, api_error};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup, a copy of a home or of a fleet's directory, or - for standard input
    file: PathBuf,
    /// Where a different key is here already, keep it, and restore the others
    #[arg(long)]
    skip_existing: bool,
    /// Restore a single key file as the key of this fleet
    #[arg(long, value_name = "NAME")]
    fleet: Option<Name>,
    #[command(flatten)]
    unlock: UnlockArgs,
}

/// The `homing.key_restore/v1` result.
#[derive(Serialize)]
struct Report {
    schema: &'static str,
    changed: bool,
    node_id: Option<NodeId>,
    keys: Vec<Entry>,
    next: Vec<String>,
}

#[derive(Serialize)]
struct Entry {
    role: String,
    description: String,
    file: String,
    action: Action,
}

impl Entry {
    fn of(place: &Place, step: &Step) -> Self {
        Self {
            role: place.role.clone(),
            description: reminder::label(&place.role, &step.path).unwrap_or_default(),
            file: path_of(place, &step.path).display().to_string(),
            action: step.action,
        }
    }

    fn text(&self, session: &Session) -> String {
        let (what, done) = (&self.description, session.out.mark(true));
        match self.action {
            Action::Restored => format!("{done} restored {what}\n"),
            Action::Replaced => format!("{done} replaced {what} with its successor\n"),
            Action::Completed => format!("{done} completed the files that go with {what}\n"),
            Action::Unchanged => format!("unchanged: {what} is here already\n"),
            Action::Kept => format!("unchanged: kept {what}, which supersedes the backup's\n"),
            Action::Skipped => format!("skipped: {what}, which does not fit what is here\n"),
        }
    }
}

pub(super) async fn run(session: &Session, args: &RestoreArgs) -> Outcome {
    let backup = match source::read(&args.file, args.fleet.as_ref(), &args.unlock, session)? {
        Source::Keys(backup) => backup,
        Source::Root(root) => return from_root(session, &root).await,
    };

    let mut places = Vec::new();
    for role in backup.homes.keys() {
        let is_own = role == AGENT || (session.names_home() && backup.homes.len() == 1);
        places.push(if is_own {
            Place::own(session, role).await?
        } else {
            Place::beside(session, role).await?
        });
    }

    // Every home stays locked from the comparison to the last write, so that its plan stays true.
    let (mut locks, mut plans, mut keys) = (Vec::new(), Vec::new(), Vec::new());
    for place in &places {
        locks.push(place.lock()?);
        let steps = plan(place, &backup)?;
        keys.extend(steps.iter().map(|step| Entry::of(place, step)));
        plans.push((place, steps));
    }
    if !args.skip_existing {
        expect_no_conflict(&keys)?;
    }

    let mut next = Vec::new();
    for (place, steps) in &plans {
        if steps.iter().all(|step| step.writes.is_empty()) {
            continue;
        }
        let saved = &backup.homes[&place.role];
        place.home.ensure().map_err(api_error)?;
        for step in steps {
            write(place, step)
                .map_err(|error| files::unwritable(&path_of(place, &step.path), &error))?;
        }
        if !place.home.backup_mark().exists() {
            // A failure only leaves a reminder.
            let _ = reminder::record(&place.home, saved);
        }
        next.extend(next_steps(session, place, steps, saved));
    }

    let changed = plans.iter().any(|(_, steps)| steps.iter().any(|step| !step.writes.is_empty()));
    let node_id = backup.main_identity().map(|key| key.node_id());
    let report = Report { schema: "homing.key_restore/v1", changed, node_id, keys, next };
    let text = || {
        let lines = report.keys.iter().map(|entry| entry.text(session));
        lines.chain(report.next.iter().map(|line| format!("{line}\n"))).collect()
    };
    session.finish(&report, || report.keys.iter().map(|it| it.file.clone()).collect(), text)
}

/// Issues a working key, because the root of a protected agent stays offline.
async fn from_root(session: &Session, root: &RootKey) -> Outcome {
    let path = session.identity_file().await?;
    let is_usable = |key: &_| super::expect_current(&session.home, key).is_ok();
    match super::load(&path).ok().filter(is_usable) {
        Some(key) if key.public() == root.public() => {
            let facts = super::KeyFacts::of(&key, &path, Some(false));
            let text = || format!("unchanged: this agent has a key of that root\n{}", facts.text());
            session.finish(&facts, || vec![facts.node_id.to_string()], text)
        }
        _ => issue::write(session, &issue::IssueArgs::default(), &path, root).await,
    }
}

/// Compares the backup with the home's files, and its identity with the home's database.
fn plan(place: &Place, backup: &Backup) -> Result<Vec<Step>, ApiError> {
    let mut steps = merge::plan(&place.read()?, &backup.homes[&place.role]);
    let written = steps.iter_mut().find(|step| step.writes.contains_key(IDENTITY));
    if let (Some(step), Some(key)) = (written, backup.identity(&place.role)) {
        homing_node::preflight::check_date(&key, None, clock::wall()).map_err(api_error)?;
        let owner = Store::owner(&place.home.database()).ok().flatten();
        // The daemon would refuse to start with this key.
        if owner.is_some_and(|owner| owner != key.node_id())
            || super::expect_current(&place.home, &key).is_err()
        {
            step.action = Action::Skipped;
            step.writes.clear();
        }
    }
    Ok(steps)
}

fn expect_no_conflict(keys: &[Entry]) -> Result<(), ApiError> {
    let line =
        |it: &Entry| format!("{}: another or a later one belongs in {}", it.description, it.file);
    let lines: Vec<_> = keys.iter().filter(|it| it.action == Action::Skipped).map(line).collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(ApiError::new(Code::AlreadyExists, "different keys are here, so nothing was restored")
        .why(lines.join("\n"))
        .hint(
            "to keep them and restore the others, add --skip-existing; to use the backup's, stop \
             the daemon and move that directory away, or choose a new one with --home DIR",
        ))
}

fn path_of(place: &Place, path: &str) -> PathBuf {
    if path == IDENTITY { place.identity.clone() } else { place.home.dir().join(path) }
}

fn write(place: &Place, step: &Step) -> io::Result<()> {
    let key = path_of(place, &step.path);
    let is_fleet = step.path.contains('/');
    if let Some(dir) = key.parent().filter(|dir| is_fleet && !dir.exists()) {
        return write_fleet(&place.home.dir().join("fleets"), dir, &step.writes);
    }
    // The key comes last, so it never signs with an older ledger than its own.
    let (last, others): (Vec<_>, Vec<_>) = step.writes.iter().partition(|it| *it.0 == step.path);
    for (name, bytes) in others.into_iter().chain(last) {
        let replaces = *name != step.path || step.action == Action::Replaced;
        write_file(&path_of(place, name), bytes, replaces)?;
    }
    Ok(())
}

fn write_fleet(fleets: &Path, dir: &Path, writes: &Files) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(fleets)?;
    let draft = tempfile::tempdir_in(fleets)?;
    fs::set_permissions(draft.path(), Permissions::from_mode(0o700))?;
    for (path, bytes) in writes {
        let name: PathBuf = Path::new(path).components().skip(2).collect();
        write_file(&draft.path().join(name), bytes, false)?;
    }
    fs::rename(draft.path(), dir)?;
    files::sync(dir)?;
    files::sync(fleets)
}

fn write_file(path: &Path, bytes: &[u8], replaces: bool) -> io::Result<()> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(&path))?;
    files::publish(files::draft(&path, bytes)?, &path, replaces)
}

/// Says how to put the restored keys of one home to use.
fn next_steps(session: &Session, place: &Place, steps: &[Step], saved: &Files) -> Vec<String> {
    let is_written = |path| steps.iter().any(|step| step.writes.contains_key(path));
    let is_own = place.home.dir() == session.home.dir();
    let homing = if is_own && place.role == AGENT {
        HOMING.to_string()
    } else if session.names_home() || place.home.holder().is_some() {
        format!("homing --home {}", shell_quote(&place.home.dir().to_string_lossy()))
    } else {
        "homing".to_owned()
    };

    let fleets = merge::fleets(saved);
    let ledger = |name: &&str| merge::ledger_of(saved.get(&format!("fleets/{name}/ledger"))?);
    let relay = fleets.iter().filter_map(ledger).flat_map(|ledger| ledger.relays()).next();
    let mut lines = Vec::new();
    if place.home.holder().is_some() {
        lines.push(format!("Restart the daemon, so that it uses them: {homing} restart"));
    } else if place.role != AGENT || is_written(CERTIFICATE) {
        let role = if place.role == AGENT { "relay" } else { &place.role };
        lines.push(format!(
            "Start the {role} with its old host name, port and flags: {homing} {role} serve"
        ));
    } else {
        let relay = relay.map(|it| format!(" --relay {}", shell_quote(&it.to_string())));
        let relay = relay.unwrap_or_default();
        // A backup has no name, and a pasted placeholder would become one.
        lines.push(format!("Start the agent, adding its old name and flags: {homing} up{relay}"));
    }

    for name in fleets.iter().filter(|_| place.role == AGENT) {
        let has_ledger = place.home.dir().join(format!("fleets/{name}/ledger")).exists();
        lines.push(if has_ledger {
            format!("Before you sign anything, check the members: {homing} fleet members {name}")
        } else {
            format!(
                "The key works once this agent is a member of {name}. Otherwise, on any member: \
                 homing fleet export {name} > {name}.ledger, and here: \
                 {homing} key restore {name}.ledger --fleet {name}"
            )
        });
    }
    lines
}
