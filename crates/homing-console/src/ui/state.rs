//! The states in which every screen describes agents and services.
//!
//! Only a state is ever green. Paths and grants are separate facts with neutral colours, so an agent
//! that failed attestation cannot look healthy.

use homing_api::attestation::VerdictState;
use homing_api::directory::{KnownAgent, is_trusted};
use homing_api::documents::{FleetMember, PeerStatus};
use homing_api::fleet_services::ServiceReplica;
use homing_api::peers::{PathKind, Presence};
use homing_api::trust::TrustState;
use homing_types::NodeId;
use maud::{Output, ToHtml};

use super::{Tone, badge};
use crate::visit::Visit;

/// The state of an agent or of a service, ordered from the most to the least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    FailedAttestation,
    /// A service that no replica can serve, or a replica whose target does not answer.
    Down,
    /// A service of which only some replicas can take a call.
    Degraded,
    /// A replica that keeps failing this agent's calls.
    Paused,
    /// A member that was not confirmed before its invitation expired, or a peer whose grant has.
    Expired,
    Offline,
    Draining,
    /// One side has asked for trust, and the other has not decided.
    Pending,
    NoAccess,
    /// A relay of this agent, which needs no access to its services.
    Relay,
    Online,
}

impl State {
    pub(crate) fn of_agent(visit: &Visit, agent: &KnownAgent) -> Self {
        let state = Self::of(agent.trust, !agent.fleets.is_empty(), agent.online);
        state.attested(visit, agent.peer.node_id)
    }

    pub(crate) fn of_member(visit: &Visit, member: &FleetMember) -> Self {
        if member.has_dropped_out() {
            return Self::Expired;
        }
        Self::of(TrustState::Mutual, true, member.online).attested(visit, member.node_id)
    }

    /// Decides the state of a peer, which `member` describes too if it is in a shared fleet.
    pub(crate) fn of_peer(
        visit: &Visit,
        status: &PeerStatus,
        member: Option<&FleetMember>,
    ) -> Self {
        if status.relay.is_some() && status.trust.state == TrustState::None && member.is_none() {
            return Self::Relay;
        }
        let online = matches!(status.path.kind, PathKind::Direct | PathKind::Relay)
            || status.presence == Some(Presence::Idle)
            || member.is_some_and(|member| member.online);
        Self::of(status.trust.state, member.is_some(), online).attested(visit, status.peer.node_id)
    }

    pub(crate) fn of_replica(visit: &Visit, replica: &ServiceReplica) -> Self {
        let state = match replica.health.as_str() {
            "ready" => Self::Online,
            "paused" => Self::Paused,
            "target_down" => Self::Down,
            "draining" => Self::Draining,
            _ => Self::Offline,
        };
        state.attested(visit, replica.node_id)
    }

    pub(crate) fn of_service(online: usize, replicas: usize) -> Self {
        match online {
            0 => Self::Down,
            _ if online < replicas => Self::Degraded,
            _ => Self::Online,
        }
    }

    fn of(trust: TrustState, is_member: bool, online: bool) -> Self {
        match (is_trusted(trust, is_member), trust) {
            (true, _) if online => Self::Online,
            (true, _) => Self::Offline,
            (false, TrustState::Pending | TrustState::Requested) => Self::Pending,
            (false, TrustState::Expired) if !is_member => Self::Expired,
            (false, _) => Self::NoAccess,
        }
    }

    fn attested(self, visit: &Visit, id: NodeId) -> Self {
        if failed_attestation(visit, id).is_some() { Self::FailedAttestation } else { self }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::FailedAttestation => "Failed attestation",
            Self::Down => "Down",
            Self::Degraded => "Degraded",
            Self::Paused => "Paused",
            Self::Expired => "Expired",
            Self::Offline => "Offline",
            Self::Draining => "Draining",
            Self::Pending => "Pending",
            Self::NoAccess => "No access",
            Self::Relay => "Relay",
            Self::Online => "Online",
        }
    }

    pub(crate) fn tone(self) -> Tone {
        match self {
            Self::FailedAttestation | Self::Down => Tone::Bad,
            Self::Degraded | Self::Paused | Self::Expired | Self::Offline => Tone::Warn,
            Self::Draining | Self::Pending | Self::Relay => Tone::Info,
            Self::NoAccess => Tone::Quiet,
            Self::Online => Tone::Good,
        }
    }
}

impl ToHtml for State {
    fn append_html_to(&self, output: &mut Output) {
        output.push(badge(self.tone(), self.word()));
    }
}

/// Returns the reason if a peer's evidence was rejected, or is required and has expired.
pub(crate) fn failed_attestation(visit: &Visit, id: NodeId) -> Option<&str> {
    let verdict = visit.attestation.verdict_on(id)?;
    let has_lapsed = verdict.state == VerdictState::Expired && !verdict.required.is_empty();
    (verdict.state == VerdictState::Rejected || has_lapsed).then_some(verdict.reason.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trusted_agent_is_online_or_offline() {
        assert_eq!(State::of(TrustState::Mutual, false, true), State::Online);
        assert_eq!(State::of(TrustState::Mutual, true, false), State::Offline);
        assert_eq!(State::of(TrustState::None, false, true), State::NoAccess);
        assert_eq!(State::of(TrustState::Pending, false, true), State::Pending);
        assert_eq!(State::of(TrustState::Pending, true, true), State::Online);
        assert_eq!(State::of(TrustState::Expired, false, true), State::Expired);
        assert_eq!(State::of(TrustState::RevokedByUs, true, true), State::NoAccess);
    }

    #[test]
    fn a_service_is_online_only_with_all_its_replicas() {
        let states = [0, 1, 2].map(|online| State::of_service(online, 2));
        assert_eq!(states, [State::Down, State::Degraded, State::Online]);
    }
}
