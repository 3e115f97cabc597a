//! Runs agents of Google ADK, Strands and Mastra with the lines of the A2A guide. The story itself
//! is in `tests/frameworks`.

use std::path::PathBuf;
use std::process::Command;

use homing_testing::namespace::in_namespace;
use homing_testing::skip;

use crate::support::{Home, binary, finished};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/frameworks/run.py");
const PROGRAMS: [&str; 3] =
    ["adk/bin/adk", "strands/bin/uvicorn", "mastra/node_modules/.bin/mastra"];

#[test]
fn an_adk_orchestrator_uses_strands_and_mastra_agents_through_a_redeployment_and_a_move() {
    let tools = PathBuf::from(std::env::var_os("HOMING_FRAMEWORK_TOOLS").unwrap_or_default());
    if !PROGRAMS.iter().all(|program| tools.join(program).is_file()) {
        return skip("agent frameworks", "HOMING_FRAMEWORK_TOOLS names no folder with them");
    }
    // The script makes its own namespaces. This one turns a system without any into a skip.
    if !in_namespace(&["--map-root-user"]) {
        return;
    }
    // A home keeps the logs in it if the test fails.
    let folder = Home::new();
    let mut python = Command::new(tools.join("adk/bin/python"));
    python.arg(SCRIPT).arg(folder.dir()).env("HOMING_BIN", binary());
    let done = finished(python.output().unwrap());
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);
}
