//! Learns at which URLs a web server speaks MCP, because there a rate counts only calls.
//!
//! A request cannot prove that: a body that looks like a handshake would be a way round the rate of
//! any web server. So it counts, and is given back once the server has answered it in MCP.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use homing_mcp::methods::{Access, Protocol};
use homing_mcp::observe::Seen;
use homing_streams::calls::CallSource;
use homing_types::permit::{Ask, McpAsk};
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, StatusCode, Uri};
use parking_lot::Mutex;

use super::limits::ENDPOINTS_MAX;

/// The hashes of one service's MCP endpoints. They include the query, by which some servers route.
#[derive(Default)]
pub(super) struct Endpoints {
    hasher: RandomState,
    known: Mutex<VecDeque<u64>>,
}

impl Endpoints {
    pub(super) fn contains(&self, uri: &Uri) -> bool {
        self.known.lock().contains(&self.hash(uri))
    }

    fn insert(&self, uri: &Uri) {
        let hash = self.hash(uri);
        let mut known = self.known.lock();
        known.retain(|other| *other != hash);
        known.truncate(ENDPOINTS_MAX - 1);
        known.push_front(hash);
    }

    fn hash(&self, uri: &Uri) -> u64 {
        self.hasher.hash_one((uri.path(), uri.query()))
    }
}

/// A request that counts against a rate, and whose response may show that its URL is an endpoint.
pub(super) struct Trial {
    endpoints: Arc<Endpoints>,
    source: Arc<CallSource>,
    method: Method,
    uri: Uri,
    /// Whether it is for a usual endpoint, and has neither a query nor credentials.
    may_be_probe: bool,
    stage: Mutex<Stage>,
}

/// What a request has asked for. Of a batch, the greatest applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Nothing,
    Session,
    Call,
    /// It is not clearly MCP, or has been settled.
    Over,
}

impl Trial {
    pub(super) fn new<B>(
        endpoints: Arc<Endpoints>,
        source: Arc<CallSource>,
        request: &Request<B>,
    ) -> Self {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let may_be_probe = uri.query().is_none()
            && !request.headers().contains_key(AUTHORIZATION)
            && source.permit().is_mcp_endpoint(uri.path());
        Self { endpoints, source, method, uri, may_be_probe, stage: Stage::Nothing.into() }
    }

    pub(super) fn on_request(&self, seen: &Seen) {
        let asked = match seen.entry() {
            Some(entry) if entry.access == Access::Session => Stage::Session,
            Some(entry) if entry.protocol == Protocol::Mcp && entry.is_call() => Stage::Call,
            _ => Stage::Over,
        };
        let mut stage = self.stage.lock();
        *stage = asked.max(*stage);
    }

    /// Returns whether the response is worth reading.
    pub(super) fn is_open(&self) -> bool {
        matches!(*self.stage.lock(), Stage::Session | Stage::Call)
    }

    /// Gives back a failed attempt with which a client looks for the endpoint, its transport, its
    /// version or the way to sign in.
    pub(super) fn on_status(&self, status: StatusCode) {
        let is_probe = match status.as_u16() {
            307 | 308 | 404 | 405 => true,
            // At the root, these may be a web server's answer to a guessed password.
            400 | 401 => self.uri.path().contains(|c| c != '/'),
            _ => false,
        };
        if is_probe && self.may_be_probe && *self.stage.lock() == Stage::Session {
            self.refund();
        }
    }

    pub(super) fn on_response(&self, seen: &Seen) {
        let answers_call = seen.has_content || seen.needs_input || seen.task.is_some();
        let stage = *self.stage.lock();
        match stage {
            _ if seen.response_id().is_none() => {}
            Stage::Session if seen.has_offer && !answers_call => self.on_session(),
            Stage::Call if answers_call => self.endpoints.insert(&self.uri),
            _ => {}
        }
    }

    /// Notes that the request has turned out to be part of an MCP session, and not a call.
    pub(super) fn on_session(&self) {
        self.endpoints.insert(&self.uri);
        self.refund();
    }

    fn refund(&self) {
        *self.stage.lock() = Stage::Over;
        let http = Some((self.method.as_str(), self.uri.path()));
        self.source.refund(&Ask { http, mcp: Some(McpAsk::Session) });
    }
}
