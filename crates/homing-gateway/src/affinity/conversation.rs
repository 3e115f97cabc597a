//! Finds out what a request says in MCP or A2A, if anything.
//!
//! By name, a body is awaited only if the request looks like an agent's. Other JSON is read as it
//! passes, which the call log would do anyway.

use std::sync::Arc;

use homing_mcp::headers::{SESSION_ID, VERSION};
use homing_mcp::methods::{Effect, Protocol};
use homing_mcp::observe::shared::Reading;
use homing_mcp::observe::{Framing, Handle, Seen};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use hyper::header::{ACCEPT, ACCEPT_ENCODING, HeaderValue};
use hyper::{HeaderMap, Method};
use tokio::time::timeout;

use super::owners::Owners;
use crate::exchange::Exchange;
use crate::limits::{AGENT_READ_AHEAD_MAX, READ_AHEAD_MAX};

/// What one request continues or may begin.
#[derive(Default)]
pub(crate) struct Conversation {
    /// The ID of its MCP session, as the client knows it.
    pub(crate) session: Option<HeaderValue>,
    /// The messages in its body.
    pub(crate) messages: Vec<Arc<Seen>>,
    /// The work that it names, the most specific first.
    pub(crate) handles: Vec<Handle>,
    /// Whether its head or its service is that of MCP or A2A.
    looks_like_agent: bool,
    is_read: bool,
}

impl Conversation {
    /// Returns whether a request may have to do with work that a host holds.
    pub(crate) fn concerns(exchange: &Exchange<'_>) -> bool {
        let head = &exchange.head;
        exchange.is_to_tag()
            || has_json(exchange)
            || head.headers.contains_key(SESSION_ID)
            || head.uri.path().contains("/tasks/")
            || accepts_events(&head.headers)
    }

    pub(super) async fn read(exchange: &mut Exchange<'_>, owners: &Owners) -> Self {
        let head = &exchange.head;
        let session = head.headers.get(SESSION_ID).cloned();
        let looks_like_agent = session.is_some()
            || head.headers.contains_key(VERSION)
            || head.headers.contains_key("a2a-version")
            || matches!(exchange.target.service.as_str(), "mcp" | "a2a")
            || Seen::of_rest(head.method.as_str(), head.uri.path(), &head.headers).is_some()
            || owners.is_agent_path(head.uri.path());
        let handles = Handle::in_url(head.uri.path(), head.uri.query()).collect();
        let mut this = Self { session, handles, looks_like_agent, ..Self::default() };
        if has_json(exchange) {
            let reading = exchange.observe();
            if looks_like_agent || exchange.is_to_tag() {
                this.read_body(exchange, &reading).await;
            }
        }
        this.handles.extend(this.messages.iter().flat_map(|seen| seen.handles()));
        this.handles.sort_unstable();
        if this.is_of_agent() {
            // The IDs could not be read in a compressed response.
            exchange.head.headers.remove(ACCEPT_ENCODING);
        }
        this
    }

    async fn read_body(&mut self, exchange: &Exchange<'_>, reading: &Reading) {
        let mut limit = READ_AHEAD_MAX;
        if self.looks_like_agent {
            limit = AGENT_READ_AHEAD_MAX;
            exchange.body.keep(MESSAGE_BYTES_MAX);
        }
        // Another program may stream its JSON, and wait for an answer to the first part.
        let is_enough = || self.session.is_none() && reading.has_first();
        let read = async { while exchange.body.read_ahead().await.is_some() && !is_enough() {} };
        timeout(limit, read).await.ok();
        self.is_read = exchange.body.has_ended();
        self.messages = reading.messages();
    }

    /// Adds what has been read while the request was sent.
    pub(super) fn on_sent(&mut self, exchange: &Exchange<'_>, owners: &Owners) {
        if let Some(reading) = exchange.reading.as_ref().filter(|_| !self.is_read) {
            self.messages = reading.messages();
        }
        if !self.looks_like_agent && self.is_of_agent() {
            owners.note_agent_path(exchange.head.uri.path());
        }
    }

    /// Returns whether a host can tell from the request that it holds its work.
    pub(super) fn names_work(&self) -> bool {
        self.session.is_some() || !self.handles.is_empty()
    }

    pub(super) fn is_of_agent(&self) -> bool {
        self.looks_like_agent || self.messages.iter().any(|seen| seen.entry().is_some())
    }

    /// Returns whether the client speaks MCP's Streamable HTTP.
    pub(super) fn is_mcp(&self, headers: &HeaderMap) -> bool {
        let mut entries = self.messages.iter().filter_map(|seen| seen.entry());
        self.session.is_some()
            || (accepts_events(headers) && entries.any(|entry| entry.protocol == Protocol::Mcp))
    }

    /// Returns whether a draining host may take the request. A context alone is not running work.
    pub(crate) fn continues(&self) -> bool {
        // Clients send notifications and replies in order, so neither may wait for a successor.
        let continues = |seen: &Arc<Seen>| {
            seen.continues() || seen.has_answers || seen.effect() == Effect::Tells
        };
        matches!(self.handles.first(), Some(Handle::Question(_) | Handle::Task(_)))
            || self.messages.iter().any(continues)
    }

    pub(crate) fn listens(&self) -> bool {
        matches!(&self.messages[..], [seen] if seen.effect() == Effect::Listens)
    }

    /// Lists the IDs that await a response, as JSON text.
    pub(crate) fn request_ids(&self) -> Vec<String> {
        let requests = self.messages.iter().filter(|seen| seen.method.is_some());
        requests.filter_map(|seen| seen.id.clone()).collect()
    }
}

fn has_json(exchange: &Exchange<'_>) -> bool {
    let head = &exchange.head;
    head.method == Method::POST && Framing::of(&head.headers) == Some(Framing::Json)
}

fn accepts_events(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.any(|value| value.contains("text/event-stream"))
}
