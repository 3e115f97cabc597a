//! Tables for the outbox, inbox, receipts and subscriptions.
//!
//! Messages are stored in wire format and validated again when loaded. The ID of the inbox, the
//! placement of an outgoing message and the inbox of a subscriber are rows of `meta`.

use homing_core::io::{
    Addressee, Envelope, FileSource, InboxId, Incoming, MessageWrite, Outgoing, Placement,
    StoredMessages, StoredReceipt, Verdict,
};
use homing_core::messages::limits::BATCH_BYTES_MAX;
use homing_core::messages::wire::is_well_formed;
use homing_types::{MessageId, NodeId, Topic, Wall, cbor};
use rusqlite::{Connection, Row, Transaction, params};
use serde_json::{from_str, json};

use super::schema::{meta, set_meta};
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

const INBOX_ID: &str = "inbox_id";

pub(super) fn write(t: &Transaction<'_>, write: &MessageWrite) -> rusqlite::Result<()> {
    let forget = |table: &str, number: u64| {
        run(t, &format!("DELETE FROM {table} WHERE number = ?1"), params![signed(number)])
    };

    match write {
        MessageWrite::Outgoing(message) => put_outgoing(t, message),
        MessageWrite::ForgetOutgoing(number) => {
            forget("outbox", *number)?;
            forget_meta(t, &placement_key(*number))
        }
        MessageWrite::InboxId(id) => set_meta(t, INBOX_ID, &id.0.to_string()),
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
        MessageWrite::Subscriber(peer, topic, inbox) => {
            let key = subscriber_key(*peer, topic);
            match inbox {
                Some(inbox) => set_meta(t, &key, &inbox.0.to_string())?,
                None => forget_meta(t, &key)?,
            }
            let values = params![peer.0, topic.as_str()];
            run(t, "INSERT OR REPLACE INTO subscribers VALUES (?1, ?2)", values)
        }
        MessageWrite::ForgetSubscriber(peer, topic) => {
            forget_meta(t, &subscriber_key(*peer, topic))?;
            let values = params![peer.0, topic.as_str()];
            run(t, "DELETE FROM subscribers WHERE node_id = ?1 AND topic = ?2", values)
        }
    }
}

