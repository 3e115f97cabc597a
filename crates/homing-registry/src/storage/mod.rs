//! The storage trait and its SQLite and PostgreSQL backends, which share one test suite.
//!
//! Writes are atomic and durable once acknowledged. [`Record::precedence`] is applied inside the
//! transaction, so concurrent writers never replace a newer record with an older one. SQLite
//! searches an in-memory index; PostgreSQL uses its full-text index.
//!
//! ```text
//! put ─► prepare ─► queue ─► one transaction for many: load ─► batch (decide) ─► save ─► answers
//! search ─► words ─► index ─► candidates ─► rank ─► hits
//! ```
//! `batch` and `read` serve both backends, which only load, save and search.

mod batch;
mod browse;
mod cursor;
mod database;
mod decide;
mod deleted;
mod generations;
mod index;
mod journal;
pub mod postgres;
mod prepare;
mod rank;
mod read;
mod rows;
pub mod sqlite;
mod terms;
mod verified;
mod words;
mod write;

use async_trait::async_trait;
use homing_types::{
    Address, Generation, IpnsName, IpnsRecord, Name, NodeId, Now, Record, RecordError, Seq, Wall,
};
use serde::{Deserialize, Serialize};

use crate::entity::{Entity, Source, Status, StoredCard};
use crate::listing::{EntityKind, Listing};

pub use browse::{Browse, SortKey};
pub use deleted::Deletions;
pub use generations::LatestKey;
pub use journal::{JournalEntry, Subject};
pub use postgres::PostgresStorage;
pub use sqlite::SqliteStorage;

/// The result of a storage operation.
pub type Outcome<T> = Result<T, StorageError>;

/// A verified record with its listing and optional card.
#[derive(Clone, Debug)]
pub struct Registration {
    /// The verified record.
    pub record: Record,
    /// The listing derived from the record and card.
    pub listing: Listing,
    /// The card that matches the record's digest, if available.
    pub card: Option<StoredCard>,
    /// The origin of the record.
    pub source: Source,
}

/// The result of storing a [`Registration`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Put {
    /// The first record of this identity.
    Created,
    /// It replaced an older one.
    Updated,
    /// The same record was already stored.
    Same,
    /// A newer record is stored.
    Stale {
        /// The stored sequence.
        current: Seq,
    },
    /// The key that signed it has been replaced, or the identity is retired.
    Superseded {
        /// The generation that is in force.
        current: Generation,
    },
    /// Another record has this sequence. Both are kept as evidence; the smaller digest wins.
    Equivocation,
    /// The registry is full ([`crate::limits::ENTITIES_MAX`]).
    Full,
}

/// Conditions for a listing or search. The default matches all live entities.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// The required category.
    pub category: Option<String>,
    /// Tags that must all be present.
    pub tags: Vec<String>,
    /// Skills that must all be present, by ID or keyword.
    pub skills: Vec<String>,
    /// Protocols of which at least one must be supported.
    pub protocols: Vec<String>,
    /// The required entity type.
    pub kind: Option<EntityKind>,
    /// The required status; `None` matches active and inactive entities.
    pub status: Option<Status>,
    /// The node ID of the verified owner.
    pub owner: Option<String>,
    /// Groups of tags; an entity needs at least one tag from each group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tag_groups: Vec<Vec<String>>,
    /// Groups of skills; an entity needs at least one skill from each group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skill_groups: Vec<Vec<String>>,
}

/// An opaque list position that stays valid while the list grows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub Vec<u8>);

/// A page of results.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// The items in list order.
    pub items: Vec<T>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<Cursor>,
}

/// A search query.
#[derive(Clone, Debug, Default)]
pub struct Query {
    /// The search text; if empty, only the filter applies.
    pub text: String,
    /// Conditions that every hit must meet.
    pub filter: Filter,
    /// Maximum number of hits, up to [`crate::limits::HITS_MAX`].
    pub limit: u32,
    /// The number of hits to skip.
    pub offset: u32,
}

/// The components of a score, each from 0 to 1.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ScoreView, title = "Score"))]
pub struct Score {
    /// The weighted sum, 0–1.
    pub total: f64,
    // BM25 (Robertson & Zaragoza 2009), scaled to 0–1.
    /// How well the words match.
    pub text: f64,
    /// Fraction of query words that exactly match the name, a tag or a skill.
    pub exact: f64,
    /// How fresh the record is.
    pub freshness: f64,
    /// 1 if active.
    pub active: f64,
    /// The matching words and their fields.
    pub matched: Vec<Match>,
}

