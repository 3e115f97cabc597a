//! Folders among mounts, and on disks that change bytes without a word.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use homing_testing::namespace::in_namespace;
use homing_testing::until;
use serde_json::json;

use super::disks::{peer_of, start};
use crate::support::{Home, establish_trust};

const CAN_MOUNT: &[&str] = &["--map-root-user", "--mount"];

/// Runs a script in a directory.
#[track_caller]
pub(super) fn sh(dir: &Path, script: &str) {
    let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(done.status.success(), "{script}: {done:?}");
}

pub(super) fn at(dir: &Path, name: &str) -> String {
    dir.join(name).display().to_string()
}

fn checkpoint() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    sh(dir.path(), "mkdir -p state/sub; echo 1 > state/sub/step; echo 1 > state/config");
    sh(dir.path(), "head -c 2000000 /dev/urandom > state/weights");
    dir
}

fn stored_weights(home: &Home) -> PathBuf {
    let files = fs::read_dir(home.path("content/.files")).unwrap().map(|it| it.unwrap().path());
    files.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
}

/// Changes bytes as a failing disk does: the file's time stays.
fn rot(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"rot!", 1_000).unwrap();
    file.set_modified(modified).unwrap();
}

#[test]
fn a_sidecar_works_with_its_callers_files() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let place = checkpoint();
    let dir = place.path();
    let (sidecar, mut peer) = (Home::new(), Home::new());
    start(&mut peer, "peer", &[]);
    let ticket = peer.run(&["info", "--ticket"]).stdout;
    let up = sidecar.command(&["up", "--listen", "127.0.0.1:0", "--peer", ticket.trim()]);
    let script = "mkdir own; mount -t tmpfs none own; mount -t tmpfs none state/sub; exec \"$@\"";
    let mut apart = Command::new("unshare");
    apart.args(["--mount", "sh", "-ec", script, "sh"]).arg(up.get_program()).args(up.get_args());
    for (name, value) in up.get_envs() {
        match value {
            Some(value) => apart.env(name, value),
            None => apart.env_remove(name),
        };
    }
    assert!(apart.current_dir(dir).status().unwrap().success());
    establish_trust(&sidecar, &peer, "peer");

    sh(dir, "chmod 600 state/config; touch state/draft");
    sidecar.json(&["publish", "model", "--file", &at(dir, "state"), "--exclude", "draft"]);
    sh(dir, "rm state/draft");
    sh(sidecar.dir(), "test -z \"$(ls spool)\"");
    sidecar.json(&["fetch", "model", "-o", &at(dir, "own/out")]);
    let request = json!({"what": "model", "folder_to": at(dir, "own/raw")}).to_string();
    assert_eq!(sidecar.run(&["api", "/v1/content/fetch", "--data", &request]).code, 0);
    sh(dir, "diff -r state own/out; diff -r state own/raw");
    sh(dir, "test $(stat -c %a own/out/config) = 600");
    sh(dir, "test $(stat -c %a own/out/weights) = $(stat -c %a state/weights)");
    sidecar.json(&["send", "peer", "--file", &at(dir, "state/sub/step"), "--wait"]);
    assert_eq!(fs::read(peer.path("inbox/step")).unwrap(), b"1\n");
}

#[test]
fn a_destination_may_be_contain_and_be_mounted_as_a_volume() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let place = checkpoint();
    let dir = place.path();
    let mut home = Home::new();
    start(&mut home, "trainer", &[]);
    sh(dir, "mkdir -p volume/sub volume/data out seen; touch volume/config config");
    sh(dir, "mount --bind volume out; mount --bind config out/config");
    sh(dir, "mount -t tmpfs none out/sub; mount -t tmpfs none out/data; mount --rbind out seen");
    for step in 2..4 {
        sh(dir, &format!("echo {step} | tee state/config > state/sub/step"));
        sh(dir, "mkdir out/torn; touch out/torn/half out/sub/half out/data/set");
        home.json(&["publish", "model", "--file", &at(dir, "state")]);
        home.json(&["fetch", "model", "-o", &at(dir, "out"), "--exact"]);
        sh(dir, "diff -r -x data state seen; test -e seen/data/set");
    }
}

