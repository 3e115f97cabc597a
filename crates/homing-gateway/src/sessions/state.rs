//! What is known of one MCP session, and whether it may move. It does no I/O.

use std::collections::VecDeque;

use homing_mcp::handshake::Handshake;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method, StatusCode};
use tokio::time::Instant;

use crate::answer::Place;
use crate::hop::{RUN, STICKY};
use crate::limits::FORMER_LEGS_MAX;

/// The part of a session at one server.
#[derive(Clone)]
pub(super) struct Leg {
    pub(super) number: u32,
    pub(super) place: Place,
    /// The server's ID for the session. A successor may do without one.
    pub(super) id: Option<HeaderValue>,
    /// What the host called the run of its server, if it could tell.
    pub(super) run: Option<HeaderValue>,
    /// When the session was opened or found again at this place.
    pub(super) since: Instant,
}

/// The latest news of the current leg.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Well,
    /// Its server may have crashed.
    Suspect,
    /// Its server has ended it on purpose.
    Ended,
}

pub(super) struct State {
    /// The leg that takes new work.
    pub(super) current: Leg,
    /// The legs before it, where calls and tasks may still run.
    pub(super) former: VecDeque<Leg>,
    pub(super) handshake: Handshake,
    pub(super) is_deleted: bool,
    /// Counts the client's cancellations, after which a stream may rightly end without a response.
    pub(super) cancellations: u64,
    health: Health,
    is_sticky: bool,
}

impl State {
    pub(super) fn new(current: Leg, headers: &HeaderMap) -> Self {
        Self {
            current,
            former: VecDeque::new(),
            handshake: Handshake::default(),
            is_deleted: false,
            cancellations: 0,
            health: Health::Well,
            is_sticky: headers.contains_key(STICKY),
        }
    }

    pub(super) fn leg(&self, number: u32) -> Option<Leg> {
        self.former.iter().chain([&self.current]).find(|leg| leg.number == number).cloned()
    }

    pub(super) fn may_move(&self) -> bool {
        let is_over = self.is_deleted || self.health == Health::Ended;
        self.handshake.is_replayable() && !self.is_sticky && !is_over
    }

    /// Notes that a request or stream of a leg has broken.
    pub(super) fn on_break(&mut self, leg: u32) {
        if leg == self.current.number && self.health == Health::Well {
            self.health = Health::Suspect;
        }
    }

    /// Notes a response from `place`, and returns whether the leg may have been lost with its server.
    pub(super) fn on_response(
        &mut self,
        leg: &Leg,
        place: Option<Place>,
        method: &Method,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        if leg.number != self.current.number {
            return denies_session(status);
        }
        let has_restarted = place != Some(leg.place)
            || self.health == Health::Suspect
            || leg.run.as_ref().zip(headers.get(RUN)).is_some_and(|(old, new)| old != new);
        if status.is_success() {
            self.health = Health::Well;
            self.is_sticky = headers.contains_key(STICKY);
        } else if status == StatusCode::BAD_GATEWAY {
            self.on_break(leg.number);
        } else if status == StatusCode::NOT_FOUND && !has_restarted && method == Method::POST {
            // To a GET, that may only mean that the server offers no stream.
            self.health = Health::Ended;
        }
        denies_session(status) && has_restarted
    }

    /// Makes `leg` the current one, and returns a former one for which there is no more room.
    pub(super) fn on_moved(&mut self, leg: Leg) -> Option<Leg> {
        self.health = Health::Well;
        let old = std::mem::replace(&mut self.current, leg);
        if old.number != self.current.number {
            self.former.push_back(old);
        }
        // A restarted server may issue the same ID again, and must not be told to delete it.
        let Leg { id, place, .. } = &self.current;
        self.former.retain(|old| old.id != *id || old.place.member != place.member);
        if self.former.len() > FORMER_LEGS_MAX { self.former.pop_front() } else { None }
    }
}

/// Returns whether a server may be saying that it does not know the session. MCP prescribes 404,
/// but many servers on the TypeScript SDK answer 400.
pub(super) fn denies_session(status: StatusCode) -> bool {
    matches!(status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST)
}
