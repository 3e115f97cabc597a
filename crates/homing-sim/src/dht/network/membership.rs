//! Starts and stops nodes, and compares their routing state with the actual membership.

use std::time::Duration;

use homing_dht::contact::id_prefix;
use homing_dht::{DhtCommand, Mode};
use homing_types::{Mono, NodeId, Seq};

use super::{Event, Network, Node, Op};
use crate::dht::adversary::Role;
use crate::dht::clusters::Regions;
use crate::dht::machine::{Key, Machine};
use crate::dht::sessions::Lifetimes;
use crate::dht::topology::Nat;
use crate::dht::value::{Contact, SimLocator, SimValue};
use crate::world::Random;

type SessionSampler = fn(&Lifetimes, &mut Random) -> Duration;

impl<M: Machine> Network<M> {
    /// Returns a new key and a random /24.
    pub(crate) fn random_identity(&mut self) -> (Key<M>, u32) {
        (M::Value::key(&mut self.world.random), self.world.random.word() | 1)
    }

    pub(crate) fn random_node(&mut self) -> u32 {
        self.world.random.short_pick(self.alive.handles())
    }

    fn random_seeds(&mut self) -> Vec<Contact> {
        let count = self.settings.seeds.min(self.servers.len());
        let seed = |_| {
            let server = self.world.random.short_pick(self.servers.handles());
            self.node(server).contact.clone()
        };
        (0..count).map(seed).collect()
    }

    pub(crate) fn spawn_random(&mut self, role: Role) -> u32 {
        let (key, group) = self.random_identity();
        self.spawn(key, group, role)
    }

    /// Starts a node whose ID shares `bits` leading bits with `target`.
    pub(crate) fn spawn_near(&mut self, target: &NodeId, bits: usize, role: Role) -> u32 {
        let key = M::Value::key_near(target, bits, &mut self.world.random);
        let group = self.world.random.word() | 1;
        self.spawn(key, group, role)
    }

    /// Starts a node in the /24 `group` that joins through random servers.
    pub(crate) fn spawn(&mut self, key: Key<M>, group: u32, role: Role) -> u32 {
        let seeds = self.random_seeds();
        self.spawn_via(key, group, role, seeds, None)
    }

    /// Starts a node that joins through `seeds` and inherits the record and location of `previous`.
    pub(crate) fn spawn_via(
        &mut self,
        key: Key<M>,
        group: u32,
        mut role: Role,
        seeds: Vec<Contact>,
        previous: Option<u32>,
    ) -> u32 {
        let handle = u32::try_from(self.nodes.len()).expect("fewer than 2^32 nodes");
        let contact = Contact { id: M::Value::id(&key), place: SimLocator { handle, group } };
        let (now, seed) = (self.world.now(), self.world.random.bytes());

        let (settings, rng) = (&mut self.settings, &mut self.world.random);
        let previous = previous.map(|node| &self.nodes[node as usize]);
        let (location, agent_key, publishes) = match previous {
            Some(node) => (node.location, node.agent_key.clone(), node.publishes),
            None => (settings.topology.locate(rng), M::Value::key(rng), settings.publishers > 0),
        };
        let skew = if settings.skew_ms == 0 { 0.0 } else { 2.0 * rng.unit() - 1.0 };

        // The network needs a first server, and a few honest nodes to bootstrap from.
        let serves = settings.all_serve || location.nat == Nat::Public || self.servers.is_empty();
        if serves && handle > 3 && settings.adversaries > 0.0 && rng.unit() < settings.adversaries {
            role = if settings.forge { Role::Forger } else { Role::Liar };
        }

        // Only a new, honest node uses up one of the publishers' places.
        settings.publishers -= usize::from(publishes && previous.is_none() && role == Role::Honest);

        let node = Node {
            dht: Some(Box::new(M::start(settings, contact.clone(), serves, seed, now))),
            contact,
            role,
            agent: M::Value::id(&agent_key),
            published: previous.is_some_and(|node| node.published),
            publishes,
            serves,
            joined: false,
            key,
            agent_key,
            sequence: previous.map_or(Seq(0), |node| node.sequence),
            replicas: 0,
            location,
            skew_ms: (skew * settings.skew_ms as f64) as i64,
            started: now.mono,
            stored: now.mono,
            uplink_free: Mono(0),
            links: Vec::new(),
        };

        self.register(handle, node);
        self.schedule_leave(handle, Lifetimes::draw);
        self.command(handle, Op::Join, DhtCommand::Join { seeds });
        handle
    }

