//! Tests `mcp tools`, `mcp call`, the search for tools, and the entry for all peers.
//!
//! `flow::matrix` uses that entry with the official clients.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::process::{ChildStdout, Command, Stdio};

use homing_testing::until;
use serde_json::{Value, json};

use super::{Fleet, invite, member, set_policy, text};
use crate::support::{
    Home, Running, agent, binary, converse_with, establish_trust, finished, relay,
};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/matrix/plain_server.py");

pub(super) fn expose(home: &Home, name: &str, server: &[&str]) {
    expose_with(home, &["--name", name], server);
}

pub(super) fn expose_with(home: &Home, options: &[&str], server: &[&str]) {
    let command = ["--", "python3", "-IS", SERVER];
    let done = home.run(&[&["mcp", "expose"][..], options, &command, server].concat());
    assert_eq!(done.code, 0, "{done:?}");
}

/// Waits until exactly these tools are listed, each as `SERVER TOOL`.
#[track_caller]
pub(super) fn until_tools(home: &Home, wanted: &[&str]) {
    home.until_json(&["mcp", "tools"], |list| {
        let name = |tool: &Value| format!("{} {}", text(&tool["server"]), text(&tool["name"]));
        list["tools"].as_array().unwrap().iter().map(name).collect::<Vec<_>>() == wanted
    });
}

pub(super) struct Assistant {
    server: Running,
    output: BufReader<ChildStdout>,
}

impl Assistant {
    pub(super) fn start(home: &Home, command: &str) -> Self {
        Self::with(home, &["mcp", command])
    }

    pub(super) fn with(home: &Home, args: &[&str]) -> Self {
        let mut server = Running(converse_with(&mut home.command(args)));
        let output = BufReader::new(server.0.stdout.take().unwrap());
        let mut assistant = Self { server, output };
        let about = json!({ "name": "test", "version": "1" });
        let hello =
            json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": about });
        assert_eq!(assistant.ask("initialize", &hello)["result"]["protocolVersion"], "2025-06-18");
        assistant.send(json!({ "method": "notifications/initialized" }));
        assistant
    }

    fn send(&mut self, mut message: Value) {
        message["jsonrpc"] = "2.0".into();
        writeln!(self.server.0.stdin.as_mut().unwrap(), "{message}").unwrap();
    }

    /// Sends a request, and returns the next message that is not about a changed list.
    pub(super) fn ask(&mut self, method: &str, params: &Value) -> Value {
        self.send(json!({ "id": 1, "method": method, "params": params }));
        let mut messages = std::iter::repeat_with(|| self.receive());
        messages.find(|it| it["method"] != "notifications/tools/list_changed").unwrap()
    }

    pub(super) fn receive(&mut self) -> Value {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap()
    }

    pub(super) fn call(&mut self, name: &str, arguments: &Value) -> Value {
        let params = json!({ "name": name, "arguments": arguments });
        self.ask("tools/call", &params)["result"]["structuredContent"].take()
    }
}

