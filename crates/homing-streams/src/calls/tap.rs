//! Records the requests that local programs make on an outgoing stream, by watching its bytes.
//!
//! The gateway, `forward`, `mcp connect` and the SDKs all end in a stream, so this one place sees
//! their HTTP/1 requests and JSON-RPC lines. Other protocols have only the stream's record.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use homing_api::Code;
use homing_api::calls::{CallKind, CallOutcome};
use homing_api::streams::Protocol;
use homing_base::permit::{Ask, McpAsk};
use homing_core::replicas::Outcome;
use homing_mcp::headers::{LAST_EVENT_ID, SESSION_ID};
use homing_mcp::observe::shared::{Reading, Readings, SharedObserver};
use homing_mcp::observe::{Framing, Seen};
use homing_system::upload::UPLOAD_BYTES_MIN;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, StatusCode};

use super::feed::Feed;
use super::rpc::Origin;
use super::running::RunningCall;
use super::source::CallSource;
use super::verdict::UNANSWERED;
use super::{ERROR_HEADER, RULE_HEADER};
use crate::http1::{Head, Next, Parts, Reader};

/// Requests that may await their responses before the stream is no longer followed.
const PIPELINE_MAX: usize = 1_024;
/// If a client leaves less of a response unread, its host has most likely sent all of it.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 20;
/// The headers that say whether a body holds calls, or that stand for it in gRPC.
static BODY_HEADERS: [HeaderName; 4] = [
    CONTENT_TYPE,
    CONTENT_ENCODING,
    HeaderName::from_static("a2a-version"),
    HeaderName::from_static("grpc-status"),
];

/// The watcher of one stream.
pub(crate) enum Tap {
    /// The caller has not sent anything yet.
    Waiting(Arc<CallSource>),
    Http(Box<Http>),
    Lines(Box<Exchange>),
    Off,
}

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tap")
    }
}

impl Tap {
    /// Notes that an HTTP/1 request comes next, whose JSON the gateway reads too.
    pub(crate) fn share_readings(&mut self, readings: Readings) {
        if let Self::Waiting(source) = self {
            *self = Self::Http(Box::new(Http::new(source.clone())));
        }
        if let Self::Http(http) = self {
            http.readings = Some(readings);
        }
    }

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
            Self::Http(http) => http
                .requests
                .push(bytes, &mut Requests(&http.source, &mut http.open, &mut http.readings)),
            Self::Lines(exchange) => exchange.on_sent(bytes),
            Self::Waiting(_) | Self::Off => {}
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
            Self::Waiting(_) | Self::Off => {}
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
            Self::Waiting(_) | Self::Off => {}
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
            Self::Lines(_) | Self::Off => false,
        }
    }

    /// Returns whether an HTTP request with a large body has no response yet.
    pub(crate) fn has_upload(&self) -> bool {
        let Self::Http(http) = self else { return false };
        http.open.back().is_some_and(|open| open.unanswered_bytes >= Some(UPLOAD_BYTES_MIN))
    }

    /// Returns whether each request reports its own outcome to the stream's replica.
    pub(crate) fn sees_requests(&self) -> bool {
        matches!(self, Self::Http(http) if !http.open.is_empty())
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
    /// What the gateway reads of the next request.
    readings: Option<Readings>,
}

impl Http {
    fn new(source: Arc<CallSource>) -> Self {
        let (requests, responses) = (Reader::of_requests(), Reader::of_responses());
        // Few clients pipeline, and the first push would make room for four.
        Self { source, requests, responses, open: VecDeque::with_capacity(1), readings: None }
    }
}

/// One HTTP request with its response, or a whole session of JSON-RPC lines.
pub(crate) struct Exchange {
    origin: Origin,
    /// `None` for lines.
    method: Option<Method>,
    is_rest: bool,
    sent: Option<SharedObserver>,
    received: Option<SharedObserver>,
    /// The reading of the response, if the gateway shares it.
    reading: Option<Reading>,
    feed: Option<Box<Feed>>,
    /// How much of its body has been sent, until the response begins.
    unanswered_bytes: Option<u64>,
    /// The bytes that the response still lacks. With `None`, its client may leave at any time.
    unread: Option<u64>,
    /// What it says about a replica if it ends now.
    outcome: Option<Outcome>,
}

