//! One agent; the only module that composes protocols.
//!
//! | module | job |
//! |---|---|
//! | `links`, `dialer`, `dispatch` | authenticate and dial links, route their messages |
//! | `trust`, `recovery` | statements, and getting them back after a lost store |
//! | `records`, `standby`, `lookups` | publish, receive and resolve records; duplicate instances |
//! | `commands`, `pending`, `views` | local commands and read-only queries |
//! | `protocols` | the interface and list of `fleets`, `dht`, `gossip`, `mail`, `references`, `witness`, `ports` |
//! | `attestation` | make access depend on evidence |
//! | `audit_log` | entries for the audit log |
//!
//! After every input, `Agent::settle` runs the work that is due and computes the next wakeup.

mod attestation;
mod audit_log;
mod clock_skew;
mod commands;
mod console;
mod dht;
mod dialer;
mod dispatch;
mod fleets;
mod gossip;
mod links;
mod lookups;
mod mail;
mod pending;
mod ports;
mod protocols;
mod records;
mod recovery;
mod references;
mod standby;
#[cfg(test)]
mod tests;
mod trust;
mod views;
mod witness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use homing_base::{
    IdentityKey, InstanceId, Mono, Name, NodeId, Now, Record, RelayRef, StatementKind, Wall,
};

use crate::io::{
    Batch, DialId, EndpointFacts, Event, Failure, Input, LinkId, Output, PeerRef, RequestId,
    Settings, Stored, Write,
};
use crate::limits::{
    EXPIRY_RECHECK, LATE_MAX, RECORDS_PRIVATE_MAX, RECORDS_PUBLIC_MAX, RECORDS_SWEEP,
};
use crate::links::admission::Admission;
use crate::links::redial::{Goal, Redial};
use crate::links::{Links, hello};
use crate::message::{ByeReason, Message, Network};
use crate::names::Names;
use crate::records::cache::RecordCache;
use crate::records::own::OwnRecord;
use crate::resolve::Resolver;
use crate::rng::SeededRng;
use crate::trust::Trust;
use crate::view::Counters;
use dht::DhtState;
use dialer::Seed;
use gossip::GossipState;
use mail::MailState;
use pending::PendingCommand;
use protocols::PROTOCOLS;
use recovery::Recovery;
use references::ReferenceState;

/// One agent. See the crate's documentation for the contract.
pub struct Agent {
    settings: Settings,
    key: IdentityKey,
    me: NodeId,
    facts: Option<EndpointFacts>,
    /// Binds the main door's endpoint to this run; `None` if there is only one door.
    main_proof: Option<Vec<u8>>,
    own: OwnRecord,
    known: RecordCache,
    trust: Trust,
    attestation: attestation::AttestationState,
    names: Names,
    links: Links,
    admission: Admission,
    candidates: BTreeMap<NodeId, MainDoor>,
    goals: BTreeMap<Goal, Redial>,
    dials: BTreeMap<DialId, Goal>,
    next_dial: u64,
    seeds: Vec<Seed>,
    resolver: Resolver,
    /// `None` when the DHT is disabled.
    dht: Option<Box<DhtState>>,
    /// `None` when gossip is disabled.
    gossip: Option<Box<GossipState>>,
    fleets: Box<fleets::FleetState>,
    mail: Box<MailState>,
    references: Box<ReferenceState>,
    ports: Box<crate::ports::Ports>,
    pending_commands: BTreeMap<RequestId, PendingCommand>,
    /// Set when this run started without a store and has peers to recover from.
    recovery: Option<Box<Recovery>>,
    last_addresses: BTreeMap<NodeId, Vec<SocketAddr>>,
    last_seen: BTreeMap<NodeId, Wall>,
    outputs: VecDeque<Output>,
    counters: Counters,
    rng: SeededRng,
    wakeup: Option<Mono>,
    /// The time of the last input, used to detect system sleep.
    last: Now,
    /// Whether [`Agent::settle`] has changes to process.
    dirty: bool,
    stopped: bool,
    drained: bool,
    /// Set once a newer instance has superseded this one.
    standby: Option<standby::Standby>,
    clock_event_at: Option<Mono>,
    /// When each peer's clock last disagreed with ours; `None` stands for unidentified peers.
    clock_skews: BTreeMap<Option<NodeId>, Mono>,
    swept_at: Mono,
    /// The state of log cosigning, in both directions.
    witness: Box<crate::audit::witness::Witness>,
    /// The digest of the endpoints most recently written to the audit log.
    audited_endpoints: Option<crate::audit::Hash>,
}

