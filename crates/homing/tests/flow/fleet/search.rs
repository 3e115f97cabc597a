//! Tests `find` and the registry among members that have never had a link to each other.

use std::io::{Read, Write};
use std::net::TcpStream;

use homing_testing::{WAIT_LIMIT, until};
use serde_json::{Value, json};

use super::{Fleet, connect, expose_echo, invite, member, set_policy, text, until_state};
use crate::support::{Home, agent, establish_trust};

/// What a proxy on the registry's host adds to an outsider's request.
const OUTSIDER: &str = "x-forwarded-for: 192.0.2.1\r\n";

struct Registry {
    home: Home,
    listen: String,
}

impl Registry {
    fn start(mut home: Home, token: &str, flags: &[&str]) -> Self {
        let serve = ["registry", "serve", "--listen", "127.0.0.1:0", "--hostname", "reg"];
        home.spawn(&[&serve[..], &["--join", token], flags].concat());
        let listen = text(&home.until_ok(&["info"])["serving_registry"]["listen"]);
        until_state(&home, "member");
        Self { home, listen }
    }

    /// Sends a request to the TCP port; `body` makes it a POST.
    fn ask(&self, headers: &str, target: &str, body: Option<Value>) -> String {
        exchange(TcpStream::connect(&self.listen).unwrap(), headers, target, body)
    }

    #[track_caller]
    fn until_says(&self, target: &str, wanted: &str) {
        until(&format!("{target} has {wanted}"), || match self.ask("", target, None) {
            answer if answer.contains(wanted) => Ok(()),
            answer => Err(Value::from(answer)),
        });
    }
}

fn exchange(mut to: impl Read + Write, headers: &str, target: &str, body: Option<Value>) -> String {
    let method = if body.is_some() { "POST" } else { "GET" };
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    let request = format!(
        "{method} {target} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    to.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    to.read_to_string(&mut answer).unwrap();
    answer
}

/// Starts an agent on the fleet's relay that is named `gpu-9` in a fleet of its own.
fn foreigner(fleet: &Fleet) -> Home {
    let home = agent("gpu-9", &fleet.url);
    home.json(&["fleet", "create", "other"]);
    home
}

fn publish_card(home: &Home) {
    let file = home.path("new-card.json").display().to_string();
    home.json(&["card", "init", &file, "--description", "Translates contracts"]);
    home.json(&["card", "publish", &file]);
}

/// Waits until a search finds exactly these agents, and returns its result.
#[track_caller]
fn until_found(home: &Home, search: &[&str], wanted: &[&Home]) -> Value {
    let mut wanted: Vec<String> = wanted.iter().map(|home| home.node_id()).collect();
    wanted.sort();
    home.until_json(&[&["find"], search].concat(), |found| {
        let hits = found["hits"].as_array().unwrap().iter();
        let mut ids: Vec<String> = hits.map(|hit| text(&hit["node_id"])).collect();
        ids.sort();
        ids == wanted
    })
}

#[test]
fn a_member_finds_the_present_members_without_a_registry() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "gpu"]);
    let (first, second) = (member("gpu-1", &token), member("gpu-2", &token));
    expose_echo(&first, &["notes-mcp", "db"]);
    publish_card(&second);
    let asker = member("asker", &invite(&fleet.admin, &["--tag", "worker"]));
    let _foreigner = foreigner(&fleet);

    until_found(&asker, &["--tag", "gpu"], &[&first, &second]);
    until_found(&asker, &["contracts"], &[&second]);
    until_found(&asker, &["--service", "db"], &[&first]);
    let hit = until_found(&asker, &["--protocol", "mcp"], &[&first])["hits"][0].take();
    assert_eq!((&hit["name"], &hit["fleet"]), (&json!("gpu-1"), &json!("research")));

    let only_db = "[[rule]]\nfrom = [\"tag:worker\"]\nto = [\"tag:gpu\"]\nservices = [\"db\"]\n";
    set_policy(&fleet.admin, &format!("default = \"deny\"\n{only_db}"));
    until_found(&asker, &["--protocol", "mcp"], &[]);
    let found = until_found(&asker, &["--service", "db"], &[&first]);
    assert_eq!(found["hits"][0]["services"], json!(["db"]));

    // The replaced and the removed member both keep running.
    let next = member("gpu-1", &token);
    fleet.admin.json(&["fleet", "remove", "gpu-2"]);
    for home in [&asker, &fleet.admin] {
        until_found(home, &["gpu"], &[&next]);
    }
    next.json(&["down"]);
    until_found(&asker, &["gpu"], &[&first]);
}

