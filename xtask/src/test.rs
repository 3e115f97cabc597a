//! `cargo xtask test` builds everything and runs all tests.
//!
//! ```text
//! formatting, tidy ─► build    ─┬► tests with daemons, side by side ─► timed tests, one at a time
//! (with --checks)     installs  └► simulations, other tests and lints, in the idle time
//! ```
//! A failure in the first two steps ends the run. All tests use the debug binary, which has overflow
//! checks and assertions. A release build would double the total time.

use std::path::Path;
use std::thread;

use anyhow::Result;

use crate::foreign::{self, Tools};
use crate::jobs::{self, Job};
use crate::package::install_tests;
use crate::report::Report;
use crate::run::{self, Completion, Run};
use crate::suites::{self, COMPAT, Suite, TIMED};
use crate::tally::Tally;
use crate::{ci, console, sdk, system};

/// What to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Without the simulator sweep, the browser, the packages and the lab.
    Quick,
    /// All tests.
    Full,
    /// All tests, and the checks of `cargo xtask ci`.
    WithChecks,
}

/// Seeds and agents per seed of the sweep.
const SWEEP: [&str; 2] = ["100", "200"];
/// The suite of the NAT lab.
const LAB: &str = "homing-lab";
/// The suites that run daemons or servers, longest first, and how many tests of each run at once.
const NETWORKED: [(&str, usize); 3] = [("homing", 4), (LAB, 3), ("homing-registry", 4)];
/// More of them, which use little processor time.
const WAITING: [(&str, usize); 3] =
    [("homing-node", 4), ("homing-gateway", 8), ("homing-node unit", 4)];
/// The suite that computes for longest, so it starts early.
const SIMULATIONS: &str = "homing-sim";
/// How many networked jobs run at once, and how many others.
const WIDTH: usize = 2;

/// Runs the stages and returns whether all passed.
pub fn all(root: &Path, extent: Extent) -> Result<bool> {
    let mut report = Report::default();
    if extent == Extent::WithChecks {
        ci::quick(root, &mut report);
    }
    if !report.has_failure() {
        let (suites, mut tools) = build(root, extent, &mut report);
        if !report.has_failure() {
            tools.push(("HOMING_BIN", suites::binary("homing")?.into()));
            let mut for_daemons = tools.clone();
            for_daemons.extend(system::memory_dir().map(|folder| ("TMPDIR", folder.into())));
            report.append(Plan { root, extent, suites, tools, for_daemons }.run()?);
        }
    }
    Ok(report.finish())
}

/// Compiles the workspace while the tools are being installed.
fn build(root: &Path, extent: Extent, report: &mut Report) -> (Vec<Suite>, Tools) {
    let is_full = extent != Extent::Quick;
    let (mut suites, mut tools, mut installs) = (Vec::new(), Tools::new(), Report::default());
    thread::scope(|scope| {
        scope.spawn(|| {
            installs.part("tools", || {
                system::install(root, is_full);
                if is_full {
                    console::install(root);
                    install_tests::prepare(root);
                }
                sdk::prepare_go(root);
                tools = foreign::install(root);
                // The Python SDK's environment has the official SDKs of MCP and A2A.
                tools.extend(
                    sdk::install_python(root).map(|folder| ("HOMING_AGENT_TOOLS", folder.into())),
                );
                Ok(Tally::default())
            });
        });
        report.part("build", || {
            suites = suites::build(root)?;
            Ok(Tally::one(true))
        });
    });
    report.append(installs);
    suites.retain(|suite| is_full || suite.name != LAB);
    (suites, tools)
}

/// What is known once the build has succeeded.
struct Plan<'a> {
    root: &'a Path,
    extent: Extent,
    suites: Vec<Suite>,
    tools: Tools,
    /// The tools, and a folder in memory for homes if there is one. A daemon waits for each write,
    /// and no priority gets it ahead of the other stages at the disk.
    for_daemons: Tools,
}

