//! The only way in which one part of the agent affects another.

use std::net::SocketAddr;

use homing_types::fleet::{FleetId, MemberName, Membership};
use homing_types::{Generation, InstanceId, Mono, Name, NodeId, Record, RelayRef, Service};

use super::authorization::Call;
use super::context::Outcome;
use super::protocols::dht::Purpose;
use crate::io::floors::Floors;
use crate::io::{Command, DialId, DialTarget, LinkId, PeerRef, RequestId, TrustState};
use crate::links::PeerIdentity;
use crate::links::redial::Goal;
use crate::message::{ByeReason, Candidates, LookupKey, Message};
use crate::records::own::PendingRecord;
use crate::resolve::RunningLookup;
use homing_dht::{DhtCommand, Item, Reach, Report};

/// Something that has happened (a past tense), or work for the part that owns it (an imperative).
///
/// Every part sees every change, after the function that queued it has returned. A part that must
/// continue after the others have reacted queues a second change for itself.
pub(crate) enum Change {
    // This run.
    /// The agent was created.
    Started,
    /// The agent is about to stop, and can still send.
    StopRequested,
    /// The agent has stopped for good.
    Stopped,
    /// The host's network changed, so any link may be dead.
    NetworkChanged,
    /// The host may have been suspended.
    Resumed,
    /// This agent's addresses or relays changed. It has `moved` if one address replaced another.
    EndpointChanged { came_online: bool, moved: bool },
    /// A new record of this agent was persisted.
    OwnRecordPublished,
    /// A restriction raised the trust floor. The record that states it has been persisted.
    FloorRaised { floors: Floors, record: Option<Box<PendingRecord>> },
    /// The memberships for this agent's next record changed.
    OwnMembershipsChanged(Vec<Membership>),
    /// A newer instance of this identity was seen.
    Superseded,
    /// Another instance of this identity sent a valid `Hello`.
    OwnInstanceGreeted { link: LinkId, record: Box<Record> },
    /// A relay or peer connected to this superseded run, so the host is online.
    StandbyReached,

    // Links.
    /// A `Hello` was valid, and its record has been stored.
    HelloVerified { link: LinkId, identity: PeerIdentity },
    /// A link was authenticated.
    LinkUp { link: LinkId, peer: NodeId },
    /// An authenticated peer announced its roles again.
    HelloRepeated { link: LinkId, peer: NodeId, stopped_serving: bool },
    /// A DHT-only link became an ordinary one.
    LinkPromoted { link: LinkId, peer: NodeId },
    /// An authenticated link closed.
    LinkDown { link: LinkId, peer: NodeId, was_stable: bool, was_last: bool, had_bye: bool },
    /// The main door, preferred link or membership of a peer may have changed.
    PeerChanged(NodeId),
    /// A link to the peer was probed, began or ceased to be suspect, or changed its kind of path.
    LivenessChanged(NodeId),
    /// This agent or a linked peer began or ceased to drain, or to have a target down.
    AvailabilityChanged(NodeId),
    /// A seed has reported that a member drained, and stopped this long ago.
    StopReported { peer: NodeId, ago: std::time::Duration },
    /// A message that expects an answer was sent to the peer.
    RequestSent(NodeId),
    /// A link carried a message that its protocol could not read.
    GarbageReceived(LinkId),
    /// A statement showed that a peer's clock differs from ours.
    ClockSkewed { peer: NodeId, offset_ms: i64 },
    /// Close a link and tell the peer why.
    CloseLink(LinkId, ByeReason),
    /// Turn a DHT-only link into an ordinary one.
    PromoteLink(LinkId),
    /// Probe a peer's links with a short deadline.
    ProbePeer(NodeId),
    /// Find out within seconds whether a peer's links still work.
    DoubtPeer(NodeId),
    /// Send our candidates to a peer that is admitted, unless it has them.
    SendCandidates(NodeId),
    /// A peer that is not admitted has sent its candidates.
    CandidatesOffered(NodeId),
    /// Give a message to its protocol again, because what it was waiting for has happened.
    Redeliver { link: LinkId, peer: NodeId, message: Box<Message> },

    // Introductions.
    /// Ask for a member's welcome, as this dial. `IntroductionEnded` follows.
    RequestIntroduction { dial: DialId, peer: NodeId },
    /// A request for a welcome was answered or given up.
    IntroductionEnded(DialId),
    /// A host has signed where its main door is.
    HostIntroduced { peer: NodeId, candidates: Box<Candidates> },
    /// It is a caller's turn to be admitted, and its record has been stored.
    IntroductionRequested(NodeId),
    /// A caller has proven the key of its main door.
    CallerIntroduced { peer: NodeId, endpoint: InstanceId },
    /// A relay or a stand-in has told a member's addresses.
    AddressesFound { peer: NodeId, direct: Vec<SocketAddr> },

