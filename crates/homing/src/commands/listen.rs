//! `homing listen`: connects incoming streams to stdio, a process or a local socket.
//!
//! The service exists while this command and the daemon run. With `--resume` the command survives a
//! daemon restart and registers the service again.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use homing_api::documents::IncomingStream;
use homing_api::places::LocalAddress;
use homing_api::streams::{ListenRequest, Protocol};
use homing_api::{ApiError, Client, Code};
use homing_core::session::Reason;
use homing_home::outgoing::at_socket;
use homing_node::daemon::raise_open_files;
use homing_os::shares::Shares;
use homing_transport::reset::ResetCause;
use homing_types::Service;
use serde::Serialize;
use tokio::sync::{Semaphore, mpsc};

use super::{OK, Outcome};
use crate::output::{self, Output};
use crate::pipes::carry::{abort, carry, hand_over};
use crate::pipes::end::End;
use crate::pipes::host::{NewSession, Sessions};
use crate::pipes::{ByteCounts, packets, resume};
use crate::session::{Session, daemon_stopped};
use crate::signals;

/// The maximum number of concurrent streams. Excess streams wait until the daemon refuses them.
const STREAMS_MAX: usize = 2_048;
/// The maximum number of concurrent streams per peer. Excess streams are reset.
const STREAMS_PER_PEER_MAX: usize = STREAMS_MAX / 2;
/// The per-peer limit with `--exec`.
const PROCESSES_PER_PEER_MAX: usize = STREAMS_MAX / 8;
/// How often to try reconnecting to a stopped daemon.
const RECONNECT_PERIOD: Duration = Duration::from_millis(200);

/// Accept streams from trusted peers
#[derive(Debug, Args)]
#[command(after_help = help_text!("listen"))]
pub(crate) struct ListenArgs {
    /// A port or the name of a service
    #[arg(value_name = "PORT|SERVICE")]
    service: Service,
    /// Run a shell command for each stream, connected through stdin and stdout. Sets
    /// HOMING_PEER_NODE_ID, HOMING_PEER_ADDRESS, HOMING_PEER_NAME and HOMING_SERVICE
    #[arg(long, value_name = "CMD", conflicts_with = "to", value_parser = NonEmptyStringValueParser::new())]
    exec: Option<String>,
    /// Give that command this variable of the shell, besides PATH, HOME and a few others; repeatable
    #[arg(long, value_name = "NAME", requires = "exec", value_parser = set_variable)]
    env: Vec<String>,
    /// Connect every stream to a local program: PORT, HOST:PORT, unix:/path, udp:PORT
    #[arg(long, value_name = "ADDRESS")]
    to: Option<LocalAddress>,
    /// Keep connections alive across outages and daemon restarts; the peer must also use --resume
    #[arg(long)]
    resume: bool,
}

/// `homing.listen_ready/v1`: printed each time the service is registered.
#[derive(Debug, Serialize)]
struct Ready<'a> {
    schema: &'static str,
    service: &'a Service,
}

/// `homing.listen_end/v1`: one line per stream of `listen` with JSON output.
#[derive(Debug, Serialize)]
struct StreamEnd {
    schema: &'static str,
    id: u64,
    peer: String,
    exit_code: Option<i32>,
    #[serde(flatten)]
    carried: ByteCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ApiError>,
}

/// The state shared by all streams.
struct Server {
    client: Client,
    service: Service,
    target: Target,
    sessions: Option<Sessions>,
    room: Arc<Semaphore>,
    shares: Arc<Shares>,
    out: Output,
    /// Receives the result of the stream served on stdio.
    done: mpsc::Sender<Result<(), ApiError>>,
}

enum Target {
    /// Standard input and output, available to the first stream only.
    Stdio(Arc<Semaphore>),
    /// A shell command, and the variables that it gets.
    Exec(String, Vec<String>),
    To(LocalAddress),
}

fn set_variable(name: &str) -> Result<String, String> {
    match std::env::var_os(name) {
        Some(_) => Ok(name.to_owned()),
        None => Err("no variable has that name; export it first".to_owned()),
    }
}

