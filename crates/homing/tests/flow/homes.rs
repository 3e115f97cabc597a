//! Homes that were written by an earlier version, moved, damaged or partly lost.
//!
//! `fixtures/home-v6` holds the first release's formats and a throwaway key, and `home-v7` adds a
//! fleet. `home-protected` has a working key, the backup of its root, and an owner secret.
//! `home-0.3.0` has services with every option, a retag, a folder, a backup of all its keys, and a
//! short token of another fleet. `home-0.4.0` has services with variables, a query and an
//! exclusion, two shares, a reference that lasts, and a registry with a journal. `home-0.5.0` is an
//! agent's second host. It has the anchored logs of both hosts, and what a name and a tag meant for
//! keepers and queued messages.
//!
//! Never regenerate them; add another fixture when a format changes.

use std::os::unix::fs::{FileExt, PermissionsExt};
use std::process::Command;

use homing_core::io::{Addressee, Meaning, Placement};
use homing_home::store::Store;
use homing_registry::storage::{SqliteStorage, Storage};
use homing_types::fleet::Token;
use homing_types::{Mono, Now, Wall};
use serde_json::{Value, json};

use crate::flow::disks::{peer_of, start};
use crate::support::Home;

/// The time at which the fixture was written.
const WRITTEN: Now = Now { mono: Mono(0), wall: Wall(1_798_151_714_000) };
const OWNER: &str = "745c74e91e5589d444f4d437c7db53f407670aafe32643ad808affec5479984a";
const FRIEND: &str = "237ac74942f37808d3893718fb36c40f7eba6749e222191755a0b9b9298eb94b";
const CONTENT: &str = "bafkr4ibslckbzs4jamdkszwuk7wjmorsnqjwjhazqr7qakbzqcipnfgwtm";
/// The fleet of `home-0.5.0`, and its member `vault`, which has the tag `store`.
const RESEARCH: &str = "c5ab6dfe35c9621f1fea2382da1f7bf7e341d05f1c3e58e9982c96b4152bdc65";
const VAULT: &str = "6ccb7d6ebf4a2f00502ffb4832d6039a8b10274f898cbcab5f2a24a5bdd49d6b";

fn old_home() -> Home {
    fixture("home-v6")
}

fn fixture(name: &str) -> Home {
    let home = Home::new();
    let fixture = format!("{}/tests/fixtures/{name}/.", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("cp").args(["-R", &fixture]).arg(home.dir()).status().unwrap().success());
    std::fs::set_permissions(home.path("identity.json"), PermissionsExt::from_mode(0o600)).unwrap();
    home
}

/// A fixture's peer is gone, and another program may be using its port.
fn forget_peers(home: &Home) {
    let database = rusqlite::Connection::open(home.path("homing.db")).unwrap();
    let forget = "DELETE FROM last_addresses; DELETE FROM dht_contacts;
                  DELETE FROM gossip_entries; DELETE FROM agents WHERE own = 0";
    database.execute_batch(forget).unwrap();
}

