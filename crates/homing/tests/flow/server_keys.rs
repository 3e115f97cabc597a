//! Tests that a server gets its keys, from flags or from an assistant's file, and nobody else does.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use homing_api::{Client, operations};
use homing_testing::until;
use serde_json::{Value, json};

use crate::support::{Finished, Home, agent, establish_trust, finished, relay};

/// A part of every secret that the tests plant.
const PLANTED: &str = "s3cret";

/// Runs a command in the home's directory, from a shell that has these variables.
fn in_shell(home: &Home, variables: &[(&str, &str)], args: &[&str]) -> Finished {
    let mut command = home.command(args);
    command.envs(variables.iter().copied()).current_dir(home.dir()).stdin(Stdio::null());
    let done = finished(command.output().unwrap());
    assert!(!format!("{done:?}").contains(PLANTED), "{done:?}");
    done
}

fn succeed(home: &Home, variables: &[(&str, &str)], args: &[&str]) -> Finished {
    let done = in_shell(home, variables, args);
    assert_eq!(done.code, 0, "{done:?}");
    done
}

/// Returns what a service of `host` prints.
fn printed(caller: &Home, service: &str) -> String {
    until("the service answers", || {
        Some(caller.run(&["connect", "host", service]).stdout).filter(|it| !it.is_empty())
    })
}

fn expect_nothing_shown(home: &Home) {
    for args in [&["logs"][..], &["expose", "list"], &["config", "list"], &["status"], &["doctor"]]
    {
        in_shell(home, &[], args);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = Client::new(home.path("homing.sock"));
    for path in [operations::CONFIG, operations::SERVICES] {
        let shown = runtime.block_on(client.fetch::<Value>(path)).unwrap().to_string();
        assert!(!shown.contains(PLANTED), "{shown}");
    }
}

#[test]
fn a_command_gets_its_variables_whichever_shell_starts_the_daemon() {
    let host = Home::offline();
    succeed(&host, &[("OTHER_TOKEN", "s3cret-other")], &["up", "--hostname", "host"]);
    succeed(&host, &[], &["expose", "--name", "all", "--", "env"]);
    assert!(!printed(&host, "all").contains("OTHER_TOKEN"));

    fs::create_dir(host.path("bin")).unwrap();
    std::os::unix::fs::symlink("/bin/sh", host.path("bin/own-shell")).unwrap();
    fs::write(host.path("keys.env"), "\u{feff}export A='s3cret-a' # why\r\nB=lost\r\n").unwrap();
    let path = format!("{}:/usr/bin:/bin", host.path("bin").display());
    let flags = "expose --name own --env-file keys.env --env B=s3cret-b --env C --cwd gone/.. --";
    let script = "echo $A $B $C >&2; echo $A $B $C $OTHER_TOKEN $HOMING_SERVICE";
    let args: Vec<_> = flags.split(' ').chain(["own-shell", "-c", script]).collect();
    assert!(in_shell(&host, &[("PATH", &path)], &args).stderr.contains("--env C has no value"));
    succeed(&host, &[("PATH", &path), ("C", "s3cret-c")], &args);
    assert_eq!(printed(&host, "own"), "s3cret-a s3cret-b s3cret-c own\n");

    host.json(&["restart"]);
    fs::write(host.path("keys.env"), "A=s3cret-new").unwrap();
    assert_eq!(printed(&host, "own"), "s3cret-new s3cret-b s3cret-c own\n");
    expect_nothing_shown(&host);
}

#[test]
fn a_declaration_keeps_its_hidden_values_through_a_restart() {
    let host = Home::offline();
    let text = "a=--env A=s3cret-a -- sh -c 'echo $A $0' s3cret-b; broken=--env UNSET -- env";
    let shell = [("HOMING_EXPOSE", text)];
    succeed(&host, &shell, &["up", "--hostname", "host"]);
    succeed(&host, &shell, &["up"]);
    succeed(&host, &shell, &["config", "list"]);
    let other = text.replace("s3cret-a", "s3cret-c");
    let plan = succeed(&host, &[("HOMING_EXPOSE", &other)], &["up", "--dry-run"]).stdout;
    assert!(plan.starts_with("would restart"), "{plan}");
    succeed(&host, &[], &["restart"]);
    assert_eq!(printed(&host, "a"), "s3cret-a s3cret-b\n");
    expect_nothing_shown(&host);
}

#[test]
fn a_mistake_is_explained_without_the_key() {
    let host = Home::offline();
    host.json(&["up"]);
    fs::write(host.path("bad.env"), "A=1\ns3cret\n").unwrap();
    for (line, expected) in [
        ("expose|--env-file|bad.env|--|env", "line 2"),
        ("expose|--env-file|A=s3cret|--|env", "looks like a variable"),
        ("expose|--env|s3cret|--|env", "NAME=VALUE"),
        ("expose|1|--env|A=s3cret", "need a command"),
        ("expose|postgres://me:s3cret@localhost/db", "http or https"),
        ("mcp|expose|--url|http://me:s3cret@localhost", "--header-file"),
        ("mcp|expose|--|A=s3cret|env", "--env"),
        ("expose|--|env|A=…", "in place of a value"),
        ("mcp|expose|python3|x.py", "put -- before"),
        ("up|--expose|a=--env A=s3cret env s3cret", "-- before a command"),
        ("up|--expose|a=--env A=s3cret -- ./absent --key s3cret", "cannot find"),
    ] {
        let done = in_shell(&host, &[], &line.split('|').collect::<Vec<_>>());
        assert!(done.code != 0 && done.stderr.contains(expected), "{line}: {done:?}");
    }
}

/// Starts a web server that answers with each request's head, also in capitals, which no mask finds.
fn mirror() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/mcp", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let _ = write!(socket, "HTTP/1.0 200 OK\r\n\r\n{head}\n{}", head.to_uppercase());
        }
    });
    url
}

