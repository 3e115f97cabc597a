//! `homing attest verify` and `homing attest collateral`, on simulated evidence with its own roots.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::Value;

use crate::support::{Finished, Home, finished};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/evidence");
const TYPES: [&str; 5] = ["tdx", "sgx", "snp", "nitro", "nvidia"];

fn attest(home: &Home, line: &str) -> Finished {
    let mut command = home.command(&["attest"]);
    finished(
        command.args(line.split_whitespace()).arg("--json").current_dir(FIXTURES).output().unwrap(),
    )
}

fn verify(home: &Home, name: &str, flags: &str) -> Finished {
    attest(home, &format!("verify {name}.bin --root {name}.pem --at 2026-11-22 {flags}"))
}

#[track_caller]
fn accepted(result: &Finished) -> Value {
    assert_eq!(result.code, 0, "{}{}", result.stdout, result.stderr);
    serde_json::from_str(&result.stdout).unwrap()
}

#[track_caller]
fn assert_fails(result: &Finished, code: i32, reason: &str) {
    let error = result.error().to_string();
    assert!(result.code == code && error.contains(reason), "{}: {error}", result.code);
}

#[test]
fn each_type_verifies_only_as_itself_at_its_time_and_under_its_root() {
    let home = Home::new();
    for (name, other) in TYPES.iter().zip(TYPES.iter().cycle().skip(1)) {
        let flags = format!("--collateral {name}.json --allow-debug");
        let result = accepted(&verify(&home, name, &flags));
        assert_eq!(result["type"], *name);
        assert_eq!(
            result["evidence_bytes"],
            std::fs::metadata(format!("{FIXTURES}/{name}.bin")).unwrap().len()
        );
        assert!(result["elapsed_ms"].is_number());
        assert_fails(&verify(&home, name, &format!("{flags} --type {other}")), 9, "expected");
        let command = format!("verify {name}.bin {flags}");
        assert_fails(
            &attest(&home, &format!("{command} --at 2026-11-22")),
            9,
            "not a trusted root",
        );
        assert_fails(
            &attest(&home, &format!("{command} --root {name}.pem --at 2029-01-01")),
            9,
            "is valid from",
        );
    }
}

#[test]
fn nonces_measurements_debug_mode_and_skipped_checks_are_enforced() {
    let home = Home::new();
    let tdx = |flags: &str| verify(&home, "tdx", &format!("--collateral tdx.json {flags}"));
    let (nonce, mrtd) = ("01".repeat(64), "AB".repeat(48));
    assert_eq!(
        accepted(&tdx(&format!("--strict --nonce {nonce} --measurement {mrtd}")))["verdict"],
        "verified"
    );
    assert_fails(&tdx("--nonce 0101"), 9, "nonce does not match");
    assert_fails(&tdx(&format!("--measurement rtmr0={mrtd}")), 9, "rtmr0=00");
    assert_fails(&tdx("--measurement="), 2, "must not be empty");
    assert_fails(&verify(&home, "nitro", ""), 9, "debug mode");
    accepted(&verify(
        &home,
        "nitro",
        &format!("--allow-debug --report-data {nonce} --nonce {}", "02".repeat(32)),
    ));

    let after_the_crl = "verify snp.bin --root snp.pem --collateral snp.json --at 2027-01-01";
    assert_eq!(accepted(&attest(&home, after_the_crl))["verdict"], "verified_with_warnings");
    assert_fails(&attest(&home, &format!("{after_the_crl} --strict")), 9, "revocation not checked");
}

#[test]
fn a_tick_means_that_nothing_was_skipped_and_a_possible_replay_is_mentioned() {
    let home = Home::new();
    let text = |flags: &str| {
        let line = format!("attest verify snp.bin --root snp.pem --collateral snp.json {flags}");
        let mut command = home.command(&line.split(' ').collect::<Vec<_>>());
        finished(command.current_dir(FIXTURES).output().unwrap()).stdout
    };
    let complete = text(&format!("--at 2026-11-22 --nonce {}", "01".repeat(64)));
    assert!(complete.starts_with('✓') && !complete.contains("replay"), "{complete}");
    let partial = text("--at 2027-01-01");
    assert!(partial.starts_with("! snp") && partial.contains("may be a replay"), "{partial}");
}

#[test]
fn collateral_travels_by_hand_to_another_home() {
    let (online, offline) = (Home::new(), Home::new());
    assert_fails(&attest(&online, "collateral import sgx.json tdx.bin"), 9, "cannot use tdx.bin");
    let imported = accepted(&attest(&online, "collateral import tdx.json nvidia.json"));
    let file = online.path("export.json").display().to_string();
    online.json(&["attest", "collateral", "export", "--to", &file]);
    let carried = offline.json(&["attest", "collateral", "import", &file]);
    assert_eq!(
        carried["items"].as_array().unwrap().len(),
        imported["items"].as_array().unwrap().len()
    );
    accepted(&verify(&offline, "tdx", "--strict"));
    accepted(&verify(&offline, "nvidia", "--strict"));
    accepted(&attest(&offline, "collateral clear"));
    assert_fails(&verify(&offline, "tdx", ""), 9, "collateral refresh tdx.bin");
}

#[test]
fn a_refresh_asks_the_configured_service_and_reports_its_failure() {
    let (home, listener) = (Home::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}", listener.local_addr().unwrap());
    home.json(&["config", "set", "attest.intel_url", &url]);
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let head: Vec<_> = BufReader::new(&stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        stream.write_all(b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n").unwrap();
        head
    });
    assert_fails(&attest(&home, "collateral refresh tdx.bin"), 7, &format!("{url} returned 503"));
    assert_eq!(
        server.join().unwrap()[0],
        "GET /tdx/certification/v4/tcb?fmspc=A1A1A1A1A1A1 HTTP/1.1"
    );
}
