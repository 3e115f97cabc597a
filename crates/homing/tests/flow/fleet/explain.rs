//! `homing explain` at both ends of a call and at the key holder, and the map of calls.

use std::fs::File;
use std::io::Write;
use std::net::{Shutdown, TcpStream};

use homing_testing::until;
use serde_json::{Value, json};

use super::{
    Fleet, expose_echo, invite, member, open, set_policy, text, until_members, until_refused,
    wait_until_closed, write,
};
use crate::support::{Home, agent, establish_trust, finished, relay};

const POLICY: &str = "default = 'allow'
[[rule]]
from = 'tag:worker'
to = 'tag:db'
services = ['vault']
action = 'deny'
[[rule]]
from = 'tag:worker'
to = 'tag:db'
services = ['mcp']
tools = ['delete']
action = 'deny'
[[rule]]
from = 'tag:worker'
to = 'tag:db'
services = ['rare']
rate = '1/h'
[[rule]]
from = 'tag:worker'
to = 'tag:db'
services = ['docs']
paths = ['/search']
rate = '2/h'
[[rule]]
from = 'tag:worker'
to = 'tag:db'
services = ['backup', 'ledger']
action = 'deny'
[[rule]]
from = '*'
to = '*'
services = ['docs']
";

/// Waits until the seven steps have these states: `+` for ok, `x` for failed and `?` for unknown.
/// A `~` is ok or unknown, since not every system shows whether a TCP port has a listener.
#[track_caller]
fn until_steps(home: &Home, call: &str, states: &str) -> Value {
    let args: Vec<_> = ["explain", "--json"].into_iter().chain(call.split(' ')).collect();
    until(&format!("the steps of {call} are {states}"), || {
        let done = home.run(&args);
        let explanation: Value = serde_json::from_str(&done.stdout).unwrap_or_default();
        let mark = |step: &Value| match step["state"].as_str() {
            Some("ok") => '+',
            Some("failed") => 'x',
            _ => '?',
        };
        let steps = explanation["steps"].as_array().into_iter().flatten();
        let marks: String = steps.map(mark).collect();
        if ["+", "?"].iter().all(|mark| marks != states.replace('~', mark)) {
            return Err(done);
        }
        assert_eq!(done.code == 0, !states.contains('x'), "{done:?}");
        Ok(explanation["steps"].clone())
    })
}

fn research() -> (Fleet, Home, Home) {
    let fleet = Fleet::new();
    set_policy(&fleet.admin, POLICY);
    let worker = member("worker-3", &invite(&fleet.admin, &["--tag", "worker"]));
    let db = member("db-1", &invite(&fleet.admin, &["--tag", "db"]));
    expose_echo(&db, &["web", "vault", "mcp", "rare"]);
    until_members(&fleet.admin, 3);
    (fleet, worker, db)
}

#[test]
fn a_call_is_explained_at_both_ends_and_by_the_key_holder() {
    let (fleet, worker, db) = research();
    let admin = &fleet.admin;
    until_steps(&worker, "self tag:db web", "++++++~");
    until_steps(&db, "worker-3 self web", "++++++~");
    let steps = until_steps(admin, "worker-3 db-1 web", "+++??+?");
    assert_eq!(steps[4]["hint"], "on worker-3: homing explain worker-3 db-1 web");

    for home in [&worker, &db, admin] {
        let steps = until_steps(home, "worker-3 db-1 vault", "++x????");
        assert!(text(&steps[2]["detail"]).contains("research rule 1"), "{steps}");
        until_steps(home, "worker-3 db-1 mcp --tool delete", "++x????");
    }
    let steps = until_steps(&worker, "self db-1 mcp --tool search", "++x+++~");
    assert!(text(&steps[2]["detail"]).contains("raw bytes"), "{steps}");
    db.json(&["expose", "rm", "mcp"]);
    super::tools::expose(&db, "mcp", &["sessions", "search"]);
    until_steps(&worker, "self db-1 mcp --tool search", "++++++~");
    until_steps(&worker, "self db-1 nothing", "+++++x?");
    until_steps(&worker, "self nobody web", "x??????");
    let refusal = until_refused(&worker, "db-1.research", "vault", "policy_denied");
    assert!(text(&refusal["hint"]).contains("explain db-1.research/vault"), "{refusal}");

    until_steps(&worker, "self db-1 rare", "++++++~");
    open(&worker, "db-1.research", "rare").unwrap();
    for home in [&worker, &db] {
        let detail = text(&until_steps(home, "worker-3 db-1 rare", "++x+++~")[2]["detail"]);
        assert!(detail.contains("1/h of research rule 3, which allows a call in 3"), "{detail}");
    }
    let steps = until_steps(admin, "worker-3 db-1 docs", "+++????");
    assert!(text(&steps[2]["detail"]).contains("2/h"), "{steps}");
}

