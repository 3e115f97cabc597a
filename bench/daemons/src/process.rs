//! Reads what a daemon's process has used from `/proc`.

use anyhow::{Context, Result};
use homing_testing::daemon::Daemon;

/// Returns resident memory in bytes (`VmRSS` of the daemon).
pub fn memory_bytes(daemon: &Daemon) -> Result<u64> {
    let pid = daemon.pid()?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).context("no VmRSS")?;
    let kib: u64 = line.split_whitespace().nth(1).context("expected a number")?.parse()?;
    Ok(kib * 1_024)
}

/// Returns the CPU time used in seconds (`utime` and `stime`; Linux counts in hundredths).
pub fn cpu_seconds(daemon: &Daemon) -> Result<f64> {
    let pid = daemon.pid()?;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(") ").context("no stat")?.1.split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|f| f.parse::<u64>().ok()).sum();
    Ok(ticks as f64 / 100.0)
}
