//! The reference wire format: deterministic CBOR in mesh message 16 (`spec/17-references.md`).
//!
//! ```text
//! 1 Announce {1 reference, 2 keep?}           announcement
//! 2 Receipt  {1 kind, 2 key, 3 ends, 4 keeps} receipt for Announce
//! 3 Query    {1 id, 2 kind, 3 key}            query
//! 4 Answer   {1 id, 2 reference?}             reply to Query
//! 5 Update   {1 reference}                    gossip update
//! 6 Have     {1 items}                        gossip inventory, 32 bytes per item
//! 7 Pull     {1 prefixes}                     gossip request, 8 bytes per item
//! 8 Holders  [number, [fields]]               who holds what; see `holders`
//! ```

use homing_types::cbor::{self, CborError};
use homing_types::limits::{MESSAGE_BYTES_MAX, REFERENCE_BYTES_MAX};
use homing_types::{NodeId, Wall};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::limits::{HAVE_MAX, PULL_MAX};
use crate::io::{Holding, Kind, Slot};

/// A message of the reference protocol.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum ReferenceMessage {
    /// Announces the latest version of a reference.
    #[n(1)]
    Announce(#[n(0)] Announce),
    /// Acknowledges an announcement.
    #[n(2)]
    Receipt(#[n(0)] Receipt),
    /// Requests the latest version of a reference.
    #[n(3)]
    Query(#[n(0)] Query),
    /// Answers a request.
    #[n(4)]
    Answer(#[n(0)] Answer),
    /// Gossips a reference to a trusted peer.
    #[n(5)]
    Update(#[n(0)] Update),
    /// Lists the references that the sender can gossip.
    #[n(6)]
    Have(#[n(0)] Have),
    /// Requests references from that list.
    #[n(7)]
    Pull(#[n(0)] Pull),
    /// Concerns a tracker's table. Only peers that are known to read it get one.
    #[n(8)]
    Holders(#[n(0)] HolderMessage),
}

/// A message to or from a tracker.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum HolderMessage {
    /// Replaces everything that the sender has announced on its links.
    #[n(1)]
    Holdings(#[n(0)] Holdings),
    /// Asks who holds a key, with an ID for the answer.
    #[n(2)]
    Query(#[n(0)] u64, #[n(1)] Holding),
    /// Lists holders, the earliest last, and says since when the tracker has had its store.
    #[n(3)]
    Answer(#[n(0)] u64, #[n(1)] Vec<NodeId>, #[n(2)] Option<Wall>),
}

/// Keys of 64 bits each, big-endian.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(transparent)]
pub struct Holdings(#[n(0)] ByteVec);

impl Holdings {
    /// Returns the complete keys.
    pub fn keys(&self) -> impl Iterator<Item = Holding> {
        self.0.as_chunks::<8>().0.iter().map(|bytes| Holding(u64::from_be_bytes(*bytes)))
    }
}

impl FromIterator<Holding> for Holdings {
    fn from_iter<T: IntoIterator<Item = Holding>>(keys: T) -> Self {
        Self(keys.into_iter().flat_map(|key| key.0.to_be_bytes()).collect::<Vec<_>>().into())
    }
}

/// An announcement of a reference's latest version.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Announce {
    /// The encoded, unverified reference.
    #[n(1)]
    pub reference: ByteVec,
    /// Whether the owner asks the receiver to be a keeper.
    #[n(2)]
    pub keep: Option<bool>,
}

/// A receipt for an [`Announce`].
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Receipt {
    /// Kind of its slot.
    #[n(1)]
    pub kind: u8,
    /// Key of its slot.
    #[n(2)]
    pub key: NodeId,
    /// The expiry of the stored record.
    #[n(3)]
    pub ends: Wall,
    /// Whether the sender is a keeper rather than a cache.
    #[n(4)]
    pub keeps: bool,
}

/// A query for the latest version of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Query {
    /// The ID to echo in the answer.
    #[n(1)]
    pub id: u32,
    /// Kind of the slot.
    #[n(2)]
    pub kind: u8,
    /// Key of the slot.
    #[n(3)]
    pub key: NodeId,
}

/// The answer to [`Query`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Answer {
    /// The ID of the query.
    #[n(1)]
    pub id: u32,
    /// The latest known version, if any, encoded and unverified.
    #[n(2)]
    pub reference: Option<ByteVec>,
}

/// A gossiped update of a bound reference.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Update {
    /// The encoded, unverified reference.
    #[n(1)]
    pub reference: ByteVec,
}

/// An inventory entry: `prefix ‖ binding ‖ sequence ‖ ends`, each 64 bits big-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item {
    /// The first 8 bytes of the key of its slot.
    pub prefix: u64,
    /// Sequence of its binding.
    pub binding: u64,
    /// Sequence of its record.
    pub sequence: u64,
    /// The record's expiry.
    pub ends: Wall,
}

const ITEM_BYTES: usize = 32;

impl Item {
    /// Returns the key by which versions of a reference are ordered.
    pub(super) fn order(&self) -> (u64, u64, Wall) {
        (self.binding, self.sequence, self.ends)
    }
}

/// An inventory of references.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Have {
    #[n(1)]
    items: ByteVec,
}

impl Have {
    /// Encodes up to [`HAVE_MAX`] items.
    #[must_use]
    pub fn of(items: &[Item]) -> Self {
        let words = |i: &Item| [i.prefix, i.binding, i.sequence, i.ends.0].map(u64::to_be_bytes);
        let bytes: Vec<u8> = items.iter().flat_map(words).flatten().collect();
        Self { items: bytes.into() }
    }

    /// Decodes the items, or returns `None` if they are truncated or too many.
    #[must_use]
    pub fn items(&self) -> Option<Vec<Item>> {
        let (items, rest) = self.items.as_chunks::<ITEM_BYTES>();
        let item = |bytes: &[u8; ITEM_BYTES]| {
            let (words, _) = bytes.as_chunks::<8>();
            let word = |n: usize| u64::from_be_bytes(words[n]);
            Item { prefix: word(0), binding: word(1), sequence: word(2), ends: Wall(word(3)) }
        };
        (rest.is_empty() && items.len() <= HAVE_MAX).then(|| items.iter().map(item).collect())
    }
}

/// A request for missing or outdated references.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Pull {
    #[n(1)]
    prefixes: ByteVec,
}

impl Pull {
    /// Encodes up to [`PULL_MAX`] prefixes.
    #[must_use]
    pub fn of(prefixes: &[u64]) -> Self {
        let bytes: Vec<u8> = prefixes.iter().flat_map(|p| p.to_be_bytes()).collect();
        Self { prefixes: bytes.into() }
    }

    /// Decodes the prefixes, or returns `None` if they are truncated or too many.
    #[must_use]
    pub fn prefixes(&self) -> Option<Vec<u64>> {
        let (prefixes, rest) = self.prefixes.as_chunks::<8>();
        let fits = rest.is_empty() && prefixes.len() <= PULL_MAX;
        fits.then(|| prefixes.iter().map(|p| u64::from_be_bytes(*p)).collect())
    }
}

/// Builds a slot, or returns `None` if `kind` is not a reference kind.
#[must_use]
pub fn slot(kind: u8, key: NodeId) -> Option<Slot> {
    let kind = Kind::from_number(kind).filter(|k| matches!(k, Kind::Reference | Kind::Bound))?;
    Some(Slot { kind, key })
}

/// Encodes a protocol message.
#[must_use]
pub fn encode(note: &ReferenceMessage) -> Vec<u8> {
    cbor::encode(note)
}

/// Decodes a protocol message.
///
/// # Errors
/// If the input is not deterministic CBOR, has an unknown type or exceeds a limit.
pub fn decode(bytes: &[u8]) -> Result<ReferenceMessage, CborError> {
    let note = cbor::decode(bytes, MESSAGE_BYTES_MAX)?;
    let len = match &note {
        ReferenceMessage::Announce(announcement) => announcement.reference.len(),
        ReferenceMessage::Answer(answer) => answer.reference.as_ref().map_or(0, |r| r.len()),
        ReferenceMessage::Update(update) => update.reference.len(),
        ReferenceMessage::Receipt(_)
        | ReferenceMessage::Query(_)
        | ReferenceMessage::Have(_)
        | ReferenceMessage::Holders(_)
        | ReferenceMessage::Pull(_) => 0,
    };
    if len <= REFERENCE_BYTES_MAX { Ok(note) } else { Err(CborError::OutOfBounds) }
}