#[test]
fn a_member_sees_and_finds_the_tools_that_it_may_call() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let token = invite(admin, &["--tag", "worker"]);
    let [one, two] = ["one", "two"].map(|name| member(name, &token));
    let mark = one.path("started").display().to_string();
    assert_eq!(one.run(&["expose", "--name", "not-mcp", "--", "touch", &mark]).code, 0);
    expose(&one, "mcp", &["sessions", "add", "erase"]);
    expose(&two, "mcp", &["stateless", "notes"]);
    for replica in [&one, &two] {
        expose_with(replica, &["--name", "art", "--interchangeable"], &["sessions", "draw"]);
    }
    let draw = "tag:worker.research/art draw";
    until_tools(admin, &["one.research add", "one.research erase", draw, "two.research notes"]);
    admin.json(&["mcp", "call", "tag:worker/art", "draw"]);

    // A description has the tool's name backwards.
    for word in ["notes", "seton"] {
        let found = admin.until_json(&["find", word], |found| found["hits"][0]["name"] == "two");
        assert_eq!(found["hits"].as_array().unwrap().len(), 1, "{found}");
    }
    assert_eq!(admin.json(&["find", "notes", "--tag", "gpu"])["hits"], json!([]));
    let services = Assistant::start(admin, "serve").call("services", &json!({}));
    assert_eq!(services["fleet_services"][0]["service"], "art", "{services}");

    for server in ["one/not-mcp", "tag:worker/not-mcp"] {
        assert_eq!(admin.failure(&["mcp", "tools", server])["code"], "no_such_service");
        assert_eq!(admin.failure(&["mcp", "call", server, "any"])["code"], "no_such_service");
    }
    assert!(!one.path("started").exists());

    let file = one.path("client.json").display().to_string();
    one.until_json(&["mcp", "install", "laptop"], |done| done["offered"] == false);
    for (peer, is_ticked) in [("laptop", false), ("two", true), ("tag:worker", true)] {
        let done = one.run(&["mcp", "install", peer, "--write", "--file", &file]);
        assert_eq!((done.code, done.stdout.contains('✓')), (0, is_ticked), "{done:?}");
    }

    let rule = "[[rule]]\nfrom = '*'\nto = '*'\nservices = ['mcp']\ntools = ['add']";
    set_policy(admin, &format!("default = 'deny'\n{rule}"));
    until_tools(admin, &["one.research add"]);
    let denied = admin.failure(&["mcp", "call", "one", "erase"]);
    assert_eq!(denied["code"], "policy_denied");
    assert!(denied["hint"].to_string().contains("explain "), "{denied}");
    assert!(denied["hint"].to_string().contains("/mcp --tool erase"), "{denied}");
    admin.json(&["fleet", "remove", "one", "--yes"]);
    until_tools(admin, &[]);
    let removed = &mut Assistant::start(&one, "connect");
    until("the removed member's search says so", || {
        let found = removed.call("find_tools", &json!({}));
        found["complete"] == false
            && text(&found["notice"]).contains("no longer a member of research")
    });
    set_policy(admin, "default = 'deny'");
    admin.until_json(&["mcp", "tools"], |list| list["servers"] == json!([]));
    assert!(admin.run(&["mcp", "tools"]).stdout.contains("whether a rule denies"));
}

