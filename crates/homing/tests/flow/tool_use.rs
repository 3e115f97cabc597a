//! Tests that a rule for tools leaves working what an allowed tool needs, and opens nothing else.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::flow::mcp::pair;
use crate::flow::tool_rules::{approve, begin, call, refusal, request, send, url};
use crate::support::Home;

/// Exposes as `lab`, by its port, a server that has neither a GET stream nor subscriptions.
/// Returns its URL.
pub(super) fn expose_server(home: &Home) -> String {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    home.json(&["expose", &url, "--name", "lab"]);
    std::thread::spawn(move || server.incoming().take(100).flatten().for_each(serve));
    url
}

fn serve(stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<_> = lines.map(|line| line.to_lowercase()).collect();
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return };
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let asked = serde_json::from_reader(reader.take(length.unwrap_or(0))).unwrap_or_default();
    let (status, body) = answer(&format!("http://{}", stream.local_addr().unwrap()), path, &asked);
    let body = body.to_string();
    let fields = "content-type: application/json\r\nconnection: close\r\ncontent-length";
    write!(&stream, "HTTP/1.1 {status} X\r\n{fields}: {}\r\n\r\n{body}", body.len()).ok();
}

fn answer(origin: &str, path: &str, asked: &Value) -> (u16, Value) {
    let issuer = json!({
        "issuer": origin,
        "token_endpoint": format!("{origin}/token"),
        "registration_endpoint": "https://login.example/register",
    });
    match (path, result(asked)) {
        ("/mcp", _) if asked.is_null() => (405, Value::Null),
        ("/sse", _) => (405, Value::Null),
        ("/mcp", Some(result)) => (200, json!({ "id": asked["id"], "result": result })),
        ("/mcp", None) => (404, json!({ "id": asked["id"], "error": { "code": -32_601 } })),
        ("/.well-known/oauth-protected-resource/mcp", _) => (200, json!({ "resource": origin })),
        ("/.well-known/oauth-authorization-server", _) => (200, issuer),
        _ => (200, json!({ "page": path })),
    }
}

fn result(asked: &Value) -> Option<Value> {
    let params = &asked["params"];
    let task = |id: &Value| json!({ "taskId": id, "status": "completed" });
    Some(match asked["method"].as_str()? {
        "initialize" => json!({ "capabilities": { "tools": {} } }),
        "tools/call" if params["name"] == "report" => json!({ "task": task(&json!("own")) }),
        "tools/call" if params["requestState"].is_null() => {
            json!({ "resultType": "input_required", "requestState": "a" })
        }
        "tools/call" | "tasks/result" => json!({ "content": [] }),
        "tasks/get" | "tasks/update" | "tasks/cancel" => task(&params["taskId"]),
        "tasks/list" => json!({ "tasks": [task(&json!("other")), task(&json!("own"))] }),
        _ => return None,
    })
}

pub(super) fn root(home: &Home) -> String {
    url(home, "lab").trim_end_matches('/').to_owned()
}

pub(super) fn ask(root: &str, method: &str, params: Value) -> Value {
    let body = request(1, method, params).to_string();
    serde_json::from_str(&send(&format!("{root}/mcp"), "POST", "", &body).1).unwrap()
}

#[test]
fn a_caller_reaches_only_its_own_tasks_of_tools_that_it_may_call() {
    let (_relay, a, b, _) = pair();
    expose_server(&b);
    let root = root(&a);
    let about = |method, task: &str| ask(&root, method, json!({ "taskId": task }));
    let listed = || ask(&root, "tasks/list", json!({}))["result"]["tasks"].take();
    assert!(about("tasks/get", "other")["result"].is_object());

    approve(&b, &a, &["lab"], &["--tool", "report", "--rate", "1/h"]);
    assert_eq!(listed(), json!([]));
    let task = ask(&root, "tools/call", json!({ "name": "report" }))["result"]["task"].take();
    assert_eq!(listed(), json!([task]));
    for method in ["tasks/get", "tasks/update", "tasks/result", "tasks/cancel"] {
        assert!(about(method, "own")["result"].is_object(), "{method}");
        assert_eq!(refusal(&about(method, "other"))["code"], "policy_denied", "{method}");
    }

    approve(&b, &a, &["lab"], &["--tool", "search"]);
    assert_eq!(refusal(&about("tasks/result", "own"))["code"], "policy_denied");
}

