//! A set-up script can run twice, and each of its commands foresees what it changes.

use serde_json::json;

use super::{Fleet, LOOPBACK, echoes, expose_echo, invite, member, open, text, write};
use crate::support::Home;

/// Asserts that a command and its dry run both find a change, and that neither does afterwards.
#[track_caller]
fn changes_once(home: &Home, command: &[&str]) -> serde_json::Value {
    let dry_run = [command, &["--dry-run"]].concat();
    for _ in 0..2 {
        assert_eq!(home.json(&dry_run)["changed"], true, "{command:?}");
    }
    let first = home.json(command);
    assert_eq!(first["changed"], true, "{first}");
    for repeated in [&dry_run[..], command] {
        let again = home.json(repeated);
        assert_eq!(again["changed"], false, "{repeated:?}: {again}");
    }
    first
}

#[test]
fn the_administrators_commands_change_something_only_once() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let policy = write(admin, "shop.toml", "default = \"deny\"\n");
    let key = admin.path("ci.key").display().to_string();

    changes_once(admin, &["fleet", "create", "shop", "--trust-relay"]);
    changes_once(admin, &["fleet", "policy", "set", &policy, "--fleet", "shop"]);
    changes_once(admin, &["fleet", "delegate", "ci", "--to", &key, "--fleet", "shop"]);
    changes_once(admin, &["fleet", "offer", "none", "--fleet", "shop"]);
    changes_once(admin, &["expose", "8080", "--name", "web", "--sticky"]);
    changes_once(admin, &["expose", "8081", "--name", "web", "--replace"]);
    assert_eq!(admin.json(&["expose", "list"])["services"][0]["sticky"], true);
    changes_once(admin, &["expose", "8081", "--name", "web", "--drop", "sticky"]);

    let workers = ["fleet", "invite", "shop", "--label", "workers", "--tag", "worker"];
    let first = changes_once(admin, &workers);
    assert_eq!(admin.json(&workers)["id"], first["id"]);
    member("worker", &text(&admin.json(&workers)["token"]));

    // Other terms make another invitation, and close the earlier one.
    let second = changes_once(admin, &[&workers[..], &["--tag", "gpu"]].concat());
    assert_ne!(second["id"], first["id"]);
    assert!(second["plan"]["changes"].to_string().contains("close"), "{second}");

    // The order of a list does not matter.
    let may_use = |list| ["fleet", "invite", "shop", "--label", "users", "--may-use", list];
    changes_once(admin, &may_use("web,db"));
    assert_eq!(admin.json(&may_use("db,web"))["changed"], false);
}

#[test]
fn a_key_is_replaced_only_when_that_is_asked_for() {
    let (home, folder) = (Home::new(), tempfile::tempdir().unwrap());
    let [secret, key] =
        ["secret", "key"].map(|name| folder.path().join(name).display().to_string());
    let contents = || [&secret, &key].map(|path| std::fs::read(path).unwrap());
    let issue = ["key", "issue", "worker", "--root", &secret, "--output", &key];
    let set_up = || {
        [&["key", "owner-secret", &secret], &issue[..]].map(|it| home.json(it)["changed"] == true)
    };

    assert_eq!(set_up(), [true, true]);
    let before = contents();
    assert_eq!((set_up(), contents()), ([false, false], before.clone()));
    assert_eq!(home.json(&[&issue[..], &["--renew"]].concat())["changed"], true);
    assert_ne!(contents(), before);
}

#[test]
fn up_restarts_only_for_a_setting_and_names_what_that_closes() {
    let fleet = Fleet::new();
    let (db, token) = (Home::new(), invite(&fleet.admin, &["--tag", "db"]));
    let up = [&["up", "--hostname", "db"], &LOOPBACK[..]].concat();
    let pid = changes_once(&db, &[&up[..], &["--join", &token]].concat())["pid"].take();

    let newer = invite(&fleet.admin, &["--tag", "db", "--tag", "backup"]);
    let socket = format!("unix:{}=laptop/web", db.path("web.sock").display());
    for flags in [["--join", &newer], ["--expose", "web=8080"], ["--forward", &socket]] {
        assert_eq!(changes_once(&db, &[&up[..], &flags].concat())["pid"], pid);
    }

    expose_echo(&db, &["postgres"]);
    let idle = homing_testing::until("a stream opens", || open(&fleet.admin, "db", "postgres"));
    std::fs::write(db.path("config.toml"), "drain.grace = \"7s\"\n").unwrap();
    let is_named = |plan: &serde_json::Value| {
        let cut = plan["cuts"][0].as_str().unwrap_or_default();
        cut.starts_with("connection from laptop") && cut.ends_with("to postgres")
    };
    db.until_json(&[&up[..], &["--dry-run"]].concat(), is_named);
    assert!(echoes(&idle));
    assert_ne!(changes_once(&db, &up)["pid"], pid);
    assert_eq!(db.json(&["forward", "list"])["forwards"][0]["to"], "laptop/web");
}

#[test]
fn a_command_finds_its_home_without_the_variable() {
    let mut command = std::process::Command::new(crate::support::binary());
    let printed = command.env_clear().args(["config", "list", "--json"]).output().unwrap();
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).unwrap().unwrap();
    let listed: serde_json::Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert_eq!(listed["file"], json!(user.dir.join(".homing/config.toml")));
}
