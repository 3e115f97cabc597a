//! Thresholds, reports and counters of clusters.

/// A node's report on its cluster, sent with each exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// Leading ID bits that the members share.
    pub depth: u8,
    /// Members that it knows, itself included.
    pub members: u16,
}

/// Split and merge thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// S, the size above which a cluster splits.
    pub split_above: u16,
}

/// The error for a cluster size outside the supported range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster size is {0}, but must be between {min} and {max}", min = Bounds::MIN, max = Bounds::MAX)]
pub struct Unbounded(pub u16);

impl Default for Bounds {
    fn default() -> Self {
        Self { split_above: 64 }
    }
}

impl Bounds {
    /// The smallest S whose merge threshold is above one node.
    pub const MIN: u16 = 8;
    /// The largest S for which all member prefixes fit in one message.
    pub const MAX: u16 = 256;

    /// Checks S.
    ///
    /// # Errors
    /// [`Unbounded`] outside [`Bounds::MIN`]..=[`Bounds::MAX`].
    pub fn check(self) -> Result<Self, Unbounded> {
        let possible = (Self::MIN..=Self::MAX).contains(&self.split_above);
        if possible { Ok(self) } else { Err(Unbounded(self.split_above)) }
    }

    /// Returns S/2, the combined size below which two clusters merge.
    #[must_use]
    pub fn merge_below(self) -> u16 {
        self.split_above / 2
    }

    /// Returns S/4, the minimum size of each half of a split.
    #[must_use]
    pub fn half_min(self) -> u16 {
        self.split_above / 4
    }

    /// Returns the maximum number of members kept, which limits flooding.
    #[must_use]
    pub fn kept_max(self) -> usize {
        4 * usize::from(self.split_above)
    }
}

/// Changes since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Splits decided by this node's own count.
    pub splits: u64,
    /// Merges decided by its own count.
    pub merges: u64,
    /// Depths adopted from peers, excluding the initial one.
    pub follows: u64,
}
