//! One HTTP connection to the next hop: a peer's daemon, an exposed server or another host.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use homing_http::Stream;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2;
use hyper::header::{CONTENT_LENGTH, HeaderValue, TRANSFER_ENCODING};
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};

use crate::expectation::Expectation;
use crate::hop;
use crate::http1::Http1Sender;
use crate::limits::{HTTP2_PING, HTTP2_WINDOW_BYTES, RESPONSE_HEAD_BYTES_MAX};
use crate::mesh::Host;
use crate::replay::Outgoing;

/// The sending end of a connection.
pub(crate) struct Connection {
    sender: Sender,
    /// The peer's daemon, if that is the next hop.
    pub(crate) host: Option<Arc<dyn Host>>,
    /// Whether the next hop says, when it closes, which requests it has not read.
    pub(crate) announces_close: bool,
    /// How long it has waited in the pool for the current request.
    pub(crate) idle: Duration,
}

enum Sender {
    Http1(Http1Sender),
    Http2(http2::SendRequest<Outgoing>),
}

/// How an HTTP/1 request line names its target (RFC 9112 §3.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// By its path, for a server.
    Origin,
    /// By its whole URL, for a proxy.
    Absolute,
}

/// A request that got no response.
pub(crate) struct Unanswered {
    pub(crate) cause: hyper::Error,
    /// Whether the next hop has provably not acted on it.
    pub(crate) is_unprocessed: bool,
}

impl Connection {
    /// Starts HTTP on a stream. It stays open until this is dropped and its requests have ended.
    pub(crate) async fn over(stream: Box<dyn Stream>, http2: bool) -> Result<Self, Unanswered> {
        let unsent = |cause| Unanswered { cause, is_unprocessed: true };
        if http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .timer(TokioTimer::new())
                .keep_alive_interval(HTTP2_PING)
                .initial_connection_window_size(HTTP2_WINDOW_BYTES)
                .max_header_list_size(RESPONSE_HEAD_BYTES_MAX as u32);
            let io = TokioIo::new(stream);
            let (sender, connection) = builder.handshake(io).await.map_err(unsent)?;
            tokio::spawn(connection);
            return Ok(Self::new(Sender::Http2(sender)));
        }
        let sender = Http1Sender::over(stream).await.map_err(unsent)?;
        Ok(Self::new(Sender::Http1(sender)))
    }

    fn new(sender: Sender) -> Self {
        let announces_close = matches!(sender, Sender::Http2(_));
        Self { sender, host: None, announces_close, idle: Duration::ZERO }
    }

    /// Sends a request that has an absolute URI.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Outgoing>,
        form: Form,
    ) -> Result<Response<Incoming>, Unanswered> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                let expectation = prepare_http1(&mut request, form);
                let sent = sender.send(request).await;
                let status = sent.as_ref().ok().map(Response::status);
                if let Some((expectation, status)) = expectation.zip(status) {
                    expectation.on_response(status).await;
                }
                sent
            }
            Sender::Http2(sender) => {
                sender.try_send_request(request).await.map_err(|error| Unanswered {
                    is_unprocessed: error.message().is_some()
                        || find(error.error()).is_some_and(is_refusal),
                    cause: error.into_error(),
                })
            }
        }
    }

    /// Returns another handle, if the connection carries several requests at once.
    pub(crate) fn share(&self) -> Option<Self> {
        let Sender::Http2(sender) = &self.sender else { return None };
        Some(Self { sender: Sender::Http2(sender.clone()), host: self.host.clone(), ..*self })
    }

    pub(crate) fn is_shared(&self) -> bool {
        matches!(self.sender, Sender::Http2(_))
    }

    /// Returns whether its last request keeps it from taking another.
    pub(crate) fn is_occupied(&self) -> bool {
        matches!(&self.sender, Sender::Http1(sender) if !sender.is_ready())
    }

    /// Waits until it can take another request or has closed.
    pub(crate) async fn vacated(&mut self) {
        if let Sender::Http1(sender) = &mut self.sender {
            sender.ready().await;
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_closed(),
            Sender::Http2(sender) => sender.is_closed(),
        }
    }
}

fn prepare_http1(request: &mut Request<Outgoing>, form: Form) -> Option<Expectation> {
    if form == Form::Origin {
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map_or_default(Uri::from);
    }
    if request.body().is_end_stream() {
        return None;
    }
    // Unless it is told to use chunks, hyper drops such a body from a GET.
    if !request.headers().contains_key(CONTENT_LENGTH)
        && request.body().size_hint().exact().is_none()
    {
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if !hop::expects_continue(request.headers()) {
        return None;
    }
    let (expectation, hold) = Expectation::new(request);
    request.body_mut().hold = Some(hold);
    Some(expectation)
}

/// Returns whether an HTTP/2 server has promised not to process a request (RFC 9113 §8.7).
pub(crate) fn is_refusal(error: &h2::Error) -> bool {
    let reason = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(reason)
}

/// Finds an error of one type among the causes of a failed request.
pub(crate) fn find<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let wrapped = || error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<E>();
    error.downcast_ref::<E>().or_else(wrapped).or_else(|| find(error.source()?))
}
