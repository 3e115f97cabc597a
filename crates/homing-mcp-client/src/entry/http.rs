//! Serves the entry as Streamable HTTP.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use homing_api::{ApiError, Code};
use homing_gateway::{LocalResponse, LocalServer};
use homing_mcp::headers::{SESSION_ID, VERSION, field_value, represents};
use homing_mcp::message::{Frame, Message, NO_ID};
use homing_mcp::methods::Access;
use homing_mcp::rules;
use homing_mcp::wire::{
    HEADER_MISMATCH, INITIALIZE, INVALID_PARAMS, INVALID_REQUEST, LISTEN, MESSAGE_BYTES_MAX,
    METHOD_NOT_FOUND, PARSE_ERROR, PING, STATELESS_VERSION, too_large,
};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, ORIGIN, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use tokio::time::timeout;

use super::assistants::{Assistants, Identity, Visit, session_id};
use super::capacity::Capacity;
use super::forward::SET_LEVEL;
use super::values::{member, part};
use crate::client::session::RawObject;
use crate::limits::{KEEP_ALIVE_PERIOD, REQUESTS_MAX};
use crate::server::{Dispatcher, Server, rpc_error};

const JSON: &str = "application/json";
const EVENTS: &str = "text/event-stream";
const CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";
/// The methods that MCP 2026-07-28 has removed.
const SESSION_METHODS: [&str; 7] = [
    INITIALIZE,
    PING,
    SET_LEVEL,
    "resources/subscribe",
    "resources/unsubscribe",
    "tasks/list",
    "tasks/result",
];

