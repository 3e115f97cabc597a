//! Tests MCP through the mesh with the official Python SDK at both ends.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};

use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::python::{self, Program, python, script};
use crate::support::{Finished, Home, agent, converse_with, establish_trust, finished, relay};

const REVISIONS: [(&str, &str); 2] = [("auto", "2026-07-28"), ("legacy", "2025-11-25")];

/// Builds the SDK client command, which starts `homing` with `args` as its stdio server.
fn client(home: &Home, mode: &str, steps: &Value, args: &[&str]) -> Command {
    let server = home.command(args);
    let mut command = Command::new(python().unwrap());
    command.arg(script("mcp_client.py")).args([mode, &steps.to_string()]);
    command.arg(server.get_program()).args(server.get_args());
    for (name, value) in server.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs `steps` and returns their results.
fn ask(home: &Home, mode: &str, steps: &Value, args: &[&str]) -> Vec<Value> {
    answers(finished(client(home, mode, steps, args).output().unwrap()))
}

fn answers(done: Finished) -> Vec<Value> {
    assert_eq!(done.code, 0, "{done:?}");
    serde_json::from_str(&done.stdout).unwrap_or_else(|e| panic!("{e}: {done:?}"))
}

/// A client that is paused at its `wait` step.
struct PausedClient {
    child: Child,
    input: ChildStdin,
}

impl PausedClient {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        let mut stderr = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        while !line.contains("\"waiting\"") {
            line.clear();
            assert!(stderr.read_line(&mut line).unwrap() > 0, "the client ended early");
        }
        // Drain the pipe, so that the client cannot block on it.
        std::thread::spawn(move || std::io::copy(&mut stderr, &mut std::io::sink()));
        let input = child.stdin.take().unwrap();
        Self { child, input }
    }

    fn resume(mut self) -> Vec<Value> {
        self.input.write_all(b"\n").unwrap();
        drop(self.input);
        answers(finished(self.child.wait_with_output().unwrap()))
    }
}

fn call(tool: &str, arguments: Value) -> Value {
    json!({ "do": "call", "tool": tool, "arguments": arguments })
}

/// Lists and calls tools, and checks that progress notifications arrive.
fn check_sample_tools(home: &Home, target: &str) {
    for (mode, version) in REVISIONS {
        let steps = json!([
            { "do": "version" },
            { "do": "tools" },
            call("add", json!({ "a": 2, "b": 3 })),
            call("steps", json!({ "count": 3 }))
        ]);
        let answers = ask(home, mode, &steps, &["mcp", "connect", target, "--timeout", "30s"]);
        assert_eq!(answers[0], version);
        let names: Vec<_> = answers[1].as_array().unwrap().iter().map(|t| &t["name"]).collect();
        assert_eq!(names, ["add", "who", "steps", "sleep", "leave"]);
        assert_eq!(answers[2]["structuredContent"]["result"], 5);
        assert_eq!(answers[3]["progress"], json!(["step 1", "step 2", "step 3"]), "{mode}");
    }
}

pub(crate) fn pair() -> (Home, Home, Home, String) {
    let (relay, url) = relay();
    let (a, b) = (agent("my-agent", &url), agent("agent-b", &url));
    establish_trust(&a, &b, "agent-b");
    (relay, a, b, url)
}

pub(crate) fn expose_sample_server(home: &Home) {
    let (python, server) = (python().unwrap(), script("mcp_server.py"));
    let done = expose(home, &[python.to_str().unwrap(), server.to_str().unwrap()]);
    assert_eq!(done.code, 0, "{done:?}");
}

/// Exposes `command` as a stdio server.
fn expose(home: &Home, command: &[&str]) -> Finished {
    home.run(&[&["mcp", "expose", "--json", "--"], command].concat())
}

