//! Orders the selected tests so that the processor stays busy and no daemon waits for it.

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::Result;

use super::areas::Stage;
use super::options::Options;
use super::selection::{Selection, Tests};
use super::{mac_rules, sweep};
use crate::ci::{self, Lints};
use crate::foreign::Tools;
use crate::jobs::{self, Job};
use crate::package::install_tests;
use crate::report::Report;
use crate::sdk::{self, Cases};
use crate::suites::{self, CLI, LAB, SIMULATIONS, Suite};
use crate::tally::Tally;
use crate::{console, system, typescript};

/// The packages whose tests only compute. Those of all others may wait for sockets.
const COMPUTING: [&str; 7] = [
    "homing-attest",
    "homing-audit-log",
    "homing-types",
    "homing-core",
    "homing-dht",
    "homing-gossip",
    "homing-sim",
];
/// How many tests of a networked suite run at once.
const THREADS: usize = 4;
/// The same for the lab, whose scenarios have more daemons.
const LAB_THREADS: usize = 3;
/// How many networked jobs run at once, and how many others.
const WIDTH: usize = 2;

/// What the build and the installations have produced.
#[derive(Default)]
pub struct Built {
    pub suites: Vec<(Suite, Tests)>,
    pub tools: Tools,
    /// The release binary. The path is empty if no selected test uses it.
    pub release: PathBuf,
}

pub struct Plan<'a> {
    pub root: &'a Path,
    pub options: Options,
    pub selection: Selection,
    pub built: Built,
}

