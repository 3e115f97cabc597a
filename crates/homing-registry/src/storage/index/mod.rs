//! The in-memory search index of the SQLite backend.
//!
//! The index is rebuilt from each row's `terms` on open, so a crash cannot corrupt it. Each entity
//! has a slot in registration order. A renewal updates only the slot, and deleted slots are
//! compacted once they make up half of the total. Writes are acknowledged after indexing. See
//! `docs/decisions/008-search-index-in-memory.md`; ranking is in [`super::rank`].

mod find;
mod lists;

use std::collections::BTreeSet;

use homing_types::{NodeId, Wall};

use self::lists::{Lists, PLAIN, POSITION_BITS};
use super::terms::{Term, Terms};
use crate::limits::ENTITIES_MAX;

const _: () = assert!(ENTITIES_MAX < 1 << POSITION_BITS);

/// Minimum deleted slots before compaction.
const GONE_MIN: usize = 1_024;

/// The fields of an entity that matching and ranking need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexedEntity {
    /// The row number, which increases with the slot number.
    pub(crate) seq: i64,
    /// A prefix of the node ID, used to break ties.
    pub(crate) tie: u64,
    pub(crate) issued: Wall,
    pub(crate) expires: Wall,
    pub(crate) heartbeat: Option<Wall>,
    pub(crate) withdrawn: bool,
}

impl IndexedEntity {
    pub(crate) fn tie(id: &NodeId) -> u64 {
        id.0.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }
}

/// An index update caused by a write.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// A row was inserted or has a new record.
    Row(IndexedEntity),
    /// The entity's search terms changed.
    Terms { seq: i64, old: Terms, new: Terms },
    /// A newer heartbeat.
    Heartbeat { seq: i64, at: Wall },
    /// The row was deleted.
    Gone { seq: i64 },
}

/// An entity's entry in the index.
#[derive(Clone, Copy)]
struct Slot {
    entity: IndexedEntity,
    /// The word count of its listing.
    length: u16,
    gone: bool,
}

#[derive(Default)]
pub(crate) struct Index {
    slots: Vec<Slot>,
    /// The number of deleted slots.
    gone: usize,
    lists: Lists,
    /// The sorted vocabulary, for prefix search.
    words: BTreeSet<Box<str>>,
}

impl std::fmt::Debug for Index {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Index").field("slots", &self.slots.len()).finish_non_exhaustive()
    }
}

/// Buffers the terms of new entities, so that each posting list is updated once.
#[derive(Default)]
struct PendingTerms {
    /// Term, posting and the word's range in `text`, which is empty for a facet.
    terms: Vec<(u64, lists::Posting, u32, u32)>,
    text: String,
}

impl Index {
    /// Applies changes in order.
    pub(crate) fn apply_all(&mut self, changes: impl Iterator<Item = Change>) {
        let mut gathered = PendingTerms::default();
        for change in changes {
            match change {
                Change::Terms { seq, old, new } if old.0.is_empty() => {
                    self.gather(seq, &new, &mut gathered);
                }
                Change::Row(entity) if self.slots.len() < 1 << POSITION_BITS => self.row(entity),
                other => {
                    self.flush(&mut gathered);
                    self.apply(other);
                }
            }
        }
        self.flush(&mut gathered);
    }

    fn gather(&mut self, seq: i64, terms: &Terms, gathered: &mut PendingTerms) {
        let Some(at) = self.at(seq) else { return };
        self.slots[at].length = terms.length();
        let PendingTerms { terms: all, text } = gathered;
        terms.each(|term| match term {
            Term::Word(word, mark) => {
                let from = text.len() as u32;
                text.push_str(word);
                let posting = lists::posting(at as u32, mark);
                all.push((self.lists.word(word), posting, from, text.len() as u32));
            }
            Term::Facet(facet) => {
                all.push((self.lists.facet(facet), lists::posting(at as u32, PLAIN), 0, 0));
            }
        });
    }

