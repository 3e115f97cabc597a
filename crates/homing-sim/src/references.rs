//! Simulates the availability of a reference whose owner is mostly offline.
//!
//! ```text
//! owner ── note ──► keepers (each a node of the DHT) ◄── Find ── reader
//!   on for an hour a day         leave and return, 20 % an hour        a fresh one every half hour
//! ```
//! The simulation runs the real [`References`] and [`Dht`] state machines. Trust and NATs are not
//! modelled: the owner is connected to every online keeper.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_base::{IdentityKey, Mono, NodeId, Now, Reference, ReferenceName, Wall};
use homing_core::dht::{
    CommandId, Config, Contact, Dht, DhtCommand, DhtInput, DhtOutput, Item, Message, Outcome, Slot,
};
use homing_core::io::{
    ReferenceCommand, ReferenceKey, ReferenceSettings, ReferenceView, ReferenceWrite, RequestId,
    StoredReferences,
};
use homing_core::references::wire::ReferenceMessage;
use homing_core::references::{PeerRole, References, ReferencesInput, ReferencesOutput};
use homing_core::{Answer, Failure};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::dht::value::SimLocator;

type Bytes = std::sync::Arc<[u8]>;

const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3_600 * SECOND;
/// When the simulated clocks begin: 2026-01-01.
const EPOCH_MS: u64 = 1_767_225_600_000;
const OWNER: usize = 0;
const READER: usize = 1;
/// How long a keeper stays offline.
const ABSENCE: u64 = 600 * SECOND;
/// Interval between lookups.
const SAMPLE: u64 = HOUR / 2;

/// Parameters of a reference simulation.
#[derive(Clone, Copy, Debug)]
pub struct ReferenceScenario {
    /// The random seed.
    pub seed: u64,
    /// Number of DHT nodes that act as keepers.
    pub keepers: usize,
    /// Number of other DHT nodes.
    pub helpers: usize,
    /// Fraction of nodes that leave per hour.
    pub turnover: f64,
    /// How long a record is valid.
    pub lifetime: Duration,
    /// Number of days to simulate.
    pub days: u64,
    /// Number of days on which the owner comes online for an hour.
    pub owner_days: u64,
}

impl Default for ReferenceScenario {
    /// Returns a month-long scenario without keepers.
    fn default() -> Self {
        let lifetime = Duration::from_secs(12 * 3_600);
        let (keepers, helpers, turnover) = (0, 0, 0.2);
        Self { seed: 2_026, keepers, helpers, turnover, lifetime, days: 30, owner_days: 30 }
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
    Dht { to: usize, from: usize, message: Message<SimLocator, Bytes> },
    Note { to: usize, from: usize, note: ReferenceMessage },
    Wake { node: usize },
    Arrive { node: usize },
    Depart { node: usize },
    Publish,
    Sample,
}

struct RunningNode {
    dht: Dht<SimLocator, Item>,
    references: References,
    purposes: BTreeMap<u64, (Slot, bool)>,
    wake_at: u64,
}

struct Node {
    key: IdentityKey,
    disk: StoredReferences,
    running: Option<RunningNode>,
}

struct World {
    scenario: ReferenceScenario,
    now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    next_command: u64,
    nodes: Vec<Node>,
    random: ChaCha8Rng,
    value: u64,
    published_at: u64,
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
    let mut world = World::new(scenario);
    world.run(stop);
    world.seen
}

impl World {
    fn new(scenario: ReferenceScenario) -> Self {
        homing_base::verification::cache_on_this_thread();
        let random = ChaCha8Rng::seed_from_u64(scenario.seed);
        let mut world = Self {
            scenario,
            now: SECOND,
            queue: BTreeMap::new(),
            events: 0,
            next_command: 0,
            nodes: Vec::new(),
            random,
            value: 0,
            published_at: 0,
            ends: Wall(0),
            seen: Availability::default(),
        };
        let nodes = 2 + scenario.keepers + scenario.helpers;
        for _ in 0..nodes {
            let mut seed = [0; 32];
            world.random.fill_bytes(&mut seed);
            let key = IdentityKey::from_seed(seed);
            world.nodes.push(Node { key, disk: StoredReferences::default(), running: None });
        }
        // Start the reader once there are nodes to join through.
        world.at(60 * SECOND, Event::Arrive { node: READER });
        for node in 2..nodes {
            world.at(3 * SECOND + node as u64 * SECOND, Event::Arrive { node });
        }
        for day in 0..scenario.owner_days {
            let from = (day * 24 + 1) * HOUR;
            world.at(from, Event::Arrive { node: OWNER });
            world.at(from + 600 * SECOND, Event::Publish);
            world.at(from + HOUR, Event::Depart { node: OWNER });
        }
        for sample in 0..(scenario.days * 24 - 2) * HOUR / SAMPLE {
            world.at(2 * HOUR + 60 * SECOND + sample * SAMPLE, Event::Sample);
        }
        world
    }

