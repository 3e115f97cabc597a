//! Drives a [`homing_core::session::Session`] between a local end and a series of streams.
//!
//! The opener redials when a stream breaks. The host gets its streams from [`super::host`].

use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::{ApiError, Client, Code};
use homing_core::session::{
    Delivery, Open, Reason, Session, SessionFailure, SessionId, WakeupAction, limits,
};
use homing_home::identity_file::random_seed;
use homing_os::child::{Group, UNREAD_BYTES_MAX};
use homing_os::linger::{self, Linger};
use homing_transport::reset::ResetCause;
use homing_types::Mono;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::ByteCounts;
use super::carry::{abort, local_error};
use super::dial::Dialer;
use super::end::End;
use super::socket::Socket;

const CHUNK_BYTES: usize = 64 * 1_024;
/// How long to wait for the peer to close the last stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the end of input after the process has exited.
const EXIT_LINGER: Duration = Duration::from_millis(250);
/// How long to wait for a new stream after the peer's process closed one in mid-session. That
/// usually means it was killed, so the wait is short.
const RECONNECT_MAX: Duration = Duration::from_secs(3);

/// Runs the opener's side, giving up after `detached_max` without a stream.
pub(crate) async fn open(
    mut dialler: Dialer,
    first: RawStream,
    mut end: End,
    detached_max: Duration,
) -> (ByteCounts, Result<Option<i32>, ApiError>) {
    // Only the member that began a session can resume it.
    if homing_os::spelling::is_tag(&dialler.to.peer) {
        dialler.to.peer.clone_from(&first.peer);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&random_seed()[..16]);
    let session = Session::opener(Mono(0), SessionId(id), detached_max);
    let client = dialler.client.clone();
    let mut pipe =
        Pipe::new(session, client, Streams::Dialled { dialler, pending: None }, &mut end);
    pipe.take(NewStream::Dialled(first));
    pipe.run().await.close(end).await
}

/// Runs the host's side on the streams from `arrivals`.
pub(crate) async fn serve(
    session: Session,
    client: Client,
    arrivals: mpsc::Receiver<Arrival>,
    mut end: End,
) -> (ByteCounts, Result<Option<i32>, ApiError>) {
    let ended = Pipe::new(session, client, Streams::Accepted(arrivals), &mut end).run().await;
    ended.close(end).await
}

/// How a session has ended.
struct Ended {
    carried: ByteCounts,
    result: Result<(), ApiError>,
    /// Whether the peer has ended it, as opposed to the loss of trust or of the network.
    is_by_peer: bool,
}

impl Ended {
    async fn close(self, mut end: End) -> (ByteCounts, Result<Option<i32>, ApiError>) {
        if self.is_by_peer
            && let End::Socket(Socket::Tcp(socket)) = &mut end
        {
            linger::deliver(socket).await;
        }
        (self.carried, end.close(self.result).await)
    }
}

/// An incoming stream whose `open` frame has been read.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) open: Open,
    pub(crate) stream: RawStream,
}

type Dial = Pin<Box<dyn Future<Output = Result<RawStream, ApiError>> + Send>>;

/// Where the next stream comes from.
enum Streams {
    Dialled { dialler: Dialer, pending: Option<Dial> },
    Accepted(mpsc::Receiver<Arrival>),
}

enum NewStream {
    Dialled(RawStream),
    Accepted(Arrival),
}

impl Streams {
    /// Waits for the next stream. A dial in progress survives cancellation.
    async fn next(&mut self, needed: bool) -> Result<NewStream, ApiError> {
        match self {
            Streams::Dialled { dialler, pending } if needed => {
                let attempt = pending.get_or_insert_with(|| {
                    let (dialler, deadline) =
                        (dialler.clone(), Instant::now() + limits::DETACHED_MAX);
                    Box::pin(async move { dialler.again(deadline).await })
                });
                let dialled = attempt.await;
                *pending = None;
                dialled.map(NewStream::Dialled)
            }
            Streams::Dialled { .. } => pending().await,
            Streams::Accepted(arrivals) => match arrivals.recv().await {
                Some(arrival) => Ok(NewStream::Accepted(arrival)),
                None => pending().await,
            },
        }
    }
}

/// The current stream.
struct Stream {
    id: u64,
    reader: Box<dyn AsyncRead + Send + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
}

/// A partially written buffer.
#[derive(Default)]
struct WriteBuffer {
    bytes: Vec<u8>,
    written: usize,
}

