//! Accepts the streams of one service and dispatches them by protocol.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_home::outgoing::SecretFiles;
use homing_os::{linger, task};
use homing_streams::streams::{Group, Listener, Stream, Streams};
use homing_transport::reset::ResetCause;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::admission::Applicant;
use super::bridge::Bridge;
use super::connector::TargetConnection;
use super::context::{Content, Host, Phase, StreamContext};
use super::detect::DetectedProtocol;
use super::environment::Environment;
use super::file::Entry;
use super::health::monitor::Monitor;
use super::limits::{HEADER_TIMEOUT, IDLE_MAX, SILENCE, STREAMS_MAX};
use super::places::Places;
use super::probe::Upstream;
use super::process::{CommandLine, Slots};
use super::proxy::Proxy;
use super::replay::ReplayStream;
use super::task_owners::{ServiceTasks, TaskOwners};
use super::tools::ServiceState;
use super::withheld::{self, Folder};
use super::{command, http, secret};

const DOWN: &str = "the exposed program is not responding";
const IDLE: &str = "the stream was idle for a day";

/// What all services of an agent use.
pub(super) struct Resources<'a> {
    pub(super) agent: &'a AgentHandle,
    pub(super) streams: &'a Arc<Streams>,
    pub(super) slots: &'a Slots,
    pub(super) task_owners: &'a Arc<TaskOwners>,
    pub(super) secret_files: &'a SecretFiles,
}

/// A running service.
#[derive(Debug)]
pub(crate) struct RunningService {
    pub(super) upstream: Option<Upstream>,
    pub(super) host: Arc<Host>,
    pub(super) monitor: Arc<Monitor>,
    stop: watch::Sender<Phase>,
    accepting: JoinHandle<()>,
    open: Arc<Mutex<BTreeSet<u64>>>,
}

impl RunningService {
    /// Starts accepting streams.
    ///
    /// # Errors
    /// `already_exists` if the name is in use, or `usage` for an invalid target.
    pub(super) fn start(
        resources: Resources<'_>,
        entry: &Entry,
        group: Option<Group>,
    ) -> Result<Self, ApiError> {
        let Resources { agent, streams, slots, task_owners, secret_files } = resources;
        withheld::check_target(&entry.target, &entry.options)?;
        let header_file = entry.options.header_file.as_deref();
        if header_file.is_some() {
            // `services.json` may have been edited.
            secret::checks::check_target(&entry.target, &entry.options)?;
        }

        let proxy = Proxy::new(&entry.target, entry.options.keep_host, header_file)?;
        let monitor = Monitor::of(entry);
        let content = match (&entry.target, proxy) {
            (_, Some(proxy)) => Content::Proxy(Box::new(proxy)),
            (Target::Command { argv, cwd }, _) => {
                let line = CommandLine {
                    service: entry.name.clone(),
                    argv: argv.clone(),
                    cwd: cwd.clone(),
                    environment: Environment::new(&entry.target, &entry.options),
                    slots: slots.clone(),
                    monitor: monitor.clone(),
                };
                Content::Command(Box::new(Bridge::new(line, agent.clone())))
            }
            (Target::Directory { path }, _) => Content::Directory(Arc::new(Folder::new(
                path,
                &entry.options,
                secret_files.clone(),
            )?)),
            (target, None) => {
                return Err(ApiError::new(Code::Internal, format!("{target} has no server")));
            }
        };
        let upstream = upstream_of(&content).cloned();

        let listener = streams.listen(entry.name.clone(), entry.protocol(), group)?;
        listener.announce(entry.handling());
        if entry.options.mode != Mode::Tcp {
            listener.admit_late_streams();
        }

        let open = Arc::new(Mutex::default());
        let (stop, stopped) = watch::channel(Phase::Serving);
        let is_private = upstream.is_some() && !entry.options.shared_tasks;
        let tasks = is_private.then(|| ServiceTasks::new(task_owners, entry));
        let host = Host {
            agent: agent.clone(),
            streams: streams.clone(),
            entry: entry.clone(),
            content,
            tools: Arc::new(ServiceState::new(tasks)),
            open: open.clone(),
            phase: stopped.clone(),
        };

        let host = Arc::new(host);
        let accepting = task::spawn(accept(listener, host.clone(), stopped));
        Ok(Self { upstream, host, monitor, stop, accepting, open })
    }

    /// Returns the number of open streams.
    pub(super) fn streams(&self) -> usize {
        self.open.lock().len()
    }

