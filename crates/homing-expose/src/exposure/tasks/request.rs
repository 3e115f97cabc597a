//! Screens the HTTP requests that may name tasks.
//!
//! Any web server may be an agent, so JSON-RPC is read everywhere. Once a service is known to be
//! one, no header decides what is read: the official servers take JSON under any `Content-Type`.

use homing_gateway::hop::expects_continue;
use homing_mcp::headers::{NAME, field_value};
use homing_mcp::observe::{Framing, Observer};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::tasks::{Asked, Caller, Format, Kind, Screen, words_of_path};
use http_body_util::Full;
use hyper::body::{Body, Bytes};
use hyper::header::{ACCEPT_ENCODING, HeaderValue, RANGE};
use hyper::{Method, Request, Response, StatusCode, Uri};
use memchr::memmem;
use tokio::time::timeout;

use super::interfaces;
use super::response::Reader;
use crate::exposure::context::{Content, StreamContext};
use crate::exposure::headers::is_plain_ascii;
use crate::exposure::inspection::{
    BODY_TIMEOUT, Json, RequestBody, Signs, TaskSign as Sign, Unheld, state_length,
};
use crate::exposure::problem::problem;
use crate::exposure::task_owners::CallerTasks;

/// Screens a request, and returns the reader for its response if that needs one.
pub(crate) async fn screen(
    request: &mut Request<RequestBody>,
    signs: &Signs,
    caller: CallerTasks,
    context: &StreamContext,
) -> Result<Option<Box<Reader>>, Box<Response<Full<Bytes>>>> {
    let Some(sign) = signs.of_tasks(request, &caller) else { return Ok(None) };
    let mut asked = Asked { has_session: signs.has_session, ..Asked::default() };

    // Another program may stream its JSON, or wait to be asked for it, so such a body is not awaited.
    // An agent's first task still gets its owner, from the response.
    let has_length = request.body().held.size_hint().exact().is_some();
    if sign == Sign::Possible && (!has_length || expects_continue(request.headers())) {
        asked.is_unread = true;
        return Ok(Some(Box::new(Reader::new(caller, asked, None, true))));
    }

    if sign == Sign::Agent && is_rest(request, signs, &caller, context).await {
        screen_url(request, &caller, &mut asked).ok_or_else(|| refusal(&Doubt::Size.into()))?;
    }

    let read = Box::pin(screen_body(request, signs, sign, &caller, &mut asked)).await;
    if let Some(why) = read.as_ref().err().filter(|why| !may_pass(why, sign, signs, &caller)) {
        return Err(refusal(why));
    }
    // What was not read may ask for anything.
    asked.starts &= read.is_ok();

    // A GET is not a call, but it may open an event stream that shows tasks.
    let listens = request.method() == Method::GET;
    let is_unread_call = match &read {
        Err(why) => sign == Sign::Agent || matches!(why, Unheld::Doubt(Doubt::Size)),
        Ok(()) => false,
    };
    let is_call = asked.methods > 0 || is_unread_call;
    if !is_call && !listens {
        return Ok(None);
    }

    // The answer may take long, and until then a context of the caller's choice would be nobody's.
    if let Some(context) = &asked.context
        && asked.starts
        && caller.is_at_agent()
    {
        caller.claim(Kind::Context, context, None);
    }

    if is_call || signs.accepts_events {
        prepare_head(request, sign, &asked);
    }
    let grpc = Format::of_grpc(request.uri().path()).filter(|_| sign == Sign::Grpc);
    Ok(Some(Box::new(Reader::new(caller, asked, grpc, is_call))))
}

/// Returns whether a body goes on although it cannot be screened.
///
/// An agent refuses such a call from its first caller on. If that passed until a second one had
/// tasks, a program would work in development and fail in production. Any other web server has no
/// tasks to protect, unless it has shown one while this body arrived. Nor have most MCP servers,
/// which may also take uploads.
fn may_pass(why: &Unheld, sign: Sign, signs: &Signs, caller: &CallerTasks) -> bool {
    match (sign, why) {
        (Sign::Grpc, _) | (_, Unheld::Doubt(Doubt::Incomplete)) => false,
        (Sign::Possible, _) => !caller.is_at_agent(),
        (Sign::Agent, Unheld::Doubt(Doubt::Encoding | Doubt::Syntax)) => {
            signs.is_upload() && !caller.service_has_tasks()
        }
        (Sign::Agent, _) => false,
    }
}

