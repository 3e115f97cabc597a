//! A streaming reverse proxy from peers to an exposed web server.
//!
//! HTTP/1.1 requests use pooled connections, which become tunnels after a 101. HTTP/2 requests
//! share one connection if the target supports it, and fall back to HTTP/1.1 otherwise.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, Shared};
use homing_api::exposures::Target;
use homing_api::{ApiError, Code};
use homing_base::Mono;
use homing_gateway::hop;
use homing_system::shares::Shares;
use homing_system::task;
use homing_transport::reset::ResetCause;
use http_body_util::{Either, Full};
use hyper::body::Bytes;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::upgrade::OnUpgrade;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, Semaphore};
use tracing::debug;
use url::Url;

use super::address::TargetAddress;
use super::announced::{AnnouncedPaths, UpstreamBody};
use super::connector::Connector;
use super::context::StreamContext;
use super::detect::PREFACE;
use super::forwarded::ForwardedBody;
use super::guard::{self, Refusal};
use super::headers;
use super::limits::{
    CONNECT_TIMEOUT, CONNECTIONS_MAX, HTTP2_PING, HTTP2_PROBE_TTL, IDLE_CONNECTIONS_MAX,
    IDLE_TIMEOUT, REQUESTS_PER_PEER_MAX,
};
use super::origin::{FOREIGN_ORIGIN, OwnName};
use super::probe::Upstream;
use super::problem::problem;
use super::roots::FilteredBody;

/// The target's response or an error response.
pub(super) type Answer = Response<Either<UpstreamBody, Full<Bytes>>>;
/// Resolves when trust ends or the service is removed.
pub(super) type ShutdownSignal = Shared<BoxFuture<'static, ()>>;

/// An empty SETTINGS frame (RFC 9113 §6.5).
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// The limits that the proxies of one service share.
#[derive(Clone)]
pub(super) struct Capacity {
    requests: Arc<Shares>,
    connections: Arc<Semaphore>,
}

impl Default for Capacity {
    fn default() -> Self {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Self { requests: Shares::of(REQUESTS_PER_PEER_MAX), connections }
    }
}

/// A server's address, TLS server name, authority and path.
type Location = (TargetAddress, Option<String>, String, String);

/// A web server behind a service.
pub(super) struct Proxy {
    pub(super) upstream: Upstream,
    http1: Client<Connector, ForwardedBody>,
    http2: Client<Connector, ForwardedBody>,
    /// The connector used to probe for HTTP/2.
    second: Connector,
    /// The probe's result and expiry, since the server behind a port can change.
    speaks_http2: Mutex<Option<(bool, Mono)>>,
    requests: Arc<Shares>,
    scheme: Scheme,
    announced: AnnouncedPaths,
    authority: Authority,
    /// The path of the exposed URL, to which `/` maps. Empty for ports and sockets.
    pub(super) base: String,
    /// The replacement `Host` and `Origin`, unless they are kept.
    local: Option<OwnName>,
    /// The origins that the target may use for itself in redirects.
    origins: Vec<String>,
}

impl Proxy {
    /// Creates a proxy if the target is a URL, a port or a socket.
    ///
    /// # Errors
    /// `usage` if a URL has no valid host.
    pub(super) fn new(target: &Target, keep_host: bool) -> Result<Option<Self>, ApiError> {
        let wrong = |why: String| {
            ApiError::new(Code::Usage, format!("{target} cannot be exposed")).why(why)
        };
        let location = match target {
            Target::Tcp { host, port } => {
                let place = TargetAddress::Tcp { host: host.as_str().into(), port: *port };
                let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
                (place, None, format!("{host}:{port}"), String::new())
            }
            Target::Unix { path } => {
                let place = TargetAddress::Unix { path: Arc::new(path.clone()) };
                (place, None, "localhost".to_owned(), String::new())
            }
            Target::Url { url } => of_url(url).ok_or_else(|| wrong("it has no host".into()))?,
            Target::Directory { .. } | Target::Command { .. } => return Ok(None),
        };
        Self::at(location, keep_host, Capacity::default()).map(Some).map_err(wrong)
    }

    /// Creates a proxy to a program that accepts connections itself, and sees the caller's `Host`.
    pub(super) fn of_program(place: TargetAddress, capacity: Capacity) -> Self {
        let location = (place, None, "localhost".to_owned(), String::new());
        Self::at(location, true, capacity).expect("localhost is a valid host")
    }

