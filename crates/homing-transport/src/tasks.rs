//! The tasks of one transport, so that none outlives it.

use homing_os::task::SpawnBoxed;
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// A set of tasks that is aborted as a whole.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<JoinSet<()>>);

impl Tasks {
    /// Runs `task` until it ends or the set stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut set = self.0.lock();
        while set.try_join_next().is_some() {}
        set.spawn_boxed(task);
    }

    /// Aborts all tasks and waits until they have been dropped.
    pub(crate) async fn stop(&self) {
        let mut set = std::mem::take(&mut *self.0.lock());
        set.shutdown().await;
    }
}
