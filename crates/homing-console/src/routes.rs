//! Routes an authenticated request to a screen, an action or the JSON behind them.

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use homing_api::{ApiError, Code, operations as op};
use maud::Html;

use crate::guard::{self, denied};
use crate::limits::{BODY_BYTES_MAX, REQUEST_TIMEOUT};
use crate::screens::policy_editor::{self, Outcome};
use crate::session::{Notice, Role, Session, hash};
use crate::ui::{self, layout};
use crate::visit::{Fields, Screen, Visit};
use crate::{actions, screens};

/// The operations whose results the screens show. Messages, streams and files stay out of reach,
/// and the backend keeps the call log from peers.
const READS: &[&str] = &[
    op::AGENT,
    op::AGENTS,
    op::ATTESTATION,
    op::AUDIT,
    op::AUDIT_PROOF,
    op::CALLS,
    op::CALL_MAP,
    op::CONFIG,
    op::CONTENT,
    op::DHT_PEERS,
    op::DHT_STATS,
    op::FLEETS,
    op::FLEET_DETAILS,
    op::FLEET_HISTORY,
    op::FLEET_MEMBERS,
    op::FLEET_POLICY,
    op::FLEET_SERVICES,
    op::HISTORY,
    op::INFO,
    op::LAB_PLAN,
    op::NETCHECK,
    op::PENDING,
    op::REFERENCES,
    op::REFERENCES_KNOWN,
    op::REFERENCE_EXPORT,
    op::REFERENCE_HISTORY,
    op::SHARES,
    op::STATUS,
    op::TRUST,
];

/// The operations behind the actions, which an admin's own daemon calls through the tunnel.
const WRITES: &[&str] = &[
    op::APPROVE,
    op::REJECT,
    op::REVOKE,
    op::TRUST_RESET,
    op::FLEET_REMOVE,
    op::REFERENCE_RENEW,
    op::LAB_PLAN,
];

pub(crate) async fn answer(
    session: Session,
    request: Request,
    in_tunnel: bool,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    match (&head.method, path.starts_with("/v1/")) {
        (&Method::GET, true) if READS.iter().any(|pattern| matches(pattern, path)) => {
            let target = head.uri.path_and_query().map_or(path, |target| target.as_str());
            Ok(json(StatusCode::OK, session.backend.call(target, None).await?))
        }
        (&Method::POST, true) if in_tunnel => call(&session, &head, body).await,
        (_, true) => Err(unavailable()),
        (&Method::GET, _) if path == "/events" => {
            let changes = session.backend.changes().await?;
            Ok(([(CONTENT_TYPE, "text/event-stream")], changes).into_response())
        }
        (&Method::GET | &Method::HEAD, _) => show(session, &head).await,
        (&Method::POST, _) => submit(&session, path, &Fields::parse(&read(body).await?)).await,
        _ => Err(unavailable()),
    }
}

async fn show(session: Session, head: &Parts) -> Result<Response, ApiError> {
    let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
    let visit = Visit::load(session, head.uri.path(), query).await?;
    let (status, screen) = match screens::render(&visit).await {
        Ok(screen) => (StatusCode::OK, screen),
        // Without a screen in the answer, an open page keeps its last facts.
        Err(error) if error.code == Code::DaemonNotRunning => return Err(error),
        Err(error) => {
            let screen = Screen::new("Cannot show this page", "", ui::problem(&error));
            (status_of(&error), screen)
        }
    };
    Ok(html(status, layout::page(&visit, &screen)))
}

/// Performs a form's action and redirects to the screen that it came from.
async fn submit(session: &Session, path: &str, form: &Fields) -> Result<Response, ApiError> {
    check_admin(session)?;
    if hash(form.text("csrf")) != hash(&session.csrf) {
        return Err(denied("the form's CSRF token is missing or out of date")
            .hint("reload the page and try again"));
    }
    if path == policy_editor::PATH {
        let visit = Visit::load(session.clone(), path, Fields::parse(b"")).await?;
        return Ok(match policy_editor::submit(&visit, form).await {
            Outcome::Signed { notice, next } => redirect(session, &next, vec![Ok(notice)]),
            Outcome::Editing(screen) => html(StatusCode::OK, layout::page(&visit, &screen)),
        });
    }

    // After a failure, the form is there to be corrected.
    let notice = actions::perform(&session.backend, path, form).await;
    let next = form.optional("next").filter(|_| notice.iter().any(Result::is_ok));
    let target = next.or(form.optional("back")).filter(|target| is_local_path(target));
    Ok(redirect(session, target.unwrap_or("/"), notice))
}

fn redirect(session: &Session, back: &str, notice: Notice) -> Response {
    let notice = session.notices.put(notice);
    let separator = if back.contains('?') { '&' } else { '?' };
    Redirect::to(&format!("{back}{separator}notice={notice}")).into_response()
}

/// Forwards a `POST` from a peer's daemon. Browsers add `Origin` to every `POST`, so its absence
/// takes the place of the CSRF token.
async fn call(session: &Session, head: &Parts, body: Body) -> Result<Response, ApiError> {
    let is_json = guard::text(&head.headers, "content-type") == Some("application/json");
    match head.uri.path() {
        _ if !is_json || head.headers.contains_key("origin") => return Err(unavailable()),
        op::DHT_LOOKUP | op::FLEET_POLICY_TEST => {}
        path if WRITES.contains(&path) => check_admin(session)?,
        _ => return Err(unavailable()),
    }
    let body = read(body).await?.into();
    Ok(json(StatusCode::OK, session.backend.call(head.uri.path(), Some(body)).await?))
}

pub(crate) fn check_admin(session: &Session) -> Result<(), ApiError> {
    match session.role {
        Role::Admin => Ok(()),
        Role::Viewer => Err(denied("this console is read-only")
            .why("changes require a link made without --read-only and, for a peer, the scope console-admin")),
    }
}

async fn read(body: Body) -> Result<Bytes, ApiError> {
    let read = tokio::time::timeout(REQUEST_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await;
    let failed = || ApiError::new(Code::Usage, "the request is too large or incomplete");
    read.ok().and_then(Result::ok).ok_or_else(failed)
}

/// Compares a path with a pattern in which `{name}` stands for one segment.
fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let mut next = |part: &str| segments.next().is_some_and(|s| s == part || part.starts_with('{'));
    pattern.split('/').all(&mut next) && segments.next().is_none()
}

fn is_local_path(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    is_plain && text.starts_with('/') && !text.starts_with("//")
}

fn unavailable() -> ApiError {
    denied("this operation is not available through the console").hint("homing api --help")
}

pub(crate) fn failure(error: &ApiError, as_json: bool) -> Response {
    match as_json {
        true => json(status_of(error), serde_json::to_vec(error).unwrap_or_default()),
        false => html(status_of(error), layout::standalone(error)),
    }
}

fn status_of(error: &ApiError) -> StatusCode {
    StatusCode::from_u16(error.code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

pub(crate) fn html(status: StatusCode, page: Html) -> Response {
    (status, axum::response::Html(page.into_string())).into_response()
}

fn json(status: StatusCode, body: Vec<u8>) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}