    fn at(location: Location, keep_host: bool, capacity: Capacity) -> Result<Self, String> {
        let (place, tls_host, authority, base) = location;
        let Capacity { requests, connections: room } = capacity;
        let upstream = Upstream::new(place);
        let (first, second) = match &tls_host {
            None => {
                let plain = Connector::plain(upstream.clone(), room);
                (plain.clone(), plain)
            }
            Some(host) => {
                let tls = |protocols: &[&[u8]]| {
                    Connector::tls(upstream.clone(), room.clone(), host, protocols)
                };
                (tls(&[b"http/1.1"])?, tls(&[b"h2", b"http/1.1"])?)
            }
        };
        let scheme = if tls_host.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let origin = format!("{scheme}://{authority}");
        let local = if keep_host { None } else { Some(OwnName::new(&authority, &origin)?) };
        let mut origins = same_machine(&scheme, &authority, origin);
        origins.push(FOREIGN_ORIGIN.to_owned());
        Ok(Self {
            http1: client(first, false),
            http2: client(second.clone(), true),
            second,
            upstream,
            speaks_http2: Mutex::default(),
            requests,
            origins,
            authority: authority.parse().map_err(|_| "its host is invalid")?,
            scheme,
            base,
            announced: AnnouncedPaths::default(),
            local,
        })
    }

    /// Forwards a request to the target. `form` is the answer to a form that overrides the method.
    pub(super) async fn answer(
        &self,
        mut request: Request<FilteredBody>,
        context: &Arc<StreamContext>,
        form: Option<Refusal>,
    ) -> Answer {
        let Some(_share) = self.requests.take(context.peer) else {
            let why = "too many pending requests from this peer";
            return error_response(StatusCode::TOO_MANY_REQUESTS, "rate_limited", why);
        };
        let version = request.version();
        let public = request.uri().clone();
        let switch = hyper::upgrade::on(&mut request);
        let wanted = match self.prepare(&mut request, context) {
            Ok(wanted) => wanted,
            Err(why) => return error_response(StatusCode::BAD_REQUEST, "usage", why),
        };
        let root = self.announced.reroute(context.peer, &public, &mut request);
        let grpc = is_grpc(request.headers());
        let is_overridden = form.is_some().then(Arc::<AtomicBool>::default);
        let request = request.map(|body| ForwardedBody::new(body, is_overridden.clone()));
        let sent = match version {
            Version::HTTP_2 if wanted.is_none() => match self.supports_http2(grpc, context).await {
                Ok(true) => {
                    let sent = self.http2.request(request).await;
                    if sent.is_err() {
                        *self.speaks_http2.lock().await = None;
                    }
                    sent
                }
                Ok(false) => {
                    debug!(reason = "the target has no HTTP/2", "falling back to HTTP/1.1");
                    self.http1.request(request).await
                }
                Err(error) => return self.down(&error),
            },
            _ => self.http1.request(request).await,
        };
        if let Some((refusal, is_overridden)) = form.zip(is_overridden)
            && is_overridden.load(Ordering::Acquire)
        {
            return refusal.into_response().map(Either::Right);
        }
        match sent.map(|response| self.announced.observe(root, response)) {
            Ok(response) => self.received(response, wanted.map(|_| switch), context),
            Err(error) => self.failed(&error),
        }
    }

