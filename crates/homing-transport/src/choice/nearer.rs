//! Decides when a peer's packets move to a much nearer relay.
//!
//! A node only knows its own distance to a relay, and the peer may be far from it or not there at
//! all. So it asks the peer through the relay in use and through each nearer one at once. If a relay
//! is better for the pair, it is nearer to at least one of the two, and the other follows.

use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

/// The least gain that is worth a move. It must also be a fifth of the round trip.
const GAIN_MIN: Duration = Duration::from_millis(15);
/// The pauses between comparisons. A peer returns to a restarted relay within seconds.
const PAUSE: Backoff = Backoff::from_secs(1, 32);
/// The comparisons after which only real traffic causes another, so that an idle pair pays nothing.
const IDLE_ROUNDS_MAX: u32 = 7;
/// The same for answers through a relay that turned out to be no better.
const IDLE_DEFEATS_MAX: u32 = 2;
/// A move that has lasted this long was a good one, so the pauses start over.
const LASTING: Duration = Duration::from_secs(60);
/// The first byte of a question's number. That of a time, which detours use, is zero.
const MARK: u64 = 0xff;

/// Returns whether a round trip is so much shorter than another that it is worth a move.
pub(crate) fn is_much_shorter(rtt: Duration, other: Duration) -> bool {
    rtt + GAIN_MIN.max(other / 5) <= other
}

/// Returns whether the number of a question or an answer belongs to a comparison.
pub(crate) fn is_comparing(number: u64) -> bool {
    number >> 56 == MARK
}

/// The comparisons for one peer. Relays are counted from 0, which is the one in use.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    asked: Mono,
    next: Mono,
    rounds: u32,
    defeats: u32,
    moved: Option<Mono>,
    /// The shortest round trip so far through the relay in use. The latest includes the queue of
    /// the pair's own traffic, so any idle relay would beat it.
    shortest: Option<Duration>,
    /// The round trip to beat in this round, once that relay has answered.
    baseline: Option<Duration>,
    /// The other relay that has answered first in this round, with its round trip.
    rival: Option<(usize, Duration)>,
}

impl Comparison {
    /// Starts a round and returns `true`, if one is due.
    pub(crate) fn start(&mut self, now: Mono, has_traffic: bool) -> bool {
        if self.moved.take().is_some_and(|at| now.since(at) >= LASTING) {
            self.rounds = 0;
            self.defeats = 0;
        }
        let is_spent = self.rounds >= IDLE_ROUNDS_MAX || self.defeats >= IDLE_DEFEATS_MAX;
        if now < self.next || (is_spent && !has_traffic) {
            return false;
        }
        self.asked = now;
        self.next = now.after(PAUSE.nth(self.rounds));
        self.rounds += 1;
        self.baseline = None;
        self.rival = None;
        true
    }

    /// Returns the number of this round's question through a relay.
    pub(crate) fn number(&self, relay: usize) -> u64 {
        (MARK << 56) | (self.asked.0 << 8) | relay as u64
    }

    /// Notes an answer, and returns the relay to move to with the round trip of the one in use.
    pub(crate) fn on_answer(
        &mut self,
        now: Mono,
        number: u64,
        by_relay_in_use: bool,
    ) -> Option<(usize, Duration)> {
        let relay = usize::from(number as u8);
        if number != self.number(relay) || (self.baseline.is_some() && self.rival.is_some()) {
            return None;
        }
        let rtt = now.since(self.asked);
        if relay == 0 {
            self.baseline = Some(self.shortest.map_or(rtt, |it| it.min(rtt)));
            // The peer chooses the way back, and a shortcut there must not be remembered.
            if by_relay_in_use {
                self.shortest = self.baseline;
            }
        } else {
            self.rival.get_or_insert((relay, rtt));
        }
        let (rival, rival_rtt) = self.rival?;
        if !is_much_shorter(rival_rtt, self.baseline?) {
            self.defeats += 1;
            return None;
        }
        self.moved = Some(now);
        Some((rival, rtt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a round with these round trips in milliseconds, and returns the relay to move to.
    fn round(comparison: &mut Comparison, second: u64, rtts: &[u64]) -> Option<usize> {
        let now = Mono(second * 1_000_000);
        assert!(comparison.start(now, true));
        let mut answers: Vec<(u64, usize)> = rtts.iter().copied().zip(0..).collect();
        answers.sort_unstable();
        answers.into_iter().find_map(|(ms, relay)| {
            let number = comparison.number(relay);
            Some(comparison.on_answer(now.after(Duration::from_millis(ms)), number, true)?.0)
        })
    }

    #[test]
    fn only_a_much_shorter_round_trip_moves_a_pair() {
        assert_eq!(round(&mut Comparison::default(), 0, &[240, 100, 2]), Some(2));
        for rtts in [[240, 210], [12, 1], [50, 200]] {
            assert_eq!(round(&mut Comparison::default(), 0, &rtts), None, "{rtts:?}");
        }
    }

    #[test]
    fn a_pairs_own_queue_does_not_move_it() {
        let mut comparison = Comparison::default();
        assert_eq!(round(&mut comparison, 0, &[100, 100]), None);
        assert_eq!(round(&mut comparison, 60, &[600, 100]), None);
        assert!(!comparison.start(Mono(600_000_000), false));
    }

    #[test]
    fn an_idle_pair_stops_asking_until_it_has_traffic() {
        let mut comparison = Comparison::default();
        let last = (0..3_600).filter(|s| comparison.start(Mono(s * 1_000_000), false)).max();
        assert_eq!(last, Some(63));
        assert_eq!(round(&mut comparison, 3_600, &[240, 2]), Some(1));
    }
}
