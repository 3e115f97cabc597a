//! Applies the decisions of [`crate::cluster`] to the routing table and replicas.
//!
//! Each leafset exchange carries both nodes' depth and member count. Every fourth exchange goes to
//! the sibling region, whose size is needed for a merge. A new depth only resizes the leafset.

use std::time::Duration;

use homing_types::{Mono, Now};

use super::Dht;
use super::config::Mode;
use super::contact::{Contact, Distance, Locator, id_prefix};
use super::table::Entry;
use super::value::{Slot, Value};
use crate::cluster::{Census, Changes, Leaf, Topology};

/// The number of exchanges for which a depth change must stay due before it applies.
const DWELL_EXCHANGES: u32 = 3;
/// The longest such wait, which a calm network would otherwise stretch to a quarter of an hour.
const DWELL_MAX: Duration = Duration::from_secs(120);
/// The exchanges for which a peer's report counts, so that it lasts until the next from its region.
const REPORT_EXCHANGES: u32 = 2 * SIBLING_TURN as u32;
const REPORT_LIFETIME_MIN: Duration = Duration::from_secs(600);
/// One in this many exchanges goes to the sibling region.
const SIBLING_TURN: u64 = 4;
/// The fraction of a mean session for which a new member is a spare.
const SETTLE_SHARE: f64 = 0.05;
/// The minimum time a new member is a spare.
const SETTLE_MIN: Duration = Duration::from_secs(20);
const SETTLE_MAX: Duration = Duration::from_secs(600);

/// Timing for promoting spares to core members.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    promotion_delay: Duration,
    checked_at: Mono,
}

impl Roles {
    pub(super) fn new(now: Mono) -> Self {
        Self { promotion_delay: SETTLE_MAX, checked_at: now }
    }
}

impl<P: Locator, V: Value> Dht<P, V> {
    /// Switches between cluster mode and plain Kademlia, keeping stored values and running lookups.
    pub fn set_mode(&mut self, mode: Mode, now: Now) {
        self.topology = match mode {
            Mode::Kademlia => None,
            Mode::Cluster(bounds) => Some(Box::new(Topology::new(bounds, now.mono))),
        };
        self.config.mode = mode;
        self.table.set_leaf(None);
    }

    /// Returns the current mode.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.config.mode
    }

    /// Returns the cluster size if it exceeds k, at which point members share the maintenance work.
    pub(super) fn sharing_members(&self) -> Option<usize> {
        let members = self.table.members().len();
        (members > self.config.k).then_some(members)
    }

    /// Returns the local cluster, or `None` in Kademlia mode or before a depth is chosen.
    #[must_use]
    pub fn leaf(&self) -> Option<Leaf> {
        let depth = self.topology.as_ref()?.depth()?;
        let members = u16::try_from(self.table.members().len() + 1).unwrap_or(u16::MAX);
        Some(Leaf { depth, members })
    }

    /// Changes of depth since cluster mode began.
    #[must_use]
    pub fn cluster_changes(&self) -> Changes {
        self.topology.as_ref().map_or(Changes::default(), |t| t.changes())
    }

    /// Records a verified peer's cluster report.
    pub(super) fn on_leaf(&mut self, from: &Contact<P>, leaf: Option<Leaf>, now: Now) {
        let common = Distance::between(&self.me.id, &from.id).common_bits();
        if let (Some(topology), Some(leaf)) = (&mut self.topology, leaf) {
            topology.on_report(id_prefix(&from.id), common, leaf, now.mono);
        }
    }

    /// Updates the depth and promotes spares. Runs at each exchange.
    pub(super) fn maintain_cluster(&mut self, now: Now) {
        let exchange = self.intervals().exchange;
        let dwell = (exchange * DWELL_EXCHANGES).min(DWELL_MAX);
        let Some(topology) = &mut self.topology else { return };
        topology.expire((exchange * REPORT_EXCHANGES).max(REPORT_LIFETIME_MIN), now.mono);
        let depth = topology.depth().unwrap_or(0);
        let census = Census {
            members: self.table.sharing(depth) + 1,
            near: self.table.sharing(depth + 1) + 1,
            is_sibling_empty: self.table.sharing(depth.saturating_sub(1))
                == self.table.sharing(depth),
            network: self.estimates.size().map_or(0, |size| size as usize),
        };
        if topology.decide(census, dwell, now.mono).is_some() {
            let kept = topology.bounds().kept_max();
            self.table.set_leaf(topology.depth().map(|depth| (depth, kept)));
        }
        self.promote(now);
    }

    /// Picks a partner from the sibling region on every fourth exchange.
    pub(super) fn sibling_partner(&mut self) -> Option<Contact<P>> {
        let depth = self.leaf()?.depth.checked_sub(1)?;
        if !self.stats.exchanges.is_multiple_of(SIBLING_TURN) {
            return None;
        }
        let sound = |at: &usize| self.table.entries()[*at].failures == 0;
        let beyond: Vec<_> = self.table.bucket(usize::from(depth)).filter(sound).collect();
        let at = self.below(beyond.len().max(1));
        beyond.get(at).map(|at| self.table.entries()[*at].contact.clone())
    }

    /// Returns the radius of a leafset in `leaf`, as the first 64 bits of a distance.
    pub(super) fn reach_of(leaf: Option<Leaf>) -> u64 {
        leaf.map_or(0, |l| u64::MAX.checked_shr(u32::from(l.depth)).unwrap_or(0))
    }

    // ---- roles

    /// Returns whether an entry is a core member: it has settled or predates this node. Always true
    /// without clusters.
    pub(super) fn is_core(&self, entry: &Entry<P>, now: Mono) -> bool {
        let Some(leaf) = self.leaf() else { return true };
        let promotion_delay = self.roles.promotion_delay;
        let is_member = self.table.bucket_of(&entry.contact.id) >= usize::from(leaf.depth);
        let before_us = entry.since < self.started.after(promotion_delay);
        !is_member || before_us || now.since(entry.since) >= promotion_delay
    }

    /// Offers values to spares that have settled since the last exchange.
    fn promote(&mut self, now: Now) {
        let members = self.table.members();
        let last = std::mem::replace(&mut self.roles.checked_at, now.mono);
        let promotion_delay = self.estimates.session().mul_f64(SETTLE_SHARE);
        self.roles.promotion_delay = promotion_delay.clamp(SETTLE_MIN, SETTLE_MAX);
        let was_core = |e: &Entry<P>| self.is_core(e, last);
        let promoted = |e: &&Entry<P>| !was_core(e) && self.is_core(e, now.mono) && e.failures == 0;
        let entries = self.table.entries()[members].iter();
        let promoted: Vec<_> = entries.filter(promoted).map(|e| e.contact.clone()).collect();
        for contact in promoted {
            let digests = self.offers_for(&contact, true, now.mono);
            self.offer(&contact, digests, now);
        }
    }

    /// Returns how many core members are closer to `slot` than `contact`, counted up to k.
    pub(super) fn core_closer(&self, slot: &Slot, contact: &Contact<P>, now: Mono) -> usize {
        let k = self.config.k;
        self.table.count_closer_of(&slot.key, &contact.id, k, |e| self.is_core(e, now))
    }
}
