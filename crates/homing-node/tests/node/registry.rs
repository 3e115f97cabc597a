//! Tests the registry role with real nodes, gossip, tunnels and HTTP.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use homing_api::cards::PublishCardRequest;
use homing_api::documents::FindRequest;
use homing_node::Node;
use homing_os::clock;
use homing_registry::entity::Source;
use homing_registry::listing::Listing;
use homing_registry::storage::{Registration, SqliteStorage, Storage};
use homing_testing::{ReservedPort, until_async};
use homing_types::{AgentRecord, IdentityKey, InstanceId, NodeId, Record, Seq, Wall};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::node::common::{establish_trust, on_loopback};

async fn registry(home: &Path, name: &str, peer: Option<&Node>) -> Node {
    let mut builder = on_loopback(home, name)
        .set("registry.enabled", "true")
        .set("registry.listen", "127.0.0.1:0");
    if let Some(peer) = peer {
        builder = builder.peer(peer.ticket().await.unwrap());
    }
    builder.start().await.unwrap()
}

async fn listens(node: &Node) -> SocketAddr {
    node.info().await.unwrap().serving_registry.unwrap().listen
}

/// Sends a request and returns the status and body.
async fn http(to: SocketAddr, method: &str, path: &str, kind: &str, body: &[u8]) -> (u16, Vec<u8>) {
    let stream = tokio::net::TcpStream::connect(to).await.unwrap();
    let io = TokioIo::new(stream);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
    let driver = tokio::spawn(connection);
    let request = hyper::Request::builder()
        .method(method)
        .uri(path)
        .header("host", to.to_string())
        .header("content-type", kind)
        .body(Full::new(Bytes::copy_from_slice(body)))
        .unwrap();
    let response = sender.send_request(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes().to_vec();
    driver.abort();
    (status, body)
}

async fn get(node: &Node, path: &str) -> (u16, Value) {
    let (status, body) = http(listens(node).await, "GET", path, "", &[]).await;
    (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
}

/// Signs a record for a new identity that has no daemon.
fn record(name: &str, life: Duration) -> Record {
    let key = IdentityKey::from_seed(rand_bytes());
    let instance = InstanceId(rand_bytes());
    let wall = clock::wall();
    let mut record = AgentRecord::new(key.public(), instance, Seq(0).next(wall), wall);
    record.name = Some(name.parse().unwrap());
    record.tags = vec!["maps".into()];
    record.expires = Wall(wall.0 + life.as_millis() as u64);
    record.sign(&key).unwrap()
}

fn rand_bytes() -> [u8; 32] {
    homing_home::identity_file::generate().public().0
}

async fn register(at: &Node, record: &Record) {
    let to = listens(at).await;
    let (status, body) = http(to, "POST", "/v1/entities", "application/cose", record.bytes()).await;
    assert_eq!(status, 201, "{}", String::from_utf8_lossy(&body));
}

async fn has(node: &Node, id: NodeId) -> bool {
    get(node, &format!("/v1/entities/{id}")).await.0 == 200
}

/// Starts four registries, each linked to the one before it.
async fn line(homes: &[tempfile::TempDir]) -> [Node; 4] {
    let a = registry(homes[0].path(), "line-a", None).await;
    let b = registry(homes[1].path(), "line-b", Some(&a)).await;
    let c = registry(homes[2].path(), "line-c", Some(&b)).await;
    let d = registry(homes[3].path(), "line-d", Some(&c)).await;
    // The chain is connected once one end lists the other.
    until_async("d lists a", || has(&d, a.node_id())).await;
    [a, b, c, d]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_crosses_three_links_outlives_its_registry_and_expires_on_time() {
    let homes: Vec<_> = (0..5).map(|_| tempfile::tempdir().unwrap()).collect();
    let [a, b, c, d] = line(&homes).await;
    let planner = record("planner", Duration::from_secs(40));
    let id = planner.node_id();
    register(&a, &planner).await;
    until_async("d lists planner", || has(&d, id)).await;
    let (status, body) = get(&d, "/v1/entities/planner").await;
    assert_eq!((status, body["node_id"].as_str()), (200, Some(id.to_string().as_str())));

    let late = registry(homes[4].path(), "line-late", Some(&d)).await;
    until_async("a late joiner lists planner", || has(&late, id)).await;
    a.stop().await.unwrap();
    assert!(has(&d, id).await, "its registry is gone, the record is not");
    let left = planner.expires.since(clock::wall());
    assert!(left > Duration::ZERO, "this machine is too slow for a record of 40 s");
    tokio::time::sleep(left + Duration::from_millis(100)).await;
    for node in [&b, &c, &d, &late] {
        assert_eq!(get(node, &format!("/v1/entities/{id}")).await.0, 404, "nobody renews it");
    }
    for node in [b, c, d, late] {
        node.stop().await.unwrap();
    }
}

const CARD: &str = r#"{"name":"Router","description":"Finds ways through cities","version":"1.0.0",
 "supportedInterfaces":[{"url":"https://routes.example/a2a","protocolBinding":"JSONRPC","protocolVersion":"1.0"}],
 "capabilities":{},"defaultInputModes":["text/plain"],"defaultOutputModes":["text/plain"],
 "skills":[{"id":"route","name":"Route planning","description":"Shortest ways","tags":["cartography"]}]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_card_without_a_url_comes_through_the_tunnel_byte_for_byte_and_is_searched() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let listed = registry(homes[0].path(), "library", None).await;
    let ticket = listed.ticket().await.unwrap();
    let agent = on_loopback(homes[1].path(), "router").peer(ticket).start().await.unwrap();
    establish_trust(&listed, &agent).await;
    agent.publish_card(PublishCardRequest { text: Some(CARD.into()), url: None }).await.unwrap();

    let card = format!("/v1/entities/{}/card", agent.node_id());
    let to = listens(&listed).await;
    until_async("the registry has the card", || async {
        let (status, body) = http(to, "GET", &card, "", &[]).await;
        status == 200 && body == CARD.as_bytes()
    })
    .await;
    let query = json!({"query": "cartography"}).to_string();
    until_async("a skill of the card is found", || async {
        let (_, body) = http(to, "POST", "/v1/search", "application/json", query.as_bytes()).await;
        let hits: Value = serde_json::from_slice(&body).unwrap();
        hits["hits"][0]["entity"]["node_id"] == json!(agent.node_id().to_string())
    })
    .await;
    agent.stop().await.unwrap();
    listed.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_agent_searches_trusted_registries() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let listed = registry(homes[0].path(), "library", None).await;
    let ticket = listed.ticket().await.unwrap();
    // Without gossip and DHT the tunnel is the only way.
    let builder = on_loopback(homes[1].path(), "asker").peer(ticket);
    let builder = builder.set("gossip.enabled", "false").set("dht.enabled", "false");
    let asker = builder.start().await.unwrap();
    establish_trust(&listed, &asker).await;
    let planner = record("planner", Duration::from_secs(3_600));
    register(&listed, &planner).await;

    let request = FindRequest { query: "maps".into(), ..FindRequest::default() };
    until_async("the registry answers through the tunnel", || async {
        let found = asker.find(None, &request).await.unwrap();
        found.asked.iter().any(|a| a.state == "answered")
            && found
                .hits
                .iter()
                .any(|h| h.node_id == planner.node_id() && h.origin == listed.node_id().to_string())
    })
    .await;
    let nothing = FindRequest { query: "submarines".into(), ..FindRequest::default() };
    assert_eq!(asker.find(None, &nothing).await.unwrap().hits, []);
    let wrong = FindRequest { limit: Some(0), ..FindRequest::default() };
    assert_eq!(asker.find(None, &wrong).await.unwrap_err().code, homing_api::Code::Usage);
    asker.stop().await.unwrap();
    listed.stop().await.unwrap();
}

#[tokio::test]
async fn a_port_conflict_is_reported_and_a_later_start_succeeds() {
    let home = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap().to_string();
    let builder = on_loopback(home.path(), "library").set("registry.enabled", "true");
    let error = builder.set("registry.listen", listen).start().await.unwrap_err();
    assert_eq!(homing_api::ApiError::from(&error).code, homing_api::Code::PortInUse);
    let free = registry(home.path(), "library", None).await;
    free.stop().await.unwrap();
}

async fn gossip_entries(node: &Node) -> usize {
    usize::try_from(node.gossip_stats().await.unwrap().entries).unwrap()
}

fn reports(node: &Node, code: &str) -> bool {
    node.health().iter().any(|item| item.code == code)
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_registrations_reach_gossip_in_batches_and_are_restored_after_startup() {
    // More than the store loads before the agent starts.
    const AGENTS: usize = 2_300;
    let home = tempfile::tempdir().unwrap();
    // The state after a crash: committed by the registry but never seen by the agent.
    let storage = SqliteStorage::open(home.path().join("registry.db")).unwrap();
    let registrations = (0..AGENTS).map(|n| Registration {
        record: record(&format!("agent-{n}"), Duration::from_secs(3_600)),
        listing: Listing::default(),
        card: None,
        source: Source::Registered,
    });
    let now = homing_types::Now { mono: homing_types::Mono(0), wall: clock::wall() };
    storage.put_many(now, registrations.collect()).await.unwrap();
    drop(storage);

    let node = registry(home.path(), "library", None).await;
    until_async("gossip has all records", || async { gossip_entries(&node).await > AGENTS }).await;
    let metrics = node.metrics().await.unwrap();
    let syncs = metrics.lines().find_map(|line| line.strip_prefix("homing_store_batches_total "));
    assert!(syncs.unwrap().parse::<usize>().unwrap() < AGENTS / 50, "{syncs:?}");
    node.stop().await.unwrap();

    let node = on_loopback(home.path(), "library").start().await.unwrap();
    until_async("the table is restored", || async { gossip_entries(&node).await > AGENTS }).await;
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_card_is_indexed_when_approval_follows_a_failed_fetch() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let library = registry(homes[0].path(), "library", None).await;
    let ticket = library.ticket().await.unwrap();
    let agent = on_loopback(homes[1].path(), "router").peer(ticket).start().await.unwrap();
    agent.publish_card(PublishCardRequest { text: Some(CARD.into()), url: None }).await.unwrap();
    let card = format!("/v1/entities/{}/card", agent.node_id());
    until_async("the fetch fails", || async { get(&library, &card).await.0 == 502 }).await;
    establish_trust(&library, &agent).await;
    let request = FindRequest { query: "cartography".into(), ..FindRequest::default() };
    until_async("it is found", || async {
        library.find(None, &request).await.unwrap().hits.len() == 1
    })
    .await;
    agent.stop().await.unwrap();
    library.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_database_is_a_health_item_that_clears_by_itself() {
    let home = tempfile::tempdir().unwrap();
    let node = registry(home.path(), "library", None).await;
    until_async("it lists itself", || has(&node, node.node_id())).await;
    let backup = rusqlite::Connection::open(home.path().join("registry.db")).unwrap();
    backup.execute_batch("BEGIN IMMEDIATE").unwrap();
    let (to, planner) = (listens(&node).await, record("planner", Duration::from_secs(3_600)));
    assert_eq!(http(to, "POST", "/v1/entities", "application/cose", planner.bytes()).await.0, 503);
    until_async("the outage is reported", || async { reports(&node, "registry_storage") }).await;
    assert_eq!(get(&node, "/v1/entities").await.0, 200, "reads continue");
    drop(backup);
    until_async("the item clears", || async { !reports(&node, "registry_storage") }).await;
    register(&node, &planner).await;
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_endpoint_starts_once_its_port_is_free() {
    let home = tempfile::tempdir().unwrap();
    let port = ReservedPort::any();
    let (to, taken) = (port.address(), std::net::TcpListener::bind(port.address()).unwrap());
    let builder = on_loopback(home.path(), "watched").set("metrics.listen", to.to_string());
    let node = builder.start().await.unwrap();
    until_async("the conflict is reported", || async { reports(&node, "metrics_off") }).await;
    drop(taken);
    until_async("the item clears", || async { !reports(&node, "metrics_off") }).await;
    let text = String::from_utf8(http(to, "GET", "/metrics", "", &[]).await.1).unwrap();
    assert!(text.contains("\nhoming_uptime_seconds "), "{text}");
    // The naming rules that `promtool check metrics` enforces.
    for (name, kind) in text.lines().filter_map(|l| l.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        assert!(!name.split('_').any(|unit| ["bits", "ms", "minutes"].contains(&unit)), "{name}");
    }
    assert_eq!(http(to, "GET", "/v1/info", "", &[]).await.0, 404);
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cards_published_at_the_start_and_at_once_leave_file_and_record_in_agreement() {
    for _ in 0..3 {
        let home = tempfile::tempdir().unwrap();
        let agent = on_loopback(home.path(), "router").start().await.unwrap();
        let publish = |n: u32| {
            agent.publish_card(PublishCardRequest {
                text: Some(format!(r#"{{"n":{n}}}"#)),
                url: None,
            })
        };
        futures_util::future::try_join_all((0..3).map(publish)).await.unwrap();
        let card = agent.published_card().await.unwrap();
        assert_eq!(card.sha256, HEXLOWER.encode(&Sha256::digest(&card.text)));
        assert_eq!(card.text, r#"{"n":2}"#, "the last one wins");
        agent.stop().await.unwrap();
    }
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn registries_three_links_apart_agree_within_two_seconds() {
        let homes: Vec<_> = (0..4).map(|_| tempfile::tempdir().unwrap()).collect();
        let [a, _b, _c, d] = line(&homes).await;
        let planner = record("planner", Duration::from_secs(3_600));
        register(&a, &planner).await;
        let began = Instant::now();
        until_async("d lists planner", || has(&d, planner.node_id())).await;
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    }
}
