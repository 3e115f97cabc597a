//! Optional scenario phases for forgery, flooding, malicious seeds, name squatting, partitions and
//! targeted churn.

use std::collections::{BTreeSet, VecDeque};

use homing_dht::{Body, Class, DhtCommand, Message, Outcome, Slot};
use homing_types::{Name, Seq};

use super::adversary::Role;
use super::network::Op;
use super::report::{Attack, Claims};
use super::run::{Runner, upkeep};
use super::value::SimValue;

const NAME: &str = "planner";
/// Interval between name claims.
const CLAIM_SECONDS: f64 = 0.1;
/// Number of leading bits that an attacker's ID shares with the target.
const CHURNED_BITS: usize = 12;

impl<V: SimValue> Runner<'_, V> {
    pub(super) fn attack(&mut self) {
        let (forged, flood) = (self.scenario.forged_stores, self.scenario.flood_stores);
        if forged + flood == 0 {
            return;
        }
        let attacker = self.network.spawn_random(Role::Honest);
        self.network.run(5.0);
        let mut attack = Attack::default();
        let honest = self.honest();
        for owner in honest.iter().take(self.scenario.publishers) {
            attack.forged_sent += self.forge(attacker, *owner, forged);
        }
        let held = self.network.machines().flat_map(|dht| dht.values().iter());
        attack.forged_kept = held.filter(|(_, h)| h.value.sequence() == Seq(u64::MAX)).count();
        if flood > 0 {
            let victim = honest[0];
            let before = self.values_of(victim);
            self.flood(attacker, victim, flood);
            attack.flood_sent = flood;
            attack.flood_kept = self.values_of(victim) - before;
        }
        self.measured.attack = Some(attack);
        self.take_completions();
    }

    fn values_of(&self, handle: u32) -> usize {
        self.network.node(handle).dht.as_ref().map_or(0, |d| d.values().len())
    }

    fn inject_store(&mut self, from: u32, to: u32, id: u32, slot: Slot, value: V::Wire) {
        let message = Message { id, server: true, body: Body::Store { slot, value } };
        self.network.inject(to, from, Class::Command, Box::new(message));
    }

    fn forge(&mut self, from: u32, owner: u32, count: usize) -> usize {
        let id = self.network.node(owner).agent;
        let wall = self.network.world.now().wall;
        let key = V::key(&mut self.network.world.random);
        let victims = self.network.alive.closest(&id, count, Some(from));
        for victim in &victims {
            let value = V::forge(id, &key, wall);
            self.inject_store(from, *victim, 1, Slot::agent(id), value);
        }
        victims.len()
    }

    /// Sends `count` valid records with throwaway keys within one second.
    fn flood(&mut self, from: u32, to: u32, count: usize) {
        let wall = self.network.world.now().wall;
        for i in 0..count {
            let key = V::key(&mut self.network.world.random);
            let value = V::mint(&key, Seq(wall.0), wall).wire();
            self.inject_store(from, to, 2, Slot::agent(V::id(&key)), value);
            if i % 1_000 == 999 {
                self.network.run(1_000.0 / count as f64);
            }
        }
    }

    /// Joins nodes through partly malicious seeds and measures their lookups.
    pub(super) fn newcomers(&mut self) {
        let count = self.scenario.newcomers;
        if count == 0 {
            return;
        }
        let (honest, liars) = (self.honest(), self.network.select(|node| node.role.lies()));
        let mut born = Vec::new();
        for _ in 0..count {
            let seed = |nth| {
                let among = if nth < self.scenario.poisoned_seeds { &liars } else { &honest };
                let handle = self.network.world.random.short_pick(among);
                self.network.node(handle).contact.clone()
            };
            let seeds = (0..self.scenario.seeds_per_join).map(seed).collect();
            let (key, group) = self.network.random_identity();
            born.push(self.network.spawn_via(key, group, Role::Honest, seeds, None));
            self.network.run(1.0 / self.scenario.join_per_second);
        }
        self.network.run(60.0);
        self.measured.newcomers = Some(self.find_values_by(&born, &honest));
    }

    /// Measures lookups of a name claimed by both honest and Sybil identities.
    pub(super) fn claims(&mut self) {
        let (claimants, flood) = (self.scenario.claimants, self.scenario.claim_flood);
        if claimants + flood == 0 {
            return;
        }

        let name: Name = NAME.parse().expect("a name");
        let (slot, honest) = (Slot::name(&name), self.honest());
        // Liars may leave fewer honest nodes than that, and one of them has to look the name up.
        let claimants = claimants.min(honest.len().saturating_sub(1));

        if self.scenario.flood_first {
            self.claim_by_sybils(&name, flood);
        }
        for node in &honest[..claimants] {
            self.network.claim(*node, &name, None);
            self.network.run(CLAIM_SECONDS);
        }
        if !self.scenario.flood_first {
            self.claim_by_sybils(&name, flood);
        }
        self.network.run(self.scenario.heal_seconds);

        // Completions of the claims are dropped. The lookups come from nodes that have claimed
        // nothing.
        self.take_completions();
        for _ in 0..self.scenario.finds {
            let by = self.network.world.random.short_pick(&honest[claimants..]);
            self.network.command(by, Op::FindName, DhtCommand::FindValue { slot });
            self.network.run(self.scenario.find_window_seconds / self.scenario.finds as f64);
        }

        // A lookup may take 30 seconds, so the last one has ended after this.
        self.network.run(31.0);

        // A lookup is complete only if it has found every honest claimant.
        let agents = honest[..claimants].iter().map(|node| self.network.node(*node).agent);
        let wanted: BTreeSet<_> = agents.collect();
        let ended = self.take_completions();
        let lookups: Vec<_> = ended.iter().filter(|done| done.op == Op::FindName).collect();
        let complete = lookups.iter().filter(|lookup| match &lookup.outcome {
            Outcome::Values(found) => wanted.is_subset(&found.iter().map(V::signer).collect()),
            _ => false,
        });

        let now = self.network.world.now();
        let held = self.network.machines().map(|dht| dht.values().find(&slot, now).count());
        self.measured.claims = Some(Claims {
            honest: claimants,
            flood,
            lookups: lookups.len(),
            complete: complete.count(),
            held_max: held.max().unwrap_or(0),
        });
    }

    /// Publishes claims with new keys through random nodes.
    fn claim_by_sybils(&mut self, name: &Name, count: usize) {
        for _ in 0..count {
            let (key, _) = self.network.random_identity();
            let by = self.network.random_node();
            self.network.claim(by, name, Some(&key));
            self.network.run(CLAIM_SECONDS);
        }
    }

    /// Partitions the network, publishes on both sides and measures lookups after it heals.
    pub(super) fn partition(&mut self) {
        if self.scenario.partition_seconds == 0.0 {
            return;
        }
        let honest = self.honest();
        self.network.partitioned = true;
        self.network.run(self.scenario.partition_seconds / 2.0);
        for (i, node) in honest.iter().enumerate() {
            // Publish every second record from the other side of the partition.
            let other = honest[(i + 1) % honest.len()];
            let twin = if i % 2 == 1 { other } else { *node };
            self.network.publish(twin, *node);
            self.network.run(0.02);
        }
        self.network.run(self.scenario.partition_seconds / 2.0);
        self.network.partitioned = false;
        self.network.run(self.scenario.heal_seconds);
        self.measured.healed = Some(self.find_values(&honest));
    }

    /// Churns short-lived nodes around one record's key.
    pub(super) fn churned_prefix(&mut self) {
        let (count, life) = (self.scenario.churners, self.scenario.churner_seconds);
        if count == 0 {
            return;
        }
        let owner = self.honest()[0];
        let target = self.network.node(owner).agent;
        let mut living = VecDeque::new();
        self.network.world.take_traffic();
        let births = (self.scenario.churned_seconds * count as f64 / life) as usize;
        for _ in 0..births {
            living.push_back(self.network.spawn_near(&target, CHURNED_BITS, Role::Honest));
            self.network.run(life / count as f64);
            if living.len() > count {
                let oldest = living.pop_front().expect("longer than count");
                self.network.kill(oldest);
            }
        }
        self.measured.churned_upkeep = Some(upkeep(self.network.world.take_traffic()));
        self.measured.churned = Some(self.find_values(&[owner]));
        for node in living {
            self.network.kill(node);
        }
    }
}
