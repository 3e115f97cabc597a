//! Stands between a peer's stream and the stdin and stdout of a command.
//!
//! Bytes pass at once and are only watched, unless the caller's permit has a filter, or has a rate
//! and the stream is MCP. Then each line is held until it is complete.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_mcp::observe::{Framing, Observer, Seen};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use homing_streams::calls::{CallSource, Origin, Pending};
use hyper::body::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tracing::debug;

use super::judge::{self, joined, keep, visibility};
use super::limits::REFUSALS_QUEUED_MAX;
use super::sieve::Sieve;
use super::strict::{Batch, Doubt};

/// Wraps a process's pipes. `is_mcp` says whether the command is known to be an MCP server.
pub(crate) fn attach<R, W>(
    stdout: R,
    stdin: W,
    source: Arc<CallSource>,
    is_mcp: bool,
) -> (Output<R>, Input<W>) {
    let (refusals, inserted) = mpsc::channel(REFUSALS_QUEUED_MAX);
    let pending = Arc::new(Pending::default());
    let lines = Lines {
        origin: Origin::new(source.clone(), None, pending.clone(), None),
        is_mcp,
        observer: Observer::new(Framing::Lines),
        line: Line::None,
        passed: Vec::new(),
        refusals: String::new(),
    };
    let input = Input { stdin, lines, taken: 0, ready: Bytes::new(), refusals, sending: None };
    let output = Output {
        stdout,
        source,
        pending,
        observer: None,
        sieve: Sieve::new(Framing::Lines),
        inserted,
        ready: Bytes::new(),
        has_ended: false,
    };
    (output, input)
}

/// Returns whether bytes begin like a JSON-RPC message.
pub(crate) fn looks_like_mcp(bytes: &[u8]) -> bool {
    const KEY: &[u8] = b"\"jsonrpc\"";
    matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..])
        && bytes.windows(KEY.len()).any(|word| word == KEY)
}

/// Decides what becomes of the client's lines, without doing any I/O.
struct Lines {
    origin: Origin,
    is_mcp: bool,
    /// Reads the lines that are not held.
    observer: Observer,
    line: Line,
    /// What is due to the server and to the client.
    passed: Vec<u8>,
    refusals: String,
}

/// The line that has begun.
enum Line {
    None,
    Passing,
    Held(Vec<u8>),
    Refused(Doubt, Vec<Seen>),
}

impl Lines {
    /// Returns whether the next bytes must go through [`Self::take`].
    fn must_judge(&mut self, next: &[u8]) -> bool {
        let permit = self.origin.source.permit();
        let has_rate = permit.clauses().iter().any(|clause| clause.rate.is_some());
        self.is_mcp = self.is_mcp || (has_rate && looks_like_mcp(next));
        matches!(self.line, Line::Held(_) | Line::Refused(..))
            || !permit.is_open()
            || (has_rate && self.is_mcp)
    }

    /// Notes bytes that have gone to the server unjudged.
    fn watch(&mut self, bytes: &[u8]) {
        self.observer.push(bytes, |seen| {
            self.is_mcp |= seen.is_tool_call();
            self.origin.on_message(seen);
        });
        if let Some(last) = bytes.last() {
            self.line = if *last == b'\n' { Line::None } else { Line::Passing };
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            match std::mem::replace(&mut self.line, Line::None) {
                Line::None => self.hold(Vec::new(), piece),
                Line::Held(start) => self.hold(start, piece),
                Line::Refused(doubt, seen) => self.drop_piece(doubt, seen, piece),
                Line::Passing if !self.origin.source.permit().is_open() => {
                    // The server has the start of this line, which it must not join to the next.
                    self.passed.push(b'\n');
                    self.drop_piece(Doubt::Changed, Vec::new(), piece);
                }
                Line::Passing => {
                    self.passed.extend_from_slice(piece);
                    self.watch(piece);
                }
            }
            if piece.ends_with(b"\n") {
                self.end_line();
            }
        }
    }

    fn hold(&mut self, mut start: Vec<u8>, piece: &[u8]) {
        start.extend_from_slice(piece);
        if start.len() > MESSAGE_BYTES_MAX {
            self.drop_piece(Doubt::Size, Vec::new(), &start);
        } else {
            if start.len() == piece.len() && !piece.ends_with(b"\n") {
                debug!("waiting for the rest of the caller's line");
            }
            self.line = Line::Held(start);
        }
    }

    fn drop_piece(&mut self, doubt: Doubt, mut all: Vec<Seen>, piece: &[u8]) {
        self.observer.push(piece, |seen| keep(&mut all, seen));
        self.line = Line::Refused(doubt, all);
    }

    fn end_line(&mut self) {
        match std::mem::replace(&mut self.line, Line::None) {
            Line::Held(line) if !line.trim_ascii().is_empty() => self.judge(&line),
            Line::Refused(doubt, seen) => self.refuse(doubt, seen),
            _ => {}
        }
    }

