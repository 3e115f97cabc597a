//! Copies bytes both ways between the two ends of a tunnel.
//!
//! When one end fails, what it has written still reaches the other, which is reset after that.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use homing_os::boxed;
use homing_os::linger::{self, Linger};
use homing_os::upload::UploadWatch;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tracing::debug;

use crate::limits::CHUNK_BYTES_MAX;
use crate::mesh::MeshStream;

/// The buffer until a read fills it. Most upgraded connections carry only short messages.
const CHUNK_BYTES_FIRST: usize = 8 << 10;

/// One end, and what has been read from it.
struct End {
    stream: Box<dyn MeshStream>,
    buffer: Vec<u8>,
    /// The part of the buffer that the other end has yet to take.
    unsent: Range<usize>,
    /// The bytes that have been passed on or discarded.
    passed: u64,
    output: Output,
    error: Option<io::Error>,
    upload: UploadWatch,
    /// Whether it has closed during an HTTP upload, whose rest nobody wants.
    has_cancelled: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Open,
    /// It has ended, and the other end has yet to be told.
    Ending,
    Over,
}

/// Copies until both directions have ended, or an end has failed. `first` has been read from `near`.
#[boxed]
pub async fn splice(near: Box<dyn MeshStream>, first: Vec<u8>, far: Box<dyn MeshStream>) {
    let mut near = End::new(near, first);
    let mut far = End::new(far, Vec::new());
    copy_until(&mut near, &mut far, |near, far| {
        near.has_cancelled
            || near.error.is_some()
            || far.error.is_some()
            || (near.is_over() && far.is_over())
    })
    .await;
    if near.has_cancelled {
        far.stream.abort();
    } else if near.error.is_some() {
        reset(near, far).await;
    } else if far.error.is_some() {
        reset(far, near).await;
    }
}

/// Delivers the rest of a failed end's output, and resets both ends.
async fn reset(mut failed: End, mut other: End) {
    debug!(error = ?failed.error, "a tunnel failed");

    // This only marks the ends, which are reset when they are dropped. So no return below can look
    // like a clean close.
    failed.stream.abort();
    other.stream.abort();

    let mut linger = Linger::start();
    let is_drained = |failed: &End, other: &End| failed.is_over() || other.error.is_some();
    while !is_drained(&failed, &other) {
        if !failed.stream.has_last_bytes() || linger.is_over(failed.passed, other.passed) {
            return;
        }
        tokio::select! {
            biased;
            () = linger.tick() => {}
            () = copy_until(&mut failed, &mut other, is_drained) => {}
        }
    }

    // The reset would discard what the other end has yet to receive.
    let cut_off = async move {
        while failed.stream.has_last_bytes() {
            linger.tick().await;
        }
    };
    tokio::select! {
        biased;
        () = cut_off => {}
        () = other.stream.deliver() => {}
    }
}

/// Copies both ways until a condition holds. Cancel-safe.
async fn copy_until(one: &mut End, other: &mut End, is_done: fn(&End, &End) -> bool) {
    poll_fn(|cx| {
        while !is_done(one, other) {
            let forth = one.poll_step(cx, other);
            let back = other.poll_step(cx, one);
            if forth.is_pending() && back.is_pending() {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    })
    .await;
}

impl End {
    fn new(stream: Box<dyn MeshStream>, mut buffer: Vec<u8>) -> Self {
        let unsent = 0..buffer.len();
        buffer.resize(buffer.len().max(CHUNK_BYTES_FIRST), 0);
        let upload = UploadWatch::new(stream.ends());
        Self {
            stream,
            buffer,
            unsent,
            passed: 0,
            output: Output::Open,
            error: None,
            upload,
            has_cancelled: false,
        }
    }

    fn is_over(&self) -> bool {
        self.output == Output::Over
    }

    /// Does the next read from this end or write to the other. Stays pending once there is none.
    fn poll_step(&mut self, cx: &mut Context<'_>, to: &mut Self) -> Poll<()> {
        match self.output {
            Output::Over => return Poll::Pending,
            Output::Ending => {
                // This fails if the other end has closed, which reading it then shows.
                ready!(Pin::new(&mut to.stream).poll_shutdown(cx)).ok();
                self.output = Output::Over;
            }
            Output::Open if self.unsent.is_empty() => {
                let read = self.poll_read(cx);
                self.has_cancelled = read.is_ready()
                    && self.upload.finds_closed(self.unsent.len())
                    && to.stream.has_upload();

                // What has been written must not stay in a buffer while this end has nothing more.
                if (read.is_pending() || self.is_over())
                    && to.error.is_none()
                    && let Poll::Ready(Err(error)) = Pin::new(&mut to.stream).poll_flush(cx)
                {
                    to.error = Some(error);
                } else {
                    return read;
                }
            }
            Output::Open => {
                let count = ready!(to.poll_write(cx, &self.buffer[self.unsent.clone()]));
                self.unsent.start += count;
                self.passed += count as u64;
            }
        }

        Poll::Ready(())
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.unsent.end == self.buffer.len() {
            self.buffer.resize(CHUNK_BYTES_MAX, 0);
        }
        let mut buffer = ReadBuf::new(&mut self.buffer);
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
        self.unsent = 0..buffer.filled().len();
        if let Err(error) = read {
            self.error = Some(error);
            self.output = Output::Over;
        } else if self.unsent.is_empty() {
            let is_reset = |it: &io::Error| it.raw_os_error().is_some() && !linger::follows_end(it);
            let is_truncated = self.error.as_ref().is_some_and(is_reset);
            self.output = if is_truncated { Output::Over } else { Output::Ending };
        }
        Poll::Ready(())
    }

    /// Writes some bytes and returns how many. After a failure, it discards them.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<usize> {
        if self.error.is_none() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, bytes)) {
                Ok(0) => self.error = Some(io::ErrorKind::WriteZero.into()),
                Ok(count) => return Poll::Ready(count),
                Err(error) => self.error = Some(error),
            }
        }
        Poll::Ready(bytes.len())
    }
}
