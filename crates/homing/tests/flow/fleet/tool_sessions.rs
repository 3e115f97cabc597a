//! Tests whose session a call runs in, what a client hears of its loss, and what a search starts.

use std::fs;

use homing_testing::until;
use serde_json::{Value, json};

use super::tools::{Assistant, expose, expose_with, until_tools};
use super::{Fleet, invite, member, set_policy};
use crate::support::{Home, Running};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/matrix/plain_server.py");

fn add(assistant: &mut Assistant, server: &str) -> Value {
    assistant.call("call_tool", &json!({ "server": server, "tool": "add" }))
}

/// Calls from a shell, and returns how many calls that process has had.
fn count(caller: &Home, server: &str) -> Value {
    caller.json(&["mcp", "call", server, "add"])["result"]["structuredContent"]["calls"].take()
}

#[track_caller]
fn assert_lost(error: &Value) {
    assert!(error["message"].to_string().contains("this call has not run"), "{error}");
    assert_eq!(error["retryable"], false);
}

/// Exposes a shell script that has the server as `$1`, and a file of its own as `$0`.
fn expose_script(host: &Home, name: &str, script: &str) {
    let file = host.path("notes").display().to_string();
    let done =
        host.run(&["mcp", "expose", "--name", name, "--", "sh", "-c", script, &file, SERVER]);
    assert_eq!(done.code, 0, "{done:?}");
}

#[test]
fn each_assistant_has_one_session_with_a_member_and_hears_of_its_loss() {
    let Fleet { admin, .. } = &Fleet::new();
    let host = member("host", &invite(admin, &["--tag", "worker"]));
    expose(&host, "mcp", &["sessions", "add"]);
    until_tools(admin, &["host.research add"]);
    let [mut one, mut two] = [(); 2].map(|()| Assistant::start(admin, "connect"));
    let mut names = ["host", "host.research", "tag:worker.research", "tag:worker"];
    assert_eq!(names.map(|name| add(&mut one, name)["calls"].take()), [1, 2, 3, 4]);
    names.reverse();
    assert_eq!(names.map(|name| add(&mut two, name)["calls"].take()), [1, 2, 3, 4]);
    assert_eq!(admin.json(&["mcp", "call", "tag:worker", "add"])["member"], "host.research");

    host.json(&["expose", "restart", "mcp"]);
    for (assistant, name) in [(&mut one, "tag:worker"), (&mut two, "host")] {
        assert_eq!(
            assistant.call("find_tools", &json!({ "query": "host" }))["tools"][0]["name"],
            "add"
        );
        assert_lost(&add(assistant, name));
        assert_eq!(add(assistant, name)["calls"], 1);
    }
    assert_eq!(count(admin, "host"), 1, "commands rely on no state");

    let crash = json!({ "server": "host", "tool": "add", "arguments": { "exit": true } });
    let error = one.call("call_tool", &crash);
    assert!(error["message"].to_string().contains("state are lost"), "{error}");
    assert_eq!(add(&mut one, "host")["calls"], 1);
    assert_eq!(add(&mut two, "host")["calls"], 2);
}

#[test]
fn only_interchangeable_servers_are_one_and_stand_in_for_each_other_unnoticed() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let [one, two] = ["one", "two"].map(|name| member(name, &token));
    for host in [&one, &two] {
        expose(host, "disk", &["sessions", "add"]);
        expose_with(host, &["--name", "sums", "--interchangeable"], &["sessions", "add"]);
        expose_with(host, &["--name", "pure", "--interchangeable"], &["stateless", "add"]);
    }
    let [pure, sums] = ["tag:worker.research/pure add", "tag:worker.research/sums add"];
    until_tools(admin, &["one.research/disk add", pure, sums, "two.research/disk add"]);
    let said = admin.run(&["mcp", "call", "tag:worker/pure", "add"]).stderr;
    assert!(said.contains("answered by") && said.contains(".research"), "{said}");
    let mut assistant = Assistant::start(admin, "connect");
    for service in ["disk", "sums"] {
        add(&mut assistant, &format!("one/{service}"));
        assert_eq!(add(&mut assistant, &format!("tag:worker/{service}"))["calls"], 2);
    }

    one.json(&["down"]);
    until_tools(admin, &[pure, sums, "two.research/disk add"]);
    assert_eq!(add(&mut assistant, "tag:worker/sums")["calls"], 1);
    assert_lost(&add(&mut assistant, "tag:worker/disk"));
    assert_eq!(add(&mut assistant, "tag:worker/disk")["calls"], 1);
    assert_eq!(two.failure(&["expose", "1", "--interchangeable"])["code"], "usage");
}

