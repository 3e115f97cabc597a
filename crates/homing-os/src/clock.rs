//! The only file that reads time.
//!
//! Deadlines use a clock that counts while the machine is suspended: an agent that slept for an
//! hour must see the hour, or it would trust links that died long ago.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use homing_types::{Mono, Now, Wall};
use nix::time::{ClockId, clock_gettime};
use tokio::sync::watch;

/// The monotonic clocks that do and do not count while the machine is suspended.
#[cfg(target_os = "linux")]
const CLOCKS: (ClockId, ClockId) = (ClockId::CLOCK_BOOTTIME, ClockId::CLOCK_MONOTONIC);
#[cfg(target_os = "macos")]
const CLOCKS: (ClockId, ClockId) = (
    ClockId::from_raw(nix::libc::CLOCK_MONOTONIC_RAW),
    ClockId::from_raw(nix::libc::CLOCK_UPTIME_RAW),
);

/// The time between the moments at which an idle process does its regular checks.
const BEAT: Duration = Duration::from_secs(5);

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

/// Returns the present on the clock that libraries use, for comparing with their times.
#[must_use]
pub fn instant() -> Instant {
    Instant::now()
}

/// Returns the time since boot excluding suspend; its difference from [`since_boot`] reveals a
/// suspend.
pub fn awake_since_boot() -> Mono {
    let time = clock_gettime(CLOCKS.1).map(Duration::from);
    Mono::default().after(time.expect("the system has a monotonic clock"))
}

/// Shortens the pause between two regular checks by less than 5 s, so that it ends together with the
/// others of this process. Waking up costs more than most checks, and drains a battery.
#[must_use]
pub fn on_beat(pause: Duration) -> Duration {
    static FIRST: LazyLock<Mono> = LazyLock::new(awake_since_boot);
    let first = *FIRST;
    shorten_to_beat(awake_since_boot().since(first), pause)
}

/// Waits for news, at most until the next regular check, and returns whether any came.
pub async fn news_or_beat(news: &mut watch::Receiver<()>, pause: Duration) -> bool {
    tokio::time::timeout(on_beat(pause), news.changed()).await.is_ok()
}

fn shorten_to_beat(elapsed: Duration, pause: Duration) -> Duration {
    let excess = (elapsed + pause).as_millis() % BEAT.as_millis();
    if pause < BEAT { pause } else { pause - Duration::from_millis(excess as u64) }
}

fn boot_time() -> Duration {
    clock_gettime(CLOCKS.0).map(Duration::from).expect("the system has a boot-time clock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regular_checks_meet_and_keep_their_periods() {
        let millis = Duration::from_millis;
        for (elapsed, pause, expected) in [
            (1_300, 5_000, 3_700),
            (2_900, 10_000, 7_100),
            (10_002, 10_000, 9_998),
            (3_000, 27_000, 27_000),
            (4_999, 800, 800),
        ] {
            assert_eq!(shorten_to_beat(millis(elapsed), millis(pause)), millis(expected));
        }
    }
}
