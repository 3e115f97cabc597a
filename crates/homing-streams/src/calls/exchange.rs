//! The caller's records of one HTTP request, or of one session of JSON-RPC lines.
//!
//! Not here: who reports the request. The gateway does so itself, and for other programs the
//! [tap](super::tap) finds it in the stream's bytes.

use std::sync::Arc;

use homing_api::Code;
use homing_api::calls::{CallKind, CallOutcome};
use homing_core::replicas::Outcome;
use homing_mcp::headers::{LAST_EVENT_ID, SESSION_ID};
use homing_mcp::observe::shared::{Reading, Readings, SharedObserver};
use homing_mcp::observe::{Framing, Seen};
use homing_types::permit::{Ask, McpAsk};
use hyper::header::{AsHeaderName, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use hyper::{HeaderMap, Method, StatusCode};

use super::feed::Feed;
use super::rpc::Origin;
use super::running::RunningCall;
use super::source::CallSource;
use super::verdict::UNANSWERED;
use super::{ERROR_HEADER, RULE_HEADER};

/// If a client leaves less of a response unread, its host has most likely sent all of it.
const IN_FLIGHT_BYTES_MAX: u64 = 1 << 20;
/// Every header that is read here, and so all that the tap has to keep of a head.
pub(super) const HEADERS: [&str; 12] = [
    "a2a-version",
    "content-encoding",
    "content-length",
    "content-type",
    "grpc-status",
    ERROR_HEADER,
    RULE_HEADER,
    "homing-unprocessed",
    "last-event-id",
    "mcp-session-id",
    "retry-after",
    "traceparent",
];

/// One HTTP request with its response, or a whole session of JSON-RPC lines.
pub(crate) struct Exchange {
    pub(super) origin: Origin,
    /// `None` for lines.
    pub(super) method: Option<Method>,
    is_rest: bool,
    sent: Option<SharedObserver>,
    received: Option<SharedObserver>,
    /// The reading of the response, if the gateway shares it.
    reading: Option<Reading>,
    feed: Option<Box<Feed>>,
    /// How much of its body has been sent, until the response begins.
    pub(super) unanswered_bytes: Option<u64>,
    /// The bytes that the response still lacks. With `None`, its client may leave at any time.
    unread: Option<u64>,
    /// What it says about a replica if it ends now.
    pub(super) outcome: Option<Outcome>,
}

impl Exchange {
    pub(super) fn of_lines(source: Arc<CallSource>) -> Self {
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
        headers: &HeaderMap,
        readings: Option<Readings>,
    ) -> Self {
        let mut call = source.begin(CallKind::Http);
        let traceparent = text(headers, "traceparent");
        call.set_request(method, target);
        call.trace(traceparent);
        let rest = call.path.as_deref().and_then(|path| Seen::of_rest(method, path, headers));

        // The gateway may have read the body already, and its reading is shared.
        let (request, reading) =
            readings.map(|readings| (readings.request, readings.response)).unzip();
        let framing = Framing::of(headers).filter(|_| method == "POST");
        let sent = framing.map(|framing| request.unwrap_or_default().observer(framing));

        if let Some(id) = headers.get(SESSION_ID) {
            source.set_session(&mut call, id.as_bytes());
        } else if sent.is_some() {
            call.session = source.announced_session(target);
        }
        let feed = headers.get(LAST_EVENT_ID).and_then(|_| Feed::resumed(source, &call));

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

    pub(crate) fn on_response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.unanswered_bytes = None;

        // The host is leaving, or does not hold the request's work.
        let is_passed_on = matches!(status.as_u16(), 421 | 503);
        if is_passed_on && headers.contains_key("homing-unprocessed") {
            self.discard();
        }

        let refusal = text(headers, RULE_HEADER).map(|rule| {
            let is_rate =
                status == StatusCode::TOO_MANY_REQUESTS || headers.contains_key(RETRY_AFTER);
            (if is_rate { Code::RateLimited } else { Code::PolicyDenied }, rule)
        });

        self.unread = length_of(self.method.as_ref(), status, headers);
        // A 429 counts against a replica too, because another member may have room.
        let has_failed = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        self.outcome = Some(if has_failed { Outcome::Failed } else { Outcome::Served });

        if let Some(call) = &mut self.origin.request {
            let is_served = !status.is_server_error();
            call.outcome = if is_served { CallOutcome::Ok } else { CallOutcome::Failed };
            (call.status, call.error) = (Some(status.as_u16()), None);
            if let Some(error) = text(headers, ERROR_HEADER) {
                call.fail_with(error);
            }
            refusal.into_iter().for_each(|(code, rule)| call.refuse(code, rule));
            let kind = text(headers, CONTENT_TYPE).unwrap_or_default();
            if kind.starts_with("application/grpc") {
                call.on_grpc_status(headers);
            } else if kind.starts_with("text/event-stream") && call.session.is_none() {
                self.feed = Some(Feed::unknown(&self.origin.source));
            }
        }

        // The body is parsed only if a call waits for what it says.
        let reading = self.reading.take();
        if !self.origin.pending.is_empty() {
            let framing = Framing::of(headers);
            self.received = framing.map(|framing| reading.unwrap_or_default().observer(framing));
            self.origin.pending.on_status(status, self.received.is_some());
            if let Some((code, rule)) = refusal
                && !status.is_success()
            {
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
fn length_of(method: Option<&Method>, status: StatusCode, headers: &HeaderMap) -> Option<u64> {
    let is_bodiless = method == Some(&Method::HEAD) || matches!(status.as_u16(), 101 | 204 | 304);
    if is_bodiless || headers.contains_key("grpc-status") {
        return Some(0);
    }
    // A gRPC call has failed unless its trailers arrive.
    let is_grpc = text(headers, CONTENT_TYPE).is_some_and(|it| it.starts_with("application/grpc"));
    text(headers, CONTENT_LENGTH).and_then(|it| it.parse().ok()).or(is_grpc.then_some(u64::MAX))
}

fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}
