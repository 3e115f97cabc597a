//! Reads facts about other processes from `/proc`.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::{fmt, fs};

use homing_api::agent::Info;
use nix::errno::Errno;

/// Returns the path of one of the files that describe a process.
pub(super) fn file(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

/// Returns whether the daemon is known to have been started without `flag`.
pub(super) fn lacks_flag(daemon: &Info, flag: &str) -> bool {
    let line = fs::read(file(daemon.pid, "cmdline"));
    line.is_ok_and(|line| !line.split(|byte| *byte == 0).any(|word| word == flag.as_bytes()))
}

/// A running process. The start time tells it from a later one with the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: u32,
    start_ticks: u64,
}

impl Process {
    /// Returns `None` if the process has ended, even if its parent has not yet waited for it.
    pub(super) fn find(pid: u32) -> io::Result<Option<Self>> {
        let stat = match fs::read(file(pid, "stat")) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) if error.raw_os_error() == Some(Errno::ESRCH as i32) => return Ok(None),
            stat => String::from_utf8_lossy(&stat?).into_owned(),
        };
        // proc_pid_stat(5): the name, in brackets, is field 2, the state 3 and the start time 22.
        let mut fields = stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace();
        let is_running = !matches!(fields.next(), Some("Z" | "X"));
        let start_ticks = fields.nth(18).and_then(|ticks| ticks.parse().ok());
        Ok(start_ticks.filter(|_| is_running).map(|start_ticks| Self { pid, start_ticks }))
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.pid, self.start_ticks)
    }
}
