//! Settings of the call log.

use std::time::Duration;

use super::error::ConfigError;
use super::layers::{Layers, duration};

/// Whether calls are written to disk, and how many are kept.
#[derive(Clone, Copy, Debug)]
pub struct CallsConfig {
    /// Whether call records are written to disk.
    pub enabled: bool,
    /// The disk space that the records may take.
    pub max_bytes: u64,
    /// How long records are kept.
    pub max_age: Duration,
}

impl Layers {
    pub(super) fn calls(&self) -> Result<CallsConfig, ConfigError> {
        Ok(CallsConfig {
            enabled: self.bool("calls.enabled"),
            max_bytes: self.number("calls.max_bytes", 1 << 18, 1 << 36)?,
            max_age: self.one("calls.max_age", duration)?,
        })
    }
}
