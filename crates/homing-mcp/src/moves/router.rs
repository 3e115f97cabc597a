//! Decides which server gets each message of a client, without doing any I/O.
//!
//! | the client sends | it goes to |
//! |---|---|
//! | a reply to a question, or progress on one | the leg that asked |
//! | a cancellation | the leg of its request |
//! | a request that names a task or a `requestState` | the leg that announced it |
//! | anything else | the current leg, once that has had the handshake |
//!
//! A request is sent again only if no server has read it, or if it starts no work.

use std::collections::{BTreeMap, VecDeque};

use homing_api::{ApiError, Code};

use super::Moves;
use super::limits::{HANDLES_MAX, QUESTIONS_MAX, SENDS_MAX};
use crate::handshake::{Handshake, Step, is_acknowledgement};
use crate::message::{Message, Part};
use crate::methods::Effect;
use crate::observe::{Handle, Seen};
use crate::renumber;

/// What the router wants done, in order.
#[derive(Debug)]
pub enum Output {
    /// Delivers a message to the client.
    Client(Message),
    /// Sends a message to a leg.
    Server(u32, Outgoing),
    /// The leg gets nothing more.
    Close(u32),
}

/// A message on its way to a server.
#[derive(Debug)]
pub struct Outgoing {
    /// The message.
    pub message: Message,
    /// Whether any other server could take it.
    pub is_movable: bool,
}

/// One client's messages on their way to and from the legs of its session.
#[derive(Debug, Default)]
pub struct Router {
    /// Whether a request that starts no work is sent again after its stream has broken.
    repeats: bool,
    moves: Moves<Leg>,
    /// The client's unanswered requests, by their IDs.
    requests: BTreeMap<String, Request>,
    /// The messages that wait for a leg.
    waiting: VecDeque<Message>,
    /// The tasks and open `requestState`s with their legs, oldest first. A finished task stays,
    /// because its result can be fetched later.
    handles: VecDeque<(Handle, u32)>,
    has_input_ended: bool,
    outputs: VecDeque<Output>,
}

#[derive(Debug, Default)]
struct Leg {
    /// What is left of the handshake. The first message has been sent, and awaits its response.
    replay: VecDeque<Step>,
    /// The server's unanswered requests, oldest first.
    questions: VecDeque<Seen>,
}

#[derive(Debug, Default)]
struct Request {
    /// `None` while it waits.
    leg: Option<u32>,
    sends: u32,
    /// The request itself, if running it twice is harmless.
    copy: Option<Message>,
    is_acknowledged: bool,
}

impl Request {
    fn has(&self, effect: Effect) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.seen.effect() == effect)
    }
}

impl Router {
    /// Creates a router. If it `repeats`, harmless requests are sent again after a break.
    pub fn new(repeats: bool) -> Self {
        Self { repeats, ..Self::default() }
    }

    /// Takes a message of the client.
    pub fn handle_input(&mut self, message: Message) {
        if message.response_id().is_some() {
            return self.on_reply(message);
        }
        if let Some(id) = message.seen.cancels.clone() {
            return self.on_cancellation(&id, message);
        }
        if let Some(id) = message.request_id() {
            use Effect::{Listens, Opens, Reads, Sets};
            let is_harmless = matches!(message.seen.effect(), Opens | Reads | Sets | Listens);
            let copy = is_harmless.then(|| message.clone());
            self.requests.insert(id.to_owned(), Request { copy, ..Request::default() });
        }
        match self.take_holder(&message.seen) {
            Some(leg) => self.send(leg, Outgoing { message, is_movable: false }),
            None => self.waiting.push_back(message),
        }
    }

    /// Notes that the client will send nothing more.
    pub fn handle_input_end(&mut self) {
        self.has_input_ended = true;
    }

    fn on_reply(&mut self, reply: Message) {
        let (number, message) = match renumber::unmark(&reply.line, &reply.seen) {
            Some((number, line)) => (number, Message::of_line(line)),
            None => (0, reply),
        };
        if let Some(leg) = self.moves.legs.get_mut(&number) {
            leg.questions.retain(|question| question.id != message.seen.id);
            self.send(number, Outgoing { message, is_movable: false });
        }
    }

