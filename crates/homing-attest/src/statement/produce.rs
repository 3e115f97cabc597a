//! Collects evidence from this machine's devices into a statement.

use std::collections::BTreeMap;

use homing_types::attestation::EvidenceKind;
use homing_types::{cbor, with_causes};

use super::{Part, Statement, gpu_digests, kind_of};
use crate::binding::{Binding, Subject};
use crate::producer::Producer;
use crate::tpm::Tpm;

/// A source of evidence.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A confidential-computing device.
    Device(&'a dyn Producer),
    /// A TPM.
    Tpm(&'a Tpm),
    /// A signed software statement.
    Software(&'a [u8]),
}

impl Source<'_> {
    /// Returns the kind of evidence that it produces.
    #[must_use]
    pub fn kind(&self) -> EvidenceKind {
        match self {
            Self::Device(device) => kind_of(device.platform()),
            Self::Tpm(_) => EvidenceKind::Tpm,
            Self::Software(_) => EvidenceKind::Software,
        }
    }

    fn produce(&self, binding: &Binding<'_>) -> Result<Vec<Vec<u8>>, String> {
        match self {
            Self::Device(device) => match device.produce_all(&binding.request()) {
                Ok(all) => Ok(all.iter().map(crate::Evidence::to_bytes).collect()),
                Err(error) => Err(with_causes(&error)),
            },
            Self::Tpm(tpm) => match tpm.quote(&binding.sha256()) {
                Ok(quote) => Ok(vec![cbor::encode(&quote)]),
                Err(error) => Err(format!("{}: {error}", tpm.location().display())),
            },
            Self::Software(statement) => Ok(vec![statement.to_vec()]),
        }
    }
}

impl Statement {
    /// Blocks while collecting evidence from every source. Failed ones are listed as unavailable.
    #[must_use]
    pub fn produce(subject: Subject, sources: &[Source<'_>]) -> Self {
        let mut sources = sources.to_vec();
        sources.sort_by_key(|source| (source.kind() != EvidenceKind::Nvidia, source.kind()));
        sources.dedup_by(|a, b| a.kind() == b.kind() && a.kind() != EvidenceKind::Nvidia);
        let mut unavailable = BTreeMap::new();
        // Every part commits to the list of kinds, so a failure means starting over without it.
        loop {
            match collect(&subject, &sources) {
                Ok(parts) => return Self { subject, parts, unavailable },
                Err((kind, reason)) => {
                    sources.retain(|source| source.kind() != kind);
                    unavailable.insert(kind, reason);
                }
            }
        }
    }
}

fn collect(subject: &Subject, sources: &[Source<'_>]) -> Result<Vec<Part>, (EvidenceKind, String)> {
    let kinds = &sources.iter().map(Source::kind).collect();
    let mut parts = Vec::new();
    for source in sources {
        let kind = source.kind();
        let binding = Binding { subject, kind, kinds, gpu_digests: &gpu_digests(&parts) };
        let all = source.produce(&binding).map_err(|reason| (kind, reason))?;
        parts.extend(all.into_iter().map(|evidence| Part { kind, evidence }));
    }
    Ok(parts)
}