#[test]
fn a_folder_whose_volume_is_gone_replaces_a_version_only_with_consent() {
    if !in_namespace(CAN_MOUNT) {
        return;
    }
    let place = checkpoint();
    let dir = place.path();
    let mut home = Home::new();
    start(&mut home, "trainer", &[]);
    let publish = ["publish", "model", "--file", &at(dir, "state")];
    sh(dir, "mkdir state/disk; touch state/disk/.gitkeep");
    sh(dir, "mount -t tmpfs none state/disk; echo 1 > state/disk/shard");
    home.json(&publish);

    // A job may empty a volume, or any other directory.
    sh(dir, "rm state/disk/shard state/sub/step");
    home.json(&publish);
    sh(dir, "echo 2 > state/disk/shard");
    home.json(&publish);

    sh(dir, "umount state/disk");
    home.json(&["publish", "rest", "--file", &at(dir, "state"), "--exclude", "disk"]);
    let request = json!({"name": "model", "path": at(dir, "state")}).to_string();
    assert_ne!(home.run(&["api", "/v1/content/publish", "--data", &request]).code, 0);
    assert_eq!(home.failure(&publish)["code"], "would_undo");
    home.json(&["fetch", "model", "-o", &at(dir, "out")]);
    sh(dir, "grep -q 2 out/disk/shard");

    home.json(&[&publish[..], &["--yes"]].concat());
    home.json(&publish);
}

#[test]
fn an_exact_fetch_spares_keys_and_what_is_never_published() {
    let place = checkpoint();
    let dir = place.path();
    let mut home = Home::new();
    start(&mut home, "trainer", &[]);
    home.json(&["publish", "model", "--file", &at(dir, "state")]);

    fs::copy(home.path("identity.json"), dir.join("state/sub/own.json")).unwrap();
    sh(dir, "cd state; mkdir -p repo/.git; touch torn .env repo/.git/HEAD");
    home.json(&["fetch", "model", "-o", &at(dir, "state"), "--exact"]);
    sh(dir, "cd state; test ! -e torn; ls sub/own.json .env repo/.git/HEAD");
}

#[test]
fn damaged_bytes_are_fetched_again_and_never_delivered() {
    let place = checkpoint();
    let dir = place.path();
    let mut reader = Home::new();
    let mut owner = peer_of(&mut reader);
    owner.json(&["publish", "model", "--file", &at(dir, "state")]);
    reader.until_ok(&["fetch", "a/model", "-o", &at(dir, "out")]);
    let stored = stored_weights(&reader);
    rot(&stored);
    rot(&dir.join("out/weights"));
    // In a destination, damage looks like an edit.
    let refusal = reader.failure(&["fetch", "a/model", "-o", &at(dir, "out")]);
    assert_eq!(refusal["code"], "already_exists", "{refusal}");
    reader.json(&["fetch", "a/model", "-o", &at(dir, "out"), "--force"]);
    sh(dir, "diff -r state out");
    rot(&stored);
    let cid = stored.file_name().unwrap().to_str().unwrap();
    reader.json(&["fetch", cid, "-o", &at(dir, "file")]);
    sh(dir, "cmp state/weights file");

    owner.kill();
    let stored = reader.path("content").join(cid);
    rot(&stored.with_extension("tree"));
    reader.json(&["fetch", cid]);
    rot(&stored);
    reader.failure(&["fetch", cid, "-o", &at(dir, "file")]);
    sh(dir, "cmp state/weights file");
}

#[test]
fn a_keeper_repairs_its_copy_before_it_acknowledges_and_by_itself() {
    let place = checkpoint();
    let dir = place.path();
    let mut keeper = Home::new();
    let owner = peer_of(&mut keeper);
    let publish = ["publish", "model", "--file", &at(dir, "state"), "--keepers", "b", "--wait"];
    owner.json(&publish);
    let stored = stored_weights(&keeper);
    let is_intact = || fs::read(&stored).ok() == fs::read(dir.join("state/weights")).ok();
    rot(&stored);
    rot(&stored_weights(&owner));
    owner.json(&publish);
    assert!(is_intact());
    keeper.kill();
    rot(&stored);
    start(&mut keeper, "b", &["--peer", owner.run(&["info", "--ticket"]).stdout.trim()]);
    until("the keeper has repaired its copy", is_intact);
}

#[test]
fn only_the_end_of_a_file_that_has_grown_travels() {
    let place = checkpoint();
    let dir = place.path();
    let mut reader = Home::new();
    let owner = peer_of(&mut reader);
    for (name, source) in [("folder", "state"), ("file", "state/weights")] {
        for bytes_max in [u64::MAX, 20_000] {
            sh(dir, "echo >> state/weights");
            let value = owner.json(&["publish", name, "--file", &at(dir, source)])["value"].clone();
            let fetch = ["fetch", &format!("a/{name}"), "-o", &at(dir, name)];
            let fetched = reader.until_json(&fetch, |it| {
                value.as_str().unwrap().contains(it["cid"].as_str().unwrap())
            });
            assert!(fetched["fetched_bytes"].as_u64().unwrap() < bytes_max, "{fetched}");
            sh(dir, &format!("diff -r {source} {name}"));
        }
    }
}