    /// Stops accepting, and resets the streams that are still open after `drain`.
    pub(super) async fn stop(self, streams: &Arc<Streams>, drain: Duration) {
        let Self { stop, accepting, open, .. } = self;
        stop.send_replace(if drain.is_zero() { Phase::Stopped } else { Phase::Draining });
        // The name is released when the accept task ends.
        drop(accepting.await);
        let streams = streams.clone();
        let reset = move || {
            let open = std::mem::take(&mut *open.lock());
            for id in open {
                let error = ApiError::new(Code::StreamBroken, "the service is no longer exposed");
                streams.cut(id, ResetCause::Withdrawn, error);
            }
        };
        if drain.is_zero() {
            return reset();
        }
        task::spawn(async move {
            // The channel closes with the service's last stream.
            if timeout(drain, stop.closed()).await.is_err() {
                reset();
            }
        });
    }
}

async fn accept(mut listener: Listener, host: Arc<Host>, mut stopped: watch::Receiver<Phase>) {
    let places = Places::new(STREAMS_MAX);
    loop {
        let next = tokio::select! {
            next = listener.accept_unjudged() => next,
            _ = stopped.wait_for(|phase| *phase != Phase::Serving) => None,
        };
        let Some(stream) = next else { return };
        task::spawn_in(stream.span(), serve(host.clone(), stream, places.clone()));
    }
}

/// Resolves when a stream that is waiting loses its access, or its caller gives up.
fn abandoned(stream: &Stream) -> impl Future<Output = ()> + use<> {
    let severed = stream.severed();
    // Code 0 only says that the caller wants no answer. What it has sent must still arrive.
    let stopped = stream.send.stopped().map(|stop| stop.map(|code| code.map(u64::from)));
    async move {
        tokio::select! {
            () = severed => {}
            Ok(Some(1..)) | Err(_) = stopped => {}
        }
    }
}

/// Serves a stream once it has one of the `places`. What only some streams need is boxed, because
/// each open request holds this future.
pub(super) async fn serve(host: Arc<Host>, stream: Stream, places: Places) {
    let peer = stream.peer();
    let id = stream.id();

    // The stream is listed before it waits, so that stopping the service resets it there too.
    host.open.lock().insert(id);
    let taken = tokio::select! {
        biased;
        place = places.take(peer) => Some(place),
        () = abandoned(&stream) => None,
    };
    let is_abandoned = taken.is_none();
    let Some(place) = taken.flatten() else {
        host.open.lock().remove(&id);
        if is_abandoned {
            return stream.abort();
        }
        return stream.refuse(ResetCause::Busy, "too many streams from this peer");
    };

    stream.allow_lanes();
    let context = Arc::new(StreamContext {
        peer,
        applicant: Applicant::of(&stream),
        ended: stream.severed().boxed().shared(),
        id,
        calls: stream.calls(),
        place,
        grpc: OnceLock::new(),
        identity: Mutex::default(),
        host: host.clone(),
    });

    let web = match (&host.content, host.entry.options.mode, &host.entry.target) {
        // Raw bytes could not be told from new work.
        _ if stream.activity().is_late() => {
            Box::pin(expect_http(ReplayStream::new(stream), &context)).await
        }
        (Content::Command(bridge), ..) => {
            return Box::pin(command::serve(bridge, stream, context)).await;
        }
        (Content::Directory(_), ..) | (_, Mode::Http, _) | (_, _, Target::Url { .. }) => {
            Box::pin(expect_http(ReplayStream::new(stream), &context)).await
        }
        (_, Mode::Tcp, _) => {
            return Box::pin(serve_bytes(ReplayStream::new(stream), None, &context)).await;
        }
        (_, Mode::Auto, _) => {
            Box::pin(serve_unless_http(ReplayStream::new(stream), &context)).await
        }
    };

    if let Some((opened, version)) = web {
        http::serve(opened, version, context).await;
    }
}

/// Waits for the first bytes, and returns the version of HTTP. Anything else is to get a 400.
async fn expect_http(
    mut opened: ReplayStream,
    context: &StreamContext,
) -> Option<(ReplayStream, DetectedProtocol)> {
    debug!("waiting for the caller's first bytes");
    match timeout(HEADER_TIMEOUT, opened.first()).await {
        Ok(Ok(DetectedProtocol::Http2)) => Some((opened, DetectedProtocol::Http2)),
        Ok(Ok(_)) => Some((opened, DetectedProtocol::Http1)),
        Ok(Err(_)) | Err(_) => {
            debug!(peer = %context.peer.fmt_short(), "no request received");
            None
        }
    }
}

