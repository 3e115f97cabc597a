//! Folders and their keepers, among members that have never been linked.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use homing_testing::until;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::{Fleet, LOOPBACK, invite, member, set_policy, text};
use crate::support::{Home, finished};

/// A fleet with a trainer, and a place for folders.
pub(super) struct Lab {
    pub fleet: Fleet,
    pub trainer: Home,
    token: String,
    dir: TempDir,
}

impl Lab {
    pub(super) fn new() -> Self {
        let fleet = Fleet::new();
        let token = invite(&fleet.admin, &["--tag", "gpu"]);
        Self { trainer: member("trainer", &token), fleet, token, dir: TempDir::new().unwrap() }
    }

    pub(super) fn member(&self, name: &str, tag: &str) -> Home {
        member(name, &invite(&self.fleet.admin, &["--tag", tag]))
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes a checkpoint whose weights stay and whose state changes, and returns its path.
    pub(super) fn save(&self, step: u32) -> String {
        let root = PathBuf::from(self.path(&format!("step-{step}")));
        fs::create_dir_all(root.join("tokenizer")).unwrap();
        fs::write(root.join("weights"), noise(0, 1_500_000)).unwrap();
        fs::write(root.join("state"), noise(step + 1, 20_000)).unwrap();
        fs::write(root.join("tokenizer/vocab.json"), "{}").unwrap();
        root.display().to_string()
    }

    pub(super) fn publish(&self, step: u32, flags: &[&str]) -> Value {
        self.trainer.json(&[&["publish", "model", "--file", &self.save(step)], flags].concat())
    }

    fn restart_relay(&mut self, flags: &[&str]) {
        let relay = &mut self.fleet.relay;
        let listen = text(&relay.json(&["info"])["serving_relay"]["listen"]);
        relay.kill();
        let place = ["--hostname", "127.0.0.1", "--listen", &listen, "--quic-port", "0"];
        relay.spawn(&[&["relay", "serve"], &place[..], flags].concat());
        relay.until_ok(&["info"]);
    }

    /// Kills the trainer, and starts it on a host that has only its key.
    pub(super) fn move_trainer(&mut self) {
        self.trainer.kill();
        self.trainer = self.trainer.with_same_key();
        self.trainer
            .start(&[&["--hostname", "trainer", "--join", &self.token], &LOOPBACK[..]].concat());
    }

    #[track_caller]
    pub(super) fn fetch(&self, reader: &Home, what: &str, step: u32) -> Value {
        let out = reader.path("out").display().to_string();
        let fetched = reader.json(&["fetch", what, "-o", &out]);
        assert_same(&self.save(step), &out);
        fetched
    }
}

pub(super) fn noise(seed: u32, count: usize) -> Vec<u8> {
    let blocks = (0..count.div_ceil(32) as u32)
        .map(|n| Sha256::digest([seed, n].map(u32::to_be_bytes).concat()));
    blocks.flat_map(<[u8; 32]>::from).take(count).collect()
}

#[track_caller]
pub(super) fn assert_same(expected: &str, found: &str) {
    let diff = finished(Command::new("diff").args(["-rq", expected, found]).output().unwrap());
    assert_eq!(diff.code, 0, "{diff:?}");
}

/// Lists the keepers that have a real copy.
fn holders(reference: &Value) -> Vec<String> {
    let keepers = reference["keepers"].as_array().unwrap().iter();
    keepers.filter(|it| !it["holds_until"].is_null()).map(|it| text(&it["peer"]["name"])).collect()
}

fn listed_holders(home: &Home) -> Vec<String> {
    holders(&home.json(&["ref", "list"])["references"][0])
}

fn served_bytes(home: &Home) -> u64 {
    let metrics = home.run(&["metrics"]).stdout;
    let line =
        metrics.lines().find(|line| line.starts_with("homing_content_served_bytes")).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

pub(super) fn has_whole(home: &Home, reference: &Value) -> bool {
    let list = home.json(&["content", "list"]);
    let is_it = |item: &Value| {
        text(&reference["value"]).contains(&text(&item["cid"])) && item["whole"] == true
    };
    list["items"].as_array().unwrap().iter().any(is_it)
}

#[test]
fn a_checkpoint_outlives_its_host_and_the_next_one_resumes_with_only_the_key() {
    let mut lab = Lab::new();
    let store = lab.member("store", "store");
    let reader = lab.member("reader", "worker");
    assert_eq!(holders(&lab.publish(1, &["--keepers", "tag:store", "--wait"])), ["store"]);
    let first = lab.fetch(&reader, "trainer.research/model", 1);
    assert_eq!((&first["files"], &first["unconfirmed"]), (&3.into(), &Value::Null), "{first}");
    for step in 2..6 {
        lab.move_trainer();
        lab.fetch(&lab.trainer, "model", step - 1);
        let sent = served_bytes(&lab.trainer);
        // It has learnt from the keeper who its keepers are.
        assert_eq!(holders(&lab.publish(step, &["--wait"])), ["store"]);
        assert!(served_bytes(&lab.trainer) - sent < 30_000, "only the state travels");
    }
    lab.trainer.kill();
    let last = lab.fetch(&reader, "trainer/model", 5);
    assert_eq!(last["unconfirmed"], true, "{last}");
    assert!(last["fetched_bytes"].as_u64().unwrap() < 30_000, "{last}");
    store.until_json(&["content", "list"], |list| list["items"].as_array().unwrap().len() == 3);
}

#[test]
fn a_reader_follows_the_name_to_another_host() {
    let mut lab = Lab::new();
    let mut reader = lab.member("reader", "worker");
    lab.publish(1, &[]);
    lab.fetch(&reader, "trainer/model", 1);
    reader.kill();
    reader.start(&LOOPBACK);
    lab.trainer.kill();
    lab.trainer = member("trainer", &lab.token);
    lab.publish(2, &[]);
    lab.fetch(&reader, "trainer/model", 2);
}

#[test]
fn a_lost_copy_is_not_counted_and_is_replaced_even_without_the_publisher() {
    let mut lab = Lab::new();
    let mut stores: Vec<_> = (0..4).map(|n| lab.member(&format!("store-{n}"), "store")).collect();
    let index = |name: &String| name["store-".len()..].parse::<usize>().unwrap();
    let published = lab.publish(1, &["--keepers", "tag:store", "--wait"]);
    let first = holders(&published);
    assert_eq!(first.len(), 2);
    stores[index(&first[0])].kill();
    let second = until("another member has a copy", || {
        Some(listed_holders(&lab.trainer)).filter(|now| now.len() == 2 && !now.contains(&first[0]))
    });
    assert!(second.iter().all(|name| has_whole(&stores[index(name)], &published)));
    lab.trainer.kill();
    stores[index(&second[0])].kill();
    let last = (0..4).find(|n| !first.iter().chain(&second).any(|name| index(name) == *n)).unwrap();
    until("a keeper has made another copy", || has_whole(&stores[last], &published));
    stores[index(&second[1])].kill();
    lab.fetch(&lab.member("reader", "worker"), "trainer/model", 1);
}

#[test]
fn a_copy_that_its_keeper_has_removed_is_made_again() {
    let lab = Lab::new();
    let store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store"]);
    until("the copy is made without waiting", || listed_holders(&lab.trainer) == ["store"]);
    // This version ends earlier than the one before it.
    let published = lab.publish(2, &["--lifetime", "1h", "--wait"]);
    assert_eq!(holders(&published), ["store"]);
    let cid = text(&published["value"]).replace("/ipfs/", "").replace('/', "");
    assert_eq!(store.json(&["content", "rm", &cid, "--yes"])["changed"], true);
    until("the copy is back", || has_whole(&store, &published));
    lab.trainer.json(&["ref", "withdraw", "model", "--yes"]);
    for home in [&store, &lab.trainer] {
        home.until_json(&["content", "list"], |list| list["used_bytes"] == 0);
    }
}

#[test]
fn a_version_that_no_keeper_takes_is_not_published() {
    let lab = Lab::new();
    let mut store = Home::new();
    store.json(&["config", "set", "content.max_bytes", "2000000"]);
    let token = invite(&lab.fleet.admin, &["--tag", "store"]);
    store.start(&[&["--hostname", "store", "--join", &token], &LOOPBACK[..]].concat());
    let first = lab.publish(1, &["--keepers", "store", "--wait"]);
    let larger = lab.save(2);
    fs::write(Path::new(&larger).join("optimizer"), noise(99, 1_000_000)).unwrap();
    let refusal = lab.trainer.failure(&["publish", "model", "--file", &larger]);
    assert_eq!(refusal["code"], "limit_reached", "{refusal}");
    assert_eq!(lab.trainer.json(&["resolve", "trainer/model"])["value"], first["value"]);
    // Without waiting, the name moves on, and the listing says that nobody has a copy.
    lab.trainer.json(&["publish", "model", "--file", &larger, "--no-wait"]);
    let listed = &lab.trainer.json(&["ref", "list"])["references"][0];
    assert!(holders(listed).is_empty() && listed["state"] != "ok", "{listed}");
    lab.trainer.json(&["down"]);
    let missing = lab.member("reader", "worker").failure(&["fetch", "trainer/model"]);
    let earlier = text(&first["value"]).replace("/ipfs/", "").replace('/', "");
    assert!(text(&missing["hint"]).contains(&earlier), "{missing}");
}

#[test]
fn one_rule_towards_the_keeper_is_enough_and_others_stay_out() {
    let mut lab = Lab::new();
    let _store = lab.member("store", "store");
    let reader = lab.member("reader", "worker");
    let rule =
        "default = 'deny'\n[[rule]]\nfrom = 'tag:gpu'\nto = 'tag:store'\nservices = ['content']";
    set_policy(&lab.fleet.admin, rule);
    assert_eq!(holders(&lab.publish(1, &["--keepers", "tag:store", "--wait"])), ["store"]);
    let denied = reader.until_error(&["fetch", "trainer/model"], "policy_denied");
    assert!(!text(&denied["hint"]).contains("handshake"), "{denied}");
    lab.move_trainer();
    lab.fetch(&lab.trainer, "model", 1);
}

#[test]
fn a_relay_that_has_joined_is_a_keeper() {
    let mut lab = Lab::new();
    let token = invite(&lab.fleet.admin, &["--tag", "store"]);
    lab.restart_relay(&["--join", &token, "--storage", "1GB"]);
    let publish = ["publish", "model", "--file", &lab.save(1), "--keepers", "tag:store", "--wait"];
    lab.trainer.until_ok(&publish);
    assert_eq!(lab.fleet.relay.json(&["content", "list"])["max_bytes"], 1_000_000_000);
    lab.move_trainer();
    lab.fetch(&lab.trainer, "model", 1);
    lab.trainer.kill();
    lab.fetch(&lab.member("reader", "worker"), "trainer/model", 1);
}

#[test]
fn a_relay_that_has_restarted_still_knows_the_latest_version() {
    let mut lab = Lab::new();
    let mut early = lab.member("early", "store");
    let mut late = lab.member("late", "store");
    lab.publish(1, &["--keepers", "tag:store", "--wait"]);
    early.kill();
    let latest = lab.publish(2, &["--wait"]);
    let reader = lab.member("reader", "worker");
    late.kill();
    lab.trainer.kill();
    assert_eq!(reader.json(&["resolve", "trainer/model"])["value"], latest["value"]);
    lab.restart_relay(&[]);
    early.start(&LOOPBACK);
    lab.move_trainer();
    assert_eq!(lab.trainer.failure(&["fetch", "model"])["code"], "peer_offline");
    late.start(&LOOPBACK);
    lab.fetch(&lab.trainer, "model", 2);
}

#[test]
fn a_file_follows_a_link_keeps_its_mode_and_never_replaces_a_pipe() {
    use std::os::unix::fs::{PermissionsExt, symlink};
    let lab = Lab::new();
    lab.trainer.json(&["publish", "state", "--file", &format!("{}/state", lab.save(1))]);
    fs::write(lab.path("real"), "old").unwrap();
    fs::set_permissions(lab.path("real"), fs::Permissions::from_mode(0o640)).unwrap();
    symlink(lab.path("real"), lab.path("link")).unwrap();
    lab.trainer.json(&["fetch", "state", "-o", &lab.path("link"), "--force"]);
    let written = fs::metadata(lab.path("real")).unwrap();
    assert_eq!((written.len(), written.permissions().mode() & 0o777), (20_000, 0o640));
    assert!(Command::new("mkfifo").arg(lab.path("pipe")).status().unwrap().success());
    assert_eq!(lab.trainer.failure(&["fetch", "state", "-o", &lab.path("pipe")])["code"], "usage");
}

#[test]
fn a_new_host_does_not_take_an_outage_for_its_first_run() {
    let mut lab = Lab::new();
    assert_eq!(lab.trainer.failure(&["fetch", "model"])["exit"], 3);
    lab.fleet.relay.kill();
    lab.trainer.kill();
    let mut next = lab.trainer.with_same_key();
    next.spawn(&[&["daemon", "run", "--join", &lab.token], &LOOPBACK[..]].concat());
    next.until_ok(&["info"]);
    assert_eq!(next.failure(&["fetch", "model"])["code"], "relay_unavailable");
}

#[test]
fn any_member_that_has_the_content_is_found_by_its_cid() {
    let mut lab = Lab::new();
    let cid = text(&lab.trainer.json(&["content", "add", &lab.save(1)])["cid"]);
    let first = lab.member("first", "worker");
    lab.fetch(&first, &cid, 1);
    lab.trainer.kill();
    let fetched = lab.fetch(&lab.member("second", "worker"), &cid, 1);
    assert_eq!(fetched["from"][0]["name"], "first", "{fetched}");
}

#[test]
fn a_volunteer_keeps_the_content_too() {
    let lab = Lab::new();
    let store = lab.member("store", "store");
    let published = lab.publish(1, &[]);
    store.json(&["ref", "keep", "trainer/model"]);
    until("the volunteer has a copy", || has_whole(&store, &published));
    store.json(&["ref", "keep", "trainer/model", "--stop", "--yes"]);
    store.until_json(&["content", "list"], |list| list["used_bytes"] == 0);
}

#[test]
fn mistakes_are_refused_with_the_next_step() {
    let lab = Lab::new();
    let folder = lab.save(1);
    let refusal = |args: &[&str]| lab.trainer.failure(&[&["publish", "model"], args].concat());
    lab.trainer.follow_hint(&refusal(&[&folder]));
    assert_eq!(refusal(&["--file", &folder, "--wait"])["code"], "usage");
    assert_eq!(refusal(&["--file", &folder, "--keepers", "tag:nobody"])["code"], "not_found");
    assert_eq!(
        refusal(&["--file", &folder, "--keepers", "laptop", "--copies", "2"])["code"],
        "usage"
    );
    let _store = lab.member("store", "store");
    let too_many =
        ["publish", "model", "--file", &folder, "--keepers", "tag:store", "--copies", "2"];
    lab.trainer.until_error(&too_many, "usage");
    let file = format!("{folder}/state");
    assert_eq!(lab.trainer.failure(&["fetch", "model", "-o", &file])["code"], "usage");
    let other = lab.save(2);
    assert_eq!(lab.trainer.failure(&["fetch", "model", "-o", &other])["code"], "already_exists");
    lab.trainer.json(&["fetch", "model", "-o", &other, "--force"]);
    assert_same(&folder, &other);
}

/// These act while a transfer is under way.
mod timed {
    use super::*;

    const LARGE: usize = 40 << 20;

    fn large_folder(lab: &Lab, step: u32) -> String {
        let folder = lab.save(step);
        fs::write(
            Path::new(&folder).join("optimizer"),
            noise(step + 100, 1_000_003).repeat(LARGE / 1_000_000),
        )
        .unwrap();
        folder
    }

    #[test]
    fn ten_readers_at_once_spare_the_publisher() {
        let lab = Lab::new();
        let folder = large_folder(&lab, 1);
        lab.trainer.json(&["publish", "model", "--file", &folder]);
        let readers: Vec<_> =
            (0..10).map(|n| lab.member(&format!("reader-{n}"), "worker")).collect();
        let start = |(n, reader): (usize, &Home)| {
            let mut command =
                reader.command(&["fetch", "trainer/model", "-o", &lab.path(&n.to_string())]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
        };
        let fetches: Vec<_> = readers.iter().enumerate().map(start).collect();
        for (n, fetch) in fetches.into_iter().enumerate() {
            let done = finished(fetch.wait_with_output().unwrap());
            assert_eq!(done.code, 0, "{done:?}");
            assert_same(&folder, &lab.path(&n.to_string()));
        }
        let copies = served_bytes(&lab.trainer) / LARGE as u64;
        assert!(copies <= 3, "the publisher has sent {copies} copies");
    }

    #[test]
    fn a_trainer_that_dies_while_it_publishes_resumes_from_a_whole_version() {
        let mut lab = Lab::new();
        let _store = lab.member("store", "store");
        let mut kept = lab.save(0);
        lab.publish(0, &["--keepers", "tag:store", "--wait"]);
        for step in 1..8 {
            let folder = large_folder(&lab, step);
            let mut command =
                lab.trainer.command(&["publish", "model", "--file", &folder, "--wait"]);
            let publishing = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
            std::thread::sleep(std::time::Duration::from_millis(u64::from(step * step) * 15));
            lab.move_trainer();
            let is_acknowledged = finished(publishing.wait_with_output().unwrap()).code == 0;
            let out = lab.path(&format!("resumed-{step}"));
            lab.trainer.json(&["fetch", "model", "-o", &out]);
            // A version can be signed and kept just before its acknowledgement is lost.
            if is_acknowledged
                || fs::read(format!("{out}/state")).unwrap() == noise(step + 1, 20_000)
            {
                kept = folder;
            }
            assert_same(&kept, &out);
        }
    }

    #[test]
    fn an_interrupted_fetch_leaves_the_last_version_and_resumes() {
        let lab = Lab::new();
        let mut reader = lab.member("reader", "worker");
        let out = lab.path("out");
        lab.publish(1, &[]);
        reader.json(&["fetch", "trainer/model", "-o", &out]);
        let folder = large_folder(&lab, 2);
        fs::write(Path::new(&folder).join("more"), noise(7, 1_000_003).repeat(200)).unwrap();
        lab.trainer.json(&["publish", "model", "--file", &folder]);
        let sent = served_bytes(&lab.trainer);
        let mut command = reader.command(&["fetch", "trainer/model", "-o", &out]);
        let fetching = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        until("some has arrived", || served_bytes(&lab.trainer) - sent >= LARGE as u64);
        reader.kill();
        assert_ne!(finished(fetching.wait_with_output().unwrap()).code, 0);
        assert_same(&lab.save(1), &out);
        reader.start(&LOOPBACK);
        let fetched = reader.json(&["fetch", "trainer/model", "-o", &out]);
        assert!(fetched["fetched_bytes"].as_u64() < Some(230_000_000), "{fetched}");
        assert_same(&folder, &out);
    }
}
