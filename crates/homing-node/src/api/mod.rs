//! The local API: HTTP/1.1, JSON, Server-Sent Events and raw streams over a Unix socket.
//!
//! ```text
//! connect(2) ──SO_PEERCRED: same user or root──► router ──► Node's operations ──► JSON | homing.error/v1
//!                                                 ├─ SSE: events, listen           ([`sse`])
//!                                                 └─ Upgrade: connect, streams/{id} ([`upgrade`])
//! ```
//! The routes come from the table in [`homing_api::operations`]. Every failure is a
//! `homing.error/v1` with the status of its code. Any user with access to the socket has full
//! control.

mod answer;
mod caller;
mod calls;
mod content;
mod exposures;
mod general;
mod messages;
mod router;
mod routes;
mod serve;
mod sse;
mod state;
mod tools;
mod unused;
mod upgrade;

use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use homing_os::own_file::OwnFile;
use homing_os::task;
use tokio::net::UnixListener;
use tokio::task::JoinHandle;

use crate::node::Node;
use crate::start_error::StartError;

/// How long open requests may take to finish when the node stops.
const DRAIN_MAX: Duration = Duration::from_millis(300);

/// A socket that is bound but not yet served.
#[derive(Debug)]
pub(crate) struct ApiSocket {
    listener: UnixListener,
    file: OwnFile,
}

impl ApiSocket {
    /// Binds the socket with mode 0600. The caller holds the home's lock, so an existing socket is
    /// stale and is replaced; any other file is left alone.
    pub(crate) fn bind(path: &Path) -> Result<Self, StartError> {
        let bound = remove_stale(path).and_then(|()| {
            let listener = UnixListener::bind(path)?;
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
            Ok(Self { listener, file: OwnFile::at(path)? })
        });
        bound.map_err(|source| StartError::Socket { path: path.to_owned(), source })
    }
}

fn remove_stale(path: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
        Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path),
        Ok(_) => {
            Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket"))
        }
    }
}

/// The running server.
#[derive(Debug)]
pub(crate) struct ApiServer {
    task: JoinHandle<()>,
    file: OwnFile,
}

/// Serves `node` until it stops.
pub(crate) fn serve(node: Node, socket: ApiSocket) -> ApiServer {
    let ApiSocket { listener, file } = socket;
    let router = router::router(node.clone());
    let task = task::spawn(async move {
        let until_end = node.shared.agent.ended();
        serve::serve(listener, router, until_end).await;
    });
    ApiServer { task, file }
}

impl ApiServer {
    /// Drains open requests, then removes the socket.
    pub(crate) async fn finish(mut self) {
        if tokio::time::timeout(DRAIN_MAX, &mut self.task).await.is_err() {
            self.task.abort();
        }
        self.file.remove();
    }
}
