//! Admits an HTTP request of a caller whose permit names tools, or has a rate at an MCP endpoint.
//!
//! | request | is asked as |
//! |---|---|
//! | JSON-RPC at an MCP endpoint, or at a path that another rule opens | each of its messages |
//! | GET of events, or DELETE of a session, at an MCP endpoint | part of the session |
//! | a step of signing in, unless a rule denies its method or path | part of the session |
//! | anything else | plain HTTP, which no rule for tools allows |
//!
//! Not here: upgrades and overrides, which `guard` has judged before.

use homing_mcp::headers::{METHOD, NAME};
use homing_mcp::observe::Framing;
use homing_mcp::rules::joined;
use homing_mcp::rules::sign_in::Step;
use homing_mcp::rules::strict::{Batch, Doubt, is_other_data};
use homing_streams::calls::{Denial, Origin};
use homing_types::permit::{Ask, Clause, McpAsk, Permit};
use hyper::body::Bytes;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request};
use tokio::time::timeout;

use super::batches;
use super::dialogue::Inbound;
use super::judge::{self, Ruling, Way};
use super::scope::Scope;
use crate::exposure::guard::Upgrade;
use crate::exposure::inspection::{BODY_TIMEOUT, HeldBody, RequestBody, Signs, state_length};

/// How a request was admitted.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Whether its messages were judged, and so are recorded.
    pub(super) is_judged: bool,
    /// Whether it is allowed only if an MCP server answers it.
    pub(super) needs_mcp: bool,
    /// Whether it is allowed only if OAuth metadata answers it.
    pub(super) needs_metadata: bool,
    /// The part of a batch that this agent answers.
    pub(super) answered: Option<Answered>,
}

/// Messages that do not reach the server.
#[derive(Debug)]
pub(super) struct Answered {
    /// `None` if they only ask for lists that are empty for this caller.
    pub(super) denial: Option<Denial>,
    pub(super) responses: Vec<String>,
    pub(super) is_array: bool,
}

/// Why nothing of a request reaches the server.
#[derive(Debug)]
pub(super) enum Refusal {
    Plain(Denial),
    Messages(Answered),
    /// It cannot be judged. This is as much of its body as was read.
    Doubt(Doubt, Bytes),
}

/// Decides on a request, and leaves in it what may go on. `is_announced` is for a feed's endpoint.
pub(super) async fn admit(
    request: &mut Request<RequestBody>,
    inbound: &mut Inbound,
    is_announced: bool,
    scope: &Scope<'_>,
) -> Result<Admission, Refusal> {
    let unread = |doubt| Refusal::Doubt(doubt, Bytes::new());
    let path = request.uri().path().to_owned();
    let method = request.method().clone();
    let permit = scope.calls.permit();
    let plain = Ask { http: Some((method.as_str(), path.as_str())), mcp: None };

    let is_endpoint = is_announced
        || permit.is_mcp_endpoint(&path)
        // What has been learnt changes how requests count, and opens no path.
        || (scope.state.endpoints.contains(request.uri()) && permit.decide(&plain).allows);
    let step = if is_endpoint { None } else { sign_in_step(request, permit.decide(&plain), scope) };
    if !is_endpoint && step.is_none() && !is_restricted_by_tools(&permit, &plain) {
        ask(&mut inbound.origin, &plain, true)?;
        return batches::count(request, inbound, scope).await;
    }

    let body = read(&mut request.body_mut().held).await.map_err(unread)?;
    // The permit may have changed while the body arrived.
    let is_open = scope.calls.permit().decide(&plain).allows;
    let doubtful = |doubt| Refusal::Doubt(doubt, body.clone());
    check_head(request.headers_mut(), scope.signs).map_err(doubtful)?;

    let headers = request.headers();
    let batch = match Batch::parse(&body) {
        Ok(batch) if is_open || (is_endpoint && method == Method::POST) => batch,
        Err(doubt) if !is_other_data(&body) => return Err(doubtful(doubt)),
        _ if headers.contains_key(METHOD) || headers.contains_key(NAME) => {
            return Err(doubtful(Doubt::Header));
        }
        // What is not judged by its messages is asked as plain HTTP, or as a part of the session.
        parsed => {
            // JSON-RPC has no part in signing in, and metadata is asked for without a body.
            let step =
                step.filter(|it| parsed.is_err() && (body.is_empty() || *it != Step::Metadata));
            let is_session = is_endpoint && body.is_empty() && is_of_session(&method, scope.signs);
            let mcp = (is_session || step.is_some()).then_some(McpAsk::Session);
            let counts = mcp.is_none() || scope.always_counts || Upgrade::of(request).is_some();
            ask(&mut inbound.origin, &Ask { mcp, ..plain }, counts)?;

            // A web page must not be a way round a denial or a rate.
            let is_spared = !scope.always_counts && permit.meter(&plain).rate.is_some();
            let needs_mcp = is_session && (!is_open || is_spared);
            let needs_metadata = step == Some(Step::Metadata);
            if needs_metadata {
                // Servers build their URLs from these, and the caller must not choose what opens.
                for name in ["x-forwarded-prefix", "x-script-name", "script_name"] {
                    request.headers_mut().remove(name);
                }
            }

            state_length(request);
            return Ok(Admission { needs_mcp, needs_metadata, ..Admission::default() });
        }
    };

    // The server must take the body for what is judged here, and may go by the headers.
    if Framing::declared(headers) != Some(Framing::Json) {
        return Err(doubtful(Doubt::Encoding));
    }
    batch.check_headers(headers).map_err(doubtful)?;

    let feeds = scope.state.feeds.paths(scope.peer, request.uri());
    let always_counts = scope.always_counts;
    let way = Way { http: plain.http, feeds: &feeds, always_counts, is_counted: false };
    request.body_mut().is_without_roots = batch.is_without_roots();
    let ruling = judge::judge(batch.messages, way, inbound);
    let answered = apply(ruling, batch.is_array, request)?;
    Ok(Admission { is_judged: true, needs_mcp: !is_open, needs_metadata: false, answered })
}

