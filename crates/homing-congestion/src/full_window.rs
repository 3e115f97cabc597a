//! Measures for how long a sender has been stuck behind a full window.

use std::time::{Duration, Instant};

/// The gap after which an acknowledgement is a late one, with a round trip on top.
const GAP_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct FullWindow {
    is_full: bool,
    last_sent: Option<Instant>,
    last_answer: Option<Instant>,
    /// Set while something is in flight.
    waiting_since: Option<Instant>,
}

impl FullWindow {
    pub(crate) fn on_sent(&mut self, now: Instant) {
        self.last_sent = Some(now);
        self.waiting_since.get_or_insert(now);
    }

    pub(crate) fn on_full(&mut self) {
        self.is_full = true;
    }

    /// Notes an acknowledgement, and whether it has left anything in flight.
    pub(crate) fn on_answer(&mut self, now: Instant, round_trip: Duration, is_waiting: bool) {
        // The peer's own full window has held a late one back. It says nothing about the path now.
        let is_late =
            self.last_answer.replace(now).is_some_and(|it| now > it + round_trip + GAP_MAX);
        let since = if is_late { self.last_sent } else { Some(now) };
        self.waiting_since = since.filter(|_| is_waiting);
        self.is_full = false;
    }

    pub(crate) fn last_answer(&self) -> Option<Instant> {
        self.last_answer
    }

    pub(crate) fn stuck_for(&self, now: Instant) -> Duration {
        let since = self.waiting_since.filter(|_| self.is_full);
        since.map_or(Duration::ZERO, |it| now.saturating_duration_since(it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(200);

    #[test]
    fn only_a_timely_or_complete_answer_ends_the_wait() {
        for (answered, is_waiting, stuck) in [(1, true, 4), (4, true, 5), (4, false, 1)] {
            let start = Instant::now();
            let at = |round_trips: u32| start + ROUND_TRIP * round_trips;
            let mut window = FullWindow::default();
            window.on_answer(start, ROUND_TRIP, false);
            window.on_sent(start);
            window.on_answer(at(answered), ROUND_TRIP, is_waiting);
            window.on_sent(at(answered));
            assert_eq!(window.stuck_for(at(5)), Duration::ZERO);
            window.on_full();
            assert_eq!(window.stuck_for(at(5)), ROUND_TRIP * stuck);
        }
    }
}
