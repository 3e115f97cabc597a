//! The loopback socket at which iroh finds the detour to one peer.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use iroh::endpoint::{Connection, Path, PathList};
use iroh::{EndpointId, TransportAddr};
use rustix::net::{AddressFamily, SocketType, sockopt};
use tokio::net::UdpSocket;

use super::wire::{Frame, PACKETS_PER_FRAME_MAX};
use crate::batch_socket::{BATCH_BYTES, BatchSocket};

/// Entries use this many ports, from this one on. Systems hand out higher ones by themselves.
const PORTS: u16 = 16_384;

/// Returns the address at which any node binds its entry for `endpoint`.
pub(crate) fn address(endpoint: EndpointId) -> SocketAddr {
    let [high, low, ..] = *endpoint.as_bytes();
    SocketAddr::from((Ipv4Addr::LOCALHOST, PORTS + u16::from_be_bytes([high, low]) % PORTS))
}

/// Returns whether a path of a connection passes no relay. iroh takes a detour for such a path.
#[must_use]
pub fn is_direct(connection: &Connection, path: &Path<'_>) -> bool {
    matches!(path.remote_addr(), TransportAddr::Ip(it) if *it != address(connection.remote_id()))
}

/// Returns a connection's first direct path with its remote address, whether or not it is in use.
pub(crate) fn first_direct<'a>(
    connection: &Connection,
    paths: &'a PathList<'_>,
) -> Option<(Path<'a>, SocketAddr)> {
    let path = paths.iter().find(|it| is_direct(connection, it))?;
    let TransportAddr::Ip(address) = *path.remote_addr() else { return None };
    Some((path, address))
}

pub(super) struct Entry {
    socket: BatchSocket,
}

impl Entry {
    /// Binds the entry for `endpoint`. `door` is iroh's local address.
    pub(super) fn bind(endpoint: EndpointId, door: SocketAddr) -> io::Result<Self> {
        let socket = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None)?;
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        // Several daemons on a host may need the same entry. Each connects it to its own door, by
        // which the system tells them apart.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        sockopt::set_socket_reuseport(&socket, cfg!(not(target_os = "linux")))?;
        rustix::net::bind(&socket, &address(endpoint))?;
        let socket = std::net::UdpSocket::from(socket);
        socket.connect(door)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket: BatchSocket::new(UdpSocket::from_std(socket)?)? })
    }

    /// Passes the peer's packets to iroh, or drops them as a router would.
    pub(super) fn deliver(&self, stride: u16, bytes: &[u8]) {
        for packet in bytes.chunks(stride.into()) {
            rustix::net::send(&self.socket.socket, packet, rustix::net::SendFlags::empty()).ok();
        }
    }

    /// Passes iroh's packets to `send`, until the socket fails.
    pub(super) async fn forward(&self, send: impl Fn(Frame<'_>)) -> io::Error {
        let mut buffer = vec![0; BATCH_BYTES];
        loop {
            let batch = match self.socket.recv(&mut buffer).await {
                Ok(batch) => batch,
                // iroh closes its socket for a moment when the network changes.
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => continue,
                Err(error) => return error,
            };
            let stride = batch.stride.max(1);
            for bytes in buffer[..batch.len].chunks(stride * PACKETS_PER_FRAME_MAX) {
                send(Frame::Packets { stride: stride as u16, bytes });
            }
        }
    }
}
