//! A map whose rows are also listed in ordered groups, so that work on one of many thousands of
//! references never looks at the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Deref;

/// A value that says where it is listed.
pub trait Row {
    /// Names a list.
    type Group: Copy + Debug + Ord;

    /// Returns its groups, with its one rank in each.
    fn places(&self) -> Vec<(Self::Group, u64)>;
}

/// Rows by key and by group. It can be read like the map that it contains.
#[derive(Debug)]
pub struct Table<K, V: Row> {
    rows: BTreeMap<K, V>,
    groups: BTreeMap<V::Group, BTreeSet<(u64, K)>>,
    /// The row that was last lent out. It is not in `groups`, since it may have been changed.
    open: Option<K>,
}

impl<K: Clone + Ord, V: Row> Table<K, V> {
    /// Lends a row out. Its groups follow any change.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.open(key);
        self.rows.get_mut(key)
    }

    /// Works like [`Self::get_mut`], and adds a row that is missing.
    pub fn get_or_insert(&mut self, key: K, create: impl FnOnce() -> V) -> &mut V {
        self.open(&key);
        self.rows.entry(key).or_insert_with(create)
    }

    /// Adds or replaces a row.
    pub fn insert(&mut self, key: K, row: V) {
        self.open(&key);
        self.rows.insert(key, row);
    }

    /// Takes a row out.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.open(key);
        self.rows.remove(key)
    }

    /// Lists the ranks and keys of a group, the lowest rank first.
    pub fn ranked(&self, group: V::Group) -> impl Iterator<Item = (u64, &K)> {
        let listed = self.groups.get(&group).into_iter().flatten();
        let mut listed = listed.map(|(rank, key)| (*rank, key)).peekable();
        let mut open = self.open_place(group);
        std::iter::from_fn(move || {
            let earlier = listed.next_if(|it| open.is_none_or(|open| *it < open));
            earlier.or_else(|| open.take())
        })
    }

    /// Lists the rows of a group, the lowest rank first.
    pub fn group(&self, group: V::Group) -> impl Iterator<Item = &V> {
        self.ranked(group).map(move |(_, key)| &self.rows[key])
    }

    /// Counts the rows of a group.
    pub fn count(&self, group: V::Group) -> usize {
        let listed = self.groups.get(&group).map_or(0, BTreeSet::len);
        listed + usize::from(self.open_place(group).is_some())
    }

    /// Returns the lowest rank in a group.
    pub fn lowest(&self, group: V::Group) -> Option<u64> {
        self.ranked(group).next().map(|(rank, _)| rank)
    }

    /// Returns the keys that have at most this rank in a group.
    pub fn up_to(&self, group: V::Group, rank: u64) -> BTreeSet<K> {
        self.ranked(group).take_while(|it| it.0 <= rank).map(|it| it.1.clone()).collect()
    }

    /// Returns the keys of a group, except for the `max` with the highest ranks.
    pub fn surplus(&self, group: V::Group, max: usize) -> Vec<K> {
        let over = self.count(group).saturating_sub(max);
        self.ranked(group).take(over).map(|it| it.1.clone()).collect()
    }

    /// Changes the rows with these keys.
    pub fn edit(&mut self, keys: impl IntoIterator<Item = K>, mut edit: impl FnMut(&mut V)) {
        for key in keys {
            if let Some(row) = self.get_mut(&key) {
                edit(row);
            }
        }
    }

    fn places_of(&self, key: &K) -> Vec<(V::Group, u64)> {
        self.rows.get(key).map_or_default(V::places)
    }

    fn open_place(&self, group: V::Group) -> Option<(u64, &K)> {
        let key = self.open.as_ref()?;
        self.places_of(key).into_iter().find(|it| it.0 == group).map(|it| (it.1, key))
    }

    fn open(&mut self, key: &K) {
        if self.open.as_ref() == Some(key) {
            return;
        }
        if let Some(earlier) = self.open.replace(key.clone()) {
            for (group, rank) in self.places_of(&earlier) {
                self.groups.entry(group).or_default().insert((rank, earlier.clone()));
            }
        }
        for (group, rank) in self.places_of(key) {
            let Some(listed) = self.groups.get_mut(&group) else { continue };
            listed.remove(&(rank, key.clone()));
            if listed.is_empty() {
                self.groups.remove(&group);
            }
        }
    }
}

impl<K, V: Row> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), groups: BTreeMap::new(), open: None }
    }
}

impl<K, V: Row> Deref for Table<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &BTreeMap<K, V> {
        &self.rows
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    /// A number is listed under each of its divisors.
    impl Row for u64 {
        type Group = u64;

        fn places(&self) -> Vec<(u64, u64)> {
            (1..5).filter(|it| self.is_multiple_of(*it)).map(|it| (it, *self)).collect()
        }
    }

    #[test]
    fn the_groups_are_what_a_look_at_every_row_gives() {
        let (mut table, mut rng) = (Table::<u32, u64>::default(), ChaCha8Rng::from_seed([1; 32]));
        for _ in 0..2_000 {
            let (key, value) = (rng.next_u32() % 8, rng.next_u64() % 12);
            match rng.next_u32() % 4 {
                0 => table.insert(key, value),
                1 => *table.get_or_insert(key, || value) += 1,
                2 => table.edit([key], |row| *row = value),
                _ => assert_eq!(table.get(&key).copied(), table.remove(&key)),
            }
            for group in 1..5 {
                let all = table.iter().map(|(key, row)| (*row, key));
                let expected: BTreeSet<_> = all.filter(|it| it.0.is_multiple_of(group)).collect();
                assert_eq!(table.count(group), expected.len());
                assert!(table.ranked(group).eq(expected));
            }
        }
    }
}
