//! Stands between a peer's stream and the stdin and stdout of a command.
//!
//! Bytes pass at once and are only watched, unless the caller's permit has a filter, or has a rate
//! and the stream is MCP. Then each line is held until it is complete. Either way, the caller's
//! roots are withheld, as [`crate::exposure::roots`] does for HTTP requests.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_mcp::observe::roots::{RootsFilter, Unfit};
use homing_mcp::observe::{Framing, Observer, Seen};
use homing_mcp::rules::strict::{Batch, Doubt};
use homing_mcp::rules::{joined, keep};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use homing_streams::calls::{CallSource, Origin, Pending};
use hyper::body::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tracing::debug;

use super::dialogue::{Dialogue, Inbound, Outbound};
use super::judge::{self, Way};
use super::limits::ANSWERS_QUEUED_MAX;

/// Ends a stream whose roots cannot be withheld.
type OnUnfit<'a> = &'a (dyn Fn(Unfit) + Sync);

/// Wraps a process's pipes. `is_mcp` says whether the command is known to be an MCP server. Without
/// `on_unfit`, the command may see roots.
pub(crate) fn attach<R, W>(
    stdout: R,
    stdin: W,
    source: Arc<CallSource>,
    is_mcp: bool,
    on_unfit: Option<OnUnfit<'_>>,
) -> (Output<R>, Input<'_, W>) {
    let (answers, inserted) = mpsc::channel(ANSWERS_QUEUED_MAX);
    let dialogue = Dialogue::new(None, None);
    let origin = Origin::new(source.clone(), None, dialogue.pending.clone(), None);
    let lines = Lines {
        inbound: Inbound { origin, dialogue: dialogue.clone() },
        is_mcp,
        observer: Observer::new(Framing::Lines),
        roots: on_unfit.map(|_| Ok(RootsFilter::of_stdio(is_mcp))),
        line: Line::None,
        passed: Vec::new(),
        answers: String::new(),
    };
    let input =
        Input { stdin, on_unfit, lines, taken: 0, ready: Bytes::new(), answers, sending: None };
    let output = Output {
        stdout,
        outbound: Outbound::new(Framing::Lines, dialogue, source, None),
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
    inbound: Inbound,
    is_mcp: bool,
    /// Reads the lines that are neither held nor filtered.
    observer: Observer,
    /// `None` if the server may see roots. After an error, nothing more reaches it.
    roots: Option<Result<RootsFilter, Unfit>>,
    line: Line,
    /// What is due to the server and to the client.
    passed: Vec<u8>,
    answers: String,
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
        let permit = self.inbound.origin.source.permit();
        let has_rate = permit.clauses().iter().any(|clause| clause.rate.is_some());
        self.is_mcp = self.is_mcp || (has_rate && looks_like_mcp(next));
        matches!(self.line, Line::Held(_) | Line::Refused(..))
            || !permit.is_open()
            || (has_rate && self.is_mcp)
    }

    /// Passes bytes to the server unjudged, and notes their messages.
    fn pass(&mut self, bytes: &[u8]) {
        if self.roots.is_none() {
            self.passed.extend_from_slice(bytes);
            return self.watch(bytes);
        }
        self.filter(|filter, found| filter.observe(bytes.to_vec(), found));
        self.on_unjudged(bytes);
    }

    /// Passes on bytes whose messages have been noted already.
    fn pass_judged(&mut self, bytes: &[u8], is_without_roots: bool) {
        let is_safe = |filter: &RootsFilter| is_without_roots && filter.is_between_messages();
        if self.roots.as_ref().is_none_or(|roots| roots.as_ref().is_ok_and(is_safe)) {
            self.passed.extend_from_slice(bytes);
        } else {
            self.filter(|filter, _| filter.push(bytes.to_vec()));
        }
    }

    /// Runs a step of the filter for roots, and passes its output on.
    fn filter(
        &mut self,
        step: impl FnOnce(&mut RootsFilter, &mut dyn FnMut(Seen)) -> Result<Vec<u8>, Unfit>,
    ) {
        let Some(Ok(filter)) = &mut self.roots else { return };
        match step(filter, &mut |seen| note(&seen, &mut self.inbound, &mut self.is_mcp)) {
            Ok(bytes) if self.passed.is_empty() => self.passed = bytes,
            Ok(mut bytes) => self.passed.append(&mut bytes),
            Err(unfit) => self.roots = Some(Err(unfit)),
        }
    }

    /// Notes bytes that have gone to the server as they came.
    fn watch(&mut self, bytes: &[u8]) {
        self.observer.push(bytes, |seen| note(&seen, &mut self.inbound, &mut self.is_mcp));
        self.on_unjudged(bytes);
    }

    fn on_unjudged(&mut self, bytes: &[u8]) {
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
                Line::Passing if !self.inbound.origin.source.permit().is_open() => {
                    // The server has the start of this line, which it must not join to the next.
                    if let Some(Ok(filter)) = &self.roots {
                        self.observer = filter.line_observer();
                    }
                    self.pass_judged(b"\n", false);
                    self.drop_piece(Doubt::Changed, Vec::new(), piece);
                }
                Line::Passing => self.pass(piece),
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
        let is_without_roots = batch.is_without_roots();
        let ruling = judge::judge(batch.messages, Way::default(), &mut self.inbound);
        if !ruling.is_changed {
            self.pass_judged(line, is_without_roots);
        } else if !ruling.allowed.is_empty() {
            let line = joined(&ruling.allowed, batch.is_array) + "\n";
            self.pass_judged(line.as_bytes(), is_without_roots);
        }
        if !ruling.answers.is_empty() {
            self.answer(&joined(&ruling.answers, batch.is_array));
        }
    }

    fn refuse(&mut self, doubt: Doubt, seen: Vec<Seen>) {
        let (_, response) = judge::refuse(doubt, seen, &mut self.inbound.origin);
        self.answer(&response);
    }

    fn answer(&mut self, response: &str) {
        self.answers.push_str(response);
        self.answers.push('\n');
    }
}

