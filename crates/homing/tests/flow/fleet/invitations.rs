//! Join windows, extensions and closures.

use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, ping, text, until_members, until_state};
use crate::support::Home;

const OFFLINE: [&str; 4] = ["fleet", "invite", "--relay", "https://127.0.0.1:1/"];

fn listed(home: &Home, id: &Value) -> Value {
    let details = home.json(&["fleet", "show"]);
    details["invitations"].as_array().unwrap().iter().find(|it| it["id"] == *id).unwrap().clone()
}

#[test]
fn members_stay_unless_the_invitation_is_given_an_expiry() {
    let home = Home::new();
    home.json(&["fleet", "create", "research"]);
    let said = home.run(&OFFLINE).stderr;
    assert!(
        said.contains("until they are removed") && said.contains("fleet relay trust"),
        "{said}"
    );
    let with = |flags: &[&str]| home.json(&[&OFFLINE[..], flags].concat());
    assert_eq!(with(&["--window", "1h"])["lasting"], true);
    assert!(text(&with(&["--expires", "never"])["expires"]).starts_with("9000-"));
    let both = home.run(&[&OFFLINE[..], &["--window", "1h", "--expires", "1h"]].concat());
    assert_eq!(both.code, 2);

    let ending = with(&["--expires", "1d"]);
    assert_eq!(ending["lasting"], Value::Null);
    let id = text(&ending["id"]);
    let extend = |flags: &[&str]| home.json(&[&["fleet", "extend", &id[..10]], flags].concat());
    let shorter = extend(&["--expires", "1h"]);
    assert_eq!(shorter["change"]["changed"], false);
    assert_eq!(shorter["expires"], ending["expires"]);
    assert!(text(&extend(&["--expires", "2d"])["expires"]) > text(&ending["expires"]));
    assert_eq!(extend(&["--window", "1h"])["lasting"], true);
    assert_eq!(listed(&home, &ending["id"])["lasting"], true);

    assert_eq!(home.failure(&["fleet", "close", &id])["code"], "daemon_not_running");
    home.json(&["fleet", "revoke", &id]);
    let revoked = home.failure(&["fleet", "extend", &id, "--window", "9d"]);
    assert_eq!(revoked["code"], "invitation_invalid");
}

#[test]
fn an_extension_reaches_the_members_and_refreshes_the_token() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--expires", "1d"]);
    let early = member("early", &token);
    ping(&early, "laptop.research");
    let extended = admin.json(&["fleet", "extend", &token, "--expires", "9d"]);
    let late = member("late", &text(&extended["token"]));
    ping(&late, "early.research");
    for home in [&early, &late] {
        home.until_json(&["fleet", "list"], |list| {
            list["fleets"][0]["membership"]["renewable_until"] == extended["expires"]
        });
    }
}

#[test]
fn a_closed_invitation_keeps_its_members_and_admits_nobody_else() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--expires", "1d"]);
    let early = member("early", &token);
    let id = until_members(admin, 2)[0]["invitation"].take();
    assert_eq!(admin.until_ok(&["fleet", "close", &token])["changed"], true);
    assert_eq!(admin.json(&["fleet", "close", &token])["changed"], false);
    let status = listed(admin, &id);
    assert_eq!((&status["closed"], &status["members"]), (&json!(true), &json!(1)));

    early.until_json(&["fleet", "show"], |it| it["invitations"].to_string().contains("closed"));
    until_state(&early, "member");
    ping(&early, "laptop.research");
    let join = [&["up", "--join", &token], &LOOPBACK[..]].concat();
    let refused = Home::new().until_error(&join, "invitation_invalid");
    assert!(text(&refused["why"]).contains("closed"), "{refused}");
}
