//! Runs a node until a signal or `homing down` stops it.

use homing_api::{ApiError, Code};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

use crate::builder::Builder;
use crate::node::Node;

/// The highest open-file limit that the process requests.
const OPEN_FILES_MAX: u64 = 65_536;

/// Starts the node, calls `ready`, and runs until SIGTERM, SIGINT or `stop`. Peers are notified
/// before this returns.
///
/// # Errors
/// Fails if the node cannot start or has to stop.
pub async fn run(builder: Builder, ready: impl FnOnce(&Node)) -> Result<(), ApiError> {
    raise_open_files();
    let mut terminate = listen(SignalKind::terminate())?;
    let node = builder.start().await.map_err(|error| ApiError::from(&error))?;
    // Until here, Ctrl-C has its default effect and ends a slow start at once.
    let mut interrupt = listen(SignalKind::interrupt())?;
    info!(me = %node.node_id().fmt_short(), "running");
    ready(&node);
    tokio::select! {
        ended = node.stopped() => return ended,
        _ = terminate.recv() => info!("stopping: SIGTERM"),
        _ = interrupt.recv() => info!("stopping: SIGINT"),
    }
    node.stop().await
}

/// Tries to raise the open-file limit, up to [`OPEN_FILES_MAX`]. Each stream to a local program
/// uses two descriptors, and the usual soft limit is only 1,024.
pub fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard.min(OPEN_FILES_MAX).max(soft), hard);
    }
}

fn listen(kind: SignalKind) -> Result<Signal, ApiError> {
    signal(kind).map_err(|e| {
        ApiError::new(Code::Internal, "cannot install a signal handler").why(e.to_string())
    })
}
