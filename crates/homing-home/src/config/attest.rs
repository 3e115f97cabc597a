//! The `[attest]` settings.

use std::path::PathBuf;

use super::layers::{Layers, parsed};

/// How evidence is produced and verified. An unset source of collateral means the vendor's service.
#[derive(Clone, Debug)]
pub struct AttestSettings {
    /// Whether to answer the challenges of trusted peers.
    pub respond: bool,
    /// How to reach the TPM.
    pub tcti: Option<String>,
    /// Files with the certificates of TPM manufacturers, relative to the home directory.
    pub tpm_authorities: Vec<PathBuf>,
    /// Azure's metadata service, which is never asked unless it is set.
    pub azure_url: Option<String>,
    /// Whether the daemon downloads collateral.
    pub refresh: bool,
    /// The source of Intel's collateral.
    pub intel_url: Option<String>,
    /// The source of AMD's certificates and CRLs.
    pub amd_url: Option<String>,
    /// The source of NVIDIA's reference measurements.
    pub nvidia_rim_url: Option<String>,
    /// The OCSP responder for NVIDIA's certificates.
    pub nvidia_ocsp_url: Option<String>,
}

impl AttestSettings {
    /// Reads only these keys. Any text is accepted, because a daemon can start with a bad URL.
    #[must_use]
    pub fn parse(layers: &Layers) -> Self {
        let text = |name| layers.optional(name).unwrap_or_default();
        Self {
            respond: layers.bool("attest.respond"),
            tcti: text("attest.tcti"),
            tpm_authorities: layers.list("attest.tpm_authorities", parsed).unwrap_or_default(),
            azure_url: text("attest.azure_url"),
            refresh: layers.bool("attest.refresh"),
            intel_url: text("attest.intel_url"),
            amd_url: text("attest.amd_url"),
            nvidia_rim_url: text("attest.nvidia_rim_url"),
            nvidia_ocsp_url: text("attest.nvidia_ocsp_url"),
        }
    }
}
