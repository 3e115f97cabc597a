//! Takes a request to the host that holds its work, and asks around if that is not known.

use homing_mcp::headers::LAST_EVENT_ID;
use homing_mcp::observe::Handle;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};

use super::conversation::Conversation;
use super::owners::Owners;
use crate::answer::{Place, Sent};
use crate::exchange::{Aim, Exchange};
use crate::failure::Failure;
use crate::hop::IF_HELD;
use crate::limits::CONTEXT_ASKS_MAX;
use crate::upstream::Upstream;

/// Sends a request that belongs to no known session.
pub(super) async fn send(
    upstream: &Upstream,
    exchange: &mut Exchange<'_>,
    conversation: &Conversation,
    owners: &Owners,
) -> Sent {
    let head = &exchange.head;
    let resumes_or_ends = head.method == Method::DELETE || head.headers.contains_key(LAST_EVENT_ID);
    let continues = conversation.continues() || (conversation.session.is_some() && resumes_or_ends);
    let aim_at =
        |place: Place| if continues { Aim::Holder(place) } else { Aim::Member(place.member) };

    // By name, there is nobody to choose from for new work.
    if !exchange.is_to_tag() && !continues {
        return upstream.send(exchange, Aim::Any).await;
    }

    let endpoint = owners.endpoint(owners.endpoint_key(head.uri.path(), head.uri.query()));
    let endpoint = endpoint.filter(|_| head.method == Method::POST);
    let known = |handle: &Handle| owners.owner(handle);
    if let Some(owner) = endpoint.or_else(|| conversation.handles.iter().find_map(known)) {
        let sent = upstream.send(exchange, aim_at(owner.place)).await;
        if !exchange.may_go_elsewhere(&sent) {
            return sent;
        }
        if endpoint.is_some() && exchange.is_to_tag() {
            return sent.map_err(|cause| Failure::session_ended(exchange.target, &cause.error));
        }
    } else if conversation.is_of_agent() && (continues || conversation.names_work()) {
        let found = if exchange.is_to_tag() {
            Box::pin(ask_members(upstream, exchange, conversation, owners, aim_at)).await
        } else {
            Box::pin(ask_draining_peer(upstream, exchange)).await
        };
        if let Some(sent) = found {
            return sent;
        }
    }

    // Any server can say in the client's own dialect that it does not know the work.
    upstream.send(exchange, Aim::Any).await
}

/// Offers the request to one member after another, until one holds its work.
async fn ask_members(
    upstream: &Upstream,
    exchange: &mut Exchange<'_>,
    conversation: &Conversation,
    owners: &Owners,
    aim_at: impl Fn(Place) -> Aim,
) -> Option<Sent> {
    let has_session = conversation.session.is_some();
    if !conversation.names_work() {
        return None;
    }

    let mut members = upstream.mesh.members(exchange.target).await;
    // A program behind a raw stream ignores `IF_HELD` and takes whatever it is offered, so the same
    // member must not always come first.
    members.sort_by_cached_key(|member| owners.key((member, &conversation.handles)));

    // A client may have just made up a context, so that is not worth asking every member.
    if !has_session && !conversation.continues() {
        members.truncate(CONTEXT_ASKS_MAX);
    }

    for member in members {
        exchange.head.headers.insert(IF_HELD, HeaderValue::from_static("1"));
        let sent = upstream.send(exchange, aim_at(Place { member, endpoint: None })).await;
        exchange.head.headers.remove(IF_HELD);

        let is_unknown = sent.as_ref().is_ok_and(|answer| match answer.response.status() {
            StatusCode::MISDIRECTED_REQUEST => answer.fate.is_some(),
            // This is how an MCP server behind a raw stream says so.
            StatusCode::NOT_FOUND => has_session,
            _ => false,
        });
        if !is_unknown && !exchange.may_go_elsewhere(&sent) {
            return Some(sent);
        }
    }
    None
}

/// Offers the request to an agent that takes no new work, in case the request continues some.
async fn ask_draining_peer(upstream: &Upstream, exchange: &mut Exchange<'_>) -> Option<Sent> {
    if upstream.kept.holder(exchange.target.peer.clone()).await.is_some() {
        return None;
    }
    let member = *upstream.mesh.members(exchange.target).await.first()?;
    let sent = upstream.send(exchange, Aim::Holder(Place { member, endpoint: None })).await;
    (!exchange.may_go_elsewhere(&sent)).then_some(sent)
}
