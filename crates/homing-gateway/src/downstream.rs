//! What both proxies do on a client's connection, so that a response arrives as the server gave it.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::server::conn::http2;
use hyper::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

pub use crate::flushing::{DeferredError, FlushWatch, watch_flushes};
use crate::limits::{
    CHUNK_BYTES_MAX, FIELDS_MAX, HEAD_BYTES_MAX, HTTP2_WINDOW_BYTES, LINGER_IDLE_MAX, LINGER_MAX,
    REQUESTS_PER_CONNECTION_MAX,
};

/// Returns an HTTP/1 server with the limits on a request's head and trailers.
#[must_use]
pub fn http1(head_timeout: Duration) -> Builder {
    let mut server = homing_http::server::http1(head_timeout);
    server.max_buf_size(HEAD_BYTES_MAX).max_header_size(HEAD_BYTES_MAX).max_headers(FIELDS_MAX);
    server
}

/// Returns an HTTP/2 server on which no request can hold up or end the others.
#[must_use]
pub fn http2() -> http2::Builder<TokioExecutor> {
    let mut server = http2::Builder::new(TokioExecutor::new());
    server
        .timer(TokioTimer::new())
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_concurrent_streams(REQUESTS_PER_CONNECTION_MAX)
        .initial_connection_window_size(HTTP2_WINDOW_BYTES)
        // After an outage, calls arrive together with their cancellations.
        .max_pending_accept_reset_streams(4 * REQUESTS_PER_CONNECTION_MAX as usize);
    server
}

/// How an HTTP/1 connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// At once.
    Now,
    /// With a reset, which alone shows that a close-delimited body is truncated (RFC 9112 §8).
    Reset,
    /// After [`linger`], because the client may still be sending.
    Linger,
}

/// The facts about a connection's latest request that decide how it is closed.
#[derive(Debug, Default)]
pub struct LastRequest {
    is_http10: AtomicBool,
    has_body: AtomicBool,
}

impl LastRequest {
    /// Notes a request.
    pub fn set(&self, request: &Request<Incoming>) {
        self.is_http10.store(request.version() == Version::HTTP_10, Relaxed);
        self.has_body.store(!request.body().is_end_stream(), Relaxed);
    }

    /// Decides how to close the connection once hyper has ended with this result.
    pub fn close(&self, ended: &hyper::Result<()>) -> Close {
        match ended {
            Err(error) if error.is_user() && self.is_http10.load(Relaxed) => Close::Reset,
            Err(error) if error.is_parse_too_large() => Close::Linger,
            Ok(()) if self.has_body.load(Relaxed) => Close::Linger,
            _ => Close::Now,
        }
    }
}

/// Discards input until the client closes. Closing with unread input resets the connection, and the
/// client loses the response (RFC 9112 §9.6).
pub async fn linger(client: &mut (impl AsyncRead + Unpin)) {
    let mut buffer = Vec::with_capacity(CHUNK_BYTES_MAX);
    let discard = async {
        while let Ok(Ok(1..)) = timeout(LINGER_IDLE_MAX, client.read_buf(&mut buffer)).await {
            buffer.clear();
        }
    };
    timeout(LINGER_MAX, discard).await.ok();
}
