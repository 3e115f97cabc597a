//! The local addresses and the services of peers, as users write them.
//!
//! ```text
//! 8080 · 192.0.2.1:8080 · [::1]:8080 · localhost:8080      TCP; without a host 127.0.0.1
//! unix:/run/db.sock                                        a Unix socket
//! udp:53 · udp:[::1]:53                                    UDP
//! agent-b/mcp · fd3a::1/22 · agent-b:mcp · [fd3a::1]:22    a service of a peer
//! ```

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::str::FromStr;

use homing_types::Service;

use crate::{ApiError, Code};

const LOOPBACK: &str = "127.0.0.1";

/// A TCP, UDP or Unix socket address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalAddress {
    /// A TCP port.
    Tcp(Host),
    /// A Unix domain socket.
    Unix(PathBuf),
    /// A UDP port.
    Udp(Host),
}

/// A host and port. The host defaults to loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// An IP address or a name.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl FromStr for LocalAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("unix", "")) => Err("unix: needs a path, as in unix:/run/db.sock".into()),
            Some(("unix", path)) => Ok(LocalAddress::Unix(path.into())),
            Some(("udp", rest)) => rest.parse().map(LocalAddress::Udp),
            Some(("tcp", rest)) => rest.parse().map(LocalAddress::Tcp),
            _ => text.parse().map(LocalAddress::Tcp),
        }
    }
}

impl LocalAddress {
    /// Returns whether it is a port that only this machine can reach.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        let (Self::Tcp(at) | Self::Udp(at)) = self else { return false };
        at.host == "localhost" || at.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, port) = match text.rsplit_once(':') {
            None => (LOOPBACK, text),
            Some((host, port)) => (unbracketed(host)?, port),
        };
        let port = port.parse().map_err(|_| {
            format!("{port:?} is not a valid port; use PORT, HOST:PORT, unix:/path or udp:PORT")
        })?;
        Ok(Host { host: host.to_owned(), port })
    }
}

fn unbracketed(host: &str) -> Result<&str, String> {
    let inner = host.strip_circumfix('[', ']');
    match inner {
        Some(inner) => Ok(inner),
        None if host.is_empty() => Err("a host is missing before the colon".into()),
        None if host.contains("::") || host.parse::<Ipv6Addr>().is_ok() => {
            Err(format!("an IPv6 address needs brackets: [{host}]:PORT"))
        }
        None if host.contains(':') => {
            Err(format!("{host:?} is not a host; write PEER/SERVICE as an argument of its own"))
        }
        None => Ok(host),
    }
}

/// Puts an IPv6 address in brackets, so that a port or service can follow it.
fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", bracketed(&self.host), self.port)
    }
}

impl fmt::Display for LocalAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LocalAddress::Tcp(host) => host.fmt(f),
            LocalAddress::Unix(path) => write!(f, "unix:{}", path.display()),
            LocalAddress::Udp(host) => write!(f, "udp:{host}"),
        }
    }
}

/// A parsed `PEER/SERVICE` argument, or `PEER:SERVICE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerService {
    /// A name, an address, a node ID or a tag.
    pub peer: String,
    /// Its service.
    pub service: Service,
}

impl PeerService {
    /// Reads `PEER/SERVICE` from one argument, or from two. `default` is for a peer alone.
    ///
    /// # Errors
    /// `usage` if the service is missing, invalid or given twice.
    pub fn of(
        peer: &str,
        service: Option<&Service>,
        default: Option<&str>,
    ) -> Result<Self, ApiError> {
        let parsed = match (peer.contains('/'), service.map(Service::as_str).or(default)) {
            (true, _) if service.is_some() => Err("the service is given twice".to_owned()),
            (true, _) => peer.parse(),
            (false, Some(service)) => format!("{peer}/{service}").parse(),
            (false, None) => Err("the service is missing".to_owned()),
        };
        parsed.map_err(|why| {
            ApiError::new(Code::Usage, why).hint("write PEER/SERVICE, as in agent-b/web")
        })
    }
}

impl FromStr for PeerService {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (peer, service) = match (text.rsplit_once('/'), text.rsplit_once(':')) {
            (Some((peer, service)), _) if !peer.is_empty() => (peer, service),
            (None, Some((tag, service))) if tag.to_lowercase().starts_with("tag:") => {
                (tag, service)
            }
            (None, Some((peer, service))) => (unbracketed(peer)?, service),
            _ => return Err("use PEER/SERVICE, as in agent-b/8080".to_owned()),
        };
        let service = service.parse().map_err(|e| format!("{service:?}: {e}"))?;
        Ok(Self { peer: peer.to_owned(), service })
    }
}

impl fmt::Display for PeerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.peer, self.service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_loopback_unless_written_out() {
        let shown = |text: &str| text.parse::<LocalAddress>().map(|p| p.to_string());
        for (text, expected) in [
            ("8080", "127.0.0.1:8080"),
            ("0.0.0.0:0", "0.0.0.0:0"),
            ("[::1]:8080", "[::1]:8080"),
            ("localhost:1", "localhost:1"),
            ("unix:/run/db.sock", "unix:/run/db.sock"),
            ("udp:53", "udp:127.0.0.1:53"),
            ("udp:[::]:53", "udp:[::]:53"),
        ] {
            assert_eq!(shown(text).as_deref(), Ok(expected), "{text}");
        }
        for bad in ["", "http", "::1:80", "65536", ":80", "unix:", "udp:", "1.2.3.4", "[::1]"] {
            assert!(shown(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_service_of_a_peer_reads_back_with_every_kind_of_address() {
        for (released, text) in [
            ("agent-b:8080", "agent-b/8080"),
            ("[fd3a::1]:mcp", "fd3a::1/mcp"),
            ("tag:db.lab:5432", "tag:db.lab/5432"),
        ] {
            assert_eq!(released.parse::<PeerService>().unwrap().to_string(), text);
            assert_eq!(released.parse::<PeerService>(), text.parse());
        }
        for bad in ["agent-b", "agent-b:", ":22", "fd3a::1:22", "a:B_C"] {
            assert!(bad.parse::<PeerService>().is_err(), "{bad}");
        }
    }
}
