//! Parses and formats human-readable durations and relative times.

use std::time::Duration;

use homing_api::Stamp;
use homing_base::Wall;
pub(crate) use homing_base::time::parse_duration;
use homing_base::time::{Timestamp, TimestampError};
use homing_node::clock;

/// Parses a date, or a duration that is counted back from now. A bare number is a duration.
pub(crate) fn parse_since(text: &str) -> Result<Wall, String> {
    match (parse_duration(text), text.parse::<Timestamp>()) {
        (Ok(age), _) => Ok(Wall(clock::wall().0.saturating_sub(Wall(0).after(age).0))),
        (_, Ok(date)) => Ok(date.wall),
        (Err(error), Err(TimestampError::Format)) => {
            Err(format!("{error}; a date such as 2026-11-21 also works"))
        }
        (_, Err(error)) => Err(error.to_string()),
    }
}

/// Formats a duration in its largest unit, rounded down, such as `4m`.
pub(crate) fn short(duration: Duration) -> String {
    match duration.as_secs() {
        s @ 0..=59 => format!("{s}s"),
        s @ 60..=3_599 => format!("{}m", s / 60),
        s @ 3_600..=86_399 => format!("{}h", s / 3_600),
        s => format!("{}d", s / 86_400),
    }
}

/// Formats a past time, such as `now` or `12s ago`.
pub(crate) fn ago(stamp: Stamp) -> String {
    let elapsed = clock::wall().since(stamp.0);
    if elapsed < Duration::from_secs(3) { "now".into() } else { format!("{} ago", short(elapsed)) }
}

pub(crate) fn age(stamp: Stamp) -> String {
    short(clock::wall().since(stamp.0))
}

/// Formats the remaining time to the nearest unit, such as `21d left`, or as `expired`.
pub(crate) fn left(stamp: Stamp) -> String {
    match stamp.0.since(clock::wall()) {
        Duration::ZERO => "expired".into(),
        rest => format!("{} left", short(rest + rounding(rest))),
    }
}

/// Returns half of the unit that [`short`] would use.
fn rounding(rest: Duration) -> Duration {
    Duration::from_secs(match rest.as_secs() {
        0..=59 => 0,
        60..=3_599 => 30,
        3_600..=86_399 => 1_800,
        _ => 43_200,
    })
}

/// Formats milliseconds with three digits, such as `0.42 ms` or `238 ms`.
pub(crate) fn millis(ms: f64) -> String {
    match ms {
        ms if ms < 10.0 => format!("{ms:.2} ms"),
        ms if ms < 100.0 => format!("{ms:.1} ms"),
        ms => format!("{ms:.0} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_accepts_a_date_or_an_age() {
        assert_eq!(parse_since("2026-11-21 04:00+01:00"), Ok(Wall(1_795_230_000_000)));
        assert_eq!(age(Stamp(parse_since("2 days").unwrap())), "2d");
        assert!(parse_since("01/02/2026").unwrap_err().contains("ambiguous"));
    }

    #[test]
    fn durations_read_as_people_write_them() {
        let cases =
            [("500ms", 500), ("10s", 10_000), ("1.5m", 90_000), ("2h", 7_200_000), ("7", 7_000)];
        for (text, ms) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "m", "5x", "-3s", "1e9999s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn short_forms_have_one_unit() {
        let cases = [(0, "0s"), (59, "59s"), (60, "1m"), (3_600, "1h"), (21 * 86_400 + 5, "21d")];
        for (seconds, text) in cases {
            assert_eq!(short(Duration::from_secs(seconds)), text);
        }
    }
}
