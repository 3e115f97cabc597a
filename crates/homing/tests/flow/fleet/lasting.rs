//! What a job has saved lasts until somebody ends it, and "none" is said only when it is certain.

use std::fs;

use homing_testing::{ReservedPort, until};
use serde_json::Value;

use super::checkpoints::{assert_same, has_whole, noise};
use super::clock::{Clock, wake};
use super::upkeep::relay_at;
use super::{LOOPBACK, invite, ping, said, text, until_confirmed, until_health};
use crate::support::Home;

/// A fleet with a trusted relay, a trainer and a keeper, on a moved clock.
struct Site {
    laptop: Home,
    trainer: Home,
    store: Home,
    relay: Home,
    token: String,
    port: ReservedPort,
    clock: Clock,
}

impl Site {
    fn new(test: &str) -> Option<Self> {
        Self::joined_after(test, |_| {})
    }

    /// Lets the laptop `act` between its invitations and the joins.
    fn joined_after(test: &str, act: fn(&Home)) -> Option<Self> {
        let (clock, port) = (Clock::new(test)?, ReservedPort::any());
        let (relay, url) = relay_at(&port, clock.home());
        let (laptop, trainer, store) = (clock.home(), clock.home(), clock.home());
        up(&laptop, &["--hostname", "laptop", "--relay", &url]);
        laptop.json(&["fleet", "create", "research", "--trust-relay"]);
        let token = invite(&laptop, &["--tag", "gpu"]);
        let for_store = invite(&laptop, &["--tag", "store"]);
        act(&laptop);
        join(&trainer, "trainer", &token);
        store.json(&["config", "set", "content.max_bytes", "1000000"]);
        join(&store, "store", &for_store);
        Some(Self { laptop, trainer, store, relay, token, port, clock })
    }

    /// Writes the checkpoint of a step, and returns its path.
    fn folder(&self, step: u32, bytes: usize) -> String {
        let root = self.laptop.path(&format!("step-{step}"));
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("weights"), noise(step, bytes)).unwrap();
        root.display().to_string()
    }

    fn save(&self, step: u32) -> Value {
        self.trainer.json(&keeping("model", &self.folder(step, SMALL)))
    }

    #[track_caller]
    fn fetch(&self, reader: &Home, what: &str, step: u32) {
        let out = reader.path(&format!("out-{step}")).display().to_string();
        reader.json(&["fetch", what, "-o", &out]);
        assert_same(&self.folder(step, SMALL), &out);
    }

    fn day(&mut self, day: i64, running: fn(&Self) -> Vec<&Home>) {
        self.clock.suspend_until(day);
        running(self).into_iter().for_each(wake);
    }

    /// Starts a relay with an empty disk at the same address, and tells the fleet.
    fn replace_relay(&mut self) {
        self.relay.kill();
        let (relay, url) = relay_at(&self.port, self.clock.home());
        self.relay = relay;
        self.laptop.json(&["fleet", "relay", "trust", &url]);
    }

    fn with_key_of(&self, earlier: &Home) -> Home {
        let home = self.clock.home();
        fs::copy(earlier.path("identity.json"), home.path("identity.json")).unwrap();
        home
    }
}

const SMALL: usize = 50_000;

fn up(home: &Home, flags: &[&str]) {
    home.json(&[&["up"], flags, &LOOPBACK].concat());
}

fn down(home: &Home) {
    home.json(&["down", "--grace", "0s"]);
}

fn join(home: &Home, name: &str, token: &str) {
    up(home, &["--hostname", name, "--join", token]);
    until_confirmed(home);
}

/// Waits until a host knows that the name `trainer` is its own.
fn until_named(home: &Home) {
    home.until_json(&["fleet", "list"], |it| it["fleets"][0]["membership"]["name"] == "trainer");
}

fn keeping<'a>(name: &'a str, path: &'a str) -> [&'a str; 7] {
    ["publish", name, "--file", path, "--keepers", "store", "--wait"]
}

pub(super) fn cid_of(reference: &Value) -> String {
    text(&reference["value"]).replace("/ipfs/", "").replace('/', "")
}

