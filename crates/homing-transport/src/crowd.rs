//! Keeps a node with hundreds of connections reading its packets.
//!
//! One task reads for all connections of a door, 32 packets a turn, and tokio gives every task the
//! same turns. Once a crowd's timers fill the queue, acknowledgements stay unread, so more timers
//! fire, and the node never recovers. Connections beyond the first few therefore run on threads of
//! their own. The reader then keeps up, and a connection that runs late finds its packets waiting.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use homing_os::{clock, task};
use homing_types::Mono;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::time::sleep;
use tracing::debug;

/// The links from which a node has a crowd. Fewer cannot outrun the reader.
pub(crate) const LINKS_MIN: usize = 32;
/// How often the threads are checked for delay.
const CHECK_PERIOD: Duration = Duration::from_millis(200);
/// The same while they have only a few connections.
const CHECK_PERIOD_CALM: Duration = Duration::from_secs(2);
/// The connections on them that are few.
const CALM_MAX: usize = 8;
/// How late a check may run before the node is behind. It is a fifth of the silence that condemns a path.
const DELAY_MAX: Duration = Duration::from_millis(50);
/// How long the node then counts as behind.
const BEHIND_FOR: Duration = Duration::from_secs(3);

/// The threads for a crowd's connections, while there are any.
#[derive(Default)]
pub(crate) struct Crowd {
    threads: Mutex<Option<Arc<Threads>>>,
    behind_until: Mutex<Mono>,
}

/// A runtime that a task may drop.
struct Threads(Option<Runtime>);

impl Crowd {
    /// Awaits the start of a connection, on a node with so many `links`. QUIC spawns the
    /// connection's task on the runtime that is current meanwhile.
    pub(crate) async fn place<F: Future>(self: &Arc<Self>, links: usize, start: F) -> F::Output {
        let threads = if links >= LINKS_MIN { self.threads() } else { None };
        let runtime = threads.as_ref().and_then(|it| it.0.as_ref());
        let mut start = pin!(start);
        poll_fn(|context| {
            let _entered = runtime.map(Runtime::enter);
            start.as_mut().poll(context)
        })
        .await
    }

    /// Returns for how much longer this node counts as behind. A late acknowledgement then says
    /// nothing about its path, in either direction.
    pub(crate) fn behind_for(&self) -> Option<Duration> {
        let left = self.behind_until.lock().since(clock::since_boot());
        (!left.is_zero()).then_some(left)
    }

    fn threads(self: &Arc<Self>) -> Option<Arc<Threads>> {
        let mut threads = self.threads.lock();
        if threads.is_none() {
            let built = task::runtime().thread_name("crowd").build();
            let runtime =
                built.inspect_err(|error| debug!(%error, "no threads for a crowd")).ok()?;
            runtime.spawn(supervise(Arc::downgrade(self)).boxed());
            *threads = Some(Arc::new(Threads(Some(runtime))));
        }
        threads.clone()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Measures how late the threads are, and ends them after their last connection.
async fn supervise(crowd: Weak<Crowd>) {
    let metrics = Handle::current().metrics();
    let connections = || metrics.num_alive_tasks().saturating_sub(1);
    let mut period = CHECK_PERIOD;
    loop {
        let due = clock::awake_since_boot().after(period);
        sleep(period).await;
        let Some(crowd) = crowd.upgrade() else { return };
        if clock::awake_since_boot().since(due) > DELAY_MAX {
            *crowd.behind_until.lock() = clock::since_boot().after(BEHIND_FOR);
        }
        // Whatever else holds the threads is about to start a connection.
        let is_unused = |it: &mut Arc<Threads>| Arc::strong_count(it) == 1 && connections() == 0;
        if crowd.threads.lock().take_if(is_unused).is_some() {
            return;
        }
        period = if connections() > CALM_MAX { CHECK_PERIOD } else { CHECK_PERIOD_CALM };
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_crowd_has_threads_for_as_long_as_its_connections_run() {
        let crowd = Arc::new(Crowd::default());
        let home = std::thread::current().id();
        for (links, stays_home) in [(LINKS_MIN - 1, true), (LINKS_MIN, false)] {
            let (report, thread) = oneshot::channel();
            let connection = async move {
                sleep(2 * CHECK_PERIOD).await;
                report.send(std::thread::current().id()).unwrap();
            };
            crowd.place(links, async { drop(tokio::spawn(connection)) }).await;
            assert_eq!(thread.await.unwrap() == home, stays_home);
        }
        let ended = async {
            while crowd.threads.lock().is_some() {
                sleep(CHECK_PERIOD).await;
            }
        };
        timeout(Duration::from_secs(60), ended).await.unwrap();
    }
}
