//! The discrete-event simulation behind both the DHT scenarios and `homing lab`.
//!
//! ```text
//! Wheel ─► event ─► Machine ─► outputs ─► uplink, loss, latency ─► Wheel
//! ```
//! This file advances time and delivers messages. Connection setup is not modelled, so a request
//! takes one round trip. Changing the order of random draws changes the result of every seed.

mod membership;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{Mono, NodeId, Now, Seq, Wall};
use homing_core::dht::{Class, Contact, Mode};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::adversary::{Colluders, Role};
use super::clusters::Regions;
use super::machine::{Key, Machine, Output};
use super::oracle::Oracle;
use super::report::{Lookup, Miss};
use super::settings::Settings;
use super::topology::Location;
use super::trace::Trace;
use super::traffic::Traffic;
use super::value::SimLocator;
use crate::random::unit;
use crate::wheel::Wheel;
pub(crate) use workload::{Completion, Op};

/// Per-message overhead: IP and UDP headers (28), QUIC header, tag and acknowledgements (52).
pub(crate) const OVERHEAD_BYTES: usize = 80;
/// Wall-clock time at which a simulation starts.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;
/// Simulated time between checks for divergence or interruption.
pub(crate) const STEP_SECONDS: f64 = 0.25;

enum Event<M> {
    Deliver { to: u32, from: u32, class: Class, message: M },
    Wake { node: u32 },
    Leave { node: u32 },
    Join,
    Replay { agent: u32, joins: bool },
    SwitchMode { node: u32 },
    Publish { node: u32 },
    Lookup,
}

/// One session of a node. The entry remains after the node stops, so handles stay valid.
pub(crate) struct Node<M: Machine> {
    /// The state machine, or `None` once the node has stopped.
    pub(crate) dht: Option<Box<M>>,
    pub(crate) contact: Contact<SimLocator>,
    pub(crate) role: Role,
    /// The record's ID, which differs from the node's so that a node is not its own replica.
    pub(crate) agent: NodeId,
    /// Whether at least one replica has accepted its record.
    pub(crate) published: bool,
    publishes: bool,
    serves: bool,
    joined: bool,
    key: Key<M>,
    agent_key: Key<M>,
    sequence: Seq,
    replicas: usize,
    location: Location,
    skew_ms: i64,
    started: Mono,
    stored: Mono,
    wake: Mono,
    uplink_free: Mono,
}

pub(crate) struct World<M: Machine> {
    pub(crate) settings: Settings,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) nodes: Vec<Node<M>>,
    pub(crate) alive: Oracle,
    /// Whether messages between odd and even handles are dropped.
    pub(crate) partitioned: bool,
    /// Completed record lookups, until the caller takes them.
    pub(crate) lookups: Vec<Lookup>,
    /// Other completed operations, until the caller takes them.
    pub(crate) completions: Vec<Completion<M::Value>>,
    pub(crate) misses: Vec<Miss>,
    /// Cluster history, if the world started in cluster mode.
    pub(crate) regions: Option<Regions>,
    /// The sum of all results of [`World::take_traffic`].
    pub(crate) total: Traffic,
    pub(crate) trace: Trace,
    traffic: Traffic,
    servers: Oracle,
    colluders: Colluders,
    /// The latest node of each agent in a replayed event log.
    replayed: BTreeMap<u32, u32>,
    pending: BTreeMap<u64, Op>,
    next_command: u64,
    queue: Wheel<Event<M::Message>>,
    now: Mono,
    counted_to: Mono,
    churn_enabled: bool,
    lookups_enabled: bool,
}

