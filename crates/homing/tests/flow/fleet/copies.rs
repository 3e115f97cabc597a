//! A reader or keeper passes content on only to those who could get it from its publisher.

use std::fs;

use homing_testing::swtpm::Swtpm;
use homing_testing::until;
use serde_json::Value;

use super::checkpoints::{Lab, noise};
use super::lasting::cid_of;
use super::{LOOPBACK, invite, set_policy, text, until_confirmed};
use crate::support::{Home, agent, establish_trust};

const KEPT: [&str; 3] = ["--keepers", "store", "--wait"];

/// Lets everybody store, and lets one tag read what `tag:gpu` publishes.
fn let_read(lab: &Lab, tag: &str) {
    let rule = |from: &str, to: &str| {
        format!("[[rule]]\nfrom = '{from}'\nto = '{to}'\nservices = ['content']\n")
    };
    let rules = rule("*", "tag:store") + &rule(tag, "tag:gpu");
    set_policy(&lab.fleet.admin, &format!("default = 'deny'\n{rules}"));
}

/// Waits until a holder refuses on the publisher's behalf. No attempt may succeed.
#[track_caller]
fn refused(reader: &Home, what: &str, holder: &str, code: &str) {
    until(&format!("{holder} withholds {what}"), || {
        let error = reader.failure(&["fetch", what, "--from", holder]);
        let is_withheld = error["why"].to_string().contains("has a copy");
        (is_withheld && error["code"] == code).then_some(()).ok_or(error)
    });
}

/// Fetches a copy, and removes it again.
#[track_caller]
fn gets(reader: &Home, what: &str, holder: &str) {
    let fetched = reader.until_ok(&["fetch", what, "--from", holder]);
    reader.json(&["content", "rm", &text(&fetched["cid"])]);
}

/// Waits until a change has reached the holder.
#[track_caller]
fn loses(reader: &Home, cid: &str, holder: &str, code: &str) {
    until("the access ends", || {
        reader.json(&["content", "rm", cid]);
        reader.run(&["fetch", cid, "--from", holder]).code != 0
    });
    reader.json(&["content", "rm", cid]);
    refused(reader, cid, holder, code);
}

fn restart(home: &mut Home) {
    home.kill();
    home.start(&LOOPBACK);
}

#[test]
fn who_may_store_at_a_keeper_cannot_read_there() {
    let mut lab = Lab::new();
    let_read(&lab, "tag:admin");
    let (mut store, other) = (lab.member("store", "store"), lab.member("other", "job"));
    let cid = cid_of(&lab.publish(1, &KEPT));
    let weights = format!("{}/weights", lab.save(1));
    let inner = text(&lab.trainer.json(&["content", "add", &weights])["cid"]);
    lab.trainer.json(&["down"]);
    for (name, value) in [("mine", &cid), ("part", &inner)] {
        other.run(&[&["publish", name, value], &KEPT[..]].concat());
    }
    for what in ["trainer/model", &cid, &inner, "mine"] {
        refused(&other, what, "store", "policy_denied");
    }
    store.until_json(&["calls"], |log| {
        log["calls"].as_array().unwrap().iter().any(|it| {
            it["outcome"] == "denied" && it["content"] == *cid && it["reference"] == "trainer/model"
        })
    });
    restart(&mut store);
    refused(&other, &cid, "store", "policy_denied");
    for what in ["trainer/model", &inner] {
        gets(&lab.fleet.admin, what, "store");
    }
    lab.move_trainer();
    lab.fetch(&lab.trainer, "model", 1);
}

#[test]
fn two_jobs_with_the_same_files_each_get_theirs_back() {
    let mut lab = Lab::new();
    let_read(&lab, "tag:admin");
    let (_store, other) = (lab.member("store", "store"), lab.member("other", "job"));
    other.json(&[&["publish", "model", "--file", &lab.save(1)], &KEPT[..]].concat());
    for step in [2, 1] {
        lab.publish(step, &KEPT);
        lab.move_trainer();
        lab.fetch(&lab.trainer, "model", step);
    }
}

