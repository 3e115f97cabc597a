//! Local commands, their answers and their failures.

use std::time::Duration;

use homing_types::attestation::Requirement;
use homing_types::fleet::{MemberName, TagRef};
use homing_types::permit::GrantLimits;
use homing_types::record::CardRef;
use homing_types::statement::SignedStatement;
use homing_types::{
    Address, InstanceId, MessageId, Name, NodeId, Record, Scope, Service, ServiceProtocols, Wall,
};

use super::Mode;
use super::audit::CosignError;
use super::{
    DhtKey, DhtLookup, DialTarget, Draft, FleetCommand, FleetFailure, Holding, LinkId,
    MessageCommand, PeerHint, ReferenceCommand, ReferenceKey, ReferenceResolution, ReferenceView,
    Replica, Roster, ShareCommand, TrustState,
};
use crate::audit::history::wire::KeeperMessage;
use crate::audit::message::{Cosigned, Submission};
use crate::message::{ClaimRefusal, Refusal};

/// A reference to a peer as a user writes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerRef {
    /// A full node ID.
    NodeId(NodeId),
    /// A permanent address.
    Address(Address),
    /// An alias, a claimed name or a unique node ID prefix of at least 8 digits.
    Name(Name),
    /// The holder of a name in a fleet.
    Member(MemberName),
}

impl std::fmt::Display for PeerRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PeerRef::NodeId(id) => id.fmt(f),
            PeerRef::Address(address) => address.fmt(f),
            PeerRef::Name(name) => name.fmt(f),
            PeerRef::Member(name) => name.fmt(f),
        }
    }
}

impl std::str::FromStr for PeerRef {
    type Err = homing_types::name::LabelError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(id) = text.parse() {
            return Ok(PeerRef::NodeId(id));
        }
        if let Ok(address) = text.parse() {
            return Ok(PeerRef::Address(address));
        }
        text.parse().map(PeerRef::Member).or_else(|_| text.parse().map(PeerRef::Name))
    }
}

