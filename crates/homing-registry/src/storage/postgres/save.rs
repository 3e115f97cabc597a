//! Loads the rows of a batch and saves its changes, with one statement per table.

use std::collections::BTreeMap;

use sqlx::{PgConnection, Row};

use super::writer::Failure;
use super::{Statement, decode, dynamic_statement, statement};
use crate::limits::{
    CHANGES_MAX, DELETED_SERVERS_MAX, EVIDENCE_MAX, GENERATIONS_MAX, HISTORY_MAX, REFERENCES_MAX,
};
use crate::storage::batch::{
    self, Batch, ENTITY_ROWS, EntityRow, FLOOR_ROWS, LogEntry, ReplacedVersion, RowChanges, Sizes,
};
use crate::storage::database::FromRow;
use crate::storage::generations::{KEY_ROWS, TRIM};
use crate::storage::rows::{self, int};
use crate::storage::verified::VerifiedCache;
use crate::storage::words::IndexedText;
use crate::storage::write::{Answer, SWEEP_MAX, Signed, Work};
use crate::storage::{deleted, journal};

type Outcome<T> = Result<T, Failure>;

/// The conditions for the rows that a sweep at `$1` removes: `$2` expired ones and `$2` tombstones.
const DUE: [&str; 2] = [
    "e.withdrawn = FALSE AND e.expires <= $1 ORDER BY e.expires, e.seq LIMIT $2",
    "e.withdrawn AND e.until <= $1 ORDER BY e.until, e.seq LIMIT $2",
];

/// An open write transaction that holds the ledger's lock.
pub(super) struct Tables<'c> {
    connection: &'c mut PgConnection,
    verified: &'c VerifiedCache,
    sizes: Sizes,
    last_version: i64,
    last_change: i64,
}

impl<'c> Tables<'c> {
    /// Locks the ledger row, which excludes other writers.
    pub(super) async fn lock(
        connection: &'c mut PgConnection,
        verified: &'c VerifiedCache,
    ) -> Outcome<Self> {
        let sql = "SELECT entities, known, versions, changes FROM ledger WHERE one FOR UPDATE";
        let row = statement(sql).fetch_one(&mut *connection).await?;
        let sizes = Sizes { last_seq: row.try_get(0)?, known: row.try_get(1)? };
        let (last_version, last_change) = (row.try_get(2)?, row.try_get(3)?);
        Ok(Self { connection, verified, sizes, last_version, last_change })
    }