#[test]
fn a_model_and_its_best_version_are_fetched_by_name_on_day_400() {
    let Some(mut site) = Site::new("a model over 400 days") else { return };
    let sleeper = site.clock.home();
    join(&sleeper, "sleeper", &site.token);
    for step in 1..=20 {
        let saved = site.save(step);
        if step == 7 {
            site.trainer.json(&["publish", "best", &cid_of(&saved)]);
        }
    }
    down(&site.trainer);
    site.day(1, |it| vec![&it.relay, &it.laptop, &it.store]);
    down(&sleeper);

    println!("the keeper is off for a week, the laptop for a month, and the relay is lost");
    site.day(10, |it| vec![&it.relay, &it.laptop, &it.store]);
    down(&site.store);
    down(&site.laptop);
    site.day(13, |it| vec![&it.relay]);
    site.relay.kill();
    site.day(17, |_| Vec::new());
    up(&site.store, &[]);
    site.day(40, |it| vec![&it.store]);
    up(&site.laptop, &[]);
    site.replace_relay();
    ping(&site.laptop, "store.research");

    site.day(400, |it| vec![&it.relay, &it.laptop, &it.store]);
    ping(&site.laptop, "store.research");
    let reader = site.clock.home();
    join(&reader, "reader", &invite(&site.laptop, &["--tag", "gpu"]));
    site.fetch(&reader, "trainer/model", 20);
    site.fetch(&reader, "trainer/best", 7);
    assert_eq!(reader.failure(&["fetch", "model"])["exit"], 3, "a new job has never saved");
    assert!(!site.store.json(&["status"])["health"].to_string().contains("reference_"));

    let returned = site.with_key_of(&sleeper);
    join(&returned, "sleeper", &site.token);
    ping(&reader, "sleeper.research");
    site.fetch(&returned, "trainer/best", 7);
}

#[test]
fn a_full_keeper_refuses_and_says_so_until_its_administrator_frees_space() {
    let Some(mut site) = Site::new("a full keeper") else { return };
    let saved = site.trainer.json(&keeping("model", &site.folder(1, 600_000)));
    down(&site.trainer);
    site.day(8, |it| vec![&it.relay, &it.laptop, &it.store]);
    ping(&site.laptop, "store.research");
    let other = site.folder(2, 600_000);
    assert_eq!(site.laptop.failure(&keeping("other", &other))["code"], "limit_reached");
    assert!(has_whole(&site.store, &saved));
    until_health(&site.store, "keeper_full");
    site.store.json(&["ref", "keep", "trainer/model", "--stop", "--yes"]);
    site.laptop.json(&keeping("other", &other));
    assert!(!site.store.json(&["status"])["health"].to_string().contains("keeper_full"));
}

#[test]
fn a_job_is_not_told_that_it_never_saved_by_a_relay_that_has_lost_its_disk() {
    let Some(mut site) = Site::new("a job after a relay's loss") else { return };
    site.save(1);
    down(&site.trainer);
    down(&site.store);
    // The laptop forgets what it has overheard.
    down(&site.laptop);
    up(&site.laptop, &[]);
    site.replace_relay();
    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    for command in [["fetch", "model"], ["fetch", "trainer/model"], ["ref", "list"]] {
        assert_eq!(next.failure(&command)["exit"], 7, "{command:?}");
    }
    up(&site.store, &[]);
    ping(&next, "store.research");
    site.fetch(&next, "model", 1);
    assert_eq!(next.failure(&["fetch", "another"])["exit"], 3);
}

#[test]
fn a_laptop_that_never_met_the_keeper_does_not_speak_for_it() {
    let Some(mut site) = Site::joined_after("a laptop that was off", down) else { return };
    site.save(1);
    down(&site.trainer);
    down(&site.store);
    site.relay.kill();
    up(&site.laptop, &[]);
    site.replace_relay();
    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    ping(&site.laptop, "trainer.research");
    assert_eq!(next.failure(&["fetch", "model"])["exit"], 7);
}

