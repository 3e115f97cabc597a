//! Tests the entry that lists the tools of peers under their own names.

use homing_testing::until;
use serde_json::{Value, json};

use super::tools::{Assistant, expose};
use super::{Fleet, invite, member, text};
use crate::support::{Home, agent, establish_trust, relay};

fn start(home: &Home) -> Assistant {
    Assistant::with(home, &["mcp", "connect", "--max-tools", "8"])
}

/// Waits until the list has `wanted` in it.
fn until_listed(assistant: &mut Assistant, wanted: &str) -> Value {
    until(wanted, || {
        let tools = assistant.ask("tools/list", &json!({}))["result"]["tools"].take();
        if tools.to_string().contains(wanted) { Ok(tools) } else { Err(tools.to_string()) }
    })
}

fn read(assistant: &mut Assistant, server: &str, tool: &str) -> Value {
    assistant.call("call_read_only_tool", &json!({ "server": server, "tool": tool }))
}

#[test]
fn tools_keep_their_names_and_hints_and_the_rest_stay_behind_the_search() {
    let fleet = Fleet::new();
    let host = member("box", &invite(&fleet.admin, &[]));
    let assistant = &mut start(&fleet.admin);
    expose(&host, "fs", &["sessions", "read", "write"]);
    assert_eq!(assistant.receive()["method"], "notifications/tools/list_changed");
    let before = until_listed(assistant, "box_fs_");
    assert_eq!(before[6]["annotations"]["readOnlyHint"], true);
    assert_eq!(before[7]["annotations"]["readOnlyHint"], false);
    assert_eq!(assistant.call(&text(&before[7]["name"]), &json!({}))["name"], "write");

    expose(&host, "db", &["stateless", "read"]);
    assert_eq!(read(assistant, "box/db", "read")["name"], "read");
    // The search also names a server whose tools have not arrived yet.
    until_listed(assistant, "[box.research/fs]");
    let after = until_listed(assistant, "only this search finds: box.research/db");
    assert_eq!(
        [&after[6]["name"], &after[7], &after[8]],
        [&before[6]["name"], &before[7], &Value::Null]
    );
    assert!(text(&after[6]["description"]).starts_with("[box.research/fs]"));
    assert_eq!(read(assistant, "box/fs", "write")["code"], "permission_denied");
    assert_eq!(read(assistant, "box/fs", "read")["calls"], 2);
}

#[test]
fn a_tools_name_does_not_pass_on_with_that_of_its_member() {
    let fleet = Fleet::new();
    let first = member("box", &invite(&fleet.admin, &[]));
    expose(&first, "fs", &["sessions", "read"]);
    let assistant = &mut start(&fleet.admin);
    let name = text(&until_listed(assistant, "box_fs_")[6]["name"]);
    fleet.admin.json(&["fleet", "remove", "box", "--yes"]);

    let second = member("box", &invite(&fleet.admin, &[]));
    expose(&second, "fs", &["sessions", "read", "write"]);
    let tools = until_listed(&mut start(&fleet.admin), "_write");
    assert!(!tools.to_string().contains(&name), "{tools}");
    assert_eq!(assistant.call(&name, &json!({})), Value::Null);
}

#[test]
fn an_outsiders_hints_are_not_trusted() {
    let (_relay, url) = relay();
    let [caller, host] = ["caller", "host"].map(|name| agent(name, &url));
    establish_trust(&caller, &host, "host");
    expose(&host, "fs", &["sessions", "read"]);
    let assistant = &mut start(&caller);
    let tool = until_listed(assistant, "host_fs_")[6].take();
    assert_eq!(tool["annotations"]["readOnlyHint"], false);
    assert_eq!(read(assistant, "host/fs", "read")["code"], "permission_denied");
    assert_eq!(assistant.call(&text(&tool["name"]), &json!({}))["calls"], 1);
}

#[test]
fn without_a_daemon_the_list_says_why_it_is_short() {
    let home = Home::new();
    until_listed(&mut start(&home), "the daemon is not running");
}

#[test]
fn every_tool_of_serve_takes_the_arguments_in_its_schema() {
    let home = Home::new();
    let assistant = &mut Assistant::start(&home, "serve");
    for tool in until_listed(assistant, "approve").as_array().unwrap() {
        let error = assistant.call(&text(&tool["name"]), &json!({ "?": 0 }));
        assert_ne!(error["code"], "not_found");
        let why = error["why"].to_string();
        let taken: Vec<_> = why.split('`').skip(3).step_by(2).collect();
        let described = tool["inputSchema"]["properties"].as_object().unwrap();
        assert_eq!(taken, described.keys().map(String::as_str).collect::<Vec<_>>(), "{tool}");
    }
}