    /// Applies works that share a batch.
    pub(super) async fn apply(&mut self, works: &[&Work<IndexedText>]) -> Outcome<Vec<Answer>> {
        if let [Work::Signed(signed)] = works {
            return Ok(vec![Answer::Kept(self.save_signed(signed).await?)]);
        }

        // A batch touches no database, so every row that it may need is loaded first.
        let (mut entities, mut floors, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        if let [Work::Sweep(now)] = works {
            let at = int(now.wall.0);
            self.sizes.known -=
                self.run(statement("DELETE FROM floors WHERE until <= $1").bind(at)).await?;
            self.run(statement(TRIM).bind(int(GENERATIONS_MAX))).await?;
            self.run(statement(journal::TRIM).bind(int(REFERENCES_MAX))).await?;
            self.run(statement(deleted::TRIM).bind(int(DELETED_SERVERS_MAX))).await?;
            for due in DUE {
                let query = dynamic_statement(format!("{ENTITY_ROWS} WHERE {due}"));
                entities.append(&mut self.load(query.bind(at).bind(int(SWEEP_MAX))).await?);
            }
        } else {
            let ids = batch::identities(works);
            let of_ids = |rows: &str| dynamic_statement(format!("{rows} WHERE node_id = ANY($1)"));
            entities = self.load(of_ids(ENTITY_ROWS).bind(&ids)).await?;
            keys = self.load(of_ids(KEY_ROWS).bind(&ids)).await?;
            floors = self.load(of_ids(FLOOR_ROWS).bind(&ids)).await?;
        }

        let mut sizes = self.sizes;
        let (answers, changes) =
            Batch::new(self.verified, &mut sizes, entities, floors, keys).apply(works)?;

        self.save_entities(&changes.entities).await?;
        self.remove(&changes.removed).await?;
        self.save_journal(&changes).await?;
        self.save_details(&changes).await?;
        self.save_keys(&changes).await?;
        self.save_history(&changes.history).await?;
        self.save_counts(&changes.counts).await?;
        self.save_log(&changes.log).await?;
        self.sizes = sizes;
        Ok(answers)
    }

    /// Writes the ledger; the caller commits.
    pub(super) async fn finish(mut self) -> Outcome<()> {
        let sql = "UPDATE ledger SET entities = $1, known = $2, versions = $3, changes = $4";
        let query = statement(sql).bind(self.sizes.last_seq).bind(self.sizes.known);
        self.run(query.bind(self.last_version).bind(self.last_change)).await.map(drop)
    }

    async fn load<T: FromRow>(&mut self, query: Statement<'_>) -> Outcome<Vec<T>> {
        Ok(decode(&query.fetch_all(&mut *self.connection).await?, self.verified)?)
    }

    /// Runs a statement and returns the number of rows that it affected.
    async fn run(&mut self, query: Statement<'_>) -> Outcome<i64> {
        Ok(int(query.execute(&mut *self.connection).await?.rows_affected()))
    }

    /// Runs a statement over arrays of `length` values, unless they are empty.
    async fn run_for(&mut self, length: usize, query: Statement<'_>) -> Outcome<()> {
        if length > 0 {
            self.run(query).await?;
        }
        Ok(())
    }

    /// Stores a heartbeat or an IPNS record, and returns whether it was newer.
    async fn save_signed(&mut self, signed: &Signed) -> Outcome<bool> {
        let (is_newer, kind, subject, bytes) = match signed {
            Signed::Heartbeat(id, at, bytes) => {
                let sql = "UPDATE entities SET heartbeat = $2 WHERE node_id = $1
                    AND withdrawn = FALSE AND (heartbeat IS NULL OR heartbeat < $2)";
                let changed = self.run(statement(sql).bind(id.0).bind(int(at.0))).await?;
                (changed > 0, journal::ENTITY, id.0, bytes.as_slice())
            }
            Signed::Reference(record) => {
                let key = record.name().key().0;
                let stored = self.load(statement(journal::OF_REFERENCE).bind(key)).await?;
                (journal::is_newer(record, &stored), journal::REFERENCE, key, record.bytes())
            }
        };
        if is_newer {
            let sql = "INSERT INTO journal (kind, subject, bytes) VALUES ($1, $2, $3)
                ON CONFLICT (kind, subject)
                DO UPDATE SET number = EXCLUDED.number, bytes = EXCLUDED.bytes";
            self.run(statement(sql).bind(kind).bind(subject).bind(bytes)).await?;
        }
        Ok(is_newer)
    }

    /// Renumbers the entries of the changed entities, and keeps the servers that went.
    async fn save_journal(&mut self, changes: &RowChanges<'_, IndexedText>) -> Outcome<()> {
        let RowChanges { entities, removed, .. } = changes;
        let sql = "INSERT INTO journal (kind, subject) SELECT 0, UNNEST($1::bytea[])
            ON CONFLICT (kind, subject) DO UPDATE SET number = EXCLUDED.number";
        let query = statement(sql).bind(array(entities, |row| row.node_id.0));
        self.run_for(entities.len(), query).await?;
        let query = statement("DELETE FROM journal WHERE kind = 0 AND subject = ANY($1)");
        self.run_for(removed.len(), query.bind(array(removed, |row| row.node_id.0))).await?;
        for it in &changes.deleted {
            let query = statement(deleted::INSERT).bind(it.node_id.0).bind(&it.name);
            let query = query.bind(&it.record).bind(&it.listing).bind(it.registered).bind(it.at);
            self.run(query).await?;
        }
        Ok(())
    }

    async fn save_entities(&mut self, all: &[EntityRow]) -> Outcome<()> {
        let sql = "INSERT INTO entities (seq, node_id, name, sequence, digest, issued, expires,
              withdrawn, until, registered, updated, source, indexed)
            SELECT * FROM UNNEST($1::bigint[], $2::bytea[], $3::text[], $4::bigint[], $5::bytea[],
              $6::bigint[], $7::bigint[], $8::bool[], $9::bigint[], $10::bigint[], $11::bigint[],
              $12::smallint[], $13::bytea[])
            ON CONFLICT (seq) DO UPDATE SET name = EXCLUDED.name, sequence = EXCLUDED.sequence,
              digest = EXCLUDED.digest, issued = EXCLUDED.issued, expires = EXCLUDED.expires,
              withdrawn = EXCLUDED.withdrawn, until = EXCLUDED.until, updated = EXCLUDED.updated,
              source = EXCLUDED.source, indexed = EXCLUDED.indexed,
              heartbeat = CASE WHEN entities.withdrawn OR EXCLUDED.withdrawn THEN NULL
                          ELSE entities.heartbeat END";
        let query = statement(sql)
            .bind(array(all, |row| row.seq))
            .bind(array(all, |row| row.node_id.0))
            .bind(array(all, |row| row.name.as_deref()))
            .bind(array(all, |row| int(row.head.sequence.0)))
            .bind(array(all, |row| row.head.digest))
            .bind(array(all, |row| int(row.issued.0)))
            .bind(array(all, |row| int(row.head.expires.0)))
            .bind(array(all, |row| row.head.withdrawn))
            .bind(array(all, |row| int(row.head.until.0)))
            .bind(array(all, |row| row.registered))
            .bind(array(all, |row| row.updated))
            .bind(array(all, |row| row.source))
            .bind(array(all, |row| row.indexed.as_deref()));
        self.run_for(all.len(), query).await?;

        let sql = "INSERT INTO contents (seq, record, listing)
            SELECT * FROM UNNEST($1::bigint[], $2::bytea[], $3::text[])
            ON CONFLICT (seq) DO UPDATE SET record = EXCLUDED.record, listing = EXCLUDED.listing";
        let query = statement(sql)
            .bind(array(all, |row| row.seq))
            .bind(array(all, |row| row.record.as_slice()))
            .bind(array(all, |row| row.listing.as_str()));
        self.run_for(all.len(), query).await
    }

