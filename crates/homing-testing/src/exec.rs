//! Child processes with time limits, so that none can hang a test.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::polling::WAIT_LIMIT;

/// The interval for polling a child process.
const POLL: Duration = Duration::from_millis(2);

/// How long after its time limit a child's output may still arrive. Its own children can keep the
/// pipes open for ever.
const OUTPUT_GRACE: Duration = Duration::from_secs(5);
/// The lines that a failure message quotes from each end of an output.
const QUOTED_LINES: usize = 3;

/// The result of a child process.
#[derive(Clone, Debug)]
pub struct Finished {
    /// The exit code, or `None` if a signal killed it, including on timeout.
    pub code: Option<i32>,
    /// Everything it wrote to stdout.
    pub stdout: String,
    /// Everything it wrote to stderr.
    pub stderr: String,
    /// From spawn to exit.
    pub elapsed: Duration,
    /// Whether it timed out and was killed.
    pub timed_out: bool,
}

impl Finished {
    /// Returns whether it exited with code 0.
    #[must_use]
    pub fn ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Describes how it ended, with the first and last lines of stderr, or else of stdout.
    #[must_use]
    pub fn describe(&self) -> String {
        let output = if self.stderr.trim().is_empty() { &self.stdout } else { &self.stderr };
        let mut lines: Vec<_> =
            output.lines().filter(|line| line.contains(char::is_alphanumeric)).collect();
        if lines.len() > 2 * QUOTED_LINES {
            lines.drain(QUOTED_LINES..lines.len() - QUOTED_LINES);
        }
        let end = match self.code {
            Some(code) => format!("exit {code}"),
            None if self.timed_out => "timed out".to_owned(),
            None => "killed".to_owned(),
        };
        format!("{end} after {:.1?}\n{}", self.elapsed, lines.join("\n"))
    }
}

/// Runs `command` to completion, or kills it after `limit`.
///
/// # Errors
/// When it cannot be started. A failing exit code is not an error.
pub fn run(mut command: Command, input: &str, limit: Duration) -> Result<Finished> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let started = Instant::now();
    let mut child = command.spawn().with_context(|| format!("starting {command:?}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A child may close its input without reading it.
        let _ = stdin.write_all(input.as_bytes());
    }
    let stdout = drain(child.stdout.take());
    let stderr = drain(child.stderr.take());
    let (code, timed_out) = wait(&mut child, started + limit)?;
    let elapsed = started.elapsed();
    let deadline = started + limit.max(elapsed) + OUTPUT_GRACE;
    let (stdout, stderr) = (collect(&stdout, deadline), collect(&stderr, deadline));
    Ok(Finished { code, stdout, stderr, elapsed, timed_out })
}

/// Like [`run`] for set-up commands that must succeed.
///
/// # Errors
/// When it cannot be started or does not exit with 0; the error includes its stderr.
pub fn must(command: Command, input: &str) -> Result<String> {
    let shown = format!("{command:?}");
    let finished = run(command, input, WAIT_LIMIT)?;
    if !finished.ok() {
        bail!("{shown}: exit {:?}: {}\n{input}", finished.code, finished.stderr.trim());
    }
    Ok(finished.stdout)
}

/// Waits for a child until `deadline`, then kills it. Returns its code and whether it was killed.
fn wait(child: &mut Child, deadline: Instant) -> Result<(Option<i32>, bool)> {
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok((status.code(), false));
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            return Ok((None, true));
        }
        thread::sleep(POLL);
    }
}

/// Drains a pipe in the background, so that the child never blocks on output.
fn drain(pipe: Option<impl Read + Send + 'static>) -> Receiver<Vec<u8>> {
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let Some(mut pipe) = pipe else { return };
        let mut buffer = [0; 8_192];
        while let Ok(count @ 1..) = pipe.read(&mut buffer) {
            let _ = sender.send(buffer[..count].to_vec());
        }
    });
    chunks
}

/// Returns what a pipe delivers until it closes or `deadline` passes.
fn collect(chunks: &Receiver<Vec<u8>>, deadline: Instant) -> String {
    let next = || chunks.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
    let bytes: Vec<u8> = std::iter::from_fn(next).flatten().collect();
    String::from_utf8_lossy_owned(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_described_with_both_ends_of_stderr() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo out; seq 9 >&2; exit 3"]);
        let text = run(command, "", WAIT_LIMIT).unwrap().describe();
        assert!(
            text.starts_with("exit 3 after ") && text.ends_with("s\n1\n2\n3\n7\n8\n9"),
            "{text}"
        );
    }
}
