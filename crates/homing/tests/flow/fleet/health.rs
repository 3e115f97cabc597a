//! Tests what is said of a server that fails, and how it is read, fixed and restarted.

use std::fs;
use std::io::Write;

use homing_testing::{ReservedPort, until};
use serde_json::{Value, json};

use super::tools::{Assistant, until_tools};
use super::{Fleet, invite, member};
use crate::flow::causes::http_mock;
use crate::support::{Finished, Home, agent, establish_trust, finished, relay};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/matrix/plain_server.py");
const CRASH: &str = "echo \"no module, with $API_KEY\" >&2; exit 3";
const KEY: &str = "sk-0123456789abcdef";

/// Writes a server that runs the shell's `start`, and then offers `tools`.
fn edit(host: &Home, start: &str, tools: &str) {
    let script = format!("{start}\nexec python3 -IS '{SERVER}' sessions {tools}");
    fs::write(host.path("next.sh"), script).unwrap();
    fs::rename(host.path("next.sh"), host.path("server.sh")).unwrap();
}

fn expose(host: &Home, start: &str) -> Finished {
    edit(host, start, "add");
    let script = host.path("server.sh").display().to_string();
    let done =
        host.run(&["mcp", "expose", "--env", &format!("API_KEY={KEY}"), "--", "sh", &script]);
    assert_eq!(done.code, 0, "{done:?}");
    done
}

fn is_down(host: &Home) -> bool {
    host.json(&["status"])["health"].to_string().contains("service_down")
}

/// Calls a tool, and returns how many calls its process has had.
fn count(caller: &Home, server: &str) -> Value {
    caller.json(&["mcp", "call", server, "add"])["result"]["structuredContent"]["calls"].take()
}

/// Sends a handshake on stdio.
fn greet(caller: &Home) -> Finished {
    ask(caller, "initialize", &json!({ "protocolVersion": "2025-06-18" }))
}

fn ask(caller: &Home, method: &str, params: &Value) -> Finished {
    let hello = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    fs::write(caller.path("hello"), format!("{hello}\n")).unwrap();
    let input = fs::File::open(caller.path("hello")).unwrap();
    finished(caller.command(&["mcp", "connect", "host"]).stdin(input).output().unwrap())
}

fn pair() -> [Home; 3] {
    let (relay, url) = relay();
    let [caller, host] = ["caller", "host"].map(|name| agent(name, &url));
    establish_trust(&caller, &host, "host");
    [caller, host, relay]
}

#[test]
fn a_server_that_crashes_is_down_everywhere_until_it_is_fixed() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let token = invite(admin, &["--tag", "worker"]);
    let [sound, broken] = ["sound", "broken"].map(|name| member(name, &token));
    assert!(expose(&sound, "").stdout.contains("tools:      add"));
    let done = expose(&broken, CRASH);
    assert!(
        done.stderr.contains("status 3\n  | no module") && !done.stdout.contains('✓'),
        "{done:?}"
    );

    admin.until_json(&["services"], |list| {
        let row = &list["services"][0];
        row["ready"] == 1 && row["replicas"][0]["health"] == "target_down"
    });
    assert_eq!(count(admin, "tag:worker"), 1);
    admin.until_error(&["mcp", "call", "broken", "add"], "target_down");
    for home in [admin, &broken] {
        home.until_json(&["calls"], |list| list.to_string().contains("target_down"));
    }
    assert!(admin.run(&["explain", "self", "broken", "mcp"]).stdout.contains("is down"));
    assert_eq!(admin.until_ok(&["mcp", "tools"])["complete"], false);
    for (command, wanted) in [
        (&["status", "--json"][..], "service_down"),
        (&["doctor"], "status 3"),
        (&["metrics"], "homing_service_up{service=\"mcp\"} 0"),
        (&["logs", "--service", "mcp"], "stderr no module"),
    ] {
        let done = broken.run(command);
        assert!(done.stdout.contains(wanted) && !done.stdout.contains(KEY), "{done:?}");
    }
    let log = fs::read_to_string(broken.path("run.log")).unwrap();
    assert!(log.contains("a service is down") && !log.contains(KEY));
    assert_eq!(broken.failure(&["expose", "restart", "mcp"])["code"], "target_down");

    edit(&broken, "", "add");
    admin.until_json(&["services"], |list| list["services"][0]["ready"] == 2);
    assert!(!is_down(&broken));
}

