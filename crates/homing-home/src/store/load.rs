//! Loads the store, verifying every signed row in case the disk corrupted it.

use std::sync::Arc;

use homing_core::io::Stored;
use homing_dht::{Contact, Reach};
use homing_types::statement::SignedStatement;
use homing_types::{
    InstanceId, Name, NodeId, Now, Record, UnverifiedRecord, UnverifiedStatement, Wall,
};
use rusqlite::{Connection, Row};

use super::sql::{WHENEVER, id_of, number_of, rows};
use super::{fleets, messages, references, schema, shares, witness};

/// Rows loaded before the agent starts: the whole table of a node that is not public.
pub const STARTUP_ROWS_MAX: usize = homing_gossip::limits::ENTRIES_PRIVATE_MAX;

/// Loads everything except unreadable rows. An expired record still names the relays of its agent.
pub(super) fn contents(
    connection: &Connection,
    owner: NodeId,
    now: Now,
) -> rusqlite::Result<Contents> {
    let mut damaged = 0;
    let mut contents = Contents::default();
    let stored = &mut contents.stored;

    for record in rows(connection, "SELECT record FROM agents", &mut damaged, record_of)? {
        if record.node_id() == owner {
            stored.own_record = Some(record);
        } else {
            stored.records.push(record);
        }
    }

    let sql = "SELECT statement FROM statements";
    stored.statements = rows(connection, sql, &mut damaged, statement_of)?;
    let sql = "SELECT name, node_id FROM aliases";
    stored.aliases = rows(connection, sql, &mut damaged, named)?;
    stored.pins = rows(connection, "SELECT name, node_id FROM pins", &mut damaged, named)?;

    let sql = "SELECT node_id, direct FROM last_addresses";
    stored.last_addresses = rows(connection, sql, &mut damaged, |row| {
        let text: String = row.get(1).ok()?;
        Some((id_of(row, 0)?, text.split_whitespace().filter_map(|a| a.parse().ok()).collect()))
    })?;
    let sql = "SELECT node_id, at FROM last_seen";
    stored.last_seen = rows(connection, sql, &mut damaged, |row| {
        Some((id_of(row, 0)?, Wall(number_of(row, 1)?)))
    })?;

    let sql = "SELECT node_id, instance, direct, relay FROM dht_contacts ORDER BY place";
    stored.dht_contacts = rows(connection, sql, &mut damaged, contact_of)?;
    let sql = &format!("SELECT record, local FROM gossip_entries LIMIT {}", STARTUP_ROWS_MAX);
    let gossip = rows(connection, sql, &mut damaged, |row| {
        Some((record_of(row)?, row.get::<_, bool>(1).ok()?))
    })?;
    stored.gossip = gossip.into_iter().filter(|(record, _)| record.expires > now.wall).collect();

    stored.share_offers = shares::load(connection, &mut damaged)?;
    stored.messages = messages::load(connection, &mut damaged)?;
    stored.references = references::load(connection, &mut damaged)?;
    (stored.heads, stored.forks) = witness::load(connection, &mut damaged)?;
    stored.fleets = fleets::load(connection, &mut damaged)?;

    contents.last_port = schema::meta(connection, "last_port")?.and_then(|p| p.parse().ok());
    contents.damaged_rows = damaged;
    Ok(contents)
}

pub(super) fn record_of(row: &Row<'_>) -> Option<Record> {
    let bytes: Vec<u8> = row.get(0).ok()?;
    UnverifiedRecord::parse(&bytes).ok()?.verify_signature().ok()
}

fn statement_of(row: &Row<'_>) -> Option<SignedStatement> {
    let bytes: Vec<u8> = row.get(0).ok()?;
    UnverifiedStatement::parse(&bytes).ok()?.verify(WHENEVER).ok()
}

fn named(row: &Row<'_>) -> Option<(Name, NodeId)> {
    let name: String = row.get(0).ok()?;
    Some((name.parse().ok()?, id_of(row, 1)?))
}

fn contact_of(row: &Row<'_>) -> Option<Contact<Reach>> {
    let direct: Option<String> = row.get(2).ok()?;
    let direct = direct.map(|text| text.parse()).transpose().ok()?;
    let relay: Option<String> = row.get(3).ok()?;
    let relay = relay.map(|text| text.parse()).transpose().ok()?.map(Arc::new);
    let instance = InstanceId(row.get(1).ok()?);
    Some(Contact { id: id_of(row, 0)?, place: Reach { instance, direct, relay } })
}

/// The state loaded at startup.
#[derive(Debug, Default)]
pub struct Contents {
    /// The core's saved state.
    pub stored: Stored,
    /// UDP port of the previous run's main door.
    pub last_port: Option<u16>,
    /// The number of rows that failed to parse or verify.
    pub damaged_rows: usize,
}
