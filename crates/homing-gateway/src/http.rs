//! Checks, routes and forwards one HTTP request.
//!
//! ```text
//! CONNECT host:port                              tunnel
//! http://HOST/…  (absolute form)                 proxy: a peer, or another host
//! /@PEER/SERVICE/…  (or our own absolute form)   path router
//! /mcp                                           the daemon's own server
//! anything inside a tunnel                       that tunnel's service
//! ```
//! Bodies and trailers are streamed both ways. hyper cannot send 1xx responses other than 100 and
//! 101, so those are dropped.

use std::pin::pin;

use data_encoding::BASE64;
use homing_api::{ApiError, Code};
use homing_mcp::card;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION};
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use hyper_util::rt::TokioIo;
use tracing::{Instrument, debug_span};

use crate::endpoint::{self, EndpointBody};
use crate::external::ExternalHost;
use crate::forwarded::Forwarded;
use crate::problem::{self, Body};
use crate::received::Received;
use crate::serve::Gateway;
use crate::target::{Destination, Route, Target};
use crate::tunnel::FarEnd;
use crate::{base, guard, headers, hop, local, tunnel, unshared};

/// The proxy user name that enables [`crate::Settings::mesh_only`] for one client, as in
/// `http://mesh-only@127.0.0.1:7420`.
pub const MESH_ONLY_USER: &str = "mesh-only";

/// Handles one request, turning errors into responses.
///
/// Every open request holds this future. The request is boxed because each `async fn` on its way
/// would keep room for it.
pub(crate) async fn answer(gateway: &Gateway, request: Box<Request<Incoming>>) -> Response<Body> {
    let version = request.version();
    let answered = match guard::well_formed(request.headers()).map(|()| gateway.tunnel.as_ref()) {
        Ok(Some(target)) => tunnelled(gateway, request, target).await,
        Ok(None) if request.method() == Method::CONNECT => {
            Box::pin(connect(gateway, request)).await
        }
        Ok(None) => match request.uri().authority().map(unshared::authority) {
            Some(authority) if !gateway.names.contain(authority.as_str()) => {
                proxy(gateway, request, &authority).await
            }
            own => route(gateway, request, own.as_ref()).await,
        },
        Err(error) => Err(error),
    };
    let mut response = answered.unwrap_or_else(|error| problem::response(&error));
    *response.version_mut() = version;
    response
}

/// Opens a `CONNECT` tunnel.
async fn connect(
    gateway: &Gateway,
    mut request: Box<Request<Incoming>>,
) -> Result<Response<Body>, ApiError> {
    let authority = request.uri().authority().ok_or_else(no_port)?;
    let port = authority.port_u16().ok_or_else(no_port)?;
    let destination =
        Destination::resolve(authority.host(), port, |name| gateway.mesh.is_fleet(name))?;
    if matches!(destination, Destination::Mesh(_)) {
        guard::proxied(request.headers(), authority.host(), port)?;
    }
    let far = tunnel::open(gateway, &destination, mesh_only(gateway, request.headers())).await?;
    let upgrade = hyper::upgrade::on(&mut *request);
    let permit = gateway.permit.clone();
    tokio::spawn(async move {
        let _permit = permit;
        if let Ok(near) = upgrade.await {
            tunnel::carry(near, far).await;
        }
    });
    Ok(Response::new(Either::Right(Full::default())))
}

/// Passes on a request from inside a tunnel. `Host`, `Origin` and cookies stay as the client sent
/// them, because the peer's daemon and the server judge web pages by them.
async fn tunnelled(
    gateway: &Gateway,
    mut request: Box<Request<Incoming>>,
    target: &Target,
) -> Result<Response<Body>, ApiError> {
    if request.method() == Method::CONNECT {
        return Err(ApiError::new(Code::Usage, "CONNECT must be the first request in a tunnel"));
    }
    if gateway.refuses_pages {
        guard::forwarded(request.method(), request.headers())?;
    }

    let version = request.version();
    let wanted = hop::of_request(request.headers_mut(), |_| false);
    let near = wanted.map(|_| hyper::upgrade::on(&mut *request));
    unshared::values(request.headers_mut());
    if version != Version::HTTP_2 {
        // The authority of a URL takes precedence (RFC 9112 §3.2.2).
        if let Some(host) = request.uri().authority().map(without_user) {
            request.headers_mut().insert(HOST, header(&host)?);
        }
        let path = request.uri().path_and_query().map(unshared::path);
        *request.uri_mut() = url(&target.authority(), path)?;
    }
    relay_response(gateway, send(gateway, request, target).await?, version, near)
}