    /// Rewrites a request for the target and returns the requested upgrade.
    fn prepare(
        &self,
        request: &mut Request<FilteredBody>,
        context: &StreamContext,
    ) -> Result<Option<HeaderValue>, &'static str> {
        if request.method() == Method::CONNECT {
            return Err("CONNECT is not supported: this service is not a proxy");
        }
        let uri = self.uri(request.uri())?;
        if let Some(local) = &self.local {
            local.translate(request)?;
        }
        // HTTP/2 names the host in the URI only.
        let host = request.uri().authority().and_then(|a| HeaderValue::from_str(a.as_str()).ok());
        *request.uri_mut() = uri;
        *request.version_mut() = Version::HTTP_11;
        let headers = request.headers_mut();
        let wanted = headers::of_request(headers);
        if let Some(host) = host {
            headers.entry(HOST).or_insert(host);
        }
        context.identity.put(headers);
        Ok(wanted)
    }

    fn uri(&self, asked: &Uri) -> Result<Uri, &'static str> {
        let path = asked.path_and_query().cloned();
        let mut path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
        if !self.base.is_empty() {
            if leaves(path.path()) {
                return Err("the path is outside the exposed URL");
            }
            // Many servers distinguish `/mcp` from `/mcp/`, so keep the exposed spelling.
            let below = match path.path() {
                "/" => path.as_str().replacen('/', &self.base, 1),
                _ => format!("{}{path}", self.base.trim_end_matches('/')),
            };
            path = below.parse().map_err(|_| "the path is invalid")?;
        }
        Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(path)
            .build()
            .map_err(|_| "the path is invalid")
    }

    /// Returns whether to use HTTP/2 with the target. gRPC requires it.
    async fn supports_http2(&self, grpc: bool, context: &StreamContext) -> std::io::Result<bool> {
        if grpc {
            return Ok(true);
        }
        let now = context.host.agent.clock.mono();
        // Hold the lock during the probe, so that concurrent requests share it.
        let mut known = self.speaks_http2.lock().await;
        if let Some((speaks, until)) = *known
            && now < until
        {
            return Ok(speaks);
        }
        let speaks = self.probe_http2().await?;
        *known = Some((speaks, now.after(HTTP2_PROBE_TTL)));
        Ok(speaks)
    }

    async fn probe_http2(&self) -> std::io::Result<bool> {
        let mut wire = self.second.connect().await?;
        if self.scheme == Scheme::HTTPS {
            return Ok(wire.http2);
        }
        let asked = async {
            wire.write_all(PREFACE).await?;
            wire.write_all(&SETTINGS).await?;
            let mut frame = [0; 9];
            wire.read_exact(&mut frame).await?;
            // A server begins with its settings (RFC 9113 §3.4).
            std::io::Result::Ok(frame[3] == SETTINGS[3] && frame[5..] == [0; 4])
        };
        let asked = tokio::time::timeout(CONNECT_TIMEOUT, asked).await;
        Ok(matches!(asked, Ok(Ok(true))))
    }

    fn received(
        &self,
        mut response: Response<UpstreamBody>,
        switch: Option<OnUpgrade>,
        context: &Arc<StreamContext>,
    ) -> Answer {
        let switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let theirs = switched.then(|| hyper::upgrade::on(&mut response));
        match (theirs, switch) {
            (Some(theirs), Some(ours)) => {
                task::spawn_in(context.calls.span.clone(), tunnel(ours, theirs, context.clone()));
            }
            (Some(_), None) => {
                let why = "the target sent an unrequested protocol upgrade";
                return error_response(StatusCode::BAD_GATEWAY, "target_broken", why);
            }
            (None, _) => {}
        }
        // The peer's HTTP version is independent of the target's.
        *response.version_mut() = Version::HTTP_11;
        hop::of_response(response.headers_mut(), switched);
        response.headers_mut().remove(guard::RULE);
        let base = self.base.trim_end_matches('/');
        headers::relocate(response.headers_mut(), &self.origins, base);
        response.map(Either::Left)
    }

    fn failed(&self, error: &Error) -> Answer {
        let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref());
        if let Some(cause) = cause.filter(|_| error.is_connect()) {
            return self.down(cause);
        }
        debug!(error = homing_base::with_causes(error), "the target closed the connection");
        let text = "the exposed program closed the connection without a valid HTTP response";
        error_response(StatusCode::BAD_GATEWAY, "target_broken", text)
    }

    fn down(&self, error: &std::io::Error) -> Answer {
        debug!(%error, authority = %self.authority, "cannot connect to the target");
        let (code, text) = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => (
                "target_tls",
                format!(
                    "the exposed server's TLS certificate is not trusted ({error}); expose its \
                     plain HTTP port, or pass TLS through with `homing expose HOST:PORT --tcp`"
                ),
            ),
            Some(_) => (
                "target_tls",
                format!(
                    "the TLS handshake with the exposed server failed ({error}); if it serves \
                     plain HTTP, expose it with an http:// URL"
                ),
            ),
            None => (
                Code::TargetDown.as_str(),
                format!("the exposed program is not responding: {error}"),
            ),
        };
        let mut response = error_response(StatusCode::BAD_GATEWAY, code, &text);
        if code == Code::TargetDown.as_str() {
            response.headers_mut().insert(hop::UNPROCESSED, HeaderValue::from_static("1"));
        }
        response
    }
}

