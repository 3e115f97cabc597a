//! Detection and the file-based interfaces, with ordinary files in place of the kernel's.

use std::fs;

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

fn search(root: &TempDir) -> Detection {
    detect_under(root.path(), root.path().as_os_str())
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
fn configfs_returns_the_certificates_and_detects_interference() {
    let expected = Machine::new(Platform::Snp, Variant::Healthy).case().evidence;
    let (mut table, mut offset) = (Vec::new(), 4 * 24u32);
    for len in expected.endorsements.iter().map(|certificate| certificate.len() as u32) {
        table.extend([&[1; 16][..], &offset.to_le_bytes(), &len.to_le_bytes()].concat());
        offset += len;
    }
    let table = [table, vec![0; 24], expected.endorsements.concat()].concat();
    let entry = tree(&[
        ("inblob", b""),
        ("privlevel", b""),
        ("privlevel_floor", b"1\n"),
        ("generation", b"2\n"),
        ("outblob", &expected.report),
        ("auxblob", &table),
    ]);
    let request = || tsm::request_report(entry.path(), Platform::Snp, &REQUEST);
    assert_eq!(request().unwrap(), expected);
    assert_eq!(fs::read(entry.path().join("inblob")).unwrap(), REQUEST.report_data);
    assert_eq!(fs::read(entry.path().join("privlevel")).unwrap(), b"1\n");
    fs::write(entry.path().join("generation"), "3\n").unwrap();
    assert!(request().unwrap_err().to_string().contains("another process"));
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
    let mut install = std::process::Command::new("install");
    assert!(install.args(["script", "nvattest"]).current_dir(&root).status().unwrap().success());

    let producer = search(&root).producers.remove(0);
    assert_eq!(producer.produce_all(&REQUEST).unwrap(), [expected.clone(), expected]);
    let arguments = read_line(&root.path().join("nvattest.arguments")).unwrap();
    assert!(arguments.ends_with(&format!("--nonce {}", "02".repeat(32))), "{arguments}");
    fs::remove_file(root.path().join("nvattest.json")).unwrap();
    assert!(producer.produce(&REQUEST).unwrap_err().reason.contains("`nvattest` failed"));
}
