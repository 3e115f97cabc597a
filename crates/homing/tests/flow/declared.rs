//! Tests the services and cards that a start is given, and the warning about those that
//! a move left behind.

use homing_testing::until;
use serde_json::Value;

use crate::support::{self, Home, Running, agent, establish_trust, relay};

const UP: [&str; 3] = ["up", "--listen", "127.0.0.1:0"];

/// Lists the exposed services as `NAME:SOURCE`.
fn sources(home: &Home) -> Vec<String> {
    let list = home.json(&["expose", "list"]);
    let row = |service: &Value| {
        format!("{}:{}", service["name"].as_str().unwrap(), service["source"].as_str().unwrap())
    };
    list["services"].as_array().unwrap().iter().map(row).collect()
}

/// Returns the text of the health item about missing services.
fn missing(home: &Home) -> Option<String> {
    let status = home.json(&["status"]);
    let mut items = status["health"].as_array()?.iter();
    Some(items.find(|item| item["code"] == "services_missing")?["text"].as_str()?.to_owned())
}

fn expose_echo(home: &Home, name: &str) {
    assert_eq!(home.run(&["expose", "--name", name, "--", "echo", "saved"]).code, 0);
}

/// Runs a command that must succeed in the home, and returns all that it says.
fn says(home: &Home, args: &[&str]) -> String {
    let done = support::finished(home.command(args).current_dir(home.dir()).output().unwrap());
    assert_eq!(done.code, 0, "{args:?}: {done:?}");
    done.stdout + &done.stderr
}

fn expect_said(home: &Home, args: &[&str], text: &str) {
    let said = says(home, args);
    assert!(said.contains(text), "{args:?}: {said}");
}

fn write_card(home: &Home) -> String {
    let file = home.path("agent-card.json").display().to_string();
    home.json(&["card", "init", &file, "--title", "Worker", "--url", "https://a.example.com/"]);
    file
}

#[test]
fn a_bad_declaration_starts_nothing() {
    let home = Home::new();
    std::fs::write(home.path("empty.json"), "{}").unwrap();
    let empty = home.path("empty.json").display().to_string();
    for flags in [
        ["--expose", "8080"],
        ["--expose", "web=etc"],
        ["--expose", "site=/no/such/directory"],
        ["--expose", "tool=-- no-such-program"],
        ["--expose", "web=http://127.0.0.1:9 --tcp"],
        ["--card", "/no/such/card.json"],
        ["--card", empty.as_str()],
    ] {
        let error = home.failure(&[&UP[..], &flags].concat());
        assert_eq!(error["code"], "config_invalid", "{flags:?}: {error}");
    }
    assert!(!home.path("identity.json").exists() && !home.path("up.toml").exists());
}

#[test]
fn flags_add_to_the_list_that_expose_changes() {
    let home = Home::new();
    home.json(&[&UP[..], &["--expose", "first=9"]].concat());
    expect_said(&home, &["up", "--expose", "web=9"], "first (down), web (down)");
    expect_said(&home, &["up", "--expose", "web=8"], "changed web: the target");
    assert_eq!(home.failure(&["restart", "--expose", "a=/no/such"])["code"], "config_invalid");
    home.failure(&["restart", "--expose", "a=9", "--card", "/no/such"]);

    expose_echo(&home, "site");
    std::fs::create_dir(home.path("public")).unwrap();
    let flags = "--expose=site=./public; db=9 --unlisted --require tpm";
    expect_said(&home, &["restart", flags], "changed site");
    expect_said(&home, &["up", flags], "unchanged");
    assert_eq!(home.failure(&["expose", "9", "--name", "site"])["exit"], 8);
    home.json(&["expose", "7", "--name", "web", "--replace"]);
    home.json(&["expose", "rm", "first"]);
    home.json(&["restart"]);
    assert_eq!(sources(&home), ["db:flag", "site:flag", "web:saved"]);
    expect_said(&home, &["expose", "list"], "requires tpm");

    expect_said(&home, &["restart", "--expose", ""], "removed site");
    assert_eq!(sources(&home), ["web:saved"]);
}

