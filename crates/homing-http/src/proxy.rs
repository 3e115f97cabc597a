//! Opens a connection, directly or through an HTTP proxy.
//!
//! Tunnels use `CONNECT` (RFC 9110 §9.3.6) and Basic authentication (RFC 7617).
//!
//! hyper-util's `Tunnel` is not used. It discards the bytes that arrive with the proxy's response,
//! such as an SSH server's greeting, and it does not report the status of a refusal.

use std::sync::Arc;
use std::{fmt, io};

use data_encoding::BASE64;
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use url::Url;

use crate::authorities::Authorities;
use crate::dial::{self, Dial, bare};
use crate::{Stream, client, tls};

/// An open connection.
#[derive(Debug)]
pub enum Connection {
    /// Straight to the host.
    Direct(TcpStream),
    /// Through a proxy.
    Tunnel(TokioIo<Upgraded>),
}

impl Connection {
    /// Returns the connection as a stream, whichever way it goes.
    #[must_use]
    pub fn into_stream(self) -> Box<dyn Stream> {
        match self {
            Self::Direct(tcp) => Box::new(tcp),
            Self::Tunnel(tunnel) => Box::new(tunnel),
        }
    }
}

/// The reason a URL does not name a usable proxy. It never contains the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyUrlError {
    /// The value is not a URL.
    #[error("invalid URL ({0})")]
    Syntax(url::ParseError),
    /// The proxy does not speak HTTP.
    #[error("{0}:// proxies are not supported; use http:// or https://")]
    Scheme(String),
}

/// The reason a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The direct connection failed.
    #[error(transparent)]
    Direct(io::Error),
    /// The connection to the proxy failed.
    #[error("the proxy {proxy} cannot be reached: {error}")]
    Unreachable {
        /// The proxy and the variable that names it.
        proxy: String,
        /// The cause.
        error: io::Error,
    },
    /// The proxy needs credentials, and its URL has none.
    #[error(
        "the proxy {0} asks for a user name and password (407): HTTPS_PROXY=http://USER:PASSWORD@{0}"
    )]
    NoCredentials(String),
    /// The proxy does not accept the credentials.
    #[error("the proxy {0} rejected this user name and password (407)")]
    WrongCredentials(String),
    /// The proxy declined to open the tunnel.
    #[error("the proxy {proxy} refused to connect to {target}: {status}")]
    Refused {
        /// The proxy and the variable that names it.
        proxy: String,
        /// The host and port that were requested.
        target: String,
        /// The proxy's answer.
        status: StatusCode,
    },
}

/// An HTTP proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// The URL without the user name and password.
    url: Url,
    /// The value of `Proxy-Authorization`.
    credentials: Option<HeaderValue>,
    variable: Option<String>,
}

/// Connects to a host through `proxy`, or directly if there is none.
///
/// # Errors
/// See [`ConnectError`]. The caller sets the timeout.
pub async fn connect(
    proxy: Option<&Proxy>,
    authorities: &Arc<Authorities>,
    host: &str,
    port: u16,
) -> Result<Connection, ConnectError> {
    match proxy {
        Some(proxy) => {
            let tcp = proxy.dial(Dial::keeping_addresses()).await?;
            proxy.tunnel(tcp, authorities, bare(host), port).await.map(Connection::Tunnel)
        }
        None => dial::tcp(host, port).await.map(Connection::Direct).map_err(ConnectError::Direct),
    }
}

