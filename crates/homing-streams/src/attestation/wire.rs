//! Requests and replies on the built-in attestation service (`spec/21-attestation.md`).
//!
//! Each is a big-endian 32-bit length followed by deterministic CBOR.

use std::io;

use homing_types::attestation::{EvidenceKind, printable};
use homing_types::{Service, cbor};
use minicbor::{Decode, Encode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::streams::Stream;

const REQUEST_BYTES_MAX: usize = 4_096;
/// Enough for the largest statement.
pub const REPLY_BYTES_MAX: usize = 256 * 1_024 + 16;

/// A request from a trusted peer.
#[derive(Debug, Encode, Decode)]
pub enum Request {
    /// Asks for a statement that is bound to the nonce and this connection.
    #[n(1)]
    Challenge {
        /// The verifier's random value, which shows that the statement is fresh.
        #[cbor(n(0), with = "minicbor::bytes")]
        nonce: [u8; 32],
        /// The names of the kinds; unknown ones are ignored.
        #[n(1)]
        kinds: Vec<String>,
    },
    /// Asks the TPM to decrypt a credential.
    #[n(2)]
    Activate(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// Asks for the published statement with this digest.
    #[n(3)]
    Published(#[cbor(n(0), with = "minicbor::bytes")] [u8; 32]),
    /// Asks whether, and why, the caller is denied a service because of its evidence.
    #[n(4)]
    Explain(#[n(0)] Service),
    /// Reports the verdict on the answer to a challenge: why it is rejected, or an empty text.
    #[n(5)]
    Verdict(#[n(0)] String),
}

impl Request {
    /// Builds a request for evidence of these kinds, bound to `nonce`.
    pub fn challenge<'k>(
        nonce: [u8; 32],
        kinds: impl IntoIterator<Item = &'k EvidenceKind>,
    ) -> Self {
        Self::Challenge { nonce, kinds: kinds.into_iter().map(ToString::to_string).collect() }
    }
}

#[derive(Debug, Encode, Decode)]
enum Reply {
    #[n(1)]
    Done(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    #[n(2)]
    Refused(#[n(0)] String),
}

/// The requested bytes, or the reason for a refusal.
pub type Outcome = Result<Vec<u8>, String>;

/// Returns the reserved service on which agents exchange evidence.
pub fn service() -> Service {
    Service::ATTEST.parse().expect("a service name")
}

/// Sends a request and reads its reply.
pub async fn ask(stream: &mut Stream, request: &Request) -> io::Result<Outcome> {
    write(stream, cbor::encode(request)).await?;
    Ok(match read(stream, REPLY_BYTES_MAX).await? {
        Reply::Done(bytes) => Ok(bytes),
        Reply::Refused(reason) => Err(printable(&reason)),
    })
}

/// Reads and decodes one request of limited size.
pub async fn next_request(stream: &mut Stream) -> io::Result<Request> {
    read(stream, REQUEST_BYTES_MAX).await
}

/// Sends the result of a request, or the reason for refusing it.
pub async fn reply(stream: &mut Stream, outcome: Outcome) -> io::Result<()> {
    write(stream, cbor::encode(&outcome.map_or_else(Reply::Refused, Reply::Done))).await
}

async fn write(stream: &mut Stream, body: Vec<u8>) -> io::Result<()> {
    stream.write_all(&[&(body.len() as u32).to_be_bytes()[..], &body].concat()).await
}

async fn read<T: for<'b> Decode<'b, ()>>(stream: &mut Stream, bytes_max: usize) -> io::Result<T> {
    let len = stream.read_u32().await? as usize;
    if len > bytes_max {
        return Err(io::Error::other(format!("{len} bytes exceeds the limit of {bytes_max}")));
    }
    let mut body = vec![0; len];
    stream.read_exact(&mut body).await?;
    cbor::decode(&body, bytes_max).map_err(io::Error::other)
}
