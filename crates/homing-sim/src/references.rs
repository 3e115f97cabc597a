//! Simulates the availability of a reference whose owner is mostly offline.
//!
//! ```text
//! owner ── note ──► keepers (each a node of the DHT) ◄── Find ── reader
//!   on for an hour a day         leave and return, 20 % an hour        a fresh one every half hour
//! ```
//! The simulation runs the real [`References`] and [`Dht`] state machines. Trust and NATs are not
//! modelled: the owner is connected to every online keeper.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_core::io::{
    ReferenceCommand, ReferenceKey, ReferenceSettings, ReferenceView, ReferenceWrite, RequestId,
    StoredReferences,
};
use homing_core::references::wire::ReferenceMessage;
use homing_core::references::{PeerRole, References, ReferencesInput, ReferencesOutput};
use homing_core::{Answer, Failure};
use homing_dht::{
    CommandId, Config, Contact, Dht, DhtCommand, DhtInput, DhtOutput, Item, Message, Outcome,
    Report, Slot,
};
use homing_types::{IdentityKey, NodeId, Now, Reference, ReferenceName, Wall};

use crate::defaults::with_defaults;
use crate::dht::value::SimLocator;
use crate::world::{Model, Random, World};

const HOUR_US: u64 = 3_600_000_000;
/// When the simulated clocks begin: 2026-01-01.
const EPOCH: Wall = Wall(1_767_225_600_000);
const OWNER: usize = 0;
const READER: usize = 1;
const FIRST_SERVER: usize = 2;
/// How long a keeper stays offline.
const ABSENCE: Duration = Duration::from_mins(10);
/// The keepers that a reader is linked to, if it asks any.
const KEEPERS_ASKED: usize = 3;
/// Interval between lookups.
const SAMPLE_MINUTES: usize = 30;

with_defaults! {
    /// Parameters of a reference simulation.
    #[derive(Clone, Copy, Debug)]
    pub struct ReferenceScenario {
        /// The random seed.
        pub seed: u64 = 2_026,
        /// Number of DHT nodes that act as keepers.
        pub keepers: usize = 0,
        /// Number of other DHT nodes.
        pub helpers: usize = 0,
        /// Fraction of nodes that leave per hour.
        pub turnover: f64 = 0.2,
        /// How long a record is valid; zero for a lasting reference.
        pub lifetime: Duration = Duration::from_hours(12),
        /// Number of days to simulate.
        pub days: u64 = 30,
        /// Number of days on which the owner comes online for an hour.
        pub owner_days: u64 = 30,
        /// Whether the reader also asks keepers, as a peer that they trust.
        pub asks_keepers: bool = false,
    }
}

/// Lookup results and health warnings from a reference simulation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Total number of lookups.
    pub asked: u64,
    /// Lookups that found the latest version.
    pub newest: u64,
    /// Lookups that found an older version.
    pub older: u64,
    /// Lookups that found nothing or an expired record.
    pub dark: u64,
    /// Lookups that failed while the latest record was still valid.
    pub dark_early: u64,
    /// Lookups that succeeded after the latest record had expired.
    pub found_late: u64,
    /// The hour of the last successful lookup.
    pub last_found_hour: u64,
    /// The hour at which the latest record expired.
    pub ended_hour: u64,
    /// The hour of the first warning that no other node holds the reference.
    pub alone_hour: Option<u64>,
    /// The hour at which a keeper first saw less than half the lifetime remaining.
    pub expiring_hour: Option<u64>,
    /// The hour of the first warning that the reference has no keepers.
    pub unkept_hour: Option<u64>,
    /// Number of times a node left.
    pub departures: u64,
}

enum Event {
    Dht { to: usize, from: usize, message: Message<SimLocator, Arc<[u8]>> },
    Note { to: usize, from: usize, note: ReferenceMessage },
    Arrive { node: usize },
    Depart { node: usize },
    Publish,
    Sample,
}

/// Why a node gave its DHT a command.
enum Purpose {
    Store(Slot),
    Find(Slot),
}

struct Process {
    dht: Dht<SimLocator, Item>,
    references: References,
    purposes: BTreeMap<u64, Purpose>,
}

struct Node {
    key: IdentityKey,
    disk: StoredReferences,
    process: Option<Process>,
}

#[derive(Default)]
struct Network {
    world: World<Event>,
    scenario: ReferenceScenario,
    /// The owner, the reader, and then the DHT's servers, starting with the keepers.
    nodes: Vec<Node>,
    next_command: u64,
    /// The number of the latest version.
    version: u64,
    /// When the latest version expires.
    ends: Wall,
    seen: Availability,
}

