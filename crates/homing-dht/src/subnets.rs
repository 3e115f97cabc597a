//! Counts contacts per subnet (IPv4 /24 or IPv6 /48).

/// A counter per subnet, for lists of at most a few hundred contacts.
#[derive(Debug, Default)]
pub(super) struct SubnetCounts(Vec<(u64, usize)>);

impl SubnetCounts {
    /// Counts one contact and returns its subnet's new total, or 0 for an exempt contact.
    pub(super) fn add(&mut self, subnet: Option<u64>) -> usize {
        let Some(subnet) = subnet else { return 0 };
        let at = self.0.binary_search_by_key(&subnet, |(s, _)| *s).unwrap_or_else(|at| {
            self.0.insert(at, (subnet, 0));
            at
        });
        self.0[at].1 += 1;
        self.0[at].1
    }

    pub(super) fn count(&self, subnet: Option<u64>) -> usize {
        self.0.binary_search_by_key(&subnet, |(s, _)| Some(*s)).map_or(0, |at| self.0[at].1)
    }

    /// Returns the number of distinct subnets.
    pub(super) fn distinct(&self) -> usize {
        self.0.len()
    }
}

impl FromIterator<Option<u64>> for SubnetCounts {
    fn from_iter<I: IntoIterator<Item = Option<u64>>>(subnets: I) -> Self {
        let mut counts = Self::default();
        for subnet in subnets {
            counts.add(subnet);
        }
        counts
    }
}
