//! The ledger of one service's work: pending requests, open questions and tasks.
//!
//! A drain asks it what to wait for and what to admit, and a rule asks it whose a task is. It does
//! no I/O: `now` is the time since any fixed moment, and `C` identifies a caller.

mod held;
mod limits;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use self::held::{Held, Stage};
use self::limits::{DELIVERY, INTERRUPTED_MAX, REQUESTS_MAX, RESUMPTION, RESUMPTION_MAX};
use crate::methods::{Effect, Method, Protocol};
use crate::observe::{Handle, Seen};

/// What carries requests and their responses: an HTTP request, an event stream, or stdio.
#[derive(Clone, Debug, Default)]
pub struct Channel<C> {
    /// Who sends the requests.
    pub caller: C,
    /// The caller's name, for reports.
    pub caller_name: Option<String>,
    /// The stream that it is part of.
    pub stream: u64,
    /// A digest of its MCP session, which no other caller's session has.
    pub session: Option<u64>,
}

/// The number of an open [`Channel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChannelId(u64);

/// One piece of unfinished work.
#[derive(Debug)]
pub struct Item<'a, C> {
    /// `request`, `question` or `task`.
    pub kind: &'static str,
    /// Where it began.
    pub channel: &'a Channel<C>,
    /// Whether its response is still due on that channel.
    pub is_on_channel: bool,
    /// The method that began it.
    pub method: Option<&'static str>,
    /// The tool that was called.
    pub tool: Option<&'a str>,
    /// The task's ID.
    pub task: Option<&'a str>,
    /// What it means for a drain.
    pub weight: Weight,
}

/// What an [`Item`] means for a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weight {
    /// The drain waits for it.
    Awaited,
    /// Its caller has gone quiet. The drain does not wait, but a stop cuts it.
    Unattended,
    /// It only keeps a response open, as a subscription does.
    Idle,
}

/// What a draining host makes of a message. Of a batch, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Admission {
    /// It starts nothing, so it is served, but does not prolong the drain.
    Harmless,
    /// It is part of an unfinished task, or answers an open question.
    Needed,
    /// It is new work.
    Refused,
}

/// Whose request has begun a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskOwner {
    /// That of the caller in question.
    Caller {
        /// The tool that returned the task. An A2A task has none.
        tool: Option<String>,
    },
    /// That of another caller.
    Another,
    /// None that the ledger remembers.
    Unknown,
}

/// The work of one service.
#[derive(Debug)]
pub struct Ledger<C> {
    channels: BTreeMap<ChannelId, OpenChannel<C>>,
    opened: u64,
    /// Calls in a session whose response has broken off, and when. They go on running, and the
    /// client can resume them.
    interrupted: VecDeque<(Request<C>, Duration)>,
    held: Held<C>,
}

#[derive(Debug)]
struct OpenChannel<C> {
    channel: Arc<Channel<C>>,
    requests: VecDeque<Request<C>>,
    answered: Option<Duration>,
    /// When it was opened, if that was to resume a response.
    resumed: Option<Duration>,
}

impl<C> OpenChannel<C> {
    /// Returns whether this may be the rest of a response. A subscription is resumed the same way.
    fn resumes(&self, (request, since): &(Request<C>, Duration)) -> bool {
        self.channel.session == request.channel.session
            && self.resumed.is_some_and(|at| (*since..*since + RESUMPTION_MAX).contains(&at))
    }
}

#[derive(Clone, Debug)]
struct Request<C> {
    channel: Arc<Channel<C>>,
    /// `None` in A2A's REST binding, where any response answers it.
    id: Option<String>,
    method: Option<&'static Method>,
    tool: Option<String>,
    task: Option<String>,
    /// Whether a task in its response is a new one, and so its caller's.
    creates: bool,
    has_answers: bool,
    asks_for_push: bool,
    /// Whether nobody waits for its end: it is a subscription, or was cancelled.
    is_idle: bool,
}

impl<C> Request<C> {
    fn has_effect(&self, effect: Effect) -> bool {
        self.method.is_some_and(|method| method.effect == effect)
    }

    fn is_a2a(&self) -> bool {
        self.method.is_some_and(|method| method.protocol == Protocol::A2a)
    }

    fn item(&self, is_on_channel: bool, weight: Weight) -> Item<'_, C> {
        Item {
            kind: if self.task.is_some() { "task" } else { "request" },
            channel: &self.channel,
            is_on_channel,
            method: self.method.map(|method| method.name),
            tool: self.tool.as_deref(),
            task: self.task.as_deref(),
            weight,
        }
    }
}

impl<C> Default for Ledger<C> {
    fn default() -> Self {
        Self {
            channels: BTreeMap::new(),
            opened: 0,
            interrupted: VecDeque::new(),
            held: Held::new(),
        }
    }
}

