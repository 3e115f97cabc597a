//! Asks `ps` about a process, with options that mean the same on macOS and Linux.

use std::io;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;

const PROGRAM: &str = "/bin/ps";

/// Returns the words of the command line. An argument with spaces counts as several.
pub(super) fn arguments(pid: u32) -> Option<Vec<String>> {
    // A name in brackets stands in for arguments that cannot be read.
    let is_real = |first: &String| !first.starts_with(['(', '[', '<']);
    columns(pid, &["args="]).ok().filter(|words| words.first().is_some_and(is_real))
}

/// Returns when a process started, or `None` if it has ended. A failure of `ps` is an error, so
/// that a daemon never stops, and deletes its temporary home, while its owner is running.
pub(super) fn start_time(pid: u32) -> io::Result<Option<String>> {
    let Ok(number @ 1..) = i32::try_from(pid) else { return Ok(None) };
    match columns(pid, &["state=", "lstart="])?.as_slice() {
        [state, ..] if state.starts_with('Z') => Ok(None),
        [_, start @ ..] if !start.is_empty() => Ok(Some(start.join(" "))),
        _ if kill(Pid::from_raw(number), None) == Err(Errno::ESRCH) => Ok(None),
        _ => Err(io::Error::other(format!("{PROGRAM} does not list process {pid}"))),
    }
}

/// Returns the words that `ps` prints, in a form that does not depend on the caller's settings.
fn columns(pid: u32, names: &[&str]) -> io::Result<Vec<String>> {
    let mut ps = Command::new(PROGRAM);
    ps.env_clear().env("TZ", "UTC0").args(["-ww", "-p", &pid.to_string()]);
    let output = ps.args(names.iter().flat_map(|name| ["-o", name])).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).split_whitespace().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[test]
    fn a_process_is_described_until_it_ends() {
        if !std::path::Path::new(PROGRAM).exists() {
            return homing_testing::skip("processes by ps", "ps is not installed");
        }
        let long = "x".repeat(500);
        let words = ["/bin/sh", "-c", "cat;:", &long, "--detached"];
        let mut shell = Command::new(words[0]);
        shell.args(&words[1..]).stdin(Stdio::piped()).stderr(Stdio::null());
        let mut child = shell.spawn().unwrap();
        let pid = child.id();
        homing_testing::until("it runs", || arguments(pid).is_some_and(|found| found == words));
        assert!(start_time(pid).unwrap().is_some());
        child.kill().unwrap();
        homing_testing::until("it is a zombie", || start_time(pid).unwrap().is_none());
        child.wait().unwrap();
        assert_eq!((start_time(pid).unwrap(), arguments(pid)), (None, None));
        assert_eq!([0, u32::MAX].map(|pid| start_time(pid).unwrap()), [None, None]);
    }
}
