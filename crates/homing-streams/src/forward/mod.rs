//! Accepts connections on the listener of a forward, and gives each a stream.
//!
//! ```text
//! accept ──► open a stream ──► carry bytes, or serve requests ──► ended
//!                 ├ slow:   the command gets a copy of the socket, which outlives this daemon
//!                 └ failed: the command gets the socket, and decides whether to try again
//! ```
//! The command gets no socket whose first bytes have gone with the stream's header, unless the host
//! has refused them. A saved forward has no command, and its failures go to the log.
//!
//! Not here: sessions, datagrams and the time without a daemon, which the command handles.

mod listener;
mod preview;
mod requests;
mod wire;

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use homing_api::streams::{Protocol, Reads};
use homing_api::{ApiError, Code, HomeFlag, handover};
use homing_control::agent::tag_ref;
use homing_control::problem;
use homing_http::server::Acceptor;
use homing_os::{boxed, task};
use homing_retry::Call;
use homing_transport::reset::ResetCause;
use homing_types::{NodeId, Service};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{Mutex, OwnedSemaphorePermit, watch};
use tokio::time::{Sleep, sleep, timeout};
use tracing::warn;

use crate::call_limit::CallLimit;
use crate::dialer::Dialer;
use crate::local::Local;
use crate::streams::{Stream, gone};
use preview::Preview;

pub use listener::SharedListener;
pub use requests::{PlainConnection, RequestServer};
pub use wire::{Report, Reports, State};

/// The concurrent connections of one forward. The rest wait in the listen queue.
pub const CONNECTIONS_MAX: usize = 2_048;
/// The delay after a failed accept, which usually means no file descriptors are left.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// How long a program has to pass its socket.
pub const HANDOVER_MAX: Duration = Duration::from_secs(10);
/// How old a connection is when the command learns of it, so that waking the command does not
/// compete with the first bytes.
const REPORT_DELAY: Duration = Duration::from_millis(20);

/// Where the connections of a listener go.
pub struct Forward {
    /// Opens their streams.
    pub dialer: Dialer,
    /// The name, address, node ID or tag, which is resolved for each connection.
    pub peer: String,
    /// The peer's service.
    pub service: Service,
    /// How long a connection waits for its stream.
    pub limit: CallLimit,
    /// The command's `--home`, for the hints in errors.
    pub home: HomeFlag,
    /// Serves the connections that carry HTTP.
    pub requests: Box<dyn RequestServer>,
}

impl Forward {
    /// Takes a listener from `command`, and serves it until the command or the agent ends.
    ///
    /// # Errors
    /// If the command passes no listener.
    #[boxed]
    pub async fn serve(self, mut command: UnixStream) -> io::Result<()> {
        handover::invite(&mut command).await?;
        let (mut from_command, to_command) = command.into_split();
        let handed = wire::read::<wire::Options>(&mut from_command);
        let (options, socket) = timeout(HANDOVER_MAX, handed).await??;
        let listener = SharedListener::of(socket.ok_or(io::ErrorKind::InvalidData)?)?;
        let stopped = self.dialer.agent.ended();
        let (_serving, serving) = watch::channel(());
        let shared = self.share(Some(to_command), options.reports_all, serving);
        tokio::select! {
            biased;
            _ = from_command.read_u8() => return Ok(()),
            () = stopped => {}
            () = shared.accept(listener) => {}
        }
        // The agent resets the streams with its own reason. The command leaves after the last report.
        from_command.read_u8().await.ok();
        Ok(())
    }

    /// Serves a listener of the daemon's own. Dropping this future resets its connections.
    #[boxed]
    pub async fn serve_saved(self, listener: SharedListener) {
        let (_serving, serving) = watch::channel(());
        self.share(None, false, serving).accept(listener).await;
    }

    fn share(
        self,
        to_command: Option<OwnedWriteHalf>,
        reports_all: bool,
        serving: watch::Receiver<()>,
    ) -> Arc<Shared> {
        Arc::new(Shared {
            is_tag: matches!(tag_ref(&self.peer), Ok(Some(_))),
            forward: self,
            reports_all,
            reads: parking_lot::Mutex::default(),
            to_command: to_command.map(Mutex::new),
            serving,
        })
    }
}