impl Plan<'_> {
    /// Runs the networked tests at a high priority, so that computing does not delay their daemons.
    /// Lowering the priority of computing instead would starve it on a busy machine.
    pub fn run(&self, logs: &Path) -> Result<Report> {
        let binary = suites::debug_binary()?;
        let tools = self.tools_for_daemons(&binary);
        thread::scope(|scope| {
            let computing = scope.spawn(|| jobs::run(self.computing(), WIDTH, logs));
            let finish_computing = || computing.join().expect("a stage panicked");
            let has_priority = system::raise_priority(self.root);
            let mut report = jobs::run(self.networked(&binary, &tools), WIDTH, logs)?;
            if has_priority {
                report.append(jobs::run(self.timed(), 1, logs)?);
                report.append(finish_computing()?);
            } else {
                report.append(finish_computing()?);
                report.append(jobs::run(self.timed(), 1, logs)?);
            }
            Ok(report)
        })
    }

    /// Adds the binary to the tools, and a folder in memory for homes if there is one. A daemon
    /// waits for each write, and no priority gets it ahead of the other stages at the disk.
    fn tools_for_daemons(&self, binary: &Path) -> Tools {
        let mut tools = self.built.tools.clone();
        tools.extend(["HOMING_BIN", "HOMING_TEST_BINARY"].map(|name| (name, binary.into())));
        tools.extend(system::memory_dir().map(|folder| ("TMPDIR", folder.into())));
        tools
    }

    /// Lists the jobs that spend much of their time waiting for daemons.
    fn networked<'a>(&'a self, binary: &'a Path, tools: &'a Tools) -> Vec<Job<'a>> {
        let release = self.tools_for_daemons(&self.built.release);
        let mut first = Vec::new();
        let mut last = Vec::new();
        for (suite, tests) in &self.built.suites {
            // The lab and the command line take longest, so they start first.
            if suite.name == LAB {
                first.extend(self.lab(suite, &tests.on_debug, tools));
            } else if !COMPUTING.contains(&suite.package()) {
                let jobs = if suite.name == CLI { &mut first } else { &mut last };
                jobs.extend(libtest(suite, "", &tests.on_debug, tools, THREADS));
            }
            last.extend(libtest(suite, " release", &tests.on_release, &release, cores()));
        }
        first.into_iter().chain(self.networked_stages(binary, tools)).chain(last).collect()
    }

    /// Prepares the lab. Only the gate's scenarios can do without root, since others write to `/etc`.
    fn lab(&self, suite: &Suite, tests: &[String], tools: &Tools) -> Option<Job<'static>> {
        if system::is_root() || self.options.is_all || tests.is_empty() {
            return libtest(suite, "", tests, tools, LAB_THREADS);
        }
        match suite.in_user_namespace(self.root) {
            Some(suite) => libtest(&suite, "", tests, tools, LAB_THREADS),
            None => Some(Job::new(LAB, |report| {
                report.skip("lab without root", "it needs user namespaces, ip, nft and ping");
            })),
        }
    }

    fn networked_stages<'a>(&'a self, binary: &'a Path, tools: &'a Tools) -> Vec<Job<'a>> {
        let Self { root, selection, .. } = self;
        let mut jobs = Vec::new();
        if selection.has(Stage::Packages) {
            jobs.push(Job::new("packages", |report| install_tests::quick(root, binary, report)));
        }
        if selection.has(Stage::Sdks) || selection.has(Stage::SdkConformance) {
            let cases = if selection.has(Stage::Sdks) { Cases::All } else { Cases::Conformance };
            jobs.push(Job::new("Go SDK", move |report| {
                sdk::test_go(root, binary, tools, cases, report);
            }));
            jobs.push(Job::new("TypeScript SDK", move |report| {
                typescript::test(root, binary, tools, cases, report);
            }));
            jobs.push(Job::new("Python SDK", move |report| {
                sdk::test_python(root, binary, tools, cases, report);
            }));
        }
        if selection.has(Stage::MacRules)
            && cfg!(target_os = "linux")
            && let Some((suite, tests)) = self.built.suites.iter().find(|(it, _)| it.name == CLI)
        {
            let flows = suite.exactly(&mac_rules::flows(&tests.on_debug), tools, THREADS);
            jobs.push(Job::new("macOS rules", |report| {
                mac_rules::test(root, flows, tools, report)
            }));
        }
        // Chromium resets its threads to normal priority, so a busy neighbour would starve it.
        if selection.has(Stage::Browser) {
            jobs.push(Job::new("browser", |report| console::test(root, binary, report)));
        }
        jobs
    }

    /// Lists the jobs that keep a processor busy, longest first.
    fn computing(&self) -> Vec<Job<'_>> {
        let Self { root, options, selection, built } = self;
        let lints = if options.is_all { Lints::All } else { Lints::Gate };
        let mut jobs = vec![Job::new("cargo", move |report| {
            // These share cargo's lock, so they cannot overlap.
            if options.with_checks {
                ci::rust(root, lints, report);
            }
            if selection.has(Stage::DocTests) {
                report.part("doc tests", || {
                    Tally::of_libtest(&suites::doc_tests(root).stream()?).not_empty()
                });
            }
        })];
        if options.with_checks {
            jobs.push(Job::new("lints", move |report| ci::other_languages(root, lints, report)));
        }
        for (suite, tests) in &built.suites {
            if suite.name == SIMULATIONS && selection.has(Stage::Sweep) {
                jobs.insert(0, Job::new("simulator", |report| self.simulate(tests, report)));
            } else if COMPUTING.contains(&suite.package()) {
                jobs.extend(libtest(suite, "", &tests.on_debug, &built.tools, cores()));
            }
        }
        jobs
    }

    /// Runs the simulations and the sweep optimised, which makes them ten times as fast.
    fn simulate(&self, tests: &Tests, report: &mut Report) {
        let mut optimised = None;
        report.part("simulator build", || {
            optimised = Some(suites::build_simulator(self.root)?);
            Ok(Tally::default())
        });
        let Some(suite) = optimised else { return };
        let simulations = suite.exactly(&tests.on_debug, &self.built.tools, cores());
        report.part(SIMULATIONS, || Tally::of_libtest(&simulations.stream()?).not_empty());
        report.part("simulator sweep", || sweep::run(self.root));
    }

    /// Lists the tests of recovery times.
    fn timed(&self) -> Vec<Job<'_>> {
        let tools = self.tools_for_daemons(&self.built.release);
        let job = |(suite, tests): &(_, Tests)| libtest(suite, " timed", &tests.timed, &tools, 1);
        self.built.suites.iter().filter_map(job).collect()
    }
}

/// Prepares a job for some tests of a suite, unless there are none.
fn libtest(
    suite: &Suite,
    suffix: &str,
    tests: &[String],
    tools: &Tools,
    threads: usize,
) -> Option<Job<'static>> {
    if tests.is_empty() {
        return None;
    }
    let name = format!("{}{suffix}", suite.name);
    let run = suite.exactly(tests, tools, threads);
    Some(Job::new(&name.clone(), move |report| {
        report.part(&name, || Tally::of_libtest(&run.stream()?).not_empty());
    }))
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}
