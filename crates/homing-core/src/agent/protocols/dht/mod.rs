//! Connects the DHT to the agent: stores its record, and runs the commands of the other parts.
//!
//! ```text
//! Message::Dht ────────────────┐                       ┌─► connections      send, dial, pool
//! own record, Change::RunInDht ┼─► Dht::handle ─► pump ┼─► Change::DhtDone  to the part that asked
//! wakeups, unreachable peers ──┘                       └─► Persist          contacts for the next start
//! ```
//! Inputs are queued, so that the outputs of one are performed before the next is handled.

mod bootstrap;
mod connections;
mod convergence;
mod delegated;
mod registered;
mod role;
mod views;

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use homing_types::{Mono, NodeId, Record};
use tracing::debug;

use self::bootstrap::Bootstrap;
use self::connections::{BriefLink, DialQueue};
use self::convergence::ConvergenceMeter;
use self::delegated::DelegatedRecords;
pub(crate) use self::delegated::{delegate_links, takes_delegated_lookup};
use self::registered::RegisteredRecords;
pub(crate) use self::views::{describe_lookup, view};
use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{self, Context, Part};
use crate::agent::privacy;
use crate::agent::state::{Setup, State};
use crate::io::{Answer, DhtKey, DhtSettings, LinkId, RequestId, Write};
use crate::limits::{DHT_CONTACTS_MAX, DHT_PUT_INTERVAL};
use crate::message::{LookupKey, LookupRequest};
use homing_dht::{
    CommandId, Config, Contact, Dht, DhtCommand, DhtInput, DhtOutput, Item, Mode, Outcome, Reach,
    Report, Slot, wire,
};

/// The purpose of a DHT command, which decides who handles its result.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// Resolves a key as the resolver's last layer.
    Resolve(LookupKey),
    /// Answers a user's lookup.
    Lookup { request: RequestId, key: DhtKey },
    /// Joins the network.
    Join,
    /// Stores this agent's record.
    Put,
    /// Stores a record that this node's registry has accepted.
    PutRegistered,
    /// Stores a reference.
    PutReference(Slot),
    /// Looks up the latest version of a reference.
    FindReference(Slot),
    /// Answers a neighbour's delegated lookup.
    Delegated { link: LinkId, ask: LookupRequest },
    /// Discards the result.
    Nothing,
}

/// The agent's DHT state.
pub(crate) struct DhtState {
    /// `None` when the DHT is disabled.
    node: Option<Box<DhtNode>>,
    /// The links that only the DHT uses. Peers can open them even if it is disabled here.
    brief_links: BTreeMap<LinkId, BriefLink>,
    /// No brief link expires before this.
    brief_deadline: Option<Mono>,
    /// Whether a brief link has come, gone or been heard since that was worked out.
    brief_changed: bool,
}

/// This agent as a node of the DHT.
pub(crate) struct DhtNode {
    machine: Dht<Reach, Item>,
    settings: DhtSettings,
    serving: bool,
    /// Whether this member leaves the DHT's upkeep to a public server.
    passive: bool,
    /// Whether this public server has been used by a client.
    has_clients: bool,
    dial_queue: DialQueue,
    bootstrap: Bootstrap,
    convergence: ConvergenceMeter,
    delegated: DelegatedRecords,
    registered: RegisteredRecords,
    inbox: VecDeque<DhtInput<Reach, Item>>,
    purposes: BTreeMap<CommandId, Purpose>,
    next_command: u64,
    /// Lookups that are waiting for the join to finish.
    held: Vec<(Purpose, DhtCommand<Reach, Item>)>,
    /// The next time to store this agent's record.
    put_at: Option<Mono>,
    put_last: Option<Mono>,
}

