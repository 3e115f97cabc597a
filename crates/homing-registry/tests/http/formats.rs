//! Tests the ARD and MCP registry routes and the accepted input formats.

use serde_json::{Value, json};

use crate::http::support::{Server, card, key, record, tombstone, with_card};

fn mcp_card() -> Vec<u8> {
    let extension = json!({"uri": "urn:homing:listing:1", "params": {"mcp_url": "https://agent.example.com/mcp"}});
    card("Weather oracle", json!({"capabilities": {"extensions": [extension]}}))
}

async fn with_two_agents() -> Server {
    let server = Server::start().await;
    let bytes = mcp_card();
    let signed = with_card(1, "oracle", 7, "/card", &bytes);
    server.register_with_card(&signed, &bytes).await.ok(201);
    server.register(&record(2, "plain", 1)).await.ok(201);
    server
}

/// Checks the requirements of `ai-catalog.schema.json`.
fn check_entry(entry: &Value) {
    let identifier = entry["identifier"].as_str().unwrap();
    assert!(identifier.starts_with("urn:air:") && identifier.split(':').count() >= 4, "{entry}");
    assert!(entry["displayName"].is_string() && entry["type"].is_string(), "{entry}");
    assert_ne!(entry.get("url").is_some(), entry.get("data").is_some(), "one of both: {entry}");
}

#[tokio::test]
async fn the_catalogue_lists_the_registry_and_its_agents() {
    let server = with_two_agents().await;
    let catalog = server.get("/.well-known/ai-catalog.json").await.ok(200);
    assert_eq!(server.get("/.well-known/ard.json").await.ok(200), catalog);
    assert_eq!(catalog["specVersion"], "1.0");
    let entries = catalog["entries"].as_array().unwrap();
    entries.iter().for_each(check_entry);
    assert_eq!(entries.len(), 3);
    let card = entries.iter().find(|e| e["type"] == "application/a2a-agent-card+json").unwrap();
    let url = card["url"].as_str().unwrap();
    let path = url.strip_prefix(&format!("http://{}", server.address)).unwrap();
    assert_eq!(server.get(path).await.ok(200)["name"], "Weather oracle");
}

#[tokio::test]
async fn ard_searches_and_browses() {
    let server = with_two_agents().await;
    let question = json!({"query": {"text": "weather"}, "federation": "none", "pageSize": 5});
    let found = server.post_json("/search", &question).await.ok(200);
    let results = found["results"].as_array().unwrap();
    assert_eq!(results.len(), 1, "{found}");
    check_entry(&results[0]);
    assert!((1..=100).contains(&results[0]["score"].as_u64().unwrap()));
    assert!(results[0]["source"].as_str().unwrap().starts_with("http://"));
    let page = server.get("/agents?pageSize=1").await.ok(200);
    let token = page["pageToken"].as_str().unwrap();
    let next = server.get(&format!("/agents?pageSize=1&pageToken={token}")).await.ok(200);
    assert_ne!(page["items"][0]["identifier"], next["items"][0]["identifier"]);
    let filtered = server.get("/agents?filter=tags%20%3D%20'weather'").await.ok(200);
    assert_eq!(filtered["items"].as_array().unwrap().len(), 1);
    for wrong in
        ["/agents?filter=colour%20%3D%20'red'", "/agents?filter=x", "/agents?orderBy=colour"]
    {
        let problem = server.get(wrong).await.refused(400, "usage");
        assert_eq!(problem["errorCode"], "INVALID_ARGUMENT");
        assert_eq!(problem["message"], problem["detail"]);
    }
    server.post_json("/search", &json!({"query": {}})).await.refused(400, "usage");
}

