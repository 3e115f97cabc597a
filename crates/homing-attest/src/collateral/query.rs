//! The collateral that a piece of evidence needs from a vendor's service.

use std::fmt;

use homing_types::Wall;
use serde::{Deserialize, Serialize};

use super::{Collateral, Item, Kind};
use crate::evidence::native_report;
use crate::limits::REFRESH_AGE;
use crate::{Evidence, Platform, VerifyError, intel, nvidia, snp, x509};

/// A request for one item. It contains no host, so evidence cannot redirect the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Query {
    Intel(intel::Family),
    /// A chip's certificate, found at `path` under one of `products`.
    Vcek {
        products: Vec<String>,
        path: String,
        subject: String,
    },
    AmdChain {
        product: String,
        vlek: bool,
    },
    AmdCrl {
        product: String,
        vlek: bool,
    },
    Rim {
        id: String,
        subject: String,
    },
    Ocsp {
        request: Vec<u8>,
        subject: String,
    },
}

impl Query {
    pub(super) fn for_evidence(
        platform: Platform,
        evidence: &Evidence,
        known: &Collateral,
    ) -> Result<Vec<Self>, VerifyError> {
        let stapled = evidence.stapled()?;
        let certificates =
            stapled.of_kind(Kind::Certificate).chain(known.of_kind(Kind::Certificate));
        let certificates: Vec<_> = certificates.map(|item| item.bytes().to_vec()).collect();
        let report = native_report(&evidence.report)?;
        match platform {
            Platform::Tdx | Platform::Sgx => {
                Ok(vec![Self::Intel(intel::Family::of_quote(&report)?)])
            }
            Platform::Snp => snp::queries(&report, &certificates),
            Platform::Nvidia => nvidia::queries(&report, &certificates),
            Platform::Nitro => Ok(Vec::new()),
        }
    }

    /// Returns the kind and subject of the item that answers the query.
    fn target(&self) -> (Kind, String) {
        match self {
            Self::Intel(family) => (Kind::Intel, family.subject()),
            Self::Vcek { subject, .. } => (Kind::Certificate, subject.clone()),
            Self::AmdChain { product, vlek } => {
                (Kind::Certificate, snp::signing_authority(product, *vlek))
            }
            Self::AmdCrl { product, .. } => (Kind::Crl, format!("ARK-{product}")),
            Self::Rim { subject, .. } => (Kind::Rim, subject.clone()),
            Self::Ocsp { subject, .. } => (Kind::Ocsp, subject.clone()),
        }
    }

    pub(super) fn answers<'c>(
        &self,
        collateral: &'c Collateral,
    ) -> impl Iterator<Item = &'c Item> + use<'c> {
        let (kind, subject) = self.target();
        collateral.of_kind(kind).filter(move |item| item.subject == subject)
    }

    /// Returns the follow-up queries for a VCEK's chain or a RIM signer's status.
    pub(super) fn follow_ups(&self, collateral: &Collateral) -> Vec<Self> {
        let follow = |item: &Item| match item.kind {
            Kind::Rim => nvidia::rim_queries(item.bytes()),
            Kind::Certificate => x509::parse(item.bytes()).map(|key| snp::key_queries(&key)),
            _ => Ok(Vec::new()),
        };
        self.answers(collateral).flat_map(|item| follow(item).unwrap_or_default()).collect()
    }

    /// Returns whether the answer is missing, has expired or may have been superseded.
    pub(super) fn is_due(&self, now: Wall, collateral: &Collateral) -> bool {
        !self.answers(collateral).any(|item| {
            let age_max = REFRESH_AGE.min(item.valid_until.since(item.valid_from) / 2);
            item.is_current(now)
                && (!item.kind.is_reissued() || now.since(item.valid_from) < age_max)
        })
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, subject) = self.target();
        f.write_str(&kind.describe(&subject))
    }
}