#[test]
fn a_client_on_stdio_is_sent_to_the_log_of_a_server_that_crashes() {
    let [caller, host, _relay] = pair();
    expose(&host, CRASH);
    let meta = json!({ "_meta": { "io.modelcontextprotocol/protocolVersion": "2026-07-28" } });
    for done in [greet(&caller), ask(&caller, "server/discover", &meta)] {
        assert!(done.stdout.contains("target_down"), "{done:?}");
        assert!(done.stderr.contains("homing logs --service"), "{done:?}");
    }
}

#[test]
fn a_missing_or_wrong_key_leads_to_the_header_file_on_both_sides() {
    let fleet = Fleet::new();
    let (caller, host) = (&fleet.admin, member("host", &invite(&fleet.admin, &[])));
    let url = http_mock(|_, mut socket| {
        write!(socket, "HTTP/1.1 401 x\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").ok();
        // Closing with an unread body would reset the connection.
        std::io::copy(&mut socket, &mut std::io::sink()).ok();
    }) + "mcp";
    let hint = |home: &Home, args: &[&str]| home.failure(args)["hint"].to_string();

    let exposed = host.run(&["mcp", "expose", "--url", &url]);
    assert!(exposed.stderr.contains("add --header-file FILE --replace"), "{exposed:?}");
    assert!(hint(caller, &["mcp", "call", "host", "add"]).contains("--header-file"));
    for table in until_row([caller, &host], "failed 401") {
        assert!(!table.contains("default"), "the rule is not the cause: {table}");
    }

    let file = host.path("api.headers").display().to_string();
    fs::write(&file, format!("X-Api-Key: {KEY}\n")).unwrap();
    let exposed = host.run(&["mcp", "expose", "--url", &url, "--header-file", &file, "--replace"]);
    assert!(exposed.stderr.contains("the server refuses its key"), "{exposed:?}");
    assert!(hint(&host, &["expose", "restart", "mcp"]).contains("--header-file"));
}

#[test]
fn a_restart_gives_every_spelling_the_new_list_and_the_new_process() {
    let fleet = Fleet::new();
    let admin = &fleet.admin;
    let host = member("host", &invite(admin, &["--tag", "worker"]));
    expose(&host, "");
    until_tools(admin, &["host.research add"]);
    let id = host.node_id();
    let counts = || ["host", "host.research", &id, "tag:worker"].map(|name| count(admin, name));
    assert_eq!(counts(), [1, 2, 3, 4]);
    admin.json(&["mcp", "tools", "--refresh", "--timeout", "60s"]);
    assert_eq!(counts(), [5, 6, 7, 8], "an unchanged server keeps its session");

    edit(&host, "", "add mul");
    assert_eq!(host.json(&["expose", "restart", "mcp"])["trial"]["tools"], json!(["add", "mul"]));
    until_tools(admin, &["host.research add", "host.research mul"]);
    assert_eq!(counts(), [1, 2, 3, 4]);

    edit(&host, "", "add mul sub");
    admin.until_json(&["mcp", "tools", "host"], |list| list["total"] == 3);
    assert_eq!(counts(), [1, 2, 3, 4], "the calls follow a refreshed list");
    assert_eq!(host.failure(&["expose", "restart", "other"])["code"], "not_found");
}

#[test]
fn stray_output_is_logged_and_a_later_crash_is_noticed_on_stdio() {
    let [caller, host, _relay] = pair();
    expose(&host, "printf loading; printf waiting >&2");
    assert!(greet(&caller).stdout.contains("serverInfo"));
    let log = host.run(&["logs", "--service", "mcp"]).stdout;
    assert!(log.contains("stdout loading\n") && log.contains("stderr waiting\n"), "{log}");

    edit(&host, &format!("read request; {CRASH}"), "");
    assert_eq!(greet(&caller).code, 7);
    until("the service is down", || is_down(&host));
    for home in [&caller, &host] {
        home.until_json(&["calls"], |list| list.to_string().contains("target_down"));
    }
}

