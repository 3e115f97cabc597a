//! The released form of [`measure_machine`], which takes the settings as a list.

use std::path::Path;

use homing_api::ApiError;
use homing_base::Wall;
use homing_base::attestation::Appraisal;
use homing_home::config::{AttestSettings, Setting};

use super::measure_machine;

/// Produces hardware evidence for a throwaway identity and verifies it with the collateral in
/// `home`. This needs no daemon, and nothing is stored or published.
///
/// # Errors
/// `not_found` if the machine has no source of evidence.
#[allow(deprecated, reason = "converts a released view")]
pub fn measure(now: Wall, settings: &[Setting], home: &Path) -> Result<Appraisal, ApiError> {
    measure_machine(now, &AttestSettings::from_list(settings), home)
}
