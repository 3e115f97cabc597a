//! Real daemons on small file systems that fill up, and with files that they may not write.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use homing_testing::namespace::in_namespace;
use homing_testing::until;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::support::{Home, converse_with, establish_trust, finished, listening};

const CAN_MOUNT: &[&str] = &["--map-root-user", "--mount"];
const UNPRIVILEGED: &[&str] = &["--map-user=1000", "--map-group=1000"];
const SEED: u64 = 2026;

fn home_on_small_disk() -> Home {
    let home = Home::new();
    let options = ["-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs"];
    assert!(Command::new("mount").args(options).arg(home.dir()).status().unwrap().success());
    home
}

/// Fills the home's disk except for `pages` pages of 4 KiB.
fn fill(home: &Home, pages: u64) {
    let mut file = std::fs::File::create(home.path("filler")).unwrap();
    file.write_all(&vec![0; 8 << 20]).unwrap_err();
    file.set_len(file.metadata().unwrap().len() - pages * 4_096).unwrap();
}

fn free(home: &Home) {
    std::fs::remove_file(home.path("filler")).unwrap();
}

/// Releases the spare room in the write-ahead log, so that the next write needs disk space.
fn truncate_wal(home: &Home) {
    let database = rusqlite::Connection::open(home.path("homing.db")).unwrap();
    database.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(())).unwrap();
}

pub(crate) fn start(home: &mut Home, name: &str, more: &[&str]) {
    home.start(&[&["--hostname", name, "--listen", "127.0.0.1:0"], more].concat());
}

/// Starts `b`, and returns an agent `a` that it trusts. There is no relay.
pub(crate) fn peer_of(b: &mut Home) -> Home {
    let mut a = Home::new();
    start(&mut a, "a", &[]);
    start(b, "b", &["--peer", a.run(&["info", "--ticket"]).stdout.trim()]);
    establish_trust(b, &a, "a");
    a
}

fn condition(home: &Home, code: &str) -> Option<String> {
    let status = home.json(&["status"]);
    let item = status["health"].as_array().unwrap().iter().find(|item| item["code"] == code)?;
    Some(item["text"].as_str().unwrap().to_owned())
}

fn inbox(home: &Home) -> Vec<String> {
    let text =
        |line| serde_json::from_str::<Value>(line).unwrap()["text"].as_str().map(String::from);
    let listed = home.run(&["recv", "--peek", "--json"]).stdout;
    listed.lines().filter_map(text).collect()
}

/// Seeded random operations, and a record of those that were acknowledged.
#[derive(Default)]
struct Workload {
    draws: u64,
    to_a: Vec<String>,
    to_b: Vec<String>,
    published: Vec<String>,
    /// The extra service in each new grant; later names sort higher.
    granted: Vec<String>,
    failed_commands: BTreeSet<String>,
}

impl Workload {
    fn random(&mut self, below: u64) -> u64 {
        self.draws += 1;
        u64::from(Sha256::digest(format!("{SEED} {}", self.draws))[0]) % below
    }

    fn step(&mut self, a: &Home, b: &Home) {
        let kind = self.random(4);
        let value = format!("{}{:05}", if kind == 3 { "s" } else { "/" }, self.draws);
        let (home, args, acknowledged): (_, &[&str], _) = match kind {
            0 => (a, &["send", "b"], &mut self.to_b),
            1 => (b, &["send", "a"], &mut self.to_a),
            2 => (b, &["publish", "model"], &mut self.published),
            _ => (
                b,
                &["approve", "a", "--allow", "message", "--allow", "ping", "--allow"],
                &mut self.granted,
            ),
        };
        let done = home.run(&[args, &[&value, "--json"]].concat());
        if done.code == 0 {
            acknowledged.push(value);
        } else {
            assert_eq!(done.error()["code"], "disk_full", "{done:?}");
            self.failed_commands.insert(args[0].to_owned());
        }
    }
}

#[test]
fn a_disk_that_fills_at_20_random_moments_loses_nothing_that_was_acknowledged() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let mut b = home_on_small_disk();
    let a = peer_of(&mut b);
    let mut work = Workload::default();
    // After 20 outages that the daemon survives, 5 more end in `kill -9` with writes pending.
    for round in 0..25 {
        (0..work.random(3)).for_each(|_| work.step(&a, &b));
        truncate_wal(&b);
        fill(&b, work.random(10));
        until("the full disk is reported", || {
            work.step(&a, &b);
            condition(&b, "store_failed").is_some_and(|text| text.contains("the disk is full"))
        });
        work.step(&a, &b);
        a.until_ok(&["ping", "b", "-c", "1"]);
        if round >= 20 {
            b.kill();
        }
        free(&b);
        if round >= 20 {
            start(&mut b, "b", &[]);
        }
        until("the store works again", || condition(&b, "store_failed").is_none());
        let trust = b.json(&["trust", "show", "a"]);
        let allowed = trust["trust"]["allowed"].as_array().into_iter().flatten();
        let latest = allowed.filter_map(Value::as_str).max();
        assert!(latest >= work.granted.last().map(String::as_str), "{trust}");
        if round == 19 {
            assert_eq!(work.failed_commands.len(), 3, "{:?}", work.failed_commands);
        }
    }
    for home in [&a, &b] {
        until("the outbox is empty", || home.run(&["outbox", "-o", "name"]).stdout.is_empty());
    }
    assert_eq!((inbox(&a), inbox(&b)), (work.to_a, work.to_b));
    let history = b.run(&["ref", "history", "model", "-o", "name"]).stdout;
    assert!(!work.published.is_empty() && !work.granted.is_empty());
    assert!(work.published.iter().all(|v| history.lines().any(|line| line == v)), "{history}");
    b.json(&["audit", "verify"]);
}

