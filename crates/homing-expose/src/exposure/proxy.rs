//! A streaming reverse proxy from peers to an exposed web server.
//!
//! HTTP/1.1 requests use pooled connections, which become tunnels after a 101. HTTP/2 requests
//! share one connection if the target supports it, and fall back to HTTP/1.1 otherwise. Each gRPC
//! channel has a connection of its own.

mod health;
mod rewrite;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, Shared};
use homing_api::exposures::Target;
use homing_api::{ApiError, Code};
use homing_gateway::client::{Client, SendError, SourceBody};
use homing_gateway::downstream::FlushWatch;
use homing_gateway::{hop, splice};
use homing_os::task;
use homing_transport::reset::ResetCause;
use homing_types::{Mono, NodeId};
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::HeaderValue;
use hyper::http::uri::Scheme;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tracing::debug;
use url::Url;

use self::rewrite::Rewritten;
use super::address::TargetAddress;
use super::admission::{Admission, Applicant, connections_max};
use super::announced::{AnnouncedPaths, UpstreamBody};
use super::connector::{Connector, ProxyRoute, ServerFor, WebServer};
use super::context::StreamContext;
use super::detect::PREFACE;
use super::forwarded::ForwardedBody;
use super::guard::{self, FormCheck, Upgrade};
use super::limits::{
    CONNECT_TIMEOUT, HOPS_MAX, HTTP2_PROBE_TTL, IDLE_CONNECTIONS_MAX, PENDING_MAX,
};
use super::origin::{FOREIGN_ORIGIN, OwnName};
use super::own_urls::OwnUrls;
use super::places::Places;
use super::probe::Upstream;
use super::problem::problem;
use super::query::{self, FixedQuery};
use super::replay::ReplayStream;
use super::rest_binding::RestBinding;
use super::roots::FilteredBody;
use super::secret::{self, HeaderFile};
use super::{framing, headers};

/// The target's response or an error response.
pub(super) type Answer = Response<Either<UpstreamBody, Full<Bytes>>>;
/// Resolves when trust ends or the service is removed.
pub(super) type ShutdownSignal = Shared<BoxFuture<'static, ()>>;

/// An empty SETTINGS frame (RFC 9113 §6.5).
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// The limits that the proxies of one service share.
#[derive(Clone)]
pub(super) struct Capacity {
    requests: Places,
    connections: Places,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { requests: Places::new(PENDING_MAX), connections: Places::new(connections_max()) }
    }
}

/// A server's address, TLS server name, authority and path.
type Location = (TargetAddress, Option<String>, String, String);

/// A web server behind a service.
pub(super) struct Proxy {
    pub(super) upstream: Upstream,
    pub(super) admission: Arc<Admission>,
    server: WebServer,
    client: Client,
    /// The probe's result and expiry, since the server behind a port can change.
    speaks_http2: Mutex<Option<(bool, Mono)>>,
    requests: Places,
    scheme: Scheme,
    announced: AnnouncedPaths,
    pub(super) own: OwnUrls,
    pub(super) rest: RestBinding,
    /// The replacement `Host` and `Origin`, unless they are kept.
    local: Option<OwnName>,
    header_file: Option<HeaderFile>,
    query: Option<FixedQuery>,
    /// The credentials in the URL, which are masked in responses.
    keys: Vec<String>,
}

impl Proxy {
    /// Creates a proxy if the target is a URL, a port or a socket.
    ///
    /// # Errors
    /// `usage` if a URL has no valid host.
    pub(super) fn new(
        target: &Target,
        keep_host: bool,
        header_file: Option<&Path>,
    ) -> Result<Option<Self>, ApiError> {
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
        Self::at(location, keep_host, header_file, Some(target), Capacity::default())
            .map(Some)
            .map_err(wrong)
    }

    /// Creates a proxy to a program that accepts connections itself, and sees the caller's `Host`.
    pub(super) fn of_program(place: TargetAddress, capacity: Capacity) -> Self {
        let location = (place, None, "localhost".to_owned(), String::new());
        Self::at(location, true, None, None, capacity).expect("localhost is a valid host")
    }

