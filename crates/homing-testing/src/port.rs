//! A loopback port that no other test can be given.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{self, AddressFamily, SocketType};

/// Opens an IPv4 socket that is neither bound nor connected, and that no child process inherits.
#[must_use]
pub fn tcp_socket() -> OwnedFd {
    let (family, kind) = (AddressFamily::INET, SocketType::STREAM);
    #[cfg(target_os = "linux")]
    let socket = net::socket_with(family, kind, net::SocketFlags::CLOEXEC, None);
    // Unlike the original, the duplicate is closed by `exec`.
    #[cfg(not(target_os = "linux"))]
    let socket = net::socket(family, kind, None).unwrap().try_clone();
    socket.unwrap()
}

/// A TCP port that is bound but not listening, so connections to it are refused.
///
/// A server that sets `SO_REUSEADDR` can still listen on it. A port that is bound and released
/// instead may be given to a concurrent test in the meantime.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    /// macOS would neither refuse connections nor share the port. It hands out ports in turn, so
    /// there the port is released.
    _socket: Option<OwnedFd>,
}

impl ReservedPort {
    /// Reserves a free port until the value is dropped.
    #[must_use]
    pub fn any() -> Self {
        let socket = tcp_socket();
        net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
        // Set after binding, so that the kernel does not pick a port that is being shared.
        net::sockopt::set_socket_reuseaddr(&socket, true).unwrap();
        let address = net::getsockname(&socket).unwrap().try_into().unwrap();
        Self { address, _socket: cfg!(target_os = "linux").then_some(socket) }
    }

    /// Returns the address, such as `127.0.0.1:40123`.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_are_refused_until_a_server_listens() {
        let port = ReservedPort::any();
        let refusal = TcpStream::connect(port.address()).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
        let _server = TcpListener::bind(port.address()).unwrap();
        TcpStream::connect(port.address()).unwrap();
    }
}
