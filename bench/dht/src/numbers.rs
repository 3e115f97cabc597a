//! Resource counters and summary statistics.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::time::{ClockId, clock_gettime};

/// A snapshot of the process's resource counters.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    at: std::time::Instant,
    cpu: Duration,
    datagrams: u64,
}

/// Resources used over an interval.
#[derive(Clone, Copy, Debug)]
pub struct ResourceUsage {
    pub wall: Duration,
    pub cpu: Duration,
    pub datagrams: u64,
}

impl Meter {
    pub fn read() -> Result<Self> {
        let cpu = Duration::from(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID)?);
        Ok(Self { at: std::time::Instant::now(), cpu, datagrams: datagrams()? })
    }

    /// Returns the usage since this snapshot.
    pub fn used(self) -> Result<ResourceUsage> {
        let now = Self::read()?;
        Ok(ResourceUsage {
            wall: now.at - self.at,
            cpu: now.cpu.saturating_sub(self.cpu),
            datagrams: now.datagrams - self.datagrams,
        })
    }
}

/// Returns the number of UDP datagrams sent in this network namespace.
fn datagrams() -> Result<u64> {
    let text = std::fs::read_to_string("/proc/self/net/snmp")?;
    let mut rows = text.lines().filter_map(|l| l.strip_prefix("Udp: "));
    let (names, values) = (rows.next().context("Udp names")?, rows.next().context("Udp values")?);
    let at = names.split(' ').position(|n| n == "OutDatagrams").context("OutDatagrams")?;
    Ok(values.split(' ').nth(at).context("a value")?.parse()?)
}

/// Returns this process's resident memory in bytes.
pub fn resident() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).context("no VmRSS")?;
    let kib: u64 = line.split_whitespace().nth(1).context("expected a number")?.parse()?;
    Ok(kib * 1_024)
}

/// Returns the median, or NaN if there are no values.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Formats a number with a precision suited to its size.
pub fn short(value: f64) -> String {
    match value.abs() {
        _ if value.is_nan() => "–".to_owned(),
        v if v < 1.0 => format!("{value:.2}"),
        v if v < 100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}
