//! Converts events from the core and the transport to API events and broadcasts them.
//!
//! A subscriber that falls more than [`BACKLOG_MAX`] events behind gets a `lagged` event.

pub(crate) mod history;

use homing_api::events::Event as ApiEvent;
use homing_api::peers::PeerSummary;
use homing_api::trust::TrustState as ApiTrustState;
use homing_api::{Schema, Stamp, words};
use homing_core::Agent;
use homing_core::io::MustUpgrade;
use homing_core::io::{Event, FleetChange, FleetEvent, MessageEvent, ReferenceEvent, TrustState};
use homing_core::view::PeerView;
use homing_os::clock;
use homing_transport::PathView;
use homing_types::{Address, NodeId, Now, RelayRef};
use serde_json::{Map, Value, json};
use tokio::sync::broadcast;

use crate::events::history::History;

/// Events kept for slow subscribers.
pub(crate) const BACKLOG_MAX: usize = 1_024;

/// The broadcast channel for events.
#[derive(Debug)]
pub struct Events {
    sender: broadcast::Sender<ApiEvent>,
    /// The past events that are kept for later readers.
    pub history: History,
}

impl Default for Events {
    fn default() -> Self {
        Self { sender: broadcast::Sender::new(BACKLOG_MAX), history: History::default() }
    }
}

impl Events {
    /// Returns a receiver for the events that are published after this call.
    pub fn subscribe(&self) -> broadcast::Receiver<ApiEvent> {
        self.sender.subscribe()
    }

    /// Reports that a relay went down (with `error`) or came back.
    pub fn relay(&self, relay: &RelayRef, error: Option<&str>) {
        let name = relay.authority();
        let (kind, message) = match error {
            Some(error) => ("relay_down", format!("relay {name} is unreachable: {error}")),
            None => ("relay_up", format!("relay {name} is reachable")),
        };
        self.publish(kind, None, message, json!({"relay": relay.to_string(), "error": error}));
    }

    /// Reports that the agent joined the DHT or lost all its contacts.
    pub fn dht_joined(&self, joined: bool, contacts: usize) {
        let (kind, message) = match joined {
            true => ("dht_joined", format!("joined the DHT with {contacts} contacts")),
            false => ("dht_lost", "lost contact with the DHT".to_owned()),
        };
        self.publish(kind, None, message, json!({"contacts": contacts}));
    }

    /// Reports a change between DHT server and client.
    pub fn dht_role(&self, serving: bool) {
        let role = if serving { "server" } else { "client" };
        let message = format!("this node is now a DHT {role}");
        self.publish("dht_role", None, message, json!({"role": role}));
    }

    /// Reports that something in a fleet is about to end, or no longer is.
    pub fn fleet_warning(&self, is_raised: bool, message: String, detail: Value) {
        let kind = if is_raised { "fleet_warning" } else { "fleet_warning_cleared" };
        self.publish(kind, None, message, detail);
    }

    /// Reports that the agent drains for a `cause`, or no longer does.
    pub fn draining(&self, cause: Option<&str>) {
        let (kind, message) = match cause {
            Some(cause) => ("draining", format!("this agent takes no new streams ({cause})")),
            None => ("draining_ended", "this agent takes new streams again".to_owned()),
        };
        self.publish(kind, None, message, json!({"cause": cause}));
    }

    /// Reports that a link's path changed.
    pub fn path(&self, peer: &PeerView, path: &PathView) {
        let path = homing_transport::paths::of_view(path);
        let peer = summary_of(peer);
        let message = format!("the path to {} is now {}", peer.label(), words::path(&path));
        self.publish("path_changed", Some(peer), message, json!({"path": path}));
    }