/// A query word and the field that it matched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MatchView, title = "Match"))]
pub struct Match {
    /// The word from the query.
    pub word: String,
    // `title`, `name`, `summary`, `tags`, `skills`, `category` or `protocols`.
    /// The name of the matching field.
    pub field: String,
}

/// A search result.
#[derive(Clone, Debug)]
pub struct Hit {
    /// The matching entity.
    pub entity: Entity,
    /// The breakdown of its score.
    pub score: Score,
}

/// The hits of a search.
#[derive(Clone, Debug)]
pub struct Hits {
    /// Hits in order of relevance.
    pub hits: Vec<Hit>,
    /// The number of matches, capped at 10,000.
    pub total: u64,
}

/// One earlier version of an entity.
#[derive(Clone, Debug)]
pub struct Version {
    /// The signed record.
    pub record: Record,
    /// The record's arrival time.
    pub received: Wall,
    /// The origin of the record.
    pub source: Source,
}

/// A tag or category with its count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = WordView, title = "Word"))]
pub struct Count {
    /// The tag or category.
    pub name: String,
    /// The number of active entities that use it.
    pub count: u64,
}

/// The type of an entry in the change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// The agent registered.
    Registered,
    /// A newer record was stored.
    Updated,
    /// A tombstone was stored.
    Withdrawn,
    /// The record expired.
    Expired,
}

/// An entry in the change log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// A unique number that increases in commit order.
    pub number: u64,
    /// The type of change.
    pub kind: ChangeKind,
    /// The agent's node ID.
    pub node_id: NodeId,
    /// The record's sequence.
    pub sequence: Seq,
    /// The time of the change.
    pub at: Wall,
    /// The entity's current name, if it still exists and has one.
    pub name: Option<Name>,
}

/// Row counts for statistics and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Active and inactive entities.
    pub entities: u64,
    /// Tombstones kept.
    pub withdrawn: u64,
    /// Cards kept.
    pub cards: u64,
    /// Changes so far.
    pub changes: u64,
    /// Pairs of records that contradict each other.
    pub evidence: u64,
}

/// The number of rows that a sweep removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SweepCounts {
    /// Expired entities.
    pub expired: u64,
    /// Tombstones that are no longer needed.
    pub tombstones: u64,
}

/// Identifies a stored record without the cost of loading and verifying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Position in registration order.
    pub position: i64,
    /// The agent's node ID.
    pub node_id: NodeId,
    /// SHA-256 of the signed record.
    pub digest: [u8; 32],
    /// Whether the agent's card is stored.
    pub has_card: bool,
}

