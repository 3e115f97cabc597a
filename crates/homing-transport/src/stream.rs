//! The header and reply that open an application stream on `homing/stream/1`.
//!
//! ```text
//! opener                                     host
//!   length u32 BE ‖ {1 service, …}    ─────►      first on every bidirectional stream
//!   first bytes, perhaps              ─────►      not read before the stream is accepted
//!                                     ◄─────      length u32 BE ‖ {1 refused?, 2 protocol?, …}
//!   bytes                             ◄────►      bytes
//! ```
//! Both are deterministic CBOR maps of at most [`HEADER_BYTES_MAX`] bytes, and unknown keys are
//! skipped. A refused stream never reaches the application.

use std::time::Duration;

use homing_api::streams::{Handling, Protocol, Reads};
use homing_core::io::DialError;
use homing_core::message::Refusal;
use homing_os::task;
use homing_types::cbor::{self, CborError};
use homing_types::{InstanceId, Service};
use iroh::endpoint::{Connection, ReadError, ReadExactError, RecvStream, SendStream, VarInt};
use minicbor::{Decode, Encode};
use tracing::Span;

use crate::early::Promises;
use crate::in_use;
use crate::reset::ResetCause;

/// The maximum size of a header or reply, excluding the length prefix.
pub const HEADER_BYTES_MAX: usize = 1_024;
/// Error code of both halves of a refused or abandoned stream.
pub(crate) const RESET_REFUSED: VarInt = VarInt::from_u32(1);
/// The error code for connections that are closed when trust ends.
pub(crate) const CLOSE_SEVERED: VarInt = VarInt::from_u32(0x100);

/// The request that opens a stream.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Header {
    #[n(1)]
    pub(crate) service: Service,
    #[n(2)]
    continues: Option<bool>,
    #[n(3)]
    is_for_tag: Option<bool>,
}

impl Header {
    /// Creates a header. A draining host may accept a stream that `continues` its work.
    pub fn new(service: Service, continues: bool) -> Self {
        Self { service, continues: continues.then_some(true), is_for_tag: None }
    }

    /// Says whether the caller can turn to another member of a tag.
    #[must_use]
    pub fn for_tag(self, is_for_tag: bool) -> Self {
        Self { is_for_tag: is_for_tag.then_some(true), ..self }
    }

    /// Decodes a header.
    ///
    /// # Errors
    /// If the input is too long, is not deterministic CBOR, or has the wrong shape.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        cbor::decode(bytes, HEADER_BYTES_MAX)
    }
}

/// The host's answer to a header.
#[derive(Clone, Copy, Debug, Default, Encode, Decode)]
#[cbor(map)]
struct Reply {
    #[n(1)]
    refused: Option<Refusal>,
    #[n(2)]
    protocol: Option<u32>,
    #[n(3)]
    draining: Option<bool>,
    #[n(4)]
    promise_ms: Option<u32>,
    #[n(7)]
    sticky: Option<bool>,
    #[n(8)]
    reads: Option<u32>,
    #[n(9)]
    restarting: Option<bool>,
    #[n(16)]
    peer_timeout_s: Option<u32>,
}

impl Reply {
    fn refusal(why: Refusal) -> Self {
        Self { refused: Some(why), ..Self::default() }
    }

    fn draining() -> Self {
        Self { draining: Some(true), ..Self::default() }
    }

    fn restarting() -> Self {
        Self { restarting: Some(true), ..Self::default() }
    }

    fn speaking(self, protocol: Protocol) -> Self {
        let known = PROTOCOLS.iter().find(|(_, p)| *p == protocol);
        Self { protocol: known.map(|(number, _)| *number), ..self }
    }

    /// Returns the announced protocol, or raw bytes if it is unknown.
    fn speaks(self) -> Protocol {
        let known = PROTOCOLS.iter().find(|(number, _)| Some(*number) == self.protocol);
        known.map_or_default(|(_, protocol)| *protocol)
    }

