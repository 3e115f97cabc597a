//! Gossip messages. Their encoding is in [`super::wire`].
//!
//! ```text
//! Push    {hops, record}…       fresh records, along the tree                → Prune when known already
//! Have    {sync, item…}         "I hold these"                               → Pull
//! Pull    {graft, prefix…}      "send me these"; graft: and push from now on → Records
//! Records {hops, record}…       what was wanted
//! Prune                         "announce to me, do not push"
//! Ranges  {salt, cut, depth, range…}   one step of a reconciliation          → Ranges, Have, Pull
//! ```

use homing_types::{NodeId, Seq, Wall};

use super::value::{Value, prefix};

/// Bytes of an [`Item`]: prefix 8, sequence 8, mark 4.
pub const ITEM_BYTES: usize = 20;

/// A gossip message with encoded value type `W`.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<W> {
    /// Delivers new records without a request.
    Push(Vec<RecordInTransit<W>>),
    /// Announces records that the sender holds.
    Have {
        /// Whether reconciliation found them, in which case they are fetched at once without
        /// grafting.
        sync: bool,
        /// The announced records.
        items: Vec<Item>,
    },
    /// Requests records.
    Pull {
        /// Whether to make the link eager, because a push was missed.
        graft: bool,
        /// Prefixes of node IDs.
        prefixes: Vec<u64>,
    },
    /// Delivers requested records.
    Records(Vec<RecordInTransit<W>>),
    /// Asks the receiver to announce records instead of pushing them.
    Prune,
    /// One step of a reconciliation.
    Ranges(Ranges),
}

/// A record in transit.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordInTransit<W> {
    /// The hop count, which is unsigned and informational.
    pub hops: u8,
    /// The signed record.
    pub wire: W,
}

/// A compact identifier for one version of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    /// First 8 bytes of the node ID.
    pub prefix: u64,
    /// The record's sequence number, or 2^63 plus the generation of its working key.
    pub sequence: Seq,
    /// First 4 bytes of the record's hash.
    pub mark: u32,
}

impl Item {
    /// Builds the item for a table entry.
    #[must_use]
    pub fn of(id: &NodeId, sequence: Seq, mark: u64) -> Self {
        Self { prefix: prefix(id), sequence, mark: (mark >> 32) as u32 }
    }
}

/// One step of a reconciliation.
#[derive(Clone, Debug, PartialEq)]
pub struct Ranges {
    /// The initiator's random key for this reconciliation's fingerprints.
    pub salt: u64,
    /// Entries that expire earlier are left out.
    pub cut: Wall,
    /// The sender's horizon: it keeps IDs that share this many leading bits with its own.
    pub depth: u8,
    /// Sorted, disjoint ranges; empty when no differences remain.
    pub ranges: Vec<Range>,
}

/// A range of the ID space, both ends included, and what the sender holds in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first prefix.
    pub from: u64,
    /// The last prefix.
    pub to: u64,
    /// The sender's entries in the range.
    pub body: RangeBody,
}

/// A summary or list of the entries in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeBody {
    /// A count and a fingerprint.
    Summary {
        /// The number of entries.
        count: u32,
        /// The salted sum defined in [`super::table`].
        fingerprint: u64,
    },
    /// All entries, in ascending order.
    List(Vec<Item>),
}

impl<W> Message<W> {
    /// Returns the encoded size without encoding the message.
    #[must_use]
    pub fn wire_len<V: Value<Wire = W>>(&self) -> usize {
        super::wire::message_len::<V>(self)
    }
}
