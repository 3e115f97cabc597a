//! Homing's own secrets stay on their host, under any name and on every way out.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;

use super::expose::{get, pair};
use super::folders::{at, sh};
use crate::support::Home;

#[test]
fn secrets_leave_by_no_way_and_the_rest_of_a_project_does() {
    let (relay, _url, reader, owner) = pair();
    let project = tempfile::tempdir().unwrap();
    let (dir, root) = (project.path(), project.path().to_str().unwrap());
    sh(dir, "mkdir .git x; echo '{}' | tee keys.json identity.json run.log .env .git/config");
    owner.json(&["expose", root, "--name", "site", "--exclude", "*.log"]);

    owner.json(&["fleet", "create", "research"]);
    owner.json(&["key", "backup", &at(dir, "x/backup")]);
    let token = owner.run(&["fleet", "invite", "research"]).stdout;
    fs::write(dir.join("x/notes"), format!("join with {token}")).unwrap();
    fs::copy(relay.path("identity.json"), dir.join("x/other")).unwrap();
    let variables = at(owner.dir(), "variables");
    fs::write(&variables, "PIN=1234\n").unwrap();
    assert_eq!(
        owner.run(&["expose", "--name", "cat", "--env-file", &variables, "--", "cat"]).code,
        0
    );
    fs::copy(&variables, dir.join("x/copy")).unwrap();
    symlink(owner.path("homing.db"), dir.join("x/link")).unwrap();

    let refusal = owner.failure(&["publish", "project", "--file", root]);
    let listing = get(&reader, "site", "/x/").1;
    for name in ["backup", "notes", "other", "copy", "link"] {
        let file = at(dir, &format!("x/{name}"));
        assert!(refusal["hint"].as_str().unwrap().contains(name), "{name}: {refusal}");
        assert!(get(&reader, "site", &format!("/x/{name}")).0.contains(" 404 "), "{name}");
        assert!(!listing.contains(name), "{listing}");
        assert_eq!(owner.failure(&["send", "my-agent", "--file", &file])["code"], "usage");
        assert_eq!(owner.failure(&["content", "add", &file])["code"], "usage");
    }
    let body = json!({ "token": token }).to_string();
    for command in
        [&["send", "my-agent"][..], &["send", "my-agent", "--json-body"], &["topic", "pub", "news"]]
    {
        assert_eq!(
            owner.failure(&[command, &[body.as_str()]].concat())["why"],
            "it holds a fleet token"
        );
    }
    assert_eq!(get(&reader, "site", "/keys.json").1, "{}\n");
    assert!(get(&reader, "site", "/run.log").0.contains(" 404 "));

    symlink(relay.dir().parent().unwrap(), dir.join("outside")).unwrap();
    let publish = ["publish", "project", "--file", root, "--exclude", "x"];
    let published = owner.json(&publish);
    let warnings = published["warnings"].to_string();
    assert!([".env", ".git", "outside"].iter().all(|name| warnings.contains(name)), "{published}");
    assert_eq!(reader.json(&["fetch", "agent-b/project"])["files"], 3);
    assert_eq!(owner.json(&[&publish[..], &["--exclude", "!.git"]].concat())["files"], 4);
}

#[test]
fn no_agents_home_or_socket_is_exposed() {
    let (relay, _url, reader, owner) = pair();
    let place = Home::new();
    for home in [&owner, &relay] {
        let socket = format!("unix:{}", at(home.dir(), "homing.sock"));
        for command in [
            &["expose", "--name", "own", home.dir().to_str().unwrap()][..],
            &["expose", "--name", "own", &socket],
            &["listen", "own", "--to", &socket],
        ] {
            assert!(owner.failure(command)["why"].to_string().contains("is an agent's"));
        }
    }
    owner.json(&["expose", &format!("unix:{}", at(place.dir(), "later")), "--http"]);
    symlink(owner.path("homing.sock"), place.path("later")).unwrap();
    assert!(!get(&reader, "later", "/v1/services").1.contains("homing.services"));

    sh(place.dir(), "mkdir -p old/inbox; touch old/homing.db old/daemon.pid old/inbox/letter");
    let exposed = owner.json(&["expose", place.dir().to_str().unwrap(), "--name", "all"]);
    assert_eq!(exposed["withheld"], json!(["\"old\" is an agent's home"]));
    assert!(get(&reader, "all", "/old/inbox/letter").0.contains(" 404 "));
}

#[test]
fn a_repeated_flag_keeps_what_was_excluded_by_hand() {
    let (_relay, _url, reader, owner) = pair();
    let project = tempfile::tempdir().unwrap();
    let root = project.path().to_str().unwrap();
    sh(project.path(), "echo text | tee run.log draft");
    let status = |path: &str| get(&reader, "site", path).0;

    // What only the flag has excluded is served once the flag says so.
    let flag = format!("site={root}");
    owner.json(&["up", "--expose", &format!("{flag} --exclude draft")]);
    let plan = owner.json(&["up", "--expose", &flag, "--dry-run"]);
    assert_eq!(plan["gains"], json!(["the callers of site: the files that match draft"]));
    owner.json(&["up", "--expose", &flag]);
    assert!(status("/draft").contains(" 200 "));

    owner.json(&["expose", root, "--name", "site", "--replace", "--exclude", "*.log"]);
    owner.json(&["up", "--expose", &format!("{flag} --exclude '*.log' --exclude draft")]);
    for command in ["up", "restart", "restart"] {
        owner.json(&[command, "--expose", &flag]);
        reader.json(&["wait", "online", "agent-b", "--timeout", "30s"]);
        assert!(status("/run.log").contains(" 404 "), "after {command}");
    }

    owner.json(&["expose", root, "--name", "site", "--drop", "exclude=*.log"]);
    assert!(status("/run.log").contains(" 200 "));
}
