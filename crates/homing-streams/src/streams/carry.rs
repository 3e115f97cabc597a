//! Copies bytes between a stream and a local socket or process.
//!
//! Each direction ends on its own, at end of file or when its reader closes. A reader that closes
//! with input left over is an error, reported after the other direction has been delivered. So is
//! a program that fails: see `failure`. Anything else resets both directions at once.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use homing_api::streams::StreamState;
use homing_api::{ApiError, Code};
use homing_os::child::UNREAD_BYTES_MAX;
use homing_os::linger::{self, FLOOD_BYTES, Linger};
use homing_os::sockets;
use homing_os::upload::UploadWatch;
use homing_transport::lanes::limits::RECORD_BYTES_MAX;
use homing_transport::lanes::{Received, Switch};
use homing_transport::reset::ResetCause;
use homing_types::with_causes;
use iroh::endpoint::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{Level, debug};

use super::ending::{Failure, gone};
use super::{Entry, Stream};

/// The copy buffer: large enough for UDP segmentation offload, small enough for many idle streams.
const CHUNK_BYTES_MAX: usize = 64 * 1_024;
/// The receive buffer until a read fills it. Clearing a large one delays a new stream's first bytes.
const CHUNK_BYTES_FIRST: usize = 2 * 1_024;
/// The `STOP_SENDING` code of a reader that closed normally.
pub(super) const CLOSED: VarInt = VarInt::from_u32(0);
/// How often a half-closed local end is checked for a full close.
const PROBE_PERIOD: Duration = Duration::from_millis(250);
/// How long no byte must pass before the log says what the stream waits for.
const SILENCE: Duration = Duration::from_secs(2);
/// A failed program has left nothing more once its output has been quiet for so many checks.
const QUIET_CHECKS: u32 = 3;
/// More than any socket holds. A source that yields this much after a failure is still being fed.
const LAST_BYTES_MAX: u64 = 64 << 20;

/// The kind of local end, which determines what a failed write means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalKind {
    /// Writes fail only after a reset, which is always an error. Holds the program's address and
    /// this daemon's, if they are known.
    Tcp(Option<(SocketAddr, SocketAddr)>),
    /// May close while idle. Closing with input pending is treated as a crash.
    Pipe,
    /// May stop reading at any time. Crashes are detected separately.
    Process,
}

impl Drop for Stream {
    /// Resets a broken stream or a cancelled upload. Just dropping its halves would send all that is
    /// queued, and then signal a clean end.
    fn drop(&mut self) {
        let entry = &self.open.entry;
        let is_reset =
            entry.state().0 == StreamState::Broken || entry.has_upload() || entry.has_bulk();
        self.switch.close(is_reset);
        if is_reset {
            let code = self.open.entry.cause.get().copied().unwrap_or_default().code();
            self.send.reset(code).ok();
            self.recv.stop(code).ok();
        } else {
            self.watch_delivery();
        }
    }
}

impl Stream {
    /// Copies bytes both ways until both directions end, one breaks, or trust ends. Half-closes
    /// are passed on. Once `from_local` has ended, periodic empty writes to `to_local` detect
    /// whether it has closed too.
    ///
    /// # Errors
    /// The reason the stream broke, which the node also records under [`Stream::id`].
    pub async fn carry(
        self,
        from_local: impl AsyncRead + Unpin,
        to_local: impl AsyncWrite + Unpin,
    ) -> Result<(), ApiError> {
        self.carry_as(LocalKind::Pipe, from_local, to_local).await
    }

    /// Carries the bytes between this stream and a local end of the given kind.
    pub async fn carry_as(
        mut self,
        kind: LocalKind,
        from_local: impl AsyncRead + Unpin,
        to_local: impl AsyncWrite + Unpin,
    ) -> Result<(), ApiError> {
        self.transfer(kind, from_local, to_local).await
    }

