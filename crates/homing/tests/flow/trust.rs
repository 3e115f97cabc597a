//! Narrowing, widening and renewing trust by following the hints.

use serde_json::{Value, json};

use crate::support::{Home, agent, establish_trust, relay};

const PING: &[&str] = &["ping", "worker", "-c", "1"];

fn pending_request(home: &Home) -> Value {
    home.until_json(&["pending"], |pending| pending["requests"][0].is_object())["requests"][0]
        .take()
}

fn allowed(home: &Home, peer: &str) -> Value {
    home.json(&["trust", "show", peer])["trust"]["allowed"].clone()
}

#[test]
fn approving_a_peer_that_has_not_asked_leads_to_a_handshake() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    b.until_ok(&["resolve", "planner"]);
    b.follow_hint(&b.failure(&["approve", "planner"]));
    pending_request(&a);
}

#[test]
fn hints_lead_from_no_trust_to_wider_access() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    a.follow_hint(&a.until_error(PING, "peer_not_trusted"));
    let unapproved = a.failure(PING);
    assert_eq!(a.failure(&["wait", "trusted", "--timeout", "100ms"])["code"], "timeout");
    pending_request(&b);
    b.follow_hint(&b.failure(&["ping", "planner"]));
    a.follow_hint(&unapproved);
    a.json(&["wait", "trusted"]);

    // Narrowing in both directions leaves no request open.
    a.json(&["approve", "worker", "--allow", "mcp"]);
    b.json(&["approve", "planner", "--allow", "web,ssh"]);
    assert_eq!(a.json(&["pending"])["requests"], json!([]));
    let denied = a.until_error(PING, "scope_denied");
    a.follow_hint(&denied);
    assert_eq!(pending_request(&b)["services"], json!(["ping"]));
    assert_eq!(a.json(&["handshake", "worker", "--allow", "ping"])["changed"], false);
    assert_eq!(allowed(&a, "worker"), json!(["mcp"]), "asking for access grants none");
    assert_eq!(b.json(&["reject", "planner"])["state"], "mutual");
    assert_eq!(b.json(&["pending"])["requests"], json!([]));
    a.until_error(PING, "scope_denied");

    std::thread::scope(|scope| {
        scope.spawn(|| {
            a.json(&["handshake", "worker", "--allow", "ping", "--wait", "--timeout", "60s"])
        });
        pending_request(&b);
        b.json(&["restart"]);
        b.json(&["approve", "planner"]);
    });
    assert_eq!(allowed(&b, "planner"), json!(["ping", "ssh", "web"]));
    a.until_ok(PING);

    a.json(&["handshake", "worker", "--allow", "all"]);
    assert_eq!(pending_request(&b)["services"], Value::Null);
    b.json(&["approve", "planner", "--expires", "30d"]);
    assert_eq!(allowed(&b, "planner"), json!(["ping", "ssh", "web"]), "a new expiry adds nothing");
    b.json(&["approve", "planner", "--allow", "all"]);
    assert_eq!(allowed(&b, "planner"), Value::Null);

    assert_eq!(b.run(&["trust", "list", "-o", "name"]).stdout.trim(), a.node_id());
    b.json(&["trust", "revoke", "planner", "--yes"]);
    assert_eq!(b.run(&["trust", "list", "-o", "name"]).stdout, "");
    a.until_error(&["wait", "trusted", "worker"], "peer_not_trusted");
    assert_eq!(allowed(&a, "worker"), json!([]), "its own grant alone allows nothing");
    assert!(a.run(&["url", "worker", "web"]).stderr.contains("note: "));
    a.follow_hint(&a.failure(PING));
    pending_request(&b);
}

#[test]
fn expired_trust_is_reported_and_renewed_with_the_same_scope() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    establish_trust(&a, &b, "worker");
    b.json(&["approve", "planner", "--allow", "ping", "--expires", "5s"]);
    a.until_error(PING, "trust_expired");
    let waited = b.until_error(&["wait", "online", "planner", "--timeout", "50ms"], "timeout");
    assert_eq!(waited["why"], "trust with planner has expired");
    b.follow_hint(&waited);
    a.until_ok(PING);
    assert_eq!(allowed(&b, "planner"), json!(["ping"]));
    a.until_error(PING, "trust_expired");
}

