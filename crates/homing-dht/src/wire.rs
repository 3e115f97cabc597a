//! Encodes DHT messages as deterministic CBOR, like all mesh messages.
//!
//! ```text
//! message = [id, server, body]            body = [number, fields…]
//! contact = [id bstr32, instance bstr32, direct bstr 0|6|18, relay?]
//! slot    = kind, key bstr32              prefix, digest = unsigned integer       leaf = [depth, members]
//!
//!  1 Ping            2 FindNode target     3 FindValue kind key     4 Store kind key value
//!  5 Exchange [prefix…] [contact…] session_s leaf?      6 Offer [digest…]      7 Leaving
//! 11 Pong           12 Nodes [contact…]   13 Values [value…] [contact…]
//! 14 Stored verdict 15 Siblings [contact…] [prefix…] session_s leaf?
//! 16 Wanted [digest…]                     17 Busy
//! ```
//! Messages with an unknown body number are ignored. The specification is `spec/08-dht.md`.
//!
//! Each array is written as a tuple. minicbor's derive does not fit, because it cannot spread a
//! slot or a location over the enclosing array, and it accepts surplus fields.

use std::sync::Arc;

use homing_types::RelayRef;
use homing_types::cbor::{self, CborError};
use homing_types::limits::{MESSAGE_BYTES_MAX, REFERENCE_BYTES_MAX};
use homing_types::record::{socket_addr_bytes, socket_addr_from_bytes};
use minicbor::bytes::{ByteSlice, ByteVec};
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode, len};

use crate::cluster::Leaf;

use super::contact::{Contact, Locator, Reach};
use super::limits::{CONTACTS_PER_ANSWER_MAX, K_MAX, KNOWN_MAX, OFFER_MAX, VALUES_PER_ANSWER_MAX};
use super::message::{Body, Message, Verdict};
use super::value::{Kind, Slot, Value};

/// A message between real nodes.
pub type WireMessage = Message<Reach, Arc<[u8]>>;
type RealBody = Body<Reach, Arc<[u8]>>;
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
        e.encode((self.id, self.server, &self.body))?.ok()
    }
}

impl<C> Encode<C> for RealBody {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> EncodeResult<W> {
        let written = match self {
            Body::Ping => e.encode((1,)),
            Body::FindNode { target } => e.encode((2, target)),
            Body::FindValue { slot } => e.encode((3, slot.kind as u8, slot.key)),
            Body::Store { slot, value } => e.encode((4, slot.kind as u8, slot.key, bstr(value))),
            Body::Exchange { known, fresh, session_s, leaf } => match leaf {
                Some(leaf) => e.encode((5, known, fresh, session_s, leaf_fields(leaf))),
                None => e.encode((5, known, fresh, session_s)),
            },
            Body::Offer { digests } => e.encode((6, digests)),
            Body::Leaving => e.encode((7,)),
            Body::Pong => e.encode((11,)),
            Body::Nodes { contacts } => e.encode((12, contacts)),
            Body::Values { values, contacts } => {
                let values: Vec<_> = values.iter().map(|value| bstr(value)).collect();
                e.encode((13, values, contacts))
            }
            Body::Stored { verdict } => e.encode((14, *verdict as u8)),
            Body::Siblings { contacts, suspected, session_s, leaf } => match leaf {
                Some(leaf) => e.encode((15, contacts, suspected, session_s, leaf_fields(leaf))),
                None => e.encode((15, contacts, suspected, session_s)),
            },
            Body::Wanted { digests } => e.encode((16, digests)),
            Body::Busy => e.encode((17,)),
        };
        written?.ok()
    }
}

impl<C> Encode<C> for Contact<Reach> {
    fn encode<W: Write>(&self, e: &mut Encoder<W>, _: &mut C) -> EncodeResult<W> {
        let Reach { instance, direct, relay } = &self.place;
        let direct = ByteVec::from(direct.as_ref().map_or_default(socket_addr_bytes));
        match relay.as_deref() {
            Some(relay) => e.encode((self.id, instance, direct, relay))?.ok(),
            None => e.encode((self.id, instance, direct))?.ok(),
        }
    }
}

fn bstr(bytes: &[u8]) -> &ByteSlice {
    bytes.into()
}

fn leaf_fields(leaf: &Leaf) -> (u8, u16) {
    (leaf.depth, leaf.members)
}

impl<'b, C> Decode<'b, C> for WireMessage {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, DecodeError> {
        cbor::fields(d, |d, _| {
            Ok(Self { id: d.u32()?, server: d.bool()?, body: cbor::fields(d, decode_body)? })
        })
    }
}

