//! `homing doctor`: checks for common problems, with or without a running daemon.

use std::path::Path;
use std::time::Duration;

use homing_api::Code;
use homing_api::network::{Check, Doctor, Outcome as Verdict};
use homing_api::{ApiError, HOMING, Schema};
use homing_home::config::outbound;
use homing_home::home::Home;
use homing_home::store::{self, Store};
use homing_home::{health, identity_file};
use homing_os::clock;
use homing_os::disk::Disk;
use homing_types::Now;
use tokio::time::timeout;

use super::{OK, Outcome, config, info};
use crate::render::{Table, words};
use crate::session::{Session, api_error};

const RESTORE: &str = "restore it from a backup; peers can restore trust, but not messages";

pub(crate) async fn run(session: &Session) -> Outcome {
    let doctor = report(session, Duration::MAX).await;
    let worst = doctor.checks.iter().map(|c| c.outcome).max().unwrap_or(Verdict::Ok);
    let names = || {
        let bad = doctor.checks.iter().filter(|c| c.outcome != Verdict::Ok);
        bad.map(|c| c.name.clone()).collect()
    };
    session.out.result(&doctor, names, || text(&doctor));
    Ok(if worst == Verdict::Fail { Code::Internal.exit() } else { OK })
}

/// Runs every check, and waits up to `patience` for each answer of the daemon.
pub(super) async fn report(session: &Session, patience: Duration) -> Doctor {
    let key_file = timeout(patience, session.identity_file()).await.ok().and_then(Result::ok);
    let key_file = key_file.unwrap_or_else(|| session.home.identity());
    let home = &session.home;
    let mut checks = vec![
        identity(home, &key_file),
        configuration(session),
        socket(session),
        disk(home),
        database(home, &key_file),
    ];
    checks.extend(registry_database(home));
    let can_start = checks.iter().all(|check| check.outcome != Verdict::Fail);
    let silent = |_| vec![Check::new("daemon", Verdict::Fail, "it does not answer")];
    checks.extend(timeout(patience, daemon(session, can_start)).await.unwrap_or_else(silent));
    Doctor { schema: Schema::new(), checks }
}

fn text(doctor: &Doctor) -> String {
    let inactive = |check: &Check| {
        check.outcome == Verdict::Ok && health::ITEMS.iter().any(|item| item.code == check.name)
    };
    Table::of(doctor.checks.iter().filter(|check| !inactive(check)))
        .column("CHECK", |check| &check.name)
        .column("RESULT", |check| match check.outcome {
            Verdict::Ok => "ok",
            Verdict::Warn => "warn",
            Verdict::Fail => "FAIL",
        })
        .column("DETAILS", |check| &check.detail)
        .notes(|check| {
            let hint = check.hint.as_ref().filter(|h| !check.detail.contains(*h));
            hint.map(|hint| format!("try: {hint}"))
        })
        .render()
}

/// Converts an error to a failed check.
fn failed(name: &str, error: &ApiError) -> Check {
    let why = error.why.as_ref().map_or_default(|w| format!(" ({w})"));
    let check = Check::new(name, Verdict::Fail, format!("{}{why} [{}]", error.message, error.code));
    match &error.hint {
        Some(hint) => check.hint(hint),
        None => check,
    }
}

fn identity(home: &Home, path: &Path) -> Check {
    let shown = info::tilde(&path.display().to_string());
    match identity_file::load(path).map_err(api_error) {
        Ok(key) => {
            if let Err(error) = super::key::expect_current(home, &key) {
                return failed("identity", &error);
            }
            let id = key.node_id().fmt_short();
            let kind = key.certificate().map_or("", |_| ", a working key");
            Check::new("identity", Verdict::Ok, format!("{shown} is valid ({id}{kind})"))
        }

        // A home that has been used needs its old key, so it must not be told to create one.
        Err(error) if error.code == Code::NotFound && was_used(home) => {
            let owner = Store::owner(&home.database()).ok().flatten();
            let owner =
                owner.map_or("an existing agent".to_owned(), |id| id.fmt_short().to_string());
            let detail = format!("the key {shown} is missing, but this home belongs to {owner}");
            Check::new("identity", Verdict::Fail, detail).hint(format!(
                "restore it from your backup, or pass its location with --identity; if it was \
                     protected: {HOMING} key issue --root FILE"
            ))
        }
        Err(error) if error.code == Code::NotFound => {
            Check::new("identity", Verdict::Warn, format!("no key yet at {shown}")).hint(format!(
                "create one: {HOMING} up; to move an agent here, copy its identity.json first"
            ))
        }
        Err(error) => failed("identity", &error),
    }
}

