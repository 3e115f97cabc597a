//! Lets a client's MCP session outlast the server that opened it.
//!
//! ```text
//! the client's ID ──┬── leg 0 at a draining host    its running calls, questions and tasks
//!                   └── leg 1 at another            new work, after a replay of the handshake
//! ```
//! `route` picks the leg for a request, and `relocation` opens the next. `call` and `feed` carry
//! streams of events across a break. A request that a server may have run is never sent again.
//! Not here: whether a session may move, and which legs it keeps ([`homing_mcp::moves`]).

mod call;
mod client;
pub(crate) mod errors;
mod events;
mod feed;
mod relocation;
mod route;
mod source;
mod state;

use std::sync::Arc;

use homing_mcp::handshake::Handshake;
use homing_mcp::headers::SESSION_ID;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;

use self::state::{Leg, State};
use crate::affinity::{Conversation, Owners};
use crate::answer::Answer;
use crate::exchange::Exchange;
use crate::failure::Failure;
use crate::hop::RUN;
use crate::unshared;
use crate::upstream::Upstream;

pub(crate) use client::{Client, Subscription};
pub(crate) use route::send;

/// One client's session.
pub(crate) struct Session {
    state: Mutex<State>,
    /// Held during a move, so that requests share it. It has the last failed one and its start.
    moving: tokio::sync::Mutex<Option<(Instant, Box<Failure>)>>,
    /// Changes after each move.
    moved: watch::Sender<()>,
    /// The `since` of the leg that the client's standing stream listens to, if it has one.
    feed: watch::Sender<Option<Instant>>,
}

impl Session {
    fn current(&self) -> Leg {
        self.state.lock().current()
    }

    fn may_move(&self) -> bool {
        self.state.lock().may_move()
    }
}

impl Leg {
    /// Puts the server's own ID for the session into a request.
    fn name_in(&self, headers: &mut HeaderMap) {
        match &self.id {
            Some(id) => headers.insert(SESSION_ID, id.clone()),
            None => headers.remove(SESSION_ID),
        };
    }
}

/// Records what an answered request has opened or set, and returns its session.
pub(crate) fn on_answer(
    upstream: &Upstream,
    known: Option<Arc<Session>>,
    exchange: &Exchange<'_>,
    conversation: &Conversation,
    service: &Owners,
    answer: &mut Answer,
) -> Option<Arc<Session>> {
    let is_success = answer.response.status().is_success();
    let begins = is_success && conversation.messages.iter().any(|seen| Handshake::begins(seen));

    // The client keeps the ID that it has, whatever the present server calls the session.
    let session = match known.filter(|_| !begins) {
        Some(session) => {
            if let Some(id) = answer.response.headers_mut().get_mut(SESSION_ID) {
                id.clone_from(conversation.session.as_ref()?);
            }
            session
        }
        None if is_success && exchange.head.method != Method::DELETE => {
            open(conversation, service, answer)?
        }
        None => return None,
    };

    // A session whose handshake is unknown cannot move.
    if is_success
        && upstream.moves_sessions
        && conversation.messages.iter().any(|seen| Handshake::wants(seen))
    {
        let mut state = session.state.lock();
        for (seen, text) in conversation.messages.iter().zip(texts(exchange)) {
            state.moves.handshake.note(seen, &text);
        }
    }

    Some(session)
}

/// Remembers a new session, or one that is older than this gateway.
fn open(
    conversation: &Conversation,
    service: &Owners,
    answer: &mut Answer,
) -> Option<Arc<Session>> {
    let place = answer.place?;
    let headers = answer.response.headers_mut();
    // The ID is kept for long, and must not hold on to hyper's read buffer.
    if headers.contains_key(SESSION_ID) {
        unshared::values(headers);
    }
    let own_id = headers.get(SESSION_ID).or(conversation.session.as_ref())?.clone();

    // Servers that count their sessions issue the same IDs, which clients must not share.
    let is_taken = |id: &HeaderValue| {
        let other = service.within(id).session().map(|other| other.current());
        other.is_some_and(|leg| leg.number > 0 || leg.place.member != place.member)
    };
    let mut id = own_id.clone();
    let mut count = 1;
    while conversation.session.is_none() && is_taken(&id) {
        count += 1;
        id = format!("{}-homing-{count}", own_id.to_str().ok()?).try_into().ok()?;
        headers.insert(SESSION_ID, id.clone());
    }

    let run = headers.get(RUN).cloned();
    let leg = Leg { number: 0, place, id: Some(own_id), run, since: Instant::now() };
    let session = Arc::new(Session {
        state: Mutex::new(State::new(leg, headers)),
        moving: tokio::sync::Mutex::default(),
        moved: watch::Sender::default(),
        feed: watch::Sender::default(),
    });

    answer.leg = 0;
    service.within(&id).set_session(Some(session.clone()));
    Some(session)
}

/// Returns the text of each message in a request's body.
fn texts(exchange: &Exchange<'_>) -> Vec<String> {
    let Some(body) = exchange.body.copy() else { return Vec::new() };
    match serde_json::from_slice::<Vec<&RawValue>>(&body) {
        Ok(batch) => batch.iter().map(|message| message.get().to_owned()).collect(),
        Err(_) => vec![String::from_utf8_lossy(&body).into_owned()],
    }
}
