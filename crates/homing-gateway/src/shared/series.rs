//! Notices a client that calls a near service in a tight loop.
//!
//! Its requests have no others to share a write with, and cost a quarter less as plain HTTP/1.

use std::time::Duration;

use tokio::time::Instant;

/// The longest time from one request to the next. It also bounds the wait for a new stream.
const INTERVAL_MAX: Duration = Duration::from_millis(10);
/// The requests after which a series is worth a stream.
const LENGTH_MIN: u64 = 16;

/// The latest requests that followed each other quickly, one at a time.
#[derive(Default)]
pub(crate) struct Series {
    length: u64,
    latest: Option<Instant>,
}

impl Series {
    /// Counts a request, and returns whether it should take an idle stream of its own.
    pub(crate) fn on_request(&mut self, now: Instant, is_alone: bool) -> bool {
        let is_quick = self.latest.replace(now).is_some_and(|latest| now < latest + INTERVAL_MAX);
        self.length = if is_quick && is_alone { self.length + 1 } else { 0 };
        self.length >= LENGTH_MIN
    }

    /// Returns whether to open a stream if none is idle. Mostly that means that a burst has begun.
    pub(crate) fn may_open(&self) -> bool {
        self.length.is_multiple_of(LENGTH_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_or_a_concurrent_request_ends_a_series() {
        let now = Instant::now();
        for (next, is_alone) in [(now + INTERVAL_MAX, true), (now, false)] {
            let mut series = Series::default();
            assert!((0..LENGTH_MIN).all(|_| !series.on_request(now, true)));
            assert!(series.on_request(now, true) && series.may_open());
            assert!(series.on_request(now, true) && !series.may_open());
            assert!(!series.on_request(next, is_alone));
        }
    }
}
