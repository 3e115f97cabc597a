//! Finds a session again after its host has changed, or replays its handshake at another server.

use bytes::Bytes;
use homing_api::{ApiError, Code};
use homing_mcp::handshake::{PING, Step};
use homing_mcp::headers::{LAST_EVENT_ID, METHOD, NAME, SESSION_ID, VERSION};
use homing_mcp::moves::denies_session;
use homing_mcp::observe::Framing;
use homing_retry::{Call, CallLimit, Recipient};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::Session;
use super::route::tell;
use super::state::Leg;
use crate::answer::{Answer, Sent};
use crate::exchange::{Aim, Exchange};
use crate::failure::Failure;
use crate::hop::RUN;
use crate::limits::{BODY_END_WAIT_MAX, MOVE_MAX, MOVES_MAX};
use crate::target::{Peer, Target};
use crate::unshared;
use crate::upstream::Upstream;

/// Why a leg is in question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Its host takes no new work.
    Unreachable,
    /// Its daemon or server has been started again.
    Replaced,
}

/// The gateway's own requests on behalf of a client.
pub(super) struct Relocation<'a> {
    pub(super) upstream: &'a Upstream,
    pub(super) target: &'a Target,
    /// The head of the client's request, whose URL and credentials they carry.
    pub(super) head: &'a Parts,
}

/// What the client is told in place of a move: a failure, or a refusal such as a 401.
type Obstacle = Box<Sent>;

impl<'a> Relocation<'a> {
    /// Gives the session a current leg in place of `stale`, unless another request has done so.
    pub(super) async fn run(
        &self,
        session: &Session,
        stale: &Leg,
        cause: Cause,
    ) -> Result<(), Obstacle> {
        // Requests share one move. One that has waited here takes the result of a move that has
        // succeeded meanwhile, or that began after it had asked and has failed.
        let asked = Instant::now();
        let mut failed = session.moving.lock().await;
        if session.current().since != stale.since {
            return Ok(());
        }
        if let Some((_, failure)) = failed.as_ref().filter(|(began, _)| *began > asked) {
            return Err(Box::new(Err(Failure::clone(failure))));
        }

        debug!(?cause, "waiting for a server that takes the session");
        let began = Instant::now();
        let steps = session.state.lock().moves.handshake.steps().to_vec();
        let found = timeout(MOVE_MAX, self.next_leg(stale, cause, &steps)).await;
        let mut found = found.unwrap_or_else(|_| Err(self.unanswered(Code::Timeout)));
        if let Err(obstacle) = &mut found
            && let Err(failure) = &mut **obstacle
        {
            // Whatever became of the handshake, the client's own request has not been sent.
            *failure = Failure::no_stream(failure.error.clone());
            *failed = Some((began, Box::new(failure.clone())));
        }

        let leg = Leg { since: Instant::now(), ..found? };
        debug!(peer = leg.place.member.fmt_short(), leg = leg.number, "the session goes on");
        // The client may have deleted the session during the move, and then the new leg is ended.
        let mut state = session.state.lock();
        let surplus = if state.is_deleted { Some(leg) } else { state.on_moved(&leg) };
        drop(state);
        if let Some(leg) = surplus {
            tell(self.upstream, &self.request(Method::DELETE, ""), Bytes::new(), &leg);
        }

        session.moved.send_replace(());
        Ok(())
    }

    async fn next_leg(&self, stale: &Leg, cause: Cause, steps: &[Step]) -> Result<Leg, Obstacle> {
        let is_to_tag = matches!(self.target.peer, Peer::Tag(_));
        let mut member = stale.place.member;
        if is_to_tag && cause == Cause::Unreachable {
            // If no other member can serve, this waits for a successor.
            let mut call = Call::new(CallLimit::PATIENT);
            call.set_recipient(Recipient::AnyMember);
            let chosen = self.upstream.mesh.choose(self.target, &mut call).await;
            member = chosen.map_err(|error| Box::new(Err(Failure::no_stream(error))))?.member();
        }
        let mut aim = if is_to_tag { Aim::Member(member) } else { Aim::Any };

        // The server still has the session if only its daemon or the network has failed.
        if member == stale.place.member {
            match self.ping(stale, aim).await {
                Ok(answer) if answer.response.status().is_success() => {
                    return Ok(Leg { place: answer.place.unwrap_or(stale.place), ..stale.clone() });
                }
                Ok(answer) if denies_session(answer.response.status()) => {}
                sent if is_to_tag && is_outage(&sent) => aim = Aim::Any,
                sent => return Err(Box::new(sent)),
            }
        }

        for _ in 1..MOVES_MAX {
            match self.replay(stale.number + 1, aim, steps).await {
                Err(sent) if is_outage(&sent) => aim = Aim::Any,
                replayed => return replayed,
            }
        }
        self.replay(stale.number + 1, aim, steps).await
    }