#[test]
fn a_stdio_server_is_used_from_the_other_side_and_outlives_every_restart() {
    if python().is_none() {
        return python::skip("MCP on stdio");
    }
    let (_relay, a, mut b, url) = pair();
    expose_sample_server(&b);
    check_sample_tools(&a, "agent-b");

    let retry = ["mcp", "connect", "agent-b", "--retry"];
    let who = || call("who", json!({}));
    // The first request after the restart may hit the dead connection and fail.
    let steps = json!([who(), { "do": "wait", "for": "a restart" }, who(), who()]);
    for (mode, _) in REVISIONS {
        let waiting = PausedClient::start(client(&a, mode, &steps, &retry));
        b.kill();
        b.start(&["--hostname", "agent-b", "--listen", "127.0.0.1:0", "--relay", &url]);
        let answers = waiting.resume();
        let [before, after] = [0, 3].map(|i| {
            answers[i]["content"][0]["text"]
                .as_str()
                .unwrap_or_else(|| panic!("{answers:?}"))
                .to_owned()
        });
        assert_ne!(before, after, "another process");
        assert!(before.ends_with(&a.node_id()), "{before}");
    }

    // The interrupted request fails instead of being resent, and the next one succeeds.
    let steps = json!([call("leave", json!({})), call("add", json!({ "a": 1, "b": 1 }))]);
    let answers = ask(&a, "auto", &steps, &retry);
    assert!(answers[0]["error"]["message"].as_str().unwrap().contains("ended"), "{answers:?}");
    assert_eq!(answers[1]["structuredContent"]["result"], 2);
    let alone = a.command(&["mcp", "connect", "agent-b", "--json"]);
    let leave = concat!(
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"leave","arguments":{},"#,
        r#""_meta":{"io.modelcontextprotocol/protocolVersion":"2026-07-28","#,
        r#""io.modelcontextprotocol/clientCapabilities":{}}}}"#
    );
    let done = send_until_exit(alone, leave.as_bytes());
    assert_eq!((done.code, &done.error()["code"]), (7, &json!("stream_broken")));
    let told: Value = serde_json::from_str(&done.stdout).unwrap();
    assert_eq!((&told["id"], &told["error"]["data"]["code"]), (&json!(1), &json!("stream_broken")));
}

/// Writes one line and keeps the input open until the program exits.
fn send_until_exit(mut command: Command, line: &[u8]) -> Finished {
    let mut child = converse_with(&mut command);
    let mut input = child.stdin.take().unwrap();
    input.write_all(&[line, b"\n"].concat()).unwrap();
    until("the server exits", || child.try_wait().unwrap());
    drop(input);
    finished(child.wait_with_output().unwrap())
}

#[test]
fn streamable_http_servers_pass_with_sessions_and_without() {
    if python().is_none() {
        return python::skip("MCP over HTTP");
    }
    let (_relay, a, b, _) = pair();
    for (name, how) in [("sessions", None), ("stateless", Some("stateless"))] {
        let mut server = Program::with_port("mcp_server.py", &b.path(name), &["http"], how);
        let url = format!("http://127.0.0.1:{}/mcp", server.port);
        let done = b.json(&["mcp", "expose", "--name", name, "--url", &url]);
        assert!(done["changed"] == true && done["trial"]["tools"][0] == "add", "{done}");
        assert_eq!(b.json(&["mcp", "expose", "--name", name, "--url", &url])["changed"], false);
        check_sample_tools(&a, &format!("agent-b/{name}"));

        // Restart the server on the same port, which loses the session.
        let target = format!("agent-b/{name}");
        let args = ["mcp", "connect", &target, "--timeout", "30s"];
        let steps = json!([call("who", json!({})), { "do": "wait", "for": "a restart" }, call("who", json!({}))]);
        for (mode, _) in REVISIONS {
            let waiting = PausedClient::start(client(&a, mode, &steps, &args));
            server = server.again();
            let answers = waiting.resume();
            let [before, after] = [0, 2].map(|i| {
                answers[i]["content"][0]["text"]
                    .as_str()
                    .unwrap_or_else(|| panic!("{answers:?}"))
                    .to_owned()
            });
            assert_ne!(before, after, "{mode}: another process");
        }
        // A request that times out does not affect the next one.
        let late = json!({ "do": "call", "tool": "sleep", "timeout": 1 });
        let answers =
            ask(&a, "auto", &json!([late, call("add", json!({ "a": 1, "b": 1 }))]), &args);
        assert!(answers[0]["error"].is_object(), "{answers:?}");
        assert_eq!(answers[1]["structuredContent"]["result"], 2);
        drop(server);
        let answers = ping_once(&a, &args);
        assert!(answers["error"]["message"].is_string(), "{answers}");
    }
}

#[test]
fn an_sdk_client_reaches_an_http_sse_server_across_a_restart() {
    if python().is_none() {
        return python::skip("MCP over HTTP+SSE");
    }
    let (_relay, a, b, _) = pair();
    let server = Program::with_port("mcp_server.py", &b.path("port"), &["http"], Some("sse"));
    let done =
        b.json(&["mcp", "expose", "--url", &format!("http://127.0.0.1:{}/sse", server.port)]);
    assert_eq!(done["trial"]["tools"][0], "add", "{done}");
    let steps = json!([
        call("steps", json!({ "count": 2 })),
        { "do": "wait", "for": "a restart" },
        call("add", json!({ "a": 1, "b": 2 }))
    ]);
    let paused = PausedClient::start(client(
        &a,
        "auto",
        &steps,
        &["mcp", "connect", "agent-b", "--timeout", "30s"],
    ));
    let _server = server.again();
    let answers = paused.resume();
    assert_eq!(answers[0]["progress"], json!(["step 1", "step 2"]), "{answers:?}");
    assert_eq!(answers[2]["structuredContent"]["result"], 3, "{answers:?}");
}

