//! Picks the leg of a session that a request belongs to.
//!
//! | request | leg |
//! |---|---|
//! | a reply to a question, or a resumption | the one that its ID names |
//! | about a task | the one that returned the task |
//! | a cancellation, or `DELETE` | all |
//! | any other | the current one, or a new one if that takes no more work |

use bytes::Bytes;
use homing_api::{ApiError, Code};
use homing_mcp::headers::LAST_EVENT_ID;
use homing_mcp::renumber::{split_id, unmark};
use homing_mcp::rules::joined;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use tokio::time::{Instant, timeout, timeout_at};

use super::relocation::{Cause, Relocation};
use super::state::Leg;
use super::{Session, texts};
use crate::affinity::{Conversation, Owners};
use crate::answer::{Answer, Sent};
use crate::exchange::{Aim, Exchange};
use crate::failure::Failure;
use crate::limits::{FEED_WAIT_MAX, FORMER_WAIT_MAX, MOVES_MAX};
use crate::upstream::Upstream;

/// One request in a session.
struct Route<'a, 'b> {
    upstream: &'a Upstream,
    session: &'a Session,
    exchange: &'a mut Exchange<'b>,
}

/// Sends a request of a session that this gateway knows.
pub(crate) async fn send(
    upstream: &Upstream,
    session: &Session,
    exchange: &mut Exchange<'_>,
    conversation: &Conversation,
    owners: &Owners,
) -> Sent {
    if session.state.lock().is_deleted {
        return Err(Failure::no_stream(ApiError::new(Code::NotFound, "the session was deleted")));
    }

    let mut route = Route { upstream, session, exchange };
    if route.exchange.head.method == Method::DELETE {
        return Box::pin(route.delete(owners)).await;
    }

    if conversation.messages.iter().any(|seen| seen.cancels.is_some()) {
        session.state.lock().cancellations += 1;
        // A server ignores the ID of a request that it does not have. A batch may hold calls too.
        if conversation.messages.len() == 1 {
            route.tell_former_legs();
        }
    }

    if let Some(number) = route.continued_leg(conversation, owners) {
        let leg = session.state.lock().leg(number);
        if let Some(leg) = leg
            && let (sent, None) = route.send_to(&leg, Aim::Holder(leg.place)).await
        {
            return sent;
        }

        let is_reply = !conversation.messages.is_empty() && conversation.request_ids().is_empty();
        // Nobody waits for it, and another server would take it for a reply to its own question.
        if is_reply && (session.may_move() || number != session.current().number) {
            return Ok(Answer::empty(StatusCode::ACCEPTED));
        }
        route.exchange.head.headers.remove(LAST_EVENT_ID);
    }

    route.send_new_work().await
}

impl Route<'_, '_> {
    /// Returns the leg whose work the request continues, and restores that server's own IDs in it.
    fn continued_leg(&mut self, conversation: &Conversation, owners: &Owners) -> Option<u32> {
        let current = self.session.current().number;
        if let Some(last) = self.exchange.head.headers.get_mut(LAST_EVENT_ID) {
            let marked = last.to_str().ok().and_then(split_id).filter(|_| current > 0);
            let Some((leg, id)) = marked else { return Some(0) };
            *last = HeaderValue::from_str(id).ok()?;
            return Some(leg);
        }
        if current > 0 && conversation.messages.iter().any(|seen| seen.response_id().is_some()) {
            return Some(self.unmark_replies(conversation).unwrap_or(0));
        }
        let owner = conversation.handles.iter().find_map(|handle| owners.owner(handle));
        conversation.continues().then(|| owner.map_or(current, |owner| owner.leg))
    }

    fn unmark_replies(&mut self, conversation: &Conversation) -> Option<u32> {
        let mut found = None;
        let mut texts = texts(self.exchange);
        for (text, seen) in texts.iter_mut().zip(&conversation.messages) {
            if let Some((leg, restored)) = unmark(text, seen)
                && *found.get_or_insert(leg) == leg
            {
                *text = restored;
            }
        }
        if found.is_some() {
            self.exchange.set_body(joined(&texts, texts.len() > 1).into());
        }
        found
    }

