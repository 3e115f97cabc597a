//! Records the stages of a run, and prints their times and the total.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::output::{self, say};
use crate::tally::Tally;
use crate::times::{self, Time};
use crate::{failures, run};

/// The beginnings of the only skips that CI accepts. Nothing installs what these need.
const EXPECTED_SKIPS: [&str; 5] = [
    // The comparison with boxo needs a program that is built by hand.
    "boxo:",
    // Recorded evidence from vendors is not in the repository.
    "attestation samples:",
    // Only root can install its tools, or allow user namespaces.
    "lab without root:",
    // Containers often forbid the system calls that the emulation uses.
    "macOS rules:",
    // It needs micromamba, and a model that has to be downloaded.
    "llama-server:",
];

/// How many of the slowest tests the summary lists.
const SLOWEST: usize = 20;

/// The stages of one run.
pub struct Report {
    began: Instant,
    parts: Vec<Part>,
    /// How many Rust tests are left to `--all`.
    deferred_tests: usize,
    deferred_stages: Vec<String>,
}

struct Part {
    name: String,
    tally: Tally,
    began: Instant,
    took: Duration,
    cpu: Duration,
    /// Why the stage failed, as far as that is known.
    causes: Vec<String>,
    times: Vec<Time>,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            parts: Vec::new(),
            deferred_tests: 0,
            deferred_stages: Vec::new(),
        }
    }
}

impl Report {
    /// Runs and records one stage. An error counts as one failure.
    pub fn part(&mut self, name: &str, work: impl FnOnce() -> Result<Tally>) {
        output::line(&heading(name));
        let began = Instant::now();
        let cpu_before = run::cpu_time();
        let (tally, causes) = match work() {
            Ok(tally) => (tally, Vec::new()),
            Err(error) => (Tally::one(false), vec![format!("{error:#}")]),
        };
        let took = began.elapsed();
        let cpu = run::cpu_time() - cpu_before;
        self.parts.push(Part {
            name: name.into(),
            tally,
            began,
            took,
            cpu,
            causes,
            times: Vec::new(),
        });
    }

    /// Counts one stage that cannot run on this machine.
    pub fn skip(&mut self, name: &str, reason: &str) {
        self.part(name, || {
            say!("skipped: {reason}");
            Ok(Tally { skipped: vec![format!("{name}: {reason}")], ..Tally::default() })
        });
    }

    /// Counts Rust tests that are left to `--all`.
    pub fn defer_tests(&mut self, count: usize) {
        self.deferred_tests += count;
    }

    /// Names a stage that is left to `--all`.
    pub fn defer_stage(&mut self, name: &str) {
        self.deferred_stages.push(name.into());
    }

    /// Keeps the times of the tests in `log`, and what it says about each failed stage.
    pub fn read_log(&mut self, mut log: &str) {
        // Going backwards, each stage's output ends where the rest of the log does.
        for part in self.parts.iter_mut().rev() {
            let heading = heading(&part.name) + "\n";
            let Some((earlier, output)) = log.rsplit_once(&heading) else { continue };
            log = earlier;
            part.times = times::read(output);
            if part.tally.failed > 0 {
                part.causes.extend(failures::excerpt(output));
            }
        }
    }

    /// Returns a line with the time of each test, slowest first.
    pub fn times(&self) -> Vec<String> {
        let mut times = Vec::new();
        for part in &self.parts {
            times.extend(part.times.iter().map(|(test, seconds)| (seconds, &part.name, test)));
        }
        times.sort_by(|a, b| b.0.total_cmp(a.0));
        times
            .iter()
            .map(|(seconds, stage, test)| format!("{seconds:>7.2} s  {stage}  {test}"))
            .collect()
    }

    /// Adds the stages of a job.
    pub fn append(&mut self, other: Self) {
        self.parts.extend(other.parts);
        self.deferred_tests += other.deferred_tests;
        self.deferred_stages.extend(other.deferred_stages);
    }

    /// Returns whether a stage has failed so far.
    pub fn has_failure(&self) -> bool {
        self.total(false).failed > 0
    }

    /// Sums the stages. With `is_ci`, an unexpected skip counts as a failure.
    pub fn total(&self, is_ci: bool) -> Tally {
        let mut sum = Tally::default();
        for part in &self.parts {
            sum += part.counted(is_ci);
        }
        sum
    }