#[test]
fn a_command_passes_a_stuck_call_and_hears_of_a_lost_sticky_session() {
    let Fleet { admin, .. } = &Fleet::new();
    let host = member("host", &invite(admin, &[]));
    expose_script(&host, "mcp", r#"tee -a "$0" | python3 -IS "$1" sessions add"#);
    expose_with(&host, &["--name", "db", "--sticky"], &["sessions", "add"]);
    until_tools(admin, &["host.research add", "host.research/db add"]);
    let stuck = ["mcp", "call", "host", "add", r#"{"sleep": 600}"#, "--timeout", "10m"];
    let _stuck = Running(admin.command(&stuck).spawn().unwrap());
    until("the stuck call", || {
        let input = fs::read_to_string(host.path("notes")).unwrap();
        if input.contains("sleep") { Ok(()) } else { Err(input) }
    });
    assert_eq!(count(admin, "host"), 1);

    assert_eq!(count(admin, "host/db"), 1);
    host.json(&["expose", "restart", "db"]);
    assert_lost(&admin.failure(&["mcp", "call", "host/db", "add"]));
    assert_eq!(count(admin, "host/db"), 1);
}

#[test]
fn the_last_good_list_outlasts_a_failure_that_the_search_admits() {
    let Fleet { admin, .. } = &Fleet::new();
    let host = member("host", &invite(admin, &[]));
    let script = r#"if [ -e "$0" ]; then sed d; else exec python3 -IS "$1" sessions add; fi"#;
    expose_script(&host, "sums", script);
    until_tools(admin, &["host.research/sums add"]);
    assert_eq!(admin.json(&["mcp", "tools", "sums"])["tools"][0]["name"], "add");

    fs::write(host.path("notes"), "").unwrap();
    let query = r#"{"query": "sums", "refresh": true, "timeout_ms": 1000}"#;
    let list = admin.json(&["api", "POST", "/v1/tools", "--data", query]);
    assert!(list["tools"][0]["name"] == "add" && list["complete"] == false, "{list}");
    assert_eq!(list["servers"][0]["error"]["code"], "timeout");
}

#[test]
fn the_first_list_has_what_the_host_has_tried_as_far_as_the_rules_allow() {
    let Fleet { admin, .. } = &Fleet::new();
    let host = member("host", &invite(admin, &[]));
    set_policy(
        admin,
        "default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = ['slow']\ntools = ['add']",
    );
    // Only the first process, which is the trial's, ever answers.
    let script =
        r#"test -e "$0" && exec sleep 600; touch "$0"; exec python3 -IS "$1" sessions add erase"#;
    expose_script(&host, "slow", script);
    admin.until_json(&["services"], |list| list["services"][0]["service"] == "slow");
    let mut assistant = Assistant::with(admin, &["mcp", "connect", "--max-tools", "20"]);
    let tools = assistant.ask("tools/list", &json!({}))["result"]["tools"].take();
    assert!(tools[6]["name"].to_string().contains("_add") && tools[7].is_null(), "{tools}");
}

#[test]
fn an_idle_session_of_the_shell_gives_way_to_an_assistant() {
    let Fleet { admin, .. } = &Fleet::new();
    let host = member("host", &invite(admin, &[]));
    expose_script(&host, "mcp", r#"exec flock "$0" python3 -IS "$1" sessions add"#);
    until_tools(admin, &["host.research add"]);
    assert_eq!([count(admin, "host"), count(admin, "host")], [1, 2]);
    assert_eq!(add(&mut Assistant::start(admin, "connect"), "host")["calls"], 1);
}