#[test]
fn a_call_between_two_peers_is_explained_without_reaching_the_service() {
    let (_relay, url) = relay();
    let (planner, mut worker) = (agent("planner", &url), agent("worker", &url));
    establish_trust(&planner, &worker, "worker");
    let socket = worker.path("web.sock");
    let server = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    worker.json(&["expose", &format!("unix:{}", socket.display()), "--name", "web", "--tcp"]);
    server.set_nonblocking(true).unwrap();
    // Exposing it may have checked the target.
    let _ = server.incoming().take(8).map_while(Result::ok).count();
    until_steps(&planner, "self worker web", "+++++++");
    assert!(server.accept().is_err(), "the service was called");
    drop(server);
    until_steps(&planner, "self worker web", "++++++x");

    worker.json(&["approve", "planner", "--allow", "other"]);
    until_steps(&planner, "self worker web", "++x????");
    worker.kill();
    until_steps(&planner, "self worker other", "+++?x??");
}

#[test]
fn the_map_counts_each_call_once_and_is_only_for_those_who_may_read_it() {
    let (fleet, worker, db) = research();
    let stream = until("the stream opens", || open(&worker, "db-1.research", "web"));
    stream.shutdown(Shutdown::Write).unwrap();
    wait_until_closed(&stream);
    drop(stream);
    until_refused(&worker, "db-1.research", "vault", "policy_denied");
    // The worker's own daemon refused the call, and has told the host.
    for (home, peer) in [(&worker, "db-1"), (&db, "worker-3")] {
        home.until_json(&["calls", "--denied", "--peer", peer, "--service", "vault"], |list| {
            list["calls"][0]["rule"] == "research rule 1"
        });
    }

    // A call to a tag is recorded with one of its members, also if it comes through the gateway.
    assert_eq!(open(&worker, "tag:db", "backup").unwrap_err()["code"], "policy_denied");
    let web = text(&worker.json(&["url", "tag:db", "web"])["url"]);
    let (host, path) = web["http://".len()..].split_once('/').unwrap();
    let (mut client, path) = (TcpStream::connect(host).unwrap(), path.replace("web", "ledger"));
    write!(client, "GET /{path} HTTP/1.0\r\nhost: {host}\r\n\r\n").unwrap();
    for (home, peer) in [(&worker, "db-1"), (&db, "worker-3")] {
        for service in ["backup", "ledger"] {
            home.until_json(&["calls", "--denied", "--peer", peer, "--service", service], |list| {
                list["calls"][0]["rule"] == "research rule 5"
            });
        }
    }

    let read = ["api", "/v1/calls/map"];
    let edge = |map: &Value, service: &str| {
        let edges = map["edges"].as_array().unwrap();
        edges.iter().find(|edge| edge["service"] == service).cloned().unwrap_or_default()
    };
    db.until_json(&read, |map| edge(map, "web")["served"] == 1);
    worker.until_json(&read, |map| edge(map, "web")["served"] == 1);
    let map = fleet.admin.until_json(&read, |map| {
        map["answered"] == 3 && edge(map, "vault")["rule"] == "research rule 1"
    });
    let backup = edge(&map, "backup");
    assert!(backup["to"]["name"] == "db-1" && backup["denied"] == 1, "{map}");
    let web = edge(&map, "web");
    assert_eq!(json!([web["from"]["name"], web["to"]["name"]]), json!(["worker-3", "db-1"]));
    assert_eq!((web["served"].as_u64(), edge(&map, "card")), (Some(1), Value::Null), "{map}");

    // The default allows every service, but not this.
    worker.until_json(&read, |map| map["answered"] == 1 && map["missing"][0]["reason"] == "denied");
    let table = worker.run(&["calls", "map"]).stdout;
    assert!(table.contains("no summary (denied): ") && table.contains("db-1"), "{table}");
    let request = write(&worker, "request", "GET /.well-known/homing/calls/60 HTTP/1.0\r\n\r\n");
    until("the host refuses its summary", || {
        let mut command = worker.command(&["connect", "db-1.research", "card"]);
        let done = finished(command.stdin(File::open(&request).unwrap()).output().unwrap());
        if done.stdout.contains(" 403 ") { Ok(()) } else { Err(done) }
    });
    let rule = "[[rule]]\nfrom = 'tag:worker'\nto = '*'\nservices = ['console-calls']\n";
    set_policy(&fleet.admin, &format!("{POLICY}{rule}"));
    worker.until_json(&read, |map| map["answered"] == 3);
}

