//! Real nodes on loopback, for tests.

#![allow(unreachable_pub, reason = "a module of one program")]

use std::path::Path;

use homing_api::documents::{ApproveRequest, HandshakeRequest};
use homing_api::peers::PingRequest;
use homing_api::{ApiError, Client};
use homing_node::{Builder, Node};
use homing_testing::{WAIT_LIMIT, until_async};

/// Configures a loopback-only node with its own sockets and store.
pub fn on_loopback(home: &Path, name: &str) -> Builder {
    homing_node::daemon::raise_open_files();
    Node::builder().home(home).name(name).listen("127.0.0.1:0".parse().unwrap())
}

pub async fn start(home: &Path, name: &str) -> Node {
    on_loopback(home, name).start().await.unwrap()
}

/// Starts two nodes; the second knows the first.
pub async fn pair(a: &Path, b: &Path) -> (Node, Node) {
    let a = start(a, "agent-a").await;
    let ticket = a.ticket().await.unwrap();
    let b = on_loopback(b, "agent-b").peer(ticket).start().await.unwrap();
    (a, b)
}

/// Establishes mutual trust by handshake and approval.
pub async fn establish_trust(a: &Node, b: &Node) {
    b.handshake(HandshakeRequest::to(a.node_id().to_string())).await.unwrap();
    until_async("the request arrives", || async {
        !a.pending().await.unwrap().requests.is_empty()
    })
    .await;
    a.approve(ApproveRequest::of(b.node_id().to_string())).await.unwrap();
    a.trusted(&b.node_id().to_string(), WAIT_LIMIT).await.unwrap();
    b.trusted(&a.node_id().to_string(), WAIT_LIMIT).await.unwrap();
}

pub async fn ping(from: &Node, to: &Node) -> Result<(), ApiError> {
    let peer = to.node_id().to_string();
    from.ping(PingRequest { peer, timeout_ms: 5_000 }).await.map(|_| ())
}

pub fn client(node: &Node) -> Client {
    Client::new(node.home().socket().unwrap())
}
