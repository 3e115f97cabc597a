//! The parser for dates and times in flags, queries and files.
//!
//! ```text
//! 2026-11-21T04:00:00.000000+01:00             RFC 3339, ISO 8601, Python
//! 2026-11-21 04:00:00 +0100 CET m=+0.01        Go
//! Sat Nov 21 2026 04:00:00 GMT+0100 (CET)      JavaScript
//! Sat Nov 21 03:00:00 UTC 2026                 date
//! 11/21/2026 3:00 AM, 21.11.2026 03:00         spreadsheets
//! 1795230000, 1795230000000                    Unix time in s, ms, µs or ns
//! ```
//! Signed formats allow only one spelling and use the strict parser of [`Wall`] instead.

use std::str::FromStr;

use super::duration::split_while;
use super::{Wall, days_from_civil};

/// Longest accepted input, with room for JavaScript's localised zone names.
const TEXT_BYTES_MAX: usize = 200;
const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// A point in time parsed from any common notation, truncated to milliseconds.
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
    /// The text is not in a supported format.
    #[error("expected a date with a four-digit year, such as 2026-11-21T03:00:00Z")]
    Format,
    /// A field is out of range.
    #[error("the date or time does not exist, or is before 1970")]
    Range,
    /// Either of the first two numbers could be the month.
    #[error("the order of day and month is ambiguous; write the date as YYYY-MM-DD")]
    AmbiguousDate,
    /// The zone abbreviation is unknown or has several meanings.
    #[error("the time zone is unknown or ambiguous; use an offset such as +01:00")]
    Zone,
}

impl FromStr for Timestamp {
    type Err = TimestampError;

    fn from_str(text: &str) -> Result<Self, TimestampError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(TimestampError::Format);
        }
        let text = expand_basic_format(text.trim().to_lowercase());
        if let Some(ms) = unix_ms(&text) {
            return Ok(Self { wall: Wall(ms), has_zone: true });
        }
        let (date, clock, suffix) = split_at_clock(&text);
        let suffix = Suffix::parse(suffix)?;
        let local = days(date, suffix.year)? * 86_400_000 + clock_ms(clock, suffix.is_pm)?;
        let utc = local.checked_add_signed(-suffix.offset_minutes.unwrap_or(0) * 60_000);
        let wall = Wall(utc.ok_or(TimestampError::Range)?);
        Ok(Self { wall, has_zone: suffix.offset_minutes.is_some() })
    }
}

/// Inserts the separators that `20261121T030000Z` omits.
fn expand_basic_format(mut text: String) -> String {
    let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
    if digits(&text) == 8 {
        if text[8..].strip_prefix('t').is_some_and(|clock| digits(clock) == 6) {
            text.insert(13, ':');
            text.insert(11, ':');
        }
        text.insert(6, '-');
        text.insert(4, '-');
    }
    text
}

/// Parses Unix time. For the years 2001 to 2286, the number of digits determines the unit.
fn unix_ms(text: &str) -> Option<u64> {
    let text = text.trim_prefix('@');
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = format!("{whole}{fraction}000");
    (matches!(whole.len(), 10 | 13 | 16 | 19) && is_number(&digits))
        .then(|| digits[..13].parse().ok())?
}

/// Splits the text into the date, the time of day and the remainder.
fn split_at_clock(text: &str) -> (&str, &str, &str) {
    let Some((before, _)) = text.split_once(':') else { return (text, "0:00", "") };
    let date = before.trim_end_matches(|c: char| c.is_ascii_digit());
    let (clock, rest) = split_while(&text[date.len()..], |c| matches!(c, '0'..=':' | '.' | ','));
    (date.trim_suffix('t'), clock, rest)
}

/// The fields that can follow the time of day.
#[derive(Default)]
struct Suffix<'t> {
    is_pm: Option<bool>,
    offset_minutes: Option<i64>,
    year: Option<&'t str>,
}

