# Generated from spec/openapi/local.json by `cargo xtask generate`. Do not edit.
"""The results of the local API. Newer daemons may add fields and enum values."""

import dataclasses
from datetime import datetime
from typing import Any, Literal

from ._model import Model

__all__ = [
    "AddedContent",
    "AgentCounts",
    "AgentDetails",
    "AgentList",
    "AliasEntry",
    "AliasKind",
    "Aliases",
    "ApiError",
    "Asked",
    "AttestationStatus",
    "AttestedPeer",
    "AuditAnchor",
    "AuditConsistency",
    "AuditCosignature",
    "AuditEntry",
    "AuditHistory",
    "AuditLog",
    "AuditProof",
    "BodyKind",
    "Call",
    "CallEdge",
    "CallKind",
    "CallList",
    "CallMap",
    "CallOutcome",
    "CallProof",
    "CallRoute",
    "CardFacts",
    "Check",
    "Claims",
    "Code",
    "ConfigValue",
    "ConfigView",
    "ConsoleLink",
    "ContentItem",
    "ContentList",
    "DeliveryState",
    "DhtBrief",
    "DhtCluster",
    "DhtConvergence",
    "DhtIntervals",
    "DhtKeyKind",
    "DhtLookup",
    "DhtPeer",
    "DhtPeerState",
    "DhtPeers",
    "DhtRole",
    "DhtStats",
    "DhtStep",
    "DhtTraffic",
    "DhtValue",
    "Direction",
    "Doctor",
    "Done",
    "DrainStatus",
    "Event",
    "ExplainedStep",
    "Explanation",
    "Exposed",
    "ExtendedInvitation",
    "FetchProgress",
    "Fetched",
    "Fleet",
    "FleetChange",
    "FleetDelegate",
    "FleetDetails",
    "FleetHistory",
    "FleetLedgers",
    "FleetList",
    "FleetLosses",
    "FleetMember",
    "FleetMembers",
    "FleetMemberships",
    "FleetOffer",
    "FleetPolicy",
    "FleetPreview",
    "FleetRelay",
    "FleetRelays",
    "FleetRemoval",
    "FleetService",
    "FleetServices",
    "FleetStanding",
    "FollowReady",
    "Forwards",
    "Found",
    "FoundAgent",
    "GossipReconciliations",
    "GossipRecords",
    "GossipStats",
    "GossipTraffic",
    "GrantEffect",
    "HeaderFileView",
    "HealthItem",
    "History",
    "InboxList",
    "InboxMessage",
    "IncomingStream",
    "Info",
    "InvitationStatus",
    "Invited",
    "Keeper",
    "KeyCertificate",
    "KeyConfirmation",
    "KeyStatus",
    "KeySupport",
    "KnownAgent",
    "Lanes",
    "LayerTime",
    "LedgerUsage",
    "ListenReady",
    "MapAgent",
    "MapShare",
    "Membership",
    "MissingSummary",
    "Mode",
    "Model",
    "NameHolder",
    "Netcheck",
    "NetworkFacts",
    "NewShare",
    "Opening",
    "Origin",
    "OutboxList",
    "OutboxMessage",
    "Outcome",
    "OutdatedNode",
    "OutputLine",
    "OutputSource",
    "OwnEvidence",
    "Path",
    "PathIdentity",
    "PathKind",
    "PeerAttestation",
    "PeerDiagnosis",
    "PeerStatus",
    "PeerSummary",
    "Pending",
    "PendingRequest",
    "Plan",
    "PlanRequest",
    "PlanRun",
    "PolicyRule",
    "PolicyVerdict",
    "Pong",
    "Presence",
    "Protocol",
    "PublishProgress",
    "Published",
    "PublishedCard",
    "PublishedEvidence",
    "ReceivedFile",
    "RecordFacts",
    "Reference",
    "ReferenceHistory",
    "ReferenceList",
    "ReferenceRecord",
    "ReferenceResolution",
    "ReferenceState",
    "ReferenceVersion",
    "RelayLink",
    "RequestTerms",
    "Resolution",
    "Retirement",
    "SavedForward",
    "Sent",
    "ServedGateway",
    "ServedRegistry",
    "ServedRelay",
    "ServerOffer",
    "ServiceLimits",
    "ServiceOutput",
    "ServicePreview",
    "ServiceReplica",
    "ServiceRequirement",
    "ServiceSource",
    "ServiceTrial",
    "ServiceView",
    "Services",
    "Severity",
    "Share",
    "Shares",
    "SignedChange",
    "Spender",
    "StandIn",
    "StatementFacts",
    "Status",
    "StepState",
    "StreamOutcome",
    "StreamState",
    "Target",
    "Tool",
    "ToolEdge",
    "ToolHost",
    "ToolList",
    "ToolMessage",
    "ToolProgress",
    "ToolResponse",
    "ToolResult",
    "ToolServer",
    "TopicList",
    "TopicSubscription",
    "TrustChange",
    "TrustEntry",
    "TrustFacts",
    "TrustList",
    "TrustShow",
    "TrustState",
    "TunFacts",
    "UnconfirmedStatement",
    "VerdictState",
    "VerifiedProof",
    "Version",
    "WithheldMembership",
    "Work",
]

AliasKind = Literal[
    "alias",
    "pin",
    "claim",
]
"""The origin of a name's mapping."""

BodyKind = Literal[
    "text",
    "json",
    "file",
    "event",
    "gap",
]
"""The type of a message body."""

CallKind = Literal[
    "stream",
    "http",
    "tool",
    "task",
    "message",
]
"""The kinds of call. A stream has a record, and so has each request on it."""

CallOutcome = Literal[
    "ok",
    "denied",
    "limited",
    "failed",
]
"""What came of a call."""

CallRoute = Literal[
    "direct",
    "relayed",
]
"""How the two sides of a call were connected."""

Code = Literal[
    "internal",
    "disk_full",
    "rate_limited",
    "agent_failed",
    "limit_reached",
    "usage",
    "not_found",
    "withdrawn",
    "ambiguous_name",
    "no_such_service",
    "daemon_not_running",
    "permission_denied",
    "peer_not_trusted",
    "trust_expired",
    "scope_denied",
    "policy_denied",
    "not_a_member",
    "invitation_invalid",
    "timeout",
    "peer_offline",
    "no_route",
    "relay_unavailable",
    "stream_broken",
    "target_down",
    "already_exists",
    "name_taken",
    "identity_in_use",
    "stale_sequence",
    "would_undo",
    "signature_invalid",
    "record_expired",
    "identity_invalid",
    "key_replaced",
    "audit_chain_broken",
    "attestation_rejected",
    "content_invalid",
    "key_permissions",
    "config_invalid",
    "dht_disabled",
    "port_in_use",
    "version_incompatible",
    "interrupted",
]
"""A machine-readable error code."""

DeliveryState = Literal[
    "waiting",
    "sending",
    "refused",
    "fetching",
    "delivered",
    "failed",
]
"""The delivery state of a message."""

DhtKeyKind = Literal[
    "node_id",
    "address",
    "name",
]
"""How the key was interpreted."""

DhtPeerState = Literal[
    "good",
    "suspect",
]
"""The liveness of a contact."""

DhtRole = Literal[
    "server",
    "client",
]
"""A node's role in the DHT."""

Direction = Literal[
    "in",
    "out",
]
"""The side of a call that this agent was on."""

GrantEffect = Literal[
    "within_policy",
    "beyond_policy",
    "reset",
]
"""How a request or grant relates to a fleet's policy."""

Mode = Literal[
    "auto",
    "http",
    "tcp",
]
"""How traffic to the target is handled."""

Origin = Literal[
    "default",
    "file",
    "env",
    "flag",
]
"""The source of a configuration value, in increasing order of precedence."""

Outcome = Literal[
    "ok",
    "warn",
    "fail",
]
"""The result of a check."""

OutputSource = Literal[
    "stderr",
    "stdout",
    "homing",
]
"""Where a line of output comes from."""

PathKind = Literal[
    "direct",
    "relay",
    "connecting",
    "offline",
]
"""How packets reach a peer."""

Presence = Literal[
    "direct",
    "relayed",
    "connecting",
    "idle",
    "offline",
    "unlinked",
]
"""Whether a peer is there, and how it is reached."""

Protocol = Literal[
    "bytes",
    "http",
    "sessions",
    "datagrams",
]
"""The protocol of a service, which its host announces when it accepts a stream."""

ReferenceState = Literal[
    "ok",
    "announcing",
    "alone",
    "expiring",
    "expired",
    "withdrawn",
    "unknown",
]
"""The availability of a reference."""

ServiceSource = Literal[
    "saved",
    "flag",
    "env",
    "file",
    "held",
]
"""How a service got into the list."""

Severity = Literal[
    "info",
    "warning",
    "error",
]
"""The severity of a health condition."""

StepState = Literal[
    "ok",
    "failed",
    "unknown",
]
"""The result of one step."""

StreamState = Literal[
    "open",
    "closed",
    "broken",
]
"""The state of a stream."""

TrustState = Literal[
    "none",
    "requested",
    "pending",
    "mutual",
    "expired",
    "rejected_by_us",
    "rejected_by_peer",
    "revoked_by_us",
    "revoked_by_peer",
]
"""The state of trust between this agent and a peer."""

