//! The allocator, and how a daemon returns free memory to the system.
//!
//! glibc's allocator keeps what a burst of streams has used, and musl's makes all threads share one
//! lock. mimalloc returns free memory, but only while a thread allocates or when that thread asks
//! it to. So a daemon's threads ask regularly, even when they are idle.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_PERIOD: Duration = Duration::from_secs(5);

/// Counts the periods.
static PERIOD: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// The last period in which this thread released its memory.
    static RELEASED: Cell<u64> = const { Cell::new(0) };
}

/// Builds a multi-threaded runtime whose workers release free memory.
pub(crate) fn releasing_runtime() -> std::io::Result<Runtime> {
    let runtime = Builder::new_multi_thread().enable_all().on_thread_park(release).build()?;
    runtime.spawn(async {
        loop {
            tokio::time::sleep(RELEASE_PERIOD).await;
            PERIOD.fetch_add(1, Ordering::Relaxed);
        }
    });
    Ok(runtime)
}

fn release() {
    let period = PERIOD.load(Ordering::Relaxed);
    if RELEASED.replace(period) != period {
        mimalloc::collect(true);
    }
}
