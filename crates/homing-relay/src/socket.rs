//! One client's WebSocket, with the limits that keep it from harming the relay or other clients.
//!
//! `tokio-websockets` queues a pong for every ping without limit. iroh-relay guards against that,
//! and refuses text, only in a wrapper that its embedders cannot construct.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, Sink, SinkExt, Stream, StreamExt};
use hyper::header::HeaderValue;
use iroh_relay::ExportKeyingMaterial;
use iroh_relay::protos::common::FrameType;
use iroh_relay::protos::handshake::{self, RelayUrls, SuccessfulAuthentication};
use iroh_relay::protos::relay::MAX_PACKET_SIZE;
use iroh_relay::protos::streams::StreamError;
use tokio::time::{Sleep, sleep};
use tokio_websockets::{Limits, Message, ServerBuilder, WebSocketStream};

use crate::throttle::Throttle;

/// The frame that tells a client that it is being throttled: `Status(RateLimited)`.
const RATE_LIMITED: [u8; 2] = [FrameType::Status as u8, 2];
const DENIAL: u8 = FrameType::ServerDeniesAuth as u8;
/// The reason for denying a client whose signature does not cover the relay's URL.
const OTHER_URL: &str = "the relay has another URL; give it this one as --public-url, or use the \
    one that `homing relay serve` prints; for a fleet, on the machine with the fleet key: homing \
    fleet relay add URL";

/// A stream and sink of relay protocol frames.
pub(crate) struct ClientSocket {
    socket: WebSocketStream<Throttle>,
    is_authenticating: bool,
    /// Whether the client has yet to be told if it exceeds its rate.
    reports_throttling: bool,
    /// Whether a pong or a status waits to be written. Nothing is read until it is.
    owes_reply: bool,
    write_timeout: Duration,
    /// Runs while a write is blocked.
    write_deadline: Option<Pin<Box<Sleep>>>,
}

impl ClientSocket {
    /// Wraps a connection that has been upgraded.
    pub(crate) fn new(io: Throttle, write_timeout: Duration) -> Self {
        // A forwarded frame is as long as the one that was received.
        let limits = Limits::default().max_payload_len(Some(MAX_PACKET_SIZE));
        Self {
            socket: ServerBuilder::new().limits(limits).serve(io),
            is_authenticating: false,
            reports_throttling: false,
            owes_reply: false,
            write_timeout,
            write_deadline: None,
        }
    }

    /// Has the client prove its key, with `proof` of its TLS session or by signing one of `urls`.
    pub(crate) async fn authenticate(
        &mut self,
        proof: Option<HeaderValue>,
        urls: &RelayUrls,
    ) -> Result<SuccessfulAuthentication, handshake::Error> {
        self.is_authenticating = true;
        let client = handshake::serverside_url_bound(self, proof, urls).await;
        self.is_authenticating = false;
        client
    }

    /// Tells the client once when it exceeds its rate. Call this after the handshake.
    pub(crate) fn report_throttling(&mut self) {
        self.reports_throttling = true;
    }

    /// Turns a write that stays blocked for too long into an error.
    fn with_deadline(
        &mut self,
        cx: &mut Context<'_>,
        write: Poll<Result<(), tokio_websockets::Error>>,
    ) -> Poll<Result<(), StreamError>> {
        if write.is_ready() {
            self.write_deadline = None;
            return write.map_err(StreamError::from_std);
        }
        let limit = self.write_timeout;
        let deadline = self.write_deadline.get_or_insert_with(|| Box::pin(sleep(limit)));
        deadline.poll_unpin(cx).map(|()| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
    }
}

impl Stream for ClientSocket {
    type Item = Result<Bytes, StreamError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if self.socket.get_ref().was_exceeded && std::mem::take(&mut self.reports_throttling) {
                self.start_send_unpin(Bytes::from_static(&RATE_LIMITED))?;
                self.owes_reply = true;
            }

            // Nothing is read until the reply is out, so a client that pings without reading cannot
            // make pongs pile up.
            if self.owes_reply {
                ready!(self.poll_flush_unpin(cx))?;
                self.owes_reply = false;
            }

            let Some(message) = ready!(self.socket.poll_next_unpin(cx)) else {
                return Poll::Ready(None);
            };
            let message = message.map_err(StreamError::from_std)?;
            if message.is_text() {
                return Poll::Ready(Some(Err("the relay protocol has no text messages".into())));
            }
            if message.is_close() {
                return Poll::Ready(None);
            }

            // The WebSocket library has queued the pong.
            self.owes_reply |= message.is_ping();
            if message.is_binary() {
                return Poll::Ready(Some(Ok(message.into_payload().into())));
            }
        }
    }
}

impl Sink<Bytes> for ClientSocket {
    type Error = StreamError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let write = self.socket.poll_ready_unpin(cx);
        self.with_deadline(cx, write)
    }

    fn start_send(mut self: Pin<&mut Self>, mut frame: Bytes) -> Result<(), StreamError> {
        // iroh says only "signature invalid", which an honest client gets for dialling another URL.
        if self.is_authenticating && frame.first() == Some(&DENIAL) {
            frame = other_url_denial();
        }

        self.socket.start_send_unpin(Message::binary(frame)).map_err(StreamError::from_std)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let write = self.socket.poll_flush_unpin(cx);
        self.with_deadline(cx, write)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let write = self.socket.poll_close_unpin(cx);
        self.with_deadline(cx, write)
    }
}

impl ExportKeyingMaterial for ClientSocket {
    fn export_keying_material<T: AsMut<[u8]>>(
        &self,
        output: T,
        label: &[u8],
        context: Option<&[u8]>,
    ) -> Option<T> {
        self.socket.get_ref().stream.export_keying_material(output, label, context)
    }
}

/// Encodes a denial: its type, the reason's length in two groups of seven bits, and the reason.
fn other_url_denial() -> Bytes {
    const LENGTH: usize = OTHER_URL.len();
    const { assert!(LENGTH >= 1 << 7 && LENGTH < 1 << 14) };
    let head = [DENIAL, 0x80 | (LENGTH & 0x7f) as u8, (LENGTH >> 7) as u8];
    [&head, OTHER_URL.as_bytes()].concat().into()
}
