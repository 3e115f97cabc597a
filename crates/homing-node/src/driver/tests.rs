//! Tests that calls and peers do not wait behind the driver's other work.

use std::path::Path;

use futures_util::FutureExt;
use homing_api::documents::{ApproveRequest, HandshakeRequest};
use homing_core::io::PeerRef;
use homing_core::{Answer, Command};
use homing_testing::{WAIT_LIMIT, until_async};

use crate::Node;

/// Starts a host, and a caller that it trusts.
async fn friends(homes: &Path) -> (Node, Node) {
    let builder = |name: &str| {
        Node::builder().home(homes.join(name)).listen("127.0.0.1:0".parse().unwrap()).without_api()
    };
    let host = builder("host").start().await.unwrap();
    let caller = builder("caller").peer(host.ticket().await.unwrap()).start().await.unwrap();
    caller.handshake(HandshakeRequest::to(host.node_id().to_string())).await.unwrap();
    let is_asked = || async { !host.pending().await.unwrap().requests.is_empty() };
    until_async("the request arrives", is_asked).await;
    host.approve(ApproveRequest::of(caller.node_id().to_string())).await.unwrap();
    caller.trusted(&host.node_id().to_string(), WAIT_LIMIT).await.unwrap();
    (host, caller)
}

#[tokio::test]
async fn a_repeated_call_is_answered_without_the_driver_until_a_revocation() {
    let homes = tempfile::tempdir().unwrap();
    let (host, caller) = friends(homes.path()).await;
    let agent = &caller.shared.agent;
    let peer = PeerRef::NodeId(host.node_id());
    let service = "raw".parse().unwrap();
    let connect = Command::Connect { peer: peer.clone(), service, timeout: WAIT_LIMIT };
    // The driver shares this thread, so it cannot answer within one poll.
    let published = || agent.raw_command(connect.clone()).now_or_never();
    until_async("no other input comes between two calls", || async {
        agent.raw_command(connect.clone()).await.unwrap().unwrap();
        matches!(published(), Some(Ok(Ok(Answer::Connected { .. }))))
    })
    .await;
    agent.raw_command(Command::Revoke { peer }).await.unwrap().unwrap();
    assert!(published().is_none());
    tokio::try_join!(host.stop(), caller.stop()).unwrap();
}

#[tokio::test]
async fn a_peer_is_answered_while_local_requests_never_let_up() {
    /// Queues a query that queues the next, so that the driver always finds one waiting.
    fn keep_busy(node: &Node) {
        let next = node.clone();
        tokio::task::unconstrained(node.query(move |_| keep_busy(&next))).now_or_never();
    }
    let homes = tempfile::tempdir().unwrap();
    let (host, caller) = friends(homes.path()).await;
    keep_busy(&host);
    let ping = Command::Ping { peer: PeerRef::NodeId(host.node_id()), timeout: WAIT_LIMIT };
    caller.shared.agent.raw_command(ping).await.unwrap().unwrap();
    tokio::try_join!(host.stop(), caller.stop()).unwrap();
}
