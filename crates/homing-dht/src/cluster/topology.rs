//! Decides when a node splits, merges or adopts its peers' cluster depth.

use std::collections::VecDeque;
use std::time::Duration;

use homing_types::Mono;

use super::{Bounds, Changes, Leaf};

/// The number of peer reports kept.
const REPORTS_MAX: usize = 15;
/// Reports required before a node adopts its peers' depth.
const QUORUM: usize = 3;
/// The maximum depth, enough for 2^40 clusters.
const DEPTH_MAX: u8 = 40;
/// Dwell times to wait before following peers, so that local decisions come first.
const FOLLOW_DWELLS: u32 = 2;

/// A node's member counts, including itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Members of its cluster.
    pub members: usize,
    /// Members that also share the next ID bit.
    pub near: usize,
    /// Whether the sibling region has no known member left, who could report its size.
    pub is_sibling_empty: bool,
    /// The estimated network size, or 0 if unknown.
    pub network: usize,
}

/// A change of depth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Increases the depth by one bit.
    Split,
    /// Decreases the depth by one bit.
    Merge,
    /// Adopts the peers' depth.
    Follow,
}

/// A peer's region relative to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Ours,
    Sibling,
}

#[derive(Clone, Copy, Debug)]
struct LeafReport {
    peer: u64,
    common_bits: usize,
    leaf: Leaf,
    at: Mono,
}

/// The depth of one node.
#[derive(Clone, Debug)]
pub struct Topology {
    bounds: Bounds,
    depth: Option<u8>,
    due: Option<(Change, u8, Mono)>,
    reports: VecDeque<LeafReport>,
    began: Mono,
    changes: Changes,
}

impl Topology {
    /// Creates a topology with no depth yet.
    #[must_use]
    pub fn new(bounds: Bounds, now: Mono) -> Self {
        let changes = Changes::default();
        Self { bounds, depth: None, due: None, reports: VecDeque::new(), began: now, changes }
    }

    /// Returns the depth, once it has been chosen.
    #[must_use]
    pub fn depth(&self) -> Option<u8> {
        self.depth
    }

    /// Returns the split and merge thresholds.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns the change counters.
    #[must_use]
    pub fn changes(&self) -> Changes {
        self.changes
    }

    /// Records a verified peer's report. `peer` is the first 64 bits of its ID, and `common_bits`
    /// the length of the prefix it shares with this node.
    pub fn on_report(&mut self, peer: u64, common_bits: usize, leaf: Leaf, now: Mono) {
        self.forget(peer);
        if self.reports.len() == 2 * REPORTS_MAX {
            self.reports.pop_front();
        }
        self.reports.push_back(LeafReport { peer, common_bits, leaf, at: now });
    }

    /// Drops the report of a peer.
    pub fn forget(&mut self, peer: u64) {
        self.reports.retain(|report| report.peer != peer);
    }

    /// Drops the reports that are older than `age`.
    pub fn expire(&mut self, age: Duration, now: Mono) {
        self.reports.retain(|report| now.since(report.at) < age);
    }

    /// Returns the reports from one side, newest first. Without a local depth, each peer's own
    /// depth decides the side.
    fn reported(&self, side: Side) -> impl Iterator<Item = Leaf> {
        let depth = usize::from(self.depth.unwrap_or(0));
        let settled = self.depth.is_some();
        let of_side = move |h: &&LeafReport| match side {
            Side::Ours if settled => h.common_bits >= depth,
            Side::Ours => h.common_bits >= usize::from(h.leaf.depth),
            Side::Sibling => depth > 0 && h.common_bits == depth - 1,
        };
        self.reports.iter().rev().filter(of_side).take(REPORTS_MAX).map(|h| h.leaf)
    }

    /// Updates the depth from the current counts. A change must be due for `dwell` before it
    /// applies.
    pub fn decide(&mut self, census: Census, dwell: Duration, now: Mono) -> Option<Change> {
        let Some(depth) = self.depth else {
            self.depth = self.first_depth(census.network, dwell, now);
            return self.depth.map(|_| Change::Follow);
        };
        let Some((change, to, dwells)) = self.wanted(depth, census) else {
            self.due = None;
            return None;
        };
        let since = match self.due {
            Some((same, other, since)) if (same, other) == (change, to) => since,
            _ => now,
        };
        self.due = Some((change, to, since));
        if now.since(since) < dwell * dwells {
            return None;
        }
        self.change(change, to);
        Some(change)
    }

