//! Evidence from real hardware, verified under the pinned roots.
//!
//! The samples belong to other projects and are not committed. They are read from
//! `HOMING_ATTESTATION_SAMPLES`, or from `shared/data/attestation` in a parent of the checkout.

use std::path::{Path, PathBuf};

use homing_testing::skip;
use homing_types::time::Timestamp;

use super::{Case, NOW};
use crate::roots::Pins;
use crate::{Check, Collateral, Evidence, Platform, Roots, x509};

struct Samples(PathBuf);

impl Samples {
    fn find(test: &str) -> Option<Self> {
        let nearby = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .map(|parent| parent.join("shared/data/attestation"));
        let configured = std::env::var_os("HOMING_ATTESTATION_SAMPLES").map(PathBuf::from);
        let found = configured.into_iter().chain(nearby).find(|path| path.is_dir());
        if found.is_none() {
            skip("attestation samples", &format!("HOMING_ATTESTATION_SAMPLES is not set ({test})"));
        }
        found.map(Self)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.0.join(name)).unwrap()
    }

    fn case(&self, report: &str, files: &[&str], time: &str) -> Case {
        let evidence = Evidence::from_file(&self.read(report)).unwrap();
        let mut collateral = Collateral::default();
        files
            .iter()
            .for_each(|file| collateral.merge(Collateral::parse(&self.read(file)).unwrap()));
        let platform = Platform::of_report(&evidence.report).unwrap();
        let now = time.parse::<Timestamp>().unwrap().wall;
        Case { platform, evidence, roots: Roots::vendors(), collateral, now }
    }

    fn intel(&self, quote: &str, time: &str) -> Case {
        self.case(quote, &[&format!("{quote}_collateral.json")], time)
    }
}

#[test]
fn tdx_quotes_verify_unless_their_tcb_is_unknown() {
    let Some(samples) = Samples::find("TDX") else { return };
    for (quote, time) in [("tdx/tdx_quote", "2025-07-01"), ("tdx/tdx_quote_td15ex", "2026-10-20")] {
        let case = samples.intel(quote, time);
        assert_eq!(case.verify().unwrap().tcb_status.unwrap(), "UpToDate");
        case.assert_tamper_proof();
    }
    samples.intel("tdx/tdx_quote_outdated", "2026-03-01").assert_refused("No matching TCB level");
}

#[test]
fn the_sgx_quote_verifies_with_advisories() {
    let Some(samples) = Samples::find("SGX") else { return };
    let case = samples.intel("sgx/sgx_quote", "2025-07-01");
    assert_eq!(case.verify().unwrap().advisories[1..], ["INTEL-SA-00289", "INTEL-SA-00615"]);
    case.assert_tamper_proof();
}

#[test]
fn the_milan_report_verifies_only_with_its_own_vcek() {
    let Some(samples) = Samples::find("SEV-SNP") else { return };
    let (milan, turin) = (
        ["snp/vcek_milan.der", "snp/cert_chain_milan"],
        ["snp/vcek_turin.der", "snp/cert_chain_turin"],
    );
    let case = samples.case("snp/report_milan.hex", &milan, "2026-01-01");
    assert_eq!(case.verify().unwrap().skipped[0].check, Check::Revocation);
    case.assert_tamper_proof();
    samples.case("snp/report_milan.hex", &turin, "2026-01-01").assert_refused("chip and TCB");

    let (vcek, chain) =
        (samples.read(turin[0]), x509::certificates(&samples.read(turin[1])).unwrap());
    let roots = Roots::vendors().select(Platform::Snp, Pins::AMD, &chain);
    let chain = x509::verify_chain(&vcek, &chain, &roots, NOW).unwrap();
    let id = crate::snp::KeyId::of_certificate(chain.leaf()).unwrap().to_string();
    assert_eq!(id, "VCEK 1e550a8ee5cf9f4d fmcSPL=0 blSPL=0 teeSPL=0 snpSPL=0 ucodeSPL=9");
}

#[test]
fn nitro_documents_verify_and_reveal_debug_mode() {
    let Some(samples) = Samples::find("Nitro") else { return };
    for (number, time, debug) in [(1, "1731627987382", true), (2, "1762795380000", false)] {
        let case = samples.case(&format!("nitro/document-{number}.cose"), &[], time);
        assert_eq!(case.verify().unwrap().debug, debug);
        case.assert_tamper_proof();
    }
}

#[test]
fn the_h100_report_verifies_and_names_its_missing_rims() {
    let Some(samples) = Samples::find("NVIDIA") else { return };
    let case = samples.case(
        "nvidia/hopperAttestationReport.txt",
        &["nvidia/hopperCertChain.txt"],
        "2026-01-01",
    );
    let claims = case.verify().unwrap();
    assert_eq!(claims.skipped[0].reason, "the RIM for GH100 550.90.07 is missing");
    assert_eq!(claims.skipped[1].reason, "the RIM for GH100 96.00.9F.00.01 is missing");
    case.assert_tamper_proof();
    let rim_root = x509::certificates(&samples.read("nvidia/verifier_RIM_root.pem")).unwrap();
    assert_eq!(case.roots.select(Platform::Nvidia, Pins::NVIDIA_RIM, &rim_root), rim_root);
}
