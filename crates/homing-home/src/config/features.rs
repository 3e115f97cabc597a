//! Refuses the settings and operations that need a cargo feature which this build lacks.

use homing_api::{ApiError, Code};

use super::error::ConfigError;
use super::keys::KEYS;
use super::layers::Layers;

/// Each feature, whether this build has it, and the beginnings of the keys that need it.
const FEATURES: [(&str, bool, &[&str]); 4] = [
    ("anchors", cfg!(feature = "anchors"), &["audit.anchor.", "audit.witnesses"]),
    ("attestation", cfg!(feature = "attestation"), &["attest."]),
    ("console", cfg!(feature = "console"), &["console."]),
    ("registry", cfg!(feature = "registry"), &["registry."]),
];

/// Returns the error for an operation that needs `feature`.
pub fn missing(feature: &str) -> ApiError {
    let message = format!("this program was built without the `{feature}` feature of homing-node");
    ApiError::new(Code::Usage, message)
}

impl Layers {
    /// Fails if a key that needs a missing feature differs from its default.
    pub(super) fn check_features(&self) -> Result<(), ConfigError> {
        for (feature, _, starts) in FEATURES.into_iter().filter(|(_, is_built, _)| !is_built) {
            let mut keys = KEYS.iter().filter(|key| starts.iter().any(|s| key.name.starts_with(s)));
            if let Some(key) = keys.find(|key| self.value(key.name) != key.default_value()) {
                return Err(self.refuse(key.name, missing(feature).message));
            }
        }
        Ok(())
    }
}