fn error_response(status: StatusCode, code: &str, text: &str) -> Answer {
    problem(status, code, text).map(Either::Right)
}

/// Splits a URL into address, TLS server name, authority and path.
fn of_url(text: &str) -> Option<Location> {
    let url = Url::parse(text).ok()?;
    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let place = TargetAddress::Tcp { host: bare.into(), port };
    let tls = (url.scheme() == "https").then(|| bare.to_owned());
    let authority = url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    Some((place, tls, authority, url.path().to_owned()))
}

/// Returns every loopback spelling of a local server's origin.
fn same_machine(scheme: &Scheme, authority: &str, origin: String) -> Vec<String> {
    let names = ["localhost", "127.0.0.1", "[::1]", "0.0.0.0"];
    let named = names.iter().find_map(|name| authority.strip_prefix(name));
    match named.filter(|port| port.is_empty() || port.starts_with(':')) {
        Some(port) => names.iter().map(|name| format!("{scheme}://{name}{port}")).collect(),
        None => vec![origin],
    }
}

fn client(connector: Connector, http2: bool) -> Client<Connector, ForwardedBody> {
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .pool_timer(TokioTimer::new())
        .timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
        .set_host(false);
    if http2 {
        builder.http2_only(true).http2_keep_alive_interval(HTTP2_PING);
    }
    builder.build(connector)
}

fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(hyper::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Returns whether a path contains a `..` segment in any encoding.
fn leaves(path: &str) -> bool {
    let plain = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    // Some servers treat everything after `;` as a parameter (RFC 3986 §3.3).
    let bare = |segment: &str| segment.split(';').next() == Some("..");
    plain.split(['/', '\\']).any(bare)
}

/// Joins two upgraded connections until they close, trust ends or the caller's permit has a filter.
async fn tunnel(ours: OnUpgrade, theirs: OnUpgrade, context: Arc<StreamContext>) {
    let carried = async {
        let (ours, theirs) = tokio::try_join!(ours, theirs).map_err(std::io::Error::other)?;
        let (mut ours, mut theirs) = (TokioIo::new(ours), TokioIo::new(theirs));
        tokio::io::copy_bidirectional(&mut ours, &mut theirs).await
    };
    // The stream is reset before it is dropped, or the peer would see a clean end.
    let filtered = async {
        let error = context.calls.clone().filtered().await;
        context.host.streams.cut(context.id, ResetCause::Filtered, error);
    };
    tokio::select! {
        biased;
        () = filtered => {}
        carried = carried => debug!(ok = carried.is_ok(), "upgraded connection closed"),
        () = context.ended() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_traversal_is_detected_in_every_encoding() {
        for path in [
            "/..",
            "/a/../b",
            "/%2e%2E/b",
            "/a/..%2fb",
            "/..\\b",
            "/a%5c..%5cb",
            "/..;/b",
            "/a/..;x=1",
            "/%2e.%3b/",
        ] {
            assert!(leaves(path), "{path}");
        }
        assert!(!leaves("/a/..b/c../.../x;..") && !leaves("/"));
    }

    #[test]
    fn a_url_says_where_the_target_is_and_below_which_path() {
        let (_, tls, authority, base) = of_url("https://[::1]:8443/app/").unwrap();
        assert_eq!(
            (tls.as_deref(), authority.as_str(), base.as_str()),
            (Some("::1"), "[::1]:8443", "/app/")
        );
        let (_, tls, authority, base) = of_url("http://example.org").unwrap();
        assert_eq!((tls, authority.as_str(), base.as_str()), (None, "example.org", "/"));
    }

    #[test]
    fn the_root_of_a_service_is_the_url_as_it_was_written() {
        let asked = |url: &str, path: &str| {
            let target = Target::Url { url: url.into() };
            let proxy = Proxy::new(&target, false).unwrap().unwrap();
            proxy.uri(&path.parse().unwrap()).unwrap().path_and_query().unwrap().to_string()
        };
        assert_eq!(asked("http://a/mcp", "/"), "/mcp");
        assert_eq!(asked("http://a/mcp", "/?x=/"), "/mcp?x=/");
        assert_eq!(asked("http://a/app/", "/"), "/app/");
        assert_eq!(asked("http://a/app/", "/css/a.css?v=1"), "/app/css/a.css?v=1");
        assert_eq!(asked("http://a", "/b/"), "/b/");
    }
}
