//! Repeats the tests of streams on Linux, under the socket rules in `xtask/mac-rules.c`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::foreign::Tools;
use crate::report::Report;
use crate::run::{self, Run};
use crate::sdk;
use crate::tally::Tally;

const STAGE: &str = "macOS rules";
/// The flows that are repeated, as far as they are selected.
const FLOWS: [&str; 6] = [
    "flow::first_bytes::",
    "flow::forward::",
    "flow::last_bytes::",
    "flow::socket_rules::",
    "flow::stream_failures::",
    "flow::transfers::",
];

/// Picks the flows to repeat.
pub fn flows(selected: &[String]) -> Vec<String> {
    let is_repeated = |name: &&String| FLOWS.iter().any(|prefix| name.starts_with(prefix));
    selected.iter().filter(is_repeated).cloned().collect()
}

/// Runs `flows` and the SDKs' tests of streams.
pub fn test(root: &Path, flows: Run, tools: &Tools, report: &mut Report) {
    let rules = match build(root) {
        Ok(rules) => rules,
        Err(error) => return report.part(STAGE, || Err(error)),
    };
    if !run::program(root, "true", &[]).under(&rules).succeeds() {
        return report
            .skip(STAGE, "this system does not let a process answer its children's calls");
    }
    report.part(STAGE, || Tally::of_libtest(&flows.under(&rules).stream()?).not_empty());
    sdk::test_streams(root, &rules, tools, report);
}

fn build(root: &Path) -> Result<PathBuf> {
    let program = root.join(run::target_dir(root)).join("mac-rules");
    let args = ["-std=c23", "-O1", "-Wall", "-Wextra", "-Werror", "xtask/mac-rules.c", "-o"];
    run::program(root, "cc", &args).arg(&program).text()?;
    Ok(program)
}