impl DhtState {
    pub(crate) fn new(Setup { now, settings, me, stored, rng, .. }: &mut Setup<'_>) -> Self {
        let (place, seed) =
            (Reach { instance: settings.instance, direct: None, relay: None }, rng.bytes());
        let node = settings.dht.map(|chosen| DhtNode {
            machine: Dht::new(config(&chosen), Contact { id: *me, place }, false, seed, *now),
            settings: chosen,
            serving: false,
            passive: false,
            has_clients: false,
            dial_queue: DialQueue::default(),
            bootstrap: Bootstrap::new(take(&mut stored.dht_contacts)),
            convergence: ConvergenceMeter::default(),
            delegated: DelegatedRecords::default(),
            registered: RegisteredRecords::default(),
            inbox: VecDeque::new(),
            purposes: BTreeMap::new(),
            next_command: 0,
            held: Vec::new(),
            put_at: None,
            put_last: None,
        });

        Self {
            node: node.map(Box::new),
            brief_links: BTreeMap::new(),
            brief_deadline: None,
            brief_changed: false,
        }
    }

    fn forget_brief_link(&mut self, link: LinkId) {
        self.brief_changed |= self.brief_links.remove(&link).is_some();
    }
}

impl DhtNode {
    /// Returns whether the routing table has any contact, or this is its clients' only server.
    pub(crate) fn is_joined(&self) -> bool {
        !self.machine.table().is_empty() || self.has_clients
    }

    fn enqueue(&mut self, input: DhtInput<Reach, Item>) {
        self.inbox.push_back(input);
    }

    fn start(&mut self, purpose: Purpose, command: DhtCommand<Reach, Item>) {
        if matches!(purpose, Purpose::Resolve(_)) && !self.is_joined() && self.bootstrap.under_way {
            return self.held.push((purpose, command));
        }
        self.next_command += 1;
        let id = CommandId(self.next_command);
        self.purposes.insert(id, purpose);
        self.enqueue(DhtInput::Command { id, command });
    }

    /// Schedules a store of this agent's record, subject to the rate limit.
    fn put_soon(&mut self, now: Mono) {
        let earliest = self.put_last.map_or(now, |last| last.after(DHT_PUT_INTERVAL));
        self.put_at = Some(earliest.max(now));
    }

    fn deadline(&self) -> Option<Mono> {
        let own =
            [self.machine.next_wakeup(), self.dial_queue.deadline(), self.bootstrap.deadline()];
        own.into_iter().flatten().chain(self.put_at).chain(self.delegated.deadline()).min()
    }
}

/// Builds the DHT configuration, using the defaults if it is invalid (the shell reports that
/// error).
fn config(chosen: &DhtSettings) -> Config {
    let default = Config { trace: true, ..Config::default() };
    let wanted = Config {
        k: chosen.k,
        alpha: chosen.alpha,
        alpha_last: default.alpha_last.clamp(1, chosen.k.max(1)),
        republish: chosen.republish.max(Duration::from_secs(1)),
        expiry: chosen.expiry,
        mode: chosen.mode,
        ..default.clone()
    };
    if wanted.check().is_ok() { wanted } else { default }
}

impl Part for Context<'_, DhtState> {
    fn on_change(&mut self, change: &Change) {
        let now = self.now.mono;
        match change {
            Change::LinkUp { link, peer } => {
                self.on_link_up(*link, *peer);
                self.queue_delegated_record(*peer);
                self.meet_server(*link, *peer);
            }
            Change::LinkPromoted { link, peer } => {
                self.own().forget_brief_link(*link);
                self.rejoin_through(*link, *peer);
                return;
            }
            Change::LinkDown { link, peer, was_last, .. } => {
                if *was_last {
                    self.forget_delegator(*peer);
                }
                self.own().forget_brief_link(*link);
                return;
            }
            Change::HelloRepeated { link, peer, stopped_serving } => {
                if *stopped_serving {
                    self.with_node(|node| node.enqueue(DhtInput::PeerGone { peer: *peer }));
                }
                self.meet_server(*link, *peer);
            }
            Change::RecordAccepted { record, .. } => {
                let contact = Contact { id: record.node_id(), place: Reach::of(record) };
                self.with_node(|node| node.enqueue(DhtInput::Moved { contact }));
                self.queue_delegated_record(record.node_id());
            }
            // A member's first link can be older than its membership.
            Change::ContactAdded(peer) => {
                for link in self.connections.links.ids_of(*peer) {
                    self.meet_server(link, *peer);
                }
            }
            // As a contact it would be dialled from each new address, and passed on to newcomers.
            Change::MemberRemoved(peer) if !privacy::may_learn_all(self, *peer) => {
                self.with_node(|node| node.enqueue(DhtInput::Excluded { peer: *peer }));
            }
            Change::EndpointChanged { .. } => self.review_role(),
            Change::OwnRecordPublished => self.with_node(|node| node.put_soon(now)),
            Change::DhtDialFailed(peer) => self.on_dial_failed(*peer),
            Change::RunInDht(purpose, command) => {
                self.with_node(|node| node.start(purpose.clone(), DhtCommand::clone(command)));
            }
            Change::RecordRegistered(record) => {
                self.with_node(|node| node.registered.push(Record::clone(record)));
            }
            // The siblings are told before the links close.
            Change::StopRequested => {
                self.with_node(|node| node.start(Purpose::Nothing, DhtCommand::Leave))
            }
            _ => return,
        }

        self.pump();
    }

    fn tick(&mut self) {
        if node(self).is_some() && self.instance.own.record().is_some() {
            self.review_role();
            self.abandon_late_dials();
            self.tick_bootstrap();
            self.put_if_due();
            self.put_delegated_record();
            let now = self.now.mono;
            self.with_node(|node| {
                if node.machine.next_wakeup().is_some_and(|at| at <= now) {
                    node.enqueue(DhtInput::Wakeup);
                }
            });
            self.pump();
        }
        self.close_brief_links();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        node(self).and_then(DhtNode::deadline).into_iter().chain(self.dht.brief_deadline).min()
    }
}

