//! Tests declared services and cards, and the warning about those that a move left behind.

use homing_testing::until;
use serde_json::Value;

use crate::support::{self, Home, Running, agent, establish_trust, relay};

const UP: [&str; 3] = ["up", "--listen", "127.0.0.1:0"];

/// Lists the exposed services as `NAME:SOURCE`.
fn sources(home: &Home) -> Vec<String> {
    let list = home.json(&["expose", "ls"]);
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
fn declarations_outlast_a_restart_from_elsewhere_and_hide_saved_services() {
    let home = Home::new();
    home.json(&UP);
    expose_echo(&home, "site");
    assert_eq!(home.failure(&["up", "--expose", "web=9"])["exit"], 8);
    assert_eq!(home.failure(&["restart", "--expose", "a=/no/such"])["code"], "config_invalid");

    std::fs::create_dir(home.path("public")).unwrap();
    let declare = |verb: &str| {
        let flags = ["--expose", "site=./public", "--expose", "db=9 --unlisted --require tpm"];
        let mut command = home.command(&[&[verb][..], &flags].concat());
        support::finished(command.current_dir(home.dir()).output().unwrap())
    };
    assert_eq!(declare("restart").code, 0);
    assert!(declare("up").stdout.starts_with("unchanged"));
    expose_echo(&home, "other");
    home.json(&["restart"]);
    assert_eq!(sources(&home), ["db:flag", "other:saved", "site:flag"]);
    assert!(home.run(&["expose", "list"]).stdout.contains("requires tpm"));
    assert_eq!(home.failure(&["expose", "rm", "site"])["exit"], 8);
    assert_eq!(home.failure(&["expose", "9", "--name", "site"])["exit"], 8);

    std::fs::remove_dir(home.path("public")).unwrap();
    let error = home.failure(&["restart"]);
    assert!(error["hint"].as_str().unwrap().ends_with("restart --expose ''"), "{error}");
    home.json(&["restart", "--expose", ""]);
    assert_eq!(sources(&home), ["other:saved", "site:saved"]);
}

#[test]
fn the_environment_and_the_file_declare_services_too() {
    let mut home = Home::new();
    std::fs::create_dir(home.path("public")).unwrap();
    std::fs::write(home.path("config.toml"), "expose = [\"site=public\"]\n").unwrap();
    home.json(&UP);
    assert_eq!(sources(&home), ["site:file"]);

    home.variables.push(("HOMING_EXPOSE", "cut=-- cut -d, -f1; web=9".into()));
    assert_eq!(home.failure(&["up"])["exit"], 8);
    home.json(&["restart"]);
    home.variables.clear();
    home.json(&["restart"]);
    assert_eq!(sources(&home), ["cut:env", "web:env"]);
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
