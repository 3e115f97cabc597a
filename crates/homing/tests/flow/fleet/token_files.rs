//! The daemon watches the file that its token came from.

use std::fs;
use std::os::unix::fs::symlink;

use homing_testing::until;
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, text, write};
use crate::support::{Home, finished};

#[track_caller]
fn until_tag(home: &Home, tag: &str) {
    let has_tag = |list: &Value| list["fleets"][0]["membership"]["tags"] == json!([tag]);
    home.until_json(&["fleet", "list"], has_tag);
}

#[track_caller]
fn until_logged(home: &Home, text: &str) {
    until(text, || fs::read_to_string(home.path("daemon.log")).unwrap().contains(text));
}

#[test]
fn a_replaced_file_is_picked_up_and_a_bad_one_changes_nothing() {
    let Fleet { admin, .. } = &Fleet::new();
    let [first, second, third] = ["first", "second", "third"].map(|t| invite(admin, &["--tag", t]));
    let (worker, file) = (Home::new(), write(admin, "token", &first));
    let up = [&["up", "--join", &file], &LOOPBACK[..]].concat();
    worker.json(&up);
    fs::rename(write(admin, "next", &second), &file).unwrap();
    until_tag(&worker, "second");

    fs::write(&file, &third[..third.len() / 2]).unwrap();
    until_logged(&worker, "ignoring the token file");
    let stranger = Home::new();
    stranger.json(&["fleet", "create", "other"]);
    let foreign = stranger.json(&["fleet", "invite", "other", "--relay", "https://127.0.0.1:9/"]);
    fs::write(&file, text(&foreign["token"])).unwrap();
    until_logged(&worker, "ignoring a token of another fleet");
    assert_eq!(worker.json(&["fleet", "list"])["fleets"].as_array().unwrap().len(), 1);

    fs::remove_file(&file).unwrap();
    worker.json(&["down"]);
    worker.json(&up);
    until_tag(&worker, "second");
    fs::write(&file, &third).unwrap();
    until_tag(&worker, "third");
}

#[test]
fn a_swapped_symlink_is_followed_until_the_agent_leaves() {
    let Fleet { admin, .. } = &Fleet::new();
    // This is how Kubernetes updates a mounted secret.
    let swap = |tag: &str| {
        fs::create_dir(admin.path(tag)).unwrap();
        write(admin, &format!("{tag}/token"), &invite(admin, &["--tag", tag]));
        symlink(tag, admin.path("..next")).unwrap();
        fs::rename(admin.path("..next"), admin.path("..data")).unwrap();
    };
    swap("first");
    symlink("..data/token", admin.path("token")).unwrap();
    let worker = Home::new();
    let start = |verb| {
        let mut command = worker.command(&[&[verb], &LOOPBACK[..]].concat());
        let done = finished(command.env("HOMING_JOIN_FILE", admin.path("token")).output().unwrap());
        assert!(done.code == 0 && !done.stderr.contains("HOMING_JOIN_FILE"), "{done:?}");
    };
    start("up");
    until_tag(&worker, "first");
    swap("second");
    until_tag(&worker, "second");

    worker.json(&["fleet", "leave"]);
    swap("third");
    start("restart");
    assert_eq!(worker.json(&["fleet", "list"])["fleets"], json!([]));
}

#[test]
fn an_empty_token_file_is_called_empty() {
    let home = Home::new();
    let error = home.failure(&["up", "--join", &write(&home, "token", "\n")]);
    assert!(error["code"] == "usage" && text(&error["message"]).ends_with("is empty"), "{error}");
}
