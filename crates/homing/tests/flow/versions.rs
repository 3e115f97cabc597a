//! Tests that the program's version is shown, for this program and for its peers.

use std::process::Command;

use homing_testing::until;

use crate::flow::fleet::invite;
use crate::flow::forward::pair;
use crate::support::{Home, finished};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_version_names_the_commit_and_its_date() {
    let mut git = Command::new("git");
    git.arg(concat!("--git-dir=", env!("CARGO_MANIFEST_DIR"), "/../../.git")).env("TZ", "UTC");
    git.args(["log", "-1", "--no-show-signature", "--abbrev=8", "--date=format-local:%F"]);
    // If git or the checkout is missing, the version names no commit.
    let commit = git.arg("--format= (%h %cd)").output().map_or_default(|done| done.stdout);
    let commit = String::from_utf8(commit).unwrap();
    let home = Home::of(env!("CARGO_BIN_EXE_homing").as_ref());
    assert_eq!(home.run(&["--version"]).stdout, format!("homing {VERSION}{}\n", commit.trim_end()));
}

#[test]
fn status_and_the_list_of_members_show_the_version_of_each_peer() {
    let (a, _b, _relay, _) = pair();
    a.json(&["fleet", "create", "research"]);
    let mut member = Home::new();
    member.start(&["--hostname", "worker", "--listen", "127.0.0.1:0", "--join", &invite(&a, &[])]);
    for (args, peer) in [(&["status"][..], "agent-b "), (&["fleet", "members"], "worker ")] {
        until(&format!("the version of {peer}is listed"), || {
            let table = a.run(args).stdout;
            let has = |start, end| table.lines().any(|l| l.starts_with(start) && l.ends_with(end));
            if has("NAME", "VERSION") && has(peer, VERSION) { Ok(()) } else { Err(table) }
        });
    }
    let narrow = finished(a.command(&["status"]).env("COLUMNS", "80").output().unwrap()).stdout;
    assert!(narrow.lines().next().unwrap().ends_with("VERSION"), "a table at 80 columns: {narrow}");
}