    /// Reports an event from the core.
    pub fn notice(&self, event: &Event, agent: &Agent, now: Now) {
        // Without subscribers, only the events for the history need to be built.
        if self.sender.receiver_count() == 0 && !History::wants(event) {
            return;
        }
        let who = |peer: &NodeId| summary(agent, *peer, now);
        let (kind, peer, mut message, mut detail) = describe(event, &who);
        if matches!(event, Event::Superseded { .. })
            && let Some(later) = agent.key().replaced_by
        {
            let what = if later.is_retirement() {
                "address has been retired"
            } else {
                "key has been replaced"
            };
            message = format!("this agent's {what}");
            detail["generation"] = json!(later.generation());
        }
        self.publish(kind, peer, message, detail);
    }

    fn publish(&self, kind: &str, peer: Option<PeerSummary>, message: String, detail: Value) {
        let event = event_of(kind, peer, message, detail);
        self.history.record(&event);
        let _ = self.sender.send(event);
    }
}

/// Builds an event that reports how many events a subscriber missed.
pub fn lagged(missed: u64) -> ApiEvent {
    event_of("lagged", None, format!("{missed} events were missed"), json!({"missed": missed}))
}

fn event_of(kind: &str, peer: Option<PeerSummary>, message: String, detail: Value) -> ApiEvent {
    let detail = match detail {
        Value::Object(map) => map.into_iter().filter(|(_, v)| !v.is_null()).collect(),
        _ => Map::new(),
    };
    let at = Stamp(clock::wall());
    ApiEvent { schema: Schema::new(), at, kind: kind.into(), peer, message, detail }
}

