//! Compiles and tests the TypeScript SDK.

use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Error, Result, ensure};

use crate::console;
use crate::foreign::{self, Tools};
use crate::report::Report;
use crate::run::{self, Run};
use crate::sdk::Cases;
use crate::tally::Tally;

pub const FOLDER: &str = "sdk/typescript";
const STAGE: &str = "TypeScript SDK";
const NO_TOOLS: &str = "npm is missing, or could not install the TypeScript compiler";

/// Installs the compiler pinned in `package-lock.json` and returns whether it is available.
pub fn install(root: &Path) -> bool {
    static IS_INSTALLED: OnceLock<bool> = OnceLock::new();
    let npm = |args: &[&str]| program(root, "npm", args).succeeds();
    let is_current = || npm(&["ls", "--silent", "--include=dev"]);
    *IS_INSTALLED.get_or_init(|| is_current() || npm(&["run", "tools"]))
}

/// Runs the compiler in the SDK's folder.
pub fn tsc(root: &Path, args: &[&str]) -> Result<()> {
    ensure!(install(root), NO_TOOLS);
    let ended = program(root, "node", &[&["node_modules/.bin/tsc"], args].concat()).quiet()?;
    ensure!(ended.success, "tsc failed in {FOLDER}:\n{}", ended.lines.join("\n"));
    Ok(())
}

/// Checks the types of the SDK and of its tests.
pub fn check_types(root: &Path, report: &mut Report) {
    after_build(root, "tsc for the SDK", report, || Ok(Tally::one(true)));
}

/// Checks the public names. Then runs the conformance cases, or else every test from a package on
/// Node and Bun.
pub fn test(root: &Path, binary: &Path, tools: &Tools, cases: Cases, report: &mut Report) {
    let names = node_test(root, "build/public-names.js");
    after_build(root, "TypeScript names", report, || Ok(console::tally(&names.stream()?)));
    let tests = match cases {
        Cases::Conformance => node_test(root, "build/conformance.test.js"),
        Cases::All => {
            let Some(libraries) = foreign::install_typescript_libraries(root) else {
                return report.skip(STAGE, "Bun and the libraries could not be installed");
            };
            program(root, "bash", &["tests/packed.sh"]).arg(libraries)
        }
    };
    let tests = tests.envs(tools).env("HOMING_BIN", binary);
    after_build(root, STAGE, report, || Ok(console::tally(&tests.stream()?)));
}

/// Runs the tests of streams under the program that applies the socket `rules` of macOS.
pub fn test_streams(root: &Path, rules: &Path, tools: &Tools, report: &mut Report) {
    let tests = node_test(root, "build/streams.test.js").envs(tools).under(rules);
    let name = format!("{STAGE}, macOS rules");
    after_build(root, &name, report, || Ok(console::tally(&tests.stream()?)));
}

/// Runs a stage that needs the compiled files. Such stages overlap, so only the first compiles.
fn after_build(
    root: &Path,
    name: &str,
    report: &mut Report,
    stage: impl FnOnce() -> Result<Tally>,
) {
    static BUILT: OnceLock<Result<()>> = OnceLock::new();
    if !install(root) {
        return report.skip(name, NO_TOOLS);
    }
    report.part(name, || {
        let build = || tsc(root, &[]).and_then(|()| tsc(root, &["--project", "tests"]));
        BUILT.get_or_init(build).as_ref().map_err(Error::msg)?;
        stage()
    });
}

fn node_test(root: &Path, file: &str) -> Run {
    program(root, "node", &["--test", "--test-reporter=spec", "--test-timeout=1200000", file])
}

fn program(root: &Path, name: &str, args: &[&str]) -> Run {
    run::program(&root.join(FOLDER), name, args)
}