impl WriteBuffer {
    fn rest(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    fn put(&mut self, bytes: Vec<u8>) {
        *self = WriteBuffer { bytes, written: 0 };
    }
}

enum Event {
    FromStream(io::Result<usize>),
    ToStream(io::Result<usize>),
    FromLocal(io::Result<usize>),
    /// The bytes written, or `None` after a flush.
    ToLocal(io::Result<Option<usize>>),
    NewStream(Result<NewStream, ApiError>),
    Deadline,
    /// It is time to check on the last bytes of a failed program.
    Linger,
    ProcessExited,
    PeerExited,
}

struct Pipe<'a> {
    session: Session,
    started: Instant,
    client: Client,
    streams: Streams,
    stream: Option<Stream>,
    from_local: Box<dyn AsyncRead + Send + Unpin + 'a>,
    to_local: Box<dyn AsyncWrite + Send + Unpin + 'a>,
    process: Option<Group>,
    /// The bytes that were discarded because the process had stopped reading.
    unread: usize,
    /// Resolves shortly after the process has exited. Polled only once its output is delivered.
    exit: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The deadline for a new stream after the peer's process closed the previous one.
    reconnect_by: Option<Instant>,
    local_error: Option<io::Error>,
    /// Runs while the last bytes of a failed program are delivered.
    linger: Option<Linger>,
    is_socket: bool,
    /// Whether local input is still open.
    readable: bool,
    /// Whether its end has been passed on.
    has_finished: bool,
    /// Whether the local end still accepts data.
    writable: bool,
    flush_due: bool,
    outbox: WriteBuffer,
    inbox: WriteBuffer,
    stream_buffer: Vec<u8>,
    local_buffer: Vec<u8>,
    carried: ByteCounts,
}

impl<'a> Pipe<'a> {
    fn new(session: Session, client: Client, streams: Streams, end: &'a mut End) -> Self {
        let is_socket = matches!(end, End::Socket(_));
        let (end, process) = end.parts();
        let (from_local, to_local) = tokio::io::split(end);
        Self {
            session,
            started: Instant::now(),
            client,
            streams,
            stream: None,
            from_local: Box::new(from_local),
            to_local: Box::new(to_local),
            process,
            unread: 0,
            exit: None,
            reconnect_by: None,
            local_error: None,
            linger: None,
            is_socket,
            readable: true,
            has_finished: false,
            writable: true,
            flush_due: false,
            outbox: WriteBuffer::default(),
            inbox: WriteBuffer::default(),
            stream_buffer: vec![0; CHUNK_BYTES],
            local_buffer: vec![0; CHUNK_BYTES],
            carried: ByteCounts::default(),
        }
    }

    async fn run(mut self) -> Ended {
        let result = self.carry().await;
        let is_by_peer = matches!(self.session.ending(), Some(SessionFailure::Reset(_)));
        if is_by_peer && self.process.is_none() {
            self.write_rest().await;
        }
        Ended { carried: self.carried, result, is_by_peer }
    }

    /// Writes the chunk that has been acknowledged, but that the local end has not taken yet.
    async fn write_rest(&mut self) {
        let mut linger = Linger::start();
        let mut discarded = 0;
        while self.flush_due && !linger.is_over(self.carried.received_bytes, discarded) {
            tokio::select! {
                () = linger.tick() => {}
                wrote = write_local(&mut self.to_local, self.inbox.rest(), true) => self.on_written(wrote),
                read = self.from_local.read(&mut self.local_buffer), if self.readable => {
                    let count = read.unwrap_or(0);
                    self.readable = count > 0;
                    discarded += count as u64;
                }
            }
        }
    }

    async fn carry(&mut self) -> Result<(), ApiError> {
        loop {
            self.deliver().await;
            let is_refused = self.unread > UNREAD_BYTES_MAX && self.session.is_output_complete();
            let has_failed = self.local_error.is_some() && !self.readable;
            if is_refused || (has_failed && self.session.is_output_delivered()) {
                self.session.abandon();
            }
            if self.outbox.rest().is_empty() && self.stream.is_some() {
                self.outbox.put(self.session.poll_transmit().unwrap_or_default());
            }
            if self.outbox.rest().is_empty() && self.session.is_closed() {
                return self.close().await;
            }
            let event = self.next().await;
            self.on(event).await?;
        }
    }

