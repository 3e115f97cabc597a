//! `homing wait`: blocks until a condition holds, or exits with status 6 on timeout.

use std::time::Duration;

use clap::Subcommand;
use homing_api::documents::PeerStatus;
use homing_api::explain::{ExplainRequest, ExplainedStep, StepState};
use homing_api::peers::{PathKind, PeerSummary};
use homing_api::places::PeerService;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Code, HOMING};
use homing_mcp_client::tunnel::is_outage;
use homing_os::spelling::is_tag;
use homing_types::Service;
use homing_types::fleet::MemberName;
use serde::Serialize;
use tokio::time::Instant;

use super::{Outcome, launch, replica, start, trust};
use crate::render::words;
use crate::session::Session;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Each look at a service asks its host.
const SERVICE_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Wait for a connection, an approval, a direct path or a service
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("wait"))]
pub(crate) enum Condition {
    /// Wait until this agent is reachable, or a trusted peer is connected
    #[command(after_help = help_text!("wait-online"))]
    Online {
        /// Name, address or node ID, or tag:TAG for any member with that tag [default: this agent]
        peer: Option<String>,
    },
    /// Wait until trust with a peer is mutual
    #[command(after_help = help_text!("wait-trusted"))]
    Trusted {
        /// Name, address or node ID [default: every peer this agent has asked]
        peer: Option<String>,
    },
    /// Wait until the path to a peer is direct
    #[command(after_help = help_text!("wait-direct"))]
    Direct {
        /// Name, address or node ID, or tag:TAG for any member with that tag
        peer: String,
    },
    /// Wait until this agent may call a service, and its server is up
    #[command(after_help = help_text!("wait-service"))]
    Service {
        /// PEER/SERVICE or tag:TAG/SERVICE, or only SERVICE for one of this agent
        #[arg(value_name = "PEER/SERVICE")]
        service: String,
    },
}

/// The `homing.wait/v1` result.
#[derive(Debug, Serialize)]
struct WaitResult {
    schema: &'static str,
    reached: bool,
    elapsed_ms: u128,
    /// The member that met the condition for a tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<PeerSummary>,
}

pub(crate) async fn run(session: &Session, command: &Condition) -> Outcome {
    let started = Instant::now();
    launch::running(session).await?;
    let mut member = None;
    match command {
        Condition::Trusted { peer: Some(peer) } => {
            trust::wait_for_approval(session, peer, &[]).await?
        }
        Condition::Trusted { peer: None } => trust::wait_for_all(session).await?,
        Condition::Online { peer: None } => self_online(session).await?,
        Condition::Online { peer: Some(peer) } => {
            member = path(session, peer, &[PathKind::Direct, PathKind::Relay]).await?;
        }
        Condition::Direct { peer } => member = path(session, peer, &[PathKind::Direct]).await?,
        Condition::Service { service } => service_is_up(session, service).await?,
    }
    let waited = WaitResult {
        schema: "homing.wait/v1",
        reached: true,
        elapsed_ms: started.elapsed().as_millis(),
        member,
    };
    session.finish(&waited, Vec::new, String::new)
}

/// Waits until `explain` finds nothing in the way of a call. The server itself gets no call.
async fn service_is_up(session: &Session, text: &str) -> Result<(), ApiError> {
    let PeerService { peer, service } = match text.contains('/') {
        true => PeerService::of(text, None, None)?,
        false => PeerService::of("self", None, Some(text))?,
    };
    let request = ExplainRequest::new("self", &peer, service.as_str());
    let deadline = Instant::now() + session.timeout.unwrap_or(TIMEOUT_DEFAULT);

    loop {
        let steps = session.client()?.explain(&request).await?.steps;
        // Only a call can tell of evidence, and of a server on another host without a health path.
        let is_in_the_way = |step: &&ExplainedStep| match step.state {
            StepState::Ok => false,
            StepState::Failed => true,
            StepState::Unknown => ["path", "service"].contains(&step.step.as_str()),
        };
        let Some(obstacle) = steps.iter().find(is_in_the_way) else { return Ok(()) };
        if Instant::now() >= deadline {
            return Err(ApiError::new(Code::Timeout, format!("{text} is not ready yet"))
                .why(&obstacle.detail)
                .hint(format!("{HOMING} explain {peer}/{service}")));
        }
        tokio::time::sleep(SERVICE_INTERVAL).await;
    }
}