/// A local command; read-only queries are methods of `Agent` instead.
#[derive(Clone, Debug)]
pub enum Command {
    /// Requests trust from a peer and grants ours.
    Handshake {
        /// The target peer.
        peer: PeerRef,
        /// The reason shown to the peer's owner.
        reason: Option<String>,
        /// The services to cover; `None` means all.
        services: Option<Vec<Service>>,
        /// The lifetime of the grant; `None` means until revoked.
        lifetime: Option<Duration>,
    },
    /// Approves a pending request.
    Approve {
        /// The requesting peer.
        peer: PeerRef,
        /// The services to allow; `None` means those requested.
        services: Option<Vec<Service>>,
        /// The lifetime of the grant; `None` means as requested.
        lifetime: Option<Duration>,
    },
    /// Rejects a pending request.
    Reject {
        /// The requesting peer.
        peer: PeerRef,
    },
    /// Revokes trust.
    Revoke {
        /// The target peer.
        peer: PeerRef,
    },
    /// Cancels our statements about a member, so that the fleet's policy decides.
    ResetTrust {
        /// The member.
        peer: PeerRef,
    },
    /// Runs a handshake or approval whose grant replaces the policy, even for a fellow member.
    BeyondPolicy(Box<Command>),
    /// Runs a handshake or approval whose grant limits the calls to some services. Other services
    /// keep their limits, unless none is listed.
    Limited(GrantLimits, Box<Command>),
    /// Runs a handshake or approval that opens exactly these services of this agent, which may be
    /// none. The handshake's own list then only says what it asks for.
    Offering(Vec<Service>, Box<Command>),
    /// Runs an approval that answers only the request with this [ID](crate::view::RequestView::id).
    /// Without an ID it answers none, and only changes a grant that is in force.
    Answering(Option<String>, Box<Command>),
    /// Works out a handshake, approval, rejection, revocation or reset, and changes nothing. If it
    /// would change something, the answer is [`Answer::WouldSign`].
    DryRun(Box<Command>),
    /// Lends or borrows a service.
    Share(ShareCommand),
    /// Looks up a peer's current record.
    Resolve {
        /// The target peer.
        peer: PeerRef,
        /// The maximum time to wait.
        timeout: Duration,
    },
    /// Measures the round trip to a trusted peer.
    Ping {
        /// The target peer.
        peer: PeerRef,
        /// The maximum time to wait.
        timeout: Duration,
    },
    /// Establishes a link with a trusted peer so that streams can be opened.
    Connect {
        /// The target peer.
        peer: PeerRef,
        /// The service that will be opened; checked by the peer, used here for early errors.
        service: Service,
        /// The maximum time to wait.
        timeout: Duration,
    },
    /// Checks whether a peer may use a local service.
    Authorize {
        /// The endpoint that the transport authenticated.
        endpoint: InstanceId,
        /// The requested service.
        service: Service,
    },
    /// Queues a message for a trusted peer until it is delivered.
    Send {
        /// The recipient.
        peer: PeerRef,
        /// The message to send.
        draft: Draft,
    },
    /// Manages the inbox, outbox and topics.
    Messages(MessageCommand),
    /// Joins, administers or lists a fleet.
    Fleet(FleetCommand),
    /// Sets or removes a local name for a peer.
    Alias {
        /// The name.
        name: Name,
        /// The peer; `None` removes the alias.
        peer: Option<PeerRef>,
    },
    /// Switches the DHT mode without losing stored values or running lookups.
    DhtMode(Mode),
    /// Queries the DHT directly, bypassing the other layers.
    DhtLookup {
        /// The key to look up.
        key: DhtKey,
        /// The maximum time to wait.
        timeout: Duration,
    },
    /// Publishes, renews, withdraws or keeps a reference.
    Reference(ReferenceCommand),
    /// Looks up the latest version of a reference.
    ResolveReference {
        /// The requested reference.
        key: ReferenceKey,
        /// The maximum time to wait.
        timeout: Duration,
    },
    /// Replaces the keys for which trackers list this agent as a holder.
    Hold(std::collections::BTreeSet<Holding>),
    /// Asks the trackers which running members hold a key, and let this agent use `content`.
    FindHolders(Holding),
    /// Adds a peer to join through.
    AddPeer(PeerHint),
    /// Says where a peer may be.
    Lead(super::LeadCommand),
    /// Replaces the advertised services.
    SetServices(Vec<Service>),
    /// Replaces the advertised services, and what the record says about each.
    DescribeServices {
        /// The services that are meant to outlast this run.
        lasting: Vec<Service>,
        /// The others, which end with the programs that hold them.
        held: Vec<Service>,
        /// What they speak.
        protocols: ServiceProtocols,
    },
    /// Sets or removes the agent card in the record.
    SetCard(Option<CardRef>),
    /// Publishes the record under a new sequence, so that peers drop what they have cached with it.
    RenewRecord,
    /// Replaces the addresses that the setting `public_address` stands for.
    SetPublicAddresses(Vec<std::net::SocketAddr>),
    /// Tells peers that this agent takes no new calls, or takes them again.
    SetDraining(bool),
    /// Tells peers which of the services in the record have a target that is down.
    SetDown(Vec<Service>),
    /// Lists the members with a tag that the policy lets this agent call.
    Replicas {
        /// The tag.
        tag: TagRef,
        /// The service to call; `None` stands for pings and messages.
        service: Option<Service>,
        /// How long to wait for a relay's list, if this agent has none yet.
        timeout: Duration,
    },
    /// Reports on evidence or changes what is required.
    Attestation(super::AttestationCommand),
    /// Works like [`Command::Approve`] and replaces the grant's requirement.
    ApproveIf {
        /// The peer to approve.
        peer: PeerRef,
        /// The services to allow; `None` means those requested.
        services: Option<Vec<Service>>,
        /// The lifetime of the grant; `None` means as requested.
        lifetime: Option<Duration>,
        /// The evidence that the peer must present, if any.
        requirement: Option<Requirement>,
    },
    /// Spreads a record that this node's registry accepted, by gossip and in the DHT.
    Offer {
        /// The record, verified.
        record: Box<Record>,
    },
    /// Publishes a batch of registered records with one write. Skips expired records.
    OfferBatch(Vec<Record>),
    /// Loads stored gossip entries after startup. The flag marks records registered on this node.
    RestoreGossip(Vec<(Record, bool)>),
    /// Cosigns a log head submitted to this node's registry if it is consistent with the previous
    /// one.
    Cosign(Box<Submission>),
    /// Makes a member a witness of this agent's log whenever the two are linked.
    Witness {
        /// Its position in the settings. It replaces the member that had the same name before.
        slot: usize,
        /// The member.
        peer: NodeId,
    },
    /// Sends a request or reply about copies of logs; nothing changes if there is no link.
    Keeper {
        /// The receiver.
        peer: NodeId,
        /// For a reply, the link of the request, since two instances may overlap in a move.
        link: Option<LinkId>,
        /// The message.
        message: Box<KeeperMessage>,
    },
    /// Replaces the registries to which this node keeps a link.
    LinkRegistries(std::collections::BTreeSet<NodeId>),
    /// Sends a message to another registry; nothing changes if there is no link.
    Registry {
        /// The receiver.
        peer: NodeId,
        /// The encoded message.
        message: Vec<u8>,
    },
    /// Probes every link after a network change.
    NetworkChanged,
    /// Puts the unconfirmed statements about these peers back into force.
    ConfirmStatements(Vec<NodeId>),
    /// Spreads the tombstone that retires this identity or another one.
    Retire(Box<Record>),
    /// Closes every link; the shell stops after the reply.
    Stop,
}

