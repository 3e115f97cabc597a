//! Turns work into row changes, without touching a database.
//!
//! ```text
//! work ─► a backend loads the rows ─► Batch::apply ─► RowChanges ─► the backend saves them
//! ```
//! Tag and category counts are accumulated and written once. A renewal with an unchanged listing
//! keeps its index entry. Precedence is in [`super::decide`].

use std::collections::BTreeMap;

use homing_types::{Generation, NodeId, Now, Record, Seq, Wall};

use super::database::{FromRow, Row};
use super::decide::{self, Decision, Floor, Head, IdentityState};
use super::deleted::DeletedRow;
use super::generations::LatestKey;
use super::prepare::{Description, Prepared, SearchText};
use super::verified::VerifiedCache;
use super::write::{Answer, Work, unexpected};
use super::{ChangeKind, Outcome, Put, Registration, SweepCounts, rows};
use crate::entity::StoredCard;
use crate::limits::ENTITIES_MAX;
use crate::listing::Listing;

/// Selects the columns of an [`EntityRow`], in order.
pub(super) const ENTITY_ROWS: &str = "SELECT e.seq, e.node_id, e.name, e.sequence, e.digest,
    e.issued, e.expires, e.withdrawn, e.until, e.heartbeat, e.registered, e.updated, e.source,
    e.indexed, c.record, c.listing, k.sha256
  FROM entities e JOIN contents c ON c.seq = e.seq LEFT JOIN cards k ON k.seq = e.seq";
/// Selects a node ID and its [`Floor`].
pub(super) const FLOOR_ROWS: &str = "SELECT node_id, sequence, until FROM floors";

/// An entity as it is stored, with its record and listing still encoded.
pub(super) struct EntityRow {
    pub(super) seq: i64,
    pub(super) node_id: NodeId,
    pub(super) name: Option<String>,
    pub(super) head: Head,
    pub(super) issued: Wall,
    pub(super) heartbeat: Option<Wall>,
    pub(super) registered: i64,
    pub(super) updated: i64,
    pub(super) source: i16,
    /// The digest of the index entry, or `None` for a tombstone.
    pub(super) indexed: Option<Vec<u8>>,
    pub(super) record: Vec<u8>,
    pub(super) listing: String,
    pub(super) card: Option<[u8; 32]>,
    is_changed: bool,
}

/// A version that was replaced.
pub(super) struct ReplacedVersion {
    pub(super) entity: i64,
    pub(super) record: Vec<u8>,
    pub(super) received: i64,
    pub(super) source: i16,
}

/// An entry of the change log, without its number.
pub(super) struct LogEntry {
    pub(super) kind: ChangeKind,
    pub(super) node_id: NodeId,
    pub(super) sequence: Seq,
    pub(super) at: Wall,
}

/// The numbers that a backend keeps between batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The highest `seq` ever given to an entity.
    pub(super) last_seq: i64,
    /// The number of entities and floors.
    pub(super) known: i64,
}

/// What a backend has to save. In the maps, `None` deletes the row.
#[derive(Default)]
pub(super) struct RowChanges<'w, T> {
    /// New and changed entities, by ascending `seq`.
    pub(super) entities: Vec<EntityRow>,
    /// Entities to delete, with their contents, index entries, cards, history and evidence.
    pub(super) removed: Vec<EntityRow>,
    pub(super) texts: BTreeMap<i64, Option<T>>,
    pub(super) cards: BTreeMap<i64, Option<&'w StoredCard>>,
    pub(super) floors: BTreeMap<NodeId, Option<Floor>>,
    pub(super) keys: BTreeMap<NodeId, LatestKey>,
    /// The entities that have a new key, for which the heartbeats of the old one do not count.
    pub(super) rekeyed: Vec<i64>,
    pub(super) history: Vec<ReplacedVersion>,
    pub(super) evidence: Vec<Record>,
    pub(super) deleted: Vec<DeletedRow>,
    /// The amounts to add to the counts of tags and categories; never zero.
    pub(super) counts: BTreeMap<(char, String), i64>,
    pub(super) log: Vec<LogEntry>,
}

/// The working copy of the rows that some work affects.
pub(super) struct Batch<'w, T> {
    verified: &'w VerifiedCache,
    sizes: &'w mut Sizes,
    entities: BTreeMap<NodeId, EntityRow>,
    floors: BTreeMap<NodeId, Floor>,
    keys: BTreeMap<NodeId, LatestKey>,
    changes: RowChanges<'w, T>,
}

