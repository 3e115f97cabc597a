//! `homing logs`, and that a support bundle holds no secret.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use homing_testing::ReservedPort;
use serde_json::{Value, json};

use super::fleet::{invite, text};
use crate::support::{Home, finished};

/// A part of every secret that the test plants.
const PLANTED: &str = "s3cret";

/// Writes a bundle, and returns the names of its parts and the text that `tar` extracts.
fn bundle(home: &Home, file: &str) -> (Vec<String>, String) {
    let path = home.path(file).display().to_string();
    let port = ReservedPort::any();
    let at = port.address();
    let mut command = home.command(&["support-bundle", "--to", &path, "--json"]);
    command.env("HOMING_REGISTRY_DATABASE", format!("postgres://me:s3cret-db@{at}/registry"));
    command.env("HOMING_AUDIT_ANCHOR_URL", format!("http://{at}/v3/s3cret-url?key=s3cret-query"));
    command.env("HOMING_EXPOSE", "declared=-- echo --key s3cret-declared");
    command.env("HTTPS_PROXY", format!("http://me:s3cret-proxy@{at}"));
    let done = finished(command.output().unwrap());
    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let listed: Value = serde_json::from_str(&done.stdout).unwrap();
    let names = listed["parts"].as_array().unwrap().iter().map(|part| text(&part["name"]));
    let extracted = finished(Command::new("tar").args(["-xOf", &path]).output().unwrap());
    assert_eq!(extracted.code, 0, "{}", extracted.stderr);
    (names.collect(), extracted.stdout)
}

#[test]
fn a_bundle_has_no_secret_whether_or_not_the_daemon_runs() {
    let (port, home) = (ReservedPort::any(), Home::new());
    home.json(&["up", "--hostname", "keeper", "--listen", "127.0.0.1:0"]);
    let exposed = home.run(&["expose", "--name", "tool", "--", "echo", "--key", "s3cret-argument"]);
    assert_eq!(exposed.code, 0, "{exposed:?}");
    home.json(&["expose", &format!("http://{}/s3cret-path", port.address()), "--name", "web"]);
    home.json(&["fleet", "create", "research"]);
    let token = invite(&home, &[]);
    let mut log = std::fs::File::options().append(true).open(home.path("daemon.log")).unwrap();
    for (level, message) in [
        ("WARN", format!("cannot join with {token}")),
        ("WARN", format!("refused {}.{PLANTED}{}", home.node_id(), "Pass".repeat(30))),
        ("WARN", "cannot reach http://me:s3cret-proxy@proxy.example".to_owned()),
        ("INFO", "stderr: s3cret-output".to_owned()),
        ("DEBUG", "a message says s3cret-body".to_owned()),
    ] {
        let line = json!({"level": level, "fields": {"message": message}});
        log.write_all(format!("{line}\n").as_bytes()).unwrap();
    }
    let mut secrets = vec![PLANTED.to_owned(), token[token.len() - 40..].to_owned()];
    for file in ["identity.json", "fleets/research/key.json"] {
        let key: Value = serde_json::from_slice(&std::fs::read(home.path(file)).unwrap()).unwrap();
        secrets.push(text(&key["secret_key"]));
    }

    let running = bundle(&home, "running.tar");
    home.json(&["down"]);
    let stopped = bundle(&home, "stopped.tar");
    for (names, contents) in [&running, &stopped] {
        for name in ["version.json", "doctor.json", "settings.json", "daemon.log"] {
            assert!(names.iter().any(|listed| listed == name), "{name}: {names:?}");
        }
        assert!(contents.contains("cannot join with") && contents.contains("postgres://"));
        for secret in &secrets {
            let line = contents.lines().find(|line| line.contains(secret.as_str()));
            assert_eq!(line, None);
        }
    }
    assert!(running.0.contains(&"metrics.txt".to_owned()) && running.1.contains("\"argv\""));
    let again = ["support-bundle", "--to", &home.path("stopped.tar").display().to_string()];
    assert_eq!(home.failure(&again)["code"], "already_exists");

    let warnings = home.run(&["logs", "--level", "warn"]).stdout;
    assert!(warnings.contains("cannot join") && !warnings.contains("exposed"), "{warnings}");
    assert!(home.run(&["logs", "--since", "1h"]).stdout.contains("INFO  exposed"));
}

#[test]
fn logs_says_where_a_foreground_daemon_writes() {
    let mut home = Home::new();
    home.start(&["--listen", "127.0.0.1:0"]);
    let hint = text(&home.failure(&["logs"])["hint"]);
    assert!(
        hint.contains(if cfg!(target_os = "linux") { "run.log" } else { "terminal" }),
        "{hint}"
    );
}
