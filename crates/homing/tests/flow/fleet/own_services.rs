//! An agent's calls to its own services, and what servers are told of their callers.

use std::io::{Read, Write};
use std::net::TcpStream;

use homing_testing::{WAIT_LIMIT, until};

use super::tools::{expose, expose_with, until_tools};
use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, set_policy, text, until_refused,
    wait_until_closed,
};
use crate::flow::framing::wire::{self, Message};
use crate::support::Home;

const POLICY: &str = r#"default = "deny"
rule = [
  { from = "*", to = "*", services = ["denied"], action = "deny" },
  { from = "*", to = "*", services = ["allowed"] },
  { from = "*", to = "*", services = ["web"], paths = ["/admin"], action = "deny" },
]"#;

/// Exposes a server as `web` that answers with its caller's name and tags.
fn expose_mirror(home: &Home) {
    let server = wire::server(|socket| {
        let request = Message::read_head(socket)?;
        let told = ["homing-peer-name", "homing-peer-tags"].map(|it| request.field(it));
        let told = told.map(|it| it.unwrap_or("-")).join(" ");
        wire::write(socket, &format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nfrom {told}"))
    });
    home.json(&["expose", &server, "--name", "web", "--http"]);
}

#[track_caller]
pub(super) fn until_answer(home: &Home, target: &str, wanted: &str) {
    let gateway = text(&home.json(&["info"])["gateway"]["listen"]);
    until(wanted, || {
        let mut stream = TcpStream::connect(&gateway).unwrap();
        stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        write!(stream, "GET {target} HTTP/1.0\r\nHost: {gateway}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        if response.contains(wanted) { Ok(()) } else { Err(response) }
    });
}

#[test]
fn a_lone_agent_calls_its_own_services_but_not_the_built_in_ones() {
    let mut home = Home::new();
    home.start(&[&["--hostname", "solo"], &LOOPBACK[..]].concat());
    expose_echo(&home, &["echo"]);
    expose_mirror(&home);
    expose(&home, "mcp", &["sessions", "add"]);
    open(&home, "solo", "echo").unwrap();
    open(&home, &home.node_id(), "echo").unwrap();
    until_answer(&home, "/@solo/web/", "from solo -");
    until_answer(&home, "http://web.solo.agent.internal/", "from solo -");
    until_tools(&home, &["solo add"]);
    home.json(&["mcp", "call", "solo", "add"]);
    assert_eq!(home.run(&["url", "solo", "web"]).stderr, "");
    assert_eq!(home.json(&["explain", "self", "solo", "web"])["works"], true);
    let circle = text(&home.json(&["url", "solo", "circle"])["url"]);
    home.json(&["expose", &circle, "--name", "circle"]);
    until_answer(&home, "/@solo/circle/", " 508 ");
    until_refused(&home, "solo", "missing", "no_such_service");
    for service in ["content", "files", "console-admin", "homing-attest"] {
        until_refused(&home, "solo", service, "usage");
    }
}

#[test]
fn a_replica_takes_its_turn_at_its_own_tag_until_it_drains() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let [one, two] = ["one", "two"].map(|name| member(name, &token));
    for replica in [&one, &two] {
        expose_mirror(replica);
        expose_with(replica, &["--interchangeable"], &["sessions", "add"]);
    }
    until_answer(&one, "/@one.research/web/", "from one worker");
    for name in ["one", "two"] {
        until_answer(&one, "/@tag:worker/web/", &format!("homing-replica: {name}"));
    }
    until_tools(&one, &["tag:worker.research add"]);
    one.json(&["expose", "1", "--name", "mine"]);
    until("its own service counts", || one.run(&["url", "tag:worker", "mine"]).stderr.is_empty());
    assert!(one.run(&["url", "tag:worker", "none"]).stderr.contains("offers no service"));
    expose_echo(&two, &["echo"]);
    expose_echo(&one, &["echo"]);
    one.json(&["drain"]);
    until_refused(&one, "one", "echo", "peer_offline");
    for _ in 0..4 {
        open(&one, "tag:worker", "echo").unwrap();
    }
}

#[test]
fn rules_apply_to_own_calls_and_a_sandbox_needs_one() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &["--tag", "worker"]);
    let mut sandbox = Home::new();
    sandbox.json(&["config", "set", "gateway.mesh_only", "true"]);
    sandbox.json(&["config", "set", "gateway.listen", "127.0.0.1:0"]);
    sandbox.start(&[&["--hostname", "box", "--join", &token], &LOOPBACK[..]].concat());
    for home in [admin, &sandbox] {
        expose_echo(home, &["allowed", "denied", "other"]);
    }
    expose_mirror(admin);
    let held = open(admin, "laptop", "denied").unwrap();

    set_policy(admin, POLICY);
    wait_until_closed(&held);
    until_refused(admin, "laptop", "denied", "policy_denied");
    open(admin, "laptop", "other").unwrap();
    until_answer(admin, "/@laptop/web/", "from laptop");
    until_answer(admin, "/@laptop/web/admin", " 403 ");
    until_refused(&sandbox, "box", "other", "policy_denied");
    until_refused(&sandbox, "tag:worker", "other", "policy_denied");
    until("a rule allows it", || open(&sandbox, "box", "allowed"));

    admin.json(&["fleet", "remove", "box", "--yes"]);
    until_refused(&sandbox, &sandbox.node_id(), "allowed", "policy_denied");
}

#[test]
fn a_server_on_a_kept_stream_is_told_new_tags_and_aliases() {
    let Fleet { admin, .. } = &Fleet::new();
    let caller = member("ops", &invite(admin, &["--tag", "ops"]));
    expose_mirror(admin);
    until_answer(&caller, "/@laptop/web/", "from ops ops");
    admin.json(&["fleet", "retag", "ops", "guest"]);
    until_answer(&caller, "/@laptop/web/", "from ops guest");
    expose(admin, "mcp", &["sessions", "who"]);
    let who = ["mcp", "call", "laptop", "who"];
    assert!(caller.until_ok(&who).to_string().contains(r#""caller":"ops""#));
    admin.json(&["name", "alias", "visitor", "ops"]);
    assert!(caller.json(&who).to_string().contains(r#""caller":"visitor""#));
    until_answer(&caller, "/@laptop/web/", "from visitor guest");
}
