//! Withholds a caller's MCP roots from a command, as [`super::roots`] does for HTTP requests.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use homing_api::exposures::Mode;
use homing_api::{ApiError, Code};
use homing_mcp::observe::roots::{RootsFilter, Unfit};
use hyper::body::{Buf, Bytes};
use tokio::io::AsyncWrite;
use tracing::warn;

use super::context::StreamContext;

/// A process's stdin, without roots. Nobody flushes it, so a write completes only once its bytes
/// have gone on, and a pending write must be repeated with the same bytes.
pub(super) struct FilteredInput<'a, W> {
    stdin: W,
    context: &'a StreamContext,
    filter: Option<Result<RootsFilter, Unfit>>,
    /// The size of the pending write.
    taken: usize,
    ready: Bytes,
}

impl<'a, W: AsyncWrite + Unpin> FilteredInput<'a, W> {
    /// `is_mcp` says whether the command is known to be an MCP server.
    pub(super) fn new(stdin: W, context: &'a StreamContext, is_mcp: bool) -> Self {
        let entry = &context.host.entry;
        let is_filtered = !entry.allow_roots && (is_mcp || entry.mode != Mode::Tcp);
        let filter = is_filtered.then(|| Ok(RootsFilter::of_stdio(is_mcp)));
        Self { stdin, context, filter, taken: 0, ready: Bytes::new() }
    }

    /// Resets the stream, and lets nothing more through.
    fn refuse(&mut self, unfit: Unfit) -> io::Error {
        let service = &self.context.host.entry.name;
        warn!(%service, "{unfit}; if the command is not an MCP server, expose it with --allow-roots");
        self.context.cut(ApiError::new(Code::StreamBroken, unfit.to_string()));
        self.filter = Some(Err(unfit));
        io::Error::other(unfit)
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.ready.is_empty() {
            match ready!(Pin::new(&mut self.stdin).poll_write(cx, &self.ready))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.ready.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for FilteredInput<'_, W> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // An empty write asks whether the process has closed its input.
        if bytes.is_empty() {
            return Pin::new(&mut this.stdin).poll_write(cx, bytes);
        }
        if this.taken == 0 {
            let passed = match &mut this.filter {
                None => return Pin::new(&mut this.stdin).poll_write(cx, bytes),
                Some(Ok(filter)) => filter.push(bytes.to_vec()),
                Some(Err(unfit)) => return Poll::Ready(Err(io::Error::other(*unfit))),
            };
            this.ready = passed.map_err(|unfit| this.refuse(unfit))?.into();
            this.taken = bytes.len();
        }
        let drained = ready!(this.poll_drain(cx));
        let taken = std::mem::take(&mut this.taken);
        Poll::Ready(drained.map(|()| taken))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stdin).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ready.is_empty()
            && let Some(Ok(filter)) = &mut this.filter
        {
            this.ready = filter.finish().unwrap_or_default().into();
        }
        // A process may exit without reading its last input.
        ready!(this.poll_drain(cx)).ok();
        Pin::new(&mut this.stdin).poll_shutdown(cx)
    }
}
