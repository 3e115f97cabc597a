//! Spawns boxed futures and blocking I/O.
//!
//! Tokio's task machinery is compiled once per type of future. Boxing lets all tasks with the same
//! output share one copy, which shortens the build and shrinks the binary.

use std::io;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Builder;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tracing::{Instrument, Span};

/// The threads of a runtime. Each has memory of its own, and a daemon mostly waits.
const WORKERS_MAX: usize = 4;

/// Prepares a runtime with a thread for each core, up to four, unless `TOKIO_WORKER_THREADS` is set.
#[must_use]
pub fn runtime() -> Builder {
    let mut builder = Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        builder.worker_threads(cores.min(WORKERS_MAX));
    }
    builder.enable_all();
    builder
}

/// Spawns a task on the current runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}

/// Spawns a task whose log lines belong to `span`. [`spawn`] passes on no span, because many tasks
/// outlive the call that happens to start them.
pub fn spawn_in<T: Send + 'static>(
    span: Span,
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(in_span(span, future.boxed()))
}

/// Makes a future run in `span`, at no cost if the log leaves that span out.
pub fn in_span<'a, T: 'a>(span: Span, future: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
    if span.is_disabled() { future } else { future.instrument(span).boxed() }
}

/// Runs blocking I/O off the async threads.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Adds [`spawn`]'s boxing to a [`JoinSet`].
pub trait SpawnBoxed<T> {
    /// Spawns a task in this set.
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> SpawnBoxed<T> for JoinSet<T> {
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn(future.boxed())
    }
}
