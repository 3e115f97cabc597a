//! The fleet protocol as a state machine. See `docs/design/fleets.md`.
//!
//! | module | job |
//! |---|---|
//! | `sync` | hellos, and the replication of ledgers |
//! | `own`, `basis` | joining, renewing and leaving, and the invitation that this agent uses |
//! | `own_name`, `transfers` | a change of its name, and a later token after a rename or retag |
//! | `counters` | counting an invitation's uses |
//! | `confirmations` | the way of unconfirmed members to a signer, and of its confirmations back |
//! | `custody` | a relay that looks after a fleet |
//! | `copies` | the memberships that members keep for a relay |
//! | `stand_ins`, `roster` | the members that answer for a relay while it is away, and what they hold |
//! | `census` | whether a relay's list of members is complete |
//! | `members`, `directory` | the known memberships and their names |
//! | `titles`, `short_names` | the role that a name belongs to, and the fleet in which it was first used |
//! | `insiders` | who is told of the members |
//! | `lookups`, `queries`, `listings`, `watches` | lookups and the roster, and the later changes of a name |
//! | `status`, `suspects` | whether a member runs and takes calls |
//! | `tags`, `tag_watchers`, `tag_digests` | the members with a tag, for a caller, on its relay, and after a new link |
//! | `peering` | what carriers tell each other about members |
//! | `departures` | members that leave |
//! | `relays` | the relays to use and to peer with |
//! | `access`, `publishers` | read-only questions, such as who may use what |
//! | `rows`, [`wire`] | the stored and the transmitted form |
//!
//! Links and streams are not handled here; `agent::fleets` applies the verdicts to them.

mod access;
mod basis;
mod census;
mod confirmations;
mod copies;
mod counters;
mod custody;
mod departures;
mod directory;
mod insiders;
pub mod limits;
mod listings;
mod lookups;
mod meanings;
mod members;
mod offers;
mod own;
mod own_name;
mod page;
mod peering;
mod publishers;
mod queries;
mod relays;
mod replica_log;
mod roster;
mod rows;
mod short_names;
mod stand_ins;
mod status;
mod succession;
mod suspects;
mod sync;
mod tag_digests;
mod tag_watchers;
mod tags;
mod titles;
mod transfers;
mod watches;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use homing_types::fleet::{FleetId, Ledger, Membership, NoticeId, confirmer_keys};
use homing_types::{
    Generation, IdentityKey, Mono, Name, NodeId, Now, PublicKey, Record, RelayRef, Service, Wall,
};

use crate::deadlines::Deadlines;
use crate::io::{
    Availability, Failure, FleetCause, FleetChange, FleetEvent, FleetFailure, FleetWrite,
    RequestId, Roster,
};
pub use basis::{assigned_name, is_provisional, replacement};
use directory::Directory;
use limits::ROUND;
pub use members::{Affected, Interest};
pub use offers::Callers;
pub use queries::Need;
pub use relays::in_use::relays_in_use;
pub use relays::{RelayCandidates, stored_relay_candidates};
pub use rows::stored_memberships;
pub(crate) use stand_ins::choose_for_token;
pub use stand_ins::return_spread;
pub use status::Status;
use wire::{Exchange, FleetMessage};

