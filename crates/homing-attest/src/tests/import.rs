//! Importing Intel's collateral from the separate responses of its service.

use data_encoding::HEXLOWER;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::vendors::intel::response;
use super::vendors::{Machine, Variant};
use crate::collateral::Import;
use crate::{Collateral, Platform, VerifyError, intel};

/// Returns the TCB info, the QE identity, their chain, the PCK CRL, its chain and the root's CRL.
fn files(machine: &Machine) -> Vec<Vec<u8>> {
    let set = intel::parse_collateral(machine.collateral.items().next().unwrap().bytes()).unwrap();
    let chain = utf8_percent_encode(&set.tcb_info_issuer_chain, NON_ALPHANUMERIC);
    vec![
        response("tcbInfo", &set.tcb_info, &set.tcb_info_signature),
        response("enclaveIdentity", &set.qe_identity, &set.qe_identity_signature),
        format!("HTTP/1.1 200 OK\r\nTCB-Info-Issuer-Chain: {chain}\r\n\r\n").into(),
        set.pck_crl,
        set.pck_crl_issuer_chain.into(),
        HEXLOWER.encode(&set.root_ca_crl).into(),
    ]
}

fn import(files: &[Vec<u8>], cached: &Collateral) -> Result<Collateral, VerifyError> {
    let mut import = Import::default();
    files.iter().try_for_each(|file| import.add(file))?;
    import.finish(cached)
}

#[test]
fn intels_files_are_combined_with_each_other_or_with_the_cache() {
    for platform in [Platform::Tdx, Platform::Sgx] {
        let machine = Machine::new(platform, Variant::Healthy);
        let (files, case) = (files(&machine), machine.case());
        case.with(import(&files, &Collateral::default()).unwrap()).verify().unwrap();
        case.with(import(&files[..2], &machine.collateral).unwrap()).verify().unwrap();
    }
}

#[test]
fn a_missing_or_edited_file_is_named() {
    let files = files(&Machine::new(Platform::Tdx, Variant::Healthy));
    let refusal = |files: &[_]| import(files, &Collateral::default()).unwrap_err().to_string();
    let names = ["the TCB info", "TD_QE", "issuer chain", "PCK CRL", "PCK CRL", "root CA's CRL"];
    for (at, name) in names.into_iter().enumerate() {
        let error = refusal(&[&files[..at], &files[at + 1..]].concat());
        assert!(error.contains(name), "{at}: {error}");
    }
    let edited = str::from_utf8(&files[0]).unwrap().replace("UpToDate", "OutOfDate").into_bytes();
    assert!(refusal(&[&[edited][..], &files[1..]].concat()).contains("edited"));
}
