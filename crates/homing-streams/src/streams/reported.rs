//! Records the gateway's requests from the heads that it has parsed, in HTTP/1 and HTTP/2.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use homing_mcp::observe::shared::{Readings, RequestRecord};
use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode, Version};
use parking_lot::Mutex;

use super::Stream;
use super::entry::Entry;
use crate::calls::{Exchange, Tap, is_recorded};

/// A request is bulk from this size of its two bodies. That takes half a second at 2 Mbit/s.
const BULK_BYTES: u64 = 128 << 10;

/// Begins the records of one outgoing stream's requests.
pub struct Reporter(Weak<Entry>);

/// The record of one request, which is written when this is dropped.
pub struct ReportedRequest {
    exchange: Mutex<Exchange>,
    /// It comes after `exchange`, which must be dropped first.
    stream: OpenRequest,
    /// The size of its two bodies so far, if it is one of HTTP/2.
    bytes: Option<AtomicU64>,
}

/// Holds back the stream's own record, which depends on how its requests have ended. A stream can
/// close as soon as a response has arrived, before the gateway has looked at that.
struct OpenRequest(Arc<Entry>);

impl Reporter {
    /// Returns the handle for a stream.
    pub fn of(stream: &Stream) -> Self {
        Self(Arc::downgrade(&stream.open.entry))
    }

    /// Returns whether the bytes of a large HTTP/2 request may be queued on the stream.
    pub fn has_bulk(&self) -> bool {
        self.0.upgrade().is_some_and(|entry| entry.has_bulk())
    }

    /// Begins the record of a request, unless the stream has ended or is not recorded.
    pub fn begin(&self, request: &Parts, readings: Option<Readings>) -> Option<ReportedRequest> {
        let entry = self.0.upgrade().filter(|entry| is_recorded(&entry.service))?;
        let is_http2 = request.version == Version::HTTP_2;
        if !is_http2 {
            *entry.tap.lock() = Tap::Reported(Some(0));
        }
        entry.open_requests.fetch_add(1, SeqCst);
        let method = request.method.as_str();
        let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
        let exchange =
            Exchange::of_request(&entry.calls, method, target, &request.headers, readings);
        let bytes = is_http2.then(AtomicU64::default);
        Some(ReportedRequest { exchange: Mutex::new(exchange), stream: OpenRequest(entry), bytes })
    }
}

impl RequestRecord for ReportedRequest {
    fn discard(&self) {
        self.exchange.lock().discard();
    }

    fn on_sent(&self, bytes: &[u8]) {
        if let Tap::Reported(Some(unanswered_bytes)) = &mut *self.stream.0.tap.lock() {
            *unanswered_bytes += bytes.len() as u64;
        }
        self.count(bytes.len() as u64);
        self.exchange.lock().on_sent(bytes);
    }

    fn on_response(&self, status: StatusCode, headers: &HeaderMap) {
        let length = || headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse::<u64>().ok();
        if self.bytes.is_none() {
            let is_upgrade = status == StatusCode::SWITCHING_PROTOCOLS;
            *self.stream.0.tap.lock() = if is_upgrade { Tap::Off } else { Tap::Reported(None) };
        } else if length() >= Some(BULK_BYTES) {
            self.count(BULK_BYTES);
        }
        self.exchange.lock().on_response(status, headers);
    }

    fn on_received(&self, bytes: &[u8]) {
        self.count(bytes.len() as u64);
        self.exchange.lock().on_received(bytes);
    }

    fn on_end(&self, trailers: Option<&HeaderMap>) {
        if self.bytes.as_ref().is_some_and(|bytes| bytes.swap(0, Relaxed) >= BULK_BYTES) {
            self.stream.0.bulk_requests.fetch_sub(1, Relaxed);
        }
        self.exchange.lock().on_end(trailers);
    }

    fn on_cut(&self) {
        self.exchange.lock().on_cut();
    }
}

impl ReportedRequest {
    fn count(&self, more: u64) {
        let Some(bytes) = &self.bytes else { return };
        let before = bytes.fetch_add(more, Relaxed);
        if before < BULK_BYTES && before + more >= BULK_BYTES {
            self.stream.0.bulk_requests.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for ReportedRequest {
    fn drop(&mut self) {
        if let Some(code) = self.stream.0.break_code() {
            self.exchange.get_mut().on_break(code);
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open_requests.fetch_sub(1, SeqCst);
        self.0.write_record();
    }
}