/// The fleets that one node has joined, administers or carries.
pub struct Fleets {
    key: IdentityKey,
    me: NodeId,
    /// Whether this node carries the fleets of its peers.
    public: bool,
    /// The keys with which a public node confirms the members of the fleets that trust one of them.
    confirmers: Vec<IdentityKey>,
    /// The name for a join without one.
    default_name: Option<Name>,
    /// The name in this agent's settings.
    configured_name: Option<Name>,
    software: String,
    exposed_ports: crate::io::ExposedPorts,
    /// The services that the owner has chosen to offer to a fleet; `None` for all.
    offers: BTreeMap<FleetId, Option<Vec<Service>>>,
    /// The fleets for which that was chosen in this run, and so is not from an old backup.
    fresh_offers: BTreeSet<FleetId>,
    fleets: BTreeMap<FleetId, Box<Fleet>>,
    /// Fleets whose memberships must not be recovered from peers.
    left: BTreeSet<FleetId>,
    /// The fleets that a working key took back from a peer's copy.
    recovered: BTreeSet<FleetId>,
    /// The memberships of earlier keys that wait for the owner's confirmation.
    withheld: BTreeMap<FleetId, Membership>,
    /// This agent's proofs that it holds a signing key.
    key_proofs: BTreeMap<FleetId, Vec<u8>>,
    /// The fleet in which each name was first used without a fleet's name.
    short_names: BTreeMap<Name, short_names::ShortName>,
    /// The identities admitted by each invitation that this node counts.
    uses: BTreeSet<(FleetId, PublicKey, NodeId)>,
    peers: BTreeMap<NodeId, Peer>,
    /// The relays in each fleet's token. The fleet may not be known yet.
    token_relays: BTreeMap<FleetId, crate::io::TokenRelays>,
    /// The ledgers as announcements have extended them, until the stored ones list the same relays.
    announced: BTreeMap<FleetId, Ledger>,
    /// The peers that are seeds, public nodes or administrators. A carrier has thousands of others,
    /// which it must not go through for each join.
    hubs: BTreeSet<NodeId>,
    /// The peers that have looked up each name.
    watchers: watches::Watchers,
    tag_watchers: tag_watchers::TagWatchers,
    /// The number of pages of tags that have been requested.
    tag_queries: u64,
    replica_log: replica_log::ReplicaLog,
    /// What this agent says about the calls that it takes.
    availability: Availability,
    affected: Affected,
    /// Members that are exempt from eviction.
    pinned: BTreeSet<NodeId>,
    queries: BTreeMap<RequestId, queries::Query>,
    lookups: lookups::Lookups,
    suspects: suspects::Suspects,
    /// When a carrier chooses each fleet's stand-ins again, besides once a round.
    choices_due: Deadlines<FleetId>,
    /// When each member is told what has changed about them.
    lists_due: Deadlines<(FleetId, NodeId)>,
    /// Whether this agent may have missed a removal, and so cannot stand in yet.
    is_catching_up: bool,
    /// Whether a relay or a registry holds the roster. Otherwise new members ask this agent for it.
    has_carrier: bool,
    /// When the store was created or copied back.
    stored_since: Wall,
    started: Mono,
    next_round: Mono,
    next_report: Mono,
    outputs: VecDeque<FleetsOutput>,
}

struct Fleet {
    /// Includes this agent's own membership.
    directory: Directory,
    census: census::CensusState,
    application: Option<Application>,
    /// Whether this agent had nothing stored about the fleet when it joined. That is remembered
    /// across restarts until it is confirmed, since the fleet may be out of reach for that long.
    may_have_lost_store: bool,
    /// An earlier membership of this agent, which is weighed once the ledger is current.
    returned: Option<Membership>,
    /// The proofs of later tokens, from members that were renamed or retagged.
    transfers: BTreeMap<NodeId, Membership>,
    administered: bool,
    /// Names that need no lookup, each with the peer that will announce a new holder.
    watched: BTreeMap<Name, NodeId>,
    /// The carriers that this one exchanges reports with.
    peerings: BTreeMap<NodeId, peering::Peering>,
    /// The members of carriers that were lost, each with the time until which it counts as running.
    stranded: Deadlines<NodeId>,
    /// The tags that this agent calls.
    tags: BTreeMap<Name, tags::TagWatch>,
    stand_ins: wire::StandIns,
    /// Whether they were named before this run.
    has_stored_stand_ins: bool,
    /// Whether a link to one of its seeds has closed in this run.
    has_lost_seed: bool,
    /// The time until which a new seed may not have heard from all running members.
    settles_at: Option<Mono>,
    /// Whether a seed followed the fleet at the last wakeup.
    had_seed: bool,
    /// The time until which another seed is expected to replace the last one.
    handover_ends: Mono,
}

/// A membership that is waiting for the counter's signature.
struct Application {
    membership: Membership,
    /// `None` once the counter has refused.
    retry: Option<Mono>,
}

/// What the link layer knows about a connected peer.
#[derive(Clone, Debug, Default)]
pub struct PeerInfo {
    /// Whether it is a configured relay or peer.
    pub seed: bool,
    /// Whether it claims to be a public node.
    pub public: bool,
    /// Its program version.
    pub software: Option<String>,
}

