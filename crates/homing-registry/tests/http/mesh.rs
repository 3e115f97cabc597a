//! Tests what a registry takes from the journal of another, which may lie.

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use homing_registry::http::Settings;
use homing_registry::http::mesh::wire::{Item, Message, Reply, Request};
use homing_registry::proof::Heartbeat;
use homing_testing::until_async;
use homing_types::{Record, Wall};
use serde_json::json;

use crate::http::support::{Server, card, key, record, settings, tombstone, wall, with_card};

/// Starts a registry that follows one with this journal, which gives `card` for every agent.
async fn following(items: Vec<Item>, card: Vec<u8>) -> Server {
    let answer = move |body: Bytes| {
        let Ok(Message::Request(number, request)) = Message::decode(&body) else { panic!() };
        let reply = match request {
            Request::Journal(0) => Reply::Journal(items.clone(), 1),
            Request::Journal(after) => Reply::Journal(Vec::new(), after),
            Request::Card(..) => Reply::Card(card.clone().into()),
        };
        std::future::ready(Message::Reply(number, reply).encode())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = vec![format!("http://{}", listener.local_addr().unwrap()).parse().unwrap()];
    let router = Router::new().route("/v1/mesh", post(answer));
    tokio::spawn(async move { axum::serve(listener, router).await });
    Server::with(Settings { peers, ..settings() }).await
}

fn item(record: &Record, heartbeat: Vec<u8>) -> Item {
    Item::Entity(record.bytes().to_vec().into(), heartbeat.into(), true)
}

#[tokio::test]
async fn only_what_its_agent_has_signed_is_taken_from_another_registry() {
    let beat = |seed, at| Heartbeat::sign(&key(seed), at);
    let past = Wall(wall().0 - 100_000);
    let mut forged = record(1, "forged", 1).bytes().to_vec();
    *forged.last_mut().unwrap() ^= 1;
    let returned = record(5, "returned", 3);
    let items = vec![
        Item::Entity(forged.into(), Vec::new().into(), false),
        Item::Reference(key(1).public(), b"junk".to_vec().into()),
        item(&with_card(2, "swapped", 1, "/card", &card("True", json!({}))), Vec::new()),
        item(&record(3, "slandered", 1), beat(9, past)),
        item(&record(4, "early", 1), beat(4, Wall(wall().0 + 3_600_000))),
        item(&returned, beat(5, past)),
        item(&record(6, "silent", 1), beat(6, past)),
    ];
    let server = following(items, card("False", json!({}))).await;
    server.register(&tombstone(5, 2)).await.ok(201);
    server.register(&returned).await.ok(200);
    tokio::spawn(server.registry.clone().follow_mesh());
    let entity = async |name: &str| server.get(&format!("/v1/entities/{name}")).await.json();
    until_async("the old heartbeat counts", || async {
        entity("silent").await["status"] == "inactive"
    })
    .await;
    for name in ["swapped", "slandered", "early", "returned"] {
        let entity = entity(name).await;
        assert!(entity["status"] == "active" && entity["heartbeat"].is_null(), "{entity}");
    }
    server.get("/v1/entities/forged").await.refused(404, "not_found");
    let missing = server.get("/v1/entities/swapped/card").await.refused(502, "peer_offline");
    assert!(missing["why"].as_str().unwrap().contains("no registry"), "{missing}");
}

#[tokio::test]
async fn a_follower_that_is_ahead_of_the_journal_starts_again() {
    let server = Server::start().await;
    server.register(&record(1, "oracle", 1)).await.ok(201);
    let media = [("content-type", "application/octet-stream")];
    let request = Message::Request(1, Request::Journal(99)).encode();
    let reply = server.call("POST", "/v1/mesh", &media, request.into()).await;
    assert_eq!(Message::decode(&reply.body), Ok(Message::Reply(1, Reply::Journal(vec![], 0))));
    server.call("POST", "/v1/mesh", &media, "junk".into()).await.refused(400, "usage");
}
