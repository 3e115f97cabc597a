//! Measures how often clusters split and merge.
//!
//! A *region* is an ID prefix. Nodes change depth at different times, so a region counts as split
//! or merged once two thirds of its nodes agree. The vote is used only for reporting.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::Serialize;

#[cfg(feature = "scenarios")]
use {
    super::{run::Runner, value::SimValue},
    crate::statistics::{mean, ratio},
    homing_dht::contact::id_prefix,
};

/// Maximum depth tracked, enough for 2^20 clusters.
const DEPTH_MAX: u8 = 20;
/// Maximum number of nodes sampled per check.
const VIEWS_MAX: usize = 500;

/// Cluster statistics under churn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Clusters {
    /// Clusters at the end.
    pub clusters: usize,
    /// The minimum, mean and maximum cluster size.
    pub members: (usize, f64, usize),
    /// Fraction of nodes that agree with their region's majority on the depth.
    pub agreement: f64,
    /// The mean Jaccard similarity between known and actual cluster members.
    pub likeness: f64,
    /// Joins and leaves.
    pub events: u64,
    /// Number of splits and merges.
    pub changes: u64,
    /// Joins and leaves per change, or their total if nothing changed.
    pub events_per_change: f64,
    /// Fewest joins and leaves between two changes to one region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap_min: Option<u64>,
    /// Depth changes that nodes initiated, and those adopted from peers.
    pub steps: (u64, u64),
}

impl Display for Clusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clusters, agreement, likeness, changes, events, events_per_change, .. } = self;
        let ((min, mean, max), (own, followed)) = (self.members, self.steps);
        let gap = self.gap_min.map_or("-".to_owned(), |gap| gap.to_string());
        write!(
            f,
            "{clusters} of {min}/{mean:.1}/{max} members, agreement {agreement:.3}, \
             likeness {likeness:.3}, {changes} changes in {events} events = \
             1 in {events_per_change:.0}, gap {gap}, {own} own steps, {followed} followed"
        )
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Region {
    divided: bool,
    events: u64,
    changed: bool,
}

/// All regions seen so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Regions {
    regions: BTreeMap<(u8, u64), Region>,
    events: u64,
    pub(crate) changes: u64,
    gap_min: Option<u64>,
}

fn label(prefix: u64, depth: u8) -> u64 {
    prefix.checked_shr(64 - u32::from(depth)).unwrap_or(0)
}

impl Regions {
    /// Counts a join or leave in every region that contains `prefix`.
    pub(crate) fn count_event(&mut self, prefix: u64) {
        self.events += 1;
        for depth in 0..=DEPTH_MAX {
            self.regions.entry((depth, label(prefix, depth))).and_modify(|r| r.events += 1);
        }
    }

    /// Updates the regions from each node's ID prefix and cluster depth.
    pub(crate) fn observe(&mut self, depths: &[(u64, u8)]) {
        for (at, divided) in split_states(depths) {
            let region = self.regions.entry(at).or_insert(Region { divided, ..Region::default() });
            if region.divided == divided {
                continue;
            }
            self.changes += 1;
            if region.changed {
                self.gap_min = Some(self.gap_min.map_or(region.events, |g| g.min(region.events)));
            }
            *region = Region { divided, events: 0, changed: true };
        }
    }
}

/// Returns whether each region is split, omitting those without a two-thirds majority.
fn split_states(depths: &[(u64, u8)]) -> BTreeMap<(u8, u64), bool> {
    let mut votes: BTreeMap<(u8, u64), (u32, u32)> = BTreeMap::new();
    for (prefix, depth) in depths {
        for d in 0..=(*depth).min(DEPTH_MAX) {
            let vote = votes.entry((d, label(*prefix, d))).or_default();
            if d < *depth { vote.0 += 1 } else { vote.1 += 1 }
        }
    }
    let clear = |(at, (deeper, here)): ((u8, u64), (u32, u32))| match (deeper, here) {
        (d, h) if d >= 2 * h => Some((at, true)),
        (d, h) if h >= 2 * d => Some((at, false)),
        _ => None,
    };
    votes.into_iter().filter_map(clear).collect()
}

#[cfg(feature = "scenarios")]
impl<V: SimValue> Runner<'_, V> {
    pub(super) fn clusters(&self) -> Option<Clusters> {
        let regions = self.network.regions.as_ref()?;
        let depths = self.network.cluster_depths();
        let split_states = split_states(&depths);

        // A node's cluster is the widest region around it that counts as merged.
        let whole = |prefix: u64| {
            (0..=DEPTH_MAX).find(|d| split_states.get(&(*d, label(prefix, *d))) == Some(&false))
        };
        let mut sizes: BTreeMap<(u8, u64), usize> = BTreeMap::new();
        let mut agreeing = 0;
        for (prefix, depth) in &depths {
            let Some(at) = whole(*prefix) else { continue };
            *sizes.entry((at, label(*prefix, at))).or_default() += 1;
            agreeing += usize::from(at == *depth);
        }

        let steps = || self.network.machines().map(|dht| dht.cluster_changes());
        let smallest = sizes.values().min().copied().unwrap_or(0);
        let largest = sizes.values().max().copied().unwrap_or(0);
        Some(Clusters {
            clusters: sizes.len(),
            members: (smallest, ratio(depths.len(), sizes.len()), largest),
            agreement: ratio(agreeing, depths.len()),
            likeness: self.likeness(),
            events: regions.events,
            changes: regions.changes,
            events_per_change: regions.events as f64 / regions.changes.max(1) as f64,
            gap_min: regions.gap_min,
            steps: (steps().map(|s| s.splits + s.merges).sum(), steps().map(|s| s.follows).sum()),
        })
    }

    /// Returns the mean Jaccard similarity between known and actual cluster members.
    fn likeness(&self) -> f64 {
        let all = self.network.alive.handles();
        let step = all.len().div_ceil(VIEWS_MAX).max(1);
        let likeness = |h: &u32| {
            let node = self.network.node(*h);
            let dht = node.dht.as_ref()?;
            let depth = dht.leaf()?.depth;
            let ours = label(id_prefix(&node.contact.id), depth);
            let mut living =
                self.network.select(|n| label(id_prefix(&n.contact.id), depth) == ours);
            living.retain(|other| other != h);
            let known = &dht.table().entries()[dht.table().members()];
            let both = known.iter().filter(|e| living.contains(&e.contact.place.handle)).count();
            let either = known.len() + living.len() - both;
            Some(if either == 0 { 1.0 } else { both as f64 / either as f64 })
        };
        mean(all.iter().step_by(step).filter_map(likeness))
    }
}