    /// Asks whether a server has the session.
    pub(super) async fn ping(&self, leg: &Leg, aim: Aim) -> Sent {
        let mut answer = self.post(leg, aim, PING).await?;
        if answer.response.status().is_success() {
            is_accepted(&mut answer).await;
        }
        Ok(answer)
    }

    async fn replay(&self, number: u32, aim: Aim, steps: &[Step]) -> Result<Leg, Obstacle> {
        let (first, rest) = steps.split_first().ok_or_else(|| self.unanswered(Code::NotFound))?;
        let mut exchange = self.request(Method::POST, &first.text);
        // A client sends its protocol version only after the first step of the handshake.
        exchange.head.headers.remove(VERSION);
        let mut answer = successful(self.upstream.send(&mut exchange, aim).await)?;
        let is_open = is_accepted(&mut answer).await;
        let place = answer.place.filter(|_| is_open);
        let place = place.ok_or_else(|| self.unanswered(Code::StreamBroken))?;

        let headers = answer.response.headers_mut();
        unshared::values(headers);
        let id = headers.remove(SESSION_ID);
        let leg = Leg { number, place, id, run: headers.remove(RUN), since: Instant::now() };
        drop(answer);

        for step in rest {
            let sent = self.post(&leg, Aim::Member(place.member), &step.text).await;
            match successful(sent) {
                Ok(mut answer) => {
                    is_accepted(&mut answer).await;
                }
                Err(sent) if !step.is_required && !is_outage(&sent) => {}
                Err(sent) => {
                    // Nobody will use the half-opened session, so its server need not keep it.
                    tell(self.upstream, &self.request(Method::DELETE, ""), Bytes::new(), &leg);
                    return Err(sent);
                }
            }
        }

        Ok(leg)
    }

    async fn post(&self, leg: &Leg, aim: Aim, text: &str) -> Sent {
        let mut exchange = self.request(Method::POST, text);
        leg.name_in(&mut exchange.head.headers);
        self.upstream.send(&mut exchange, aim).await
    }

    /// Builds a request with the client's headers, except those that describe its own message.
    pub(super) fn request(&self, method: Method, text: &str) -> Exchange<'a> {
        let mut head = self.head.clone();
        head.method = method;
        let headers = &mut head.headers;
        for name in [SESSION_ID, METHOD, NAME, LAST_EVENT_ID, CONTENT_ENCODING, CONTENT_TYPE] {
            headers.remove(name);
        }
        headers.insert(ACCEPT, HeaderValue::from_static("application/json, text/event-stream"));
        if !text.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        Exchange::own(self.target, head, Bytes::copy_from_slice(text.as_bytes()))
    }

    fn unanswered(&self, code: Code) -> Obstacle {
        let message = format!("cannot move the session to a new server of {}", self.target.path());
        let error = ApiError::new(code, message)
            .why("the server did not complete the handshake")
            .hint("try again, or start a new session");
        Box::new(Err(Failure::no_stream(error)))
    }
}

fn successful(sent: Sent) -> Result<Answer, Obstacle> {
    match sent {
        Ok(answer) if answer.response.status().is_success() => Ok(answer),
        sent => Err(Box::new(sent)),
    }
}

/// Returns whether another server, or the same one later, may do better.
pub(super) fn is_outage(sent: &Sent) -> bool {
    match sent {
        Ok(answer) => answer.response.status().is_server_error(),
        Err(failure) => !failure.error.code.denies_access(),
    }
}

/// Reads a body up to its JSON-RPC response, and returns whether that is a result.
async fn is_accepted(answer: &mut Answer) -> bool {
    let Some(framing) = Framing::of(answer.response.headers()) else { return false };
    let mut observer = answer.observer(framing);
    let body = answer.response.body_mut();
    let mut verdict = None;
    while verdict.is_none()
        && let Some(Ok(frame)) = body.frame().await
    {
        observer.push(&frame.into_data().unwrap_or_default(), |seen| {
            if seen.method.is_none() {
                verdict = Some(seen.error_code.is_none());
            }
        });
    }
    if verdict.is_some() {
        // A body that is dropped before its end breaks its stream.
        timeout(BODY_END_WAIT_MAX, body.frame()).await.ok();
    }
    verdict == Some(true)
}