#[test]
fn a_registry_knows_names_and_services_and_is_asked_after_a_move() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "gpu"]);
    let first = member("gpu-1", &token);
    expose_echo(&first, &["mcp"]);
    publish_card(&first);
    let registry_token = invite(&fleet.admin, &["--tag", "registry"]);
    let mut registry = Registry::start(Home::new(), &registry_token, &[]);
    let asker = member("asker", &invite(&fleet.admin, &[]));

    registry.until_says("/v1/entities/gpu-1.research/card", "Translates");
    for list in ["/v1/names/gpu-1.research", "/v1/entities?services=mcp&protocols=mcp", "/agents"] {
        registry.until_says(list, &first.node_id());
    }
    registry.until_says("/v0.1/servers", "http://mcp.gpu-1.research.agent.internal/");
    let moved = registry.home.with_same_key();
    registry.home.kill();
    let registry = Registry::start(moved, &registry_token, &[]);
    let found = until_found(&asker, &["contracts", "--service", "mcp"], &[&first]);
    assert_eq!(found["hits"][0]["origin"], registry.home.node_id());

    let next = member("gpu-1", &token);
    for name in ["gpu-1.research", "gpu-1"] {
        registry.until_says(&format!("/v1/entities/{name}"), &next.node_id());
    }
    assert!(!registry.ask("", "/v1/entities", None).contains(&first.node_id()));
    fleet.admin.json(&["fleet", "remove", &first.node_id()]);
    registry.until_says(&format!("/v1/entities/{}", first.node_id()), "not_found");
}

#[test]
fn a_registry_shows_outsiders_only_the_published_members() {
    let fleet = Fleet::new();
    let secret = member("gpu-1", &invite(&fleet.admin, &["--tag", "gpu"]));
    publish_card(&secret);
    expose_echo(&secret, &["mcp"]);
    let token = invite(&fleet.admin, &["--tag", "registry"]);
    let registry = Registry::start(Home::new(), &token, &["--publish", "tag:shop"]);
    let _foreigner = foreigner(&fleet);
    registry.until_says("/v1/entities/gpu-1", "Translates");
    let shop = member("shop", &invite(&fleet.admin, &["--tag", "shop"]));
    registry.until_says("/v1/entities", &shop.node_id());
    let friend = agent("friend", &fleet.url);
    establish_trust(&friend, &registry.home, "reg");

    let (id, reg) = (secret.node_id(), registry.home.node_id());
    let tunnel = |from: &Home| until("the tunnel opens", || connect(from, &reg, "registry"));
    assert!(exchange(tunnel(&shop), "", "/v1/entities/gpu-1", None).contains("Translates"));
    let reads = [
        "/v1/entities",
        "/v1/entities?tags=gpu",
        "/v1/tags",
        "/v1/network/peers",
        "/v0.1/servers",
        "/agents",
        "/.well-known/ai-catalog.json",
    ];
    let searches = [
        ("/v1/search", Some(json!({"federated": true, "enrich": true}))),
        ("/search", Some(json!({"query": {"text": "contracts"}}))),
    ];
    for (target, body) in reads.map(|target| (target, None)).into_iter().chain(searches) {
        let by_proxy = registry.ask(OUTSIDER, target, body.clone());
        for answer in [by_proxy, exchange(tunnel(&friend), "", target, body)] {
            let tells = [id.as_str(), "gpu", "Translates"].iter().any(|it| answer.contains(it));
            assert!(answer.starts_with("HTTP/1.0 200") && !tells, "{target}: {answer}");
        }
    }
    let lookups = [&id, "gpu-1.research", &format!("{id}/card"), &format!("{id}/history")];
    for key in lookups {
        let answer = registry.ask(OUTSIDER, &format!("/v1/entities/{key}"), None);
        assert!(answer.starts_with("HTTP/1.0 404"), "{key}: {answer}");
    }
    assert!(registry.ask(OUTSIDER, "/v1/entities/shop.research", None).contains(&shop.node_id()));

    // The published member joined last, so every change to the other comes before its own.
    let mut events = TcpStream::connect(&registry.listen).unwrap();
    events.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    write!(events, "GET /v1/events?after=0 HTTP/1.0\r\n{OUTSIDER}\r\n").unwrap();
    let (mut heard, mut chunk, last) = (String::new(), [0; 4_096], shop.node_id());
    while !heard.contains(&last) {
        let length = events.read(&mut chunk).unwrap();
        assert!(length > 0, "{heard}");
        heard.push_str(&String::from_utf8_lossy(&chunk[..length]));
    }
    assert!(!heard.contains(&id), "{heard}");

    // A removed member takes the membership out of its record, and its card stays private.
    fleet.admin.json(&["fleet", "remove", "gpu-1"]);
    until_state(&secret, "removed");
    registry.until_says(&format!("/v1/entities/{id}"), "not_found");
    assert!(!registry.ask(OUTSIDER, "/v1/entities", None).contains(&id));
}