#[test]
fn a_boot_with_an_expired_token_waits_for_a_new_relay_and_gets_its_name_back() {
    let Some(mut site) = Site::joined_after("an early boot", down) else { return };
    site.save(1);
    down(&site.trainer);
    down(&site.store);
    site.relay.kill();
    site.day(35, |_| Vec::new());
    up(&site.laptop, &[]);
    site.replace_relay();
    let guest = site.clock.home();
    join(&guest, "trainer", &invite(&site.laptop, &["--tag", "guest"]));
    let early = site.with_key_of(&site.trainer);
    up(&early, &["--hostname", "trainer", "--join", &site.token]);
    assert_eq!(early.json(&["fleet", "list"])["fleets"][0]["state"], "joining");
    assert_eq!(early.failure(&["fetch", "model"])["exit"], 7);
    up(&site.store, &[]);
    until_health(&guest, "fleet_name_taken");
    until_confirmed(&early);
    until_named(&early);
    site.fetch(&site.laptop, "trainer/model", 1);
}

#[test]
fn a_new_relay_calls_nobody_unknown_until_it_is_refilled() {
    let Some(mut site) = Site::joined_after("an incomplete list", down) else { return };
    down(&site.trainer);
    down(&site.store);
    site.relay.kill();
    up(&site.laptop, &[]);
    site.replace_relay();
    let guest = site.clock.home();
    join(&guest, "trainer", &invite(&site.laptop, &["--tag", "guest"]));
    until_health(&guest, "fleet_list_incomplete");
    assert!(said(&guest, &["fleet", "members"]).contains("some may be missing"));
    for command in [["resolve", "store"], ["fetch", "store/model"], ["status", "tag:store"]] {
        assert_eq!(guest.failure(&command)["exit"], 7, "{command:?}");
    }
    assert_eq!(site.laptop.failure(&["fleet", "remove", "store"])["exit"], 7);
    let path = site.folder(1, SMALL);
    guest.json(&["publish", "model", "--file", &path]);
    assert_eq!(site.laptop.failure(&["fetch", "trainer/model"])["exit"], 7);
    let save = ["publish", "notes", "--file", &path, "--keepers", "trainer"];
    assert_eq!(site.laptop.failure(&save)["exit"], 7);

    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    up(&site.store, &[]);
    until_health(&guest, "fleet_name_taken");
    until_named(&next);
    // Everyone has been off, so yet another host may have used one of the tokens.
    assert_eq!(guest.failure(&["resolve", "nobody"])["exit"], 7);
    site.laptop.json(&["fleet", "relay", "complete"]);
    guest.until_error(&["resolve", "nobody"], "not_found");
}

#[test]
fn an_administrator_ends_the_wait_for_members_that_are_gone() {
    let Some(mut site) = Site::joined_after("members that are gone", down) else { return };
    down(&site.trainer);
    down(&site.store);
    site.relay.kill();
    up(&site.laptop, &[]);
    site.replace_relay();
    site.laptop.until_error(&["resolve", "store"], "peer_offline");
    site.laptop.until_error(&["fleet", "close", &site.token], "peer_offline");
    site.laptop.until_error(&["fleet", "rotate", "--yes"], "peer_offline");
    for changed in [true, false] {
        assert_eq!(site.laptop.json(&["fleet", "relay", "complete"])["changed"], changed);
    }
    site.laptop.until_error(&["resolve", "store"], "not_found");
}

#[test]
fn a_reader_does_not_take_the_word_of_an_owner_that_has_only_its_key() {
    let Some(mut site) = Site::new("an owner that cannot tell") else { return };
    site.save(1);
    down(&site.trainer);
    down(&site.store);
    site.replace_relay();
    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    let reader = site.clock.home();
    join(&reader, "reader", &invite(&site.laptop, &[]));
    site.laptop.json(&["fleet", "relay", "complete"]);
    ping(&reader, "trainer.research");
    reader.until_error(&["resolve", "nobody"], "not_found");
    reader.until_json(&["fleet", "members"], |it| it["members"].as_array().unwrap().len() == 4);
    assert_eq!(reader.failure(&["fetch", "trainer/model"])["exit"], 7);
}

