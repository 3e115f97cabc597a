//! The network of DHT nodes behind both the DHT scenarios and `homing lab`.
//!
//! A message passes the sender's uplink and may then be lost or delayed. A new link costs its bytes but
//! no time, so a request takes one round trip.

mod membership;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use homing_core::limits::DHT_LINK_IDLE;
use homing_dht::{Class, Mode};
use homing_types::{Mono, NodeId, Now, Seq, Wall};

use super::adversary::{LIE_CONTACTS, Liar, Role};
use super::clusters::Regions;
use super::machine::{Key, Machine, Output};
use super::oracle::Oracle;
use super::report::{Lookup, Miss};
use super::settings::Settings;
use super::topology::Location;
use super::value::Contact;
use crate::world::{KEEP_ALIVE_BYTES_PER_SECOND, LINK_BYTES, Model, World};
pub(crate) use workload::{Completion, Op};

/// Simulated time between checks for divergence or interruption.
pub(crate) const STEP_SECONDS: f64 = 0.25;

pub(crate) enum Event<M> {
    Deliver { to: u32, from: u32, class: Class, message: M },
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
    pub(crate) contact: Contact,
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
    uplink_free: Mono,
    /// Its links with nodes whose handles are lower, and when each closes.
    links: Vec<(u32, Mono)>,
}

pub(crate) struct Network<M: Machine> {
    pub(crate) world: World<Event<M::Message>>,
    pub(crate) settings: Settings,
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
    servers: Oracle,
    colluders: Oracle,
    /// The latest node of each agent in a replayed event log.
    replayed: BTreeMap<u32, u32>,
    pending: BTreeMap<u64, Op>,
    next_command: u64,
    churn_enabled: bool,
    lookups_enabled: bool,
}

impl<M: Machine> Model for Network<M> {
    type Event = Event<M::Message>;

    fn world(&mut self) -> &mut World<Self::Event> {
        &mut self.world
    }

    fn on_event(&mut self, event: Self::Event) {
        match event {
            Event::Deliver { to, from, class, message } => self.deliver(to, from, class, message),
            Event::Leave { node } if self.churn_enabled && self.is_alive(node) => {
                self.kill(node);
                self.world.later(Duration::ZERO, Event::Join);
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
            Event::Leave { .. } | Event::Replay { .. } | Event::Lookup => {}
        }
    }

    fn on_wake(&mut self, node: usize) {
        self.trace(b"W", node as u32, 0);
        self.drive(node as u32, Class::Maintenance, M::wake);
    }
}

impl<M: Machine> Network<M> {
    pub(crate) fn new(settings: Settings, seed: u64) -> Self {
        Self {
            regions: (settings.config.mode != Mode::Kademlia).then(Regions::default),
            settings,
            world: World::for_scenario(seed),
            nodes: Vec::new(),
            alive: Oracle::default(),
            partitioned: false,
            lookups: Vec::new(),
            completions: Vec::new(),
            misses: Vec::new(),
            servers: Oracle::default(),
            colluders: Oracle::default(),
            replayed: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_command: 0,
            churn_enabled: false,
            lookups_enabled: false,
        }
    }

    /// Returns the time on a node's own, possibly skewed, clock.
    fn local_time(&self, node: u32) -> Now {
        let Now { mono, wall } = self.world.now();
        Now { mono, wall: Wall(wall.0.saturating_add_signed(self.node(node).skew_ms)) }
    }

    pub(crate) fn node(&self, handle: u32) -> &Node<M> {
        &self.nodes[handle as usize]
    }

    /// Returns the state machines of the live nodes, oldest first.
    pub(crate) fn machines(&self) -> impl Iterator<Item = &M> {
        self.nodes.iter().filter_map(|node| node.dht.as_deref())
    }

    /// Returns the live nodes that `wanted` holds for, in the order of their IDs.
    pub(crate) fn select(&self, wanted: impl Fn(&Node<M>) -> bool) -> Vec<u32> {
        self.alive.handles().iter().copied().filter(|node| wanted(self.node(*node))).collect()
    }

    pub(crate) fn is_alive(&self, node: u32) -> bool {
        self.node(node).dht.is_some()
    }

    pub(crate) fn has_diverged(&self) -> bool {
        self.world.events > self.settings.events_max
    }

    /// Advances simulated time, stopping early if the world diverges.
    pub(crate) fn run(&mut self, mut seconds: f64) {
        while seconds > 0.0 && !self.has_diverged() {
            self.advance(Duration::from_secs_f64(seconds.min(STEP_SECONDS)));
            seconds -= STEP_SECONDS;
        }
    }

    /// Adds an event at a node to the trace.
    fn trace(&mut self, kind: &[u8; 1], node: u32, detail: u32) {
        let at = self.world.time.0.to_be_bytes();
        self.world.trace.add([kind, &node.to_be_bytes(), &detail.to_be_bytes(), &at]);
    }

    fn deliver(&mut self, to: u32, from: u32, class: Class, message: M::Message) {
        if !self.is_alive(to) || (self.partitioned && (to ^ from) & 1 == 1) {
            return;
        }
        self.trace(b"M", to, from);
        let Node { role, ref key, .. } = *self.node(to);
        let colluders = &|target: &NodeId| {
            let closest = self.colluders.closest(target, LIE_CONTACTS, None);
            closest.into_iter().map(|node| self.node(node).contact.clone()).collect()
        };
        let wall = self.world.now().wall;
        if role.lies()
            && let Some(lie) = M::lie(&message, &Liar { role, key, wall, colluders })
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
        self.world.wake_at(node as usize, dht.next_wakeup());
        self.nodes[node as usize].dht = Some(dht);
    }

    /// Counts what a daemon pays to open the link for a request, or to keep it for longer.
    fn use_link(&mut self, from: u32, to: u32, class: Class) {
        let now = self.world.time;
        let idle = if class == Class::Command { DHT_LINK_IDLE } else { M::UPKEEP_LINK_IDLE };
        let links = &mut self.nodes[from.max(to) as usize].links;
        links.retain(|(_, closes)| *closes > now);
        let open = links.iter().position(|(peer, _)| *peer == from.min(to));
        let paid_until = open.map_or(now, |at| links.swap_remove(at).1);
        links.push((from.min(to), paid_until.max(now.after(idle))));
        let kept = now.after(idle).since(paid_until).as_secs_f64() * KEEP_ALIVE_BYTES_PER_SECOND;
        let opened = if open.is_none() { LINK_BYTES } else { 0.0 };
        self.world.traffic.count_link(class, (opened + kept) as u64);
    }

    fn send(&mut self, from: u32, to: u32, class: Class, message: M::Message) {
        if !M::is_answer(&message) {
            self.use_link(from, to, class);
        }
        let bytes =
            self.world.traffic.count_message(class, M::kind(&message), M::wire_len(&message));
        let mut departure = self.world.time;
        if let Some(uplink) = self.settings.uplink {
            let free = &mut self.nodes[from as usize].uplink_free;
            let Some(at) = uplink.departure(bytes, *free, self.world.time) else {
                self.world.traffic.dropped += 1;
                return;
            };
            (*free, departure) = (at, at);
        }
        let (a, b) = (self.node(from).location, self.node(to).location);
        let Some(mut delay) = self.settings.topology.delay(a, b, &mut self.world.random) else {
            return;
        };
        if self.node(from).role == Role::Slow && M::is_answer(&message) {
            delay += self.settings.slow;
        }
        self.world.schedule(departure.after(delay), Event::Deliver { to, from, class, message });
    }
}
