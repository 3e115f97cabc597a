//! Runs tests that need public host names and ports, in the namespaces of `sandbox/isolate.sh`.

use std::path::{Path, PathBuf};
use std::process::Command;

use homing_testing::skip;
use homing_testing::swtpm::program;

use crate::support::{Home, binary, finished};

/// The variable that is set inside the namespaces.
pub(crate) const ISOLATED: &str = "ISOLATED";
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sandbox");
const PROGRAMS: [&str; 7] = ["bwrap", "caddy", "ip", "pebble", "rg", "socat", "tinyproxy"];

/// Runs a command in the namespaces, with the sandbox and its Python on the `PATH`.
fn isolate(test: &str, command: &[&str]) {
    let is_whole = |tools: &PathBuf| {
        ["bin/mypy", "node_modules/.bin/srt"].iter().all(|file| tools.join(file).is_file())
    };
    let tools = std::env::var_os("HOMING_SANDBOX_TOOLS").map(PathBuf::from);
    let Some(tools) = tools.filter(is_whole) else {
        return skip(test, "HOMING_SANDBOX_TOOLS names no folder with the sandbox");
    };
    if let Some(missing) = PROGRAMS.iter().find(|name| program(name).is_none()) {
        return skip(test, &format!("`{missing}` is missing"));
    }
    if !nix::unistd::geteuid().is_root() {
        return skip(test, "its namespaces need root");
    }
    let path = std::env::var("PATH").unwrap();
    let mut shell = Command::new("sh");
    shell.arg(Path::new(FOLDER).join("isolate.sh")).args(command).env("HOMING_BIN", binary());
    shell.env("PATH", format!("{0}/bin:{0}/node_modules/.bin:{path}", tools.display()));
    let done = finished(shell.output().unwrap());
    print!("{}", done.stdout);
    print!("{}", done.stderr);
    assert_eq!(done.code, 0);
}

/// Runs `body` in the namespaces, by starting the test of this name again there.
pub(crate) fn isolated(test: &str, body: impl FnOnce()) {
    if std::env::var_os(ISOLATED).is_some() {
        return body();
    }
    let tests = std::env::current_exe().unwrap();
    isolate(test, &[tests.to_str().unwrap(), "--exact", test, "--nocapture"]);
}

#[test]
fn real_model_clients_stream_from_a_sandbox_that_has_no_key() {
    // A home keeps the logs in it if the test fails.
    let folder = Home::new();
    let script = format!("{FOLDER}/run.py");
    isolate("model clients in a sandbox", &["python", &script, folder.dir().to_str().unwrap()]);
}