fn put_outgoing(t: &Transaction<'_>, message: &Outgoing) -> rusqlite::Result<()> {
    let (id, key) = (message.parcel.id, placement_key(message.number));
    match &message.placement {
        Placement::Fixed => forget_meta(t, &key)?,
        Placement::Movable(Addressee::Tag(tag, fleet)) => {
            set_meta(t, &key, &format!("{id} movable {tag} {}", json!(fleet)))?
        }
        Placement::Movable(Addressee::Name(name, meaning)) => {
            set_meta(t, &key, &format!("{id} named {name} {}", json!(meaning)))?
        }
        Placement::Delivered(inbox) => set_meta(t, &key, &format!("{id} delivered {}", inbox.0))?,
        Placement::Failed { why, bytes } => {
            set_meta(t, &key, &format!("{id} failed {why} {bytes}"))?
        }
    }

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

fn placement_key(number: u64) -> String {
    format!("placement {number}")
}

fn subscriber_key(peer: NodeId, topic: &Topic) -> String {
    format!("subscriber {peer} {topic}")
}

fn forget_meta(t: &Transaction<'_>, key: &str) -> rusqlite::Result<()> {
    run(t, "DELETE FROM meta WHERE key = ?1", [key])
}

fn inbox_at(connection: &Connection, key: &str) -> rusqlite::Result<Option<InboxId>> {
    Ok(meta(connection, key)?.and_then(|text| text.parse().ok()).map(InboxId))
}

/// Parses a placement, unless it is left over from another message with the same number.
fn placement_of(text: &str, id: MessageId) -> Option<Placement> {
    let (owner, rest) = text.split_once(' ')?;
    let (kind, rest) = rest.split_once(' ').filter(|_| owner.parse::<MessageId>() == Ok(id))?;
    let (to, meant) = rest.split_once(' ').unwrap_or((rest, "null"));
    Some(match kind {
        "movable" => Placement::Movable(Addressee::Tag(to.parse().ok()?, from_str(meant).ok()?)),
        "named" => Placement::Movable(Addressee::Name(to.parse().ok()?, from_str(meant).ok()?)),
        "delivered" => Placement::Delivered(InboxId(to.parse().ok()?)),
        "failed" => Placement::Failed { why: to.to_owned(), bytes: meant.parse().ok()? },
        _ => return None,
    })
}

pub(super) fn load(
    connection: &Connection,
    damaged: &mut usize,
) -> rusqlite::Result<StoredMessages> {
    let sql = "SELECT number, node_id, expires, path, modified_ns, parcel, value FROM outbox
        LEFT JOIN meta ON meta.key = 'placement ' || outbox.number ORDER BY number";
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
    let subscriptions: Vec<(NodeId, Topic)> = rows(connection, sql, damaged, |row| {
        let topic: String = row.get(1).ok()?;
        Some((id_of(row, 0)?, topic.parse().ok()?))
    })?;
    let mut subscribers = Vec::new();
    for (peer, topic) in subscriptions {
        let inbox = inbox_at(connection, &subscriber_key(peer, &topic))?;
        subscribers.push((peer, topic, inbox));
    }

    let inbox_id = inbox_at(connection, INBOX_ID)?;
    Ok(StoredMessages { outgoing, inbox_id, incoming, seen, subscribers })
}

fn outgoing_of(row: &Row<'_>) -> Option<Outgoing> {
    let path: Option<String> = row.get(3).ok()?;
    let modified_ns: Option<i64> = row.get(4).ok()?;
    let source = path.zip(modified_ns);
    let parcel = parcel_of(row, 5)?;
    let placement = row.get::<_, String>(6).ok().and_then(|text| placement_of(&text, parcel.id));
    Some(Outgoing {
        number: number_of(row, 0)?,
        to: id_of(row, 1)?,
        expires: Wall(number_of(row, 2)?),
        source: source.map(|(path, modified_ns)| FileSource { path, modified_ns }),
        parcel,
        placement: placement.unwrap_or(Placement::Fixed),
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

#[cfg(test)]
mod tests {
    use homing_core::io::MessageKind;

    use super::*;

    fn message(number: u64, placement: Placement) -> Outgoing {
        let (id, kind) = (MessageId([number as u8; 16]), MessageKind::Text);
        let parcel = Envelope { id, created: Wall(1), kind, topic: None, body: b"hi".to_vec() };
        Outgoing { number, to: NodeId([7; 32]), parcel, expires: Wall(2), source: None, placement }
    }

    #[test]
    fn placements_are_read_back_unless_another_message_has_their_number() {
        let mut connection = Connection::open_in_memory().unwrap();
        super::super::schema::prepare(&mut connection, "memory".as_ref()).unwrap();
        let t = connection.transaction().unwrap();
        let fleet =
            homing_types::fleet::FleetId(homing_types::IdentityKey::from_seed([1; 32]).public());
        let meaning = homing_core::io::Meaning {
            fleets: vec![fleet],
            ..homing_core::io::Meaning::of_peer(NodeId([2; 32]))
        };
        let id = message(0, Placement::Fixed).parcel.id;
        let earlier = Placement::Movable(Addressee::Tag("tag:db".parse().unwrap(), None));
        assert_eq!(placement_of(&format!("{id} movable tag:db"), id), Some(earlier));
        let mut outgoing = vec![
            message(0, Placement::Fixed),
            message(
                1,
                Placement::Movable(Addressee::Name("db.research".parse().unwrap(), Some(meaning))),
            ),
            message(2, Placement::Delivered(InboxId(u64::MAX))),
        ];
        for number in 0..4 {
            let copy = message(number, Placement::Delivered(InboxId(5)));
            write(&t, &MessageWrite::Outgoing(copy)).unwrap();
        }
        write(&t, &MessageWrite::ForgetOutgoing(3)).unwrap();
        write(&t, &MessageWrite::InboxId(InboxId(9))).unwrap();
        for message in &outgoing {
            write(&t, &MessageWrite::Outgoing(message.clone())).unwrap();
        }
        let stored = load(&t, &mut 0).unwrap();
        assert_eq!((&stored.outgoing, stored.inbox_id), (&outgoing, Some(InboxId(9))));
        assert_eq!(meta(&t, &placement_key(3)).unwrap(), None);

        outgoing[2] = Outgoing { number: 2, ..message(8, Placement::Fixed) };
        let parcel = cbor::encode(&outgoing[2].parcel);
        t.execute("UPDATE outbox SET parcel = ?1 WHERE number = 2", params![parcel]).unwrap();
        assert_eq!(load(&t, &mut 0).unwrap().outgoing, outgoing);
    }

    #[test]
    fn a_subscription_is_read_back_with_its_latest_inbox() {
        let mut connection = Connection::open_in_memory().unwrap();
        super::super::schema::prepare(&mut connection, "memory".as_ref()).unwrap();
        let t = connection.transaction().unwrap();
        let peer = NodeId([7; 32]);
        let topic: Topic = "builds".parse().unwrap();
        for inbox in [Some(InboxId(1)), None, Some(InboxId(u64::MAX))] {
            write(&t, &MessageWrite::Subscriber(peer, topic.clone(), inbox)).unwrap();
            assert_eq!(load(&t, &mut 0).unwrap().subscribers, [(peer, topic.clone(), inbox)]);
        }

        write(&t, &MessageWrite::ForgetSubscriber(peer, topic.clone())).unwrap();
        assert_eq!(load(&t, &mut 0).unwrap().subscribers, []);
        assert_eq!(meta(&t, &subscriber_key(peer, &topic)).unwrap(), None);
    }
}