/// Returns whether a request's URL may be one of A2A's REST binding.
async fn is_rest<B>(
    request: &mut Request<B>,
    signs: &Signs,
    caller: &CallerTasks,
    context: &StreamContext,
) -> bool {
    let Content::Proxy(proxy) = &context.host.content else { return true };
    let path = request.uri().path();
    if signs.shows_a2a(request, caller) || !words_of_path(path).iter().any(|word| word == "tasks") {
        return true;
    }
    let now = context.host.agent.clock.mono();
    !Box::pin(proxy.rest.excludes(path, now, interfaces::read(proxy, context))).await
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

/// Screens a body. It is still whole after the errors that [`may_pass`].
async fn screen_body(
    request: &mut Request<RequestBody>,
    signs: &Signs,
    sign: Sign,
    caller: &CallerTasks,
    asked: &mut Asked,
) -> Result<(), Unheld> {
    if request.method() != Method::POST && sign != Sign::Grpc {
        return Ok(());
    }
    if !signs.is_plain_utf8 && !is_plain_ascii(request.headers()) {
        return Err(Doubt::Encoding.into());
    }

    // Only the start is read at first, so that a body without a message is not held.
    let held = &mut request.body_mut().held;
    let start = timeout(BODY_TIMEOUT, held.read_until(|piece| is_wanted(sign, piece))).await;
    if start.unwrap_or(Err(Doubt::Incomplete))? != Some(true) {
        return Ok(());
    }
    if !signs.is_plain_utf8 {
        return Err(Doubt::Encoding.into());
    }

    let mut body = match sign {
        Sign::Agent => Json::read(held, caller.spool_folder()).await?,
        Sign::Grpc | Sign::Possible => Json::in_memory(held).await?,
    };

    let mut screen = Screen::new(caller, asked);
    let screened = match sign {
        Sign::Grpc => screen.grpc(request.uri().path(), &body.text).map_err(|_| Doubt::Encoding),
        Sign::Agent | Sign::Possible => screen.json(&body.text).map_err(|_| Doubt::Syntax),
    };
    let doubt = screened.as_ref().err().copied();

    if let Ok(Some(new)) = screened {
        // The call log names the task that was asked for.
        if let Some(mut watcher) = request.body_mut().watcher.take() {
            Observer::new(Framing::Json).push(&body.text, |seen| watcher(&seen));
        }
        body.text = new.into();
    }

    // The body goes back even if it could not be screened, because it may still be passed on.
    body.put_back(&mut request.body_mut().held);
    state_length(request);
    doubt.map_or(Ok(()), |doubt| Err(doubt.into()))
}

/// Returns whether a body has to be read whole, or `None` if this piece does not tell.
fn is_wanted(sign: Sign, piece: &[u8]) -> Option<bool> {
    // Python detects UTF-16 and UTF-32, with or without a byte order mark.
    let is_padding =
        |byte: u8| byte.is_ascii_whitespace() || b"\0\xef\xbb\xbf\xfe\xff".contains(&byte);
    let has_key = |key: &&str| memmem::find(piece, key.as_bytes()).is_some();
    match sign {
        Sign::Grpc => Some(true),
        Sign::Agent => piece.iter().find(|it| !is_padding(**it)).map(|it| b"{[".contains(it)),
        Sign::Possible => Some(["\"jsonrpc\"", "\"method\""].iter().any(has_key)),
    }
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

fn refusal(doubt: &Unheld) -> Box<Response<Full<Bytes>>> {
    let (status, code) = match doubt {
        Unheld::Size | Unheld::Doubt(Doubt::Size) => {
            (StatusCode::PAYLOAD_TOO_LARGE, "limit_reached")
        }
        Unheld::Disk(_) => (StatusCode::INSUFFICIENT_STORAGE, "limit_reached"),
        Unheld::Doubt(Doubt::Busy) => (StatusCode::TOO_MANY_REQUESTS, "rate_limited"),
        Unheld::Doubt(Doubt::Encoding) => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "usage"),
        Unheld::Doubt(_) | Unheld::Malformed => (StatusCode::BAD_REQUEST, "usage"),
    };
    let why = format!(
        "cannot check the request for other callers' tasks: {doubt}; the owner of the service can \
         turn the check off with --shared-tasks"
    );
    Box::new(problem(status, code, &why))
}