VerdictState = Literal[
    "unchecked",
    "verified",
    "rejected",
    "expired",
]
"""The outcome of checking a peer's evidence."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AddedContent(Model):
    """The result of storing a file."""

    schema = "homing.content_added/v1"
    cid: str
    """The content identifier."""
    size_bytes: int
    """The size of the file."""
    changed: bool
    """Whether the content was new to this agent."""
    files: int | None = None
    """The number of files, once they are stored."""
    warnings: list[str] = dataclasses.field(default_factory=list)
    """Remarks for people on what may have been included by mistake, such as `.env`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AgentCounts(Model):
    """The number of agents that each filter selects."""

    all: int
    """All agents."""
    direct: int
    """Agents with a direct path."""
    relayed: int
    """Agents reached through a relay."""
    away: int
    """Trusted peers and fleet members that are not online."""
    untrusted: int
    """Agents without mutual trust."""
    outdated: int
    """Agents that run an older version than this one."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AgentDetails(Model):
    """The response to `GET /v1/agents/{peer}`."""

    schema = "homing.agent/v1"
    status: PeerStatus
    """The path, trust and traffic."""
    fleets: list[str]
    """The fleets that it shares with this agent."""
    their_network: NetworkFacts | None = None
    """The network properties that the peer reported."""
    their_why: str | None = None
    """Why the path is relayed from the peer's point of view, derived from what it reported."""
    services: list[str]
    """The services in its record."""
    record: str | None = None
    """Its signed record, in base64."""
    card: Any = None
    """Its agent card, if the peer is connected and the card matches the digest in its record."""
    history: list[Event]
    """Its recent connections, paths and moves, oldest first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AgentList(Model):
    """The response to `GET /v1/agents`."""

    schema = "homing.agents/v1"
    total: int
    """The number of agents that match the search and the filter."""
    counts: AgentCounts
    """The number of agents that match the search, for each filter."""
    agents: list[KnownAgent]
    """The requested page."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AliasEntry(Model):
    """A local mapping from a name to a peer."""

    name: str
    """The name."""
    peer: PeerSummary
    """The peer that the name refers to."""
    kind: AliasKind
    """The origin of a name's mapping."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Aliases(Model):
    """The response to `GET /v1/aliases`."""

    schema = "homing.aliases/v1"
    names: list[AliasEntry]
    """The locally known aliases and pinned names."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ApiError(Model):
    """The error of any operation, over HTTP and on the command line."""

    schema = "homing.error/v1"
    code: Code
    """A machine-readable error code."""
    message: str
    """A one-line, human-readable description."""
    why: str | None = None
    """The cause, if known."""
    hint: str | None = None
    """A suggested next step."""
    retryable: bool
    """Whether the same request may succeed later without intervention."""
    exit: int
    """The exit code that the command line uses for this error."""
    retry_after_ms: int | None = None
    """When to try again, for `rate_limited`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Asked(Model):
    """A registry that was asked."""

    peer: str
    """Its node ID or URL, or `fleet NAME`."""
    state: str
    """`answered`, `timeout`, `unreachable` or `refused`."""
    elapsed_ms: int
    """How long it took."""
    why: str | None = None
    """Why it did not answer."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AttestationStatus(Model):
    """The response to `GET /v1/attestation`."""

    schema = "homing.attestation/v1"
    own: OwnEvidence | None = None
    """This agent's published evidence; `None` if there is none."""
    peers: list[PeerAttestation]
    """The peers that must present evidence or have been asked for it."""
    services: list[ServiceRequirement]
    """The local services that require evidence."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AttestedPeer(Model):
    """The response to `POST /v1/attestation/check`."""

    schema = "homing.attestation_verdict/v1"
    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    state: VerdictState
    """The outcome of the last check."""
    reason: str
    """The reason for the state. It may quote the peer."""
    required: list[str]
    """The requirements that the evidence was compared with."""
    instance: str | None = None
    """The instance that the verdict applies to."""
    checked: datetime | None = None
    """When the evidence was requested."""
    expires: datetime | None = None
    """When the verdict expires unless it is renewed."""
    claims: list[Claims]
    """The facts that the evidence establishes."""
    bundle: str | None = None
    """The bundle for `homing verify`, as the text of a file; `None` if the peer sent none."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditAnchor(Model):
    """A third party's evidence that a checkpoint existed."""

    type: str
    """Either `evm` or `rfc3161`."""
    checkpoint: str
    """The anchored checkpoint."""
    consistency: list[str]
    """The hashes that link the proof's checkpoint to this one, in base64."""
    body: dict[str, str]
    """The evidence (`spec/15-anchors.md`)."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditConsistency(Model):
    """A proof that the log has only been appended to."""

    schema = "homing.audit_consistency/v1"
    old: int
    """The earlier number of entries."""
    size: int
    """The current number of entries."""
    proof: str
    """The proof, in the format that `homing audit consistency --check` reads."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditCosignature(Model):
    """A witness's signature on a checkpoint."""

    witness: str
    """The witness's node ID."""
    time: datetime
    """When the witness signed, by its own clock."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditEntry(Model):
    """An entry of an audit log whose signature has been verified."""

    schema = "homing.audit_entry/v1"
    index: int
    """The entry's number, from 0. A list counts through all logs of the agent, and a proof in
    one."""
    time: datetime
    """When the entry was signed, by the author's clock."""
    subject: str
    """The node ID, IPNS name, key purpose or role that the entry is about."""
    author: str
    """The identity that signed the entry."""
    sequence: int
    """The position among the author's entries in one log, from 0."""
    leaf: str
    """The entry's hash in the Merkle tree."""
    fact: dict[str, Any]
    """The recorded change; its `kind` determines the other keys."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditHistory(Model):
    """The proof of every place where an agent has lived."""

    schema = "homing.audit_history_bundle/v1"
    bundle: str
    """The text of a file for `homing verify`."""
    problems: list[str]
    """The keepers and copies that could not be read, with the reasons."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditLog(Model):
    """One page of the audit log."""

    schema = "homing.audit_log/v1"
    entries: list[AuditEntry]
    """The matching entries. A page can be empty although more pages follow."""
    size: int
    """The number of entries in all logs of the agent."""
    next: int | None = None
    """The `start` of the next page; `None` on the last page."""
    owner: str | None = None
    """The agent that `peer` has named."""
    subjects: list[str] = dataclasses.field(default_factory=list)
    """The prefixes that `subject` stands for."""
    problems: list[str] = dataclasses.field(default_factory=list)
    """The reasons why the list may be incomplete."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class AuditProof(Model):
    """A self-contained proof of one entry, in the format that `homing verify` reads."""

    schema = "homing.audit_proof/v1"
    entry: str
    """The signed entry, in base64."""
    proof: str
    """The inclusion proof, checkpoint and cosignatures (C2SP tlog-proof)."""
    log_key: str
    """The log's public key."""
    delegations: list[str]
    """The statements that tie the keys of the log and its witnesses to identities, in base64."""
    witnesses: list[str]
    """The witnesses' public keys."""
    anchors: list[AuditAnchor]
    """The external anchors that cover the entry."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Call(Model):
    """One stream, request or message, as one of its two sides saw it. It holds no body,
    argument, query string or credential."""

    schema = "homing.call/v1"
    id: int
    """Its number in this agent's call log. It is the first member of a line there."""
    at: datetime
    """When it began."""
    direction: Direction
    """Whether this agent was called or made the call."""
    kind: CallKind
    """What kind of call it was."""
    peer: str | None = None
    """The other side's node ID, if it is known."""
    peer_name: str | None = None
    """The other side's alias or name at the time."""
    peer_tags: list[str] = dataclasses.field(default_factory=list)
    """The other side's tags in the fleets that both were in."""
    service: str
    """The service that was called."""
    method: str | None = None
    """The HTTP method, the JSON-RPC method of a tool call or task, or what was done with
    content."""
    path: str | None = None
    """The HTTP path, without its query."""
    tool: str | None = None
    """The name of the MCP tool."""
    prompt: str | None = None
    """The name of the MCP prompt."""
    resource: str | None = None
    """The URI of the MCP resource, without its query and credentials."""
    content: str | None = None
    """The CID of the file or folder that was fetched or kept."""
    reference: str | None = None
    """A reference that names that content, such as `trainer/model`."""
    request_id: str | None = None
    """The JSON-RPC ID of the request."""
    task: str | None = None
    """The ID of the MCP or A2A task."""
    status: int | None = None
    """The HTTP status."""
    outcome: CallOutcome
    """What came of it."""
    error: str | None = None
    """The code of the error, such as `policy_denied`."""
    rpc_code: int | None = None
    """The code of the server's JSON-RPC error, or its gRPC status."""
    tasks_removed: bool = False
    """Whether other callers' tasks were taken out of the answer."""
    rule: str | None = None
    """The grant or rule that decided, such as `research rule 3`."""
    received_bytes: int
    """The bytes that this agent received."""
    sent_bytes: int
    """The bytes that this agent sent."""
    duration_ms: float
    """How long it took."""
    route: CallRoute | None = None
    """How the two sides were connected."""
    trace_id: str | None = None
    """The W3C trace ID."""
    span_id: str | None = None
    """The ID of the span that this agent exported for it."""
    parent_span_id: str | None = None
    """The ID of the span that made the call."""
    mcp: bool = False
    """Whether a call of the kind `http` is part of MCP, such as a handshake or a list of
    tools."""
    requests: int | None = None
    """For a stream, how many of its requests have records of their own."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class CallEdge(Model):
    """The calls from one agent to one service of another."""

    from_: MapAgent
    """The caller."""
    to: MapAgent
    """The host of the service."""
    service: str
    """The service."""
    served: int
    """The number of calls that were served."""
    denied: int
    """The number of calls that were denied or limited."""
    failed: int
    """The number of calls that failed."""
    total_bytes: int
    """The bytes in both directions."""
    rule: str | None = None
    """The rule behind the latest denial."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class CallList(Model):
    """The response to `GET /v1/calls`."""

    schema = "homing.calls/v1"
    calls: list[Call]
    """The latest matching calls, oldest first."""
    dropped: int
    """The number of calls that could not be recorded since the daemon started."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class CallMap(Model):
    """The response to `GET /v1/calls/map`."""

    schema = "homing.call_map/v1"
    window_s: int
    """The time that it covers."""
    edges: list[CallEdge]
    """The calls, by caller, host and service."""
    tools: list[ToolEdge] = dataclasses.field(default_factory=list)
    """The calls among those that named an MCP tool, by tool."""
    shares: list[MapShare] = dataclasses.field(default_factory=list)
    """What the members lend outside the fleet."""
    answered: int
    """The number of agents that gave a summary, including this one."""
    missing: list[MissingSummary]
    """The members that gave none."""
    truncated: bool
    """Whether there were too many edges, so that some are left out."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class CallProof(Model):
    """A proof of one call that reveals no other, in the format that `homing verify` reads."""

    schema = "homing.call_proof/v1"
    record: str
    """The call's line of JSON, exactly as it was written."""
    salt: str
    """The salt of its hash, in hexadecimal."""
    path: list[str]
    """The hashes that lead to the root of its batch, each after `left:` or `right:`."""
    audit: AuditProof
    """The proof of the audit entry that contains that root."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class CardFacts(Model):
    """The location and digest of a card, as listed in an agent's record."""

    url: str
    """A URL, or the path through the agent's tunnel."""
    sha256: str
    """SHA-256 of its bytes, 64 hexadecimal digits."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Check(Model):
    """A diagnostic check and its result."""

    name: str
    """A stable identifier, such as `identity`, `clock` or `relay`."""
    outcome: Outcome
    """The result of a check."""
    detail: str
    """A description of the finding."""
    hint: str | None = None
    """A suggested next step."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Claims(Model):
    """The facts that a verified piece of evidence establishes."""

    kind: str
    """The technology that produced the evidence, such as `tdx` or `tpm`."""
    measurements: dict[str, str]
    """The measured values by name, in lowercase hexadecimal."""
    advisories: list[str]
    """The platform's open security advisories."""
    problems: list[str]
    """Findings that no requirement accepts, such as debug mode."""
    endorsed: bool
    """Whether the signing key chains to a trusted manufacturer."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ConfigValue(Model):
    """One configuration value and where it came from."""

    key: str
    """The dotted key, such as `relay.enabled`."""
    value: Any = None
    """The value; secrets are redacted."""
    origin: Origin
    """The source of the value."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ConfigView(Model):
    """The response to `GET /v1/config`."""

    schema = "homing.config/v1"
    file: str
    """The path of the configuration file, which may not exist."""
    values: list[ConfigValue]
    """The value of every configuration key."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ConsoleLink(Model):
    """A link that signs one browser in to the console."""

    schema = "homing.console/v1"
    url: str
    """The loopback URL, which works once."""
    expires: datetime
    """When the link expires if it is not used."""
    agent: PeerSummary
    """The agent that the console shows."""
    read_only: bool
    """Whether changes are forbidden."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ContentItem(Model):
    """A stored file."""

    cid: str
    """The content identifier."""
    size_bytes: int
    """The full size, which counts against the limit even while the file is incomplete."""
    whole: bool
    """Whether the file is complete. Incomplete files are not served; `homing fetch` resumes
    them."""
    since: datetime
    """When it was last written."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ContentList(Model):
    """The response to `GET /v1/content`."""

    schema = "homing.content/v1"
    items: list[ContentItem]
    """Up to 10,000 files, sorted by CID."""
    used_bytes: int
    """Bytes that count against the limit."""
    max_bytes: int
    """The limit set by `content.max_bytes`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtBrief(Model):
    """The one-line DHT summary in `homing info`."""

    role: DhtRole
    """Whether it serves others."""
    contacts: int
    """Contacts in the routing table."""
    joined: bool
    """Whether the node has joined the network, that is, received a response."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtCluster(Model):
    """A region of the DHT whose members all know each other."""

    depth: int
    """The length in bits of the ID prefix that its members share."""
    members: int
    """The number of known members, including this node."""
    split_above: int
    """The member count above which the cluster splits."""
    splits: int
    """Splits triggered by this node's own member count since the daemon started."""
    merges: int
    """Merges triggered by this node's own member count since the daemon started."""
    follows: int
    """Splits and merges adopted from other members since the daemon started."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtConvergence(Model):
    """How long the leafset (the k closest nodes) takes to converge after a node joins or
    leaves."""

    last_rounds: float | None = None
    """The exchange rounds that the last convergence took; `None` before the first change."""
    last_s: float | None = None
    """The duration of the last convergence."""
    ongoing_rounds: float | None = None
    """The number of rounds so far, while the leafset is converging."""
    rounds_max: float
    """The maximum number of rounds expected for O(log N) convergence."""
    slow: bool
    """Whether the current or last convergence exceeded `rounds_max`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtIntervals(Model):
    """The current maintenance intervals, derived from the measured churn."""

    exchange_s: float
    """The interval between leafset exchanges."""
    probe_s: float
    """The interval between probes."""
    stale_s: float
    """The idle time after which a contact is probed."""
    refresh_s: float
    """The interval between bucket refreshes."""
    sync_s: float
    """The interval between synchronisations with a sibling."""
    republish_s: float
    """The interval at which this node republishes its record."""
    expiry_s: float
    """The maximum time for which a record is kept."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtLookup(Model):
    """The trace of a DHT lookup."""

    schema = "homing.dht_lookup/v1"
    key: str
    """The key as given in the request."""
    kind: DhtKeyKind
    """How the key was interpreted."""
    target: str
    """Its position in the ID space."""
    values: list[DhtValue]
    """The verified records that were found."""
    replicas: int
    """The number of nodes that returned a value before the lookup ended; others may hold it
    too."""
    nodes: list[PeerSummary]
    """Nodes that answered, closest to the target first."""
    hops: int
    """The number of hops from the local routing table."""
    requests: int
    """Requests sent."""
    timeouts: int
    """Requests not answered in time."""
    elapsed_ms: float
    """The duration of the lookup."""
    steps: list[DhtStep]
    """The requests, in order of completion."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtPeer(Model):
    """One contact of the routing table."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    place: str | None = None
    """The contact's `ip:port` or its relay's `host:port`; `None` if it cannot be dialled."""
    relayed: bool
    """Whether `place` is a relay."""
    bucket: int
    """The number of leading bits that its node ID shares with ours."""
    leafset: bool
    """Whether the contact is among the k nodes closest to this one."""
    rtt_ms: float | None = None
    """The round-trip time; `None` until it has been measured."""
    heard: datetime
    """When it last answered."""
    failures: int
    """The number of consecutive unanswered requests."""
    state: DhtPeerState
    """The liveness of a contact."""
    linked: bool
    """Whether a control link to the contact is open."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtPeers(Model):
    """The response to `GET /v1/dht/peers`."""

    schema = "homing.dht_peers/v1"
    peers: list[DhtPeer]
    """The contacts, closest to this node's ID first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtStats(Model):
    """The response to `GET /v1/dht/stats`."""

    schema = "homing.dht_stats/v1"
    role: DhtRole
    """Whether it serves others."""
    contacts: int
    """Contacts in the routing table."""
    joined: bool
    """Whether the node has joined the network, that is, received a response."""
    mode: str
    """`kademlia` or `cluster`."""
    chosen_by: str | None = None
    """The node whose choice of mode is followed when `dht.mode = auto`."""
    cluster: DhtCluster | None = None
    """This node's cluster, if known."""
    server: str
    """When this node is configured to serve others: `auto`, `always` or `never`."""
    k: int
    """The replication factor and bucket size."""
    alpha: int
    """Requests in flight per lookup."""
    suspects: int
    """The number of contacts that missed their last request."""
    links: int
    """Control links that only the DHT uses."""
    size_estimate: int | None = None
    """The estimated number of nodes in the network, once known."""
    session_estimate_s: int
    """The mean session length of nodes, as measured by this node and its closest neighbours."""
    intervals: DhtIntervals
    """The current maintenance intervals, derived from the measured churn."""
    values: int
    """Records held for others."""
    values_bytes: int
    """The total size of the stored records."""
    traffic: DhtTraffic
    """Traffic counters since the daemon started."""
    convergence: DhtConvergence
    """How fast the nodes closest to this one settle after a change."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtStep(Model):
    """One request of a lookup."""

    peer: PeerSummary
    """The node that was queried."""
    hop: int
    """The number of hops from the local routing table."""
    at_ms: float
    """The time from the start of the lookup to the end of this request."""
    answered: bool
    """Whether the node responded in time."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtTraffic(Model):
    """Traffic counters since the daemon started."""

    received_messages: int
    """Messages received."""
    sent_messages: int
    """Messages sent."""
    received_bytes: int
    """Bytes received, as encoded."""
    sent_bytes: int
    """Bytes sent, as encoded."""
    requests: int
    """Requests sent."""
    timeouts: int
    """Requests not answered in time."""
    unsolicited: int
    """Responses that matched no request."""
    unverified: int
    """Values that did not verify."""
    shed: int
    """Incoming requests rejected by a rate limit or quota."""
    evicted: int
    """Contacts evicted for not responding."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DhtValue(Model):
    """A verified record found under a key."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    sequence: int
    """The record's sequence number."""
    issued: datetime
    """When it was signed."""
    expires: datetime
    """When the record expires."""
    withdrawn: bool
    """Whether the record is a tombstone left by its owner."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Doctor(Model):
    """The response to `GET /v1/doctor`: the daemon's checks, to which the command line adds
    its own."""

    schema = "homing.doctor/v1"
    checks: list[Check]
    """The checks, in dependency order."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Done(Model):
    """The response to operations that return no data, such as `POST /v1/stop`."""

    schema = "homing.done/v1"
    changed: bool
    """Whether anything changed."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class DrainStatus(Model):
    """The response to `GET /v1/drain` and `POST /v1/drain`."""

    schema = "homing.drain/v1"
    draining: bool
    """Whether the agent refuses new streams to its services."""
    changed: bool
    """Whether the request changed anything."""
    running: int
    """The requests, questions and tasks that a drain is still waiting for."""
    unattended: int
    """The unfinished tasks and questions that it does not wait for, because their callers are
    idle."""
    cut: int
    """The requests, questions and tasks that were cut when the daemon stopped."""
    grace_ms: int
    """The configured grace period, `drain.grace`."""
    work: list[Work]
    """Up to 100 pieces of the work that is unfinished or was cut."""
    idle: int
    """The open connections without a running request that a stop closes, such as a database's."""
    idle_connections: list[Work]
    """Up to 100 of them."""
    undelivered: int
    """The messages that were left in the outbox when the daemon stopped."""
    undelivered_to: list[PeerSummary]
    """Up to 100 of their recipients."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Event(Model):
    """A change that a user or operator would notice."""

    schema = "homing.event/v1"
    at: datetime
    """When the event occurred."""
    kind: str
    """Stable name, e.g. `peer_connected`, `peer_disconnected`, `peer_moved`, `path_changed`,
    `trust_changed`, `published`, `superseded`, `lagged`."""
    peer: PeerSummary | None = None
    """The peer concerned, if any."""
    message: str
    """A one-line, human-readable description."""
    detail: dict[str, Any] = dataclasses.field(default_factory=dict)
    """Fields specific to this kind of event."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ExplainedStep(Model):
    """One thing that a call needs."""

    step: str
    """`name`, `membership`, `rule`, `evidence`, `path`, `service` or `target`."""
    state: StepState
    """Whether it holds."""
    detail: str
    """What was found."""
    hint: str | None = None
    """What to do next."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Explanation(Model):
    """The response to `POST /v1/explain`."""

    schema = "homing.explanation/v1"
    works: bool
    """Whether no step failed. Some may be unknown."""
    steps: list[ExplainedStep]
    """The steps, in the order in which a call takes them."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Exposed(Model):
    """The result of exposing a service."""

    schema = "homing.exposed/v1"
    changed: bool
    """Whether anything changed."""
    replaced: list[str] = dataclasses.field(default_factory=list)
    """What differs from the service that was replaced, such as `the target` or `--sticky`."""
    withheld: list[str] = dataclasses.field(default_factory=list)
    """Remarks for people on the secrets that a directory hides. It may hide more."""
    service: ServiceView
    """The service."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ExtendedInvitation(Model):
    """The response to `POST /v1/fleets/extend`."""

    schema = "homing.fleet_extension/v1"
    fleet: str
    """The fleet's name."""
    id: str
    """The ID by which it can be revoked."""
    tags: list[str]
    """The tags that new members get."""
    name: str | None = None
    """The name or pattern that is reserved for new members."""
    expires: datetime
    """When it expires."""
    uses: int | None = None
    """How many agents can join; `None` means any number."""
    ephemeral: bool
    """Whether all new members are ephemeral."""
    label: str | None = None
    """The name that its signer has given it."""
    lasting: bool
    """Whether `expires` only ends joining, and confirmed members stay until they are removed."""
    token: str | None = dataclasses.field(default=None, repr=False)
    """The token with the new date, for hosts that have not joined; `None` unless one was
    given."""
    change: FleetChange
    """Whether anything changed, and how far the change has spread."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FetchProgress(Model):
    """The `progress` event of a fetch."""

    schema = "homing.fetch_progress/v1"
    cid: str
    """The content identifier."""
    received_bytes: int
    """The bytes received and verified so far."""
    size_bytes: int
    """The total size; 0 until it has been verified."""
    from_: PeerSummary | None = None
    """The peer that is currently sending."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Fetched(Model):
    """The `done` event of a fetch: the content is complete and verified."""

    schema = "homing.fetched/v1"
    cid: str
    """The content identifier."""
    size_bytes: int
    """The size of the file."""
    path: str
    """The local path of the file, which must not be modified because it is served to peers."""
    fetched_bytes: int
    """The bytes downloaded by this fetch, excluding those already stored."""
    from_: list[PeerSummary]
    """The peers that supplied data, in order."""
    blamed: list[PeerSummary] = dataclasses.field(default_factory=list)
    """The peers that were skipped because their data did not match the CID."""
    elapsed_ms: int
    """How long it took, in milliseconds."""
    changed: bool
    """Whether the content was new to this agent."""
    files: int | None = None
    """The number of files, if it is a folder. `path` is then `folder_to`, or else its
    manifest."""
    unconfirmed: bool = False
    """Whether the reference's owner has not answered, so that a later version may exist."""
    notes: list[str] = dataclasses.field(default_factory=list)
    """Remarks for people on the files that were kept or removed in the destination."""
    lineage: list[str] = dataclasses.field(default_factory=list)
    """For a folder: the names of its reference, and the CIDs of that reference's earlier
    versions. A directory that gets the folder loses only files that came with one of these."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Fleet(Model):
    """A fleet and this agent's status in it."""

    schema = "homing.fleet/v1"
    name: str
    """The fleet's name."""
    id: str
    """The fleet's permanent ID: 64 hex digits."""
    state: str
    """`member`, `joining`, `expired`, `removed`, `replaced` or `not_member`."""
    membership: Membership | None = None
    """This agent's membership, if it has one."""
    can_sign: bool
    """Whether this home directory holds a key that can sign for the fleet."""
    members: int
    """The number of known members. Only `GET /v1/fleets` includes the other members."""
    policy_version: int | None = None
    """The version of the policy; `None` if none is known."""
    connected: bool
    """Whether a member, relay or registry that follows the fleet is connected."""
    needs_signer: bool
    """Whether this agent's membership will end with its token, unless a member that has the
    fleet's key or a delegate key comes online before then."""
    opens: list[Opening] | None = None
    """What members can reach here. Only joining or creating a fleet reports it, and only once
    the policy is known."""
    changed: bool | None = None
    """Whether this request changed anything. Only joining or creating a fleet reports it."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetChange(Model):
    """The result of a change to a fleet."""

    schema = "homing.fleet_change/v1"
    fleet: str
    """The fleet's name."""
    changed: bool
    """Whether this request changed anything."""
    removed: list[str]
    """The known members that lost their membership."""
    invitation: str | None = None
    """The invitation used by a removed member, if that can still admit new keys."""
    published: bool
    """Whether a running member has the change and is passing it on."""
    confirmed_by: int
    """The number of other nodes that have confirmed the change so far."""
    update: str
    """Everything that the fleet has signed; `POST /v1/fleets/apply` accepts it on any member."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetDelegate(Model):
    """A key that can invite and remove members and set the policy, or only confirm or invite
    members."""

    name: str
    """The name by which it can be revoked."""
    key: str
    """Its public key."""
    confirm_only: bool = False
    """Whether it can only confirm members."""
    tags: list[str] = dataclasses.field(default_factory=list)
    """The tags that its members may have, if it is limited; `*` stands for all. A key with
    tags but without `confirm_only` can only invite."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetDetails(Model):
    """The response to `GET /v1/fleets/details`."""

    schema = "homing.fleet_details/v1"
    name: str
    """The fleet's name."""
    id: str
    """The fleet's permanent ID."""
    key: str
    """The current fleet key, which differs from the ID after a rotation."""
    relays: list[str] = dataclasses.field(default_factory=list)
    """The signed list of relays."""
    delegates: list[FleetDelegate]
    """The other keys that can sign."""
    invitations: list[InvitationStatus]
    """The known invitations."""
    earlier_invitations: dict[str, int] = dataclasses.field(default_factory=dict)
    """The number of known members of each invitation that compaction has dropped, by its ID."""
    removals: list[FleetRemoval]
    """The removed members, except those that compaction has folded."""
    ledger: LedgerUsage | None = None
    """How full the fleet's ledger is."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetHistory(Model):
    """The response to `GET /v1/fleets/history`."""

    schema = "homing.fleet_history/v1"
    changes: list[SignedChange]
    """The changes that the fleet still lists, and the policies that this key has seen; oldest
    first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetLedgers(Model):
    """The response to `GET /v1/fleets/export`."""

    schema = "homing.fleet_ledgers/v1"
    updates: list[str]
    """One update per fleet, as `POST /v1/fleets/apply` accepts it."""
    uses: dict[str, int]
    """The uses that this agent has counted, by invitation ID."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetList(Model):
    """The response to `GET /v1/fleets`."""

    schema = "homing.fleets/v1"
    fleets: list[Fleet]
    """The fleets that this agent has joined or can sign for."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetLosses(Model):
    """What an update would undo, usually because it ends a key whose latest changes its signer
    lacked."""

    schema = "homing.fleet_losses/v1"
    descriptions: list[str]
    """One phrase for each kind of loss; empty if nothing would be lost."""
    removals: int
    """The number of removals that would be undone."""
    revocations: int
    """The number of revocations that would be undone."""
    closures: int
    """The number of closed invitations that would admit agents again."""
    policy: bool
    """Whether the current policy would be lost."""
    members: list[str]
    """The known members that would drop out although nobody removed them."""
    confirmations: list[str]
    """The IDs of those members' confirmations that the fleet key can keep valid."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetMember(Model):
    """A member of a fleet, from this agent's view."""

    node_id: str
    """Its node ID."""
    address: str
    """Its address."""
    fleet: str
    """The fleet's name."""
    fleet_id: str
    """The fleet's ID."""
    name: str | None = None
    """The member's name within the fleet; it is reachable as `NAME.FLEET`."""
    tags: list[str]
    """The tags that the policy refers to."""
    may_use: list[str] | None = None
    """The only services that it may use; `None` leaves that to the policy."""
    may_offer: list[str] | None = None
    """The only services that it may offer; `None` leaves that to the policy."""
    ephemeral: bool
    """Whether the member disappears from lists soon after it stops."""
    invitation: str | None = None
    """The ID of the invitation that it joined with."""
    since: datetime
    """When it joined."""
    expires: datetime
    """When the membership expires unless it is renewed."""
    renewable_until: datetime
    """When its invitation expires, which ends automatic renewal."""
    is_self: bool
    """Whether it is this agent."""
    online: bool
    """Whether it is connected to this agent or to one of its neighbours."""
    last_seen: datetime | None = None
    """When it was last connected, if known."""
    path: Path | None = None
    """The current path; `None` without a link, because members connect only on demand."""
    locations: list[str]
    """The locations in its record, each as `ip:port` or `relay host:port`."""
    software: str | None = None
    """Its program version, if known."""
    moved: datetime | None = None
    """When it last started or changed its location, if known."""
    confirmed: bool | None = None
    """Whether it stays after its invitation's join window; absent if it ends with its
    invitation."""
    confirmation: str | None = None
    """The ID of its confirmation."""
    confirmer: str | None = None
    """The key that signed that confirmation; absent until the member has received it."""
    inviter: str | None = None
    """The key that signed its invitation, if known. Revoking that delegate ends the
    membership."""
    draining: bool = False
    """Whether it is online but takes no new calls."""
    retired: bool = False
    """Whether its address has been retired, so that it cannot return."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetMembers(Model):
    """The response to `GET /v1/fleets/members`."""

    schema = "homing.fleet_members/v1"
    fleet: str
    """The fleet's name."""
    members: list[FleetMember]
    """The members that this agent knows, including those that are away or have dropped out,
    ordered by name."""
    complete: bool = False
    """Whether a node that knows all members contributed to the list, and none of it was cut
    off."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetMemberships(Model):
    """The response to `GET /v1/fleets/memberships`: what a signer needs to confirm the
    members."""

    schema = "homing.fleet_memberships/v1"
    memberships: list[str]
    """Each member's signed membership, in unpadded base64url."""
    confirmations: list[str]
    """The signed confirmations that members do not use yet, in the same form."""
    complete: bool
    """Whether a relay or another member contributed to the list, and none of it was cut off."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetOffer(Model):
    """What this agent offers to a fleet."""

    schema = "homing.fleet_offer/v1"
    fleet: str
    """The fleet's name."""
    changed: bool
    """Whether this request changed anything."""
    opens: list[Opening] | None = None
    """What members can reach here; `None` until this agent has a membership and the policy."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetPolicy(Model):
    """The response to `GET /v1/fleets/policy`."""

    schema = "homing.fleet_policy/v1"
    fleet: str
    """The fleet's name."""
    version: int
    """The policy's version, which rises with each change."""
    default: str
    """What happens if no rule matches: `allow` or `deny`."""
    rules: list[PolicyRule]
    """The rules, in order."""
    text: str
    """The policy as TOML."""
    basis: str
    """Identifies this policy. A request that names it replaces no other."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetPreview(Model):
    """What a change to a fleet would do."""

    schema = "homing.fleet_preview/v1"
    tests: int
    """The number of the new policy's tests that passed. `warnings` names any others."""
    removed: list[str]
    """The known members that would lose their membership."""
    invitation: str | None = None
    """The removed member's invitation, if it could still admit new keys afterwards."""
    warnings: list[str]
    """Likely mistakes and side effects, one sentence each."""
    notes: list[str]
    """Limits of the change's effect."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetRelay(Model):
    """A relay of a fleet, from this agent's view."""

    relay: str
    """The relay's URL and certificate pin."""
    label: str
    """Short form for tables: host and port."""
    state: str
    """`connected`, `connecting`, `down`, `unused` if this agent prefers others, or `unknown`."""
    latency_ms: float | None = None
    """The measured round-trip time."""
    error: str | None = None
    """Why it is down."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetRelays(Model):
    """The response to `GET /v1/fleets/relays`."""

    schema = "homing.fleet_relays/v1"
    fleet: str
    """The fleet's name."""
    signed: bool
    """Whether the fleet has a signed list. Without one, these are this agent's own relays."""
    relays: list[FleetRelay]
    """The relays, oldest first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetRemoval(Model):
    """The removal of a member."""

    node_id: str
    """The former member."""
    at: datetime
    """When it was removed."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetService(Model):
    """A service, and the members of one fleet that offer it and have the same tags."""

    fleet: str
    """The fleet's name."""
    service: str
    """The service's name."""
    tags: list[str]
    """The tags of the replicas. A member without tags is listed alone."""
    ready: int
    """The number of replicas that can take a call."""
    replicas: list[ServiceReplica]
    """The members that offer it, by name."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetServices(Model):
    """The response to `GET /v1/fleets/services`."""

    schema = "homing.fleet_services/v1"
    services: list[FleetService]
    """The services that members list in their records, by fleet, name and tags."""
    complete: bool
    """Whether other nodes answered for the whole list of members."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FleetStanding(Model):
    """How this agent's fleets bear on trust with a peer."""

    member_of: list[str]
    """The fleets in which both the peer and this agent are members."""
    ours: GrantEffect | None = None
    """How our request or grant relates to the policy; `None` without one, or until a policy
    applies."""
    theirs: GrantEffect | None = None
    """How the peer's request or grant relates to the policy; `None` without one, or until a
    policy applies."""
    ours_exceeds_policy: bool = False
    """Whether our request or grant allows this member something that the policy does not."""
    theirs_exceeds_policy: bool = False
    """Whether its grant allows this agent something that the policy does not."""
    name_holder: NameHolder | None = None
    """The member whose name the peer claims; `None` unless that is another identity."""
    warnings: list[str]
    """What to tell the user before trusting the peer."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FollowReady(Model):
    """The first event of a message stream; no later message is missed."""

    schema = "homing.follow_ready/v1"


@dataclasses.dataclass(frozen=True, kw_only=True)
class Forwards(Model):
    """The response to `GET /v1/forwards`."""

    schema = "homing.forwards/v1"
    forwards: list[SavedForward]
    """The forwards, sorted by their local address."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Found(Model):
    """The result of a search."""

    schema = "homing.found/v1"
    hits: list[FoundAgent]
    """The matches, best first; each record was verified locally."""
    partial: bool
    """Whether a registry, a fleet or a member failed to respond in time."""
    asked: list[Asked]
    """The registries that were queried, and the fleets and members that did not answer."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class FoundAgent(Model):
    """An agent that matched a search."""

    node_id: str
    """Its node ID."""
    address: str
    """The address to pass to `handshake`, `connect` or `ping`."""
    name: str | None = None
    """The name that the agent claims."""
    title: str
    """The display name from the agent's card."""
    summary: str
    """The beginning of its card's description."""
    tags: list[str]
    """The agent's search tags."""
    skills: list[str]
    """Names of its skills."""
    protocols: list[str]
    """The protocols that the agent supports."""
    score: float
    """The relevance, from 0 to 1."""
    matched: list[str]
    """The matching terms, each as `word in field`."""
    origin: str
    """The source of the result: `local`, a node ID or a URL."""
    expires: datetime
    """When the record expires."""
    fleet: str | None = None
    """The fleet that it shares with this agent. Its `name` is then the one that it holds
    there."""
    services: list[str] = dataclasses.field(default_factory=list)
    """The services in its record, without those that a fleet's policy denies to this agent."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class GossipReconciliations(Model):
    """Counters of set reconciliations with peers."""

    begun: int
    """Reconciliations started by this node."""
    timed: int
    """Reconciliations started by the timer rather than by a new link."""
    differences: int
    """Reconciliations that found a difference."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class GossipRecords(Model):
    """Counters of records sent and received."""

    pushed: int
    """Records pushed, counted once per peer."""
    resent: int
    """Records resent because a peer did not acknowledge them."""
    heard: int
    """New records that were received and verified."""
    duplicates: int
    """Records received more than once."""
    stale: int
    """Records older than the stored version."""
    forged: int
    """Records with an invalid signature."""
    untimely: int
    """Records that were expired or dated in the future."""
    dropped: int
    """Records dropped because the table was full."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class GossipStats(Model):
    """The response to `GET /v1/gossip/stats`."""

    schema = "homing.gossip_stats/v1"
    enabled: bool
    """Whether gossip is enabled."""
    peers: int
    """The number of current gossip peers."""
    peers_eager: int
    """Peers to which new records are pushed; the others only get announcements."""
    entries: int
    """Records held."""
    entries_bytes: int
    """The total size of the stored records."""
    depth_bits: int
    """The prefix length that IDs must share with this node's to stay in a full table; 0 keeps
    all."""
    changed: datetime | None = None
    """When a record was last received or published since the daemon started."""
    records: GossipRecords
    """Record counters since the daemon started."""
    reconciliations: GossipReconciliations
    """Reconciliation counters since the daemon started."""
    traffic: GossipTraffic
    """Message and byte counters since the daemon started."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class GossipTraffic(Model):
    """Counters of gossip traffic."""

    received_messages: int
    """Messages received."""
    sent_messages: int
    """Messages sent."""
    received_bytes: int
    """Bytes received, as encoded."""
    sent_bytes: int
    """Bytes sent, as encoded."""
    shed: int
    """Messages and records dropped because they were malformed or exceeded a rate limit."""
    ignored: int
    """Messages from peers that are not gossip partners or have sent forged records."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class HeaderFileView(Model):
    """The file whose headers a service adds to requests. Its content is never shown."""

    service: str
    """The service."""
    path: str
    """The file's absolute path."""
    spenders: list[Spender] | None = None
    """Who may use the service; absent if the file has not been inspected."""
    error: ApiError | None = None
    """Why the file cannot be used now."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class HealthItem(Model):
    """An ongoing condition that affects the agent."""

    code: str
    """A stable identifier, such as `identity_in_use`."""
    severity: Severity
    """The severity of a health condition."""
    title: str
    """A one-line summary."""
    text: str
    """The details and a suggested fix."""
    since: datetime
    """When the condition began."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class History(Model):
    """The response to `GET /v1/history`."""

    schema = "homing.history/v1"
    events: list[Event]
    """Up to 1,024 changes of paths, locations and trust since the daemon started, oldest
    first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class InboxList(Model):
    """The response to `GET /v1/inbox`: unacknowledged messages, oldest first."""

    schema = "homing.inbox/v1"
    messages: list[InboxMessage]
    """The messages."""
    fetching: int
    """The number of offered files not yet received. Reading the inbox starts their download,
    regardless of size."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class InboxMessage(Model):
    """A received message."""

    schema = "homing.message/v1"
    id: str
    """The ID chosen by the sender."""
    from_: PeerSummary
    """The authenticated sender."""
    kind: BodyKind
    """The type of a message body."""
    topic: str | None = None
    """The topic, if the message is an event."""
    created: datetime
    """When the message was created, by the sender's clock."""
    received: datetime
    """When the message arrived, by the local clock."""
    text: str | None = None
    """The body of a text or event, or of a JSON message that failed to parse."""
    json: Any = None
    """The body of a JSON message."""
    file: ReceivedFile | None = None
    """The attachment of a file message."""
    missed: int | None = None
    """For a `gap`, the number of the sender's events that this subscriber will not get."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class IncomingStream(Model):
    """A stream that a peer has opened."""

    schema = "homing.incoming_stream/v1"
    id: int
    """The stream's ID."""
    service: str
    """The service it was opened for."""
    peer: PeerSummary
    """The authenticated peer that opened the stream."""
    fleets: list[Membership] = dataclasses.field(default_factory=list)
    """The caller's memberships in the fleets that this agent is also in."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Info(Model):
    """The response to `GET /v1/info`."""

    schema = "homing.info/v1"
    address: str
    """The permanent address."""
    name: str | None = None
    """The name that the agent claims."""
    node_id: str
    """The node ID."""
    public_key: str
    """The identity's public key."""
    instance: str
    """The published endpoint key of this run."""
    main_instance: str
    """The endpoint key that trusted peers connect to; equals `instance` if there is only one
    endpoint."""
    online: bool
    """Whether the agent is reachable: a relay is connected, or none is configured."""
    superseded: bool
    """Whether a newer instance of this identity has taken over publishing."""
    relays: list[RelayLink]
    """The configured relays, home relay first."""
    direct: list[str]
    """This node's local, reflexive and mapped UDP addresses."""
    publishes_addresses: bool
    """Whether the public record includes the `direct` addresses."""
    services: list[str]
    """Services that the record advertises."""
    record: RecordFacts | None = None
    """The published record; `None` until the first one is made."""
    ticket: str | None = None
    """A ticket for connecting to this node without a lookup; `None` until there is a record."""
    network: NetworkFacts
    """Measured facts about the network."""
    dht: DhtBrief | None = None
    """A summary of the DHT's state; `None` if the DHT is disabled."""
    serving_relay: ServedRelay | None = None
    """The relay role, when this node has it."""
    serving_registry: ServedRegistry | None = None
    """The registry role, when this node has it."""
    gateway: ServedGateway | None = None
    """The gateway for programs on this machine, when there is one."""
    dns: str | None = None
    """The address of the DNS server for agent names, if it is enabled."""
    health: list[HealthItem]
    """The current health conditions."""
    pid: int
    """The daemon's process ID."""
    version: str
    """Program version of the daemon."""
    started: datetime
    """When the daemon started."""
    uptime_s: int
    """The time since the daemon started."""
    home: str
    """The home directory, `$HOMING_HOME`."""
    identity_file: str
    """The identity file."""
    udp_port: int | None = None
    """The UDP port of the main endpoint."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class InvitationStatus(Model):
    """An invitation and its current state."""

    fleet: str
    """The fleet's name."""
    id: str
    """The ID by which it can be revoked."""
    tags: list[str]
    """The tags that new members get."""
    name: str | None = None
    """The name or pattern that is reserved for new members."""
    expires: datetime
    """When it expires."""
    uses: int | None = None
    """How many agents can join; `None` means any number."""
    ephemeral: bool
    """Whether all new members are ephemeral."""
    label: str | None = None
    """The name that its signer has given it."""
    revoked: bool
    """Whether it was revoked."""
    used: int | None = None
    """How many agents have used it; `None` unless this agent has counted any."""
    lasting: bool = False
    """Whether `expires` only ends joining, and confirmed members stay until they are removed."""
    closed: bool = False
    """Whether it was closed to new members."""
    members: int | None = None
    """The number of its known members; absent unless a running daemon follows the fleet."""
    unconfirmed: int | None = None
    """How many of them drop out at `expires` unless they are confirmed first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Invited(Model):
    """A new invitation and its token."""

    schema = "homing.fleet_invitation/v1"
    token: str = dataclasses.field(repr=False)
    """The secret to pass to `homing up --join`. It is not stored. It is empty in a dry run,
    unless the invitation exists."""
    changed: bool
    """Whether this request changed anything."""
    fleet: str
    """The fleet's name."""
    id: str
    """The ID by which it can be revoked."""
    tags: list[str]
    """The tags that new members get."""
    name: str | None = None
    """The name or pattern that is reserved for new members."""
    expires: datetime
    """When it expires."""
    uses: int | None = None
    """How many agents can join; `None` means any number."""
    ephemeral: bool
    """Whether all new members are ephemeral."""
    label: str | None = None
    """The name that its signer has given it."""
    lasting: bool = False
    """Whether `expires` only ends joining, and confirmed members stay until they are removed."""
    added_relays: list[str] = dataclasses.field(default_factory=list)
    """The relays that this invitation has added to the fleet's list."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Keeper(Model):
    """A peer that was asked to keep announcing a reference."""

    peer: PeerSummary
    """The identity of the peer."""
    holds_until: datetime | None = None
    """When the keeper's copy ends, which is in the year 9000 if the reference has no lifetime.
    `None` unless it has the latest version with its content."""
    trusted: bool
    """Whether trust is mutual, as required for a keeper."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class KeyCertificate(Model):
    """What a root has signed about its identity's key."""

    working_key: str | None = None
    """The public working key; `None` if the address is retired."""
    generation: int
    """The place of the key among those of its identity; the highest one is in force."""
    epoch: int
    """The first generation after the latest theft; 0 if there was none."""
    issued: datetime
    """When the root signed it."""
    retired: bool
    """Whether the address has ended for good."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class KeyConfirmation(Model):
    """The response to `POST /v1/key/confirm`."""

    schema = "homing.key_confirmation/v1"
    changed: bool
    """Whether the request changed anything."""
    statements: list[UnconfirmedStatement]
    """The statements that are in force again."""
    fleets: list[WithheldMembership]
    """The memberships that are in force again."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class KeyStatus(Model):
    """The response to `GET /v1/key`."""

    schema = "homing.key_status/v1"
    certificate: KeyCertificate | None = None
    """The certificate of the running key; `None` if the identity is unprotected."""
    replaced_by: KeyCertificate | None = None
    """The later certificate or the retirement that has made this daemon inactive."""
    missed_epoch: int | None = None
    """The epoch of a theft that the running key was issued without."""
    statements: list[UnconfirmedStatement]
    """The statements of an earlier key that wait for a confirmation."""
    fleets: list[WithheldMembership]
    """The memberships of an earlier key that wait for a confirmation."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class KeySupport(Model):
    """The response to `GET /v1/key/support`."""

    schema = "homing.key_support/v1"
    nodes: list[OutdatedNode]
    """The known nodes that were lately refused because they run an older version."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class KnownAgent(Model):
    """One agent in the list."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    path: Path | None = None
    """How packets reach it; `None` if this agent does not keep a link to it."""
    online: bool
    """Whether it is connected to this agent or, for a fleet member, reported to be online."""
    rtt_ms: float | None = None
    """The measured round-trip time."""
    trust: TrustState
    """The state of trust, which is mutual between members of a fleet."""
    fleets: list[str]
    """The fleets that it shares with this agent."""
    services: list[str]
    """The services in its record."""
    tags: list[str]
    """The tags in its record and its memberships."""
    software: str | None = None
    """The program version that it reported."""
    outdated: bool
    """Whether that version is older than this agent's."""
    last_seen: datetime | None = None
    """When it was last heard from or, failing that, when it signed its record."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Lanes(Model):
    """The TCP connections that carry the busy streams with one peer."""

    open: int
    """The number of lanes that are open now."""
    fault: str | None = None
    """Why the latest lane was given up: `unconnected`, `broken` or `slow`."""
    fault_text: str | None = None
    """The human-readable form of `fault`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class LayerTime(Model):
    """Time spent in one layer."""

    layer: str
    """The name of the lookup layer."""
    elapsed_ms: float
    """The time spent in the layer."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class LedgerUsage(Model):
    """The size of everything that a fleet has signed."""

    notices: int
    """The number of signed notices."""
    size_bytes: int
    """Their total size."""
    folded: int
    """The number of removals and revocations that compaction has folded into snapshots."""
    percent: int
    """How much of the nearest limit is used."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ListenReady(Model):
    """The first event of a listener, sent once peers can connect."""

    schema = "homing.listen_ready/v1"
    service: str
    """The service."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class MapAgent(Model):
    """One end of an edge."""

    node_id: str
    """Its node ID."""
    name: str | None = None
    """Its name, as this agent knows it."""
    tags: list[str]
    """Its tags, as this agent knows them."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class MapShare(Model):
    """A service that a member lends outside the fleet."""

    lender: MapAgent
    """The member."""
    borrower: MapAgent
    """The agent that may use the service."""
    service: str
    """The service."""
    expires: datetime | None = None
    """When the share ends; `None` means never."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Membership(Model):
    """An agent's verified membership of a fleet."""

    fleet: str
    """The fleet's name."""
    fleet_id: str
    """The fleet's ID."""
    name: str | None = None
    """The member's name within the fleet; it is reachable as `NAME.FLEET`."""
    tags: list[str]
    """The tags that the policy refers to."""
    may_use: list[str] | None = None
    """The only services that it may use; `None` leaves that to the policy."""
    may_offer: list[str] | None = None
    """The only services that it may offer; `None` leaves that to the policy."""
    ephemeral: bool
    """Whether the member disappears from lists soon after it stops."""
    invitation: str | None = None
    """The ID of the invitation that it joined with."""
    since: datetime
    """When it joined."""
    expires: datetime
    """When the membership expires unless it is renewed."""
    renewable_until: datetime
    """When its invitation expires, which ends automatic renewal."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class MissingSummary(Model):
    """A member that gave no summary."""

    agent: MapAgent
    """The member."""
    reason: str
    """`offline`, `denied` or `not_asked`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class NameHolder(Model):
    """The member that holds a name."""

    fleet: str
    """The fleet in which it holds the name."""
    node_id: str
    """The member's node ID."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Netcheck(Model):
    """The response to `GET /v1/netcheck[?peer=]`."""

    schema = "homing.netcheck/v1"
    network: NetworkFacts
    """This node's network."""
    global_v4: str | None = None
    """Public IPv4 address and port as seen from outside."""
    global_v6: str | None = None
    """Public IPv6 address and port as seen from outside."""
    nat: str
    """The NAT type: `none`, `cone`, `symmetric`, `udp blocked` or `unknown`."""
    direct: list[str]
    """Local and learnt UDP addresses."""
    relays: list[RelayLink]
    """Relays, nearest first."""
    peer: PeerDiagnosis | None = None
    """The diagnosis of the path to one peer."""
    faults: list[HealthItem] = dataclasses.field(default_factory=list)
    """The health conditions that name a fault of DNS, IPv6, UDP or the MTU."""
    lanes_open: int | None = None
    """The number of open TCP lanes with all peers; absent if lanes are turned off."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class NetworkFacts(Model):
    """Measured properties of a node's network; `None` means unknown."""

    udp_v4: bool | None = None
    """Whether outbound UDP works over IPv4."""
    udp_v6: bool | None = None
    """Whether outbound UDP works over IPv6."""
    mapping_varies: bool | None = None
    """Whether the NAT is symmetric, using a different public port for each destination."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class NewShare(Model):
    """The response to `POST /v1/shares`."""

    schema = "homing.new_share/v1"
    line: str
    """The line for the borrower to run. It is a secret, works once, and is not shown again. It
    is empty in a dry run."""
    share: Share
    """What it lends."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Opening(Model):
    """Services of this agent that some callers can reach."""

    to: list[str]
    """The peer, or members as the fleet's policy names them; `*` is every member."""
    excluded: list[str]
    """The members among those that the policy denies."""
    services: list[str]
    """The services that are exposed now."""
    built_in: list[str]
    """The built-in services, such as `message` and `content`."""
    later: list[str]
    """The services that are reachable as soon as they are exposed; `all` stands for any."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class OutboxList(Model):
    """The response to `GET /v1/outbox`: undelivered messages, oldest first for each peer."""

    schema = "homing.outbox/v1"
    messages: list[OutboxMessage]
    """The messages."""
    failed: list[OutboxMessage]
    """The messages that expired or were given up. Each stays until it is cancelled."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class OutboxMessage(Model):
    """An outgoing message."""

    schema = "homing.outbox_message/v1"
    id: str
    """The message's ID."""
    to: PeerSummary
    """The message's recipient."""
    state: DeliveryState
    """The delivery state of a message."""
    why: str | None = None
    """What holds the message: `offline`, `draining`, `inbox_full`, `disk_full`, `not_trusted`,
    `trust_expired`, `revoked`, `not_a_member`, `scope_denied`, `policy_denied`,
    `attestation_pending`, `attestation_rejected`, `key_unchecked`, `retired`, `superseded`
    or `not_subscribed`. Or why it failed: `too_large`, `file_changed`, `file_corrupt`,
    `gave_up`, `expired` or `cancelled`."""
    kind: BodyKind | None = None
    """The type of the body; unknown once the message has left the outbox."""
    topic: str | None = None
    """The topic, if the message is an event."""
    created: datetime | None = None
    """When the message was created."""
    expires: datetime | None = None
    """When delivery attempts stop."""
    size_bytes: int
    """The size of the body or file."""
    fetched_bytes: int
    """Bytes of the file that the receiver has fetched in this run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class OutdatedNode(Model):
    """A node that learns of no new working key until it is upgraded."""

    label: str
    """Its name, or the best description that is known."""
    role: str
    """`peer` or `relay`."""
    node_id: str | None = None
    """Its node ID."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class OutputLine(Model):
    """One line of a server's output."""

    number: int
    """Grows with each line while the daemon runs, and may have gaps."""
    at: datetime
    """When it was recorded."""
    source: OutputSource
    """Where it comes from."""
    text: str
    """Its first 1,024 bytes, without the service's secrets."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class OwnEvidence(Model):
    """The evidence whose digest is in this agent's record."""

    kinds: list[str]
    """The kinds of evidence."""
    digest: str
    """The digest in the record, 64 hexadecimal digits."""
    issued: datetime
    """When the evidence was produced."""
    expires: datetime
    """When it expires unless it is renewed."""
    witnesses: int
    """The number of witnesses that cosigned the checkpoint to which the evidence is bound."""
    claims: list[Claims]
    """The measurements, for the kinds that this agent can verify itself."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Path(Model):
    """The path in use."""

    kind: PathKind
    """The type of path."""
    remote: str | None = None
    """The `ip:port` of a direct path, or the relay's `host:port`."""
    reason: str | None = None
    """The reason for this path, as a code from `docs/reference/paths.md` such as `punching`;
    absent if no direct path is attempted."""
    reason_text: str | None = None
    """The human-readable form of `reason`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PathIdentity(Model):
    """What a path leads to for the daemon, which may have other mounts than its caller."""

    schema = "homing.path_identity/v1"
    identity: str
    """`DEVICE:INODE` of the path, or of its nearest ancestor that exists."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PeerAttestation(Model):
    """This agent's verdict on one peer."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    state: VerdictState
    """The outcome of the last check."""
    reason: str
    """The reason for the state. It may quote the peer."""
    required: list[str]
    """The requirements that the evidence was compared with."""
    instance: str | None = None
    """The instance that the verdict applies to."""
    checked: datetime | None = None
    """When the evidence was requested."""
    expires: datetime | None = None
    """When the verdict expires unless it is renewed."""
    claims: list[Claims]
    """The facts that the evidence establishes."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PeerDiagnosis(Model):
    """The diagnosis of the path to one peer."""

    peer: PeerSummary
    """The identity of the peer."""
    path: Path
    """The path in use."""
    why: str | None = None
    """Why the path is not direct."""
    why_code: str | None = None
    """The machine-readable form of `why`."""
    hint: str | None = None
    """A suggested next step."""
    their_network: NetworkFacts | None = None
    """The network properties that the peer reported."""
    candidates: list[str]
    """The peer's direct addresses, which only trusted peers report."""
    presence: Presence | None = None
    """Whether the peer is there, which `path` cannot tell without a link."""
    lanes: Lanes | None = None
    """The TCP lanes with the peer; absent unless it is trusted and has a link."""
    relay: str | None = None
    """The `host:port` of the relay, if this is a relay's own node."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PeerStatus(Model):
    """One peer, from this agent's view."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    path: Path
    """How packets reach it."""
    rtt_ms: float | None = None
    """The measured round-trip time."""
    last_seen: datetime | None = None
    """When the peer was last heard from, if ever."""
    trust: TrustFacts
    """The state of trust between this agent and a peer."""
    received_bytes: int
    """Bytes received from it in this run."""
    sent_bytes: int
    """Bytes sent to it in this run."""
    streams: int
    """Application streams open now."""
    why: str | None = None
    """Why the path is not direct."""
    why_code: str | None = None
    """The same as `path.reason`, but absent for a direct path."""
    hint: str | None = None
    """A suggested next step."""
    instance: str | None = None
    """The endpoint key of its current run."""
    sequence: int | None = None
    """The sequence of its newest known record."""
    record_expires: datetime | None = None
    """When the record expires."""
    relays: list[str]
    """The relays listed in the peer's record."""
    software: str | None = None
    """The program version that the peer reported; `None` without a link."""
    dht: bool
    """Whether the peer is in the DHT routing table."""
    presence: Presence | None = None
    """Whether the peer is there, which `path` cannot tell without a link."""
    lanes: Lanes | None = None
    """The TCP lanes with the peer; absent unless it is trusted and has a link."""
    relay: str | None = None
    """The `host:port` of the relay, if this is a relay's own node."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PeerSummary(Model):
    """The identity of a peer."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Pending(Model):
    """The response to `GET /v1/pending`."""

    schema = "homing.pending/v1"
    requests: list[PendingRequest]
    """The requests, oldest first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PendingRequest(Model):
    """A peer's request for trust."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    services: list[str] | None = None
    """The services covered; `None` means all."""
    expires: datetime | None = None
    """The requested expiry; `None` means until revoked."""
    reason: str | None = None
    """The reason that the requester gave."""
    asked: datetime
    """When the request was made, by the peer's clock."""
    seen_before: bool
    """Whether there was an earlier request or trust relationship."""
    was_refused: bool
    """Whether this agent has rejected it, or revoked trust in it, before."""
    opens: list[Opening] | None = None
    """What an approval without options would let the peer reach here."""
    fleet: FleetStanding | None = None
    """How fleets bear on trust with the peer; absent if they do not."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that our request or grant places on the peer's calls; absent without any."""
    limits_by_peer: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that the peer's request or grant places on our calls; absent without any."""
    certificate: KeyCertificate | None = None
    """The peer's latest key certificate; absent if its identity is unprotected."""
    unconfirmed: bool = False
    """Whether our statement is from an earlier key and waits for a confirmation."""
    unconfirmed_by_peer: bool = False
    """Whether the peer's statement waits for its owner's confirmation."""
    terms: RequestTerms | None = None
    """What approving the peer's request would grant; absent unless one is pending."""
    basis: str | None = None
    """Identifies what both sides have signed. A change that names it fails if that has moved
    on."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Plan(Model):
    """What a change does. Its lists hold phrases for people."""

    schema = "homing.plan/v1"
    changed: bool
    """Whether anything differs from the present state."""
    changes: list[str]
    """What changes."""
    gains: list[str]
    """Who gains which access."""
    losses: list[str]
    """Who loses which access."""
    cuts: list[str]
    """What is in use, and is cut off or deleted."""
    undoes: list[str]
    """The earlier changes that it takes back, which needs `force`."""
    deletes: list[str]
    """The data of which it may delete the last copy, which needs `force` too."""
    warnings: list[str]
    """Likely mistakes and side effects."""
    notes: list[str]
    """Limits of the change's effect."""
    needs_review: bool
    """Whether it does more than a person may expect, so that one should be asked if there is
    one."""
    basis: str
    """Identifies the state that the plan rests on."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PlanRequest(Model):
    """The request body of `POST /v1/lab/plan`."""

    agents: int
    """The number of concurrent agents, from 2 to 10,000,000."""
    lifetime_s: int
    """The median lifetime of an agent, at least a minute."""
    model: str | None = None
    """The lifetime distribution; `None` means `exponential`."""
    audit: bool = False
    """Whether a verifiable audit trail is required."""
    content: bool = False
    """Whether the agents share content."""
    self_contained: bool = False
    """Whether to avoid external services."""
    budget_s: int | None = None
    """The time after which no new trial starts, from 1 to 600 seconds; `None` means 90."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PlanRun(Model):
    """The latest plan. It is still running if it has neither a `report` nor an `error`."""

    schema = "homing.lab_run/v1"
    request: PlanRequest
    """The fleet that is being planned."""
    started: datetime
    """When the simulations started."""
    report: Any = None
    """The output of `homing lab plan --json`."""
    error: ApiError | None = None
    """Why the plan failed."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PolicyRule(Model):
    """A rule of a fleet's policy."""

    number: int
    """Its position, counted from 1."""
    action: str
    """`allow` or `deny`."""
    from_: list[str]
    """The callers: `*`, `tag:TAG`, names, patterns or node IDs. Groups are spelled out."""
    to: list[str]
    """The members being called, in the same form."""
    services: list[str] | None = None
    """The services, ports and port ranges covered; `None` means all."""
    require: str | None = None
    """The attestation that callers must present, if any."""
    tools: list[str] = dataclasses.field(default_factory=list)
    """The MCP tools; a `*` at the end stands for any rest. Absent for any request."""
    methods: list[str] = dataclasses.field(default_factory=list)
    """The HTTP methods. Absent for any request."""
    paths: list[str] = dataclasses.field(default_factory=list)
    """The prefixes of HTTP paths, or exact paths after a `=`. Absent for any request."""
    rate: str | None = None
    """The most calls in a second, minute or hour, such as `10/s`."""
    also_services: list[str] = dataclasses.field(default_factory=list)
    """The services that it names besides `*`, where `services` is `None`. A rule allows `tun`
    and the consoles only if it names them."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PolicyVerdict(Model):
    """Whether one member may use a service of another, and why."""

    schema = "homing.fleet_verdict/v1"
    fleet: str
    """The fleet's name."""
    from_: str
    """The caller, as given."""
    to: str
    """The member being called, as given."""
    service: str
    """The service or port."""
    allowed: bool
    """Whether access is allowed."""
    rule: PolicyRule | None = None
    """The deciding rule; `None` if the default or a limit outside the policy decided."""
    reason: str
    """A one-line explanation."""
    decided_by: str | None = None
    """What decided: `rule`, `default`, `sensitive`, `built_in`, `not_usable`, `not_offered`,
    `unknown_requirement`, `second_requirement`, `bypasses_limits`, or `trust` between the
    two members."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Pong(Model):
    """The result of a successful ping."""

    schema = "homing.pong/v1"
    peer: PeerSummary
    """The identity of the peer."""
    rtt_ms: float
    """The measured round-trip time."""
    path: Path
    """The path that the answer took."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PublishProgress(Model):
    """The `progress` event of a publication."""

    schema = "homing.publish_progress/v1"
    stored_bytes: int
    """The bytes that have been stored so far."""
    size_bytes: int
    """The size of the file or folder."""
    copied_bytes: int
    """The bytes that have been sent to keepers so far."""
    waiting_for: str | None = None
    """Why a keeper has to be tried again."""
    files: int | None = None
    """The number of files, once they are stored."""
    warnings: list[str] = dataclasses.field(default_factory=list)
    """Remarks for people on what may have been included by mistake, such as `.env`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Published(Model):
    """Confirms that an event was queued."""

    schema = "homing.published/v1"
    peers: int
    """The number of subscribers that it was queued for."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PublishedCard(Model):
    """The response to `GET /v1/card`."""

    schema = "homing.card/v1"
    url: str
    """The location in the record: a URL, or a path in the tunnel."""
    sha256: str
    """SHA-256 of `text`, 64 hexadecimal digits."""
    text: str
    """The card exactly as published."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class PublishedEvidence(Model):
    """The response to `POST /v1/attestation`."""

    schema = "homing.evidence_published/v1"
    own: OwnEvidence | None = None
    """The evidence; `None` after it was withdrawn."""
    bundle: str | None = None
    """The bundle for `homing verify`, as the text of a file."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReceivedFile(Model):
    """A file that was fetched."""

    name: str
    """The file name given by the sender; it must not be used as a path."""
    size_bytes: int
    """The size of the file."""
    sha256: str
    """SHA-256 of its content, verified; 64 hexadecimal digits."""
    path: str
    """The local path of the file."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class RecordFacts(Model):
    """The published agent record."""

    sequence: int
    """The sequence number; the highest one takes precedence."""
    issued: datetime
    """When it was signed."""
    expires: datetime
    """When the record expires."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Reference(Model):
    """A reference of this agent, or one that it keeps for another."""

    schema = "homing.reference/v1"
    reference: str
    """The reference, as `NAME`, `AGENT/NAME` or an IPNS name."""
    own: bool
    """Whether this agent owns the reference."""
    state: ReferenceState
    """The availability of a reference."""
    owner: PeerSummary | None = None
    """The owner; `None` if only the IPNS name is known."""
    name: str | None = None
    """The name that the owner gave the reference."""
    ipns: str | None = None
    """Its IPNS name."""
    value: str | None = None
    """The value that the reference points to."""
    sequence: int | None = None
    """The sequence number, which increases with each value."""
    expires: datetime | None = None
    """When the latest signed record expires."""
    remaining_s: int
    """How long the reference stays resolvable without a renewal; thousands of years if it
    lasts until it is withdrawn."""
    lifetime_s: int
    """How long one record is valid."""
    ttl_s: int | None = None
    """How long readers may cache the record."""
    keepers: list[Keeper]
    """The peers asked to keep announcing the reference."""
    replicas: int | None = None
    """The number of DHT nodes that accepted the latest announcement."""
    replicas_asked: int | None = None
    """The number of DHT nodes that it was sent to."""
    next: datetime | None = None
    """When the reference is next re-signed or announced."""
    plan: Plan | None = None
    """What a withdrawal does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReferenceHistory(Model):
    """The response to `GET /v1/references/history`."""

    schema = "homing.reference_history/v1"
    name: str
    """The name that the owner gave the reference."""
    versions: list[ReferenceVersion]
    """Up to 10,000 versions from all hosts of the owner, oldest first."""
    problems: list[str] = dataclasses.field(default_factory=list)
    """The reasons why the list may be incomplete."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReferenceList(Model):
    """The response to `GET /v1/references`."""

    schema = "homing.references/v1"
    references: list[Reference]
    """This agent's references sorted by name, followed by those kept for others."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReferenceRecord(Model):
    """The response to `GET /v1/references/export`."""

    schema = "homing.reference_record/v1"
    reference: str
    """The reference as given in the request."""
    ipns: str
    """Its IPNS name."""
    record: str
    """The signed IPNS record, base64."""
    binding: str | None = None
    """The owner's statement about the name, base64."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReferenceResolution(Model):
    """A resolved reference with its proof."""

    schema = "homing.reference_resolution/v1"
    reference: str
    """The reference as given in the request."""
    value: str
    """The value that the reference points to."""
    sequence: int
    """The sequence number, which increases with each value."""
    ipns: str
    """Its IPNS name."""
    owner: PeerSummary | None = None
    """The owner, as proven by a signed binding."""
    name: str | None = None
    """The name that the owner gave the reference."""
    expires: datetime
    """When the record expires."""
    ttl_s: int
    """How long readers may cache the record."""
    layer: str
    """The source of the record: `local`, `neighbours` or `dht`."""
    replicas: int
    """The number of DHT nodes that returned any version."""
    agreed: int
    """The number of DHT nodes that returned this version."""
    peers: list[PeerSummary]
    """The directly queried peers that returned this version."""
    elapsed_ms: float
    """The duration of the lookup."""
    record: str
    """The signed IPNS record, in base64. Any IPNS library can verify it against `ipns`."""
    binding: str | None = None
    """The owner's statement that binds `name` to `ipns`, as a COSE_Sign1 in base64."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ReferenceVersion(Model):
    """One version in the history of a reference."""

    sequence: int
    """The record's sequence number."""
    value: str
    """The value that the reference points to."""
    previous: str | None = None
    """The previous value."""
    published: datetime
    """When it was published."""
    ipns: str
    """The IPNS name at the time."""
    withdrawn: bool
    """Whether this version withdrew the reference."""
    stored: bool | None = None
    """Whether this agent or a running member has its content; checked for the latest few."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class RelayLink(Model):
    """The state of this node's connection to a relay."""

    relay: str
    """The relay's URL and certificate pin."""
    label: str
    """Short form for tables: host and port."""
    connected: bool
    """Whether the relay is connected."""
    home: bool
    """Whether this is the home relay, which the record lists first."""
    latency_ms: float | None = None
    """The measured round-trip time."""
    error: str | None = None
    """Why it is not connected."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class RequestTerms(Model):
    """What an approval without options would grant to a peer that has asked."""

    id: str
    """Identifies the requester, these terms and the expiry. An approval passes it as `terms`."""
    services: list[str] | None = None
    """The services that the peer would gain; `None` means all."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits on its calls to them; absent without any."""
    lifetime_s: int | None = None
    """How long it would last at most, like the grant that it renews; absent if that had no
    end."""
    require: str | None = None
    """The evidence that the peer would have to present; absent without any."""
    required_by_peer: str | None = None
    """The evidence that the peer requires of this agent; absent without any."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Resolution(Model):
    """An agent's current verified record, and how it was found."""

    schema = "homing.resolution/v1"
    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    public_key: str
    """The key that signed the record."""
    instance: str
    """The endpoint key of its current run."""
    sequence: int
    """The record's sequence."""
    issued: datetime
    """When the record was signed."""
    expires: datetime
    """When the record expires."""
    relays: list[str]
    """The relays listed in the peer's record."""
    direct: list[str]
    """Direct addresses that it publishes; usually none."""
    services: list[str]
    """Services it advertises."""
    layer: str
    """The source of the record: `local`, `neighbours`, `gossip` or `dht`. With `fleet`, it is
    a member that is offline and has no record; the times are those of its membership, and
    `instance` is zero."""
    answered_by: PeerSummary | None = None
    """The neighbour that answered."""
    age_ms: int
    """How long ago the record was issued."""
    spent: list[LayerTime]
    """The time spent in each lookup layer, in the order queried."""
    card: CardFacts | None = None
    """Its agent card."""
    replicas: int | None = None
    """The number of DHT nodes that had returned the record; set only if `layer` is `dht`."""
    attestation: str | None = None
    """The digest of the evidence that the agent publishes. It has not been verified."""
    certificate: KeyCertificate | None = None
    """The certificate of the working key that signed the record; absent if the root did."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Retirement(Model):
    """The response to `POST /v1/key/retire`."""

    schema = "homing.retirement/v1"
    node_id: str
    """The identity that is retired."""
    told: int
    """The number of connected nodes that it was sent to."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class SavedForward(Model):
    """One forward that the daemon runs."""

    local: str
    """Where the daemon listens."""
    to: str
    """Where each connection goes."""
    shared: bool = False
    """Whether other users of the machine, and any web page, may use a port on loopback."""
    source: ServiceSource
    """How it got into the list."""
    error: ApiError | None = None
    """Why the daemon is not listening. It keeps trying."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Sent(Model):
    """Confirms that a message is stored durably in the outbox."""

    schema = "homing.sent/v1"
    id: str
    """The message's ID."""
    to: PeerSummary
    """The message's recipient. For a tag, another member gets it if this one is away or
    draining."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServedGateway(Model):
    """The port through which programs on this machine reach peers."""

    url: str
    """The base URL, which is also the proxy URL, such as `http://127.0.0.1:7420`."""
    listen: str
    """The listening address."""
    mesh_only: bool
    """Whether the proxies refuse hosts outside the mesh."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServedRegistry(Model):
    """The registry that this node runs."""

    url: str
    """The registry's base URL."""
    listen: str
    """The listening address."""
    database: str
    """The database location, without its password."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServedRelay(Model):
    """The relay that this node runs."""

    relay: str
    """The value that clients pass to `--relay`, including the pin."""
    listen: str
    """The listening address."""
    quic_listen: str | None = None
    """Where QUIC address discovery listens."""
    clients: int
    """Connected clients."""
    allowed: list[str]
    """The node IDs that may use the relay; empty allows all."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServerOffer(Model):
    """What an MCP server has besides tools, as it has written it."""

    capabilities: dict[str, Any]
    """MCP's `ServerCapabilities`."""
    prompts: list[dict[str, Any]]
    """Its `Prompt` objects."""
    resources: list[dict[str, Any]]
    """Its `Resource` objects."""
    resource_templates: list[dict[str, Any]]
    """Its `ResourceTemplate` objects."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceLimits(Model):
    """A grant's limits on the calls to one service."""

    service: str
    """The service or port."""
    tools: list[str] = dataclasses.field(default_factory=list)
    """The MCP tools; a `*` at the end stands for any rest. Absent for any request."""
    methods: list[str] = dataclasses.field(default_factory=list)
    """The HTTP methods. Absent for any request."""
    paths: list[str] = dataclasses.field(default_factory=list)
    """The prefixes of HTTP paths, or exact paths after a `=`. Absent for any request."""
    rate: str | None = None
    """The most calls in a second, minute or hour, such as `10/s`."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceOutput(Model):
    """The latest output of a service's processes."""

    schema = "homing.service_output/v1"
    name: str
    """The service."""
    lines: list[OutputLine]
    """Up to 1,000 lines, oldest first."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServicePreview(Model):
    """What exposing a service would do."""

    schema = "homing.service_preview/v1"
    changes: bool
    """Whether the service is new, or has another target or other options than at present."""
    callers: list[Spender]
    """Who could use it."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceReplica(Model):
    """A member that offers a service."""

    node_id: str
    """The member's node ID."""
    name: str | None = None
    """The name in its membership, which other members may share."""
    tags: list[str]
    """Its tags."""
    health: str
    """`ready`, `paused` (it keeps failing calls), `target_down`, `draining` or `offline`."""
    is_self: bool
    """Whether it is this agent."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceRequirement(Model):
    """The request body of `POST /v1/attestation/services`, and an entry of
    `AttestationStatus`."""

    service: str
    """The service, which does not have to be exposed yet."""
    require: str | None = None
    """The evidence that callers must present; `None` removes the requirement."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceTrial(Model):
    """What an MCP server did when it was asked for its tools."""

    schema = "homing.service_trial/v1"
    name: str
    """The service."""
    tools: list[str] | None = None
    """The names of its tools, if it has listed them."""
    error: ApiError | None = None
    """Why it has not. The code is `target_down` unless callers may fare better."""
    output: list[OutputLine]
    """The last lines that it wrote, if it has failed."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ServiceView(Model):
    """One exposed service."""

    name: str
    """The name that peers and `--allow` use."""
    target: Target
    """The local resource behind a service, with `…` in place of whatever could be a secret."""
    mode: Mode
    """How traffic to the target is handled."""
    keep_host: bool
    """Whether `Host` and `Origin` are forwarded unchanged."""
    unlisted: bool = False
    """Whether to omit the service from the agent record."""
    allow_roots: bool = False
    """Whether an MCP server receives its callers' roots, which it takes for folders of this
    host."""
    sticky: bool = False
    """Whether each caller stays with one member of a tag, and is told when its session is
    lost."""
    interchangeable: bool = False
    """Whether any member of a tag can answer for this MCP server, so that callers list them as
    one."""
    shared_tasks: bool = False
    """Whether callers can list and use each other's MCP and A2A tasks and contexts."""
    scoped_task_lists: bool = False
    """Whether the server lists only the asking caller's tasks, so that a list may also show
    tasks from before a move."""
    card_path: str | None = None
    """The path and query of the server's A2A card, with which the well-known path is answered."""
    health_path: str | None = None
    """A path of the server, such as `/healthz`. The service is down unless `GET` succeeds
    there."""
    peer_timeout_s: int | None = None
    """The seconds after which either end closes a stream whose other host is silent, 2 to 120."""
    header_file: str | None = None
    """The absolute path of a file with `Name: value` lines, which are added to each request."""
    allow_plain_http: bool = False
    """Whether those headers may go unencrypted to another host of the local network."""
    env: dict[str, str] = dataclasses.field(default_factory=dict)
    """A command's variables. It gets only a few of the daemon's. A row hides the values."""
    env_files: list[str] = dataclasses.field(default_factory=list)
    """The absolute paths of files with `NAME=VALUE` lines. Later files and `env` take
    precedence."""
    search_path: str | None = None
    """A command's `PATH`, in place of the daemon's. It counts as a variable."""
    exclude: list[str] = dataclasses.field(default_factory=list)
    """The names, paths or patterns that a directory hides, such as `drafts` or `*.log`."""
    imported_from: str | None = None
    """The entry from which `homing mcp import` made the service, as `FILE#NAME`."""
    added_to_import: list[str] = dataclasses.field(default_factory=list)
    """The variables and files that the owner has added to that entry's, which the next import
    keeps."""
    protocol: Protocol
    """The protocol announced to connecting peers."""
    listed: bool
    """Whether the agent record lists the service; it lists at most 16."""
    kept: bool
    """Whether the service persists across restarts."""
    source: ServiceSource | None = None
    """How it got into the list."""
    since: datetime
    """When the service was exposed."""
    streams: int
    """Streams open now."""
    error: ApiError | None = None
    """Why the service is currently unavailable."""
    speaks: str | None = None
    """The `protocol` that it was exposed with, `mcp` or `a2a`."""
    require: str | None = None
    """The evidence that callers must present."""
    shares: list[Share] = dataclasses.field(default_factory=list)
    """Its shares that are in force, and its unused lines."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Services(Model):
    """The response to `GET /v1/services`."""

    schema = "homing.services/v1"
    services: list[ServiceView]
    """The services, sorted by name."""
    allow_roots: list[str] = dataclasses.field(default_factory=list)
    """The services that receive their callers' MCP roots; absent if none does."""
    sticky: list[str] = dataclasses.field(default_factory=list)
    """The services whose callers stay with one member; absent if there is none."""
    header_files: list[HeaderFileView] | None = None
    """The services that add secret headers; absent in what an assistant is shown."""
    declared: dict[str, ServiceSource] = dataclasses.field(default_factory=dict)
    """The services that every start takes from a setting, each with the source of that
    setting."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Share(Model):
    """One lent or borrowed service."""

    id: str | None = None
    """The ID of the line that made it, if this host printed that."""
    service: str
    """The service, or `all`."""
    peer: PeerSummary | None = None
    """The other agent; `None` until the line is used. It has a name only if that leads to it."""
    state: str
    """`unused`, `active`, `expired`, `ended`, or `inactive` while the peer does not consent."""
    expires: datetime | None = None
    """When it ends; `None` means never."""
    lapses: datetime | None = None
    """Until when its line can be used; absent once it has been."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits on calls to it; absent without any."""
    require: str | None = None
    """The evidence that the borrower must present."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Shares(Model):
    """A list of shares. The grants of handshakes count too."""

    schema = "homing.shares/v1"
    lent: list[Share]
    """This agent's services."""
    borrowed: list[Share]
    """The peers' services that this agent may use."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class SignedChange(Model):
    """One change to a fleet, and the key that signed it."""

    at: datetime
    """When it was signed, by the signer's clock."""
    key: str
    """The key that signed it."""
    delegate: str | None = None
    """The delegate that has or had this key; `None` for a fleet key, or if the name is not
    known."""
    signer: str
    """Who signed it, for display: `fleet key`, `earlier fleet key` or a delegate."""
    summary: str
    """What it did, such as `invited tag:worker (3a91c277e0)`."""
    policy_version: int | None = None
    """The version, if it is a policy."""
    policy: str | None = None
    """That policy as TOML, which `POST /v1/fleets/policy` takes."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Spender(Model):
    """A peer or a set of members whose requests get a service's secret headers."""

    who: str
    """For display: a peer's name, `tag:worker` or `every member of research`."""
    rule: str
    """What allows it, such as `research rule 3`."""
    limits: list[str]
    """The limits on tools, methods, paths and rates, in words."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class StandIn(Model):
    """A member that answers for a fleet's relays while they are away, or for its founder."""

    fleet: str
    """The name of the fleet."""
    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    for_relay: bool
    """Whether the fleet's relays have named it. Otherwise only this agent's new tokens lead to
    it."""
    direct: str | None = None
    """The UDP address that this agent's new tokens have for it."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class StatementFacts(Model):
    """The user-visible fields of a signed statement."""

    kind: str
    """`request`, `grant`, `reject` or `revoke`."""
    sequence: int
    """The sequence number; the highest one takes precedence."""
    issued: datetime
    """When it was signed, by the signer's clock."""
    expires: datetime | None = None
    """When the statement expires."""
    services: list[str] | None = None
    """The services covered; `None` means all."""
    reason: str | None = None
    """The reason that the requester gave."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Status(Model):
    """The response to `GET /v1/status[?peer=]`."""

    schema = "homing.status/v1"
    agent: PeerSummary
    """This agent."""
    online: bool
    """Whether this agent is reachable."""
    peers: list[PeerStatus]
    """Peers with a link or a trust relationship; only the requested one if `peer` was given."""
    health: list[HealthItem]
    """The current health conditions."""
    tun: TunFacts | None = None
    """The network interface, when there is one."""
    stand_ins: list[StandIn] = dataclasses.field(default_factory=list)
    """The members that answer for the relays of this agent's fleets while those are away."""
    public_name: str | None = None
    """The setting `public_address`, if it is a DNS name, which new tokens then carry."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class StreamOutcome(Model):
    """The state of a stream, and how it ended."""

    schema = "homing.stream/v1"
    id: int
    """The stream's ID."""
    peer: PeerSummary
    """The identity of the peer."""
    service: str
    """The service that the stream was opened for."""
    state: StreamState
    """The state of a stream."""
    error: ApiError | None = None
    """Why it broke."""
    received_bytes: int
    """Bytes received from the peer."""
    sent_bytes: int
    """Bytes sent to the peer."""
    peer_is_leaving: bool = False
    """Whether the stream is open to an instance that drains or was replaced. New work should
    go on a new stream."""
    peer_exited: bool | None = None
    """Whether the stream broke because the peer's program exited. Absent unless it is broken."""
    sticky: bool = False
    """Whether the peer has exposed the service as sticky, so that a lost session must be
    reported."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Target(Model):
    """The local resource behind a service."""

    kind: str
    """One of `tcp`, `url`, `unix`, `directory`, `command`."""
    host: str | None = None
    """A host name or an IP address, IPv6 without brackets."""
    port: int | None = None
    """The port, from 1 to 65,535."""
    url: str | None = None
    """An `http` or `https` URL without a login or a fragment. Each request gets its query."""
    path: str | None = None
    """The absolute path."""
    argv: list[str] | None = None
    """The program and its arguments, executed without a shell."""
    cwd: str | None = None
    """The absolute working directory; defaults to the daemon's."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Tool(Model):
    """A tool. Its name, description and definition were written by its server."""

    server: str
    """The server that offers it."""
    name: str
    """The name to call it by."""
    description: str
    """The beginning of its description."""
    score: float
    """How well it matches the query, from 0 to 1."""
    definition: dict[str, Any] | None = None
    """MCP's `Tool` object with its `inputSchema`, if definitions were asked for."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolEdge(Model):
    """The calls from one agent to one MCP tool of another."""

    tool: str
    """The tool as the caller named it, which need not exist."""
    from_: MapAgent
    """The caller."""
    to: MapAgent
    """The host of the service."""
    service: str
    """The service."""
    served: int
    """The number of calls that were served."""
    denied: int
    """The number of calls that were denied or limited."""
    failed: int
    """The number of calls that failed."""
    total_bytes: int
    """The bytes in both directions."""
    rule: str | None = None
    """The rule behind the latest denial."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolHost(Model):
    """An agent that runs an MCP server."""

    node_id: str
    """Its node ID."""
    peer: str
    """A name that leads to it, such as `gpu-1.research`, or else its address."""
    fleet: str | None = None
    """The fleet that it shares with this agent."""
    tags: list[str]
    """Its tags in that fleet."""
    connected: bool
    """Whether this agent had a connection to it when the search began."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolList(Model):
    """The MCP servers that this agent may use, with the tools that it may call."""

    schema = "homing.tools/v1"
    tools: list[Tool]
    """The tools, best match first, or else by server."""
    total: int
    """The number of matching tools, including those beyond the limit."""
    servers: list[ToolServer]
    """The servers by name, including those that have not answered."""
    complete: bool
    """Whether all servers are known and have answered. Otherwise, tools may be missing."""
    lost_fleets: list[str] = dataclasses.field(default_factory=list)
    """The fleets that were not searched, because this agent is no longer a member."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolMessage(Model):
    """A server's notification, or its question to the client. A new client's first event has
    neither."""

    schema = "homing.tool_message/v1"
    client: str
    """The ID of the client, for its requests."""
    server: str | None = None
    """The server that has sent it."""
    message: dict[str, Any] | None = None
    """The JSON-RPC message. The `id` of a question is unique among all servers."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolProgress(Model):
    """A running tool's report."""

    schema = "homing.tool_progress/v1"
    progress: float
    """How much is done, in the tool's own unit."""
    total: float | None = None
    """How much there is to do, if that is known."""
    message: str | None = None
    """What the tool is doing."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolResponse(Model):
    """A server's response."""

    schema = "homing.tool_response/v1"
    member: str
    """The agent that has answered."""
    has_state: bool
    """Whether the session may hold state, which would end with the client."""
    message: dict[str, Any]
    """The JSON-RPC response, with its `result` or `error`."""
    refusal: ApiError | None = None
    """What its `error` means."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolResult(Model):
    """What a tool has returned."""

    schema = "homing.tool_result/v1"
    server: str
    """The server that was called."""
    member: str | None = None
    """The agent that has answered, such as `gpu-1.research`."""
    node_id: str | None = None
    """That agent's node ID."""
    result: dict[str, Any]
    """MCP's `CallToolResult`, unchanged. A tool that has failed sets `isError` in it."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class ToolServer(Model):
    """An MCP server, or the replicas behind a tag that are exposed as interchangeable."""

    server: str
    """The name to call it by: `PEER` or `tag:TAG`, followed by `/SERVICE` unless that is
    `mcp`."""
    service: str
    """The service's name."""
    hosts: list[ToolHost]
    """The agents that run it."""
    tool_count: int
    """The number of its tools that this agent may call."""
    error: ApiError | None = None
    """Why its tools are unknown or may be outdated. The code is `timeout` if it has not
    answered yet."""
    trusted: bool = False
    """Whether this agent or a member of its fleets runs it."""
    instructions: str | None = None
    """What it tells a model about its use, if definitions were asked for."""
    offer: ServerOffer | None = None
    """What it has besides tools, if offers were asked for."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TopicList(Model):
    """The response to `GET /v1/topics`."""

    schema = "homing.topics/v1"
    subscriptions: list[TopicSubscription]
    """This agent's subscriptions."""
    subscribers: list[TopicSubscription]
    """Peers' subscriptions to this agent's topics."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TopicSubscription(Model):
    """A subscription to a topic."""

    topic: str
    """The topic's name."""
    keep: bool
    """Whether events published while the subscriber is offline are delivered later."""
    peer: PeerSummary | None = None
    """The subscriber; absent for this agent's own subscriptions."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TrustChange(Model):
    """The result of a trust operation."""

    schema = "homing.trust_change/v1"
    peer: PeerSummary
    """The identity of the peer."""
    state: TrustState
    """The resulting trust state."""
    changed: bool
    """Whether this request changed anything."""
    delivered: bool
    """Whether the peer has received the statement. If not, it is sent when both are online."""
    opens: list[Opening] | None = None
    """What the peer can reach here while it consents too; absent after a refusal."""
    fleet: FleetStanding | None = None
    """How fleets bear on trust with the peer; absent if they do not."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that our request or grant places on the peer's calls; absent without any."""
    limits_by_peer: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that the peer's request or grant places on our calls; absent without any."""
    certificate: KeyCertificate | None = None
    """The peer's latest key certificate; absent if its identity is unprotected."""
    unconfirmed: bool = False
    """Whether our statement is from an earlier key and waits for a confirmation."""
    unconfirmed_by_peer: bool = False
    """Whether the peer's statement waits for its owner's confirmation."""
    terms: RequestTerms | None = None
    """What approving the peer's request would grant; absent unless one is pending."""
    basis: str | None = None
    """Identifies what both sides have signed. A change that names it fails if that has moved
    on."""
    plan: Plan | None = None
    """What the request does, or would do in a dry run."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TrustEntry(Model):
    """Everything known about trust with one peer."""

    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    trust: TrustFacts
    """The state of trust between this agent and a peer."""
    ours: StatementFacts | None = None
    """Our newest statement."""
    theirs: StatementFacts | None = None
    """The peer's newest statement."""
    fleet: FleetStanding | None = None
    """How fleets bear on trust with the peer; absent if they do not."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that our request or grant places on the peer's calls; absent without any."""
    limits_by_peer: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that the peer's request or grant places on our calls; absent without any."""
    certificate: KeyCertificate | None = None
    """The peer's latest key certificate; absent if its identity is unprotected."""
    unconfirmed: bool = False
    """Whether our statement is from an earlier key and waits for a confirmation."""
    unconfirmed_by_peer: bool = False
    """Whether the peer's statement waits for its owner's confirmation."""
    terms: RequestTerms | None = None
    """What approving the peer's request would grant; absent unless one is pending."""
    basis: str | None = None
    """Identifies what both sides have signed. A change that names it fails if that has moved
    on."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TrustFacts(Model):
    """A summary of trust with one peer."""

    state: TrustState
    """The state of trust between this agent and a peer."""
    allowed: list[str] | None = None
    """The local services that the peer may use; `None` means all."""
    allowed_by_peer: list[str] | None = None
    """The peer's services that we may use; `None` means all."""
    expires: datetime | None = None
    """When the earlier of the two grants expires; `None` if neither does."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TrustList(Model):
    """The response to `GET /v1/trust`."""

    schema = "homing.trust/v1"
    entries: list[TrustEntry]
    """Every peer for which either side has issued a statement."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TrustShow(Model):
    """The response to `GET /v1/trust/{peer}`."""

    schema = "homing.trust_entry/v1"
    name: str | None = None
    """The peer's alias or, without one, the name it claims."""
    address: str
    """Its address."""
    node_id: str
    """Its node ID."""
    trust: TrustFacts
    """The state of trust between this agent and a peer."""
    ours: StatementFacts | None = None
    """Our newest statement."""
    theirs: StatementFacts | None = None
    """The peer's newest statement."""
    fleet: FleetStanding | None = None
    """How fleets bear on trust with the peer; absent if they do not."""
    limits: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that our request or grant places on the peer's calls; absent without any."""
    limits_by_peer: list[ServiceLimits] = dataclasses.field(default_factory=list)
    """The limits that the peer's request or grant places on our calls; absent without any."""
    certificate: KeyCertificate | None = None
    """The peer's latest key certificate; absent if its identity is unprotected."""
    unconfirmed: bool = False
    """Whether our statement is from an earlier key and waits for a confirmation."""
    unconfirmed_by_peer: bool = False
    """Whether the peer's statement waits for its owner's confirmation."""
    terms: RequestTerms | None = None
    """What approving the peer's request would grant; absent unless one is pending."""
    basis: str | None = None
    """Identifies what both sides have signed. A change that names it fails if that has moved
    on."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class TunFacts(Model):
    """This node's TUN interface and its traffic since the daemon started."""

    name: str
    """Its name, such as `homing0`."""
    mtu: int
    """The largest packet size, in bytes."""
    sent_packets: int
    """Packets sent to peers."""
    sent_bytes: int
    """Bytes sent to peers."""
    received_packets: int
    """Packets received from peers."""
    received_bytes: int
    """Bytes received from peers."""
    dropped: dict[str, int]
    """Packets dropped, by reason."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class UnconfirmedStatement(Model):
    """A statement of an earlier key. Until it is confirmed, a consent is void and a refusal
    applies."""

    peer: PeerSummary
    """The peer that it is about."""
    statement: StatementFacts
    """Its terms. A thief can choose the date freely."""
    limits: list[ServiceLimits]
    """The limits that it places on the peer's calls."""
    require: str | None = None
    """The evidence that it requires of the peer."""
    within_policy: bool
    """Whether it gives no more than a fleet's policy allows."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class VerifiedProof(Model):
    """The contents of a valid proof. Anchors are not checked; use `homing verify` for that."""

    schema = "homing.verified_proof/v1"
    entry: AuditEntry
    """The proven entry."""
    owner: str
    """The log's owner, which the caller must compare with the identity that it expects."""
    origin: str
    """The log's name."""
    size: int
    """The number of entries in the checkpoint."""
    cosigned: list[AuditCosignature]
    """The verified cosignatures."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Version(Model):
    """The response to `GET /v1/version`."""

    schema = "homing.version/v1"
    version: str
    """Program version."""
    api_major: int
    """The major version of the local API."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class WithheldMembership(Model):
    """A membership of an earlier key, which this agent does not use until it is confirmed."""

    id: str
    """The fleet's ID."""
    fleet: str
    """The fleet's name, which anyone can choose."""
    tags: list[str]
    """This agent's tags in the fleet."""
    since: datetime
    """When the membership says that it began."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Work(Model):
    """A request, question or task that a stop cuts."""

    kind: str
    """What it is: `request`, `question`, `task`, `stream` if its bytes are not read, or an
    idle `connection`."""
    outgoing: bool
    """Whether this agent is the caller."""
    peer: str | None = None
    """The other side's node ID, if it is known."""
    peer_name: str | None = None
    """The other side's alias or name."""
    service: str | None = None
    """The service that was called, if it is known."""
    method: str | None = None
    """The MCP or A2A method that began it."""
    tool: str | None = None
    """The tool that was called."""
    task: str | None = None
    """The task's ID."""
    unattended: bool
    """Whether its caller has stopped polling or answering, so that a drain does not wait for
    it."""
