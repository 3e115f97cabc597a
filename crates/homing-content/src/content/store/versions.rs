//! Decides which versions of each reference stay in the store.
//!
//! 1. A reference keeps its last [`VERSIONS_KEPT`] versions. One that is not signed displaces none
//!    that was, and whatever a record names stays.
//! 2. When space runs short, all but the latest go. A keeper's copy follows only once the
//!    lifetime that its publisher chose has ended.
//! 3. What a user has added or fetched by its CID never goes by itself.

use std::collections::{BTreeMap, BTreeSet};

use homing_core::io::Audience;
use homing_core::references::limits::WITHDRAWN_MAX;
use homing_core::references::table::{Row, Table};
use homing_types::{ContentId, NodeId, Wall};
use serde::{Deserialize, Serialize};

use super::tracked::{Rows, Tracked};
use crate::content::keepers::list::Keepers;
use crate::content::limits::{LABELS_MAX, VERSIONS_KEPT};

/// A reference, and this agent's part in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Label {
    /// This agent publishes it under this name.
    Own(String),
    /// It keeps it for its owner under this name, or under an IPNS name if the owner is unknown.
    Kept(Option<NodeId>, String),
    /// It reads it. This is the text that its user gave, which stays the same when a host is replaced.
    Read(String),
}

impl Label {
    /// Returns the owner for whom it is kept.
    pub(crate) fn owner(&self) -> Option<NodeId> {
        if let Self::Kept(owner, _) = self { *owner } else { None }
    }
}

/// One publisher of some content. The same bytes can have several.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Origin {
    Own,
    Agent(NodeId),
    /// Version 0.3.0 has fetched it from the agent with this name.
    Named(String),
    /// Version 0.3.0 has added it, or fetched it by its CID.
    Unknown,
}

/// Which content came with which reference. The [journal](super::journal) stores it.
#[derive(Debug, Default)]
pub(crate) struct Book {
    entries: Table<Label, Entry>,
    /// The content that came with a reference, and goes when none needs it.
    automatic: BTreeSet<ContentId>,
    /// What the core's records name. Some have no entry: a delegate's, or a second name of 0.3.0.
    /// Nothing is garbage until it is known.
    pub(super) named: Option<BTreeMap<Label, ContentId>>,
    /// The publishers of each file or folder.
    pub(super) origins: Tracked<ContentId, BTreeSet<Origin>>,
    /// Whom each of them lets have its content.
    pub(crate) audiences: Tracked<NodeId, Audience>,
    last_turn: u64,
    /// The entries that the running edit has touched, as they were before.
    touched: BTreeMap<Label, Option<Entry>>,
    /// The content that it has added to `automatic`, or taken from it.
    flipped: BTreeSet<ContentId>,
}

/// A change to the book. A whole book is the change from an empty one.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Change {
    entries: Vec<Entry>,
    pub automatic: Vec<ContentId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<Label>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    not_automatic: Vec<ContentId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    origins: Rows<ContentId, BTreeSet<Origin>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    audiences: Rows<NodeId, Audience>,
}

impl Change {
    fn set_entry(&mut self, label: Label, entry: Option<Entry>) {
        match entry {
            Some(entry) => self.entries.push(entry),
            None => self.removed.push(label),
        }
    }

    fn set_automatic(&mut self, cid: ContentId, is_automatic: bool) {
        let list = if is_automatic { &mut self.automatic } else { &mut self.not_automatic };
        list.push(cid);
    }
}

/// The lists of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// Every entry, the one with the latest version first.
    All,
    Read,
    Kept,
    /// Those with this [`Label::owner`].
    For(Option<NodeId>),
    Needing(ContentId),
    /// This agent's withdrawn references, the oldest first.
    Withdrawn,
}

/// What is stored for one reference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub label: Label,
    /// The complete versions, the latest last.
    pub versions: Vec<ContentId>,
    /// A version that is still arriving, and so displaces none.
    arriving: Option<ContentId>,
    /// The version that the signed record names. A later one may not have been signed.
    pub current: Option<ContentId>,
    /// Who should have copies.
    pub keepers: Option<Keepers>,
    /// The trackers' keys for the last name and tags of its owner, which a fleet forgets in time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<u64>,
    /// When the lifetime that the publisher chose ends, in Unix milliseconds. The `expires_ms` of
    /// 0.3.0 is not read, because nobody may have chosen it.
    pub ends_ms: Option<u64>,
    /// Orders the entries by their latest version. Those of 0.3.0 are stored in that order.
    #[serde(default)]
    turn: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_withdrawn: bool,
}

impl Row for Entry {
    type Group = Group;

    fn places(&self) -> Vec<(Group, u64)> {
        let kind = match self.label {
            Label::Own(_) => self.is_withdrawn.then_some(Group::Withdrawn),
            Label::Kept(..) => Some(Group::Kept),
            Label::Read(_) => Some(Group::Read),
        };
        let groups =
            self.content().map(Group::Needing).chain(kind).chain([Group::For(self.label.owner())]);
        groups.map(|group| (group, self.turn)).chain([(Group::All, u64::MAX - self.turn)]).collect()
    }
}

