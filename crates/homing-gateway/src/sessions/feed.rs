//! Keeps a client's subscription open while the servers behind it come and go.
//!
//! That is the standing `GET` of a session, or a stateless request that only listens. Either can be
//! sent again without harm. What a running server ends in good order stays ended.

use std::future::pending;

use bytes::Bytes;
use futures_util::stream::poll_fn;
use homing_mcp::handshake::is_acknowledgement;
use homing_mcp::headers::LAST_EVENT_ID;
use homing_mcp::observe::Seen;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{Instrument, debug};

use super::client::Client;
use super::relocation::is_outage;
use super::source::Source;
use super::{Session, route};
use crate::affinity::Conversation;
use crate::answer::{Place, Sent};
use crate::exchange::{Aim, Exchange};
use crate::forwarded::Content;
use crate::limits::{HOST_POLL, REOPEN_PAUSE_FIRST, REOPEN_PAUSE_MAX, RETURN_WAIT_MAX};
use crate::received::BodyError;
use crate::target::Peer;

type Output = mpsc::Sender<Result<Bytes, BodyError>>;

struct Feed {
    client: Client,
    /// The body of the request that opened it.
    request: Bytes,
    output: Output,
}

/// How one server's stream has ended.
enum End {
    /// In good order, possibly with a response, which has not been passed on.
    Closed(Option<Bytes>),
    Broken,
}

/// Passes on the events of `source` and of its successors, until the client leaves.
pub(super) fn follow(client: Client, source: Source, request: Bytes) -> Content {
    let (output, mut events) = mpsc::channel(1);
    if let Some(session) = &client.session {
        session.feed.send_replace(Some(session.current().since));
    }
    let feed = Feed { client, request, output };
    let following = async move {
        tokio::select! {
            () = feed.output.closed() => {}
            last = feed.run(source) => {
                if let Some(last) = last.transpose() {
                    feed.output.send(last).await.ok();
                }
            }
        }
        if let Some(session) = &feed.client.session {
            session.feed.send_replace(None);
        }
    };
    tokio::spawn(following.in_current_span());
    Content::stream(poll_fn(move |cx| events.poll_recv(cx)))
}

impl Feed {
    /// Returns what the client's stream ends with.
    async fn run(&self, mut source: Source) -> Result<Option<Bytes>, BodyError> {
        let session = self.client.session.as_deref();
        let mut former = JoinSet::new();
        let mut is_acknowledged = false;

        loop {
            let opened = Instant::now();
            let Source { leg, place, .. } = source;

            // Each new server acknowledges the subscription, but the client expects that only once.
            let is_news = |seen: &Seen| {
                !is_acknowledgement(seen) || !std::mem::replace(&mut is_acknowledged, true)
            };
            let end = tokio::select! {
                end = pass_on(&mut source, &self.output, is_news) => Some(end),
                () = self.superseded(leg, place) => None,
            };

            // Nothing can follow half an event.
            if source.is_torn() {
                return Err(BodyError::Truncated);
            }

            let last_id = source.last_id.take();
            match end {
                None => {
                    // The former server may still have events for its running work.
                    while former.try_join_next().is_some() {}
                    former.spawn(finish(source, self.output.clone(), session.is_some()));
                }
                // In a session, a response shows that the stream only resumed a call.
                Some(End::Closed(last @ Some(_))) if session.is_some() => return Ok(last),
                Some(End::Closed(last)) => {
                    // The news that a host stops can come later than the end of its streams.
                    sleep(REOPEN_PAUSE_FIRST).await;
                    if !self.has_left(place).await {
                        return Ok(last);
                    }
                    Box::pin(self.await_return(leg)).await;
                }
                Some(End::Broken) => {
                    sleep_until(opened + REOPEN_PAUSE_FIRST).await;
                    Box::pin(self.await_return(leg)).await;
                }
            }

            source = Box::pin(self.reopen(leg, last_id)).await.ok_or(BodyError::Truncated)?;
            if session.is_none() {
                former.abort_all();
            }
        }
    }

    /// Resolves when new work no longer goes to the stream's server.
    async fn superseded(&self, leg: u32, place: Option<Place>) {
        let Some(session) = &self.client.session else {
            sleep(HOST_POLL).await;
            while !self.has_left(place).await {
                sleep(HOST_POLL).await;
            }
            return;
        };
        let mut moved = session.moved.subscribe();
        loop {
            let current = session.current();
            if current.number != leg {
                return;
            }
            session.feed.send_replace(Some(current.since));
            moved.changed().await.ok();
        }
    }