    fn at(&mut self, when: u64, event: Event) {
        self.events += 1;
        self.queue.insert((when, self.events), event);
    }

    fn time(&self) -> Now {
        Now { mono: Mono(self.now), wall: Wall(EPOCH_MS + self.now / 1_000) }
    }

    fn run(&mut self, stop: &AtomicBool) {
        let end = self.scenario.days * 24 * HOUR;
        while let Some(((when, _), event)) = self.queue.pop_first() {
            if when > end || stop.load(Ordering::Relaxed) {
                return;
            }
            self.now = when;
            match event {
                Event::Dht { to, from, message } => {
                    let from = self.contact(from);
                    self.dht(to, DhtInput::Message { from, message });
                }
                Event::Note { to, from, note } => {
                    let from = self.nodes[from].key.node_id();
                    self.refer(to, ReferencesInput::Note { from, note });
                }
                Event::Wake { node } => self.wake(node),
                Event::Arrive { node } => self.arrive(node),
                Event::Depart { node } => self.depart(node),
                Event::Publish => self.publish(),
                Event::Sample => self.sample(),
            }
        }
    }

    fn contact(&self, node: usize) -> Contact<SimLocator> {
        let handle = u32::try_from(node).expect("few nodes");
        Contact { id: self.nodes[node].key.node_id(), place: SimLocator { handle, group: 0 } }
    }

    fn serves_the_dht(node: usize) -> bool {
        node >= 2
    }

    fn keepers(&self) -> std::ops::Range<usize> {
        2..2 + self.scenario.keepers
    }

    fn arrive(&mut self, node: usize) {
        let (now, me) = (self.time(), self.contact(node));
        let (mut first, mut second) = ([0; 32], [0; 32]);
        self.random.fill_bytes(&mut first);
        self.random.fill_bytes(&mut second);
        let config = Config { ip_caps: false, ..Config::default() };
        let state = &mut self.nodes[node];
        let settings = ReferenceSettings { lifetime: self.scenario.lifetime, ..Default::default() };
        let (key, disk) = (state.key.clone(), state.disk.clone());
        state.running = Some(RunningNode {
            dht: Dht::new(config, me, Self::serves_the_dht(node), first, now),
            references: References::new(settings, key, false, disk, second, now),
            purposes: BTreeMap::new(),
            wake_at: u64::MAX,
        });
        let up =
            |(i, n): (usize, &Node)| (Self::serves_the_dht(i) && n.running.is_some()).then_some(i);
        let seeds: Vec<usize> = self.nodes.iter().enumerate().filter_map(up).collect();
        let seeds = seeds.into_iter().filter(|i| *i != node).map(|i| self.contact(i)).collect();
        self.command(node, None, DhtCommand::Join { seeds });
        self.link(node);
        if Self::serves_the_dht(node) {
            let session = HOUR as f64 / self.scenario.turnover
                * -(1.0 - crate::random::unit(&mut self.random)).ln();
            self.at(self.now + session as u64, Event::Depart { node });
        }
    }

