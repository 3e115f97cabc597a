//! Accepts the streams of one service and dispatches them by protocol.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_streams::streams::{Group, Listener, Stream, Streams};
use homing_system::shares::Shares;
use homing_system::task;
use homing_transport::reset::ResetCause;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::bridge::Bridge;
use super::connector::TargetConnection;
use super::context::{Content, Host, Permits, Phase, StreamContext};
use super::detect::DetectedProtocol;
use super::file::Entry;
use super::headers::Identity;
use super::limits::{HEADER_TIMEOUT, IDLE_MAX, SILENCE, STREAMS_MAX, STREAMS_PER_PEER_MAX};
use super::probe::Upstream;
use super::process::{CommandLine, Slots};
use super::proxy::Proxy;
use super::replay::ReplayStream;
use super::{command, http};

const DOWN: &str = "the exposed program is not responding";
const IDLE: &str = "the stream was idle for a day";

/// A running service.
#[derive(Debug)]
pub(super) struct RunningService {
    pub(super) upstream: Option<Upstream>,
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
        agent: &AgentHandle,
        streams: &Arc<Streams>,
        slots: &Slots,
        entry: &Entry,
        group: Option<Group>,
    ) -> Result<Self, ApiError> {
        let content = match (&entry.target, Proxy::new(&entry.target, entry.keep_host)?) {
            (_, Some(proxy)) => Content::Proxy(Box::new(proxy)),
            (Target::Command { argv, cwd }, _) => {
                let line = CommandLine {
                    service: entry.name.clone(),
                    argv: argv.clone(),
                    cwd: cwd.clone(),
                    slots: slots.clone(),
                };
                Content::Command(Box::new(Bridge::new(line, agent.clone())))
            }
            (Target::Directory { path }, _) => Content::Directory(path.clone()),
            (target, None) => {
                return Err(ApiError::new(Code::Internal, format!("{target} has no server")));
            }
        };
        let upstream = upstream_of(&content).cloned();
        let listener = streams.listen(entry.name.clone(), entry.protocol(), group)?;
        let open = Arc::new(Mutex::default());
        let (stop, stopped) = watch::channel(Phase::Serving);
        let host = Host {
            agent: agent.clone(),
            streams: streams.clone(),
            entry: entry.clone(),
            content,
            tools: Arc::default(),
            open: open.clone(),
            phase: stopped.clone(),
        };
        let accepting = task::spawn(accept(listener, Arc::new(host), stopped));
        Ok(Self { upstream, stop, accepting, open })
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
    let permits = Arc::new(Semaphore::new(STREAMS_MAX));
    let shares = Shares::of(STREAMS_PER_PEER_MAX);
    loop {
        let next = async {
            let permit = permits.clone().acquire_owned().await.ok()?;
            Some((permit, listener.accept_unjudged().await?))
        };
        let next = tokio::select! {
            next = next => next,
            _ = stopped.wait_for(|phase| *phase != Phase::Serving) => None,
        };
        let Some((permit, stream)) = next else { return };
        match shares.take(stream.peer()) {
            Some(share) => {
                drop(task::spawn_in(stream.span(), serve(host.clone(), stream, (permit, share))))
            }
            None => stream.refuse(ResetCause::Busy, "too many streams from this peer"),
        }
    }
}

pub(super) async fn serve(host: Arc<Host>, stream: Stream, place: Permits) {
    let (peer, id) = (stream.peer(), stream.id());
    host.open.lock().insert(id);
    stream.allow_lanes();
    let Ok((summary, fleets)) = host.agent.caller(peer).await else { return stream.abort() };
    let context = Arc::new(StreamContext {
        peer,
        identity: Identity::new(&summary, &host.entry.name, fleets.first()),
        summary,
        membership: fleets.into_iter().next(),
        ended: stream.severed().boxed().shared(),
        id,
        calls: stream.calls(),
        _permit: place,
        host: host.clone(),
    });
    match &host.content {
        Content::Command(bridge) => command::serve(bridge, stream, context).await,
        Content::Directory(_) => serve_http(ReplayStream::new(stream), context).await,
        Content::Proxy(_) => match (host.entry.mode, &host.entry.target) {
            (Mode::Http, _) | (_, Target::Url { .. }) => {
                serve_http(ReplayStream::new(stream), context).await
            }
            (Mode::Tcp, _) => serve_bytes(ReplayStream::new(stream), None, &context).await,
            (Mode::Auto, _) => detect_protocol(ReplayStream::new(stream), context).await,
        },
    }
}

/// Serves the stream as HTTP. Anything else gets a 400.
async fn serve_http(mut opened: ReplayStream, context: Arc<StreamContext>) {
    debug!("waiting for the caller's first bytes");
    match timeout(HEADER_TIMEOUT, opened.first()).await {
        Ok(Ok(DetectedProtocol::Http2)) => {
            http::serve(opened, DetectedProtocol::Http2, context).await
        }
        Ok(Ok(_)) => http::serve(opened, DetectedProtocol::Http1, context).await,
        Ok(Err(_)) | Err(_) => debug!(peer = %context.peer.fmt_short(), "no request received"),
    }
}

/// Detects the protocol from the first bytes that either side sends.
async fn detect_protocol(mut opened: ReplayStream, context: Arc<StreamContext>) {
    debug!("waiting for the caller's first bytes");
    let (first, local) = match timeout(SILENCE, opened.first()).await {
        Ok(first) => (first, None),
        Err(_) => {
            let Some(mut local) = reach(&context).await else {
                return opened.stream.refuse(ResetCause::TargetDown, DOWN);
            };
            debug!("waiting for the first bytes of the caller or the target");
            let first = tokio::select! {
                first = opened.first() => first,
                web = local.is_http_banner() => match web {
                    true => return serve_http(opened, context.clone()).await,
                    false => Ok(DetectedProtocol::Bytes),
                },
                () = context.ended() => return,
                () = sleep(IDLE_MAX) => return opened.stream.refuse(ResetCause::Aborted, IDLE),
            };
            (first, Some(local))
        }
    };
    match first {
        Ok(DetectedProtocol::Bytes) => serve_bytes(opened, local, &context).await,
        Ok(first) => http::serve(opened, first, context).await,
        Err(_) => opened.stream.abort(),
    }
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
        Some(local) => Some(local),
        None => reach(context).await,
    };
    let Some(TargetConnection { mut local, received }) = local else {
        return stream.refuse(ResetCause::TargetDown, DOWN);
    };
    if local.write_all(&seen).await.is_err() {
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

async fn reach(context: &StreamContext) -> Option<TargetConnection> {
    let connected = upstream_of(&context.host.content)?.connect().await;
    if let Err(error) = &connected {
        debug!(service = %context.host.entry.name, %error, "the target is down");
    }
    Some(TargetConnection { local: connected.ok()?, received: Vec::new() })
}

/// Returns the server behind a port, socket or URL.
fn upstream_of(content: &Content) -> Option<&Upstream> {
    match content {
        Content::Proxy(proxy) => Some(&proxy.upstream),
        _ => None,
    }
}
