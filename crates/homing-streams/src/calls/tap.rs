//! Records the requests that local programs make on an outgoing stream, by watching its bytes.
//!
//! `forward`, `mcp connect` and the SDKs all end in a stream, so this one place sees their HTTP/1
//! requests and JSON-RPC lines. Other protocols have only the stream's record. The gateway reports
//! the heads that it has parsed instead, except for a request that it writes while the stream opens.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use homing_api::Code;
use homing_api::streams::Protocol;
use homing_core::replicas::Outcome;
use homing_os::upload::UPLOAD_BYTES_MIN;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, StatusCode};

use super::exchange::{Exchange, HEADERS};
use super::source::CallSource;
use crate::http1::{Head, Next, Parts, Reader};

/// Requests that may await their responses before the stream is no longer followed.
const PIPELINE_MAX: usize = 1_024;

/// The watcher of one stream.
pub(crate) enum Tap {
    /// The caller has not sent anything yet.
    Waiting(Arc<CallSource>),
    Http(Box<Http>),
    Lines(Box<Exchange>),
    /// The gateway reports its HTTP/1 requests. This is how much of the latest body has been sent,
    /// until the response begins.
    Reported(Option<u64>),
    Off,
}

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tap")
    }
}

impl Tap {
    pub(crate) fn on_sent(&mut self, bytes: &[u8]) {
        if let (Self::Waiting(source), Some(first)) = (&*self, bytes.trim_ascii_start().first()) {
            let source = source.clone();
            *self = match first {
                b'{' | b'[' => Self::Lines(Box::new(Exchange::of_lines(source))),
                b'A'..=b'Z' => Self::Http(Box::new(Http::new(source))),
                _ => Self::Off,
            };
        }
        match self {
            Self::Http(http) => {
                http.requests.push(bytes, &mut Requests(&http.source, &mut http.open))
            }
            Self::Lines(exchange) => exchange.on_sent(bytes),
            Self::Waiting(_) | Self::Reported(_) | Self::Off => {}
        }
    }

    pub(crate) fn on_received(&mut self, bytes: &[u8]) {
        match self {
            Self::Http(http) => {
                http.responses.push(bytes, &mut Responses(&mut http.open));
                if http.responses.has_stopped() {
                    *self = Self::Off;
                }
            }
            Self::Lines(exchange) => exchange.on_received(bytes),
            Self::Waiting(_) | Self::Reported(_) | Self::Off => {}
        }
    }

    /// Notes that the open requests were sent this much earlier than they were seen.
    pub(crate) fn backdate(&mut self, by: Duration) {
        match self {
            Self::Http(http) => {
                for exchange in &mut http.open {
                    exchange.origin.backdate(by);
                }
            }
            Self::Lines(exchange) => exchange.origin.backdate(by),
            Self::Waiting(_) | Self::Reported(_) | Self::Off => {}
        }
    }

    /// Returns whether this is an HTTP connection on which no request waits for its response.
    pub(crate) fn is_answered(&self, protocol: Protocol) -> bool {
        match self {
            Self::Waiting(_) => protocol == Protocol::Http,
            Self::Http(http) => {
                let mut requests = http.open.iter().filter_map(|open| open.origin.request.as_ref());
                requests.all(|call| call.status.is_some() || call.is_listening())
            }
            Self::Reported(unanswered_bytes) => unanswered_bytes.is_none(),
            Self::Lines(_) | Self::Off => false,
        }
    }

    /// Returns whether an HTTP request with a large body has no response yet.
    pub(crate) fn has_upload(&self) -> bool {
        let unanswered_bytes = match self {
            Self::Http(http) => http.open.back().and_then(|open| open.unanswered_bytes),
            Self::Reported(unanswered_bytes) => *unanswered_bytes,
            Self::Waiting(_) | Self::Lines(_) | Self::Off => None,
        };
        unanswered_bytes >= Some(UPLOAD_BYTES_MIN)
    }