    fn flush(&mut self, gathered: &mut PendingTerms) {
        let PendingTerms { mut terms, text } = std::mem::take(gathered);
        terms.sort_unstable();
        for same in terms.chunk_by(|a, b| a.0 == b.0) {
            let (term, posting, from, to) = same[0];
            let is_new = match same.len() {
                1 => self.lists.insert(term, posting),
                _ => self.lists.extend(term, same.iter().map(|t| t.1)),
            };
            if is_new && from < to {
                self.words.insert(text[from as usize..to as usize].into());
            }
        }
    }

    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Row(entity) => self.row(entity),
            Change::Terms { seq, old, new } => {
                let Some(at) = self.at(seq) else { return };
                self.forget(at, &old);
                self.learn(at, &new);
            }
            Change::Heartbeat { seq, at } => {
                if let Some(slot) = self.at(seq) {
                    self.slots[slot].entity.heartbeat = Some(at);
                }
            }
            Change::Gone { seq } => {
                let Some(at) = self.at(seq) else { return };
                self.gone += usize::from(!std::mem::replace(&mut self.slots[at].gone, true));
                if self.gone >= GONE_MIN.max(self.slots.len() / 2) {
                    self.renumber();
                }
            }
        }
    }

    fn row(&mut self, entity: IndexedEntity) {
        if let Some(at) = self.at(entity.seq) {
            self.slots[at].entity = entity;
            return;
        }
        if self.slots.len() >= 1 << POSITION_BITS {
            self.renumber();
        }
        self.slots.push(Slot { entity, length: 0, gone: false });
    }

    fn at(&self, seq: i64) -> Option<usize> {
        match self.slots.last() {
            Some(last) if last.entity.seq == seq => Some(self.slots.len() - 1),
            _ => self.slots.binary_search_by_key(&seq, |slot| slot.entity.seq).ok(),
        }
    }

    fn learn(&mut self, at: usize, terms: &Terms) {
        let Self { lists, words, .. } = self;
        terms.each(|term| match term {
            Term::Word(word, mark) => {
                if lists.insert(lists.word(word), lists::posting(at as u32, mark)) {
                    words.insert(word.into());
                }
            }
            Term::Facet(facet) => {
                lists.insert(lists.facet(facet), lists::posting(at as u32, PLAIN));
            }
        });
        self.slots[at].length = terms.length();
    }

    fn forget(&mut self, at: usize, terms: &Terms) {
        let lists = &mut self.lists;
        terms.each(|term| match term {
            Term::Word(word, _) => lists.remove(lists.word(word), at as u32),
            Term::Facet(facet) => lists.remove(lists.facet(facet), at as u32),
        });
    }

    /// Describes the first difference from another index, if any.
    pub(crate) fn difference(&self, other: &Self) -> Option<String> {
        let there = |index: &Self| {
            let slots = index.slots.iter().filter(|slot| !slot.gone);
            slots.map(|slot| (slot.entity, slot.length)).collect::<Vec<_>>()
        };
        if there(self) != there(other) {
            return Some("entities".into());
        }
        let of_word = |index: &Self, word: &str| {
            let list = index.lists.find(index.lists.word(word));
            let at = |p: &lists::Posting| &index.slots[lists::position(*p) as usize];
            let there = list.iter().filter(|p| !at(p).gone);
            there.map(|p| (at(p).entity.seq, lists::mark(*p))).collect::<Vec<_>>()
        };
        let mut words = self.words.iter().chain(&other.words);
        words
            .find(|word| of_word(self, word) != of_word(other, word))
            .map(|word| format!("{word:?}"))
    }

    /// Compacts deleted slots.
    fn renumber(&mut self) {
        let mut next = 0;
        let number = |slot: &Slot| {
            next += u32::from(!slot.gone);
            (!slot.gone).then(|| next - 1)
        };
        let new: Vec<_> = self.slots.iter().map(number).collect();
        self.slots.retain(|slot| !slot.gone);
        self.gone = 0;
        self.lists.renumber(&new);
        let Self { words, lists, .. } = self;
        words.retain(|word| !lists.find(lists.word(word)).is_empty());
    }
}

#[cfg(test)]
mod tests;
