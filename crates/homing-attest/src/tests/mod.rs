//! Tests of the hardware verifiers, with the vendors' samples and with simulated machines.

mod azure;
mod binding;
mod cache;
mod checks;
mod endorsement;
mod fixtures;
mod import;
mod refresh;
mod samples;
mod tampering;
pub(crate) mod vendors;

use std::time::Duration;

use homing_types::Wall;

use crate::collateral::Item;
use crate::producer::Request;
use crate::{Claims, Collateral, Evidence, Platform, Roots, VerifyError};

/// 2026-11-21T03:00:00Z.
const NOW: Wall = Wall(1_795_230_000_000);
const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const REQUEST: Request =
    Request { report_data: [1; 64], nonce: [2; 32], public_key: [3; 32] };

/// All inputs of one verification.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    platform: Platform,
    pub(crate) evidence: Evidence,
    roots: Roots,
    collateral: Collateral,
    now: Wall,
}

impl Case {
    pub(crate) fn verify(&self) -> Result<Claims, VerifyError> {
        crate::verify(self.platform, &self.evidence, &self.roots, &self.collateral, self.now)
    }

    fn at(&self, now: Wall) -> Self {
        Self { now, ..self.clone() }
    }

    fn with(&self, collateral: Collateral) -> Self {
        Self { collateral, ..self.clone() }
    }

    #[track_caller]
    fn assert_refused(&self, reason: &str) {
        let error = self.verify().expect_err(reason).to_string();
        assert!(error.contains(reason), "{}: expected {reason:?} in {error:?}", self.platform);
    }
}

fn collateral(items: impl IntoIterator<Item = Vec<u8>>) -> Collateral {
    items.into_iter().map(|bytes| Item::parse(bytes).unwrap()).collect()
}