impl<'t> Suffix<'t> {
    fn parse(text: &'t str) -> Result<Self, TimestampError> {
        let (fields, zone_comment) = split_while(text, |c| c != '(' && c != '[');
        let mut suffix = Self::default();
        for word in fields.split_whitespace() {
            match word {
                "am" | "a.m." | "pm" | "p.m." => suffix.is_pm = Some(word.starts_with('p')),
                // Go appends its monotonic clock reading.
                _ if word.starts_with("m=") => {}
                _ if is_number(word) && suffix.year.is_none() => suffix.year = Some(word),
                _ if suffix.offset_minutes.is_none() || word.contains(['+', '-']) => {
                    suffix.offset_minutes = Some(offset_minutes(word)?);
                }
                // An abbreviation after an offset is redundant.
                _ if word.chars().all(char::is_alphabetic) => {}
                _ => return Err(TimestampError::Format),
            }
        }
        if suffix.offset_minutes.is_none() && !zone_comment.is_empty() {
            return Err(TimestampError::Zone);
        }
        Ok(suffix)
    }
}

/// Returns a zone's offset from UTC. BST, CST and IST each have several meanings and are rejected.
fn offset_minutes(zone: &str) -> Result<i64, TimestampError> {
    let hours = match zone.trim_start_matches("gmt").trim_start_matches("utc") {
        "" | "z" | "wet" => 0,
        "cet" | "west" => 1,
        "cest" | "eet" => 2,
        "eest" => 3,
        "jst" | "kst" => 9,
        "aest" => 10,
        "aedt" => 11,
        "edt" => -4,
        "est" | "cdt" => -5,
        "mdt" => -6,
        "mst" | "pdt" => -7,
        "pst" => -8,
        offset => return numeric_offset(offset).ok_or(TimestampError::Zone),
    };
    Ok(hours * 60)
}

fn numeric_offset(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(fields) => fields,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let (hours, minutes) = (number(hours).ok()?, number(minutes).ok()?);
    let sign = if text.starts_with('-') { -1 } else { 1 };
    (hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes) as i64)
}

/// Converts a date to days since 1970.
fn days(date: &str, trailing_year: Option<&str>) -> Result<u64, TimestampError> {
    let words = date.split(|c: char| c.is_whitespace() || "-/.,".contains(c));
    let is_field = |word: &&str| !matches!(*word, "" | "at") && ordinal(WEEKDAYS, word).is_none();
    let fields: Vec<_> = words.filter(is_field).chain(trailing_year).collect();
    let (year, month, day) = match fields[..] {
        [year, month, day] if year.len() == 4 && is_number(year) => (year, month, day),
        [first, second, year] if year.len() == 4 => match (number(first), number(second)) {
            (Err(_), _) | (_, Ok(13..)) => (year, first, second),
            // By convention, dates with dots start with the day.
            (Ok(a @ ..=12), Ok(b)) if a != b && !date.contains('.') => {
                return Err(TimestampError::AmbiguousDate);
            }
            _ => (year, second, first),
        },
        _ => return Err(TimestampError::Format),
    };
    let month = ordinal(MONTHS, month).map_or_else(|| number(month), Ok)?;
    days_from_civil(number(year)?, month, number(day)?).ok_or(TimestampError::Range)
}

/// Converts a time of day to milliseconds since midnight.
fn clock_ms(clock: &str, is_pm: Option<bool>) -> Result<u64, TimestampError> {
    let (whole, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let fields = whole.split(':').map(number).collect::<Result<Vec<_>, _>>()?;
    let (hour, minute, second) = match fields[..] {
        [hour, minute] if whole == clock => (hour, minute, 0),
        [hour, minute, second] if is_number(fraction) => (hour, minute, second),
        _ => return Err(TimestampError::Format),
    };
    let hours = if is_pm.is_some() { 1..=12 } else { 0..=23 };
    // Second 60 is a leap second.
    if !hours.contains(&hour) || minute > 59 || second > 60 {
        return Err(TimestampError::Range);
    }
    let hour = is_pm.map_or(hour, |is_pm| hour % 12 + 12 * u64::from(is_pm));
    Ok(((hour * 60 + minute) * 60 + second) * 1_000 + number(&format!("{fraction}00")[..3])?)
}

/// Returns the one-based position of a full or abbreviated name in a list.
fn ordinal(names: &str, word: &str) -> Option<u64> {
    let index = names.split(' ').position(|name| word.len() >= 3 && name.starts_with(word))?;
    Some(index as u64 + 1)
}

fn number(text: &str) -> Result<u64, TimestampError> {
    let parsed = text.parse::<u16>().ok().filter(|_| is_number(text));
    parsed.map(u64::from).ok_or(TimestampError::Format)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}