fn doctor(home: &Home, name: &str) -> Value {
    let report: Value = serde_json::from_str(&home.run(&["doctor", "--json"]).stdout).unwrap();
    report["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap().clone()
}

#[tokio::test]
async fn every_row_of_an_old_home_is_read_back() {
    let home = old_home();
    assert_eq!(home.node_id(), OWNER);
    let (_, contents) =
        Store::open(&home.path("homing.db"), OWNER.parse().unwrap(), WRITTEN).unwrap();
    assert_eq!(contents.damaged_rows, 0);
    let stored = contents.stored;
    assert_eq!(stored.own_record.unwrap().name, "keeper".parse().ok());
    assert_eq!(stored.aliases, [("buddy".parse().unwrap(), FRIEND.parse().unwrap())]);
    assert_eq!([stored.records.len(), stored.pins.len(), stored.heads.len()], [1, 1, 1]);
    assert_eq!(stored.statements.iter().filter(|s| s.consents(WRITTEN)).count(), 2);
    let (mail, references) = (stored.messages, stored.references);
    assert_eq!([mail.incoming.len(), mail.seen.len(), mail.subscribers.len()], [2, 2, 1]);
    assert_eq!(mail.outgoing[0].parcel.body, b"undelivered");
    assert_eq!(references.own[0].reference.record.value_text(), "/second");
    assert_eq!(references.known[0].reference.as_ref().unwrap().record.value_text(), "/kept");

    let registry = SqliteStorage::open(home.path("registry.db")).unwrap();
    registry.check().await.unwrap();
    assert_eq!(registry.by_name(WRITTEN, &"oracle".parse().unwrap()).await.unwrap().len(), 1);
    let totals = registry.totals(WRITTEN).await.unwrap();
    let journal = registry.journal(0, 99).await.unwrap();
    assert_eq!(journal.len() as u64, totals.entities + totals.withdrawn);
    assert_eq!(home.json(&["audit", "verify"])["entries"], 7);
}

#[test]
fn a_daemon_runs_on_an_old_home_at_a_new_path() {
    let mut home = old_home();
    forget_peers(&home);
    start(&mut home, "keeper", &[]);
    let inbox = home.run(&["recv"]).stdout;
    let file = home.path("inbox/report.txt").display().to_string();
    assert!(inbox.contains("buddy  unread text") && inbox.contains(&file), "{inbox}");
    assert_eq!(home.run(&["ref", "history", "model", "-o", "name"]).stdout, "/first\n/second\n");
    assert_eq!(home.json(&["fetch", CONTENT])["size_bytes"], 7);
    for check in ["database", "registry", "audit_failed"] {
        assert_eq!(doctor(&home, check)["outcome"], "ok", "{check}");
    }
}

#[test]
fn a_fleet_is_read_back_from_the_key_directory_and_from_the_database() {
    let mut home = fixture("home-v7");
    let from_keyring = home.json(&["fleet", "show"]);
    assert_eq!(from_keyring["removals"][0]["node_id"], FRIEND);
    std::fs::remove_dir_all(home.path("fleets")).unwrap();
    start(&mut home, "keeper", &[]);
    // Only a running daemon counts the members.
    let mut from_database = home.json(&["fleet", "show"]);
    for invitation in from_database["invitations"].as_array_mut().unwrap() {
        assert!(invitation.as_object_mut().unwrap().shift_remove("members").is_some());
    }
    assert_eq!(from_database, from_keyring);
    assert_eq!(home.json(&["fleet", "list"])["fleets"][0]["membership"]["name"], "keeper");
    home.json(&["fleet", "policy", "test", "tag:worker", "tag:db", "5432"]);
}

#[tokio::test]
async fn a_protected_home_is_read_back_and_its_backups_give_the_same_addresses() {
    const AGENT: &str = "718f6fa2e1f2eadf8190b5ccbf9ebc8fc7ab6772f9e8b29d24948b018e62befe";
    const LABELLED: &str = "4498550458bcba646563757c05aed3dd75e00b738600331da07992660086b67a";
    let written = Now { wall: Wall(1_798_430_080_000), ..WRITTEN };
    let home = fixture("home-protected");
    let file = |name| home.path(name).display().to_string();
    let (_, contents) =
        Store::open(&home.path("homing.db"), AGENT.parse().unwrap(), written).unwrap();
    assert_eq!(contents.damaged_rows, 0);
    assert_eq!(contents.stored.statements.iter().filter(|s| s.consents(written)).count(), 2);
    let registry = SqliteStorage::open(home.path("registry.db")).unwrap();
    registry.check().await.unwrap();
    assert_eq!(registry.by_name(written, &"friend".parse().unwrap()).await.unwrap().len(), 1);
    assert_eq!(home.json(&["audit", "verify"])["entries"], 11);

    let generation = |key: Value| {
        assert_eq!(key["node_id"], AGENT);
        key["certificate"]["generation"].as_u64().unwrap()
    };
    let before = generation(home.json(&["key", "show"]));
    let (root, age_key) = (file("root.age"), file("age-key.txt"));
    let issued =
        home.json(&["key", "issue", "--renew", "--root", &root, "--age-identity", &age_key]);
    assert!(generation(issued) > before);
    let (secret, key) = (file("owner.secret"), file("worker-3.json"));
    let labelled = home.json(&["key", "issue", "worker-3", "--root", &secret, "-o", &key]);
    assert_eq!(labelled["node_id"], LABELLED);
}

#[test]
fn the_options_of_services_and_a_folder_are_read_back() {
    const FOLDER: &str = "bafkr4icdkkegwjun4pmgg65gi6kln7nbhkupomhtd6gbwjwmztc2nmzeii";
    let mut home = fixture("home-0.3.0");
    // A service names its header file by an absolute path.
    let headers = home.path("headers").display().to_string();
    let saved = std::fs::read_to_string(home.path("services.json")).unwrap();
    let saved = saved.replace("/tmp/fixture/headers", &headers);
    std::fs::write(home.path("services.json"), saved).unwrap();
    std::fs::set_permissions(&headers, PermissionsExt::from_mode(0o600)).unwrap();
    forget_peers(&home);
    start(&mut home, "keeper", &[]);

    let list = home.json(&["expose", "list"]);
    let [raw, tools, web] = [0, 1, 2].map(|row| &list["services"][row]);
    assert!(raw["mode"] == "tcp" && raw["listed"] == false, "{raw}");
    assert_eq!(list["attestation"], json!([{"service": "raw", "require": "software"}]));
    assert!(tools["sticky"] == true && tools["allow_roots"] == true, "{tools}");
    assert_eq!(tools["header_file"]["path"], headers);
    assert_eq!(web["keep_host"], true);

    let model = home.path("model");
    assert_eq!(home.json(&["fetch", FOLDER, "--to", model.to_str().unwrap()])["files"], 2);
    assert_eq!(std::fs::read_to_string(model.join("layers/0.txt")).unwrap(), "weights\n");
}

#[tokio::test]
async fn variables_shares_and_the_journal_of_a_registry_are_read_back() {
    let written = Now { wall: Wall(1_798_892_901_000), ..WRITTEN };
    let mut home = fixture("home-0.4.0");
    let registry = SqliteStorage::open(home.path("registry.db")).unwrap();
    assert_eq!(registry.by_name(written, &"oracle".parse().unwrap()).await.unwrap().len(), 1);
    assert!(!registry.journal(0, 99).await.unwrap().is_empty());
    drop(registry);
    assert_eq!(home.json(&["audit", "verify"])["entries"], 4);

    let saved = std::fs::read_to_string(home.path("services.json")).unwrap();
    let saved = saved.replace("/tmp/fixture", home.dir().to_str().unwrap());
    std::fs::write(home.path("services.json"), saved).unwrap();
    std::fs::set_permissions(home.path("variables"), PermissionsExt::from_mode(0o600)).unwrap();
    start(&mut home, "keeper", &[]);

    assert_eq!(home.run(&["connect", "keeper", "vars"]).stdout, "one two /\n");
    let list = home.json(&["expose", "list"]);
    assert_eq!(list["services"][0]["exclude"], json!(["*.log"]));
    assert_eq!(list["services"][2]["target"]["url"], "http://127.0.0.1:9/api?tenant=…");
    let lent = &home.json(&["share", "list"])["lent"];
    assert_eq!(lent[0]["limits"][0]["paths"], json!(["=/status"]));
    assert_eq!(lent[1]["service"], "vars");
    let model = home.path("model");
    assert_eq!(home.json(&["fetch", "model", "--to", model.to_str().unwrap()])["files"], 1);
}

#[test]
fn queued_messages_are_read_back_with_what_their_name_and_tag_meant() {
    const AGENT: &str = "a110f36fd9c41b5e3243baf14a9dbccf198e851f992c01ea763caadde22f23fe";
    // A daemon would drop them, because they expire after 30 days.
    let written = Now { wall: Wall(1_799_417_216_000), ..WRITTEN };
    let home = fixture("home-0.5.0");
    let (_, contents) =
        Store::open(&home.path("homing.db"), AGENT.parse().unwrap(), written).unwrap();
    assert_eq!(contents.damaged_rows, 0);
    let outgoing = contents.stored.messages.outgoing;
    assert_eq!(outgoing.len(), 2);

    let vault = Meaning {
        fleets: vec![RESEARCH.parse().unwrap()],
        tags: vec!["store".parse().unwrap()],
        ..Meaning::of_peer(VAULT.parse().unwrap())
    };
    let name = Addressee::Name("vault.research".parse().unwrap(), Some(vault));
    assert_eq!(outgoing[0].parcel.body, b"by name");
    assert_eq!(outgoing[0].placement, Placement::Movable(name));
    let tag = Addressee::Tag("tag:store".parse().unwrap(), Some(RESEARCH.parse().unwrap()));
    assert_eq!(outgoing[1].parcel.body, b"by tag");
    assert_eq!(outgoing[1].placement, Placement::Movable(tag));
}

#[test]
fn saved_keepers_are_read_back_with_what_their_name_and_tag_meant() {
    let mut home = fixture("home-0.5.0");
    let key = home.path("fleets/research/key.json");
    std::fs::set_permissions(key, PermissionsExt::from_mode(0o600)).unwrap();
    forget_peers(&home);
    // Otherwise the daemon could look up a lost meaning again.
    home.json(&["fleet", "remove", VAULT, "--yes", "--offline"]);
    start(&mut home, "keeper", &["--log-keeper", "vault"]);
    assert_eq!(home.run(&["connect", "keeper", "hello"]).stdout, "hello\n");
    for (name, text) in [("data", "first\n"), ("model", "second\n")] {
        let file = home.path(name);
        home.json(&["fetch", name, "--to", file.to_str().unwrap()]);
        assert_eq!(std::fs::read_to_string(file).unwrap(), text);
    }

    let invitation = home.json(&["fleet", "invite", "--tag", "guest"]);
    let mut stranger = Home::new();
    start(
        &mut stranger,
        "vault",
        &["--keep-logs", "--join", invitation["token"].as_str().unwrap()],
    );
    home.until_ok(&["ping", &stranger.node_id(), "-c", "1"]);
    let problems = home.json(&["audit", "history"])["problems"].to_string();
    assert!(problems.contains("vault"), "{problems}");

    // A new version makes the daemon save the keepers as it has read them.
    home.json(&["publish", "model", "--file", home.path("data").to_str().unwrap(), "--no-wait"]);
    let book = std::fs::read_to_string(home.path("content/.versions")).unwrap();
    let book: Value = serde_json::from_str(&book).unwrap();
    let [data, model] = [0, 1].map(|row| &book["entries"][row]["keepers"]["meanings"]);
    assert_eq!(data["tag:store"], json!({"fleets": [RESEARCH], "holder": null, "tags": []}));
    assert_eq!(model["vault"], json!({"fleets": [RESEARCH], "holder": VAULT, "tags": ["store"]}));
}

#[test]
fn the_logs_of_two_hosts_are_read_back_with_their_anchors_and_named_references() {
    let mut home = fixture("home-0.5.0");
    assert_eq!(home.json(&["audit", "verify"])["entries"], 15);
    forget_peers(&home);
    start(&mut home, "keeper", &[]);

    let history = home.json(&["audit", "history"]);
    assert_eq!(history["places"][0]["place"], "first");
    assert_eq!(history["places"][1]["place"], "second");
    assert_eq!(history["gaps"], json!([]));
    let file = home.path("proof.json").display().to_string();
    for (entry, name, block) in [("11", "notes", "in block 4 "), ("20", "model", "in block 6 ")] {
        home.json(&["audit", "prove", entry, "--to", &file]);
        let proven = home.json(&["verify", &file]);
        assert_eq!(proven["entry"]["fact"]["label"], name);
        assert!(proven["anchors"][0]["by"].as_str().unwrap().contains(block), "{proven}");
        std::fs::remove_file(&file).unwrap();
    }
}

#[test]
fn a_retag_is_read_back_from_a_home_and_from_its_backup_of_all_keys() {
    const AGENT: &str = "ffb3cdc2a89bdbce5c33daa6b02c32ce3282461a5bdaaef032777c5e2d4844da";
    let written = Now { wall: Wall(1_798_766_220_000), ..WRITTEN };
    let home = fixture("home-0.3.0");
    let (_, contents) =
        Store::open(&home.path("homing.db"), AGENT.parse().unwrap(), written).unwrap();
    assert_eq!(contents.damaged_rows, 0);
    assert_eq!(home.json(&["audit", "verify"])["entries"], 11);

    let restored = Home::new();
    let result = restored.json(&["key", "restore", home.path("backup.json").to_str().unwrap()]);
    assert_eq!(result["keys"].as_array().unwrap().len(), 2);
    for home in [&home, &restored] {
        assert_eq!(home.node_id(), AGENT);
        let log = home.run(&["fleet", "log"]);
        assert!(log.stdout.contains("d8065adf09: tag:gpu"), "{log:?}");
    }
}

#[test]
fn a_short_token_is_read_back_with_both_its_relays() {
    let token: Token = include_str!("../fixtures/home-0.3.0/short-token").parse().unwrap();
    let mut urls: Vec<_> = token.relays.iter().map(|relay| relay.url.as_str()).collect();
    urls.sort_unstable();
    assert_eq!(urls, ["https://127.0.0.1:8101/", "https://127.0.0.1:8102/"]);
}

#[test]
fn doctor_finds_damaged_databases() {
    for (file, check, offset) in [
        ("homing.db", "database", 0),
        ("homing.db", "database", 16_384),
        ("registry.db", "registry", 8_192),
    ] {
        let home = old_home();
        assert_eq!(doctor(&home, check)["outcome"], "ok");
        let database = std::fs::File::options().write(true).open(home.path(file)).unwrap();
        database.write_all_at(&[0x55; 4_096], offset).unwrap();
        let found = doctor(&home, check);
        assert!(found["outcome"] == "fail" && found.to_string().contains("damaged"), "{found}");
    }
}

#[test]
fn doctor_reports_a_lost_key_and_does_not_offer_a_new_one() {
    let home = old_home();
    std::fs::remove_file(home.path("identity.json")).unwrap();
    let report = home.run(&["doctor"]);
    assert!(report.code == 1 && report.stdout.contains(&OWNER[..10]), "{report:?}");
    assert!(!report.stdout.contains("homing up") && !report.stdout.contains("init"), "{report:?}");
}

#[test]
fn peers_find_an_agent_again_after_it_lost_its_database() {
    let mut b = Home::new();
    let a = peer_of(&mut b);
    a.until_ok(&["wait", "direct", "b", "--timeout", "5s"]);
    let port = std::fs::read_to_string(b.path("last-port")).unwrap();
    b.kill();
    let mut b = b.with_same_key();
    b.start(&["--hostname", "b", "--listen", &format!("127.0.0.1:{}", port.trim())]);
    b.until_ok(&["ping", &a.node_id(), "-c", "1"]);
}
