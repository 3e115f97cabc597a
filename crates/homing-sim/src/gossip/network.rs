//! Simulates gossip and tracks which nodes have each signer's latest record.
//!
//! Links preserve order and drop messages in flight when they break. Only the traffic of honest
//! nodes is counted.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_dht::Class;
use homing_gossip::{Gossip, GossipInput, GossipOutput, Message, Ranges, RecordInTransit, Value};
use homing_types::limits::RECORDS_PER_MESSAGE_MAX;
use homing_types::{Mono, NodeId, Seq};

use super::record::SimRecord;
use super::report::AttackStats;
use super::scenario::Scenario;
use crate::dht::value::{SimValue, Token};
use crate::world::{Model, World};

/// The node's behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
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

pub(super) enum Event {
    Deliver { to: usize, from: usize, epoch: u32, message: Message<SimRecord> },
    Publish { node: usize, record: SimRecord },
    Attack { node: usize, until: Mono },
}

pub(super) struct Node {
    pub gossip: Box<Gossip<SimRecord>>,
    id: NodeId,
    pub role: Role,
    /// Number of up-to-date records that the node holds.
    pub current: usize,
    /// The first record seen from each signer, kept for replay.
    heard: BTreeMap<NodeId, SimRecord>,
}

/// How far a signer's latest record has spread.
struct Propagation {
    record: SimRecord,
    holders: usize,
    published: Mono,
    everywhere: Option<Mono>,
}

struct Link {
    latency: Duration,
    /// Incremented each time the link comes up.
    epoch: u32,
    up: bool,
}

#[derive(Default)]
pub(super) struct Network {
    /// The world, whose population is the honest nodes.
    pub world: World<Event>,
    /// All nodes in order of creation.
    pub nodes: Vec<Node>,
    /// Number of deliveries to honest nodes that are still outstanding.
    pub missing: usize,
    pub harm: AttackStats,
    scenario: Scenario,
    by_id: BTreeMap<NodeId, usize>,
    links: BTreeMap<(usize, usize), Link>,
    propagations: BTreeMap<NodeId, Propagation>,
}

impl Model for Network {
    type Event = Event;

    fn world(&mut self) -> &mut World<Event> {
        &mut self.world
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Deliver { to, from, epoch, message } => {
                if self.links.get(&ends(from, to)).is_some_and(|l| l.up && l.epoch == epoch) {
                    self.deliver(to, from, message);
                }
            }
            Event::Publish { node, record } => self.on_publish(node, record),
            Event::Attack { node, until } if until > self.world.time => self.on_attack(node, until),
            Event::Attack { .. } => {}
        }
    }

    fn on_wake(&mut self, node: usize) {
        self.handle(node, GossipInput::Wakeup);
    }
}

