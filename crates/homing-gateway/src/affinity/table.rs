//! A bounded table that keeps what is in use. Keys are stored as keyed hashes, so all have one size.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

use parking_lot::Mutex;

/// Up to `MAX` values. At the limit, the half that has been unused for longer is forgotten.
pub(crate) struct Table<V, const MAX: usize> {
    hasher: RandomState,
    /// The entries used since the last turnover, and those used before it.
    generations: Mutex<[HashMap<u64, V>; 2]>,
}

impl<V, const MAX: usize> Default for Table<V, MAX> {
    fn default() -> Self {
        Self { hasher: RandomState::new(), generations: Mutex::default() }
    }
}

impl<V: Clone, const MAX: usize> Table<V, MAX> {
    pub(crate) fn key(&self, name: impl Hash) -> u64 {
        self.hasher.hash_one(name)
    }

    pub(crate) fn find(&self, key: u64) -> Option<V> {
        let mut generations = self.generations.lock();
        let [recent, older] = &mut *generations;
        if let Some(value) = recent.get(&key) {
            return Some(value.clone());
        }
        let value = older.remove(&key)?;
        Self::add(&mut generations, key, value.clone());
        Some(value)
    }

    pub(crate) fn insert(&self, key: u64, value: V) {
        Self::add(&mut self.generations.lock(), key, value);
    }

    pub(crate) fn remove(&self, key: u64) {
        for known in self.generations.lock().iter_mut() {
            known.remove(&key);
        }
    }

    fn add([recent, older]: &mut [HashMap<u64, V>; 2], key: u64, value: V) {
        recent.insert(key, value);
        if recent.len() >= MAX / 2 {
            *older = std::mem::take(recent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_keeps_what_is_in_use() {
        let table = Table::<u64, 64>::default();
        for key in 0..200 {
            table.insert(key, key);
            if key % 10 == 0 {
                assert_eq!(table.find(0), Some(0));
            }
        }
        assert_eq!(table.find(1), None);
        assert!(table.generations.lock().iter().all(|half| half.len() <= 32));
    }
}
