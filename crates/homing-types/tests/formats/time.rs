//! Durations and timestamps in the notations that people and programs use.

use std::time::Duration;

use homing_types::Wall;
use homing_types::time::{DurationError, Timestamp, TimestampError, parse_duration};
use proptest::prelude::*;

#[test]
fn common_duration_notations_are_accepted() {
    let cases = [
        (5_400_000, "1h30m|1h30m0s|1.5h|1,5 h|+90m|5400| 90 min |1H30M|PT1H30M|PT1.5H|1:30:00"),
        (5_400_000, "1 hour and 30 minutes|1 Hour, 30 mins|0 days 01:30:00|90\u{a0}m|5400.s"),
        (172_800_000, "2d|2 days|P2D|P1DT24H|P0Y0M2DT0H0M0S|2 days, 0:00:00|48:00:00"),
        (500, "500ms|.5|0.5s|500000µs|500000000ns|PT0,5S|0:00:00.500000"),
        (604_800_000, "1w|P1W"),
        (31_536_000_000, "1 year|P1Y"),
        (0, "0|0s"),
    ];
    for (ms, texts) in cases {
        for text in texts.split('|') {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }
}

#[test]
fn invalid_durations_report_the_cause() {
    let cases = [
        (DurationError::Format, "|m|.|P|PT|soon|1h30|1 2s|1e9s|1.2.3s|1h-5m|1:75:00|1.02:00:00"),
        (DurationError::Negative, "-3s|-PT1H"),
        (DurationError::Overflow, "99999999999999999999|9999999999999999d"),
        (DurationError::Months, "1 month|P1M|3M"),
        (DurationError::AmbiguousClock, "1:30"),
        (DurationError::AmbiguousComma, "1,500ms"),
    ];
    for (error, texts) in cases {
        for text in texts.split('|') {
            assert_eq!(parse_duration(text), Err(error), "{text}");
        }
    }
}

fn timestamp(text: &str) -> Result<(Wall, bool), TimestampError> {
    text.parse().map(|parsed: Timestamp| (parsed.wall, parsed.has_zone))
}

#[test]
fn common_timestamp_notations_are_accepted() {
    let with_zone = [
        "2026-11-21T03:00:00.000000+00:00",
        "2026-11-21 08:30:00+05:30",
        "2026-11-20T19:00:00,000000000-08:00",
        "2026-11-21T04:00+01:00[Europe/Berlin]",
        "2026-11-21 06:00:00+03",
        "2026-11-21t03:00:00z",
        "20261121T030000Z",
        "@1795230000",
        "1795230000.0",
        "1795230000000",
        "1795230000000000000",
    ];
    for text in with_zone {
        assert_eq!(timestamp(text), Ok((Wall(1_795_230_000_000), true)), "{text}");
    }
    let without_zone = [
        ("2026-11-21", "2026-11-21T00:00:00Z"),
        (" 2026-11-21 03:00\r\n", "2026-11-21T03:00:00Z"),
        ("2026-11-21 03:00:00,25", "2026-11-21T03:00:00.250Z"),
        ("9999-12-31T23:59:59", "9999-12-31T23:59:59Z"),
    ];
    for (text, expected) in without_zone {
        assert_eq!(timestamp(text), Ok((expected.parse().unwrap(), false)), "{text}");
    }
}

#[test]
fn invalid_timestamps_report_the_cause() {
    let cases = [
        (TimestampError::Format, "|yesterday|03:00|11/21/26|46347.125|2026-11-21T03:00:00 0100"),
        (TimestampError::Format, "2026-02-30|2026-11-21 24:00|2026-11-21 03:00 IST"),
        (TimestampError::Format, "01/02/2026|21.11.2026|Sat Nov 21 2026 04:00:00 GMT+0100"),
        (TimestampError::Range, "1969-12-31|1970-01-01T00:00+01:00|9999-12-31T23:00-02:00"),
        (TimestampError::Zone, "2026-11-21T03:00[Europe/Berlin]"),
    ];
    for (error, texts) in cases {
        for text in texts.split('|') {
            assert_eq!(timestamp(text), Err(error), "{text}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(2_000)
    })]

    #[test]
    fn durations_round_trip_exactly(nanos: u64, shift in 0..64) {
        let duration = Duration::from_nanos(nanos >> shift);
        prop_assert_eq!(parse_duration(&format!("{duration:?}")), Ok(duration));
    }

    #[test]
    fn offsets_are_subtracted(ms in 0..250_000_000_000_000_u64, minutes in 0..1_440_u64) {
        let offset = format!("+{:02}:{:02}", minutes / 60, minutes % 60);
        let text = Wall(ms + minutes * 60_000).to_string().replace('Z', &offset);
        prop_assert_eq!(timestamp(&text), Ok((Wall(ms), true)));
    }

    #[test]
    fn damaged_input_is_rejected_or_round_trips(
        text in "(2026-11-21T03:00|20261121|P)?([0-9]{1,20}|[-+:., TZµémhd]){0,8}",
    ) {
        if let Ok(duration) = parse_duration(&text) {
            prop_assert_eq!(parse_duration(&format!("{duration:?}")), Ok(duration));
        }
        if let Ok((wall, _)) = timestamp(&text) {
            prop_assert_eq!(wall.to_string().parse(), Ok(wall));
        }
    }
}