/// Proxies an absolute URL to a peer or another host.
async fn proxy(
    gateway: &Gateway,
    mut request: Box<Request<Incoming>>,
    authority: &Authority,
) -> Result<Response<Body>, ApiError> {
    // aiohttp sends a WebSocket handshake with `ws` instead of using CONNECT.
    if !matches!(request.uri().scheme_str(), Some("http" | "ws")) {
        return Err(ApiError::new(Code::Usage, "the proxy only accepts http:// and ws:// URLs")
            .hint("use CONNECT for HTTPS and other protocols"));
    }

    let port = authority.port_u16().unwrap_or(80);
    let destination =
        Destination::resolve(authority.host(), port, |name| gateway.mesh.is_fleet(name))?;
    let mesh_only = mesh_only(gateway, request.headers());
    let host = without_user(authority);
    let path = request.uri().path_and_query().map(unshared::path);

    match destination {
        Destination::Mesh(target) => {
            guard::proxied_to_peer(request.headers(), authority.host(), port)?;
            let mut response = forward(gateway, request, &target, path, Some(&host)).await?;
            headers::confine_to_host(response.headers_mut());
            Ok(response)
        }
        Destination::External { host, .. } if mesh_only => Err(tunnel::blocked_host(&host)),
        Destination::External { host: name, port } => {
            let external = ExternalHost::new(gateway, homing_http::Scheme::Http, &name, port)?;

            let version = request.version();
            *request.uri_mut() = url(&host, path)?;
            let upgrade = headers::of_request(request.headers_mut());
            let near = upgrade.map(|_| hyper::upgrade::on(&mut *request));
            request.headers_mut().insert(HOST, header(&host)?);
            *request.version_mut() = Version::HTTP_11;

            let response = Box::pin(external.send(gateway, *request)).await?;
            relay_response(
                gateway,
                response.map(Received::unrecorded).map(Forwarded::new),
                version,
                near,
            )
        }
    }
}

/// Handles a `/@PEER/SERVICE/…` path.
async fn route(
    gateway: &Gateway,
    mut request: Box<Request<Incoming>>,
    authority: Option<&Authority>,
) -> Result<Response<Body>, ApiError> {
    guard::own(&gateway.names, authority, request.headers())?;
    if let Some(server) = &gateway.tools
        && request.uri().path().trim_end_matches('/') == local::TOOLS_PATH
    {
        return Ok(server.clone().answer(*request).await.map(local::body));
    }
    let asked = request.uri().path_and_query().map_or("", PathAndQuery::as_str).to_owned();
    let (route, rest) = Route::with_path(&asked)?;
    let path = rest.parse().map_err(|_| ApiError::new(Code::Usage, "the path is malformed"))?;

    // The server's URLs have to lead below this prefix. The host sees to that if it is told the
    // base, which only a card needs.
    let mut own_host = None;
    if !request.headers().contains_key(hop::BASE) {
        let host = guard::host(authority, request.headers())?;
        if card::may_be_asked_for(request.method(), request.headers(), request.body()) {
            let base = header(&base::url(host, route.prefix))?;
            request.headers_mut().insert(hop::BASE, base);
        } else {
            own_host = Some(host.to_owned());
        }
    }

    let mut response = forward(gateway, request, &route.target, Some(path), None).await?;
    if let Some(host) = own_host {
        base::apply(response.headers_mut(), &route.target, &host, route.prefix);
    }
    headers::localise(response.headers_mut(), route.prefix, &route.target);
    if endpoint::may_be_announced(response.headers())
        && let Either::Left(body) = response.body_mut()
    {
        body.move_below(route.prefix);
    }
    Ok(response)
}

