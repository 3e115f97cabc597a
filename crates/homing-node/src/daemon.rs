//! Runs a node until a signal or `homing down` stops it.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use homing_api::agent::Info;
use homing_api::{ApiError, Code};
use homing_os::own_file::OwnFile;
use homing_os::systemd;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

use crate::builder::{Builder, StartError};
use crate::node::Node;

/// The highest open-file limit that the process requests.
const OPEN_FILES_MAX: u64 = 65_536;
/// What it requests if that is refused: `OPEN_MAX` of macOS, which can be below the hard limit.
const OPEN_FILES_FALLBACK: u64 = 10_240;
/// The time that a service manager is asked to allow for a stop, beyond the grace period.
const STOP_MARGIN: Duration = Duration::from_secs(15);

/// How often a daemon looks whether its home is still there.
const HOME_CHECK_PERIOD: Duration = Duration::from_secs(10);

/// The reason the daemon stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// SIGTERM or SIGINT.
    Signal,
    /// A request such as `homing down`.
    Request,
}

/// Starts the node, calls `ready`, and runs until SIGTERM, SIGINT or `stop`. A signal drains the
/// node first, and a second one cuts that short. Peers are notified before this returns.
///
/// # Errors
/// Fails if the node cannot start or has to stop.
pub async fn run(builder: Builder, ready: impl FnOnce(&Node)) -> Result<(), ApiError> {
    run_until_stopped(builder, ready).await.map(drop)
}

/// Works like [`run`], and returns what stopped the node. Both report readiness and liveness to a
/// service manager, if there is one.
///
/// # Errors
/// Fails if the node cannot start or has to stop.
pub async fn run_until_stopped(
    builder: Builder,
    ready: impl FnOnce(&Node),
) -> Result<StopCause, ApiError> {
    raise_open_files();
    let mut terminate = listen(SignalKind::terminate())?;
    let (start_interrupt, mut start) = (builder.interrupt.clone(), pin!(builder.start()));

    // A start can wait for a fleet's admission. One that does not is completed, and then stopped.
    let (started, is_terminated) = tokio::select! {
        started = &mut start => (started, false),
        _ = terminate.recv() => {
            start_interrupt.notify_one();
            (start.await, true)
        }
    };
    let node = match started {
        Err(StartError::Join(_)) if is_terminated => return Ok(StopCause::Signal),
        started => started.map_err(|error| ApiError::from(&error))?,
    };

    // Until here, Ctrl-C has its default effect and ends a slow start at once.
    let mut interrupt = listen(SignalKind::interrupt())?;
    info!(me = %node.node_id().fmt_short(), "running");
    ready(&node);
    if let Some(interval) = systemd::heartbeat_interval() {
        node.shared.agent.spawn(send_heartbeats(node.clone(), interval));
    }

    tokio::select! {
        ended = node.stopped() => return ended.map(|()| StopCause::Request),
        _ = terminate.recv() => info!("stopping: SIGTERM"),
        () = std::future::ready(()), if is_terminated => info!("stopping: SIGTERM"),
        _ = interrupt.recv() => info!("stopping: SIGINT"),
        () = until_gone(node.shared.home.dir()) => {
            info!("stopping: the home directory is gone");
            node.shared.drain.stop(Duration::ZERO).await;
            // A service manager must not start it again, which would make a new key.
            node.stopped().await.ok();
            return Ok(StopCause::Request);
        }
    }

    // The drain may outlast the service manager's own time limit, so ask for an extension.
    let drain = &node.shared.drain;
    let limit_us = (drain.grace + STOP_MARGIN).as_micros();
    systemd::notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={limit_us}"), "draining");
    let second_signal = async {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        info!("stopping at once: second signal");
        drain.stop(Duration::ZERO).await
    };
    tokio::select! { () = drain.stop(drain.grace) => {}, () = second_signal => {} }
    node.stopped().await.map(|()| StopCause::Signal)
}

/// Waits until a directory has been deleted or replaced. No command could then reach the daemon.
async fn until_gone(dir: &Path) {
    let Ok(dir) = OwnFile::at(dir) else { return std::future::pending().await };
    while !dir.is_gone() {
        tokio::time::sleep(HOME_CHECK_PERIOD).await;
    }
}

/// Sends heartbeats only while the driver responds, so the watchdog fires if it hangs.
async fn send_heartbeats(node: Node, interval: Duration) {
    let mut state = "READY=1";
    while let Ok(info) = node.info().await {
        systemd::notify(state, &status_line(&info));
        state = "WATCHDOG=1";
        tokio::time::sleep(interval).await;
    }
}

fn status_line(info: &Info) -> String {
    let name = info.name.as_ref().map_or_default(|name| format!("{name} "));
    let mut parts = vec![format!("running as {name}{}", info.address)];
    parts.extend(info.serving_relay.iter().map(|served| format!("relay {}", served.relay)));
    parts.extend(info.serving_registry.iter().map(|served| format!("registry {}", served.url)));
    parts.extend(info.health.iter().map(|item| item.title.clone()));
    parts.join("; ")
}

/// Tries to raise the open-file limit, up to [`OPEN_FILES_MAX`]. Each stream to a local program
/// uses two descriptors, and the usual soft limit is only 1,024.
pub fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        let raise = |to: u64| setrlimit(Resource::RLIMIT_NOFILE, hard.min(to).max(soft), hard);
        let _ = raise(OPEN_FILES_MAX).or_else(|_| raise(OPEN_FILES_FALLBACK));
    }
}

fn listen(kind: SignalKind) -> Result<Signal, ApiError> {
    signal(kind).map_err(|e| {
        ApiError::new(Code::Internal, "cannot install a signal handler").why(e.to_string())
    })
}