    fn handling(self, protocol: Protocol) -> Handling {
        let stated = READS.iter().find(|(number, _)| Some(*number) == self.reads);
        let reads = match stated {
            Some((_, reads)) => *reads,
            None if protocol == Protocol::Http => Reads::Http,
            None => Reads::Nothing,
        };
        Handling {
            is_sticky: self.sticky == Some(true),
            reads,
            peer_timeout_s: self.peer_timeout_s,
        }
    }
}

/// What a host says when it accepts a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acceptance {
    pub(crate) protocol: Protocol,
    /// For how long it will answer further headers.
    pub(crate) promise: Duration,
    /// How the host treats the service.
    pub handling: Handling,
}

/// Reads a host's answer.
///
/// # Errors
/// If the host has refused the stream, or its answer is invalid.
pub fn read_reply(bytes: &[u8]) -> Result<Acceptance, StreamError> {
    let reply = cbor::decode(bytes, HEADER_BYTES_MAX);
    match reply.map_err(|e| StreamError::Broken(e.to_string()))? {
        Reply { restarting: Some(true), .. } => Err(StreamError::Restarting),
        Reply { draining: Some(true), .. } => Err(StreamError::Draining),
        Reply { refused: Some(why), .. } => Err(StreamError::Refused(why)),
        reply @ Reply { promise_ms, .. } => {
            let protocol = reply.speaks();
            Ok(Acceptance {
                protocol,
                promise: Duration::from_millis(promise_ms.unwrap_or(0).into()),
                handling: reply.handling(protocol),
            })
        }
    }
}

/// The protocol numbers of `spec/06-stream.md`.
const PROTOCOLS: [(u32, Protocol); 3] =
    [(1, Protocol::Http), (2, Protocol::Sessions), (3, Protocol::Datagrams)];
/// The numbers of the requests that a host reads.
const READS: [(u32, Reads); 2] = [(1, Reads::Http), (2, Reads::Mcp)];

/// An accepted stream.
#[derive(Debug)]
pub struct OpenedStream {
    /// The sending half.
    pub send: SendStream,
    /// The receiving half.
    pub recv: RecvStream,
    /// The service's protocol.
    pub protocol: Protocol,
    /// The underlying connection, for datagrams.
    pub connection: Connection,
}

/// The reason a stream failed to open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// The target has no endpoint or address.
    #[error("there is no address to open a stream to")]
    NoAddress,
    /// The peer did not respond.
    #[error("the peer cannot be reached: {0}")]
    Unreachable(String),
    /// The peer refused the stream.
    #[error("the peer refused the stream: {0:?}")]
    Refused(Refusal),
    /// The peer is about to stop, and takes no new streams.
    #[error("the peer is draining")]
    Draining,
    /// The program that served the service has just ended, and may come back.
    #[error("the peer's program is restarting")]
    Restarting,
    /// The connection or the stream broke before the answer.
    #[error("the stream broke: {0}")]
    Broken(String),
    /// The peer accepted the stream but reset it before its reply was read.
    #[error("{}", .0.error())]
    Reset(ResetCause),
}

impl From<DialError> for StreamError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::NoAddress | DialError::Myself => StreamError::NoAddress,
            DialError::OtherKey => {
                StreamError::Unreachable("it has restarted, or another node has its address".into())
            }
            DialError::ClockSkew { .. } => StreamError::Unreachable("a clock is wrong".into()),
            DialError::Unreachable(reason) | DialError::Relay(reason) => {
                StreamError::Unreachable(reason)
            }
        }
    }
}

/// A peer's request to open a stream. Dropping it refuses it with `NoSuchService`.
#[derive(Debug)]
pub struct IncomingStream {
    /// The peer's authenticated endpoint key.
    pub endpoint: InstanceId,
    /// The service that it asks for.
    pub service: Service,
    /// Whether the peer can turn to another member of a tag.
    pub is_for_tag: bool,
    continues: bool,
    halves: Option<(SendStream, RecvStream)>,
    connection: Connection,
    promises: Promises,
    /// The answer, if the stream is accepted.
    reply: Reply,
    span: Span,
}

