//! A part of the book whose changes can be saved or undone.

use std::collections::BTreeMap;

/// A map that remembers what the running edit of the book has changed.
#[derive(Debug)]
pub(crate) struct Tracked<K, V> {
    rows: BTreeMap<K, V>,
    before: BTreeMap<K, Option<V>>,
}

/// Rows to set or to remove.
pub(super) type Rows<K, V> = Vec<(K, Option<V>)>;

impl<K, V> Default for Tracked<K, V> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), before: BTreeMap::new() }
    }
}

impl<K: Copy + Ord, V: Clone + PartialEq> Tracked<K, V> {
    pub(crate) fn get(&self, key: K) -> Option<&V> {
        self.rows.get(&key)
    }

    pub(super) fn rows(&self) -> &BTreeMap<K, V> {
        &self.rows
    }

    pub(super) fn set(&mut self, key: K, value: Option<V>) {
        self.before.entry(key).or_insert_with(|| self.rows.get(&key).cloned());
        self.apply(vec![(key, value)]);
    }

    /// Returns what the edit has changed, and what undoes that.
    pub(super) fn end_edit(&mut self) -> (Rows<K, V>, Rows<K, V>) {
        let before = std::mem::take(&mut self.before).into_iter();
        let changed = before.filter(|(key, old)| self.get(*key) != old.as_ref());
        changed.map(|(key, old)| ((key, self.get(key).cloned()), (key, old))).unzip()
    }

    pub(super) fn apply(&mut self, rows: Rows<K, V>) {
        for (key, value) in rows {
            self.rows.remove(&key);
            self.rows.extend(value.map(|value| (key, value)));
        }
    }

    pub(super) fn whole(&self) -> Rows<K, V> {
        self.rows.iter().map(|(key, value)| (*key, Some(value.clone()))).collect()
    }
}
