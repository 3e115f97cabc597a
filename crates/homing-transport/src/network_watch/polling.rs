//! Stands in for the kernel's notifications by looking regularly.

use std::io;

use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::limits::SUSPEND_CHECK_PERIOD;

/// Says when to compare the addresses and interfaces.
pub(super) struct Notifications(Interval);

impl Notifications {
    pub(super) fn open() -> Self {
        Self(ticks())
    }

    pub(super) async fn next(&mut self) -> io::Result<()> {
        self.0.tick().await;
        Ok(())
    }
}

/// Says when to compare the clocks.
pub(super) struct ClockAlarm(Interval);

impl ClockAlarm {
    pub(super) fn open() -> Self {
        Self(ticks())
    }

    pub(super) async fn next(&mut self) {
        self.0.tick().await;
    }
}

/// Unlike a sleep, an interval does not start again whenever another event comes first.
fn ticks() -> Interval {
    let mut ticks = interval(SUSPEND_CHECK_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Returns `None`, because only Linux reveals the MTU of a socket's route.
pub(super) fn mtu(_: &std::net::UdpSocket) -> Option<u32> {
    None
}