impl Protocol for Context<'_, DhtState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 100, burst: 400, shed: |c| c.dht_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, id: LinkId, peer: NodeId, bytes: &[u8]) {
        if let Some(brief) = self.own().brief_links.get_mut(&id) {
            brief.pending_since = None;
            self.own().brief_changed = true;
        }
        let link = self.connections.links.link(id).filter(|link| link.dht.is_some());
        let Some(link) =
            link.filter(|_| node(self).is_some() && privacy::may_learn_all(self, peer))
        else {
            self.counters().dht_ignored += 1;
            return;
        };
        if let (Ok(message), Some(place)) = (wire::decode(bytes), link.place.clone()) {
            let from = Contact { id: peer, place };
            if !message.server {
                self.note_client();
            }
            self.with_node(|node| node.enqueue(DhtInput::Message { from, message }));
            self.pump();
        } else {
            self.counters().dht_shed += 1;
            self.emit(Change::GarbageReceived(id));
        }
    }
}

impl Context<'_, DhtState> {
    fn node_mut(&mut self) -> Option<&mut DhtNode> {
        let is_active = self.is_active();
        self.own().node.as_deref_mut().filter(|_| is_active)
    }

    fn with_node(&mut self, change: impl FnOnce(&mut DhtNode)) {
        if let Some(node) = self.node_mut() {
            change(node);
        }
    }

    /// Feeds queued inputs to the DHT, performs its outputs and starts dials, until all run out.
    fn pump(&mut self) {
        let (now, mut new_dials) = (self.now, 0);
        while let Some(node) = self.node_mut() {
            if let Some(output) = node.machine.poll_output() {
                self.perform(output);
            } else if let Some(input) = node.inbox.pop_front() {
                node.machine.handle(now, input);
            } else if let Some(dials) = self.dial_next(new_dials) {
                new_dials += dials;
            } else if !self.put_registered_record() {
                return self.with_node(|node| node.convergence.observe(now.mono, &node.machine));
            }
        }
    }

    fn perform(&mut self, output: DhtOutput<Reach, Item>) {
        match output {
            DhtOutput::Send { to, message, class } => self.deliver(to, &message, class),
            DhtOutput::Done { id, outcome, report } => {
                if let Some(purpose) = self.node_mut().and_then(|node| node.purposes.remove(&id)) {
                    self.on_done(purpose, outcome, report);
                }
            }
            DhtOutput::Newer { value: Item::Agent(record), .. } => {
                self.emit(Change::record_found(record))
            }
            DhtOutput::Newer { value: Item::Reference(reference), .. } => {
                let purpose = Purpose::FindReference(Slot::reference(&reference));
                let newer = Outcome::Values(vec![Item::Reference(reference)]);
                self.on_done(purpose, newer, Report::default());
            }
            DhtOutput::Persist { mut contacts } => {
                contacts.truncate(DHT_CONTACTS_MAX);
                self.with_node(|node| node.bootstrap.stored.clone_from(&contacts));
                self.persist(vec![Write::DhtContacts(contacts)]);
            }
        }
    }

    fn on_done(&mut self, purpose: Purpose, outcome: Outcome<Reach, Item>, report: Report) {
        let now = self.now.mono;
        match purpose {
            Purpose::Join => self.on_joined(&outcome, &report),
            Purpose::Put => self.with_node(|node| {
                debug!(?outcome, "own record stored in the DHT");
                if node.is_joined() && !matches!(outcome, Outcome::Stored { replicas: 1.., .. }) {
                    node.put_soon(now);
                }
            }),
            Purpose::PutRegistered => self.with_node(|node| node.registered.on_stored()),
            // The neighbour is answered from the directory.
            Purpose::Delegated { .. } => {
                for record in records_in(&outcome) {
                    self.emit(Change::record_found(record));
                }
            }
            _ => {}
        }
        let (outcome, report) = (Box::new(outcome), Box::new(report));
        self.emit(Change::DhtDone { purpose, outcome, report });
    }

    fn put_if_due(&mut self) {
        let now = self.now.mono;
        let is_due = node(self).and_then(|node| node.put_at).is_some_and(|at| at <= now);
        let Some(record) = self.instance.own.record().filter(|_| is_due).cloned() else { return };
        let is_member = self.fleets.has_joined();
        self.with_node(|node| {
            // With an empty table the store does nothing; the next join schedules it again. That
            // must not wait, unless a fleet finds this agent meanwhile.
            (node.put_at, node.put_last) = (None, (is_member || node.is_joined()).then_some(now));
            for put in puts(&record, true) {
                node.start(Purpose::Put, put);
            }
        });
    }

    /// Switches between plain Kademlia and cluster mode.
    pub(crate) fn set_mode(&mut self, mode: Mode) -> context::Outcome {
        let (now, node) = (self.now, self.own().node.as_deref_mut());
        let node = node.filter(|node| node.machine.mode() != mode);
        Ok(Answer::Done { changed: node.map(|node| node.machine.set_mode(mode, now)).is_some() })
    }
}

