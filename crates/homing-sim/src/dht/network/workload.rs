//! Issues stores and lookups, and checks their results.

use std::time::Duration;

use homing_dht::{Class, CommandId, DhtCommand, Outcome, Report, Slot, Value};
use homing_types::{Mono, Name, NodeId, Seq};

use super::{Event, Network};
use crate::dht::adversary::Role;
use crate::dht::machine::{Key, Machine};
use crate::dht::report::{Lookup, Miss};
use crate::dht::value::{SimLocator, SimValue};

/// Number of failed lookups for which diagnostics are kept.
const MISSES_MAX: usize = 100;
/// Attempts at picking two nodes that are ready for a lookup.
const PICKS_MAX: usize = 64;

/// The purpose of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Join,
    Publish,
    Find { owner: u32 },
    FindName,
    FindNode { target: NodeId },
}

pub(crate) struct Completion<V> {
    pub(crate) op: Op,
    pub(crate) by: u32,
    pub(crate) outcome: Outcome<SimLocator, V>,
    pub(crate) report: Report,
}

impl<M: Machine> Network<M> {
    pub(crate) fn command(&mut self, node: u32, op: Op, command: DhtCommand<SimLocator, M::Value>) {
        let id = CommandId(self.next_command);
        self.next_command += 1;
        self.pending.insert(id.0, op);
        self.drive(node, Class::Command, |dht, now| dht.command(now, id, command));
    }

    /// Publishes a new version of `owner`'s record from `node`. Only the owner republishes it.
    pub(crate) fn publish(&mut self, node: u32, owner: u32) {
        let wall = self.local_time(node).wall;
        let this = &mut self.nodes[owner as usize];
        this.sequence = Seq(wall.0.max(this.sequence.0 + 1));
        let value = M::Value::mint(&this.agent_key, this.sequence, wall);
        let slot = Slot::agent(this.agent);
        self.command(node, Op::Publish, DhtCommand::Put { slot, value, keep: node == owner });
    }

    /// Publishes a claim to `name`, signed with `key` or else by the node's own agent.
    pub(crate) fn claim(&mut self, node: u32, name: &Name, key: Option<&Key<M>>) {
        let wall = self.local_time(node).wall;
        let key = key.unwrap_or(&self.node(node).agent_key);
        let (slot, value) = (Slot::name(name), M::Value::claim(key, name, Seq(wall.0), wall));
        self.command(node, Op::Publish, DhtCommand::Put { slot, value, keep: true });
    }

    pub(crate) fn find(&mut self, by: u32, owner: u32) {
        let slot = Slot::agent(self.node(owner).agent);
        self.command(by, Op::Find { owner }, DhtCommand::FindValue { slot });
    }

    /// Starts or stops a Poisson process of lookups between random live nodes.
    pub(crate) fn enable_lookups(&mut self, enabled: bool) {
        if enabled && !self.lookups_enabled && self.settings.lookups_per_node_second > 0.0 {
            self.world.later(Duration::ZERO, Event::Lookup);
        }
        self.lookups_enabled = enabled;
    }

    pub(super) fn random_lookup(&mut self) {
        let rate = self.settings.lookups_per_node_second * self.alive.len().max(1) as f64;
        let gap = Duration::try_from_secs_f64(-self.world.random.unit().max(1e-9).ln() / rate);
        self.world.later(gap.unwrap_or(Duration::MAX), Event::Lookup);
        if self.alive.len() < 2 {
            return;
        }
        for _ in 0..PICKS_MAX {
            let (by, owner) = (self.random_node(), self.random_node());
            let is_ready = self.node(by).joined && self.node(owner).published;
            if is_ready && by != owner && !self.node(by).role.lies() {
                return self.find(by, owner);
            }
        }
    }

    pub(super) fn on_done(
        &mut self,
        by: u32,
        id: CommandId,
        outcome: Outcome<SimLocator, M::Value>,
        report: Report,
    ) {
        let Some(op) = self.pending.remove(&id.0) else { return };
        self.trace(b"D", by, matches!(outcome, Outcome::Values(_)).into());
        let node = &mut self.nodes[by as usize];
        match (op, &outcome) {
            (Op::Find { owner }, Outcome::Values(values)) => {
                return self.on_lookup(by, owner, values, &report);
            }
            (Op::Find { owner }, _) => return self.on_lookup(by, owner, &[], &report),
            (Op::Join, _) => {
                node.joined = true;
                if node.publishes && node.role == Role::Honest {
                    self.world.later(Duration::ZERO, Event::Publish { node: by });
                }
            }
            (Op::Publish, Outcome::Stored { replicas, .. }) => {
                (node.stored, node.replicas) = (self.world.time, *replicas);
                node.published |= *replicas > 0;
            }
            _ => {}
        }
        self.completions.push(Completion { op, by, outcome, report });
    }

    fn on_lookup(&mut self, by: u32, owner: u32, values: &[M::Value], report: &Report) {
        let (target, owner_alive) = (&self.nodes[owner as usize], self.is_alive(owner));

        // Forgeries carry the largest sequence.
        let genuine = |v: &&M::Value| v.signer() == target.agent && v.sequence() != Seq(u64::MAX);
        let sequence = values.iter().filter(genuine).map(Value::sequence).max();

        self.lookups.push(Lookup {
            owner_alive,
            found: sequence.is_some(),
            poisoned: sequence.is_none() && !values.is_empty(),
            newest: sequence == Some(target.sequence),
            region: report.region,
            hops: report.hops,
            requests: report.requests,
            timeouts: report.timeouts,
            ms: report.elapsed.as_secs_f64() * 1e3,
        });

        if values.is_empty() && self.misses.len() < MISSES_MAX {
            let age = |since: Mono| self.world.time.since(since).as_secs_f64();
            let miss = Miss {
                asker_age: age(self.node(by).started),
                record_age: age(target.stored),
                owner_alive,
                replicas: target.replicas,
                holders: self.replicas(owner),
                requests: report.requests,
                timeouts: report.timeouts,
            };
            self.misses.push(miss);
        }
    }

    fn holds(&self, node: u32, owner: u32) -> bool {
        let dht = self.node(node).dht.as_ref();
        dht.is_some_and(|dht| dht.holds(self.world.now(), &self.node(owner).agent))
    }

    /// Counts the copies of a record on the k servers closest to it.
    pub(crate) fn replicas(&self, owner: u32) -> usize {
        let closest = self.servers.closest(&self.node(owner).agent, self.settings.config.k, None);
        closest.into_iter().filter(|node| self.holds(*node, owner)).count()
    }

    /// Counts the live agents whose published record is not on any server.
    pub(crate) fn records_lost(&self) -> usize {
        let is_lost = |owner: &u32| {
            // Checking the closest servers first avoids most full scans.
            let closest = self.servers.closest(&self.node(*owner).agent, 80, None);
            !closest.iter().chain(self.servers.handles()).any(|node| self.holds(*node, *owner))
        };
        self.select(|node| node.published).into_iter().filter(is_lost).count()
    }
}
