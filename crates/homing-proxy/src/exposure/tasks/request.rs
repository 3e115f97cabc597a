//! Decides which HTTP requests may name tasks, and screens them.
//!
//! Any web server may be an agent, so JSON-RPC is read everywhere. Once a service is known to be
//! one, no header decides what is read: the official servers take JSON under any `Content-Type`.

use std::sync::Arc;

use homing_gateway::hop::expects_continue;
use homing_mcp::headers::{NAME, SESSION_ID, field_value};
use homing_mcp::observe::{Framing, Handle, Observer, Seen};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::tasks::{Asked, Caller, Format, Kind, Owner, Screen, is_a2a_grpc};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Bytes};
use hyper::header::{ACCEPT, ACCEPT_ENCODING, HeaderValue, RANGE};
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use memchr::memmem;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::response::Reader;
use crate::exposure::guard::grpc_type;
use crate::exposure::headers::is_plain_utf8;
use crate::exposure::problem::problem;
use crate::exposure::task_owners::CallerTasks;
use crate::exposure::tools::{BODY_TIMEOUT, RequestBody, hold};

/// An ID of this length is not also that of something else by chance.
const UNIQUE_ID_BYTES: usize = 16;

/// What the head of a request shows.
#[derive(Clone, Copy, PartialEq)]
enum Sign {
    Grpc,
    Agent,
    /// The start of the body decides.
    Possible,
}

/// Screens a request, and returns the reader for its response if that needs one.
pub(crate) async fn screen(
    request: &mut Request<RequestBody>,
    caller: CallerTasks,
    budget: &Arc<Semaphore>,
) -> Result<Option<Box<Reader>>, Box<Response<Full<Bytes>>>> {
    let Some(sign) = Sign::of(request, &caller) else { return Ok(None) };
    let has_session = request.headers().contains_key(SESSION_ID);
    let mut asked = Asked { has_session, ..Asked::default() };
    if sign == Sign::Agent {
        screen_url(request, &caller, &mut asked).ok_or_else(|| refusal(Doubt::Size))?;
    }
    let read = Box::pin(screen_body(request, sign, &caller, &mut asked, budget)).await;
    if let Err(doubt) = read
        // gRPC usually has a service of its own, which need not have seen the others' tasks.
        && (doubt == Doubt::Incomplete || sign == Sign::Grpc || caller.has_others())
    {
        return Err(refusal(doubt));
    }
    // What was not read may ask for anything.
    asked.starts &= read.is_ok();
    let listens = request.method() == Method::GET;
    let is_call = asked.methods > 0 || (read.is_err() && sign == Sign::Agent);
    if !is_call && !listens {
        return Ok(None);
    }
    // The answer may take long, and until then a context of the caller's choice would be nobody's.
    if let Some(context) = asked.context.as_ref().filter(|_| asked.starts && caller.is_at_agent()) {
        caller.claim(Kind::Context, context, None);
    }
    if is_call || accepts_events(request) {
        prepare_head(request, sign, &asked);
    }
    let grpc = Format::of_grpc(request.uri().path()).filter(|_| sign == Sign::Grpc);
    Ok(Some(Box::new(Reader::new(caller, asked, grpc, is_call))))
}

impl Sign {
    fn of(request: &Request<RequestBody>, caller: &CallerTasks) -> Option<Self> {
        let (headers, path) = (request.headers(), request.uri().path());
        if grpc_type(headers).is_some() && is_grpc_path(path) {
            if is_a2a_grpc(path) {
                return Some(Self::Grpc);
            }
            // The calls of other gRPC services may stream, so their bodies cannot be awaited.
            if request.version() == Version::HTTP_2 {
                return None;
            }
        }
        let is_known = |handle: Handle| {
            matches!(handle, Handle::Task(id)
                if id.len() >= UNIQUE_ID_BYTES && caller.owner(Kind::Task, &id) != Owner::Unknown)
        };
        let is_agent = caller.is_at_agent()
            || headers
                .keys()
                .any(|name| name == "a2a-version" || name.as_str().starts_with("mcp-"))
            || request.uri().query().is_some_and(|query| query.contains("A2A-Version"))
            || Seen::of_rest(request.method().as_str(), path, headers).is_some()
            || (accepts_events(request) && path.ends_with("/sse"))
            || Handle::in_url(path, None).any(is_known);
        if is_agent {
            return Some(Self::Agent);
        }
        // Another program may stream its JSON, or wait to be asked for it.
        let is_possible = request.method() == Method::POST
            && Framing::of(headers) == Some(Framing::Json)
            && request.body().size_hint().exact().is_some()
            && !expects_continue(headers);
        is_possible.then_some(Self::Possible)
    }

    /// Returns whether a body has to be read whole, or `None` if this piece does not tell.
    fn wants(self, piece: &[u8]) -> Option<bool> {
        // Python detects UTF-16 and UTF-32, with or without a byte order mark.
        let is_padding =
            |byte: u8| byte.is_ascii_whitespace() || b"\0\xef\xbb\xbf\xfe\xff".contains(&byte);
        match self {
            Self::Grpc => Some(true),
            Self::Agent => piece.iter().find(|it| !is_padding(**it)).map(|it| b"{[".contains(it)),
            Self::Possible => Some(
                ["\"jsonrpc\"", "\"method\""]
                    .iter()
                    .any(|key| memmem::find(piece, key.as_bytes()).is_some()),
            ),
        }
    }
}