    fn on_cancellation(&mut self, id: &str, message: Message) {
        self.waiting.retain(|waiting| waiting.request_id() != Some(id));
        let legs = match self.requests.remove(id) {
            // A subscription that has moved is still open at the earlier legs.
            Some(request) if request.has(Effect::Listens) => {
                self.moves.legs.keys().copied().collect()
            }
            Some(request) => Vec::from_iter(request.leg),
            None => Vec::from_iter(self.ready_leg()),
        };
        for leg in legs {
            self.send(leg, Outgoing { message: message.clone(), is_movable: false });
        }
    }

    /// Returns the leg whose work a message continues. An answer uses up its `requestState`.
    fn take_holder(&mut self, seen: &Seen) -> Option<u32> {
        if seen.id.is_none() && seen.progress_token.is_some() {
            let has_token = |question: &Seen| question.progress_token == seen.progress_token;
            let asker = self.moves.legs.iter().find(|(_, leg)| leg.questions.iter().any(has_token));
            return asker.map(|(number, _)| *number);
        }
        let handle = handle_of(seen)?;
        let at = self.handles.iter().position(|(known, _)| *known == handle)?;
        let leg = self.handles[at].1;
        if matches!(handle, Handle::Question(_)) {
            self.handles.remove(at);
        }
        Some(leg)
    }

    fn send(&mut self, leg: u32, outgoing: Outgoing) {
        let message = &outgoing.message;
        self.moves.handshake.note(&message.seen, &message.line);
        if let Some(request) = message.request_id().and_then(|id| self.requests.get_mut(id)) {
            request.leg = Some(leg);
            request.sends += 1;
        }
        self.outputs.push_back(Output::Server(leg, outgoing));
    }

    /// Makes a new leg the current one, and returns its number. If it `resumes` the session of the
    /// leg before, it needs no handshake.
    pub fn handle_opened(&mut self, resumes: bool) -> u32 {
        let number = self.moves.next;
        let replay = self.moves.handshake.steps().iter().filter(|_| !resumes).cloned().collect();
        self.moves.handle_opened(number, Leg { replay, ..Leg::default() });
        if let Some(oldest) = self.moves.surplus(|leg| self.is_awaited(leg)) {
            let error = ApiError::new(Code::LimitReached, "the session has moved too often");
            self.handle_ended(oldest, &error);
        }
        self.replay(number);
        number
    }

    /// Sends the steps of the handshake, up to the next one that gets a response.
    fn replay(&mut self, number: u32) {
        let Some(leg) = self.moves.legs.get_mut(&number) else { return };
        while let Some(step) = leg.replay.front() {
            let outgoing =
                Outgoing { message: Message::of_line(step.text.clone()), is_movable: false };
            self.outputs.push_back(Output::Server(number, outgoing));
            if step.id.is_some() {
                break;
            }
            leg.replay.pop_front();
        }
    }

    /// Takes a message of a server. Fails if it refuses the replayed handshake.
    pub fn handle_output(&mut self, number: u32, message: Message) -> Result<(), ApiError> {
        if message.response_id().is_none() {
            self.on_call(number, message);
        } else if let Some(leg) = self.moves.legs.get_mut(&number)
            && let Some(step) = leg.replay.pop_front_if(|step| step.id == message.seen.id)
        {
            if step.is_required && !message.has(Part::Result) {
                let why = message.to_value()["error"]["message"].take();
                let text = "the session was lost, and the server refused to open a new one";
                let error = ApiError::new(Code::AgentFailed, text);
                return Err(error.why(why.as_str().unwrap_or_default()));
            }
            self.replay(number);
        } else {
            self.on_response(number, message);
        }
        Ok(())
    }

