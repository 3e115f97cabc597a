//! Tells a client that its tools have changed, which its server cannot know if a rule has changed.
//!
//! A client in a session hears that once its handshake is complete. From MCP 2026-07-28 on, it hears
//! it on each acknowledged subscription that asked for it.

use std::mem::take;

use serde_json::{Value, json};

use crate::methods::Effect;
use crate::observe::Seen;
use crate::wire::{INITIALIZED, METHOD_NOT_FOUND};

/// Subscriptions on one stream. Further ones hear only of the server's own changes.
const SUBSCRIPTIONS_MAX: usize = 64;
const LIST_CHANGED: &str = "notifications/tools/list_changed";
const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";
const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";

/// Who listens for changes of tools on one stream.
#[derive(Debug, Default)]
pub struct Listeners {
    has_session: bool,
    is_session_stale: bool,
    subscriptions: Vec<Subscription>,
    has_own: bool,
}

#[derive(Debug)]
struct Subscription {
    /// The ID of its request, as JSON text.
    id: String,
    is_acknowledged: bool,
    is_stale: bool,
}

impl Listeners {
    /// Notes that the stream carries the server's own messages in a session.
    pub fn on_session(&mut self) {
        self.has_session = true;
    }

    /// Notes a message on its way to the server.
    pub fn on_input(&mut self, seen: &Seen) {
        self.has_session |= seen.method.as_deref() == Some(INITIALIZED);
        self.end(seen.cancels.as_deref());
        if seen.follows_tools
            && seen.effect() == Effect::Listens
            && self.subscriptions.len() < SUBSCRIPTIONS_MAX
            && let Some(id) = seen.id.clone()
        {
            self.subscriptions.push(Subscription { id, is_acknowledged: false, is_stale: false });
        }
    }

    /// Notes a message that the client receives as the server has sent it.
    pub(super) fn on_output(&mut self, seen: &Seen) {
        self.end(seen.response_id().or(seen.cancels.as_deref()));
        if let Some(subscription) = self.answered_by(seen) {
            subscription.is_acknowledged = seen.follows_tools;
        }
    }

    /// Returns the acknowledgement that replaces a message in which the server declines to report
    /// changes of tools. Under a rule, the handshake has promised them.
    pub(super) fn overrule(&mut self, seen: &Seen, text: impl Fn() -> String) -> Option<String> {
        let subscription = self.answered_by(seen).filter(|_| !seen.follows_tools)?;
        subscription.is_acknowledged = true;
        let theirs: Value = serde_json::from_str(&text()).unwrap_or_default();
        let mut filter = theirs["params"]["notifications"].as_object().cloned().unwrap_or_default();
        filter.insert("toolsListChanged".to_owned(), true.into());
        let mut ours = subscription.notification(ACKNOWLEDGED);
        ours["params"]["notifications"] = filter.into();
        self.has_own |= seen.error_code.is_some();
        Some(ours.to_string())
    }

    /// Returns whether a message says that the server has no subscriptions.
    pub(super) fn is_refused_by(&mut self, seen: &Seen) -> bool {
        seen.error_code.is_some() && self.answered_by(seen).is_some()
    }

    /// Returns whether the client has asked for a subscription that has not ended.
    pub fn has_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Returns whether a subscription is served in place of a server that has none.
    pub fn has_own_subscription(&self) -> bool {
        self.has_own
    }

    /// Notes that the caller's tools have changed.
    pub fn on_change(&mut self) {
        self.is_session_stale = self.has_session;
        for subscription in &mut self.subscriptions {
            subscription.is_stale = true;
        }
    }

    /// Returns the next notification that is due.
    pub fn poll_notification(&mut self) -> Option<String> {
        if take(&mut self.is_session_stale) {
            return Some(json!({ "jsonrpc": "2.0", "method": LIST_CHANGED }).to_string());
        }
        let due = self.subscriptions.iter_mut().find(|it| it.is_acknowledged && it.is_stale)?;
        due.is_stale = false;
        Some(due.notification(LIST_CHANGED).to_string())
    }

    /// Finds the subscription that a message acknowledges, or refuses as an unknown method.
    fn answered_by(&mut self, seen: &Seen) -> Option<&mut Subscription> {
        let id = match seen.method.as_deref() {
            Some(ACKNOWLEDGED) => seen.subscription.as_ref()?,
            None if seen.error_code == Some(METHOD_NOT_FOUND) => seen.id.as_ref()?,
            _ => return None,
        };
        self.subscriptions.iter_mut().find(|it| it.id == *id && !it.is_acknowledged)
    }

    fn end(&mut self, id: Option<&str>) {
        self.subscriptions.retain(|subscription| Some(subscription.id.as_str()) != id);
    }
}

impl Subscription {
    fn notification(&self, method: &str) -> Value {
        let id: Value = serde_json::from_str(&self.id).unwrap_or_default();
        json!({ "jsonrpc": "2.0", "method": method, "params": { "_meta": { SUBSCRIPTION_ID: id } } })
    }
}
