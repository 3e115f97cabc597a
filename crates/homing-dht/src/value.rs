//! DHT values and their slots.
//!
//! ```text
//! kind 1 agent      key = node ID                         one value: the newest record
//! kind 2 name       key = SHA-256("homing name v1\0" name) up to 8: every claimant's record
//! kind 3 reference  key = SHA-256 of the IPNS routing key  one value: the newest record
//! kind 4 address    key = 15 bytes of the node ID ‖ 0…     a question only: matches agent slots
//! kind 5 bound      key = point of owner and name          one value: the newest binding and record
//! ```
//! Daemons implement [`Value`] with [`Item`]; the simulator uses a cheaper type. [`Value::verify`]
//! is the only way to turn bytes into a value.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use homing_types::limits::{CERTIFIED_RECORD_BYTES_MAX, REFERENCE_BYTES_MAX};
use homing_types::{
    Address, Generation, InvalidValue, IpnsError, Name, NodeId, Now, Record, RecordError,
    Reference, ReferenceError, Seq, UnverifiedRecord, Wall,
};
use sha2::{Digest, Sha256};

/// The type of value in a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Kind {
    /// The newest record of one agent.
    Agent = 1,
    /// Records that claim one name.
    Name = 2,
    /// A mutable reference.
    Reference = 3,
    /// Agent records whose node ID starts with an address. Used only in queries.
    Address = 4,
    /// A reference by its owner and name.
    Bound = 5,
}

impl Kind {
    /// Returns the kind with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Agent, Self::Name, Self::Reference, Self::Address, Self::Bound]
            .into_iter()
            .find(|k| *k as u8 == number)
    }
}

/// The kind and key under which values are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The type of value.
    pub kind: Kind,
    /// Its position in the ID space.
    pub key: NodeId,
}

impl Slot {
    /// Returns the slot of an agent's record.
    #[must_use]
    pub fn agent(id: NodeId) -> Self {
        Self { kind: Kind::Agent, key: id }
    }

    /// Returns the slot for querying by address.
    #[must_use]
    pub fn address(address: &Address) -> Self {
        let mut key = [0; 32];
        key[..15].copy_from_slice(&address.prefix());
        Self { kind: Kind::Address, key: NodeId(key) }
    }

    /// Returns the slot of a name's claims.
    #[must_use]
    pub fn name(name: &Name) -> Self {
        Self { kind: Kind::Name, key: NodeId::derived("homing name v1", name.as_str().as_bytes()) }
    }

    /// Returns a reference's slot: by owner and name if it is bound, otherwise by IPNS name.
    #[must_use]
    pub fn reference(reference: &Reference) -> Self {
        let kind = if reference.binding.is_some() { Kind::Bound } else { Kind::Reference };
        Self { kind, key: reference.point() }
    }
}

impl Slot {
    /// Returns the maximum number of values in this slot.
    #[must_use]
    pub fn capacity(&self) -> usize {
        if self.kind == Kind::Name { super::limits::CLAIMS_PER_NAME_MAX } else { 1 }
    }
}

/// A signed value that the DHT can store.
pub trait Value: Clone + fmt::Debug + PartialEq {
    /// The unverified wire form.
    type Wire: Clone + fmt::Debug + PartialEq;

    /// Checks the signature, lifetime and size.
    ///
    /// # Errors
    /// Returns the reason why the value is invalid.
    fn verify(wire: &Self::Wire, now: Now) -> Result<Self, InvalidValue>;
    /// Returns the wire form.
    fn wire(&self) -> Self::Wire;
    /// Returns the size of the wire form in bytes.
    fn wire_len(wire: &Self::Wire) -> usize;
    /// Returns the signer's node ID.
    fn signer(&self) -> NodeId;
    /// Returns whether the value matches `slot`.
    fn fits(&self, slot: &Slot) -> bool;
    /// Returns the sequence number.
    fn sequence(&self) -> Seq;
    /// Returns the number that tells the versions of a value apart in an offer.
    fn version(&self) -> u64 {
        self.sequence().0
    }
    /// Returns the signed expiry.
    fn expires(&self) -> Wall;
    /// Returns whether the value is valid at `now`.
    fn is_current(&self, now: Now) -> bool;
    /// Orders two values from the same signer; the greater one wins.
    fn precedence(&self, other: &Self) -> Ordering;
}

/// Returns whether a node ID matches `slot`.
#[must_use]
pub fn id_fits(id: &NodeId, slot: &Slot) -> bool {
    match slot.kind {
        Kind::Agent => *id == slot.key,
        Kind::Address => id.0[..15] == slot.key.0[..15],
        Kind::Name | Kind::Reference | Kind::Bound => false,
    }
}

/// A value stored by real nodes.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "most values are records, so boxing them would not save memory"
)]
pub enum Item {
    /// An agent's record.
    Agent(Record),
    /// A reference, bound or not.
    Reference(Arc<Reference>),
}