pub(crate) async fn listen(session: &Session, args: &ListenArgs) -> Outcome {
    if let Some(LocalAddress::Unix(path)) = &args.to
        && let Some(secret) = at_socket(path)
    {
        return Err(secret.refusal(&path.display().to_string(), "offered"));
    }
    let mut terminate = signals::terminate()?;
    let stdio = Arc::new(Semaphore::new(1));
    tokio::select! {
        ended = serve(session, args, stdio.clone()) => ended,
        error = expired(session.timeout, &stdio) => Err(error),
        // Return normally on both signals, so that child processes are killed.
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
        _ = terminate.recv() => match stdio.available_permits() {
            0 => Err(ApiError::new(Code::StreamBroken, "terminated in mid-transfer")),
            _ => Ok(OK),
        },
    }
}

/// Waits for `--timeout`. As with `connect`, it does not cut a stream on standard input and output.
async fn expired(timeout: Option<Duration>, stdio: &Semaphore) -> ApiError {
    if let Some(timeout) = timeout {
        tokio::time::sleep(timeout).await;
        if stdio.available_permits() > 0 {
            return ApiError::new(Code::Timeout, format!("stopped listening after {timeout:?}"))
                .hint("use a longer --timeout, or omit it");
        }
    }
    std::future::pending().await
}

async fn serve(session: &Session, args: &ListenArgs, stdio: Arc<Semaphore>) -> Outcome {
    if args.resume && matches!(args.to, Some(LocalAddress::Udp(_))) {
        return Err(ApiError::new(Code::Usage, "--resume cannot be used with UDP")
            .hint("omit --resume; UDP programs handle packet loss themselves"));
    }

    let target = match (&args.exec, &args.to) {
        (Some(command), _) => Target::Exec(command.clone(), args.env.clone()),
        (None, Some(place)) => Target::To(place.clone()),
        (None, None) => Target::Stdio(stdio),
    };
    let share = match target {
        Target::Exec(..) => PROCESSES_PER_PEER_MAX,
        _ => STREAMS_PER_PEER_MAX,
    };

    let (done, mut served) = mpsc::channel(1);
    let server = Arc::new(Server {
        client: session.client()?.clone(),
        service: args.service.clone(),
        target,
        sessions: args.resume.then(Sessions::default),
        room: Arc::new(Semaphore::new(STREAMS_MAX)),
        shares: Shares::of(share),
        out: session.out,
        done,
    });
    raise_open_files();

    // A service that was never registered fails at once, even with --resume.
    let mut announced = false;
    loop {
        let error = tokio::select! {
            ended = server.serve(&mut announced) => ended.err().unwrap_or_else(daemon_stopped),
            Some(ended) = served.recv() => return ended.map(|()| OK),
        };
        if !announced {
            return Err(error);
        }
        if !args.resume {
            return Err(with_way_to_last(error));
        }
        tokio::time::sleep(RECONNECT_PERIOD).await;
    }
}

/// Says how a service can outlive its daemon, if that is what ended it.
fn with_way_to_last(error: ApiError) -> ApiError {
    if error.code != Code::DaemonNotRunning {
        return error;
    }
    error.why("a service of `listen` ends when the daemon stops or restarts").hint(
        "run this command again once the daemon is up; a service of `expose` returns by itself",
    )
}