/// Answers to commands that succeeded.
#[derive(Clone, Debug)]
pub enum Answer {
    /// An event of a topic was published.
    Event(super::Publication),
    /// The trust state after the command.
    Trust {
        /// The peer.
        peer: NodeId,
        /// The current trust state.
        state: TrustState,
        /// Whether this command changed anything.
        changed: bool,
    },
    /// The statement that the command would sign. It has been neither stored nor sent.
    WouldSign(Box<SignedStatement>),
    /// The service that the peer has lent, or why it has not.
    Borrowed(Result<Service, ClaimRefusal>),
    /// The record and how it was found.
    Resolved(Box<Resolution>),
    /// The other identity that has answered at a pointer, if any.
    Met(Option<NodeId>),
    /// The peer answered.
    Pinged {
        /// The peer.
        peer: NodeId,
        /// Round trip.
        rtt: Duration,
        /// The link that carried the ping.
        link: LinkId,
    },
    /// A link with the peer's main door is established.
    Connected {
        /// The peer.
        peer: NodeId,
        /// The link; `None` if the peer is this agent.
        link: Option<LinkId>,
        /// The endpoint to open streams to.
        target: DialTarget,
    },
    /// The peer may use the service.
    Authorized {
        /// The owner of the endpoint.
        peer: NodeId,
    },
    /// The result of a DHT lookup.
    DhtLookup(Box<DhtLookup>),
    /// A page of a fleet's members.
    Roster(Box<Roster>),
    /// The members that can stand for a tag.
    Replicas(Vec<Replica>),
    /// The message is stored in the outbox.
    Sent {
        /// The recipient.
        peer: NodeId,
        /// Its ID.
        id: MessageId,
    },
    /// The event was queued for the topic's subscribers.
    Published {
        /// The number of subscribers.
        peers: usize,
    },
    /// The current state of a reference.
    Reference(Box<ReferenceView>),
    /// The latest version of a reference.
    ReferenceResolved(Box<ReferenceResolution>),
    /// The holders of a key, the earliest last; `None` if no tracker has answered.
    Holders(Option<Vec<NodeId>>),
    /// A stored cosignature, or the reason for refusing one.
    Cosigned(Result<Box<Cosigned>, CosignError>),
    /// The command succeeded.
    Done {
        /// Whether anything changed.
        changed: bool,
    },
}

/// A resolved record and how it was found.
#[derive(Clone, Debug)]
pub struct Resolution {
    /// The verified record.
    pub record: Record,
    /// The layer that returned it.
    pub layer: Layer,
    /// How long ago it was issued.
    pub age: Duration,
    /// Time spent in each layer that was asked.
    pub spent: Vec<(Layer, Duration)>,
    /// The neighbour that answered, for [`Layer::Neighbours`].
    pub from: Option<NodeId>,
    /// The number of nodes that had returned the record when the lookup ended, for [`Layer::Dht`].
    pub replicas: Option<u32>,
}

/// The resolution layers, in the order they are queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    /// The local table of agents.
    Local,
    /// The local gossip table.
    Gossip,
    /// The tables of connected neighbours.
    Neighbours,
    /// The DHT, for agents that take part in it.
    Dht,
}