impl<C: Copy + Ord> Ledger<C> {
    /// Adds a channel. `resumed` is the time, if it may bring the responses to earlier calls.
    pub fn open(&mut self, channel: Channel<C>, resumed: Option<Duration>) -> ChannelId {
        self.opened += 1;
        let id = ChannelId(self.opened);
        let channel = Arc::new(channel);
        let open = OpenChannel { channel, requests: VecDeque::new(), answered: None, resumed };
        self.channels.insert(id, open);
        id
    }

    /// Removes a channel.
    pub fn close(&mut self, now: Duration, id: ChannelId) {
        let Some(open) = self.channels.remove(&id) else { return };
        let session = open.channel.session;
        if open.resumed.is_some() {
            for (_, since) in self.interrupted.iter_mut().filter(|call| open.resumes(call)) {
                *since = now;
            }
        }
        for request in open.requests {
            if let Some(task) = &request.task {
                self.held.on_interest(now, open.channel.caller, task, false);
            } else if session.is_some() && request.has_effect(Effect::Starts) && !request.is_idle {
                self.interrupted.truncate(INTERRUPTED_MAX - 1);
                self.interrupted.push_front((request, now));
            }
        }
    }

    /// Gives up the work of a session that has ended.
    pub fn end_session(&mut self, caller: C, session: u64) {
        self.give_up(|request| request.channel.session == Some(session));
        self.held.end_session(caller, session);
    }

    /// Notes a client's message.
    pub fn on_request(&mut self, now: Duration, id: ChannelId, seen: &Seen) {
        if seen.cancels.is_some() {
            self.cancel(id, seen);
        } else if seen.method.is_some() && seen.id.is_some() {
            self.add_request(now, id, seen);
        }
    }

    /// Notes a client's message that does not reach the server.
    pub fn on_refused(&mut self, caller: C, seen: &Seen) {
        // A call of another tool may have the same state, and is not the answer.
        if self.answers_question(caller, seen) {
            self.held.on_answers(caller, seen);
        }
    }

    /// Notes a request, which has no ID if it is in A2A's REST binding.
    pub fn add_request(&mut self, now: Duration, id: ChannelId, seen: &Seen) {
        let Some(open) = self.channels.get_mut(&id) else { return };
        let method = seen.entry();
        // Pings would keep an idle session busy for ever.
        if method.is_some_and(Method::is_ping) {
            return;
        }

        let starts = method.is_some_and(|method| method.effect == Effect::Starts);
        let caller = open.channel.caller;
        match &seen.task {
            Some(task) => self.held.on_interest(now, caller, task, starts || seen.has_answers),
            None => self.held.on_answers(caller, seen),
        }

        // A client that never gets responses must not make the list grow without end.
        if open.requests.len() == REQUESTS_MAX {
            open.requests.pop_front();
        }
        open.requests.push_back(Request {
            channel: open.channel.clone(),
            id: seen.id.clone(),
            method,
            tool: seen.tool.clone(),
            task: seen.task.clone(),
            creates: starts && seen.task.is_none(),
            has_answers: seen.has_answers,
            asks_for_push: seen.asks_for_push(),
            is_idle: method.is_some_and(|method| method.effect == Effect::Listens),
        });
    }

    /// Notes the body of a REST request, which may name the task that it adds to.
    pub fn on_rest_body(&mut self, now: Duration, id: ChannelId, seen: &Seen) {
        let request = self.channels.get_mut(&id).and_then(|open| open.requests.front_mut());
        let Some(request) = request else { return };
        request.asks_for_push |= seen.asks_for_push();
        if let Some(task) = seen.task.as_ref().filter(|_| request.creates) {
            request.creates = false;
            request.task = Some(task.clone());
            self.held.on_interest(now, request.channel.caller, task, true);
        }
    }

    /// Notes that a channel's response is an error or cannot be read, so nothing will be resumed.
    pub fn on_unreadable(&mut self, id: ChannelId) {
        if let Some(open) = self.channels.get_mut(&id) {
            open.requests.retain(|request| request.is_idle || request.task.is_some());
        }
    }

    /// Notes a server's message.
    pub fn on_response(&mut self, now: Duration, id: ChannelId, seen: &Seen) {
        let Some(open) = self.channels.get_mut(&id) else { return };
        if seen.method.is_some() {
            return self.held.on_notification(now, open.channel.caller, seen);
        }
        let is_answered = |request: &Request<C>| request.id.is_none() || request.id == seen.id;
        let request = if open.resumed.is_some() {
            let mut all = self.interrupted.iter().map(|(request, _)| request);
            let at =
                all.position(|it| it.channel.session == open.channel.session && is_answered(it));
            at.and_then(|at| self.interrupted.remove(at)).map(|(request, _)| request)
        } else {
            open.requests.iter().position(is_answered).and_then(|at| open.requests.remove(at))
        };
        let Some(mut request) = request else { return };
        open.answered = Some(now);
        self.held.on_response(now, &request, seen);
        // A2A streams a task's updates as further responses.
        if request.is_a2a() {
            request.task = request.task.or_else(|| seen.task.clone());
            open.requests.push_back(request);
        }
    }

