//! Tests attestation between real daemons, with swtpm and tpm2-tools as the hosts' TPMs.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;

use homing_testing::swtpm::{Swtpm, program};
use homing_testing::until;
use serde_json::Value;

use crate::support::{self, Home, Running, agent, establish_trust, relay};

/// Starts the agent `b` on a host with this TPM. Programs in the home replace the system's.
fn start(home: &Home, relay: &str, tpm: Option<&Swtpm>) -> Running {
    let tcti = tpm.map_or_else(|| format!("device:{}", home.path("tpmrm0").display()), Swtpm::tcti);
    let path = format!("{}:{}", home.dir().display(), std::env::var("PATH").unwrap());
    let mut daemon = home
        .command(&words(&format!("daemon run --hostname b --listen 127.0.0.1:0 --relay {relay}")));
    let log = std::fs::File::create(home.path("run.log")).unwrap();
    daemon.env("HOMING_ATTEST_TCTI", tcti).env("PATH", path).env("TMPDIR", home.dir());
    let running = Running(daemon.stdout(std::process::Stdio::null()).stderr(log).spawn().unwrap());
    ok(home, "wait online --timeout 1s");
    running
}

/// Replaces a program of tpm2-tools with a script, in which `real` runs the original.
fn replace_tool(home: &Home, name: &str, script: &str) {
    let real = program(name).unwrap();
    let text = format!("#!/bin/sh\nreal() {{ '{}' \"$@\"; }}\n{script}\n", real.display());
    std::fs::write(home.path(name), text).unwrap();
    std::fs::set_permissions(home.path(name), std::fs::Permissions::from_mode(0o755)).unwrap();
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn ok(home: &Home, line: &str) -> Value {
    home.until_ok(&words(line))
}

/// Waits until a command succeeds and prints `text`.
fn shows(home: &Home, line: &str, text: &str) {
    until(line, || match home.run(&words(line)) {
        done if done.code == 0 && done.stdout.contains(text) => Ok(()),
        done => Err(done),
    });
}

/// Waits until a command is refused for `reason`. No attempt may succeed in the meantime.
fn refused(home: &Home, line: &str, reason: &str) {
    until(line, || {
        let done = home.run(&words(line));
        assert_ne!(done.code, 0, "{line}: {done:?}");
        (done.code == 9 && done.stderr.contains(reason)).then_some(()).ok_or(done.stderr)
    });
}

fn attestation_key(home: &Home) -> String {
    format!("ak={}", ok(home, "attest")["own"]["claims"][0]["measurements"]["ak"].as_str().unwrap())
}

#[test]
fn the_policy_decides_when_an_agent_moves_between_tpms() {
    let Some(first) = Swtpm::start() else { return };
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), Home::new());
    let daemon = start(&b, &url, Some(&first));
    let first_key = attestation_key(&b);
    shows(&a, "expose --name secret -- echo classified", "secret");
    ok(&b, "handshake a");
    ok(&a, "approve b --require tpm");
    refused(&b, "connect a secret", "neither pinned nor certified");
    ok(&a, &format!("approve b --require tpm --measurement {first_key}"));
    shows(&b, "connect a secret", "classified");
    shows(&a, "status", "attestation verified: tpm (pinned key)");
    shows(&a, "trust show b", &format!("requires tpm,{first_key}"));

    drop(daemon);
    let (second, moved) = (Swtpm::start().unwrap(), b.with_same_key());
    let daemon = start(&moved, &url, Some(&second));
    let second_key = attestation_key(&moved);
    let unknown = format!("{second_key} is not an accepted value");
    refused(&moved, "connect a secret", &unknown);
    refused(&moved, "ping a -c 1", &unknown);
    refused(&moved, "send a hello --wait --timeout 10s", &unknown);
    refused(&a, "connect b card", &unknown);
    ok(
        &a,
        &format!("approve b --require tpm --measurement {first_key} --measurement {second_key}"),
    );
    shows(&moved, "connect a secret", "classified");

    drop(daemon);
    let bare = b.with_same_key();
    let _daemon = start(&bare, &url, None);
    refused(&bare, "connect a secret", "no tpm evidence was presented");
    let missing = bare.failure(&["attest"])["why"].to_string();
    assert!(
        ["tpmrm0", "/dev/sev-guest", "/dev/nsm"].iter().all(|d| missing.contains(d)),
        "{missing}"
    );
    for verdict in ["verified: tpm", &format!("rejected: {unknown}"), "rejected: no tpm"] {
        shows(&a, "audit log --kind evidence --json", verdict);
    }

    // The requirement is part of the grant, so it returns with it.
    let mut recovered = a.with_same_key();
    drop(a);
    recovered.start(&["--hostname", "a", "--listen", "127.0.0.1:0", "--relay", &url]);
    refused(&bare, "ping a -c 1", "no tpm evidence was presented");
    ok(&recovered, "approve b --require none");
    ok(&bare, "ping a -c 1");
}