    /// Prints each stage and the total, and returns whether nothing failed.
    pub fn finish(mut self) -> bool {
        let is_ci = std::env::var_os("CI").is_some_and(|ci| !ci.is_empty() && ci != "false");
        self.parts.sort_by_key(|part| part.began);
        let times = self.times();
        if !times.is_empty() {
            println!("\n== slowest tests\n{}", times[..times.len().min(SLOWEST)].join("\n"));
        }
        println!("\n== summary\n{:<37} {:>7} {:>7} {:>7}", "stage", "start", "time", "CPU");
        // A test program without tests is not worth a line.
        let is_empty = |part: &&Part| part.tally == Tally::default() && part.took.as_secs() == 0;
        for part in self.parts.iter().filter(|part| !is_empty(part)) {
            let tally = part.counted(is_ci);
            let times = [part.began - self.began, part.took, part.cpu];
            let times = times.map(|time| format!("{:>5.0} s", time.as_secs_f32())).join(" ");
            let verdict = if tally.failed > 0 { "FAILED" } else { "ok" };
            println!("{:<30} {verdict:<6} {times}  {tally}", part.name);
            tally.skipped.iter().for_each(|skip| println!("  skipped {skip}"));
        }
        for line in self.deferred().into_iter().chain(self.failures(is_ci)) {
            println!("{line}");
        }
        let cpu: Duration = self.parts.iter().map(|part| part.cpu).sum();
        let [took, cpu] = [self.began.elapsed(), cpu].map(|time| time.as_secs_f32() / 60.0);
        let sum = self.total(is_ci);
        println!("finished in {took:.1} minutes, using {cpu:.1} CPU-minutes\n{sum}");
        sum.failed == 0
    }

    /// Says what `--all` would add, if anything.
    fn deferred(&self) -> Option<String> {
        let tests =
            (self.deferred_tests > 0).then(|| format!("{} Rust tests", self.deferred_tests));
        let all: Vec<_> = tests.into_iter().chain(self.deferred_stages.clone()).collect();
        (!all.is_empty()).then(|| format!("deferred to --all: {}", all.join(", ")))
    }

    /// Lists the failed stages, each followed by its causes.
    fn failures(&self, is_ci: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for part in self.parts.iter().filter(|part| part.counted(is_ci).failed > 0) {
            lines.push(format!("failed: {}", part.name));
            lines.extend(part.causes.iter().map(|cause| format!("  {cause}")));
            let (_, refused) = part.skips(is_ci);
            lines.extend(refused.iter().map(|skip| format!("  CI must not skip {skip}")));
        }
        lines
    }
}

impl Part {
    fn counted(&self, is_ci: bool) -> Tally {
        let (skipped, refused) = self.skips(is_ci);
        Tally { passed: self.tally.passed, failed: self.tally.failed + refused.len(), skipped }
    }

    /// Returns the skips that are accepted, and those that count as failures.
    fn skips(&self, is_ci: bool) -> (Vec<String>, Vec<String>) {
        self.tally.skipped.iter().cloned().partition(|skip| !is_ci || is_expected(skip))
    }
}

fn heading(name: &str) -> String {
    format!("\n== {name}")
}

fn is_expected(skip: &str) -> bool {
    EXPECTED_SKIPS.iter().any(|expected| skip.starts_with(expected))
        || (!cfg!(target_os = "linux") && skip.contains("needs Linux"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_ci_only_the_expected_skips_are_not_failures() {
        let mut report = Report::default();
        report.skip("boxo", "it is not installed");
        report.skip("browser tests", "chromium is not installed");
        assert_eq!(report.total(false).to_string(), "0 passed, 0 failed, 2 skipped");
        assert_eq!(report.total(true).to_string(), "0 passed, 1 failed, 1 skipped");
        let named = "  CI must not skip browser tests: chromium is not installed";
        assert_eq!(report.failures(true), ["failed: browser tests", named]);
    }

    #[test]
    fn a_failed_stage_is_listed_with_its_own_output() {
        let mut report = Report::default();
        report.part("a", || Ok(Tally::one(true)));
        report.part("b", || Ok(Tally::one(false)));
        report.part("c", || Ok(Tally::one(true)));
        report.read_log("\n== a\nerror: early\n\n== b\ntest x ... FAILED\n\n== c\nerror: late\n");
        assert_eq!(report.failures(false), ["failed: b", "  test x ... FAILED"]);
    }

    #[test]
    fn the_summary_has_the_slowest_tests_and_what_was_deferred() {
        let mut report = Report::default();
        report.part("a", || Ok(Tally::one(true)));
        report.read_log("\n== a\ntest x ... ok <2.0s>\ntest y ... ok <10.0s>\n");
        assert_eq!(report.times(), ["  10.00 s  a  y", "   2.00 s  a  x"]);
        assert_eq!(report.deferred(), None);
        report.defer_tests(3);
        report.defer_stage("sweep");
        assert_eq!(report.deferred().unwrap(), "deferred to --all: 3 Rust tests, sweep");
    }
}
