//! Tables for the outbox, inbox, receipts and subscriptions.
//!
//! Messages are stored in wire format and validated again when loaded.

use homing_base::{MessageId, NodeId, Wall, cbor};
use homing_core::io::{
    Envelope, FileSource, Incoming, MessageWrite, Outgoing, StoredMessages, StoredReceipt, Verdict,
};
use homing_core::messages::limits::BATCH_BYTES_MAX;
use homing_core::messages::wire::is_well_formed;
use rusqlite::{Connection, Row, Transaction, params};

use super::sql::{id_of, number_of, rows, run, signed};

pub(super) const TABLES: &str = "
-- Messages that are not delivered yet, oldest first; `path` and `modified_ns` of a file that is offered.
CREATE TABLE outbox (number INTEGER PRIMARY KEY, node_id BLOB NOT NULL, expires INTEGER NOT NULL,
  path TEXT, modified_ns INTEGER, parcel BLOB NOT NULL);
-- Unread messages; `file` is the path of a downloaded file.
CREATE TABLE inbox (number INTEGER PRIMARY KEY, node_id BLOB NOT NULL, received INTEGER NOT NULL,
  file TEXT, parcel BLOB NOT NULL);
-- Receipts sent, used to detect duplicates.
CREATE TABLE seen (number INTEGER PRIMARY KEY, node_id BLOB NOT NULL, id BLOB NOT NULL, verdict BLOB NOT NULL,
  UNIQUE (node_id, id));
-- Persistent subscriptions of this agent and its peers.
CREATE TABLE subscribers (node_id BLOB NOT NULL, topic TEXT NOT NULL, PRIMARY KEY (node_id, topic)) WITHOUT ROWID;
";

pub(super) fn write(t: &Transaction<'_>, write: &MessageWrite) -> rusqlite::Result<()> {
    let forget = |table: &str, number: u64| {
        run(t, &format!("DELETE FROM {table} WHERE number = ?1"), params![signed(number)])
    };
    match write {
        MessageWrite::Outgoing(message) => put_outgoing(t, message),
        MessageWrite::ForgetOutgoing(number) => forget("outbox", *number),
        MessageWrite::Incoming(Incoming { number, from, received, file, parcel }) => run(
            t,
            "INSERT OR REPLACE INTO inbox VALUES (?1, ?2, ?3, ?4, ?5)",
            params![signed(*number), from.0, signed(received.0), file, cbor::encode(parcel)],
        ),
        MessageWrite::ForgetIncoming(number) => forget("inbox", *number),
        MessageWrite::Seen(StoredReceipt { number, from, id, verdict }) => run(
            t,
            "INSERT OR REPLACE INTO seen VALUES (?1, ?2, ?3, ?4)",
            params![signed(*number), from.0, id.0, cbor::encode(verdict)],
        ),
        MessageWrite::ForgetSeen(from, id) => {
            run(t, "DELETE FROM seen WHERE node_id = ?1 AND id = ?2", params![from.0, id.0])
        }
        MessageWrite::Subscriber(peer, topic) => {
            let values = params![peer.0, topic.as_str()];
            run(t, "INSERT OR REPLACE INTO subscribers VALUES (?1, ?2)", values)
        }
        MessageWrite::ForgetSubscriber(peer, topic) => {
            let values = params![peer.0, topic.as_str()];
            run(t, "DELETE FROM subscribers WHERE node_id = ?1 AND topic = ?2", values)
        }
    }
}

fn put_outgoing(t: &Transaction<'_>, message: &Outgoing) -> rusqlite::Result<()> {
    let source = message.source.as_ref();
    run(
        t,
        "INSERT OR REPLACE INTO outbox VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
        params![
            signed(message.number),
            message.to.0,
            signed(message.expires.0),
            source.map(|s| &s.path),
            source.map(|s| s.modified_ns),
            cbor::encode(&message.parcel)
        ],
    )
}

pub(super) fn load(
    connection: &Connection,
    damaged: &mut usize,
) -> rusqlite::Result<StoredMessages> {
    let sql = "SELECT number, node_id, expires, path, modified_ns, parcel FROM outbox";
    let outgoing = rows(connection, sql, damaged, outgoing_of)?;
    let sql = "SELECT number, node_id, received, file, parcel FROM inbox";
    let incoming = rows(connection, sql, damaged, |row| {
        Some(Incoming {
            number: number_of(row, 0)?,
            from: id_of(row, 1)?,
            received: Wall(number_of(row, 2)?),
            file: row.get(3).ok()?,
            parcel: parcel_of(row, 4)?,
        })
    })?;
    let seen = rows(connection, "SELECT number, node_id, id, verdict FROM seen", damaged, seen_of)?;
    let sql = "SELECT node_id, topic FROM subscribers";
    let subscribers = rows(connection, sql, damaged, |row| {
        let topic: String = row.get(1).ok()?;
        Some((id_of(row, 0)?, topic.parse().ok()?))
    })?;
    Ok(StoredMessages { outgoing, incoming, seen, subscribers })
}

fn outgoing_of(row: &Row<'_>) -> Option<Outgoing> {
    let path: Option<String> = row.get(3).ok()?;
    let modified_ns: Option<i64> = row.get(4).ok()?;
    let source = path.zip(modified_ns);
    Some(Outgoing {
        number: number_of(row, 0)?,
        to: id_of(row, 1)?,
        expires: Wall(number_of(row, 2)?),
        source: source.map(|(path, modified_ns)| FileSource { path, modified_ns }),
        parcel: parcel_of(row, 5)?,
    })
}

fn seen_of(row: &Row<'_>) -> Option<StoredReceipt> {
    let verdict: Vec<u8> = row.get(3).ok()?;
    let verdict: Verdict = cbor::decode(&verdict, 8).ok()?;
    let id = MessageId(row.get(2).ok()?);
    let from: NodeId = id_of(row, 1)?;
    Some(StoredReceipt { number: number_of(row, 0)?, from, id, verdict })
}

fn parcel_of(row: &Row<'_>, column: usize) -> Option<Envelope> {
    let bytes: Vec<u8> = row.get(column).ok()?;
    let parcel: Envelope = cbor::decode(&bytes, BATCH_BYTES_MAX).ok()?;
    is_well_formed(&parcel).then_some(parcel)
}