/// What the connections of one listener share.
struct Shared {
    forward: Forward,
    is_tag: bool,
    reports_all: bool,
    /// What the host of the latest stream reads. `None` for sessions and datagrams, which must not
    /// get any bytes.
    reads: parking_lot::Mutex<Option<Reads>>,
    to_command: Option<Mutex<OwnedWriteHalf>>,
    /// Closes when the command has gone.
    serving: watch::Receiver<()>,
}

impl Shared {
    async fn accept(self: Arc<Self>, listener: SharedListener) {
        let acceptor = Acceptor::new(CONNECTIONS_MAX, ACCEPT_BACKOFF);
        for id in 1..=u64::MAX {
            let ((local, from), permit) = acceptor.next(|| listener.accept()).await;
            let connection = Connection {
                shared: self.clone(),
                report: Report { id, from, ..Report::default() },
                peer: None,
                is_reported: false,
                _permit: permit,
            };
            task::spawn(self.forward.home.clone().scope(connection.run(local)));
        }
    }

    async fn command_gone(&self) {
        self.serving.clone().changed().await.ok();
    }

    async fn open(&self, call: &mut Call) -> Result<Stream, ApiError> {
        let Forward { dialer, peer, service, .. } = &self.forward;
        let stream = tokio::select! {
            biased;
            opened = dialer.connect_for_call(peer, service, call) => opened?,
            () = dialer.agent.ended() => return Err(problem::stopping()),
            () = self.command_gone() => return Err(ResetCause::Exited.error()),
        };
        let expected = expect_bytes(stream.protocol());
        *self.reads.lock() = expected.is_ok().then(|| stream.handling().reads);
        expected.inspect_err(|_| stream.cut())?;
        stream.allow_lanes();
        Ok(stream)
    }

    async fn carry(
        &self,
        stream: Option<Stream>,
        local: Local,
        preview: Preview,
    ) -> Result<(), ApiError> {
        let streams = &self.forward.dialer.streams;
        let id = stream.as_ref().map(Stream::id);
        let is_plain = preview.is_plain();
        let unsent = preview.finish(&local).unwrap_or_else(|error| {
            if let Some(id) = id {
                streams.cut(id, ResetCause::Exited, gone().why(error.to_string()));
            }
            Vec::new()
        });

        let mut serving = match stream {
            Some(stream) if is_plain => {
                return self.carry_bytes(PlainConnection { stream, local, unsent }).await;
            }
            stream => self.forward.requests.serve(stream, local, unsent),
        };

        let plain = tokio::select! {
            served = &mut serving => served?,
            () = self.command_gone() => {
                if let Some(id) = id {
                    streams.abort(id, ResetCause::Exited);
                }
                None
            }
        };
        drop(serving);

        // A connection that turns out not to carry HTTP comes back, and is carried as bytes.
        let Some(plain) = plain else { return Ok(()) };
        self.carry_bytes(plain).await
    }

    async fn carry_bytes(&self, plain: PlainConnection) -> Result<(), ApiError> {
        let PlainConnection { stream, local, unsent } = plain;
        let id = stream.id();
        let mut carrying = task::in_span(stream.span(), stream.carry_over(local, unsent));
        tokio::select! {
            ended = &mut carrying => ended,
            () = self.command_gone() => {
                self.forward.dialer.streams.abort(id, ResetCause::Exited);
                carrying.await
            }
        }
    }
}

