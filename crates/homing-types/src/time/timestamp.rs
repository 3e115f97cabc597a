//! The parser for dates and times in flags, queries and files.
//!
//! ```text
//! 2026-11-21, 2026-11-21 04:00:00.000+01:00    RFC 3339 and ISO 8601, as jiff reads them
//! @1795230000, 1795230000000                   Unix time in s, ms, µs or ns
//! ```
//! Signed formats allow only one spelling and use the strict parser of [`Wall`] instead.

use std::str::FromStr;
use std::time::Duration;

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::{EPOCH, Wall};

/// A point in time that a user or another program wrote, truncated to milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamp {
    /// The parsed time, assuming UTC if the text has no time zone.
    pub wall: Wall,
    /// Whether the text specifies the time zone.
    pub has_zone: bool,
}

/// The reason a timestamp was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    /// The text is not in a supported format, or the date does not exist.
    #[error(
        "expected a valid date, such as 2026-11-21, 2026-11-21T03:00:00Z or 2026-11-21T04:00+01:00"
    )]
    Format,
    /// The time is before 1970 or after 9999, in UTC.
    #[error("the date must be in the years 1970 to 9999")]
    Range,
    /// The text names a time zone without giving its offset.
    #[error("time zone names are not supported; use an offset such as +01:00")]
    Zone,
}

impl FromStr for Timestamp {
    type Err = TimestampError;

    fn from_str(text: &str) -> Result<Self, TimestampError> {
        let text = text.trim();
        if let Some(ms) = unix_ms(text) {
            return Ok(Self { wall: Wall(ms), has_zone: true });
        }

        let pieces = Pieces::parse(text).map_err(|_| TimestampError::Format)?;
        let offset = pieces.to_numeric_offset();
        if offset.is_none() && pieces.time_zone_annotation().is_some() {
            return Err(TimestampError::Zone);
        }

        let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        let ahead = offset.unwrap_or(Offset::UTC).duration_since(Offset::UTC);
        let utc = local.checked_sub(ahead).map_err(|_| TimestampError::Range)?;
        let elapsed =
            Duration::try_from(utc.duration_since(EPOCH)).map_err(|_| TimestampError::Range)?;
        Ok(Self { wall: Wall(0).after(elapsed), has_zone: offset.is_some() })
    }
}

/// Parses Unix time. For the years 2001 to 2286, the number of digits determines the unit.
/// An earlier time is in seconds, and needs the `@`.
fn unix_ms(text: &str) -> Option<u64> {
    let number = text.trim_prefix('@');
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let width = if text.starts_with('@') && !whole.is_empty() { 10 } else { 0 };
    let whole = format!("{whole:0>width$}");
    let digits = format!("{whole}{fraction}000");
    if !matches!(whole.len(), 10 | 13 | 16 | 19) || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    digits[..13].parse().ok()
}
