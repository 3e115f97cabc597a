//! Agents and owners with working keys.

use homing_registry::cards::{Card, signature};
use homing_registry::http::{Rate, Settings};
use homing_registry::proof::Heartbeat;
use homing_types::root::Predecessor;
use homing_types::{IdentityKey, Record, RootKey};
use serde_json::json;

use crate::http::owners::vouched_card;
use crate::http::support::{Server, card, content, key, settings, wall, with_card};

/// Issues the key that follows `previous`.
fn successor(previous: &IdentityKey, stolen: bool) -> IdentityKey {
    let seed = previous.signing_key().0;
    RootKey::from_seed([1; 32])
        .issue(wall(), seed, Predecessor { stolen, ..Predecessor::of(previous) })
        .unwrap()
}

fn record(key: &IdentityKey, sequence: u64) -> Record {
    content(key, "weather", sequence).sign(key).unwrap()
}

#[tokio::test]
async fn a_replaced_key_is_told_why_it_is_refused() {
    let (server, old) = (Server::start().await, successor(&key(1), false));
    let (new, path) = (successor(&old, true), format!("/v1/entities/{}", old.node_id()));
    let beat = async |key: &IdentityKey| {
        server.cose("POST", &format!("{path}/heartbeat"), &Heartbeat::sign(key, wall())).await
    };
    let publish = async |signer: &IdentityKey| {
        let card =
            signature::sign(&Card::parse(&card("Oracle", json!({}))).unwrap(), signer).unwrap();
        let record =
            (*with_card(1, "weather", 2, "/card", card.bytes())).clone().sign(&new).unwrap();
        server.register_with_card(&record, card.bytes()).await
    };
    server.register(&record(&old, 1 << 62)).await.ok(201);
    server.register(&record(&new, 1)).await.ok(200);
    for reply in [server.register(&record(&old, 5)).await, beat(&old).await] {
        assert_eq!(
            reply.refused(409, "stale_sequence")["detail"],
            "the signing key has been replaced"
        );
    }
    beat(&new).await.ok(200);
    assert_eq!(publish(&old).await.json()["detail"], "the card was signed by a stolen key");
    publish(&new).await.ok(200);
    assert_eq!(
        server.get(&format!("{path}/card")).await.header("homing-card-signature"),
        "verified"
    );

    let retirement = RootKey::from_seed([1; 32]).retire(homing_types::Wall(1)).unwrap();
    server.cose("DELETE", &path, retirement.bytes()).await.ok(200);
    server.get(&path).await.refused(410, "withdrawn");
    let problem =
        server.register(&record(&successor(&new, false), 9)).await.refused(409, "stale_sequence");
    assert_eq!(problem["detail"], format!("{} is retired", new.node_id()));
}

#[tokio::test]
async fn a_new_key_is_not_held_back_by_the_old_ones_rate() {
    let server = Server::with(Settings { per_key: Some(Rate::new(1, 1)), ..settings() }).await;
    server.register(&record(&key(1), 1)).await.ok(201);
    server.register(&record(&successor(&key(1), true), 1)).await.ok(200);
}

#[tokio::test]
async fn an_owner_proof_survives_a_rotation_but_not_a_theft() {
    let (server, mut owner) = (Server::start().await, successor(&key(1), false));
    let (bytes, id) = (vouched_card(&owner, 2, None, 3_600_000), owner.node_id());
    for (sequence, stolen, status) in [(1, false, 200), (2, true, 404)] {
        owner = successor(&owner, stolen);
        server.register(&record(&owner, 1)).await;
        let signed = with_card(2, "planner", sequence, "/card", &bytes);
        assert_eq!(
            server.register_with_card(&signed, &bytes).await.json()["owner"].is_null(),
            stolen
        );
        assert_eq!(server.get(&format!("/v1/resolve/{id}/planner")).await.status, status);
    }
}

#[tokio::test]
async fn a_hit_from_another_registry_is_dropped_once_its_key_is_replaced() {
    let (other, old) = (Server::start().await, successor(&key(1), false));
    let peers = vec![format!("http://{}", other.address).parse().unwrap()];
    let asker = Server::with(Settings { peers, ..settings() }).await;
    let question = json!({"query": "weather", "federated": true});
    other.register(&record(&old, 9)).await.ok(201);
    assert!(asker.post_json("/v1/search", &question).await.ok(200)["hits"][0].is_object());
    let new = successor(&old, true);
    asker.register(&content(&new, "renamed", 1).sign(&new).unwrap()).await.ok(200);
    assert_eq!(asker.post_json("/v1/search", &question).await.ok(200)["hits"], json!([]));
}
