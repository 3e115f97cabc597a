//! Reads how long each test took from a stage's output.

/// A test's name, and its seconds by the clock.
pub type Time = (String, f32);

/// Understands libtest, the lab, Go, pytest and Node.
pub fn read(output: &str) -> Vec<Time> {
    let mut times = Vec::new();
    // What a test's programs print can come between its name and its result.
    let mut started = None;
    for line in output.lines() {
        if let Some((name, _)) = line.strip_prefix("test ").and_then(|l| l.split_once(" ... ")) {
            started = Some(name);
        }
        let libtest = ending(line, " <", "s>").and_then(|(_, time)| Some((started.take()?, time)));
        let time = libtest.or_else(|| of_go(line)).or_else(|| of_pytest(line));
        let time = time.or_else(|| of_node(line));
        times.extend(time.map(|(name, seconds)| (name.to_owned(), seconds)));
    }
    times
}

fn of_go(line: &str) -> Option<(&str, f32)> {
    let (_verdict, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
    ending(rest, " (", "s)")
}

fn of_pytest(line: &str) -> Option<(&str, f32)> {
    let (seconds, name) = line.split_once("s call ")?;
    Some((name.trim(), seconds.parse().ok()?))
}

fn of_node(line: &str) -> Option<(&str, f32)> {
    let (name, ms) = ending(line.trim_start().strip_prefix(['✔', '✖'])?, " (", "ms)")?;
    Some((name.trim(), ms / 1_000.0))
}

/// Splits a line that ends with a number between `open` and `close`.
fn ending<'a>(line: &'a str, open: &str, close: &str) -> Option<(&'a str, f32)> {
    let (start, number) = line.strip_suffix(close)?.rsplit_once(open)?;
    Some((start, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_every_runner_are_read() {
        for output in [
            "test a ... ok <1.500s>\ntest result: ok. 1 passed; finished in 1.50s",
            "test a ... noise\nFAILED <1.500s>",
            "=== RUN a\n    --- PASS: a (1.50s)",
            "2.00s setup    a\n1.50s call     a",
            "✔ a (1500ms)",
        ] {
            assert_eq!(read(output), [("a".to_owned(), 1.5)], "{output}");
        }
    }
}
