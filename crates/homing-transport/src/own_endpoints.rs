//! Holds and closes the endpoints over which an agent calls itself. `own` binds and connects them.

use homing_os::task;
use iroh::Endpoint;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::limits;
use crate::tasks::Tasks;

/// The two endpoints, once they are needed.
#[derive(Default)]
pub(crate) struct OwnEndpoints {
    pub(crate) pair: Mutex<Option<Pair>>,
    pub(crate) tasks: Tasks,
}

#[derive(Clone)]
pub(crate) struct Pair {
    pub(crate) host: Endpoint,
    pub(crate) caller: Endpoint,
}

impl OwnEndpoints {
    pub(crate) async fn close(&self) {
        let Some(Pair { host, caller }) = self.pair.lock().await.take() else { return };
        // Spawned, because an endpoint leaks its sockets if closing is cancelled.
        let both = task::spawn(async move {
            tokio::join!(caller.close(), host.close());
        });
        timeout(limits::DOOR_CLOSE_TIMEOUT, both).await.ok();
        self.tasks.stop().await;
    }
}