/// A trusted peer's main door as the peer reported it.
#[derive(Clone, Debug)]
struct MainDoor {
    endpoint: InstanceId,
    direct: Vec<SocketAddr>,
    relays: Vec<RelayRef>,
    network: Network,
    port_prediction: bool,
    /// When its endpoint or addresses last changed.
    since: Mono,
}

impl Agent {
    /// Creates an agent from its stored state; `seed` determines its jitter and tokens.
    #[must_use]
    pub fn new(
        settings: Settings,
        key: IdentityKey,
        stored: Stored,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let me = key.node_id();
        let mut own = OwnRecord::new(now, &settings, stored.own_record.as_ref());
        // A revocation raises the floor even if no record was ever published with it.
        let revocations = stored.statements.iter().filter(|s| s.kind == StatementKind::Revoke);
        own.raise_floor(revocations.filter(|s| s.from == key.public()).map(|s| s.issued).max());
        let lost_store = stored.own_record.is_none() && stored.statements.is_empty();
        let witness = crate::audit::witness::Witness::new(&key, stored.heads, stored.forks.clone());
        let witness = Box::new(witness);
        let audited_endpoints =
            stored.own_record.as_ref().map(|record| crate::audit::entry::endpoints_digest(record));
        let joins = !settings.relays.is_empty() || !settings.peers.is_empty();
        let records_max = if settings.public { RECORDS_PUBLIC_MAX } else { RECORDS_PRIVATE_MAX };
        let two_doors = settings.main != settings.instance;
        let mut rng = SeededRng::new(seed);
        let dht_seed = rng.bytes();
        let dht = DhtState::new(&settings, me, stored.dht_contacts, dht_seed, now);
        let gossip = settings.gossip.is_some().then(|| rng.bytes());
        let gossip =
            gossip.and_then(|seed| GossipState::new(&settings, me, stored.gossip, seed, now));
        let mail = MailState::new(me, stored.messages, rng.bytes(), now);
        let seed = rng.bytes();
        let references = ReferenceState::new(&settings, &key, stored.references, seed, now);
        let seed = if settings.port_prediction { rng.bytes() } else { [0; 32] };
        let ports = Box::new(crate::ports::Ports::new(seed));
        let mut agent = Self {
            main_proof: two_doors
                .then(|| hello::sign_proof(&key, settings.instance, settings.main)),
            me,
            facts: None,
            own,
            known: RecordCache::new(
                stored.records.into_iter().filter(|r| r.node_id() != me).collect(),
                records_max,
            ),
            trust: Trust::new(now, me, stored.statements),
            attestation: attestation::AttestationState::default(),
            names: Names::new(stored.aliases, stored.pins),
            links: Links::default(),
            admission: Admission::default(),
            candidates: BTreeMap::new(),
            goals: BTreeMap::new(),
            dials: BTreeMap::new(),
            next_dial: 0,
            seeds: Vec::new(),
            resolver: Resolver::default(),
            dht,
            gossip,
            fleets: fleets::FleetState::new(&settings, &key, &stored.fleets, now),
            mail,
            references,
            ports,
            pending_commands: BTreeMap::new(),
            recovery: (lost_store && joins).then(|| Box::new(Recovery::new(now))),
            last_addresses: stored.last_addresses.into_iter().collect(),
            last_seen: stored.last_seen.into_iter().collect(),
            outputs: VecDeque::new(),
            counters: Counters::default(),
            rng,
            wakeup: None,
            last: now,
            dirty: true,
            stopped: false,
            drained: false,
            standby: None,
            clock_event_at: None,
            clock_skews: BTreeMap::new(),
            swept_at: now.mono,
            audited_endpoints,
            witness,
            settings,
            key,
        };
        agent.update_own_memberships(now);
        agent.add_seeds(now);
        for fork in stored.forks {
            if let Some((owner, _)) = crate::audit::witness::proves_fork(&fork) {
                agent.notify(Event::LogForked { owner });
            }
        }
        agent.begin_recovery(now);
        agent.wakeup = agent.earliest_deadline(now);
        agent
    }

