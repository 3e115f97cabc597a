//! Loads the rows of a batch and saves its changes, inside a write transaction.
//!
//! Rows change immediately and the index after the commit.

use homing_types::{IpnsRecord, NodeId, Wall};
use rusqlite::{Connection, OptionalExtension, Params, params};

use super::query::all;
use crate::limits::{
    CARD_BYTES_MAX, CHANGES_MAX, DELETED_SERVERS_MAX, EVIDENCE_MAX, GENERATIONS_MAX, HISTORY_MAX,
    REFERENCES_MAX,
};
use crate::storage::batch::{self, Batch, ENTITY_ROWS, EntityRow, FLOOR_ROWS, RowChanges, Sizes};
use crate::storage::generations::{KEY_ROWS, TRIM};
use crate::storage::index::{Change, IndexedEntity};
use crate::storage::rows::{self, int};
use crate::storage::terms::Terms;
use crate::storage::verified::VerifiedCache;
use crate::storage::write::{Answer, SWEEP_MAX, Signed, Work};
use crate::storage::{Outcome, deleted, journal};

/// Selects the rows that a sweep at `$1` removes: `$2` expired ones and `$2` tombstones.
const DUE: [&str; 2] = [
    "SELECT seq FROM entities WHERE withdrawn = 0 AND expires <= $1 ORDER BY expires, seq LIMIT $2",
    "SELECT seq FROM entities INDEXED BY entities_by_until WHERE withdrawn = 1 AND until <= $1
     ORDER BY until, seq LIMIT $2",
];

/// An open write transaction.
pub(super) struct Tables<'t> {
    pub(super) connection: &'t Connection,
    pub(super) verified: &'t VerifiedCache,
    /// The number of entities and floors.
    pub(super) known: i64,
    /// Index updates to apply after the commit.
    pub(super) updates: Vec<Change>,
}

