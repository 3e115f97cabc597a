//! The latest key of each protected identity, which is remembered after its entity is gone.

use homing_types::{Generation, NodeId, Record, Wall};

use super::database::{Database, FromRow, Param, Row};
use super::verified::VerifiedCache;
use super::{Outcome, rows};

/// Selects a node ID and its [`LatestKey`].
pub(super) const KEY_ROWS: &str = "SELECT node_id, generation, epoch, seen FROM generations";
/// Deletes all but about the `$1` rows that were seen last.
pub(super) const TRIM: &str = "DELETE FROM generations
  WHERE seen < (SELECT seen FROM generations ORDER BY seen DESC LIMIT 1 OFFSET $1)";

/// What a registry knows about an identity's keys. The default describes an unprotected one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestKey {
    /// The generation that is in force.
    pub generation: Generation,
    /// The first generation that does not count as stolen.
    pub epoch: Generation,
    /// When its latest record arrived.
    pub seen: Wall,
}

impl LatestKey {
    /// Returns what is known once `record` is the current one.
    pub(super) fn after(self, now: Wall, record: &Record) -> Self {
        Self { generation: record.generation(), epoch: self.epoch.max(record.epoch()), seen: now }
    }
}

pub(super) async fn latest_key(db: &impl Database, id: &NodeId) -> Outcome<LatestKey> {
    let sql = format!("{KEY_ROWS} WHERE node_id = $1");
    let found: Vec<(NodeId, LatestKey)> = db.query(&sql, vec![Param::Bytes(id.0)]).await?;
    Ok(found.first().map_or_default(|(_, key)| *key))
}

impl FromRow for (NodeId, LatestKey) {
    fn from_row(row: &impl Row, _: &VerifiedCache) -> Outcome<Self> {
        let number = |position| row.column(position).map(rows::unsigned);
        let (generation, epoch) = (Generation(number(1)?), Generation(number(2)?));
        Ok((NodeId(row.column(0)?), LatestKey { generation, epoch, seen: Wall(number(3)?) }))
    }
}
