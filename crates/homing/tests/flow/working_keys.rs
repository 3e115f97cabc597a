//! The audit history and the card of an agent whose key is replaced.

use std::os::unix::fs::PermissionsExt;

use homing_os::clock;
use homing_registry::cards::did_key;
use homing_testing::until;
use homing_types::root::Predecessor;
use homing_types::{IdentityKey, RootKey, identity};
use serde_json::Value;

use crate::flow::audit::reports;
use crate::flow::fleet::{expose_echo, open, text};
use crate::flow::python;
use crate::support::{self, Home, establish_trust, relay_in};

/// Gives a home the next working key of the root with this seed.
pub(super) fn issue(home: &Home, seed: u8, stolen: bool) -> IdentityKey {
    let path = home.path("identity.json");
    let held = std::fs::read_to_string(&path).map(|text| identity::from_json(&text).unwrap());
    let old = held.unwrap_or_else(|_| IdentityKey::from_seed([seed; 32]));
    let predecessor = Predecessor { stolen, ..Predecessor::of(&old) };
    let key = RootKey::from_seed([seed; 32])
        .issue(clock::wall(), old.signing_key().0, predecessor)
        .unwrap();
    std::fs::write(&path, identity::to_json(&key)).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
    key
}

fn file(home: &Home, name: &str) -> String {
    home.path(name).display().to_string()
}

/// Logs an entry, and waits until a witness has cosigned it.
fn prove_new_entry(home: &Home, name: &str) {
    let (value, proof) = (format!("/{name}"), file(home, name));
    home.json(&["publish", name, &value]);
    let index = until("the entry is logged", || {
        let log = home.json(&["audit", "log", "--kind", "reference"]);
        let entry = log["entries"].as_array().unwrap().iter().find(|e| e["fact"]["value"] == value);
        entry.map(|entry| entry["index"].to_string()).ok_or("not yet")
    });
    until("the entry is cosigned", || {
        home.json(&["audit", "prove", &index, "--to", &proof]);
        home.json(&["verify", &proof])["cosigned"][0].is_object()
    });
}

fn gaps(history: &Value) -> Vec<String> {
    history["gaps"].as_array().unwrap().iter().map(|gap| text(&gap["kind"])).collect()
}

#[test]
fn a_rotation_continues_the_log_and_a_theft_begins_a_linked_one() {
    let (relay, mut owner, mut vault) = (Home::new(), Home::new(), Home::new());
    for (home, seed) in [(&relay, 1), (&owner, 2), (&vault, 3)] {
        issue(home, seed, false);
    }
    let (_relay, url) = relay_in(relay);
    let common = ["--listen", "127.0.0.1:0", "--relay", &url, "--hostname"];
    let flags = [&common[..], &["owner", "--log-keeper", "vault"]].concat();
    vault.start(&[&common[..], &["vault", "--keep-logs"]].concat());
    owner.start(&flags);
    establish_trust(&owner, &vault, "vault");
    expose_echo(&vault, &["echo"]);
    drop(until("a call", || open(&owner, "vault", "echo")));
    let call = owner.until_json(&["calls"], |list| list["calls"][0].is_object())["calls"][0]["id"]
        .to_string();
    prove_new_entry(&owner, "first");
    let (id, log) = (owner.node_id(), owner.json(&["audit", "history"])["places"][0]["log"].take());

    for (name, stolen) in [("rotated", false), ("recovered", true)] {
        owner.json(&["down"]);
        owner.kill();
        std::fs::write(owner.path("anchor-rfc3161.db-wal"), "").unwrap();
        issue(&owner, 2, stolen);
        owner.start(&flags);
        if stolen {
            owner.until_ok(&["key", "confirm", "--all"]);
        }
        prove_new_entry(&owner, name);
        assert_eq!(owner.json(&["audit", "verify"])["owner"], id);
        owner.json(&["calls", "prove", &call, "--to", &file(&owner, "call")]);
        vault.json(&["verify", &file(&owner, "call")]);
        let history = owner.json(&["audit", "history"]);
        assert_eq!(
            (&history["places"][0]["log"], history["places"][1].is_object()),
            (&log, stolen)
        );
        assert_eq!(gaps(&history), stolen.then_some("stolen_key").as_slice());
        assert_eq!(owner.path("anchor-rfc3161.db-wal").exists(), !stolen);
    }
    vault.until_json(&["audit", "history", "--of", &id], |history| {
        history["places"][1]["held_by"][0].is_string()
    });
    assert!(!reports(&vault, "audit_fork"));
    let earlier =
        file(&owner, &format!("audit-earlier/{}", text(&log).rsplit('/').next().unwrap()));
    owner.json(&["--home", &earlier, "audit", "prove", "0", "--to", &file(&owner, "early")]);
    for proof in ["early", "first", "rotated"] {
        assert_eq!(vault.json(&["verify", &file(&owner, proof)])["owner"], id);
    }
}

#[test]
fn a_stored_card_is_signed_again_and_the_a2a_sdk_verifies_it_by_its_kid() {
    let (mut home, flags) = (Home::new(), ["--hostname", "a", "--listen", "127.0.0.1:0"]);
    let (mut key, draft) = (issue(&home, 4, false), file(&home, "draft.json"));
    home.start(&flags);
    home.json(&["card", "init", &draft]);
    home.json(&["card", "publish", &draft]);
    for stolen in [false, true] {
        home.kill();
        key = issue(&home, 4, stolen);
        home.start(&flags);
        let signature = home.until_ok(&["card", "show", &home.node_id()])["signature"].take();
        assert_eq!(signature["by"]["identity"], home.node_id());
        assert_eq!(did_key::decode(&text(&signature["kid"])), Some(key.signing_key()));
    }
    let Some(python) = python::python() else { return python::skip("card signatures") };
    let card = std::fs::read_to_string(home.path("card.json")).unwrap();
    let mut verify = std::process::Command::new(python);
    verify.arg(python::script("a2a_verify.py")).args([key.signing_key().to_string(), card]);
    assert_eq!(support::finished(verify.output().unwrap()).stdout, "verified\n");
}

#[test]
fn a_relay_with_an_allow_list_refuses_a_key_that_was_declared_stolen() {
    let (relay, mut owner, mut thief) = (Home::new(), Home::new(), Home::new());
    let id = issue(&owner, 2, false).node_id().to_string();
    std::fs::copy(owner.path("identity.json"), thief.path("identity.json")).unwrap();
    issue(&owner, 2, true);
    relay.json(&["config", "set", "relay.allow", &id]);
    relay.json(&["config", "set", "relay.access", "allow"]);
    let (relay, url) = relay_in(relay);
    let flags = ["--listen", "127.0.0.1:0", "--relay", &url];
    owner.start(&flags);
    relay.until_ok(&["resolve", &id]);
    thief.spawn(&[&["daemon", "run"], &flags[..]].concat());
    thief.until_ok(&["info"]);
    thief.until_json(&["info"], |info| info["relays"][0]["error"].to_string().contains("stolen"));
}
