//! Passes on what servers send besides responses.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, future};
use homing_api::json_size::has_too_many_values;
use homing_mcp::message::{Message, Part};
use serde_json::{Map, Value, json};
use tokio::sync::broadcast::error::RecvError;

use super::forward::Exchange;
use super::state::Entry;
use super::values::{add_meta, notification, object, part, with_params};
use crate::client::session::{RawObject, raw};
use crate::progress::Reporter;
use crate::server::{Request, Response};

const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
const UPDATES: &str = "resourceSubscriptions";
/// What a stateless client can ask for, and the notification that it then receives.
const TOPICS: [(&str, &str); 4] = [
    ("toolsListChanged", "notifications/tools/list_changed"),
    ("promptsListChanged", "notifications/prompts/list_changed"),
    ("resourcesListChanged", "notifications/resources/list_changed"),
    (UPDATES, "notifications/resources/updated"),
];
/// The levels of a log, lowest first (RFC 5424).
pub(super) const LEVELS: [&str; 8] =
    ["debug", "info", "notice", "warning", "error", "critical", "alert", "emergency"];

impl Entry {
    /// Takes a message that belongs to no request.
    pub(super) fn on_news(&self, server: &str, message: Message) {
        let Some(message) = self.translate(server, message) else { return };
        if message.request_id().is_some() {
            self.questions.queue(message);
        } else {
            self.notifications.send(message).ok();
        }
    }

    /// Returns a server's message as the assistant is to see it, if at all.
    pub(super) fn translate(&self, server: &str, message: Message) -> Option<Message> {
        let method = message.seen.method.as_deref()?;
        if method.ends_with("/list_changed") {
            self.outdate();
            return None;
        }
        if message.is_log() {
            let rank =
                |level: Option<String>| LEVELS.iter().position(|it| Some(*it) == level.as_deref());
            let lowest = self.logging.lock().level.clone();
            return (rank(message.text(Part::Level)) >= rank(lowest)).then_some(message);
        }
        // In a server's request, this is a task that the assistant runs.
        if method.starts_with("tasks/") {
            return Some(message);
        }
        Some(with_params(&message, |params| self.show(server, params)))
    }

    /// Returns the notifications from now on, until the assistant has left.
    pub(super) fn follow(self: &Arc<Self>) -> BoxStream<'static, Message> {
        let heard = stream::unfold(self.notifications.subscribe(), |mut feed| async move {
            loop {
                match feed.recv().await {
                    Ok(message) => return Some((message, feed)),
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        });
        let entry = self.clone();
        let watching = stream::once(async move { entry.watch().await });
        let watching = watching.filter_map(|()| future::ready(None));
        stream::select(heard, watching).take_until(self.until_closed()).boxed()
    }

    /// Serves a stateless client's `subscriptions/listen`.
    pub(super) async fn listen(
        self: &Arc<Self>,
        request: &Request,
        reporter: &Reporter<Message>,
    ) -> Response {
        // The acknowledgement tells the client that nothing of an oversized filter is granted.
        let filter = request.params.get("notifications").map_or("", |filter| filter.get());
        let filter = if has_too_many_values(filter.as_bytes()) { "" } else { filter };
        let mut wanted: Map<String, Value> = serde_json::from_str(filter).unwrap_or_default();
        wanted.retain(|key, value| *value != false && TOPICS.iter().any(|topic| topic.0 == key));
        let uris = wanted.get(UPDATES).and_then(Value::as_array).cloned().unwrap_or_default();

        // Follow before subscribing, so that an update which comes at once is not lost.
        let mut notifications = self.follow();
        let mut granted = Vec::new();
        for uri in uris {
            let exchange = Exchange { entry: self, request, on_message: &drop };
            if exchange.subscribe(uri.as_str().unwrap_or_default()).await {
                granted.push(uri);
            }
        }
        wanted.entry(UPDATES).and_modify(|uris| *uris = json!(granted));

        // The client learns what was granted before it gets the first notification.
        let id = raw(&serde_json::from_str::<Value>(&request.id).unwrap_or_default());
        let mark = |object: &mut RawObject| add_meta(object, SUBSCRIPTION_ID, &id);
        let mut accepted = object(&json!({ "notifications": wanted }));
        mark(&mut accepted);
        reporter.report(notification("notifications/subscriptions/acknowledged", &accepted));

        while let Some(message) = notifications.next().await {
            let topic = TOPICS.iter().find(|it| message.seen.method.as_deref() == Some(it.1));
            let params: Value = part(&message.line, "params").unwrap_or_default();
            if topic.is_some_and(|topic| wanted.contains_key(topic.0))
                && params.get("uri").is_none_or(|uri| granted.contains(uri))
            {
                reporter.report(with_params(&message, mark));
            }
        }

        let mut result = RawObject::new();
        mark(&mut result);
        Ok(result)
    }
}
