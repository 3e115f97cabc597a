//! Decides which HTTP response carries each message of a server, without doing any I/O.
//!
//! | message | goes to |
//! |---|---|
//! | response, progress, event of a subscription | the POST that it refers to |
//! | request, log message | the newest POST, else the newest GET, else the backlog |
//! | other notification | the newest GET, else the newest POST, else the backlog |
//!
//! Stdio does not say which request caused a log message, hence "newest". Stateless clients share a
//! process and choose IDs and progress tokens independently, so theirs are replaced and restored.
//! Their notifications are never routed by a guess: one that could be another client's is dropped.

use std::collections::{BTreeMap, VecDeque};

use homing_api::{ApiError, Code};
use homing_base::Mono;
use homing_mcp::wire::{CANCELLED, INITIALIZE, LISTEN, METHOD_NOT_FOUND, Message};
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;

use super::limits::{AFTERMATH_MAX, BACKLOG_MAX, PENDING_MAX, SESSION_IDLE_MAX};

const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
const LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
const LOG: &str = "notifications/message";
/// The levels of log messages, in rising severity (RFC 5424).
const LEVELS: [&str; 8] =
    ["debug", "info", "notice", "warning", "error", "critical", "alert", "emergency"];
const PROGRESS_TOKEN: &str = "progressToken";

/// The open HTTP responses of one process.
#[derive(Debug)]
pub(super) struct Routes {
    is_stateless: bool,
    /// Keyed by the ID that the server sees, as JSON text.
    requests: BTreeMap<String, Pending>,
    /// Stateless requests that were cancelled but may still be running, oldest first.
    abandoned: VecDeque<Abandoned>,
    /// The GET streams, oldest first.
    listeners: Vec<Route>,
    backlog: VecDeque<Message>,
    next_id: u64,
    last_use: Mono,
    /// Whether the session has got past a client's opening request.
    pub(super) is_established: bool,
    /// The protocol version of the handshake.
    pub(super) version: Option<String>,
}

/// The way to one HTTP response, which ends when its last route is dropped.
#[derive(Clone, Debug)]
pub(super) struct Route {
    /// Grows with each HTTP request.
    pub(super) number: u64,
    pub(super) output: Sender<Message>,
    /// Whether the response can carry more than JSON-RPC responses.
    pub(super) has_events: bool,
}

#[derive(Debug)]
struct Pending {
    route: Route,
    method: String,
    client_id: Value,
    server_id: Value,
    client_token: Option<Value>,
    /// The lowest severity of the log messages that the request has asked for.
    log_level: Option<usize>,
}

#[derive(Debug)]
struct Abandoned {
    server_id: Value,
    log_level: Option<usize>,
    since: Mono,
}

/// Where a server's message, or the reply to it, must be sent.
#[derive(Debug)]
pub(super) enum Delivery {
    Client(Route, Message),
    Server(Message),
}

impl Routes {
    pub(super) fn new(now: Mono, is_stateless: bool) -> Self {
        Self {
            is_stateless,
            requests: BTreeMap::new(),
            abandoned: VecDeque::new(),
            listeners: Vec::new(),
            backlog: VecDeque::new(),
            next_id: 0,
            last_use: now,
            is_established: false,
            version: None,
        }
    }

    /// Registers a client's message, and rewrites it for the server if necessary.
    pub(super) fn on_input(
        &mut self,
        route: &Route,
        message: &mut Message,
    ) -> Result<(), ApiError> {
        let (Some(method), Some(client_id)) = (message.method(), message.request_id().cloned())
        else {
            if message.method() == Some(CANCELLED) {
                // A server does not have to respond to a cancelled request.
                self.requests.remove(&message.params()["requestId"].to_string());
            }
            return Ok(());
        };
        self.check_room()?;
        self.is_established |= ![INITIALIZE, "server/discover"].contains(&method);
        let method = method.to_owned();
        let client_token = message.params()["_meta"].get(PROGRESS_TOKEN).cloned();
        let log_level = severity(&message.params()["_meta"][LOG_LEVEL]);
        let mut server_id = client_id.clone();
        if self.is_stateless {
            self.next_id += 1;
            server_id = self.next_id.into();
            message.replace(&["id"], &server_id);
            message.replace(&["params", "_meta", PROGRESS_TOKEN], &server_id);
        }
        let key = server_id.to_string();
        if self.requests.contains_key(&key) {
            return Err(ApiError::new(Code::Usage, format!("request {key} is still pending")));
        }
        let pending =
            Pending { route: route.clone(), method, client_id, server_id, client_token, log_level };
        self.requests.insert(key, pending);
        Ok(())
    }