impl Proxy {
    /// Parses `[http://][USER:PASSWORD@]HOST[:PORT]`, or the same with `https://`.
    ///
    /// # Errors
    /// See [`ProxyUrlError`].
    pub fn parse(text: &str) -> Result<Self, ProxyUrlError> {
        let full = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
        let url: Url = full.parse().map_err(ProxyUrlError::Syntax)?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(ProxyUrlError::Scheme(url.scheme().to_owned()));
        }
        let credentials = (!url.username().is_empty()).then(|| {
            let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let encoded = BASE64.encode(&percent_decode_str(&pair).collect::<Vec<u8>>());
            HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 is printable")
        });
        let url = url.origin().ascii_serialization().parse().map_err(ProxyUrlError::Syntax)?;
        Ok(Self { url, credentials, variable: None })
    }

    pub(crate) fn named_by(self, variable: String) -> Self {
        Self { variable: Some(variable), ..self }
    }

    pub(crate) fn for_reqwest(&self) -> reqwest::Proxy {
        let proxy = reqwest::Proxy::all(self.url.clone()).expect("an HTTP URL with a host");
        self.credentials.iter().cloned().fold(proxy, reqwest::Proxy::custom_http_auth)
    }

    fn address(&self) -> (&str, u16) {
        let port = self.url.port_or_known_default();
        self.url.host_str().zip(port).expect("an HTTP URL has a host and a port")
    }

    /// Names the proxy and its variable.
    fn describe(&self) -> String {
        self.variable.as_ref().map_or(self.to_string(), |name| format!("{self} (from {name})"))
    }

    fn unreachable(&self, error: io::Error) -> ConnectError {
        ConnectError::Unreachable { proxy: self.describe(), error }
    }

    /// Returns the proxy's host name or IP address.
    #[must_use]
    pub fn host(&self) -> &str {
        bare(self.address().0)
    }

    /// Returns the proxy's port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address().1
    }

    /// Opens a TCP connection to the proxy.
    ///
    /// # Errors
    /// [`ConnectError::Unreachable`].
    pub async fn dial(&self, dial: Dial) -> Result<TcpStream, ConnectError> {
        let (host, port) = self.address();
        dial.tcp(host, port).await.map_err(|error| self.unreachable(error))
    }

    /// Asks for a tunnel to a host, on a connection from [`Proxy::dial`].
    ///
    /// # Errors
    /// See [`ConnectError`]. The caller sets the timeout.
    pub async fn tunnel(
        &self,
        tcp: TcpStream,
        authorities: &Arc<Authorities>,
        host: &str,
        port: u16,
    ) -> Result<TokioIo<Upgraded>, ConnectError> {
        let broken = |error: hyper::Error| self.unreachable(io::Error::other(error));
        let target =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut request = Request::connect(&target).header(HOST, &target);
        if let Some(credentials) = &self.credentials {
            request = request.header(PROXY_AUTHORIZATION, credentials);
        }
        let request = request.body(Empty::<Bytes>::new());
        let request = request.map_err(|error| ConnectError::Direct(io::Error::other(error)))?;
        let stream = self.secure(tcp, authorities).await?;
        let answer = client::send(stream, request).await.map_err(broken)?;
        match answer.status() {
            status if status.is_success() => {
                hyper::upgrade::on(answer).await.map(TokioIo::new).map_err(broken)
            }
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => Err(match self.credentials {
                Some(_) => ConnectError::WrongCredentials(self.describe()),
                None => ConnectError::NoCredentials(self.to_string()),
            }),
            status => Err(ConnectError::Refused { proxy: self.describe(), target, status }),
        }
    }

    /// Returns the value of `Proxy-Authorization`, if the proxy's URL has a user name.
    #[must_use]
    pub fn credentials(&self) -> Option<&HeaderValue> {
        self.credentials.as_ref()
    }

    /// Connects to the proxy itself.
    ///
    /// # Errors
    /// [`ConnectError::Unreachable`]. The caller sets the timeout.
    pub async fn open(
        &self,
        authorities: &Arc<Authorities>,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        self.secure(self.dial(Dial::keeping_addresses()).await?, authorities).await
    }

    async fn secure(
        &self,
        tcp: TcpStream,
        authorities: &Arc<Authorities>,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        if self.url.scheme() == "http" {
            return Ok(Box::new(tcp));
        }
        let config = Arc::new(tls::client_config(authorities.clone(), &[]));
        let secured = tls::connect(config, self.host(), tcp).await;
        Ok(Box::new(secured.map_err(|error| self.unreachable(error))?))
    }
}

/// `host:port`; never the password.
impl fmt::Display for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (host, port) = self.address();
        write!(out, "{host}:{port}")
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Proxy({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_come_from_the_url_decoded_and_are_never_shown() {
        let proxy = Proxy::parse("http://me%40corp:s%3Acret@proxy.example:3128").unwrap();
        let expected = format!("Basic {}", BASE64.encode(b"me@corp:s:cret"));
        assert_eq!(proxy.credentials.as_ref().unwrap(), &expected);
        assert_eq!(format!("{proxy} {proxy:?}"), "proxy.example:3128 Proxy(proxy.example:3128)");
    }

    #[test]
    fn an_invalid_proxy_url_is_refused_with_a_reason() {
        assert_eq!(Proxy::parse("socks5://p:1080"), Err(ProxyUrlError::Scheme("socks5".into())));
        assert!(Proxy::parse("http://").is_err());
    }
}