/// One accepted connection, and what the command knows of it.
struct Connection {
    shared: Arc<Shared>,
    report: Report,
    peer: Option<NodeId>,
    is_reported: bool,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    async fn run(mut self, local: Local) {
        let shared = self.shared.clone();
        if let Err(refusal) = shared.forward.requests.admit(&local).await {
            self.report.error = Some(refusal);
            return self.tell(State::Ended, None).await;
        }

        if shared.reports_all {
            self.tell(State::Accepted, None).await;
        }
        let mut delay = pin!(sleep(REPORT_DELAY));
        let Some((stream, preview)) = self.open(&local, delay.as_mut()).await else { return };
        let id = stream.as_ref().map(Stream::id);
        self.peer = stream.as_ref().map(Stream::peer);
        // This precedes the first read, or the command could send the rest on another stream.
        if self.is_reported {
            self.tell(State::Open, None).await;
        }
        let mut carrying = pin!(shared.carry(stream, local, preview));
        let ended = tokio::select! {
            biased;
            ended = &mut carrying => ended,
            () = delay, if !self.is_reported => tokio::join!(carrying, self.tell(State::Open, None)).0,
        };
        if self.is_reported || ended.is_err() {
            if let Some(outcome) = id.and_then(|id| shared.forward.dialer.streams.find(id)) {
                self.report.sent_bytes = outcome.sent;
                self.report.received_bytes = outcome.received;
            }
            self.report.error = ended.err();
            self.tell(State::Ended, None).await;
        }
    }

    /// Opens the stream, or tells the command why that failed. Requests to a host that drains
    /// are served without one.
    async fn open(
        &mut self,
        local: &Local,
        delay: Pin<&mut Sleep>,
    ) -> Option<(Option<Stream>, Preview)> {
        let shared = self.shared.clone();
        let mut call = Call::new(shared.forward.limit);
        let first = call.send_early();
        let mut preview = Preview::new(first.clone());

        let requests = &shared.forward.requests;
        let reads = *shared.reads.lock();
        let is_early = !shared.is_tag && reads.is_some();
        let is_plain =
            |input: &[u8]| requests.takes(reads.unwrap_or_default(), input) == Some(false);

        // A drain may be waiting for the very request that this client is about to send, so the
        // connection goes on without a stream, unless its first bytes may have gone with one.
        let mut opening = pin!(async {
            let may_skip = async {
                requests.until_draining().await;
                !first.may_have_arrived()
            };
            tokio::select! {
                biased;
                opened = shared.open(&mut call) => opened.map(Some),
                true = may_skip => Ok(None),
            }
        });

        let opened = tokio::select! {
            biased;
            never = preview.follow(local, is_plain), if is_early => match never {},
            opened = &mut opening => opened,
            () = delay => {
                // Whatever the command may send after a crash of this daemon must not go early too.
                first.withhold();
                let socket = preview.is_intact().then(|| local.as_fd());
                tokio::join!(opening, self.tell(State::Waiting, socket)).0
            }
        };
        match opened {
            Ok(stream) => return Some((stream, preview)),
            Err(error) => self.report.error = Some(error),
        }

        // The command may try again only with a socket that still has all of its input.
        if preview.is_intact() {
            self.tell(State::Returned, Some(local.as_fd())).await;
        } else {
            self.report.sent_bytes = first.sent().map_or(0, |(bytes, _)| bytes.len() as u64);
            self.tell(State::Ended, None).await;
        }
        None
    }

    async fn tell(&mut self, state: State, socket: Option<BorrowedFd<'_>>) {
        self.is_reported = true;
        self.report.state = state;
        let Some(to_command) = &self.shared.to_command else {
            if let Some(error) = &self.report.error {
                let Forward { peer, service, .. } = &self.shared.forward;
                warn!(peer, %service, %error, reason = error.why, "a forwarded connection failed");
            }
            return;
        };

        if let Some(peer) = self.peer.filter(|_| self.shared.is_tag && self.report.member.is_none())
        {
            self.report.member = self.shared.forward.dialer.agent.summary(peer).await.ok();
        }
        let mut to_command = to_command.lock().await;
        // This fails only if the command has gone, which ends the connection anyway.
        wire::write(&mut to_command, &self.report, socket).await.ok();
    }
}

/// Fails before any data is sent if the host expects sessions or datagrams.
///
/// # Errors
/// `usage`, with the option that suits the host.
pub fn expect_bytes(protocol: Protocol) -> Result<(), ApiError> {
    let (takes, hint) = match protocol {
        Protocol::Sessions => ("sessions", "add --resume here, or remove it on the other side"),
        Protocol::Datagrams => ("datagrams", "use `forward`, with udp: before the local port"),
        Protocol::Bytes | Protocol::Http => return Ok(()),
    };
    Err(ApiError::new(Code::Usage, format!("the other side only accepts {takes}"))
        .why("nothing was sent")
        .hint(hint))
}
