//! Storing, exporting and importing collateral.

use super::collateral;
use super::vendors::{Machine, Variant};
use crate::collateral::Cache;
use crate::{Collateral, Platform};

#[test]
fn an_export_carries_exactly_what_the_evidence_needs() {
    let home = tempfile::tempdir().unwrap();
    let cache = Cache::in_home(home.path());
    let cases = Platform::ALL.map(|platform| Machine::new(platform, Variant::Healthy).case());
    cases.iter().for_each(|case| cache.store(&case.collateral).unwrap());
    for case in cases {
        let export = cache.load().unwrap().relevant_to(case.platform, &case.evidence).to_json();
        let saved = format!("\u{feff}{}", export.replace('\n', "\r\n"));
        assert_eq!(Collateral::parse(saved.as_bytes()).unwrap(), case.collateral);
    }
    cache.clear().unwrap();
    assert_eq!(cache.load().unwrap(), Collateral::default());
}

#[test]
fn the_cache_keeps_the_newest_versions_and_ignores_damaged_files() {
    let home = tempfile::tempdir().unwrap();
    let cache = Cache::in_home(home.path());
    let machine = Machine::new(Platform::Snp, Variant::Healthy);
    let lists = [5, 4, 3, 2, 1].map(|day| machine.chain[2].crl(day, None));
    lists.iter().for_each(|crl| cache.store(&collateral([crl.clone()])).unwrap());
    let newest = collateral(lists[..3].to_vec());
    assert_eq!(cache.load().unwrap(), newest);

    let file = home.path().join("collateral/items").join(&newest.items().next().unwrap().id);
    std::fs::write(file, &lists[4]).unwrap();
    assert_eq!(cache.load().unwrap().items().count(), 2);
    cache.store(&newest).unwrap();
    assert_eq!(cache.load().unwrap(), newest);
}

#[test]
fn edited_intel_collateral_is_refused() {
    let case = Machine::new(Platform::Tdx, Variant::OutdatedTcb).case();
    let json = str::from_utf8(case.collateral.items().next().unwrap().bytes()).unwrap();
    let edited = json.replace("OutOfDate", "UpToDate").into_bytes();
    assert!(Collateral::parse(&edited).unwrap_err().to_string().contains("Intel's TCB info"));
    case.with(collateral([edited])).assert_refused("Signature is invalid for tcb_info");
}
