//! Finds out whether the relay has room that a slow direct path lacks.
//!
//! A burst of padded questions goes through the relay while the traffic stays where it is. If the
//! bottleneck is on both ways, as a full uplink or a busy processor is, the burst cannot pass it
//! faster than the traffic does. Delay would not show that, since a bottleneck may have no queue.

use std::time::Duration;

use homing_types::Mono;
use homing_types::backoff::Backoff;

/// The padding of a question, which makes it as much work for the hosts as a full packet.
pub(crate) const PADDING_BYTES: usize = 1_200;
/// The limits of a burst, which is otherwise a second's traffic. It must fit into a relay's queues.
const QUESTIONS_MIN: u64 = 8;
const QUESTIONS_MAX: u64 = 128;
/// How many times as fast as the direct path the burst must be.
const GAIN_MIN: u64 = 2;
/// The pauses after bursts that were not. The first is short, because one loss can spoil a burst.
const PAUSE: Backoff = Backoff::from_secs(4, 1_800).with_factor(4);
/// A path that becomes this many times as slow has a new bottleneck, which ends the pause.
const SLOWDOWN: u64 = 4;

/// The bursts to one peer.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    burst: Option<Burst>,
    /// The direct path's bytes per second at the latest burst.
    rate: u64,
    pause: Duration,
    next: Mono,
}

#[derive(Debug)]
struct Burst {
    sent: Mono,
    /// The shortest round trip through the relay.
    rtt: Duration,
    /// The time for the last answer, on top of that.
    allowed: Duration,
    unanswered: u64,
}

impl Headroom {
    /// Returns whether a path that carries `rate` bytes a second is worth a burst.
    pub(super) fn is_due(&self, now: Mono, rate: u64) -> bool {
        // On a full uplink, the burst itself slows the path for a moment.
        let has_settled = self.burst.as_ref().is_none_or(|it| now.since(it.sent) >= PAUSE.first);
        now >= self.next || (has_settled && rate < self.rate / SLOWDOWN)
    }

    /// Starts a burst through a relay that has answered within `rtt`, and returns its questions.
    pub(super) fn start(&mut self, now: Mono, rate: u64, rtt: Duration) -> u64 {
        let questions = (rate / PADDING_BYTES as u64).clamp(QUESTIONS_MIN, QUESTIONS_MAX);
        let bytes = questions * PADDING_BYTES as u64;
        let allowed = Duration::from_millis(1_000 * bytes / (GAIN_MIN * rate.max(bytes)));
        self.burst = Some(Burst { sent: now, rtt, allowed, unanswered: questions });
        self.rate = rate;
        self.pause = PAUSE.after(self.pause);
        self.next = now.after(self.pause);
        questions
    }

    /// Notes the answer to a question that was sent at `asked`.
    pub(super) fn on_answer(&mut self, now: Mono, asked: Mono) {
        let Some(burst) = self.burst.as_mut().filter(|it| it.sent == asked) else { return };
        let took = now.since(asked);
        burst.rtt = burst.rtt.min(took);
        if took <= burst.rtt + burst.allowed {
            burst.unanswered = burst.unanswered.saturating_sub(1);
        }
    }

    /// Returns the relay's round trip once, if the whole burst has been answered in time.
    pub(super) fn take_proof(&mut self) -> Option<Duration> {
        let burst = self.burst.take_if(|it| it.unanswered == 0)?;
        *self = Self::default();
        Some(burst.rtt)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_dip_that_a_burst_causes_is_no_new_bottleneck() {
        let mut headroom = Headroom::default();
        headroom.start(Mono(0), 250_000, Duration::ZERO);
        assert!(!headroom.is_due(Mono(1_100_000), 54_000));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn only_a_much_faster_relay_has_headroom(rate in 10_000..1_500_000_u64, ms in 0..900_u64) {
            let rtt = Duration::from_millis(ms);
            for (relay_rate, has_room) in [(rate * 3 / 2, false), (rate * 3, true)] {
                let mut headroom = Headroom::default();
                for nth in 1..=headroom.start(Mono(0), rate, rtt) {
                    let passed = Mono(nth * PADDING_BYTES as u64 * 1_000_000 / relay_rate);
                    headroom.on_answer(passed.after(rtt), Mono(0));
                }
                prop_assert_eq!(headroom.take_proof().is_some(), has_room);
            }
        }
    }
}