#[test]
fn the_map_names_tools_and_a_draft_is_checked_against_it() {
    const SERVER: &str = r#"while read -r _; do echo '{"jsonrpc":"2.0","id":1,"result":{}}'; done"#;
    let (fleet, worker, db) = research();
    let admin = &fleet.admin;
    db.json(&["expose", "rm", "mcp"]);
    for home in [&db, &worker] {
        home.expose_mock("mcp", &["sh", "-c", SERVER]);
    }
    admin.until_json(&["services"], |list| {
        let rows = list["services"].as_array().unwrap().iter().filter(|it| it["service"] == "mcp");
        rows.map(|row| row["tags"].clone()).eq([json!(["db"]), json!(["worker"])])
    });
    for tool in ["search", "delete"] {
        until("the host answers", || {
            let mut command = worker.command(&["connect", "db-1.research", "mcp"]);
            let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": tool}});
            let request = write(&worker, "request", &format!("{call}\n"));
            let done = finished(command.stdin(File::open(&request).unwrap()).output().unwrap());
            if done.stdout.contains("jsonrpc") { Ok(()) } else { Err(done) }
        });
    }
    let _held = until("the stream opens", || open(&worker, "db-1.research", "web"));
    let map = admin.until_json(&["calls", "map"], |map| {
        map["tools"][1]["served"] == 1 && map["edges"][1]["service"] == "web"
    });
    let denied = &map["tools"][0];
    assert_eq!(
        json!([denied["tool"], denied["from"]["name"], denied["denied"], denied["rule"]]),
        json!(["delete", "worker-3", 1, "research rule 2"])
    );

    let warnings = |draft: &str| {
        let file = write(admin, "draft.toml", draft);
        admin.json(&["fleet", "policy", "check", &file])["warnings"].to_string()
    };
    let typo = warnings("default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = ['mpc']");
    assert!(typo.contains("rule 1 lists mpc, which none"), "{typo}");
    assert!(typo.contains("would cut off worker-3 from mcp on db-1 (1 call "), "{typo}");
    assert!(typo.contains("would cut off worker-3 from web on db-1"), "{typo}");
    let narrower = warnings(&POLICY.replace("'delete'", "'delete', 'sea*'"));
    assert!(narrower.contains(r#"cut off worker-3 from the tool \"search\""#), "{narrower}");
    let harmless = warnings(&POLICY.replace("'delete'", "'delete', 'drop'"));
    assert!(!harmless.contains("cut off"), "{harmless}");
}

#[test]
fn the_members_of_a_tag_that_deny_a_request_are_named() {
    let (fleet, _worker, _db) = research();
    let admin = &fleet.admin;
    let _second = member("db-2", &invite(admin, &["--tag", "db"]));
    until_members(admin, 4);
    let rule = "from = '*'\nto = 'db-2'\nservices = ['web']\npaths = ['/admin']\naction = 'deny'";
    set_policy(admin, &format!("{POLICY}[[rule]]\n{rule}\n"));
    let steps = until_steps(admin, "self tag:db web --path /admin", "++++++~");
    assert!(text(&steps[2]["detail"]).contains("denied at db-2 (research rule 7)"), "{steps}");
    until_steps(admin, "self tag:db web --path /docs", "++++++~");

    let third = admin.run(&["fleet", "policy", "test", "worker-3", "db-1", "vault", "--json"]);
    assert!(third.stdout.contains("only its two agents know"), "{third:?}");
}
