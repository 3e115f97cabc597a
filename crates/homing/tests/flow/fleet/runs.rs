//! A job with a new name for each run, and stores that are full.

use std::fs;
use std::time::Instant;

use homing_testing::until;
use serde_json::{Value, json};

use super::checkpoints::{has_whole, noise};
use super::{Fleet, LOOPBACK, invite, member, text, until_confirmed, until_health};
use crate::support::Home;

fn member_with_quota(fleet: &Fleet, name: &str, bytes: &str) -> Home {
    let mut home = Home::new();
    home.json(&["config", "set", "content.max_bytes", bytes]);
    start(&mut home, name, &invite(&fleet.admin, &["--tag", name]));
    home
}

fn start(home: &mut Home, name: &str, token: &str) {
    home.start(&[&["--hostname", name, "--join", token], &LOOPBACK[..]].concat());
    // The daemon answers before it has joined, and its name is unknown until then.
    until_confirmed(home);
}

/// Writes a run's checkpoint, and returns its folder.
fn checkpoint(home: &Home, run: u32, bytes: usize) -> String {
    fs::create_dir_all(home.path("ckpt")).unwrap();
    fs::write(home.path("ckpt/weights"), noise(run, bytes)).unwrap();
    home.path("ckpt").display().to_string()
}

fn save(home: &Home, run: u32) {
    let (name, path) = (format!("run-{run}"), checkpoint(home, run, 100));
    let request = json!({ "name": name, "path": path, "keepers": ["store"], "wait": true });
    let events = home.request("/v1/content/publish", Some(&request)).unwrap();
    assert!(events.contains("homing.reference/v1"), "{name}: {events}");
}

#[track_caller]
fn fetch(home: &Home, run: u32) {
    let out = home.path("out").display().to_string();
    home.json(&["fetch", &format!("trainer/run-{run}"), "-o", &out]);
    assert_eq!(fs::read(home.path("out/weights")).unwrap(), noise(run, 100));
}

fn count(list: &Value, field: &str) -> u32 {
    list[field].as_array().unwrap().len() as u32
}

/// `HOMING_TEST_RUNS` sets another number.
#[test]
fn five_thousand_names_outlast_a_keepers_crash_and_a_move_with_only_the_key() {
    let runs: u32 = std::env::var("HOMING_TEST_RUNS").map_or(5_000, |it| it.parse().unwrap());
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "gpu"]);
    let (mut trainer, mut store) = (member("trainer", &token), member("store", &token));
    until_confirmed(&store);
    let began = Instant::now();
    for run in 1..=runs {
        save(&trainer, run);
        if run.is_multiple_of(runs / 10) {
            println!("{run} runs after {:.1?}", began.elapsed());
        }
    }
    trainer.kill();
    store.kill();
    start(&mut store, "store", &token);
    assert_eq!(count(&store.json(&["ref", "list"]), "references"), runs);
    fleet.admin.until_ok(&["resolve", "trainer/run-1"]);
    for run in [1, runs / 2, runs] {
        fetch(&fleet.admin, run);
    }

    let mut next = trainer.with_same_key();
    start(&mut next, "trainer", &token);
    fetch(&next, 2);
    assert_eq!(next.failure(&["fetch", "run-0"])["exit"], 3);
    save(&next, 0);
    next.until_json(&["ref", "list"], |list| count(list, "references") == runs + 1);
    println!("moved after {:.1?}", began.elapsed());
    for run in 0..=100 {
        let request = json!({ "name": format!("run-{run}"), "force": true });
        next.request("/v1/references/withdraw", Some(&request)).unwrap();
    }
    store.until_json(&["content", "list"], |list| count(list, "items") == runs - 100);
    println!("withdrawn after {:.1?}", began.elapsed());
}

#[test]
fn a_keepers_refusal_deletes_nothing_and_reaches_the_administrator() {
    let fleet = Fleet::new();
    let trainer = member_with_quota(&fleet, "trainer", "350000");
    let store = member_with_quota(&fleet, "store", "250000");
    let publish = |name: &str, run, bytes| {
        let path = checkpoint(&trainer, run, bytes);
        trainer.run(&["publish", name, "--file", &path, "--keepers", "store", "--wait", "--json"])
    };
    let save = |run, bytes| -> Value {
        let done = publish("model", run, bytes);
        assert_eq!(done.code, 0, "{done:?}");
        serde_json::from_str(&done.stdout).unwrap()
    };
    let versions = [1, 2, 3].map(|run| save(run, 100_000));
    let stored = || [&trainer, &store].map(|home| home.json(&["content", "list"]));
    let before = stored();
    for name in ["model", "other"] {
        assert_eq!(publish(name, 4, 200_000).error()["code"], "limit_reached");
        until("both stores are as they were", || stored() == before);
    }
    until_health(&fleet.admin, "store is full");

    save(5, 100_000);
    assert_eq!(versions.map(|it| has_whole(&trainer, &it)), [false, true, true]);
    trainer.json(&["ref", "withdraw", "model", "--yes"]);
    fleet.admin.until_json(&["status"], |it| !it["health"].to_string().contains("keeper_full"));
    assert_eq!(publish("other", 4, 200_000).code, 0);
}

#[test]
fn removing_a_last_copy_needs_consent() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "gpu"]);
    let (trainer, store) = (member("trainer", &token), member("store", &token));
    until_confirmed(&store);
    save(&trainer, 1);
    let cid = text(&store.json(&["content", "list"])["items"][0]["cid"]);
    assert_eq!(trainer.run(&["content", "rm", &cid]).stderr, "", "the keeper has one");
    let refusal = store.failure(&["content", "rm", &cid]);
    assert_eq!(refusal["code"], "would_undo");
    assert!(text(&refusal["why"]).contains("trainer/run-1"), "{refusal}");
    assert_eq!(store.json(&["content", "rm", &cid, "--yes"])["changed"], true);
}
