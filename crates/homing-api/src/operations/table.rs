//! The table of operations.
//!
//! ```text
//! /// The summary, as published
//! /// Further remarks for the client's documentation.
//! CONSTANT = METHOD "/path/{parameter}" ?required ?[optional] Body -> Response
//!     fn id(the client's parameters) { the daemon's call }
//! ```
//! The response is a JSON type, `String`, `RawStream`, or `EventStream<MainEvent>` with the type of
//! each event. The ID names the SDKs' methods, and the client's.
//!
//! | parameters | the client sends | the daemon's call receives |
//! |---|---|---|
//! | `(request)` | the body | `request` |
//! | `(peer: &str)` and a body | a body with these fields | `request` |
//! | `(peer: &str)` | this parameter in the path or the query | `peer`, owned |
//! | `(request: &Query)` | the fields of `Query` as the query | `request` |
//! | `(..)` | nothing: the method is written by hand in `client/` | `request` |
//!
//! A row that ends in `;` has a hand-written handler in `homing-node`, named after the ID. Streams
//! need one, and so does an operation with more than one input (a body, a parameter or a `Query`).

use homing_types::{MessageId, Topic};

use crate::ApiError;
use crate::client::EventStream;
use crate::documents::*;

operations! {
    // The variables that the daemon's calls use
    |node, request|

    // This agent
    /// Get the program and API versions
    VERSION = GET "/v1/version" -> Version
        fn version() { Ok(node.version()) }
    /// Get the OpenAPI document of this API
    OPENAPI = GET "/v1/openapi.json" -> Document
        fn openapi();
    /// Get this agent's identity and addresses
    INFO = GET "/v1/info" -> Info
        fn info() { node.info().await }
    /// List this agent's peers
    STATUS = GET "/v1/status" ?[peer] -> Status
        fn status(peer: Option<&str>) { node.status(peer.as_deref()).await }
    /// Measure the round-trip time to a trusted peer
    PING = POST "/v1/ping" PingRequest -> Pong
        fn ping(..);

    // Trust
    /// Request mutual trust with a peer
    HANDSHAKE = POST "/v1/handshake" HandshakeRequest -> TrustChange
        fn handshake(request) { node.handshake(request).await }
    /// List trust requests awaiting a decision
    PENDING = GET "/v1/pending" -> Pending
        fn pending() { node.pending().await }
    /// Approve a trust request
    APPROVE = POST "/v1/approve" ApproveRequest -> TrustChange
        fn approve(..) { node.approve(request).await }
    /// Reject a trust request
    REJECT = POST "/v1/reject" PeerRequest -> TrustChange
        fn reject(request) { node.reject(&request).await }
    /// List the trust state of all peers
    TRUST = GET "/v1/trust" -> TrustList
        fn trust_list() { node.trust_list().await }
    /// Get the trust state of one peer
    TRUST_ONE = GET "/v1/trust/{peer}" -> TrustShow
        fn trust_show(peer: &str) { node.trust_show(&peer).await }
    /// Revoke a peer's trust and close its streams
    REVOKE = POST "/v1/trust/revoke" PeerRequest -> TrustChange
        fn revoke(request) { node.revoke(&request).await }
    /// Cancel a grant, rejection or revocation, so that the fleet's policy decides
    TRUST_RESET = POST "/v1/trust/reset" PeerRequest -> TrustChange
        fn trust_reset(request) { node.trust_reset(&request).await }

    // Shares
    /// Create a line with which one agent can borrow a service
    SHARE = POST "/v1/shares" ShareRequest -> NewShare
        fn share(request) { node.create_share(request).await }
    /// List the lent and borrowed services
    SHARES = GET "/v1/shares" -> Shares
        fn shares() { node.list_shares().await }
    /// Give a share a new end, and return it
    SHARE_EXTEND = POST "/v1/shares/extend" ExtendShare -> Shares
        fn share_extend(request) { node.extend_share(request).await }
    /// End shares and their streams, and return them
    SHARE_END = POST "/v1/shares/end" EndShare -> Shares
        fn share_end(request) { node.end_share(request).await }
    /// Borrow a service, and return it with whatever its lender could already use here
    BORROW = POST "/v1/borrow" BorrowRequest -> Shares
        fn borrow(request) { node.borrow_service(request).await }

    // Keys
    /// Get this agent's key certificate, and what waits for a confirmation
    KEY = GET "/v1/key" -> KeyStatus
        fn key_status() { node.key_status().await }
    /// List the nodes that are too old to learn of a working key
    KEY_SUPPORT = GET "/v1/key/support" -> KeySupport
        fn key_support() { node.key_support().await }
    /// Confirm statements and memberships that an earlier key has signed
    KEY_CONFIRM = POST "/v1/key/confirm" ConfirmKey -> KeyConfirmation
        fn confirm_key(request) { node.confirm_key(&request).await }
    /// Publish the signed retirement of this identity or another one
    /// Fails with `no_route` if no connected node could be told.
    KEY_RETIRE = POST "/v1/key/retire" PublishRetirement -> Retirement
        fn publish_retirement(record: &str) { node.publish_retirement(&request.record).await }

    // Attestation
    /// Get this agent's evidence, verdicts and requirements
    ATTESTATION = GET "/v1/attestation" -> AttestationStatus
        fn attestation() { node.attestation().await }
    /// Publish attestation evidence, or withdraw it
    ATTESTATION_PUBLISH = POST "/v1/attestation" PublishEvidenceRequest -> PublishedEvidence
        fn publish_evidence(request) { node.publish_evidence(request).await }
    /// Fetch and verify a trusted peer's evidence
    /// A rejection is a verdict, not an error.
    ATTESTATION_CHECK = POST "/v1/attestation/check" AttestPeerRequest -> AttestedPeer
        fn attest_peer(request) { node.attest_peer(request).await }
    /// Set the evidence that callers of a service must present
    ATTESTATION_REQUIRE = POST "/v1/attestation/services" ServiceRequirement -> Done
        fn require_evidence(request) { node.require_evidence(request).await }

    // Discovery
    /// Look up an agent's current verified record
    RESOLVE = POST "/v1/resolve" ResolveRequest -> Resolution
        fn resolve(..) { node.resolve(request).await }
    /// Search for agents in this agent's fleets and registries
    FIND = POST "/v1/find" ?[fleet] FindRequest -> Found
        fn find(..);

    // Tools
    /// List or search the MCP tools that this agent may call
    TOOLS = POST "/v1/tools" ToolQuery -> ToolList
        fn tools(request) { node.tools(&request).await }
    /// Call a tool of a peer's MCP server, reporting progress
    TOOL_CALL = POST "/v1/tools/call" ToolCall -> EventStream<ToolResult>
        { "progress": ToolProgress, "done": ToolResult, "error": ApiError }
        fn call_tool(..);
    /// Open an MCP client, whose sessions last as long as this stream
    TOOL_CLIENT = POST "/v1/tools/client" ToolClientRequest -> EventStream<ToolMessage>
        { "message": ToolMessage }
        fn open_tool_client(..);
    /// Send any MCP request in a client's session with a server
    TOOL_REQUEST = POST "/v1/tools/request" ToolRequest -> EventStream<ToolResponse>
        { "progress": ToolMessage, "done": ToolResponse, "error": ApiError }
        fn send_tool_request(..);
    /// Answer a server's question to a client
    TOOL_ANSWER = POST "/v1/tools/answer" ToolAnswer -> Done
        fn answer_tool_question(request) { node.answer_tool_question(&request) }

    // Streams and services
    /// Open a stream to a trusted peer's service
    CONNECT = POST "/v1/connect" ?peer ?service ?[timeout_ms] -> RawStream
        fn connect(..);
    /// Expose a service; streams arrive as events
    LISTEN = POST "/v1/listen" ?[group] ?[shared_tasks] ListenRequest -> EventStream<IncomingStream>
        { "ready": ListenReady, "stream": IncomingStream }
        fn listen(request);
    /// Accept an incoming stream
    STREAM_TAKE = POST "/v1/streams/{id}" -> RawStream
        fn accept_stream(..);
    /// Get the outcome of a stream
    STREAM = GET "/v1/streams/{id}" -> StreamOutcome
        fn stream_outcome(id: u64);
    /// Abort a stream so that the peer sees an error
    /// Closing the socket would look like a normal end.
    STREAM_ABORT = POST "/v1/streams/{id}/abort" ?[cause] -> Done
        fn abort_stream(id: u64);
    /// Expose a local service to trusted peers
    /// Fails with `already_exists` if the name is used for another target.
    EXPOSE = POST "/v1/services" ExposeRequest -> Exposed
        fn expose(request);
    /// Check a service and list who could use it, without exposing it
    PREVIEW_EXPOSE = POST "/v1/services/preview" ExposeRequest -> ServicePreview
        fn preview_expose(request) { node.shared.exposures.preview(request).await }
    /// List exposed services
    SERVICES = GET "/v1/services" -> Services
        fn services() { node.services().await }
    /// Stop exposing a service and close its streams
    /// Fails with `not_found` if it is not exposed.
    UNEXPOSE = POST "/v1/services/rm" UnexposeRequest -> Done
        fn unexpose(request);
    /// Have the daemon forward a local port to a peer's service, also after a restart
    /// Fails with `port_in_use` if something else listens there.
    FORWARD_SAVE = POST "/v1/forwards" SaveForward -> Done
        fn save_forward(request) { node.save_forward(request).await }
    /// List the forwards that the daemon runs
    FORWARDS = GET "/v1/forwards" -> Forwards
        fn forwards() { node.forwards().await }
    /// Remove a saved forward and close its connections
    /// Fails with `not_found` if there is none at that address.
    FORWARD_REMOVE = POST "/v1/forwards/rm" RemoveForward -> Done
        fn remove_forward(request) { node.remove_forward(request).await }
    /// End a service's processes, so that the next call starts a new one
    /// Only a command counts as changed. An MCP server is tried again.
    SERVICE_RESTART = POST "/v1/services/restart" RestartServiceRequest -> Done
        fn restart_service(request) { node.restart_service(request.name).await }
    /// Ask one of this agent's MCP servers for its tools
    /// A server that fails is part of the result.
    SERVICE_TRY = POST "/v1/services/try" TrialRequest -> ServiceTrial
        fn try_service(request) { node.shared.exposures.try_service(request).await }
    /// Get the latest output of a service's processes
    SERVICE_OUTPUT = GET "/v1/services/output" ?service ?[after_line] -> ServiceOutput
        fn service_output(request: &OutputQuery) { node.shared.exposures.output(&request) }
    /// Expose a service while the response stays open
    /// The first event confirms it. Fails with `already_exists` if the name is in use.
    EXPOSE_HELD = POST "/v1/services/held" ?[group] ?[drain_ms] ExposeRequest -> EventStream<Exposed>
        { "exposed": Exposed }
        fn expose_held(request);

    // Bootstrap peers
    /// Add a bootstrap peer
    PEERS = POST "/v1/peers" AddPeerRequest -> Done
        fn add_peer(peer: &str) { node.add_peer(request).await }

    // Messages and topics
    /// Send a message to a trusted peer; it is kept until it is delivered
    MESSAGES = POST "/v1/messages" SendRequest -> Sent
        fn send_message(request) { node.send_message(request).await }
    /// List undelivered messages
    OUTBOX = GET "/v1/outbox" -> OutboxList
        fn outbox() { node.outbox().await }
    /// Get the delivery state of a message
    /// The last 256 messages that left the outbox are remembered.
    OUTBOX_ONE = GET "/v1/outbox/{id}" -> OutboxMessage
        fn outbox_message(id: MessageId) { node.outbox_message(id).await }
    /// Cancel an undelivered message
    OUTBOX_CANCEL = POST "/v1/outbox/{id}/cancel" -> Done
        fn cancel_message(id: MessageId) { node.cancel_message(id).await }
    /// List unacknowledged messages
    INBOX = GET "/v1/inbox" ?[from] -> InboxList
        fn inbox(from: Option<&str>);
    /// Stream unacknowledged and new messages
    INBOX_EVENTS = GET "/v1/inbox/events" ?[from] -> EventStream<InboxMessage>
        { "ready": FollowReady, "message": InboxMessage }
        fn follow_inbox(from: Option<&str>);
    /// Acknowledge messages and remove them from the inbox
    INBOX_ACK = POST "/v1/inbox/ack" AckRequest -> Done
        fn acknowledge(messages: Vec<MessageRef>) { node.acknowledge(&request).await }
    /// List this agent's subscriptions and subscribers
    TOPICS = GET "/v1/topics" -> TopicList
        fn topics() { node.topics().await }
    /// Subscribe to a topic while the response stays open
    TOPIC_EVENTS = GET "/v1/topics/events" ?topic ?[from] -> EventStream<InboxMessage>
        { "ready": FollowReady, "message": InboxMessage }
        fn follow_topic(topic: &Topic, from: Option<&str>);
    /// Publish an event to a topic's subscribers
    TOPIC_PUBLISH = POST "/v1/topics/publish" PublishRequest -> Published
        fn publish(topic: Topic, text: String) { node.publish(request).await }
    /// Add or remove a durable subscription
    /// It also covers time spent offline.
    TOPIC_KEEP = POST "/v1/topics/keep" KeepRequest -> Done
        fn keep_topic(topic: Topic, keep: bool, subscriber: Option<String>) { node.keep_topic(request).await }

    // Content
    /// List stored content
    CONTENT = GET "/v1/content" -> ContentList
        fn content() { node.content().await }
    /// Keep a copy of a file or folder and serve it to trusted peers
    CONTENT_ADD = POST "/v1/content" AddContentRequest -> AddedContent
        fn add_content(request) { node.add_content(request).await }
    /// Remove stored content
    CONTENT_RM = POST "/v1/content/rm" RemoveContentRequest -> Done
        fn remove_content(request) { node.remove_content(request).await }
    /// Fetch content from a peer that has it, reporting progress
    CONTENT_FETCH = POST "/v1/content/fetch" FetchRequest -> EventStream<Fetched>
        { "progress": FetchProgress, "done": Fetched, "error": ApiError }
        fn fetch_content(..);
    /// Publish a file, folder or value and copy it to its keepers, reporting progress
    CONTENT_PUBLISH = POST "/v1/content/publish" PublishContent -> EventStream<Reference>
        { "progress": PublishProgress, "done": Reference, "error": ApiError }
        fn publish_content(..);
    /// Find out which file a path means to the daemon
    PATH_IDENTIFY = POST "/v1/paths/identify" IdentifyPath -> PathIdentity
        fn identify_path(request) { node.identify_path(request).await }

    // Calls
    /// List the latest calls that this agent made or received
    CALLS = GET "/v1/calls" ?[peer] ?[service] ?[direction] ?[tool] ?[denied] ?[failed] ?[since]
        ?[before] ?[limit] -> CallList
        fn calls(request: &CallQuery) { node.calls(&request).await }
    /// Stream calls as they end
    CALL_EVENTS = GET "/v1/calls/events" ?[peer] ?[service] ?[direction] ?[tool] ?[denied] ?[failed]
        ?[since] -> EventStream<Call>
        { "ready": FollowReady, "call": Call, "lagged": Event }
        fn follow_calls(request: &CallQuery);
    /// Create a proof of one call that reveals no other
    CALL_PROOF = GET "/v1/calls/{id}/proof" -> CallProof
        fn call_proof(id: u64) { node.call_proof(id).await }
    /// Get who calls whom, from the summaries of a fleet's members
    CALL_MAP = GET "/v1/calls/map" ?[fleet] ?[window_s] ?[quick] -> CallMap
        fn call_map(request: &CallMapQuery) { node.call_map(&request).await }
    /// Explain step by step why a call does or does not work
    EXPLAIN = POST "/v1/explain" ExplainRequest -> Explanation
        fn explain(request) { node.explain(request).await }

    // The audit log
    /// List entries of the audit log
    AUDIT = GET "/v1/audit" ?[start] ?[limit] ?[kind] ?[subject] ?[since] ?[reverse] ?[peer] -> AuditLog
        fn audit_log(request: &AuditQuery) { node.audit_log(&request).await }
    /// Create a proof of one audit entry
    AUDIT_PROOF = GET "/v1/audit/{index}/proof" ?[peer] -> AuditProof
        fn audit_proof(index: u64, peer: Option<&str>);
    /// Verify a proof from any agent's audit log
    /// Fails with `audit_chain_broken` if the proof is invalid.
    AUDIT_VERIFY = POST "/v1/audit/verify" AuditProof -> VerifiedProof
        fn verify_proof(request) { node.verify_proof(&request) }
    /// Prove that the audit log extends an earlier checkpoint
    AUDIT_CONSISTENCY = GET "/v1/audit/consistency" ?old -> AuditConsistency
        fn audit_consistency(old: u64) { node.audit_consistency(old).await }
    /// Prove every place where this agent has lived, or a peer whose logs it may read
    AUDIT_HISTORY = GET "/v1/audit/history" ?[peer] -> AuditHistory
        fn audit_history(peer: Option<&str>) { node.audit_history(peer.as_deref()).await }

    // The DHT and gossip
    /// Get the DHT routing table
    /// Like every DHT operation, it can fail with `dht_disabled`.
    DHT_PEERS = GET "/v1/dht/peers" -> DhtPeers
        fn dht_peers() { node.dht_peers().await }
    /// Trace the lookup of a key in the DHT
    DHT_LOOKUP = POST "/v1/dht/lookup" DhtLookupRequest -> DhtLookup
        fn dht_lookup(..) { node.dht_lookup(request).await }
    /// Get the DHT role, estimates, intervals and counters
    DHT_STATS = GET "/v1/dht/stats" -> DhtStats
        fn dht_stats() { node.dht_stats().await }
    /// Get gossip statistics
    GOSSIP_STATS = GET "/v1/gossip/stats" -> GossipStats
        fn gossip_stats() { node.gossip_stats().await }

    // References
    /// List this agent's references and those it keeps for others
    REFERENCES = GET "/v1/references" -> ReferenceList
        fn references() { node.references().await }
    /// List the references as they were last counted, without asking any keeper
    REFERENCES_KNOWN = GET "/v1/references/known" -> ReferenceList
        fn known_references() { node.known_references().await }
    /// Publish a new value for a reference
    REFERENCE_PUBLISH = POST "/v1/references" PublishReference -> Reference
        fn publish_reference(request) { node.publish_reference(request).await }
    /// Look up the latest version of a reference, with its proof
    REFERENCE_RESOLVE = POST "/v1/references/resolve" ResolveReference -> ReferenceResolution
        fn resolve_reference(request) { node.resolve_reference(request).await }
    /// Re-sign and announce a reference
    REFERENCE_RENEW = POST "/v1/references/renew" ReferenceRequest -> Reference
        fn renew_reference(name: &str) { node.renew_reference(&request.name).await }
    /// Withdraw a reference permanently
    REFERENCE_WITHDRAW = POST "/v1/references/withdraw" WithdrawRequest -> Reference
        fn withdraw_reference(request) { node.withdraw_reference(&request).await }
    /// Start or stop announcing another agent's reference
    REFERENCE_KEEP = POST "/v1/references/keep" KeepReference -> Done
        fn keep_reference(request) { node.keep_reference(&request).await }
    /// Import and announce a reference signed elsewhere
    /// `signed` is its wire format in base64.
    REFERENCE_TAKE = POST "/v1/references/take" TakeReference -> Done
        fn take_reference(signed: &str) { node.take_reference(&request).await }
    /// Take over the references of earlier hosts with this agent's name and tags
    /// It returns those that this agent did not have.
    REFERENCE_ADOPT = POST "/v1/references/adopt" AdoptReferences -> ReferenceList
        fn adopt_references(request) { node.adopt_references(request).await }
    /// List the past values of a reference
    REFERENCE_HISTORY = GET "/v1/references/history" ?name -> ReferenceHistory
        fn reference_history(name: &str) { node.reference_history(&name).await }
    /// Export the signed record of a known reference
    REFERENCE_EXPORT = GET "/v1/references/export" ?reference -> ReferenceRecord
        fn export_reference(reference: &str) { node.export_reference(&reference).await }

    // Fleets
    /// List this agent's fleets
    /// With `brief`, no relay is asked, and the members are not counted.
    FLEETS = GET "/v1/fleets" ?[brief] -> FleetList
        fn fleets(request: &FleetQuery) { node.fleets(&request).await }
    /// Create a fleet with this agent as its first member
    FLEET_CREATE = POST "/v1/fleets" CreateFleet -> JoinedFleet
        fn create_fleet(request) { node.create_fleet(&request).await }
    /// Join a fleet with an invitation token
    FLEET_JOIN = POST "/v1/fleets/join" JoinFleet -> JoinedFleet
        fn join_fleet(request) { node.join_fleet(&request).await }
    /// Show or limit what this agent offers to a fleet
    FLEET_OFFER = POST "/v1/fleets/offer" OfferRequest -> FleetOffer
        fn fleet_offer(request) { node.fleet_offer(&request).await }
    /// Leave a fleet
    FLEET_LEAVE = POST "/v1/fleets/leave" LeaveFleet -> Done
        fn leave_fleet(request) { node.leave_fleet(&request).await }
    /// List the known members of a fleet
    FLEET_MEMBERS = GET "/v1/fleets/members" ?[fleet] -> FleetMembers
        fn fleet_members(fleet: Option<&str>) { node.fleet_members(fleet.as_deref()).await }
    /// List the services of this agent's fleets, with their replicas and health
    FLEET_SERVICES = GET "/v1/fleets/services" ?[fleet] -> FleetServices
        fn fleet_services(fleet: Option<&str>) { node.fleet_services(fleet.as_deref()).await }
    /// List a fleet's keys, invitations and removals
    FLEET_DETAILS = GET "/v1/fleets/details" ?[fleet] -> FleetDetails
        fn fleet_details(fleet: Option<&str>) { node.fleet_admin().fleet_details(fleet.as_deref()).await }
    /// Create an invitation token
    FLEET_INVITE = POST "/v1/fleets/invite" InviteRequest -> Invited
        fn invite(request) { node.fleet_admin().invite(&request).await }
    /// Extend an invitation or its join window
    FLEET_EXTEND = POST "/v1/fleets/extend" ExtendInvitation -> ExtendedInvitation
        fn extend_invitation(request) { node.fleet_admin().extend(&request).await }
    /// Close an invitation to new members and keep the existing ones
    FLEET_CLOSE = POST "/v1/fleets/close" CloseInvitation -> FleetChange
        fn close_invitation(request) { node.fleet_admin().close(&request).await }
    /// Remove a member and close its streams
    FLEET_REMOVE = POST "/v1/fleets/remove" RemoveMember -> FleetChange
        fn remove_member(request) { node.fleet_admin().remove(&request).await }
    /// Let a removed member return
    FLEET_READMIT = POST "/v1/fleets/readmit" ReadmitMember -> FleetChange
        fn readmit_member(request) { node.fleet_admin().readmit(&request).await }
    /// Revoke an invitation and remove everyone who used it
    FLEET_REVOKE = POST "/v1/fleets/revoke" RevokeInvitation -> FleetChange
        fn revoke_invitation(request) { node.fleet_admin().revoke_invitation(&request).await }
    /// Give a member another name or other tags
    FLEET_ASSIGN = POST "/v1/fleets/assign" AssignMember -> FleetChange
        fn assign_member(request) { node.fleet_admin().assign(&request).await }
    /// List a fleet's signed changes and earlier policies
    FLEET_HISTORY = GET "/v1/fleets/history" ?[fleet] -> FleetHistory
        fn fleet_history(fleet: Option<&str>) { node.fleet_admin().history(fleet.as_deref()).await }
    /// List the signed memberships of a fleet
    FLEET_MEMBERSHIPS = GET "/v1/fleets/memberships" ?[fleet] -> FleetMemberships
        fn fleet_memberships(fleet: Option<&str>) { node.fleet_memberships(fleet.as_deref()).await }
    /// List a fleet's relays
    FLEET_RELAYS = GET "/v1/fleets/relays" ?[fleet] -> FleetRelays
        fn fleet_relays(fleet: Option<&str>) { node.fleet_admin().relays(fleet.as_deref()).await }
    /// Add a relay to a fleet, or replace its pin
    FLEET_RELAY_ADD = POST "/v1/fleets/relays" AddFleetRelay -> FleetChange
        fn add_fleet_relay(request) { node.fleet_admin().add_relay(&request).await }
    /// Remove a relay from a fleet
    FLEET_RELAY_REMOVE = POST "/v1/fleets/relays/remove" RemoveFleetRelay -> FleetChange
        fn remove_fleet_relay(request) { node.fleet_admin().remove_relay(&request).await }
    /// Fold a fleet's removals and revocations into snapshots
    FLEET_COMPACT = POST "/v1/fleets/compact" CompactFleet -> FleetChange
        fn compact_fleet(request) { node.fleet_admin().compact(&request).await }
    /// Export everything that this agent's fleets have signed
    FLEET_EXPORT = GET "/v1/fleets/export" -> FleetLedgers
        fn export_fleets() { node.export_fleets().await }
    /// Publish fleet changes that were signed elsewhere
    FLEET_APPLY = POST "/v1/fleets/apply" ApplyUpdate -> FleetChange
        fn apply_fleet_update(request) { node.apply_fleet_update(&request).await }
    /// List what publishing such changes would undo
    FLEET_CHECK = POST "/v1/fleets/check" CheckUpdate -> FleetLosses
        fn check_fleet_update(request) { node.check_fleet_update(&request).await }
    /// Show what a policy, a removal or a revocation would do, without signing it
    FLEET_PREVIEW = POST "/v1/fleets/preview" PreviewFleetChange -> FleetPreview
        fn preview_fleet_change(request) { node.fleet_admin().preview(&request).await }
    /// Get a fleet's access policy
    FLEET_POLICY = GET "/v1/fleets/policy" ?[fleet] -> FleetPolicy
        fn fleet_policy(fleet: Option<&str>) { node.fleet_admin().fleet_policy(fleet.as_deref()).await }
    /// Sign and publish a fleet's access policy
    FLEET_POLICY_SET = POST "/v1/fleets/policy" SetPolicy -> FleetChange
        fn set_fleet_policy(request) { node.fleet_admin().set_policy(&request).await }
    /// Explain whether one member may use a service of another
    FLEET_POLICY_TEST = POST "/v1/fleets/policy/test" TestPolicy -> PolicyVerdict
        fn test_fleet_policy(request) { node.test_fleet_policy(request).await }

    // Aliases, the card and settings
    /// List aliases and pinned names
    ALIASES = GET "/v1/aliases" -> Aliases
        fn aliases() { node.aliases().await }
    /// Set or remove a peer's local alias
    ALIAS_SET = POST "/v1/aliases" AliasRequest -> Done
        fn set_alias(request) { node.set_alias(request).await }
    /// Get the published agent card
    CARD = GET "/v1/card" -> PublishedCard
        fn card() { node.published_card().await }
    /// Publish an agent card, or withdraw it
    CARD_SET = POST "/v1/card" PublishCardRequest -> Done
        fn publish_card(request) { node.publish_card(request).await }
    /// Get the effective settings and their origins
    CONFIG = GET "/v1/config" -> ConfigView
        fn config() { Ok(node.config_view()) }

    // The console
    /// List every agent that this node knows
    AGENTS = GET "/v1/agents" ?[q] ?[filter] ?[fleet] ?[tag] ?[sort] ?[offset] ?[limit] -> AgentList
        fn agents(request: &AgentQuery) { node.agents(&request).await }
    /// Get an agent's path from both ends, record, card and history
    AGENT = GET "/v1/agents/{peer}" -> AgentDetails
        fn agent(peer: &str) { node.agent(&peer).await }
    /// List recent changes of paths, locations and trust
    HISTORY = GET "/v1/history" -> History
        fn history() { Ok(node.history()) }
    /// Create a one-time link to the web console
    CONSOLE = POST "/v1/console" OpenConsole -> ConsoleLink
        fn open_console(request) { node.open_console(request).await }
    /// Sign all browsers out of the web console
    CONSOLE_STOP = POST "/v1/console/stop" -> Done
        fn close_console() { node.stop_console().await }
    /// Get the latest lab plan
    LAB_PLAN = GET "/v1/lab/plan" -> PlanRun
        fn lab_plan() { node.plan() }
    /// Start a lab plan in the background
    LAB_PLAN_START = POST "/v1/lab/plan" PlanRequest -> PlanRun
        fn start_lab_plan(request) { node.start_plan(request) }

    // The daemon
    /// Check NAT behaviour and connectivity
    NETCHECK = GET "/v1/netcheck" ?[peer] -> Netcheck
        fn netcheck(peer: Option<&str>) { node.netcheck(peer.as_deref()).await }
    /// Run the daemon's self-checks
    DOCTOR = GET "/v1/doctor" -> Doctor
        fn doctor() { node.full_doctor().await }
    /// Get metrics in the Prometheus text format
    METRICS = GET "/v1/metrics" -> String
        fn metrics(..);
    /// Stream events as they happen
    EVENTS = GET "/v1/events" -> EventStream<Event> { "*": Event }
        fn events();
    /// Refuse new streams and wait for running requests, or cancel that
    DRAIN = POST "/v1/drain" DrainRequest -> DrainStatus
        fn drain(request) { node.drain(request).await }
    /// Get whether this agent is draining, and how many requests are running
    DRAIN_STATUS = GET "/v1/drain" -> DrainStatus
        fn drain_status() { Ok(node.drain_status()) }
    /// Notify peers and stop the daemon
    /// Running requests get the configured grace period to finish.
    STOP = POST "/v1/stop" -> Done
        fn stop();
}
