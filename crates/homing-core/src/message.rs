//! The mesh messages: one deterministic CBOR envelope each, at most 64 KiB, on `homing/mesh/1`.
//!
//! ```text
//! dialer                                   acceptor
//!   Hello {record, proof?}     ───────────►            first message both ways; others are not
//!                              ◄───────────  Hello      accepted until the peer is authenticated
//!   Trust {mine, yours}        ◄──────────►            both sides, on every new link and change
//!   Candidates {endpoint, …}   ◄──────────►            only between peers that trust each other
//!   Records · Ask/Answer · Watch · Ping/Pong/Pace · Echo/EchoReply · Dht · Gossip · Mail
//!   Reference · Audit · Port · Fleet · Availability · Keeper · Keys · Introduction
//!   Claim/ClaimGranted/ClaimRefused · DialBack/Reached · Moved · Bye
//! ```
//! Enum encoding: `[index, [fields…]]`; structs are integer-keyed maps. Unknown keys are skipped,
//! and a message with an unknown index is ignored. See `spec/04-mesh.md`.

use std::net::SocketAddr;

use homing_types::cbor::{self, CborError};
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::record::{socket_addr_bytes, socket_addr_from_bytes};
use homing_types::ticket::ShareSecret;
use homing_types::{InstanceId, Name, NodeId, Record, RelayRef, Service};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The version of all that daemons say to each other. Two that differ in it have no link.
///
/// Raise it with every change to a message, but keep the first three fields of [`Hello`]: from those,
/// both sides learn which of them must upgrade.
pub const MESH_VERSION: u32 = 3;

