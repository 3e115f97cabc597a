//! Stands in for anchoring in a build without the `anchors` feature. Proofs have no anchors.

use std::convert::Infallible;
use std::path::Path;

use homing_audit::Reader;
use homing_core::audit::ProofBundle;

use crate::handles::dialer::Dialer;
use crate::resources::config::{Config, ConfigError, Layers, Setting};
use crate::resources::home::Home;
use crate::roles::audit::AuditLog;

pub(crate) struct AnchorWatch;

pub(crate) fn spawn(_: &Config, _: &[Setting], _: &Home, _: &AuditLog, _: &Dialer) -> AnchorWatch {
    AnchorWatch
}

pub(crate) fn defect(_: &Layers, _: &Config) -> Option<ConfigError> {
    None
}

pub(crate) fn add_anchors(
    _: &Path,
    _: &mut Reader,
    _: u64,
    _: &mut ProofBundle,
) -> Result<(), Infallible> {
    Ok(())
}