#[test]
fn simultaneous_starts_each_add_their_service() {
    let home = Home::new();
    let flags = ["a=1", "b=2", "c=3", "d=4"];
    for mut start in flags.map(|flag| home.command(&["up", "--expose", flag]).spawn().unwrap()) {
        assert!(start.wait().unwrap().success());
    }
    home.json(&["expose", "rm", "b"]);
    home.json(&["restart"]);
    assert_eq!(sources(&home), ["a:flag", "c:flag", "d:flag"]);
}

#[test]
fn a_failed_start_changes_no_service() {
    let home = Home::new();
    home.json(&["up", "--expose", "db=9 --require tpm"]);
    home.json(&["down"]);
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap().to_string();
    home.failure(&["up", "--listen", &listen, "--expose", "db=9 --require none, web=8"]);
    home.json(&["up"]);
    assert_eq!(sources(&home), ["db:flag"]);
    expect_said(&home, &["expose", "list"], "requires tpm");
}

#[test]
fn a_key_is_added_in_place_and_never_dropped_unasked() {
    let home = Home::new();
    says(&home, &["up", "--expose", "env=-- /usr/bin/env"]);
    expect_said(&home, &["expose", "--env", "KEY=1", "--", "/usr/bin/env"], "changed:    --env");
    home.json(&["restart"]);
    let dropped = home.run(&["expose", "--", "/usr/bin/env"]);
    assert!(dropped.code == 8 && dropped.stderr.contains("--env"), "{dropped:?}");
}

#[test]
fn a_broken_service_never_stops_the_agent() {
    let home = Home::new();
    std::fs::create_dir(home.path("public")).unwrap();
    let settings = "expose = ['a=public', 'b=-- no-such-program', 'c=--http -- cat']";
    std::fs::write(home.path("config.toml"), settings).unwrap();
    let boot = ["up", "--expose", "d=public"];
    expect_said(&home, &boot, "--http cannot be used");
    std::fs::remove_dir(home.path("public")).unwrap();
    home.json(&["restart"]);
    home.json(&["down"]);
    expect_said(&home, &boot, "is not a directory");
    assert_eq!(sources(&home), ["a:file", "b:file", "c:file", "d:flag"]);
    assert_eq!(home.failure(&["config", "validate"])["code"], "config_invalid");
    home.json(&["expose", "rm", "c"]);
    assert!(!home.json(&["status"]).to_string().contains("services_not_exposed"));
}

#[test]
fn a_command_line_applies_at_every_start_and_takes_its_services_with_it() {
    let mut home = Home::new();
    home.start(&["--expose", "a=1, b=2"]);
    expect_said(&home, &["expose", "rm", "a"], "takes a from the daemon's command line");
    home.json(&["restart", "--expose", "c=3"]);
    assert_eq!(sources(&home), ["a:flag", "b:flag", "c:flag"]);
    home.kill();
    home.start(&["--expose", "b=2, c=4"]);
    assert!(home.json(&["status"]).to_string().contains("removed a,"));
    expose_echo(&home, "d");
    home.kill();
    home.start(&[]);
    assert_eq!(sources(&home), ["c:flag", "d:saved"]);
    assert_eq!(home.json(&["expose", "list"])["services"][0]["target"]["port"], 3);
}

#[test]
fn services_that_the_last_release_saved_as_flags_join_the_list() {
    let home = Home::new();
    let flags = "name = 'old'\nexpose = ['db=9 --require tpm', 'gone=--cwd /no/such -- /bin/cat']";
    std::fs::write(home.path("up.toml"), flags).unwrap();
    std::fs::write(home.path("config.toml"), "expose = ['overridden=9']").unwrap();
    home.json(&["up", "--expose", "web=8"]);
    home.json(&["expose", "rm", "gone"]);
    assert_eq!(home.json(&["restart"])["info"]["name"], "old");
    assert_eq!(sources(&home), ["db:flag", "web:flag"]);
    expect_said(&home, &["expose", "list"], "requires tpm");
}

