//! Homes on a [moved clock](homing_testing::clock).

use std::time::Duration;

use homing_testing::{clock, skip};

use crate::support::Home;

pub(super) struct Clock(clock::Clock);

impl Clock {
    /// Returns a clock on day 0, or skips the `test` if there is no C compiler.
    pub(super) fn new(test: &str) -> Option<Self> {
        clock::Clock::new().inspect_err(|reason| skip(test, reason)).ok().map(Self)
    }

    /// Creates a home whose commands and daemons follow this clock.
    pub(super) fn home(&self) -> Home {
        let mut home = Home::new();
        home.variables = self.0.variables();
        home
    }

    pub(super) fn suspend_until(&mut self, day: i64) {
        self.0.suspend_until(day);
    }

    pub(super) fn suspend_for(&mut self, time: Duration) {
        self.0.suspend_for(time);
    }

    pub(super) fn step_to(&mut self, day: i64) {
        self.0.step_to(day);
    }
}

pub(super) fn wake(home: &Home) {
    clock::wake(home.dir());
}