    /// Links the owner to every keeper that is up.
    fn link(&mut self, node: usize) {
        let role = PeerRole { trusted: true, public: false };
        let others: Vec<usize> = match node {
            OWNER => self.keepers().collect(),
            _ if self.keepers().contains(&node) => vec![OWNER],
            _ => Vec::new(),
        };
        for other in others {
            if self.nodes[other].running.is_none() {
                continue;
            }
            for (here, there) in [(node, other), (other, node)] {
                let peer = self.nodes[there].key.node_id();
                self.refer(here, ReferencesInput::PeerUp { peer, role });
            }
        }
    }

    fn depart(&mut self, node: usize) {
        self.nodes[node].running = None;
        let peer = self.nodes[node].key.node_id();
        for other in (0..self.nodes.len()).filter(|other| *other != READER) {
            self.refer(other, ReferencesInput::PeerDown { peer });
        }
        if Self::serves_the_dht(node) {
            self.seen.departures += 1;
            self.at(self.now + ABSENCE, Event::Arrive { node });
        }
    }

    fn dht(&mut self, node: usize, input: DhtInput<SimLocator, Item>) {
        let now = self.time();
        if let Some(running) = &mut self.nodes[node].running {
            running.dht.handle(now, input);
            self.drain(node);
        }
    }

    fn refer(&mut self, node: usize, input: ReferencesInput) {
        let now = self.time();
        if let Some(running) = &mut self.nodes[node].running {
            running.references.handle(now, input);
            self.drain(node);
        }
    }

    fn command(
        &mut self,
        node: usize,
        purpose: Option<(Slot, bool)>,
        command: DhtCommand<SimLocator, Item>,
    ) {
        self.next_command += 1;
        let (now, id) = (self.time(), self.next_command);
        let Some(running) = &mut self.nodes[node].running else { return };
        if let Some(purpose) = purpose {
            running.purposes.insert(id, purpose);
        }
        running.dht.handle(now, DhtInput::Command { id: CommandId(id), command });
        self.drain(node);
    }

