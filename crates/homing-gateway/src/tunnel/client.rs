//! A tunnel's client as the HTTP server sees it.
//!
//! hyper takes every end of input for a cancellation, or none. As in a tunnel of plain bytes, a
//! client that half-closes must get its response, and one that closes must cancel its request.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll, ready};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

use crate::limits::{CLOSE_PROBE_PERIOD, CLOSE_PROBES_MAX};
use crate::mesh::MeshStream;
use crate::serve::Gateway;

pub(super) struct TunnelClient {
    socket: Box<dyn MeshStream>,
    /// What was read in order to detect the protocol.
    first: Bytes,
    /// Held by the connection, and by each request until its response has ended.
    gateway: Weak<Gateway>,
    /// Lets the tunnel and an upgraded connection, which has its own task, end together.
    tunnel: oneshot::Sender<()>,
    next_probe: Option<Pin<Box<Sleep>>>,
    /// The checks for a full close since the last write.
    probes: u32,
}

impl TunnelClient {
    pub(super) fn new(
        socket: Box<dyn MeshStream>,
        first: Vec<u8>,
        gateway: Weak<Gateway>,
        tunnel: oneshot::Sender<()>,
    ) -> Self {
        Self { socket, first: first.into(), gateway, tunnel, next_probe: None, probes: 0 }
    }

    /// Holds the end of the input back while the client waits for a response.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.gateway.strong_count() > 1 {
            if let Some(probe) = &mut self.next_probe {
                ready!(probe.as_mut().poll(cx));
            }
            if self.probes >= CLOSE_PROBES_MAX || self.socket.has_closed() {
                break;
            }
            self.probes += 1;
            self.next_probe = Some(Box::pin(sleep(CLOSE_PROBE_PERIOD)));
        }
        Poll::Ready(())
    }
}

#[async_trait]
impl MeshStream for TunnelClient {
    fn abort(&mut self) {
        self.socket.abort();
    }

    async fn deliver(&mut self) {
        self.socket.deliver().await;
    }

    fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.socket.ends()
    }
}

impl AsyncRead for TunnelClient {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.tunnel.poll_closed(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let room = buffer.remaining();
        if !self.first.is_empty() {
            let count = room.min(self.first.len());
            buffer.put_slice(&self.first.split_to(count));
            return Poll::Ready(Ok(()));
        }
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        if buffer.remaining() == room {
            ready!(self.poll_end(cx));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelClient {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.probes = 0;
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
