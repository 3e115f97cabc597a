//! Encodes gossip messages as deterministic CBOR, like all mesh messages.
//!
//! ```text
//! carried = [hops, bstr 1..1000]       items = bstr, 20 bytes each: prefix u64 ‖ sequence u64 ‖ mark u32
//! range   = [from, to, count, fingerprint] | [from, to, items]          (integers of bstr are big-endian)
//!
//! 1 Push [carried…]     2 Have sync items     3 Pull graft bstr (8 bytes each)
//! 4 Records [carried…]  5 Prune               6 Ranges salt cut depth [range…]
//! ```
//! The specification is `spec/09-gossip.md`.
//!
//! Each array is written as a tuple. minicbor's derive does not fit, because it cannot pack items
//! into a byte string or tell ranges apart by their length, and it accepts surplus fields.

use std::sync::Arc;

use homing_types::cbor::{self, CborError};
use homing_types::limits::{
    CERTIFIED_RECORD_BYTES_MAX, MESSAGE_BYTES_MAX, RECORDS_PER_MESSAGE_MAX,
};
use homing_types::{Seq, Wall};
use minicbor::bytes::{ByteSlice, ByteVec};
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode, len};

use super::limits::{ITEMS_MAX, PULL_MAX, RANGES_MAX};
use super::message::{ITEM_BYTES, Item, Message, Range, RangeBody, Ranges, RecordInTransit};
use super::value::Value;

/// A message between real nodes.
pub type WireMessage = Message<Arc<[u8]>>;
type RealRecord = RecordInTransit<Arc<[u8]>>;
type EncodeResult<W> = Result<(), EncodeError<<W as Write>::Error>>;

/// Encodes a message.
#[must_use]
pub fn encode(message: &WireMessage) -> Vec<u8> {
    cbor::encode(message)
}

/// Decodes a message.
///
/// # Errors
/// Fails if the input is too long, is not deterministic CBOR or has an unknown type.
pub fn decode(bytes: &[u8]) -> Result<WireMessage, CborError> {
    cbor::decode(bytes, MESSAGE_BYTES_MAX)
}

impl<C> Encode<C> for WireMessage {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> EncodeResult<W> {
        let written = match self {
            Message::Push(records) => e.encode((1, records)),
            Message::Have { sync, items } => e.encode((2, sync, item_bytes(items))),
            Message::Pull { graft, prefixes } => {
                let bytes: Vec<u8> = prefixes.iter().flat_map(|p| p.to_be_bytes()).collect();
                e.encode((3, graft, ByteVec::from(bytes)))
            }
            Message::Records(records) => e.encode((4, records)),
            Message::Prune => e.encode((5,)),
            Message::Ranges(step) => e.encode((6, step.salt, step.cut, step.depth, &step.ranges)),
        };
        written?.ok()
    }
}

impl<C> Encode<C> for RealRecord {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> EncodeResult<W> {
        e.encode((self.hops, <&ByteSlice>::from(&self.wire[..])))?.ok()
    }
}

impl<C> Encode<C> for Range {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> EncodeResult<W> {
        let Self { from, to, body } = self;
        let written = match body {
            RangeBody::Summary { count, fingerprint } => e.encode((from, to, count, fingerprint)),
            RangeBody::List(items) => e.encode((from, to, item_bytes(items))),
        };
        written?.ok()
    }
}

fn item_bytes(items: &[Item]) -> ByteVec {
    let mut bytes = Vec::with_capacity(items.len() * ITEM_BYTES);
    for item in items {
        bytes.extend(item.prefix.to_be_bytes());
        bytes.extend(item.sequence.0.to_be_bytes());
        bytes.extend(item.mark.to_be_bytes());
    }
    bytes.into()
}

impl<'b, C> Decode<'b, C> for WireMessage {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, DecodeError> {
        cbor::fields(d, |d, _| decode_message(d))
    }
}

fn decode_message(d: &mut Decoder<'_>) -> Result<WireMessage, DecodeError> {
    Ok(match d.u8()? {
        1 => Message::Push(cbor::list(d, RECORDS_PER_MESSAGE_MAX, decode_carried)?),
        2 => Message::Have { sync: d.bool()?, items: decode_items(d, ITEMS_MAX)? },
        3 => Message::Pull { graft: d.bool()?, prefixes: decode_prefixes(d)? },
        4 => Message::Records(cbor::list(d, RECORDS_PER_MESSAGE_MAX, decode_carried)?),
        5 => Message::Prune,
        6 => Message::Ranges(decode_ranges(d)?),
        _ => return Err(DecodeError::message("unknown gossip message")),
    })
}