#[test]
fn a_rate_spares_the_handshake_and_one_answer_but_only_at_an_mcp_server() {
    let (_relay, a, b, _) = pair();
    expose_server(&b);
    approve(&b, &a, &["lab"], &["--rate", "2/h"]);
    let root = root(&a);
    let initialize = request(1, "initialize", json!({})).to_string();
    let status = |path| send(&format!("{root}{path}"), "POST", "", &initialize).0[9..12].to_owned();
    assert_eq!(["/sse", "/mcp", "/mcp", "/"].map(status), ["405", "200", "200", "200"]);
    assert_eq!(ask(&root, "tools/call", json!({ "name": "ask" }))["result"]["requestState"], "a");
    for (tool, state, is_free) in
        [("ask", "b", false), ("report", "a", false), ("ask", "a", true), ("ask", "a", false)]
    {
        let response = ask(&root, "tools/call", json!({ "name": tool, "requestState": state }));
        assert_eq!(refusal(&response)["code"] != "rate_limited", is_free, "{tool} {state}");
    }
    assert_eq!(["/mcp", "/"].map(status), ["200", "429"]);
}

#[test]
fn a_caller_signs_in_only_where_the_servers_metadata_says() {
    let (_relay, a, b, _) = pair();
    expose_server(&b);
    approve(&b, &a, &["lab"], &["--tool", "report"]);
    let root = root(&a);
    for (method, path, body, status) in [
        ("POST", "/token", "{}", "403"),
        ("GET", "/.well-known/oauth-protected-resource/mcp", "", "200"),
        ("GET", "/.well-known/oauth-authorization-server", "", "200"),
        ("GET", "/.well-known/openid-configuration", "", "404"),
        ("POST", "/token", "{}", "200"),
        ("POST", "/token", &call(1, "delete").to_string(), "403"),
        ("DELETE", "/token", "", "403"),
        ("POST", "/register", "{}", "403"),
        ("GET", "/.well-known/agent-card.json", "", "403"),
    ] {
        let (head, _) = send(&format!("{root}{path}"), method, "", body);
        assert_eq!(&head[9..12], status, "{method} {path} {body}");
    }
}

#[test]
fn clients_hear_of_a_new_rule_even_if_their_server_sends_no_events() {
    let (_relay, a, b, _) = pair();
    expose_server(&b);
    approve(&b, &a, &["lab"], &["--tool", "report"]);
    let url = format!("{}/mcp", root(&a));
    let filter = json!({ "notifications": { "toolsListChanged": true } });
    let listen = request(7, "subscriptions/listen", filter).to_string();
    let headers = "accept: text/event-stream\r\nmcp-protocol-version: 2025-11-25\r\n";
    let mut streams = [begin(&url, "GET", headers, ""), begin(&url, "POST", "", &listen)]
        .map(|stream| BufReader::new(stream).lines().map(Result::unwrap).take(30));
    assert!(streams[0].any(|line| line.contains("text/event-stream")));
    assert!(streams[1].any(|line| line.contains("subscriptions/acknowledged")));
    approve(&b, &a, &["lab"], &["--tool", "re*"]);
    for stream in &mut streams {
        assert!(stream.any(|line| line.contains("notifications/tools/list_changed")));
    }
    let stopped = b.run(&["down"]);
    assert!(stopped.code == 0 && !format!("{stopped:?}").contains(" cut"), "{stopped:?}");
}
