//! The messages that negotiate port prediction and hop-limited punches (`spec/18-ports.md`).

use std::net::{Ipv4Addr, SocketAddrV4};

use homing_types::cbor::{self, CborError};
use minicbor::{Decode, Encode};

/// The maximum size of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = 128;

/// A negotiation message, carried in `Message::Port`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum PortMessage {
    /// Asks the peer to open mappings towards the sender's address.
    #[n(1)]
    Offer(#[n(0)] Offer),
    /// Reports that the symmetric side's sockets are open.
    #[n(2)]
    Ready(#[n(0)] Ready),
    /// Declines an offer.
    #[n(3)]
    No(#[n(0)] u64),
    /// Reports the loopback address of the dialling side's forwarder once a port pair is found.
    #[n(4)]
    Through(#[n(0)] ForwarderReady),
    /// Answers an offer when neither NAT is symmetric.
    #[n(5)]
    Accept(#[n(0)] Accept),
}

/// The responder's agreement to a hop-limited punch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Accept {
    /// The attempt ID from the offer.
    #[n(1)]
    pub attempt: u64,
    /// The external address of the responder's socket.
    #[n(2)]
    pub at: Ipv4Endpoint,
}

/// Begins an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Offer {
    /// A random attempt ID.
    #[n(1)]
    pub attempt: u64,
    /// A random secret that authenticates this attempt's probes.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub secret: [u8; 32],
    /// The external address of the sender's socket.
    #[n(3)]
    pub at: Ipv4Endpoint,
}

impl std::fmt::Debug for Offer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Offer {{ attempt: {:x}, at: {} }}", self.attempt, SocketAddrV4::from(self.at))
    }
}

/// The answer to an [`Offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ready {
    /// The attempt ID from the offer.
    #[n(1)]
    pub attempt: u64,
    /// The address of the sender's NAT.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub ip: [u8; 4],
}

/// The notice that the sender's forwarder is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ForwarderReady {
    /// The attempt ID from the offer.
    #[n(1)]
    pub attempt: u64,
    /// The forwarder's loopback address on the *sender's* machine.
    #[n(2)]
    pub entry: Ipv4Endpoint,
}

/// An IPv4 address and a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ipv4Endpoint {
    /// The IPv4 address.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub ip: [u8; 4],
    /// The UDP port.
    #[n(2)]
    pub port: u16,
}

impl From<SocketAddrV4> for Ipv4Endpoint {
    fn from(addr: SocketAddrV4) -> Self {
        Self { ip: addr.ip().octets(), port: addr.port() }
    }
}

impl From<Ipv4Endpoint> for SocketAddrV4 {
    fn from(place: Ipv4Endpoint) -> Self {
        Self::new(Ipv4Addr::from(place.ip), place.port)
    }
}

impl PortMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if the input is too long, is not deterministic CBOR or has an unknown type.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, MESSAGE_BYTES_MAX)
    }
}