/// Runs the simulation to completion.
#[must_use]
pub fn play(scenario: ReferenceScenario) -> Availability {
    play_until(scenario, &AtomicBool::new(false))
}

/// Runs the simulation until it finishes or `stop` is set.
pub fn play_until(scenario: ReferenceScenario, stop: &AtomicBool) -> Availability {
    let mut network = Network::new(scenario);
    network
        .advance_until(Duration::from_hours(24 * scenario.days), |_| stop.load(Ordering::Relaxed));
    network.seen
}

impl Model for Network {
    type Event = Event;

    fn world(&mut self) -> &mut World<Event> {
        &mut self.world
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Dht { to, from, message } => {
                let input = DhtInput::Message { from: self.contact(from), message };
                self.drive(to, |process, now| process.dht.handle(now, input));
            }
            Event::Note { to, from, note } => {
                self.refer(to, ReferencesInput::Note { from: self.id(from), note });
            }
            Event::Arrive { node } => self.arrive(node),
            Event::Depart { node } => self.depart(node),
            Event::Publish => self.publish(),
            Event::Sample => self.sample(),
        }
    }

    fn on_wake(&mut self, node: usize) {
        self.drive(node, |process, now| {
            if process.dht.next_wakeup().is_some_and(|at| at <= now.mono) {
                process.dht.handle(now, DhtInput::Wakeup);
            }
            if process.references.next_wakeup().is_some_and(|at| at <= now.mono) {
                process.references.handle(now, ReferencesInput::Wakeup);
            }
        });
    }
}

impl Network {
    fn new(scenario: ReferenceScenario) -> Self {
        homing_types::verification::cache_on_this_thread();
        let mut world = World::new(Random::new(scenario.seed), EPOCH);
        let mut nodes = Vec::new();
        for _ in 0..FIRST_SERVER + scenario.keepers + scenario.helpers {
            let key = IdentityKey::from_seed(world.random.bytes());
            nodes.push(Node { key, disk: StoredReferences::default(), process: None });
        }
        // Start the reader once there are nodes to join through.
        world.later(Duration::from_mins(1), Event::Arrive { node: READER });
        for node in FIRST_SERVER..nodes.len() {
            world.later(Duration::from_secs(3 + node as u64), Event::Arrive { node });
        }
        for day in 0..scenario.owner_days {
            let from = Duration::from_hours(day * 24 + 1);
            world.later(from, Event::Arrive { node: OWNER });
            world.later(from + Duration::from_mins(10), Event::Publish);
            world.later(from + Duration::from_hours(1), Event::Depart { node: OWNER });
        }
        for minute in (121..scenario.days * 24 * 60).step_by(SAMPLE_MINUTES) {
            world.later(Duration::from_mins(minute), Event::Sample);
        }
        Self { world, scenario, nodes, ..Self::default() }
    }

    fn id(&self, node: usize) -> NodeId {
        self.nodes[node].key.node_id()
    }

    fn contact(&self, node: usize) -> Contact<SimLocator> {
        let handle = u32::try_from(node).expect("few nodes");
        Contact { id: self.id(node), place: SimLocator { handle, group: 0 } }
    }

    fn keepers(&self) -> std::ops::Range<usize> {
        FIRST_SERVER..FIRST_SERVER + self.scenario.keepers
    }

    fn hour(&self) -> u64 {
        self.world.time.0 / HOUR_US
    }

    fn arrive(&mut self, node: usize) {
        let (now, me, serves) = (self.world.now(), self.contact(node), node >= FIRST_SERVER);
        let (random, state) = (&mut self.world.random, &mut self.nodes[node]);
        let config = Config { ip_caps: false, ..Config::default() };
        let settings = ReferenceSettings { lifetime: self.scenario.lifetime, ..Default::default() };
        let (key, disk) = (state.key.clone(), state.disk.clone());
        state.process = Some(Process {
            dht: Dht::new(config, me, serves, random.bytes(), now),
            references: References::new(settings, key, false, disk, random.bytes(), now),
            purposes: BTreeMap::new(),
        });

        let is_seed = |other: &usize| *other != node && self.nodes[*other].process.is_some();
        let seeds = (FIRST_SERVER..self.nodes.len()).filter(is_seed);
        let seeds = seeds.map(|seed| self.contact(seed)).collect();
        self.command(node, None, DhtCommand::Join { seeds });

        for keeper in self.keepers() {
            match node {
                OWNER => self.link(OWNER, keeper),
                _ if node == keeper => self.link(keeper, OWNER),
                _ => {}
            }
        }

        // Only servers come and go at random. Their sessions are exponentially distributed.
        if serves {
            let mean_us = HOUR_US as f64 / self.scenario.turnover;
            let session_us = mean_us * -(1.0 - self.world.random.unit()).ln();
            self.world.later(Duration::from_micros(session_us as u64), Event::Depart { node });
        }
    }