#[test]
fn a_stuck_call_blocks_no_later_one() {
    let [caller, host, _relay] = pair();
    expose(&host, "");
    assert_eq!(count(&caller, "host"), 1);
    caller.failure(&["mcp", "call", "host", "add", r#"{"sleep": 600}"#, "--timeout", "3s"]);
    assert_eq!(count(&caller, "host"), 1);
}

#[test]
fn the_first_search_waits_for_a_slow_server() {
    let [caller, host, _relay] = pair();
    expose(&host, "sleep 4");
    let found = Assistant::start(&caller, "connect").call("find_tools", &json!({ "query": "add" }));
    assert!(found["tools"][0]["name"] == "add" && found["complete"] == true, "{found}");
}

#[test]
fn a_closed_port_and_a_missing_folder_are_down_outside_a_fleet() {
    let home = Home::offline();
    let done = home.run(&["up", "--expose", "mcp=-- sh -c 'echo no key >&2'"]);
    assert!(done.code == 0 && done.stderr.contains("| no key"), "{done:?}");
    home.json(&["expose", "rm", "mcp"]);

    let port = ReservedPort::any();
    let done = home.json(&["mcp", "expose", "--url", &format!("http://{}/mcp", port.address())]);
    assert!(done["trial"]["error"]["code"] == "target_down" && is_down(&home), "{done}");
    home.json(&["expose", "rm", "mcp"]);

    let site = tempfile::tempdir().unwrap();
    home.json(&["expose", site.path().to_str().unwrap(), "--name", "site"]);
    assert!(!is_down(&home));
    fs::remove_dir(site.path()).unwrap();
    until("the folder is missed", || is_down(&home));
    fs::create_dir(site.path()).unwrap();
    until("the folder is found", || !is_down(&home));
}

/// Waits until the table of each side has a row with these words.
fn until_row(sides: [&Home; 2], words: &str) -> [String; 2] {
    sides.map(|home| {
        until(words, || {
            let table = home.run(&["calls"]).stdout;
            let table = table.split_whitespace().collect::<Vec<_>>().join(" ");
            if table.contains(words) { Ok(table) } else { Err(table) }
        })
    })
}

#[test]
fn a_plain_command_that_fails_without_output_has_failed_on_both_sides() {
    let [caller, host, _relay] = pair();
    for (name, script, code, outcome) in [
        ("crash", CRASH, 7, "failed"),
        ("error", "echo oops >&2; exit 1", 7, "failed"),
        ("grep", "exit 1", 0, "ok"),
        ("diff", "echo differs; exit 1", 0, "ok"),
    ] {
        assert_eq!(host.run(&["expose", "--name", name, "--", "sh", "-c", script]).code, 0);
        assert_eq!(caller.run(&["connect", "host", name]).code, code);
        until_row([&caller, &host], &format!("{name} stream {outcome}"));
    }
}

#[test]
fn a_refused_handshake_has_failed_on_both_sides() {
    let [caller, host, _relay] = pair();
    let refusal = r#"{"jsonrpc": "2.0", "id": json.loads(line).get("id"), "error": {"code": 1, "message": ""}}"#;
    let script = format!("import json, sys\nfor line in sys.stdin: print(json.dumps({refusal}))");
    expose(&host, &format!("exec python3 -uISc '{script}'"));
    caller.failure(&["mcp", "call", "host", "add"]);
    until_row([&caller, &host], "POST / failed 200");
    greet(&caller);
    until_row([&caller, &host], "initialize failed");
}

#[test]
fn a_call_that_is_repeated_after_a_restart_has_one_row() {
    let [caller, host, _relay] = pair();
    expose(&host, "");
    assert_eq!(count(&caller, "host"), 1);
    host.json(&["expose", "restart", "mcp"]);
    caller.json(&["mcp", "call", "host", "again"]);
    for table in until_row([&caller, &host], "tool again ok") {
        assert!(!table.contains("failed") && !table.contains("POST"), "{table}");
    }
}

#[test]
fn a_server_that_dies_in_every_call_is_down_until_it_answers_one() {
    let [caller, host, _relay] = pair();
    expose(&host, "");
    let crash_thrice = || {
        for _ in 0..3 {
            assert!(!is_down(&host));
            caller.failure(&["mcp", "call", "host", "add", r#"{"exit": 1}"#]);
        }
        until("the service is down", || is_down(&host));
    };
    crash_thrice();
    assert_eq!(count(&caller, "host"), 1);
    crash_thrice();
    host.json(&["expose", "restart", "mcp"]);
    assert!(!is_down(&host));
}

#[test]
fn an_import_reports_each_trial_in_json_too() {
    let home = Home::offline();
    home.json(&["up"]);
    let servers = json!({ "mcpServers": {
        "sound": { "command": "python3", "args": ["-IS", SERVER, "sessions", "add"] },
        "broken": { "command": "sh", "args": ["-c", "exit 3"] },
    }});
    let file = home.path("mcp.json").display().to_string();
    fs::write(&file, servers.to_string()).unwrap();
    let steps = home.json(&["mcp", "import", &file, "--yes"])["servers"].take();
    assert_eq!(steps[0]["trial"]["tools"], json!(["add"]));
    assert_eq!(steps[1]["trial"]["error"]["code"], "target_down");
    assert!(home.run(&["mcp", "import", &file]).stdout.ends_with("; 1 down\n"));
}