    fn register(&mut self, handle: u32, node: Node<M>) {
        self.world.count_join();
        self.trace(b"A", handle, 0);
        let id = node.contact.id;
        self.alive.add(&id, handle);
        if node.serves {
            self.servers.add(&id, handle);
            self.regions.iter_mut().for_each(|regions| regions.count_event(id_prefix(&id)));
        }
        if node.role.lies() {
            self.colluders.add(&id, handle);
        }
        self.nodes.push(node);
    }

    /// Stops a node without notifying its peers.
    pub(crate) fn kill(&mut self, handle: u32) {
        let node = &mut self.nodes[handle as usize];
        if node.dht.take().is_none() {
            return;
        }
        let (id, serves) = (node.contact.id, node.serves);
        self.world.count_leave();
        self.trace(b"L", handle, 0);
        self.alive.remove(&id, handle);
        if serves {
            self.servers.remove(&id, handle);
            self.regions.iter_mut().for_each(|regions| regions.count_event(id_prefix(&id)));
        }
    }

    pub(crate) fn kill_share(&mut self, share: f64) {
        for _ in 0..(self.alive.len() as f64 * share) as usize {
            let victim = self.random_node();
            self.kill(victim);
        }
    }

    /// Starts replacing nodes as their sessions end. `remaining` samples the current sessions.
    pub(crate) fn start_churn(&mut self, remaining: SessionSampler) {
        self.churn_enabled = true;
        for handle in self.alive.handles().to_vec() {
            self.schedule_leave(handle, remaining);
        }
    }

    pub(crate) fn stop_churn(&mut self) {
        self.churn_enabled = false;
    }

    fn schedule_leave(&mut self, node: u32, sample: SessionSampler) {
        if let Some(sessions) = self.settings.sessions.filter(|_| self.churn_enabled) {
            let session = sample(&sessions, &mut self.world.random);
            self.world.later(session, Event::Leave { node });
        }
    }

    pub(crate) fn schedule_replay(&mut self, delay: Duration, agent: u32, joins: bool) {
        self.world.later(delay, Event::Replay { agent, joins });
    }

    /// Applies one entry of an event log. An agent that rejoins keeps its identity.
    pub(crate) fn replay(&mut self, agent: u32, joins: bool) {
        let previous = self.replayed.get(&agent).copied();
        if joins {
            let ((key, group), seeds) = (self.random_identity(), self.random_seeds());
            let key = previous.map_or(key, |node| self.node(node).key.clone());
            let node = self.spawn_via(key, group, Role::Honest, seeds, previous);
            self.replayed.insert(agent, node);
        } else if let Some(node) = previous {
            self.kill(node);
        }
    }

    /// Switches each node to `mode` at a random time within `window`.
    pub(crate) fn migrate(&mut self, mode: Mode, window: Duration) {
        self.settings.config.mode = mode;
        for &node in self.alive.handles() {
            let delay = window.mul_f64(self.world.random.unit());
            self.world.later(delay, Event::SwitchMode { node });
        }
    }

    /// Returns the known and the true neighbours of up to `limit` evenly spaced servers.
    pub(crate) fn sample_neighbours(&self, limit: usize) -> Vec<(Vec<u32>, Vec<u32>)> {
        let views = |handle: &u32| {
            let node = self.node(*handle);
            let truth = M::true_neighbours(&self.servers, &node.contact, self.settings.config.k);
            Some((node.dht.as_ref()?.neighbours(), truth))
        };
        let step = self.servers.len().div_ceil(limit).max(1);
        self.servers.handles().iter().step_by(step).filter_map(views).collect()
    }

    /// Returns the ID prefix and cluster depth of each server.
    pub(crate) fn cluster_depths(&self) -> Vec<(u64, u8)> {
        let depth = |handle: &u32| {
            let node = self.node(*handle);
            Some((id_prefix(&node.contact.id), node.dht.as_ref()?.cluster_depth()?))
        };
        self.servers.handles().iter().filter_map(depth).collect()
    }

    /// Records the cluster splits and merges since the previous call.
    pub(crate) fn observe_clusters(&mut self) {
        if let Some(mut regions) = self.regions.take() {
            regions.observe(&self.cluster_depths());
            self.regions = Some(regions);
        }
    }

    /// Discards the results of the warm-up and starts the lookup workload.
    pub(crate) fn start_measuring(&mut self) {
        self.world.take_traffic();
        self.lookups.clear();
        self.regions = self.regions.as_ref().map(|_| Regions::default());
        self.observe_clusters();
        self.enable_lookups(true);
    }
}
