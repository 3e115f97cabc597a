//! The operations of the local API: one list, from which the client, the server's router test,
//! the OpenAPI document, `homing schema` and `homing api` derive.

use serde::Serialize;

/// An operation of the local API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Operation {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The path, with `{parameters}` in braces.
    pub path: &'static str,
    /// Query parameters; those in brackets may be left out.
    pub query: &'static [&'static str],
    /// A one-line description.
    pub summary: &'static str,
    /// The type of the request body, if there is one.
    pub request: Option<&'static str>,
    /// The schema or media type of the response.
    pub response: &'static str,
    /// The form of a response.
    pub kind: Kind,
}

/// The form of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// One JSON object.
    Json,
    /// Plain text.
    Text,
    /// Server-Sent Events.
    Events,
    /// A raw byte stream after `Upgrade`.
    Upgrade,
}

macro_rules! operations {
    ($($name:ident $method:literal $path:literal $query:expr, $request:expr, $response:literal $kind:ident $summary:literal;)+) => {
        $(
            #[doc = concat!("`", $method, " ", $path, "`: ", $summary)]
            pub const $name: &str = $path;
        )+

        /// Every operation.
        pub const OPERATIONS: &[Operation] = &[$(Operation {
            method: $method, path: $path, query: &$query, summary: $summary,
            request: $request, response: $response, kind: Kind::$kind,
        },)+];
    };
}