    /// Handles one input and queues the results for [`Agent::poll_output`].
    pub fn handle(&mut self, now: Now, input: Input) {
        self.notice_sleep(now);
        match input {
            Input::LinkUp(up) => self.on_link_up(now, up),
            Input::LinkDown { link, reason } => self.on_link_down(now, link, &reason),
            Input::Message { link, message } => self.on_message(now, link, *message),
            Input::Garbage { link } => self.on_garbage(now, link),
            Input::DialFailed { dial, error } => self.on_dial_failed(now, dial, &error),
            Input::Endpoint(facts) => self.on_facts(now, *facts),
            Input::Command { request, command } => self.on_command(now, request, command),
            Input::Audit(event) => self.on_log_event(now, *event),
            Input::Ports(event) => self.on_port_event(now, event),
            Input::Wakeup => {}
        }
        if self.dirty || self.wakeup.is_some_and(|at| at <= now.mono) {
            self.settle(now);
        }
    }

    /// Returns the next output; after `None`, wait for [`Agent::next_wakeup`] or an input.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the deadline for calling [`Agent::handle`] with [`Input::Wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        self.wakeup
    }

    /// Returns this agent's node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.me
    }

    /// Returns this run's latest record; `None` before the first publication.
    #[must_use]
    pub fn own_record(&self) -> Option<&Record> {
        self.own.record()
    }

    /// Returns the newer instance of this identity, if one runs elsewhere.
    #[must_use]
    pub fn superseded_by(&self) -> Option<InstanceId> {
        self.own.superseded().map(|r| r.instance)
    }

    /// Resolves a peer reference from local knowledge, without lookups or pinning.
    ///
    /// # Errors
    /// [`Failure::NotFound`], [`Failure::Ambiguous`], [`Failure::NameMoved`].
    pub fn resolve_locally(&self, now: Now, reference: &PeerRef) -> Result<NodeId, Failure> {
        self.decide(now, reference, 0).map(|meaning| meaning.peer)
    }

    /// Returns the aliases, by name.
    #[must_use]
    pub fn aliases(&self) -> Vec<(Name, NodeId)> {
        self.names.aliases().iter().map(|(name, peer)| (name.clone(), *peer)).collect()
    }

    /// Returns the pinned names in sorted order.
    #[must_use]
    pub fn pins(&self) -> Vec<(Name, NodeId)> {
        self.names.pins().iter().map(|(name, peer)| (name.clone(), *peer)).collect()
    }

    /// Counts since the start of this run.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Runs all work that is due.
    fn settle(&mut self, now: Now) {
        self.dirty = false;
        self.tick_standby(now);
        self.publish_if_due(now);
        self.reissue_future_statements(now);
        for peer in self.trust.unannounced(now) {
            self.settle_trust(now, peer);
        }
        self.tick_links(now);
        for (endpoint, admitted) in self.admission.leave(now.mono) {
            if admitted {
                self.outputs.push_back(Output::Expel { endpoint });
            }
        }
        self.finish_draining(now);
        self.sweep_records(now);
        for (protocol, _) in &PROTOCOLS {
            (protocol.tick)(self, now);
        }
        self.tick_attestation(now);
        self.finish_lookups(now);
        self.reconcile_goals(now);
        self.advance_pending(now);
        // Commands that started or ended change which peers are needed.
        self.reconcile_goals(now);
        self.send_watches();
        self.wakeup = self.earliest_deadline(now);
        self.dirty = false;
    }

    fn earliest_deadline(&self, now: Now) -> Option<Mono> {
        let expiry = self.trust.next_expiry(now).map(|left| {
            let left = left.max(Duration::from_millis(1));
            now.mono.after(left.min(EXPIRY_RECHECK))
        });
        let own = self.own_deadline(now);
        let sweep = (self.known.len() > 0).then(|| self.swept_at.after(RECORDS_SWEEP));
        let all = [
            expiry,
            own,
            sweep,
            self.attestation.wakeup,
            self.links_deadline(now),
            self.admission.deadline(),
            self.drain_deadline(),
            self.standby_deadline(),
            self.resolver.deadline(),
            PROTOCOLS.iter().filter_map(|(protocol, _)| (protocol.next_wakeup)(self)).min(),
            self.goals.values().filter_map(Redial::deadline).min(),
            self.pending_commands.values().map(|w| w.deadline()).min(),
        ];
        // Leftover work must not cause a busy loop.
        let soonest = now.mono.after(Duration::from_millis(1));
        all.into_iter().flatten().min().map(|at| at.max(soonest))
    }

    /// Schedules a wakeup no later than `at`.
    fn wake_by(&mut self, at: Mono) {
        self.wakeup = Some(self.wakeup.map_or(at, |wakeup| wakeup.min(at)));
    }

    /// Detects a suspend from a late wakeup or a wall clock jump, and probes every link.
    fn notice_sleep(&mut self, now: Now) {
        let late = self.wakeup.is_some_and(|at| now.mono.since(at) > LATE_MAX);
        let mono = now.mono.since(self.last.mono);
        let jumped = now.wall.since(self.last.wall) > mono + Duration::from_secs(3);
        self.last = now;
        if late || jumped {
            tracing::debug!(late, jumped, "woke up late, probing every link");
            self.probe_all(now);
        }
    }

    fn send(&mut self, link: LinkId, message: Message) {
        *self.counters.messages_out.entry(message.kind()).or_default() += 1;
        self.outputs.push_back(Output::Send { link, message });
    }

    fn notify(&mut self, event: Event) {
        tracing::debug!(?event, "event");
        self.outputs.push_back(Output::Notify(event));
    }

    /// Persists a batch atomically, unless it is empty.
    fn persist(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.counters.batches += 1;
            self.outputs.push_back(Output::Persist(batch));
        }
    }

    /// Sends `Bye`, closes the link and removes it immediately.
    fn close(&mut self, now: Now, link: LinkId, reason: ByeReason) {
        if self.links.link(link).is_none() {
            return;
        }
        self.send(link, Message::Bye(reason));
        self.outputs.push_back(Output::Close { link, reason });
        *self.counters.links_closed.entry(reason.label()).or_default() += 1;
        self.drop_link(now, link, reason.label());
    }

    /// Returns whether the peer is a contact or has a statement, name, seed or pending command.
    fn is_related(&self, peer: NodeId) -> bool {
        self.trust.pair(peer).is_some()
            || self.is_contact(peer)
            || self.names.mentions(peer)
            || self.seeds.iter().any(|seed| seed.peer == Some(peer))
            || self.pending_commands.values().any(|wait| wait.peer() == Some(peer))
    }

    /// Lists the peers whose moves this agent watches.
    fn related(&self) -> BTreeSet<NodeId> {
        let pairs = self.trust.iter().map(|(peer, _)| peer);
        let named = self.names.aliases().values().chain(self.names.pins().values()).copied();
        let waited = self.pending_commands.values().filter_map(PendingCommand::peer);
        pairs
            .chain(named)
            .chain(waited)
            .chain(self.contacts())
            .filter(|peer| *peer != self.me)
            .collect()
    }

    fn active(&self) -> bool {
        !self.stopped && self.own.superseded().is_none()
    }

    fn write_record_of(&mut self, peer: NodeId) -> Option<Write> {
        if self.known.is_durable(peer) {
            return None;
        }
        let record = self.known.record(peer)?.clone();
        self.known.mark_durable(peer);
        Some(Write::Record(record))
    }
}