impl Exchange {
    fn of_lines(source: Arc<CallSource>) -> Self {
        let [sent, received] = [(); 2].map(|()| Some(Reading::default().observer(Framing::Lines)));
        let origin = Origin::new(source, None, Arc::default(), None);
        Self {
            origin,
            method: None,
            is_rest: false,
            sent,
            received,
            reading: None,
            feed: None,
            unanswered_bytes: None,
            unread: None,
            outcome: None,
        }
    }

    pub(crate) fn of_request(
        source: &Arc<CallSource>,
        method: &str,
        target: &str,
        head: &Head<'_>,
        readings: Option<Readings>,
    ) -> Self {
        let (mut call, traceparent) = (source.begin(CallKind::Http), head.header("traceparent"));
        call.set_request(method, target);
        call.trace(traceparent);
        let headers = body_headers(head);
        let rest = call.path.as_deref().and_then(|path| Seen::of_rest(method, path, &headers));
        let (request, reading) = readings.map(|it| (it.request, it.response)).unzip();
        let framing = Framing::of(&headers).filter(|_| method == "POST");
        let sent = framing.map(|framing| request.unwrap_or_default().observer(framing));
        if let Some(id) = head.header(SESSION_ID.as_str()) {
            source.set_session(&mut call, id.as_bytes());
        } else if sent.is_some() {
            call.session = source.announced_session(target);
        }
        let feed = head.header(LAST_EVENT_ID.as_str()).and_then(|_| Feed::resumed(source, &call));
        let traceparent = traceparent.map(str::to_owned);
        let origin = Origin::new(source.clone(), Some(call), Arc::default(), traceparent);
        let method = Method::from_bytes(method.as_bytes()).ok();
        let mut exchange = Self {
            origin,
            method,
            is_rest: rest.is_some(),
            sent,
            received: None,
            reading,
            feed,
            unanswered_bytes: Some(0),
            unread: None,
            outcome: Some(Outcome::Failed),
        };
        name_rule(&mut exchange.origin, exchange.method.as_ref(), None);
        rest.iter().for_each(|seen| exchange.origin.on_rest(seen));
        exchange
    }

    pub(crate) fn on_sent(&mut self, bytes: &[u8]) {
        self.unanswered_bytes = self.unanswered_bytes.map(|sent| sent + bytes.len() as u64);
        let Self { origin, method, is_rest, sent, .. } = self;
        if let Some(call) = &mut origin.request {
            call.sent_bytes += bytes.len() as u64;
        }
        let Some(observer) = sent else { return };
        observer.push(bytes, |seen| {
            if *is_rest {
                return origin.pending.on_rest_body(&seen);
            }
            let ask = seen.tool.as_deref().map_or(McpAsk::Session, McpAsk::Tool);
            name_rule(origin, method.as_ref(), Some(ask));
            origin.on_message(&seen);
        });
    }

    /// Leaves no record of an attempt that no program has seen, and that is made again.
    pub(crate) fn discard(&mut self) {
        let Origin { request, pending, .. } = &mut self.origin;
        pending.take_calls().chain(request.take()).for_each(RunningCall::discard);
    }

    pub(crate) fn on_response(&mut self, status: StatusCode, head: &Head<'_>) {
        self.unanswered_bytes = None;
        // The host is leaving, or does not hold the request's work.
        let is_passed_on = matches!(status.as_u16(), 421 | 503);
        if is_passed_on && head.header("homing-unprocessed").is_some() {
            self.discard();
        }
        let refusal = head.header(RULE_HEADER).map(|rule| {
            let is_rate =
                status == StatusCode::TOO_MANY_REQUESTS || head.header("retry-after").is_some();
            (if is_rate { Code::RateLimited } else { Code::PolicyDenied }, rule)
        });
        self.unread = length_of(self.method.as_ref(), status, head);
        let has_failed = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        self.outcome = Some(if has_failed { Outcome::Failed } else { Outcome::Served });
        if let Some(call) = &mut self.origin.request {
            let is_served = !status.is_server_error();
            call.outcome = if is_served { CallOutcome::Ok } else { CallOutcome::Failed };
            (call.status, call.error) = (Some(status.as_u16()), None);
            if let Some(error) = head.header(ERROR_HEADER) {
                call.fail_with(error);
            }
            refusal.into_iter().for_each(|(code, rule)| call.refuse(code, rule));
            let kind = head.header("content-type").unwrap_or_default();
            if kind.starts_with("application/grpc") {
                call.on_grpc_status(&body_headers(head));
            } else if kind.starts_with("text/event-stream") && call.session.is_none() {
                self.feed = Some(Feed::unknown(&self.origin.source));
            }
        }
        let reading = self.reading.take();
        if !self.origin.pending.is_empty() {
            let framing = Framing::of(&body_headers(head));
            self.received = framing.map(|framing| reading.unwrap_or_default().observer(framing));
            self.origin.pending.on_status(status, self.received.is_some());
            if let Some((code, rule)) = refusal.filter(|_| !status.is_success()) {
                self.origin.pending.refuse_all(code, rule);
            }
        }
    }

