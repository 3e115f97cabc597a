//! Picks the lines that say what failed and why from a stage's output.
//!
//! The summary repeats them, because a CI service may keep only the end of a long log.

/// What marks a failure in the output of libtest, the lab, pytest, Go, Node and the compilers.
const MARKS: [&str; 8] =
    ["FAILED", " panicked at ", "_test.go:", "--- FAIL", "✖ ", "error: ", "error[", "Error: "];
const LINES_MAX: usize = 10;
const CHARS_MAX: usize = 300;

/// Returns the first marked lines, each with the next one unless that reports a success.
pub fn excerpt(log: &str) -> Vec<String> {
    let is_marked = |line: &str| MARKS.iter().any(|mark| line.contains(mark));
    let is_success =
        |line: &str| line.contains("... ok") || line.contains('✔') || line.starts_with("===");
    let lines = log.lines().zip(std::iter::once("").chain(log.lines()));
    lines
        .filter(|(line, previous)| is_marked(line) || (is_marked(previous) && !is_success(line)))
        .map(|(line, _)| line.trim().chars().take(CHARS_MAX).collect::<String>())
        .filter(|line| !line.is_empty())
        .take(LINES_MAX)
        .collect()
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
        let lab = "scenario a ... FAILED (3.0 s)\n  no direct path\nscenario b ... ok (1.0 s)";
        assert_eq!(excerpt(lab), ["scenario a ... FAILED (3.0 s)", "no direct path"]);
        let go = "=== RUN A\n    a_test.go:7: got 1\n--- FAIL: A (0.0s)\n=== RUN B";
        assert_eq!(excerpt(go), ["a_test.go:7: got 1", "--- FAIL: A (0.0s)"]);
        let node = "✔ a (1ms)\n✖ b (2ms)\n  waiting for text\n✔ c (1ms)";
        assert_eq!(excerpt(node), ["✖ b (2ms)", "waiting for text"]);
    }

    #[test]
    fn the_excerpt_is_short() {
        let quoted = excerpt(&format!("FAILED {}\n", "é".repeat(1_000)).repeat(100));
        assert_eq!((quoted.len(), quoted[0].chars().count()), (LINES_MAX, CHARS_MAX));
    }
}
