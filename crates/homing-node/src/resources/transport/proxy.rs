//! Reaches relays through `HTTPS_PROXY`.
//!
//! ```text
//! health probes ─────────────────────────┐
//! iroh ── CONNECT alias ──► local proxy ─┴─► CONNECT real host ──► proxy ──► relay
//! ```
//! No proxy can resolve a pinned relay's alias ([`super::relay_book`]), so iroh uses a loopback
//! proxy that requires a random password and connects only to known relays. UDP is not proxied.
//! Not here: the variables and the tunnel itself ([`homing_http`]).

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use data_encoding::{BASE64, HEXLOWER};
use homing_base::RelayRef;
use homing_http::server::Acceptor;
use homing_http::{NoProxy, Proxies, Scheme, Stream, Variables};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::error::TransportError;
use super::limits;
use super::relay_book::RelayBook;
use super::tasks::Tasks;

/// An HTTP proxy and the hosts that bypass it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy(Proxies);

impl Proxy {
    /// Returns the proxy from `HTTPS_PROXY` or `ALL_PROXY`, bypassed for hosts in `NO_PROXY`.
    ///
    /// # Errors
    /// [`TransportError::Proxy`] when the variable holds no `http://` or `https://` URL.
    pub fn from_environment() -> Result<Option<Self>, TransportError> {
        let proxies = Proxies::new(&Variables::of_process());
        proxies.https().transpose().map_err(Clone::clone)?;
        Ok(Self::of(proxies))
    }

    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]` and a `NO_PROXY` list.
    ///
    /// # Errors
    /// Returns a message for the user, which never contains the password.
    pub fn new(url: &str, except: &str) -> Result<Self, String> {
        let proxy = homing_http::Proxy::parse(url).map_err(|e| e.to_string())?;
        Ok(Self(Proxies::single(proxy, NoProxy::parse(except))))
    }

    /// Returns the proxy for a node's relays. An unusable one is an error only if a relay needs it.
    pub(crate) fn for_relays(
        proxies: &Proxies,
        relays: &[RelayRef],
    ) -> Result<Option<Self>, TransportError> {
        for url in relays.iter().filter_map(|relay| relay.url.parse::<url::Url>().ok()) {
            let (host, port) = (url.host_str(), url.port_or_known_default());
            proxies.route(Scheme::Https, host.unwrap_or_default(), port.unwrap_or_default())?;
        }
        Ok(Self::of(proxies.clone()))
    }

    fn of(proxies: Proxies) -> Option<Self> {
        matches!(proxies.https(), Some(Ok(_))).then_some(Self(proxies))
    }
}

/// `host:port`; never the password.
impl fmt::Display for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.https().and_then(Result::ok).map_or(Ok(()), |proxy| proxy.fmt(out))
    }
}

/// Returns the proxy through which a host is reached, if any.
pub(super) fn route<'b>(
    book: &'b RelayBook,
    host: &str,
    port: u16,
) -> Option<&'b homing_http::Proxy> {
    book.proxy.as_ref()?.0.route(Scheme::Https, host, port).ok()?
}

/// Connects to a host or alias, through the proxy if one applies. Errors are messages for the user.
pub(super) async fn reach(
    book: &Arc<RelayBook>,
    name: &str,
    port: u16,
) -> Result<Box<dyn Stream>, String> {
    let host = book.real_host(name);
    let reached = homing_http::connect(route(book, &host, port), &book.roots, &host, port);
    match tokio::time::timeout(limits::PROXY_TIMEOUT, reached).await {
        Ok(Ok(connection)) => Ok(connection.into_stream()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no connection within {:?}", limits::PROXY_TIMEOUT)),
    }
}

/// Starts the loopback proxy and returns its URL for iroh.
pub(super) async fn local_proxy(
    book: &Arc<RelayBook>,
    tasks: &Arc<Tasks>,
) -> Result<url::Url, TransportError> {
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let refused = |source| TransportError::Bind { addr, source };
    let listener = TcpListener::bind(addr).await.map_err(refused)?;
    let local = listener.local_addr().map_err(refused)?;
    let password = HEXLOWER.encode(&iroh::SecretKey::generate().to_bytes()[..16]);
    let user = format!("local_proxy:{password}");
    let expected = format!("Basic {}", BASE64.encode(user.as_bytes()));
    tasks.spawn(accept_clients(listener, book.clone(), expected));
    Ok(format!("http://{user}@{local}").parse().expect("an IP, a port and hexadecimal digits"))
}

async fn accept_clients(listener: TcpListener, book: Arc<RelayBook>, expected: String) {
    let handle = |mut client: TcpStream| {
        let (book, expected) = (book.clone(), expected.clone());
        async move {
            if let Err((status, reason)) = serve(&mut client, &book, &expected).await {
                tracing::debug!(error = reason, "cannot reach a relay through the proxy");
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
                client.write_all(answer.as_bytes()).await.ok();
            }
        }
    };
    let acceptor = Acceptor::new(limits::PROXY_CONNECTIONS_MAX, limits::PROXY_ACCEPT_BACKOFF);
    acceptor.serve(listener, handle).await;
}

async fn serve(
    client: &mut TcpStream,
    book: &Arc<RelayBook>,
    expected: &str,
) -> Result<(), (&'static str, String)> {
    let bad = |reason: &str| ("400 Bad Request", reason.to_owned());
    let head = tokio::time::timeout(limits::PROXY_TIMEOUT, head(client));
    let head = head.await.ok().flatten().ok_or_else(|| bad("no request"))?;
    let (host, port) = asked(&head, expected).ok_or_else(|| bad("the request is not from iroh"))?;
    if !book.knows(&host, port) {
        return Err(("403 Forbidden", format!("{host}:{port} is not a known relay")));
    }
    let mut relay = reach(book, &host, port).await.map_err(|reason| ("502 Bad Gateway", reason))?;
    if client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.is_ok() {
        // Both sides notice an error when their connection closes.
        copy_bidirectional(client, &mut relay).await.ok();
    }
    Ok(())
}

/// Reads the request header. A `CONNECT` client sends nothing more until it gets a response.
async fn head(client: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        if bytes.len() >= limits::PROXY_HEAD_BYTES_MAX
            || client.read_buf(&mut bytes).await.ok()? == 0
        {
            return None;
        }
    }
    String::from_utf8(bytes).ok()
}

/// Returns the host and port of a `CONNECT` with the right password.
fn asked(head: &str, expected: &str) -> Option<(String, u16)> {
    let mut lines = head.split("\r\n");
    let target = lines.next()?.strip_prefix("CONNECT ")?.split(' ').next()?;
    let is_right = |line: &str| {
        line.split_once(": ").is_some_and(|(name, value)| {
            name.eq_ignore_ascii_case("proxy-authorization") && value == expected
        })
    };
    lines.find(|line| is_right(line))?;
    let (host, port) = target.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_proxy_requires_its_password() {
        let head = "CONNECT p1.homing.invalid:443 HTTP/1.1\r\nProxy-Authorization: Basic x\r\n\r\n";
        assert_eq!(asked(head, "Basic x"), Some(("p1.homing.invalid".to_owned(), 443)));
        assert_eq!(asked(head, "Basic y"), None);
        assert_eq!(asked("GET / HTTP/1.1\r\n\r\n", "Basic x"), None);
    }
}
