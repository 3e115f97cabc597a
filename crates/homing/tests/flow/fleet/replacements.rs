//! A job whose key is lost, and the IDs by which its earlier hosts are known.

use serde_json::Value;

use super::checkpoints::Lab;
use super::{LOOPBACK, invite, member, set_policy, text};
use crate::support::Home;

/// Kills the trainer, starts another with its name and tags, and returns the old short node ID.
fn replace(lab: &mut Lab) -> String {
    let id = lab.trainer.node_id();
    lab.trainer.kill();
    lab.trainer = lab.member("trainer", "gpu");
    id[..10].to_owned()
}

#[track_caller]
fn until_told(home: &Home, what: &str, earlier: &str) -> Value {
    homing_testing::until("the error names the earlier host", || {
        let error = home.failure(&["fetch", what]);
        assert_eq!(error["exit"], 7, "{error}");
        error["why"].as_str()?.contains(&format!("{earlier}/model")).then_some(error)
    })
}

#[test]
fn a_replacement_is_told_of_the_checkpoints_and_takes_them_over() {
    let mut lab = Lab::new();
    let _store = lab.member("store", "store");
    let reader = lab.member("reader", "worker");
    lab.publish(1, &["--keepers", "tag:store", "--wait"]);
    lab.trainer.json(&["publish", "best", "--file", &lab.save(0), "--keepers", "store", "--wait"]);
    for step in 1..3 {
        let old = replace(&mut lab);
        if step == 2 {
            lab.fleet.admin.json(&["fleet", "remove", &old]);
        }
        let told = until_told(&lab.trainer, "model", &old);
        until_told(&reader, "trainer/model", &old);
        assert_eq!(lab.trainer.failure(&["ref", "list"])["exit"], 7);
        assert_eq!(lab.trainer.failure(&["fetch", "never-saved"])["exit"], 3);
        lab.trainer.follow_hint(&told);
        lab.fetch(&lab.trainer, "model", step);
        lab.fetch(&reader, "trainer/model", step);
        // The keepers have come with the reference.
        lab.publish(step + 1, &["--wait"]);
        assert_eq!(lab.trainer.json(&["ref", "adopt"])["references"], serde_json::json!([]));
    }
    lab.trainer.kill();
    lab.fetch(&lab.member("late", "worker"), "trainer/best", 0);
}

#[test]
fn a_keeper_that_is_off_does_not_make_a_removed_hosts_successor_start_again() {
    let mut lab = Lab::new();
    let mut store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    store.kill();
    lab.trainer.kill();
    lab.fleet.admin.json(&["fleet", "remove", "trainer"]);
    let old = replace(&mut lab);
    let told = until_told(&lab.trainer, "model", &old);
    assert_eq!(lab.trainer.failure(&["ref", "adopt", "model"])["exit"], 7);
    store.start(&LOOPBACK);
    lab.trainer.until_ok(&["fetch", &format!("{old}/model")]);
    lab.trainer.follow_hint(&told);
    lab.fetch(&lab.trainer, "model", 1);
}

#[test]
fn a_retagged_host_is_the_predecessor_of_one_with_its_new_tags() {
    let mut lab = Lab::new();
    let _store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    lab.fleet.admin.json(&["fleet", "retag", "trainer", "gpu,large"]);
    lab.fleet.admin.json(&["fleet", "remove", "trainer"]);
    let old = lab.trainer.node_id()[..10].to_owned();
    lab.trainer.kill();
    lab.trainer = lab.member("trainer", "gpu,large");
    lab.trainer.follow_hint(&until_told(&lab.trainer, "model", &old));
    lab.fetch(&lab.trainer, "model", 1);
}

#[test]
fn a_keeper_remembers_a_host_that_has_left_its_fleet() {
    let mut lab = Lab::new();
    let _store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    lab.trainer.json(&["fleet", "leave", "research"]);
    let old = replace(&mut lab);
    lab.trainer.follow_hint(&until_told(&lab.trainer, "model", &old));
    lab.fetch(&lab.trainer, "model", 1);
}

#[test]
fn nothing_passes_to_other_tags_from_a_renamed_member_or_against_the_policy() {
    let mut lab = Lab::new();
    let _store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    let inherits_nothing = |home: &Home| {
        assert_eq!(home.failure(&["fetch", "model"])["exit"], 3);
        assert_eq!(home.failure(&["ref", "adopt", "model"])["exit"], 3);
    };
    let renamed = lab.member("first", "gpu");
    renamed.json(&["publish", "model", "--file", &lab.save(2), "--keepers", "store", "--wait"]);
    lab.fleet.admin.json(&["fleet", "rename", "first", "second"]);
    inherits_nothing(&lab.member("first", "gpu"));

    let rule =
        "default = 'deny'\n[[rule]]\nfrom = 'tag:gpu'\nto = 'tag:store'\nservices = ['content']";
    let (old, token) = (replace(&mut lab), invite(&lab.fleet.admin, &["--tag", "guest"]));
    set_policy(&lab.fleet.admin, rule);
    until_told(&lab.trainer, "model", &old);
    assert_eq!(lab.trainer.failure(&["ref", "adopt"])["code"], "policy_denied");

    set_policy(&lab.fleet.admin, "default = 'allow'");
    lab.trainer.kill();
    lab.fleet.admin.json(&["fleet", "remove", &old, &lab.trainer.node_id()]);
    inherits_nothing(&member("trainer", &token));
}

#[test]
fn a_short_node_id_means_a_member_that_is_unknown_here_or_has_been_removed() {
    let mut lab = Lab::new();
    let store = lab.member("store", "store");
    lab.publish(1, &["--keepers", "store", "--wait"]);
    let short = lab.trainer.node_id()[..10].to_owned();
    lab.member("caller", "worker").json(&["ping", &short, "-c", "1"]);
    lab.trainer.kill();
    lab.fleet.admin.json(&["fleet", "remove", &short]);
    let listed = format!("{short}/model");
    for home in [&lab.member("reader", "worker"), &store] {
        lab.fetch(home, &listed, 1);
        assert_eq!(text(&home.json(&["ref", "history", &listed])["name"]), "model");
    }
}

#[test]
fn two_references_share_a_folder() {
    let lab = Lab::new();
    let out = lab.path("model");
    for (name, file) in [("weights", "1"), ("tokenizer", "1"), ("weights", "2")] {
        let folder = lab.path(&format!("{name}-{file}"));
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(format!("{folder}/{name}-{file}"), name).unwrap();
        lab.trainer.json(&["publish", name, "--file", &folder]);
        // Another spelling is the same reference.
        let what = if file == "1" { name.to_owned() } else { format!("trainer.research/{name}") };
        lab.trainer.json(&["fetch", &what, "-o", &out]);
    }
    let mut files: Vec<_> =
        std::fs::read_dir(out).unwrap().map(|it| it.unwrap().file_name()).collect();
    files.sort();
    assert_eq!(files, ["tokenizer-1", "weights-2"]);
}
