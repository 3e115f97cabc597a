//! Notices that this process has not run for a while, because it was stopped or the machine slept.
//!
//! A timer and every packet note the time, so only a pause leaves a long gap. Whoever asks first
//! after a pause finds that gap, even before the timer has fired.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use homing_os::clock;
use homing_types::Mono;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::limits::PAUSE_MIN;

/// Keeps threads from writing to shared memory for each packet.
pub(crate) const PRECISION: Duration = Duration::from_secs(1);

/// A pause stops the whole process, so all its nodes share this.
pub(crate) static PAUSES: Pauses = Pauses::new();

/// When a process has run, by the clock that counts time asleep.
pub(crate) struct Pauses {
    ran: AtomicU64,
    began: AtomicU64,
    ended: AtomicU64,
    woken: Notify,
}

/// A time in which the process did not run.
#[derive(Clone, Copy)]
pub(crate) struct Pause {
    pub(crate) began: Mono,
    pub(crate) ended: Mono,
}

impl Pauses {
    pub(crate) const fn new() -> Self {
        Self {
            ran: AtomicU64::new(0),
            began: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            woken: Notify::const_new(),
        }
    }

    /// Notes that the process runs, and returns its latest pause.
    pub(crate) fn note(&self, now: Mono) -> Pause {
        let ran = self.ran.load(Acquire);
        let gap = now.since(Mono(ran));
        if gap >= PAUSE_MIN {
            self.began.store(ran, Relaxed);
            self.ended.store(now.0, Relaxed);
            self.woken.notify_waiters();
        }
        if gap >= PRECISION {
            self.ran.fetch_max(now.0, Release);
        }
        Pause { began: Mono(self.began.load(Relaxed)), ended: Mono(self.ended.load(Relaxed)) }
    }
}

/// Looks for a pause that has just ended, and returns the latest one.
pub(crate) fn check() -> Pause {
    PAUSES.note(clock::since_boot())
}

/// Waits until a pause has ended after `time`.
pub(crate) async fn after(time: Mono) {
    loop {
        let woken = PAUSES.woken.notified();
        if check().ended > time {
            return;
        }
        woken.await;
    }
}

/// Keeps an idle process from looking paused, until the transport stops.
pub(crate) async fn run() {
    loop {
        check();
        sleep(clock::on_beat(PAUSE_MIN / 2)).await;
    }
}