impl<M: Machine> World<M> {
    pub(crate) fn new(settings: Settings, seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_be_bytes());
        Self {
            regions: (settings.config.mode != Mode::Kademlia).then(Regions::default),
            settings,
            rng: ChaCha8Rng::from_seed(bytes),
            nodes: Vec::new(),
            alive: Oracle::default(),
            partitioned: false,
            lookups: Vec::new(),
            completions: Vec::new(),
            misses: Vec::new(),
            total: Traffic::default(),
            trace: Trace::default(),
            traffic: Traffic::default(),
            servers: Oracle::default(),
            colluders: Colluders::default(),
            replayed: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_command: 0,
            queue: Wheel::default(),
            now: Mono(1),
            counted_to: Mono(1),
            churn_enabled: false,
            lookups_enabled: false,
        }
    }

    pub(crate) fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(EPOCH_MS + self.now.0 / 1_000) }
    }

    pub(crate) fn elapsed_seconds(&self) -> f64 {
        self.now.0 as f64 / 1e6
    }

    /// Returns the time on a node's own, possibly skewed, clock.
    fn local_time(&self, node: u32) -> Now {
        let Now { mono, wall } = self.now();
        Now { mono, wall: Wall(wall.0.saturating_add_signed(self.node(node).skew_ms)) }
    }

    pub(crate) fn node(&self, handle: u32) -> &Node<M> {
        &self.nodes[handle as usize]
    }

    pub(crate) fn is_alive(&self, node: u32) -> bool {
        self.node(node).dht.is_some()
    }

    /// Returns a random index below `n`.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        (unit(&mut self.rng) * n as f64) as usize
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.total.events + self.traffic.events > self.settings.events_max
    }

    /// Advances simulated time, stopping early if the world diverges.
    pub(crate) fn run(&mut self, mut seconds: f64) {
        while seconds > 0.0 && !self.has_diverged() {
            let until = self.now.after(Duration::from_secs_f64(seconds.min(STEP_SECONDS)));
            while let Some((at, event)) = self.queue.pop_until(until) {
                self.now = self.now.max(at);
                self.on_event(event);
            }
            self.now = until;
            self.count_time();
            seconds -= STEP_SECONDS;
        }
    }

    /// Returns the traffic since the previous call.
    pub(crate) fn take_traffic(&mut self) -> Traffic {
        self.total += self.traffic;
        std::mem::take(&mut self.traffic)
    }

    fn count_time(&mut self) {
        let elapsed = self.now.since(self.counted_to).as_secs_f64();
        self.traffic.node_seconds += elapsed * self.alive.len() as f64;
        self.counted_to = self.now;
    }

    fn on_event(&mut self, event: Event<M::Message>) {
        self.traffic.events += 1;
        match event {
            Event::Deliver { to, from, class, message } => self.deliver(to, from, class, message),
            Event::Wake { node } if self.node(node).wake <= self.now => {
                self.nodes[node as usize].wake = Mono::MAX;
                self.trace.note(b"W", node, 0, self.now.0);
                self.drive(node, Class::Maintenance, M::wake);
            }
            Event::Leave { node } if self.churn_enabled && self.is_alive(node) => {
                self.kill(node);
                self.queue.push(self.now, Event::Join);
            }
            Event::Join => _ = self.spawn_random(Role::Honest),
            Event::Replay { agent, joins } if self.churn_enabled => self.replay(agent, joins),
            Event::SwitchMode { node } => {
                let now = self.local_time(node);
                if let Some(dht) = &mut self.nodes[node as usize].dht {
                    dht.switch_mode(now, self.settings.config.mode);
                }
            }
            Event::Publish { node } => self.publish(node, node),
            Event::Lookup if self.lookups_enabled => self.random_lookup(),
            Event::Wake { .. } | Event::Leave { .. } | Event::Replay { .. } | Event::Lookup => {}
        }
    }

    fn deliver(&mut self, to: u32, from: u32, class: Class, message: M::Message) {
        if !self.is_alive(to) || (self.partitioned && (to ^ from) & 1 == 1) {
            return;
        }
        self.trace.note(b"M", to, from, self.now.0);
        let node = self.node(to);
        if node.role.lies()
            && let Some(lie) = M::lie(&message, &self.colluders, node.role, &node.key, self.now())
        {
            return self.send(to, from, class, lie);
        }
        self.inject(to, from, class, message);
    }

    /// Passes a message straight to a node, bypassing the network.
    pub(crate) fn inject(&mut self, to: u32, from: u32, class: Class, message: M::Message) {
        let sender = self.node(from).contact.clone();
        self.drive(to, class, |dht, now| dht.receive(now, sender, message));
    }

    /// Applies one input to a node and performs its outputs. Replies count towards `cause`.
    fn drive(&mut self, node: u32, cause: Class, input: impl FnOnce(&mut M, Now)) {
        let Some(mut dht) = self.nodes[node as usize].dht.take() else { return };
        input(&mut dht, self.local_time(node));
        while let Some(output) = dht.poll() {
            match output {
                Output::Send { to, class, message } => {
                    let class = if M::is_answer(&message) { cause } else { class };
                    self.send(node, to, class, message);
                }
                Output::Done { id, outcome, report } => self.on_done(node, id, outcome, report),
            }
        }
        let wake = dht.next_wakeup().unwrap_or(Mono::MAX);
        let this = &mut self.nodes[node as usize];
        this.dht = Some(dht);
        if wake < this.wake {
            this.wake = wake;
            self.queue.push(wake.max(self.now), Event::Wake { node });
        }
    }

    fn send(&mut self, from: u32, to: u32, class: Class, message: M::Message) {
        let bytes = OVERHEAD_BYTES + M::wire_len(&message);
        self.traffic.messages += 1;
        match class {
            Class::Maintenance => {
                self.traffic.maintenance_bytes += bytes as u64;
                if let Some(kind) = M::kind(&message) {
                    self.traffic.by_kind[kind] += bytes as u64;
                }
            }
            Class::Command => self.traffic.command_bytes += bytes as u64,
        }
        let mut departure = self.now;
        if let Some(uplink) = self.settings.uplink {
            let free = &mut self.nodes[from as usize].uplink_free;
            let Some(at) = uplink.departure(bytes, *free, self.now) else {
                self.traffic.dropped += 1;
                return;
            };
            (*free, departure) = (at, at);
        }
        let (a, b) = (self.node(from).location, self.node(to).location);
        let Some(mut delay) = self.settings.topology.delay(a, b, &mut self.rng) else { return };
        if self.node(from).role == Role::Slow && M::is_answer(&message) {
            delay += self.settings.slow;
        }
        self.queue.push(departure.after(delay), Event::Deliver { to, from, class, message });
    }
}