/// Returns whether a path is `/package.Service/Method`, which no route of the REST binding is.
fn is_grpc_path(path: &str) -> bool {
    let Some((service, method)) = path.rsplit_once('/') else { return false };
    service.rsplit('/').next().is_some_and(|name| name.trim_matches('.').contains('.'))
        && method.starts_with(|c: char| c.is_ascii_uppercase())
        && method.chars().all(|c| c.is_ascii_alphanumeric())
}

fn accepts_events<B>(request: &Request<B>) -> bool {
    let mut lists = request.headers().get_all(ACCEPT).iter();
    lists.any(|list| list.to_str().is_ok_and(|list| list.contains("text/event-stream")))
}

/// Returns `None` if the URL has become too long.
fn screen_url<B>(request: &mut Request<B>, caller: &CallerTasks, asked: &mut Asked) -> Option<()> {
    let uri = request.uri();
    if let Some(new) = Screen::new(caller, asked).url(uri.path(), uri.query()) {
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(new.parse().ok()?);
        *request.uri_mut() = Uri::from_parts(parts).ok()?;
    }
    // JSON-RPC may be served at `/tasks`.
    if request.method() == Method::POST && asked.lists {
        (asked.lists, asked.methods) = (false, 0);
    }
    Some(())
}

/// Screens a body. Unless the doubt is `Incomplete`, the request can still be passed on.
async fn screen_body(
    request: &mut Request<RequestBody>,
    sign: Sign,
    caller: &CallerTasks,
    asked: &mut Asked,
    budget: &Arc<Semaphore>,
) -> Result<(), Doubt> {
    if request.method() != Method::POST && sign != Sign::Grpc {
        return Ok(());
    }
    if !is_plain_utf8(request.headers()) {
        return Err(Doubt::Encoding);
    }
    let read = timeout(BODY_TIMEOUT, read(request.body_mut(), sign, budget)).await;
    let Some((body, memory)) = read.unwrap_or(Err(Doubt::Incomplete))? else { return Ok(()) };
    let mut screen = Screen::new(caller, asked);
    let screened = match sign {
        Sign::Grpc => screen.grpc(request.uri().path(), &body).map_err(|_| Doubt::Encoding),
        Sign::Agent | Sign::Possible => screen.json(&body).map_err(|_| Doubt::Syntax),
    };
    let Ok(Some(new)) = screened else {
        hold(request, body, memory);
        return screened.map(drop);
    };
    // The call log names the task that was asked for.
    if let Some(mut watcher) = request.body_mut().watcher.take() {
        Observer::new(Framing::Json).push(&body, |seen| watcher(&seen));
    }
    hold(request, new.into(), memory);
    Ok(())
}

/// Takes the whole of a body if it may name tasks and can be held, and otherwise leaves it.
async fn read(
    body: &mut RequestBody,
    sign: Sign,
    budget: &Arc<Semaphore>,
) -> Result<Option<(Bytes, OwnedSemaphorePermit)>, Doubt> {
    let reserve = |bytes: usize| budget.clone().try_acquire_many_owned(bytes as u32).ok();
    let (mut bytes, mut memory) = (Vec::new(), reserve(0).ok_or(Doubt::Busy)?);
    let mut is_wanted = None;
    let left = loop {
        let Some(frame) = body.frame().await else {
            if is_wanted.is_some() {
                return Ok(Some((bytes.into(), memory)));
            }
            break Ok(None);
        };
        let Ok(data) = frame.map_err(|_| Doubt::Incomplete)?.into_data() else { continue };
        bytes.extend_from_slice(&data);
        is_wanted = is_wanted.or_else(|| sign.wants(&data));
        match reserve(data.len()) {
            _ if is_wanted == Some(false) => break Ok(None),
            _ if bytes.len() > MESSAGE_BYTES_MAX => break Err(Doubt::Size),
            Some(more) => memory.merge(more),
            None => break Err(Doubt::Busy),
        }
    };
    if !bytes.is_empty() {
        body.put_back(bytes.into(), memory);
    }
    left
}

/// Makes the headers agree with the body, and asks for a response that can be read.
fn prepare_head<B>(request: &mut Request<B>, sign: Sign, asked: &Asked) {
    let headers = request.headers_mut();
    if let Some(task) = asked.substitute.as_ref().filter(|_| !asked.starts)
        && let Some(name) = headers.get_mut(NAME)
    {
        *name = field_value(task);
    }
    if asked.lists {
        headers.remove(RANGE);
    }
    let identity = HeaderValue::from_static("identity");
    if sign == Sign::Grpc {
        headers.insert("grpc-accept-encoding", identity.clone());
    }
    headers.insert(ACCEPT_ENCODING, identity);
}

fn refusal(doubt: Doubt) -> Box<Response<Full<Bytes>>> {
    let (status, code) = match doubt {
        Doubt::Size => (StatusCode::PAYLOAD_TOO_LARGE, "limit_reached"),
        Doubt::Busy => (StatusCode::TOO_MANY_REQUESTS, "rate_limited"),
        Doubt::Encoding => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "usage"),
        _ => (StatusCode::BAD_REQUEST, "usage"),
    };
    let why = format!(
        "cannot check the request for other callers' tasks: {doubt}; the owner of the service can \
         turn the check off with --shared-tasks"
    );
    Box::new(problem(status, code, &why))
}
