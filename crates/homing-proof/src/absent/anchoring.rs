//! Stands in for anchoring in a build without the `anchors` feature. Proofs have no anchors.

use std::path::Path;

use homing_audit::Reader;
use homing_core::audit::ProofBundle;
use homing_home::config::{ConfigError, Layers, Settings};
use homing_home::home::Home;
use homing_streams::dialer::Dialer;

use crate::audit::AuditLog;

/// Stands in for the handle of the anchoring task in a build without anchoring.
#[derive(Clone)]
pub struct AnchorWatch;

impl AnchorWatch {
    /// Waits for nothing, because this build has no anchoring.
    pub fn finish(self) -> impl Future<Output = ()> {
        std::future::ready(())
    }
}

/// Starts nothing, because this build has no anchoring.
pub fn spawn(_: &Settings, _: &Home, _: &AuditLog, _: &Dialer) -> AnchorWatch {
    AnchorWatch
}

/// Reports no defect, because this build does not use the anchoring settings.
pub fn defect(_: &Layers, _: &Settings) -> Option<ConfigError> {
    None
}

/// Leaves the bundle unchanged, because this build has no anchoring.
pub fn add_anchors(_: &Path, _: &mut Reader, _: u64, _: &mut ProofBundle) -> Result<(), !> {
    Ok(())
}