/// Adds a variant for each protocol. Its payload is opaque here, so unknown kinds cost nothing.
macro_rules! define_message {
    ($($(#[$doc:meta])* $variant:ident = $number:tt, $kind:tt, $module:ident::$part:ident;)*) => {
        /// One message between two nodes.
        #[derive(Clone, Debug, PartialEq, Encode, Decode)]
        pub enum Message {
            /// Identifies the sender; the first message from each side of a link.
            #[n(1)]
            Hello(#[n(0)] Hello),
            /// Pushes up to 32 changed agent records.
            #[n(2)]
            Records(#[n(0)] Vec<ByteVec>),
            /// Looks up a key or name.
            #[n(3)]
            Ask(#[n(0)] LookupRequest),
            /// Answers a lookup with zero or more records.
            #[n(4)]
            Answer(#[n(0)] LookupResponse),
            /// Subscribes to record changes of these nodes, replacing the previous list.
            #[n(5)]
            Watch(#[n(0)] Vec<NodeId>),
            /// The newest trust statements that the sender holds for both directions.
            #[n(6)]
            Trust(#[n(0)] TrustSync),
            /// Where a trusted peer may reach the sender directly.
            #[n(7)]
            Candidates(#[n(0)] Candidates),
            /// Probes whether the link is alive.
            #[n(8)]
            Ping(#[n(0)] u64),
            /// Answers a probe.
            #[n(9)]
            Pong(#[n(0)] u64),
            /// A user's ping, answered only if the grant covers it.
            #[n(10)]
            Echo(#[n(0)] u64),
            /// Answer to [`Message::Echo`].
            #[n(11)]
            EchoReply(#[n(0)] EchoReply),
            /// The sender is about to close this link, and why.
            #[n(12)]
            Bye(#[n(0)] ByeReason),
            /// Asks for this many milliseconds of silence before a probe, because many peers probe.
            #[n(24)]
            Pace(#[n(0)] u32),
            /// Presents the secret of an offer to lend a service. The answer repeats the number.
            #[n(25)]
            Claim(#[n(0)] u64, #[n(1)] ShareSecret),
            /// Says that the sender's grant includes this service.
            #[n(26)]
            ClaimGranted(#[n(0)] u64, #[n(1)] Service),
            /// Says why a claim has changed nothing.
            #[n(27)]
            ClaimRefused(#[n(0)] u64, #[n(1)] ClaimRefusal),
            /// Asks whether this endpoint of the sender answers a stranger at this address.
            #[n(29)]
            DialBack(#[n(0)] Socket, #[n(1)] InstanceId),
            /// Says that the receiver has answered there, to a socket that it had never sent to.
            #[n(30)]
            Reached(#[n(0)] Socket),
            /// Says that the receiver's packets now come from another address, and asks it to dial
            /// a link in place of this one.
            #[n(31)]
            Moved,
            $(
                $(#[$doc])*
                #[n($number)]
                $variant(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
            )*
        }

        impl Message {
            /// Returns the name used in counters and logs.
            #[must_use]
            pub fn kind(&self) -> &'static str {
                match self {
                    Message::Hello(_) => "hello",
                    Message::Records(_) => "records",
                    Message::Ask(_) => "ask",
                    Message::Answer(_) => "answer",
                    Message::Watch(_) => "watch",
                    Message::Trust(_) => "trust",
                    Message::Candidates(_) => "candidates",
                    Message::Ping(_) => "ping",
                    Message::Pong(_) => "pong",
                    Message::Echo(_) => "echo",
                    Message::EchoReply(_) => "echo_reply",
                    Message::Bye(_) => "bye",
                    Message::Pace(_) => "pace",
                    Message::Claim(..) => "claim",
                    Message::ClaimGranted(..) | Message::ClaimRefused(..) => "claim_reply",
                    Message::DialBack(..) | Message::Reached(_) => "dial_back",
                    Message::Moved => "moved",
                    $(Message::$variant(_) => $kind,)*
                }
            }
        }
    };
}

crate::agent::protocols::with_protocols!(define_message);

impl Message {
    /// Returns whether it only serves to check that the link works.
    #[must_use]
    pub fn is_liveness(&self) -> bool {
        matches!(self, Self::Ping(_) | Self::Pong(_) | Self::Pace(_))
    }
}

/// The first message on a link; its record authenticates the sender.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Hello {
    /// The sender's [`MESH_VERSION`].
    #[n(1)]
    pub version: u32,
    /// The sender's signed agent record. Either it or `proof` identifies this link's endpoint.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub record: Vec<u8>,
    /// COSE_Sign1 by the identity that binds the endpoint of this link to the record's instance;
    /// absent when the endpoint *is* the record's instance.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub proof: Option<Vec<u8>>,
    /// Whether the sender answers lookups from untrusted peers (relay, registry or DHT server).
    #[n(4)]
    pub public: Option<bool>,
    /// The sender's program version, for display.
    #[n(5)]
    pub software: Option<String>,
    /// Whether the sender is a DHT server (`true`) or client (`false`); absent if its DHT is off.
    #[n(6)]
    pub dht: Option<bool>,
    /// Marks a DHT-only link, which the sender does not probe and closes when idle.
    #[n(7)]
    pub brief: Option<bool>,
    /// Whether the sender is a gossip leaf, which takes no gossip and leaves it to public nodes to
    /// spread its record.
    #[n(8)]
    pub leaf: Option<bool>,
    /// A first [`Message::Pace`].
    #[n(12)]
    pub pace: Option<u32>,
    /// The address at which the sender sees the receiver. A sender that tells it also answers
    /// [`Message::DialBack`].
    #[n(13)]
    pub seen: Option<Socket>,
}

/// One UDP address, encoded as in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Socket(pub SocketAddr);

impl<C> Encode<C> for Socket {
    fn encode<W: minicbor::encode::Write>(
        &self,
        encoder: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.bytes(&socket_addr_bytes(&self.0))?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Socket {
    fn decode(
        decoder: &mut minicbor::Decoder<'b>,
        _: &mut C,
    ) -> Result<Self, minicbor::decode::Error> {
        let address = socket_addr_from_bytes(decoder.bytes()?).map(Self);
        address.ok_or_else(|| minicbor::decode::Error::message("an address has 6 or 18 bytes"))
    }
}

/// The payload of [`Hello::proof`].
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct EndpointProof {
    /// The instance listed in the record.
    #[n(1)]
    pub instance: InstanceId,
    /// The other endpoint key of the same run.
    #[n(2)]
    pub endpoint: InstanceId,
}

/// The key to look up.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum LookupKey {
    /// A full node ID.
    #[n(1)]
    NodeId(#[n(0)] NodeId),
    /// The 15 bytes of an address.
    #[n(2)]
    Address(#[cbor(n(0), with = "minicbor::bytes")] [u8; 15]),
    /// A claimed name.
    #[n(3)]
    Name(#[n(0)] Name),
}

impl LookupKey {
    /// Returns whether `record` matches this key.
    #[must_use]
    pub fn is_about(&self, record: &Record) -> bool {
        match self {
            LookupKey::NodeId(id) => record.node_id() == *id,
            LookupKey::Address(prefix) => record.node_id().0[..15] == *prefix,
            LookupKey::Name(name) => record.name.as_ref() == Some(name),
        }
    }
}

/// A lookup sent to a neighbour.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct LookupRequest {
    /// Chosen by the requester and echoed in the answer.
    #[n(1)]
    pub id: u32,
    /// The key to look up.
    #[n(2)]
    pub key: LookupKey,
    /// Asks a public DHT server to query the DHT for a requester that hides its address.
    #[n(3)]
    pub delegated: Option<bool>,
}

/// The answer to a [`LookupRequest`].
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct LookupResponse {
    /// The ID from the request.
    #[n(1)]
    pub id: u32,
    /// Up to 8 signed agent records; empty if none is known.
    #[n(2)]
    pub records: Vec<ByteVec>,
}

/// Trust statements of both directions, so that either side can recover what it lost.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct TrustSync {
    /// The sender's newest statement about the receiver.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub mine: Option<Vec<u8>>,
    /// The receiver's newest statement about the sender, as the sender holds it.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub yours: Option<Vec<u8>>,
}

/// In-band candidates: sent only to an endpoint that is known to be a trusted peer's.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Candidates {
    /// The endpoint that takes direct connections, and its proof as in [`Hello::proof`].
    #[n(1)]
    pub endpoint: InstanceId,
    /// COSE_Sign1 over [`EndpointProof`]; absent when `endpoint` is the record's instance.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub proof: Option<Vec<u8>>,
    /// Local and reflexive addresses, at most 16.
    #[cbor(
        n(3),
        encode_with = "homing_types::record::encode_direct",
        decode_with = "homing_types::record::decode_direct"
    )]
    pub direct: Vec<SocketAddr>,
    /// Relays at which `endpoint` listens.
    #[n(4)]
    pub relays: Vec<RelayRef>,
    /// The sender's NAT behaviour, used to explain relayed paths.
    #[n(5)]
    pub network: Network,
    /// The sender takes part in port prediction.
    #[n(6)]
    pub port_prediction: Option<bool>,
}

/// A node's measured network properties; an absent value is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Network {
    /// UDP over IPv4 reaches the outside.
    #[n(1)]
    pub udp_v4: Option<bool>,
    /// UDP over IPv6 reaches the outside.
    #[n(2)]
    pub udp_v6: Option<bool>,
    /// The NAT assigns a different public port to each destination ("symmetric").
    #[n(3)]
    pub mapping_varies: Option<bool>,
}

impl Network {
    /// Returns whether UDP to the relay was tried and failed.
    #[must_use]
    pub fn is_udp_blocked(self) -> bool {
        self.udp_v4 == Some(false) && self.udp_v6 != Some(true)
    }
}

/// Answer to a user's ping.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct EchoReply {
    /// The token of the [`Message::Echo`].
    #[n(1)]
    pub token: u64,
    /// The reason for a refusal; absent on success.
    #[n(2)]
    pub refused: Option<Refusal>,
}

/// The reason a node refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Refusal {
    /// There is no mutual trust.
    #[n(1)]
    NotTrusted,
    /// There is trust, but not for this service.
    #[n(2)]
    ScopeDenied,
    /// Trust has expired.
    #[n(3)]
    TrustExpired,
    /// Too many requests.
    #[n(4)]
    RateLimited,
    /// No such service or port is exposed.
    #[n(5)]
    NoSuchService,
}

/// The reason a lender refuses a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ClaimRefusal {
    /// It has no such offer.
    #[n(1)]
    Unknown,
    /// Another agent has claimed the offer.
    #[n(2)]
    Used,
    /// The offer or its grant has expired, or was ended.
    #[n(3)]
    Ended,
    /// A fleet's policy decides between the two.
    #[n(4)]
    Member,
    /// One statement cannot hold both the offer and the grant that is in force.
    #[n(5)]
    Conflict,
}

/// The reason a link is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ByeReason {
    /// The node is stopping.
    #[n(1)]
    Stopping,
    /// Another link between the same two instances is kept.
    #[n(2)]
    Duplicate,
    /// A newer record has replaced the receiver's instance.
    #[n(3)]
    Superseded,
    /// The receiver's record has a bad signature, has the wrong key or has expired.
    #[n(4)]
    RecordRefused,
    /// The receiver's record is dated in the future, so one of the clocks is wrong.
    #[n(5)]
    ClockSkew,
    /// The receiver broke the protocol.
    #[n(6)]
    Protocol,
    /// The link is no longer needed.
    #[n(7)]
    Idle,
    /// The peers differ in [`MESH_VERSION`].
    #[n(8)]
    Version,
    /// Too many links or messages.
    #[n(9)]
    Overload,
}

impl Message {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if the bytes are too long, not deterministic CBOR or not a known message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, MESSAGE_BYTES_MAX)
    }
}

impl ByeReason {
    /// Returns the name used in counters and logs.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            ByeReason::Stopping => "stopping",
            ByeReason::Duplicate => "duplicate",
            ByeReason::Superseded => "superseded",
            ByeReason::RecordRefused => "record_refused",
            ByeReason::ClockSkew => "clock_skew",
            ByeReason::Protocol => "protocol",
            ByeReason::Idle => "idle",
            ByeReason::Version => "version",
            ByeReason::Overload => "overload",
        }
    }
}
