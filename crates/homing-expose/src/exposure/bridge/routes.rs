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
use homing_mcp::message::{Message, Part};
use homing_mcp::methods::Effect;
use homing_mcp::wire::METHOD_NOT_FOUND;
use homing_types::Mono;
use serde_json::json;
use tokio::sync::mpsc::Sender;

use super::limits::{AFTERMATH_MAX, BACKLOG_MAX, PENDING_MAX, SESSION_IDLE_MAX, WORK_IDLE_MAX};
use super::work::Work;

/// The levels of log messages, in rising severity (RFC 5424).
const LEVELS: [&str; 8] =
    ["debug", "info", "notice", "warning", "error", "critical", "alert", "emergency"];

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
    work: Work,
    next_id: u64,
    last_use: Mono,
    /// Whether the client's host fell silent while a response was open.
    is_cut_off: bool,
    /// Whether the session has got past a client's opening request.
    pub(super) is_established: bool,
    /// Whether the process has ended by itself.
    pub(super) has_crashed: bool,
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
    effect: Effect,
    is_tool_call: bool,
    client_id: String,
    server_id: String,
    client_token: Option<String>,
    /// The lowest severity of the log messages that the request has asked for.
    log_level: Option<usize>,
}

#[derive(Debug)]
struct Abandoned {
    server_id: String,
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
            work: Work::default(),
            next_id: 0,
            last_use: now,
            is_cut_off: false,
            is_established: false,
            has_crashed: false,
            version: None,
        }
    }

    /// Registers a client's message, and rewrites it for the server if necessary.
    pub(super) fn on_input(
        &mut self,
        route: &Route,
        message: &mut Message,
    ) -> Result<(), ApiError> {
        let Some(client_id) = message.request_id().map(str::to_owned) else {
            if let Some(id) = &message.seen.cancels {
                // A server does not have to respond to a cancelled request.
                self.requests.remove(id);
            }
            return Ok(());
        };

        self.check_room()?;
        self.is_cut_off = false;
        self.is_established |= !message.is_greeting();

        let mut pending = Pending {
            route: route.clone(),
            effect: message.seen.effect(),
            is_tool_call: message.seen.is_tool_call(),
            server_id: client_id.clone(),
            client_id,
            client_token: message.seen.progress_token.clone(),
            log_level: severity(message, Part::WantedLevel),
        };

        // Stateless clients share the process, so their own IDs and tokens could collide.
        if self.is_stateless {
            self.next_id += 1;
            pending.server_id = self.next_id.to_string();
            pending.client_token = message.json(Part::WantedProgress).map(str::to_owned);
            message.replace(Part::Id, &pending.server_id);
            message.replace(Part::WantedProgress, &pending.server_id);
        }

        let key = pending.server_id.clone();
        if self.requests.contains_key(&key) {
            return Err(ApiError::new(Code::Usage, format!("request {key} is still pending")));
        }
        self.work.on_request(&message.seen);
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

    pub(super) fn has_tool_call(&self) -> bool {
        self.requests.values().any(|pending| pending.is_tool_call)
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
                cancellations.push(Message::cancellation(&pending.server_id));
                if pending.effect != Effect::Listens {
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
            self.abandoned.retain(|request| request.server_id != id);
            let pending = self.requests.remove(id)?;
            self.on_response(&pending, &mut message);
            return Some(Delivery::Client(pending.route, message));
        }
        message.seen.method.as_ref()?;
        let route = if message.seen.id.is_none() && message.seen.effect() == Effect::Continues {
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
        self.is_cut_off = false;
        self.is_established |= response.has(Part::Result);
        self.work.on_response(&response.seen);
        if pending.effect == Effect::Opens {
            self.version = response.text(Part::Negotiated);
        }
        if self.is_stateless {
            response.replace(Part::Id, &pending.client_id);
            response.seen.id = Some(pending.client_id.clone());
            if pending.effect == Effect::Listens {
                response.replace_ended_subscription(&pending.client_id);
            }
        }
    }

    fn route_progress(&self, progress: &mut Message) -> Option<Route> {
        let token = progress.seen.progress_token.as_ref()?;
        if !self.is_stateless {
            let own = self.posts().find(|pending| pending.client_token.as_ref() == Some(token));
            // The progress of a task goes on after the response that created it.
            return own.map(|pending| &pending.route).or(self.listeners.last()).cloned();
        }
        let pending = self.posts().find(|pending| pending.server_id == *token)?;
        progress.replace(Part::Progress, pending.client_token.as_ref()?);
        Some(pending.route.clone())
    }

    fn route_in_session(&self, message: &Message) -> Option<Route> {
        let post = self.newest_post();
        let get = self.listeners.last();
        let is_about_a_request =
            message.request_id().is_some() || message.is_log() || message.seen.cancels.is_some();
        if is_about_a_request { post.or(get) } else { get.or(post) }.cloned()
    }

    fn route_stateless(&mut self, mut message: Message) -> Option<Delivery> {
        if let Some(id) = message.request_id() {
            let why = "a stateless client cannot receive requests";
            let error = json!({ "code": METHOD_NOT_FOUND, "message": why });
            return Some(Delivery::Server(Message::error_response(id, &error)));
        }
        if let Some(id) = &message.seen.cancels {
            // This is how a server ends a subscription.
            self.requests.remove(id);
            return None;
        }
        let Some(id) = message.json(Part::Subscription) else {
            return Some(Delivery::Client(self.only_cause(&message)?.clone(), message));
        };
        let pending = self.posts().find(|pending| pending.server_id == id)?;
        message.replace(Part::Subscription, &pending.client_id);
        Some(Delivery::Client(pending.route.clone(), message))
    }

    /// Returns the response to the one stateless request that can have caused a notification.
    fn only_cause(&self, notification: &Message) -> Option<&Route> {
        let is_log = notification.is_log();
        // MCP's other notifications outlast the request that asked for them, so only a
        // subscription receives them.
        if !is_log && notification.seen.entry().is_some() {
            return None;
        }
        let level = severity(notification, Part::Level).unwrap_or(LEVELS.len());
        let fits = |asked: Option<usize>| !is_log || asked.is_some_and(|l| l <= level);
        let mut causes =
            self.requests.values().filter(|p| p.effect != Effect::Listens && fits(p.log_level));
        let route = &causes.next()?.route;
        let is_only = causes.next().is_none() && !self.abandoned.iter().any(|a| fits(a.log_level));
        (is_only && route.has_events).then_some(route)
    }

    /// Returns the pending requests whose response is an event stream.
    fn posts(&self) -> impl Iterator<Item = &Pending> {
        self.requests.values().filter(|pending| pending.route.has_events)
    }

    fn newest_post(&self) -> Option<&Route> {
        let calls = self.posts().filter(|pending| pending.effect != Effect::Listens);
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

    /// Returns whether no response is open.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.listeners.is_empty()
    }

    /// Notes whether the client's host has a link. A client that leaves closes its responses first.
    pub(super) fn note_link(&mut self, is_linked: bool) {
        if !self.is_idle() && !self.is_stateless {
            self.is_cut_off = !is_linked;
        }
    }

    pub(super) fn is_expired(&self, now: Mono) -> bool {
        let expects_client = self.is_cut_off || !self.work.is_empty();
        let limit = if expects_client { WORK_IDLE_MAX } else { SESSION_IDLE_MAX };
        self.is_idle() && now.since(self.last_use) >= limit
    }

    /// Ranks the session's claim to its process, or returns `None` if it must not be ended.
    ///
    /// A client that has forgotten a session may leave a stream or a task behind, so these protect
    /// it only for a while.
    pub(super) fn claim(&self, now: Mono) -> Option<(bool, Mono)> {
        let is_running = self.requests.values().any(|pending| pending.effect != Effect::Listens);
        let is_attended = !self.is_idle() || !self.work.is_empty();
        let is_protected = is_attended && now.since(self.last_use) < SESSION_IDLE_MAX;
        (!is_running && !is_protected).then_some((is_attended, self.last_use))
    }
}

fn severity(message: &Message, part: Part) -> Option<usize> {
    let level = message.text(part)?;
    LEVELS.iter().position(|name| *name == level)
}

#[cfg(test)]
mod tests;