/// Returns the step of signing in that a request is taken for. `plain` decides on it otherwise.
fn sign_in_step<B>(request: &Request<B>, plain: &Clause, scope: &Scope<'_>) -> Option<Step> {
    // A denial that names this method or path holds wherever it stands among the rules.
    let applies = if plain.allows { scope.signs.is_at_mcp } else { plain.filter.is_empty() };
    scope.state.sign_in.lock().step(request.method(), request.uri()).filter(|_| applies)
}

/// Leaves in a request the messages of its body that are allowed, and returns the others.
pub(super) fn apply(
    ruling: Ruling<'_>,
    is_array: bool,
    request: &mut Request<RequestBody>,
) -> Result<Option<Answered>, Refusal> {
    let Ruling { allowed, answers: responses, denial, is_changed } = ruling;
    let answered = Answered { denial, responses, is_array };
    if allowed.is_empty() {
        return Err(Refusal::Messages(answered));
    }
    if is_changed {
        request.body_mut().held.replace(joined(&allowed, is_array).into());
    }
    state_length(request);
    Ok(Some(answered).filter(|it| it.denial.is_some() || !it.responses.is_empty()))
}

fn ask(origin: &mut Origin, ask: &Ask<'_>, counts: bool) -> Result<(), Refusal> {
    let rule = if counts { origin.source.admit(ask) } else { origin.source.decide(ask) };
    origin.on_admitted(rule.map_err(Refusal::Plain)?);
    Ok(())
}

/// Returns whether a request is allowed as plain HTTP, but might not be as a call of some tool.
fn is_restricted_by_tools(permit: &Permit, plain: &Ask<'_>) -> bool {
    permit.decide(plain).allows && permit.against_some_tool(plain).is_some()
}

fn is_of_session(method: &Method, signs: &Signs) -> bool {
    (method == Method::GET && signs.accepts_events)
        || (method == Method::DELETE && signs.has_session)
}

/// Refuses a request whose bytes the server would read differently, and asks for a plain response.
pub(super) fn check_head(headers: &mut HeaderMap, signs: &Signs) -> Result<(), Doubt> {
    if headers.get_all(CONTENT_TYPE).iter().count() > 1 || !signs.is_plain_utf8 {
        return Err(Doubt::Encoding);
    }
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    Ok(())
}

/// Reads a body to its end, even if it cannot be held.
async fn read(body: &mut HeldBody) -> Result<Bytes, Doubt> {
    let reading = async {
        let whole = body.whole().await;
        if matches!(whole, Err(Doubt::Size | Doubt::Busy)) {
            body.discard().await;
        }
        whole
    };
    timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(Doubt::Incomplete))
}