impl Item {
    /// Returns the agent record, if this is one.
    #[must_use]
    pub fn agent(self) -> Option<Record> {
        match self {
            Item::Agent(record) => Some(record),
            Item::Reference(_) => None,
        }
    }
}

impl From<Record> for Item {
    fn from(record: Record) -> Self {
        Item::Agent(record)
    }
}

impl Value for Record {
    type Wire = Arc<[u8]>;

    fn verify(wire: &Arc<[u8]>, now: Now) -> Result<Self, InvalidValue> {
        if wire.len() > CERTIFIED_RECORD_BYTES_MAX {
            return Err(InvalidValue::Malformed);
        }
        let parsed = UnverifiedRecord::parse(wire).map_err(|_| InvalidValue::Malformed)?;
        parsed.verify(now).map_err(|e| match e {
            RecordError::Signature { .. } => InvalidValue::Forged,
            _ => InvalidValue::Untimely,
        })
    }

    fn wire(&self) -> Arc<[u8]> {
        self.bytes().into()
    }

    fn wire_len(wire: &Arc<[u8]>) -> usize {
        wire.len()
    }

    fn signer(&self) -> NodeId {
        self.node_id()
    }

    fn fits(&self, slot: &Slot) -> bool {
        match slot.kind {
            Kind::Name => self.name.as_ref().is_some_and(|n| Slot::name(n) == *slot),
            _ => id_fits(&self.node_id(), slot),
        }
    }

    fn sequence(&self) -> Seq {
        self.sequence
    }

    fn expires(&self) -> Wall {
        self.expires
    }

    fn is_current(&self, now: Now) -> bool {
        self.check_lifetime(now).is_ok()
    }

    fn precedence(&self, other: &Self) -> Ordering {
        Record::precedence(self, other)
    }
}

fn verify_reference(wire: &[u8], now: Now) -> Result<Reference, InvalidValue> {
    if wire.len() > REFERENCE_BYTES_MAX {
        return Err(InvalidValue::Malformed);
    }
    Reference::verify(wire, now).map_err(|e| match e {
        ReferenceError::FromTheFuture { .. }
        | ReferenceError::Record(IpnsError::Expired { .. }) => InvalidValue::Untimely,
        ReferenceError::Record(IpnsError::Signature { .. })
        | ReferenceError::Binding
        | ReferenceError::OtherName => InvalidValue::Forged,
        _ => InvalidValue::Malformed,
    })
}

/// The first byte gives the kind: a COSE object starts with a tag, and a reference is a map.
impl Value for Item {
    type Wire = Arc<[u8]>;

    fn verify(wire: &Arc<[u8]>, now: Now) -> Result<Self, InvalidValue> {
        match wire.first() {
            Some(first) if first >> 5 == 5 => {
                verify_reference(wire, now).map(|r| Item::Reference(Arc::new(r)))
            }
            _ => <Record as Value>::verify(wire, now).map(Item::Agent),
        }
    }

    fn wire(&self) -> Arc<[u8]> {
        match self {
            Item::Agent(record) => record.wire(),
            Item::Reference(reference) => reference.to_bytes().into(),
        }
    }

    fn wire_len(wire: &Arc<[u8]>) -> usize {
        wire.len()
    }

    fn signer(&self) -> NodeId {
        match self {
            Item::Agent(record) => record.signer(),
            Item::Reference(reference) => reference.signer(),
        }
    }

    fn fits(&self, slot: &Slot) -> bool {
        match self {
            Item::Agent(record) => record.fits(slot),
            Item::Reference(reference) => Slot::reference(reference) == *slot,
        }
    }

    fn sequence(&self) -> Seq {
        match self {
            Item::Agent(record) => record.sequence,
            Item::Reference(reference) => Seq(reference.record.sequence),
        }
    }

    /// A thief could otherwise copy the sequence of a later key, and so stop its replication.
    fn version(&self) -> u64 {
        let generation = match self {
            Item::Agent(record) => record.generation(),
            Item::Reference(reference) => reference.generation(),
        };
        if generation == Generation::ROOT {
            return self.sequence().0;
        }
        let hash = Sha256::digest([generation.0, self.sequence().0].map(u64::to_be_bytes).concat());
        u64::from_be_bytes(hash[..8].try_into().expect("a hash has 32 bytes"))
    }

    fn expires(&self) -> Wall {
        match self {
            Item::Agent(record) => record.expires,
            Item::Reference(reference) => reference.record.ends(),
        }
    }

    fn is_current(&self, now: Now) -> bool {
        self.expires() > now.wall
            && !matches!(self, Item::Agent(record) if !Value::is_current(record, now))
    }

    fn precedence(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Item::Agent(a), Item::Agent(b)) => a.precedence(b),
            (Item::Reference(a), Item::Reference(b)) => a.precedence(b),
            // Records and references never share a slot.
            (Item::Agent(_), Item::Reference(_)) => Ordering::Less,
            (Item::Reference(_), Item::Agent(_)) => Ordering::Greater,
        }
    }
}
