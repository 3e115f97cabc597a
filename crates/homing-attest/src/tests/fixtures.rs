//! The simulated evidence that the command-line tests read. `HOMING_BLESS=1` regenerates it.

use std::fs;
use std::path::Path;

use super::vendors::{Machine, Variant};
use super::{Case, collateral};
use crate::{Collateral, Platform, x509};

#[test]
fn the_command_line_fixtures_verify() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../homing/tests/fixtures/evidence");
    for platform in Platform::ALL {
        let variant = if platform == Platform::Nitro { Variant::Debug } else { Variant::Healthy };
        let machine = Machine::new(platform, variant);
        let mut case = machine.case();
        let [report, items, root] =
            ["bin", "json", "pem"].map(|suffix| directory.join(format!("{platform}.{suffix}")));
        if std::env::var_os("HOMING_BLESS").is_some() {
            case.collateral.merge(collateral(case.evidence.endorsements.clone()));
            fs::write(&report, &case.evidence.report).unwrap();
            fs::write(&items, case.collateral.to_json()).unwrap();
            fs::write(&root, machine.chain.last().unwrap().pem()).unwrap();
        }
        let [report, items, root] = [report, items, root].map(|path| fs::read(path).unwrap());
        case.roots.replace(platform, x509::certificates(&root).unwrap());
        let stored = Case {
            evidence: report.into(),
            collateral: Collateral::parse(&items).unwrap(),
            ..case
        };
        let relevant = stored.collateral.relevant_to(platform, &stored.evidence);
        assert_eq!(stored.with(relevant).verify().unwrap().skipped, []);
    }
}