#[derive(Default)]
struct Peer {
    info: PeerInfo,
    /// If set, it counts as a seed only of the fleets that list one of these relays.
    listed_as: Option<Vec<RelayRef>>,
    /// This agent's fleets that it does not serve, because it is the relay of another.
    foreign: BTreeSet<FleetId>,
    /// Whether it has sent a hello. A node without fleets does not.
    hello_received: bool,
    hello_sent: bool,
    /// Whether a hello has been answered on the current link.
    hello_answered: bool,
    /// The fleets that it follows, with the digests of its ledgers.
    follows: BTreeMap<FleetId, NoticeId>,
    /// The fleets on whose ledger both sides have agreed on the current link.
    synced: BTreeSet<FleetId>,
    /// The fleets for which it may be able to confirm members.
    administers: BTreeSet<FleetId>,
    /// The signing key that it has proved to hold for each fleet.
    keys: BTreeMap<FleetId, PublicKey>,
    /// The fleets that it says it looks after.
    looks_after: BTreeSet<FleetId>,
    /// The fleets of which it says that it may lack members.
    incomplete: BTreeSet<FleetId>,
    /// The census that it has of each fleet, and whether it has been running since it got that.
    censuses: BTreeMap<FleetId, (wire::Census, bool)>,
    /// Its memberships that await a notice authorising their signer.
    unverified: Vec<Membership>,
    availability: Availability,
    /// Whether it was in doubt, and has not answered a probe in time.
    is_silent: bool,
    /// Bytes of notices and memberships that it has requested in this round.
    synced_bytes: usize,
    /// The fleets for which it has left its addresses here.
    deposits: BTreeMap<FleetId, stand_ins::Deposit>,
    /// The addresses that this member has left with it on the current link.
    deposited: BTreeMap<FleetId, stand_ins::Deposited>,
}

/// An action for the caller to perform, in order.
#[derive(Clone, Debug)]
pub enum FleetsOutput {
    /// Stores a row; consecutive writes form one batch.
    Persist(FleetWrite),
    /// Sends a message to a connected peer.
    Send(NodeId, FleetMessage),
    /// Reports a change to the user and the audit log.
    Notify(FleetEvent),
    /// Delivers the verified record of a member that was looked up.
    Record(Box<Record>),
    /// Delivers the addresses of a fellow member.
    Addresses(NodeId, Vec<SocketAddr>),
    /// Asks whether a connected peer still answers; [`Fleets::set_silent`] takes the result.
    Doubt(NodeId),
    /// Reports the epoch of an earlier key's membership that a peer has returned.
    EpochReturned(Generation),
    /// A lookup has ended, successfully or not.
    Found(RequestId),
    /// Answers a request for the roster.
    Roster(RequestId, Roster),
}

impl Fleet {
    fn new(ledger: Ledger) -> Self {
        Self {
            directory: Directory::new(ledger),
            census: census::CensusState::default(),
            application: None,
            may_have_lost_store: false,
            returned: None,
            transfers: BTreeMap::new(),
            administered: false,
            watched: BTreeMap::new(),
            peerings: BTreeMap::new(),
            stranded: Deadlines::default(),
            tags: BTreeMap::new(),
            stand_ins: wire::StandIns::default(),
            has_stored_stand_ins: false,
            has_lost_seed: false,
            settles_at: None,
            had_seed: false,
            handover_ends: Mono::default(),
        }
    }

    /// Returns whether the agent has joined or administers the fleet, and does not just carry it.
    fn involves(&self, me: NodeId) -> bool {
        self.administered || self.application.is_some() || self.directory.member(me).is_some()
    }
}

impl Application {
    fn new(now: Now, membership: Membership) -> Self {
        Self { membership, retry: Some(now.mono) }
    }
}

impl Fleets {
    /// Creates a node without fleets; a `public` one carries those of its peers.
    #[must_use]
    pub fn new(now: Now, key: IdentityKey, public: bool, software: String) -> Self {
        Self {
            me: key.node_id(),
            confirmers: if public { confirmer_keys(&key) } else { Vec::new() },
            default_name: None,
            offers: BTreeMap::new(),
            fresh_offers: BTreeSet::new(),
            configured_name: None,
            key,
            public,
            software,
            exposed_ports: BTreeMap::new(),
            fleets: BTreeMap::new(),
            left: BTreeSet::new(),
            recovered: BTreeSet::new(),
            withheld: BTreeMap::new(),
            key_proofs: BTreeMap::new(),
            short_names: BTreeMap::new(),
            uses: BTreeSet::new(),
            peers: BTreeMap::new(),
            token_relays: BTreeMap::new(),
            announced: BTreeMap::new(),
            hubs: BTreeSet::new(),
            watchers: watches::Watchers::default(),
            tag_watchers: tag_watchers::TagWatchers::default(),
            tag_queries: 0,
            replica_log: replica_log::ReplicaLog::default(),
            availability: Availability::default(),
            affected: Affected::default(),
            pinned: BTreeSet::new(),
            queries: BTreeMap::new(),
            lookups: lookups::Lookups::new(now.mono),
            suspects: suspects::Suspects::new(now.mono),
            choices_due: Deadlines::default(),
            lists_due: Deadlines::default(),
            is_catching_up: false,
            has_carrier: true,
            stored_since: Wall(0),
            started: now.mono,
            next_round: now.mono.after(ROUND),
            next_report: now.mono,
            outputs: VecDeque::new(),
        }
    }