    /// Registers a GET stream and hands it the backlog.
    pub(super) fn listen(&mut self, route: Route) -> Result<(), ApiError> {
        self.check_room()?;
        for message in self.backlog.drain(..) {
            route.output.try_send(message).ok();
        }
        self.listeners.push(route);
        Ok(())
    }

    fn check_room(&self) -> Result<(), ApiError> {
        if self.requests.len() + self.listeners.len() < PENDING_MAX {
            return Ok(());
        }
        let message = format!("too many requests at once; limit: {PENDING_MAX}");
        Err(ApiError::new(Code::LimitReached, message))
    }

    /// Forgets an HTTP response that has ended, and returns the cancellations for the server.
    ///
    /// Closing the response cancels a stateless request. In a session, the request goes on.
    pub(super) fn release(&mut self, now: Mono, number: u64) -> Vec<Message> {
        self.last_use = now;
        self.listeners.retain(|route| route.number != number);
        let mut cancellations = Vec::new();
        self.requests.retain(|_, pending| {
            if pending.route.number == number && self.is_stateless {
                let params = json!({ "requestId": pending.server_id });
                let cancel = json!({ "jsonrpc": "2.0", "method": CANCELLED, "params": params });
                cancellations.push(Message::new(cancel));
                if pending.method != LISTEN {
                    let server_id = pending.server_id.clone();
                    self.abandoned.push_back(Abandoned {
                        server_id,
                        log_level: pending.log_level,
                        since: now,
                    });
                }
            }
            pending.route.number != number
        });
        self.abandoned.drain(..self.abandoned.len().saturating_sub(PENDING_MAX));
        cancellations
    }

    /// Forgets the cancelled requests that have had time to stop. A server need not confirm that.
    pub(super) fn forget_abandoned(&mut self, now: Mono) {
        self.abandoned.retain(|request| now.since(request.since) < AFTERMATH_MAX);
    }

    /// Routes a server's message. Returns `None` if it was dropped or put in the backlog.
    pub(super) fn on_output(&mut self, mut message: Message) -> Option<Delivery> {
        if let Some(id) = message.response_id() {
            self.abandoned.retain(|request| request.server_id != *id);
            let pending = self.requests.remove(&id.to_string())?;
            self.on_response(&pending, &mut message);
            return Some(Delivery::Client(pending.route, message));
        }
        let route = if message.method()? == "notifications/progress" {
            self.route_progress(&mut message)?
        } else if self.is_stateless {
            return self.route_stateless(message);
        } else if let Some(route) = self.route_in_session(&message) {
            route
        } else {
            if self.backlog.len() == BACKLOG_MAX {
                self.backlog.pop_front();
            }
            self.backlog.push_back(message);
            return None;
        };
        Some(Delivery::Client(route, message))
    }

    fn on_response(&mut self, pending: &Pending, response: &mut Message) {
        self.is_established |= response.value.get("result").is_some();
        if pending.method == INITIALIZE {
            self.version = response.value["result"]["protocolVersion"].as_str().map(str::to_owned);
        }
        if self.is_stateless {
            response.replace(&["id"], &pending.client_id);
            response.replace(&["result", "_meta", SUBSCRIPTION_ID], &pending.client_id);
        }
    }

