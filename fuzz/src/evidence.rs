//! Fuzz targets for the hardware verifiers in homing-attest.

use homing_attest::collateral::Import;
use homing_attest::{Collateral, Evidence, Platform, Roots, verify};
use homing_types::Wall;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] =
    &[("evidence_verify", evidence_verify), ("collateral_parse", collateral_parse)];

/// A time at which the seeds are valid.
const NOW: Wall = Wall(1_795_230_000_000);

/// Checks that evidence verifies as at most one type, and never under the vendors' roots. The last
/// endorsement serves as a root, so that the checks behind the signatures are reached too.
pub fn evidence_verify(data: &[u8]) {
    let Ok(evidence) = Evidence::from_bytes(data).or_else(|_| Evidence::from_file(data)) else {
        return;
    };
    let (mut roots, none) = (Roots::vendors(), Collateral::default());
    for platform in Platform::ALL {
        assert!(verify(platform, &evidence, &roots, &none, NOW).is_err());
        roots.replace(platform, evidence.endorsements.last().cloned().into_iter().collect());
        match verify(platform, &evidence, &roots, &none, NOW) {
            Ok(claims) => {
                assert!(claims.valid_until >= NOW);
                assert!(Platform::of_report(&evidence.report).is_none_or(|own| own == platform));
            }
            Err(error) => assert!(!error.to_string().contains(char::is_control)),
        }
    }
}

/// Checks that collateral survives an export and that its subjects are safe to print.
pub fn collateral_parse(data: &[u8]) {
    let mut import = Import::default();
    let imported = import.add(data).and_then(|()| import.finish(&Collateral::default()));
    let Ok(collateral) = imported else { return };
    assert!(collateral.items().all(|item| !item.subject.contains(char::is_control)));
    assert_eq!(Collateral::parse(collateral.to_json().as_bytes()), Ok(collateral));
}
