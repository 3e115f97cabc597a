//! Parses, binds and connects the addresses given on the command line.
//!
//! ```text
//! 8080 · 192.0.2.1:8080 · [::1]:8080 · localhost:8080      TCP; without a host 127.0.0.1
//! unix:/run/db.sock                                        a Unix socket
//! udp:53 · udp:[::1]:53                                    UDP
//! agent-b/mcp · fd3a::1/22 · agent-b:mcp · [fd3a::1]:22    a service of a peer
//! ```

use std::fmt;
use std::io;
use std::net::Ipv6Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use homing_api::{ApiError, Code, unix_socket};
use homing_os::own_file::OwnFile;
use homing_os::spelling::is_tag;
use homing_types::Service;
use tokio::net::{UdpSocket, UnixListener};

use super::socket::Socket;

const LOOPBACK: &str = "127.0.0.1";

/// A TCP, UDP or Unix socket address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocalAddress {
    Tcp(Host),
    Unix(PathBuf),
    Udp(Host),
}

/// A host and port. The host defaults to loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) host: String,
    pub(crate) port: u16,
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

impl Host {
    fn pair(&self) -> (&str, u16) {
        (&self.host, self.port)
    }

    pub(crate) async fn bind_udp(&self) -> Result<UdpSocket, ApiError> {
        UdpSocket::bind(self.pair()).await.map_err(|e| cannot_bind(&format!("udp:{self}"), &e))
    }

    pub(crate) async fn connect_udp(&self) -> io::Result<UdpSocket> {
        let mut failed = io::Error::from(io::ErrorKind::NotFound);
        for to in tokio::net::lookup_host(self.pair()).await? {
            let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let socket = UdpSocket::bind(any).await?;
            match socket.connect(to).await {
                Ok(()) => return Ok(socket),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }
}

/// A listening TCP or Unix socket. It is not registered with the runtime, so connections that the
/// daemon accepts do not wake this process.
#[derive(Debug)]
pub(crate) struct LocalListener {
    pub(crate) socket: OwnedFd,
    /// The bound address, including an automatically chosen port.
    pub(crate) place: String,
    file: Option<OwnFile>,
}

impl LocalAddress {
    /// Starts listening. A Unix socket is private to this user and replaces a stale one.
    pub(crate) async fn bind(&self) -> Result<LocalListener, ApiError> {
        let cannot = |e: io::Error| cannot_bind(&self.to_string(), &e);
        match self {
            LocalAddress::Tcp(host) => {
                let bound = homing_gateway::listen(host.pair()).await.map_err(cannot)?;
                let place = bound.local_addr().map_err(cannot)?.to_string();
                let socket = bound.into_std().map_err(cannot)?.into();
                Ok(LocalListener { socket, place, file: None })
            }
            LocalAddress::Unix(path) => {
                clear_stale(path).map_err(cannot)?;
                let mask = nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o177));
                let bound = UnixListener::bind(path);
                nix::sys::stat::umask(mask);
                let socket = bound.and_then(UnixListener::into_std).map_err(cannot)?.into();
                let file = Some(OwnFile::at(path).map_err(cannot)?);
                Ok(LocalListener { socket, place: self.to_string(), file })
            }
            LocalAddress::Udp(_) => {
                Err(ApiError::new(Code::Usage, format!("{self} does not accept connections")))
            }
        }
    }

    pub(crate) async fn connect(&self) -> Result<Socket, ApiError> {
        let connected = match self {
            LocalAddress::Tcp(host) => {
                homing_http::dial::tcp(&host.host, host.port).await.map(Socket::tcp)
            }
            LocalAddress::Unix(path) => unix_socket::connect(path).await.map(Socket::Unix),
            LocalAddress::Udp(_) => Err(io::Error::from(io::ErrorKind::Unsupported)),
        };
        connected.map_err(|e| {
            ApiError::new(Code::TargetDown, format!("nothing is listening on {self}"))
                .why(e.to_string())
                .hint("start the program, or pass a different address to --to")
        })
    }
}

/// Removes a socket file that has no listener.
fn clear_stale(path: &Path) -> io::Result<()> {
    let is_socket = path.symlink_metadata().is_ok_and(|m| m.file_type().is_socket());
    match is_socket && unix_socket::is_bound(path) == Some(false) {
        true => std::fs::remove_file(path),
        false => Ok(()),
    }
}

fn cannot_bind(place: &str, error: &io::Error) -> ApiError {
    let code = match error.kind() {
        io::ErrorKind::AddrInUse => Code::PortInUse,
        io::ErrorKind::PermissionDenied => Code::PermissionDenied,
        _ => Code::Usage,
    };
    ApiError::new(code, format!("cannot listen on {place}"))
        .why(error.to_string())
        .hint("choose another port; 0 picks a free one")
}

impl Drop for LocalListener {
    /// Frees the address at once, although the daemon may still have a copy of the socket.
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            file.remove();
        } else {
            let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Read);
        }
    }
}

/// A parsed `PEER/SERVICE` argument, or `PEER:SERVICE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerService {
    pub(crate) peer: String,
    pub(crate) service: Service,
}

impl PeerService {
    /// Reads `PEER/SERVICE` from one argument, or from two. `default` is for a peer alone.
    pub(crate) fn of(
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
            (None, Some((tag, service))) if is_tag(tag) && !tag.starts_with('[') => (tag, service),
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