#[test]
fn the_environment_and_the_file_declare_services_too() {
    let mut home = Home::new();
    std::fs::create_dir(home.path("public")).unwrap();
    std::fs::write(home.path("config.toml"), "expose = [\"site=public\"]\n").unwrap();
    home.json(&UP);
    assert_eq!(sources(&home), ["site:file"]);

    home.variables.push(("HOMING_EXPOSE", "cut=-- cut -d, -f1; web=9".into()));
    expect_said(&home, &["up"], "removed site, which came from config.toml");
    home.variables.clear();
    home.json(&["up", "--expose", "db=9"]);
    expect_said(&home, &["expose", "rm", "web"], "takes web from HOMING_EXPOSE");
    home.json(&["restart"]);
    assert_eq!(sources(&home), ["cut:env", "db:flag", "web:env"]);
}

#[test]
fn a_successor_offers_what_is_declared_and_names_what_is_missing() {
    let (relay, url) = relay();
    let (caller, mut first) = (agent("caller", &url), agent("worker", &url));
    establish_trust(&caller, &first, "worker");
    let card = write_card(&first);
    let _held =
        Running(first.command(&["expose", "9", "--name", "job", "--foreground"]).spawn().unwrap());
    first.until_json(&["info"], |info| info["services"][0] == "job");
    for name in ["greet", "lost", "removed", "unwanted"] {
        expose_echo(&first, name);
    }
    first.json(&["expose", "rm", "removed"]);
    first.json(&["card", "publish", &card]);
    // Only the last record has the card, and the relay must have it.
    relay.until_json(&["resolve", &first.node_id()], |record| !record["card"].is_null());
    first.kill();

    let start = [&UP[..], &["--hostname", "worker", "--relay", &url]].concat();
    let second = first.with_same_key();
    second.json(&[&start[..], &["--expose", "greet=-- echo new"]].concat());
    let text = until("the warning", || missing(&second).filter(|text| text.contains("the card")));
    assert!(text.contains("expose TARGET --name lost") && text.contains("unwanted"), "{text}");
    assert!(["greet", "job", "removed"].iter().all(|name| !text.contains(name)), "{text}");
    assert_eq!(sources(&second), ["greet:flag"]);
    until("the declared service answers", || {
        let done = caller.run(&["connect", "worker", "greet"]);
        assert!(!done.stderr.contains("no_such_service"), "{done:?}");
        (done.stdout == "new\n").then_some(())
    });

    second.json(&["expose", "9", "--name", "lost"]);
    let restarted = second.run(&["restart", "--card", &card]);
    assert!(restarted.stderr.contains("expose rm unwanted"), "{restarted:?}");
    second.json(&["expose", "rm", "unwanted"]);
    assert_eq!(missing(&second), None);
    let served = second.json(&["api", "/v1/card"]);
    assert!(served["text"].as_str().unwrap().contains("signatures"), "{served}");
    assert_eq!(second.failure(&["card", "publish", "--withdraw"])["exit"], 8);
}

#[test]
fn a_successor_that_first_ran_without_a_relay_still_names_what_is_missing() {
    let (relay, url) = relay();
    let mut first = agent("worker", &url);
    expose_echo(&first, "lost");
    relay.until_json(&["resolve", &first.node_id()], |record| record["services"][0] == "lost");
    first.kill();

    let second = first.with_same_key();
    second.json(&UP);
    // This waits for a record, which is stored and outranks the first host's.
    expose_echo(&second, "other");
    second.json(&["restart", "--relay", &url]);
    let text = until("the warning", || missing(&second));
    assert!(text.contains("--name lost"), "{text}");
}

#[test]
fn up_lists_the_services_and_warns_only_of_a_script_that_is_plainly_missing() {
    let home = Home::new();
    std::fs::write(home.path("here.sh"), "").unwrap();
    let run = |args: &[&str]| {
        let done = support::finished(home.command(args).current_dir(home.dir()).output().unwrap());
        assert_eq!((done.code, done.stderr.matches("does not exist").count()), (0, 1), "{done:?}");
        assert!(done.stderr.contains("/typo.sh, which"), "{done:?}");
        done.stdout
    };
    let services = "a=-- sh typo.sh; b=-- sh here.sh out.sh; c=-- sh -c x.sh; d=-- echo x.sh";
    let printed = run(&[&UP[..], &["--expose", services]].concat());
    assert!(printed.contains("services   a, b, c, d\n"), "{printed}");
    run(&["expose", "--name", "e", "--", "sh", "typo.sh"]);
    run(&["mcp", "expose", "--", "sh", "-u", "typo.sh"]);
}