impl Entry {
    fn content(&self) -> impl Iterator<Item = ContentId> {
        self.versions.iter().copied().chain(self.arriving).chain(self.current)
    }

    /// Lists the versions that can make room, the least useful first.
    fn spare(&self) -> Vec<ContentId> {
        let Some(signed) = self.versions.iter().position(|it| Some(*it) == self.current) else {
            return self.versions[..self.versions.len().saturating_sub(1)].to_vec();
        };
        let mut spare = self.versions[signed + 1..].to_vec();
        // A keeper's latest may be about to be signed, unless its publisher has gone on to another.
        if self.arriving.is_none() && !matches!(self.label, Label::Own(_)) {
            spare.pop();
        }
        spare.extend(&self.versions[..signed]);
        spare
    }

    fn has_ended(&self, now: Wall) -> bool {
        self.ends_ms.is_some_and(|at| at <= now.0)
    }

    fn trim(&mut self) {
        let signed = self.versions.iter().position(|it| Some(*it) == self.current);
        let signed = signed.map_or(0, |index| index + 1);
        let unsigned = self.versions.len() - signed;
        self.versions.drain(signed..signed + unsigned.saturating_sub(VERSIONS_KEPT));
        self.versions.drain(..signed.saturating_sub(VERSIONS_KEPT));
    }
}

impl Book {
    pub(crate) fn get(&self, label: &Label) -> Option<&Entry> {
        self.entries.get(label)
    }

    pub(crate) fn entries(&self, group: Group) -> impl Iterator<Item = &Entry> {
        self.entries.group(group)
    }

    pub(crate) fn count(&self, group: Group) -> usize {
        self.entries.count(group)
    }

    /// Returns an entry to be changed, which is created if it is missing.
    pub(crate) fn entry(&mut self, label: &Label) -> &mut Entry {
        self.touched.entry(label.clone()).or_insert_with(|| self.entries.get(label).cloned());
        self.last_turn += u64::from(!self.entries.contains_key(label));
        let turn = self.last_turn;
        self.entries.get_or_insert(label.clone(), || Entry {
            label: label.clone(),
            versions: Vec::new(),
            arriving: None,
            current: None,
            keepers: None,
            claims: Vec::new(),
            ends_ms: None,
            turn,
            is_withdrawn: false,
        })
    }

    /// Works like [`Self::entry`], and makes it the latest.
    fn latest_entry(&mut self, label: &Label) -> &mut Entry {
        let earlier = self.entry(label).turn;
        self.last_turn += u64::from(earlier < self.last_turn);
        let turn = self.last_turn;
        let entry = self.entry(label);
        entry.turn = turn;
        entry
    }

    fn remove(&mut self, label: &Label) {
        let before = self.entries.remove(label);
        self.touched.entry(label.clone()).or_insert(before);
    }

    pub(super) fn set_automatic(&mut self, cid: ContentId, is_automatic: bool) {
        let has_flipped =
            if is_automatic { self.automatic.insert(cid) } else { self.automatic.remove(&cid) };
        if has_flipped && !self.flipped.remove(&cid) {
            self.flipped.insert(cid);
        }
    }

    /// Notes content that is about to be fetched, for a reference or else for good.
    pub(super) fn expect(&mut self, label: Option<&Label>, cid: ContentId, is_stored: bool) {
        // An empty row tells it from what 0.3.0 has stored.
        self.add_origins(cid, []);
        // The other kinds have limits of their own.
        let has_room = |it: &&Label| {
            !matches!(it, Label::Read(_))
                || self.get(it).is_some()
                || self.count(Group::Read) < LABELS_MAX
        };
        let Some(label) = label.filter(has_room) else { return self.set_automatic(cid, false) };
        let entry = self.entry(label);
        if !entry.versions.contains(&cid) {
            entry.arriving = Some(cid);
        }
        if !is_stored {
            self.set_automatic(cid, true);
        }
    }

    /// Makes content the latest version of a reference. Another agent's must have been expected.
    pub(crate) fn complete(&mut self, label: &Label, cid: ContentId) {
        if self.get(label).is_none() && !matches!(label, Label::Own(_)) {
            return;
        }
        let entry = self.latest_entry(label);
        entry.is_withdrawn = false;
        entry.arriving.take_if(|arriving| *arriving == cid);
        entry.versions.retain(|version| *version != cid);
        entry.versions.push(cid);
        entry.trim();
    }

    /// Notes the content that the signed record names.
    pub(crate) fn set_current(&mut self, label: &Label, content: Option<ContentId>) {
        // The next version may need the room before the core is asked again.
        if let Some(named) = &mut self.named {
            named.remove(label);
        }
        let entry = self.entry(label);
        (entry.current, entry.is_withdrawn) = (content, false);
        entry.trim();
    }