/// Detects the protocol from the first bytes that either side sends. Serves raw bytes, and returns
/// a stream that carries HTTP.
async fn serve_unless_http(
    mut opened: ReplayStream,
    context: &StreamContext,
) -> Option<(ReplayStream, DetectedProtocol)> {
    debug!("waiting for the caller's first bytes");
    let (first, local) = match timeout(SILENCE, opened.first()).await {
        Ok(first) => (first, None),
        // The caller may be waiting for the server to speak first, as in SMTP.
        Err(_) => {
            let gone = abandoned(&opened.stream);
            let reached = tokio::select! {
                biased;
                // A request that is only late, as in a burst, needs no connection for a banner.
                Ok(version @ (DetectedProtocol::Http1 | DetectedProtocol::Http2)) = opened.first() => {
                    return Some((opened, version));
                }
                reached = reach(context, gone) => reached,
            };
            let mut local = match reached {
                Ok(local) => local,
                Err(unreached) => {
                    unreached.end(opened.stream);
                    return None;
                }
            };

            debug!("waiting for the first bytes of the caller or the target");
            let first = tokio::select! {
                first = opened.first() => first,
                is_web = local.is_http_banner() => {
                    if is_web {
                        return expect_http(opened, context).await;
                    }
                    Ok(DetectedProtocol::Bytes)
                }
                () = context.ended() => return None,
                () = sleep(IDLE_MAX) => {
                    opened.stream.refuse(ResetCause::Aborted, IDLE);
                    return None;
                }
            };
            (first, Some(local))
        }
    };

    match first {
        Ok(DetectedProtocol::Bytes) => serve_bytes(opened, local, context).await,
        Ok(version) => return Some((opened, version)),
        Err(_) => opened.stream.abort(),
    }
    None
}

/// Copies raw bytes between the stream and the target, if the caller's rules allow that.
async fn serve_bytes(
    opened: ReplayStream,
    local: Option<TargetConnection>,
    context: &StreamContext,
) {
    let (stream, seen) = opened.into_parts();
    let Some(stream) = stream.admit_bytes() else { return };

    let local = match local {
        Some(local) => Ok(local),
        None if seen.is_empty() => reach(context, abandoned(&stream)).await,
        None => {
            // These bytes count as read, so the caller's reset has not waited for the target.
            let severed = stream.severed();
            let gone = abandoned(&stream).then(|()| timeout(linger::GRACE, severed)).map(drop);
            reach(context, gone).await
        }
    };

    let TargetConnection { mut local, received, place: _place } = match local {
        Ok(local) => local,
        Err(unreached) => return unreached.end(stream),
    };

    // A target that has turned the caller away at once may have said why.
    if local.write_all(&seen).await.is_err() && received.is_empty() && !local.has_input() {
        return stream.refuse(ResetCause::TargetDown, DOWN);
    }

    let idle = stream.idle_for(IDLE_MAX);
    let mut carrying = pin!(stream.carry_over(local, received));
    let carried = tokio::select! {
        carried = &mut carrying => carried,
        () = idle => {
            context.cut(ApiError::new(Code::StreamBroken, IDLE));
            carrying.await
        }
    };
    if let Err(error) = carried {
        debug!(peer = %context.peer.fmt_short(), %error, "a stream to a service failed");
    }
}

/// Why a stream got no connection to the target.
enum Unreached {
    Down,
    Abandoned,
}

impl Unreached {
    fn end(self, stream: Stream) {
        match self {
            Self::Down => stream.refuse(ResetCause::TargetDown, DOWN),
            Self::Abandoned => stream.abort(),
        }
    }
}

/// Waits for a connection to the target, unless the caller is `gone` first.
async fn reach(
    context: &StreamContext,
    gone: impl Future<Output = ()>,
) -> Result<TargetConnection, Unreached> {
    let Content::Proxy(proxy) = &context.host.content else { return Err(Unreached::Down) };
    let connected = tokio::select! {
        biased;
        connected = proxy.admission.connect(context.applicant) => connected,
        () = gone => return Err(Unreached::Abandoned),
    };
    let (local, place) = connected.map_err(|error| {
        debug!(service = %context.host.entry.name, %error, "the target is down");
        Unreached::Down
    })?;
    Ok(TargetConnection { local, received: Vec::new(), place })
}

/// Returns the server behind a port, socket or URL.
fn upstream_of(content: &Content) -> Option<&Upstream> {
    match content {
        Content::Proxy(proxy) => Some(&proxy.upstream),
        _ => None,
    }
}