    /// Links a node that has arrived to another, if that one is up.
    fn link(&mut self, node: usize, other: usize) {
        if self.nodes[other].process.is_some() {
            let role = PeerRole { trusted: true, public: false };
            self.refer(node, ReferencesInput::PeerUp { peer: self.id(other), role });
            self.refer(other, ReferencesInput::PeerUp { peer: self.id(node), role });
        }
    }

    fn depart(&mut self, node: usize) {
        self.nodes[node].process = None;
        self.world.cancel_wakeup(node);
        let peer = self.id(node);
        for other in (0..self.nodes.len()).filter(|other| *other != READER) {
            self.refer(other, ReferencesInput::PeerDown { peer });
        }
        if node >= FIRST_SERVER {
            self.seen.departures += 1;
            self.world.later(ABSENCE, Event::Arrive { node });
        }
    }

    /// Applies one input to a node, if it is up, and performs its outputs.
    fn drive(&mut self, node: usize, input: impl FnOnce(&mut Process, Now)) {
        let Some(process) = &mut self.nodes[node].process else { return };
        input(process, self.world.now());
        while let Some(process) = &mut self.nodes[node].process {
            if let Some(output) = process.references.poll_output() {
                self.on_reference(node, output);
            } else if let Some(output) = process.dht.poll_output() {
                self.on_dht(node, output);
            } else {
                let due = [process.dht.next_wakeup(), process.references.next_wakeup()];
                let soonest = self.world.time.after(Duration::from_millis(1));
                let due = due.into_iter().flatten().min().map(|due| due.max(soonest));
                return self.world.wake_at(node, due);
            }
        }
    }

    fn refer(&mut self, node: usize, input: ReferencesInput) {
        self.drive(node, |process, now| process.references.handle(now, input));
    }

    fn command(
        &mut self,
        node: usize,
        why: Option<Purpose>,
        command: DhtCommand<SimLocator, Item>,
    ) {
        self.next_command += 1;
        let id = CommandId(self.next_command);
        self.drive(node, |process, now| {
            process.purposes.extend(why.map(|why| (id.0, why)));
            process.dht.handle(now, DhtInput::Command { id, command });
        });
    }

    /// Delivers a message after 20 to 80 ms.
    fn send(&mut self, message: Event) {
        let delay_us = 20_000 + self.world.random.word() % 60_000;
        self.world.later(Duration::from_micros(delay_us.into()), message);
    }

    fn on_reference(&mut self, node: usize, output: ReferencesOutput) {
        match output {
            ReferencesOutput::Persist(write) => {
                if let ReferenceWrite::Own(own) = &write {
                    self.ends = own.reference.record.ends();
                }
                self.nodes[node].disk.apply(write);
            }
            ReferencesOutput::Send { to, note } => {
                let to = self.nodes.iter().position(|n| n.key.node_id() == to);
                self.send(Event::Note { to: to.expect("a simulated peer"), from: node, note });
            }
            ReferencesOutput::Put(reference) => {
                // As in the core, a reference is stored with and without its binding, and only the
                // result of the bound one is reported.
                for value in [reference.unbound(), *reference] {
                    let slot = Slot::reference(&value);
                    let purpose = value.binding.is_some().then_some(Purpose::Store(slot));
                    let value = Item::Reference(value.into());
                    self.command(node, purpose, DhtCommand::Put { slot, value, keep: false });
                }
            }
            ReferencesOutput::Find(slot) => {
                self.command(node, Some(Purpose::Find(slot)), DhtCommand::FindValue { slot });
            }
            ReferencesOutput::Reply { answer, .. } => self.on_reply(answer),
            ReferencesOutput::Notify(_) => {}
        }
    }