    /// Gives up the version that was arriving. A name without a record or a version goes with it.
    pub(crate) fn abandon(&mut self, label: &Label, has_record: bool) {
        let Some(entry) = self.get(label) else { return };
        if has_record || !entry.versions.is_empty() {
            self.entry(label).arriving = None;
        } else {
            self.remove(label);
        }
    }

    /// Gives up all versions of a reference.
    pub(crate) fn release(&mut self, label: &Label) {
        self.set_current(label, None);
        let entry = self.latest_entry(label);
        // An owner still has to tell its keepers.
        if !matches!(label, Label::Own(_)) || entry.keepers.is_none() {
            return self.remove(label);
        }
        entry.versions.clear();
        (entry.arriving, entry.is_withdrawn) = (None, true);
        for oldest in self.entries.surplus(Group::Withdrawn, WITHDRAWN_MAX) {
            self.remove(&oldest);
        }
    }

    /// Forgets content that has been removed.
    pub(super) fn forget(&mut self, cid: ContentId) {
        self.set_automatic(cid, false);
        self.forget_origins(cid);
        for label in self.entries.up_to(Group::Needing(cid), u64::MAX) {
            let entry = self.entry(&label);
            entry.versions.retain(|version| *version != cid);
            entry.arriving.take_if(|arriving| *arriving == cid);
            if matches!(label, Label::Read(_)) && entry.content().count() == 0 {
                self.remove(&label);
            }
        }
    }

    /// Gives up one of the `spare` versions to make room, and returns whether there was one.
    pub(super) fn evict(&mut self, now: Wall, spare: &BTreeSet<ContentId>) -> bool {
        let earlier = self.entries.values().filter_map(|entry| {
            Some((entry, entry.spare().into_iter().find(|it| spare.contains(it))?))
        });
        if let Some((entry, cid)) = earlier.max_by_key(|(it, _)| (it.versions.len(), it.turn)) {
            let label = entry.label.clone();
            self.entry(&label).versions.retain(|version| *version != cid);
            return true;
        }
        let ended = self.entries.values().filter(|it| it.has_ended(now));
        let Some(label) = ended.min_by_key(|it| it.ends_ms).map(|it| it.label.clone()) else {
            return false;
        };
        self.remove(&label);
        true
    }

    /// Lists what would be garbage once [`Self::evict`] has given up all that it can.
    pub(super) fn spare(&self, now: Wall) -> BTreeSet<ContentId> {
        self.unnamed(|cid| {
            self.entries(Group::Needing(cid))
                .all(|it| it.has_ended(now) || it.spare().contains(&cid))
        })
    }

    /// Lists the automatic content that no reference needs.
    pub(super) fn garbage(&self) -> BTreeSet<ContentId> {
        self.unnamed(|cid| self.count(Group::Needing(cid)) == 0)
    }

    fn unnamed(&self, is_wanted: impl Fn(ContentId) -> bool) -> BTreeSet<ContentId> {
        let Some(named) = &self.named else { return BTreeSet::new() };
        let mut found: BTreeSet<_> =
            self.automatic.iter().copied().filter(|it| is_wanted(*it)).collect();
        for cid in named.values() {
            found.remove(cid);
        }
        found
    }

    /// Ends an edit, and returns what it has changed and what undoes that.
    pub(super) fn end_edit(&mut self) -> (Change, Change) {
        let (mut change, mut undo) = (Change::default(), Change::default());
        for (label, before) in std::mem::take(&mut self.touched) {
            if self.get(&label) != before.as_ref() {
                change.set_entry(label.clone(), self.get(&label).cloned());
                undo.set_entry(label, before);
            }
        }
        for cid in std::mem::take(&mut self.flipped) {
            change.set_automatic(cid, self.automatic.contains(&cid));
            undo.set_automatic(cid, !self.automatic.contains(&cid));
        }
        (change.origins, undo.origins) = self.origins.end_edit();
        (change.audiences, undo.audiences) = self.audiences.end_edit();
        (change, undo)
    }

    pub(super) fn apply(&mut self, change: Change) {
        for mut entry in change.entries {
            if entry.turn == 0 {
                entry.turn = self.last_turn + 1;
            }
            self.last_turn = self.last_turn.max(entry.turn);
            self.entries.insert(entry.label.clone(), entry);
        }
        for label in &change.removed {
            self.entries.remove(label);
        }
        self.origins.apply(change.origins);
        self.audiences.apply(change.audiences);
        self.automatic.extend(change.automatic);
        for cid in &change.not_automatic {
            self.automatic.remove(cid);
        }
    }

    pub(super) fn whole(&self) -> Change {
        let entries = self.entries.values().cloned().collect();
        Change {
            entries,
            automatic: self.automatic.iter().copied().collect(),
            origins: self.origins.whole(),
            audiences: self.audiences.whole(),
            ..Change::default()
        }
    }
}
