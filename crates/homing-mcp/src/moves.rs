//! Moves a client's session from one server to the next, without doing any I/O.
//!
//! The part of a session at one server is a *leg*. When its host drains or has gone, a new leg is
//! opened and given the client's handshake. The old leg finishes its work.
//!
//! The gateway drives [`Moves`] from each HTTP request, whose body it streams. A client on stdio
//! has one pipe for all its requests, so the [`router`] adds a queue and a table of those.
//! `docs/design/replicas.md` says why there are two drivers.

mod limits;
pub mod router;

use std::collections::BTreeMap;

use hyper::{Method, StatusCode};

use self::limits::LEGS_MAX;
use crate::handshake::Handshake;
use crate::message::Frame;
use crate::wire::{INVALID_PARAMS, METHOD_NOT_FOUND};

/// The legs of one session, and whether it may have another. `L` is what its driver knows of a leg.
#[derive(Debug)]
pub struct Moves<L> {
    /// What a new leg is told first.
    pub handshake: Handshake,
    legs: BTreeMap<u32, L>,
    current: Option<u32>,
    next: u32,
    health: Health,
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

impl<L> Default for Moves<L> {
    fn default() -> Self {
        Self {
            handshake: Handshake::default(),
            legs: BTreeMap::new(),
            current: None,
            next: 0,
            health: Health::Well,
        }
    }
}

impl<L> Moves<L> {
    /// Returns the open legs by their numbers, which count from zero.
    pub fn legs(&self) -> &BTreeMap<u32, L> {
        &self.legs
    }

    /// Returns the leg that takes new work.
    pub fn current(&self) -> Option<u32> {
        self.current
    }

    /// Returns whether a new session may stand in for this one without its client being told.
    pub fn may_move(&self, is_sticky: bool) -> bool {
        self.handshake.is_replayable() && !is_sticky && self.health != Health::Ended
    }

    /// Makes a leg the current one: a new one, or one that has been found again.
    pub fn handle_opened(&mut self, number: u32, leg: L) {
        self.legs.insert(number, leg);
        self.current = Some(number);
        self.next = number + 1;
        self.health = Health::Well;
    }

    /// Returns the leg to close if there are too many: the oldest, and an idle one first.
    pub fn surplus(&self, is_busy: impl Fn(u32) -> bool) -> Option<u32> {
        let former = self.legs.keys().copied().filter(|leg| Some(*leg) != self.current);
        former.min_by_key(|leg| is_busy(*leg)).filter(|_| self.legs.len() > LEGS_MAX)
    }

    /// Notes that a leg takes no new work, and returns whether it was the current one.
    fn handle_left(&mut self, leg: u32) -> bool {
        self.current.take_if(|current| *current == leg).is_some()
    }

    /// Forgets a leg.
    pub fn close(&mut self, leg: u32) -> Option<L> {
        self.handle_left(leg);
        self.legs.remove(&leg)
    }

    /// Notes that a request or stream of a leg has broken.
    pub fn handle_break(&mut self, leg: u32) {
        if self.current == Some(leg) && self.health == Health::Well {
            self.health = Health::Suspect;
        }
    }

    /// Notes a response, and returns whether the leg may have been lost with its server.
    pub fn handle_status(
        &mut self,
        leg: u32,
        method: &Method,
        status: StatusCode,
        is_from_new_run: bool,
    ) -> bool {
        if self.current != Some(leg) {
            return denies_session(status);
        }
        let has_restarted = is_from_new_run || self.health == Health::Suspect;
        if status.is_success() {
            self.health = Health::Well;
        } else if status == StatusCode::BAD_GATEWAY {
            self.handle_break(leg);
        } else if is_missing(status) && !has_restarted && method == Method::POST {
            // To a GET, that may only mean that the server offers no stream.
            self.health = Health::Ended;
        }
        denies_session(status) && has_restarted
    }
}

/// Returns whether a server may be saying that it does not know the session. MCP prescribes 404,
/// but the Python SDK 1.9 to 1.25 and many servers on the TypeScript SDK answer 400.
///
/// This is for a driver that streams the body, and so confirms the loss with a ping.
pub fn denies_session(status: StatusCode) -> bool {
    is_missing(status) || status == StatusCode::BAD_REQUEST
}

/// Returns whether a whole response says that its server does not know the session.
pub fn has_lost_session(status: StatusCode, body: &[u8]) -> bool {
    // A 401 usually asks for a login, so only a driver that can read its text may suspect more.
    if !denies_session(status) && status != StatusCode::UNAUTHORIZED {
        return false;
    }

    // These errors are about the request, so they come from a live session.
    let error_code = Frame::parse(body).messages.pop().and_then(|last| last.seen.error_code);
    if matches!(error_code, Some(METHOD_NOT_FOUND | INVALID_PARAMS)) {
        return false;
    }

    // Only the status that MCP prescribes is believed without an explanation.
    let text = String::from_utf8_lossy(body).to_lowercase();
    status == StatusCode::NOT_FOUND || text.contains("session") || text.contains("not initialized")
}

fn is_missing(status: StatusCode) -> bool {
    matches!(status, StatusCode::NOT_FOUND | StatusCode::GONE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    #[test]
    fn a_session_moves_after_a_crash_but_not_if_it_is_sticky_or_was_ended() {
        let hello = Message::of_line(r#"{"id":0,"method":"initialize"}"#.to_owned());
        for has_crashed in [true, false] {
            let mut moves = Moves::default();
            moves.handle_opened(0, ());
            moves.handshake.note(&hello.seen, &hello.line);
            if has_crashed {
                moves.handle_break(0);
            }
            moves.handle_status(0, &Method::POST, StatusCode::NOT_FOUND, false);
            assert_eq!((moves.may_move(false), moves.may_move(true)), (has_crashed, false));
        }
    }

    #[test]
    fn a_lost_session_is_told_from_a_refused_request() {
        let error = |code: i64, text: &str| {
            format!(r#"{{"jsonrpc":"2.0","id":1,"error":{{"code":{code},"message":"{text}"}}}}"#)
        };
        let cases = [
            (404, String::new(), true),
            (404, error(METHOD_NOT_FOUND, "no such method"), false),
            (400, error(-32_000, "No valid session ID"), true),
            (400, error(-32_000, "Server not initialized"), true),
            (400, error(INVALID_PARAMS, "session must be a number"), false),
            (401, "log in".to_owned(), false),
            (401, "Session expired".to_owned(), true),
            (410, "Session expired".to_owned(), true),
            (500, "Session expired".to_owned(), false),
        ];
        for (status, body, is_lost) in cases {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(has_lost_session(status, body.as_bytes()), is_lost, "{status} {body}");
            if is_lost && status != StatusCode::UNAUTHORIZED {
                assert!(denies_session(status), "the gateway would not notice {status}");
            }
        }
    }

    #[test]
    fn the_oldest_idle_leg_makes_room_and_never_the_current_one() {
        let mut moves = Moves::default();
        for _ in 0..=LEGS_MAX {
            assert_eq!(moves.surplus(|_| false), None);
            moves.handle_opened(moves.next, ());
        }
        assert_eq!(moves.surplus(|leg| leg < 2), Some(2));
        assert_eq!(moves.surplus(|leg| Some(leg) != moves.current()), Some(0));
    }
}
