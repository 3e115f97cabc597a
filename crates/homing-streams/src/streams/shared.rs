//! Records the requests on a gateway's stream with HTTP/2, whose bytes the tap cannot follow.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use homing_mcp::observe::shared::Readings;
use httparse::Header;
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;

use super::Stream;
use super::entry::Entry;
use crate::calls::Exchange;
use crate::http1::Head;

/// A request is bulk from this size of its two bodies. That takes half a second at 2 Mbit/s.
const BULK_BYTES: u64 = 128 << 10;

/// Begins the records of one outgoing stream's requests.
pub struct SharedCalls(Weak<Entry>);

/// The record of one request, which is written when this is dropped.
pub struct SharedCall {
    entry: Arc<Entry>,
    exchange: Mutex<Exchange>,
    bytes: AtomicU64,
}

impl SharedCalls {
    /// Returns the handle for a stream.
    pub fn of(stream: &Stream) -> Self {
        Self(Arc::downgrade(&stream.open.entry))
    }

    /// Returns whether the bytes of a large request may be queued on the stream.
    pub fn has_bulk(&self) -> bool {
        self.0.upgrade().is_some_and(|entry| entry.has_bulk())
    }

    /// Spares the tap a second reading of the next HTTP/1 request.
    pub fn share_readings(&self, readings: Readings) {
        if let Some(entry) = self.0.upgrade() {
            entry.share_readings(readings);
        }
    }

    /// Begins the record of a request, unless the stream has ended.
    pub fn begin(&self, request: &Parts, readings: Option<Readings>) -> Option<SharedCall> {
        let entry = self.0.upgrade()?;
        let head = Head { request: None, status: None, headers: &fields(&request.headers) };
        let method = request.method.as_str();
        let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
        let exchange = Exchange::of_request(&entry.calls, method, target, &head, readings);
        Some(SharedCall { entry, exchange: Mutex::new(exchange), bytes: AtomicU64::new(0) })
    }
}

impl SharedCall {
    /// Leaves no record.
    pub fn discard(&self) {
        self.exchange.lock().discard();
    }

    /// Notes a piece of the request's body.
    pub fn on_sent(&self, bytes: &[u8]) {
        self.count(bytes.len() as u64);
        self.exchange.lock().on_sent(bytes);
    }

    /// Notes the response's head.
    pub fn on_response(&self, status: StatusCode, headers: &HeaderMap) {
        let head = Head { request: None, status: None, headers: &fields(headers) };
        let length = head.header("content-length").and_then(|length| length.parse::<u64>().ok());
        if length >= Some(BULK_BYTES) {
            self.count(BULK_BYTES);
        }
        self.exchange.lock().on_response(status, &head);
    }

    /// Notes a piece of the response's body.
    pub fn on_received(&self, bytes: &[u8]) {
        self.count(bytes.len() as u64);
        self.exchange.lock().on_received(bytes);
    }

    /// Notes that the response is whole.
    pub fn on_end(&self, trailers: Option<&HeaderMap>) {
        if self.bytes.swap(0, Relaxed) >= BULK_BYTES {
            self.entry.bulk_requests.fetch_sub(1, Relaxed);
        }
        self.exchange.lock().on_end(trailers);
    }

    /// Notes that the response was cut short.
    pub fn on_cut(&self) {
        self.exchange.lock().on_cut();
    }

    fn count(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Relaxed);
        if before < BULK_BYTES && before + bytes >= BULK_BYTES {
            self.entry.bulk_requests.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for SharedCall {
    fn drop(&mut self) {
        if let (_, Some(error)) = self.entry.state() {
            self.exchange.get_mut().on_break(error.code);
        }
    }
}

fn fields(headers: &HeaderMap) -> Vec<Header<'_>> {
    let fields = headers.iter();
    fields.map(|(name, value)| Header { name: name.as_str(), value: value.as_bytes() }).collect()
}
