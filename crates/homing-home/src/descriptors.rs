//! Notices when the process runs out of file descriptors, and keeps a few for saying so.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::{Mutex, MutexGuard};

use homing_os::{boxed, clock};

use crate::health::Health;

/// With fewer free descriptors than this, connections and files begin to fail.
const FREE_MIN: usize = 16;
/// The descriptors kept back for `homing status`, `doctor` and `down`.
const SPARES: usize = 4;
const CHECK_PERIOD: Duration = Duration::from_secs(30);
const HEALTH_ITEM: &str = "descriptors_exhausted";

/// Returns whether an error means that the process or the machine has no descriptor left.
pub fn is_exhaustion(error: &io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}

/// Takes a descriptor that stands for nothing.
fn placeholder() -> io::Result<OwnedFd> {
    io::stderr().as_fd().try_clone_to_owned()
}

/// Raises or clears the health item. Trying costs the same however many descriptors are open.
pub fn check(health: &Health) {
    let tried: io::Result<Vec<_>> = (0..FREE_MIN).map(|_| placeholder()).collect();
    let is_exhausted = tried.is_err_and(|error| is_exhaustion(&error));
    if is_exhausted && !health.holds(HEALTH_ITEM) {
        tracing::warn!("{}; new connections wait or fail", describe());
    }
    health.set(HEALTH_ITEM, is_exhausted, describe);
}

/// Checks regularly, so that the log has the shortage even if nobody asks.
#[boxed]
pub async fn watch(health: Arc<Health>) {
    loop {
        tokio::time::sleep(clock::on_beat(CHECK_PERIOD)).await;
        check(&health);
    }
}

/// Returns the number of descriptors that the process may have open.
pub fn limit() -> usize {
    let soft = getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(soft, _)| soft.try_into().ok());
    soft.unwrap_or(usize::MAX)
}

/// States the limit that has been reached.
pub fn describe() -> String {
    format!("the daemon has reached its limit of {} open files", limit())
}

/// Descriptors that can be given up to accept a connection.
#[derive(Clone, Debug, Default)]
pub struct Spares(Arc<Mutex<Vec<OwnedFd>>>);

impl Spares {
    /// Takes back the descriptors that are missing, if any are free.
    pub fn refill(&self) {
        let mut spares = self.lock();
        let missing = SPARES - spares.len();
        spares.extend((0..missing).map_while(|_| placeholder().ok()));
    }

    /// Frees one descriptor, and returns whether there was one.
    pub fn release(&self) -> bool {
        self.lock().pop().is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<OwnedFd>> {
        self.0.lock()
    }
}
