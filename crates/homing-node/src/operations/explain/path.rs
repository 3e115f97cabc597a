//! Describes the path of a call, and says when the fault is on this side.

use futures_util::future::join_all;
use homing_api::{ApiError, Code, words};
use homing_control::network_health::RELAY_FAULTS;
use homing_control::problem;
use homing_home::health::advice;
use homing_transport::{paths, relay_node};
use homing_types::{NodeId, RelayRef};

use super::steps::{End, Finding};
use crate::node::Node;
use crate::operations::network::NO_RELAY_LINK;
use crate::operations::status_of;

impl Node {
    /// Describes the path over which a peer has just answered.
    pub(super) async fn working_path(&self, other: &End) -> Result<Finding, ApiError> {
        if other.id == self.node_id() {
            return Ok(Finding::ok("the call stays on this machine"));
        }
        let now = self.now();
        let peer = other.id;
        let view = self.query(move |agent| agent.peer(now, peer)).await?;
        let status = status_of(&self.shared, &view, now, false);
        let mut finding =
            Finding::ok(format!("{} answers", other.label)).noting(&words::path(&status.path));
        if let Some(why) = &status.why {
            finding = finding.noting(why);
        }
        if let Some(lanes) = status.lanes.as_ref().filter(|lanes| !lanes.is_unused()) {
            finding = finding.noting(&words::lanes(lanes));
        }
        finding = self.with_network_fault(finding);
        Ok(match paths::fault(&view, &self.shared.transport).and(status.hint) {
            Some(hint) => finding.hint(hint),
            None => finding,
        })
    }

    /// Describes a failure to reach a peer, whose name may have passed to a new key.
    pub(super) async fn failed_path(
        &self,
        peer: NodeId,
        error: ApiError,
    ) -> Result<Finding, ApiError> {
        if let Some(own_fault) = self.own_fault(&error).await? {
            return Ok(own_fault);
        }
        let now = self.now();
        let view = self.query(move |agent| agent.peer(now, peer)).await?;
        let error = match &view.record {
            Some(record) if is_silence(&error) => with_dead_relays(error, &record.relays).await,
            _ => error,
        };
        let error = match view.name.as_ref().zip(view.trusted_namesake) {
            Some((name, namesake)) => problem::with_namesake(error, name, namesake),
            None => error,
        };
        Ok(Finding::of_error(&error))
    }

    /// Describes an error.
    pub(super) async fn finding_of(&self, error: &ApiError) -> Result<Finding, ApiError> {
        Ok(self.own_fault(error).await?.unwrap_or_else(|| Finding::of_error(error)))
    }

    /// Says if this agent is cut off. It then cannot know that a peer is offline or unknown.
    async fn own_fault(&self, error: &ApiError) -> Result<Option<Finding>, ApiError> {
        let transport = &self.shared.transport;
        if !is_silence(error) {
            return Ok(None);
        }
        let peers = self.views().await?;
        let cause = if !transport.facts().online {
            problem::no_relay_answers(&transport.relays())
        } else if self.lacks_relay_link(&peers) {
            NO_RELAY_LINK.to_owned()
        } else {
            return Ok(None);
        };
        let has_links = peers.iter().any(|peer| peer.relay.is_none() && !peer.links.is_empty());
        let state = if has_links { "may not reach every peer" } else { "is cut off" };
        let finding = Finding::failed(format!("this agent {state}, because {cause}"));
        let finding = finding.hint(problem::check_relays());
        // IPv4 makes up for broken IPv6, so that is not what has cut this agent off.
        let has_cause = self.conditions(&RELAY_FAULTS).iter().any(|it| it.code != "ipv6_broken");
        Ok(Some(if has_cause { self.with_network_fault(finding) } else { finding }))
    }

    /// Adds the worst fault on the way to a relay. Those of UDP are in the reason for a path.
    fn with_network_fault(&self, finding: Finding) -> Finding {
        match self.conditions(&RELAY_FAULTS).first() {
            Some(fault) => finding.noting(&fault.title).hint(advice(&fault.code)),
            None => finding,
        }
    }
}

fn is_silence(error: &ApiError) -> bool {
    matches!(error.code, Code::NoRoute | Code::NotFound | Code::PeerOffline | Code::Timeout)
}

/// Blames a peer's relays if none of them answers. This agent may not use them, as a borrower does
/// not, and then knows nothing of their health.
async fn with_dead_relays(error: ApiError, relays: &[RelayRef]) -> ApiError {
    let fault = async |relay: &RelayRef| {
        let why = relay_node::knock(relay).await.err()?;
        Some(format!("{} ({why})", relay.authority()))
    };
    match join_all(relays.iter().map(fault)).await.into_iter().collect::<Option<Vec<_>>>() {
        Some(dead) if !dead.is_empty() => error
            .why(format!("none of its relays answers: {}", dead.join(", ")))
            .hint("the peer may be running; ask its owner to start the relay"),
        _ => error,
    }
}
