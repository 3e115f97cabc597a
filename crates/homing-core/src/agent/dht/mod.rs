//! Connects the DHT to the agent: stores its record, runs its lookups and handles the results.
//!
//! ```text
//! Message::Dht ───────────────┐                       ┌─► connections  send, dial, pool
//! own record, lookups, joins ─┼─► Dht::handle ─► pump ┼─► on_dht_done  lookups, joins, puts
//! wakeups, unreachable peers ─┘                       └─► Persist      contacts for the next start
//! ```
//! All inputs go through one queue, so an output that causes another input cannot re-enter the
//! state machine. The order of the resolution layers is in [`super::lookups`].

mod bootstrap;
mod connections;
mod convergence;
mod delegated;
mod role;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_base::{Mono, NodeId, Now, Record, Wall};
use tracing::debug;

use self::bootstrap::Bootstrap;
use self::connections::DialQueue;
use self::convergence::ConvergenceMeter;
use self::delegated::DelegatedRecords;
use super::Agent;
use super::pending::Stage;
use super::protocols::{PeerEvent, Protocol};
use crate::dht::{
    CommandId, Config, Contact, Dht, DhtCommand, DhtInput, DhtOutput, Distance, Item, Mode,
    Outcome, Reach, Report, Slot, wire,
};
use crate::io::{
    Answer, DhtContactView, DhtKey, DhtLookup, DhtSettings, DhtView, Failure, LinkId, RequestId,
    Settings, Write,
};
use crate::limits::{
    COMMANDS_MAX, DHT_CONTACTS_MAX, DHT_MISS_MEMORY, DHT_PUT_INTERVAL, LOOKUP_DHT_TIMEOUT,
    MISSES_MAX,
};
use crate::message::{LookupKey, LookupRequest, Message};

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Dht(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_dht_message,
    on_peer: Some(Agent::on_dht_peer),
    tick: Agent::tick_dht,
    next_wakeup: |agent| agent.dht.as_deref().filter(|_| agent.active())?.deadline(),
};

/// The purpose of a DHT command, which decides how its result is handled.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    /// Resolves a key as the resolver's last layer.
    Resolve(LookupKey),
    /// Answers a user's lookup.
    Lookup { request: RequestId, key: DhtKey },
    /// Joins the network.
    Join,
    /// Stores this agent's record.
    Put,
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
pub(super) struct DhtState {
    pub(super) machine: Dht<Reach, Item>,
    settings: DhtSettings,
    serving: bool,
    dial_queue: DialQueue,
    bootstrap: Bootstrap,
    convergence: ConvergenceMeter,
    delegated: DelegatedRecords,
    inbox: VecDeque<DhtInput<Reach, Item>>,
    pumping: bool,
    purposes: BTreeMap<CommandId, Purpose>,
    next_command: u64,
    /// Keys whose lookup is waiting for the join to finish.
    held: Vec<LookupKey>,
    /// Recent misses, cached to limit repeated lookups.
    misses: BTreeMap<LookupKey, Mono>,
    /// The next time to store this agent's record.
    put_at: Option<Mono>,
    put_last: Option<Mono>,
}

impl DhtState {
    pub(super) fn new(
        settings: &Settings,
        me: NodeId,
        stored: Vec<Contact<Reach>>,
        seed: [u8; 32],
        now: Now,
    ) -> Option<Box<Self>> {
        let chosen = settings.dht?;
        let place = Reach { instance: settings.instance, direct: None, relay: None };
        let machine = Dht::new(config(&chosen), Contact { id: me, place }, false, seed, now);
        Some(Box::new(Self {
            machine,
            settings: chosen,
            serving: false,
            dial_queue: DialQueue::default(),
            bootstrap: Bootstrap::new(stored),
            convergence: ConvergenceMeter::default(),
            delegated: DelegatedRecords::default(),
            inbox: VecDeque::new(),
            pumping: false,
            purposes: BTreeMap::new(),
            next_command: 0,
            held: Vec::new(),
            misses: BTreeMap::new(),
            put_at: None,
            put_last: None,
        }))
    }

    /// Queues an input for [`Agent::pump_dht`].
    pub(super) fn enqueue(&mut self, input: DhtInput<Reach, Item>) {
        self.inbox.push_back(input);
    }

    /// Counts the running commands whose purpose matches `is`.
    pub(super) fn running(&self, is: impl Fn(&Purpose) -> bool) -> usize {
        self.purposes.values().filter(|purpose| is(purpose)).count()
    }

    pub(super) fn start(
        &mut self,
        purpose: Purpose,
        command: DhtCommand<Reach, Item>,
    ) -> CommandId {
        self.next_command += 1;
        let id = CommandId(self.next_command);
        self.purposes.insert(id, purpose);
        self.enqueue(DhtInput::Command { id, command });
        id
    }