fn note(seen: &Seen, inbound: &mut Inbound, is_mcp: &mut bool) {
    *is_mcp |= seen.is_tool_call();
    inbound.on_message(seen);
}

/// A process's stdin. A write completes only once its effects have, because nobody flushes, so a
/// pending write must be repeated with the same bytes.
pub(crate) struct Input<'a, W> {
    stdin: W,
    on_unfit: Option<OnUnfit<'a>>,
    lines: Lines,
    /// The size of the pending write.
    taken: usize,
    ready: Bytes,
    answers: mpsc::Sender<Bytes>,
    sending: Option<BoxFuture<'static, ()>>,
}

impl<W: AsyncWrite + Unpin> Input<'_, W> {
    /// Hands over what is due to the client, and then what is due to the server.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.lines.answers.is_empty() {
            let (queue, text) = (self.answers.clone(), std::mem::take(&mut self.lines.answers));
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

impl<W: AsyncWrite + Unpin> AsyncWrite for Input<'_, W> {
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

        // A write that is repeated has been taken already, and must not be judged a second time.
        if this.taken == 0 {
            if let Some(Err(unfit)) = this.lines.roots {
                return Poll::Ready(Err(io::Error::other(unfit)));
            }
            if this.lines.must_judge(bytes) {
                this.lines.take(bytes);
            } else if this.lines.roots.is_some() {
                this.lines.pass(bytes);
            } else {
                let written = ready!(Pin::new(&mut this.stdin).poll_write(cx, bytes))?;
                this.lines.watch(&bytes[..written]);
                return Poll::Ready(Ok(written));
            }
            if let (Some(Err(unfit)), Some(on_unfit)) = (&this.lines.roots, this.on_unfit) {
                on_unfit(*unfit);
                return Poll::Ready(Err(io::Error::other(*unfit)));
            }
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
        this.lines.filter(RootsFilter::finish);
        // A process may exit without reading its last input.
        ready!(this.poll_drain(cx)).ok();
        Pin::new(&mut this.stdin).poll_shutdown(cx)
    }
}

/// A process's stdout, with this agent's own messages inserted between its lines.
pub(crate) struct Output<R> {
    stdout: R,
    outbound: Outbound,
    inserted: mpsc::Receiver<Bytes>,
    ready: Bytes,
    has_ended: bool,
}

impl<R> Output<R> {
    /// Returns the requests that wait for the process. They are recorded once this is dropped.
    pub(crate) fn pending(&self) -> Arc<Pending> {
        self.outbound.dialogue.pending.clone()
    }

    fn poll_own(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        if !self.outbound.sieve.is_between_units() {
            return Poll::Pending;
        }
        match self.inserted.poll_recv(cx) {
            Poll::Ready(Some(answers)) => Poll::Ready(answers),
            _ => self.outbound.poll_notification(cx),
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Output<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.ready.is_empty() && buffer.remaining() > 0 {
            if let Poll::Ready(own) = this.poll_own(cx) {
                this.ready = own;
                break;
            }
            if this.has_ended {
                // A client that still sends must not wait for room in the queue.
                this.inserted.close();
                break;
            }

            // The bytes are read straight into the caller's buffer, and taken back out only if the
            // sieve has others in their place.
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stdout).poll_read(cx, buffer))?;
            let read = &buffer.filled()[before..];
            if read.is_empty() {
                this.has_ended = true;
                this.ready = this.outbound.finish();
            } else if let Some(passed) = this.outbound.push(read) {
                this.ready = passed;
                buffer.set_filled(before);
            } else {
                return Poll::Ready(Ok(()));
            }
        }

        let some = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready.split_to(some));
        Poll::Ready(Ok(()))
    }
}
