//! A serialisable duration for scenarios, parsed with [`parse_duration`].

use std::fmt::{self, Display};
use std::str::FromStr;
use std::time::Duration;

use homing_types::time::{DurationError, parse_duration};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A duration that is serialised as text, such as `40m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub struct Span(pub Duration);

impl Span {
    /// Creates a span, clamping it to the valid range.
    #[must_use]
    pub fn seconds(seconds: f64) -> Self {
        Self(Duration::from_secs_f64(seconds.clamp(0.0, SECONDS_MAX)))
    }

    /// Returns the length in seconds.
    #[must_use]
    pub fn as_seconds(self) -> f64 {
        self.0.as_secs_f64()
    }
}

/// Maximum length, about 30,000 years.
const SECONDS_MAX: f64 = 1e12;

const UNITS: [(&str, f64); 5] =
    [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3_600.0), ("d", 86_400.0)];

impl FromStr for Span {
    type Err = DurationError;

    fn from_str(text: &str) -> Result<Self, DurationError> {
        let span = Self(parse_duration(text)?);
        if span.as_seconds() <= SECONDS_MAX { Ok(span) } else { Err(DurationError::Overflow) }
    }
}

impl Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.as_seconds();
        let whole = |(_, factor): &&(&str, f64)| {
            let n = seconds / factor;
            n >= 1.0 && (n - n.round()).abs() < 1e-9 * n.max(1.0)
        };
        match UNITS.iter().rev().find(whole) {
            Some((unit, factor)) => write!(f, "{}{unit}", (seconds / factor).round()),
            None => write!(f, "{seconds}s"),
        }
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a duration such as \"40m\"")]
        enum Form {
            Text(String),
            Seconds(f64),
        }
        let text = match Form::deserialize(from)? {
            Form::Text(text) => text,
            Form::Seconds(seconds) => seconds.to_string(),
        };
        text.parse().map_err(|error| serde::de::Error::custom(format!("{text:?}: {error}")))
    }
}
