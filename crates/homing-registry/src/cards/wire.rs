//! Performs one HTTP/1.1 exchange, with a checked address or through an agent's tunnel.
//!
//! ```text
//! host ──Resolve──► addresses ──every one: guard::check──► connect to one of these (never resolved again)
//!                                                            └─ TLS: the URL's host is name and SNI
//! GET, identity encoding, no cookies ──► head ≤ 16 KiB ──► body ≤ 256 KiB, counted as it comes
//! ```
//! It uses `hyper` and `rustls` directly, because a higher-level client would add name resolution,
//! redirects, cookies and decompression, all of which would have to be disabled. A proxy is given
//! the checked address rather than the name, and is used only for HTTPS.
//!
//! [`homing_http::client`] does not fit either: a stranger's server needs tighter limits on the
//! head, and its connection must end as soon as the fetch is dropped.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use homing_http::{Outbound, Scheme, dial, tls};
use homing_types::with_causes;
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::header::{self, HeaderMap, HeaderName};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls_pki_types::CertificateDer;
use tokio::time::timeout;

use super::fetch::FetchError;
use super::guard::{self, AllowedNetwork};
use super::limits::{
    ADDRESSES_MAX, ADDRESSES_TRIED_MAX, CARD_BYTES_MAX, CONNECT_TIMEOUT, HEAD_BYTES_MAX,
    HEAD_TIMEOUT, HEADERS_MAX, VALIDATOR_BYTES_MAX,
};
use super::target::Target;
use crate::network::Tunnel;

/// A resolver of host names.
#[async_trait]
pub trait Resolve: Send + Sync + 'static {
    /// Returns all addresses of a host.
    ///
    /// # Errors
    /// Fails if resolution fails or finds no address.
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>>;
}

/// The resolver of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemResolver;

#[async_trait]
impl Resolve for SystemResolver {
    async fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(dial::look_up(host).await?.iter().map(SocketAddr::ip).collect())
    }
}

/// The validators of a conditional request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Validators {
    /// The `ETag` of the cached copy.
    pub etag: Option<String>,
    /// The `Last-Modified` date of the cached copy.
    pub last_modified: Option<String>,
}

/// A complete HTTP response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The response status.
    pub status: StatusCode,
    /// The response headers.
    pub headers: HeaderMap,
    /// Its body; empty unless the status is 200.
    pub body: Bytes,
}

impl Answer {
    /// Returns a header as text.
    #[must_use]
    pub fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the validators for the next request.
    #[must_use]
    pub fn validators(&self) -> Validators {
        let short = |name| self.header(name).filter(|v| v.len() <= VALIDATOR_BYTES_MAX);
        Validators {
            etag: short(header::ETAG).map(str::to_owned),
            last_modified: short(header::LAST_MODIFIED).map(str::to_owned),
        }
    }
}

/// An HTTP client that connects only to allowed addresses.
pub(super) struct Wire {
    resolver: Arc<dyn Resolve>,
    allowed: Vec<AllowedNetwork>,
    tls: Arc<rustls::ClientConfig>,
}

impl Wire {
    pub(super) fn new(
        resolver: Arc<dyn Resolve>,
        allowed: Vec<AllowedNetwork>,
        more_roots: Vec<CertificateDer<'static>>,
    ) -> Self {
        let authorities = Outbound::current().authorities.with(more_roots);
        Self { resolver, allowed, tls: Arc::new(tls::client_config(authorities, &[b"http/1.1"])) }
    }

    /// Fetches a URL once, without following redirects.
    pub(super) async fn get(
        &self,
        target: &Target,
        validators: &Validators,
    ) -> Result<Answer, FetchError> {
        let within = |what| move |_| FetchError::Timeout { what };
        let addrs = self.checked(target).await?;
        let connected = timeout(CONNECT_TIMEOUT, self.connect(target, &addrs)).await;
        let stream = connected.map_err(within("connecting"))??;
        exchange(stream, &target.authority(), &target.path(), validators).await
    }

    async fn connect(
        &self,
        target: &Target,
        addrs: &[SocketAddr],
    ) -> Result<Box<dyn Tunnel>, FetchError> {
        let tcp = connect_any(target, addrs).await?;
        if !target.is_https() {
            return Ok(tcp);
        }
        let host = target.host();
        match tls::connect(self.tls.clone(), &host, tcp).await {
            Ok(tls) => Ok(Box::new(tls)),
            Err(error) => Err(FetchError::Connect { why: format!("TLS with {host}: {error}") }),
        }
    }