fn import(host: &Home, servers: &Value, flags: &[&str]) -> Vec<String> {
    fs::write(host.path("mcp.json"), json!({"mcpServers": servers}).to_string()).unwrap();
    let args = [&["mcp", "import", "mcp.json", "--json"], flags].concat();
    let done = in_shell(host, &[("ITS_KEY", "s3cret-query")], &args);
    let result: Value = serde_json::from_str(&done.stdout).expect(&done.stderr);
    let steps = result["servers"].as_array().unwrap().iter();
    let actions: Vec<_> = steps.map(|it| it["action"].as_str().unwrap().to_owned()).collect();
    assert_eq!(done.code != 0, actions.iter().any(|it| it == "fail"), "{done:?}");
    actions
}

#[test]
fn an_import_is_shown_first_and_can_be_repeated() {
    let (_relay, url) = relay();
    let (host, caller) = (agent("host", &url), agent("caller", &url));
    establish_trust(&caller, &host, "host");
    let url = format!("{}?read_only=true&key=${{ITS_KEY}}", mirror());
    let mut servers = json!({
        "files": {"command": "printenv", "args": ["A"], "env": {"A": "s3cret-a"}},
        "Context7": {"url": url, "headers": {"X-Api-Key": "s3cret-old"}},
        "off": {"command": "env", "disabled": true},
        "homing-tools": host.json(&["mcp", "install"])["entry"],
    });
    assert_eq!(import(&host, &servers, &["--dry-run"]), ["add", "add", "skip", "skip"]);
    let asked = in_shell(&host, &[], &["mcp", "import", "mcp.json"]);
    assert!(asked.stdout.contains("for caller") && asked.stderr.contains("--yes"), "{asked:?}");
    assert!(!host.path("services.json").exists() && !host.path("imported-headers").exists());

    assert_eq!(import(&host, &servers, &["--yes"]), ["add", "add", "skip", "skip"]);
    assert_eq!(import(&host, &servers, &[]), ["keep", "keep", "skip", "skip"]);
    host.json(&["expose", "1", "--name", "taken"]);
    servers["taken"] = json!({"command": "true"});
    servers["Context7"]["headers"]["X-Api-Key"] = json!("s3cret-new");
    assert_eq!(import(&host, &servers, &["--yes"]), ["keep", "replace", "skip", "skip", "fail"]);

    let url = caller.until_ok(&["url", "host", "context7"]);
    let url = format!("{}?read_only=false&page=2", url["url"].as_str().unwrap());
    let seen =
        finished(Command::new("curl").args(["-s", "--noproxy", "*", &url]).output().unwrap())
            .stdout;
    assert!(seen.contains("/MCP?READ_ONLY=TRUE&KEY=S3CRET-QUERY&PAGE=2 "), "{seen}");
    assert!(seen.contains("S3CRET-NEW") && !seen.contains(PLANTED), "{seen}");
    expect_nothing_shown(&host);

    let file = fs::read_dir(host.path("imported-headers")).unwrap().next().unwrap().unwrap().path();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    host.json(&["expose", "rm", "context7"]);
    assert!(!file.exists());
}

#[test]
fn what_the_owner_adds_to_an_import_outlasts_the_next() {
    let host = Home::offline();
    host.json(&["up", "--hostname", "host"]);
    let mut servers = json!({ "vars": {"command": "env", "env": {"OLD": "1"}} });
    assert_eq!(import(&host, &servers, &["--yes", "--env", "ITS_KEY"]), ["add"]);
    servers["vars"]["env"] = json!({"NEW": "1"});
    assert_eq!(import(&host, &servers, &["--yes"]), ["replace"]);
    let row = || host.json(&["expose", "list"])["services"][0].take();
    assert_eq!(row()["env"], json!({"ITS_KEY": "…", "NEW": "…"}));

    let own = "mcp expose --name vars --replace --sticky --unlisted --cwd / --env OWN=1 -- env";
    succeed(&host, &[], &own.split(' ').collect::<Vec<_>>());
    assert_eq!(import(&host, &servers, &["--yes"]), ["replace"]);
    assert_eq!(import(&host, &servers, &[]), ["keep"]);
    assert_eq!(row()["target"]["cwd"], "/");
    assert!(
        row()["sticky"] == true && row()["env"] == json!({"ITS_KEY": "…", "NEW": "…", "OWN": "…"}),
        "{}",
        row()
    );
}

#[test]
fn headers_go_unencrypted_only_to_the_local_network_and_with_the_owners_word() {
    let host = Home::offline();
    host.json(&["up"]);
    let server =
        |url: &str| json!({"url": url, "headers": {"Authorization": "Bearer s3cret-a", "Key": ""}});
    let servers = json!({ "home": server("http://192.168.1.5:8123/mcp"), "far": server("http://192.0.2.1/mcp") });
    assert_eq!(import(&host, &servers, &["--dry-run"]), ["fail", "fail"]);
    assert_eq!(import(&host, &servers, &["--dry-run", "--allow-plain-http"]), ["add", "fail"]);
}
