//! The grace period of a stop.

use std::time::Duration;

use homing_api::drain::GRACE_MAX;
use homing_base::time::parse_duration;

use super::error::ConfigError;
use super::layers::Layers;

impl Layers {
    /// Returns how long running requests may take to finish when the agent stops.
    #[doc(hidden)]
    pub fn drain_grace(&self) -> Result<Duration, ConfigError> {
        self.one("drain.grace", |text: &str| {
            let grace = parse_duration(text).map_err(|error| error.to_string())?;
            (grace <= GRACE_MAX).then_some(grace).ok_or_else(|| "expected 0s to 10m".to_owned())
        })
    }
}
