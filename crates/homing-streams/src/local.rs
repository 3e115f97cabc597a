//! Connects a peer's stream to a local socket.
//!
//! A TCP socket normally sends FIN even if its process is killed (RFC 9293 §3.6). It is therefore
//! set to reset on close until its output is complete, so that truncated data never looks
//! complete. Unix sockets have no equivalent.

use std::io::{self, Cursor};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use homing_api::ApiError;
use homing_os::{boxed, linger};
use rustix::net::{AddressFamily, RecvFlags, SocketType, getsockname, recv, sockopt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest, Ready};
use tokio::net::{TcpStream, UnixStream, tcp};
use tokio::sync::oneshot;

use crate::streams::{LocalKind, Stream};

/// The TCP keepalive period. On the wire, only a probe tells a closed client from a half-closed one.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connected socket.
#[derive(Debug)]
pub enum Local {
    /// A connection to a program over TCP.
    Tcp(TcpStream),
    /// A connection to a program over a Unix domain socket.
    Unix(UnixStream),
    /// A socket pair. The client's end is held open so that its death is not an end of file.
    Pair {
        /// The end that the daemon reads and writes.
        socket: UnixStream,
        /// A copy of the client's end, which is only held open.
        _client_end: OwnedFd,
    },
}

type Reader<'a> = Box<dyn AsyncRead + Send + Unpin + 'a>;
type Writer<'a> = Box<dyn AsyncWrite + Send + Unpin + 'a>;

impl Local {
    /// Adopts a socket that another process has connected.
    ///
    /// # Errors
    /// If it is not a stream socket.
    pub fn of(socket: OwnedFd, client_end: Option<OwnedFd>) -> io::Result<Self> {
        if sockopt::socket_type(&socket)? != SocketType::STREAM {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a stream socket"));
        }
        if getsockname(&socket)?.address_family() == AddressFamily::UNIX {
            let stream = std::os::unix::net::UnixStream::from(socket);
            stream.set_nonblocking(true)?;
            return UnixStream::from_std(stream).map(|socket| match client_end {
                Some(end) => Local::Pair { socket, _client_end: end },
                None => Local::Unix(socket),
            });
        }
        let stream = std::net::TcpStream::from(socket);
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream).map(Local::Tcp)
    }

    /// Reads into `buffer` and returns the number of bytes, which is 0 at the end of the input.
    pub async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.halves().0.read(buffer).await
    }

    /// Writes all of `bytes`, waiting while the socket is full.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.halves().1.write_all(bytes).await
    }

    /// Waits for input that has not been inspected, or for its end.
    pub(crate) async fn readable(&self) -> io::Result<Ready> {
        match self {
            Local::Tcp(stream) => stream.ready(Interest::READABLE).await,
            Local::Unix(stream) | Local::Pair { socket: stream, .. } => {
                stream.ready(Interest::READABLE).await
            }
        }
    }

    /// Calls `inspect`, which returns whether it has seen all of the input. If so, the socket is
    /// not readable until more arrives.
    pub(crate) fn inspect_input(
        &self,
        inspect: impl FnOnce() -> io::Result<bool>,
    ) -> io::Result<()> {
        let read = || if inspect()? { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) };
        let inspected = match self {
            Local::Tcp(stream) => stream.try_io(Interest::READABLE, read),
            Local::Unix(stream) | Local::Pair { socket: stream, .. } => {
                stream.try_io(Interest::READABLE, read)
            }
        };
        match inspected {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            other => other,
        }
    }

    /// Returns whether bytes are waiting to be read.
    pub fn has_input(&self) -> bool {
        recv(self, &mut [0_u8; 1], RecvFlags::PEEK).is_ok_and(|(count, _)| count > 0)
    }

    /// Returns whether this is a TCP socket that has been reset. Its input can still be read.
    pub(crate) fn is_reset(&self) -> bool {
        matches!(self, Local::Tcp(stream) if stream.peer_addr().is_err())
    }

    /// Borrows both halves. An owned write half would send FIN when dropped.
    fn halves(&mut self) -> (Reader<'_>, Writer<'_>) {
        match self {
            Local::Tcp(stream) => {
                let (from, to) = stream.split();
                (Box::new(from), Box::new(TcpOutput(to)))
            }
            Local::Unix(stream) | Local::Pair { socket: stream, .. } => {
                let (from, to) = stream.split();
                (Box::new(from), Box::new(to))
            }
        }
    }

    /// Sets whether closing sends RST instead of FIN (RFC 9293 §3.10.4).
    pub fn reset_on_close(&self, resets: bool) {
        if let Local::Tcp(stream) = self {
            sockopt::set_socket_linger(stream, resets.then_some(Duration::ZERO)).ok();
        }
    }
}