#[test]
fn both_sides_report_a_rejection_without_any_call() {
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), Home::new());
    let _daemon = start(&b, &url, None);
    establish_trust(&b, &a, "a");
    ok(&a, "approve b --require tpm");
    shows(&a, "status", "(attestation_rejected_peer)");
    shows(&a, "status b", "failed attestation");
    shows(&a, "metrics", "homing_attestation_peers{verdict=\"rejected\"} 1");
    shows(&b, "status", "(attestation_rejected_by_peer)");
    let doctor = b.run(&["doctor"]).stdout;
    assert!(doctor.contains("attestation_rejected_by_peer"), "{doctor}");

    ok(&a, "approve b --require none");
    a.until_json(&["status"], |status| !status["health"].to_string().contains("attestation"));
    // This check fails, but nothing requires it, so it clears the other side's warning.
    until("b's warning clears", || {
        a.run(&["attest", "b", "--require", "tpm"]);
        !ok(&b, "status")["health"].to_string().contains("attestation")
    });
}

#[test]
fn a_replayed_quote_is_refused() {
    let Some(tpm) = Swtpm::start() else { return };
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), Home::new());
    let replay = r#"old="$HOMING_HOME/old"
        if [ -e "$HOMING_HOME/replay" ]; then cp "$old"/* .; exit; fi
        real "$@" && mkdir -p "$old" && cp message signature pcrs "$old""#;
    replace_tool(&b, "tpm2_quote", replay);
    let _daemon = start(&b, &url, Some(&tpm));
    establish_trust(&b, &a, "a");
    let key = ok(&a, "attest b")["claims"][0]["measurements"]["ak"].clone();
    ok(&a, &format!("approve b --require tpm --measurement ak={}", key.as_str().unwrap()));
    ok(&b, "ping a -c 1");
    std::fs::write(b.path("replay"), "").unwrap();
    refused(&a, "attest b", "another agent, host or challenge");
    refused(&b, "ping a -c 1", "another agent, host or challenge");
}

#[test]
fn a_certificate_vouches_only_for_the_tpm_that_holds_its_key() {
    let (mut a, b, authority) = (Home::new(), Home::new(), tempfile::tempdir().unwrap());
    let Some(certified) = Swtpm::certified(authority.path()) else { return };
    let certificate = certified.tool("tpm2_nvread", &["0x01c00002"]).unwrap();
    let (_relay, url) = relay();
    a.json(&[
        "config",
        "set",
        "attest.tpm_authorities",
        authority.path().join("issuer.pem").to_str().unwrap(),
    ]);
    a.start(&["--hostname", "a", "--listen", "127.0.0.1:0", "--relay", &url]);
    let daemon = start(&b, &url, Some(&certified));
    establish_trust(&b, &a, "a");
    shows(&a, "attest b --require tpm", "certified by the manufacturer");

    drop(daemon);
    let (other, moved) = (Swtpm::start().unwrap(), b.with_same_key());
    std::fs::write(moved.path("certificate"), certificate).unwrap();
    replace_tool(&moved, "tpm2_nvread", r#"cp "$HOMING_HOME/certificate" ."#);
    let _daemon = start(&moved, &url, Some(&other));
    refused(&a, "attest b --require tpm", "tpm2_activatecredential failed");
}

#[test]
fn a_service_closes_its_streams_when_a_pcr_changes_and_stays_closed() {
    let Some(tpm) = Swtpm::start() else { return };
    let (_relay, url) = relay();
    let (mut a, b) = (agent("a", &url), Home::new());
    let _daemon = start(&b, &url, Some(&tpm));
    establish_trust(&b, &a, "a");
    let expected = format!("{},pcr23={}", attestation_key(&b), "00".repeat(32));
    ok(&a, &format!("attest service vault --require tpm --measurement {expected}"));
    shows(&a, "expose --name vault -- cat", "pcr23=");
    shows(&a, "expose --name gpu --require nvidia -- cat", "nvidia");
    refused(&b, "connect a gpu", "no nvidia evidence");
    shows(&b, "connect a vault", "");
    let mut open =
        Running(support::converse_with(&mut b.command(&words("connect a vault --timeout 5m"))));
    open.0.stdin.as_mut().unwrap().write_all(b"echo\n").unwrap();
    let echoed = BufReader::new(open.0.stdout.as_mut().unwrap()).lines().next();
    assert_eq!(echoed.unwrap().unwrap(), "echo");

    tpm.tool("tpm2_pcrextend", &[&format!("23:sha256={}", "11".repeat(32))]).unwrap();
    ok(&a, "attest b");
    until("the stream closes", || open.0.try_wait().unwrap());
    assert!(!open.0.wait().unwrap().success());
    ok(&b, "ping a -c 1");
    for reason in ["pcr23=", "attestation.json is damaged"] {
        a.kill();
        a.start(&["--hostname", "a", "--listen", "127.0.0.1:0", "--relay", &url]);
        refused(&b, "connect a vault", reason);
        std::fs::write(a.path("attestation.json"), "{").unwrap();
    }
}

#[test]
fn published_evidence_is_in_the_record_and_verifies_offline() {
    let Some(tpm) = Swtpm::start() else { return };
    let (_relay, url) = relay();
    let (a, b, auditor) = (agent("a", &url), Home::new(), Home::new());
    let daemon = start(&b, &url, Some(&tpm));
    establish_trust(&b, &a, "a");
    let (key, file) = (attestation_key(&b), auditor.path("evidence.json").display().to_string());
    shows(&b, "info --json", "\"witnesses\": 1");
    let digest = ok(&b, &format!("attest --to {file}"))["own"]["digest"].clone();
    shows(&a, "resolve b", digest.as_str().unwrap());
    let card = b.path("agent-card.json").display().to_string();
    ok(&b, &format!("card init {card}"));
    ok(&b, &format!("card publish {card}"));
    shows(&a, "card show b", digest.as_str().unwrap());
    ok(&a, &format!("attest b --published --require tpm --measurement {key}"));
    drop(daemon);

    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    let verified =
        ok(&auditor, &format!("verify {file} --require tpm --measurement {key} --max-age 1h"));
    assert_eq!((&verified["digest"], &verified["mode"]), (&digest, &"beacon".into()));
    assert_eq!(verified["witnesses"][0]["node_id"], a.node_id());
    shows(
        &auditor,
        &format!("verify {file}"),
        "! tpm (unknown key, which may not be in a real TPM",
    );
    shows(&auditor, &format!("verify {file} --strict --require tpm --measurement {key}"), "✓ tpm");
    refused(&auditor, &format!("verify {file} --strict"), "neither pinned nor certified");
    refused(&auditor, &format!("verify {file} --require tdx"), "omit --require");
    refused(&auditor, &format!("verify {file} --at 2h"), "with --at");
    refused(&auditor, &format!("verify {file} --require tdx"), "no tdx evidence");
    refused(&auditor, &format!("verify {file} --at 2h"), "attestation statement");
    refused(&auditor, &format!("verify {file} --agent {}", a.node_id()), "another agent");

    let _daemon = start(&b, &url, Some(&tpm));
    shows(&a, "attest b --published", "! b: tpm (unknown key");
    ok(&b, "attest --off");
    a.until_error(&words("attest b --published"), "attestation_rejected");
}

#[test]
fn a_software_statement_names_its_signer_and_is_no_hardware_evidence() {
    let (_relay, url) = relay();
    let (a, b) = (agent("a", &url), Home::new());
    let _daemon = start(&b, &url, None);
    establish_trust(&b, &a, "a");
    let (file, image) = (a.path("software.txt").display().to_string(), "ab".repeat(32));
    ok(&a, &format!("attest sign --binary /bin/sh --to {file}"));
    assert!(
        b.failure(&["attest", "--software", &file])["why"].to_string().contains("another build")
    );
    ok(&a, &format!("attest sign --image sha256:{image} --to {file}"));
    ok(&b, &format!("attest --software {file}"));
    let check = format!(
        "attest b --require software --measurement image=sha256:{image} --measurement signer="
    );
    shows(&a, &format!("{check}{}", a.node_id()), "self-declared, no hardware");
    refused(&a, &format!("{check}{}", b.node_id()), "not an accepted value");
    refused(&a, "attest b --require tpm", "no tpm evidence");
    assert_eq!(
        a.failure(&["approve", "b", "--require", "tpm", "--measurement", ""])["code"],
        "usage"
    );
}

#[test]
fn a_dry_run_lists_the_used_pcrs_in_order_without_a_daemon_or_recent_tools() {
    let Some(tpm) = Swtpm::start() else { return };
    let home = Home::new();
    for pcr in [2, 10] {
        tpm.run(&format!("tpm2_pcrextend {pcr}:sha256={}", "11".repeat(32)));
    }
    for tool in ["tpm2_quote", "tpm2_createprimary"] {
        replace_tool(&home, tool, r#"case " $* " in *" -"[Ff]" "*) exit 2;; esac; real "$@""#);
    }
    let path = format!("{}:{}", home.dir().display(), std::env::var("PATH").unwrap());
    let mut command = home.command(&words("attest --dry-run"));
    command.env("HOMING_ATTEST_TCTI", tpm.tcti()).env("PATH", path);
    let done = support::finished(command.output().unwrap());
    let names = done.stdout.lines().filter_map(|line| Some(line.trim().split_once('=')?.0));
    assert_eq!(names.collect::<Vec<_>>(), ["ak", "boot", "pcr2", "pcr10"], "{done:?}");
    assert!(!home.path("attestation.json").exists());
}

mod timed {
    use super::*;
    use crate::flow::stream_failures::request_to;

    #[test]
    fn first_calls_wait_for_a_slow_tpm_unless_the_user_chose_the_timeout() {
        let Some(tpm) = Swtpm::start() else { return };
        let (_relay, url) = relay();
        let (a, b) = (agent("a", &url), Home::new());
        let hold = r#"for _ in $(seq 600); do [ -e "$HOMING_HOME/hold" ] && sleep 0.05; done"#;
        replace_tool(&b, "tpm2_quote", &format!("{hold}; real \"$@\""));
        let _daemon = start(&b, &url, Some(&tpm));
        establish_trust(&b, &a, "a");
        let key = attestation_key(&b);
        ok(&b, "attest --off");
        let runs = a.path("runs").display().to_string();
        let script = format!("echo >>{runs}; echo hello");
        assert_eq!(a.run(&["expose", "--name", "hello", "--", "sh", "-c", &script]).code, 0);
        shows(&a, "expose --name other -- echo hello", "other");
        shows(&b, "expose --name hello -- echo hello", "hello");
        std::fs::create_dir(a.path("site")).unwrap();
        a.json(&["expose", a.path("site").to_str().unwrap()]);
        std::fs::write(b.path("hold"), "").unwrap();
        ok(&a, &format!("approve b --require tpm --measurement {key}"));

        let calls = [(&b, "connect a hello"), (&b, "ping a -c 1"), (&a, "connect b hello")]
            .map(|(home, line)| support::converse_with(&mut home.command(&words(line))));
        let (impatient, response) = std::thread::scope(|scope| {
            let response = scope.spawn(|| request_to(&b, "GET", "a", "site"));
            let impatient = b.run(&words("connect a other --timeout 2s"));
            std::fs::remove_file(b.path("hold")).unwrap();
            (impatient, response.join().unwrap())
        });
        assert!(impatient.stderr.contains("attestation with a did not finish"), "{impatient:?}");
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        for call in calls {
            let done = support::finished(call.wait_with_output().unwrap());
            assert_eq!(done.code, 0, "{done:?}");
        }
        assert_eq!(std::fs::read_to_string(runs).unwrap(), "\n");
    }
}
