//! The node's operations in API types; the HTTP API, the CLI and embedding programs all use these.

mod agent;
mod alert_metrics;
mod attestation;
mod audit;
mod borrow;
mod call_map;
mod calls;
mod console;
mod content;
mod dht;
mod directory;
mod doctor;
mod drain;
mod explain;
mod find;
mod first_contact;
mod fleet_metrics;
mod fleets;
mod gossip;
mod joining;
mod keys;
mod lab;
mod last_copies;
mod lookup;
mod messages;
mod metrics;
mod network;
mod openings;
mod peers;
pub(crate) mod publishing;
mod references;
mod services;
mod shares;
mod standing;
mod tools;
mod trust;
mod trust_plan;
mod versions;

use homing_api::documents::PeerStatus;
use homing_api::network::NetworkFacts;
use homing_api::peers::{Path, PathKind, PeerSummary, Presence};
use homing_api::trust::TrustFacts;
use homing_api::{ApiError, HOMING, Stamp};
use homing_control::events::{state_of, summary_of};
use homing_control::problem;
use homing_control::problem::silence::Addresses;
use homing_core::access::Relation;
use homing_core::io::TrustState;
use homing_core::view::{PeerView, TrustView};
use homing_transport::paths::{self, PathConditions, Reason};
use homing_types::statement::SignedStatement;
use homing_types::{NodeId, Now, Service, StatementKind, Wall};

use crate::node::{Node, Shared};

/// Lists the services that a consent opens. Asking for a peer's console does not offer one's own.
fn offered(statement: &SignedStatement) -> Option<Vec<Service>> {
    let scope = statement.approved_scope();
    Some(statement.services.as_ref()?.iter().filter(|name| scope.covers(name)).cloned().collect())
}

/// Summarises the trust with a peer.
fn trust_facts(trust: &TrustView) -> TrustFacts {
    let is_consent =
        |s: &&SignedStatement| matches!(s.kind, StatementKind::Request | StatementKind::Grant);

    // One side's consent alone allows nothing. After the other's reset it still limits the policy.
    let counts =
        trust.state == TrustState::Mutual && trust.ours.is_some() && trust.theirs.is_some();
    let services = |statement: &Option<SignedStatement>, may_be_full: bool| {
        match statement.as_ref().filter(|_| counts) {
            Some(statement) if may_be_full && !statement.is_within_policy() => offered(statement),
            // Without a list of its own, a grant that narrows leaves everything to the policy.
            Some(statement) if trust.is_member => {
                Some(statement.services.clone().unwrap_or_default())
            }
            _ => Some(Vec::new()),
        }
    };

    let ends = [&trust.ours, &trust.theirs];
    // An unconfirmed consent has been void since it was signed again.
    let end = |s: &SignedStatement| s.unconfirmed().map_or(s.expires, |_| Some(s.issued));
    let expires = ends.iter().filter_map(|s| end(s.as_ref().filter(is_consent)?)).min();

    TrustFacts {
        state: state_of(trust.state),
        // A peer that has reset can put our full grant back in force by itself.
        allowed: services(&trust.ours, true),
        allowed_by_peer: services(&trust.theirs, trust.is_mutual),
        expires: expires.map(Stamp),
    }
}

/// Returns a peer's full status, with the reason for its path. `idle` comes from [`Node::idle`].
fn status_of(shared: &Shared, peer: &PeerView, now: Now, idle: bool) -> PeerStatus {
    let best = paths::best(peer, &shared.transport);
    let reason = reason(shared, peer, now, idle);
    let path = explained(best.path, reason.clone());
    let presence = Presence::of(Some(&path), idle, state_of(peer.trust.effective_state()));

    let (streams, received_bytes, sent_bytes) = shared.streams.traffic(peer.node_id);
    let record = peer.record.as_ref();
    let heard = best.link.map(|_| now.wall);

    PeerStatus {
        peer: summary_of(peer),
        path,
        rtt_ms: best.rtt.map(millis),
        last_seen: heard.or(peer.last_seen).map(Stamp),
        trust: trust_facts(&peer.trust),
        received_bytes,
        sent_bytes,
        streams,
        why: reason.as_ref().map(|r| r.text.clone()),
        why_code: reason.as_ref().map(|r| r.code.to_owned()),
        hint: reason.and_then(|r| r.hint),
        instance: record.map(|r| r.instance),
        sequence: record.map(|r| r.sequence.0),
        record_expires: record.map(|r| Stamp(r.expires)),
        relays: record.map_or_default(|r| r.relays.clone()),
        software: peer.software.clone(),
        dht: false,
        presence: Some(presence),
        lanes: paths::lanes(peer, &shared.transport),
        relay: peer.relay.as_ref().map(|relay| relay.authority().to_owned()),
    }
}

/// Adds the reason to a path.
fn explained(path: Path, reason: Option<Reason>) -> Path {
    let reason = match path.kind {
        PathKind::Direct if path.is_predicted() => Some(Reason::predicted()),
        PathKind::Direct => Some(Reason::direct()),
        _ => reason,
    };
    let (reason, reason_text) = reason.map(|r| (r.code.to_owned(), r.text)).unzip();
    Path { reason, reason_text, ..path }
}

