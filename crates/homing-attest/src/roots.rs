//! The vendors' root certificates, pinned by SHA-256 fingerprint.
//!
//! The certificates themselves arrive with the evidence or the collateral.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::Platform;

/// The fingerprints of the roots that may sign for one purpose.
#[derive(Clone, Copy)]
pub(crate) struct Pins(pub(crate) &'static [&'static str]);

impl Pins {
    /// Intel SGX Root CA, which also covers TDX.
    pub(crate) const INTEL: Pins =
        Pins(&["44a0196b2b99f889b8e149e95b807a350e7424964399e885a7cbb8ccfab674d3"]);
    /// ARK-Milan, ARK-Genoa and ARK-Turin.
    pub(crate) const AMD: Pins = Pins(&[
        "69d063b45344d26a2e94e1f4210de49ef555308287d4c174445c95639a540bcd",
        "4c6598d19c18719c5dfd4a7d335f674e5bfe1d8f800cea2cf270c10d103db2f1",
        "1f084161a44bb6d93778a904877d4819cafa5d05ef4193b2ded9dd9c73dd3f6a",
    ]);
    /// AWS Nitro Enclaves Root G1.
    pub(crate) const AWS: Pins =
        Pins(&["641a0321a3e244efe456463195d606317ed7cdcc3c1756e09893f3c68f79bb5b"]);
    /// NVIDIA Device Identity CA.
    pub(crate) const NVIDIA_DEVICE: Pins =
        Pins(&["102bf659d5419614c9d8e6aecebc80454eb26b1df6a769ac720b9a690b167b48"]);
    /// NVIDIA CoRIM signing Root CA.
    pub(crate) const NVIDIA_RIM: Pins =
        Pins(&["12977b5115acb0381179279fffeb5a8c4d264971ebb32298023a465fa41df5d1"]);
}

/// The root certificates that evidence must chain to.
#[derive(Clone, Debug, Default)]
pub struct Roots {
    replacements: BTreeMap<Platform, Vec<Vec<u8>>>,
}

impl Roots {
    /// Trusts the pinned roots of Intel, AMD, AWS and NVIDIA.
    #[must_use]
    pub fn vendors() -> Self {
        Self::default()
    }

    /// Trusts the given DER certificates for one platform instead of the vendor's roots.
    pub fn replace(&mut self, platform: Platform, certificates: Vec<Vec<u8>>) {
        self.replacements.insert(platform, certificates);
    }

    /// Returns the platform's replacement roots, or else the candidates that are pinned.
    pub(crate) fn select(
        &self,
        platform: Platform,
        pins: Pins,
        candidates: &[Vec<u8>],
    ) -> Vec<Vec<u8>> {
        if let Some(roots) = self.replacements.get(&platform) {
            return roots.clone();
        }
        let pinned = |der: &&Vec<u8>| pins.0.contains(&&*HEXLOWER.encode(&Sha256::digest(der)));
        candidates.iter().filter(pinned).cloned().collect()
    }
}
