//! The parser for durations in flags, settings and files.
//!
//! jiff has no single parser for the documented forms. Its `SignedDuration` rejects days, its
//! `Span` gives a year no fixed length, and both reject `1.5d` and a bare number of seconds.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const MINUTE: u128 = 60 * SECOND;
const HOUR: u128 = 60 * MINUTE;
const DAY: u128 = 24 * HOUR;

/// The reason a duration was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is not in a supported format.
    #[error("expected a number and a unit (ms, s, m, h, d, w), such as 90s or 1h30m")]
    Format,
    /// The text has a minus sign.
    #[error("a duration cannot be negative")]
    Negative,
    /// The value does not fit in a [`Duration`].
    #[error("the duration is out of range")]
    Overflow,
    /// The unit is months, or an `M` that could mean months.
    #[error("months vary in length; use d for days or m for minutes")]
    Months,
    /// The text could be hours and minutes, or minutes and seconds.
    #[error("a duration like 1:30 is ambiguous; write 1h30m or 1m30s")]
    AmbiguousClock,
    /// A comma could be a decimal or a thousands separator.
    #[error("a number like 1,500 is ambiguous; write 1500 or 1.5")]
    AmbiguousComma,
}

/// Parses `90 s`, `1.5h`, `1h30m`, `2 days`, `1 day, 1:30:00` or ISO 8601 (`PT1H30M`).
///
/// A bare number is in seconds. A day is 24 hours and a year is 365 days.
///
/// # Errors
/// Returns [`DurationError`] for invalid or ambiguous input.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim();
    let text = text.trim_prefix('+');
    if text.starts_with(['-', '−']) {
        return Err(DurationError::Negative);
    }
    let lower = text.to_lowercase();
    let nanos = match (lower.strip_prefix('p'), split_number(text)) {
        (Some(period), _) => iso_8601(period)?,
        (None, (number, "")) if !number.contains(':') => scale(number, SECOND)?,
        (None, (_, "M")) => return Err(DurationError::Months),
        (None, _) => sum_terms(&lower)?,
    };
    let seconds = u64::try_from(nanos / SECOND).map_err(|_| DurationError::Overflow)?;
    Ok(Duration::new(seconds, (nanos % SECOND) as u32))
}

fn iso_8601(period: &str) -> Result<u128, DurationError> {
    let (date, time) = period.split_once('t').unwrap_or((period, ""));
    // Before the `T`, `M` means months.
    sum_terms(&(date.replace('m', "mo") + time))
}

fn sum_terms(mut text: &str) -> Result<u128, DurationError> {
    let mut total = 0_u128;
    loop {
        let (number, rest) = split_number(text);
        let (unit, rest) = split_while(rest, char::is_alphabetic);
        total = total.saturating_add(term(number, unit)?);
        if rest.is_empty() {
            return Ok(total);
        }
        let rest = rest.trim_prefix(',').trim_start();
        text = rest.trim_prefix("and ");
    }
}

fn term(number: &str, unit: &str) -> Result<u128, DurationError> {
    let nanos = match unit {
        "" => return clock(number),
        "ns" | "nanosecond" | "nanoseconds" => 1,
        "us" | "µs" | "μs" | "microsecond" | "microseconds" => 1_000,
        "ms" | "msec" | "millisecond" | "milliseconds" => 1_000_000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => MINUTE,
        "h" | "hr" | "hrs" | "hour" | "hours" => HOUR,
        "d" | "day" | "days" => DAY,
        "w" | "wk" | "week" | "weeks" => 7 * DAY,
        "y" | "yr" | "year" | "years" => 365 * DAY,
        // Some ISO 8601 writers include every field: `P0Y0M1DT0H0M0S`.
        "mo" if number == "0" => 0,
        "mo" | "month" | "months" => return Err(DurationError::Months),
        _ => return Err(DurationError::Format),
    };
    scale(number, nanos)
}

/// Parses `H:MM:SS`, as written by Python's `timedelta` and by spreadsheets.
fn clock(text: &str) -> Result<u128, DurationError> {
    match text.splitn(3, ':').collect::<Vec<_>>()[..] {
        // .NET writes days as `1.02:00:00`, which must not be read as fractional hours.
        [hours, minutes, seconds] if !hours.contains(['.', ',']) => {
            let (minutes, seconds) = (scale(minutes, MINUTE)?, scale(seconds, SECOND)?);
            if minutes >= HOUR || seconds >= MINUTE {
                return Err(DurationError::Format);
            }
            Ok(scale(hours, HOUR)? + minutes + seconds)
        }
        [_, _] => Err(DurationError::AmbiguousClock),
        _ => Err(DurationError::Format),
    }
}

/// Multiplies a decimal number by a unit given in nanoseconds.
fn scale(number: &str, unit: u128) -> Result<u128, DurationError> {
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let all_digits = whole.bytes().chain(fraction.bytes()).all(|b| b.is_ascii_digit());
    if !all_digits || (whole.is_empty() && fraction.is_empty()) {
        return Err(DurationError::Format);
    }
    if number.contains(',') && fraction.len() == 3 {
        return Err(DurationError::AmbiguousComma);
    }
    let whole: u64 = format!("0{whole}").parse().map_err(|_| DurationError::Overflow)?;
    let part = fraction.bytes().rfold(0, |sum, digit| (sum + u128::from(digit - b'0') * unit) / 10);
    Ok(u128::from(whole) * unit + part)
}

fn split_number(text: &str) -> (&str, &str) {
    split_while(text, |c| c.is_ascii_digit() || ".,:".contains(c))
}

/// Splits off the longest matching prefix and skips the white space after it.
fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    let (head, rest) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    (head, rest.trim_start())
}
