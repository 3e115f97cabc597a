//! What an agent has accepted arrives, or both sides are told.

use serde_json::json;

use super::{Fleet, LOOPBACK, invite, member, text, write};

#[test]
fn a_message_that_expires_stays_visible_after_a_restart() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (mut sender, mut worker) = (member("sender", &token), member("worker", &token));
    sender.until_ok(&["send", "worker", "hello", "--wait"]);
    worker.kill();

    let request = json!({"peer": "worker", "text": "too late", "lifetime_ms": 1_000});
    sender.request("/v1/messages", Some(&request)).unwrap();
    sender.until_json(&["outbox"], |it| it["failed"][0].is_object());
    sender.kill();
    sender.start(&LOOPBACK);

    let outbox = sender.json(&["outbox"]);
    let failed = &outbox["failed"][0];
    assert_eq!((&failed["why"], &failed["size_bytes"]), (&json!("expired"), &json!(8)));
    assert_eq!(outbox["messages"], json!([]));
    sender.json(&["outbox", "cancel", &text(&failed["id"])]);
    assert_eq!(sender.json(&["outbox"])["failed"], json!([]));
}

#[test]
fn a_subscriber_that_is_gone_can_be_dropped() {
    let Fleet { admin, .. } = &Fleet::new();
    let mut worker = member("worker", &invite(admin, &[]));
    worker.request("/v1/topics/keep", Some(&json!({"topic": "builds", "keep": true}))).unwrap();
    admin.until_ok(&["send", "worker", "hello", "--wait"]);
    admin.until_json(&["topic", "list"], |it| it["subscribers"][0].is_object());
    worker.kill();

    let event = "x".repeat(32_000);
    let publish = || admin.run(&["topic", "pub", "builds", &event, "--json"]);
    let refusal = (0..200).map(|_| publish()).find(|done| done.code != 0).unwrap().error();
    assert!(text(&refusal["message"]).contains("worker"), "{refusal}");

    admin.json(&["topic", "drop", "builds", "--subscriber", "worker"]);
    assert_eq!(publish().code, 0);
}

#[test]
fn a_delegates_versions_reach_the_history_of_an_owner_that_was_away() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let (mut owner, second) = (member("owner", &token), member("second", &token));
    let values = ["/ipfs/bafkqaalb", "/ipfs/bafkqaalc", "/ipfs/bafkqaald"];
    owner.until_ok(&["publish", "plan", values[0], "--keepers", "second"]);
    let file = second.path("plan.delegation").display().to_string();
    owner.json(&["ref", "delegate", "plan", "--to", &file]);

    owner.kill();
    for value in &values[1..] {
        second.json(&["publish", "plan", value, "--delegation", &file]);
        admin.until_json(&["resolve", "owner/plan"], |it| it["value"] == *value);
    }
    owner.start(&LOOPBACK);
    owner.until_json(&["ref", "history", "plan"], |it| it["versions"][2]["value"] == values[2]);

    let bundle = owner.path("history.json").display().to_string();
    let verified = homing_testing::until("a checkpoint covers them", || {
        owner.json(&["audit", "history", "--bundle", &bundle]);
        let verified = admin.json(&["verify", &bundle]);
        std::fs::remove_file(&bundle).unwrap();
        Some(verified).filter(|it| it["references"][0]["versions"][1].is_object())
    });
    let versions = verified["references"][0]["versions"].as_array().unwrap();
    assert_eq!(versions.iter().map(|it| text(&it["value"])).collect::<Vec<_>>(), values);
}

#[test]
fn a_single_file_replaces_only_what_a_fetch_has_written() {
    let Fleet { admin, .. } = &Fleet::new();
    let got = write(admin, "got", "an afternoon of tuning");
    let fetch = ["fetch", "config", "-o", &got];
    let publish =
        |text| admin.json(&["publish", "config", "--file", &write(admin, "config", text)]);

    publish("one");
    assert_eq!(admin.failure(&fetch)["code"], "already_exists");
    admin.json(&[&fetch[..], &["--force"]].concat());
    publish("two");
    admin.json(&fetch);
    assert_eq!(std::fs::read_to_string(&got).unwrap(), "two");

    write(admin, "got", "edited");
    publish("three");
    assert_eq!(admin.failure(&fetch)["code"], "already_exists");
}