    async fn has_left(&self, place: Option<Place>) -> bool {
        let Some(place) = place.filter(|place| place.endpoint.is_some()) else { return false };
        self.client.upstream.instance(&self.client.target, place.member).await != Some(place)
    }

    /// Gives a member whose daemon only restarts the time to come back with the session.
    async fn await_return(&self, leg: u32) {
        let Some(session) = &self.client.session else { return };
        session.state.lock().moves.handle_break(leg);
        let moved = next_move(Some(session));
        let current = session.current();
        if current.number != leg || !matches!(self.client.target.peer, Peer::Tag(_)) {
            return;
        }
        let relocation = self.client.relocation();
        let returned = async {
            while relocation.ping(&current, Aim::Member(current.place.member)).await.is_err() {
                sleep(REOPEN_PAUSE_FIRST).await;
            }
        };
        tokio::select! {
            () = moved => {}
            _ = timeout(RETURN_WAIT_MAX, returned) => {}
        }
    }

    /// Tries until a server accepts or refuses. Most clients would give up after two attempts.
    async fn reopen(&self, leg: u32, last_id: Option<HeaderValue>) -> Option<Source> {
        let session = self.client.session.as_deref();
        let mut pause = REOPEN_PAUSE_FIRST;
        while session.is_none_or(Session::may_move) {
            debug!("waiting for a server that takes the subscription");
            let moved = next_move(session);
            let is_same_leg = session.is_some_and(|session| session.current().number == leg);
            let last_id = last_id.clone().filter(|_| is_same_leg);
            match self.send(last_id.clone()).await {
                Ok(answer) if answer.has_events() => {
                    let (_, mut source) = Source::of(answer, &Method::GET, &self.client.owners);
                    source.last_id = last_id.filter(|_| source.leg == leg);
                    return Some(source);
                }
                // The server has not yet noticed that the previous stream is gone.
                Ok(answer) if answer.response.status() == StatusCode::CONFLICT => {}
                sent if is_outage(&sent) => {}
                _ => return None,
            }
            timeout(pause, moved).await.ok();
            pause = REOPEN_PAUSE_MAX.min(pause + pause / 4);
        }
        None
    }

    async fn send(&self, last_id: Option<HeaderValue>) -> Sent {
        let Client { upstream, target, head, owners, session } = &self.client;
        let mut exchange = Exchange::own(target, head.clone(), self.request.clone());
        exchange.head.headers.remove(LAST_EVENT_ID);
        exchange.head.headers.extend(last_id.map(|id| (LAST_EVENT_ID, id)));
        match session {
            Some(session) => {
                route::send(upstream, session, &mut exchange, &Conversation::default(), owners)
                    .await
            }
            None => upstream.send(&mut exchange, Aim::Any).await,
        }
    }
}

/// Resolves once the session has moved after this call.
fn next_move(session: Option<&Session>) -> impl Future<Output = ()> + use<> {
    let moved = session.map(|session| session.moved.subscribe());
    async move {
        let Some(mut moved) = moved else { return pending().await };
        moved.changed().await.ok();
    }
}

/// Passes on the wanted events until the stream ends. It loses nothing if it is cancelled.
async fn pass_on(
    source: &mut Source,
    output: &Output,
    mut is_wanted: impl FnMut(&Seen) -> bool,
) -> End {
    loop {
        if let Some(bytes) = source.unsent.clone() {
            output.send(Ok(bytes)).await.ok();
            source.unsent = None;
        }
        let event = match source.next().await {
            Ok(Some(event)) => event,
            Ok(None) => return End::Closed(None),
            Err(_) => return End::Broken,
        };
        match event.messages.first() {
            Some(seen) if seen.response_id().is_some() => return End::Closed(Some(event.bytes)),
            Some(seen) if !is_wanted(seen) => {}
            _ => source.unsent = Some(event.bytes),
        }
    }
}

/// Follows a former server. In a session, only what concerns its running work is still news.
async fn finish(mut source: Source, output: Output, is_in_session: bool) {
    let is_wanted = |seen: &Seen| {
        let ties = [&seen.id, &seen.cancels, &seen.progress_token, &seen.task];
        !is_in_session || ties.iter().any(|tie| tie.is_some())
    };
    if let End::Closed(Some(response)) = pass_on(&mut source, &output, is_wanted).await
        && is_in_session
    {
        output.send(Ok(response)).await.ok();
    }
}