impl LocalServer for Assistants {
    fn answer(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, LocalResponse> {
        async move {
            let (head, body) = request.into_parts();

            // A peer's page can have the gateway's own origin, and must not read the inbox.
            if head.headers.contains_key(ORIGIN) {
                return rejection(StatusCode::FORBIDDEN, "web pages may not use this server");
            }

            match (&head.method, session(&head)) {
                (&Method::GET, Some(session)) => {
                    return visit(&self, &head, &session, false).map_or_else(refusal, news);
                }
                (&Method::DELETE, session) => {
                    if let Some(session) = session {
                        self.end(&session);
                    }
                    return whole(StatusCode::OK, String::new());
                }
                _ => {}
            }

            if head.method != Method::POST {
                let why = "this is an MCP server (Streamable HTTP); begin with a POST";
                let mut response = rejection(StatusCode::METHOD_NOT_ALLOWED, why);
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST, DELETE"));
                return response;
            }
            if !mentions(&head.headers, CONTENT_TYPE, JSON) {
                return rejection(StatusCode::UNSUPPORTED_MEDIA_TYPE, "send application/json");
            }

            let body = match Limited::new(body, MESSAGE_BYTES_MAX).collect().await {
                Ok(body) => body,
                Err(error) if error.is::<http_body_util::LengthLimitError>() => {
                    return rejection(StatusCode::PAYLOAD_TOO_LARGE, &too_large().message);
                }
                Err(_) => return rejection(StatusCode::BAD_REQUEST, "the body is incomplete"),
            };
            post(&self, &head, Frame::parse(&body.to_bytes())).await
        }
        .boxed()
    }
}

async fn post(assistants: &Assistants, head: &Parts, frame: Frame) -> LocalResponse {
    if let Some(fault) = fault(&head.headers, &frame) {
        let is_unknown = fault.seen.error_code == Some(METHOD_NOT_FOUND);
        return whole(
            if is_unknown { StatusCode::NOT_FOUND } else { StatusCode::BAD_REQUEST },
            fault.line,
        );
    }

    // `fault` has refused an empty batch, so there is a first message.
    let Frame { messages, is_batch, .. } = frame;
    let with = |method: &str| messages.iter().find(|it| it.seen.method.as_deref() == Some(method));
    let begun = with(INITIALIZE).map(|it| session_id(&it.to_value()["params"]["capabilities"]));
    let identity = begun.clone().map(Identity::Session).or_else(|| session(head));
    let identity = identity.unwrap_or_else(|| description(head, &messages[0]));
    let visit = match visit(assistants, head, &identity, messages[0].is_greeting()) {
        Ok(visit) => visit,
        Err(error) => return refusal(error),
    };

    let dispatcher = match identity {
        Identity::Session(_) => visit.0.dispatcher.clone(),
        // Without a session, the IDs of two requests may be the same.
        Identity::Described(_) => Arc::new(Dispatcher::new(visit.0.entry.clone())),
    };

    let listens = with(LISTEN).is_some();
    if listens {
        visit.on_listening();
    }
    let is_stateless = messages.iter().all(|it| it.seen.version.is_some());
    let may_last = listens || messages.iter().any(is_forwarded);
    let answers = stream::select_all(messages.into_iter().map(|it| dispatcher.handle(it)));

    // The stream owns the visit and the dispatcher, so that both last as long as it does.
    if may_last && mentions(&head.headers, ACCEPT, EVENTS) {
        return events(answers.boxed(), (visit, dispatcher));
    }

    // Plain JSON has no room for anything but responses. Only stateless requests also get their
    // error as an HTTP status.
    let responses = answers.filter(|it| std::future::ready(it.response_id().is_some())).boxed();
    let responses: Vec<_> = responses.collect().await;
    let status = match responses.first().map(|it| it.seen.error_code.filter(|_| is_stateless)) {
        None => return whole(StatusCode::ACCEPTED, String::new()),
        Some(None) => StatusCode::OK,
        Some(Some(METHOD_NOT_FOUND)) => StatusCode::NOT_FOUND,
        Some(Some(_)) => StatusCode::BAD_REQUEST,
    };

    let lines: Vec<_> = responses.into_iter().map(|response| response.line).collect();
    let mut response = whole(status, rules::joined(&lines, is_batch));
    response.headers_mut().extend(begun.map(|id| (SESSION_ID, field_value(&id))));
    response
}

/// Returns whether a request goes to a server, which may send more than the response.
fn is_forwarded(message: &Message) -> bool {
    let access = message.request_id().and(message.seen.entry()).map(|method| method.access);
    matches!(access, Some(Access::Tool | Access::OwnTask | Access::Other))
}

fn news(visit: Visit) -> LocalResponse {
    visit.on_listening();
    events(visit.0.entry.clone().news(), visit)
}

fn session(head: &Parts) -> Option<Identity> {
    Some(Identity::Session(head.headers.get(SESSION_ID)?.to_str().ok()?.to_owned()))
}

fn description(head: &Parts, message: &Message) -> Identity {
    let meta = meta_of(message);
    let program = ["io.modelcontextprotocol/clientInfo", CAPABILITIES].map(|key| meta.get(key));
    Identity::Described(format!("{:?}", (head.uri.query(), head.headers.get(USER_AGENT), program)))
}

fn meta_of(message: &Message) -> RawObject {
    let params: RawObject = part(&message.line, "params").unwrap_or_default();
    member(&params, "_meta").unwrap_or_default()
}

fn visit(
    assistants: &Assistants,
    head: &Parts,
    identity: &Identity,
    greets: bool,
) -> Result<Visit, ApiError> {
    assistants.visit(identity, Capacity::of_query(head.uri.query().unwrap_or_default())?, greets)
}

fn refusal(error: ApiError) -> LocalResponse {
    let status = match error.code {
        Code::LimitReached => StatusCode::TOO_MANY_REQUESTS,
        Code::NotFound => StatusCode::NOT_FOUND,
        _ => StatusCode::BAD_REQUEST,
    };
    rejection(status, &error.message_with_cause())
}

/// Returns the response to a body that cannot be served.
fn fault(headers: &HeaderMap, frame: &Frame) -> Option<Message> {
    let refuse = |id, code, why: &str| Some(Message::error_response(id, &rpc_error(code, why)));
    if let Some(defect) = &frame.defect {
        return refuse(NO_ID, PARSE_ERROR, &defect.message);
    }

    let messages = &frame.messages;
    if !(1..=REQUESTS_MAX).contains(&messages.len())
        || !messages.iter().all(Message::is_well_formed)
    {
        return refuse(NO_ID, INVALID_REQUEST, "expected a JSON-RPC 2.0 message");
    }

    // The remaining checks apply only to stateless requests.
    let says_stateless = headers.get(VERSION).is_some_and(|it| it == STATELESS_VERSION);
    messages.iter().filter(|it| says_stateless || it.seen.version.is_some()).find_map(|message| {
        let id = message.request_id()?;
        if message.seen.version.is_none() || !meta_of(message).contains_key(CAPABILITIES) {
            return refuse(
                id,
                INVALID_PARAMS,
                "_meta needs the protocol version and the client's capabilities",
            );
        }
        if SESSION_METHODS.contains(&message.seen.method.as_deref()?) {
            return refuse(id, METHOD_NOT_FOUND, "this version of MCP has no such method");
        }

        let (name, _) = message
            .mirrored()
            .find(|(name, text)| !headers.get(name).is_some_and(|it| represents(it, text)))?;
        let why = format!("the header {name} is missing or differs from the body");
        refuse(id, HEADER_MISMATCH, &why)
    })
}

fn mentions(headers: &HeaderMap, name: HeaderName, kind: &str) -> bool {
    let lists = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    let mut kinds = lists.flat_map(|list| list.split(',')).filter_map(|it| it.split(';').next());
    kinds.any(|it| it.trim().eq_ignore_ascii_case(kind))
}

fn rejection(status: StatusCode, why: &str) -> LocalResponse {
    whole(status, Message::error_response(NO_ID, &rpc_error(INVALID_REQUEST, why)).line)
}

fn whole(status: StatusCode, json: String) -> LocalResponse {
    respond(status, JSON, stream::iter([Bytes::from(json)]).boxed())
}

/// Keeps `held` until the response has ended, or the client has left.
fn events(messages: BoxStream<'static, Message>, held: impl Send + 'static) -> LocalResponse {
    let pieces = stream::unfold((messages, held), |(mut messages, held)| async move {
        let text = match timeout(KEEP_ALIVE_PERIOD, messages.next()).await {
            Ok(message) => rules::events(&[message?.line]),
            Err(_) => ":\n\n".to_owned(),
        };
        Some((Bytes::from(text), (messages, held)))
    });
    respond(StatusCode::OK, EVENTS, pieces.boxed())
}

fn respond(status: StatusCode, kind: &str, body: BoxStream<'static, Bytes>) -> LocalResponse {
    let response = Response::builder().status(status).header(CONTENT_TYPE, kind);
    response.body(body).expect("the header is valid")
}
