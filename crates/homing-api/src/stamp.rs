//! Timestamps in JSON: RFC 3339 in UTC with milliseconds.

use std::fmt;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use homing_types::Wall;
use homing_types::time::{Timestamp, TimestampError, parse_duration};

use crate::error::{ApiError, Code};

/// A wall-clock time; text form `2026-11-21T03:00:00.000Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp(pub Wall);

impl Stamp {
    /// The end of the year 9999, the last time that RFC 3339 can state. A later one is shown as this.
    pub const LAST: Self = Self(Wall(253_402_300_799_000));

    /// Reads the wall clock, clamped to 1970.
    #[must_use]
    pub fn now() -> Self {
        Self(Wall(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()))
    }

    /// Parses a date, or a duration that is counted back from now. A bare number is a duration
    /// unless it is a date, such as `20261121`, or Unix time.
    ///
    /// # Errors
    /// `usage` if the text is neither.
    pub fn parse_since(text: &str) -> Result<Self, ApiError> {
        let starts_with_year = text.split_once('-').is_some_and(|(year, _)| year.len() == 4);
        let problem = match (text.parse::<Timestamp>(), parse_duration(text)) {
            (Ok(date), _) => return Ok(Self(date.wall)),
            (_, Ok(age)) => {
                return Ok(Self(Wall(Self::now().0.0.saturating_sub(Wall(0).after(age).0))));
            }
            (Err(TimestampError::Format), Err(error)) if !starts_with_year => {
                format!("{error}; a date such as 2026-11-21 also works")
            }
            (Err(error), _) => error.to_string(),
        };
        Err(ApiError::new(Code::Usage, problem))
    }
}

impl From<Wall> for Stamp {
    fn from(wall: Wall) -> Self {
        Self(wall)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.min(Self::LAST.0).fmt(f)
    }
}

impl FromStr for Stamp {
    type Err = StampError;

    fn from_str(text: &str) -> Result<Self, StampError> {
        let parsed = text.parse::<Timestamp>().ok().filter(|parsed| parsed.has_zone);
        parsed.map(|parsed| Self(parsed.wall)).ok_or(StampError)
    }
}

impl serde::Serialize for Stamp {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Stamp {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The error for an invalid timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a time such as 2026-11-21T03:00:00.000Z (RFC 3339, UTC)")]
pub struct StampError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_milliseconds_agree_in_both_directions() {
        for ms in [0, 951_827_696_789, 1_795_230_000_000, 4_102_444_799_999] {
            let stamp = Stamp(Wall(ms));
            assert_eq!(stamp.to_string().parse(), Ok(stamp));
        }
        assert_eq!("2026-11-21T03:00:00Z".parse(), Ok(Stamp(Wall(1_795_230_000_000))));
    }

    #[test]
    fn since_accepts_a_date_or_an_age() {
        let since = Stamp::parse_since;
        assert_eq!(since("2026-11-21 04:00+01:00"), Ok(Stamp(Wall(1_795_230_000_000))));
        assert_eq!(crate::words::age(since("2 days").unwrap()), "2d");
        assert_eq!(since("20261121"), since("2026-11-21"));
        assert_eq!(since("1795230000"), Ok(Stamp(Wall(1_795_230_000_000))));
        assert_eq!(since("@0"), Ok(Stamp(Wall(0))));
        assert_eq!(crate::words::age(since("172800").unwrap()), "2d");
        assert!(since("2026-02-30").unwrap_err().message.starts_with("expected a valid date"));
        assert!(since("01/02/2026").unwrap_err().message.contains("such as 2026-11-21"));
    }

    #[test]
    fn other_forms_are_refused() {
        for text in
            ["", "2026-11-21", "2026-11-21T03:00:00", "2026-13-01T00:00:00Z", "2026-1--1T::Z"]
        {
            assert_eq!(text.parse::<Stamp>(), Err(StampError), "{text}");
        }
    }
}
