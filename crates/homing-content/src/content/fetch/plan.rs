//! Divides the missing groups of a download among the holders that serve it at once.
//!
//! The first holder gets everything. One that has nothing to do takes the second half of the largest
//! share, so a single holder needs a single request, and faster holders end up with more.

use std::collections::BTreeMap;

use crate::content::limits::RANGES_MAX;

/// Ascending, disjoint, half-open ranges of groups.
pub(super) type Ranges = Vec<(u64, u64)>;

/// The groups that are missing, and who has been asked for them.
#[derive(Debug, Default)]
pub(super) struct Plan {
    unassigned: Ranges,
    shares: BTreeMap<u64, Ranges>,
    next_share: u64,
}

impl Plan {
    pub(super) fn new(missing: Ranges) -> Self {
        Self { unassigned: missing, ..Self::default() }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unassigned.is_empty() && self.shares.values().all(Vec::is_empty)
    }

    /// Returns a new share and its number. Another share is split only if both halves then have
    /// `groups_min` groups.
    pub(super) fn assign(&mut self, groups_min: u64) -> Option<(u64, Ranges)> {
        let ranges: Ranges = if self.unassigned.is_empty() {
            let largest = self.shares.values_mut().max_by_key(|ranges| count(ranges))?;
            let half = Some(count(largest) / 2).filter(|half| *half >= groups_min.max(1))?;
            let middle = nth(largest, half);
            let kept = take_below(largest, middle);
            std::mem::replace(largest, kept)
        } else {
            self.unassigned.drain(..self.unassigned.len().min(RANGES_MAX)).collect()
        };
        self.next_share += 1;
        self.shares.insert(self.next_share, ranges.clone());
        Some((self.next_share, ranges))
    }

    /// Notes that a share's groups below `end` are stored, and returns those that were missing.
    pub(super) fn advance(&mut self, share: u64, end: u64) -> Ranges {
        self.shares.get_mut(&share).map_or_default(|ranges| take_below(ranges, end))
    }

    /// Returns whether a share has groups left.
    pub(super) fn is_open(&self, share: u64) -> bool {
        self.shares.get(&share).is_some_and(|ranges| !ranges.is_empty())
    }

    /// Gives what is left of a share back.
    pub(super) fn release(&mut self, share: u64) {
        self.unassigned.extend(self.shares.remove(&share).unwrap_or_default());
        merge(&mut self.unassigned);
    }

    /// Returns whether any holder has a share.
    pub(super) fn is_shared(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Removes and returns the unassigned groups from `start` on.
    pub(super) fn strike_from(&mut self, start: u64) -> Ranges {
        let below = take_below(&mut self.unassigned, start);
        std::mem::replace(&mut self.unassigned, below)
    }
}

/// Sorts ranges and joins those that touch, which a request's must not.
pub(super) fn merge(ranges: &mut Ranges) {
    ranges.sort_unstable();
    ranges.dedup_by(|next, last| {
        let touches = last.1 == next.0;
        last.1 = if touches { next.1 } else { last.1 };
        touches
    });
}

fn count(ranges: &Ranges) -> u64 {
    ranges.iter().map(|(from, to)| to - from).sum()
}

/// Returns the group that has `index` groups of the ranges before it.
fn nth(ranges: &Ranges, mut index: u64) -> u64 {
    for (from, to) in ranges {
        if index < to - from {
            return from + index;
        }
        index -= to - from;
    }
    u64::MAX
}

/// Removes and returns the groups below `end`.
fn take_below(ranges: &mut Ranges, end: u64) -> Ranges {
    let below = ranges.iter().filter(|(from, _)| *from < end);
    let taken = below.map(|(from, to)| (*from, end.min(*to))).collect();
    ranges.retain_mut(|(from, to)| {
        *from = end.max(*from);
        from < to
    });
    taken
}

#[cfg(test)]
mod tests {
    use bao_tree::blake3;

    use super::*;

    #[test]
    fn every_group_is_stored_once_however_holders_come_and_fail() {
        for seed in 0..=u8::MAX {
            let mut random = blake3::Hasher::new().update(&[seed]).finalize_xof();
            let missing = vec![(0, 40), (41, 42), (50, 200)];
            let (mut plan, mut stored) = (Plan::new(missing.clone()), Vec::new());
            while !plan.is_complete() {
                let mut dice = [0; 3];
                random.fill(&mut dice);
                let index = usize::from(dice[1]) % plan.shares.len().max(1);
                match (dice[0] % 4, plan.shares.keys().nth(index).copied()) {
                    (0, Some(share)) => plan.release(share),
                    (1, Some(share)) => stored.extend(plan.advance(share, dice[2].into())),
                    _ => {
                        let Some((_, ranges)) = plan.assign(u64::from(dice[2] % 8)) else {
                            continue;
                        };
                        let flat: Vec<_> = ranges.iter().flat_map(|(a, b)| [a, b]).collect();
                        assert!(!flat.is_empty() && flat.is_sorted_by(|a, b| a < b), "{ranges:?}");
                    }
                }
            }
            stored.sort_unstable();
            let groups =
                |ranges: Ranges| Vec::from_iter(ranges.into_iter().flat_map(|(a, b)| a..b));
            assert_eq!(groups(stored), groups(missing), "seed {seed}");
        }
    }
}