    /// Schedules a store of this agent's record, subject to the rate limit.
    pub(super) fn put_soon(&mut self, now: Mono) {
        let earliest = self.put_last.map_or(now, |last| last.after(DHT_PUT_INTERVAL));
        self.put_at = Some(earliest.max(now));
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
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

impl Agent {
    fn on_dht_peer(&mut self, now: Now, event: PeerEvent) {
        let PeerEvent::LinkUp { link, peer } = event else { return };
        self.on_dht_link(now, link, peer);
        self.queue_delegated_record(now, peer);
        self.note_reached(link);
        self.meet_server(link, peer);
        self.pump_dht(now);
    }

    /// Returns the DHT unless it is disabled or the agent is inactive.
    pub(super) fn dht(&mut self) -> Option<&mut DhtState> {
        let active = self.active();
        self.dht.as_deref_mut().filter(|_| active)
    }

    /// Feeds queued inputs to the DHT and performs its outputs until both run out.
    pub(super) fn pump_dht(&mut self, now: Now) {
        let Some(dht) = self.dht().filter(|f| !f.pumping) else { return };
        dht.pumping = true;
        while let Some(dht) = self.dht() {
            if let Some(output) = dht.machine.poll_output() {
                self.perform_dht(now, output);
            } else if let Some(input) = dht.inbox.pop_front() {
                dht.machine.handle(now, input);
            } else {
                break;
            }
        }
        if let Some(dht) = self.dht.as_deref_mut() {
            dht.pumping = false;
            dht.convergence.observe(now.mono, &dht.machine);
            if let Some(at) = dht.deadline() {
                self.wake_by(at);
            }
        }
    }

    fn perform_dht(&mut self, now: Now, output: DhtOutput<Reach, Item>) {
        match output {
            DhtOutput::Send { to, message, class } => self.deliver_dht(now, to, &message, class),
            DhtOutput::Done { id, outcome, report } => self.on_dht_done(now, id, outcome, report),
            DhtOutput::Newer { value: Item::Agent(record), .. } => self.learn_found(now, record),
            DhtOutput::Newer { value: Item::Reference(reference), .. } => {
                let slot = Slot::reference(&reference);
                let newer = vec![Item::Reference(reference)];
                self.on_reference_found(now, slot, newer, &Report::default());
            }
            DhtOutput::Persist { mut contacts } => {
                contacts.truncate(DHT_CONTACTS_MAX);
                if let Some(dht) = self.dht() {
                    dht.bootstrap.stored = contacts.clone();
                }
                self.persist(vec![Write::DhtContacts(contacts)]);
            }
        }
    }

    fn on_dht_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        let Some(link) = self.links.link_mut(id) else { return };
        link.dht_pending_since = None;
        let from = link.place.clone().map(|place| Contact { id: peer, place });
        let takes_part = link.dht.is_some();
        let Some(dht) = self.dht().filter(|_| takes_part) else {
            self.counters.dht_ignored += 1;
            return;
        };
        match (wire::decode(bytes), from) {
            (Ok(message), Some(from)) => {
                dht.enqueue(DhtInput::Message { from, message });
                self.pump_dht(now);
            }
            _ => {
                self.counters.dht_shed += 1;
                self.on_garbage(now, id);
            }
        }
    }

    fn tick_dht(&mut self, now: Now) {
        if self.dht().is_none() || self.own.record().is_none() {
            return;
        }
        self.tick_role(now);
        self.tick_dht_dials(now);
        self.tick_bootstrap(now);
        self.put_if_due(now);
        self.put_delegated_record(now);
        let Some(dht) = self.dht() else { return };
        if dht.machine.next_wakeup().is_some_and(|at| at <= now.mono) {
            dht.enqueue(DhtInput::Wakeup);
        }
        self.pump_dht(now);
        self.trim_dht_links(now);
    }

    /// Schedules a store of this agent's new record.
    pub(super) fn publish_in_dht(&mut self, now: Now) {
        if let Some(dht) = self.dht() {
            dht.put_soon(now.mono);
        }
    }

    fn put_if_due(&mut self, now: Now) {
        let Some(record) = self.own.record().cloned() else { return };
        let Some(dht) = self.dht() else { return };
        if dht.put_at.is_none_or(|at| at > now.mono) {
            return;
        }
        // With an empty table the store does nothing; the next join schedules it again.
        (dht.put_at, dht.put_last) = (None, Some(now.mono));
        let agent = Slot::agent(record.node_id());
        for slot in [Some(agent), record.name.as_ref().map(Slot::name)].into_iter().flatten() {
            let put = DhtCommand::Put { slot, value: record.clone().into(), keep: true };
            dht.start(Purpose::Put, put);
        }
    }

    /// Notifies the siblings that this node is leaving, before the links close.
    pub(super) fn leave_dht(&mut self, now: Now) {
        if let Some(dht) = self.dht() {
            dht.start(Purpose::Nothing, DhtCommand::Leave);
            self.pump_dht(now);
        }
    }

    fn on_dht_done(
        &mut self,
        now: Now,
        id: CommandId,
        outcome: Outcome<Reach, Item>,
        report: Report,
    ) {
        let Some(purpose) = self.dht().and_then(|f| f.purposes.remove(&id)) else { return };
        self.dirty = true;
        match purpose {
            Purpose::Resolve(key) => self.on_dht_resolved(now, &key, outcome, &report),
            // A command that timed out has already been answered.
            Purpose::Lookup { request, key } if self.pending_commands.contains_key(&request) => {
                self.reply(request, on_lookup_done(&key, outcome, report));
            }
            Purpose::Join => self.on_joined(now, &outcome, &report),
            Purpose::Put => self.on_put(now, &outcome),
            Purpose::Delegated { link, ask } => self.on_delegated_done(now, link, &ask, outcome),
            Purpose::PutReference(slot) => self.on_reference_put(now, slot, &outcome),
            Purpose::FindReference(slot) => {
                let values = match outcome {
                    Outcome::Values(values) => values,
                    _ => Vec::new(),
                };
                self.on_reference_found(now, slot, values, &report);
            }
            Purpose::Lookup { .. } | Purpose::Nothing => {}
        }
    }

    fn on_put(&mut self, now: Now, outcome: &Outcome<Reach, Item>) {
        debug!(?outcome, "own record stored in the DHT");
        let Some(dht) = self.dht() else { return };
        let failed = !matches!(outcome, Outcome::Stored { replicas: 1.., .. });
        if failed && !dht.machine.table().is_empty() {
            dht.put_soon(now.mono);
        }
    }

    fn on_dht_resolved(
        &mut self,
        now: Now,
        key: &LookupKey,
        outcome: Outcome<Reach, Item>,
        report: &Report,
    ) {
        let values: Vec<Record> = match outcome {
            Outcome::Values(values) => values.into_iter().filter_map(Item::agent).collect(),
            _ => Vec::new(),
        };
        let is_new = |r: &Record| key.is_about(r) && self.is_answer(key, r);
        let found = values.iter().any(is_new);
        self.resolver.on_dht(key, found.then_some(report.holders));
        if !found {
            self.remember_dht_miss(now, key.clone());
        }
        for value in values {
            self.learn_found(now, value);
        }
    }

    /// Accepts a verified record from the DHT.
    fn learn_found(&mut self, now: Now, record: Record) {
        if record.node_id() == self.me {
            self.on_own_seen(now, &record);
        } else {
            self.accept_record(now, record, None);
        }
    }

    /// Starts the resolver's DHT lookup and returns its timeout; `None` without contacts or after a
    /// cached miss.
    pub(super) fn ask_dht(&mut self, now: Now, key: &LookupKey) -> Option<Duration> {
        if !self.may_ask_dht(now, key) {
            return None;
        }
        let dht = self.dht()?;
        if dht.machine.table().is_empty() && dht.bootstrap.is_under_way() {
            dht.held.push(key.clone());
        } else {
            dht.start(Purpose::Resolve(key.clone()), DhtCommand::FindValue { slot: slot(key) });
        }
        Some(LOOKUP_DHT_TIMEOUT)
    }

    pub(super) fn may_ask_dht(&self, now: Now, key: &LookupKey) -> bool {
        let Some(dht) = self.dht.as_deref().filter(|_| self.active()) else { return false };
        let joined = !dht.machine.table().is_empty() || dht.bootstrap.is_under_way();
        let has_network = joined || self.delegate_links().next().is_some();
        let missed = dht.misses.get(key).is_some_and(|at| now.mono.since(*at) < DHT_MISS_MEMORY);
        has_network && (!missed || self.is_awaited(key))
    }

    /// Starts the lookups that were waiting for the join.
    fn ask_held(&mut self) {
        let Some(dht) = self.dht() else { return };
        for key in std::mem::take(&mut dht.held) {
            let command = DhtCommand::FindValue { slot: slot(&key) };
            dht.start(Purpose::Resolve(key), command);
        }
    }

    fn remember_dht_miss(&mut self, now: Now, key: LookupKey) {
        let Some(dht) = self.dht() else { return };
        if dht.misses.len() >= MISSES_MAX {
            dht.misses.retain(|_, at| now.mono.since(*at) < DHT_MISS_MEMORY);
        }
        if dht.misses.len() < MISSES_MAX {
            dht.misses.insert(key, now.mono);
        }
    }

    /// Starts a user's lookup, which is answered when it ends.
    pub(super) fn look_up_in_dht(
        &mut self,
        now: Now,
        request: RequestId,
        key: DhtKey,
        timeout: Duration,
    ) {
        if self.pending_commands.len() >= COMMANDS_MAX {
            let failure = Failure::Limit { what: "commands in progress", max: COMMANDS_MAX };
            return self.reply(request, Err(failure));
        }
        let superseded = self.superseded_by().map(|by| Failure::Superseded { by });
        let Some(dht) = self.dht() else {
            let off = Failure::Disabled { what: "the DHT" };
            return self.reply(request, Err(superseded.unwrap_or(off)));
        };
        let command = match key.slot() {
            Some(slot) => DhtCommand::FindValue { slot },
            None => DhtCommand::FindNode { target: key.point() },
        };
        dht.start(Purpose::Lookup { request, key }, command);
        self.wait(now, request, Stage::DhtLookup, now.mono.after(timeout));
        self.pump_dht(now);
    }

    /// Switches between plain Kademlia and cluster mode.
    pub(super) fn set_dht_mode(&mut self, now: Now, mode: Mode) -> Answer {
        let other = |f: &&mut DhtState| f.machine.mode() != mode;
        let Some(dht) = self.dht.as_deref_mut().filter(other) else {
            return Answer::Done { changed: false };
        };
        dht.machine.set_mode(mode, now);
        Answer::Done { changed: true }
    }

    /// Describes the DHT; `None` if it is disabled.
    #[must_use]
    pub fn dht_view(&self, now: Now) -> Option<DhtView> {
        let dht = self.dht.as_deref()?;
        let machine = &dht.machine;
        let contact = |entry: &crate::dht::table::Entry<Reach>| DhtContactView {
            contact: entry.contact.clone(),
            bucket: Distance::between(&self.me, &entry.contact.id).common_bits().min(255),
            rtt: entry.rtt.smoothed(),
            heard: Wall(now.wall.0.saturating_sub(millis(now.mono.since(entry.heard)))),
            failures: entry.failures,
            linked: self.links.is_connected(entry.contact.id),
        };
        Some(DhtView {
            role: dht.settings.role,
            mode: dht.machine.mode(),
            serving: dht.serving,
            joined: !machine.table().is_empty(),
            contacts: machine.table().entries().iter().map(contact).collect(),
            network_size: machine.estimates().size(),
            session: machine.estimates().session(),
            intervals: machine.intervals(),
            leaf: machine.leaf(),
            changes: machine.cluster_changes(),
            values: machine.values().len(),
            value_bytes: machine.values().bytes(),
            stats: machine.stats(),
            links: self.links.iter().filter(|l| l.brief).count(),
            convergence: dht.convergence.view(now.mono, machine),
        })
    }
}

pub(super) fn slot(key: &LookupKey) -> Slot {
    match key {
        LookupKey::NodeId(id) => Slot::agent(*id),
        LookupKey::Address(prefix) => {
            let mut point = [0; 32];
            point[..15].copy_from_slice(prefix);
            Slot { kind: crate::dht::Kind::Address, key: NodeId(point) }
        }
        LookupKey::Name(name) => Slot::name(name),
    }
}

fn on_lookup_done(
    key: &DhtKey,
    outcome: Outcome<Reach, Item>,
    report: Report,
) -> Result<Answer, Failure> {
    let point = key.point();
    let (mut nodes, values) = match outcome {
        Outcome::Nodes(contacts) => (contacts.into_iter().map(|c| c.id).collect(), Vec::new()),
        Outcome::Values(values) => {
            (Vec::new(), values.into_iter().filter_map(Item::agent).collect())
        }
        Outcome::Refused => {
            let max = crate::dht::limits::LOOKUPS_MAX;
            return Err(Failure::Limit { what: "lookups in the DHT", max });
        }
        _ => (Vec::new(), Vec::new()),
    };
    if nodes.is_empty() {
        nodes = report.steps.iter().filter(|s| s.answered).map(|s| s.peer).collect();
        nodes.sort_by_key(|id| Distance::between(id, &point));
        nodes.dedup();
    }
    Ok(Answer::DhtLookup(Box::new(DhtLookup {
        point,
        nodes,
        values,
        holders: report.holders,
        hops: report.hops,
        requests: report.requests,
        timeouts: report.timeouts,
        elapsed: report.elapsed,
        steps: report.steps,
    })))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