#[tokio::test]
async fn agents_that_speak_mcp_are_servers_of_an_mcp_registry() {
    let server = with_two_agents().await;
    let list = server.get("/v0.1/servers").await.ok(200);
    let servers = list["servers"].as_array().unwrap();
    assert_eq!((servers.len(), &list["metadata"]["count"]), (1, &json!(1)), "{list}");
    let name = format!("homing.{}/oracle", key(1).node_id());
    assert_eq!(servers[0]["server"]["name"], name.as_str());
    assert_eq!(servers[0]["server"]["version"], "0.0.7");
    let path = format!("/v0.1/servers/{}/versions", name.replace('/', "%2F"));
    assert_eq!(server.get(&path).await.ok(200)["servers"][0], servers[0]);
    assert_eq!(server.get(&format!("{path}/latest")).await.ok(200), servers[0]);
    assert_eq!(server.get(&format!("{path}/0.0.7")).await.ok(200), servers[0]);
    server.get(&format!("{path}/0.0.8")).await.refused(404, "not_found");
    server.register(&with_card(1, "oracle", 8, "/card", &mcp_card())).await.ok(200);
    let all = server.get(&path).await.ok(200);
    let versions: Vec<_> = all["servers"].as_array().unwrap().iter().collect();
    assert_eq!(versions.len(), 2, "{all}");
    let official = "io.modelcontextprotocol.registry/official";
    let latest = versions.iter().map(|v| v["_meta"][official]["isLatest"].as_bool().unwrap());
    assert_eq!(latest.collect::<Vec<_>>(), [true, false]);
    assert_eq!(versions[0]["server"]["version"], "0.0.8");
    assert_eq!(server.get(&format!("{path}/0.0.7")).await.ok(200), *versions[1]);
    server.get("/v0.1/servers/nobody%2Fnothing/versions").await.refused(404, "not_found");
    let found = server.get("/v0.1/servers?search=oracle&version=latest").await.ok(200);
    assert_eq!(found["metadata"]["count"], 1);
    server.get("/v0.1/servers?updated_since=yesterday").await.refused(400, "usage");
}