    // Working keys.
    /// A working key's `Hello` was valid. `HelloVerified` follows unless that key has been replaced.
    WorkingKeyGreeted { link: LinkId, identity: PeerIdentity, generation: Generation },
    /// A peer's newest record is of a later generation. `RecordAccepted` follows.
    KeyReplaced { record: Box<Record>, was_stolen: bool },
    /// The relays have answered about a peer's key, or have had their time.
    KeyChecked(NodeId),
    /// A peer returned a statement or membership that this identity signed in this epoch.
    EpochReturned(Generation),
    /// Ask the relays about a peer's key. `KeyChecked` follows.
    CheckKey(NodeId),
    /// Handle a message that arrived while its link waited for such a check.
    Release { link: LinkId, message: Box<Message> },

    // Dials.
    /// A dial led to an authenticated link.
    DialSucceeded { dial: DialId, peer: NodeId },
    /// One side has turned down the link of a dial before it was authenticated.
    DialRefused(DialId),
    /// Such a link has ended for another reason, as when its peer stops.
    DialCutShort(DialId),
    /// A dial led to this very instance.
    DialledSelf(DialId),
    /// The set of peers that should be connected was brought up to date.
    GoalsReviewed,
    /// A peer began or ceased to be a goal or a seed, or its dials began, ended or failed.
    GoalChanged(NodeId),
    /// A reason to stay linked to a peer, or to watch it, may have come or gone.
    NeedChanged(NodeId),
    /// A command has started to wait for a link to the peer.
    PeerNeeded(NodeId),
    /// Dial a peer's other routes now, because its relay is late.
    DialAgain(NodeId),
    /// Dial once.
    Dial(Goal, DialTarget),
    /// A peer has sent notices or a digest, which may change the relays to link to.
    LedgersCompared,
    /// This agent has published a list with a new relay, which must learn the fleet's ledger.
    RelayListed(FleetId, RelayRef),

    // Records and names.
    /// A verified record arrived. It may be old, or one of this identity.
    RecordFound { record: Box<Record>, from: Option<LinkId> },
    /// A peer returned an outdated record of this identity, which changes nothing.
    EarlierRecordFound(Box<Record>),
    /// A record of this identity has arrived that was signed with another home, or a later copy.
    OtherHomeFound(Box<Record>),
    /// Another run has these floors, of which some are new here.
    FloorInherited(Floors),
    /// The next record needs these marks of restrictions.
    MarksChanged(Vec<u8>),
    /// A peer's newest record names a new instance. `RecordAccepted` follows.
    PeerMoved(Box<Record>),
    /// A peer's record was newer than the known one, and has replaced it.
    RecordAccepted { record: Box<Record>, from: Option<LinkId> },
    /// Another part's batch has persisted a peer's record.
    RecordSaved(NodeId),
    /// Expired records were dropped, and all that was stored about these peers.
    RecordsSwept(Vec<NodeId>),
    /// A record, which may have memberships, passed through gossip.
    MembershipsSeen(Box<Record>),
    /// This agent became a gossip leaf, or stopped being one.
    GossipRoleChanged,
    /// Gossip brought a record that answers a running lookup.
    FoundInGossip(LookupKey),
    /// A lookup ended; `lookup` is `None` if it could not start.
    LookupEnded { key: LookupKey, lookup: Option<Box<RunningLookup>> },
    /// Start or join a lookup. `LookupEnded` always follows.
    LookUp(LookupKey),
    /// Tie a name to a peer.
    Pin(Name, NodeId),
    /// A name without a fleet has led to this member for the first time.
    ShortNameUsed(MemberName, NodeId),
    /// The user has told this agent to forget what a name stands for.
    AliasRemoved(Name),

