//! The allocator, and how a daemon returns free memory to the system.
//!
//! This crate is separate because the program's own crate is not optimised, and every allocation
//! passes through here.
//!
//! glibc's allocator keeps what a burst of streams has used, and musl's makes all threads share one
//! lock. mimalloc returns free memory, but only while a thread allocates or when that thread asks
//! it to. So a daemon's threads ask regularly, until they have been idle for a while.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const RELEASE_PERIOD: Duration = Duration::from_secs(10);
/// How long a worker is kept busy, so that the runtime has to wake another.
const WAKE_TIME: Duration = Duration::from_millis(1);

/// The work after which memory is released. An idle daemon takes a minute or more to do as much.
const WORK_MIN: Duration = Duration::from_millis(50);
/// The releases that follow such work. Memory that one thread frees may belong to another.
const ROUNDS: u8 = 2;

/// Counts the periods.
static PERIOD: AtomicU64 = AtomicU64::new(0);
/// How many workers have released their memory in this period.
static RELEASES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The last period in which this thread released its memory.
    static RELEASED: Cell<u64> = const { Cell::new(0) };
}

/// Builds a multi-threaded runtime whose workers release free memory.
///
/// # Errors
/// If the system refuses a resource that the runtime needs.
pub fn releasing_runtime(mut builder: Builder) -> std::io::Result<Runtime> {
    let runtime = builder.on_thread_park(release).build()?;
    let metrics = runtime.metrics();
    let workers = metrics.num_workers();

    runtime.spawn(async move {
        let (mut accounted, mut rounds) = (Duration::ZERO, ROUNDS);
        loop {
            // A round of releases sleeps for the other half of the period below.
            tokio::time::sleep(if rounds > 0 { RELEASE_PERIOD / 2 } else { RELEASE_PERIOD }).await;

            // Releasing wakes every worker, so an idle daemon does it only after new work.
            let work: Duration = (0..workers).map(|n| metrics.worker_total_busy_duration(n)).sum();
            if work >= accounted + WORK_MIN {
                (accounted, rounds) = (work, ROUNDS);
            }
            if rounds == 0 {
                continue;
            }

            // A worker releases its memory when it next parks, once in each period.
            rounds -= 1;
            RELEASES.store(0, Ordering::Relaxed);
            PERIOD.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(RELEASE_PERIOD / 2).await;

            // An idle runtime uses the same worker every time, and the others would never wake.
            if RELEASES.load(Ordering::Relaxed) < workers {
                // Waking them does not count as work; a sleep may take longer than asked.
                accounted += WAKE_TIME * 2 * workers as u32;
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
