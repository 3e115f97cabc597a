//! The contract between the core and the shell: inputs, outputs, stored state and events.
//!
//! Commands, their answers and each protocol's data types are in the submodules. The protocols
//! import this module, which imports only formats.

mod attestation;
pub(crate) mod audience;
mod audit;
mod commands;
mod discovery;
mod fleets;
pub(crate) mod floors;
mod gossip;
mod leads;
mod links;
mod meaning;
mod messages;
mod ports;
mod references;
mod replicas;
mod settings;
mod trust;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use homing_types::pointer::PointerKey;
use homing_types::statement::SignedStatement;
use homing_types::{Certificate, InstanceId, Name, NodeId, Record, RelayRef, Scope, Seq, Wall};

use crate::audit::Fact;
use crate::audit::message::Fork;
pub use crate::ids::{DialId, LinkId, RequestId};
use crate::message::{ByeReason, Message};
pub use attestation::{
    AttestationCommand, AttestationRequest, AttestationView, Challenge, EvidenceStatus, Report,
    ServiceRequirements,
};
pub use audience::Audience;
pub use audit::{CosignError, LogEvent, LogRequest, StoredCheckpoint, WitnessWrite};
pub use commands::{
    Answer, Command, Failure, Layer, OwnDenial, PeerRef, RequestView, Resolution, StorageFault,
};
pub use discovery::{Convergence, DhtContactView, DhtKey, DhtLookup, DhtView};
pub use fleets::{
    Ending, ExposedPorts, FleetCause, FleetChange, FleetCommand, FleetEvent, FleetFailure,
    FleetView, FleetWrite, NameObstacle, Presence, Roster, RosterEntry, TokenRelays,
};
pub use gossip::GossipView;
pub use homing_dht::cluster::{Bounds, Changes, Leaf, Unbounded};
pub use homing_dht::{
    Contact, DhtRole, DhtSettings, Intervals, InvalidValue, Kind, Mode, Reach, Slot,
    Stats as DhtStats, Step,
};
pub use homing_gossip::{GossipSettings, Stats as GossipStats};
pub use leads::{LanRequest, LeadCommand};
pub use links::{DialError, DialTarget, Door, EndpointFacts, LinkUp, MustUpgrade};
pub use meaning::Meaning;
pub use messages::{
    Addressee, Draft, Envelope, FileOffer, FileSource, InboxId, Incoming, MessageCommand,
    MessageEvent, MessageKind, MessageSummary, MessageWrite, MessagesView, Obstacle, Outgoing,
    OutgoingState, Placement, Publication, StoredMessages, StoredReceipt, Stranded, Subscription,
    Verdict,
};
pub use ports::{PortCounts, PortEvent, PortRequest};
pub use references::{
    Holding, Keep, KnownReference, LIFETIME_LASTING, OwnReference, ReferenceCommand,
    ReferenceEvent, ReferenceKey, ReferenceResolution, ReferenceSettings, ReferenceView,
    ReferenceWrite, StoredReferences, Version,
};
pub use replicas::{Availability, Replica, ReplicaHealth};
pub use settings::{PeerHint, REGISTRY_MARK, Settings};
pub use trust::{ShareCommand, ShareOffer, ShareRef, TrustState};

