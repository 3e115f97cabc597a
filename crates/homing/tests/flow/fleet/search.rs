//! Tests `find` and the registry among members that have never had a link to each other.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use homing_testing::{WAIT_LIMIT, until};
use serde_json::{Value, json};

use super::{
    Fleet, LOOPBACK, connect, expose_echo, invite, member, said, set_policy, text, until_state,
};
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
    let body = body.map_or_default(|body| body.to_string());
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
    let founder = agent("boss", &fleet.url);
    founder.json(&["fleet", "create", "other"]);
    member("gpu-9", &text(&founder.json(&["fleet", "invite", "other"])["token"]))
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
    let first = member("gpu-1", &token);
    let second = member("gpu-2", &token);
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
fn a_stated_protocol_outlasts_a_restart_and_a_move() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "gpu"]);
    let mut host = member("gpu-1", &token);
    let asker = member("asker", &invite(&fleet.admin, &[]));
    // An older release stored the server without its protocol.
    said(&host, &["expose", "--name", "notes", "--", "/bin/echo"]);
    until_found(&asker, &["--service", "notes"], &[&host]);
    let expose = ["mcp", "expose", "-o", "table", "--name", "notes", "--", "/bin/echo"];
    assert!(said(&host, &expose).contains("homing mcp connect gpu-1/notes"));
    until_found(&asker, &["--protocol", "mcp"], &[&host]);

    host.kill();
    let flags = [&["--hostname", "gpu-1", "--join", &token], &LOOPBACK[..]].concat();
    host.start(&[&flags[..], &["--expose", "db=-- cat"]].concat());
    until_found(&asker, &["--protocol", "mcp", "--service", "db"], &[&host]);

    let mut moved = host.with_same_key();
    host.kill();
    moved.start(&[&flags[..], &["--expose", "mcp-planner=--protocol a2a -- cat"]].concat());
    until_found(&asker, &["--protocol", "a2a"], &[&moved]);
    until_found(&asker, &["--protocol", "mcp"], &[]);
}

#[test]
fn a_denied_service_makes_no_hit_in_a_registry() {
    let fleet = Fleet::new();
    let host = member("gpu-1", &invite(&fleet.admin, &["--tag", "gpu"]));
    said(&host, &["mcp", "expose", "--name", "notes", "--", "echo"]);
    let planner = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", planner.local_addr().unwrap());
    host.json(&["a2a", "expose", &origin, "--name", "planner", "--no-card"]);
    let token = invite(&fleet.admin, &["--tag", "worker"]);
    let registry = Registry::start(Home::new(), &token, &[]);
    let asker = member("asker", &token);
    let reg = registry.home.node_id();
    let ask = |target: &str| {
        exchange(until("the tunnel opens", || connect(&asker, &reg, "registry")), "", target, None)
    };
    let url = "http://notes.gpu-1.research.agent.internal/";
    registry.until_says("/v0.1/servers", url);
    until("the member sees the server", || ask("/v0.1/servers").contains(url));

    let rule = "from = [\"tag:worker\"]\nto = [\"*\"]\nservices = [\"planner\", \"registry\"]";
    set_policy(&fleet.admin, &format!("default = \"deny\"\n[[rule]]\n{rule}\n"));
    for home in [&asker, &registry.home] {
        for search in [&["--protocol", "mcp"][..], &["--service", "notes"], &["notes"]] {
            until_found(home, search, &[]);
        }
        let found = until_found(home, &["--protocol", "a2a"], &[&host]);
        assert_eq!(found["hits"][0]["protocols"], json!(["a2a"]));
    }
    for list in ["/v0.1/servers", "/v1/entities?protocols=mcp", "/v1/entities?services=notes"] {
        until(list, || !ask(list).contains(&host.node_id()));
    }
    assert!(registry.ask("", "/v0.1/servers", None).contains(url));
}

#[test]
fn a_search_is_partial_while_the_registry_lacks_a_card() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &[]);
    let registry = Registry::start(Home::new(), &token, &[]);
    let host = member("gpu-1", &token);
    let asker = member("asker", &token);
    let file = host.path("new-card.json").display().to_string();
    host.json(&["card", "init", &file, "--description", "Translates contracts"]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/card.json", silent.local_addr().unwrap());
    host.json(&["card", "publish", &file, "--url", &url]);
    let names_host = |found: &Value| {
        let asked = found["asked"].as_array().unwrap();
        let has =
            |id: String, state| asked.iter().any(|it| it["peer"] == id && it["state"] == state);
        has(registry.home.node_id(), "answered") && has(host.node_id(), "unreachable")
    };
    assert_eq!(asker.until_json(&["find", "contracts"], names_host)["partial"], true);

    host.json(&["card", "publish", &file]);
    for home in [&asker, &registry.home] {
        let found = home.until_json(&["find", "contracts"], |found| found["partial"] == false);
        assert_eq!(found["hits"][0]["node_id"], host.node_id());
    }
}

#[test]
fn a_member_is_sent_to_its_fleet_for_an_unknown_name() {
    let fleet = Fleet::new();
    let asker = member("asker", &invite(&fleet.admin, &[]));
    until_state(&asker, "member");
    for command in ["ping", "resolve"] {
        let error = asker.until_error(&[command, "translator"], "not_found");
        assert!(error.to_string().contains("fleet members research"), "{error}");
    }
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
    // Until the relay lists the moved registry, the asker would fetch the card itself, and keep it.
    asker.until_json(&["find", "contracts", "--service", "unoffered"], |found| {
        let mut asked = found["asked"].as_array().unwrap().iter();
        asked.any(|it| it["peer"] == registry.home.node_id() && it["state"] == "answered")
    });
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

    let id = secret.node_id();
    let reg = registry.home.node_id();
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
    // The foreigner's first record is public, because it precedes its fleet. A signed record is
    // base64, in which a short word can occur by chance.
    let secrets = [id.as_str(), "gpu-1", r#""gpu""#, "tag:gpu", "Translates", r#""other""#];
    for (target, body) in reads.map(|target| (target, None)).into_iter().chain(searches) {
        let by_proxy = registry.ask(OUTSIDER, target, body.clone());
        for answer in [by_proxy, exchange(tunnel(&friend), "", target, body)] {
            let tells = secrets.iter().any(|it| answer.contains(it));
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
    let mut heard = String::new();
    let mut chunk = [0; 4_096];
    let last = shop.node_id();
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