/// Returns the identities whose entity or floor a backend has to load. For a sweep, it loads the
/// entities that are due instead.
pub(super) fn identities<T>(works: &[&Work<T>]) -> Vec<[u8; 32]> {
    let mut ids = Vec::new();
    for work in works {
        match work {
            Work::Put(_, all) => ids.extend(all.iter().map(|p| p.registration.record.node_id().0)),
            Work::Card(id, ..) => ids.push(id.0),
            Work::Sweep(_) | Work::Signed(_) => {}
        }
    }
    ids.sort_unstable();
    ids.dedup();
    ids
}

impl<'w, T: SearchText> Batch<'w, T> {
    pub(super) fn new(
        verified: &'w VerifiedCache,
        sizes: &'w mut Sizes,
        entities: Vec<EntityRow>,
        floors: Vec<(NodeId, Floor)>,
        keys: Vec<(NodeId, LatestKey)>,
    ) -> Self {
        let entities = entities.into_iter().map(|row| (row.node_id, row)).collect();
        let (floors, changes) = (floors.into_iter().collect(), RowChanges::default());
        Self { verified, sizes, entities, floors, keys: keys.into_iter().collect(), changes }
    }

    /// Applies the works in order, and returns their answers and the changes to save.
    pub(super) fn apply(
        mut self,
        works: &[&'w Work<T>],
    ) -> Outcome<(Vec<Answer>, RowChanges<'w, T>)> {
        let answers = works.iter().map(|work| self.answer(work)).collect::<Outcome<_>>()?;
        let mut changes = self.changes;
        changes.entities.extend(self.entities.into_values().filter(|row| row.is_changed));
        changes.entities.sort_unstable_by_key(|row| row.seq);
        changes.counts.retain(|_, by| *by != 0);
        Ok((answers, changes))
    }

    fn answer(&mut self, work: &'w Work<T>) -> Outcome<Answer> {
        Ok(match work {
            Work::Put(now, all) => {
                let mut puts = Vec::with_capacity(all.len());
                for prepared in all {
                    let record = &prepared.registration.record;
                    let current = self
                        .keys
                        .get(&record.node_id())
                        .map_or(Generation::ROOT, |key| key.generation);
                    puts.push(match decide::admit(*now, current, record) {
                        Ok(()) => Ok(self.put(*now, current, prepared)?),
                        Err(refused) => Err(refused),
                    });
                }
                Answer::Puts(puts)
            }
            Work::Card(id, card, listing) => Answer::Kept(self.set_card(id, card, listing)?),
            Work::Sweep(now) => Answer::Swept(self.sweep(now.wall)?),
            Work::Signed(_) => return Err(unexpected()),
        })
    }

    fn put(&mut self, now: Now, current: Generation, prepared: &'w Prepared<T>) -> Outcome<Put> {
        let record = &prepared.registration.record;
        let node_id = record.node_id();
        // Only a new identity can find the registry full, so known ones can always renew.
        let known = match (self.entities.get(&node_id), self.floors.get(&node_id)) {
            (Some(row), _) => IdentityState::Entity(row.head.clone()),
            (None, Some(floor)) => IdentityState::Floor(*floor),
            (None, None) if self.sizes.known >= rows::int(ENTITIES_MAX) => return Ok(Put::Full),
            (None, None) => IdentityState::Nothing,
        };

        Ok(match decide::decide(now, &known, current, record) {
            Decision::Replace { put, kind, until } => {
                // The evidence includes the current record, so keep it before replacing that.
                if put == Put::Equivocation {
                    self.keep_evidence(record)?;
                }
                self.replace(now, prepared, until)?;
                self.changes.log.push(LogEntry {
                    kind,
                    node_id,
                    sequence: record.sequence,
                    at: now.wall,
                });
                put
            }
            Decision::Evidence(until) => {
                self.keep_evidence(record)?;
                self.protect(node_id, until);
                Put::Equivocation
            }
            Decision::Remember(put, until) => {
                self.protect(node_id, until);
                put
            }
            Decision::Nothing(put) => {
                if put == Put::Same {
                    self.complete(prepared)?;
                }
                put
            }
        })
    }

    /// Keeps a record and the current one that it contradicts.
    fn keep_evidence(&mut self, record: &Record) -> Outcome<()> {
        if let Some(row) = self.entities.get(&record.node_id()) {
            self.changes.evidence.extend([self.verified.read(&row.record)?, record.clone()]);
        }
        Ok(())
    }

    /// Extends an identity's replay protection.
    fn protect(&mut self, id: NodeId, until: Wall) {
        if let Some(row) = self.entities.get_mut(&id) {
            row.head.until = until;
            row.is_changed = true;
        } else if let Some(floor) = self.floors.get_mut(&id) {
            floor.until = until;
            self.changes.floors.insert(id, Some(*floor));
        }
    }

    /// Makes a record the current one.
    fn replace(&mut self, now: Now, prepared: &'w Prepared<T>, until: Wall) -> Outcome<()> {
        let Registration { record, listing, card, .. } = &prepared.registration;
        let mut row = EntityRow::new(now, prepared, until);

        let (mut has_same_words, mut server) = (false, None);
        if let Some(old) = self.entities.remove(&row.node_id) {
            server = DeletedRow::of(&old, now.wall)?;
            let previous = self.verified.read(&old.record)?;
            has_same_words = previous.name == record.name && previous.tags == record.tags;
            self.changes.history.push(row.succeed(old));
            // An earlier key's heartbeat says nothing about the holder of the new one.
            if previous.generation() < record.generation() {
                row.heartbeat = None;
                self.changes.rekeyed.push(row.seq);
            }
        } else {
            row.seq = self.allocate(row.node_id);
        }

        if record.certificate().is_some() {
            let key = self.keys.entry(row.node_id).or_default();
            *key = key.after(now.wall, record);
            self.changes.keys.insert(row.node_id, *key);
        }

        // A stored card stays only for as long as the record has its digest.
        let new_card = card.as_ref().filter(|card| Some(card.sha256) == wanted_card(record));
        if new_card.is_some() || row.card.is_some_and(|kept| Some(kept) != wanted_card(record)) {
            self.changes.set_card(&mut row, new_card);
        }

        // A listing that came from the card stays valid while the card, name and tags stay.
        if new_card.is_none() && row.card.is_some() && has_same_words {
            let kept = rows::listing_of(&row.listing)?;
            self.changes.describe(&mut row, &kept, &Description::of(record, &kept))?;
        } else {
            self.changes.describe(&mut row, listing, &prepared.description)?;
        }

        // A server that is no longer listed, or has another name, is a deletion to MCP mirrors.
        if let Some(server) = server
            && DeletedRow::of(&row, now.wall)?.is_none_or(|new| new.name != server.name)
        {
            self.changes.deleted.push(server);
        }

        self.verified.remember(prepared.digest, record);
        self.entities.insert(row.node_id, row);
        Ok(())
    }

    /// Returns the `seq` of a new entity, which takes the place of its floor if it has one.
    fn allocate(&mut self, id: NodeId) -> i64 {
        if self.floors.remove(&id).is_some() {
            self.changes.floors.insert(id, None);
        } else {
            self.sizes.known += 1;
        }
        self.sizes.last_seq += 1;
        self.sizes.last_seq
    }

    /// Stores the missing card if a repeated registration includes it.
    fn complete(&mut self, prepared: &'w Prepared<T>) -> Outcome<()> {
        let Registration { record, listing, card, .. } = &prepared.registration;
        let card = card.as_ref().filter(|card| Some(card.sha256) == wanted_card(record));
        match self.entities.get_mut(&record.node_id()) {
            Some(row) if card.is_some() && row.card.is_none() => {
                self.changes.set_card(row, card);
                self.changes.describe(row, listing, &prepared.description)
            }
            _ => Ok(()),
        }
    }

    fn set_card(&mut self, id: &NodeId, card: &'w StoredCard, listing: &Listing) -> Outcome<bool> {
        let Some(row) = self.entities.get_mut(id) else { return Ok(false) };
        let record = self.verified.read(&row.record)?;
        if wanted_card(&record) != Some(card.sha256) {
            return Ok(false);
        }
        self.changes.set_card(row, Some(card));
        self.changes.describe(row, listing, &Description::of(&record, listing))?;
        Ok(true)
    }

    /// Removes the loaded entities. An expired one leaves a floor while replays are possible.
    fn sweep(&mut self, at: Wall) -> Outcome<SweepCounts> {
        let mut due: Vec<_> = std::mem::take(&mut self.entities).into_values().collect();
        due.sort_unstable_by_key(|row| (row.head.expires, row.seq));

        let mut swept = SweepCounts::default();
        for row in &due {
            let (node_id, Head { sequence, until, withdrawn, .. }) =
                (row.node_id, row.head.clone());
            if withdrawn {
                swept.tombstones += 1;
            } else {
                swept.expired += 1;
                self.changes.deleted.extend(DeletedRow::of(row, at)?);
                self.changes.log.push(LogEntry {
                    kind: ChangeKind::Expired,
                    node_id,
                    sequence,
                    at,
                });
                self.changes.count(&rows::listing_of(&row.listing)?, -1);
            }

            // A floor still counts as a known identity.
            if until > at {
                self.changes.floors.insert(node_id, Some(Floor { sequence, until }));
            } else {
                self.sizes.known -= 1;
            }
        }

        self.changes.removed = due;
        Ok(swept)
    }
}

impl<'w, T: SearchText> RowChanges<'w, T> {
    fn set_card(&mut self, row: &mut EntityRow, card: Option<&'w StoredCard>) {
        row.card = card.map(|card| card.sha256);
        // A card that comes after its record changes the listing, so mirrors must see an update.
        row.updated = row.updated.max(card.map_or(0, |card| rows::int(card.fetched.0)));
        self.cards.insert(row.seq, card);
    }

