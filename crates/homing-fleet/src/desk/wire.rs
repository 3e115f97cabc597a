//! The messages between a signer and a relay's desk.

use homing_core::io::Presence;
use homing_types::fleet::limits::{LEDGER_BYTES_MAX, NOTICE_BYTES_MAX, NOTICES_MAX, SNAPSHOTS_MAX};
use homing_types::fleet::{FleetId, NoticeId};
use homing_types::{IdentityKey, NodeId, PublicKey, Wall, cbor, sign1};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The path at which a relay takes a [`Request`].
pub const PATH: &str = "/.well-known/homing/fleet";
/// The size limit of a request. Anyone can send one, so it is well below that of a ledger.
pub const REQUEST_BYTES_MAX: usize = 512 * 1_024;
/// The size limit of a reply, which may hold a whole ledger.
pub const REPLY_BYTES_MAX: usize = 8 * 1_024 * 1_024;
/// The size of the notices that one request publishes.
pub const BATCH_BYTES_MAX: usize = 256 * 1_024;
/// The notices that may prove a key; a relay verifies them before it knows who is asking.
pub const AUTHORITY_MAX: usize = 128;
/// The members in one reply.
pub const PAGE_MEMBERS_MAX: usize = 512;
const PROOF_BYTES_MAX: usize = 256;
const AAD: &[u8] = b"homing fleet desk v1";

const _: () = assert!(LEDGER_BYTES_MAX + (SNAPSHOTS_MAX + 2) * NOTICE_BYTES_MAX < REPLY_BYTES_MAX);

/// What a signer asks of a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// Asks for the keys with which the relay would confirm members.
    #[n(1)]
    Confirmers,
    /// Publishes notices and confirmations, and asks for the notices that the signer lacks.
    #[n(2)]
    Sync {
        /// The signer's right to ask.
        #[n(0)]
        credential: Credential,
        /// The IDs of the signer's notices.
        #[n(1)]
        have: Vec<NoticeId>,
        /// What to publish.
        #[n(2)]
        notices: Vec<ByteVec>,
    },
    /// Asks for the members with greater node IDs.
    #[n(3)]
    Members(#[n(0)] Credential, #[n(1)] NodeId),
    /// Declares the list of members complete, and asks for the notices other than these.
    #[n(4)]
    Complete(#[n(0)] Credential, #[n(1)] Vec<NoticeId>),
}

/// A signed [`Proof`], and the notices that give its key authority, which the relay may lack.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Credential {
    /// The signed proof.
    #[n(0)]
    pub proof: ByteVec,
    /// Rotations, delegations and dismissals.
    #[n(1)]
    pub authority: Vec<ByteVec>,
}

/// A relay's answer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    /// The relay's keys, in the order in which to trust them.
    #[n(1)]
    Confirmers(#[n(0)] Vec<PublicKey>),
    /// The state of the fleet, after the request's notices.
    #[n(2)]
    State(#[n(0)] State),
    /// A page of members. A full one means that more may follow.
    #[n(3)]
    Members(#[n(0)] Vec<Member>),
    /// The proof's time is too far from the relay's, which is this.
    #[n(4)]
    Clock(#[n(0)] Wall),
    /// The relay does not carry the fleet.
    #[n(5)]
    UnknownFleet,
    /// The key may not sign for the fleet.
    #[n(6)]
    UnknownKey,
}

/// What a relay knows of a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct State {
    /// The IDs of all its notices.
    #[n(1)]
    pub ids: Vec<NoticeId>,
    /// Those that the signer lacks.
    #[n(2)]
    pub notices: Vec<ByteVec>,
    /// The connected nodes that have the same notices.
    #[n(3)]
    pub synced: u32,
    /// All connected nodes that follow the fleet.
    #[n(4)]
    pub connected: u32,
    /// Whether the relay may lack members.
    #[n(5)]
    pub is_incomplete: bool,
}

/// One member in a reply.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Member {
    /// Its signed membership.
    #[n(1)]
    pub membership: ByteVec,
    /// A signed confirmation that it does not use yet.
    #[n(2)]
    pub pending: Option<ByteVec>,
    /// Whether its name refers to it.
    #[n(3)]
    pub holds_name: bool,
    /// The relay's observations.
    #[n(4)]
    pub presence: Presence,
}

impl Request {
    /// Decodes a request, unless it is malformed or exceeds a limit.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, REQUEST_BYTES_MAX).ok().filter(|request| match request {
            Self::Confirmers => true,
            Self::Sync { credential, have, .. } | Self::Complete(credential, have) => {
                credential.authority.len() <= AUTHORITY_MAX
                    && have.len() <= NOTICES_MAX + SNAPSHOTS_MAX
            }
            Self::Members(credential, _) => credential.authority.len() <= AUTHORITY_MAX,
        })
    }
}

impl Reply {
    /// Decodes a reply, unless it is malformed or exceeds a limit.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, REPLY_BYTES_MAX).ok().filter(|reply| match reply {
            Self::Members(page) => page.len() <= PAGE_MEMBERS_MAX,
            Self::State(state) => state.notices.len() <= NOTICES_MAX + SNAPSHOTS_MAX,
            _ => true,
        })
    }
}

/// A statement that its sender has a key at this time.
#[derive(Debug, Encode, Decode)]
#[cbor(map)]
pub struct Proof {
    /// The fleet that it asks about.
    #[n(1)]
    pub fleet: FleetId,
    /// The key that signed the statement.
    #[n(2)]
    pub key: PublicKey,
    /// When it was signed.
    #[n(3)]
    pub signed: Wall,
}

impl Proof {
    /// Signs a statement.
    #[must_use]
    pub fn sign(now: Wall, fleet: FleetId, key: &IdentityKey) -> ByteVec {
        let proof = Self { fleet, key: key.public(), signed: now };
        sign1::sign_with_aad(key, AAD, &cbor::encode(&proof)).into()
    }

    /// Verifies the signature, but not the key's authority or the time.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (payload, signature) = sign1::parse(bytes, PROOF_BYTES_MAX).ok()?;
        let proof: Self = cbor::decode(payload, PROOF_BYTES_MAX).ok()?;
        sign1::verify_with_aad(&proof.key, AAD, payload, &signature).then_some(proof)
    }
}