    /// Notes the body of a request that this host sends, which may be a push notification.
    pub fn on_push(&mut self, now: Duration, seen: &Seen) {
        if let Some((task, state)) = seen.task.as_deref().zip(seen.state) {
            self.held.on_push(now, task, state);
        }
    }

    /// Returns whether a channel has a request without a response.
    pub fn is_pending(&self, id: ChannelId) -> bool {
        self.channels.get(&id).is_some_and(|open| !open.requests.is_empty())
    }

    /// Lists the streams on which a response may still be on its way to the client.
    pub fn delivering(&self, now: Duration) -> impl Iterator<Item = u64> {
        let is_recent = move |at: Duration| now < at + DELIVERY;
        let recent = self.channels.values().filter(move |it| it.answered.is_some_and(is_recent));
        recent.map(|open| open.channel.stream)
    }

    /// Lists the unfinished work. A task that a request is following appears only once.
    pub fn unfinished(&self, now: Duration) -> Vec<Item<'_, C>> {
        let mut items = Vec::new();
        let mut followed = BTreeSet::new();
        for request in self.channels.values().flat_map(|open| &open.requests) {
            let mut item = request.item(true, Weight::Awaited);
            let task = item.task.and_then(|task| self.held.task(request.channel.caller, task));
            // Following a task that waits for input brings its end no nearer.
            if request.is_idle || task.is_some_and(|task| task.stage == Stage::Waiting) {
                item.weight = Weight::Idle;
            } else {
                followed.extend(item.task);
            }
            item.tool = item.tool.or_else(|| task?.origin.tool.as_deref());
            items.push(item);
        }
        let resuming: Vec<_> = self.channels.values().filter(|it| it.resumed.is_some()).collect();
        for call @ (request, since) in &self.interrupted {
            if now < *since + RESUMPTION || resuming.iter().any(|open| open.resumes(call)) {
                items.push(request.item(false, Weight::Awaited));
            }
        }
        let held = self.held.unfinished(now);
        items.extend(held.filter(|item| item.task.is_none_or(|task| !followed.contains(task))));
        items
    }

    /// Decides on a message that has come on a new stream during a drain.
    pub fn admission(&self, caller: C, seen: &Seen) -> Admission {
        let mut entries = seen.handles().filter_map(|handle| self.held.find(caller, &handle));
        if entries.any(|entry| entry.stage != Stage::Done) {
            return Admission::Needed;
        }
        // The table's effect comes first: a call may name work that this host does not have.
        match seen.entry().map_or_else(|| seen.effect(), |method| method.effect) {
            Effect::Continues | Effect::Ends | Effect::Tells => Admission::Harmless,
            _ => Admission::Refused,
        }
    }

    /// Returns whether the server has announced this work to any caller, even if it is finished.
    pub fn holds(&self, caller: C, handle: &Handle) -> bool {
        self.held.find(caller, handle).is_some()
    }

    /// Returns whose request has begun a task. Polling a task does not make it one's own.
    pub fn task_owner(&self, caller: C, task: &str) -> TaskOwner {
        match self.held.task(caller, task).map(|entry| &entry.origin).filter(|it| it.creates) {
            Some(origin) if origin.channel.caller == caller => {
                TaskOwner::Caller { tool: origin.tool.clone() }
            }
            Some(_) => TaskOwner::Another,
            None => TaskOwner::Unknown,
        }
    }

    /// Returns whether one of a caller's tool calls has returned a task.
    pub fn has_task(&self, caller: C) -> bool {
        self.held.has_task(caller)
    }

    /// Returns whether a request answers an open question of the same tool to the same caller.
    /// [`Self::on_request`] closes that question.
    pub fn answers_question(&self, caller: C, seen: &Seen) -> bool {
        self.held.answers_question(caller, seen)
    }

    /// Handles a cancellation, which over HTTP comes in another request of the session.
    fn cancel(&mut self, id: ChannelId, seen: &Seen) {
        let Some(open) = self.channels.get_mut(&id) else { return };
        if let Some(at) = open.requests.iter().position(|request| request.id == seen.cancels) {
            open.requests.remove(at);
        } else if let Some(session) = open.channel.session {
            self.give_up(|it| it.channel.session == Some(session) && it.id == seen.cancels);
        }
    }

    /// Stops waiting for some requests. A server may leave their responses open for good.
    fn give_up(&mut self, is_meant: impl Fn(&Request<C>) -> bool) {
        self.interrupted.retain(|(request, _)| !is_meant(request));
        for request in self.channels.values_mut().flat_map(|open| &mut open.requests) {
            request.is_idle |= is_meant(request);
        }
    }
}
