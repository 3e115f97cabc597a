//! `cargo xtask test` builds and runs the gate, or with `--all` every test.
//!
//! ```text
//! formatting, tidy ─► build    ─┬► tests with daemons, side by side ─► timed tests, one at a time
//! (with --checks)     installs  └► simulations, other tests and lints, in the idle time
//! ```
//! A failure in the first two steps ends the run. `xtask/areas.txt` says which tests are in the
//! gate. Tests use the debug binary, which has overflow checks and assertions. Timed tests use the
//! release binary, so that they measure what users run.

mod areas;
mod mac_rules;
mod needs;
mod options;
mod plan;
mod selection;
mod sweep;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;
use std::thread;

use anyhow::Result;

use self::needs::Need;
use self::options::Options;
use self::plan::{Built, Plan};
use self::selection::Selection;
use crate::report::Report;
use crate::tally::Tally;
use crate::{ci, run, suites};

/// Runs what `args` select and returns whether all of it passed.
pub fn main(root: &Path, args: &[String]) -> Result<bool> {
    let options = Options::parse(args)?;
    let rows = areas::parse(&fs::read_to_string(root.join(areas::FILE))?)?;
    let selection = Selection::new(rows, &options)?;
    let mut report = Report::default();
    if options.with_checks {
        ci::quick(root, &mut report);
    }
    if report.has_failure() {
        return Ok(report.finish());
    }
    let built = build(root, &selection, &mut report);
    if report.has_failure() {
        return Ok(report.finish());
    }
    report.defer_tests(built.suites.iter().map(|(_, tests)| tests.deferred).sum());
    for stage in selection.deferred_stages() {
        report.defer_stage(stage);
    }
    let logs = root.join(run::target_dir(root)).join("logs");
    // What an earlier run has kept would be mistaken for a failure of this one.
    let _ = fs::remove_dir_all(logs.join("failed"));
    report.append(Plan { root, options, selection, built }.run(&logs)?);
    fs::write(logs.join("times.txt"), report.times().join("\n") + "\n")?;
    Ok(report.finish())
}

/// Compiles the tests while the tools are being installed, and then the release binary if needed.
fn build(root: &Path, selection: &Selection, report: &mut Report) -> Built {
    let needs = selection.needs();
    let mut built = Built::default();
    let mut installs = Report::default();
    thread::scope(|scope| {
        scope.spawn(|| {
            installs.part("tools", || {
                built.tools = needs.iter().flat_map(|need| need.install(root)).collect();
                Ok(Tally::default())
            });
        });
        report.part("build", || {
            let suites = match selection.suites() {
                Some(names) => suites::build_only(root, &names)?,
                None => suites::build(root)?,
            };
            let listed = suites.iter().map(|suite| Ok((suite.name.as_str(), suite.tests()?)));
            let tests = selection.assign(&listed.collect::<Result<Vec<_>>>()?)?;
            built.suites = suites.into_iter().zip(tests).collect();
            Ok(Tally::one(true))
        });
        let has_timed = built.suites.iter().any(|(_, tests)| !tests.timed.is_empty());
        if !report.has_failure() && (has_timed || needs.contains(&Need::Release)) {
            report.part("release binary", || {
                built.release = run::binary(root, "release")?;
                Ok(Tally::default())
            });
        }
    });
    report.append(installs);
    built
}