    fn change(&mut self, change: Change, to: u8) {
        (self.depth, self.due) = (Some(to), None);
        match change {
            Change::Split => self.changes.splits += 1,
            Change::Merge => self.changes.merges += 1,
            Change::Follow => self.changes.follows += 1,
        }
    }

    /// Picks the initial depth: that of the neighbours, or in a new network the depth at which an
    /// average cluster would not split.
    fn first_depth(&self, network: usize, dwell: Duration, now: Mono) -> Option<u8> {
        let mut reported: Vec<_> =
            self.reported(Side::Ours).map(|l| l.depth.min(DEPTH_MAX)).collect();
        reported.sort_unstable();
        let waited = now.since(self.began) >= dwell * FOLLOW_DWELLS;
        match reported.len() {
            0 => waited.then(|| self.depth_for(network)),
            n if n >= QUORUM || waited => Some(reported[n / 2]),
            _ => None,
        }
    }

    fn depth_for(&self, network: usize) -> u8 {
        let clusters = network / usize::from(self.bounds.split_above);
        clusters.checked_ilog2().map_or(0, |bits| bits.min(u32::from(DEPTH_MAX)) as u8)
    }

    fn wanted(&self, depth: u8, census: Census) -> Option<(Change, u8, u32)> {
        if let Some(elsewhere) = self.majority_depth(depth) {
            return Some((Change::Follow, elsewhere, FOLLOW_DWELLS));
        }
        let (fewer, more) = self.counts(depth, census.members);
        let half = usize::from(self.bounds.half_min());
        let far = census.members - census.near.min(census.members);
        if fewer > usize::from(self.bounds.split_above)
            && census.near >= half
            && far >= half
            && depth < DEPTH_MAX
        {
            // At twice the threshold, split without waiting.
            let dwells = u32::from(fewer < 2 * usize::from(self.bounds.split_above));
            return Some((Change::Split, depth + 1, dwells));
        }
        let sibling =
            if depth > 0 && census.is_sibling_empty { 0 } else { self.sibling(depth, more)? };
        let small = more + sibling < usize::from(self.bounds.merge_below());
        small.then(|| (Change::Merge, depth - 1, 1))
    }

    /// Returns the depth used by most peers on this side, if it differs.
    fn majority_depth(&self, depth: u8) -> Option<u8> {
        let mut reported: Vec<_> = self.reported(Side::Ours).map(|l| l.depth).collect();
        reported.sort_unstable();
        let other = *reported.get(reported.len() / 2).filter(|d| **d != depth)?;
        let with = reported.iter().filter(|d| **d == other).count();
        (reported.len() >= QUORUM && 2 * with > reported.len()).then_some(other.min(DEPTH_MAX))
    }

    /// Returns the local count and the peers' median, smaller first. Both must cross a threshold,
    /// so neither an incomplete table nor a lying peer can trigger a change.
    fn counts(&self, depth: u8, members: usize) -> (usize, usize) {
        let ours = self.reported(Side::Ours).filter(|l| l.depth == depth);
        let mut reported: Vec<_> = ours.map(|l| usize::from(l.members)).collect();
        reported.sort_unstable();
        let median = reported.get(reported.len() / 2).copied().unwrap_or(members);
        (members.min(median), members.max(median))
    }

    /// Returns the sibling region's reported size, or `None` if it is unknown or subdivided.
    fn sibling(&self, depth: u8, members: usize) -> Option<usize> {
        let count = |leaf: Leaf| match leaf.depth {
            d if d == depth => Some(usize::from(leaf.members)),
            // This peer has already merged and counts both sides.
            d if d < depth => Some(usize::from(leaf.members).saturating_sub(members)),
            _ => None,
        };
        let mut reported: Vec<_> = self.reported(Side::Sibling).map(count).collect();
        if depth == 0 || reported.is_empty() {
            return None;
        }
        reported.sort_unstable();
        reported[reported.len() / 2]
    }
}
