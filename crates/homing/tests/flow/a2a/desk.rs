//! A host with two agents on one server, whose cards are as frameworks write them.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::fleet::invite;
use crate::flow::python::{Program, python, script, skip};
use crate::support::{Home, Running, finished, relay};

struct Desk {
    _relay: Home,
    caller: Home,
    host: Home,
    server: Program,
}

impl Desk {
    fn start() -> Self {
        let (relay, url) = relay();
        let start = |name: &str, more: [&str; 2]| {
            let mut home = Home::new();
            let settings = "[gateway]\nlisten = \"127.0.0.1:0\"\n";
            std::fs::write(home.path("config.toml"), settings).unwrap();
            home.start(&[&["--hostname", name, "--listen", "127.0.0.1:0"], &more[..]].concat());
            home
        };
        let caller = start("my-agent", ["--relay", &url]);
        caller.json(&["fleet", "create", "research"]);
        let host = start("agent-b", ["--join", &invite(&caller, &[])]);
        caller.until_ok(&["ping", "agent-b"]);
        let own = url_of(&host, "hooks");
        let proxy = own.split_once("/@").unwrap().0;
        let server = Program::with_port("a2a_desk.py", &host.path("port"), &[], [proxy]);
        Self { _relay: relay, caller, host, server }
    }

    fn at(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.server.port)
    }

    fn expose_both(&self) {
        self.host.json(&["a2a", "expose", &self.at("/a2a/billing")]);
        let card = self.at("/api/.well-known/refunds/agent-card.json");
        self.host.json(&["a2a", "expose", &card, "--name", "refunds"]);
    }

    /// Returns the path of a file for which a task will wait.
    fn gate(&self, name: &str) -> String {
        self.host.path(name).to_str().unwrap().to_owned()
    }

    /// Begins a task that waits for a gate, and returns the ID that the call names at its timeout.
    fn abandon(&self, service: &str, gate: &str) -> String {
        let call = ["a2a", "call", "agent-b", "--service", service, gate, "--timeout", "3s"];
        until("a call outlasts the start of its task", || {
            let error = self.caller.failure(&call);
            let task = error["hint"].as_str().and_then(|hint| hint.split_once("--task "));
            task.map(|(_, task)| task.to_owned()).ok_or(error.to_string())
        })
    }
}

fn url_of(home: &Home, service: &str) -> String {
    home.run(&["url", "agent-b", service]).stdout.trim().trim_end_matches('/').to_owned()
}

