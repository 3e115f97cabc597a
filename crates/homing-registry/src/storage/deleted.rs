//! The last descriptions of MCP servers that are gone, which tell mirrors what to delete.
//!
//! A server goes when its agent withdraws, expires, takes another name or stops offering MCP. Its
//! row stays if it returns, so a reader checks for that.

use homing_types::{NodeId, Wall};

use super::batch::EntityRow;
use super::database::Param::{Bytes, Int};
use super::database::{Database, FromRow, Row};
use super::verified::VerifiedCache;
use super::{Outcome, rows};
use crate::entity::{Entity, Source};

/// Stores a [`DeletedRow`].
pub(super) const INSERT: &str =
    "INSERT INTO deleted_servers (node_id, name, record, listing, registered, at)
  VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (node_id, name) DO UPDATE SET
    record = excluded.record, listing = excluded.listing, registered = excluded.registered,
    at = excluded.at";
/// Deletes all but about the `$1` rows that were written last.
pub(super) const TRIM: &str = "DELETE FROM deleted_servers
  WHERE at < (SELECT at FROM deleted_servers ORDER BY at DESC LIMIT 1 OFFSET $1)";

/// An MCP server as it was last listed.
pub(super) struct DeletedRow {
    pub(super) node_id: NodeId,
    /// The name in its record, or empty.
    pub(super) name: String,
    pub(super) record: Vec<u8>,
    pub(super) listing: String,
    pub(super) registered: i64,
    pub(super) at: i64,
}

impl DeletedRow {
    /// Describes an entity that goes at `at`, if it is listed as a server.
    pub(super) fn of(row: &EntityRow, at: Wall) -> Outcome<Option<Self>> {
        // Most listings need not be parsed.
        if row.head.withdrawn || !row.listing.contains("\"mcp\"") {
            return Ok(None);
        }
        let listing = rows::listing_of(&row.listing)?;
        let has_endpoint = row.card.is_some() || listing.is_private();
        Ok((has_endpoint && listing.protocols.iter().any(|it| it == "mcp")).then(|| Self {
            node_id: row.node_id,
            name: row.name.clone().unwrap_or_default(),
            record: row.record.clone(),
            listing: row.listing.clone(),
            registered: row.registered,
            at: rows::int(at.0),
        }))
    }
}

/// Which deleted servers to read. They are in the order in which they went.
#[derive(Clone, Copy, Debug)]
pub enum Deletions {
    /// Those of one agent.
    Of(NodeId),
    /// Those that went at this time or later, without the first so many.
    Since(Wall, u32),
}

pub(super) async fn list(db: &impl Database, which: Deletions, limit: u32) -> Outcome<Vec<Entity>> {
    let (condition, value, skipped) = match which {
        Deletions::Of(agent) => ("node_id =", Bytes(agent.0), 0),
        Deletions::Since(since, skipped) => ("at >=", Int(rows::int(since.0)), skipped),
    };
    let sql = format!(
        "SELECT record, listing, registered, at FROM deleted_servers WHERE {condition} $1
         ORDER BY at, node_id, name LIMIT $2 OFFSET $3"
    );
    let params = vec![value, Int(limit.into()), Int(skipped.into())];
    let found: Vec<Deleted> = db.query(&sql, params).await?;
    Ok(found.into_iter().map(|Deleted(entity)| entity).collect())
}

struct Deleted(Entity);

impl FromRow for Deleted {
    fn from_row(row: &impl Row, verified: &VerifiedCache) -> Outcome<Self> {
        Ok(Self(Entity {
            record: verified.read(&row.column::<Vec<u8>>(0)?)?,
            listing: rows::listing_of(&row.column::<String>(1)?)?,
            card: None,
            source: Source::Gossip,
            registered: rows::wall(row.column(2)?),
            updated: rows::wall(row.column(3)?),
            heartbeat: None,
        }))
    }
}