    fn drain(&mut self, node: usize) {
        loop {
            let Some(running) = &mut self.nodes[node].running else { return };
            if let Some(output) = running.references.poll_output() {
                self.on_reference(node, output);
            } else if let Some(output) = running.dht.poll_output() {
                self.on_dht(node, output);
            } else {
                return self.set_alarm(node);
            }
        }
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
                let delay = self.delay();
                if let Some(to) = to {
                    self.at(self.now + delay, Event::Note { to, from: node, note });
                }
            }
            ReferencesOutput::Put(reference) => self.put(node, *reference),
            ReferencesOutput::Find(slot) => {
                self.command(node, Some((slot, false)), DhtCommand::FindValue { slot });
            }
            ReferencesOutput::Reply { answer, .. } => self.on_reply(answer),
            ReferencesOutput::Notify(_) => {}
        }
    }

    fn put(&mut self, node: usize, reference: Reference) {
        let plain = reference.unbound();
        for value in [plain, reference] {
            let slot = Slot::reference(&value);
            let purpose = value.binding.is_some().then_some((slot, true));
            let value = Item::Reference(value.into());
            self.command(node, purpose, DhtCommand::Put { slot, value, keep: false });
        }
    }

    fn on_dht(&mut self, node: usize, output: DhtOutput<SimLocator, Item>) {
        match output {
            DhtOutput::Send { to, message, .. } => {
                let (to, delay) = (to.place.handle as usize, self.delay());
                self.at(self.now + delay, Event::Dht { to, from: node, message });
            }
            DhtOutput::Done { id: CommandId(id), outcome, report } => {
                let Some(running) = &mut self.nodes[node].running else { return };
                let Some((slot, stored)) = running.purposes.remove(&id) else { return };
                let input = match (stored, outcome) {
                    (true, Outcome::Stored { replicas, asked }) => {
                        ReferencesInput::Stored { slot, replicas, asked }
                    }
                    (true, _) => ReferencesInput::Stored { slot, replicas: 0, asked: 0 },
                    (false, Outcome::Values(values)) => {
                        let values = values.into_iter().filter_map(reference).collect();
                        let (replicas, agreed) = (report.holders, report.agreed);
                        ReferencesInput::Found { slot, values, replicas, agreed }
                    }
                    (false, _) => {
                        let values = Vec::new();
                        ReferencesInput::Found { slot, values, replicas: 0, agreed: 0 }
                    }
                };
                self.refer(node, input);
            }
            DhtOutput::Newer { .. } | DhtOutput::Persist { .. } => {}
        }
    }

    /// Returns a random delay of 20 to 80 ms.
    fn delay(&mut self) -> u64 {
        20_000 + u64::from(self.random.next_u32() % 60_000)
    }

    fn set_alarm(&mut self, node: usize) {
        let Some(running) = &mut self.nodes[node].running else { return };
        let due = [running.dht.next_wakeup(), running.references.next_wakeup()];
        let Some(due) = due.into_iter().flatten().min() else { return };
        let due = due.0.max(self.now + 1_000);
        if due < running.wake_at || running.wake_at <= self.now {
            running.wake_at = due;
            self.at(due, Event::Wake { node });
        }
    }

    fn wake(&mut self, node: usize) {
        let now = self.time();
        let Some(running) = &mut self.nodes[node].running else { return };
        if running.wake_at > self.now {
            return;
        }
        running.wake_at = u64::MAX;
        if running.dht.next_wakeup().is_some_and(|at| at <= now.mono) {
            running.dht.handle(now, DhtInput::Wakeup);
        }
        if running.references.next_wakeup().is_some_and(|at| at <= now.mono) {
            running.references.handle(now, ReferencesInput::Wakeup);
        }
        self.drain(node);
    }

    fn publish(&mut self) {
        let now = self.time();
        self.value += 1;
        self.published_at = self.now;
        let keepers: Vec<NodeId> =
            self.nodes[self.keepers()].iter().map(|n| n.key.node_id()).collect();
        let publish = ReferenceCommand::Publish {
            name: name(),
            value: format!("/checkpoints/{}", self.value),
            lifetime: Some(self.scenario.lifetime),
            ttl: None,
            keepers: Some(keepers.into_iter().take(16).collect()),
        };
        let Some(running) = &mut self.nodes[OWNER].running else { return };
        running.references.command(now, publish).expect("within every limit");
        self.drain(OWNER);
    }

    /// Resolves the reference through the DHT with an empty cache.
    fn sample(&mut self) {
        self.check_views();
        let (now, owner) = (self.time(), self.nodes[OWNER].key.node_id());
        let key = self.nodes[READER].key.clone();
        let settings = ReferenceSettings::default();
        let Some(running) = &mut self.nodes[READER].running else { return };
        let disk = StoredReferences::default();
        running.references = References::new(settings, key, false, disk, [7; 32], now);
        let key = ReferenceKey::Bound { owner, name: name() };
        running.references.resolve(now, RequestId(1), key, Duration::from_secs(10));
        self.drain(READER);
    }

    fn on_reply(&mut self, answer: Result<Answer, Failure>) {
        let newest = format!("/checkpoints/{}", self.value);
        let valid = self.ends > self.time().wall;
        self.seen.asked += 1;
        match answer {
            Ok(Answer::ReferenceResolved(found)) => {
                self.seen.found_late += u64::from(!valid);
                self.seen.last_found_hour = self.now / HOUR;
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
        let (now, hour) = (self.time(), self.now / HOUR);
        for (i, node) in self.nodes.iter().enumerate() {
            let Some(running) = &node.running else { continue };
            for view in running.references.views(now) {
                let ends = view.reference.as_ref().map_or(0, |r| r.record.ends().0);
                let ended = ends.saturating_sub(EPOCH_MS) / 3_600_000;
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

fn is_expiring(view: &ReferenceView, now: Now) -> bool {
    view.reference.is_some() && view.remaining(now.wall) < view.lifetime / 2
}

fn name() -> ReferenceName {
    "planner/checkpoint".parse().expect("a name")
}

fn reference(item: Item) -> Option<Reference> {
    match item {
        Item::Reference(reference) => Some(std::sync::Arc::unwrap_or_clone(reference)),
        Item::Agent(_) => None,
    }
}
