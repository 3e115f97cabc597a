//! Records the stages of a run, and prints their times and the total.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::output::{self, say};
use crate::tally::Tally;
use crate::{failures, run};

/// The beginnings of the only skips that CI accepts. Nothing installs what these need.
const EXPECTED_SKIPS: [&str; 3] = [
    // The comparison with boxo needs a program that is built by hand.
    "boxo:",
    // Compiling `cargo-deny` takes several minutes.
    "deny:",
    // Recorded evidence from vendors is not in the repository.
    "attestation samples:",
];

/// The stages of one run.
pub struct Report {
    began: Instant,
    parts: Vec<Part>,
}

struct Part {
    name: String,
    tally: Tally,
    began: Instant,
    took: Duration,
    cpu: Duration,
    /// Why the stage failed, as far as that is known.
    causes: Vec<String>,
}

impl Default for Report {
    fn default() -> Self {
        Self { began: Instant::now(), parts: Vec::new() }
    }
}

impl Report {
    /// Runs and records one stage. An error counts as one failure.
    pub fn part(&mut self, name: &str, work: impl FnOnce() -> Result<Tally>) {
        output::line(&heading(name));
        let (began, cpu_before) = (Instant::now(), run::cpu_time());
        let (tally, causes) = match work() {
            Ok(tally) => (tally, Vec::new()),
            Err(error) => (Tally::one(false), vec![format!("{error:#}")]),
        };
        let (took, cpu) = (began.elapsed(), run::cpu_time() - cpu_before);
        self.parts.push(Part { name: name.into(), tally, began, took, cpu, causes });
    }

    /// Counts one stage that cannot run on this machine.
    pub fn skip(&mut self, name: &str, reason: &str) {
        self.part(name, || {
            say!("skipped: {reason}");
            Ok(Tally { skipped: vec![format!("{name}: {reason}")], ..Tally::default() })
        });
    }

    /// Keeps what `log` says about each failed stage, for the summary.
    pub fn quote_failures(&mut self, log: &str) {
        for part in self.parts.iter_mut().filter(|part| part.tally.failed > 0) {
            let (_, output) = log.split_once(&heading(&part.name)).unwrap_or_default();
            part.causes.extend(failures::excerpt(output));
        }
    }

    /// Adds the stages of a job.
    pub fn append(&mut self, other: Self) {
        self.parts.extend(other.parts);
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
        self.failures(is_ci).iter().for_each(|line| println!("{line}"));
        let cpu: Duration = self.parts.iter().map(|part| part.cpu).sum();
        let [took, cpu] = [self.began.elapsed(), cpu].map(|time| time.as_secs_f32() / 60.0);
        let sum = self.total(is_ci);
        println!("finished in {took:.1} minutes, using {cpu:.1} CPU-minutes\n{sum}");
        sum.failed == 0
    }

    /// Lists the failed stages, each followed by its causes.
    fn failures(&self, is_ci: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for part in self.parts.iter().filter(|part| part.counted(is_ci).failed > 0) {
            lines.push(format!("failed: {}", part.name));
            lines.extend(part.causes.iter().map(|cause| format!("  {cause}")));
            let unexpected = part.tally.skipped.iter().filter(|skip| is_ci && !is_expected(skip));
            lines.extend(unexpected.map(|skip| format!("  CI must not skip {skip}")));
        }
        lines
    }
}

impl Part {
    fn counted(&self, is_ci: bool) -> Tally {
        let mut tally = self.tally.clone();
        tally.skipped.retain(|skip| !is_ci || is_expected(skip));
        tally.failed += self.tally.skipped.len() - tally.skipped.len();
        tally
    }
}

fn heading(name: &str) -> String {
    format!("\n== {name}")
}

fn is_expected(skip: &str) -> bool {
    EXPECTED_SKIPS.iter().any(|expected| skip.starts_with(expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_ci_only_the_expected_skips_are_not_failures() {
        let mut report = Report::default();
        report.skip("deny", "cargo-deny is not installed");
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
        report.quote_failures("\n== a\nerror: expected\n\n== b\ntest x ... FAILED\n");
        assert_eq!(report.failures(false), ["failed: b", "  test x ... FAILED"]);
    }
}
