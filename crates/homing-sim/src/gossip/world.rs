//! Simulates gossip and tracks which nodes have each signer's latest record.
//!
//! ```text
//! Wheel ─► Deliver / Wake / Publish / Attack ─► Gossip::handle ─► outputs ─► loss, latency ─► Wheel
//! ```
//! A message costs its wire length plus [`OVERHEAD_BYTES`]. Links preserve order and drop messages
//! in flight when they break.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::limits::RECORDS_PER_MESSAGE_MAX;
use homing_base::{Mono, NodeId, Now, Seq, Wall};
use homing_core::gossip::{
    Config, Gossip, GossipInput, GossipOutput, Message, Ranges, RecordInTransit, Value,
};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::graph::below;
use super::record::{LIFE, SimRecord};
use crate::dht::world::{EPOCH_MS, OVERHEAD_BYTES};
use crate::wheel::Wheel;

/// The node's behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows the protocol.
    Honest,
    /// Pushes forged records.
    Forger,
    /// Pushes outdated records.
    Replayer,
    /// Pushes records for throwaway identities.
    Flooder,
    /// Forwards nothing and always claims to be in sync.
    Withholder,
}

enum Event {
    Deliver { to: u32, from: u32, epoch: u32, message: Message<SimRecord> },
    Wake { node: u32 },
    Publish { node: u32, note: SimRecord },
    Attack { node: u32 },
}

/// A simulated gossip node.
pub struct Node {
    /// The gossip state machine.
    pub gossip: Box<Gossip<SimRecord>>,
    /// The node's ID.
    pub id: NodeId,
    /// The node's behaviour.
    pub role: Role,
    /// Number of up-to-date records that the node holds.
    pub current: usize,
    /// The first record seen from each signer, kept for replay.
    heard: BTreeMap<NodeId, SimRecord>,
    wake: Mono,
}

/// How far a signer's latest record has spread.
struct Propagation {
    note: SimRecord,
    holders: usize,
    published: Mono,
    everywhere: Option<Mono>,
}

#[derive(Clone, Copy)]
struct Link {
    latency: Duration,
    /// Incremented each time the link comes up.
    epoch: u32,
    up: bool,
}

/// Traffic counters for honest nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct Traffic {
    /// Messages sent.
    pub messages: u64,
    /// Bytes sent, overhead included.
    pub bytes: u64,
    /// Bytes of pushed records.
    pub push_bytes: u64,
    /// Bytes of requested or resent records.
    pub records_bytes: u64,
    /// Bytes of announcements and requests.
    pub have_bytes: u64,
    /// Bytes of reconciliation messages.
    pub ranges_bytes: u64,
    /// Total uptime of all nodes.
    pub node_seconds: f64,
}

/// The effects of attacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct AttackStats {
    /// Hostile records sent.
    pub sent: u64,
    /// Malicious records accepted, summed over honest nodes.
    pub accepted: u64,
    /// Number of times a peer was muted.
    pub mutes: u64,
    /// Number of equivocations reported.
    pub equivocations: u64,
}

/// A simulated gossip network.
pub struct World {
    config: Config,
    loss: f64,
    latency_ms: (u64, u64),
    rng: ChaCha8Rng,
    queue: Wheel<Event>,
    now: Mono,
    /// All nodes in order of creation.
    pub nodes: Vec<Node>,
    by_id: BTreeMap<NodeId, u32>,
    links: BTreeMap<(u32, u32), Link>,
    propagations: BTreeMap<NodeId, Propagation>,
    /// Number of deliveries still outstanding.
    missing: usize,
    honest: usize,
    /// Traffic since the last [`World::take_traffic`].
    pub traffic: Traffic,
    /// The effects of attacks.
    pub harm: AttackStats,
    /// Number of simulator events processed.
    pub events: u64,
    counted_to: Mono,
    attack: Option<(Mono, Duration)>,
}