fn decode_body(d: &mut Decoder<'_>, fields: u64) -> Result<RealBody, DecodeError> {
    Ok(match d.u8()? {
        1 => Body::Ping,
        2 => Body::FindNode { target: d.decode()? },
        3 => Body::FindValue { slot: decode_slot(d)? },
        4 => Body::Store { slot: decode_slot(d)?, value: decode_value(d)? },
        5 => Body::Exchange {
            known: cbor::list(d, KNOWN_MAX, Decoder::u64)?,
            fresh: decode_contacts(d, K_MAX)?,
            session_s: d.u32()?,
            leaf: if fields == 5 { Some(decode_leaf(d)?) } else { None },
        },
        6 => Body::Offer { digests: cbor::list(d, OFFER_MAX, Decoder::u64)? },
        7 => Body::Leaving,
        11 => Body::Pong,
        12 => Body::Nodes { contacts: decode_contacts(d, CONTACTS_PER_ANSWER_MAX)? },
        13 => Body::Values {
            values: cbor::list(d, VALUES_PER_ANSWER_MAX, decode_value)?,
            contacts: decode_contacts(d, CONTACTS_PER_ANSWER_MAX)?,
        },
        14 => {
            let verdict = Verdict::from_number(d.u8()?);
            let verdict = verdict.ok_or_else(|| DecodeError::message("unknown verdict"))?;
            Body::Stored { verdict }
        }
        15 => Body::Siblings {
            contacts: decode_contacts(d, CONTACTS_PER_ANSWER_MAX)?,
            suspected: cbor::list(d, KNOWN_MAX, Decoder::u64)?,
            session_s: d.u32()?,
            leaf: if fields == 5 { Some(decode_leaf(d)?) } else { None },
        },
        16 => Body::Wanted { digests: cbor::list(d, OFFER_MAX, Decoder::u64)? },
        17 => Body::Busy,
        _ => return Err(DecodeError::message("unknown DHT message")),
    })
}

fn decode_leaf(d: &mut Decoder<'_>) -> Result<Leaf, DecodeError> {
    let (depth, members): (u8, u16) = d.decode()?;
    Ok(Leaf { depth, members })
}

fn decode_slot(d: &mut Decoder<'_>) -> Result<Slot, DecodeError> {
    let kind = Kind::from_number(d.u8()?).ok_or_else(|| DecodeError::message("unknown kind"))?;
    Ok(Slot { kind, key: d.decode()? })
}

fn decode_value(d: &mut Decoder<'_>) -> Result<Arc<[u8]>, DecodeError> {
    let bytes = d.bytes()?;
    if bytes.len() > REFERENCE_BYTES_MAX {
        return Err(DecodeError::message("value too long"));
    }
    Ok(bytes.into())
}

fn decode_contacts(d: &mut Decoder<'_>, max: usize) -> Result<Vec<Contact<Reach>>, DecodeError> {
    cbor::list(d, max, |d| cbor::fields(d, decode_contact))
}

fn decode_contact(d: &mut Decoder<'_>, fields: u64) -> Result<Contact<Reach>, DecodeError> {
    let id = d.decode()?;
    let instance = d.decode()?;
    let direct = match d.bytes()? {
        [] => None,
        bytes => {
            let addr = socket_addr_from_bytes(bytes);
            Some(addr.ok_or_else(|| DecodeError::message("an address must have 6 or 18 bytes"))?)
        }
    };

    let relay = if fields == 4 { Some(Arc::new(d.decode::<RelayRef>()?)) } else { None };
    if relay.as_ref().is_some_and(|r| !r.is_well_formed()) {
        return Err(DecodeError::message("invalid relay URL"));
    }
    Ok(Contact { id, place: Reach { instance, direct, relay } })
}

// ---- lengths, for accounting without encoding

const ID_LEN: usize = 34;

fn bytes_len(count: usize) -> usize {
    len(count) + count
}

pub(super) fn reach_len(reach: &Reach) -> usize {
    let direct = reach.direct.map_or(1, |d| bytes_len(if d.is_ipv4() { 6 } else { 18 }));
    ID_LEN + direct + reach.relay.as_ref().map_or(0, |r| cbor::encode(r.as_ref()).len())
}

pub(super) fn contact_len<P: Locator>(contact: &Contact<P>) -> usize {
    1 + ID_LEN + contact.place.wire_len()
}

fn leaf_len(leaf: &Option<Leaf>) -> usize {
    leaf.as_ref().map_or(0, |leaf| len(leaf_fields(leaf)))
}

pub(super) fn message_len<P: Locator, V: Value>(message: &Message<P, V::Wire>) -> usize {
    let contacts =
        |list: &[Contact<P>]| len(list.len()) + list.iter().map(contact_len).sum::<usize>();
    let value = |wire: &V::Wire| bytes_len(V::wire_len(wire));
    let slot_len = 1 + ID_LEN;
    let fields = match &message.body {
        Body::Ping | Body::Leaving | Body::Pong | Body::Busy => 0,
        Body::FindNode { .. } => ID_LEN,
        Body::FindValue { .. } => slot_len,
        Body::Store { value: v, .. } => slot_len + value(v),
        Body::Exchange { known, fresh, session_s, leaf } => {
            len(known) + contacts(fresh) + len(session_s) + leaf_len(leaf)
        }
        Body::Offer { digests } | Body::Wanted { digests } => len(digests),
        Body::Nodes { contacts: list } => contacts(list),
        Body::Values { values, contacts: list } => {
            len(values.len()) + values.iter().map(value).sum::<usize>() + contacts(list)
        }
        Body::Stored { .. } => 1,
        Body::Siblings { contacts: list, suspected, session_s, leaf } => {
            contacts(list) + len(suspected) + len(session_s) + leaf_len(leaf)
        }
    };
    1 + len(message.id) + 1 + 2 + fields
}