type EventParts = (&'static str, Option<PeerSummary>, String, Value);

fn describe(event: &Event, who: &dyn Fn(&NodeId) -> PeerSummary) -> EventParts {
    let about = |kind, peer: &NodeId, text: &dyn Fn(&str) -> String, detail| {
        let peer = who(peer);
        let message = text(&peer.label());
        (kind, Some(peer), message, detail)
    };

    match event {
        Event::PeerConnected { peer, .. } => {
            about("peer_connected", peer, &|p| format!("{p} is connected"), json!({}))
        }
        Event::PeerDisconnected { peer, reason } => {
            let text = |p: &str| format!("{p} disconnected: {reason}");
            about("peer_disconnected", peer, &text, json!({"reason": reason}))
        }
        Event::PeerMoved { peer, sequence } => {
            let text = |p: &str| format!("{p} restarted or moved");
            about("peer_moved", peer, &text, json!({"sequence": sequence.0}))
        }
        Event::KeyChanged { peer, certificate, .. } if certificate.is_retirement() => {
            about("peer_retired", peer, &|p| format!("{p} has been retired"), json!({}))
        }
        Event::KeyChanged { peer, certificate, was_stolen } => {
            let cause = if *was_stolen { " after a theft" } else { "" };
            let detail = json!({"generation": certificate.generation(), "stolen": was_stolen});
            about("key_changed", peer, &|p| format!("{p} has a new key{cause}"), detail)
        }
        Event::TrustChanged { peer, from, to } => {
            let (from, to) = (state_of(*from), state_of(*to));
            let text = |p: &str| format!("trust with {p} is now {}", words::trust_state(to));
            about("trust_changed", peer, &text, json!({"from": from, "to": to}))
        }
        Event::MemberNameClaimed { peer, name, fleet, holder } => {
            let claim = words::name_claimed(name, fleet, *holder);
            let text = |_: &str| format!("{} asks for trust, but {claim}", peer.fmt_short());
            let detail = json!({"name": name, "fleet": fleet, "holder": holder});
            about("member_name_claimed", peer, &text, detail)
        }
        Event::TrustRestored { peer } => {
            let text = |p: &str| format!("restored the trust statements from {p}");
            about("trust_restored", peer, &text, json!({}))
        }
        Event::Equivocation { peer, sequence } => {
            let text = |p: &str| format!("{p} signed two different records with the same sequence");
            about("equivocation", peer, &text, json!({"sequence": sequence.0}))
        }
        Event::Attestation { peer, state, reason } => {
            let text = |p: &str| format!("attestation of {p} is {state}: {reason}");
            about("attestation", peer, &text, json!({"state": state, "reason": reason}))
        }
        Event::LogForked { owner } => {
            let text = |p: &str| format!("the audit log of {p} shows two histories");
            about("audit_fork", owner, &text, json!({}))
        }
        Event::NameMoved { name, pinned, claimant } => {
            let text =
                |p: &str| format!("{name} is pinned to {p}, but another agent now claims it");
            about("name_moved", pinned, &text, json!({"name": name, "claimant": claimant}))
        }
        Event::Message(event) => describe_message(event, who),
        Event::Fleet(event) => describe_fleet(event, who),
        Event::Reference(event) => describe_reference(event),
        Event::Published { sequence, links } => (
            "published",
            None,
            format!("the record was published to {links} peers"),
            json!({"sequence": sequence.0, "links": links}),
        ),
        Event::Superseded { by } => (
            "superseded",
            None,
            "a newer instance of this identity runs elsewhere".into(),
            json!({"by": by}),
        ),
        Event::ClockSkew { peer, offset_ms } => (
            "clock_skew",
            peer.as_ref().map(who),
            "the clocks of this machine and a peer differ too much".into(),
            json!({"offset_ms": offset_ms}),
        ),
        Event::VersionMismatch { peer, who: older } => {
            let older_side = if *older == MustUpgrade::Peer { "peer" } else { "this_agent" };
            let text = older.advice(&who(peer).label());
            ("version_mismatch", Some(who(peer)), text, json!({"must_upgrade": older_side}))
        }
        Event::Misbehaviour { what, .. } => {
            ("misbehaviour", None, format!("a peer was refused: {what}"), json!({"what": what}))
        }
    }
}

/// Describes a message event without the message body.
fn describe_message(event: &MessageEvent, who: &dyn Fn(&NodeId) -> PeerSummary) -> EventParts {
    let about = |kind, peer: &NodeId, text: &str, detail| {
        let peer = who(peer);
        let message = format!("{text} {}", peer.label());
        (kind, Some(peer), message, detail)
    };

    match event {
        MessageEvent::Arrived(message) => {
            let detail = json!({"id": message.parcel.id, "topic": message.parcel.topic});
            about("message_received", &message.from, "a message arrived from", detail)
        }
        MessageEvent::Offered { from, id } => {
            about("file_offered", from, "a file is being fetched from", json!({"id": id}))
        }
        MessageEvent::Delivered { to, id, .. } => {
            about("message_delivered", to, "a message was delivered to", json!({"id": id}))
        }
        MessageEvent::Refused { from, verdict, .. } => {
            let detail = json!({"why": verdict.label()});
            about("message_refused", from, "a message was refused from", detail)
        }
        MessageEvent::Failed { to, id, why, .. } => {
            let detail = json!({"id": id, "why": why});
            about("message_failed", to, "a message was not delivered to", detail)
        }
    }
}

fn describe_fleet(event: &FleetEvent, who: &dyn Fn(&NodeId) -> PeerSummary) -> EventParts {
    use FleetChange as C;
    let (kind, peer, mut detail) = match &event.change {
        C::Admitted { member, name, invitation } => {
            let peer = PeerSummary { name: name.clone(), ..who(member) };
            ("fleet_member_admitted", Some(peer), json!({"invitation": invitation}))
        }
        C::Removed { member } => ("fleet_member_removed", Some(who(member)), json!({})),
        C::Left { member } => ("fleet_member_left", Some(who(member)), json!({})),
        C::Invited { invitation } => {
            ("fleet_invitation_created", None, json!({"invitation": invitation}))
        }
        C::Revoked { invitation } => {
            ("fleet_invitation_revoked", None, json!({"invitation": invitation}))
        }
        C::Confirmed { member } => ("fleet_member_confirmed", Some(who(member)), json!({})),
        C::Reassigned { member, name, tags } => {
            ("fleet_member_reassigned", Some(who(member)), json!({"name": name, "tags": tags}))
        }
        C::Readmitted { member } => ("fleet_member_readmitted", Some(who(member)), json!({})),
        C::Extended { invitation } => {
            ("fleet_invitation_extended", None, json!({"invitation": invitation}))
        }
        C::Closed { invitation } => {
            ("fleet_invitation_closed", None, json!({"invitation": invitation}))
        }
        C::IssuerTrusted { invitation, issuer } => {
            ("fleet_issuer_trusted", None, json!({"invitation": invitation, "issuer": issuer}))
        }
        C::RelayAdded(relay) => ("fleet_relay_added", None, json!({"relay": relay})),
        C::RelayRemoved(relay) => ("fleet_relay_removed", None, json!({"relay": relay})),
        C::Undone(lost) => {
            let detail = json!({
                "removals": lost.removals, "revocations": lost.revocations,
                "closures": lost.closures, "policy": lost.policy, "relays": lost.relays,
            });
            ("fleet_changes_undone", None, detail)
        }
        C::Compacted => ("fleet_ledger_compacted", None, json!({})),
        C::Policy { version } => ("fleet_policy_changed", None, json!({"version": version})),
        C::PolicyConflict { version, signer } => {
            ("fleet_policy_conflict", None, json!({"version": version, "key": signer}))
        }
        C::Delegated { key } | C::Dismissed { key } | C::Rotated { key } => {
            ("fleet_keys_changed", None, json!({"key": key, "change": event.change.label()}))
        }
    };

    detail["fleet"] = json!(event.name);
    (kind, peer, format!("fleet {}: {}", event.name, event.change), detail)
}

fn describe_reference(event: &ReferenceEvent) -> EventParts {
    match event {
        ReferenceEvent::Updated { name, version, .. } => (
            "reference_updated",
            None,
            match version.withdrawn {
                true => format!("the reference {name} was withdrawn"),
                false => format!("the reference {name} points to {}", version.value),
            },
            json!({"name": name, "sequence": version.sequence, "value": version.value,
                "previous": version.previous, "ipns": version.ipns, "withdrawn": version.withdrawn}),
        ),
        ReferenceEvent::Renewed { name, ends } => (
            "reference_renewed",
            None,
            format!("the reference {name} was renewed"),
            json!({"name": name, "expires": Stamp(*ends)}),
        ),
        ReferenceEvent::Moved { key, sequence } => (
            "reference_moved",
            None,
            format!("the reference {key} has a new version"),
            json!({"reference": key.to_string(), "sequence": sequence}),
        ),
    }
}

/// Describes a peer, or a fellow member even if it is not in use.
pub fn known_peer(agent: &Agent, peer: NodeId, now: Now) -> Option<PeerView> {
    let member = || Some(agent.peer(now, peer)).filter(|v| v.trust.relation.is_trusted());
    agent.listed_peer(now, peer).or_else(member)
}

/// Looks up a peer's name and address.
pub fn summary(agent: &Agent, peer: NodeId, now: Now) -> PeerSummary {
    match known_peer(agent, peer, now) {
        Some(view) => summary_of(&view),
        None if peer == agent.node_id() => summary_of(&agent.peer(now, peer)),
        None => PeerSummary { name: None, address: Address::of(&peer), node_id: peer },
    }
}

/// Extracts a peer's name and address from its view.
pub fn summary_of(view: &PeerView) -> PeerSummary {
    PeerSummary {
        name: view.alias.clone().or_else(|| view.name.clone()),
        address: Address::of(&view.node_id),
        node_id: view.node_id,
    }
}

/// Converts a trust state to its API form.
pub fn state_of(state: TrustState) -> ApiTrustState {
    match state {
        TrustState::None => ApiTrustState::None,
        TrustState::Requested => ApiTrustState::Requested,
        TrustState::Pending => ApiTrustState::Pending,
        TrustState::Mutual => ApiTrustState::Mutual,
        TrustState::Expired => ApiTrustState::Expired,
        TrustState::RejectedByUs => ApiTrustState::RejectedByUs,
        TrustState::RejectedByPeer => ApiTrustState::RejectedByPeer,
        TrustState::RevokedByUs => ApiTrustState::RevokedByUs,
        TrustState::RevokedByPeer => ApiTrustState::RevokedByPeer,
    }
}