    fn judge(&mut self, line: &[u8]) {
        let batch = match Batch::parse_line(line) {
            Ok(batch) => batch,
            Err(doubt) => return self.refuse(doubt, judge::observe(line)),
        };
        let ruling = judge::judge(&batch, None, &[], false, &mut self.origin);
        if ruling.denial.is_none() {
            self.passed.extend_from_slice(line);
        } else if !ruling.allowed.is_empty() {
            self.passed.extend_from_slice(joined(&ruling.allowed, true).as_bytes());
            self.passed.push(b'\n');
        }
        if !ruling.refusals.is_empty() {
            self.answer(&joined(&ruling.refusals, batch.is_array));
        }
    }

    fn refuse(&mut self, doubt: Doubt, seen: Vec<Seen>) {
        let (_, response) = judge::refuse(doubt, seen, &mut self.origin);
        self.answer(&response);
    }

    fn answer(&mut self, response: &str) {
        self.refusals.push_str(response);
        self.refusals.push('\n');
    }
}

/// A process's stdin. A write completes only once its effects have, because nobody flushes, so a
/// pending write must be repeated with the same bytes.
pub(crate) struct Input<W> {
    stdin: W,
    lines: Lines,
    /// The size of the pending write.
    taken: usize,
    ready: Bytes,
    refusals: mpsc::Sender<Bytes>,
    sending: Option<BoxFuture<'static, ()>>,
}

impl<W: AsyncWrite + Unpin> Input<W> {
    /// Hands over what is due to the client, and then what is due to the server.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.lines.refusals.is_empty() {
            let (queue, text) = (self.refusals.clone(), std::mem::take(&mut self.lines.refusals));
            self.sending = Some(async move { drop(queue.send(text.into()).await) }.boxed());
        }
        if let Some(sending) = &mut self.sending {
            ready!(sending.poll_unpin(cx));
            self.sending = None;
        }
        if self.ready.is_empty() {
            self.ready = std::mem::take(&mut self.lines.passed).into();
        }
        while !self.ready.is_empty() {
            match ready!(Pin::new(&mut self.stdin).poll_write(cx, &self.ready)) {
                Ok(written @ 1..) => self.ready.advance(written),
                failed => {
                    self.ready.clear();
                    return Poll::Ready(failed.and(Err(io::ErrorKind::WriteZero.into())));
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Input<W> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.taken == 0 {
            if bytes.is_empty() || !this.lines.must_judge(bytes) {
                let written = ready!(Pin::new(&mut this.stdin).poll_write(cx, bytes))?;
                this.lines.watch(&bytes[..written]);
                return Poll::Ready(Ok(written));
            }
            this.lines.take(bytes);
            this.taken = bytes.len();
        }
        let drained = ready!(this.poll_drain(cx));
        let taken = std::mem::take(&mut this.taken);
        Poll::Ready(drained.map(|()| taken))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stdin).poll_flush(cx)
    }

    /// Judges a last line that has no line feed.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.lines.end_line();
        ready!(this.poll_drain(cx)).ok();
        Pin::new(&mut this.stdin).poll_shutdown(cx)
    }
}

/// A process's stdout, with refusals inserted between its lines.
pub(crate) struct Output<R> {
    stdout: R,
    source: Arc<CallSource>,
    pending: Arc<Pending>,
    /// `None` until the first call, so that other commands' output is not scanned.
    observer: Option<Observer>,
    sieve: Sieve,
    inserted: mpsc::Receiver<Bytes>,
    ready: Bytes,
    has_ended: bool,
}

impl<R: AsyncRead + Unpin> AsyncRead for Output<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.ready.is_empty() && buffer.remaining() > 0 {
            if this.sieve.is_between_units()
                && let Poll::Ready(Some(refusals)) = this.inserted.poll_recv(cx)
            {
                this.ready = refusals;
                break;
            }
            if this.has_ended {
                // A client that still sends must not wait for room in the queue.
                this.inserted.close();
                break;
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stdout).poll_read(cx, buffer))?;
            let (read, shows) = (&buffer.filled()[before..], visibility(&this.source, None));
            if this.observer.is_none() && !this.pending.is_empty() {
                this.observer = Some(Observer::new(Framing::Lines));
            }
            if let Some(observer) = &mut this.observer {
                observer.push(read, |seen| this.pending.on_message(seen));
            }
            if read.is_empty() {
                this.has_ended = true;
                this.ready = this.sieve.finish(shows).into();
            } else if shows.is_none() && this.sieve.is_empty() {
                this.sieve.skip(read);
                return Poll::Ready(Ok(()));
            } else {
                this.ready = this.sieve.push(Bytes::copy_from_slice(read), shows);
                buffer.set_filled(before);
            }
        }
        let some = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready.split_to(some));
        Poll::Ready(Ok(()))
    }
}