fn in_background(home: &Home, args: &[&str]) -> std::process::Child {
    home.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn curl(args: &[&str]) -> Value {
    let done =
        finished(Command::new("curl").args(["-sS", "--noproxy", "*"]).args(args).output().unwrap());
    serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"))
}

#[test]
fn each_agent_answers_as_itself_on_every_route_and_is_found() {
    let Some(python) = python() else { return skip("several A2A agents") };
    let desk = Desk::start();
    let Desk { caller, host, .. } = &desk;
    desk.expose_both();
    for (service, name, path) in
        [("a2a", "billing", "/a2a/billing"), ("refunds", "refunds", "/api/a2a/refunds")]
    {
        let answer = format!("{name}: Pay 1250\n");
        let call = ["a2a", "call", "agent-b", "--service", service, "Pay 1250"];
        assert_eq!(caller.json(&call)["text"], answer.trim_end());
        assert_eq!(caller.run(&[&call[..], &["--stream"]].concat()).stdout, answer);
        let base = url_of(caller, service);
        let card = curl(&[&format!("{base}/.well-known/agent-card.json")]);
        assert_eq!(card["supportedInterfaces"][0]["url"], format!("{base}{path}"));
        let ask =
            json!({ "jsonrpc": "2.0", "id": 1, "method": "GetExtendedAgentCard", "params": {} });
        let url = format!("{base}{path}");
        let extended = curl(&["-H", "A2A-Version: 1.0", "--json", &ask.to_string(), &url]);
        assert_eq!(extended["result"]["supportedInterfaces"][0]["url"], url, "{extended}");
        // The sandbox refuses the card's own `localhost`, where this test's server would answer too.
        let mut client = caller.command(&[
            "run",
            "--mesh-only",
            "--",
            "env",
            "-u",
            "NO_PROXY",
            "-u",
            "no_proxy",
        ]);
        let name_url = format!("http://{service}.agent-b.agent.internal");
        client.arg(&python).arg(script("a2a_client.py")).args([&name_url, "Pay 1250"]);
        let done = finished(client.output().unwrap());
        assert_eq!(done.stdout.replace('\n', ""), answer.trim_end(), "{done:?}");
    }
    assert_eq!(host.json(&["a2a", "expose", &desk.at("/a2a/billing")])["changed"], false);
    // The published card is that of the default service. It is checked against the record.
    let published =
        caller.until_json(&["card", "get", "agent-b"], |card| card.to_string().contains("refunds"));
    assert!(published.to_string().contains("Handles billing"), "{published}");
    let hits = |word: &str| caller.json(&["find", word])["hits"].as_array().unwrap().clone();
    until("both agents are found", || hits("invoices").len() + hits("chargebacks").len() == 2);
    assert_eq!(hits("chargebacks")[0]["skills"][1], "refunds (service refunds)");
    host.json(&["expose", "rm", "refunds"]);
    until("the removed agent is not found", || hits("chargebacks").is_empty());
}

#[test]
fn a_call_that_times_out_names_its_task_with_or_without_streaming() {
    if python().is_none() {
        return skip("long A2A tasks");
    }
    let desk = Desk::start();
    desk.expose_both();
    for (service, name) in [("a2a", "billing"), ("refunds", "refunds")] {
        let gate = desk.gate(service);
        let task = desk.abandon(service, &gate);
        std::fs::write(gate, "").unwrap();
        let call = ["a2a", "call", "agent-b", "--service", service, "--task", &task];
        let answer = desk.caller.json(&call);
        assert_eq!(answer["text"], format!("{name}: done"));
    }
}

#[test]
fn a_program_that_restarts_is_waited_for() {
    if python().is_none() {
        return skip("restarts of A2A programs");
    }
    let desk = Desk::start();
    let Desk { caller, host, .. } = &desk;
    let url = desk.at("/a2a/billing");
    let hold = || Running(in_background(host, &["a2a", "expose", &url, "--foreground"]));
    let program = hold();
    caller.until_ok(&["a2a", "call", "agent-b", "hello"]);
    let gate = desk.gate("gate");
    let task = desk.abandon("a2a", &gate);
    let running =
        in_background(caller, &["a2a", "call", "agent-b", "--task", &task, "--timeout", "5m"]);
    drop(program);
    host.until_json(&["expose", "list"], |list| list["services"] == json!([]));
    let error = caller.failure(&["a2a", "call", "agent-b", "hello", "--timeout", "1s"]);
    assert_eq!(error["code"], "target_down", "{error}");
    assert!(error["message"].as_str().unwrap().contains("is restarting"), "{error}");
    let waiting = in_background(caller, &["a2a", "call", "agent-b", "new", "--timeout", "5m"]);
    let _program = hold();
    std::fs::write(gate, "").unwrap();
    for (call, answer) in [(running, "billing: done\n"), (waiting, "billing: new\n")] {
        let done = finished(call.wait_with_output().unwrap());
        assert_eq!(done.stdout, answer, "{done:?}");
    }
    host.json(&["expose", "rm", "a2a"]);
    assert_eq!(caller.failure(&["a2a", "call", "agent-b", "hello"])["code"], "no_such_service");
}

/// Starts a web server that reports each request which says that a task is complete.
fn hook() -> (u16, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, completions) = mpsc::channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut request = Vec::new();
            let mut piece = [0; 4_096];
            while !request.ends_with(b"}}") {
                let Ok(count @ 1..) = client.read(&mut piece) else { break };
                request.extend(&piece[..count]);
            }
            client.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").ok();
            if String::from_utf8_lossy(&request).contains("TASK_STATE_COMPLETED") {
                sender.send(()).ok();
            }
        }
    });
    (port, completions)
}

#[test]
fn a_stop_waits_until_a_task_has_been_pushed() {
    if python().is_none() {
        return skip("A2A push notifications");
    }
    let desk = Desk::start();
    let Desk { caller, host, .. } = &desk;
    desk.expose_both();
    let (port, completions) = hook();
    caller.json(&["expose", &format!("127.0.0.1:{port}"), "--name", "hooks"]);
    let gate = desk.gate("gate");
    let params = json!({
        "message": { "messageId": "m", "role": "ROLE_USER", "parts": [{ "text": gate }] },
        "configuration": { "returnImmediately": true,
            "taskPushNotificationConfig": { "url": "http://hooks.my-agent.agent.internal/" } },
    });
    let body = json!({ "jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": params });
    let url = url_of(caller, "a2a") + "/a2a/billing";
    let answer = curl(&["-H", "A2A-Version: 1.0", "--json", &body.to_string(), &url]);
    assert!(answer["result"]["task"].is_object(), "{answer}");
    let stop = in_background(host, &["down", "--grace", "10m"]);
    caller.until_error(&["a2a", "call", "agent-b", "new", "--timeout", "1s"], "peer_offline");
    std::fs::write(gate, "").unwrap();
    let done = finished(stop.wait_with_output().unwrap());
    assert!(done.code == 0 && !format!("{done:?}").contains("cut"), "{done:?}");
    assert!(completions.try_recv().is_ok(), "the result has not arrived");
}