impl World {
    /// Creates an empty world.
    #[must_use]
    pub fn new(config: Config, loss: f64, latency_ms: (u64, u64), seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_be_bytes());
        Self {
            config,
            loss,
            latency_ms,
            rng: ChaCha8Rng::from_seed(bytes),
            queue: Wheel::default(),
            now: Mono(1),
            nodes: Vec::new(),
            by_id: BTreeMap::new(),
            links: BTreeMap::new(),
            propagations: BTreeMap::new(),
            missing: 0,
            honest: 0,
            traffic: Traffic::default(),
            harm: AttackStats::default(),
            events: 0,
            counted_to: Mono(1),
            attack: None,
        }
    }

    /// Returns the current simulated time.
    #[must_use]
    pub fn now(&self) -> Now {
        Now { mono: self.now, wall: Wall(EPOCH_MS + self.now.0 / 1_000) }
    }

    /// Returns the random number generator.
    pub fn rng(&mut self) -> &mut ChaCha8Rng {
        &mut self.rng
    }

    fn some_id(&mut self) -> NodeId {
        let mut id = NodeId([0; 32]);
        self.rng.fill_bytes(&mut id.0);
        id
    }

    /// Adds a node and returns its handle.
    pub fn add_node(&mut self, role: Role) -> u32 {
        self.count_time();
        let handle = u32::try_from(self.nodes.len()).expect("fewer than 2^32 nodes");
        let id = self.some_id();
        let mut seed = [0; 32];
        self.rng.fill_bytes(&mut seed);
        let gossip = Box::new(Gossip::new(self.config, id, seed, self.now()));
        self.by_id.insert(id, handle);
        let (heard, wake) = (BTreeMap::new(), Mono::MAX);
        self.nodes.push(Node { gossip, id, role, current: 0, heard, wake });
        if role == Role::Honest {
            self.honest += 1;
            self.missing += self.propagations.len();
            self.propagations.values_mut().for_each(|t| t.everywhere = None);
        }
        handle
    }

    /// Connects two nodes.
    pub fn link(&mut self, a: u32, b: u32) {
        let span = self.latency_ms.1 - self.latency_ms.0 + 1;
        let ms = self.latency_ms.0 + self.rng.next_u64() % span;
        let fresh = Link { latency: Duration::from_millis(ms), epoch: 0, up: false };
        let link = self.links.entry((a.min(b), a.max(b))).or_insert(fresh);
        if a == b || link.up {
            return;
        }
        (link.up, link.epoch) = (true, link.epoch + 1);
        for (at, other) in [(a, b), (b, a)] {
            let peer = self.nodes[other as usize].id;
            self.handle(at, GossipInput::PeerUp { peer });
        }
    }

    /// Disconnects two nodes.
    pub fn unlink(&mut self, a: u32, b: u32) {
        let Some(link) = self.links.get_mut(&(a.min(b), a.max(b))).filter(|l| l.up) else { return };
        link.up = false;
        for (at, other) in [(a, b), (b, a)] {
            let peer = self.nodes[other as usize].id;
            self.handle(at, GossipInput::PeerDown { peer });
        }
    }

    /// Returns the links between nodes below `border` and the rest.
    #[must_use]
    pub fn crossing(&self, border: u32) -> Vec<(u32, u32)> {
        self.links.keys().filter(|(a, b)| *a < border && *b >= border).copied().collect()
    }

    /// Counts the active links.
    #[must_use]
    pub fn links_up(&self) -> usize {
        self.links.values().filter(|l| l.up).count()
    }

    fn neighbours(&self, node: u32) -> Vec<u32> {
        let up = self.links.iter().filter(|(_, l)| l.up);
        up.filter_map(|((a, b), _)| match node {
            n if n == *a => Some(*b),
            n if n == *b => Some(*a),
            _ => None,
        })
        .collect()
    }

    /// Counts the honest nodes.
    #[must_use]
    pub fn honest(&self) -> usize {
        self.honest
    }

    /// Schedules `node` to publish a record for a new signer.
    pub fn publish_later(&mut self, node: u32, delay: Duration) {
        let signer = self.some_id();
        self.publish_note(node, signer, delay);
    }

    /// Schedules `node` to publish a new version of `signer`'s record.
    pub fn publish_note(&mut self, node: u32, signer: NodeId, delay: Duration) {
        let wall = self.now().wall.after(delay);
        let note = SimRecord::sealed(signer, Seq(wall.0), wall.after(LIFE), 0);
        self.queue.push(self.now.after(delay), Event::Publish { node, note });
    }

    /// Returns all signers that have published.
    #[must_use]
    pub fn signers(&self) -> Vec<NodeId> {
        self.propagations.keys().copied().collect()
    }

    /// Counts the outstanding deliveries to honest nodes.
    #[must_use]
    pub fn missing(&self) -> usize {
        self.missing
    }

    /// Returns the sorted propagation times of fully delivered records.
    #[must_use]
    pub fn times(&self) -> Vec<Duration> {
        let times =
            self.propagations.values().filter_map(|t| Some(t.everywhere?.since(t.published)));
        let mut times: Vec<Duration> = times.collect();
        times.sort_unstable();
        times
    }

    fn on_publish(&mut self, node: u32, note: SimRecord) {
        let honest = self.honest();
        if let Some(old) = self.propagations.get(&note.signer()) {
            self.missing -= honest - old.holders;
        }
        self.missing += honest;
        let (published, everywhere) = (self.now, None);
        let truth = Propagation { note: note.clone(), holders: 0, published, everywhere };
        self.propagations.insert(note.signer(), truth);
        self.handle(node, GossipInput::Publish(note.clone()));
        self.on_held(node, &note);
    }

    fn on_held(&mut self, node: u32, note: &SimRecord) {
        let this = &mut self.nodes[node as usize];
        if this.role != Role::Honest {
            return;
        }
        match self.propagations.get_mut(&note.signer()) {
            Some(truth) if truth.note == *note => {
                truth.holders += 1;
                self.missing -= 1;
                this.current += 1;
                if truth.holders >= self.honest {
                    truth.everywhere = Some(self.now);
                }
            }
            // The record was superseded while in flight.
            Some(truth) if note.sequence() < truth.note.sequence() => {}
            _ => self.harm.accepted += 1,
        }
    }

    /// Counts nodes with incorrect tables by inspecting them, as a cross-check of `missing`.
    #[must_use]
    pub fn wrong(&self) -> usize {
        let honest = self.nodes.iter().filter(|n| n.role == Role::Honest);
        let right = |n: &&Node| {
            let holds = |(id, t): (&NodeId, &Propagation)| {
                n.gossip.table().entry(id).is_some_and(|e| e.value == t.note)
            };
            self.propagations.iter().all(holds)
        };
        honest.filter(|n| !right(n)).count()
    }

    /// Makes attackers send a message on each link every `pause` for `duration`.
    pub fn attack_for(&mut self, duration: Duration, pause: Duration) {
        self.attack = Some((self.now.after(duration), pause));
        for node in 0..u32::try_from(self.nodes.len()).expect("fewer than 2^32") {
            let role = self.nodes[node as usize].role;
            if !matches!(role, Role::Honest | Role::Withholder) {
                self.queue.push(self.now, Event::Attack { node });
            }
        }
    }

    fn on_attack(&mut self, node: u32) {
        let Some((until, pause)) = self.attack.filter(|(until, _)| *until > self.now) else {
            return;
        };
        self.attack = Some((until, pause));
        for to in self.neighbours(node) {
            let list: Vec<_> = (0..RECORDS_PER_MESSAGE_MAX)
                .filter_map(|_| self.hostile_note(node))
                .map(|wire| RecordInTransit { hops: 1, wire })
                .collect();
            self.harm.sent += list.len() as u64;
            if !list.is_empty() {
                self.transmit(node, to, Message::Push(list));
            }
        }
        self.queue.push(self.now.after(pause), Event::Attack { node });
    }

    fn hostile_note(&mut self, node: u32) -> Option<SimRecord> {
        let wall = self.now().wall;
        let victims = self.signers();
        let signer = (!victims.is_empty()).then(|| victims[below(&mut self.rng, victims.len())]);
        match self.nodes[node as usize].role {
            Role::Forger => Some(SimRecord::forged(signer?, Seq(wall.0 + 1), wall.after(LIFE))),
            Role::Replayer => self.nodes[node as usize].heard.get(&signer?).cloned(),
            Role::Flooder => {
                let id = self.some_id();
                Some(SimRecord::sealed(id, Seq(wall.0), wall.after(LIFE), 1))
            }
            Role::Honest | Role::Withholder => None,
        }
    }

    /// Advances simulated time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Runs until `done` holds or the time limit passes.
    pub fn run_until(&mut self, timeout: Duration, done: impl Fn(&Self) -> bool) -> Duration {
        let (begin, until) = (self.now, self.now.after(timeout));
        while !done(self) {
            let Some((at, event)) = self.queue.pop_until(until) else {
                self.now = until;
                break;
            };
            self.now = self.now.max(at);
            self.handle_event(event);
        }
        self.count_time();
        self.now.since(begin)
    }

    /// Returns the traffic since the previous call.
    pub fn take_traffic(&mut self) -> Traffic {
        self.count_time();
        std::mem::take(&mut self.traffic)
    }

    fn count_time(&mut self) {
        let elapsed = self.now.since(self.counted_to).as_secs_f64();
        self.traffic.node_seconds += elapsed * self.honest() as f64;
        self.counted_to = self.now;
    }

    fn handle_event(&mut self, event: Event) {
        self.events += 1;
        match event {
            Event::Deliver { to, from, epoch, message } => {
                let link = self.links.get(&(from.min(to), from.max(to)));
                if link.is_some_and(|l| l.up && l.epoch == epoch) {
                    self.deliver(to, from, message);
                }
            }
            Event::Wake { node } => {
                if self.nodes[node as usize].wake <= self.now {
                    self.nodes[node as usize].wake = Mono::MAX;
                    self.handle(node, GossipInput::Wakeup);
                }
            }
            Event::Publish { node, note } => self.on_publish(node, note),
            Event::Attack { node } => self.on_attack(node),
        }
    }

    fn deliver(&mut self, to: u32, from: u32, message: Message<SimRecord>) {
        let sender = self.nodes[from as usize].id;
        match (self.nodes[to as usize].role, message) {
            (Role::Withholder, Message::Ranges(ranges)) => {
                let nothing = Ranges { ranges: Vec::new(), ..ranges };
                self.transmit(to, from, Message::Ranges(nothing));
            }
            (Role::Withholder, _) => {}
            (_, message) => self.handle(to, GossipInput::Message { from: sender, message }),
        }
    }

    fn handle(&mut self, node: u32, input: GossipInput<SimRecord>) {
        let now = self.now();
        self.nodes[node as usize].gossip.handle(now, input);
        while let Some(output) = self.nodes[node as usize].gossip.poll_output() {
            self.perform(node, output);
        }
        let this = &mut self.nodes[node as usize];
        let wake = this.gossip.next_wakeup().unwrap_or(Mono::MAX);
        if wake < this.wake {
            this.wake = wake;
            self.queue.push(wake.max(self.now), Event::Wake { node });
        }
    }

    fn perform(&mut self, node: u32, output: GossipOutput<SimRecord>) {
        let honest = self.nodes[node as usize].role == Role::Honest;
        match output {
            GossipOutput::Send { to, message } => {
                let to = self.by_id[&to];
                self.transmit(node, to, message);
            }
            GossipOutput::Accepted { value, kept, .. } => {
                let this = &mut self.nodes[node as usize];
                if this.role == Role::Replayer {
                    this.heard.entry(value.signer()).or_insert_with(|| value.clone());
                }
                if kept {
                    self.on_held(node, &value);
                }
            }
            GossipOutput::Muted { .. } => self.harm.mutes += u64::from(honest),
            GossipOutput::Equivocation { .. } => self.harm.equivocations += u64::from(honest),
            GossipOutput::Persist { .. } | GossipOutput::Forget(_) => {}
        }
    }

    fn transmit(&mut self, from: u32, to: u32, message: Message<SimRecord>) {
        if self.nodes[from as usize].role == Role::Honest {
            let len = (message.wire_len::<SimRecord>() + OVERHEAD_BYTES) as u64;
            self.traffic.messages += 1;
            self.traffic.bytes += len;
            let kind = match message {
                Message::Push(_) => &mut self.traffic.push_bytes,
                Message::Records(_) => &mut self.traffic.records_bytes,
                Message::Ranges(_) => &mut self.traffic.ranges_bytes,
                Message::Have { .. } | Message::Pull { .. } | Message::Prune => {
                    &mut self.traffic.have_bytes
                }
            };
            *kind += len;
        }
        let Some(link) = self.links.get(&(from.min(to), from.max(to))).copied() else { return };
        let lost = f64::from(self.rng.next_u32()) < self.loss * f64::from(u32::MAX);
        if link.up && !lost {
            let event = Event::Deliver { to, from, epoch: link.epoch, message };
            self.queue.push(self.now.after(link.latency), event);
        }
    }
}