operations! {
    VERSION   "GET"  "/v1/version"      [], None, "homing.version/v1" Json "Get the program and API versions";
    OPENAPI   "GET"  "/v1/openapi.json" [], None, "application/json" Json "Get the OpenAPI document of this API";
    INFO      "GET"  "/v1/info"         [], None, "homing.info/v1" Json "Get this agent's identity and addresses";
    STATUS    "GET"  "/v1/status"       ["[peer]"], None, "homing.status/v1" Json "List this agent's peers";
    PING      "POST" "/v1/ping"         [], Some("PingRequest"), "homing.pong/v1" Json "Measure the round-trip time to a trusted peer";
    HANDSHAKE "POST" "/v1/handshake"    [], Some("HandshakeRequest"), "homing.trust_change/v1" Json "Request mutual trust with a peer";
    PENDING   "GET"  "/v1/pending"      [], None, "homing.pending/v1" Json "List trust requests awaiting a decision";
    APPROVE   "POST" "/v1/approve"      [], Some("ApproveRequest"), "homing.trust_change/v1" Json "Approve a trust request";
    REJECT    "POST" "/v1/reject"       [], Some("PeerRequest"), "homing.trust_change/v1" Json "Reject a trust request";
    TRUST     "GET"  "/v1/trust"        [], None, "homing.trust/v1" Json "List the trust state of all peers";
    TRUST_ONE "GET"  "/v1/trust/{peer}" [], None, "homing.trust_entry/v1" Json "Get the trust state of one peer";
    REVOKE    "POST" "/v1/trust/revoke" [], Some("PeerRequest"), "homing.trust_change/v1" Json "Revoke a peer's trust and close its streams";
    ATTESTATION "GET" "/v1/attestation" [], None, "homing.attestation/v1" Json "Get this agent's evidence, verdicts and requirements";
    ATTESTATION_PUBLISH "POST" "/v1/attestation" [], Some("PublishEvidenceRequest"), "homing.evidence_published/v1" Json "Publish attestation evidence, or withdraw it";
    ATTESTATION_CHECK "POST" "/v1/attestation/check" [], Some("AttestPeerRequest"), "homing.attestation_verdict/v1" Json "Fetch and verify a trusted peer's evidence";
    ATTESTATION_REQUIRE "POST" "/v1/attestation/services" [], Some("ServiceRequirement"), "homing.done/v1" Json "Set the evidence that callers of a service must present";
    RESOLVE   "POST" "/v1/resolve"      [], Some("ResolveRequest"), "homing.resolution/v1" Json "Look up an agent's current verified record";
    FIND      "POST" "/v1/find"         ["[fleet]"], Some("FindRequest"), "homing.found/v1" Json "Search for agents locally and in registries";
    CONNECT   "POST" "/v1/connect"      ["peer", "service", "[timeout_ms]"], None, "raw bytes" Upgrade "Open a stream to a trusted peer's service";
    LISTEN    "POST" "/v1/listen"       ["[group]"], Some("ListenRequest"), "homing.incoming_stream/v1" Events "Expose a service; streams arrive as events";
    STREAM_TAKE "POST" "/v1/streams/{id}" [], None, "raw bytes" Upgrade "Accept an incoming stream";
    STREAM    "GET"  "/v1/streams/{id}" [], None, "homing.stream/v1" Json "Get the outcome of a stream";
    STREAM_ABORT "POST" "/v1/streams/{id}/abort" ["[cause]"], None, "homing.done/v1" Json "Abort a stream so that the peer sees an error";
    EXPOSE    "POST" "/v1/services"     [], Some("ExposeRequest"), "homing.exposed/v1" Json "Expose a local service to trusted peers";
    SERVICES  "GET"  "/v1/services"     [], None, "homing.services/v1" Json "List exposed services";
    UNEXPOSE  "POST" "/v1/services/rm"  [], Some("UnexposeRequest"), "homing.done/v1" Json "Stop exposing a service and close its streams";
    EXPOSE_HELD "POST" "/v1/services/held" ["[group]", "[drain_ms]"], Some("ExposeRequest"), "homing.exposed/v1" Events "Expose a service while the response stays open";
    PEERS     "POST" "/v1/peers"        [], Some("AddPeerRequest"), "homing.done/v1" Json "Add a bootstrap peer";
    MESSAGES  "POST" "/v1/messages"     [], Some("SendRequest"), "homing.sent/v1" Json "Send a message to a trusted peer; it is kept until it is delivered";
    OUTBOX    "GET"  "/v1/outbox"       [], None, "homing.outbox/v1" Json "List undelivered messages";
    OUTBOX_ONE "GET" "/v1/outbox/{id}"  [], None, "homing.outbox_message/v1" Json "Get the delivery state of a message";
    OUTBOX_CANCEL "POST" "/v1/outbox/{id}/cancel" [], None, "homing.done/v1" Json "Cancel an undelivered message";
    INBOX     "GET"  "/v1/inbox"        ["[from]"], None, "homing.inbox/v1" Json "List unacknowledged messages";
    INBOX_EVENTS "GET" "/v1/inbox/events" ["[from]"], None, "homing.message/v1" Events "Stream unacknowledged and new messages";
    INBOX_ACK "POST" "/v1/inbox/ack"    [], Some("AckRequest"), "homing.done/v1" Json "Acknowledge messages and remove them from the inbox";
    TOPICS    "GET"  "/v1/topics"       [], None, "homing.topics/v1" Json "List this agent's subscriptions and subscribers";
    TOPIC_EVENTS "GET" "/v1/topics/events" ["topic", "[from]"], None, "homing.message/v1" Events "Subscribe to a topic while the response stays open";
    TOPIC_PUBLISH "POST" "/v1/topics/publish" [], Some("PublishRequest"), "homing.published/v1" Json "Publish an event to a topic's subscribers";
    TOPIC_KEEP "POST" "/v1/topics/keep" [], Some("KeepRequest"), "homing.done/v1" Json "Add or remove a durable subscription";
    CONTENT   "GET"  "/v1/content"      [], None, "homing.content/v1" Json "List stored content";
    CONTENT_ADD "POST" "/v1/content"    [], Some("AddContentRequest"), "homing.content_added/v1" Json "Keep a copy of a file and serve it to trusted peers";
    CONTENT_RM "POST" "/v1/content/rm"  [], Some("RemoveContentRequest"), "homing.done/v1" Json "Remove stored content";
    CONTENT_FETCH "POST" "/v1/content/fetch" [], Some("FetchRequest"), "homing.fetched/v1" Events "Fetch content from a peer that has it, reporting progress";
    AUDIT     "GET"  "/v1/audit"        ["[start]", "[limit]", "[kind]", "[subject]", "[since]", "[reverse]"], None, "homing.audit_log/v1" Json "List entries of the audit log";
    AUDIT_PROOF "GET" "/v1/audit/{index}/proof" [], None, "homing.audit_proof/v1" Json "Create a proof of one audit entry";
    AUDIT_VERIFY "POST" "/v1/audit/verify" [], Some("AuditProof"), "homing.verified_proof/v1" Json "Verify a proof from any agent's audit log";
    AUDIT_CONSISTENCY "GET" "/v1/audit/consistency" ["old"], None, "homing.audit_consistency/v1" Json "Prove that the audit log extends an earlier checkpoint";
    DHT_PEERS "GET"  "/v1/dht/peers"    [], None, "homing.dht_peers/v1" Json "Get the DHT routing table";
    DHT_LOOKUP "POST" "/v1/dht/lookup"  [], Some("DhtLookupRequest"), "homing.dht_lookup/v1" Json "Trace the lookup of a key in the DHT";
    DHT_STATS "GET"  "/v1/dht/stats"    [], None, "homing.dht_stats/v1" Json "Get the DHT role, estimates, intervals and counters";
    GOSSIP_STATS "GET" "/v1/gossip/stats" [], None, "homing.gossip_stats/v1" Json "Get gossip statistics";
    REFERENCES "GET" "/v1/references"   [], None, "homing.references/v1" Json "List this agent's references and those it keeps for others";
    REFERENCE_PUBLISH "POST" "/v1/references" [], Some("PublishReference"), "homing.reference/v1" Json "Publish a new value for a reference";
    REFERENCE_RESOLVE "POST" "/v1/references/resolve" [], Some("ResolveReference"), "homing.reference_resolution/v1" Json "Look up the latest version of a reference, with its proof";
    REFERENCE_RENEW "POST" "/v1/references/renew" [], Some("ReferenceRequest"), "homing.reference/v1" Json "Re-sign and announce a reference";
    REFERENCE_WITHDRAW "POST" "/v1/references/withdraw" [], Some("ReferenceRequest"), "homing.reference/v1" Json "Withdraw a reference permanently";
    REFERENCE_KEEP "POST" "/v1/references/keep" [], Some("KeepReference"), "homing.done/v1" Json "Start or stop announcing another agent's reference";
    REFERENCE_TAKE "POST" "/v1/references/take" [], Some("TakeReference"), "homing.done/v1" Json "Import and announce a reference signed elsewhere";
    REFERENCE_HISTORY "GET" "/v1/references/history" ["name"], None, "homing.reference_history/v1" Json "List the past values of a reference";
    REFERENCE_EXPORT "GET" "/v1/references/export" ["reference"], None, "homing.reference_record/v1" Json "Export the signed record of a known reference";
    FLEETS    "GET"  "/v1/fleets"       [], None, "homing.fleets/v1" Json "List this agent's fleets";
    FLEET_CREATE "POST" "/v1/fleets"    [], Some("CreateFleet"), "homing.fleet/v1" Json "Create a fleet with this agent as its first member";
    FLEET_JOIN "POST" "/v1/fleets/join" [], Some("JoinFleet"), "homing.fleet/v1" Json "Join a fleet with an invitation token";
    FLEET_LEAVE "POST" "/v1/fleets/leave" [], Some("LeaveFleet"), "homing.done/v1" Json "Leave a fleet";
    FLEET_MEMBERS "GET" "/v1/fleets/members" ["[fleet]"], None, "homing.fleet_members/v1" Json "List the known members of a fleet";
    FLEET_DETAILS "GET" "/v1/fleets/details" ["[fleet]"], None, "homing.fleet_details/v1" Json "List a fleet's keys, invitations and removals";
    FLEET_INVITE "POST" "/v1/fleets/invite" [], Some("InviteRequest"), "homing.fleet_invitation/v1" Json "Create an invitation token";
    FLEET_REMOVE "POST" "/v1/fleets/remove" [], Some("RemoveMember"), "homing.fleet_change/v1" Json "Remove a member and close its streams";
    FLEET_REVOKE "POST" "/v1/fleets/revoke" [], Some("RevokeInvitation"), "homing.fleet_change/v1" Json "Revoke an invitation and remove everyone who used it";
    FLEET_EXPORT "GET" "/v1/fleets/export" [], None, "homing.fleet_ledgers/v1" Json "Export everything that this agent's fleets have signed";
    FLEET_APPLY "POST" "/v1/fleets/apply" [], Some("ApplyUpdate"), "homing.fleet_change/v1" Json "Publish fleet changes that were signed elsewhere";
    FLEET_POLICY "GET" "/v1/fleets/policy" ["[fleet]"], None, "homing.fleet_policy/v1" Json "Get a fleet's access policy";
    FLEET_POLICY_SET "POST" "/v1/fleets/policy" [], Some("SetPolicy"), "homing.fleet_change/v1" Json "Sign and publish a fleet's access policy";
    FLEET_POLICY_TEST "POST" "/v1/fleets/policy/test" [], Some("TestPolicy"), "homing.fleet_verdict/v1" Json "Explain whether one member may use a service of another";
    ALIASES   "GET"  "/v1/aliases"      [], None, "homing.aliases/v1" Json "List aliases and pinned names";
    ALIAS_SET "POST" "/v1/aliases"      [], Some("AliasRequest"), "homing.done/v1" Json "Set or remove a peer's local alias";
    CARD      "GET"  "/v1/card"         [], None, "homing.card/v1" Json "Get the published agent card";
    CARD_SET  "POST" "/v1/card"         [], Some("PublishCardRequest"), "homing.done/v1" Json "Publish an agent card, or withdraw it";
    CONFIG    "GET"  "/v1/config"       [], None, "homing.config/v1" Json "Get the effective settings and their origins";
    AGENTS    "GET"  "/v1/agents"       ["[q]", "[filter]", "[sort]", "[offset]", "[limit]"], None, "homing.agents/v1" Json "List every agent that this node knows";
    AGENT     "GET"  "/v1/agents/{peer}" [], None, "homing.agent/v1" Json "Get an agent's path from both ends, record, card and history";
    HISTORY   "GET"  "/v1/history"      [], None, "homing.history/v1" Json "List recent changes of paths, locations and trust";
    CONSOLE   "POST" "/v1/console"      [], Some("OpenConsole"), "homing.console/v1" Json "Create a one-time link to the web console";
    CONSOLE_STOP "POST" "/v1/console/stop" [], None, "homing.done/v1" Json "Sign all browsers out of the web console";
    LAB_PLAN  "GET"  "/v1/lab/plan"     [], None, "homing.lab_run/v1" Json "Get the latest lab plan";
    LAB_PLAN_START "POST" "/v1/lab/plan" [], Some("PlanRequest"), "homing.lab_run/v1" Json "Start a lab plan in the background";
    NETCHECK  "GET"  "/v1/netcheck"     ["[peer]"], None, "homing.netcheck/v1" Json "Check NAT behaviour and connectivity";
    DOCTOR    "GET"  "/v1/doctor"       [], None, "homing.doctor/v1" Json "Run the daemon's self-checks";
    METRICS   "GET"  "/v1/metrics"      [], None, "text/plain; version=0.0.4" Text "Get metrics in the Prometheus text format";
    EVENTS    "GET"  "/v1/events"       [], None, "homing.event/v1" Events "Stream events as they happen";
    STOP      "POST" "/v1/stop"         [], None, "homing.done/v1" Json "Notify peers and stop the daemon";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_unique() {
        for (i, a) in OPERATIONS.iter().enumerate() {
            assert!(
                OPERATIONS[..i].iter().all(|b| (a.method, a.path) != (b.method, b.path)),
                "{a:?}"
            );
        }
    }
}
