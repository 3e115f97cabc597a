//! Tests that the released types still carry what the daemon's documents say.

use std::time::Duration;

use homing_api::Client;
use homing_api::attestation::ConditionalApproval;
use homing_api::exposures::{ExposeRequest, FullExposeRequest, Target};
use homing_api::fleet_admin::FullInviteRequest;
use homing_api::fleets::{CreateFleet, TestPolicy};
use homing_api::messages::SendRequest;
use homing_api::trust::{ApproveRequest, FullApproval, HandshakeRequest, TrustState};
use homing_node::Node;
use homing_testing::{WAIT_LIMIT, until_async};
use serde_json::Value;
use tempfile::TempDir;

async fn start(name: &str) -> (TempDir, Node, Client) {
    let home = tempfile::tempdir().unwrap();
    let builder = Node::builder().home(home.path()).name(name);
    let node = builder.listen("127.0.0.1:0".parse().unwrap()).start().await.unwrap();
    let client = Client::new(home.path().join("homing.sock"));
    (home, node, client)
}

#[tokio::test]
async fn trust_peers_and_messages_have_their_views() {
    let (_home, asker, _) = start("asker").await;
    let (_other_home, owner, client) = start("owner").await;
    asker.handshake(HandshakeRequest::to(owner.ticket().await.unwrap())).await.unwrap();
    let request = until_async("the request arrives", || async {
        client.full_pending().await.unwrap().requests.pop().ok_or("none yet")
    })
    .await;
    let approval = ConditionalApproval { approval: ApproveRequest::of("asker"), require: None };
    let mut approval = FullApproval::new(approval, false);
    approval.terms = Some(request.terms.unwrap().id);
    assert_eq!(owner.full_approve(approval).await.unwrap().state, TrustState::Mutual);
    asker.trusted("owner", WAIT_LIMIT).await.unwrap();

    let peer = asker.node_id();
    assert_eq!(client.full_trust_show("asker").await.unwrap().entry.peer.node_id, peer);
    assert_eq!(owner.agent_details("asker").await.unwrap().status.peer.node_id, peer);
    assert!(client.full_status(None).await.unwrap().peers[0].presence.is_some());
    assert!(client.network_report(Some("asker")).await.unwrap().rest.peer.is_some());
    let resolved = client.full_resolve("asker", Duration::from_secs(30)).await.unwrap();
    assert_eq!(resolved.rest.resolution.peer.node_id, peer);

    let null = SendRequest { peer: "owner".into(), json: Some(Value::Null), ..Default::default() };
    asker.send_message(null).await.unwrap();
    let message = until_async("the message arrives", || async {
        client.inbox(None).await.unwrap().messages.pop().ok_or("none yet")
    })
    .await;
    assert_eq!(message.json, Some(Value::Null));
}

#[tokio::test]
async fn services_and_fleets_have_their_views() {
    let (_home, node, client) = start("admin").await;
    let target = Target::Tcp { host: "localhost".into(), port: 1 };
    let request = ExposeRequest { keep_host: true, ..ExposeRequest::new(target) };
    let service = node.full_expose(FullExposeRequest::new(request, true)).await.unwrap().service;
    assert!(service.keep_host);
    assert_eq!(client.full_services().await.unwrap().allow_roots[0], service.name);

    let admin = node.fleet_admin();
    admin.create(&CreateFleet { name: "lab".parse().unwrap(), policy: None }, true).await.unwrap();
    let mut invitation = FullInviteRequest::default();
    invitation.never_expires = true;
    let invited = admin.full_invite(&invitation).await.unwrap().invited.invitation;
    let details = client.full_fleet_details(None).await.unwrap();
    assert!(details.invitations.iter().any(|it| it.status.invitation == invited));
    assert!(admin.list_members(None).await.unwrap().members[0].member.is_self);
    assert_eq!(admin.policy(None).await.unwrap(), client.fleet_policy(None).await.unwrap());
    let test = TestPolicy {
        fleet: None,
        from: "tag:a".into(),
        to: "tag:b".into(),
        service: service.name,
        policy: None,
    };
    assert!(client.explain_fleet_policy(&test).await.unwrap().verdict.allowed);
}