/// An event that the shell passes to the agent.
#[derive(Clone, Debug)]
pub enum Input {
    /// A connection was established; the peer is not authenticated yet.
    LinkUp(LinkUp),
    /// A connection was closed.
    LinkDown {
        /// The closed link.
        link: LinkId,
        /// A human-readable reason.
        reason: String,
    },
    /// A message arrived (already decoded; undecodable ones are [`Input::Garbage`]).
    Message {
        /// The link it arrived on.
        link: LinkId,
        /// The decoded message.
        message: Box<Message>,
    },
    /// A peer sent bytes that could not be decoded.
    Garbage {
        /// The link it arrived on.
        link: LinkId,
    },
    /// The relay through which a link's peer is reached has failed, or has lost that peer.
    LinkInDoubt {
        /// The link, which must now prove that it is alive.
        link: LinkId,
    },
    /// The peer's transport has acknowledged a `Hello` or probe that its agent has yet to answer.
    LinkAlive {
        /// The link, whose peer is busy but not dead.
        link: LinkId,
    },
    /// The streams that share a link's connection have become enough to hold up its messages.
    LinkCrowded {
        /// The link, which should be replaced.
        link: LinkId,
    },
    /// The peer that dialled a link now sends from another address, which the transport does not use.
    LinkMoved {
        /// The link, which still works.
        link: LinkId,
    },
    /// An [`Output::DialBack`] has reached the link's peer.
    DialledBack {
        /// The link on which the peer asked.
        link: LinkId,
        /// The address at which it answered.
        address: SocketAddr,
    },
    /// An [`Output::Dial`] failed.
    DialFailed {
        /// The failed attempt.
        dial: DialId,
        /// The cause of the failure.
        error: DialError,
    },
    /// This node's own reachability changed (or became known).
    Endpoint(Box<EndpointFacts>),
    /// The local user issued a command.
    Command {
        /// The ID to use in the reply.
        request: RequestId,
        /// The command to run.
        command: Command,
    },
    /// An update from this agent's audit log.
    Audit(Box<LogEvent>),
    /// An update from the port prediction sockets.
    Ports(PortEvent),
    /// A timer fired.
    Wakeup,
}

/// An action for the shell; outputs must be performed in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Writes the batch atomically and durably before any later output that depends on it.
    Persist(Batch),
    /// Starts a connection attempt, which ends in [`Input::LinkUp`] or [`Input::DialFailed`] within
    /// 10 s.
    Dial {
        /// The ID of the attempt.
        dial: DialId,
        /// The destination of a dial.
        target: DialTarget,
    },
    /// Sends a message; it is dropped if the link is closed.
    Send {
        /// The link to send on.
        link: LinkId,
        /// The message to send.
        message: Message,
    },
    /// Closes a link after flushing its queued messages.
    Close {
        /// The link to close.
        link: LinkId,
        /// The reason given to the peer.
        reason: ByeReason,
    },
    /// Closes every application stream with a peer because trust has ended.
    Sever {
        /// The peer's node ID.
        peer: NodeId,
    },
    /// Closes the peer's streams that its changed grant no longer covers, including those being
    /// opened.
    Confine {
        /// The peer's node ID.
        peer: NodeId,
        /// The new scope of its grant.
        scope: Scope,
    },
    /// Lets the main door accept an endpoint that a trusted peer has proven to own.
    Admit {
        /// The endpoint key.
        endpoint: InstanceId,
        /// The owner of the endpoint.
        peer: NodeId,
    },
    /// Removes an endpoint from the main door's allow-list and closes its connections.
    Expel {
        /// The endpoint key.
        endpoint: InstanceId,
    },
    /// The answer to a command. Exactly one per [`Input::Command`].
    Reply {
        /// The command being answered.
        request: RequestId,
        /// The result of the command.
        answer: Result<Answer, Failure>,
    },
    /// Reports an event to the user.
    Notify(Event),
    /// Appends a signed entry to the audit log before any later output that announces it.
    Audit {
        /// The time of the entry.
        time: Wall,
        /// The content of the entry.
        fact: Box<Fact>,
    },
    /// An instruction for this agent's audit log.
    AuditLog(LogRequest),
    /// Delivers a request or reply about copies of logs.
    Keeper {
        /// The link on which it arrived.
        link: LinkId,
        /// The authenticated sender, which may be a stranger.
        peer: NodeId,
        /// The message.
        message: Box<crate::audit::history::wire::KeeperMessage>,
    },
    /// One of several links to a peer has closed, and may have taken a request or reply with it.
    LinkReplaced(NodeId),
    /// Delivers a message from another registry.
    Registry {
        /// The authenticated sender, which may be a stranger.
        peer: NodeId,
        /// The encoded message.
        message: Vec<u8>,
    },
    /// Challenges a peer, or applies a changed verdict to open streams.
    Attestation(AttestationRequest),
    /// Checks from a new socket whether a link's peer answers at an address. Only a success is
    /// reported.
    DialBack {
        /// The link on which the peer asked.
        link: LinkId,
        /// The address to try.
        address: SocketAddr,
        /// The key that should answer there.
        endpoint: InstanceId,
    },
    /// An instruction for the port prediction sockets.
    Ports(PortRequest),
    /// Replaces the relays that the transport may use for each fleet, in order of preference.
    FleetRelays(Vec<Vec<RelayRef>>),
    /// Says how many members share this agent's relay, so that they do not all return to it at once.
    RelayCrowd(u32),
    /// Replaces the configured relays, because a fleet has removed one or lists another certificate.
    ConfiguredRelays(Vec<RelayRef>),
    /// Asks for a peer's pointer. One that is found comes back as [`LeadCommand::Pointer`].
    FetchPointer {
        /// The peer that is being dialled.
        peer: NodeId,
        /// The key that its record names.
        key: PointerKey,
    },
    /// An instruction for multicast DNS. What is heard comes back as [`LeadCommand::Note`].
    Lan(LanRequest),
    /// Says that [`Command::Replicas`] may give another answer than before.
    ReplicasChanged,
    /// A grant, policy or membership has changed, so the permits of open streams may differ now.
    PermitsChanged {
        /// The peer that it concerns, or `None` for any.
        peer: Option<NodeId>,
    },
    /// Reports a new, verified record from gossip so that a registry can list it.
    Heard {
        /// The record.
        record: Box<Record>,
        /// The peer that sent it.
        from: NodeId,
        /// The hop count that the sender reported.
        hops: u8,
    },
}