    /// Returns whether each request reports its own outcome to the stream's replica.
    pub(crate) fn sees_requests(&self) -> bool {
        matches!(self, Self::Reported(_))
            || matches!(self, Self::Http(http) if !http.open.is_empty())
    }

    /// Notes that the peer has broken off the responses that are still open.
    pub(crate) fn on_peer_reset(&mut self) {
        let Self::Http(http) = self else { return };
        for exchange in &mut http.open {
            exchange.outcome = Some(Outcome::Failed);
            exchange.on_cut();
        }
    }

    /// Notes that nothing more can be read, without blaming the replica.
    pub(crate) fn on_input_end(&mut self, is_error: bool) {
        if let Self::Http(http) = self
            && (is_error || http.responses.expects_body())
            && let Some(exchange) = http.open.front_mut()
        {
            exchange.on_cut();
        }
    }

    /// Notes that the peer has ended its output, which may have truncated a response.
    pub(crate) fn on_peer_end(&mut self) {
        if matches!(&*self, Self::Http(http) if http.responses.expects_body()) {
            self.on_peer_reset();
        }
    }

    /// Records the requests that are still open. `error` is the reason why the stream broke.
    pub(crate) fn on_end(&mut self, error: Option<Code>) {
        if let (Self::Http(http), Some(code)) = (&mut *self, error) {
            for exchange in &mut http.open {
                exchange.on_break(code);
            }
        }
        *self = Self::Off;
    }
}

pub(crate) struct Http {
    source: Arc<CallSource>,
    requests: Reader,
    responses: Reader,
    /// The requests whose responses have not ended, oldest first.
    open: VecDeque<Exchange>,
}

impl Http {
    fn new(source: Arc<CallSource>) -> Self {
        let (requests, responses) = (Reader::of_requests(), Reader::of_responses());
        // Few clients pipeline, and the first push would make room for four.
        Self { source, requests, responses, open: VecDeque::with_capacity(1) }
    }
}

fn headers_of(head: &Head<'_>) -> HeaderMap {
    let field = |name| {
        let value = HeaderValue::from_bytes(head.header(name)?.as_bytes()).ok()?;
        Some((HeaderName::from_static(name), value))
    };
    HEADERS.into_iter().filter_map(field).collect()
}

struct Requests<'a>(&'a Arc<CallSource>, &'a mut VecDeque<Exchange>);

impl Parts for Requests<'_> {
    fn on_head(&mut self, head: &Head<'_>) -> Next {
        let Some((method, target)) = head.request.filter(|_| self.1.len() < PIPELINE_MAX) else {
            return Next::Stop;
        };
        self.1.push_back(Exchange::of_request(self.0, method, target, &headers_of(head), None));
        if method == "CONNECT" { Next::Stop } else { Next::Body }
    }

    fn on_body(&mut self, bytes: &[u8]) {
        if let Some(exchange) = self.1.back_mut() {
            exchange.on_sent(bytes);
        }
    }

    fn on_end(&mut self) {}
}

struct Responses<'a>(&'a mut VecDeque<Exchange>);

impl Parts for Responses<'_> {
    fn on_head(&mut self, head: &Head<'_>) -> Next {
        let status = head.status.and_then(|status| StatusCode::from_u16(status).ok());
        let (Some(exchange), Some(status)) = (self.0.front_mut(), status) else {
            return Next::Stop;
        };
        if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
            return Next::Head;
        }
        exchange.on_response(status, &headers_of(head));
        match (exchange.method.as_ref().map(Method::as_str), status.as_u16()) {
            (Some("CONNECT"), _) | (_, 101) => Next::Stop,
            (Some("HEAD"), _) | (_, 204 | 304) => Next::End,
            _ => Next::Body,
        }
    }

    fn on_body(&mut self, bytes: &[u8]) {
        if let Some(exchange) = self.0.front_mut() {
            exchange.on_received(bytes);
        }
    }

    fn on_end(&mut self) {
        if let Some(mut exchange) = self.0.pop_front() {
            exchange.on_end(None);
        }
    }
}
