//! `homing audit` and `homing verify` with real daemons on loopback.

use homing_testing::until;

use crate::support::{Home, agent, establish_trust, relay};

#[test]
fn what_an_agent_does_is_logged_cosigned_and_provable_without_a_daemon() {
    let (_relay, url) = relay();
    let (mut a, b) = (agent("agent-a", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    let entries = a.json(&["audit", "log", "--kind", "trust"]);
    let entries = entries["entries"].as_array().unwrap();
    let mutual = entries.iter().find(|e| e["fact"]["to"] == "mutual").unwrap();
    assert_eq!(mutual["subject"], b.node_id());
    let index = mutual["index"].to_string();
    // The other side cosigns within a few seconds.
    let file = a.path("proof.json").to_str().unwrap().to_owned();
    let verified = until("the checkpoint is cosigned", || {
        assert_eq!(a.json(&["audit", "prove", &index, "--to", &file])["file"], file.as_str());
        let verified = b.json(&["verify", &file]);
        if verified["cosigned"].as_array().unwrap().is_empty() {
            Err(verified)
        } else {
            Ok(verified)
        }
    });
    assert_eq!(verified["cosigned"][0]["witness"], b.node_id());
    assert_eq!(
        (&verified["owner"], &verified["entry"]["leaf"]),
        (&a.node_id().into(), &mutual["leaf"])
    );
    // Peer names need a running daemon; node IDs always work.
    let named = a.json(&["audit", "history", "agent-b"]);
    assert!(named["entries"].as_array().unwrap().iter().all(|e| e["subject"] == b.node_id()));
    assert!(!named["entries"].as_array().unwrap().is_empty(), "{named}");
    assert_eq!(a.failure(&["audit", "history", "nobody"])["code"], "not_found");
    a.kill();
    let narrow = a.command(&["audit", "log"]).env("COLUMNS", "80").output().unwrap().stdout;
    let count = a.json(&["audit", "log"])["entries"].as_array().unwrap().len();
    assert!(String::from_utf8(narrow).unwrap().lines().count() <= count + 2, "one row each");
    assert_eq!(a.json(&["audit", "verify"])["owner"], a.node_id());
    let export = a.path("export").to_str().unwrap().to_owned();
    assert!(a.json(&["audit", "export", &export])["entries"].as_u64() > Some(1));
    assert_eq!(a.json(&["audit", "verify", &export])["owner"], a.node_id());
    let history = a.json(&["audit", "history", &b.node_id()[..10]]);
    assert!(!history["entries"].as_array().unwrap().is_empty(), "{history}");
    // Changing one character invalidates the proof.
    let text = std::fs::read_to_string(&file).unwrap();
    let at = text.find("\"entry\": \"").unwrap() + 200;
    let other = if &text[at..=at] == "A" { "B" } else { "A" };
    std::fs::write(&file, format!("{}{other}{}", &text[..at], &text[at + 1..])).unwrap();
    assert_eq!(b.failure(&["verify", &file])["code"], "audit_chain_broken");
    assert_eq!(a.failure(&["audit", "prove", "99999"])["code"], "not_found");
}

pub(crate) fn reports(home: &Home, text: &str) -> bool {
    home.json(&["info"]).to_string().contains(text)
}

#[test]
fn a_log_that_cannot_be_opened_at_startup_catches_up_later() {
    let mut home = Home::new();
    home.json(&["key", "init"]);
    std::fs::create_dir_all(home.path("audit/lock")).unwrap();
    home.start(&["--hostname", "owner", "--listen", "127.0.0.1:0"]);
    home.json(&["publish", "plan", "bafkqaaa"]);
    assert!(reports(&home, "audit_delayed"));
    std::fs::remove_dir(home.path("audit/lock")).unwrap();
    until("the health item to clear", || !reports(&home, "audit_delayed"));
    let recent = || home.json(&["audit", "log", "--kind", "reference", "--since", "1h"]);
    until("the entry", || recent()["entries"].as_array().unwrap().len() == 1);
    home.json(&["audit", "verify"]);
}