    /// Sets the listing, and updates the index entry and the counts if the entry changed.
    fn describe(
        &mut self,
        row: &mut EntityRow,
        listing: &Listing,
        new: &Description<T>,
    ) -> Outcome<()> {
        let entry = new.entry.as_ref();
        if entry.map(|entry| &entry.digest) != row.indexed.as_ref() {
            if row.indexed.is_some() {
                self.count(&rows::listing_of(&row.listing)?, -1);
            }
            if entry.is_some() {
                self.count(listing, 1);
            }
            self.texts.insert(row.seq, entry.map(|entry| entry.text.clone()));
            row.indexed = entry.map(|entry| entry.digest.clone());
        }
        row.listing.clone_from(&new.json);
        row.is_changed = true;
        Ok(())
    }

    fn count(&mut self, listing: &Listing, by: i64) {
        for counted in rows::counted(listing) {
            *self.counts.entry(counted).or_default() += by;
        }
    }
}

/// Returns the digest of the only card that may be stored with a record.
fn wanted_card(record: &Record) -> Option<[u8; 32]> {
    record.card.as_ref().filter(|_| !record.is_withdrawn()).map(|card| card.sha256)
}

impl EntityRow {
    /// Creates the row of a first registration, without its number, listing and card.
    fn new<T>(now: Now, prepared: &Prepared<T>, until: Wall) -> Self {
        let (record, digest) = (&prepared.registration.record, prepared.digest);
        let (sequence, withdrawn) = (record.sequence, record.is_withdrawn());
        Self {
            seq: 0,
            node_id: record.node_id(),
            name: record.name.as_ref().map(ToString::to_string),
            head: Head { sequence, digest, withdrawn, expires: record.expires, until },
            issued: record.issued,
            heartbeat: None,
            registered: rows::int(now.wall.0),
            updated: rows::int(now.wall.0),
            source: rows::source_number(prepared.registration.source),
            indexed: None,
            record: record.bytes().to_vec(),
            listing: String::new(),
            card: None,
            is_changed: true,
        }
    }