impl IncomingStream {
    pub(crate) fn new(
        endpoint: InstanceId,
        header: Header,
        connection: Connection,
        (send, recv): (SendStream, RecvStream),
        promises: Promises,
        span: Span,
    ) -> Self {
        let halves = Some((send, recv));
        let continues = header.continues == Some(true);
        Self {
            endpoint,
            service: header.service,
            is_for_tag: header.is_for_tag == Some(true),
            continues,
            halves,
            connection,
            promises,
            reply: Reply::default(),
            span,
        }
    }

    /// Returns whether the peer says that the stream continues work that this agent has begun.
    pub fn continues(&self) -> bool {
        self.continues
    }

    /// Returns the stream's span in the log.
    pub fn span(&self) -> Span {
        self.span.clone()
    }

    /// Resolves when the peer no longer waits for the answer.
    pub fn abandoned(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.halves.as_ref().expect("taken only by the answer").0.stopped();
        async move { drop(stopped.await) }
    }

    /// Lets the peer's next streams bring their first bytes, once this one is accepted.
    pub fn promise_answers(&mut self) {
        let promise = self.promises.make(in_use::rtt(&self.connection));
        self.reply.promise_ms = Some(promise.as_millis() as u32);
    }

    /// Tells the peer how the service is treated, once the stream is accepted.
    pub fn announce(&mut self, handling: Handling) {
        let known = READS.iter().find(|(_, reads)| *reads == handling.reads);
        self.reply.reads = known.map(|(number, _)| *number);
        self.reply.sticky = handling.is_sticky.then_some(true);
        self.reply.peer_timeout_s = handling.peer_timeout_s;
    }

    /// Accepts the stream and announces the service's protocol.
    ///
    /// # Errors
    /// [`StreamError::Broken`] if the peer has disconnected.
    pub async fn accept(mut self, protocol: Protocol) -> Result<OpenedStream, StreamError> {
        let (mut send, recv) = self.halves.take().expect("taken only here and on drop");
        let reply = self.reply.speaking(protocol);
        write_frame(&mut send, &cbor::encode(&reply)).await?;
        Ok(OpenedStream { send, recv, protocol, connection: self.connection.clone() })
    }

    /// Refuses the stream with a reason.
    pub fn refuse(mut self, why: Refusal) {
        self.send_refusal(Reply::refusal(why));
    }

    /// Refuses the stream because this agent is draining, so that the caller goes elsewhere.
    pub fn refuse_draining(mut self) {
        self.send_refusal(Reply::draining());
    }

    /// Refuses the stream because the service's program may be restarting, so that the caller waits.
    pub fn refuse_restarting(mut self) {
        self.send_refusal(Reply::restarting());
    }

    fn send_refusal(&mut self, reply: Reply) {
        let Some((mut send, mut recv)) = self.halves.take() else { return };
        recv.stop(RESET_REFUSED).ok();
        task::spawn(async move {
            let reply = cbor::encode(&reply);
            if write_frame(&mut send, &reply).await.is_ok() && send.finish().is_ok() {
                // Keeps the half alive until the answer has arrived or the connection ended.
                send.stopped().await.ok();
            }
        });
    }
}

impl Drop for IncomingStream {
    fn drop(&mut self) {
        if self.halves.is_some() && tokio::runtime::Handle::try_current().is_ok() {
            self.send_refusal(Reply::refusal(Refusal::NoSuchService));
        }
    }
}

/// Writes `length u32 BE ‖ bytes`.
pub(crate) async fn write_frame(send: &mut SendStream, bytes: &[u8]) -> Result<(), StreamError> {
    let mut frame = Vec::with_capacity(bytes.len() + 4);
    frame.extend((bytes.len() as u32).to_be_bytes());
    frame.extend(bytes);
    send.write_all(&frame).await.map_err(|e| StreamError::Broken(e.to_string()))
}

