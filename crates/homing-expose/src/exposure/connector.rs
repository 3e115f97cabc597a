//! Connects to an exposed target over TCP, TLS or a Unix socket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use homing_gateway::client::Server;
use homing_http::{Outbound, Scheme, Stream, tls};
use homing_streams::local::Local;
use hyper::Version;
use hyper::http::uri::Authority;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::address::TargetAddress;
use super::admission::{Admission, Applicant};
use super::detect::is_http_banner;
use super::limits::{CONNECT_TIMEOUT, SILENCE};
use super::places::Place;

/// A connection to a target, with any banner already read from it.
#[derive(Debug)]
pub(super) struct TargetConnection {
    pub(super) local: Local,
    pub(super) received: Vec<u8>,
    pub(super) place: Place,
}

impl TargetConnection {
    /// Waits for the target to send data or close, and returns whether it is HTTP. Cancel-safe.
    pub(super) async fn is_http_banner(&mut self) -> bool {
        loop {
            let answer = is_http_banner(&self.received).filter(|_| !self.received.is_empty());
            if let Some(answer) = answer {
                return answer;
            }
            let mut chunk = [0; 256];
            let (first, reading) = (self.received.is_empty(), self.local.read(&mut chunk));
            // A partial match that stalls is not HTTP.
            let read = if first { Ok(reading.await) } else { timeout(SILENCE, reading).await };
            match read {
                Ok(Ok(count)) if count > 0 => self.received.extend_from_slice(&chunk[..count]),
                _ => return false,
            }
        }
    }
}

/// A plain or TLS connection for HTTP.
pub(super) struct Wire {
    io: Box<dyn Stream>,
    /// Whether ALPN selected HTTP/2.
    pub(super) http2: bool,
    _place: Place,
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

/// The way to a target through the daemon's `HTTPS_PROXY`.
pub(super) struct ProxyRoute {
    proxy: homing_http::Proxy,
    host: Arc<str>,
    port: u16,
}

impl ProxyRoute {
    /// Returns the route, if a proxy applies to `target`.
    pub(super) fn to(target: &TargetAddress) -> Result<Option<Arc<Self>>, String> {
        let TargetAddress::Tcp { host, port } = target.clone() else { return Ok(None) };
        let outbound = Outbound::current();
        let proxy = outbound.route(Scheme::Https, &host, port).map_err(|e| e.to_string())?;
        Ok(proxy.cloned().map(|proxy| Arc::new(Self { proxy, host, port })))
    }

    /// Returns the address to connect to in place of the target's.
    pub(super) fn address(&self) -> TargetAddress {
        TargetAddress::Tcp { host: self.proxy.host().into(), port: self.proxy.port() }
    }

    async fn tunnel(&self, tcp: TcpStream) -> io::Result<Box<dyn Stream>> {
        tracing::debug!("waiting for the proxy's tunnel");
        let authorities = Outbound::current().authorities;
        let opening = self.proxy.tunnel(tcp, &authorities, &self.host, self.port);
        Ok(Box::new(timeout(CONNECT_TIMEOUT, opening).await?.map_err(io::Error::other)?))
    }
}

/// Connects to a fixed address, regardless of the request URI.
#[derive(Clone)]
pub(super) struct Connector {
    admission: Arc<Admission>,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    route: Option<Arc<ProxyRoute>>,
}

impl Connector {
    /// Creates a plaintext connector.
    pub(super) fn plain(admission: Arc<Admission>) -> Self {
        Self { admission, tls: None, route: None }
    }

    /// Creates a TLS connector that trusts the usual authorities and offers `protocols` through ALPN.
    ///
    /// # Errors
    /// If `host` is not a valid TLS server name.
    pub(super) fn tls(
        admission: Arc<Admission>,
        route: Option<Arc<ProxyRoute>>,
        host: &str,
        protocols: &[&[u8]],
    ) -> Result<Self, String> {
        let config = tls::client_config(Outbound::current().authorities, protocols);
        let name = ServerName::try_from(host.to_owned()).map_err(|e| e.to_string())?;
        Ok(Self { admission, tls: Some((TlsConnector::from(Arc::new(config)), name)), route })
    }

    pub(super) async fn connect(&self, applicant: Applicant) -> io::Result<Wire> {
        let (local, _place) = self.admission.connect(applicant).await?;
        tracing::debug!("connected; waiting for the target's response");
        match (local, &self.tls) {
            (Local::Tcp(tcp), Some((connector, name))) => {
                let stream: Box<dyn Stream> = match &self.route {
                    Some(route) => Box::pin(route.tunnel(tcp)).await?,
                    None => Box::new(tcp),
                };
                let secured = connector.connect(name.clone(), stream);
                let secured = timeout(CONNECT_TIMEOUT, secured).await??;
                let http2 = secured.get_ref().1.alpn_protocol() == Some(b"h2");
                Ok(Wire { io: Box::new(secured), http2, _place })
            }
            (Local::Tcp(tcp), None) => Ok(Wire { io: Box::new(tcp), http2: false, _place }),
            (Local::Unix(unix) | Local::Pair { socket: unix, .. }, _) => {
                Ok(Wire { io: Box::new(unix), http2: false, _place })
            }
        }
    }
}

/// A target's connectors, which differ in the protocols that they offer over TLS.
pub(super) struct WebServer {
    pub(super) authority: Authority,
    pub(super) http1: Connector,
    pub(super) http2: Connector,
}

/// A web server as one peer's request reaches it.
pub(super) struct ServerFor<'a> {
    pub(super) server: &'a WebServer,
    pub(super) applicant: Applicant,
}

#[async_trait]
impl Server for ServerFor<'_> {
    fn authority(&self) -> &Authority {
        &self.server.authority
    }

    fn is_crowded(&self) -> bool {
        self.server.http1.admission.is_crowded()
    }

    async fn connect(&self, version: Version) -> io::Result<Box<dyn Stream>> {
        let WebServer { http1, http2, .. } = self.server;
        let connector = if version == Version::HTTP_2 { http2 } else { http1 };
        Ok(Box::new(connector.connect(self.applicant).await?))
    }
}