    /// Carries the stream and records its outcome. A broken one is reset when it is dropped.
    pub(crate) async fn transfer(
        &mut self,
        kind: LocalKind,
        mut from_local: impl AsyncRead + Unpin,
        mut to_local: impl AsyncWrite + Unpin,
    ) -> Result<(), ApiError> {
        let entry = self.open.entry.clone();
        let mut severed = entry.severed.subscribe();
        let transfer = Transfer {
            entry: &entry,
            switch: &self.switch,
            kind,
            sent: Notify::new(),
            received: Notify::new(),
            loss: OnceLock::new(),
            discarded: AtomicU64::new(0),
            is_writing_to_peer: AtomicBool::new(false),
            is_writing_locally: AtomicBool::new(false),
        };

        debug!("copying bytes");
        // The local end stays open until the outcome is recorded: a client asks for it on close.
        let sending = transfer.send(&mut from_local, &mut self.send);
        let receiving = transfer
            .receive(&mut self.recv, &mut to_local)
            .inspect(|_| transfer.received.notify_one());
        let ended = tokio::select! {
            biased;
            _ = severed.wait_for(|severed| *severed) => Ok(()),
            () = transfer.outlast_failure() => Ok(()),
            ended = async { tokio::try_join!(sending, receiving) } => ended.map(|_| ()),
            never = transfer.log_silences(), if tracing::enabled!(Level::DEBUG) => match never {},
        };

        // Input that was left unread is an error, even if both directions have ended in good order.
        match (ended, transfer.loss.get()) {
            (Ok(()), Some(loss)) => entry.fail(Failure::Peer, loss.clone()),
            (ended, _) => entry.end(ended),
        }

        // The reset would discard what the failed program has written, so that is delivered first,
        // unless the peer is not reading.
        let is_stalled = transfer.is_writing_to_peer.load(Ordering::Relaxed);
        if entry.ending.has_failed_locally() && !is_stalled {
            self.deliver().await;
        }

        entry.state().1.map_or(Ok(()), Err)
    }

    /// Resets the stream, so that the peer sees an error instead of end of file.
    pub fn abort(self) {
        self.cut();
    }

    /// Logs why an accepted stream cannot be served, and resets it with that cause.
    pub fn refuse(self, cause: ResetCause, error: impl Into<String>) {
        let error = ApiError::new(cause.error().code, error);
        let (peer, service) = (self.peer().fmt_short(), self.service());
        tracing::warn!(%peer, %service, %error, "cannot serve a stream");
        self.open.entry.reset(cause, error);
    }

    /// Marks the stream as broken, so that dropping it resets it.
    pub fn cut(&self) {
        self.cut_with(gone());
    }

    /// Works like [`Stream::cut`], and records this reason.
    pub fn cut_with(&self, why: ApiError) {
        self.open.entry.end(Err(why));
    }
}

/// The state that both directions of a stream share.
struct Transfer<'a> {
    entry: &'a Entry,
    switch: &'a Arc<Switch>,
    kind: LocalKind,
    /// Signals the end of the outgoing direction.
    sent: Notify,
    /// Signals the end of the incoming direction.
    received: Notify,
    /// Set when a program on either side leaves input unread.
    loss: OnceLock<ApiError>,
    /// The bytes that were read for a program that has failed.
    discarded: AtomicU64,
    is_writing_to_peer: AtomicBool,
    is_writing_locally: AtomicBool,
}