/// A registry's storage.
#[async_trait]
pub trait Storage: Send + Sync + 'static {
    /// Stores a registration durably if it takes precedence. The write is atomic and safe to
    /// repeat.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn put(&self, now: Now, registration: Registration) -> Outcome<Put>;

    /// Stores registrations in batches of [`crate::limits::IMPORT_MAX`] and returns the results in
    /// order.
    ///
    /// # Errors
    /// [`StorageError`]; batches before the failed one stay committed.
    async fn put_many(
        &self,
        now: Now,
        registrations: Vec<Registration>,
    ) -> Outcome<Vec<Outcome<Put>>>;

    /// Returns an entity regardless of its status.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn entity(&self, id: &NodeId) -> Outcome<Option<Entity>>;

    /// Returns the latest key of an identity, even if its entity has expired or was withdrawn.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn latest_key(&self, id: &NodeId) -> Outcome<LatestKey>;

    /// Returns the entities with an address; more than one means a hash collision.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn by_address(&self, address: &Address) -> Outcome<Vec<Entity>>;

    /// Returns up to 32 live entities that claim a name, oldest first.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn by_name(&self, now: Now, name: &Name) -> Outcome<Vec<Entity>>;

    /// Returns a page in registration order, which is stable under concurrent inserts.
    ///
    /// # Errors
    /// [`StorageError::Cursor`] if the cursor belongs to another list.
    async fn page(
        &self,
        now: Now,
        filter: &Filter,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Entity>>;

    /// Returns a page of entities in the requested order.
    ///
    /// # Errors
    /// [`StorageError::Cursor`] if the cursor belongs to another list.
    async fn browse(
        &self,
        now: Now,
        browse: &Browse,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Entity>>;

    /// Returns summaries of those `ids` that are stored.
    ///
    /// # Errors
    /// [`StorageError`].
    async fn summaries(&self, ids: Vec<NodeId>) -> Outcome<Vec<Summary>>;

    /// Lists records that were registered directly, tombstones included, after position `after`.
    ///
    /// # Errors
    /// [`StorageError`].
    async fn registered(&self, after: i64, limit: u32) -> Outcome<Vec<Summary>>;

    /// Returns the current and earlier versions, newest first.
    ///
    /// # Errors
    /// [`StorageError::Cursor`] if the cursor belongs to another list.
    async fn history(
        &self,
        id: &NodeId,
        after: Option<&Cursor>,
        limit: u32,
    ) -> Outcome<Page<Version>>;

    /// Stores a card and its listing. Returns `false` if the record's digest no longer matches.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn set_card(&self, id: &NodeId, card: StoredCard, listing: Listing) -> Outcome<bool>;

    /// Records a heartbeat. Returns `false` if it is stale or the entity is unknown.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn heartbeat(&self, id: &NodeId, at: Wall, signed: &[u8]) -> Outcome<bool>;

    /// Stores a verified IPNS record. Returns `false` if it does not outrank the stored one.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn put_reference(&self, record: IpnsRecord) -> Outcome<bool>;

    /// Returns the stored record of an IPNS name, even if it has expired.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn reference(&self, name: &IpnsName) -> Outcome<Option<IpnsRecord>>;

    /// Returns up to `limit` entries of the journal after number `after`, in order.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn journal(&self, after: u64, limit: u32) -> Outcome<Vec<JournalEntry>>;

    /// Returns the highest number that an entry of the journal has had.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn journal_end(&self) -> Outcome<u64>;

    /// Lists the MCP servers that are gone. Each is its last entity without the card, `updated` at
    /// the time when it went.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn deleted_servers(&self, which: Deletions, limit: u32) -> Outcome<Vec<Entity>>;

    /// Finds entities.
    ///
    /// # Errors
    /// [`StorageError`].
    async fn search(&self, now: Now, query: &Query) -> Outcome<Hits>;

    /// Returns the `limit` most common categories of live entities.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn categories(&self, now: Now, limit: u32) -> Outcome<Vec<Count>>;

    /// Returns the `limit` most common tags of live entities.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn tags(&self, now: Now, limit: u32) -> Outcome<Vec<Count>>;

    /// Returns up to `limit` retained changes after number `after`, in order.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn changes(&self, after: u64, limit: u32) -> Outcome<Vec<Change>>;

    /// Returns the row counts.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn totals(&self, now: Now) -> Outcome<Totals>;

    /// Deletes expired entities and tombstones that are no longer needed.
    ///
    /// # Errors
    /// [`StorageError`] if the database fails.
    async fn sweep(&self, now: Now) -> Outcome<SweepCounts>;

    /// Checks that the database accepts writes. Polling it also detects recovery.
    ///
    /// # Errors
    /// The reason why writes fail.
    async fn writable(&self) -> Outcome<()>;
}

/// An error from a storage operation.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StorageError {
    /// The cursor belongs to another list.
    #[error("the cursor does not belong to this list")]
    Cursor,
    /// The database reported an error or is unreachable.
    #[error("the registry's database failed: {what}")]
    Database {
        /// The database's error message.
        what: String,
        /// Whether the cause is temporary, such as a lock or a lost connection.
        retryable: bool,
    },
    /// SQLite has opened the database for reading only, as it does on a read-only disk.
    #[error("the registry's database failed: {what}")]
    ReadOnly {
        /// The database's error message.
        what: String,
    },
    /// A write was sent but not confirmed, so it may or may not have been committed.
    #[error("the registry's database did not confirm the write: {what}")]
    Unconfirmed {
        /// The driver's error message.
        what: String,
    },
    /// There is no space left.
    #[error("the registry's disk is full")]
    Full,
    /// The record is expired or from the future.
    #[error("{0}")]
    Record(RecordError),
    /// The sequence exceeds [`crate::limits::SEQUENCE_MAX`].
    #[error("the sequence {sequence} is too large to be a timestamp (registry time: {now})", sequence = sequence.0)]
    Ahead {
        /// The record's sequence.
        sequence: Seq,
        /// The registry's clock.
        now: Wall,
    },
    /// The database was written by a newer version of this program.
    #[error(
        "the registry's database has schema {found}, but this version only supports up to {known}"
    )]
    Newer {
        /// The database's schema version.
        found: i64,
        /// The highest supported version.
        known: i64,
    },
}

impl StorageError {
    /// Returns whether the cause is a database or disk condition that may be temporary.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Full
                | Self::ReadOnly { .. }
                | Self::Unconfirmed { .. }
                | Self::Database { retryable: true, .. }
        )
    }
}
