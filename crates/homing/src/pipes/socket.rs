//! A connected local socket, used by a session or handed to the daemon.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use homing_streams::local::Local;
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Socket {
    pub(crate) fn tcp(stream: TcpStream) -> Self {
        // Nagle's algorithm delays interactive traffic, and bulk writes are large anyway.
        let _ = stream.set_nodelay(true);
        let socket = Socket::Tcp(stream);
        // Set until a clean end, so the program sees an error even if this process is killed.
        socket.reset_on_close(true);
        socket
    }

    /// Sets whether closing sends RST instead of FIN (RFC 9293 §3.10.4). Unix sockets cannot reset.
    pub(crate) fn reset_on_close(&self, reset: bool) {
        if let Socket::Tcp(stream) = self {
            let _ = set_socket_linger(stream, reset.then_some(Duration::ZERO));
        }
    }

    /// Deregisters the socket from the runtime, so that its traffic does not wake this process.
    pub(crate) fn into_idle(self) -> io::Result<OwnedFd> {
        Ok(match self {
            Socket::Tcp(stream) => stream.into_std()?.into(),
            Socket::Unix(stream) => stream.into_std()?.into(),
        })
    }
}

impl From<Local> for Socket {
    fn from(local: Local) -> Self {
        match local {
            Local::Tcp(stream) => Socket::Tcp(stream),
            Local::Unix(stream) | Local::Pair { socket: stream, .. } => Socket::Unix(stream),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Socket::Unix(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Socket::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The output is complete, and macOS refuses options once the input has ended too.
        self.reset_on_close(false);
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Socket::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