impl Server {
    async fn serve(self: &Arc<Self>, announced: &mut bool) -> Result<(), ApiError> {
        let request = ListenRequest { service: self.service.clone(), protocol: self.protocol() };
        let mut events = self.client.listen(&request).await?;
        while let Some(event) = events.recv().await? {
            match event.event.as_str() {
                "ready" => {
                    self.announce();
                    *announced = true;
                }
                "stream" => {
                    let stream: IncomingStream =
                        serde_json::from_str(&event.data).map_err(|e| {
                            ApiError::new(
                                Code::Internal,
                                format!("invalid event from the daemon: {e}"),
                            )
                        })?;
                    self.admit(stream).await;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn announce(&self) {
        output::inform(&format!("listening on {}", self.service));
        // In stdio mode, stdout is reserved for the peer's data.
        if self.out.format.is_json() && !matches!(self.target, Target::Stdio(_)) {
            self.out.line(&Ready { schema: "homing.listen_ready/v1", service: &self.service });
        }
    }

    /// Spawns a task for a stream, within the limits.
    async fn admit(self: &Arc<Self>, stream: IncomingStream) {
        let server = self.clone();
        let Some(share) = self.shares.take(stream.peer.node_id) else {
            tokio::spawn(async move { abort(&server.client, stream.id, ResetCause::Busy).await });
            return;
        };
        let room = self.room.clone().acquire_owned().await.expect("never closed");
        tokio::spawn(async move {
            server.one(stream).await;
            drop((room, share));
        });
    }

    /// Returns the protocol announced to peers.
    fn protocol(&self) -> Protocol {
        match (&self.sessions, &self.target) {
            (Some(_), _) => Protocol::Sessions,
            (None, Target::To(LocalAddress::Udp(_))) => Protocol::Datagrams,
            (None, _) => Protocol::Bytes,
        }
    }

    async fn one(&self, stream: IncomingStream) {
        let ended = match &self.sessions {
            Some(sessions) => self.session(sessions, &stream).await,
            None => self.plain(&stream).await,
        };
        let Some((carried, ended)) = ended else { return };
        if matches!(self.target, Target::Stdio(_)) {
            let _ = self.done.send(ended.map(|_| ())).await;
            return;
        }
        let (exit_code, error) = match ended {
            Ok(exit_code) => (exit_code, None),
            Err(error) => (None, Some(error)),
        };
        if self.out.format.is_json() {
            let peer = stream.peer.node_id.to_string();
            let schema = "homing.listen_end/v1";
            self.out.line(&StreamEnd { schema, id: stream.id, peer, exit_code, carried, error });
        } else if let Some(error) = error {
            output::inform_of_failure(&format!("stream from {}", stream.peer.label()), &error);
        }
    }

    async fn plain(&self, stream: &IncomingStream) -> Option<StreamResult> {
        if let Target::To(LocalAddress::Udp(to)) = &self.target {
            let served =
                async { packets::serve(self.client.take_stream(stream.id).await?, to).await };
            return Some((ByteCounts::default(), served.await.map(|()| None)));
        }
        let end = match self.end(stream).await {
            Some(Ok(end)) => end,
            none => {
                let cause = match self.target {
                    Target::Stdio(_) => ResetCause::Busy,
                    Target::Exec(..) => ResetCause::StartFailed,
                    Target::To(_) => ResetCause::TargetDown,
                };
                abort(&self.client, stream.id, cause).await;
                return none.map(|failed| (ByteCounts::default(), failed.map(|_| None)));
            }
        };
        let carried = self.carry(stream.id, end).await;
        Some(carried.unwrap_or_else(|error| (ByteCounts::default(), Err(error))))
    }

    async fn carry(&self, id: u64, mut end: End) -> Result<StreamResult, ApiError> {
        let stream = self.client.take_stream_socket(id).await?;
        let End::Socket(socket) = end else {
            let (local, process) = end.parts();
            let (carried, result) = carry(&self.client, stream, local, process).await;
            return Ok((carried, end.close(result).await));
        };
        let (carried, ended) = hand_over(&self.client, stream, socket).await;
        Ok((carried, ended.map(|()| None)))
    }

    /// Runs a new session. Returns `None` if the stream resumed one or was refused.
    async fn session(&self, sessions: &Sessions, stream: &IncomingStream) -> Option<StreamResult> {
        let accepted = match sessions.accept(&self.client, stream).await {
            Ok(accepted) => accepted?,
            Err(error) => {
                output::inform_of_failure(&format!("stream from {}", stream.peer.label()), &error);
                return None;
            }
        };
        let end = match self.end(stream).await {
            Some(Ok(end)) => end,
            Some(Err(error)) => {
                accepted.refuse(Reason::TargetDown).await;
                return Some((ByteCounts::default(), Err(error)));
            }
            None => {
                accepted.refuse(Reason::Busy).await;
                return None;
            }
        };
        let NewSession { session, arrivals, registration } = accepted;
        let ended = resume::serve(session, self.client.clone(), arrivals, end).await;
        drop(registration);
        Some(ended)
    }

    /// Creates the local end. Returns `None` if stdio is already in use.
    async fn end(&self, stream: &IncomingStream) -> Option<Result<End, ApiError>> {
        match &self.target {
            Target::Exec(command, named) => Some(End::program(command, named, stream)),
            Target::To(place) => Some(crate::pipes::address::connect(place).await.map(End::Socket)),
            Target::Stdio(free) => {
                free.try_acquire().ok()?.forget();
                output::inform(&format!("stream from {}", stream.peer.label()));
                Some(Ok(End::stdio()))
            }
        }
    }
}

type StreamResult = (ByteCounts, Result<Option<i32>, ApiError>);