    // Access.
    /// A statement was signed or received.
    StatementsChanged(NodeId),
    /// The state of pairwise trust changed. If it ended, the peer's streams have been closed.
    TrustChanged { peer: NodeId, from: TrustState, to: TrustState },
    /// A consent from before a join was signed again as one that narrows the policy.
    GrantNarrowed(NodeId),
    /// A peer's membership changed. Without a peer, anyone's access may have changed.
    AccessChanged(Option<NodeId>),
    /// This run has stopped waiting for the removals that it has missed.
    CaughtUp,
    /// A fellow member was admitted to the main door.
    ContactAdded(NodeId),
    /// A member that is not trusted pairwise lost its admission, and its streams have been closed.
    ContactDropped(NodeId),
    /// A fleet has removed a member.
    MemberRemoved(NodeId),
    /// A grant or policy permitted a stream.
    StreamPermitted { peer: NodeId, service: Service },
    /// A peer met a requirement that it had not met before.
    EvidenceAccepted(NodeId),
    /// Watch a service's requirement for a peer from now on.
    TrackService { peer: NodeId, service: Service },
    /// Ask a peer for evidence.
    Challenge(NodeId),
    /// Keep a call until the peer's evidence arrives.
    HoldCall(NodeId, Call),

    // The DHT.
    /// This agent started or stopped serving.
    DhtRoleChanged,
    /// This client reached a server that may lack its values.
    DhtRejoined,
    /// A dial for the DHT failed.
    DhtDialFailed(NodeId),
    /// A DHT command ended.
    DhtDone {
        purpose: Purpose,
        outcome: Box<homing_dht::Outcome<Reach, Item>>,
        report: Box<Report>,
    },
    /// This node's registry holds a record, which belongs in the DHT.
    RecordRegistered(Box<Record>),
    /// Run a DHT command, if the DHT is enabled.
    RunInDht(Purpose, Box<DhtCommand<Reach, Item>>),

    // Commands.
    /// A command's peer is known, so the part that owns the command runs it.
    CommandResolved { request: RequestId, peer: NodeId, command: Box<Command> },
    /// A lender has granted a claim, so this agent consents in turn. It `starts_over` if its own
    /// statement was not in force before that grant.
    ClaimGranted { request: RequestId, peer: NodeId, service: Service, starts_over: bool },
    /// A command has its result.
    Finished { request: RequestId, outcome: Box<Outcome> },
    /// Ask this agent's fleets about a command's peer. `Locate` follows.
    FindMember { request: RequestId, reference: PeerRef, command: Box<Command>, ends: Mono },
    /// Resolve a command's peer in the ordinary way, and run the command.
    Locate { request: RequestId, command: Box<Command>, ends: Mono },
    /// Answer a `Resolve` command with the record that is known now.
    AnswerWithRecord { request: RequestId, peer: NodeId },
}

impl Change {
    /// Returns the peer about which something is different now. Parts note it, and look only at
    /// such peers when they tick.
    pub(crate) fn peer(&self) -> Option<NodeId> {
        match self {
            Self::LinkUp { peer, .. }
            | Self::HelloRepeated { peer, .. }
            | Self::LinkPromoted { peer, .. }
            | Self::LinkDown { peer, .. }
            | Self::StopReported { peer, .. }
            | Self::DialSucceeded { peer, .. }
            | Self::TrustChanged { peer, .. }
            | Self::StreamPermitted { peer, .. }
            | Self::CommandResolved { peer, .. }
            | Self::PeerChanged(peer)
            | Self::LivenessChanged(peer)
            | Self::AvailabilityChanged(peer)
            | Self::KeyChecked(peer)
            | Self::GoalChanged(peer)
            | Self::NeedChanged(peer)
            | Self::PeerNeeded(peer)
            | Self::StatementsChanged(peer)
            | Self::GrantNarrowed(peer)
            | Self::ContactAdded(peer)
            | Self::ContactDropped(peer)
            | Self::EvidenceAccepted(peer)
            | Self::LookupEnded { key: LookupKey::NodeId(peer), .. }
            | Self::Pin(_, peer) => Some(*peer),
            Self::KeyReplaced { record, .. }
            | Self::PeerMoved(record)
            | Self::RecordAccepted { record, .. } => Some(record.node_id()),
            Self::AccessChanged(peer) => *peer,
            _ => None,
        }
    }

    /// Returns whether the parts must tick after this change. The exceptions are frequent, and cause
    /// another change when they matter.
    pub(crate) fn needs_tick(&self, me: NodeId) -> bool {
        match self {
            Self::RecordFound { record, .. } => record.node_id() == me,
            Self::MembershipsSeen(_)
            | Self::EarlierRecordFound(_)
            | Self::EpochReturned(_)
            | Self::Dial(Goal::Dht(_), _) => false,
            _ => true,
        }
    }

    /// Offers a verified record that did not arrive on a link of its own.
    pub(crate) fn record_found(record: Record) -> Self {
        Self::RecordFound { record: Box::new(record), from: None }
    }

    pub(crate) fn run_in_dht(purpose: Purpose, command: DhtCommand<Reach, Item>) -> Self {
        Self::RunInDht(purpose, Box::new(command))
    }
}