/// Sends one `ping` and returns the response.
fn ping_once(home: &Home, args: &[&str]) -> Value {
    let mut child =
        home.command(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(b"{\"jsonrpc\":\"2.0\",\"id\":9,\"method\":\"ping\"}\n")
        .unwrap();
    let done = finished(child.wait_with_output().unwrap());
    serde_json::from_str(&done.stdout).unwrap_or_else(|e| panic!("{e}: {done:?}"))
}

#[test]
fn an_untrusted_client_gets_the_reason_on_stderr_only() {
    let (_relay, url) = relay();
    let (a, b) = (agent("my-agent", &url), agent("agent-b", &url));
    assert_eq!(expose(&b, &["/bin/cat"]).code, 0);
    let id = b.node_id();
    a.until_ok(&["resolve", &id]);
    for target in [id.clone(), format!("{id}/{}", "none")] {
        let error = a.failure(&["mcp", "connect", &target, "--timeout", "30s"]);
        assert_eq!(
            (&error["code"], &error["exit"]),
            (&json!("peer_not_trusted"), &json!(5)),
            "{error}"
        );
    }
    establish_trust(&a, &b, "agent-b");
    let error = a.failure(&["mcp", "connect", "agent-b/none"]);
    assert_eq!(error["code"], "no_such_service");
    assert_eq!(expose(&b, &["no-such-program-here"]).error()["code"], "not_found");
    for bad in [
        ["mcp", "connect", "/x"],
        ["mcp", "expose", "--url"],
        ["mcp", "connect", "agent-b/UPPER case"],
    ] {
        assert_eq!(a.failure(&bad)["code"], "usage", "{bad:?}");
    }
}

#[test]
fn serve_offers_tools_and_read_only_mode_cannot_approve_peers() {
    if python().is_none() {
        return python::skip("MCP tools of this agent");
    }
    let (_relay, url) = relay();
    let (a, b) = (agent("my-agent", &url), agent("agent-b", &url));
    let id = a.node_id();
    a.until_ok(&["handshake", "agent-b"]);
    b.until_json(&["pending"], |pending| pending["requests"][0].is_object());
    for (mode, version) in REVISIONS {
        let steps = json!([{ "do": "version" }, { "do": "tools" }, call("info", json!({})), call("pending", json!({})),
            call("approve", json!({ "peer": id })),
            call("status", json!({ "peer": "nobody" })),
            call("status", json!({ "pear": 1 }))]);
        let answers = ask(&b, mode, &steps, &["mcp", "serve", "--read-only"]);
        assert_eq!(answers[0], version);
        for tool in answers[1].as_array().unwrap() {
            assert_eq!(tool["annotations"]["readOnlyHint"], true, "{tool}");
            assert_eq!(tool["inputSchema"]["type"], "object", "{tool}");
        }
        let info = &answers[2]["structuredContent"];
        assert_eq!(
            (&info["schema"], &info["node_id"]),
            (&json!("homing.info/v1"), &json!(b.node_id()))
        );
        assert_eq!(answers[3]["structuredContent"]["requests"][0]["node_id"], id);
        let refused = &answers[4];
        assert_eq!(
            (&refused["isError"], &refused["structuredContent"]["code"]),
            (&json!(true), &json!("permission_denied"))
        );
        assert!(refused["structuredContent"]["hint"].is_string());
        assert_eq!(answers[5]["structuredContent"]["code"], "not_found");
        assert!(answers[6]["error"].is_object() || answers[6]["isError"] == true, "{}", answers[6]);
    }
    let steps = json!([call("approve", json!({ "peer": id, "terms": "0".repeat(32) }))]);
    let stale = ask(&b, "auto", &steps, &["mcp", "serve"]);
    assert_eq!(stale[0]["structuredContent"]["code"], "stale_sequence");
    assert_eq!(b.json(&["trust", "show", &id])["trust"]["state"], "pending", "nobody was let in");

    let steps = json!([{ "do": "tools" }, call("approve", json!({ "peer": id, "services": ["mcp"] })),
        call("expose", json!({ "target": "8080", "name": "web" })), call("services", json!({})),
        call("unexpose", json!({ "name": "web" })),
        call("expose", json!({ "target": "relative/folder" })),
        call("revoke", json!({ "peer": id }))]);
    let answers = ask(&b, "auto", &steps, &["mcp", "serve"]);
    let tools = answers[0].as_array().unwrap();
    let approve = tools.iter().find(|t| t["name"] == "approve").unwrap();
    assert_eq!(
        (&approve["annotations"]["readOnlyHint"], &approve["annotations"]["destructiveHint"]),
        (&json!(false), &json!(true))
    );
    assert_eq!(answers[1]["structuredContent"]["state"], "mutual");
    assert_eq!(answers[2]["structuredContent"]["service"]["name"], "web");
    let services = answers[3]["structuredContent"]["services"].as_array().unwrap();
    assert!(services.iter().any(|s| s["name"] == "web"), "{services:?}");
    assert_eq!(answers[4]["structuredContent"]["changed"], true);
    assert_eq!(answers[5]["structuredContent"]["code"], "usage");
    assert_eq!(answers[6]["structuredContent"]["state"], "revoked_by_us");
}

#[test]
fn an_entry_is_merged_into_a_clients_file_once_and_nothing_else_changes() {
    let home = Home::new();
    let user = |args: &[&str]| {
        finished(
            home.command(args)
                .env("HOME", home.dir())
                .env_remove("XDG_CONFIG_HOME")
                .env_remove("CODEX_HOME")
                .env_remove("CLAUDE_CONFIG_DIR")
                .env_remove("VSCODE_APPDATA")
                .env_remove("VSCODE_PORTABLE")
                .output()
                .unwrap(),
        )
    };
    let shown = user(&["mcp", "install", "agent-b/files", "--client", "vscode", "--timeout", "9s"]);
    let entry: Value = serde_json::from_str(&shown.stdout).unwrap();
    let args = entry["servers"]["agent-b-files"]["args"].as_array().unwrap();
    assert_eq!(
        args[..6],
        ["mcp", "connect", "agent-b/files", "--retry", "--timeout", "9000ms"],
        "{shown:?}"
    );
    assert!(
        Path::new(entry["servers"]["agent-b-files"]["command"].as_str().unwrap()).is_absolute()
    );
    for (program, file, section) in [
        ("claude-desktop", ".config/Claude/claude_desktop_config.json", "mcpServers"),
        ("claude-code", ".claude.json", "mcpServers"),
        ("cursor", ".cursor/mcp.json", "mcpServers"),
        ("vscode", ".config/Code/User/mcp.json", "servers"),
        ("windsurf", ".codeium/windsurf/mcp_config.json", "mcpServers"),
        ("zed", ".config/zed/settings.json", "context_servers"),
    ] {
        let file = home.path(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        let before = json!({
            "theme": "dark", section: { "other": { "command": "x", "env": { "KEY": "1" } } }, "z": [1, 2.50]
        });
        std::fs::write(&file, before.to_string()).unwrap();
        let args = ["mcp", "install", "agent-b", "--client", program, "--write", "--json"];
        let done: Value = serde_json::from_str(&user(&args).stdout).unwrap();
        assert_eq!(done["changed"], true);
        let mut after: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let added = after[section].as_object_mut().unwrap().remove("agent-b").unwrap();
        assert_eq!((added["args"][2].as_str(), &after), (Some("agent-b"), &before));
        let backup = std::fs::read(done["backup"].as_str().unwrap()).unwrap();
        assert_eq!(backup, before.to_string().as_bytes());
        let whole = std::fs::read(&file).unwrap();
        assert!(user(&args[..6]).stdout.starts_with("unchanged"));
        assert_eq!(std::fs::read(&file).unwrap(), whole);
    }
    let file = home.path("commented.json");
    std::fs::write(&file, "\u{feff}{ // mine\n \"mcpServers\": {},\n}").unwrap();
    home.json(&["mcp", "install", "agent-b", "--write", "--file", file.to_str().unwrap()]);
    let edited = std::fs::read_to_string(&file).unwrap();
    assert!(
        edited.starts_with("\u{feff}{ // mine\n") && edited.contains("\"agent-b\":"),
        "{edited}"
    );
    user(&["mcp", "install", "agent-b", "--client", "codex", "--path", "v1/mcp", "--write"]);
    let toml = std::fs::read_to_string(home.path(".codex/config.toml")).unwrap();
    assert!(
        toml.starts_with("[mcp_servers.agent-b]\n") && toml.contains(r#""--path", "/v1/mcp""#),
        "{toml}"
    );
    let text = "{ \"mcpServers\": ";
    std::fs::write(&file, text).unwrap();
    let error =
        home.failure(&["mcp", "install", "agent-b", "--write", "--file", file.to_str().unwrap()]);
    assert_eq!(error["code"], "config_invalid");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
    let fresh = home.path("new/mcp.json");
    home.json(&["mcp", "install", "fd3a::1", "--write", "--file", fresh.to_str().unwrap()]);
    let made: Value = serde_json::from_slice(&std::fs::read(&fresh).unwrap()).unwrap();
    assert!(made["mcpServers"]["fd3a--1"].is_object(), "{made}");
}
