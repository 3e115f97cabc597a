//! Simulated machines that sign evidence in the vendors' formats under roots of their own.

pub(super) mod intel;
mod nitro;
pub(super) mod nvidia;
pub(super) mod pki;
mod snp;

use self::pki::Signer;
use super::{Case, NOW, REQUEST};
use crate::producer::{ProduceError, Producer, Request};
use crate::{Collateral, Evidence, Platform, Roots};

/// The main measurement of every simulated machine consists of this byte.
pub(super) const MEASURED: u8 = 0xab;

/// How a machine differs from a healthy one. Its signatures remain valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    Healthy,
    Debug,
    Migratable,
    RevokedCertificate,
    OutdatedTcb,
    RevokedTcb,
    UnknownTcb,
    ForeignQuotingEnclave,
    Genoa,
    Turin,
    Vlek,
    VlekUnderAsk,
    MaskedChip,
    WrappedChip,
    OtherChip,
    OtherProduct,
    RolledBackFirmware,
    HostRequest,
    UnprivilegedRequest,
    OtherFirmwareId,
    NoFirmwareId,
    OtherVbios,
    DisabledDecoder,
    ForeignRim,
    RevokedRimSigner,
    UnauthorizedResponder,
}

#[derive(Debug)]
pub(crate) struct Machine {
    platform: Platform,
    variant: Variant,
    /// The key that signs evidence comes first, and the root last.
    pub(super) chain: Vec<Signer>,
    pub(super) collateral: Collateral,
}

impl Machine {
    pub(crate) fn new(platform: Platform, variant: Variant) -> Self {
        let (chain, items) = match platform {
            Platform::Tdx | Platform::Sgx => intel::provision(platform, variant),
            Platform::Snp => snp::provision(variant),
            Platform::Nitro => nitro::provision(variant),
            Platform::Nvidia => nvidia::provision(variant),
        };
        Self { platform, variant, chain, collateral: super::collateral(items) }
    }

    pub(super) fn add_root_to(&self, roots: &mut Roots) {
        roots.replace(self.platform, vec![self.chain.last().unwrap().der()]);
    }

    pub(crate) fn pem_chain(&self) -> String {
        self.chain.iter().map(Signer::pem).collect()
    }

    /// Returns evidence for [`REQUEST`] with everything needed to verify it.
    pub(crate) fn case(&self) -> Case {
        let mut roots = Roots::vendors();
        self.add_root_to(&mut roots);
        let (evidence, collateral) = (self.produce(&REQUEST).unwrap(), self.collateral.clone());
        Case { platform: self.platform, evidence, roots, collateral, now: NOW }
    }
}

impl Producer for Machine {
    fn platform(&self) -> Platform {
        self.platform
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        let endorsements = self.chain.iter().map(Signer::der).collect();
        Ok(match self.platform {
            Platform::Tdx | Platform::Sgx => intel::quote(self, request).into(),
            Platform::Nitro => nitro::document(self, request).into(),
            Platform::Snp => Evidence { report: snp::report(self, request), endorsements },
            Platform::Nvidia => Evidence { report: nvidia::report(self, request), endorsements },
        })
    }
}

/// A machine's certificate chain and its collateral items.
type Provisioning = (Vec<Signer>, Vec<Vec<u8>>);

/// Returns `len` zero bytes with the given fields at their offsets.
pub(super) fn layout(len: usize, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; len];
    for (offset, value) in fields {
        bytes[*offset..][..value.len()].copy_from_slice(value);
    }
    bytes
}

/// Prefixes `value` with its little-endian length, `width` bytes wide.
fn sized(width: usize, value: &[u8]) -> Vec<u8> {
    [&value.len().to_le_bytes()[..width], value].concat()
}