/// Reads `length u32 BE ‖ bytes`, at most [`HEADER_BYTES_MAX`].
pub(crate) async fn read_frame(recv: &mut RecvStream) -> Result<Vec<u8>, StreamError> {
    let broken = |error| match error {
        ReadExactError::ReadError(ReadError::Reset(code))
            if ResetCause::from_code(code) != ResetCause::Aborted =>
        {
            StreamError::Reset(ResetCause::from_code(code))
        }
        ReadExactError::ReadError(ReadError::Reset(_)) => {
            StreamError::Broken("the peer aborted it".into())
        }
        other => StreamError::Broken(other.to_string()),
    };
    let mut length = [0; 4];
    recv.read_exact(&mut length).await.map_err(broken)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > HEADER_BYTES_MAX {
        return Err(StreamError::Broken(format!("the header is too long ({length} bytes)")));
    }
    let mut bytes = vec![0; length];
    recv.read_exact(&mut bytes).await.map_err(broken)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_header_and_answer_are_pinned() {
        let header = Header::new("mcp".parse().unwrap(), false);
        assert_eq!(cbor::encode(&header), [0xa1, 0x01, 0x63, b'm', b'c', b'p']);
        assert_eq!(Header::decode(&cbor::encode(&header)).unwrap(), header);
        let continuing = cbor::encode(&Header::new(header.service.clone(), true));
        assert_eq!(continuing, [0xa2, 0x01, 0x63, b'm', b'c', b'p', 0x02, 0xf5]);
        assert_eq!(cbor::encode(&Reply::default().speaking(Protocol::Bytes)), [0xa0]);
        assert_eq!(cbor::encode(&Reply::default().speaking(Protocol::Http)), [0xa1, 0x02, 0x01]);
        assert_eq!(read_reply(&[0xa1, 0x02, 0x01]).unwrap().protocol, Protocol::Http);
        assert_eq!(read_reply(&[0xa1, 0x02, 0x02]).unwrap().protocol, Protocol::Sessions);
        assert_eq!(read_reply(&[0xa1, 0x02, 0x03]).unwrap().protocol, Protocol::Datagrams);
        // A protocol from a later version.
        assert_eq!(read_reply(&[0xa1, 0x02, 0x07]).unwrap().protocol, Protocol::Bytes);
        let promising = [0xa1, 0x04, 0x18, 100];
        assert_eq!(read_reply(&promising).unwrap().promise, Duration::from_millis(100));
        assert_eq!(read_reply(&[0xa1, 0x02, 0x01]).unwrap().handling.reads, Reads::Http);
        let handling = read_reply(&[0xa2, 0x07, 0xf5, 0x08, 0x02]).unwrap().handling;
        assert_eq!(handling, Handling { is_sticky: true, reads: Reads::Mcp, peer_timeout_s: None });
        let no = Reply::refusal(Refusal::ScopeDenied);
        assert_eq!(cbor::encode(&no), [0xa1, 0x01, 0x02]);
        assert_eq!(
            read_reply(&[0xa1, 0x01, 0x02]),
            Err(StreamError::Refused(Refusal::ScopeDenied))
        );
        let draining = cbor::encode(&Reply::draining());
        assert_eq!(draining, [0xa1, 0x03, 0xf5]);
        assert_eq!(read_reply(&draining), Err(StreamError::Draining));
        assert_eq!(read_reply(&cbor::encode(&Reply::restarting())), Err(StreamError::Restarting));
    }

    #[test]
    fn perturbed_headers_never_panic() {
        let good = cbor::encode(&Header::new("mcp".parse().unwrap(), false));
        for at in 0..good.len() {
            for byte in 0..=u8::MAX {
                let mut bad = good.clone();
                bad[at] = byte;
                Header::decode(&bad).ok();
                read_reply(&bad[..at]).ok();
            }
        }
        assert!(Header::decode(&[0; HEADER_BYTES_MAX + 1]).is_err());
    }
}
