//! The client's end of an HTTP/1 connection, which holds no buffers while a response is slow.
//!
//! hyper keeps 26 kB for a connection, and a server may think about thousands of requests at once.
//! So a request that has been written and stays unanswered is *parked*: it takes the stream away
//! from hyper, and waits for the first byte itself. A new hyper connection then reads the response.
//! With 1,000 requests waiting, that saves 17 of 47 kB for each at the caller, and 18 of 58 at the host.

mod driver;
#[cfg(test)]
mod tests;
mod wire;

use std::future::poll_fn;

use futures_util::FutureExt;
use homing_http::Stream;
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use self::driver::Driver;
use self::wire::{TrackedBody, Wire, WireHandle};
use crate::connection::Unanswered;
use crate::limits::{FIELDS_MAX, PARK_AFTER, RESPONSE_HEAD_BYTES_MAX};
use crate::replay::Outgoing;

/// Sends requests on one stream, one after the other.
pub(crate) struct Http1Sender {
    /// `None` while a request is parked, and for good if that request is dropped.
    hyper: Option<SendRequest<TrackedBody>>,
    wire: WireHandle,
    driver: Driver,
}

impl Http1Sender {
    /// Starts HTTP/1 on a stream.
    pub(crate) async fn over(stream: Box<dyn Stream>) -> hyper::Result<Self> {
        Self::on(Wire::new(stream)).await
    }

    async fn on(wire: Wire) -> hyper::Result<Self> {
        let handle = wire.handle();
        let handshake = Builder::new()
            .max_headers(FIELDS_MAX)
            .max_header_size(RESPONSE_HEAD_BYTES_MAX)
            // A proxy repairs these in a response (RFC 9112 §5.1, §5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(wire));
        let (sender, connection) = handshake.await?;
        let driver = Driver::spawn(connection.with_upgrades().map(drop).boxed());
        Ok(Self { hyper: Some(sender), wire: handle, driver })
    }

    /// Sends a request, and waits for the head of its response.
    pub(crate) fn send(
        &mut self,
        request: Request<Outgoing>,
    ) -> impl Future<Output = Result<Response<Incoming>, Unanswered>> {
        let method = request.method().clone();
        let options: Vec<_> = request.headers().get_all(CONNECTION).iter().cloned().collect();
        let request = Box::new(request.map(|body| self.wire.begin(body)));
        let turn = self.driver.turn();
        async move {
            turn.begin().await;
            let mut response = Box::pin(self.hyper().try_send_request(*request));
            let mut sent = poll_fn(move |cx| {
                turn.poll(cx);
                response.poll_unpin(cx)
            });
            let mut pause = PARK_AFTER;
            let stream = loop {
                if let Ok(sent) = timeout(pause, &mut sent).await {
                    return sent.map_err(|error| Unanswered {
                        is_unprocessed: error.message().is_some(),
                        cause: error.into_error(),
                    });
                }
                if let Some(stream) = self.wire.take_if_unanswered() {
                    break stream;
                }
                // A long upload must not keep waking this task.
                pause = pause.saturating_mul(2);
            };
            drop(sent);
            self.hyper = None;
            let wire = Wire::once_answered(stream).await;
            let response = Box::pin(self.resume(wire, method, options)).await;
            response.map_err(|cause| Unanswered { cause, is_unprocessed: false })
        }
    }

    /// Reads the response to a parked request. hyper reads one only after it has written a request,
    /// so it gets a stand-in, which `wire` discards. The method and the `Connection` options decide
    /// whether the response has a body, and whether the connection outlasts it.
    async fn resume(
        &mut self,
        wire: Wire,
        method: Method,
        options: Vec<HeaderValue>,
    ) -> hyper::Result<Response<Incoming>> {
        *self = Self::on(wire).await?;
        let mut stand_in = Request::new(TrackedBody::empty());
        *stand_in.method_mut() = method;
        for option in options {
            stand_in.headers_mut().append(CONNECTION, option);
        }
        self.hyper().send_request(stand_in).await
    }

    fn hyper(&mut self) -> &mut SendRequest<TrackedBody> {
        self.hyper.as_mut().expect("a connection is not used again after a dropped request")
    }

    /// Returns whether it can take a request.
    pub(crate) fn is_ready(&self) -> bool {
        self.hyper.as_ref().is_some_and(SendRequest::is_ready)
    }

    /// Waits until it can take a request or has closed.
    pub(crate) async fn ready(&mut self) {
        if let Some(sender) = &mut self.hyper {
            sender.ready().await.ok();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.hyper.as_ref().is_none_or(SendRequest::is_closed)
    }
}
