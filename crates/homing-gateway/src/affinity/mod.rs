//! Keeps the work of MCP and A2A with the host that began it.
//!
//! | | learnt from | recognised by |
//! |---|---|---|
//! | a session | `Mcp-Session-Id` in a response | that header |
//! | a session over HTTP+SSE | the `endpoint` event that opens a stream | a `POST` to that URL |
//! | a task, question or context | the messages of a response | a JSON body, `/tasks/ID`, `?contextId=` |
//!
//! Not here: how a session moves to another host ([`crate::sessions`]).

mod conversation;
mod owners;
mod search;
mod table;
mod watcher;

use std::sync::Arc;

use homing_api::ApiError;
use homing_mcp::observe::Framing;
use hyper::{Method, Response};

use crate::answer::Answer;
use crate::exchange::Exchange;
use crate::forwarded::Forwarded;
use crate::hop::RUN;
use crate::sessions::{self, Client, errors};
use crate::upstream::Upstream;

pub(crate) use conversation::Conversation;
pub(crate) use owners::{Affinities, Owner, Owners};
pub(crate) use watcher::Watcher;

/// Sends a request that [may concern](Conversation::concerns) such work.
pub(crate) async fn send(
    upstream: &Upstream,
    affinities: &Arc<Affinities>,
    exchange: &mut Exchange<'_>,
) -> Result<Response<Forwarded>, ApiError> {
    let service = Owners::of(affinities, exchange.target);
    let mut conversation = Conversation::read(exchange, &service).await;
    let owners =
        conversation.session.as_ref().map_or_else(|| service.clone(), |id| service.within(id));
    let mut session = conversation.session.as_ref().and_then(|_| owners.session());

    let mut sent = match &session {
        Some(session) => {
            Box::pin(sessions::send(upstream, session, exchange, &conversation, &owners)).await
        }
        None => search::send(upstream, exchange, &conversation, &owners).await,
    };

    conversation.on_sent(exchange, &service);
    if let Ok(answer) = &mut sent {
        session = sessions::on_answer(upstream, session, exchange, &conversation, &service, answer);
        answer.response.headers_mut().remove(RUN);
    }

    // On a bare 502, some MCP clients end their session, so they get an error in JSON-RPC.
    let is_mcp = |exchange: &Exchange<'_>| conversation.is_mcp(&exchange.head.headers);
    if errors::is_in_doubt(&sent) && is_mcp(exchange) && !conversation.request_ids().is_empty() {
        return Ok(Box::pin(errors::response(sent, exchange, &conversation)).await);
    }
    let mut answer = sent.map_err(|failure| failure.error)?;

    // A stream of events is followed, so that it can be carried across a break.
    if answer.has_events() && is_mcp(exchange) {
        let client = Client::new(upstream, exchange, owners, session);
        return Ok(client.respond(answer, exchange, &conversation));
    }

    let watcher = watcher(&mut answer, &exchange.head.method, &conversation, owners);
    let mut response = answer.into_response(&exchange.head.method);
    response.body_mut().watcher = watcher.map(Box::new);
    Ok(response)
}

/// Returns a reader for a body that may announce work.
fn watcher(
    answer: &mut Answer,
    method: &Method,
    conversation: &Conversation,
    owners: Owners,
) -> Option<Watcher> {
    let place = answer.place.filter(|_| answer.response.status().is_success())?;
    let owner = Owner { place, leg: answer.leg };
    if method == Method::GET && answer.has_events() && conversation.handles.is_empty() {
        return Some(Watcher::of_endpoint(owners, owner));
    }
    let framing = Framing::of(answer.response.headers()).unwrap_or(Framing::Json);
    conversation.is_of_agent().then(|| Watcher::of_work(owners, owner, answer.observer(framing)))
}
