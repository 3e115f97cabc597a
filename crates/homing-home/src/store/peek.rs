//! Reads a store without changing it. A daemon in another process may be using it.

use std::path::Path;

use homing_core::io::Stored;
use homing_types::{NodeId, Now, Record};

use super::{check, load, schema};

/// Returns the stored record of `node`, even an expired one; `None` if none can be read.
#[must_use]
pub fn peek_record(path: &Path, node: NodeId) -> Option<Record> {
    let connection = path.is_file().then(|| check::open_read_only(path))?.ok()?;
    let sql = "SELECT record FROM agents WHERE node_id = ?1";
    let record = connection.query_row(sql, [&node.0[..]], |row| Ok(load::record_of(row))).ok()?;
    record.filter(|record| record.node_id() == node)
}

/// Returns what `owner` has stored; `None` if the store is another identity's or cannot be read.
#[must_use]
pub fn peek(path: &Path, owner: NodeId, now: Now) -> Option<Stored> {
    let connection = path.is_file().then(|| check::open_read_only(path))?.ok()?;
    schema::owner(&connection).ok()?.filter(|found| *found == owner)?;
    Some(load::contents(&connection, owner, now).ok()?.stored)
}
