//! Runs the web console's browser tests, checks, screenshots and benchmark.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::report::Report;
use crate::run::{self, Completion, Run};
use crate::tally::{Tally, unnamed};
use crate::{matrix, typescript};

const WEB: &str = "crates/homing-console/web";
/// The browser's program name, which is also its Debian package.
pub const BROWSER: &str = "chromium";
const NO_TOOLS: &str = "npm could not install the console's tools";
const NO_BROWSER: &str = "chromium is not installed";

/// Installs the tools pinned in `package-lock.json` and returns whether they are available.
pub fn install(root: &Path) -> bool {
    let npm = |args: &[&str]| run::program(&root.join(WEB), "npm", args).succeeds();
    let options = ["--no-save", "--ignore-scripts", "--no-audit", "--no-fund", "--fetch-retries=2"];
    npm(&["ls", "--silent"]) || npm(&[&["install"], &options[..]].concat())
}

/// Checks the formatting and lints of the scripts and style sheets, the client matrix and the SDK.
pub fn biome(root: &Path, report: &mut Report) {
    let folders = [WEB, matrix::FOLDER, typescript::FOLDER];
    check(root, &folders, "biome", &["check", "--error-on-warnings"], report);
}

/// Checks the types of the scripts.
pub fn tsc(root: &Path, report: &mut Report) {
    check(root, &[WEB], "tsc", &[], report);
}

fn check(root: &Path, folders: &[&str], tool: &str, args: &[&str], report: &mut Report) {
    if !install(root) {
        return report.skip(tool, NO_TOOLS);
    }
    let program = root.join(WEB).join("node_modules/.bin").join(tool);
    report.part(tool, || {
        let mut tally = Tally::default();
        for folder in folders {
            let run = run::program(&root.join(folder), &program.to_string_lossy(), args);
            tally += Tally::one(run.stream()?.success);
        }
        Ok(tally)
    });
}

/// Runs the browser tests against `binary`.
pub fn test(root: &Path, binary: &Path, report: &mut Report) {
    if !run::is_installed(BROWSER) {
        return report.skip("browser tests", NO_BROWSER);
    }
    if !install(root) {
        return report.skip("browser tests", NO_TOOLS);
    }
    let args = ["--test", "--test-reporter=spec", "--test-concurrency=2", "--test-timeout=1200000"];
    report.part("browser tests", || Ok(tally(&node(root, binary, &args).stream()?)));
}

/// Saves a screenshot of every screen in `folder` or in the target directory.
pub fn screenshots(root: &Path, folder: Option<&String>) -> Result<bool> {
    let folder = folder.map_or_else(|| run::target_dir(root).join("screenshots"), PathBuf::from);
    tool(root, &["tools/screenshots.js", &std::path::absolute(folder)?.to_string_lossy()])
}

/// Measures the table of 10,000 agents.
pub fn bench(root: &Path) -> Result<bool> {
    tool(root, &["tools/bench.js"])
}

/// Runs a script against `HOMING_BIN` or a fresh release build.
fn tool(root: &Path, args: &[&str]) -> Result<bool> {
    ensure!(run::is_installed(BROWSER), NO_BROWSER);
    ensure!(install(root), NO_TOOLS);
    Ok(node(root, &run::binary(root, "release")?, args).stream()?.success)
}

fn node(root: &Path, binary: &Path, args: &[&str]) -> Run {
    run::program(&root.join(WEB), "node", args).env("HOMING_BIN", binary)
}

/// Reads the summary of Node's test runner. A run in which no test passed is a failure.
pub fn tally(ended: &Completion) -> Tally {
    let count = |label: &str| {
        let mut lines = ended.lines.iter();
        lines.find_map(|line| line.strip_prefix(label)?.parse::<usize>().ok()).unwrap_or(0)
    };
    let passed = count("ℹ pass ");
    let failed = count("ℹ fail ").max(usize::from(!ended.success || passed == 0));
    Tally { passed, failed, skipped: unnamed(count("ℹ skipped ")) }
}
