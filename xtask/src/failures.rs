//! Picks the lines that say what failed and why from a stage's output.
//!
//! The summary repeats them, because a CI service may keep only the end of a long log.

/// What marks a failure in the output of the test runners, the compilers and the sweep.
const MARKS: [&str; 10] = [
    "FAILED",
    " panicked at ",
    "  left: ",
    "_test.go:",
    "--- FAIL",
    "✖ ",
    "error: ",
    "error[",
    "Error: ",
    "reproduce: ",
];
/// How the lines begin with which a lab scenario or a guide describes its failure.
const DESCRIPTION: &str = "  | ";
const LINES_MAX: usize = 18;
const CHARS_MAX: usize = 240;

/// Returns the first marked lines, each with the next one unless that reports a success, and the
/// descriptions of failures.
pub fn excerpt(log: &str) -> Vec<String> {
    let is_marked = |line: &str| MARKS.iter().any(|mark| line.contains(mark));
    let is_success =
        |line: &str| line.contains("... ok") || line.contains('✔') || line.starts_with("===");
    let lines = log.lines().zip(std::iter::once("").chain(log.lines()));
    lines
        .filter(|(line, previous)| {
            line.starts_with(DESCRIPTION)
                || is_marked(line)
                || (is_marked(previous) && !is_success(line))
        })
        .map(|(line, _)| shorten(line.trim()))
        .filter(|line| !line.is_empty())
        .take(LINES_MAX)
        .collect()
}

/// Cuts the middle out of a long line, because a cause often follows a long command.
fn shorten(line: &str) -> String {
    let mut chars: Vec<char> = line.chars().collect();
    if chars.len() > CHARS_MAX {
        let start = CHARS_MAX / 3;
        chars.drain(start..start + chars.len() - CHARS_MAX);
        chars[start] = '…';
    }
    chars.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_runner_is_quoted_with_the_test_and_the_cause() {
        let libtest =
            "test a ... FAILED\ntest b ... ok\n\nthread 'a' panicked at a.rs:1:1:\n1 != 2\nnote";
        let quoted = ["test a ... FAILED", "thread 'a' panicked at a.rs:1:1:", "1 != 2"];
        assert_eq!(excerpt(libtest), quoted);
        assert_eq!(excerpt("  left: 1\n right: 2\nnote"), ["left: 1", "right: 2"]);
        let lab = "test a ... FAILED\n  | no path\n  | log of a\ntest b ... ok <1.000s>";
        assert_eq!(excerpt(lab), ["test a ... FAILED", "| no path", "| log of a"]);
        let go = "=== RUN A\n    a_test.go:7: got 1\n--- FAIL: A (0.0s)\n=== RUN B";
        assert_eq!(excerpt(go), ["a_test.go:7: got 1", "--- FAIL: A (0.0s)"]);
        let node = "✔ a (1ms)\n✖ b (2ms)\n  waiting for text\n✔ c (1ms)";
        assert_eq!(excerpt(node), ["✖ b (2ms)", "waiting for text"]);
    }

    #[test]
    fn the_excerpt_is_short() {
        let quoted = excerpt(&format!("FAILED {}: why\n", "é".repeat(1_000)).repeat(100));
        assert_eq!((quoted.len(), quoted[0].chars().count()), (LINES_MAX, CHARS_MAX));
        assert!(quoted[0].starts_with("FAILED") && quoted[0].ends_with(": why"));
    }
}