fn decode_carried(d: &mut Decoder<'_>) -> Result<RealRecord, DecodeError> {
    let (hops, bytes): (u8, &ByteSlice) = d.decode()?;
    let bytes: &[u8] = bytes;
    match bytes.len() {
        1..=CERTIFIED_RECORD_BYTES_MAX => Ok(RecordInTransit { hops, wire: bytes.into() }),
        _ => Err(DecodeError::message("a record must have 1 to 1600 bytes")),
    }
}

fn decode_items(d: &mut Decoder<'_>, max: usize) -> Result<Vec<Item>, DecodeError> {
    let (items, rest) = d.bytes()?.as_chunks::<ITEM_BYTES>();
    if !rest.is_empty() || items.len() > max {
        return Err(DecodeError::message("invalid item list length"));
    }
    let word = |bytes: &[u8]| bytes.iter().fold(0, |n: u64, b| (n << 8) | u64::from(*b));
    let read = |b: &[u8; ITEM_BYTES]| Item {
        prefix: word(&b[..8]),
        sequence: Seq(word(&b[8..16])),
        mark: word(&b[16..]) as u32,
    };
    Ok(items.iter().map(read).collect())
}

fn decode_prefixes(d: &mut Decoder<'_>) -> Result<Vec<u64>, DecodeError> {
    let (prefixes, rest) = d.bytes()?.as_chunks::<8>();
    if !rest.is_empty() || prefixes.len() > PULL_MAX {
        return Err(DecodeError::message("invalid prefix list length"));
    }
    Ok(prefixes.iter().map(|p| u64::from_be_bytes(*p)).collect())
}

fn decode_ranges(d: &mut Decoder<'_>) -> Result<Ranges, DecodeError> {
    let (salt, cut, depth) = (d.u64()?, Wall(d.u64()?), d.u8()?);
    let mut items_left = ITEMS_MAX;
    let ranges = cbor::list(d, RANGES_MAX, |d| decode_range(d, &mut items_left))?;

    let is_reversed = ranges.iter().any(|range| range.from > range.to);
    if is_reversed || ranges.windows(2).any(|pair| pair[0].to >= pair[1].from) {
        return Err(DecodeError::message("ranges must be sorted and disjoint"));
    }
    Ok(Ranges { salt, cut, depth, ranges })
}

fn decode_range(d: &mut Decoder<'_>, items_left: &mut usize) -> Result<Range, DecodeError> {
    let fields = d.array()?;
    let (from, to) = (d.u64()?, d.u64()?);
    let body = match fields {
        Some(4) => RangeBody::Summary { count: d.u32()?, fingerprint: d.u64()? },
        Some(3) => {
            let items = decode_items(d, *items_left)?;
            *items_left -= items.len();
            RangeBody::List(items)
        }
        _ => return Err(DecodeError::message("a range must have 3 or 4 fields")),
    };
    Ok(Range { from, to, body })
}

// ---- lengths, for accounting without encoding

fn bytes_len(count: usize) -> usize {
    len(count) + count
}

/// Returns the encoded size of a record within a message.
pub(super) fn carried_len<V: Value>(carried: &RecordInTransit<V::Wire>) -> usize {
    1 + len(carried.hops) + bytes_len(V::wire_len(&carried.wire))
}

/// Returns the encoded size of a message.
pub(super) fn message_len<V: Value>(message: &Message<V::Wire>) -> usize {
    let carried = |list: &[RecordInTransit<V::Wire>]| {
        len(list.len()) + list.iter().map(carried_len::<V>).sum::<usize>()
    };
    let range = |r: &Range| {
        let body = match &r.body {
            RangeBody::Summary { count, fingerprint } => len(count) + len(fingerprint),
            RangeBody::List(items) => bytes_len(items.len() * ITEM_BYTES),
        };
        1 + len(r.from) + len(r.to) + body
    };
    let fields = match message {
        Message::Push(list) | Message::Records(list) => carried(list),
        Message::Have { items, .. } => 1 + bytes_len(items.len() * ITEM_BYTES),
        Message::Pull { prefixes, .. } => 1 + bytes_len(prefixes.len() * 8),
        Message::Prune => 0,
        Message::Ranges(Ranges { salt, cut, depth, ranges }) => {
            let head = len(salt) + len(cut.0) + len(depth);
            head + len(ranges.len()) + ranges.iter().map(range).sum::<usize>()
        }
    };
    2 + fields
}
