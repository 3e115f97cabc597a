//! Finds what this agent knows to be in the way of a message. The receiver's own refusals are in
//! [`crate::io::OutgoingState`].

use homing_types::{NodeId, Now, Service};

use crate::agent::access::{Basis, Relation, built_in};
use crate::agent::protocols::keys;
use crate::agent::state::State;
use crate::io::{EvidenceStatus, Obstacle, Outgoing, TrustState};
use crate::messages::Withheld;

/// Returns the first obstacle, starting with those that do not pass by themselves.
pub(crate) fn obstacle(state: &State, now: Now, message: &Outgoing) -> Option<Obstacle> {
    let peer = message.to;
    if state.check_active().is_err() {
        return Some(Obstacle::Superseded);
    }
    if state.directory.known.is_retired(peer) {
        return Some(Obstacle::Retired);
    }
    if state.access(now, peer).is_away() {
        return Some(Obstacle::Offline);
    }
    if let Some(denial) = denial(state, now, peer, message.parcel.topic.is_some()) {
        return Some(denial);
    }
    if !state.mail.up.contains(peer) {
        return Some(Obstacle::Offline);
    }
    if keys::needs_check(state, peer) {
        return Some(Obstacle::KeyUnchecked);
    }
    match evidence(state, now, peer) {
        EvidenceStatus::Verified => None,
        EvidenceStatus::Rejected(_) => Some(Obstacle::EvidenceRejected),
        EvidenceStatus::Unchecked | EvidenceStatus::Expired => Some(Obstacle::EvidencePending),
    }
}

/// Returns what is denied and so is not sent. The receiver may not know of the denial yet.
pub(super) fn withheld(state: &State, now: Now, peer: NodeId) -> Withheld {
    Withheld {
        messages: denial(state, now, peer, false).is_some(),
        events: denial(state, now, peer, true).is_some(),
    }
}

fn denial(state: &State, now: Now, peer: NodeId, is_event: bool) -> Option<Obstacle> {
    let access = state.access(now, peer);
    // A subscriber has asked for its events, so it is the one that needs permission.
    let decision = if is_event {
        access.incoming(&built_in(Service::TOPIC))
    } else {
        access.outgoing(&built_in(Service::MESSAGE))
    };
    Some(match (decision.relation, &decision.basis) {
        (Relation::Untrusted(TrustState::Expired), _) => Obstacle::TrustExpired,
        (Relation::Untrusted(TrustState::RevokedByUs | TrustState::RejectedByUs), _) => {
            Obstacle::Revoked
        }
        (Relation::Untrusted(TrustState::None), _)
            if state.fleets.machine.exclusion(now, peer).is_some() =>
        {
            Obstacle::NotAMember
        }
        (Relation::Untrusted(_), _) => Obstacle::NotTrusted,
        _ if decision.is_permitted() => return None,
        (_, Basis::Policy { .. }) => Obstacle::PolicyDenied,
        (_, Basis::Grant(_)) => Obstacle::ScopeDenied,
        (_, Basis::NoTrust | Basis::Own) => Obstacle::NotTrusted,
    })
}

/// Judges the peer's evidence. An event that lacks it also holds the messages in its queue.
fn evidence(state: &State, now: Now, peer: NodeId) -> EvidenceStatus {
    let access = state.access(now, peer);
    let for_messages = access.grant_evidence().status;
    let for_events = access.incoming(&built_in(Service::TOPIC)).evidence.status;
    let mut queue = state.mail.machine.outbox().filter(|(message, _)| message.to == peer);
    if for_events != for_messages && queue.any(|(message, _)| message.parcel.topic.is_some()) {
        for_events
    } else {
        for_messages
    }
}