impl Plan<'_> {
    /// Runs the networked tests at a high priority, so that computing does not delay their daemons.
    /// Lowering the priority of computing instead would starve it on a busy machine.
    fn run(&self) -> Result<Report> {
        let logs = self.root.join(run::target_dir(self.root)).join("logs");
        let binary = suites::binary("homing")?;
        thread::scope(|scope| {
            let computing = scope.spawn(|| jobs::run(self.computing(), WIDTH, &logs));
            let finish_computing = || computing.join().expect("a stage panicked");
            let has_priority = system::raise_priority(self.root);
            let mut report = jobs::run(self.networked(&binary), WIDTH, &logs)?;
            if has_priority {
                report.append(jobs::run(self.timed()?, 1, &logs)?);
                report.append(finish_computing()?);
            } else {
                report.append(finish_computing()?);
                report.append(jobs::run(self.timed()?, 1, &logs)?);
            }
            Ok(report)
        })
    }

    /// Lists the jobs that spend much of their time waiting for daemons.
    fn networked<'a>(&'a self, binary: &'a Path) -> Vec<Job<'a>> {
        let Self { root, for_daemons: tools, .. } = self;
        let suites = |(name, threads): (&'a str, usize)| {
            let named = self.suites.iter().filter(move |suite| suite.name == name);
            named.map(move |suite| untimed(suite, tools, threads))
        };
        let mut jobs: Vec<Job<'a>> = NETWORKED.into_iter().flat_map(suites).collect();
        let is_full = self.extent != Extent::Quick;
        if is_full {
            jobs.push(Job::new("packages", |report| install_tests::quick(root, binary, report)));
        }
        jobs.push(Job::new("Go SDK", |report| sdk::test_go(root, binary, tools, report)));
        jobs.push(Job::new("Python SDK", |report| sdk::test_python(root, binary, tools, report)));
        // Chromium resets its threads to normal priority, so a busy neighbour would starve it.
        if is_full {
            jobs.push(Job::new("browser", |report| console::test(root, binary, report)));
        }
        jobs.extend(WAITING.into_iter().flat_map(suites));
        jobs
    }

    /// Lists the jobs that keep a processor busy, longest first.
    fn computing(&self) -> Vec<Job<'_>> {
        let (root, with_checks) = (self.root, self.extent == Extent::WithChecks);
        let mut jobs = vec![Job::new("cargo", move |report| {
            // These share cargo's lock, so they cannot overlap.
            if with_checks {
                ci::rust(root, report);
            }
            report.part("doc tests", || {
                Tally::of_libtest(&suites::doc_tests(root).stream()?).not_empty()
            });
        })];
        if self.extent != Extent::Quick {
            jobs.push(Job::new("sweep", |report| report.part("simulator sweep", || sweep(root))));
        }
        if with_checks {
            jobs.push(Job::new("lints", |report| ci::other_languages(root, report)));
        }
        let is_networked =
            |suite: &&Suite| NETWORKED.iter().chain(&WAITING).any(|(name, _)| *name == suite.name);
        let mut suites: Vec<_> = self.suites.iter().filter(|suite| !is_networked(suite)).collect();
        suites.sort_by_key(|suite| suite.name != SIMULATIONS);
        let cores = thread::available_parallelism().map_or(1, usize::from);
        jobs.extend(suites.into_iter().map(|suite| untimed(suite, &self.tools, cores)));
        jobs
    }

    /// Lists the tests of recovery times.
    fn timed(&self) -> Result<Vec<Job<'_>>> {
        let mut jobs = Vec::new();
        for suite in &self.suites {
            if suite.has(TIMED)? {
                let tests = suite.command(&self.for_daemons, &[TIMED, "--test-threads", "1"]);
                jobs.push(libtest(format!("{} timed", suite.name), tests));
            }
        }
        Ok(jobs)
    }
}

fn untimed(suite: &Suite, tools: &Tools, threads: usize) -> Job<'static> {
    let args = ["--skip", TIMED, "--skip", COMPAT, "--test-threads", &threads.to_string()];
    libtest(suite.name.clone(), suite.command(tools, &args))
}

fn libtest(name: String, tests: Run) -> Job<'static> {
    Job::new(&name.clone(), move |report| {
        report.part(&name, || Ok(Tally::of_libtest(&tests.stream()?)));
    })
}

fn sweep(root: &Path) -> Result<Tally> {
    let ([seeds, agents], sim) = (SWEEP, suites::binary("homing-sim")?);
    let args = ["sweep", "--seeds", seeds, "--agents", agents];
    Ok(of_sweep(&run::program(root, &sim.to_string_lossy(), &args).stream()?))
}

/// Parses a summary such as `200 seeds, 1 failed`, counting each seed as a test.
fn of_sweep(ended: &Completion) -> Tally {
    let counted = ended.lines.iter().find_map(|line| {
        let (seeds, failed) = line.strip_suffix(" failed")?.split_once(" seeds, ")?;
        let (seeds, failed): (usize, usize) = (seeds.parse().ok()?, failed.parse().ok()?);
        Some(Tally { passed: seeds.checked_sub(failed)?, failed, ..Tally::default() })
    });
    match counted {
        Some(tally) if ended.success == (tally.failed == 0) && tally != Tally::default() => tally,
        _ => Tally::one(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sweeps_own_count_is_taken_when_it_agrees_with_its_exit() {
        let ended = |success, line: &str| Completion { success, lines: vec![line.into()] };
        let counted = Tally { passed: 199, failed: 1, ..Tally::default() };
        assert_eq!(of_sweep(&ended(false, "200 seeds, 1 failed")), counted);
        assert_eq!(of_sweep(&ended(true, "200 seeds, 1 failed")), Tally::one(false));
        assert_eq!(of_sweep(&ended(true, "0 seeds, 0 failed")), Tally::one(false), "nothing ran");
        assert_eq!(of_sweep(&ended(false, "error: no such scenario")), Tally::one(false));
    }
}
