//! Rules for methods, paths and rates, with curl, a web server and raw streams.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command};

use homing_testing::{skip, until};
use serde_json::Value;

use super::{Fleet, expose_echo, invite, member, open, set_policy, text, wait_until_closed};
use crate::flow::expose::Web;
use crate::support::{Home, Running, converse_with, finished, listening};

const HOST: &str = "db-1.research";
const POLICY: &str = "default = 'allow'
[[rule]]
from = '*'
to = '*'
services = ['web', 'echo', 'own']
paths = ['/admin']
action = 'deny'
[[rule]]
from = '*'
to = '*'
services = ['web']
methods = ['DELETE']
action = 'deny'
[[rule]]
from = '*'
to = '*'
services = ['web']
paths = ['/slow']
rate = '2/h'
[[rule]]
from = '*'
to = '*'
services = ['rare']
rate = '1/h'
[[rule]]
from = '*'
to = '*'
services = ['web']
";
const UPGRADE: &str = "GET /admin/socket HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n\
                       Upgrade: websocket\r\nSec-WebSocket-Key: a\r\n\r\n";

#[test]
fn rules_hold_on_every_route_to_a_service() {
    let Fleet { admin, .. } = &Fleet::new();
    let db = member("db-1", &invite(admin, &["--tag", "db"]));
    let web = Web::start(&db.path("gate"));
    db.json(&["expose", &web.port.to_string(), "--name", "web"]);
    let second = db.run(&["expose", &web.port.to_string(), "--name", "second"]);
    assert!(second.stderr.contains("the same port is exposed as web"), "{second:?}");
    expose_echo(&db, &["echo", "rare"]);
    let _own = listening(&db, &["own"]);
    let stream = until("the stream opens", || open(admin, HOST, "echo"));
    assert_eq!(status(admin, "GET /a/../admin"), "200", "no rule applies yet");
    let mut socket = open_socket(admin, UPGRADE);
    let mut allowed = Running(open_socket(admin, &UPGRADE.replace("/admin", "")));

    set_policy(admin, POLICY);
    wait_until_closed(&stream);
    let end = until("the WebSocket is cut", || socket.try_wait().unwrap().ok_or("it is open"));
    assert!(!end.success());
    allowed.0.stdin.as_mut().unwrap().write_all(b"\x81\x81\0\0\0\0!").unwrap();
    let mut echo = Vec::new();
    BufReader::new(allowed.0.stdout.as_mut().unwrap()).read_until(b'!', &mut echo).unwrap();
    assert!(echo.ends_with(b"!"), "a WebSocket at another path stays open");

    raw_bytes_are_refused_or_counted(admin);
    no_spelling_gets_past(admin);
    if Command::new("curl").arg("--version").output().is_err() {
        skip("curl", "it is missing");
        return;
    }
    curl_is_told_the_rule(admin);
    requests_are_recorded(&db);

    let unrelated = "[[rule]]\nfrom = '*'\nto = '*'\nservices = 'other'\n[[rule]]";
    set_policy(admin, &POLICY.replacen("[[rule]]", unrelated, 1));
    let get = |path: &str| answer(admin, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n"));
    until("the rules are renumbered", || get("/admin").contains("research rule 2"));
    assert!(get("/slow").contains(" 429 "), "the rate stays used up");
}

fn open_socket(caller: &Home, request: &str) -> Child {
    let mut socket = send(caller, request);
    let mut line = String::new();
    BufReader::new(socket.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains(" 101 "), "{line}");
    socket
}

fn raw_bytes_are_refused_or_counted(caller: &Home) {
    for service in ["web", "echo", "own"] {
        assert_eq!(caller.failure(&["connect", HOST, service])["code"], "scope_denied");
    }
    open(caller, HOST, "rare").unwrap();
    assert_eq!(caller.failure(&["connect", HOST, "rare"])["code"], "rate_limited");
}

fn no_spelling_gets_past(caller: &Home) {
    for request in [
        "GET /admin",
        "GET /ADMIN/x",
        "GET /%61dmin",
        "GET /%2561dmin",
        "GET //admin",
        "GET /a/../admin",
        "GET /admin;x",
        "GET /admin%00",
        "GET http://x/admin",
        "delete /a",
        "POST /a?_method=DELETE",
        "OPTIONS *",
    ] {
        assert_eq!(status(caller, request), "403", "{request}");
    }
    assert_eq!(status(caller, "GET /administrator"), "200");
    assert!(answer(caller, UPGRADE).contains(" 403 "));
    let form = "POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 14\r\n\r\n_method=DELETE";
    assert!(answer(caller, form).contains(" 403 "));
}

fn curl_is_told_the_rule(caller: &Home) {
    let base = text(&caller.json(&["url", HOST, "web"])["url"]);
    let curl = |path: &str, flags: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "--noproxy", "*"]).args(flags).arg(format!("{base}{path}"));
        finished(curl.output().unwrap()).stdout.to_lowercase()
    };
    assert!(curl("notes?token=secret", &["-d", "hello"]).starts_with("http/1.1 200"));
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        let denied = curl("notes", &[version, "-X", "DELETE"]);
        assert!(denied.contains("homing-rule: research rule 2"), "{denied}");
        assert!(denied.contains(r#""code":"policy_denied""#), "{denied}");
    }
    assert!(curl("notes", &["-H", "X-Original-URL: /admin"]).starts_with("http/1.1 403"));

    // Both streams draw on one bucket.
    assert_eq!(status(caller, "GET /slow"), "200");
    assert!(curl("slow", &[]).starts_with("http/1.1 200"));
    let limited = curl("SLOW", &[]);
    assert!(limited.starts_with("http/1.1 429") && limited.contains("retry-after: "), "{limited}");

    let grpc = ["--http2-prior-knowledge", "-H", "content-type: application/grpc", "-d", ""];
    for (path, status, rule) in [("admin/Call", 7, 1), ("slow/Call", 8, 3)] {
        let refused = curl(path, &grpc);
        assert!(refused.contains(&format!("grpc-status: {status}")), "{refused}");
        assert!(refused.contains(&format!("grpc-message: research rule {rule}")), "{refused}");
    }
}