    fn at(
        location: Location,
        keep_host: bool,
        header_file: Option<&Path>,
        target: Option<&Target>,
        capacity: Capacity,
    ) -> Result<Self, String> {
        let (place, tls_host, authority, base) = location;
        let Capacity { requests, connections } = capacity;

        let keys = target.map_or_default(query::keys);
        let query = target.and_then(FixedQuery::of);

        // An API with a key or a query is usually on the internet. Other targets stay direct.
        let is_external =
            (header_file.is_some() || query.is_some() || !keys.is_empty()) && tls_host.is_some();
        let route = if is_external { ProxyRoute::to(&place)? } else { None };
        let upstream = Upstream::new(route.as_deref().map_or(place, ProxyRoute::address));
        let admission = Arc::new(Admission::new(upstream.clone(), connections));

        let (http1, http2) = match &tls_host {
            None => {
                let plain = Connector::plain(admission.clone());
                (plain.clone(), plain)
            }
            Some(host) => {
                let tls = |protocols: &[&[u8]]| {
                    Connector::tls(admission.clone(), route.clone(), host, protocols)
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
            server: WebServer {
                authority: authority.parse().map_err(|_| "its host is invalid")?,
                http1,
                http2,
            },
            client: Client::new(IDLE_CONNECTIONS_MAX),
            upstream,
            admission,
            speaks_http2: Mutex::default(),
            requests,
            own: OwnUrls { origins, base },
            rest: RestBinding::default(),
            scheme,
            announced: AnnouncedPaths::default(),
            local,
            header_file: header_file.map(HeaderFile::new),
            query,
            keys,
        })
    }

    /// Forwards a request to the target. `form` checks a form that may override the method.
    pub(super) async fn answer(
        &self,
        mut request: Request<FilteredBody>,
        context: &Arc<StreamContext>,
        form: Option<Box<FormCheck>>,
    ) -> Answer {
        if self.has_key()
            && let Some((status, why)) = secret::request::refusal(&request)
        {
            return error_response(status, "usage", &why);
        }

        let hop = headers::next_hop(request.headers(), context.peer == context.host.agent.node_id);
        if hop > Some(HOPS_MAX) {
            let why = "the service passes its requests back to itself; give it another target";
            return error_response(StatusCode::LOOP_DETECTED, "target_broken", why);
        }

        let Some(_place) = self.requests.take(context.peer).await else {
            let why = "too many pending requests from this peer";
            return error_response(StatusCode::TOO_MANY_REQUESTS, "rate_limited", why);
        };

        // The rewriting takes the caller's hop-by-hop headers out, so they are read first.
        let version = request.version();
        let is_waiting = version == Version::HTTP_11 && hop::expects_continue(request.headers());
        let switch = hyper::upgrade::on(&mut request);
        let upgrade = Upgrade::of(&request);

        let rewritten = match self.rewrite(&mut request, context.peer, &context.identity()).await {
            Ok(rewritten) => rewritten,
            Err(refusal) => return *refusal,
        };
        let switch = rewritten.is_upgrade.then_some(switch).zip(upgrade);
        request.headers_mut().extend(hop.map(|hop| (headers::HOPS, HeaderValue::from(hop))));

        let grpc = guard::grpc_type(request.headers()).is_some();
        let http2 = match version {
            Version::HTTP_2 => match self.supports_http2(grpc, context).await {
                Ok(speaks) => speaks,
                Err(error) => return self.down(&error),
            },
            _ => false,
        };
        if http2 {
            framing::for_http2(&mut request);
        } else {
            framing::for_http1(&mut request, is_waiting);
        }

        let is_overridden = form.is_some().then(Arc::<AtomicBool>::default);
        let (scanner, form) = form.map(|form| (Box::new(form.scanner), form.refusal)).unzip();
        let request =
            request.map(|body| ForwardedBody::new(body, scanner.zip(is_overridden.clone())));

        let server = ServerFor { server: &self.server, applicant: context.applicant };
        let client =
            if grpc && http2 { context.grpc.get_or_init(|| Client::new(1)) } else { &self.client };
        let sent = client.send(&server, request.map(SourceBody::new)).await;

        // The server behind the port may have changed, so the next request probes it again.
        if http2 && sent.is_err() {
            *self.speaks_http2.lock().await = None;
        }

        // A form with a forbidden method has been cut off. The caller gets the refusal, whatever
        // the target has made of the rest.
        if let Some((refusal, is_overridden)) = form.zip(is_overridden)
            && is_overridden.load(Ordering::Acquire)
        {
            return refusal.into_response().map(Either::Right);
        }

        self.translate(sent, rewritten, |response| received(response, version, switch, context))
    }

    /// Forwards a request of this agent's own trial, which has no stream, rules or upgrades.
    pub(super) async fn answer_trial(
        &self,
        mut request: Request<FilteredBody>,
        me: NodeId,
        identity: &headers::Identity,
    ) -> Answer {
        let rewritten = match self.rewrite(&mut request, me, identity).await {
            Ok(rewritten) => rewritten,
            Err(refusal) => return *refusal,
        };
        framing::for_http1(&mut request, false);
        let request = request.map(|body| SourceBody::new(ForwardedBody::new(body, None)));
        let server = ServerFor { server: &self.server, applicant: Applicant::checking(me) };
        let sent = self.client.send(&server, request).await;
        self.translate(sent, rewritten, |response| response.map(Either::Left))
    }

    /// Takes the owner's keys and addresses out of the target's response, and lets it `pass`.
    fn translate(
        &self,
        sent: Result<Response<Incoming>, SendError>,
        request: Rewritten,
        pass: impl FnOnce(Response<UpstreamBody>) -> Answer,
    ) -> Answer {
        let response = match sent {
            Ok(response) => self.announced.observe(request.root, response),
            Err(SendError::Connect(error)) => return self.down(&error),
            Err(SendError::Http(error)) => return broken(&error),
        };
        let Some(mut response) = masked(request.mask, response) else { return compressed() };
        if let Err(origin) = self.own.relocate(response.headers_mut(), &request.caller) {
            let why = format!(
                "the exposed program redirects to {origin}, which here would mean your own machine; \
                 its owner can expose that server too, and have the program name it by its service"
            );
            return error_response(StatusCode::BAD_GATEWAY, "target_broken", &why);
        }
        pass(response)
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
        let speaks = Box::pin(self.probe_http2(context.applicant)).await?;
        if !speaks {
            debug!(reason = "the target has no HTTP/2", "falling back to HTTP/1.1");
        }
        *known = Some((speaks, now.after(HTTP2_PROBE_TTL)));
        Ok(speaks)
    }

    async fn probe_http2(&self, applicant: Applicant) -> std::io::Result<bool> {
        let mut wire = self.server.http2.connect(applicant).await?;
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

    fn down(&self, error: &std::io::Error) -> Answer {
        debug!(%error, authority = %self.server.authority, "cannot connect to the target");
        let (code, text) = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(_) if self.header_file.is_some() => (
                "target_tls",
                format!(
                    "the TLS handshake with the exposed server failed ({error}); a private \
                     authority belongs in SSL_CERT_FILE of the host's daemon"
                ),
            ),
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

/// Fits a response to the caller's connection, and opens the tunnel of an upgrade.
fn received(
    response: Response<UpstreamBody>,
    client: Version,
    switch: Option<(OnUpgrade, Upgrade)>,
    context: &Arc<StreamContext>,
) -> Answer {
    let (mut head, body) = response.into_parts();
    if let Err(error) = hop::of_response(&mut head, client) {
        return error_response(StatusCode::BAD_GATEWAY, "target_broken", &error.to_string());
    }
    let mut response = Response::from_parts(head, body);

    let switched = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let theirs = switched.then(|| hyper::upgrade::on(&mut response));
    match (theirs, switch) {
        (Some(theirs), Some((ours, upgrade))) => {
            task::spawn_in(
                context.calls.span.clone(),
                tunnel(ours, theirs, upgrade, context.clone()),
            );
        }
        (Some(_), None) => {
            let why = "the target sent an unrequested protocol upgrade";
            return error_response(StatusCode::BAD_GATEWAY, "target_broken", why);
        }
        (None, _) => {}
    }

    // The peer's HTTP version is independent of the target's.
    *response.version_mut() = Version::HTTP_11;

    // Only Homing may name a rule or an error, so a target cannot pass for it.
    response.headers_mut().remove(guard::RULE);
    response.headers_mut().remove(homing_streams::calls::ERROR_HEADER);
    response.map(Either::Left)
}

/// The caller learns neither the path nor the fault, and may try another replica.
fn no_header_file() -> Answer {
    let why = "the service cannot use its header file; `homing status` on its host says why";
    guard::unprocessed(error_response(StatusCode::BAD_GATEWAY, Code::TargetDown.as_str(), why))
}

/// Returns `None` if the response is compressed, so that the mask cannot be applied.
fn masked(
    mask: Option<Box<secret::Mask>>,
    response: Response<UpstreamBody>,
) -> Option<Response<UpstreamBody>> {
    match mask {
        Some(mask) => secret::mask::response(*mask, response),
        None => Some(response),
    }
}

fn compressed() -> Answer {
    let why = "the target compressed its response although it was asked not to";
    error_response(StatusCode::BAD_GATEWAY, "target_broken", why)
}

pub(super) fn broken(error: &hyper::Error) -> Answer {
    debug!(error = homing_types::with_causes(error), "the target closed the connection");
    let text = if error.is_parse_too_large() {
        "the exposed program's response has too many or too large headers"
    } else {
        "the exposed program closed the connection without a valid HTTP response"
    };
    error_response(StatusCode::BAD_GATEWAY, "target_broken", text)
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

/// Joins two upgraded connections until they close, trust ends or the caller's rules forbid it.
async fn tunnel(ours: OnUpgrade, theirs: OnUpgrade, upgrade: Upgrade, context: Arc<StreamContext>) {
    let carried = async {
        let (ours, theirs) = tokio::try_join!(ours, theirs).ok()?;
        // Only HTTP/1 switches protocols, and it has the stream to itself.
        let ours = ours.downcast::<TokioIo<FlushWatch<ReplayStream>>>().ok()?;
        let theirs = Box::new(TokioIo::new(theirs));
        splice(Box::new(ours.io.into_inner().0), ours.read_buf.into(), theirs).await;
        Some(())
    };
    // The stream is reset before it is dropped, or the peer would see a clean end.
    let filtered = async {
        let error = upgrade.forbidden(context.calls.clone()).await;
        context.host.streams.cut(context.id, ResetCause::Filtered, error);
    };
    tokio::select! {
        biased;
        () = filtered => {}
        _ = carried => debug!("upgraded connection closed"),
        () = context.ended() => {}
    }
}

#[cfg(test)]
mod tests {
    use hyper::Uri;

    use super::rewrite::leaves;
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
            let proxy = Proxy::new(&target, false, None).unwrap().unwrap();
            proxy.uri(&path.parse().unwrap()).unwrap().path_and_query().unwrap().to_string()
        };
        assert_eq!(asked("http://a/mcp", "/"), "/mcp");
        assert_eq!(asked("http://a/mcp", "/?x=/"), "/mcp?x=/");
        assert_eq!(asked("http://a/app/", "/"), "/app/");
        assert_eq!(asked("http://a/app/", "/css/a.css?v=1"), "/app/css/a.css?v=1");
        assert_eq!(asked("http://a", "/b/"), "/b/");
        assert_eq!(asked("http://a", "*"), "*");
        let part =
            Proxy::new(&Target::Url { url: "http://a/app".into() }, false, None).unwrap().unwrap();
        assert!(part.uri(&Uri::from_static("*")).is_err());
    }
}
