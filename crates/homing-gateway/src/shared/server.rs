//! The host's end of a shared stream.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::server::{Builder, Connection, SendResponse};
use homing_http::Stream;
use hyper::body::Body;
use hyper::{Method, Request, Response};
use tokio::io::BufWriter;
use tokio::time::timeout;
use tracing::debug;

use super::body::{BodyWriter, SharedBody};
use super::heads;
use super::limits::{
    CLOSE_CHECK_PERIOD, FRAME_BYTES_MAX, REQUEST_WINDOW_BYTES, REQUESTS_MAX, REQUESTS_WINDOW_BYTES,
    SMALL_FRAMES_BYTES_MAX, WRITE_BUFFER_BYTES,
};
use crate::limits::{HEAD_BYTES_MAX, HEAD_MAX};
use crate::received::Received;

/// Takes each request, as HTTP/1.1, and must not wait.
type Handler = Box<dyn Fn(Request<Received>, Responder) + Send>;

/// Accepts the requests of one stream. Dropping it cancels them.
pub struct SharedServer {
    connection: Connection<BufWriter<Box<dyn Stream>>, Bytes>,
    handler: Handler,
    was_used: bool,
}

/// The way back for one response.
pub struct Responder {
    reply: SendResponse<Bytes>,
    is_head: bool,
}

impl SharedServer {
    /// Starts HTTP/2 on a stream that has been upgraded.
    ///
    /// # Errors
    /// If the caller's preface is wrong or late.
    pub async fn over(stream: Box<dyn Stream>, handler: Handler) -> io::Result<Self> {
        let handshake = Builder::new()
            .initial_window_size(REQUEST_WINDOW_BYTES)
            .initial_connection_window_size(REQUESTS_WINDOW_BYTES)
            .data_frame_budget(SMALL_FRAMES_BYTES_MAX)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .max_concurrent_streams(REQUESTS_MAX as u32)
            // Clients that give up must not end the requests of the others.
            .max_pending_accept_reset_streams(REQUESTS_MAX)
            .max_local_error_reset_streams(None)
            .handshake(BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream));
        let connection = timeout(HEAD_MAX, handshake).await?.map_err(io::Error::other)?;
        Ok(Self { connection, handler, was_used: false })
    }

    /// Serves until the stream ends or has been idle for too long. Cancel-safe.
    pub async fn serve(&mut self) {
        self.serve_until_idle(HEAD_MAX).await;
    }

    /// Asks the caller to send no more, and serves what is running or already on its way.
    pub async fn drain(&mut self) {
        self.connection.graceful_shutdown();
        self.serve_until_idle(CLOSE_CHECK_PERIOD).await;
    }

    async fn serve_until_idle(&mut self, period: Duration) {
        loop {
            self.was_used = self.connection.has_streams();
            if timeout(period, self.accept_all()).await.is_ok() {
                return;
            }
            if !self.was_used && !self.connection.has_streams() {
                break;
            }
        }
        // This names the last request that was read, without waiting for a caller that may be dead.
        self.connection.abrupt_shutdown(Reason::NO_ERROR);
        // A caller that has stopped reading must not keep the stream.
        timeout(HEAD_MAX, self.accept_all()).await.ok();
    }

    async fn accept_all(&mut self) {
        while let Some(accepted) = self.connection.accept().await {
            match accepted {
                Ok((request, reply)) => self.on_request(request, reply),
                Err(error) => return debug!(%error, "a shared stream failed"),
            }
        }
    }

    fn on_request(&mut self, request: Request<h2::RecvStream>, reply: SendResponse<Bytes>) {
        self.was_used = true;
        let (mut head, stream) = request.into_parts();
        heads::unpack_request(&mut head);
        let body = SharedBody::new(stream, heads::content_length(&head.headers));
        let is_head = head.method == Method::HEAD;
        let responder = Responder { reply, is_head };
        (self.handler)(Request::from_parts(head, Received::Shared(body)), responder);
    }
}

impl Responder {
    /// Resolves when the client has left or the stream has ended.
    pub async fn cancelled(&mut self) {
        poll_fn(|cx| self.reply.poll_reset(cx)).await.ok();
    }

    /// Sends the response, until it ends or is cancelled.
    pub async fn send<B: Body<Data = Bytes> + Unpin>(mut self, response: Response<B>) {
        let (mut head, body) = response.into_parts();
        let is_empty = body.is_end_stream();
        heads::pack_response(&mut head, body.size_hint().exact().filter(|_| !is_empty));
        let is_complete = is_empty || heads::is_bodiless(self.is_head, head.status);
        let sent = self.reply.send_response(Response::from_parts(head, ()), is_complete);
        if let (Ok(stream), false) = (sent, is_complete) {
            BodyWriter { stream, body, needs_room: false }.await.ok();
        }
    }
}
