//! Deadlines in order, so that finding the next one does not visit the others.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::Mono;

/// At most one deadline for each key. Equal deadlines are due in the order of their keys.
#[derive(Clone, Debug)]
pub(crate) struct Deadlines<K> {
    by_key: BTreeMap<K, Mono>,
    by_time: BTreeSet<(Mono, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Deadlines<K> {
    /// Replaces a key's deadline, or removes it.
    pub(crate) fn set(&mut self, key: K, at: Option<Mono>) {
        let old = match at {
            Some(at) => self.by_key.insert(key.clone(), at),
            None => self.by_key.remove(&key),
        };
        if old == at {
            return;
        }
        if let Some(old) = old {
            self.by_time.remove(&(old, key.clone()));
        }
        if let Some(at) = at {
            self.by_time.insert((at, key));
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<Mono> {
        self.by_key.get(key).copied()
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.by_key.keys()
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Mono> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes the key with the earliest deadline, if that has come.
    pub(crate) fn pop_due(&mut self, now: Mono) -> Option<K> {
        self.next().filter(|at| *at <= now)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Removes all keys that are due, earliest first.
    pub(crate) fn take_due(&mut self, now: Mono) -> Vec<K> {
        std::iter::from_fn(|| self.pop_due(now)).collect()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_due_once_at_its_latest_deadline() {
        let mut deadlines = Deadlines::default();
        for (key, at) in [('a', 1), ('b', 2), ('c', 3), ('d', 9), ('a', 4), ('c', 3)] {
            deadlines.set(key, Some(Mono(at)));
        }
        deadlines.set('b', None);
        assert_eq!(deadlines.pop_due(Mono(2)), None);
        assert_eq!(deadlines.take_due(Mono(4)), ['c', 'a']);
        assert_eq!(deadlines.get(&'a'), None);
        assert_eq!(deadlines.next(), Some(Mono(9)));
    }
}