#[test]
fn policy_and_tags_apply_as_they_are_now_while_the_publisher_is_gone() {
    let lab = Lab::new();
    let_read(&lab, "tag:serve");
    let (_store, reader) = (lab.member("store", "store"), lab.member("reader", "serve"));
    let cid = cid_of(&lab.publish(1, &KEPT));
    until_confirmed(&lab.trainer);
    lab.trainer.json(&["down"]);
    gets(&reader, &cid, "store");
    let_read(&lab, "tag:eval");
    loses(&reader, &cid, "store", "policy_denied");
    let admin = &lab.fleet.admin;
    admin.json(&["fleet", "retag", "reader", "eval"]);
    gets(&reader, &cid, "store");
    admin.json(&["fleet", "retag", "trainer", "secret"]);
    loses(&reader, &cid, "store", "policy_denied");
    admin.json(&["fleet", "retag", "trainer", "gpu"]);
    gets(&reader, &cid, "store");
    admin.json(&["fleet", "remove", "trainer", "--yes"]);
    gets(&lab.member("late", "eval"), &cid, "store");
}

#[test]
fn a_readers_partner_needs_the_publishers_own_grant() {
    let lab = Lab::new();
    let (laptop, partner) = (&lab.fleet.admin, agent("partner", &lab.fleet.url));
    let cid = cid_of(&lab.publish(1, &[]));
    laptop.json(&["fetch", &cid]);
    establish_trust(&partner, laptop, "laptop");
    laptop.json(&["publish", "alias", &cid]);
    for what in [cid.as_str(), "laptop/alias"] {
        refused(&partner, what, "laptop", "scope_denied");
    }
    establish_trust(&partner, &lab.trainer, "trainer");
    until("the reader serves it", || {
        let fetched = partner.json(&["fetch", &cid, "--from", "laptop"]);
        partner.json(&["content", "rm", &cid]);
        fetched["from"][0]["name"] == "laptop"
    });
    lab.trainer.json(&["trust", "revoke", &partner.node_id(), "--yes"]);
    loses(&partner, &cid, "laptop", "scope_denied");
}

#[test]
fn a_keeper_asks_for_the_evidence_that_the_publisher_came_to_require() {
    let Some(tpm) = Swtpm::start() else { return };
    let lab = Lab::new();
    let_read(&lab, "tag:serve");
    let (mut store, plain) = (lab.member("store", "store"), lab.member("plain", "serve"));
    let (mut attested, token) = (Home::new(), invite(&lab.fleet.admin, &["--tag", "serve"]));
    attested.json(&["config", "set", "attest.tcti", &tpm.tcti()]);
    attested.start(&[&["--hostname", "attested", "--join", &token], &LOOPBACK[..]].concat());
    let key = text(&attested.json(&["attest"])["own"]["claims"][0]["measurements"]["ak"]);
    let cid = cid_of(&lab.publish(1, &KEPT));
    gets(&plain, &cid, "store");
    let pin = format!("ak={key}");
    lab.trainer.json(&["attest", "service", "content", "--require", "tpm", "--measurement", &pin]);
    loses(&plain, &cid, "store", "attestation_rejected");
    lab.trainer.json(&["down"]);
    restart(&mut store);
    gets(&attested, "trainer/model", "store");
    refused(&plain, "trainer/model", "store", "attestation_rejected");
}

#[test]
fn a_store_without_origins_is_protected_by_its_references() {
    let lab = Lab::new();
    let_read(&lab, "tag:admin");
    let (mut store, other) = (lab.member("store", "store"), lab.member("other", "job"));
    let cid = cid_of(&lab.publish(1, &KEPT));
    fs::write(lab.path("own"), noise(9, 100)).unwrap();
    let own = text(&store.json(&["content", "add", &lab.path("own")])["cid"]);
    lab.trainer.json(&["down"]);
    store.kill();
    let path = store.path("content/.versions");
    let mut book: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    book.as_object_mut().unwrap().retain(|key, _| key == "entries" || key == "automatic");
    fs::write(&path, book.to_string()).unwrap();
    store.start(&LOOPBACK);
    gets(&lab.fleet.admin, &cid, "store");
    gets(&other, &own, "store");
    refused(&other, &cid, "store", "policy_denied");
}