    /// Says whether this agent may have missed a removal.
    pub(crate) fn set_catching_up(&mut self, is_catching_up: bool) {
        self.is_catching_up = is_catching_up;
    }

    pub(crate) fn set_has_carrier(&mut self, has_carrier: bool) {
        self.has_carrier = has_carrier;
    }

    /// Returns the next action.
    pub fn poll_output(&mut self) -> Option<FleetsOutput> {
        self.outputs.pop_front()
    }

    /// Returns whether an action is waiting.
    #[must_use]
    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Handles a message from a connected peer.
    pub fn handle_message(&mut self, now: Now, from: NodeId, message: FleetMessage) {
        match message {
            FleetMessage::FleetHello(hello) => self.on_hello(now, from, hello),
            FleetMessage::About(id, exchange) => self.on_exchange(now, from, id, exchange),
        }
        self.take_due_censuses(now, false);
    }

    fn on_exchange(&mut self, now: Now, from: NodeId, id: FleetId, exchange: Exchange) {
        if !self.fleets.contains_key(&id) || !self.follows(from, id) {
            return;
        }

        match exchange {
            Exchange::Have { ids, reply } => self.on_have(now, from, id, ids, reply),
            Exchange::Notices { notices, digest } => {
                self.on_notices(now, from, id, &notices, digest)
            }
            Exchange::Find(query, key) => self.on_find(now, from, id, query, key),
            Exchange::List(query, after) => self.on_list(now, from, id, query, after),
            Exchange::Members(own_name::NAME_QUERY, listings) => {
                self.on_name_answer(now, from, id, &listings)
            }
            Exchange::Members(query, listings) => match self.tag_of_query(from, id, query) {
                Some(tag) => self.on_tag_page(now, from, id, &tag, &listings),
                None => self.on_members(now, from, id, RequestId(query), listings),
            },
            Exchange::Holder(listing) => self.on_holder(now, from, id, &listing),
            Exchange::Titles(titles) => self.on_titles(now, from, id, titles),
            Exchange::Apply(application) => self.on_application(now, from, id, &application),
            Exchange::Certificate(certificate) => {
                self.on_decision(now, from, id, Some(certificate.into()))
            }
            Exchange::UsedUp => self.on_decision(now, from, id, None),
            Exchange::Leave => self.on_leave(now, from, id, None),
            Exchange::Departure(proof) => self.on_leave(now, from, id, Some(proof)),
            Exchange::Unconfirmed(memberships) => self.on_unconfirmed(now, from, id, &memberships),
            Exchange::Confirm(notices) => self.on_confirmations(now, from, &notices),
            Exchange::Report(number, listings) => self.on_report(now, from, id, number, &listings),
            Exchange::Received(number) => self.on_receipt(from, id, number),
            Exchange::Resend => self.on_resend(from, id),
            Exchange::Tagged(query, tag, after) => self.on_tagged(now, from, id, query, tag, after),
            Exchange::Changed(listings) => self.on_changed(now, from, id, &listings),
            Exchange::Unwatch(tag) => self.tag_watchers.watchers.remove(from, id, &tag),
            Exchange::Suspect(node) => self.on_suspect(now, from, id, node),
            Exchange::Offer(editions) => self.on_offer(from, id, &editions),
            Exchange::Want(members, next) => self.on_want(now, from, id, &members, next),
            Exchange::Copies(listings) => self.on_copies(now, from, id, &listings),
            Exchange::Census(census) => self.on_census(now, from, id, census),
            Exchange::Recollection(is_live, census) => {
                self.on_recollection(from, id, is_live, census)
            }
            Exchange::Transfer(proof) => self.on_transfer(now, from, id, &proof),
            Exchange::Addresses(theirs) => self.on_addresses(now, from, id, theirs),
            Exchange::Fellows(fellows) => self.on_fellows(now, from, id, fellows),
            Exchange::StandIns(list) => self.on_stand_ins(now, from, id, list),
            Exchange::Roster(listings) => self.on_roster(now, from, id, &listings),
            Exchange::Resume(tag, heard) => self.on_resume(now, from, id, tag, &heard),
            Exchange::Gone(tag, gone) => self.on_gone(now, from, id, &tag, &gone),
        }
    }