/// Forwards a request, including protocol upgrades, to a peer's service. `host` is the client's own
/// name for it.
async fn forward(
    gateway: &Gateway,
    mut request: Box<Request<Incoming>>,
    target: &Target,
    path: Option<PathAndQuery>,
    host: Option<&str>,
) -> Result<Response<Body>, ApiError> {
    let version = request.version();
    let wanted = headers::of_request(request.headers_mut());
    let near = wanted.map(|_| hyper::upgrade::on(&mut *request));
    unshared::values(request.headers_mut());
    let authority = target.authority();
    *request.uri_mut() = url(&authority, path)?;
    if version != Version::HTTP_2 {
        request.headers_mut().insert(HOST, header(host.unwrap_or(&authority))?);
        *request.version_mut() = Version::HTTP_11;
    }
    relay_response(gateway, send(gateway, request, target).await?, version, near)
}

async fn send(
    gateway: &Gateway,
    request: Box<Request<Incoming>>,
    target: &Target,
) -> Result<Response<Forwarded>, ApiError> {
    let span = debug_span!("gateway", peer = %target.peer, service = %target.service);
    pin!(gateway.upstream.to_peer(target, *request)).instrument(span).await
}

/// Returns the response to the client and joins the connections after a 101 (RFC 9110 §7.8).
fn relay_response(
    gateway: &Gateway,
    response: Response<Forwarded>,
    client: Version,
    near: Option<hyper::upgrade::OnUpgrade>,
) -> Result<Response<Body>, ApiError> {
    let (mut head, body) = response.into_parts();
    hop::of_response(&mut head, client)
        .map_err(|error| ApiError::new(Code::StreamBroken, error.to_string()))?;
    head.headers.remove(PROXY_AUTHENTICATE);
    let mut response = Response::from_parts(head, body);
    let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if let (true, Some(near)) = (switches, near) {
        let far = hyper::upgrade::on(&mut response);
        let held = (gateway.permit.clone(), response.body_mut().judge.take());
        tokio::spawn(async move {
            let _held = held;
            if let (Ok(near), Ok(far)) = tokio::join!(near, far) {
                tunnel::carry(near, FarEnd::Bytes(Box::new(TokioIo::new(far)))).await;
            }
        });
    }
    Ok(response.map(EndpointBody::new).map(Either::Left))
}

/// Returns whether the settings or the proxy user name restrict this request to peers.
fn mesh_only(gateway: &Gateway, headers: &HeaderMap) -> bool {
    let user = headers.get(PROXY_AUTHORIZATION).and_then(|value| {
        let (scheme, credentials) = value.to_str().ok()?.split_once(' ')?;
        let credentials = scheme.eq_ignore_ascii_case("basic").then_some(credentials)?;
        let credentials = BASE64.decode(credentials.trim().as_bytes()).ok()?;
        Some(credentials.split(|byte| *byte == b':').next()? == MESH_ONLY_USER.as_bytes())
    });
    gateway.is_mesh_only() || user == Some(true)
}

fn url(authority: &str, path: Option<PathAndQuery>) -> Result<Uri, ApiError> {
    let path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
    let url = Uri::builder().scheme(Scheme::HTTP).authority(authority).path_and_query(path).build();
    url.map_err(|why| ApiError::new(Code::Usage, "the URL is malformed").why(why.to_string()))
}

fn without_user(authority: &Authority) -> String {
    let text = authority.as_str();
    text.rsplit_once('@').map_or(text, |(_, host)| host).to_owned()
}

fn header(text: &str) -> Result<HeaderValue, ApiError> {
    text.parse().map_err(|_| ApiError::new(Code::Usage, "the host is malformed"))
}

fn no_port() -> ApiError {
    ApiError::new(Code::Usage, "CONNECT requires a host and a port")
}
