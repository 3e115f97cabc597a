//! The ID and the Rust types of each operation. The SDKs name their methods after the IDs.

use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::schemas::Schemas;
use crate::{
    agent, attestation, audit, cards, console, content, dht, directory, error, events, exposures,
    find, fleets, gossip, lab, messages, network, operations as op, peers, references, streams,
    trust,
};

pub(super) fn all() -> Vec<Signature> {
    vec![
        get("version", op::VERSION).json::<agent::Version>(),
        get("openapi", op::OPENAPI).json::<Map<String, Value>>(),
        get("info", op::INFO).json::<agent::Info>(),
        get("status", op::STATUS).json::<peers::FullStatus>(),
        post("ping", op::PING).body::<peers::PingRequest>().json::<peers::Pong>(),
        post("handshake", op::HANDSHAKE)
            .body::<trust::HandshakeRequest>()
            .json::<trust::TrustChange>(),
        get("pending", op::PENDING).json::<trust::Pending>(),
        post("approve", op::APPROVE)
            .body::<attestation::ConditionalApproval>()
            .json::<trust::TrustChange>(),
        post("reject", op::REJECT).body::<trust::PeerRequest>().json::<trust::TrustChange>(),
        get("trust_list", op::TRUST).json::<trust::TrustList>(),
        get("trust_show", op::TRUST_ONE).json::<trust::TrustShow>(),
        post("revoke", op::REVOKE).body::<trust::PeerRequest>().json::<trust::TrustChange>(),
        get("attestation", op::ATTESTATION).json::<attestation::AttestationStatus>(),
        post("publish_evidence", op::ATTESTATION_PUBLISH)
            .body::<attestation::PublishEvidenceRequest>()
            .json::<attestation::PublishedEvidence>(),
        post("attest_peer", op::ATTESTATION_CHECK)
            .body::<attestation::AttestPeerRequest>()
            .json::<attestation::AttestedPeer>(),
        post("require_evidence", op::ATTESTATION_REQUIRE)
            .body::<attestation::ServiceRequirement>()
            .json::<agent::Done>(),
        post("resolve", op::RESOLVE)
            .body::<peers::ResolveRequest>()
            .json::<attestation::AttestedResolution>(),
        post("find", op::FIND).body::<find::FindRequest>().json::<find::Found>(),
        post("connect", op::CONNECT),
        post("listen", op::LISTEN)
            .body::<streams::ListenRequest>()
            .event::<streams::ListenReady>("ready")
            .event::<fleets::StreamArrival>("stream"),
        post("accept_stream", op::STREAM_TAKE),
        get("stream_outcome", op::STREAM).json::<streams::StreamOutcome>(),
        post("abort_stream", op::STREAM_ABORT).json::<agent::Done>(),
        post("expose", op::EXPOSE).body::<exposures::ExposeRequest>().json::<exposures::Exposed>(),
        get("services", op::SERVICES).json::<exposures::Services>(),
        post("unexpose", op::UNEXPOSE).body::<exposures::UnexposeRequest>().json::<agent::Done>(),
        post("expose_held", op::EXPOSE_HELD)
            .body::<exposures::ExposeRequest>()
            .event::<exposures::Exposed>("exposed"),
        post("add_peer", op::PEERS).body::<peers::AddPeerRequest>().json::<agent::Done>(),
        post("send_message", op::MESSAGES).body::<messages::SendRequest>().json::<messages::Sent>(),
        get("outbox", op::OUTBOX).json::<messages::OutboxList>(),
        get("outbox_message", op::OUTBOX_ONE).json::<messages::OutboxMessage>(),
        post("cancel_message", op::OUTBOX_CANCEL).json::<agent::Done>(),
        get("inbox", op::INBOX).json::<messages::InboxList>(),
        get("follow_inbox", op::INBOX_EVENTS)
            .event::<messages::FollowReady>("ready")
            .event::<messages::InboxMessage>("message"),
        post("acknowledge", op::INBOX_ACK).body::<messages::AckRequest>().json::<agent::Done>(),
        get("topics", op::TOPICS).json::<messages::TopicList>(),
        get("follow_topic", op::TOPIC_EVENTS)
            .event::<messages::FollowReady>("ready")
            .event::<messages::InboxMessage>("message"),
        post("publish", op::TOPIC_PUBLISH)
            .body::<messages::PublishRequest>()
            .json::<messages::Published>(),
        post("keep_topic", op::TOPIC_KEEP).body::<messages::KeepRequest>().json::<agent::Done>(),
        get("content", op::CONTENT).json::<content::ContentList>(),
        post("add_content", op::CONTENT_ADD)
            .body::<content::AddContentRequest>()
            .json::<content::AddedContent>(),
        post("remove_content", op::CONTENT_RM)
            .body::<content::RemoveContentRequest>()
            .json::<agent::Done>(),
        post("fetch_content", op::CONTENT_FETCH)
            .body::<content::FetchRequest>()
            .event::<content::FetchProgress>("progress")
            .event::<content::Fetched>("done")
            .event::<error::ApiError>("error"),
        get("audit_log", op::AUDIT).json::<audit::AuditLog>(),
        get("audit_proof", op::AUDIT_PROOF).json::<audit::AuditProof>(),
        post("verify_proof", op::AUDIT_VERIFY)
            .body::<audit::AuditProof>()
            .json::<audit::VerifiedProof>(),
        get("audit_consistency", op::AUDIT_CONSISTENCY).json::<audit::AuditConsistency>(),
        get("dht_peers", op::DHT_PEERS).json::<dht::DhtPeers>(),
        post("dht_lookup", op::DHT_LOOKUP).body::<dht::DhtLookupRequest>().json::<dht::DhtLookup>(),
        get("dht_stats", op::DHT_STATS).json::<dht::DhtStats>(),
        get("gossip_stats", op::GOSSIP_STATS).json::<gossip::GossipStats>(),
        get("references", op::REFERENCES).json::<references::ReferenceList>(),
        post("publish_reference", op::REFERENCE_PUBLISH)
            .body::<references::PublishReference>()
            .json::<references::Reference>(),
        post("resolve_reference", op::REFERENCE_RESOLVE)
            .body::<references::ResolveReference>()
            .json::<references::ReferenceResolution>(),
        post("renew_reference", op::REFERENCE_RENEW)
            .body::<references::ReferenceRequest>()
            .json::<references::Reference>(),
        post("withdraw_reference", op::REFERENCE_WITHDRAW)
            .body::<references::ReferenceRequest>()
            .json::<references::Reference>(),
        post("keep_reference", op::REFERENCE_KEEP)
            .body::<references::KeepReference>()
            .json::<agent::Done>(),
        post("take_reference", op::REFERENCE_TAKE)
            .body::<references::TakeReference>()
            .json::<agent::Done>(),
        get("reference_history", op::REFERENCE_HISTORY).json::<references::ReferenceHistory>(),
        get("export_reference", op::REFERENCE_EXPORT).json::<references::ReferenceRecord>(),
        get("fleets", op::FLEETS).json::<fleets::FleetList>(),
        post("create_fleet", op::FLEET_CREATE)
            .body::<fleets::CreateFleet>()
            .json::<fleets::Fleet>(),
        post("join_fleet", op::FLEET_JOIN).body::<fleets::JoinFleet>().json::<fleets::Fleet>(),
        post("leave_fleet", op::FLEET_LEAVE).body::<fleets::LeaveFleet>().json::<agent::Done>(),
        get("fleet_members", op::FLEET_MEMBERS).json::<fleets::FleetMembers>(),
        get("fleet_details", op::FLEET_DETAILS).json::<fleets::FleetDetails>(),
        post("invite", op::FLEET_INVITE).body::<fleets::InviteRequest>().json::<fleets::Invited>(),
        post("remove_member", op::FLEET_REMOVE)
            .body::<fleets::RemoveMember>()
            .json::<fleets::FleetChange>(),
        post("revoke_invitation", op::FLEET_REVOKE)
            .body::<fleets::RevokeInvitation>()
            .json::<fleets::FleetChange>(),
        get("export_fleets", op::FLEET_EXPORT).json::<fleets::FleetLedgers>(),
        post("apply_fleet_update", op::FLEET_APPLY)
            .body::<fleets::ApplyUpdate>()
            .json::<fleets::FleetChange>(),
        get("fleet_policy", op::FLEET_POLICY).json::<fleets::FleetPolicy>(),
        post("set_fleet_policy", op::FLEET_POLICY_SET)
            .body::<fleets::SetPolicy>()
            .json::<fleets::FleetChange>(),
        post("test_fleet_policy", op::FLEET_POLICY_TEST)
            .body::<fleets::TestPolicy>()
            .json::<fleets::PolicyVerdict>(),
        get("aliases", op::ALIASES).json::<peers::Aliases>(),
        post("set_alias", op::ALIAS_SET).body::<peers::AliasRequest>().json::<agent::Done>(),
        get("card", op::CARD).json::<cards::PublishedCard>(),
        post("publish_card", op::CARD_SET)
            .body::<cards::PublishCardRequest>()
            .json::<agent::Done>(),
        get("config", op::CONFIG).json::<agent::ConfigView>(),
        get("agents", op::AGENTS).json::<directory::AgentList>(),
        get("agent", op::AGENT).json::<directory::FullAgentDetails>(),
        get("history", op::HISTORY).json::<directory::History>(),
        post("open_console", op::CONSOLE)
            .body::<console::OpenConsole>()
            .json::<console::ConsoleLink>(),
        post("close_console", op::CONSOLE_STOP).json::<agent::Done>(),
        get("lab_plan", op::LAB_PLAN).json::<lab::PlanRun>(),
        post("start_lab_plan", op::LAB_PLAN_START)
            .body::<lab::PlanRequest>()
            .json::<lab::PlanRun>(),
        get("netcheck", op::NETCHECK).json::<network::FullNetcheck>(),
        get("doctor", op::DOCTOR).json::<network::Doctor>(),
        get("metrics", op::METRICS),
        get("events", op::EVENTS).event::<events::Event>("*"),
        post("stop", op::STOP).json::<agent::Done>(),
    ]
}

type SchemaOf = fn(&mut Schemas) -> Value;

pub(super) struct Signature {
    pub(super) id: &'static str,
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    pub(super) body: Option<SchemaOf>,
    /// The event types by name (`*` matches any), or a single unnamed JSON response.
    pub(super) results: Vec<(&'static str, SchemaOf)>,
}

fn get(id: &'static str, path: &'static str) -> Signature {
    Signature { id, method: "GET", path, body: None, results: Vec::new() }
}

fn post(id: &'static str, path: &'static str) -> Signature {
    Signature { method: "POST", ..get(id, path) }
}

impl Signature {
    fn body<T: JsonSchema>(self) -> Self {
        Self { body: Some(Schemas::request::<T>), ..self }
    }

    fn json<T: JsonSchema>(self) -> Self {
        self.event::<T>("")
    }

    fn event<T: JsonSchema>(mut self, name: &'static str) -> Self {
        self.results.push((name, Schemas::response::<T>));
        self
    }
}