    /// Moves the next received chunk into the local write buffer.
    async fn deliver(&mut self) {
        // Discarded input is acknowledged. That frees a blocked writer, but after the end of the
        // output it would complete the session.
        let has_failed = self.local_error.is_some();
        if has_failed && self.has_finished {
            return;
        }
        let unread_max = if has_failed { usize::MAX } else { UNREAD_BYTES_MAX };
        while self.inbox.rest().is_empty() && !self.flush_due && self.unread <= unread_max {
            match self.session.poll_delivery() {
                Some(Delivery::Bytes(bytes)) if self.writable => {
                    self.inbox.put(bytes);
                    self.flush_due = true;
                }
                // The process has stopped reading.
                Some(Delivery::Bytes(bytes)) => self.unread += bytes.len(),
                Some(Delivery::End) if has_failed => {}
                Some(Delivery::End) => {
                    let _ = self.to_local.shutdown().await;
                }
                None => return,
            }
        }
    }

    async fn next(&mut self) -> Event {
        let room = self.session.room().min(CHUNK_BYTES);
        let deadline = self.started + Duration::from_micros(self.session.next_wakeup().0);
        let needed = self.stream.is_none() && self.session.ending().is_none();
        let (reader, writer) = match &mut self.stream {
            Some(stream) => (Some(&mut stream.reader), Some(&mut stream.writer)),
            None => (None, None),
        };
        let readable = self.readable && room > 0;
        let half_closed = self.session.is_output_complete() && !self.session.is_complete();
        let exit = self.exit.as_mut().filter(|_| half_closed);

        tokio::select! {
            () = if_some(exit) => Event::ProcessExited,
            () = if_some(self.reconnect_by.map(tokio::time::sleep_until)) => Event::PeerExited,
            () = if_some(self.linger.as_mut().map(Linger::tick)) => Event::Linger,
            read = read_stream(reader, &mut self.stream_buffer) => Event::FromStream(read),
            wrote = write_stream(writer, self.outbox.rest()) => Event::ToStream(wrote),
            read = self.from_local.read(&mut self.local_buffer[..room]), if readable => {
                Event::FromLocal(read)
            }
            wrote = write_local(&mut self.to_local, self.inbox.rest(), self.flush_due) => {
                Event::ToLocal(wrote)
            }
            supplied = self.streams.next(needed) => {
                Event::NewStream(supplied)
            }
            () = tokio::time::sleep_until(deadline) => Event::Deadline,
        }
    }

    async fn on(&mut self, event: Event) -> Result<(), ApiError> {
        match event {
            Event::FromStream(Ok(read @ 1..)) => {
                let now = self.now();
                self.session.receive(now, &self.stream_buffer[..read]);
            }
            Event::ToStream(Ok(wrote @ 1..)) => self.outbox.written += wrote,
            Event::FromStream(_) | Event::ToStream(_) => return self.on_stream_gone().await,
            Event::FromLocal(read) => self.on_local(read),
            Event::ToLocal(wrote) => self.on_written(wrote),
            Event::NewStream(stream) => self.take(stream?),
            Event::Deadline => {
                let now = self.now();
                if self.session.on_wakeup(now) == WakeupAction::HangUp {
                    // Just closing the stream would tell the peer that this process has exited.
                    if let Some(id) = self.stream.as_ref().map(|stream| stream.id) {
                        abort(&self.client, id, ResetCause::Aborted).await;
                    }
                    return self.on_stream_gone().await;
                }
            }
            Event::Linger => {
                let position = self.carried.sent_bytes + self.session.room() as u64;
                if self.linger.take_if(|it| it.is_over(position, self.unread as u64)).is_some() {
                    self.session.abandon();
                }
            }
            Event::ProcessExited => {
                self.exit = None;
                match self.unread {
                    0 => self.session.close_input(),
                    _ => self.session.abandon(),
                }
            }
            Event::PeerExited => return Err(ResetCause::Exited.error()),
        }
        Ok(())
    }

    fn take(&mut self, supplied: NewStream) {
        let now = self.now();
        let stream = match supplied {
            NewStream::Dialled(stream) => {
                self.session.attach(now);
                stream
            }
            NewStream::Accepted(Arrival { open, stream }) if self.session.accept(now, &open) => {
                stream
            }
            NewStream::Accepted(_) => return,
        };
        let id = stream.id;
        let (reader, writer) = tokio::io::split(stream.io);
        let (reader, writer) = (Box::new(reader), Box::new(writer));
        self.stream = Some(Stream { id, reader, writer });
        self.reconnect_by = None;
        if let Some(process) = self.process {
            self.exit = Some(Box::pin(async move {
                process.leader_ended().await;
                tokio::time::sleep(EXIT_LINGER).await;
            }));
        }
        self.outbox = WriteBuffer::default();
    }