/// Why a command failed.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// No layer found the peer.
    NotFound {
        /// The name, address or node ID that was looked up.
        what: String,
        /// The number of neighbours queried.
        asked: usize,
    },
    /// Several identities claim the name.
    Ambiguous {
        /// The name.
        name: Name,
        /// The identities that claim it.
        claimants: Vec<NodeId>,
    },
    /// The name is pinned to one identity and now claimed by another.
    NameMoved {
        /// The name.
        name: Name,
        /// The peer the name is pinned to.
        pinned: NodeId,
        /// The identity that now claims it.
        claimant: NodeId,
    },
    /// No identity has proven that this endpoint is its own.
    Unproven {
        /// The endpoint.
        endpoint: InstanceId,
    },
    /// The peer is not trusted.
    NotTrusted {
        /// The peer.
        peer: NodeId,
        /// The current trust state.
        state: TrustState,
    },
    /// The peer refused.
    Refused {
        /// The peer.
        peer: NodeId,
        /// The peer's reason.
        refusal: Refusal,
    },
    /// Trust exists but does not cover the service.
    ScopeDenied {
        /// The peer.
        peer: NodeId,
        /// The service.
        service: Service,
        /// The scope of the grant.
        scope: Scope,
    },
    /// The peer has no pending request.
    NoRequest {
        /// The peer as given.
        what: String,
    },
    /// The peer's request is not the one that [`Command::Answering`] names.
    RequestChanged {
        /// The peer as given.
        what: String,
    },
    /// Widening a member's full grant takes [`Command::BeyondPolicy`].
    BeyondPolicy {
        /// The member.
        peer: NodeId,
    },
    /// The peer is known but does not answer.
    Offline {
        /// The peer.
        peer: NodeId,
        /// The time of the last message from the peer.
        last_seen: Option<Wall>,
        /// Descriptions of the routes that were tried.
        tried: Vec<String>,
    },
    /// Neither a relay nor an address is known for the peer.
    NoRoute {
        /// The peer.
        peer: NodeId,
        /// A description of what is missing.
        missing: String,
    },
    /// The time ran out while this agent, a relay or the peer was evidently still at work. That
    /// work goes on for a moment, so that the same command can take it up again.
    Busy {
        /// What the command was waiting for.
        what: String,
    },
    /// The command timed out.
    Timeout {
        /// The operation that timed out.
        what: String,
    },
    /// The command cannot target this agent itself.
    Myself,
    /// This agent may not call a service of its own, although no rule denies it.
    OwnService {
        /// The service.
        service: Service,
        /// What is in the way.
        cause: OwnDenial,
    },
    /// The peer's owner has ended its address for good.
    Retired {
        /// The peer's node ID.
        peer: NodeId,
    },
    /// A membership is invalid, or a fleet's policy denies access.
    Fleet(Box<FleetFailure>),
    /// The peer lacks the attestation evidence that this agent requires.
    Unattested {
        /// The attester.
        peer: NodeId,
        /// A description of the problem.
        reason: String,
    },
    /// A newer instance of this identity is running elsewhere.
    Superseded {
        /// The newer instance.
        by: InstanceId,
    },
    /// A limit was reached.
    Limit {
        /// The name of the limit.
        what: &'static str,
        /// Its value.
        max: usize,
    },
    /// An argument is invalid.
    Invalid(String),
    /// The reference has expired or was withdrawn.
    ReferenceOver {
        /// The requested reference.
        what: String,
        /// When it expired, or `None` if it was withdrawn.
        ends: Option<Wall>,
    },
    /// The command needs the store, which cannot be written at the moment.
    Storage {
        /// The cause of the failure.
        fault: StorageFault,
        /// Whether the change took effect in memory and is waiting to be saved.
        applied: bool,
    },
    /// The configuration disables this feature.
    Disabled {
        /// The disabled feature.
        what: &'static str,
    },
}

/// A storage failure that may clear without a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageFault {
    /// No space is left.
    #[error("the disk is full")]
    Full,
    /// Another process holds the write lock.
    #[error("the database is locked by another program")]
    Busy,
    /// Writing is not permitted.
    #[error("the database or its file system is read-only")]
    ReadOnly,
    /// Any other I/O error, including an exceeded quota.
    #[error("the disk reported an I/O error, or a quota was exceeded")]
    Io,
}

/// What an approval without options would grant to a peer that has asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestView {
    /// A digest of the requester and of all the terms.
    pub id: String,
    /// The services that the peer would gain.
    pub scope: Scope,
    /// The limits on its calls to them.
    pub limits: GrantLimits,
    /// When the grant would end at the latest.
    pub expires: Option<Wall>,
    /// How long the grant that it renews was given for, and so how long it would last at most.
    pub length: Option<Duration>,
    /// The evidence that the peer would have to present.
    pub require: Option<String>,
    /// The evidence that the peer requires of this agent.
    pub required_by_peer: Option<String>,
}

/// Why an agent may not call its own service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnDenial {
    /// Its programs are confined to the mesh, and it has no policy that could allow the call.
    Sandboxed,
    /// The service requires attestation, which an agent does not give to itself.
    NeedsEvidence,
}
