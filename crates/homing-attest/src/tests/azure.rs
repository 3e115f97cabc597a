//! Evidence from a simulated Azure machine: swtpm, a thread as the paravisor, and a loopback server
//! as the metadata service.

use std::sync::Arc;

use axum::http::HeaderMap;
use data_encoding::{BASE64, BASE64URL_NOPAD, HEXUPPER};
use homing_testing::swtpm::Swtpm;
use homing_testing::until;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::vendors::{Machine, Variant, layout};
use super::{Case, REQUEST};
use crate::azure::Envelope;
use crate::collateral::Kind;
use crate::producer::azure::{KEY_HANDLE, REPORT_INDEX, USER_DATA_INDEX};
use crate::producer::{Detection, Producer, Request, Search};
use crate::tpm::Tpm;
use crate::{Evidence, Platform};

fn hardware_report(machine: &Machine, report_data: &[u8]) -> Vec<u8> {
    let request = Request { report_data: report_data.try_into().unwrap(), ..REQUEST };
    machine.produce(&request).unwrap().report
}

/// Builds the report of a paravisor whose vTPM has a key with this modulus.
fn hcl_report(machine: &Machine, modulus: &[u8], user_data: &[u8]) -> Vec<u8> {
    let claims = json!({
        "keys": [{"kid": "HCLAkPub", "e": "AQAB", "n": BASE64URL_NOPAD.encode(modulus)}],
        "vm-configuration": {"secure-boot": true},
        "user-data": HEXUPPER.encode(user_data),
    });
    let claims = claims.to_string().into_bytes();
    let report_data = layout(64, &[(0, &Sha256::digest(&claims))]);
    let (kind, hardware) = match machine.platform() {
        Platform::Tdx => (4, layout(1_024, &[(0x80, &report_data)])),
        _ => (2, hardware_report(machine, &report_data)),
    };
    let fields = [1, kind, 1, claims.len() as u32].map(u32::to_le_bytes).concat();
    layout(2_048, &[(0, b"HCLA"), (32, &hardware), (1_220, &fields), (1_236, &claims)])
}

struct Vm {
    tpm: Swtpm,
    machine: Arc<Machine>,
    modulus: Vec<u8>,
}

impl Vm {
    fn boot(platform: Platform) -> Option<Self> {
        let tpm = Swtpm::start()?;
        let attributes = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|restricted|sign";
        tpm.run(&format!("tpm2_createprimary -G rsa2048:rsassa-sha256:null -a {attributes} -c ak"));
        tpm.run(&format!("tpm2_evictcontrol -c ak {KEY_HANDLE}"));
        tpm.run(&format!("tpm2_readpublic -c {KEY_HANDLE} -o public"));
        let modulus = std::fs::read(tpm.path("public")).unwrap().last_chunk::<256>()?.to_vec();
        let machine = Arc::new(Machine::new(platform, Variant::Healthy));
        tpm.store(REPORT_INDEX, &hcl_report(&machine, &modulus, &[0; 64]));
        Some(Self { tpm, machine, modulus })
    }

    fn search(&self, azure_url: Option<&str>) -> Detection {
        let (root, tpm) = (tempfile::tempdir().unwrap(), Arc::new(Tpm::new(self.tpm.tcti())));
        Search { platforms: &Platform::ALL, tpm: &tpm, azure_url }
            .run_under(root.path(), "".as_ref())
    }

    /// Requests evidence. The report from the boot stays in place until the user data is written.
    fn attest(&self, azure_url: Option<&str>) -> Case {
        let [producer] = self.search(azure_url).producers.try_into().unwrap();
        let evidence = std::thread::scope(|scope| {
            scope.spawn(|| {
                let read = || self.tpm.tool("tpm2_nvread", &[USER_DATA_INDEX, "-C", "o"]);
                let report = hcl_report(&self.machine, &self.modulus, &until("user data", read));
                self.tpm.store(REPORT_INDEX, &report);
            });
            producer.produce(&REQUEST).unwrap()
        });
        with_report(&self.machine, evidence.report)
    }
}

fn with_report(machine: &Machine, report: Vec<u8>) -> Case {
    let mut case = machine.case();
    case.evidence.report = report;
    case
}