#[test]
fn a_link_that_outlives_trust_does_not_count_as_online() {
    let (_relay, url) = relay();
    let (mut a, b) = (Home::new(), agent("worker", &url));
    // An agent stays connected to its seeds, whether or not it trusts them.
    let ticket = b.run(&["info", "--ticket"]).stdout;
    a.start(&["--hostname", "planner", "--relay", &url, "--peer", ticket.trim()]);
    establish_trust(&a, &b, "worker");
    b.json(&["approve", "planner", "--expires", "1s"]);
    a.until_error(PING, "trust_expired");
    let waited = a.failure(&["wait", "online", "worker", "--timeout", "2s"]);
    assert_eq!(waited["why"], "trust with worker has expired");
}

#[test]
fn a_handshake_takes_a_ticket_that_is_folded_and_outdated() {
    let mut a = Home::new();
    let mut b = Home::new();
    a.start(&["--hostname", "planner"]);
    b.start(&["--hostname", "worker"]);
    let ticket = b.until_ok(&["info", "--ticket"])["ticket"].as_str().unwrap().to_owned();
    b.kill();
    b.start(&["--hostname", "worker"]);
    assert_eq!(b.failure(&["handshake", &ticket])["code"], "usage");
    for damaged in [&ticket[..100], "homingcode1abc"] {
        let error = a.failure(&["handshake", damaged]);
        assert!(error["hint"].as_str().unwrap().starts_with("copy it again"), "{error}");
    }
    a.json(&["handshake", &format!(" {}\r\n> {}\n", &ticket[..70], &ticket[70..])]);
    pending_request(&b);
    b.json(&["approve", "planner"]);
    a.until_ok(PING);
    assert_eq!(a.json(&["handshake", &ticket])["changed"], false);
    assert_eq!(a.json(&["handshake", &format!("Mine: “{ticket}”, thanks")])["changed"], false);
}

#[test]
fn a_handshake_takes_an_old_ticket_from_another_relay_and_outlasts_restarts() {
    let (_relay, url) = relay();
    let (_other, other_url) = relay();
    let mut worker = agent("worker", &url);
    // The port changes too, so that the last addresses lead nowhere.
    let restart = |home: &mut Home, name: &str, url: &str| {
        home.kill();
        let _ = std::fs::remove_file(home.path("last-port"));
        home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", url]);
    };
    agent("local", &url).until_ok(&["resolve", "worker"]);
    let ticket = worker.json(&["info", "--ticket"])["ticket"].as_str().unwrap().to_owned();
    restart(&mut worker, "worker", &url);
    let mut planner = agent("planner", &other_url);
    planner.json(&["handshake", &ticket]);
    pending_request(&worker);
    worker.json(&["approve", &planner.node_id()]);
    planner.until_ok(PING);

    planner.kill();
    restart(&mut worker, "worker", &url);
    restart(&mut planner, "planner", &other_url);
    planner.until_ok(PING);
}