fn ends(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

impl Network {
    pub(super) fn new(scenario: &Scenario, seed: u64) -> Self {
        Self { world: World::for_scenario(seed), scenario: scenario.clone(), ..Self::default() }
    }

    /// Adds a node and returns its index.
    pub(super) fn add_node(&mut self, role: Role) -> usize {
        let (id, seed) = (NodeId(self.world.random.bytes()), self.world.random.bytes());
        let gossip = Box::new(Gossip::new(self.scenario.config(), id, seed, self.world.now()));
        self.by_id.insert(id, self.nodes.len());
        self.nodes.push(Node { gossip, id, role, current: 0, heard: BTreeMap::new() });
        if role == Role::Honest {
            self.world.count_join();
            self.missing += self.propagations.len();
            for propagation in self.propagations.values_mut() {
                propagation.everywhere = None;
            }
        }
        self.nodes.len() - 1
    }

    pub(super) fn honest(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role == Role::Honest)
    }

    pub(super) fn link(&mut self, a: usize, b: usize) {
        let Scenario { latency_ms_min: min, latency_ms_max: max, .. } = self.scenario;
        let latency = Duration::from_millis(min + self.world.random.below(max - min + 1));
        let link = self.links.entry(ends(a, b)).or_insert(Link { latency, epoch: 0, up: false });
        if a == b || link.up {
            return;
        }
        (link.up, link.epoch) = (true, link.epoch + 1);
        self.handle(a, GossipInput::PeerUp { peer: self.nodes[b].id });
        self.handle(b, GossipInput::PeerUp { peer: self.nodes[a].id });
    }

    pub(super) fn unlink(&mut self, a: usize, b: usize) {
        let Some(link) = self.links.get_mut(&ends(a, b)).filter(|link| link.up) else { return };
        link.up = false;
        self.handle(a, GossipInput::PeerDown { peer: self.nodes[b].id });
        self.handle(b, GossipInput::PeerDown { peer: self.nodes[a].id });
    }

    /// Returns the ends of each active link, the lower index first.
    pub(super) fn links_up(&self) -> impl Iterator<Item = (usize, usize)> {
        self.links.iter().filter(|(_, link)| link.up).map(|(ends, _)| *ends)
    }

    /// Schedules `node` to publish a new version of `signer`'s record.
    pub(super) fn publish_later(&mut self, node: usize, signer: NodeId, delay: Duration) {
        let wall = self.world.now().wall.after(delay);
        let record = SimRecord(Token::mint(&signer, Seq(wall.0), wall).into());
        self.world.later(delay, Event::Publish { node, record });
    }

    /// Returns all signers that have published.
    pub(super) fn signers(&self) -> Vec<NodeId> {
        self.propagations.keys().copied().collect()
    }

    /// Returns the seconds that each fully delivered record took.
    pub(super) fn times(&self) -> impl Iterator<Item = f64> {
        let time = |p: &Propagation| Some(p.everywhere?.since(p.published).as_secs_f64());
        self.propagations.values().filter_map(time)
    }

    /// Counts nodes with incorrect tables by inspecting them, as a cross-check of `missing`.
    pub(super) fn wrong(&self) -> usize {
        let is_wrong = |node: &&Node| {
            let held = |signer| node.gossip.table().entry(signer).map(|entry| &entry.value);
            self.propagations.iter().any(|(signer, latest)| held(signer) != Some(&latest.record))
        };
        self.honest().filter(is_wrong).count()
    }

    fn on_publish(&mut self, node: usize, record: SimRecord) {
        let published = self.world.time;
        let new = Propagation { record: record.clone(), holders: 0, published, everywhere: None };
        let old = self.propagations.insert(record.signer(), new);
        // Nodes that lacked the previous version are already counted.
        self.missing += old.map_or(self.world.population, |old| old.holders);
        self.handle(node, GossipInput::Publish(record.clone()));
        self.on_held(node, &record);
    }

    fn on_held(&mut self, node: usize, record: &SimRecord) {
        if self.nodes[node].role != Role::Honest {
            return;
        }
        match self.propagations.get_mut(&record.signer()) {
            Some(latest) if latest.record == *record => {
                latest.holders += 1;
                self.missing -= 1;
                self.nodes[node].current += 1;
                if latest.holders >= self.world.population {
                    latest.everywhere = Some(self.world.time);
                }
            }
            // The record was superseded while in flight.
            Some(latest) if record.sequence() < latest.record.sequence() => {}
            _ => self.harm.accepted += 1,
        }
    }

    /// Makes attackers send messages on each of their links for `duration`.
    pub(super) fn attack_for(&mut self, duration: Duration) {
        let until = self.world.time.after(duration);
        for node in 0..self.nodes.len() {
            if !matches!(self.nodes[node].role, Role::Honest | Role::Withholder) {
                self.world.later(Duration::ZERO, Event::Attack { node, until });
            }
        }
    }

    fn on_attack(&mut self, node: usize, until: Mono) {
        let links: Vec<_> = self.links_up().filter(|(a, b)| *a == node || *b == node).collect();
        let victims = self.signers();
        for (a, b) in links {
            let list: Vec<_> = (0..RECORDS_PER_MESSAGE_MAX)
                .filter_map(|_| self.hostile_record(node, &victims))
                .map(|wire| RecordInTransit { hops: 1, wire })
                .collect();
            self.harm.sent += list.len() as u64;
            if !list.is_empty() {
                self.transmit(node, if a == node { b } else { a }, Message::Push(list));
            }
        }
        let pause = Duration::from_secs_f64(1.0 / self.scenario.attack_per_second);
        self.world.later(pause, Event::Attack { node, until });
    }

    fn hostile_record(&mut self, node: usize, victims: &[NodeId]) -> Option<SimRecord> {
        let (wall, random) = (self.world.now().wall, &mut self.world.random);
        let victim = (!victims.is_empty()).then(|| random.pick(victims));
        let token = match self.nodes[node].role {
            Role::Forger => Token::mint(&victim?, Seq(wall.0 + 1), wall).corrupted(),
            Role::Flooder => Token::mint(&NodeId(random.bytes()), Seq(wall.0), wall),
            Role::Replayer => return self.nodes[node].heard.get(&victim?).cloned(),
            Role::Honest | Role::Withholder => return None,
        };
        Some(SimRecord(token.into()))
    }

    fn deliver(&mut self, to: usize, from: usize, message: Message<SimRecord>) {
        let sender = self.nodes[from].id;
        match (self.nodes[to].role, message) {
            (Role::Withholder, Message::Ranges(ranges)) => {
                let nothing = Ranges { ranges: Vec::new(), ..ranges };
                self.transmit(to, from, Message::Ranges(nothing));
            }
            (Role::Withholder, _) => {}
            (_, message) => self.handle(to, GossipInput::Message { from: sender, message }),
        }
    }

    fn handle(&mut self, node: usize, input: GossipInput<SimRecord>) {
        self.nodes[node].gossip.handle(self.world.now(), input);
        while let Some(output) = self.nodes[node].gossip.poll_output() {
            self.perform(node, output);
        }
        self.world.wake_at(node, self.nodes[node].gossip.next_wakeup());
    }

    fn perform(&mut self, node: usize, output: GossipOutput<SimRecord>) {
        let role = self.nodes[node].role;
        let honest = u64::from(role == Role::Honest);
        match output {
            GossipOutput::Send { to, message } => self.transmit(node, self.by_id[&to], message),
            GossipOutput::Accepted { value, .. } if role == Role::Replayer => {
                self.nodes[node].heard.entry(value.signer()).or_insert(value);
            }
            GossipOutput::Accepted { value, kept: true, .. } => self.on_held(node, &value),
            GossipOutput::Muted { .. } => self.harm.mutes += honest,
            GossipOutput::Equivocation { .. } => self.harm.equivocations += honest,
            GossipOutput::Accepted { .. } => {}
            GossipOutput::Persist { .. } | GossipOutput::Forget(_) => {}
        }
    }

    fn transmit(&mut self, from: usize, to: usize, message: Message<SimRecord>) {
        if self.nodes[from].role == Role::Honest {
            // The kinds are in the order of `Spread::bytes_by_kind`.
            let kind = match message {
                Message::Push(_) => 0,
                Message::Records(_) => 1,
                Message::Have { .. } | Message::Pull { .. } | Message::Prune => 2,
                Message::Ranges(_) => 3,
            };
            let length = message.wire_len::<SimRecord>();
            self.world.traffic.count_message(Class::Maintenance, Some(kind), length);
        }
        let Some(link) = self.links.get(&ends(from, to)) else { return };
        let lost = self.world.random.unit() < self.scenario.loss;
        if link.up && !lost {
            self.world.later(link.latency, Event::Deliver { to, from, epoch: link.epoch, message });
        }
    }
}