impl AsFd for Local {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Local::Tcp(stream) => stream.as_fd(),
            Local::Unix(stream) | Local::Pair { socket: stream, .. } => stream.as_fd(),
        }
    }
}

/// Clears the reset before it ends the output. macOS refuses options once both directions have
/// ended, and the reset would then discard what a slow reader has yet to receive.
struct TcpOutput<'a>(tcp::WriteHalf<'a>);

impl AsyncWrite for TcpOutput<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket: &TcpStream = self.0.as_ref();
        sockopt::set_socket_linger(socket, None).ok();
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// Fails writes once the program has released its socket pair. Linux does that when the program
/// shuts down its input, but macOS goes on accepting bytes, and drops them.
struct UntilReleased<'a> {
    output: Writer<'a>,
    release: oneshot::Receiver<()>,
}

impl AsyncWrite for UntilReleased<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.release.is_terminated() || Pin::new(&mut self.release).poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.output).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_shutdown(cx)
    }
}

impl Stream {
    /// Works like [`Stream::carry`], but resets the socket on failure. `prefix` holds bytes already
    /// read from it.
    #[boxed]
    pub async fn carry_over(self, local: Local, prefix: Vec<u8>) -> Result<(), ApiError> {
        self.carry_releasable(local, prefix, None).await
    }

    /// Works like [`Stream::carry_over`]. `release` says when the program has stopped reading.
    #[boxed]
    pub async fn carry_releasable(
        mut self,
        mut local: Local,
        prefix: Vec<u8>,
        release: Option<oneshot::Receiver<()>>,
    ) -> Result<(), ApiError> {
        // Until the output is complete, a close must not look like its end.
        local.reset_on_close(true);
        let kind = match &local {
            Local::Tcp(socket) => {
                sockopt::set_socket_keepalive(socket, true).ok();
                sockopt::set_tcp_keepidle(socket, KEEPALIVE).ok();
                // An earlier read or write may have taken the error.
                if local.is_reset()
                    && !matches!(socket.take_error(), Ok(Some(error)) if linger::follows_end(&error))
                {
                    self.on_local_reset();
                }
                LocalKind::Tcp(socket.peer_addr().ok().zip(socket.local_addr().ok()))
            }
            Local::Unix(_) => LocalKind::Pipe,
            Local::Pair { .. } => LocalKind::Process,
        };

        let (from, mut to) = local.halves();
        if let (LocalKind::Process, Some(release)) = (kind, release) {
            to = Box::new(UntilReleased { output: to, release });
        }
        let ended = self.transfer(kind, Cursor::new(prefix).chain(from), to).await;

        local.reset_on_close(ended.is_err());

        // The reset would discard what the peer's program wrote before it failed, so that has to
        // leave the socket's queue first.
        if ended.is_err()
            && self.has_peer_failed()
            && let Local::Tcp(socket) = &mut local
        {
            tokio::select! {
                biased;
                () = self.severed() => {}
                () = linger::deliver(socket) => {}
            }
        }
        ended
    }
}