impl Tables<'_> {
    /// Applies works that share a batch.
    pub(super) fn apply(&mut self, works: &[&Work<Terms>]) -> Outcome<Vec<Answer>> {
        if let [Work::Signed(signed)] = works {
            return Ok(vec![Answer::Kept(match signed {
                Signed::Heartbeat(id, at, bytes) => self.heartbeat(id, *at, bytes)?,
                Signed::Reference(record) => self.reference(record)?,
            })]);
        }

        // A batch touches no database, so every row that it may need is loaded first.
        let (connection, verified) = (self.connection, self.verified);
        let (mut entities, mut floors, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        if let [Work::Sweep(now)] = works {
            let at = int(now.wall.0);
            self.known -= self.execute("DELETE FROM floors WHERE until <= ?1", [at])? as i64;
            self.execute(TRIM, [int(GENERATIONS_MAX)])?;
            self.execute(journal::TRIM, [int(REFERENCES_MAX)])?;
            self.execute(deleted::TRIM, [int(DELETED_SERVERS_MAX)])?;
            for due in DUE {
                let sql = format!("{ENTITY_ROWS} WHERE e.seq IN ({due})");
                entities.extend(all::<EntityRow>(
                    connection,
                    verified,
                    &sql,
                    [at, int(SWEEP_MAX)],
                )?);
            }
        }

        let entity = format!("{ENTITY_ROWS} WHERE e.node_id = $1");
        let floor = format!("{FLOOR_ROWS} WHERE node_id = $1");
        let key = format!("{KEY_ROWS} WHERE node_id = $1");
        for id in batch::identities(works) {
            keys.append(&mut all(connection, verified, &key, [id])?);
            match all(connection, verified, &entity, [id])?.pop() {
                Some(row) => entities.push(row),
                None => floors.append(&mut all(connection, verified, &floor, [id])?),
            }
        }

        // Unlike the table itself, `sqlite_sequence` remembers removed rows, so no `seq` is reused.
        let sql = "SELECT coalesce(max(seq), 0) FROM sqlite_sequence WHERE name = 'entities'";
        let last_seq = connection.prepare_cached(sql)?.query_row([], |row| row.get(0))?;
        let mut sizes = Sizes { last_seq, known: self.known };
        let (answers, changes) =
            Batch::new(verified, &mut sizes, entities, floors, keys).apply(works)?;

        self.save(changes)?;
        self.known = sizes.known;
        Ok(answers)
    }

    fn heartbeat(&mut self, id: &NodeId, at: Wall, signed: &[u8]) -> Outcome<bool> {
        let sql = "UPDATE entities SET heartbeat = ?2
             WHERE node_id = ?1 AND withdrawn = 0 AND (heartbeat IS NULL OR heartbeat < ?2)
             RETURNING seq";
        let mut statement = self.connection.prepare_cached(sql)?;
        let seq = statement.query_row(params![id.0, int(at.0)], |row| row.get(0)).optional()?;
        self.updates.extend(seq.map(|seq| Change::Heartbeat { seq, at }));
        if seq.is_some() {
            self.enter(journal::ENTITY, id.0, Some(signed))?;
        }
        Ok(seq.is_some())
    }

    fn reference(&self, record: &IpnsRecord) -> Outcome<bool> {
        let key = record.name().key().0;
        let stored = all(self.connection, self.verified, journal::OF_REFERENCE, [key])?;
        let is_newer = journal::is_newer(record, &stored);
        if is_newer {
            self.enter(journal::REFERENCE, key, Some(record.bytes()))?;
        }
        Ok(is_newer)
    }

    /// Moves an entry to the end of the journal. Without `bytes`, it keeps those that it has.
    fn enter(&self, kind: i16, subject: [u8; 32], bytes: Option<&[u8]>) -> Outcome<()> {
        let sql = "INSERT OR REPLACE INTO journal (kind, subject, bytes) VALUES (?1, ?2,
            coalesce(?3, (SELECT bytes FROM journal WHERE kind = ?1 AND subject = ?2), x''))";
        self.execute(sql, (kind, subject, bytes)).map(drop)
    }

    /// Writes and deletes as much as the largest registration; less might fit on a full disk.
    pub(super) fn probe(&self) -> Outcome<bool> {
        self.execute(
            "INSERT INTO cards VALUES (0, x'', 0, zeroblob(?1))",
            [2 * CARD_BYTES_MAX as i64],
        )?;
        Ok(self.execute("DELETE FROM cards WHERE seq = 0", [])? > 0)
    }

    fn execute(&self, sql: &str, params: impl Params) -> Outcome<usize> {
        Ok(self.connection.prepare_cached(sql)?.execute(params)?)
    }

    fn save(&mut self, mut changes: RowChanges<'_, Terms>) -> Outcome<()> {
        for row in &changes.entities {
            self.save_entity(row, changes.texts.remove(&row.seq).map(Option::unwrap_or_default))?;
            self.enter(journal::ENTITY, row.node_id.0, None)?;
        }
        for it in &changes.deleted {
            let values = (it.node_id.0, &it.name, &it.record, &it.listing, it.registered, it.at);
            self.execute(deleted::INSERT, values)?;
        }
        for row in &changes.removed {
            self.remove(row)?;
        }

        for (seq, card) in &changes.cards {
            let sql = "INSERT OR REPLACE INTO cards (seq, sha256, fetched, bytes) VALUES (?1, ?2, ?3, ?4)";
            match card {
                Some(card) => {
                    self.execute(sql, (seq, card.sha256, int(card.fetched.0), &card.bytes))?
                }
                None => self.execute("DELETE FROM cards WHERE seq = ?1", [seq])?,
            };
        }

        for (id, floor) in &changes.floors {
            let sql =
                "INSERT OR REPLACE INTO floors (node_id, sequence, until) VALUES (?1, ?2, ?3)";
            match floor {
                Some(floor) => {
                    self.execute(sql, (id.0, int(floor.sequence.0), int(floor.until.0)))?
                }
                None => self.execute("DELETE FROM floors WHERE node_id = ?1", [id.0])?,
            };
        }

        for (id, key) in &changes.keys {
            let sql = "INSERT OR REPLACE INTO generations VALUES (?1, ?2, ?3, ?4)";
            self.execute(sql, (id.0, int(key.generation.0), int(key.epoch.0), int(key.seen.0)))?;
        }

        for ((kind, name), by) in &changes.counts {
            let sql = "INSERT INTO counts (kind, name, count) VALUES (?1, ?2, ?3)
                ON CONFLICT (kind, name) DO UPDATE SET count = count + ?3";
            self.execute(sql, (kind.to_string(), name, by))?;
            if *by < 0 {
                let sql = "DELETE FROM counts WHERE kind = ?1 AND name = ?2 AND count <= 0";
                self.execute(sql, (kind.to_string(), name))?;
            }
        }

        self.append(&changes)
    }

    /// Appends to the history, the evidence and the change log, within their limits.
    fn append(&self, changes: &RowChanges<'_, Terms>) -> Outcome<()> {
        for old in &changes.history {
            let sql =
                "INSERT INTO history (entity, record, received, source) VALUES (?1, ?2, ?3, ?4)";
            self.execute(sql, (old.entity, &old.record, old.received, old.source))?;
            // The current version counts towards the limit.
            let sql = "DELETE FROM history WHERE entity = ?1 AND id <=
                (SELECT id FROM history WHERE entity = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)";
            self.execute(sql, (old.entity, HISTORY_MAX - 1))?;
        }

        for record in &changes.evidence {
            let sql = "INSERT OR IGNORE INTO evidence (node_id, sequence, digest, record)
                SELECT ?1, ?2, ?3, ?4 WHERE (SELECT count(*) FROM evidence WHERE node_id = ?1) < ?5";
            let (id, sequence) = (record.node_id().0, int(record.sequence.0));
            self.execute(sql, (id, sequence, record.digest(), record.bytes(), EVIDENCE_MAX))?;
        }

        for entry in &changes.log {
            let sql = "INSERT INTO changes (kind, node_id, sequence, at) VALUES (?1, ?2, ?3, ?4)";
            let kind = rows::change_number(entry.kind);
            self.execute(sql, (kind, entry.node_id.0, int(entry.sequence.0), int(entry.at.0)))?;
        }
        if !changes.log.is_empty() {
            let sql = "DELETE FROM changes WHERE number <= (SELECT max(number) FROM changes) - ?1";
            self.execute(sql, [int(CHANGES_MAX)])?;
        }

        Ok(())
    }

    /// Inserts or updates an entity. `terms` is `None` if they stay as they are.
    fn save_entity(&mut self, row: &EntityRow, terms: Option<Terms>) -> Outcome<()> {
        let &EntityRow { seq, ref head, issued, heartbeat, .. } = row;
        let (tie, expires, withdrawn) =
            (IndexedEntity::tie(&row.node_id), head.expires, head.withdrawn);
        self.updates.push(Change::Row(IndexedEntity {
            seq,
            tie,
            issued,
            expires,
            heartbeat,
            withdrawn,
        }));

        // The index needs the old terms to remove them, so they are read before they are
        // overwritten.
        if let Some(new) = terms.clone() {
            let mut select =
                self.connection.prepare_cached("SELECT terms FROM entities WHERE seq = ?1")?;
            let old = select.query_row([seq], |row| row.get(0)).optional()?;
            self.updates.push(Change::Terms { seq, old: Terms(old.unwrap_or_default()), new });
        }

        let sql = "INSERT INTO entities (seq, node_id, name, sequence, digest, issued, expires,
              withdrawn, until, heartbeat, registered, updated, source, indexed, terms)
            VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, coalesce(?15, x''))
            ON CONFLICT (seq) DO UPDATE SET name = ?3, sequence = ?4, digest = ?5, issued = ?6,
              expires = ?7, withdrawn = ?8, until = ?9, heartbeat = ?10, updated = ?12, source = ?13,
              indexed = ?14, terms = coalesce(?15, terms)";
        let values = params![
            seq,
            row.node_id.0,
            row.name,
            int(head.sequence.0),
            head.digest,
            int(issued.0),
            int(expires.0),
            withdrawn,
            int(head.until.0),
            heartbeat.map(|at| int(at.0)),
            row.registered,
            row.updated,
            row.source,
            row.indexed,
            terms.map(|terms| terms.0),
        ];
        self.execute(sql, values)?;

        // Writing the listing parses its JSON for the index of titles, so an unchanged one is skipped.
        let sql = "UPDATE contents SET record = ?2 WHERE seq = ?1 AND listing = ?3";
        if self.execute(sql, (seq, &row.record, &row.listing))? == 0 {
            let sql = "INSERT OR REPLACE INTO contents (seq, record, listing) VALUES (?1, ?2, ?3)";
            self.execute(sql, (seq, &row.record, &row.listing))?;
        }
        Ok(())
    }

    fn remove(&mut self, row: &EntityRow) -> Outcome<()> {
        self.updates.push(Change::Gone { seq: row.seq });
        for sql in [
            "DELETE FROM entities WHERE seq = ?1",
            "DELETE FROM contents WHERE seq = ?1",
            "DELETE FROM cards WHERE seq = ?1",
            "DELETE FROM history WHERE entity = ?1",
        ] {
            self.execute(sql, [row.seq])?;
        }
        self.execute("DELETE FROM journal WHERE kind = 0 AND subject = ?1", [row.node_id.0])?;
        self.execute("DELETE FROM evidence WHERE node_id = ?1", [row.node_id.0]).map(drop)
    }
}
