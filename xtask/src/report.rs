//! Records the stages of a run, and prints their times and the total.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::output::say;
use crate::run;
use crate::tally::Tally;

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
    error: String,
}

impl Default for Report {
    fn default() -> Self {
        Self { began: Instant::now(), parts: Vec::new() }
    }
}

impl Report {
    /// Runs and records one stage. An error counts as one failure.
    pub fn part(&mut self, name: &str, work: impl FnOnce() -> Result<Tally>) {
        say!("\n== {name}");
        let (began, cpu_before) = (Instant::now(), run::cpu_time());
        let (tally, error) = match work() {
            Ok(tally) => (tally, String::new()),
            Err(error) => (Tally::one(false), format!("{error:#}")),
        };
        let (took, cpu) = (began.elapsed(), run::cpu_time() - cpu_before);
        self.parts.push(Part { name: name.into(), tally, began, took, cpu, error });
    }

    /// Counts one stage that cannot run on this machine.
    pub fn skip(&mut self, name: &str, reason: &str) {
        self.part(name, || {
            say!("skipped: {reason}");
            Ok(Tally { skipped: vec![format!("{name}: {reason}")], ..Tally::default() })
        });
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
            let Part { name, error, .. } = part;
            let tally = part.counted(is_ci);
            let times = [part.began - self.began, part.took, part.cpu];
            let times = times.map(|time| format!("{:>5.0} s", time.as_secs_f32())).join(" ");
            let verdict = if tally.failed > 0 { "FAILED" } else { "ok" };
            let line = format!("{name:<30} {verdict:<6} {times}  {tally}");
            println!("{}", format!("{line}  {error}").trim_end());
            for skip in &part.tally.skipped {
                let label =
                    if is_ci && !is_expected(skip) { "CI must not skip" } else { "skipped" };
                println!("  {label} {skip}");
            }
        }
        let cpu: Duration = self.parts.iter().map(|part| part.cpu).sum();
        let [took, cpu] = [self.began.elapsed(), cpu].map(|time| time.as_secs_f32() / 60.0);
        let sum = self.total(is_ci);
        println!("finished in {took:.1} minutes, using {cpu:.1} CPU-minutes\n{sum}");
        sum.failed == 0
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
    }
}
