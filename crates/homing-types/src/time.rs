//! Time types and parsers. Deadlines use [`Mono`] and expiry times use [`Wall`], so the two cannot
//! be confused. This crate never reads a clock.

mod duration;
mod timestamp;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::civil::{self, DateTime};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use duration::{DurationError, parse_duration};
pub use timestamp::{Timestamp, TimestampError};

/// The Unix epoch in UTC. Civil times reach the end of the year 9999, which certificates and IPNS
/// records use for "never", whereas [`jiff::Timestamp`] ends a day earlier.
const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
/// The length of 400 years, after which the calendar repeats.
const CYCLE_MS: u64 = 146_097 * 86_400_000;

/// A point on a monotonic clock, in microseconds since an arbitrary start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// The latest representable time.
    pub const MAX: Mono = Mono(u64::MAX);

    /// Adds a duration, saturating on overflow.
    #[must_use]
    pub fn after(self, duration: Duration) -> Mono {
        Mono(self.0.saturating_add(micros(duration)))
    }

    /// Subtracts a duration, stopping at zero.
    #[must_use]
    pub fn before(self, duration: Duration) -> Mono {
        Mono(self.0.saturating_sub(micros(duration)))
    }

    /// Returns the time elapsed since `earlier`, or zero if it is in the future.
    #[must_use]
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// Wall-clock time in milliseconds since the Unix epoch.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Encode,
    Decode,
    Serialize,
    Deserialize,
)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Wall(#[n(0)] pub u64);

impl Wall {
    /// Adds a duration, saturating on overflow.
    #[must_use]
    pub fn after(self, duration: Duration) -> Wall {
        Wall(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Returns the time elapsed since `earlier`, or zero if it is in the future.
    #[must_use]
    pub fn since(self, earlier: Wall) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// RFC 3339 in UTC with milliseconds, e.g. `2026-11-21T03:00:00.000Z`.
impl fmt::Display for Wall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A peer can sign any `u64` as a time, but jiff's calendar ends with the year 9999.
        let time = EPOCH + Duration::from_millis(self.0 % CYCLE_MS);
        let year = u64::from(time.year().unsigned_abs()) + self.0 / CYCLE_MS * 400;
        write!(f, "{year}-{:02}-{:02}T{:.3}Z", time.month(), time.day(), time.time())
    }
}

/// Parses strict RFC 3339 in UTC with up to three decimals. Use [`Timestamp`] for user input.
impl FromStr for Wall {
    type Err = WallParseError;

    fn from_str(text: &str) -> Result<Self, WallParseError> {
        let wall = read_in_cycles(text).ok_or(WallParseError)?;

        // The text must be the printed form, except that it may omit trailing zeros.
        let given = text.strip_suffix('Z').ok_or(WallParseError)?;
        let printed = wall.to_string();
        match printed.strip_prefix(given) {
            Some("Z" | "0Z" | "00Z" | ".000Z") => Ok(wall),
            _ => Err(WallParseError),
        }
    }
}

/// An error parsing a [`Wall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a UTC time such as 2026-11-21T03:00:00Z")]
pub struct WallParseError;

/// Both clocks, read once by the shell for one input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic clock, for deadlines.
    pub mono: Mono,
    /// Wall clock, for signed lifetimes.
    pub wall: Wall,
}

/// Reads a date of any year, by moving it into the calendar's first cycle as `Display` does.
fn read_in_cycles(text: &str) -> Option<Wall> {
    let (year, rest) = text.split_once('-')?;
    let years = year.parse::<u64>().ok()?.checked_sub(1970)?;
    let within: Timestamp = format!("{}-{rest}", 1970 + years % 400).parse().ok()?;
    (years / 400).checked_mul(CYCLE_MS)?.checked_add(within.wall.0).map(Wall)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_prints_as_rfc_3339() {
        assert_eq!(Wall(0).to_string(), "1970-01-01T00:00:00.000Z");
        assert_eq!(Wall(951_827_696_789).to_string(), "2000-02-29T12:34:56.789Z");
        assert_eq!(Wall(1_795_230_000_000).to_string(), "2026-11-21T03:00:00.000Z");
        assert_eq!(Wall(253_402_300_799_999).to_string(), "9999-12-31T23:59:59.999Z");
        assert_eq!(Wall(u64::MAX).to_string(), "584556019-04-03T14:25:51.615Z");
    }

    #[test]
    fn clocks_saturate_instead_of_wrapping() {
        assert_eq!(Mono(5).since(Mono(9)), Duration::ZERO);
        assert_eq!(Mono::MAX.after(Duration::from_secs(1)), Mono::MAX);
        assert_eq!(Wall(u64::MAX).after(Duration::MAX), Wall(u64::MAX));
    }
}
