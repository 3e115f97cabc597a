//! Settings of the call log.

use std::time::Duration;

use super::error::ConfigError;
use super::layers::{Layers, duration};

/// Whether calls are written to disk, and how many are kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallsConfig {
    pub(crate) enabled: bool,
    pub(crate) max_bytes: u64,
    pub(crate) max_age: Duration,
}

impl Layers {
    /// Returns the settings of the call log.
    pub(crate) fn calls(&self) -> Result<CallsConfig, ConfigError> {
        Ok(CallsConfig {
            enabled: self.bool("calls.enabled"),
            max_bytes: self.number("calls.max_bytes", 1 << 18, 1 << 36)?,
            max_age: self.one("calls.max_age", duration)?,
        })
    }
}
