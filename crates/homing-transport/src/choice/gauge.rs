//! Finds the fault of a path from samples of its traffic.

use std::time::Duration;

use homing_congestion::Traffic;
use homing_types::Mono;

use super::PathFault;

/// How often a path is sampled while it needs a look.
pub(crate) const SAMPLE_PERIOD: Duration = Duration::from_millis(200);
/// The same during the first second of a silence, or of the loss of full packets.
const SAMPLE_PERIOD_SILENT: Duration = Duration::from_millis(50);
/// The silence that is a fault, with two round trips on top. It is short because it can count four
/// times: QUIC takes it for a round trip, and waits three of those before it repeats the last bytes.
const SILENCE_MAX: Duration = Duration::from_millis(250);
/// The time over which loss and rate are measured, with two round trips on top.
const SPAN: Duration = Duration::from_millis(800);
/// The lost bytes below which a span proves nothing: two full packets.
const LOST_MIN: u64 = 2_400;
/// The bytes per second from which a path is not worth a relay's bandwidth to compare: 12 Mbit/s.
const FAST_ENOUGH: u64 = 1_500_000;

/// The recent history of one path.
#[derive(Debug, Default)]
pub(crate) struct Gauge {
    sampled: Mono,
    /// The sample after which the latest acknowledgement came.
    answered: Mono,
    silent_since: Option<Mono>,
    loses_full_packets: bool,
    /// When the running span began, and its sum so far.
    span: Option<(Mono, Traffic)>,
    /// The bytes per second of the last span, if the path is what limited them.
    limit: Option<u64>,
    is_erratic: bool,
    /// The fault that the last span showed.
    fault: Option<PathFault>,
}

impl Gauge {
    /// Adds the traffic since the last sample, and returns the path's fault.
    pub(crate) fn sample(
        &mut self,
        now: Mono,
        traffic: Traffic,
        rtt: Duration,
    ) -> Option<PathFault> {
        let is_unanswered = traffic.unanswered > rtt;
        if traffic.delivered > 0 {
            self.answered = self.sampled;
        }
        if traffic.delivered > 0 || !is_unanswered {
            self.silent_since = None;
        }
        if is_unanswered {
            let first_packet = now.before(traffic.unanswered);
            self.silent_since.get_or_insert(first_packet.max(self.answered));
        }

        // The small packets of another connection may still be acknowledged.
        if traffic.stuck > rtt {
            self.silent_since.get_or_insert(now.before(traffic.stuck));
        }

        self.measure(now, traffic, rtt);
        self.sampled = now;
        self.loses_full_packets = traffic.loses_full_packets;

        let is_silent = self.silence(now) >= SILENCE_MAX + 2 * rtt;
        if is_silent {
            Some(PathFault::Silent)
        } else if self.loses_full_packets {
            Some(PathFault::Lossy)
        } else {
            self.fault
        }
    }

    /// Returns for how long nothing has been acknowledged, although something was sent.
    pub(crate) fn silence(&self, now: Mono) -> Duration {
        self.silent_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Returns whether the latest sample found over a second of silence.
    pub(crate) fn is_long_silent(&self) -> bool {
        self.silence(self.sampled) >= Duration::from_secs(1)
    }

    /// Returns the bytes per second to which the path has lately held its sender.
    pub(crate) fn limit(&self) -> Option<u64> {
        // Such a loss is known before a span has measured it.
        self.limit.filter(|_| !self.loses_full_packets || self.fault.is_some())
    }

    /// Returns whether that rate has changed although hardly anything was lost. A throttle drops
    /// packets or keeps an even rate, so this is rather a host that lacks processor time.
    pub(crate) fn is_erratic(&self) -> bool {
        self.is_erratic
    }

    /// Returns when the next sample is due, unless the path is at rest.
    pub(crate) fn due(&self) -> Option<Mono> {
        match self.silent_since {
            Some(_) if !self.is_long_silent() => Some(self.sampled.after(SAMPLE_PERIOD_SILENT)),
            None if self.loses_full_packets && self.fault.is_none() => {
                Some(self.sampled.after(SAMPLE_PERIOD_SILENT))
            }
            None if self.span.is_none() => None,
            _ => Some(self.sampled.after(SAMPLE_PERIOD)),
        }
    }

    fn measure(&mut self, now: Mono, traffic: Traffic, rtt: Duration) {
        let next = |traffic: &Traffic| {
            (traffic.lost > 0 || !traffic.busy.is_zero()).then_some((now, Traffic::default()))
        };
        let Some((began, sum)) = &mut self.span else {
            // This sample covers a rest of unknown length, so it only starts the span.
            self.span = next(&traffic);
            return;
        };

        sum.delivered += traffic.delivered;
        sum.lost += traffic.lost;
        sum.busy += traffic.busy;
        let length = now.since(*began);
        if length < SPAN + 2 * rtt {
            return;
        }

        let rate = sum.delivered * 1_000 / length.as_millis() as u64;
        let is_lossy = sum.lost >= LOST_MIN && sum.lost > 2 * sum.delivered;
        let is_full = sum.busy >= length * 3 / 4;
        // A rate that still grows belongs to the congestion controller's start, not to the path.
        let is_steady = self.limit.is_some_and(|before| rate <= before * 5 / 4);
        self.fault = if is_lossy {
            Some(PathFault::Lossy)
        } else {
            (is_full && is_steady && rate < FAST_ENOUGH).then_some(PathFault::Slow)
        };

        let is_even = self.limit.is_some_and(|before| rate.abs_diff(before) <= before / 8);
        self.is_erratic = !is_even && sum.lost <= sum.delivered / 50;
        self.limit = (is_lossy || is_full).then_some(rate);
        self.span = next(sum);
    }
}