    fn on_response(&mut self, leg: u32, response: Message) {
        let request = response.response_id().and_then(|id| self.requests.get(id));
        // Otherwise the request has gone to another leg, or the client never sent it.
        if request.map_or(self.moves.current, |request| request.leg) != Some(leg) {
            return;
        }
        if let Some(handle) = handle_of(&response.seen) {
            // Several questions can have the same state, and each gets an answer.
            if !matches!(handle, Handle::Question(_)) {
                self.handles.retain(|(known, _)| *known != handle);
            }
            if self.handles.len() == HANDLES_MAX {
                self.handles.pop_front();
            }
            self.handles.push_back((handle, leg));
        }
        self.respond(response);
    }

    fn respond(&mut self, response: Message) {
        let request = response.response_id().and_then(|id| self.requests.remove(id));
        // Another server could accept a refused handshake, and would then reject the protocol
        // version that the client went on to use.
        if request.is_some_and(|it| it.has(Effect::Opens)) && !response.has(Part::Result) {
            self.moves.handshake = Handshake::default();
        }
        self.outputs.push_back(Output::Client(response));
    }

    /// Passes on a request or notification of a server.
    fn on_call(&mut self, number: u32, mut message: Message) {
        let seen = &message.seen;
        let Some(leg) = self.moves.legs.get_mut(&number) else {
            // A script still wants the last words of its server.
            if self.has_input_ended {
                self.outputs.push_back(Output::Client(message));
            }
            return;
        };

        if seen.id.is_some() {
            leg.questions.push_back(Seen::clone(seen));
            leg.questions.drain(..leg.questions.len().saturating_sub(QUESTIONS_MAX));
        } else if let Some(id) = &seen.cancels {
            // A stateless server ends a subscription in this way.
            if let Some(request) = self.requests.get(id).filter(|it| it.has(Effect::Listens)) {
                if request.leg == Some(number) {
                    self.requests.remove(id);
                    self.outputs.push_back(Output::Client(message));
                }
                return;
            }
            leg.questions.retain(|question| question.id != seen.cancels);
        } else if is_acknowledgement(seen)
            && let Some(id) = &seen.subscription
            && let Some(request) = self.requests.get_mut(id)
        {
            // A subscription that works has its attempts back. Each leg acknowledges it, but the
            // client is told only once.
            request.sends = 0;
            if std::mem::replace(&mut request.is_acknowledged, true) {
                return;
            }
        }

        // Two legs may use the same ID, so it is marked with the leg that is to get the reply.
        if let Some(line) = renumber::mark(&message.line, seen, number) {
            message.line = line;
        }
        self.outputs.push_back(Output::Client(message));
    }

    /// Notes that a leg takes no new work. Its subscriptions move to the next one.
    pub fn handle_left(&mut self, leg: u32) {
        if !self.moves.handle_left(leg) {
            return;
        }
        for request in self.requests.values_mut() {
            if request.leg == Some(leg) && request.has(Effect::Listens) {
                request.leg = None;
                self.waiting.extend(request.copy.clone());
            }
        }
    }

    /// Takes back a message that its server has not read. Only a request means anything elsewhere.
    pub fn handle_unread(&mut self, leg: u32, message: Message, error: &ApiError) {
        let Some(id) = message.request_id() else { return };
        let Some(request) = self.requests.get_mut(id).filter(|it| it.leg == Some(leg)) else {
            return;
        };
        request.leg = None;
        if request.sends >= SENDS_MAX {
            self.respond(Message::failure(id, error));
        } else if Handshake::begins(&message.seen) {
            // There is no session yet, and a script may have sent the rest of its handshake.
            let handshake = std::mem::take(&mut self.moves.handshake);
            for step in handshake.steps().iter().rev().filter(|step| step.id.is_none()) {
                self.waiting.push_front(Message::of_line(step.text.clone()));
            }
            self.waiting.push_front(message);
        } else {
            self.waiting.push_back(message);
        }
    }

