//! The allocator, and how a daemon returns free memory to the system.
//!
//! glibc's allocator keeps what a burst of streams has used, and musl's makes all threads share one
//! lock. mimalloc returns free memory, but only while a thread allocates or when that thread asks
//! it to. So a daemon's threads ask regularly, even when they are idle.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_PERIOD: Duration = Duration::from_secs(10);
/// How long a worker is kept busy, so that the runtime has to wake another.
const WAKE_TIME: Duration = Duration::from_millis(1);

/// Counts the periods.
static PERIOD: AtomicU64 = AtomicU64::new(0);
/// How many workers have released their memory in this period.
static RELEASES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The last period in which this thread released its memory.
    static RELEASED: Cell<u64> = const { Cell::new(0) };
}

/// Builds a multi-threaded runtime whose workers release free memory.
pub(crate) fn releasing_runtime() -> std::io::Result<Runtime> {
    let runtime = Builder::new_multi_thread().enable_all().on_thread_park(release).build()?;
    let workers = runtime.metrics().num_workers();
    runtime.spawn(async move {
        loop {
            tokio::time::sleep(RELEASE_PERIOD / 2).await;
            RELEASES.store(0, Ordering::Relaxed);
            PERIOD.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(RELEASE_PERIOD / 2).await;
            // An idle runtime uses the same worker every time, and the others would never wake.
            if RELEASES.load(Ordering::Relaxed) < workers {
                for _ in 0..workers {
                    tokio::spawn(async { std::thread::sleep(WAKE_TIME) });
                }
            }
        }
    });
    Ok(runtime)
}

fn release() {
    let period = PERIOD.load(Ordering::Relaxed);
    if RELEASED.replace(period) != period {
        RELEASES.fetch_add(1, Ordering::Relaxed);
        mimalloc::collect(true);
    }
}
