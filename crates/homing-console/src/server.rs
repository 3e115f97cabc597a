//! Serves one connection and finds the session of each request.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use homing_api::ApiError;
pub use homing_http::Stream as Connection;
use homing_http::server;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use crate::limits::{LINK_LIFETIME, REQUEST_TIMEOUT, SESSION_IDLE_MAX};
use crate::session::{Role, Session, Tokens};
use crate::ui::layout;
use crate::visit::Fields;
use crate::{assets, guard, routes};

/// How a connection reached the console.
pub(crate) enum Entrance {
    /// Through a port, where browsers have to sign in.
    Loopback(Arc<Mutex<Logins>>),
    /// Through the tunnel, which has authenticated the peer.
    Tunnel(Session),
}

/// The unused links and the sessions of one port.
pub(crate) struct Logins {
    /// The cookie's name and `=`. It includes the port, because all ports share their cookies.
    cookie: String,
    pub(crate) links: Tokens<Session>,
    sessions: Tokens<Session>,
}

impl Logins {
    pub(crate) fn new(port: u16) -> Self {
        let (links, sessions) = (Tokens::new(LINK_LIFETIME), Tokens::new(SESSION_IDLE_MAX));
        Self { cookie: format!("homing-console-{port}="), links, sessions }
    }

    pub(crate) fn any_valid(&self) -> bool {
        self.links.any_valid(Instant::now()) || self.sessions.any_valid(Instant::now())
    }

    /// Exchanges a link's token for a cookie.
    fn sign_in(&mut self, request: &Request) -> Response {
        let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());

        // A browser has one cookie for all of its tabs, and one of them may hold a draft.
        let is_admin = self.session(request.headers()).is_some_and(|it| it.role == Role::Admin);
        let offered = self.links.peek(Instant::now(), query.text("token"));
        if is_admin && offered.is_some_and(|it| it.role == Role::Viewer) {
            let error = guard::denied("this browser is signed in as an administrator").why(
                "the read-only link is still unused; open it in a private window, or pass it on",
            );
            return routes::html(StatusCode::CONFLICT, layout::standalone(&error));
        }

        let Some(session) = self.links.redeem(Instant::now(), query.text("token")) else {
            return match self.session(request.headers()) {
                Some(_) => Redirect::to("/").into_response(),
                None => signed_out("this link has expired or has already been used"),
            };
        };
        let token = self.sessions.issue(Instant::now(), session);
        let cookie = format!("{}{token}; Path=/; HttpOnly; SameSite=Strict", self.cookie);
        // After a click on another site, a browser would follow a redirect without the cookie.
        let next = match guard::check_origin(request.headers()) {
            Ok(()) => Redirect::to("/").into_response(),
            Err(_) => routes::html(StatusCode::OK, layout::forward()),
        };
        ([(header::SET_COOKIE, cookie)], next).into_response()
    }

    fn session(&mut self, headers: &HeaderMap) -> Option<Session> {
        let cookies = String::from_utf8_lossy(headers.get(header::COOKIE)?.as_bytes());
        let mut tokens = cookies.split(';').filter_map(|c| c.trim().strip_prefix(&self.cookie));
        tokens.find_map(|token| self.sessions.renew(Instant::now(), token))
    }
}

/// Serves one connection. Boxing compiles the screens here, for size, instead of in each caller.
pub(crate) fn serve(
    connection: Box<dyn Connection>,
    entrance: Entrance,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(serve_requests(connection, entrance))
}

async fn serve_requests(connection: Box<dyn Connection>, entrance: Entrance) {
    let entrance = &entrance;
    let service = service_fn(|request: Request<Incoming>| async move {
        let wants_json = request.uri().path().starts_with("/v1/");
        let answered = Box::pin(answer(entrance, request.map(Body::new))).await;
        let mut response = answered.unwrap_or_else(|error| routes::failure(&error, wants_json));
        guard::protect(response.headers_mut());
        Ok::<_, !>(response)
    });
    // A stream carries one request, so that each is authorised against the current grant.
    let in_tunnel = matches!(entrance, Entrance::Tunnel(_));
    let mut http = server::http1(REQUEST_TIMEOUT);
    // A client that disconnects is not an error.
    let _ = http.keep_alive(!in_tunnel).serve_connection(TokioIo::new(connection), service).await;
}

async fn answer(entrance: &Entrance, request: Request) -> Result<Response, ApiError> {
    let in_tunnel = matches!(entrance, Entrance::Tunnel(_));
    guard::check_host(request.headers(), in_tunnel)?;
    if let Some(asset) = assets::find(request.uri().path()) {
        return Ok(asset);
    }
    let is_login = request.method() == Method::GET && request.uri().path() == "/login";
    let session = match entrance {
        Entrance::Loopback(logins) if is_login => return Ok(logins.lock().sign_in(&request)),
        Entrance::Loopback(logins) => logins.lock().session(request.headers()),
        Entrance::Tunnel(session) => Some(session.clone()),
    };
    guard::check_origin(request.headers())?;
    match session {
        Some(session) => routes::answer(session, request, in_tunnel).await,
        None => Ok(signed_out("you are not signed in")),
    }
}

fn signed_out(message: &str) -> Response {
    let error = guard::denied(message)
        .why("run this command on the agent's machine to get a new link")
        .hint("homing console");
    routes::html(StatusCode::UNAUTHORIZED, layout::standalone(&error))
}
