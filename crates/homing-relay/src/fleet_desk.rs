//! Tells a fleet's signers what the relay knows, and spreads what they have signed.
//!
//! A signer uses plain requests, so it needs no daemon and no membership. The messages are in
//! [`homing_fleet::desk`].

use std::time::Duration;

use axum::body::Body;
use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_fleet::desk::server;
use homing_fleet::desk::wire::{Credential, REQUEST_BYTES_MAX, Reply, Request};
use homing_fleet::update;
use homing_types::cbor;
use homing_types::fleet::{FleetId, Ledger};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE};
use hyper::{Response, StatusCode};
use minicbor::bytes::ByteVec;

use crate::access::Gate;

/// How long a reply waits for the connected members to acknowledge a change.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Answers one request. `agent` is the relay's node, once that has started.
pub(crate) async fn respond(
    agent: Option<&AgentHandle>,
    gate: &Gate,
    body: Incoming,
) -> Response<Body> {
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.ok();
    let request = body.and_then(|body| Request::parse(&body.to_bytes()));
    let reply = match (request, agent) {
        (Some(request), Some(agent)) => {
            answer(agent, gate, request).await.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
        }
        (Some(_), None) => Err(StatusCode::SERVICE_UNAVAILABLE),
        (None, _) => Err(StatusCode::BAD_REQUEST),
    };
    let response = match reply {
        Ok(reply) => Response::builder()
            .header(CONTENT_TYPE, "application/cbor")
            .body(cbor::encode(&reply).into()),
        Err(status) => Response::builder().status(status).body(Body::empty()),
    };
    response.expect("the headers are valid")
}

/// Shows anyone the signed list of a fleet's relays, because a member with an earlier pin must not
/// identify itself yet.
pub(crate) async fn announce(agent: AgentHandle, fleet: FleetId) -> Response<Body> {
    let notices = agent.query(move |agent| {
        let ledger = agent.fleet_ledger(fleet);
        ledger.into_iter().flat_map(Ledger::announcement).cloned().collect::<Vec<_>>()
    });
    let notices = notices.await.unwrap_or_default();
    let response = Response::builder().header(CACHE_CONTROL, "no-store");
    response.body(update::encode(notices.iter()).into()).expect("the headers are valid")
}

async fn answer(agent: &AgentHandle, gate: &Gate, request: Request) -> Result<Reply, ApiError> {
    match request {
        Request::Confirmers => {
            agent.query(|agent| Reply::Confirmers(agent.fleet_state().confirmers().collect())).await
        }
        Request::Sync { credential, have, notices } => {
            // A fleet that the relay does not know yet can begin only with its notices, and only if
            // its members may connect.
            let may_be_new = |fleet| !notices.is_empty() && gate.admits_fleet(fleet);
            let fleet = match admit(agent, &credential, may_be_new).await? {
                Ok(fleet) => fleet,
                Err(refusal) => return Ok(refusal),
            };

            // Publishing comes first, so that the reply includes what the signer has just sent.
            publish(agent, fleet, &notices).await?;
            agent.query(move |agent| server::state(agent.fleet_state(), fleet, &have)).await
        }
        Request::Complete(credential, have) => match admit(agent, &credential, |_| false).await? {
            Ok(fleet) => {
                let command = Command::Fleet(FleetCommand::DeclareComplete(fleet));
                agent.command("the fleet", command).await?;
                agent.query(move |agent| server::state(agent.fleet_state(), fleet, &have)).await
            }
            Err(refusal) => Ok(refusal),
        },
        Request::Members(credential, after) => match admit(agent, &credential, |_| false).await? {
            Ok(fleet) => {
                let now = agent.now();
                agent
                    .query(move |agent| server::members(now, agent.fleet_state(), fleet, after))
                    .await
            }
            Err(refusal) => Ok(refusal),
        },
    }
}

/// Returns the fleet for which the sender has a key, or else the refusal. Signatures are checked
/// here, so that strangers cannot keep the node's driver busy.
async fn admit(
    agent: &AgentHandle,
    credential: &Credential,
    may_be_new: impl FnOnce(FleetId) -> bool,
) -> Result<Result<FleetId, Reply>, ApiError> {
    let proof = match server::proof(agent.now().wall, credential) {
        Ok(proof) => proof,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let fleet = proof.fleet;
    let known = agent.query(move |agent| server::authority(agent.fleet_state(), fleet)).await?;
    Ok(server::admit(&proof, credential, known.or_else(|| may_be_new(fleet).then(Vec::new))))
}

/// Spreads notices and confirmations, and waits briefly until the connected nodes have the notices.
async fn publish(agent: &AgentHandle, fleet: FleetId, notices: &[ByteVec]) -> Result<(), ApiError> {
    if notices.is_empty() {
        return Ok(());
    }
    let (notices, confirmations) = server::published(fleet, notices);
    for command in [FleetCommand::PassOn(notices), FleetCommand::Confirm(confirmations)] {
        agent.command("the fleet", Command::Fleet(command)).await?;
    }
    let deadline = agent.now().mono.after(SPREAD_TIMEOUT);
    loop {
        let (synced, connected) = agent.query(move |it| it.fleet_state().spread(fleet)).await?;
        if synced == connected || agent.now().mono >= deadline {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