    async fn remove(&mut self, all: &[EntityRow]) -> Outcome<()> {
        for sql in [
            "DELETE FROM entities WHERE seq = ANY($1)",
            "DELETE FROM contents WHERE seq = ANY($1)",
            "DELETE FROM words WHERE seq = ANY($1)",
            "DELETE FROM cards WHERE seq = ANY($1)",
            "DELETE FROM history WHERE entity = ANY($1)",
        ] {
            self.run_for(all.len(), statement(sql).bind(array(all, |row| row.seq))).await?;
        }
        let query = statement("DELETE FROM evidence WHERE node_id = ANY($1)");
        self.run_for(all.len(), query.bind(array(all, |row| row.node_id.0))).await
    }

    /// Saves the index entries, cards, floors and evidence.
    async fn save_details(&mut self, changes: &RowChanges<'_, IndexedText>) -> Outcome<()> {
        let (gone, seqs, texts) = split(&changes.texts, |seq| *seq);
        self.run_for(gone.len(), statement("DELETE FROM words WHERE seq = ANY($1)").bind(gone))
            .await?;
        let sql = "INSERT INTO words (seq, search, profile)
            SELECT s, t::tsvector, p FROM UNNEST($1::bigint[], $2::text[], $3::bytea[]) AS n (s, t, p)
            ON CONFLICT (seq) DO UPDATE SET search = EXCLUDED.search, profile = EXCLUDED.profile";
        let query = statement(sql).bind(seqs).bind(array(&texts, |text| tsvector(text)));
        self.run_for(texts.len(), query.bind(array(&texts, |text| text.profile.as_slice())))
            .await?;

        let (gone, seqs, cards) = split(&changes.cards, |seq| *seq);
        self.run_for(gone.len(), statement("DELETE FROM cards WHERE seq = ANY($1)").bind(gone))
            .await?;
        let sql = "INSERT INTO cards (seq, sha256, fetched, bytes)
            SELECT * FROM UNNEST($1::bigint[], $2::bytea[], $3::bigint[], $4::bytea[])
            ON CONFLICT (seq) DO UPDATE SET sha256 = EXCLUDED.sha256, fetched = EXCLUDED.fetched,
              bytes = EXCLUDED.bytes";
        let query = statement(sql).bind(seqs).bind(array(&cards, |card| card.sha256));
        let query = query.bind(array(&cards, |card| int(card.fetched.0)));
        self.run_for(cards.len(), query.bind(array(&cards, |card| card.bytes.as_slice()))).await?;

        let (gone, ids, floors) = split(&changes.floors, |id| id.0);
        self.run_for(
            gone.len(),
            statement("DELETE FROM floors WHERE node_id = ANY($1)").bind(gone),
        )
        .await?;
        let sql = "INSERT INTO floors (node_id, sequence, until)
            SELECT * FROM UNNEST($1::bytea[], $2::bigint[], $3::bigint[])
            ON CONFLICT (node_id) DO UPDATE SET sequence = EXCLUDED.sequence, until = EXCLUDED.until";
        let query = statement(sql).bind(ids).bind(array(&floors, |floor| int(floor.sequence.0)));
        self.run_for(floors.len(), query.bind(array(&floors, |floor| int(floor.until.0)))).await?;

        for record in &changes.evidence {
            let sql = "INSERT INTO evidence (node_id, sequence, digest, record)
                SELECT $1, $2, $3, $4 WHERE (SELECT count(*) FROM evidence WHERE node_id = $1) < $5
                ON CONFLICT DO NOTHING";
            let query = statement(sql).bind(record.node_id().0).bind(int(record.sequence.0));
            self.run(
                query.bind(record.digest()).bind(record.bytes()).bind(i64::from(EVIDENCE_MAX)),
            )
            .await?;
        }
        Ok(())
    }

