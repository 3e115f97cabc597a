//! Optional scenario phases for cluster loss, replica loss, join bursts and mode changes.

use std::time::Duration;

use homing_dht::contact::id_prefix;
use homing_dht::{Mode, mode};

use super::adversary::Role;
use super::report::{Choice, FindValue};
use super::run::Runner;
use super::value::SimValue;

/// How long measurement continues after a join burst.
const AFTER_CROWD_SECONDS: f64 = 60.0;

impl<V: SimValue> Runner<'_, V> {
    /// Kills part of a cluster, sparing at least one member, and looks up its records.
    pub(super) fn lose_cluster(&mut self) {
        let share = self.scenario.kill_cluster;
        if share == 0.0 {
            return;
        }
        let published = self.honest();
        let one = self.network.random_node();
        let node = self.network.node(one);
        let leaf = node.dht.as_ref().and_then(|d| d.leaf());
        let depth = leaf.map_or(0, |l| u32::from(l.depth));
        let bits = id_prefix(&node.contact.id);
        let within = |prefix: u64| (prefix ^ bits).leading_zeros() >= depth;
        let mut members = self.network.select(|node| within(id_prefix(&node.contact.id)));
        let agent_of = |h: &u32| id_prefix(&self.network.node(*h).agent);
        let stored: Vec<u32> = published.into_iter().filter(|h| within(agent_of(h))).collect();
        let dying = ((members.len() as f64 * share).ceil() as usize).min(members.len() - 1);
        for _ in 0..dying {
            let victim = self.network.world.random.short_index(members.len());
            self.network.kill(members.remove(victim));
        }
        self.measured.cluster_loss = Some(self.find_values(&stored));
    }

    /// Kills most replicas of one record and measures lookups and repair.
    pub(super) fn lose_holders(&mut self) {
        let spared = self.scenario.spared_holders;
        if spared == 0 {
            return;
        }
        let published = self.honest();
        let owner =
            published[self.network.world.random.short_index(self.scenario.publishers.max(1))];
        let agent = self.network.node(owner).agent;
        let mut holders = self.network.alive.closest(&agent, self.scenario.k, None);
        // Kill the owner too, or it would republish the record.
        self.network.kill(owner);
        holders.retain(|h| *h != owner);
        while holders.len() > spared {
            let at = self.network.world.random.short_index(holders.len());
            self.network.kill(holders.swap_remove(at));
        }
        self.measured.holder_loss = Some(self.find_values(&[owner]));
        self.network.run(self.scenario.repair_seconds);
        self.measured.holder_repaired = Some(self.placement(&[owner]));
    }

    /// Measures lookups during a burst of joins.
    pub(super) fn crowd(&mut self) {
        let alive = self.network.alive.len() as f64;
        let births = (alive * self.scenario.crowd) as usize;
        if births == 0 {
            return;
        }
        self.network.lookups.clear();
        self.network.enable_lookups(true);
        for _ in 0..births {
            self.network.spawn_random(Role::Honest);
            self.network.run(self.scenario.crowd_seconds / births as f64);
        }
        self.network.run(AFTER_CROWD_SECONDS);
        self.network.enable_lookups(false);
        self.measured.crowd = Some(FindValue::of(&self.network.lookups));
    }

    /// Switches the mode if a migration is due before sample `nth`.
    pub(super) fn migrate(&mut self, nth: usize, samples: usize) {
        if self.scenario.auto {
            return self.advise();
        }
        let migrations = self.scenario.migrations;
        let due = (1..=migrations).find(|m| 1 + m * samples / (migrations + 1) == nth);
        if let Some(due) = due {
            let mode = if due % 2 == 1 { self.scenario.clustered() } else { Mode::Kademlia };
            self.network.migrate(mode, Duration::from_secs_f64(self.scenario.migrate_seconds));
        }
    }

    /// Chooses the mode from the oldest node's estimates.
    fn advise(&mut self) {
        let Some(dht) = self.network.machines().next() else {
            return;
        };
        let (size, session) = (dht.estimates().size(), dht.estimates().session());
        let measured = mode::Measurements { size, session, deaths: dht.stats().evicted };
        let (current, now) = (self.network.settings.config.mode, self.network.world.time);
        if let Some(mode) = self.advisor.observe(&measured, current, now) {
            let at_s = Duration::from_micros(now.0).as_secs_f64();
            self.measured.choices.push(Choice { at_s, mode: mode.setting() });
            self.network.migrate(mode, Duration::from_secs_f64(self.scenario.migrate_seconds));
        }
    }
}
