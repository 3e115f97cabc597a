//! Tells a session's [`Moves`] what the hosts' responses say. It does no I/O.

use homing_mcp::moves::Moves;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method, StatusCode};
use tokio::time::Instant;

use crate::answer::Place;
use crate::hop::{RUN, STICKY};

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

pub(super) struct State {
    pub(super) moves: Moves<Leg>,
    pub(super) is_deleted: bool,
    /// Counts the client's cancellations, after which a stream may rightly end without a response.
    pub(super) cancellations: u64,
    is_sticky: bool,
}

impl State {
    pub(super) fn new(first: Leg, headers: &HeaderMap) -> Self {
        let mut moves = Moves::default();
        moves.handle_opened(first.number, first);
        Self { moves, is_deleted: false, cancellations: 0, is_sticky: headers.contains_key(STICKY) }
    }

    pub(super) fn leg(&self, number: u32) -> Option<Leg> {
        self.moves.legs().get(&number).cloned()
    }

    pub(super) fn current(&self) -> Leg {
        self.moves.current().and_then(|leg| self.leg(leg)).expect("only former legs are closed")
    }

    /// Lists the legs before the current one, where calls and tasks may still run.
    pub(super) fn former(&self) -> Vec<Leg> {
        self.moves.legs().values().rev().skip(1).cloned().collect()
    }

    pub(super) fn may_move(&self) -> bool {
        !self.is_deleted && self.moves.may_move(self.is_sticky)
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
        if status.is_success() && self.moves.current() == Some(leg.number) {
            self.is_sticky = headers.contains_key(STICKY);
        }
        let is_from_new_run = place != Some(leg.place)
            || leg.run.as_ref().zip(headers.get(RUN)).is_some_and(|(old, new)| old != new);
        self.moves.handle_status(leg.number, method, status, is_from_new_run)
    }

    /// Makes `leg` the current one, and returns a former one for which there is no more room.
    pub(super) fn on_moved(&mut self, leg: &Leg) -> Option<Leg> {
        self.moves.handle_opened(leg.number, leg.clone());
        for old in self.former() {
            // A restarted server may issue the same ID again, and must not be told to delete it.
            if old.id == leg.id && old.place.member == leg.place.member {
                self.moves.close(old.number);
            }
        }
        self.moves.close(self.moves.surplus(|_| false)?)
    }
}