    /// Detaches the stream, and checks whether trust ended or the peer's process exited.
    async fn on_stream_gone(&mut self) -> Result<(), ApiError> {
        let now = self.now();
        self.outbox = WriteBuffer::default();
        self.session.detach(now);
        let Some(stream) = self.stream.take() else { return Ok(()) };
        // A session outlives the local daemon, which then knows nothing of the stream.
        let Ok(report) = self.client.stream_outcome(stream.id).await else { return Ok(()) };
        let peer_exited = match report.error {
            Some(error) if is_trust(&error) && matches!(self.streams, Streams::Accepted(_)) => {
                return Err(error);
            }
            Some(_) => report.peer_exited == Some(true),
            None => true,
        };
        if peer_exited && !self.session.is_complete() {
            self.reconnect_by = Some(Instant::now() + RECONNECT_MAX);
        }
        Ok(())
    }

    fn on_local(&mut self, read: io::Result<usize>) {
        match read {
            // A socket reports a reset only once, and a clean end after that.
            Ok(0) if self.local_error.is_some() => self.readable = false,
            Ok(0) => {
                self.has_finished = true;
                self.readable = false;
                self.session.finish();
            }
            Ok(read) => {
                self.session.write(&self.local_buffer[..read]);
                self.carried.sent_bytes += read as u64;
            }
            Err(error) => {
                self.readable = false;
                self.on_local_error(error);
            }
        }
    }

    /// Begins to fail the session. The reset follows what the program has written.
    fn on_local_error(&mut self, error: io::Error) {
        self.local_error.get_or_insert(error);
        self.linger.get_or_insert_with(Linger::start);
    }

    fn on_written(&mut self, wrote: io::Result<Option<usize>>) {
        match wrote {
            Ok(Some(wrote)) => {
                self.inbox.written += wrote;
                self.carried.received_bytes += wrote as u64;
            }
            Ok(None) => self.flush_due = false,
            Err(error) => {
                self.unread += self.inbox.rest().len();
                (self.writable, self.flush_due) = (false, false);
                self.inbox = WriteBuffer::default();
                if self.is_socket {
                    self.on_local_error(error);
                } else if self.process.is_none() {
                    // Standard input does not end with standard output.
                    self.local_error = Some(error);
                    self.session.abandon();
                }
            }
        }
    }

    /// Half-closes the stream and waits for the peer, so that the final frame is delivered.
    async fn close(&mut self) -> Result<(), ApiError> {
        if let Some(stream) = &mut self.stream {
            let _ = stream.writer.shutdown().await;
            let mut rest = tokio::io::sink();
            let _ = timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut stream.reader, &mut rest)).await;
        }
        match self.session.ending() {
            None => Ok(()),
            Some(ending) => {
                Err(self.local_error.take().map_or_else(|| session_error(ending), local_error))
            }
        }
    }

    fn now(&self) -> Mono {
        Mono(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

async fn if_some(future: Option<impl Future<Output = ()>>) {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

async fn read_stream(
    reader: Option<&mut Box<dyn AsyncRead + Send + Unpin>>,
    buffer: &mut [u8],
) -> io::Result<usize> {
    match reader {
        Some(reader) => reader.read(buffer).await,
        None => pending().await,
    }
}

async fn write_stream(
    writer: Option<&mut Box<dyn AsyncWrite + Send + Unpin>>,
    rest: &[u8],
) -> io::Result<usize> {
    match writer {
        Some(writer) if !rest.is_empty() => writer.write(rest).await,
        _ => pending().await,
    }
}

async fn write_local(
    end: &mut (impl AsyncWrite + Unpin),
    rest: &[u8],
    flush_due: bool,
) -> io::Result<Option<usize>> {
    match (rest.is_empty(), flush_due) {
        (false, _) => end.write(rest).await.map(Some),
        (true, true) => end.flush().await.map(|()| None),
        (true, false) => pending().await,
    }
}

fn is_trust(error: &ApiError) -> bool {
    error.code.denies_access()
}

fn session_error(ending: SessionFailure) -> ApiError {
    let (code, message) = match ending {
        SessionFailure::Reset(Reason::TargetDown) => return ResetCause::TargetDown.error(),
        SessionFailure::Reset(Reason::Busy) => return ResetCause::Busy.error(),
        SessionFailure::Away => {
            (Code::PeerOffline, "the session timed out waiting for the other side")
        }
        _ => (Code::StreamBroken, "the session ended before the transfer was complete"),
    };
    ApiError::new(code, message).why(ending.to_string()).hint("start the transfer again")
}
