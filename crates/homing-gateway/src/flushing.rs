//! Holds a response body's error back until hyper has written what came before it.
//!
//! hyper discards its buffer when a body fails, which is the end of what the server did send, and
//! possibly the status. In HTTP/1 it polls the body and the connection in one task, and flushes the
//! connection only once that buffer is empty. Elsewhere, the error waits for one poll.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use hyper::body::{Body, Frame};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::repoll::repolled;

tokio::task_local! {
    /// The body that waits for the connection's next flush.
    static WAITING: RefCell<Option<Waker>>;
}

/// Runs an HTTP/1 server's connection, which must be on a [`FlushWatch`].
pub fn watch_flushes<F: Future + Unpin>(connection: F) -> impl Future<Output = F::Output> {
    WAITING.scope(RefCell::default(), repolled(connection))
}

/// A client's connection whose flushes release a [`DeferredError`].
#[derive(Debug)]
pub struct FlushWatch<T>(pub T);

/// The error of a response's body, while it is held back.
#[derive(Debug)]
pub struct DeferredError<E>(Option<E>);

impl<E> Default for DeferredError<E> {
    fn default() -> Self {
        Self(None)
    }
}

impl<E> DeferredError<E> {
    /// Polls a body for its next frame.
    pub fn poll<B: Body<Error = E> + Unpin>(
        &mut self,
        body: &mut B,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, E>>> {
        if self.0.is_some() {
            let is_waiting = WAITING.try_with(|it| it.borrow().is_some()).unwrap_or(false);
            return if is_waiting { Poll::Pending } else { Poll::Ready(self.0.take().map(Err)) };
        }
        match ready!(Pin::new(body).poll_frame(cx)) {
            Some(Err(error)) => {
                self.0 = Some(error);
                WAITING.try_with(|it| it.replace(Some(cx.waker().clone()))).ok();
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame),
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for FlushWatch<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for FlushWatch<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Ok(Some(body)) = WAITING.try_with(RefCell::take) {
            body.wake();
        }
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