    async fn save_keys(&mut self, changes: &RowChanges<'_, IndexedText>) -> Outcome<()> {
        let RowChanges { keys, rekeyed, .. } = changes;
        let sql = "INSERT INTO generations (node_id, generation, epoch, seen)
            SELECT * FROM UNNEST($1::bytea[], $2::bigint[], $3::bigint[], $4::bigint[])
            ON CONFLICT (node_id) DO UPDATE SET generation = EXCLUDED.generation,
              epoch = EXCLUDED.epoch, seen = EXCLUDED.seen";
        let query = statement(sql)
            .bind(array(keys.keys(), |id| id.0))
            .bind(array(keys.values(), |key| int(key.generation.0)))
            .bind(array(keys.values(), |key| int(key.epoch.0)))
            .bind(array(keys.values(), |key| int(key.seen.0)));
        self.run_for(keys.len(), query).await?;
        let query = statement("UPDATE entities SET heartbeat = NULL WHERE seq = ANY($1)");
        self.run_for(rekeyed.len(), query.bind(rekeyed)).await
    }

    async fn save_history(&mut self, all: &[ReplacedVersion]) -> Outcome<()> {
        let sql = "INSERT INTO history (id, entity, record, received, source)
            SELECT * FROM UNNEST($1::bigint[], $2::bigint[], $3::bytea[], $4::bigint[], $5::smallint[])";
        let query = statement(sql)
            .bind(allocate(&mut self.last_version, all.len()))
            .bind(array(all, |old| old.entity))
            .bind(array(all, |old| old.record.as_slice()))
            .bind(array(all, |old| old.received))
            .bind(array(all, |old| old.source));
        self.run_for(all.len(), query).await?;
        // The current version counts towards the limit.
        let sql = "DELETE FROM history h USING UNNEST($1::bigint[]) AS e (entity)
            WHERE h.entity = e.entity AND h.id <= (SELECT id FROM history o
              WHERE o.entity = e.entity ORDER BY id DESC LIMIT 1 OFFSET $2)";
        let query = statement(sql).bind(array(all, |old| old.entity));
        self.run_for(all.len(), query.bind(i64::from(HISTORY_MAX) - 1)).await
    }

