//! Spawns boxed futures and blocking I/O.
//!
//! Tokio's task machinery is compiled once per type of future. Boxing lets all tasks with the same
//! output share one copy, which shortens the build and shrinks the binary.

use std::io;

use futures_util::FutureExt;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Spawns a task on the current runtime.
pub(crate) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}

/// Runs blocking I/O off the async threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Adds [`spawn`]'s boxing to a [`JoinSet`].
pub(crate) trait SpawnBoxed<T> {
    /// Spawns a task in this set.
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> SpawnBoxed<T> for JoinSet<T> {
    fn spawn_boxed(&mut self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn(future.boxed())
    }
}