impl Transfer<'_> {
    async fn send(
        &self,
        mut local: impl AsyncRead + Unpin,
        send: &mut SendStream,
    ) -> Result<(), ApiError> {
        let mut buffer = BytesMut::new();
        let mut stopped = pin!(send.stopped());
        let ends = if let LocalKind::Tcp(ends) = self.kind { ends } else { None };
        let mut upload = UploadWatch::new(ends);

        let stop = loop {
            // A lane keeps the memory that it is given, until the peer has read it.
            if buffer.capacity() < CHUNK_BYTES_MAX {
                let size = if self.switch.has_lane() { RECORD_BYTES_MAX } else { CHUNK_BYTES_MAX };
                buffer.reserve(size);
            }
            let read = tokio::select! {
                biased;
                read = local.read_buf(&mut buffer) => read.map_err(|e| self.on_local_error(&e))?,
                stop = &mut stopped => break stop,
            };

            // A cancelled upload or truncated output must not reach the peer as a clean end.
            let is_cancelled = upload.finds_closed(read) && self.entry.has_upload();
            if is_cancelled || (read == 0 && !self.is_end_genuine()) {
                return Err(gone());
            }

            if read == 0 {
                debug!("the local program has ended its output");
                if !self.entry.incoming {
                    self.entry.activity.on_caller_done();
                }
                let finished = poll_fn(|cx| self.switch.poll_finish(cx)).await;
                finished.map_err(|error| self.connection_error(&error))?;
                send.finish().ok();
                self.entry.ending.is_finished.store(true, Ordering::Relaxed);
                break stopped.await;
            }

            // The call log must see a request before the peer can have answered it.
            self.entry.watch_sent(&buffer);
            self.is_writing_to_peer.store(true, Ordering::Relaxed);
            let written = self.switch.write_block(send, &mut buffer).await;
            self.is_writing_to_peer.store(false, Ordering::Relaxed);
            match written {
                Ok(()) => self.entry.on_sent(read),
                Err(WriteError::Stopped(CLOSED)) => break Ok(Some(ResetCause::Unread.code())),
                Err(WriteError::Stopped(code)) => break Ok(Some(code)),
                Err(error) => return Err(self.connection_error(&error)),
            }
        };

        self.sent.notify_one();
        match stop.map_err(|e| self.connection_error(&e))? {
            None => return Ok(()),
            Some(CLOSED) => {}
            Some(code) if code == ResetCause::Unread.code() => self.on_undelivered(),
            Some(code) => {
                let error = self.on_peer_reset(code);
                if self.entry.ending.failure() != Some(Failure::Peer) {
                    return Err(error);
                }
            }
        }

        // Keep reading: a program that is blocked writing would never read the peer's response.
        buffer.resize(CHUNK_BYTES_MAX, 0);
        loop {
            tokio::select! {
                () = self.received.notified() => return Ok(()),
                read = local.read(&mut buffer) => match read.map_err(|e| self.on_local_error(&e))? {
                    0 => return Ok(()),
                    count => {
                        self.discarded.fetch_add(count as u64, Ordering::Relaxed);
                        self.on_undelivered();
                    }
                },
            }
        }
    }

    async fn receive(
        &self,
        recv: &mut RecvStream,
        mut local: impl AsyncWrite + Unpin,
    ) -> Result<(), ApiError> {
        // Data arrives one packet at a time. Batching it saves a system call per packet.
        let mut buffer = vec![0; CHUNK_BYTES_FIRST];
        let (mut unread, mut half_closed) = (0, false);
        let mut probe = pin!(sleep(PROBE_PERIOD));

        while unread <= UNREAD_BYTES_MAX {
            let reading = poll_fn(|cx| {
                self.switch
                    .poll_read(cx, usize::MAX, |cx| RecvStream::poll_read(recv, cx, &mut buffer))
            });
            let received = tokio::select! {
                biased;
                read = reading => read.map_err(|e| self.read_error(&e))?,
                () = self.sent.notified(), if !half_closed => {
                    half_closed = true;
                    probe.set(sleep(PROBE_PERIOD));
                    continue;
                }
                () = &mut probe, if half_closed => {
                    probe.set(sleep(PROBE_PERIOD));
                    if self.is_closed(&mut local)? { break } else { continue }
                }
            };

            let bytes = match &received {
                Received::Quic(count) => &buffer[..*count],
                Received::Lane(bytes) => &bytes[..],
            };
            if bytes.is_empty() {
                debug!("the peer has ended its output");
                self.entry.on_peer_end();
                if self.loss.get().is_none() && !self.entry.ending.has_failed_locally() {
                    // This fails if the program has read everything and closed.
                    local.shutdown().await.ok();
                }
                return Ok(());
            }

            self.entry.on_received(bytes.len());
            if self.entry.ending.has_failed_locally() {
                self.discard(bytes)?;
                continue;
            }

            self.entry.watch_received(bytes);
            self.is_writing_locally.store(true, Ordering::Relaxed);
            let written = local.write_all(bytes).await;
            self.is_writing_locally.store(false, Ordering::Relaxed);
            match written {
                Ok(()) => {}
                Err(_) if self.kind == LocalKind::Process => unread += bytes.len(),
                Err(error) => {
                    self.on_local_error(&error);
                    self.discard(bytes)?;
                }
            }

            if matches!(received, Received::Quic(CHUNK_BYTES_FIRST)) {
                buffer.resize(CHUNK_BYTES_MAX, 0);
            }
        }

        if unread > 0 {
            // The stream fails as if by its peer below, although the local program has closed it.
            self.entry.dismiss_if_answered();
            self.loss.get_or_init(|| gone().why("it did not read all of its input"));
        }
        recv.stop(if unread > 0 { ResetCause::Unread.code() } else { CLOSED }).ok();
        Ok(())
    }

    /// Resolves when a program has failed, and its output is used up or no longer moves.
    async fn outlast_failure(&self) {
        self.entry.ending.failed().await;
        let is_local = self.entry.ending.has_failed_locally();
        let output = if is_local { &self.entry.sent } else { &self.entry.received };
        let mut position = output.load(Ordering::Relaxed);
        let position_max = position + LAST_BYTES_MAX;
        let mut linger = Linger::start();
        let mut quiet = 0;
        while quiet < QUIET_CHECKS
            && position < position_max
            && !linger.is_over(position, self.discarded.load(Ordering::Relaxed))
        {
            linger.tick().await;
            let before = std::mem::replace(&mut position, output.load(Ordering::Relaxed));
            let is_moving = position != before || self.is_writing_to_peer.load(Ordering::Relaxed);
            quiet = if is_local && !is_moving { quiet + 1 } else { 0 };
        }
    }

    /// Drops input for a failed program. Fails once the peer has the end of the output, because it
    /// would then take a finished upload for a success.
    fn discard(&self, bytes: &[u8]) -> Result<(), ApiError> {
        self.discarded.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        if self.entry.ending.is_finished.load(Ordering::Relaxed) { Err(gone()) } else { Ok(()) }
    }

    /// Returns whether the end of the local output may be passed on as a clean one.
    fn is_end_genuine(&self) -> bool {
        match self.entry.ending.failure() {
            Some(Failure::Local) => false,
            Some(Failure::LocalAfterEnd) => self.discarded.load(Ordering::Relaxed) < FLOOD_BYTES,
            Some(Failure::Peer) | None => true,
        }
    }

    /// Logs what the stream waits for, once each time that it falls silent.
    async fn log_silences(&self) -> ! {
        let mut logged = None;
        loop {
            self.entry.idle_for(SILENCE).await;
            let (received, sent) = self.entry.bytes();
            let awaited = if self.is_writing_locally.load(Ordering::Relaxed) {
                "the local program to read"
            } else if self.is_writing_to_peer.load(Ordering::Relaxed) || self.switch.is_delivering()
            {
                "the peer to read"
            } else {
                "a program to write"
            };
            let state = (received, sent, awaited);
            if logged.replace(state) != Some(state) {
                debug!(received, sent, "waiting for {awaited}");
            }
        }
    }

    /// Tells a close from a half-close: an empty write fails only if there is no reader.
    fn is_closed(&self, local: &mut (impl AsyncWrite + Unpin)) -> Result<bool, ApiError> {
        match (local.write(&[]).now_or_never(), self.kind) {
            (Some(Err(error)), LocalKind::Tcp(_)) => Err(self.on_local_error(&error)),
            // TCP sends the same FIN for both, and the host's proxy hides it from the server.
            (_, LocalKind::Tcp(Some((client, server)))) => {
                Ok(self.entry.awaits_response() && sockets::has_closed(client, server))
            }
            (probe, _) => Ok(matches!(probe, Some(Err(_)))),
        }
    }

    fn on_undelivered(&self) {
        self.loss.get_or_init(|| ResetCause::Unread.error());
    }

    fn on_peer_reset(&self, code: VarInt) -> ApiError {
        let cause = ResetCause::from_code(code);
        let error = self.entry.on_peer_reset(cause);
        if self.entry.ending.is_announced(cause) {
            self.entry.fail(Failure::Peer, error.clone());
        }
        error
    }

    fn read_error(&self, error: &ReadError) -> ApiError {
        match error {
            ReadError::Reset(code) => self.on_peer_reset(*code),
            other => self.connection_error(other),
        }
    }

    fn connection_error(&self, error: &(dyn std::error::Error + 'static)) -> ApiError {
        let message = format!("lost the connection to {}", self.entry.peer.fmt_short());
        let why = match error.source().and_then(|source| source.downcast_ref()) {
            Some(iroh::endpoint::ConnectionError::LocallyClosed) => {
                "the peer stopped responding or was restarted".to_owned()
            }
            _ => with_causes(error),
        };
        ApiError::new(Code::StreamBroken, message)
            .why(why)
            .hint("try again; to survive outages, use --resume on both sides")
    }

    fn on_local_error(&self, error: &io::Error) -> ApiError {
        let has_ended = matches!(self.kind, LocalKind::Tcp(_)) && linger::follows_end(error);
        let failure = if has_ended { Failure::LocalAfterEnd } else { Failure::Local };
        let error = gone().why(error.to_string());
        self.entry.fail(failure, error.clone());
        error
    }
}