    /// Notes that a request has got no response, though its server may have read it.
    pub fn handle_failure(&mut self, leg: u32, id: &str, error: &ApiError) {
        let Some(request) = self.requests.get(id).filter(|it| it.leg == Some(leg)) else { return };
        match request.copy.clone().filter(|_| self.repeats && error.retryable) {
            Some(copy) => self.handle_unread(leg, copy, error),
            None => self.respond(Message::failure(id, error)),
        }
    }

    /// Forgets a leg that will answer nothing more.
    pub fn handle_ended(&mut self, leg: u32, error: &ApiError) {
        self.handle_left(leg);
        for id in self.ids(|request| request.leg == Some(leg)) {
            self.handle_failure(leg, &id, error);
        }
        self.close(leg);
    }

    /// Forgets a leg whose server has exited at the end of its input.
    pub fn forget(&mut self, leg: u32) {
        self.requests.retain(|_, request| request.leg != Some(leg));
        self.close(leg);
    }

    /// Fails the requests that wait for a leg.
    pub fn fail_waiting(&mut self, error: &ApiError) {
        self.waiting.clear();
        for id in self.ids(|request| request.leg.is_none()) {
            self.respond(Message::failure(&id, error));
        }
    }

    /// Fails every request.
    pub fn fail_all(&mut self, error: &ApiError) {
        for request in self.requests.values_mut() {
            request.leg = None;
        }
        self.fail_waiting(error);
    }

    fn ids(&self, is_wanted: impl Fn(&Request) -> bool) -> Vec<String> {
        self.requests.iter().filter(|(_, it)| is_wanted(it)).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        while let Some(leg) = self.ready_leg()
            && let Some(message) = self.waiting.pop_front()
        {
            self.send(leg, Outgoing { message, is_movable: true });
        }
        if let Some(leg) = self.moves.legs.keys().copied().find(|leg| !self.is_needed(*leg)) {
            self.close(leg);
        }
        self.outputs.pop_front()
    }

    fn close(&mut self, leg: u32) {
        self.handles.retain(|(_, holder)| *holder != leg);
        if self.moves.close(leg).is_some() {
            self.outputs.push_back(Output::Close(leg));
        }
    }

    fn is_needed(&self, leg: u32) -> bool {
        if self.has_input_ended {
            return self.is_awaited(leg) || (self.is_current(leg) && !self.waiting.is_empty());
        }
        self.is_current(leg)
            || self.is_awaited(leg)
            || !self.moves.legs[&leg].questions.is_empty()
            || self.handles.iter().any(|(_, holder)| *holder == leg)
    }

    /// Returns whether a leg owes a response. A subscription need never get one.
    pub fn is_awaited(&self, leg: u32) -> bool {
        self.requests.values().any(|it| it.leg == Some(leg) && !it.has(Effect::Listens))
    }

    /// Returns whether this leg takes new work.
    pub fn is_current(&self, leg: u32) -> bool {
        self.moves.current == Some(leg)
    }

    /// Returns whether any leg takes new work.
    pub fn has_current(&self) -> bool {
        self.moves.current.is_some()
    }

    /// Returns the current leg, if it has had the handshake.
    pub fn ready_leg(&self) -> Option<u32> {
        self.moves.current.filter(|leg| self.moves.legs[leg].replay.is_empty())
    }

    /// Counts the messages that wait for a leg.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether the client waits for the response to its handshake.
    pub fn is_opening(&self) -> bool {
        self.requests.values().any(|request| request.has(Effect::Opens) && request.leg.is_some())
    }

    /// Returns whether a new server may take over. It always may until one has accepted a handshake.
    pub fn may_move(&self, is_sticky: bool) -> bool {
        self.moves.handshake.steps().is_empty()
            || self.is_opening()
            || self.moves.may_move(is_sticky)
    }
}

/// Returns the work that a message names or announces.
fn handle_of(seen: &Seen) -> Option<Handle> {
    // A draining host also waits for the answer to a question that has no state.
    let is_question = seen.needs_input || seen.has_answers;
    seen.handles().next().or(is_question.then_some(Handle::Question(0)))
}

#[cfg(test)]
mod tests;
