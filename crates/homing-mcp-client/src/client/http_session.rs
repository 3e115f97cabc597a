//! A session at an HTTP server.
//!
//! The server often outlives its host's daemon. A new leg at the same agent therefore tries the
//! session of the leg before, which keeps its state.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use homing_mcp::headers::SESSION_ID;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::limits::ASIDE_TIMEOUT;
use super::route::Route;

/// The paths tried without `--path`: the exposed URL itself, then the defaults of the SDKs.
pub(super) const DEFAULT_PATHS: [&str; 3] = ["/", "/mcp", "/sse"];

/// What a server and its client have agreed on. It can outlast a transport.
pub struct HttpSession {
    /// The way to the host at which the session began.
    route: Arc<dyn Route>,
    candidate_paths: Vec<String>,
    /// The candidate that turned out to be the MCP endpoint.
    pub(super) path: OnceLock<String>,
    /// The URL for messages, if the server uses HTTP+SSE.
    pub(super) sse_endpoint: OnceLock<String>,
    pub(super) terms: watch::Sender<Terms>,
    pub(super) feed: Mutex<Feed>,
    pub(super) is_lost: AtomicBool,
}

/// The outcome of the handshake.
#[derive(Clone, Default)]
pub(super) struct Terms {
    /// The session ID and protocol version, as far as they were negotiated.
    pub(super) headers: HeaderMap,
    pub(super) is_initialized: bool,
}

/// The state of the stream that carries the server's own messages.
#[derive(Default)]
pub(super) struct Feed {
    pub(super) has_worked: bool,
    pub(super) last_id: Option<HeaderValue>,
}

impl HttpSession {
    /// Prepares a session at `path`, or else at one of the usual paths.
    pub fn new(route: Arc<dyn Route>, path: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            route,
            candidate_paths: path
                .map_or_else(|| DEFAULT_PATHS.map(String::from).into(), |path| vec![path]),
            path: OnceLock::new(),
            sse_endpoint: OnceLock::new(),
            terms: watch::Sender::default(),
            feed: Mutex::default(),
            is_lost: AtomicBool::new(false),
        })
    }

    /// Lists the paths at which the endpoint may be. There is at least one.
    pub(super) fn paths(&self) -> &[String] {
        self.path.get().map_or(&self.candidate_paths[..], std::slice::from_ref)
    }

    pub(super) fn headers(&self) -> HeaderMap {
        self.terms.borrow().headers.clone()
    }

    /// Returns whether the server can tell this client from others.
    pub fn has_state(&self) -> bool {
        self.has_id() || self.sse_endpoint.get().is_some()
    }

    /// Returns whether another transport to the same agent can continue the session.
    pub fn can_resume(&self) -> bool {
        self.is_open() && self.terms.borrow().is_initialized
    }

    fn has_id(&self) -> bool {
        self.terms.borrow().headers.contains_key(SESSION_ID)
    }

    fn is_open(&self) -> bool {
        self.has_id() && !self.is_lost.load(Ordering::Relaxed)
    }

    /// Asks the server to end the session, unless another leg uses it or may yet do so.
    pub async fn release(self: Arc<Self>) {
        let Some(session) = Arc::into_inner(self).filter(Self::is_open) else { return };
        let deletion =
            session.route.send(Method::DELETE, &session.paths()[0], session.headers(), None);
        timeout(ASIDE_TIMEOUT, deletion).await.ok();
    }
}