/// Returns the DHT node unless the DHT is disabled or the agent is inactive.
pub(crate) fn node(state: &State) -> Option<&DhtNode> {
    state.dht.node.as_deref().filter(|_| state.is_active())
}

/// Returns the DHT role to announce in `Hello`.
pub(crate) fn announced_role(state: &State) -> Option<bool> {
    node(state).map(|node| node.serving)
}

/// Returns whether a lookup could reach the DHT, now or when the join ends.
pub(crate) fn has_network(state: &State) -> bool {
    node(state).is_some_and(|node| {
        node.is_joined() || node.bootstrap.under_way || delegate_links(state).next().is_some()
    })
}

/// Returns the commands that store a record under its node ID and its name.
pub(crate) fn puts(record: &Record, keep: bool) -> impl Iterator<Item = DhtCommand<Reach, Item>> {
    let slots = [Some(Slot::agent(record.node_id())), record.name.as_ref().map(Slot::name)];
    slots.into_iter().flatten().map(move |slot| DhtCommand::Put {
        slot,
        value: record.clone().into(),
        keep,
    })
}

pub(crate) fn values_in(outcome: &Outcome<Reach, Item>) -> &[Item] {
    if let Outcome::Values(values) = outcome { values } else { &[] }
}

pub(crate) fn records_in(outcome: &Outcome<Reach, Item>) -> Vec<Record> {
    values_in(outcome).iter().cloned().filter_map(Item::agent).collect()
}

pub(crate) fn slot(key: &LookupKey) -> Slot {
    match key {
        LookupKey::NodeId(id) => Slot::agent(*id),
        LookupKey::Address(prefix) => {
            let mut point = [0; 32];
            point[..15].copy_from_slice(prefix);
            Slot { kind: homing_dht::Kind::Address, key: NodeId(point) }
        }
        LookupKey::Name(name) => Slot::name(name),
    }
}
