//! The client's end of an HTTP/1 connection.

mod driver;
mod wire;

use std::future::poll_fn;
use std::pin::pin;

use futures_util::FutureExt;
use homing_http::Stream;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;

use self::driver::Driver;
use self::wire::Wire;
use crate::connection::Unanswered;
use crate::limits::{FIELDS_MAX, RESPONSE_HEAD_BYTES_MAX};
use crate::replay::Outgoing;

/// Sends requests on one stream, one after the other.
pub(crate) struct Http1Sender {
    hyper: SendRequest<Outgoing>,
    driver: Driver,
}

impl Http1Sender {
    /// Starts HTTP/1 on a stream.
    pub(crate) async fn over(stream: Box<dyn Stream>) -> hyper::Result<Self> {
        let handshake = Builder::new()
            .max_headers(FIELDS_MAX)
            .max_header_size(RESPONSE_HEAD_BYTES_MAX)
            // A proxy repairs these in a response (RFC 9112 §5.1, §5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(Wire::new(stream)));
        let (hyper, connection) = handshake.await?;
        let driver = Driver::spawn(connection.with_upgrades().map(drop).boxed());
        Ok(Self { hyper, driver })
    }

    /// Sends a request, and waits for the head of its response.
    pub(crate) async fn send(
        &mut self,
        request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let turn = self.driver.turn();
        turn.begin().await;
        let mut response = pin!(self.hyper.try_send_request(request));
        let sent = poll_fn(|cx| {
            turn.poll(cx);
            response.poll_unpin(cx)
        });
        let sent = sent.await;
        turn.end();
        sent.map_err(|error| Unanswered {
            is_unprocessed: error.message().is_some(),
            cause: error.into_error(),
        })
    }

    /// Returns whether it can take a request.
    pub(crate) fn is_ready(&self) -> bool {
        self.hyper.is_ready()
    }

    /// Waits until it can take a request or has closed.
    pub(crate) async fn ready(&mut self) {
        self.hyper.ready().await.ok();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.hyper.is_closed()
    }
}
