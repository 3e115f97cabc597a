//! Tells the host names that a web site can have from those that only this machine or its peers have.
//!
//! A site can point its own name at loopback (DNS rebinding). Its requests then look like those of a
//! local page, except for their `Host`.

use std::net::IpAddr;

use hyper::http::uri::Authority;

use crate::target::ZONE;

/// Domains in which nobody can register a name.
const PRIVATE_DOMAINS: [&str; 6] =
    [ZONE, "localhost", "docker.internal", "containers.internal", "svc", "cluster.local"];

/// Returns whether the value of a `Host` header is a name that a web site could have.
#[must_use]
pub fn is_public_host(host: &str) -> bool {
    // Browsers accept some names that do not parse here, but a public name always has a dot.
    Site::parse(host).map_or(host.contains('.'), |site| site.is_public())
}

/// A host and its port.
#[derive(Debug, PartialEq, Eq)]
pub struct Site {
    /// In lower case and without brackets.
    host: String,
    /// `None` for a default port.
    pub port: Option<u16>,
}

impl Site {
    /// Parses an authority that names no user.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let authority: Authority = text.parse().ok().filter(|_| !text.contains('@'))?;
        let host = authority.host().trim_matches(['[', ']']).trim_end_matches('.');
        let port = authority.port_u16().filter(|port| ![80, 443].contains(port));
        Some(Self { host: host.to_ascii_lowercase(), port })
    }

    /// Returns the host's address, if it is written as one.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns whether the host is a name below `domain`.
    #[must_use]
    pub fn is_in(&self, domain: &str) -> bool {
        self.host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'))
    }

    /// Returns whether the host is `localhost` or a loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Returns whether the host may be an agent's name or address.
    #[must_use]
    pub fn is_agent(&self) -> bool {
        self.is_in(ZONE) || matches!(self.ip(), Some(IpAddr::V6(ip)) if ip.is_unique_local())
    }

    fn is_public(&self) -> bool {
        self.host.contains('.')
            && !PRIVATE_DOMAINS.iter().any(|domain| self.is_in(domain))
            && self.ip().is_none()
    }
}