fn requests_are_recorded(host: &Home) {
    let find = |list: &Value, method: &str, path: &str| {
        let mut calls = list["calls"].as_array().unwrap().iter();
        calls.find(|call| call["method"] == method && call["path"] == path).cloned()
    };
    let wanted = [("POST", "/notes"), ("DELETE", "/notes"), ("GET", "/SLOW")];
    let list = host.until_json(&["calls", "--service", "web"], |list| {
        wanted.iter().all(|(method, path)| find(list, method, path).is_some())
    });
    let [served, denied, limited] = wanted.map(|(method, path)| find(&list, method, path).unwrap());
    assert!(served["outcome"] == "ok" && served["status"] == 200, "{served}");
    assert!(served["received_bytes"] == 5 && served["sent_bytes"] != 0, "{served}");
    assert!(denied["outcome"] == "denied" && denied["rule"] == "research rule 2", "{denied}");
    assert!(limited["outcome"] == "limited" && limited["rule"] == "research rule 3", "{limited}");
    assert!(!list.to_string().contains("secret"), "{list}");
}

/// Sends bytes to the web server exactly as they are.
fn send(caller: &Home, request: &str) -> Child {
    let mut child =
        converse_with(&mut caller.command(&["connect", HOST, "web", "--timeout", "30s"]));
    child.stdin.as_mut().unwrap().write_all(request.as_bytes()).unwrap();
    child
}

fn answer(caller: &Home, request: &str) -> String {
    finished(send(caller, request).wait_with_output().unwrap()).stdout
}

fn status(caller: &Home, request: &str) -> String {
    let answer = answer(caller, &format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n"));
    answer.split(' ').nth(1).unwrap_or_default().to_owned()
}