    fn route_progress(&self, progress: &mut Message) -> Option<Route> {
        let token = &progress.params()[PROGRESS_TOKEN];
        if !self.is_stateless {
            let own = self.posts().find(|pending| pending.client_token.as_ref() == Some(token));
            // The progress of a task goes on after the response that created it.
            return own.map(|pending| &pending.route).or(self.listeners.last()).cloned();
        }
        let pending = self.posts().find(|pending| pending.server_id == *token)?;
        progress.replace(&["params", PROGRESS_TOKEN], pending.client_token.as_ref()?);
        Some(pending.route.clone())
    }

    fn route_in_session(&self, message: &Message) -> Option<Route> {
        let (post, get) = (self.newest_post(), self.listeners.last());
        let is_about_a_request =
            message.request_id().is_some() || matches!(message.method(), Some(LOG | CANCELLED));
        if is_about_a_request { post.or(get) } else { get.or(post) }.cloned()
    }

    fn route_stateless(&mut self, mut message: Message) -> Option<Delivery> {
        if let Some(id) = message.request_id() {
            let why = "a stateless client cannot receive requests";
            let error = json!({ "code": METHOD_NOT_FOUND, "message": why });
            return Some(Delivery::Server(Message::error_response(id, &error)));
        }
        if message.method() == Some(CANCELLED) {
            // This is how a server ends a subscription.
            self.requests.remove(&message.params()["requestId"].to_string());
            return None;
        }
        let Some(id) = message.params()["_meta"].get(SUBSCRIPTION_ID) else {
            return Some(Delivery::Client(self.only_cause(&message)?.clone(), message));
        };
        let pending = self.posts().find(|pending| pending.server_id == *id)?;
        message.replace(&["params", "_meta", SUBSCRIPTION_ID], &pending.client_id);
        Some(Delivery::Client(pending.route.clone(), message))
    }

    /// Returns the response to the one stateless request that can have caused a notification.
    fn only_cause(&self, notification: &Message) -> Option<&Route> {
        let method = notification.method()?;
        // These outlast the request that asked for them, so only a subscription receives them.
        let lasting = ["resources/", "tasks", "elicitation/"];
        let subject = method.trim_start_matches("notifications/");
        if method.ends_with("/list_changed") || lasting.iter().any(|s| subject.starts_with(s)) {
            return None;
        }
        let level = severity(&notification.params()["level"]).unwrap_or(LEVELS.len());
        let fits = |asked: Option<usize>| method != LOG || asked.is_some_and(|l| l <= level);
        let mut causes = self.requests.values().filter(|p| p.method != LISTEN && fits(p.log_level));
        let route = &causes.next()?.route;
        let is_only = causes.next().is_none() && !self.abandoned.iter().any(|a| fits(a.log_level));
        (is_only && route.has_events).then_some(route)
    }

    /// Returns the pending requests whose response is an event stream.
    fn posts(&self) -> impl Iterator<Item = &Pending> {
        self.requests.values().filter(|pending| pending.route.has_events)
    }

    fn newest_post(&self) -> Option<&Route> {
        let calls = self.posts().filter(|pending| pending.method != LISTEN);
        calls.map(|pending| &pending.route).max_by_key(|route| route.number)
    }

    /// Ends every response, with an error for each pending request.
    pub(super) fn fail_all(&mut self, error: &ApiError) -> Vec<(Route, Message)> {
        self.listeners.clear();
        let pending = std::mem::take(&mut self.requests).into_values();
        pending
            .map(|pending| (pending.route, Message::failure(&pending.client_id, error)))
            .collect()
    }

    /// Returns when the last response ended, or `None` while one is open.
    pub(super) fn idle_since(&self) -> Option<Mono> {
        (self.requests.is_empty() && self.listeners.is_empty()).then_some(self.last_use)
    }

    pub(super) fn is_expired(&self, now: Mono) -> bool {
        self.idle_since().is_some_and(|since| now.since(since) >= SESSION_IDLE_MAX)
    }
}

fn severity(level: &Value) -> Option<usize> {
    LEVELS.iter().position(|name| level.as_str() == Some(*name))
}

#[cfg(test)]
mod tests;