    /// Gives a request without a response the reason why its stream broke.
    pub(crate) fn on_break(&mut self, code: Code) {
        if let Some(call) = self.origin.request.as_mut().filter(|call| call.status.is_none()) {
            call.fail(code);
        }
        self.on_cut();
    }

    /// Notes that no more of the response will come.
    pub(crate) fn on_cut(&mut self) {
        let call = self.origin.request.as_mut().filter(|call| call.status.is_some());
        if let Some(call) = call.filter(|_| self.unread != Some(0)) {
            call.on_cut();
        }
    }

    /// Notes that the response is whole.
    pub(crate) fn on_end(&mut self, trailers: Option<&HeaderMap>) {
        self.unread = Some(0);
        if let Some((call, trailers)) = self.origin.request.as_mut().zip(trailers) {
            call.on_grpc_status(trailers);
        }
    }

    pub(crate) fn on_received(&mut self, bytes: &[u8]) {
        self.unread = self.unread.map(|unread| unread.saturating_sub(bytes.len() as u64));
        if let Some(call) = &mut self.origin.request {
            call.received_bytes += bytes.len() as u64;
        }
        if let Some(feed) = &mut self.feed {
            feed.push(bytes);
        }
        if let Some(observer) = &mut self.received {
            observer.push(bytes, |seen| self.origin.pending.on_message(&seen));
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if self.unread > Some(IN_FLIGHT_BYTES_MAX) {
            self.on_cut();
        }
        if let Some(outcome) = self.outcome {
            self.origin.source.report(outcome);
        }
        if let Some(call) = &mut self.origin.request
            && call.status.is_none()
            && call.error.is_none()
            && !call.is_listening()
        {
            (call.outcome, call.error) = (CallOutcome::Failed, Some(UNANSWERED.to_owned()));
        }
    }
}

/// Names the rule that this agent expects to apply. A refusal replaces it with the peer's word.
fn name_rule(origin: &mut Origin, method: Option<&Method>, mcp: Option<McpAsk<'_>>) {
    let permit = origin.source.permit();
    if !permit.is_open() {
        let http = method.map(Method::as_str).zip(origin.path());
        let clause = permit.decide(&Ask { http, mcp });
        origin.on_admitted(if clause.allows { clause } else { permit.for_stream() }.rule.clone());
    }
}

/// Returns the length of a response's body, if it has to be read to its end.
fn length_of(method: Option<&Method>, status: StatusCode, head: &Head<'_>) -> Option<u64> {
    let is_bodiless = method == Some(&Method::HEAD) || matches!(status.as_u16(), 101 | 204 | 304);
    if is_bodiless || head.header("grpc-status").is_some() {
        return Some(0);
    }
    // A gRPC call has failed unless its trailers arrive.
    let is_grpc = head.header("content-type").is_some_and(|it| it.starts_with("application/grpc"));
    head.header("content-length").and_then(|it| it.parse().ok()).or(is_grpc.then_some(u64::MAX))
}

fn body_headers(head: &Head<'_>) -> HeaderMap {
    let value = |name| HeaderValue::from_str(head.header(name)?).ok();
    BODY_HEADERS.iter().filter_map(|name| Some((name.clone(), value(name.as_str())?))).collect()
}

struct Requests<'a>(&'a Arc<CallSource>, &'a mut VecDeque<Exchange>, &'a mut Option<Readings>);

impl Parts for Requests<'_> {
    fn on_head(&mut self, head: &Head<'_>) -> Next {
        let Some((method, target)) = head.request.filter(|_| self.1.len() < PIPELINE_MAX) else {
            return Next::Stop;
        };
        self.1.push_back(Exchange::of_request(self.0, method, target, head, self.2.take()));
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
        exchange.on_response(status, head);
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