#[test]
fn hints_lead_on_from_a_file_a_token_or_a_ticket_in_place_of_a_peer() {
    let mut home = Home::new();
    home.start(&["--hostname", "planner", "--listen", "127.0.0.1:0"]);
    let ticket = home.until_ok(&["info", "--ticket"])["ticket"].as_str().unwrap().to_owned();
    let token = format!("homingfleet1{}", "secret".repeat(30));
    let check = |args: &[&str], wanted: &str| {
        let error = home.failure(args);
        assert!(error["hint"].as_str().unwrap().contains(wanted), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    };
    check(&["ping", &ticket], "handshake TICKET");
    check(&["ping", &token], "up --join TOKEN");
    check(&["handshake", &token], "up --join TOKEN");
    let file = home.path("received");
    for (content, wanted) in [(&ticket, "handshake \"$(cat "), (&token, "up --join /")] {
        std::fs::write(&file, content).unwrap();
        check(&["handshake", file.to_str().unwrap()], wanted);
    }
}

#[test]
fn every_spelling_of_a_peer_is_accepted() {
    let (_relay, url) = relay();
    let (a, b) = (agent("planner", &url), agent("worker", &url));
    establish_trust(&a, &b, "worker");
    let (id, address) = (b.node_id(), b.json(&["info"])["address"].as_str().unwrap().to_owned());
    let names = ["Worker", "worker.", "WORKER.agent.internal.", "agent://worker/", "worker\r"];
    let others = [
        id.to_uppercase(),
        format!("[{}]", address.to_uppercase()),
        format!("{}.address.agent.internal", address.replace(':', "-")),
    ];
    for peer in names.into_iter().chain(others.iter().map(String::as_str)) {
        for command in ["status", "resolve", "handshake"] {
            assert_eq!(a.run(&[command, peer, "-o", "name"]).stdout.trim(), id, "{command} {peer}");
        }
    }
}

#[test]
fn an_ambiguous_name_lists_the_latest_claimant_first() {
    let (_relay, url) = relay();
    let (mut abandoned, asker) = (agent("twin", &url), agent("asker", &url));
    asker.until_ok(&["resolve", &abandoned.node_id()]);
    abandoned.kill();
    let running = agent("twin", &url);
    asker.until_ok(&["resolve", &running.node_id()]);
    let error = asker.until_error(&["handshake", "twin"], "ambiguous_name");
    let why = error["why"].as_str().unwrap();
    assert!(why.starts_with(&format!("{} (published ", running.node_id())), "{why}");
}

#[test]
fn a_request_that_was_widened_after_it_was_shown_is_not_approved() {
    let (_relay, url) = relay();
    let a = agent("planner", &url);
    let b = agent("worker", &url);
    a.until_ok(&["handshake", "worker", "--service", "mcp", "--tool", "search"]);
    let shown = pending_request(&b)["terms"].take();
    a.json(&["trust", "revoke", "worker", "--yes"]);
    b.until_json(&["pending"], |pending| pending["requests"] == json!([]));
    a.json(&["handshake", "worker", "--allow", "ssh", "--service", "mcp", "--tool", "read_*"]);
    b.until_json(&["trust", "show", "planner"], |entry| entry["trust"]["state"] == "pending");
    b.run(&["pending", "-o", "name"]);
    let refusal = b.failure(&["approve", "planner"]);
    assert_eq!(refusal["code"], "stale_sequence");

    b.follow_hint(&refusal);
    let stale = b.failure(&["approve", "planner", "--terms", shown["id"].as_str().unwrap()]);
    assert_eq!(stale["code"], "stale_sequence");
    let granted = b.json(&["approve", "planner", "--allow", "mcp"]);
    assert_eq!(granted["limits"], json!([{"service": "mcp", "tools": ["read_*"]}]));

    // A script that never lists the next request approves it as it is.
    a.json(&["wait", "trusted", "worker"]);
    a.json(&["handshake", "worker", "--allow", "web"]);
    b.until_json(&["trust", "show", "planner"], |entry| entry["terms"].is_object());
    b.json(&["approve", "planner"]);
    assert_eq!(allowed(&b, "planner"), json!(["mcp", "web"]));
}

#[test]
fn the_configured_lifetime_does_not_lengthen_a_request() {
    let (_relay, url) = relay();
    let a = agent("planner", &url);
    let b = agent("worker", &url);
    b.json(&["config", "set", "trust.lifetime", "30d"]);
    b.json(&["restart"]);
    a.until_ok(&["handshake", "worker", "--expires", "1h"]);
    let asked = pending_request(&b)["expires"].take();
    b.json(&["approve", "planner"]);
    let granted = b.json(&["trust", "show", "planner"])["ours"]["expires"].take();
    let end = |time| serde_json::from_value::<homing_api::Stamp>(time).unwrap().0;
    assert!(end(granted).since(end(asked)).as_secs() < 60);
}

#[test]
fn lists_say_what_each_side_may_use_and_what_holds_a_message() {
    let (_relay, url) = relay();
    let a = agent("auditor", &url);
    let b = agent("server", &url);
    a.until_ok(&["handshake", "server", "--allow", "console,message"]);
    b.until_ok(&["approve", "auditor"]);
    a.json(&["wait", "trusted", "server"]);
    assert_eq!(allowed(&a, "server"), json!(["message"]));
    assert_eq!(allowed(&b, "auditor"), json!(["console", "message"]));
    for home in [&a, &b] {
        assert_eq!(home.run(&["trust", "list"]).stdout.matches("console").count(), 1);
    }

    let is_held_by = |why: &str| {
        a.until_json(&["outbox"], |outbox| outbox["messages"][0]["why"] == why);
        assert!(a.run(&["outbox"]).stdout.contains(&format!("{why}: ")));
    };
    a.json(&["approve", "server", "--require", "sgx"]);
    a.json(&["send", "server", "hello"]);
    is_held_by("attestation_rejected");
    assert!(a.run(&["trust", "list"]).stdout.contains("attestation rejected"));
    b.json(&["approve", "auditor", "--allow", "console"]);
    is_held_by("scope_denied");
    b.json(&["approve", "auditor", "--allow", "message"]);
    is_held_by("attestation_rejected");
    b.json(&["down"]);
    is_held_by("offline");
    a.json(&["trust", "revoke", "server", "--yes"]);
    is_held_by("revoked");
}

#[test]
fn a_grant_that_would_differ_from_its_request_is_refused() {
    let (_relay, url) = relay();
    let a = agent("planner", &url);
    let b = agent("worker", &url);
    establish_trust(&a, &b, "worker");
    let body = |limits| format!(r#"{{"peer":"planner","limits":[{{"service":"mcp",{limits}}}]}}"#);
    for (limits, why) in [
        (r#""tools":[]"#, "empty list of tools"),
        (r#""methods":[],"rate":"1/s""#, "empty list of methods"),
        (r#""methods":["GET"],"paths":[]"#, "empty list of paths"),
        (r#""tools":null"#, "null"),
        (r#""tool":["search"]"#, "unknown field"),
    ] {
        for path in ["/v1/approve", "/v1/handshake"] {
            let error = b.failure(&["api", "POST", path, "--data", &body(limits)]);
            assert!(error["code"] == "usage" && error.to_string().contains(why), "{error}");
        }
    }
    for verb in ["approve", "handshake"] {
        assert_eq!(b.failure(&[verb, "planner", "--allow", "all,console"])["code"], "usage");
    }

    let unlimited = body(r#""tools":[],"methods":[],"paths":[]"#);
    b.json(&["api", "POST", "/v1/approve", "--data", &unlimited]);
    let from_python = body(r#""tools":["search"],"methods":[],"paths":[]"#);
    let granted = b.json(&["api", "POST", "/v1/approve", "--data", &from_python]);
    assert_eq!(granted["limits"], json!([{"service": "mcp", "tools": ["search"]}]));
}

#[test]
fn hints_lead_from_a_lost_key_to_its_approved_namesake() {
    let (_relay, url) = relay();
    let (planner, lost) = (agent("planner", &url), agent("worker", &url));
    establish_trust(&planner, &lost, "worker");
    planner.until_ok(PING);
    drop(lost);
    let worker = agent("worker", &url);
    worker.until_ok(&["handshake", "planner"]);
    pending_request(&planner);
    let alias = format!("name alias worker {}", worker.node_id());
    let approval = planner.run(&["approve", &worker.node_id()]);
    assert!(approval.stderr.contains(&alias), "{approval:?}");

    // While its link lasts, the first agent counts as running, and a ping to it as merely lost.
    planner.until_json(&["status", "worker"], |status| {
        status["peers"][0]["hint"].as_str().is_some_and(|hint| hint.ends_with(&alias))
    });
    let error = planner.until_error(PING, "peer_offline");
    assert!(error["hint"].as_str().unwrap().ends_with(&alias), "{error}");
    let explained = planner.run(&["explain", "self", "worker", "ping"]);
    assert!(explained.stdout.contains(&alias), "{explained:?}");
    planner.follow_hint(&error);
    assert_eq!(planner.until_ok(PING)["peer"]["node_id"], worker.node_id());
    assert!(!planner.run(&["trust", "list"]).stdout.contains("name alias"));
}
