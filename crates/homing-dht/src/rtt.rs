//! Retransmission timeouts, following RFC 6298 with Bamboo's rule for the first sample.
//!
//! `RTO = srtt + 4·rttvar + 10 ms`, initially `4·RTT + 10 ms`, doubled per failure and clamped to
//! [`RTO_MIN`]–[`RTO_MAX`]. Unmeasured contacts use the estimate across all contacts.

use std::time::Duration;

use homing_types::backoff::Backoff;

use super::limits::{RTO_MAX, RTO_MIN, RTO_UNKNOWN};

/// A smoothed round-trip time in microseconds; zero means unmeasured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rtt {
    srtt_us: u32,
    var_us: u32,
}

impl Rtt {
    /// Adds a sample. Responses to retransmitted requests are excluded (Karn's rule).
    pub fn sample(&mut self, rtt: Duration) {
        let us = u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX / 8).clamp(1, u32::MAX / 8);
        if self.srtt_us == 0 {
            (self.srtt_us, self.var_us) = (us, us * 3 / 4);
            return;
        }
        let deviation = self.srtt_us.abs_diff(us);
        self.var_us = self.var_us - self.var_us / 4 + deviation / 4;
        self.srtt_us = self.srtt_us - self.srtt_us / 8 + us / 8;
    }

    /// Returns the smoothed round-trip time.
    #[must_use]
    pub fn smoothed(&self) -> Option<Duration> {
        (self.srtt_us > 0).then(|| Duration::from_micros(u64::from(self.srtt_us)))
    }

    /// Returns the timeout after `failures` in a row, using `of_all` for an unmeasured contact.
    #[must_use]
    pub fn timeout(&self, failures: u8, of_all: &Rtt) -> Duration {
        let measured = if self.srtt_us > 0 { self } else { of_all };
        let base = match measured.srtt_us {
            0 => RTO_UNKNOWN,
            srtt => {
                Duration::from_micros(u64::from(srtt) + 4 * u64::from(measured.var_us) + 10_000)
            }
        };
        Backoff::new(base, RTO_MAX).nth(failures.min(5).into()).max(RTO_MIN)
    }
}
