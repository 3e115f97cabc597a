//! Decides when to try a relay again.
//!
//! A relay's members all lose it at the same moment, and each return costs it about 10 ms. If they
//! came back together, their handshakes would time out behind each other, and all would start again.
//! So every pause gets a random share of a *spread* that grows with their number. A small fleet has
//! none, and is back within a second.

use std::time::Duration;

use homing_core::fleets::limits::RETURN_SPREAD_MAX;
use homing_core::fleets::return_spread;
use homing_types::backoff::Backoff;

use crate::limits::{PROBE_AGAIN, PROBE_DENIED, PROBE_PERIOD, PROBE_PERIOD_IDLE};

/// The longest pause for each connection attempt. Less its jitter, it allows under two a second.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(750);
/// The attempts at that pace. They outlast an open stream, which nothing can save after that.
const QUICK_ATTEMPTS: u32 = 256;
/// The longest wait for a silent connection to recover, before a second one is tried beside it.
const STALL_PAUSE_MAX: Duration = Duration::from_secs(6);

/// What a failed attempt to connect has met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// No connection to any of so many addresses, after this long.
    Unreachable {
        addresses: usize,
        took: Duration,
    },
    /// A server that answers, but not as a working relay. An overloaded one does that.
    Handshake,
    Denied,
}

/// What one pause depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// The members that share the relay, or zero if they are few.
    pub(crate) crowd: u32,
    pub(crate) has_other_relay: bool,
    /// A random number.
    pub(crate) chance: u8,
}

impl Pace {
    fn share_of(self, time: Duration) -> Duration {
        time * u32::from(self.chance) / 256
    }

    /// Returns the pause after the relay has closed the connection.
    pub(crate) fn after_loss(self) -> Duration {
        self.share_of(return_spread(self.crowd))
    }

    /// Returns the pause after the relay has left a ping unanswered. A burst delays its answers to all
    /// members at once, and their new handshakes would delay it further. With a second relay there is
    /// somewhere to go, so the verdict does not wait.
    pub(crate) fn after_stall(self) -> Duration {
        if self.has_other_relay {
            return Duration::ZERO;
        }
        let longest = (2 * return_spread(self.crowd)).min(STALL_PAUSE_MAX);
        longest - self.share_of(longest / 2)
    }

    /// Returns the pause after so many failed attempts.
    pub(crate) fn after_setback(self, setback: Setback, failures: u32) -> Duration {
        let longest = match setback {
            Setback::Denied => PROBE_DENIED,
            _ if self.has_other_relay || failures > QUICK_ATTEMPTS => PROBE_PERIOD_IDLE,
            Setback::Handshake => PROBE_PERIOD * 2,
            Setback::Unreachable { addresses: 2.., took } => {
                (ATTEMPT_PAUSE * 2).saturating_sub(took).max(PROBE_PERIOD)
            }
            Setback::Unreachable { .. } => ATTEMPT_PAUSE,
        };
        let pause = Backoff::new(PROBE_AGAIN, longest).nth(failures);
        let mut spread = return_spread(self.crowd);
        if setback == Setback::Handshake {
            // The relay is there, and this spread was not enough for it.
            spread = Backoff::new(spread, RETURN_SPREAD_MAX.min(8 * spread)).nth(failures);
        }
        pause - self.share_of(pause / 4) + Self { chance: !self.chance, ..self }.share_of(spread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOSED: Setback = Setback::Unreachable { addresses: 1, took: Duration::ZERO };

    fn paces(crowd: u32) -> impl Iterator<Item = Pace> {
        (0..=u8::MAX).map(move |chance| Pace { crowd, has_other_relay: false, chance })
    }

    fn mean(pauses: impl Iterator<Item = Duration>) -> Duration {
        pauses.sum::<Duration>() / 256
    }

    #[test]
    fn a_small_fleet_tries_at_once_and_then_under_twice_a_second() {
        for pace in paces(0) {
            assert!(pace.after_loss().is_zero() && pace.after_stall().is_zero());
            for addresses in [1, 2] {
                let setback = Setback::Unreachable { addresses, took: Duration::ZERO };
                let pause = pace.after_setback(setback, 9);
                assert!(pause.as_millis() > 500 * addresses as u128 && pause.as_secs() < 2);
            }
        }
    }

    #[test]
    fn a_relay_that_returns_sees_at_most_about_200_members_a_second() {
        for crowd in [100, 1_000, 6_000] {
            let pause = mean(paces(crowd).map(|pace| pace.after_setback(CLOSED, 9)));
            let rate = f64::from(crowd) / pause.as_secs_f64();
            assert!((80.0..=200.0).contains(&rate), "{crowd}: {rate}");
        }
    }

    #[test]
    fn refusals_and_a_long_outage_slow_the_attempts_down() {
        let pause = |crowd, setback, n| mean(paces(crowd).map(|it| it.after_setback(setback, n)));
        assert!(pause(400, Setback::Handshake, 3) > 3 * pause(400, Setback::Handshake, 1));
        assert!(pause(0, Setback::Handshake, 100) <= Duration::from_secs(2));
        assert!(pause(0, CLOSED, 1_000) > Duration::from_secs(4));
    }

    #[test]
    fn a_crowd_gives_its_only_relay_some_seconds_to_answer() {
        for pace in paces(400) {
            assert!((3..=6).contains(&pace.after_stall().as_secs()));
            assert!(Pace { has_other_relay: true, ..pace }.after_stall().is_zero());
        }
    }
}