async fn self_online(session: &Session) -> Result<(), ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(TIMEOUT_DEFAULT);
    loop {
        let info = session.client()?.info().await?;
        start::expect_own(&info)?;
        // A pod's startup probe must not pass before its fleet has admitted it.
        let outside = info.health.iter().find(|item| item.code == "fleet_application_pending");
        if info.online && outside.is_none() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            if let Some(item) = outside {
                return Err(ApiError::new(Code::Timeout, item.title.clone())
                    .why(item.text.clone())
                    .hint(format!("{HOMING} status")));
            }
            return Err(ApiError::new(Code::Timeout, "this agent is not reachable yet")
                .why("none of its relays is responding")
                .hint(format!("{HOMING} netcheck")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether trust has ended. A link that remains, such as the DHT's, carries no user traffic.
fn has_ended(trust: TrustState) -> bool {
    use TrustState::{Mutual, None, Pending, Requested};
    !matches!(trust, None | Requested | Pending | Mutual)
}

/// Returns a peer's status. A fleet member may not have joined yet, and is dialled only on demand.
async fn path_status(
    session: &Session,
    peer: &str,
    wanted: &[PathKind],
) -> Result<Option<PeerStatus>, ApiError> {
    let is_member = homing_os::spelling::peer(peer).parse::<MemberName>().is_ok();
    let status = match session.client()?.status(Some(peer)).await {
        Err(error) if is_member && error.code == Code::NotFound => None,
        status => status?.peers.into_iter().next(),
    };
    if status.as_ref().is_some_and(|s| s.trust.is_by_fleet() && !wanted.contains(&s.path.kind)) {
        // Every policy allows this service.
        let _ = session.client()?.connect(peer, Service::CARD, DIAL_TIMEOUT).await;
    }
    Ok(status)
}

/// Returns the status of a member that takes calls for a tag, or why there is none yet.
async fn member_status(
    session: &Session,
    tag: &str,
    wanted: &[PathKind],
) -> Result<Result<Option<PeerStatus>, ApiError>, ApiError> {
    let chosen = async {
        let member = session.client()?.resolve(tag, DIAL_TIMEOUT).await?.peer.node_id;
        path_status(session, &member.to_string(), wanted).await
    };
    match chosen.await {
        Err(error) if is_outage(&error) || error.code == Code::NotFound => Ok(Err(error)),
        result => result.map(Ok),
    }
}

/// Waits for one of the `wanted` paths. For a tag, it returns the member that has it.
async fn path(
    session: &Session,
    peer: &str,
    wanted: &[PathKind],
) -> Result<Option<PeerSummary>, ApiError> {
    let deadline = Instant::now() + session.timeout.unwrap_or(TIMEOUT_DEFAULT);
    loop {
        let found = if is_tag(peer) {
            member_status(session, peer, wanted).await?
        } else {
            Ok(path_status(session, peer, wanted).await?)
        };
        let (status, unknown) = match found {
            Ok(status) => (status, "the peer is unknown".to_owned()),
            Err(error) => (None, error.message),
        };

        let is_reached = |status: &PeerStatus| {
            wanted.contains(&status.path.kind) && !has_ended(status.trust.state)
        };
        if status.as_ref().is_some_and(is_reached) {
            let member = status.filter(|_| is_tag(peer)).map(|status| status.peer);
            return Ok(member.inspect(|member| session.out.advise(&replica::note(peer, member))));
        }

        if Instant::now() >= deadline {
            let why = match &status {
                None => unknown,
                Some(PeerStatus { why: Some(why), .. }) => why.clone(),
                Some(status) => format!("its path is: {}", words::path(&status.path)),
            };
            // Waiting longer does not help if trust is missing.
            let needs_trust = |status: &PeerStatus| {
                has_ended(status.trust.state)
                    || (status.trust.state != TrustState::Mutual
                        && status.path.kind != PathKind::Offline)
            };
            let hint = status.filter(needs_trust).and_then(|status| status.hint);
            let what = if wanted.len() == 1 { "directly connected" } else { "online" };
            return Err(ApiError::new(Code::Timeout, format!("{peer} is not {what} yet"))
                .why(why)
                .hint(hint.unwrap_or_else(|| format!("{HOMING} status {peer}"))));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
