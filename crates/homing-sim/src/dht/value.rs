//! Records and addresses for simulated nodes.
//!
//! [`Token`] replaces Ed25519 with a 64-bit checksum to keep large simulations fast. Security
//! scenarios use the real [`Record`]. Both implement [`SimValue`].

use std::cmp::Ordering;
use std::time::Duration;

use homing_dht::contact::id_prefix;
use homing_dht::value::id_fits;
use homing_dht::{InvalidValue, Kind, Locator, Slot, Value};
use homing_types::{AgentRecord, IdentityKey, InstanceId, Name, NodeId, Now, Record, Seq, Wall};

use crate::world::Random;

/// Size of a typical signed record with a name, a relay and a few tags.
const RECORD_BYTES_TYPICAL: usize = 350;
/// Instance key and IPv4 address of a contact, in bytes.
const PLACE_BYTES: usize = 34 + 7;
const LIFE: Duration = Duration::from_secs(24 * 3_600);

pub(crate) type Contact = homing_dht::Contact<SimLocator>;

/// A simulated node's handle and its /24 (0: exempt from caps).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SimLocator {
    /// Index of the node in its world.
    pub handle: u32,
    /// The node's /24 subnet.
    pub group: u32,
}

impl Locator for SimLocator {
    fn group(&self) -> Option<u64> {
        (self.group != 0).then(|| u64::from(self.group))
    }

    fn wire_len(&self) -> usize {
        PLACE_BYTES
    }
}

/// A value that the simulator can sign and forge.
pub(crate) trait SimValue: Value {
    /// The signing key.
    type Key: Clone;
    /// Generates a random key.
    fn key(random: &mut Random) -> Self::Key;
    /// Generates a key whose ID shares `bits` leading bits with `near`, by brute force for real
    /// keys.
    fn key_near(near: &NodeId, bits: usize, random: &mut Random) -> Self::Key;
    /// Returns a key's node ID.
    fn id(key: &Self::Key) -> NodeId;
    /// Creates a value signed by `key`.
    fn mint(key: &Self::Key, sequence: Seq, wall: Wall) -> Self;
    /// Creates a signed value that claims a name.
    fn claim(key: &Self::Key, name: &Name, sequence: Seq, wall: Wall) -> Self;
    /// Creates a forgery that fails verification.
    fn forge(id: NodeId, attacker: &Self::Key, wall: Wall) -> Self::Wire;
}

/// A simulated record that is cheap to verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    signer: NodeId,
    sequence: Seq,
    issued: Wall,
    expires: Wall,
    /// The prefix of the claimed name's slot, or zero for no claim.
    claims: u64,
    pub seal: u64,
}

impl Token {
    /// Returns a copy that fails verification.
    pub(crate) fn corrupted(self) -> Self {
        Self { seal: self.seal ^ 1, ..self }
    }

    fn seal_of(&self) -> u64 {
        let signer = self.signer.0.as_chunks().0.iter().map(|word| u64::from_be_bytes(*word));
        let parts = signer.chain([self.sequence.0, self.issued.0, self.expires.0, self.claims]);
        parts.fold(0x5851_f42d_4c95_7f2d, |seal, part| {
            let mixed = (seal ^ part).wrapping_mul(0x2545_f491_4f6c_dd1d);
            mixed ^ (mixed >> 31)
        })
    }
}

impl Value for Token {
    type Wire = Token;

    fn verify(wire: &Token, now: Now) -> Result<Self, InvalidValue> {
        if wire.seal != wire.seal_of() {
            return Err(InvalidValue::Forged);
        }
        if wire.is_current(now) { Ok(*wire) } else { Err(InvalidValue::Untimely) }
    }

    fn wire(&self) -> Token {
        *self
    }

    fn wire_len(_: &Token) -> usize {
        RECORD_BYTES_TYPICAL
    }

    fn signer(&self) -> NodeId {
        self.signer
    }

    fn fits(&self, slot: &Slot) -> bool {
        match slot.kind {
            Kind::Name => self.claims != 0 && self.claims == id_prefix(&slot.key),
            _ => id_fits(&self.signer, slot),
        }
    }

    fn sequence(&self) -> Seq {
        self.sequence
    }

    fn expires(&self) -> Wall {
        self.expires
    }

    fn is_current(&self, now: Now) -> bool {
        self.expires > now.wall && self.issued <= now.wall.after(Duration::from_secs(600))
    }

    fn precedence(&self, other: &Self) -> Ordering {
        self.sequence.cmp(&other.sequence)
    }
}

/// Returns `id` with the leading `bits` of `near`.
fn with_prefix(mut id: NodeId, near: &NodeId, bits: usize) -> NodeId {
    for bit in 0..bits {
        let mask = 0x80 >> (bit % 8);
        id.0[bit / 8] = (id.0[bit / 8] & !mask) | (near.0[bit / 8] & mask);
    }
    id
}

impl SimValue for Token {
    type Key = NodeId;

    fn key(random: &mut Random) -> NodeId {
        NodeId(random.bytes())
    }

    fn key_near(near: &NodeId, bits: usize, random: &mut Random) -> NodeId {
        with_prefix(Self::key(random), near, bits)
    }

    fn id(key: &NodeId) -> NodeId {
        *key
    }

    fn mint(key: &NodeId, sequence: Seq, wall: Wall) -> Self {
        let expires = wall.after(LIFE);
        let token = Self { signer: *key, sequence, issued: wall, expires, claims: 0, seal: 0 };
        Self { seal: token.seal_of(), ..token }
    }

    fn claim(key: &NodeId, name: &Name, sequence: Seq, wall: Wall) -> Self {
        let claims = id_prefix(&Slot::name(name).key);
        let token = Self { claims, ..Self::mint(key, sequence, wall) };
        Self { seal: token.seal_of(), ..token }
    }

    fn forge(id: NodeId, _: &NodeId, wall: Wall) -> Token {
        Self::mint(&id, Seq(u64::MAX), wall).corrupted()
    }
}

impl SimValue for Record {
    type Key = IdentityKey;

    fn key(random: &mut Random) -> IdentityKey {
        IdentityKey::from_seed(random.bytes())
    }

    fn key_near(near: &NodeId, bits: usize, random: &mut Random) -> IdentityKey {
        loop {
            let key = Self::key(random);
            if with_prefix(key.node_id(), near, bits) == key.node_id() {
                return key;
            }
        }
    }

    fn id(key: &IdentityKey) -> NodeId {
        key.node_id()
    }

    fn mint(key: &IdentityKey, sequence: Seq, wall: Wall) -> Self {
        let record = AgentRecord::new(key.public(), InstanceId([7; 32]), sequence, wall);
        record.sign(key).expect("a minimal record is within bounds")
    }

    fn claim(key: &IdentityKey, name: &Name, sequence: Seq, wall: Wall) -> Self {
        let mut record = AgentRecord::new(key.public(), InstanceId([7; 32]), sequence, wall);
        record.name = Some(name.clone());
        record.sign(key).expect("a record with a name is within bounds")
    }

    /// Returns a record with the maximum sequence and a corrupted signature.
    fn forge(_: NodeId, attacker: &IdentityKey, wall: Wall) -> Self::Wire {
        let mut bytes = Self::mint(attacker, Seq(u64::MAX), wall).bytes().to_vec();
        if let Some(last) = bytes.last_mut() {
            *last ^= 1;
        }
        bytes.into()
    }
}