    /// Takes over what outlives a record, and returns the rest for the history.
    fn succeed(&mut self, old: Self) -> ReplacedVersion {
        self.heartbeat = old.heartbeat.filter(|_| !old.head.withdrawn && !self.head.withdrawn);
        (self.seq, self.registered) = (old.seq, old.registered);
        (self.listing, self.indexed, self.card) = (old.listing, old.indexed, old.card);
        ReplacedVersion {
            entity: old.seq,
            record: old.record,
            received: old.updated,
            source: old.source,
        }
    }
}

impl FromRow for EntityRow {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let head = Head {
            sequence: rows::seq(row.column(3)?),
            digest: row.column(4)?,
            expires: rows::wall(row.column(6)?),
            withdrawn: row.column(7)?,
            until: rows::wall(row.column(8)?),
        };
        Ok(Self {
            seq: row.column(0)?,
            node_id: NodeId(row.column(1)?),
            name: row.column(2)?,
            head,
            issued: rows::wall(row.column(5)?),
            heartbeat: row.column::<Option<i64>>(9)?.map(rows::wall),
            registered: row.column(10)?,
            updated: row.column(11)?,
            source: row.column(12)?,
            indexed: row.column(13)?,
            record: row.column(14)?,
            listing: row.column(15)?,
            card: row.column(16)?,
            is_changed: false,
        })
    }
}

impl FromRow for (NodeId, Floor) {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let (sequence, until) = (rows::seq(row.column(1)?), rows::wall(row.column(2)?));
        Ok((NodeId(row.column(0)?), Floor { sequence, until }))
    }
}