    /// Resolves a target and checks every address. The host is rejected if any is forbidden,
    /// because its owner controls which one is tried.
    async fn checked(&self, target: &Target) -> Result<Vec<SocketAddr>, FetchError> {
        let host = target.host();
        let ips = match target.ip() {
            Some(ip) => vec![ip],
            None => self.resolver.addresses(&host).await.map_err(|error| FetchError::Resolve {
                host: host.clone(),
                why: error.to_string(),
            })?,
        };
        if ips.is_empty() || ips.len() > ADDRESSES_MAX {
            let why = format!("{} addresses", ips.len());
            return Err(FetchError::Resolve { host, why });
        }
        let addrs = ips.into_iter().map(|ip| SocketAddr::new(ip, target.port()));
        let checked = addrs.map(|addr| match guard::check(addr, &self.allowed) {
            Ok(()) => Ok(addr),
            Err(what) => Err(FetchError::Address { host: host.clone(), ip: addr.ip(), what }),
        });
        checked.collect()
    }
}

async fn connect_any(target: &Target, addrs: &[SocketAddr]) -> Result<Box<dyn Tunnel>, FetchError> {
    let (outbound, mut proxy) = (Outbound::current(), None);
    if target.is_https() {
        let route = outbound.route(Scheme::Https, &target.host(), target.port());
        proxy = route.map_err(|e| FetchError::Connect { why: e.to_string() })?;
    }
    if proxy.is_none() {
        let tcp = dial::any(addrs, ADDRESSES_TRIED_MAX).await;
        return Ok(Box::new(tcp.map_err(|e| FetchError::Connect { why: e.to_string() })?));
    }
    let mut last = "no address".to_owned();
    for addr in addrs.iter().take(ADDRESSES_TRIED_MAX) {
        let ip = addr.ip().to_string();
        match homing_http::connect(proxy, &outbound.authorities, &ip, addr.port()).await {
            Ok(connection) => return Ok(connection.into_stream()),
            Err(error) => last = error.to_string(),
        }
    }
    Err(FetchError::Connect { why: last })
}

/// Requests a path over an established stream, such as an agent's tunnel.
///
/// # Errors
/// [`FetchError::Timeout`], [`FetchError::Http`], [`FetchError::TooLong`] or
/// [`FetchError::Encoding`].
pub async fn exchange(
    stream: Box<dyn Tunnel>,
    authority: &str,
    path: &str,
    validators: &Validators,
) -> Result<Answer, FetchError> {
    let http = |e: hyper::Error| FetchError::Http { why: with_causes(&e) };
    let request = request(authority, path, validators)?;
    let mut builder = http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(http)?;
    // One task drives both, so dropping this future also drops the connection.
    let answer = async {
        let sent = timeout(HEAD_TIMEOUT, sender.send_request(request)).await;
        let answer =
            sent.map_err(|_| FetchError::Timeout { what: "reading the response headers" })?;
        read(answer.map_err(http)?).await
    };
    tokio::pin!(answer);
    tokio::select! {
        answer = &mut answer => answer,
        ended = connection => match ended {
            // The response may have arrived just as the connection closed.
            Ok(()) => answer.await,
            Err(error) => answer.await.map_err(|_| http(error)),
        },
    }
}

fn request(
    authority: &str,
    path: &str,
    validators: &Validators,
) -> Result<Request<Empty<Bytes>>, FetchError> {
    let mut request = Request::get(path)
        .header(header::HOST, authority)
        .header(header::ACCEPT, "application/json")
        .header(header::ACCEPT_ENCODING, "identity")
        .header(header::USER_AGENT, concat!("homing/", env!("CARGO_PKG_VERSION")))
        .header(header::CONNECTION, "close");
    if let Some(etag) = &validators.etag {
        request = request.header(header::IF_NONE_MATCH, etag);
    }
    if let Some(date) = &validators.last_modified {
        request = request.header(header::IF_MODIFIED_SINCE, date);
    }
    request.body(Empty::new()).map_err(|e| FetchError::Http { why: e.to_string() })
}

async fn read(answer: Response<Incoming>) -> Result<Answer, FetchError> {
    let (head, mut body) = answer.into_parts();
    let empty = Answer { status: head.status, headers: head.headers, body: Bytes::new() };
    if head.status != StatusCode::OK {
        return Ok(empty);
    }
    let encoding = empty.header(header::CONTENT_ENCODING).unwrap_or("identity");
    if !encoding.eq_ignore_ascii_case("identity") {
        return Err(FetchError::Encoding { encoding: encoding.chars().take(32).collect() });
    }
    let too_long = FetchError::TooLong { max: CARD_BYTES_MAX };
    let announced = empty.header(header::CONTENT_LENGTH).and_then(|v| v.parse::<u64>().ok());
    if announced.is_some_and(|bytes| bytes > CARD_BYTES_MAX as u64) {
        return Err(too_long);
    }
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| FetchError::Http { why: with_causes(&e) })?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > CARD_BYTES_MAX {
            return Err(too_long);
        }
        bytes.extend_from_slice(&data);
    }
    Ok(Answer { body: bytes.into(), ..empty })
}