fn configuration(session: &Session) -> Check {
    let check = || {
        config::resolved(session, &Vec::new())?;
        outbound::saved(&session.home).map_err(api_error)
    };
    match check() {
        Ok(_) => Check::new("config", Verdict::Ok, "file and environment are valid"),
        Err(error) => failed("config", &error),
    }
}

/// Finds what the other checks have not: whatever else would make `homing up` fail.
async fn stopped_daemon(session: &Session) -> Check {
    match config::check_start(session).await {
        Ok(_) => Check::new("daemon", Verdict::Warn, "not running").hint(format!("{HOMING} up")),
        Err(error) => failed("daemon", &error),
    }
}

fn socket(session: &Session) -> Check {
    match session.home.socket().map_err(api_error) {
        Ok(path) => Check::new("socket", Verdict::Ok, info::tilde(&path.display().to_string())),
        Err(error) => failed("socket", &error),
    }
}

/// Returns whether an agent has run in this home before.
fn was_used(home: &Home) -> bool {
    home.database().exists() || home.audit().exists()
}

fn disk(home: &Home) -> Check {
    let Some(disk) = Disk::of(home.dir()) else {
        return Check::new("disk", Verdict::Warn, "cannot determine the free space");
    };
    let (free, reserve) = (words::bytes(disk.free_bytes), words::bytes(disk.reserve_bytes));
    let fail = |detail: String| Check::new("disk", Verdict::Fail, detail);
    if disk.read_only {
        fail("the file system is read-only".into()).hint("remount it read-write")
    } else if disk.is_full() {
        fail(format!("the disk is full ({free} free)")).hint("free some disk space")
    } else if disk.free_bytes < disk.reserve_bytes {
        fail(format!("the disk is almost full ({free} free)"))
            .hint(format!("free some space: storing files requires {reserve} to remain free"))
    } else {
        Check::new("disk", Verdict::Ok, format!("{free} free"))
    }
}

fn database(home: &Home, key_file: &Path) -> Check {
    let path = home.database();
    if !path.metadata().is_ok_and(|file| file.len() > 0) {
        return match home.audit().exists() {
            true => {
                Check::new("database", Verdict::Warn, "homing.db is missing, or damaged and empty")
                    .hint(RESTORE)
            }
            false => Check::new("database", Verdict::Ok, "not created yet"),
        };
    }
    let identity = identity_file::load(key_file).ok().map(|key| key.node_id());
    match store::verify(&path, identity, Now { mono: clock::since_boot(), wall: clock::wall() }) {
        Ok(0) => intact("database", home, &path),
        Ok(rows) => Check::new("database", Verdict::Warn, format!("damaged rows: {rows}"))
            .hint("the daemon skips them; restore homing.db from a backup to recover them"),
        Err(error) => failed("database", &api_error(error)),
    }
}

fn registry_database(home: &Home) -> Option<Check> {
    let path = Some(home.registry()).filter(|path| path.exists())?;
    Some(match store::verify_registry(&path).and_then(|_| store::verify_pages(&path)) {
        Ok(()) => intact("registry", home, &path),
        Err(error) => failed("registry", &api_error(error)),
    })
}

/// Reports a database whose contents are valid, though they may be incomplete.
fn intact(name: &str, home: &Home, path: &Path) -> Check {
    // A running daemon is changing the files, and reports its own losses.
    match home.holder().is_none().then(|| store::losses(path, home.audit().exists())).flatten() {
        Some(loss) => Check::new(name, Verdict::Warn, loss).hint(RESTORE),
        None => {
            let file = path.file_name().unwrap_or_default().display();
            Check::new(name, Verdict::Ok, format!("{file} is intact"))
        }
    }
}

async fn daemon(session: &Session, can_start: bool) -> Vec<Check> {
    let Ok(client) = session.client() else { return Vec::new() };
    let info = match client.info().await {
        Ok(info) => info,
        Err(error) if error.code == Code::DaemonNotRunning => {
            if can_start && session.home.holder().is_none() {
                return vec![stopped_daemon(session).await];
            }
            let hint = if can_start {
                format!("{HOMING} wait online")
            } else {
                "fix the failed checks first".into()
            };
            return vec![Check::new("daemon", Verdict::Warn, "not running").hint(hint)];
        }
        Err(error) => return vec![failed("daemon", &error)],
    };
    let running = format!("running (pid {}, version {})", info.pid, info.version);
    let mut checks = vec![Check::new("daemon", Verdict::Ok, running)];
    match client.doctor().await {
        Ok(inside) => checks.extend(inside.checks),
        Err(error) => checks.push(failed("inside", &error)),
    }
    checks
}