#[test]
fn snp_evidence_ties_the_request_and_the_pcrs_to_the_hardware() {
    let Some(vm) = Vm::boot(Platform::Snp) else { return };
    vm.tpm.run(&format!("tpm2_pcrextend 4:sha256={}", "11".repeat(32)));
    // Another program has left an index that is too small.
    vm.tpm.run(&format!("tpm2_nvdefine {USER_DATA_INDEX} -C o -s 48"));
    let case = vm.attest(None);
    let claims = case.verify().unwrap();
    assert_eq!(claims.report_data, REQUEST.report_data);
    assert_eq!(claims.measurements["pcr4"], Sha256::digest([[0; 32], [0x11; 32]].concat())[..]);
    assert_eq!(claims.details["secure_boot"], "true");
    let relevant = case.collateral.relevant_to(Platform::Snp, &case.evidence);
    assert_eq!(relevant.of_kind(Kind::Crl).count(), 1);

    let envelope = Envelope::parse(&case.evidence.report).unwrap().unwrap();
    let changed = |edit: &dyn Fn(&mut Envelope)| {
        let mut envelope = envelope.clone();
        edit(&mut envelope);
        with_report(&vm.machine, envelope.to_bytes())
    };
    changed(&|e| e.claims.push(b' ')).assert_refused("do not match the hardware's report");
    changed(&|e| e.hardware[0x90] ^= 1).assert_refused("signature on the SEV-SNP report");
    changed(&|e| e.quote.as_mut().unwrap().pcrs[0] ^= 1).assert_refused("PCR values do not match");
    changed(&|e| e.quote.as_mut().unwrap().message[50] ^= 1).assert_refused("the vTPM's quote");
    let tpm = Tpm::new(vm.tpm.tcti());
    for data in [&[9; 32][..], &REQUEST.report_data[..1]] {
        let other = tpm.quote_with(KEY_HANDLE, data).unwrap();
        changed(&|e| e.quote = Some(other.clone())).assert_refused("answers another request");
    }
}

#[tokio::test]
async fn tdx_evidence_needs_the_configured_metadata_service() {
    let Some(vm) = Vm::boot(Platform::Tdx) else { return };
    let unconfigured = vm.search(None);
    let problem = unconfigured.probes.last().unwrap().problem.as_ref().unwrap();
    assert!(unconfigured.producers.is_empty() && problem.contains("attest.azure_url"), "{problem}");

    let machine = vm.machine.clone();
    let quote = move |headers: HeaderMap, body: String| {
        assert_eq!(headers["metadata"], "true");
        let request: Value = serde_json::from_str(&body).unwrap();
        let report =
            BASE64URL_NOPAD.decode(request["report"].as_str().unwrap().as_bytes()).unwrap();
        assert_eq!(report.len(), 1_024);
        let quote = BASE64URL_NOPAD.encode(&hardware_report(&machine, &report[0x80..0xc0]));
        std::future::ready(json!({ "quote": quote }).to_string())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let routes = axum::Router::new().route("/acc/tdquote", axum::routing::post(quote));
    tokio::spawn(axum::serve(listener, routes).into_future());
    let case = tokio::task::spawn_blocking(move || vm.attest(Some(&url))).await.unwrap();
    let claims = case.verify().unwrap();
    assert_eq!(claims.report_data, REQUEST.report_data);
    assert!(["mrtd", "boot", "pcr11"].iter().all(|name| claims.measurements.contains_key(*name)));
    Case { platform: Platform::Snp, ..case }.assert_refused("found tdx");
}

#[test]
fn a_saved_report_verifies_and_no_damage_changes_its_claims() {
    let machine = Machine::new(Platform::Snp, Variant::Healthy);
    let (file, case) = (hcl_report(&machine, &[1], &REQUEST.report_data), machine.case());
    let verify = |file: &[u8]| {
        let Evidence { report, .. } = Evidence::from_file(file)?;
        Case { evidence: Evidence { report, ..case.evidence.clone() }, ..case.clone() }.verify()
    };
    let claims = verify(&file).unwrap();
    assert_eq!(claims.report_data, REQUEST.report_data);
    assert!(!claims.measurements.contains_key("boot"));
    assert_eq!(verify(BASE64.encode(&file).as_bytes()).unwrap(), claims);
    for at in (0..40).chain(1_210..1_240).chain((40..file.len()).step_by(61)) {
        let mut damaged = file.clone();
        damaged[at] ^= 0x81;
        for bytes in [&damaged[..], &file[..at]] {
            assert!(verify(bytes).ok().is_none_or(|found| found == claims), "byte {at}");
        }
    }

    let tdx = hcl_report(&Machine::new(Platform::Tdx, Variant::Healthy), &[1], &[]);
    assert!(Evidence::from_file(&tdx).unwrap_err().to_string().contains("verify the quote"));
}
