//! Detection and the file-based interfaces, with ordinary files in place of the kernel's.

use std::fs;
use std::process::Command;

use data_encoding::BASE64;
use tempfile::TempDir;

use super::*;
use crate::tests::REQUEST;
use crate::tests::vendors::{Machine, Variant};

fn tree(files: &[(&str, &[u8])]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, contents) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }
    root
}

fn search_for(platforms: &[Platform], root: &TempDir) -> Detection {
    let tpm = Arc::new(Tpm::new(format!("device:{}", root.path().join("dev/tpmrm0").display())));
    Search { platforms, tpm: &tpm, azure_url: None }.run_under(root.path(), root.path().as_os_str())
}

fn search(root: &TempDir) -> Detection {
    search_for(&Platform::ALL, root)
}

#[test]
fn detection_says_what_it_looked_for_and_what_is_missing() {
    let root = tree(&[
        ("dev/tdx_guest", b""),
        ("dev/nvidiactl", b""),
        ("dev/attestation/attestation_type", b"none"),
    ]);
    let found = search(&root);
    assert!(found.producers.is_empty());
    for (path, problem) in [
        ("tsm/report", "not found"),
        ("tdx_guest", "Linux 6.7"),
        ("nvidiactl", "install"),
        ("attestation", "manifest"),
    ] {
        let probe = found.probes.iter().find(|probe| probe.path.ends_with(path)).unwrap();
        assert!(probe.problem.as_ref().unwrap().contains(problem), "{probe:?}");
    }
}

#[test]
fn gramine_receives_the_report_data() {
    let input = "dev/attestation/user_report_data";
    let root = tree(&[
        ("dev/attestation/attestation_type", b"dcap"),
        ("dev/attestation/quote", b"quote"),
        (input, b""),
    ]);
    assert_eq!(search(&root).producers[0].produce(&REQUEST).unwrap().report, b"quote");
    assert_eq!(fs::read(root.path().join(input)).unwrap(), REQUEST.report_data);
}

#[test]
fn a_prepared_configfs_entry_returns_the_certificates_and_detects_interference() {
    let expected = Machine::new(Platform::Snp, Variant::Healthy).case().evidence;
    let (mut table, mut offset) = (Vec::new(), 4 * 24u32);
    for len in expected.endorsements.iter().map(|certificate| certificate.len() as u32) {
        table.extend([&[1; 16][..], &offset.to_le_bytes(), &len.to_le_bytes()].concat());
        offset += len;
    }
    let table = [table, vec![0; 24], expected.endorsements.concat()].concat();
    let path = |name: &str| format!("{TSM_REPORTS}/homing-alice/{name}");
    let root = tree(&[
        (&path("provider"), b"sev_guest\n"),
        (&path("inblob"), b""),
        (&path("privlevel"), b""),
        (&path("privlevel_floor"), b"1\n"),
        (&path("generation"), b"40\n"),
        (&path("auxblob"), &table),
    ]);
    let path = |name: &str| root.path().join(path(name));
    assert!(Command::new("mkfifo").arg(path("outblob")).status().unwrap().success());
    let producer = search(&root).producers.remove(0);
    let request = |generation: &str| {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // This blocks until the report is read.
                let mut report = File::options().write(true).open(path("outblob")).unwrap();
                fs::write(path("generation"), generation).unwrap();
                io::Write::write_all(&mut report, &expected.report).unwrap();
            });
            producer.produce(&REQUEST)
        })
    };
    assert_eq!(request("42\n").unwrap(), expected);
    assert_eq!(fs::read(path("inblob")).unwrap(), REQUEST.report_data);
    assert_eq!(fs::read(path("privlevel")).unwrap(), b"1\n");
    assert!(request("45\n").unwrap_err().reason.contains("another process"));
    assert_eq!(fs::read_dir(root.path().join(TSM_REPORTS)).unwrap().count(), 1);
}

#[test]
#[cfg(target_os = "linux")]
fn the_snp_device_is_used_if_configfs_takes_no_request() {
    let provider = format!("{TSM_REPORTS}/homing-root/provider");
    let root = tree(&[(&provider, b"sev_guest\n"), ("dev/sev-guest", b"")]);
    let found = search_for(&[Platform::Snp], &root);
    assert!(found.probes[0].problem.as_ref().unwrap().contains("needs root"), "{found:?}");
    assert_eq!((&found.probes[1].problem, found.producers.len()), (&None, 1));
}

#[test]
fn nvattest_receives_the_nonce_and_returns_every_gpu() {
    let machine = Machine::new(Platform::Nvidia, Variant::Healthy);
    let expected = machine.case().evidence;
    let [report, chain] =
        [&expected.report[..], machine.pem_chain().as_bytes()].map(|bytes| BASE64.encode(bytes));
    let gpu = serde_json::json!({"arch": "HOPPER", "evidence": report, "certificate": chain});
    let output = serde_json::json!({"evidences": [gpu, gpu], "result_code": 0}).to_string();
    let script = b"#!/bin/sh\necho \"$@\" > \"$0.arguments\"\ncat \"$0.json\"\n";
    let root =
        tree(&[("dev/nvidiactl", b""), ("script", script), ("nvattest.json", output.as_bytes())]);
    // A file that this process wrote can still be open in another test's child, and would not run.
    let mut install = Command::new("install");
    assert!(install.args(["script", "nvattest"]).current_dir(&root).status().unwrap().success());

    assert!(search_for(&[Platform::Snp], &root).producers.is_empty());
    let producer = search(&root).producers.remove(0);
    assert!(!root.path().join("nvattest.arguments").exists(), "a search must not run the tool");
    assert_eq!(producer.produce_all(&REQUEST).unwrap(), [expected.clone(), expected]);
    let arguments = read_line(&root.path().join("nvattest.arguments")).unwrap();
    assert!(arguments.ends_with(&format!("--nonce {}", "02".repeat(32))), "{arguments}");
    fs::remove_file(root.path().join("nvattest.json")).unwrap();
    assert!(producer.produce(&REQUEST).unwrap_err().reason.contains("`nvattest` failed"));
}