#[test]
fn commands_share_a_session_and_calls_pass_on_numbers_progress_and_cancellation() {
    let (_relay, url) = relay();
    let [caller, host] = ["caller", "host"].map(|name| agent(name, &url));
    establish_trust(&caller, &host, "host");
    expose(&host, "new", &["stateless", "echo"]);
    expose(&host, "old", &["sessions", "echo"]);
    until_tools(&caller, &["host/new echo", "host/old echo"]);
    let mut assistant = Assistant::start(&caller, "connect");
    // The stateless requests of one agent share a process.
    for (server, calls) in [("host/new", 4), ("host/old", 1)] {
        let call = |arguments| ["mcp", "call", server, "echo", arguments];
        let done = caller.run(&call("{\n\"n\": 18446744073709551617}"));
        assert!(done.stdout.contains(r#""n": 18446744073709551617"#), "{done:?}");
        let failed = caller.run(&call(r#"{"fail": true}"#));
        let advice = server.replace("host/", "logs --service ");
        assert!(failed.code == 1 && failed.stderr.contains(&advice), "{failed:?}");
        assert_eq!(caller.failure(&call("[]"))["code"], "usage");
        assert_eq!(caller.json(&call("{}"))["result"]["structuredContent"]["calls"], 3);
        let echo = json!({ "server": server, "tool": "echo" });
        let facts = assistant.call("call_tool", &echo);
        assert_eq!(
            (&facts["calls"], &facts["caller"]),
            (&json!(calls), &json!("caller")),
            "{facts}"
        );

        let held = json!({ "server": server, "tool": "echo", "arguments": { "hold": true } });
        let held =
            json!({ "name": "call_tool", "arguments": held, "_meta": { "progressToken": "p" } });
        assert_eq!(assistant.ask("tools/call", &held)["params"]["progressToken"], "p");
        assistant
            .send(json!({ "method": "notifications/cancelled", "params": { "requestId": 1 } }));
        until("the cancellation", || {
            let facts = assistant.call("call_tool", &echo);
            if facts["cancelled"] == 1 { Ok(()) } else { Err(facts.to_string()) }
        });

        assert_eq!(caller.failure(&call(r#"{"exit": true}"#))["code"], "stream_broken");
        assert_eq!(caller.until_ok(&call("{}"))["result"]["structuredContent"]["calls"], 1);
    }

    let refusal = assistant.call("ask_agent", &json!({ "peer": "host", "text": "hello" }));
    assert!(refusal.to_string().contains("no A2A agent at host"), "{refusal}");

    host.json(&["send", "caller", "hello"]);
    let inbox = assistant.call("read_messages", &json!({ "wait_seconds": 300 }));
    assert_eq!(inbox["messages"][0]["from"]["node_id"], host.node_id());
    let gateway = text(&caller.json(&["mcp", "install"])["url"]);
    let read =
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"read_messages"}}"#;
    let page = format!("origin: {}", gateway.split_once("/mcp").unwrap().0);
    for (header, is_served) in [("accept: */*", true), (&page, false)] {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-H", "content-type: application/json", "-H", header]);
        let done = finished(curl.args(["-d", read, &gateway]).output().unwrap());
        assert_eq!(done.stdout.contains("hello"), is_served, "{done:?}");
    }
}

#[test]
fn the_entry_is_ready_without_a_daemon() {
    let home = Home::new();
    let mut assistant = Assistant::start(&home, "connect");
    assert_eq!(assistant.ask("tools/list", &json!({}))["result"]["tools"][4]["name"], "ask_agent");
    assert_eq!(assistant.call("find_tools", &json!({}))["code"], "daemon_not_running");
    let question = json!({ "peer": "other", "text": "hello" });
    assert_eq!(assistant.call("ask_agent", &question)["code"], "daemon_not_running");
}

#[test]
fn an_entry_names_no_path_that_an_upgrade_removes() {
    let prefix = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = |rest| prefix.path().canonicalize().unwrap().join(rest);
    for folder in ["Cellar/homing/1.0/bin", "bin", "opt"] {
        std::fs::create_dir_all(path(folder)).unwrap();
    }
    let file = path("Cellar/homing/1.0/bin/homing");
    // A child of this process could inherit a file that it writes, which then cannot be run.
    assert!(Command::new("cp").arg(binary()).arg(&file).status().unwrap().success());
    symlink(&file, path("bin/homing")).unwrap();
    symlink(path("Cellar/homing/1.0"), path("opt/homing")).unwrap();
    for (started, written) in [(path("bin/homing"), "bin/homing"), (file, "opt/homing/bin/homing")]
    {
        let done = Home::of(&started).json(&["mcp", "install"]);
        assert_eq!(done["entry"]["command"], json!(path(written)));
    }
}

#[test]
fn an_empty_list_names_the_log_of_a_failed_server_or_the_removal() {
    let until_said = |home: &Home, args: &[&str], wanted: &str| {
        until(wanted, || {
            let done = home.run(args);
            let is_said = done.stderr.contains(wanted) && !done.stdout.contains("no MCP server");
            if is_said { Ok(()) } else { Err(format!("{done:?}")) }
        });
    };
    let fleet = Fleet::new();
    let worker = member("worker", &invite(&fleet.admin, &[]));
    super::until_state(&worker, "member");
    assert_eq!(worker.run(&["mcp", "expose", "--", "sh", "-c", "read request"]).code, 0);
    until_said(&fleet.admin, &["mcp", "tools", "worker"], "host: homing logs");
    until_said(&fleet.admin, &["mcp", "tools", "--refresh"], "host: homing logs");

    fleet.admin.json(&["fleet", "remove", &worker.node_id(), "--yes"]);
    until_said(&worker, &["mcp", "tools"], "was removed");
    until_said(&worker, &["services"], "was removed");
}

#[test]
fn the_list_waits_for_a_starting_server_and_mentions_an_own_one() {
    let (_relay, url) = relay();
    let planner = agent("planner", &url);
    let worker = agent("worker", &url);
    let gate = worker.path("gate");
    let script = r#"until [ -e "$0" ]; do sleep 0.1; done; exec python3 -IS "$1" sessions read"#;
    let server = ["timeout", "120", "sh", "-c", script, gate.to_str().unwrap(), SERVER];
    worker.expose_mock("docs", &server);
    establish_trust(&planner, &worker, "worker");
    until("a server that has not answered", || {
        let done = planner.run(&["mcp", "tools", "--timeout", "1s"]);
        let is_said = done.code == 6 && done.stdout.contains("try again");
        if is_said { Ok(()) } else { Err(format!("{done:?}")) }
    });

    let mut command = planner.command(&["mcp", "tools"]);
    let mut listing =
        Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut notes = BufReader::new(listing.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(notes.any(|note| note.starts_with("waiting")));
    std::fs::write(gate, "").unwrap();
    let listed = std::io::read_to_string(listing.0.stdout.take().unwrap()).unwrap();
    assert!(listed.contains("worker/docs"), "{listed}");
    until_tools(&worker, &["worker/docs read"]);
    assert!(listing.0.wait().unwrap().success());
}

#[test]
fn only_the_entry_for_all_peers_is_said_to_have_tools_of_its_own() {
    let home = Home::new();
    assert!(home.run(&["mcp", "install"]).stderr.contains("find_tools"));
    assert!(!home.run(&["mcp", "install", "worker"]).stderr.contains("find_tools"));
}