#[test]
fn on_a_full_disk_new_links_and_streams_work_and_a_revocation_takes_effect() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let mut b = home_on_small_disk();
    let mut a = peer_of(&mut b);
    let _echo = listening(&b, &["echo", "--exec", "cat"]);
    a.until_ok(&["ping", "b", "-c", "1"]);
    truncate_wal(&b);
    fill(&b, 0);
    assert_eq!(b.failure(&["send", "a", "never sent"])["code"], "disk_full");
    a.kill();
    start(&mut a, "a", &[]);
    a.until_ok(&["ping", "b", "-c", "1"]);
    let mut child = converse_with(&mut a.command(&["connect", "b", "echo", "--timeout", "30s"]));
    child.stdin.take().unwrap().write_all(b"hello").unwrap();
    assert_eq!(finished(child.wait_with_output().unwrap()).stdout, "hello");

    let unsaved = b.failure(&["trust", "revoke", "a", "--yes"]);
    assert!(unsaved["message"].as_str().unwrap().contains("not saved yet"), "{unsaved}");
    assert_ne!(a.run(&["ping", "b", "-c", "1"]).code, 0);
    free(&b);
    until("the store works again", || condition(&b, "store_failed").is_none());
    b.kill();
    start(&mut b, "b", &[]);
    assert_eq!(b.json(&["trust", "show", "a"])["trust"]["state"], "revoked_by_us");
    assert!(inbox(&a).is_empty());
}

#[test]
fn a_crash_before_a_revocation_is_saved_leaves_the_other_peers_trusted() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let mut b = home_on_small_disk();
    let mut a = peer_of(&mut b);
    let mut c = Home::new();
    start(&mut c, "c", &["--peer", b.run(&["info", "--ticket"]).stdout.trim()]);
    establish_trust(&c, &b, "b");
    a.until_ok(&["ping", "b", "-c", "1"]);
    truncate_wal(&b);
    fill(&b, 0);
    assert_eq!(b.failure(&["trust", "revoke", "c", "--yes"])["code"], "disk_full");
    // The answer follows whatever was sent for the revocation, also on a new link.
    a.until_ok(&["ping", "b", "-c", "1"]);
    a.kill();
    start(&mut a, "a", &[]);
    a.until_ok(&["ping", "b", "-c", "1"]);
    b.kill();
    free(&b);
    start(&mut b, "b", &[]);
    a.until_ok(&["ping", "b", "-c", "1"]);
    assert_eq!(b.json(&["trust", "show", "a"])["trust"]["state"], "mutual");
}

#[test]
fn transfers_up_and_doctor_report_missing_space() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let mut b = home_on_small_disk();
    let a = peer_of(&mut b);
    let file = a.path("model.bin").display().to_string();
    std::fs::write(&file, vec![7; 1_500_000]).unwrap();
    let cid = a.json(&["content", "add", &file])["cid"].as_str().unwrap().to_owned();
    fill(&b, 512);
    let refused = b.failure(&["fetch", &cid]);
    assert!(refused["why"].as_str().unwrap().contains("838.9 kB must stay free"), "{refused}");

    let sending = converse_with(&mut a.command(&["send", "b", "--file", &file, "--wait"]));
    until("the sender learns why", || a.run(&["outbox"]).stdout.contains("disk_full"));
    until("the waiting file is reported", || {
        condition(&b, "file_waiting").is_some_and(|text| text.contains("reserve"))
    });
    let pid = nix::unistd::Pid::from_raw(sending.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGINT).unwrap();
    let interrupted = finished(sending.wait_with_output().unwrap());
    assert!(interrupted.code == 130 && interrupted.stderr.contains("continues"), "{interrupted:?}");
    free(&b);
    until("the file arrives", || {
        b.path("inbox/model.bin").exists() && condition(&b, "file_waiting").is_none()
    });

    b.json(&["down"]);
    fill(&b, 0);
    assert_eq!(b.failure(&["up", "--listen", "127.0.0.1:0"])["code"], "disk_full");
    let doctor = b.run(&["doctor"]);
    assert!(doctor.code == 1 && doctor.stdout.contains("the disk is full"), "{doctor:?}");
}

#[test]
fn a_read_only_database_is_named_and_its_sidecar_files_are_repaired() {
    if !in_namespace(UNPRIVILEGED) {
        return;
    }
    let mut home = Home::new();
    start(&mut home, "a", &[]);
    home.kill();
    let chmod =
        |file, mode| std::fs::set_permissions(home.path(file), PermissionsExt::from_mode(mode));
    for file in ["homing.db", "homing.db-shm", "homing.db-wal"] {
        chmod(file, 0o400).unwrap();
    }
    let refused = home.failure(&["up", "--listen", "127.0.0.1:0"]);
    assert!(refused["hint"].as_str().unwrap().ends_with("/homing.db"), "{refused}");
    chmod("homing.db", 0o600).unwrap();
    start(&mut home, "a", &[]);
    home.json(&["publish", "model", "/saved"]);
}

#[test]
fn an_expired_message_is_reported_as_failed() {
    let mut b = Home::new();
    let a = peer_of(&mut b);
    b.kill();
    assert_eq!(a.run(&["send", "b", "late", "--expires", "200ms", "--wait"]).code, 6);
    let outbox = a.run(&["outbox"]).stdout;
    assert!(outbox.contains("failed") && outbox.contains("expired"), "{outbox}");
}
