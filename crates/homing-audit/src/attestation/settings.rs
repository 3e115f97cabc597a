//! The servers and files that the `attest.*` settings name.

use std::path::{Path, PathBuf};

use homing_attest::collateral::Sources;
use homing_attest::x509;
use homing_home::config::{AttestSettings, ConfigError, Layers};

const AUTHORITIES: &str = "attest.tpm_authorities";

/// Returns where collateral is downloaded from.
#[must_use]
pub fn sources(settings: &AttestSettings) -> Sources {
    let vendors = Sources::default();
    Sources {
        intel: settings.intel_url.clone().unwrap_or(vendors.intel),
        amd: settings.amd_url.clone().unwrap_or(vendors.amd),
        nvidia_rim: settings.nvidia_rim_url.clone().unwrap_or(vendors.nvidia_rim),
        nvidia_ocsp: settings.nvidia_ocsp_url.clone().unwrap_or(vendors.nvidia_ocsp),
    }
}

/// Reads a file of `attest.tpm_authorities`.
pub(super) fn read_authorities(file: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    Ok(x509::certificates(&std::fs::read(file)?)?)
}

/// Lists the files that a daemon would start without.
pub fn defects(layers: &Layers, settings: &AttestSettings, home: &Path) -> Vec<ConfigError> {
    let defect = |file: &PathBuf| {
        let error = read_authorities(&home.join(file)).err()?;
        Some(layers.refuse(AUTHORITIES, format!("{}: {error}", file.display())))
    };
    settings.tpm_authorities.iter().filter_map(defect).collect()
}