/// Writes that are committed atomically.
pub type Batch = Vec<Write>;

/// One durable change.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "the large variant is rare and batches are short")]
pub enum Write {
    /// This identity's own newest record (its sequence must never be reused).
    OwnRecord(Record),
    /// The newest known record of another identity.
    Record(Record),
    /// Evidence of equivocation: two records of one identity with the same sequence.
    Evidence {
        /// The record seen first.
        first: Record,
        /// The conflicting record.
        second: Record,
    },
    /// The newest trust statement of an ordered pair; replaces the older one.
    Statement(SignedStatement),
    /// Replaces the offers to lend a service.
    ShareOffers(Vec<ShareOffer>),
    /// A local name for a peer.
    Alias {
        /// The local name.
        name: Name,
        /// The peer; `None` removes the alias.
        peer: Option<NodeId>,
    },
    /// Pins a claimed name to a peer on first use.
    Pin {
        /// The claimed name.
        name: Name,
        /// The peer the name is pinned to.
        peer: NodeId,
    },
    /// The last known direct addresses of a trusted peer, or those that this agent has had.
    LastAddresses {
        /// The peer's node ID.
        peer: NodeId,
        /// UDP addresses, most recent first, at most 16.
        direct: Vec<SocketAddr>,
    },
    /// The time of the last message from the peer.
    LastSeen {
        /// The peer's node ID.
        peer: NodeId,
        /// The time on the local clock.
        at: Wall,
    },
    /// Deletes everything about a peer except its latest statements.
    ForgetRecord(NodeId),
    /// Replaces the DHT bootstrap contacts for the next start (best first, at most 64).
    DhtContacts(Vec<Contact<Reach>>),
    /// Replaces an identity's entry in the gossip table.
    GossipEntry {
        /// Its newest record.
        record: Record,
        /// Whether it was registered on this node, which exempts it from eviction.
        local: bool,
    },
    /// Removes an identity from the gossip table.
    ForgetGossip(NodeId),
    /// A change to the outbox, inbox or subscriptions.
    Message(MessageWrite),
    /// A change to the stored fleets.
    Fleet(FleetWrite),
    /// A log that this node witnesses, or evidence about one.
    Witness(WitnessWrite),
    /// A change to this agent's references or to those it keeps for others.
    Reference(ReferenceWrite),
}

/// The state that the shell loads from its store at startup.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// This identity's latest record from an earlier run.
    pub own_record: Option<Record>,
    /// Newest known records (expired ones without a certificate may be left out).
    pub records: Vec<Record>,
    /// Newest statements of every ordered pair.
    pub statements: Vec<SignedStatement>,
    /// The offers to lend a service, oldest first.
    pub share_offers: Vec<ShareOffer>,
    /// Local names for peers.
    pub aliases: Vec<(Name, NodeId)>,
    /// Names pinned on first use.
    pub pins: Vec<(Name, NodeId)>,
    /// Last direct addresses.
    pub last_addresses: Vec<(NodeId, Vec<SocketAddr>)>,
    /// Last seen times.
    pub last_seen: Vec<(NodeId, Wall)>,
    /// DHT contacts from the previous run, best first.
    pub dht_contacts: Vec<Contact<Reach>>,
    /// Gossip entries, each with a flag for records registered on this node.
    pub gossip: Vec<(Record, bool)>,
    /// Messages between agents.
    pub messages: StoredMessages,
    /// The rows written by [`Write::Fleet`].
    pub fleets: BTreeMap<Vec<u8>, Vec<u8>>,
    /// This agent's references and those it keeps for others.
    pub references: StoredReferences,
    /// Heads of others' logs that this node cosigned.
    pub heads: Vec<StoredCheckpoint>,
    /// Evidence of forked logs.
    pub forks: Vec<Fork>,
}

