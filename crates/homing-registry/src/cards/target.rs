//! Validates a URL for fetching, as far as that is possible without resolving its host.
//!
//! The URL must use `https` (or `http` if allowed) and an HTTP port, be of limited length, and have
//! no credentials. The WHATWG parser first normalises forms such as `http://2130706433/` and
//! `http://0x7f.1/` to IPv4 addresses. The fragment is dropped.

use std::net::IpAddr;

use url::{Host, Url};

use super::limits::URL_BYTES_MAX;

/// Ports above 1023 that browsers block (WHATWG Fetch §2.9).
const PORTS_BAD: &[u16] = &[
    1_719, 1_720, 1_723, 2_049, 3_659, 4_045, 4_190, 5_060, 5_061, 6_000, 6_566, 6_665, 6_666,
    6_667, 6_668, 6_669, 6_679, 6_697, 10_080,
];

/// A validated URL whose addresses have yet to be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    url: Url,
    port: u16,
}

impl Target {
    /// Parses and validates a URL.
    ///
    /// # Errors
    /// [`TargetError`] if it is invalid or not allowed.
    pub fn parse(text: &str, allow_http: bool) -> Result<Self, TargetError> {
        Self::of(None, text, allow_http)
    }

    /// Resolves and validates the target of a redirect.
    ///
    /// # Errors
    /// [`TargetError`]; a redirect from `https` to `http` is always refused.
    pub fn redirected(&self, location: &str, allow_http: bool) -> Result<Self, TargetError> {
        let next = Self::of(Some(&self.url), location, allow_http)?;
        if self.is_https() && !next.is_https() {
            return Err(TargetError::Downgrade);
        }
        Ok(next)
    }

    fn of(base: Option<&Url>, text: &str, allow_http: bool) -> Result<Self, TargetError> {
        if text.len() > URL_BYTES_MAX {
            return Err(TargetError::Url { why: format!("longer than {URL_BYTES_MAX} bytes") });
        }
        let url = Url::options().base_url(base).parse(text);
        let mut url = url.map_err(|e| TargetError::Url { why: e.to_string() })?;
        match url.scheme() {
            "https" => {}
            "http" if allow_http => {}
            other => return Err(TargetError::Scheme { got: other.chars().take(32).collect() }),
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(TargetError::Credentials);
        }
        let port = url.port_or_known_default().unwrap_or(0);
        let is_open = matches!(port, 80 | 443 | 1_024..) && !PORTS_BAD.contains(&port);
        if !is_open {
            return Err(TargetError::Port { port });
        }
        url.set_fragment(None);
        Ok(Self { url, port })
    }

    /// Returns whether the URL uses TLS.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Returns the explicit or default port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the host if it is an IP address.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self.url.host()? {
            Host::Ipv4(ip) => Some(ip.into()),
            Host::Ipv6(ip) => Some(ip.into()),
            Host::Domain(_) => None,
        }
    }

    /// Returns the host name or address, without brackets.
    #[must_use]
    pub fn host(&self) -> String {
        self.ip()
            .map_or_else(|| self.url.host_str().unwrap_or_default().to_owned(), |ip| ip.to_string())
    }

    /// Returns `host[:port]` for the `Host` header.
    #[must_use]
    pub fn authority(&self) -> String {
        let host = self.url.host_str().unwrap_or_default();
        self.url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
    }

    /// Returns the path and query.
    #[must_use]
    pub fn path(&self) -> String {
        let path = self.url.path();
        self.url.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
    }

    /// Returns the scheme, host and port (RFC 6454), as text.
    #[must_use]
    pub fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    /// Returns the normalised URL.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.url.as_str()
    }
}

/// The reason why a URL is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The text is not a valid absolute URL.
    #[error("invalid URL: {why}")]
    Url {
        /// A description of the problem.
        why: String,
    },
    /// The scheme is not allowed.
    #[error("cards are fetched over https, not {got}")]
    Scheme {
        /// The URL's scheme.
        got: String,
    },
    /// The URL contains a user name or password.
    #[error("URLs with credentials are not allowed")]
    Credentials,
    /// The port is blocked.
    #[error("port {port} is not allowed for HTTP")]
    Port {
        /// The URL's port.
        port: u16,
    },
    /// A redirect leads from `https` to `http`.
    #[error("redirects from https to http are not allowed")]
    Downgrade,
}