/// Explains why trust has ended or the path is not direct.
fn reason(shared: &Shared, peer: &PeerView, now: Now, idle: bool) -> Option<Reason> {
    // No direct path is expected with relay nodes and unrelated peers.
    let is_related = peer.trust.state != TrustState::None;
    let reason = reason_if_asked(shared, peer, now, idle);
    reason.filter(|reason| is_related || reason.code == OFFLINE)
}

/// Explains an indirect path, even for an unrelated peer.
fn reason_if_asked(shared: &Shared, peer: &PeerView, now: Now, idle: bool) -> Option<Reason> {
    let best = paths::best(peer, &shared.transport);
    let label = summary_of(peer).label();

    // A link can outlive trust, for example because the DHT uses it.
    let ended = || problem::ended_trust(&label, peer.trust.state);
    if let Some(error) = problem::keys::of_peer(&label, peer).or_else(ended) {
        return Some(Reason { code: error.code.as_str(), text: error.message, hint: error.hint });
    }

    match best.path.kind {
        PathKind::Direct => None,
        PathKind::Offline if idle => {
            let text = "it is running; fleet members connect on demand".to_owned();
            Some(Reason { code: OFFLINE, text, hint: None })
        }
        PathKind::Offline if shared.health.holds("identity_in_use") => {
            let text = "a newer instance of this agent has taken over its connections".to_owned();
            Some(Reason { code: OFFLINE, text, hint: Some(format!("{HOMING} doctor")) })
        }
        PathKind::Offline if !shared.transport.facts().online => {
            let cause = problem::no_relay_answers(&shared.transport.relays());
            let text = format!("this agent cannot tell whether it is running, because {cause}");
            Some(Reason { code: OFFLINE, text, hint: Some(problem::check_relays()) })
        }
        PathKind::Offline => {
            let mut reason = why_offline(peer, &label, now.wall);
            if let Some((name, namesake)) = peer.name.as_ref().zip(peer.trusted_namesake) {
                let (why, hint) = problem::namesake_advice(name, namesake);
                (reason.text, reason.hint) = (format!("{}; {why}", reason.text), Some(hint));
            } else if shared.transport.relays().is_empty() {
                let has_relay =
                    peer.record.as_ref().is_some_and(|record| !record.relays.is_empty());
                reason.hint = Some(match has_relay {
                    true => format!("see if its relay is down: {HOMING} explain {label}/SERVICE"),
                    false => problem::reintroduce(reason.hint.as_deref()),
                });
            }
            Some(reason)
        }
        PathKind::Relay | PathKind::Connecting => Some(paths::why_relayed(&PathConditions {
            peer: &label,
            trust: peer.trust.effective_state(),
            ours: shared.transport.facts().network,
            theirs: peer.network,
            age: paths::age(best.link, now.mono),
            insufficient_mtu: shared.transport.insufficient_mtu(),
            fault: paths::fault(peer, &shared.transport),
        })),
    }
}

/// The reason code for a peer without a link, whatever its presence.
const OFFLINE: &str = "offline";

fn why_offline(peer: &PeerView, label: &str, now: Wall) -> Reason {
    let record = match &peer.record {
        None => "its record is not known here".to_owned(),
        Some(record) if record.is_withdrawn() => "it has withdrawn its record".to_owned(),
        Some(record) if record.expires <= now => {
            format!("its record expired at {}", record.expires)
        }
        Some(_) if peer.trust.relation == Relation::Member => {
            "it is connected neither to this agent nor to its neighbours in the fleet".to_owned()
        }
        Some(_) if peer.trust.state == TrustState::Pending => {
            "no link is kept until its request is approved".to_owned()
        }
        Some(_) => "it does not respond at the addresses in its record".to_owned(),
    };
    let wait = format!("{HOMING} wait online {label}");
    let is_awaited = peer.trust.state != TrustState::Pending
        && !peer.record.as_ref().is_some_and(|record| record.is_withdrawn());
    let Some(at) = Addresses::new(&peer.dialled_at).filter(|_| is_awaited) else {
        return Reason { code: OFFLINE, text: record, hint: Some(wait) };
    };
    // A member is dialled only on demand, so it may not have been asked.
    let text = if peer.trust.relation == Relation::Member { record } else { at.silence() };
    Reason { code: OFFLINE, text, hint: Some(at.hint(Some(&wait))) }
}

fn network_of(shared: &Shared) -> NetworkFacts {
    paths::facts_of(shared.transport.network())
}

fn millis(duration: std::time::Duration) -> f64 {
    (duration.as_secs_f64() * 1_000_000.0).round() / 1_000.0
}

impl Node {
    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    /// Looks up a peer's name and address.
    pub(crate) async fn summary(&self, peer: NodeId) -> Result<PeerSummary, ApiError> {
        self.shared.agent.summary(peer).await
    }

    async fn maybe_summary(&self, peer: Option<NodeId>) -> Result<Option<PeerSummary>, ApiError> {
        let Some(peer) = peer else { return Ok(None) };
        self.summary(peer).await.map(Some)
    }

    async fn summaries(&self, peers: &[NodeId]) -> Result<Vec<PeerSummary>, ApiError> {
        let mut summaries = Vec::new();
        for peer in peers {
            summaries.push(self.summary(*peer).await?);
        }
        Ok(summaries)
    }
}