    fn on_dht(&mut self, node: usize, output: DhtOutput<SimLocator, Item>) {
        match output {
            DhtOutput::Send { to, message, .. } => {
                self.send(Event::Dht { to: to.place.handle as usize, from: node, message });
            }
            DhtOutput::Done { id, outcome, report } => {
                let process = self.nodes[node].process.as_mut();
                let Some(purpose) = process.and_then(|p| p.purposes.remove(&id.0)) else { return };
                self.refer(node, completion(purpose, outcome, &report));
            }
            DhtOutput::Newer { .. } | DhtOutput::Persist { .. } => {}
        }
    }

    fn publish(&mut self) {
        self.version += 1;
        let publish = ReferenceCommand::Publish {
            name: name(),
            value: format!("/checkpoints/{}", self.version),
            lifetime: Some(self.scenario.lifetime),
            ttl: None,
            keepers: Some(self.keepers().take(16).map(|keeper| self.id(keeper)).collect()),
            adopts: None,
        };
        self.drive(OWNER, |process, now| {
            process.references.command(now, publish).expect("within every limit");
        });
    }

    /// Resolves the reference with an empty cache.
    fn sample(&mut self) {
        self.check_views();
        let (key, owner) = (self.nodes[READER].key.clone(), self.id(OWNER));
        self.drive(READER, |process, now| {
            let (settings, disk) = Default::default();
            process.references = References::new(settings, key, false, disk, [7; 32], now);
        });
        let is_asked = |it: &usize| self.scenario.asks_keepers && self.nodes[*it].process.is_some();
        for keeper in self.keepers().filter(is_asked).take(KEEPERS_ASKED).collect::<Vec<_>>() {
            self.link(READER, keeper);
        }
        self.drive(READER, |process, now| {
            let key = ReferenceKey::Bound { owner, name: name() };
            process.references.resolve(now, RequestId(1), key, Duration::from_secs(10));
        });
    }

    fn on_reply(&mut self, answer: Result<Answer, Failure>) {
        let newest = format!("/checkpoints/{}", self.version);
        let valid = self.ends > self.world.now().wall;
        self.seen.asked += 1;
        match answer {
            Ok(Answer::ReferenceResolved(found)) => {
                self.seen.found_late += u64::from(!valid);
                self.seen.last_found_hour = self.hour();
                if found.reference.record.value_text() == newest {
                    self.seen.newest += 1;
                } else {
                    self.seen.older += 1;
                }
            }
            _ => {
                self.seen.dark += 1;
                self.seen.dark_early += u64::from(valid);
            }
        }
    }

    /// Records the health warnings of the owner and keepers.
    fn check_views(&mut self) {
        let (now, hour) = (self.world.now(), self.hour());
        for (i, node) in self.nodes.iter().enumerate() {
            let Some(process) = &node.process else { continue };
            for view in process.references.views(now) {
                let ends = view.reference.as_ref().map_or(0, |r| r.record.ends().0);
                let ended = ends.saturating_sub(EPOCH.0) / 3_600_000;
                self.seen.ended_hour = self.seen.ended_hour.max(ended);
                if i == OWNER && view.away.is_some() {
                    self.seen.unkept_hour.get_or_insert(hour);
                }
                if i == OWNER && view.outside.is_none() {
                    self.seen.alone_hour.get_or_insert(hour);
                }
                if self.keepers().contains(&i) && is_expiring(&view, now) {
                    self.seen.expiring_hour.get_or_insert(hour);
                }
            }
        }
    }
}

/// Translates the result of a DHT command for the references.
fn completion(
    why: Purpose,
    outcome: Outcome<SimLocator, Item>,
    report: &Report,
) -> ReferencesInput {
    use ReferencesInput::{Found, Stored};
    match (why, outcome) {
        (Purpose::Store(slot), Outcome::Stored { replicas, asked }) => {
            Stored { slot, replicas, asked }
        }
        (Purpose::Store(slot), _) => Stored { slot, replicas: 0, asked: 0 },
        (Purpose::Find(slot), Outcome::Values(values)) => {
            let values = values.into_iter().filter_map(reference).collect();
            Found { slot, values, replicas: report.holders, agreed: report.agreed }
        }
        (Purpose::Find(slot), _) => Found { slot, values: Vec::new(), replicas: 0, agreed: 0 },
    }
}

fn is_expiring(view: &ReferenceView, now: Now) -> bool {
    view.reference.is_some() && view.remaining(now.wall) < view.lifetime / 2
}

fn name() -> ReferenceName {
    "planner/checkpoint".parse().expect("a name")
}

fn reference(item: Item) -> Option<Reference> {
    match item {
        Item::Reference(reference) => Some(Arc::unwrap_or_clone(reference)),
        Item::Agent(_) => None,
    }
}
