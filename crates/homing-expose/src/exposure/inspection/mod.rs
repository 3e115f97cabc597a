//! Inspects each request once, for all that the host does with it.
//!
//! ```text
//! head ──► Signs ─────┐     continuing   does this host hold its work?
//!                     ├──►  tools        do the caller's rules allow its messages?
//! body ──► HeldBody ──┘     tasks        does it name another caller's task?
//!                           roots        what must the server not see? what does the log record?
//! ```
//! These stages run in that order. Each reads only as much of the body as it needs, and finds in
//! memory what an earlier one has read. A body that none of them needs is never held.

mod held;
mod limits;
mod signs;
mod spool;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use homing_mcp::observe::Seen;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_LENGTH, TRANSFER_ENCODING};

pub(super) use self::held::{BoxError, Budget, HeldBody};
pub(super) use self::limits::BODY_TIMEOUT;
pub(super) use self::signs::{Signs, TaskSign};
pub(super) use self::spool::{Json, Unheld};

/// Is told of each message in a body.
pub(super) type Watcher = Box<dyn FnMut(&Seen) + Send + Sync>;

/// The body of a peer's request, with what the stages tell each other about it.
pub(super) struct RequestBody {
    pub(super) held: HeldBody,
    /// The filter for roots, which reads the JSON on its way to the server, reports to this.
    pub(super) watcher: Option<Watcher>,
    /// Whether its messages have been parsed, and have no MCP roots.
    pub(super) is_without_roots: bool,
}

impl RequestBody {
    /// Wraps a body, and adds to `received` the bytes that are read from the peer.
    pub(super) fn new(body: Incoming, budget: &Budget, received: Option<Arc<AtomicU64>>) -> Self {
        let held = HeldBody::new(body.map_err(BoxError::from).boxed_unsync(), budget, received);
        Self { held, watcher: None, is_without_roots: false }
    }
}

/// Gives a request the length of its body, which has been read to its end.
pub(super) fn state_length(request: &mut Request<RequestBody>) {
    let length = request.body().held.size_hint().lower();
    let headers = request.headers_mut();
    if headers.remove(TRANSFER_ENCODING).is_some() || length > 0 {
        headers.insert(CONTENT_LENGTH, length.into());
    }
}
