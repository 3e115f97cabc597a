//! Counts passed, failed and skipped tests.

use std::fmt;

use anyhow::{Result, ensure};

use crate::run::Completion;

/// Prefix of the line `SKIPPED: name: reason`, which turns a passing test into a skipped one.
pub const SKIP_MARK: &str = "SKIPPED:";

/// How many tests passed and failed, and which were skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: usize,
    pub failed: usize,
    /// The name of each and, if it is known, the reason.
    pub skipped: Vec<String>,
}

impl Tally {
    /// Counts a single check.
    pub fn one(good: bool) -> Self {
        Self { passed: usize::from(good), failed: usize::from(!good), ..Self::default() }
    }

    /// Sums the `test result:` lines, accounting for tests that skipped themselves.
    pub fn of_libtest(ended: &Completion) -> Self {
        let mut tally = Self::default();
        for line in &ended.lines {
            tally += of_result_line(line);
        }
        for (_, skip) in ended.lines.iter().filter_map(|line| line.split_once(SKIP_MARK)) {
            tally.passed = tally.passed.saturating_sub(1);
            tally.skipped.push(skip.trim().to_owned());
        }
        tally.or_failed(ended.success)
    }

    /// Counts the verdicts that `go test -v` prints.
    pub fn of_go(ended: &Completion) -> Self {
        let count = |mark| ended.lines.iter().filter(|l| l.trim_start().starts_with(mark)).count();
        let [passed, failed, skipped] = ["--- PASS", "--- FAIL", "--- SKIP"].map(count);
        Self { passed, failed, skipped: unnamed(skipped) }.or_failed(ended.success)
    }

    /// Reads pytest's last line, such as `1 failed, 5 passed, 2 errors in 3.2s`.
    pub fn of_pytest(ended: &Completion) -> Self {
        let words: Vec<_> = ended.lines.last().map_or("", String::as_str).split(' ').collect();
        let count = |verdict: &str| -> usize {
            let pair = words.windows(2).find(|pair| pair[1].starts_with(verdict));
            pair.and_then(|pair| pair[0].parse().ok()).unwrap_or(0)
        };
        let failed = count("failed") + count("error");
        Self { passed: count("passed"), failed, skipped: unnamed(count("skipped")) }
            .or_failed(ended.success)
    }

    /// Fails if no test ran, because the filter that selects them is then out of date.
    pub fn not_empty(self) -> Result<Self> {
        ensure!(self != Self::default(), "no test matched the filter");
        Ok(self)
    }

    /// A program that failed without naming a failed test counts as one failure.
    fn or_failed(mut self, success: bool) -> Self {
        if !success && self.failed == 0 {
            self.failed = 1;
        }
        self
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped.extend(other.skipped);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped.len())
    }
}

/// Describes skips that a test runner has only counted.
pub fn unnamed(count: usize) -> Vec<String> {
    vec!["a test; the output above says which and why".to_owned(); count]
}

/// `test result: ok. 5 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; …`
fn of_result_line(line: &str) -> Tally {
    let Some((_, counts)) = line.split_once("test result:") else { return Tally::default() };
    let count = |word: &str| {
        let before = counts.split(&[';', '.']).find_map(|part| part.trim().strip_suffix(word));
        before.and_then(|n| n.trim().parse().ok()).unwrap_or(0)
    };
    Tally { passed: count("passed"), failed: count("failed"), skipped: unnamed(count("ignored")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(success: bool, lines: &[&str]) -> Completion {
        Completion { success, lines: lines.iter().map(|l| (*l).into()).collect() }
    }

    #[test]
    fn result_lines_are_summed() {
        let run = ended(
            false,
            &[
                "test result: ok. 5 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.1s",
                "something else",
                "test result: FAILED. 2 passed; 3 failed; 0 ignored; 0 measured; 0 filtered out",
            ],
        );
        assert_eq!(Tally::of_libtest(&run), Tally { passed: 7, failed: 3, skipped: unnamed(1) });
    }

    #[test]
    fn a_test_that_says_it_skipped_did_not_pass() {
        let run = ended(
            true,
            &[
                "SKIPPED: symmetric NAT: no nft here",
                "test result: ok. 4 passed; 0 failed; 0 ignored",
            ],
        );
        assert_eq!(
            Tally::of_libtest(&run),
            Tally { passed: 3, failed: 0, skipped: vec!["symmetric NAT: no nft here".into()] }
        );
    }

    #[test]
    fn go_and_pytest_results_are_counted() {
        let expected = Tally { passed: 1, failed: 2, skipped: unnamed(1) };
        let go = ["--- FAIL: A", "    --- FAIL: A/b", "--- PASS: C", "--- SKIP: D", "FAIL"];
        assert_eq!(Tally::of_go(&ended(false, &go)), expected);
        let pytest = ["F.sE", "1 failed, 1 passed, 1 skipped, 3 warnings, 1 error in 2.1s"];
        assert_eq!(Tally::of_pytest(&ended(false, &pytest)), expected);
    }

    #[test]
    fn a_silent_crash_is_a_failure() {
        let run = ended(false, &["test result: ok. 4 passed; 0 failed; 0 ignored"]);
        assert_eq!(Tally::of_libtest(&run), Tally { passed: 4, failed: 1, skipped: unnamed(0) });
    }

    #[test]
    fn the_closing_line_is_plain() {
        let tally = Tally { passed: 1, failed: 2, skipped: unnamed(3) };
        assert_eq!(tally.to_string(), "1 passed, 2 failed, 3 skipped");
    }
}
