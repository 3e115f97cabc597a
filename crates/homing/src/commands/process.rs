//! Reads facts about other processes: from `/proc` on Linux, and with `ps` elsewhere.

mod ps;

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::{fmt, fs};

use homing_api::agent::Info;
use nix::errno::Errno;

/// Whether the facts are files, which are cheap to read often.
pub(super) const HAS_FILES: bool = cfg!(target_os = "linux");

/// Returns the path of one of the files that describe a process on Linux.
pub(super) fn file(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

/// Returns a path that runs this process's program even after its file was removed.
pub(super) fn own_image() -> Option<PathBuf> {
    HAS_FILES.then(|| "/proc/self/exe".into())
}

/// Returns the words of a process's command line, if they can be read.
pub(super) fn arguments(pid: u32) -> Option<Vec<String>> {
    if !HAS_FILES {
        return ps::arguments(pid);
    }
    let line = fs::read(file(pid, "cmdline")).ok()?;
    Some(String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect())
}

/// Returns whether the daemon is known to have been started without `flag`.
pub(super) fn lacks_flag(daemon: &Info, flag: &str) -> bool {
    arguments(daemon.pid).is_some_and(|words| !words.iter().any(|word| word == flag))
}

/// A running process. The start time tells it from a later one with the same ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: u32,
    start: String,
}

impl Process {
    /// Returns `None` if the process has ended, even if its parent has not yet waited for it.
    pub(super) fn find(pid: u32) -> io::Result<Option<Self>> {
        let start = if HAS_FILES { start_ticks(pid) } else { ps::start_time(pid) };
        Ok(start?.map(|start| Self { pid, start }))
    }
}

fn start_ticks(pid: u32) -> io::Result<Option<String>> {
    let stat = match fs::read(file(pid, "stat")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.raw_os_error() == Some(Errno::ESRCH as i32) => return Ok(None),
        stat => String::from_utf8_lossy_owned(stat?),
    };
    // proc_pid_stat(5): the name, in brackets, is field 2, the state 3 and the start time 22.
    let mut fields = stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace();
    let is_running = !matches!(fields.next(), Some("Z" | "X"));
    Ok(fields.nth(18).filter(|_| is_running).map(str::to_owned))
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.pid, self.start)
    }
}
