//! The only file that reads time.
//!
//! Deadlines use `CLOCK_BOOTTIME`, which counts while the machine is suspended: an agent that slept
//! for an hour must see the hour, or it would trust links that died long ago.

use std::time::Duration;

use homing_base::{Mono, Now, Wall};
use nix::time::{ClockId, clock_gettime};

/// Both clocks of this process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Duration,
}

impl Clock {
    /// Starts a clock whose [`Mono`] counts from now.
    #[must_use]
    pub fn start() -> Self {
        Self { start: boot_time() }
    }

    /// Reads both clocks once.
    #[must_use]
    pub fn now(&self) -> Now {
        Now { mono: self.mono(), wall: wall() }
    }

    /// Returns the time since [`Clock::start`].
    #[must_use]
    pub fn mono(&self) -> Mono {
        Mono::default().after(boot_time().saturating_sub(self.start))
    }

    /// Waits until `deadline`, or forever if there is none.
    pub async fn until(&self, deadline: Option<Mono>) {
        match deadline {
            Some(deadline) => tokio::time::sleep(deadline.since(self.mono())).await,
            None => std::future::pending().await,
        }
    }
}

/// Reads the wall clock, clamped to 1970.
#[must_use]
pub fn wall() -> Wall {
    homing_api::Stamp::now().0
}

/// Returns the time since boot, for health conditions that expire.
#[must_use]
pub fn since_boot() -> Mono {
    Mono::default().after(boot_time())
}

/// Returns the time since boot excluding suspend; its difference from [`since_boot`] reveals a
/// suspend.
pub(crate) fn awake_since_boot() -> Mono {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from);
    Mono::default().after(time.expect("Linux has a monotonic clock"))
}

fn boot_time() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).expect("Linux has a boot-time clock")
}