/// An event of interest to users; `docs/reference/events.md` lists the stable names.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A peer's identity was proven on a link.
    PeerConnected {
        /// The peer's node ID.
        peer: NodeId,
        /// The authenticated link.
        link: LinkId,
    },
    /// The last link with a peer is gone.
    PeerDisconnected {
        /// The peer's node ID.
        peer: NodeId,
        /// A human-readable reason.
        reason: String,
    },
    /// A peer restarted or moved and has a new instance key.
    PeerMoved {
        /// The peer's node ID.
        peer: NodeId,
        /// The new record's sequence.
        sequence: Seq,
    },
    /// A peer's key has been replaced, or its address retired.
    KeyChanged {
        /// The peer's node ID.
        peer: NodeId,
        /// The certificate that is now in force.
        certificate: Certificate,
        /// Whether the key that was known so far counts as stolen.
        was_stolen: bool,
    },
    /// Trust with a peer changed.
    TrustChanged {
        /// The peer's node ID.
        peer: NodeId,
        /// The previous state.
        from: TrustState,
        /// The new state.
        to: TrustState,
    },
    /// A peer asks for trust under the name of a fleet's member.
    MemberNameClaimed {
        /// The peer that asks.
        peer: NodeId,
        /// The name.
        name: Name,
        /// The fleet in which it is held.
        fleet: Name,
        /// The member that holds it.
        holder: NodeId,
    },
    /// Trust was recovered from a peer's copy after the local store was lost.
    TrustRestored {
        /// The peer's node ID.
        peer: NodeId,
    },
    /// This agent's record was published with a new sequence.
    Published {
        /// Its sequence.
        sequence: Seq,
        /// The number of links it was sent on.
        links: usize,
    },
    /// A newer instance of this identity runs elsewhere: this one stopped publishing.
    Superseded {
        /// The newer instance.
        by: InstanceId,
    },
    /// An identity signed two different records with the same sequence.
    Equivocation {
        /// The identity that signed both.
        peer: NodeId,
        /// The sequence.
        sequence: Seq,
    },
    /// A log has forked; both signed checkpoints are kept.
    LogForked {
        /// The owner of the log.
        owner: NodeId,
    },
    /// Another identity claims a pinned name.
    NameMoved {
        /// The name.
        name: Name,
        /// The peer the name is pinned to.
        pinned: NodeId,
        /// The identity that now claims it.
        claimant: NodeId,
    },
    /// A record was refused, by us or by a peer, because the clocks differ too much.
    ClockSkew {
        /// The peer, if authenticated.
        peer: Option<NodeId>,
        /// Our clock minus theirs in milliseconds, if known.
        offset_ms: Option<i64>,
    },
    /// A peer was refused, because it speaks another version of the protocol.
    VersionMismatch {
        /// The peer.
        peer: NodeId,
        /// The side whose version is the older one.
        who: MustUpgrade,
    },
    /// A message arrived, was delivered or failed.
    Message(MessageEvent),
    /// A fleet's members, policy or keys changed.
    Fleet(FleetEvent),
    /// A peer's evidence was judged, or its verdict changed.
    Attestation {
        /// The attester.
        peer: NodeId,
        /// The [`EvidenceStatus::label`] of the verdict.
        state: &'static str,
        /// The reason for the verdict.
        reason: String,
    },
    /// A reference was published, renewed or changed.
    Reference(ReferenceEvent),
    /// A peer violated the protocol.
    Misbehaviour {
        /// The link it arrived on.
        link: LinkId,
        /// A description of the violation.
        what: String,
    },
}
