//! The journal, which has one entry for each entity and IPNS name, in the order of their last change.
//!
//! Other registries read it to catch up, and other instances to clear their caches. Every change
//! gives its entry a new number, so a reader that has been away needs only its last number.

use homing_types::{IpnsName, IpnsRecord, NodeId, PublicKey};

use super::database::Param::{Bytes, Int};
use super::database::{Database, FromRow, Row};
use super::verified::{VerifiedCache, damaged};
use super::{Outcome, rows};

/// The values of the column `kind`.
pub(super) const ENTITY: i16 = 0;
pub(super) const REFERENCE: i16 = 1;

/// Selects the entry of the IPNS name whose key is `$1`.
pub(super) const OF_REFERENCE: &str =
    "SELECT number, kind, subject, bytes FROM journal WHERE kind = 1 AND subject = $1";
/// Deletes all but the `$1` IPNS records that arrived last.
pub(super) const TRIM: &str = "DELETE FROM journal WHERE kind = 1 AND number <=
  (SELECT number FROM journal WHERE kind = 1 ORDER BY number DESC LIMIT 1 OFFSET $1)";

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// A unique number that increases in commit order.
    pub number: u64,
    /// What has changed.
    pub subject: Subject,
    /// An IPNS record, or an entity's latest signed heartbeat, which may be empty.
    pub bytes: Vec<u8>,
}

/// What an entry of the journal is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// An entity's record, card or heartbeat.
    Entity(NodeId),
    /// The record of an IPNS name.
    Reference(IpnsName),
}

impl JournalEntry {
    fn reference(&self, name: &IpnsName) -> Option<IpnsRecord> {
        IpnsRecord::verify_expired(&self.bytes, name).ok()
    }
}

/// Returns whether a record replaces the stored one, which counts even after its expiry.
pub(super) fn is_newer(record: &IpnsRecord, stored: &[JournalEntry]) -> bool {
    let stored = stored.first().and_then(|entry| entry.reference(record.name()));
    stored.is_none_or(|stored| record.precedence(&stored).is_gt())
}

pub(super) async fn reference(db: &impl Database, name: &IpnsName) -> Outcome<Option<IpnsRecord>> {
    let found: Vec<JournalEntry> = db.query(OF_REFERENCE, vec![Bytes(name.key().0)]).await?;
    Ok(found.first().and_then(|entry| entry.reference(name)))
}

pub(super) async fn after(
    db: &impl Database,
    number: u64,
    limit: u32,
) -> Outcome<Vec<JournalEntry>> {
    let sql = "SELECT number, kind, subject, bytes FROM journal WHERE number > $1
        ORDER BY number LIMIT $2";
    db.query(sql, vec![Int(rows::int(number)), Int(limit.into())]).await
}

pub(super) async fn end<D: Database>(db: &D) -> Outcome<u64> {
    Ok(db.query::<u64>(D::JOURNAL_END, Vec::new()).await?.pop().unwrap_or(0))
}

impl FromRow for u64 {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        row.column(0).map(rows::unsigned)
    }
}

impl FromRow for JournalEntry {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let subject = match row.column::<i16>(1)? {
            ENTITY => Subject::Entity(NodeId(row.column(2)?)),
            REFERENCE => Subject::Reference(IpnsName::of(PublicKey(row.column(2)?))),
            other => return Err(damaged(&format!("invalid stored kind of entry {other}"))),
        };
        Ok(Self { number: rows::unsigned(row.column(0)?), subject, bytes: row.column(3)? })
    }
}