    async fn save_counts(&mut self, counts: &BTreeMap<(char, String), i64>) -> Outcome<()> {
        let names = array(counts.keys(), |(_, name)| name.as_str());
        let sql = "INSERT INTO counts (kind, name, count)
            SELECT * FROM UNNEST($1::text[], $2::text[], $3::bigint[])
            ON CONFLICT (kind, name) DO UPDATE SET count = counts.count + EXCLUDED.count";
        let query = statement(sql).bind(array(counts.keys(), |(kind, _)| kind.to_string()));
        self.run_for(counts.len(), query.bind(&names).bind(array(counts.values(), |by| *by)))
            .await?;
        let sql = "DELETE FROM counts WHERE kind IN ('c', 't') AND name = ANY($1) AND count <= 0";
        self.run_for(counts.len(), statement(sql).bind(names)).await
    }

    async fn save_log(&mut self, all: &[LogEntry]) -> Outcome<()> {
        let sql = "INSERT INTO changes (number, kind, node_id, sequence, at)
            SELECT * FROM UNNEST($1::bigint[], $2::smallint[], $3::bytea[], $4::bigint[], $5::bigint[])";
        let query = statement(sql)
            .bind(allocate(&mut self.last_change, all.len()))
            .bind(array(all, |entry| rows::change_number(entry.kind)))
            .bind(array(all, |entry| entry.node_id.0))
            .bind(array(all, |entry| int(entry.sequence.0)))
            .bind(array(all, |entry| int(entry.at.0)));
        self.run_for(all.len(), query).await?;
        let oldest = self.last_change - int(CHANGES_MAX);
        self.run_for(all.len(), statement("DELETE FROM changes WHERE number <= $1").bind(oldest))
            .await
    }
}

/// Collects one column of some rows.
fn array<R, T>(rows: impl IntoIterator<Item = R>, column: impl Fn(R) -> T) -> Vec<T> {
    rows.into_iter().map(column).collect()
}

/// Splits changes into the keys to delete, the keys to write and their values.
fn split<K, C, V>(
    changes: &BTreeMap<K, Option<V>>,
    column: fn(&K) -> C,
) -> (Vec<C>, Vec<C>, Vec<&V>) {
    let (gone, kept): (Vec<_>, Vec<_>) = changes.iter().partition(|(_, value)| value.is_none());
    let keys = |pairs: Vec<(&K, _)>| array(pairs, |(key, _)| column(key));
    (keys(gone), keys(kept), changes.values().flatten().collect())
}

/// Returns the `count` numbers after `last`, and advances it.
fn allocate(last: &mut i64, count: usize) -> Vec<i64> {
    let first = *last + 1;
    *last += count as i64;
    (first..=*last).collect()
}

/// Formats `[a-z0-9_]+` tokens with weight A (strong), D (weak) or none (facets).
fn tsvector(indexed: &IndexedText) -> String {
    let strong = indexed.strong.split(' ').filter(|t| !t.is_empty()).map(|t| format!("{t}:1A"));
    let weak = indexed.weak.split(' ').filter(|t| !t.is_empty()).map(|t| format!("{t}:1"));
    let facets = indexed.facets.split(' ').filter(|t| !t.is_empty()).map(str::to_owned);
    strong.chain(weak).chain(facets).collect::<Vec<_>>().join(" ")
}