    async fn send_new_work(&mut self) -> Sent {
        let target = self.exchange.target;
        let is_to_tag = self.exchange.is_to_tag();
        let mut moves = 0;
        loop {
            let leg = self.session.current();
            let may_move = self.session.may_move();
            let member = leg.place.member;
            let running = self.upstream.instance(target, member).await;
            let mut cause = Cause::Replaced;
            let mut denial = None;

            // A new instance is asked about the session first, so that the call is sent only once.
            if !may_move || moves > 0 || running.is_none_or(|place| place == leg.place) {
                self.await_feed(&leg).await;
                let is_tied = is_to_tag || (may_move && running.is_none());
                let aim = if is_tied { Aim::Member(member) } else { Aim::Any };
                let (sent, loss) = self.send_to(&leg, aim).await;
                let Some(loss) = loss else { return sent };
                if moves >= MOVES_MAX {
                    return sent;
                }
                match sent {
                    Err(failure) if !may_move && is_to_tag => {
                        return Err(Failure::session_ended(target, &failure.error));
                    }
                    _ if !may_move => return sent,
                    _ => {}
                }

                cause = loss;
                denial = sent.ok().filter(|_| loss == Cause::Replaced);
            }

            moves += 1;
            let head = &self.exchange.head;
            let relocation = Relocation { upstream: self.upstream, target, head };
            if let Err(sent) = Box::pin(relocation.run(self.session, &leg, cause)).await {
                return *sent;
            }

            // If the server still has the session, it was the request that it objected to.
            if let Some(denial) = denial
                && self.session.current().number == leg.number
            {
                return Ok(denial);
            }
        }
    }

    /// Waits until the standing stream has followed a move, since a call's events may come on it.
    async fn await_feed(&self, leg: &Leg) {
        let is_there = |feed: &Option<Instant>| feed.is_none_or(|since| since >= leg.since);
        let is_behind = !is_there(&self.session.feed.borrow());
        if is_behind && self.exchange.head.method != Method::GET {
            let mut feed = self.session.feed.subscribe();
            timeout_at(leg.since + FEED_WAIT_MAX, feed.wait_for(is_there)).await.ok();
        }
    }

    /// Sends the request to one leg. The result has a cause if the request may be sent to another.
    async fn send_to(&mut self, leg: &Leg, aim: Aim) -> (Sent, Option<Cause>) {
        leg.name_in(&mut self.exchange.head.headers);
        let mut sent = self.upstream.send(self.exchange, aim).await;
        let mut cause = self.exchange.may_go_elsewhere(&sent).then_some(Cause::Unreachable);
        let mut state = self.session.state.lock();
        match &mut sent {
            Ok(Answer { response, place, leg: number, .. }) => {
                *number = leg.number;
                let method = &self.exchange.head.method;
                if state.on_response(leg, *place, method, response.status(), response.headers())
                    && self.exchange.body.is_repeatable()
                {
                    cause = Some(Cause::Replaced);
                }
            }
            Err(_) => state.moves.handle_break(leg.number),
        }
        (sent, cause)
    }

    async fn delete(&mut self, owners: &Owners) -> Sent {
        let leg = self.session.current();
        let (sent, loss) = self.send_to(&leg, Aim::Holder(leg.place)).await;
        let is_refused = sent.as_ref().is_ok_and(|it| it.response.status().is_client_error());
        if is_refused && loss.is_none() {
            return sent;
        }
        self.tell_former_legs();
        self.session.state.lock().is_deleted = true;
        if loss.is_some() {
            return Ok(Answer::empty(StatusCode::NO_CONTENT));
        }
        // After a move, the first server might still accept the client's ID.
        if leg.number == 0 {
            owners.set_session(None);
        }
        sent
    }

    fn tell_former_legs(&self) {
        let Some(body) = self.exchange.body.copy() else { return };
        let former = self.session.state.lock().former();
        for leg in &former {
            tell(self.upstream, self.exchange, body.clone(), leg);
        }
    }
}

/// Sends a request like `model` to a former leg, without waiting for its response.
pub(super) fn tell(upstream: &Upstream, model: &Exchange<'_>, body: Bytes, leg: &Leg) {
    let upstream = upstream.clone();
    let target = model.target.clone();
    let mut head = model.head.clone();
    let place = leg.place;
    leg.name_in(&mut head.headers);
    tokio::spawn(async move {
        let mut exchange = Exchange::own(&target, head, body);
        timeout(FORMER_WAIT_MAX, upstream.send(&mut exchange, Aim::Holder(place))).await.ok();
    });
}
