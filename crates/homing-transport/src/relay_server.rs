//! Opens connections to a relay: TCP, a proxy's tunnel, and TLS.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use homing_http::dial::{self, Dial, HostReport};
use homing_http::{Proxy, Stream, tls};
use homing_os::{boxed, clock};
use homing_types::RelayRef;
use tokio::time::timeout;

use crate::limits::{PROXY_FIRST_TUNNEL, PROXY_TIMEOUT};
use crate::proxy;
use crate::relay_book::{RelayBook, bare_host};
use crate::relays::causes::NOT_REACHED;

/// The label under which the relay protocol exports a secret from TLS (RFC 5705).
const EXPORT_LABEL: &[u8] = b"iroh-relay handshake v1";

/// A relay, and the way to it.
pub(crate) struct RelayServer {
    pub(crate) book: Arc<RelayBook>,
    /// The relay as configured, or the listener of this node's own.
    relay: RelayRef,
    pub(crate) host: String,
    port: u16,
}

/// A connection to a relay.
pub(crate) struct Socket {
    pub(crate) stream: Box<dyn Stream>,
    pub(crate) tcp: TcpHandle,
    /// How long it took to connect, which is at least a round trip.
    pub(crate) took: Duration,
}

/// The TCP socket beneath a connection's layers.
pub(crate) struct TcpHandle(OwnedFd);

impl TcpHandle {
    /// Makes closing discard what is unsent. Otherwise the kernel would go on sending stale packets.
    pub(crate) fn abort(self) {
        rustix::net::sockopt::set_socket_linger(&self.0, Some(Duration::ZERO)).ok();
    }
}

impl RelayServer {
    pub(crate) fn new(book: &Arc<RelayBook>, relay: &RelayRef) -> Result<Self, String> {
        let relay = book.to_connect(relay);
        let url: url::Url = relay.url.parse().map_err(|_| "its URL is invalid")?;
        let host = url.host().map(|host| bare_host(&host)).ok_or("its URL has no host")?;
        let port = url.port_or_known_default().ok_or("its URL has no port")?;
        Ok(Self { book: book.clone(), relay, host, port })
    }

    pub(crate) fn authority(&self) -> &str {
        self.relay.authority()
    }

    /// Returns the URL as protocol 3 signs it: without a default port or the host's final dot.
    pub(crate) fn canonical_url(&self) -> String {
        let (scheme, default_port) =
            if self.relay.url.starts_with("https:") { ("https", 443) } else { ("http", 80) };
        let host = self.host.trim_suffix('.');
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let port =
            if self.port == default_port { String::new() } else { format!(":{}", self.port) };
        format!("{scheme}://{host}{port}/")
    }

    /// Returns whether this node serves the relay.
    pub(crate) fn is_own(&self) -> bool {
        self.book.is_own_listener(&self.host, self.port)
    }

    pub(crate) fn proxy(&self) -> Option<&Proxy> {
        proxy::route(&self.book, &self.host, self.port)
    }

    /// Reports on the name that this node resolves: the proxy's, or else the relay's.
    pub(crate) fn report(&self) -> Option<HostReport> {
        dial::report(self.first_hop())
    }

    /// Waits for that name's look-up, so that a later timeout does not cut it short.
    pub(crate) async fn look_up(&self) {
        Dial::keeping_addresses().look_up(self.first_hop()).await.ok();
    }

    /// Describes a relay that does not answer, which may be the fault of DNS or of the proxy.
    pub(crate) fn silence(&self) -> String {
        if self.report().is_some_and(|report| report.addresses == 0) {
            return format!("DNS has not answered for {} yet", self.first_hop());
        }
        let through = self.proxy().map(|proxy| format!(" through the proxy {proxy}"));
        format!("no answer{}; {NOT_REACHED}", through.unwrap_or_default())
    }

    /// Connects to the relay's port. A proxy is allowed more time by what it `took_before`.
    #[boxed]
    pub(crate) async fn connect(
        &self,
        dial: Dial,
        took_before: Option<Duration>,
    ) -> Result<Socket, String> {
        self.look_up().await;
        let began = clock::since_boot();
        let stream = match self.proxy() {
            Some(proxy) => proxy.dial(dial).await.map_err(|e| e.to_string())?,
            None => dial.tcp(&self.host, self.port).await.map_err(|e| describe_dial(&e))?,
        };
        let tcp = TcpHandle(stream.as_fd().try_clone_to_owned().map_err(|e| e.to_string())?);
        let stream: Box<dyn Stream> = match self.proxy() {
            Some(proxy) => {
                let allowed = PROXY_TIMEOUT + took_before.unwrap_or(PROXY_FIRST_TUNNEL);
                let tunnel = proxy.tunnel(stream, &self.book.roots, &self.host, self.port);
                let tunnel = timeout(allowed, tunnel).await.map_err(|_| self.silence())?;
                Box::new(tunnel.map_err(|e| e.to_string())?)
            }
            None => Box::new(stream),
        };
        Ok(Socket { stream, tcp, took: clock::since_boot().since(began) })
    }

    /// Adds TLS if the relay's URL asks for it, and returns the secret that it exports for `context`.
    #[boxed]
    pub(crate) async fn secure(
        &self,
        mut socket: Socket,
        context: &[u8],
    ) -> io::Result<(Socket, Option<[u8; 32]>)> {
        if !self.relay.url.starts_with("https:") {
            return Ok((socket, None));
        }

        let config = tls::client_config(self.book.verifier_for(self.relay.pin), &[]);
        let stream = tls::connect(Arc::new(config), &self.host, socket.stream).await;
        let stream = stream.inspect_err(|error| {
            if is_about_certificate(error) && self.book.in_use().contains(&self.relay) {
                self.book.mistrusted.add(std::slice::from_ref(&self.relay));
            }
        })?;

        let session = stream.get_ref().1;
        let secret = session.export_keying_material([0; 32], EXPORT_LABEL, Some(context)).ok();
        socket.stream = Box::new(stream);
        Ok((socket, secret))
    }

    fn first_hop(&self) -> &str {
        self.proxy().map_or(self.host.as_str(), Proxy::host)
    }
}

/// Returns whether a verifier has ended the handshake.
pub(crate) fn is_about_certificate(error: &io::Error) -> bool {
    use rustls::Error::{General, InvalidCertificate, Other};
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(cause, Some(General(_) | InvalidCertificate(_) | Other(_)))
}

fn describe_dial(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut
        | io::ErrorKind::ConnectionRefused
        | io::ErrorKind::HostUnreachable => {
            format!("{error}; {NOT_REACHED}")
        }
        _ => error.to_string(),
    }
}