#[tokio::test]
async fn a_mirror_learns_of_every_mcp_server_that_is_gone() {
    let (server, card) = (Server::start().await, mcp_card());
    for seed in 1..=5 {
        server.register_with_card(&with_card(seed, "old", 1, "/card", &card), &card).await.ok(201);
    }
    // One withdraws, one is renamed, one drops its card, one returns, and one is renewed.
    let renewed = |seed, name| with_card(seed, name, 3, "/card", &card);
    for next in [tombstone(1, 2), renewed(2, "new"), record(3, "old", 2), tombstone(4, 2)] {
        server.register(&next).await.ok(200);
    }
    for seed in [4, 5] {
        server.register_with_card(&renewed(seed, "old"), &card).await.ok(200);
    }
    let name = |seed, name| format!("homing.{}/{name}", key(seed).node_id());
    let listed = async |query: &str| {
        let (mut found, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = server.get(&format!("/v0.1/servers?limit=1&{query}{cursor}")).await.ok(200);
            for it in page["servers"].as_array().unwrap() {
                let status = &it["_meta"]["io.modelcontextprotocol.registry/official"]["status"];
                found
                    .push((it["server"]["name"].as_str().unwrap().to_owned(), status == "deleted"));
            }
            let Some(next) = page["metadata"]["nextCursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        found.sort();
        found
    };
    let mut all = vec![(name(2, "new"), false), (name(4, "old"), false), (name(5, "old"), false)];
    all.sort();
    assert_eq!(listed("include_deleted=false").await, all);
    all.extend([1, 2, 3].map(|seed| (name(seed, "old"), true)));
    all.sort();
    assert_eq!(listed("include_deleted=true").await, all);
    assert_eq!(listed("updated_since=2020-01-01").await, all);
    assert_eq!(listed("updated_since=2999-01-01").await, []);
    assert!(listed("version=0.0.1").await.contains(&(name(5, "old"), false)));
    let both = "/v0.1/servers?updated_since=2020-01-01&include_deleted=false";
    server.get(both).await.refused(400, "usage");
    let versions = format!("/v0.1/servers/{}/versions", name(1, "old").replace('/', "%2F"));
    for path in [versions.clone(), format!("{versions}/latest"), format!("{versions}/0.0.1")] {
        server.get(&path).await.refused(404, "not_found");
        let found = server.get(&format!("{path}?include_deleted=true")).await.ok(200);
        assert!(found.to_string().contains(r#""status":"deleted""#), "{found}");
    }
}

#[tokio::test]
async fn ard_combines_values_with_or_and_fields_with_and() {
    let server = with_two_agents().await;
    for (filter, hits) in [
        (json!({"tags": ["weather", "taxes"]}), 1),
        (json!({"capabilities": ["audit", "forecast"], "publisher": "127.0.0.1"}), 1),
        (json!({"tags": ["weather", "taxes"], "capabilities": ["audit", "file"]}), 0),
        (json!({"type": "application/vnd.homing.entity+json"}), 1),
        (json!({"type": "application/a2a-agent-card+json"}), 1),
    ] {
        let request = json!({"query": {"text": "", "filter": filter}, "pageSize": 1});
        let found = server.post_json("/search", &request).await.ok(200);
        assert_eq!(found["results"].as_array().unwrap().len(), hits, "{filter}");
    }
    for (query, first) in [
        ("filter=tags='taxes,weather' AND createdAfter %3E '2020-01-01'", Some("Weather oracle")),
        ("filter=displayName=PLAIN", Some("plain")),
        ("filter=type='application/vnd.homing.entity%2Bjson'", Some("plain")),
        ("filter=updatedAfter='2999-01-01T00:00:00Z'", None),
        ("orderBy=updatedAt DESC", Some("plain")),
        ("orderBy=created_at", Some("Weather oracle")),
        ("orderBy=name", Some("plain")),
    ] {
        let page = server.get(&format!("/agents?pageSize=1&{}", query.replace(' ', "%20"))).await;
        assert_eq!(page.ok(200)["items"][0]["displayName"].as_str(), first, "{query}");
    }
    server.post_json("/explore", &json!({})).await.refused(501, "usage");
}

#[tokio::test]
async fn an_a2a_endpoint_is_never_listed_as_an_mcp_remote() {
    let server = with_two_agents().await;
    let claim = json!({"uri": "urn:homing:listing:1", "params": {"protocols": ["mcp"]}});
    let interface = |path: &str| {
        json!({
            "url": format!("https://b.example/{path}"), "protocolBinding": path, "protocolVersion": "1.0"
        })
    };
    for (seed, fields) in [
        (3, json!({"capabilities": {"extensions": [claim]}})),
        (4, json!({"supportedInterfaces": [interface("JSONRPC"), interface("MCP")]})),
    ] {
        let bytes = card("Other", fields);
        server.register_with_card(&with_card(seed, "b", 1, "/card", &bytes), &bytes).await.ok(201);
    }
    let list = server.get("/v0.1/servers?limit=2").await.ok(200);
    let urls = [0, 1].map(|n| list["servers"][n]["server"]["remotes"][0]["url"].clone());
    assert_eq!(urls, ["https://agent.example.com/mcp", "https://b.example/MCP"]);
}

#[tokio::test]
async fn query_times_are_accepted_in_common_notations() {
    let server = with_two_agents().await;
    for time in ["", "T03:00:00Z", "%2003:00:00", "T03:00:00.000001+00:00"] {
        for (year, count) in [(2020, 1), (2999, 0)] {
            let list = server.get(&format!("/v0.1/servers?updated_since={year}-01-02{time}")).await;
            assert_eq!(list.ok(200)["metadata"]["count"], count, "{year} {time}");
        }
    }
}

#[tokio::test]
async fn bodies_are_accepted_as_editors_and_base64_write_them() {
    let server = Server::start().await;
    let wrapped = data_encoding::BASE64_MIME.encode(record(1, "oracle", 1).bytes());
    let text = format!("\u{feff}{}\r\n", json!({"record": wrapped}));
    let utf_16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (body, status) in [(text.into_bytes(), 201), (utf_16, 200), (b"{\xe4}".to_vec(), 400)] {
        let headers = [("content-type", "application/json")];
        server.call("POST", "/v1/entities", &headers, body.into()).await.ok(status);
    }
}