#[test]
fn a_job_is_warned_while_only_an_outdated_keeper_is_back() {
    let Some(mut site) = Site::new("an outdated keeper") else { return };
    let second = site.clock.home();
    join(&second, "second", &invite(&site.laptop, &["--tag", "store"]));
    down(&site.laptop);
    for (step, keeper) in [(1, &site.store), (2, &second)] {
        let path = site.folder(step, SMALL);
        site.trainer.json(&[
            "publish",
            "model",
            "--file",
            &path,
            "--keepers",
            "tag:store",
            "--wait",
        ]);
        down(keeper);
    }
    down(&site.trainer);
    site.replace_relay();
    up(&site.store, &[]);
    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    site.laptop.json(&["fleet", "relay", "complete"]);
    assert_eq!(next.until_ok(&["fetch", "model"])["unconfirmed"], true);
    up(&second, &[]);
    next.until_json(&["fetch", "model"], |it| it["unconfirmed"].is_null());
    site.fetch(&next, "model", 2);
}

#[test]
fn a_relay_that_is_restored_over_its_own_files_does_not_say_never_saved() {
    let Some(mut site) = Site::new("a restored relay") else { return };
    down(&site.laptop);
    down(&site.relay);
    let files = fs::read_dir(site.relay.path("")).unwrap().map(|it| it.unwrap().path());
    let backup: Vec<_> = files.filter_map(|path| Some((fs::read(&path).ok()?, path))).collect();
    site.relay = relay_at(&site.port, site.relay).0;
    ping(&site.trainer, "store.research");
    site.save(1);
    [&site.trainer, &site.store, &site.relay].into_iter().for_each(down);
    for (bytes, path) in backup {
        fs::write(path, bytes).unwrap();
    }
    site.relay = relay_at(&site.port, site.relay).0;
    let next = site.with_key_of(&site.trainer);
    join(&next, "trainer", &site.token);
    assert_eq!(next.failure(&["fetch", "model"])["exit"], 7);
}

#[test]
fn after_a_theft_a_job_is_shown_what_the_stolen_key_saved() {
    let Some(site) = Site::new("a job after a theft") else { return };
    let vault = tempfile::tempdir().unwrap();
    let secret = vault.path().join("owner.secret").display().to_string();
    site.laptop.json(&["key", "owner-secret", &secret]);
    let boot = |flags: &[&str]| {
        let home = site.clock.home();
        let key = home.path("identity.json").display().to_string();
        site.laptop.json(
            &[&["key", "issue", "job", "--renew", "--root", &secret, "--output", &key], flags]
                .concat(),
        );
        up(&home, &["--hostname", "job", "--join", &site.token]);
        home
    };
    let first = boot(&[]);
    assert_eq!(first.failure(&["fetch", "model"])["exit"], 3);
    let cid = cid_of(&first.json(&keeping("model", &site.folder(1, SMALL))));
    down(&first);
    down(&site.store);
    let next = boot(&["--stolen"]);
    assert_eq!(next.failure(&["fetch", "model"])["exit"], 7);
    up(&site.store, &[]);
    let refusal = next.until_error(&["fetch", "model"], "key_replaced");
    assert!(text(&refusal["hint"]).contains(&cid), "{refusal}");
    site.fetch(&next, &cid, 1);
    next.json(&["publish", "model", &cid, "--wait"]);
    site.fetch(&site.laptop, "job/model", 1);
}

#[test]
fn a_delegates_version_reaches_the_keeper_while_the_owner_is_away() {
    let Some(site) = Site::new("a delegate's version") else { return };
    site.save(1);
    let file = site.trainer.path("delegation").display().to_string();
    site.trainer.json(&["ref", "delegate", "model", "--to", &file]);
    down(&site.trainer);
    site.laptop.json(&[
        "publish",
        "model",
        "--file",
        &site.folder(2, SMALL),
        "--delegation",
        &file,
    ]);
    let latest = site.laptop.json(&["resolve", "trainer/model"]);
    until("the keeper has the delegate's version", || has_whole(&site.store, &latest));
}