    /// Runs the work that is due.
    pub fn handle_wakeup(&mut self, now: Now) {
        for id in self.involved().map(|(id, _)| id).collect::<Vec<_>>() {
            self.renew(now, id);
            self.apply(now, id);
            self.track_seed(now, id);
            self.finish_settling(now, id);
            self.review_tags(now, id);
        }

        self.give_up_on_stranded(now);
        self.finish_queries(now);

        if self.next_round <= now.mono {
            self.next_round = now.mono.after(ROUND);
            self.confirm_all(now);
            self.repeat_transfers(now);
            self.sweep(now);
            self.take_due_censuses(now, true);
            self.suspects.sweep(now.mono);
            self.compare_ledgers();
            self.check_reports();
            for id in self.fleets.keys().copied().collect::<Vec<_>>() {
                self.choose_stand_ins(now, id);
            }
        }

        // These come last, so that they include what the steps above have queued.
        self.send_reports(now);
        self.review_stand_ins(now);
        self.send_changes(now);
    }

    /// Returns when [`Fleets::handle_wakeup`] is next needed.
    #[must_use]
    pub fn next_wakeup(&self, now: Now) -> Option<Mono> {
        let own = self.involved().flat_map(|(_, fleet)| {
            let renewal =
                self.renewal(now, fleet).map(|due| now.mono.after(due.at.since(now.wall)));
            let retry = fleet.application.as_ref().and_then(|open| open.retry);
            let handover = Some(fleet.handover_ends).filter(|at| *at > now.mono);
            renewal.into_iter().chain(retry).chain(handover).chain(fleet.settles_at)
        });
        let round = (!self.fleets.is_empty()).then_some(self.next_round);
        let queries = self.queries.values().map(|query| query.next_wakeup(now));
        let queries = queries.chain(self.lookups.deadline(now.mono));
        let carried = [
            self.report_deadline(now),
            self.stranded_deadline(),
            self.tag_watchers.deadline(),
            self.choices_due.next(),
            self.lists_due.next(),
        ];
        own.chain(round).chain(queries).chain(carried.into_iter().flatten()).min()
    }

    /// Estimates the memory in use. Signed objects are held both encoded and parsed, and tree nodes
    /// are taken to be half full.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let fleet_bytes = self.fleets.values().map(|fleet| {
            let notices = fleet.directory.ledger.notices().map(|notice| notice.bytes().len());
            let members = fleet.directory.iter().map(|member| {
                member.membership.bytes().len()
                    + member.membership.notice().bytes().len()
                    + size_of_val(member)
            });
            size_of::<Fleet>() + 2 * notices.chain(members).sum::<usize>()
        });
        size_of::<Self>() + 2 * self.peers.len() * size_of::<Peer>() + fleet_bytes.sum::<usize>()
    }

    fn involved(&self) -> impl Iterator<Item = (FleetId, &Fleet)> {
        self.fleets
            .iter()
            .filter(|(_, fleet)| fleet.involves(self.me))
            .map(|(id, fleet)| (*id, &**fleet))
    }

    fn has_greeted(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.hello_received)
    }

    fn follows(&self, peer: NodeId, id: FleetId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.follows.contains_key(&id))
    }

    fn followers(&self, id: FleetId) -> impl Iterator<Item = (NodeId, &Peer)> {
        let following = self.peers.iter().filter(move |(_, peer)| peer.follows.contains_key(&id));
        following.map(|(node, peer)| (*node, peer))
    }

    /// Lists the followers that are seeds, public nodes or administrators.
    fn following_hubs(&self, id: FleetId) -> impl Iterator<Item = (NodeId, &Peer)> {
        let hubs = self.hubs.iter().filter_map(|node| Some((*node, self.peers.get(node)?)));
        hubs.filter(move |(_, peer)| peer.follows.contains_key(&id))
    }

    fn open(&mut self, id: FleetId, name: &Name) -> &mut Fleet {
        self.fleets.entry(id).or_insert_with(|| Box::new(Fleet::new(Ledger::new(id, name.clone()))))
    }

    fn fleet_mut(&mut self, id: FleetId) -> &mut Fleet {
        self.fleets.get_mut(&id).expect("every entry point checks that the fleet exists")
    }

    fn send(&mut self, to: NodeId, id: FleetId, exchange: Exchange) {
        self.outputs.push_back(FleetsOutput::Send(to, FleetMessage::About(id, exchange)));
    }

    fn notify(&mut self, id: FleetId, change: FleetChange) {
        if let Some(fleet) = self.fleets.get(&id).filter(|fleet| fleet.involves(self.me)) {
            let name = fleet.directory.ledger.name().clone();
            self.outputs.push_back(FleetsOutput::Notify(FleetEvent { fleet: id, name, change }));
        }
    }
}

fn failure(fleet: &Name, cause: FleetCause) -> Failure {
    Failure::Fleet(Box::new(FleetFailure { fleet: fleet.clone(), cause }))
}
