//! Child processes with time limits, so that none can hang a test.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use homing_testing::WAIT_LIMIT;

/// The interval for polling a child process.
const POLL: Duration = Duration::from_millis(2);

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
    let stdout = stdout.join().unwrap_or_default();
    let stderr = stderr.join().unwrap_or_default();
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
fn drain(pipe: Option<impl Read + Send + 'static>) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            let _ = pipe.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
