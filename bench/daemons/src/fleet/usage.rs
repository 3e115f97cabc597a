//! Reads what daemons have used: from the kernel, which does not wake them, or from their metrics.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Instant;

use anyhow::{Context, Result};
use homing_testing::daemon::Daemon;

use super::network::{self, Host, Traffic};
use crate::process::cpu_seconds;

/// The most by which a process's CPU time in ticks is rounded down: one user and one system tick.
const ROUNDING_SECONDS: f64 = 0.02;

/// A daemon's counters at one moment.
pub struct Counters {
    at: Instant,
    traffic: Traffic,
    thread_ns: BTreeMap<OsString, u64>,
    process_seconds: f64,
    written_bytes: u64,
}

/// What a daemon used between two readings.
pub struct Usage {
    pub seconds: f64,
    pub received_kb: f64,
    pub sent_kb: f64,
    pub cpu_seconds: f64,
    pub written_kb: f64,
}

/// Measures what one daemon uses from a moment on.
pub struct Meter<'a> {
    daemon: (&'a Daemon, &'a Host),
    before: Vec<Counters>,
}

impl<'a> Meter<'a> {
    pub fn start(daemon: &'a Daemon, host: &'a Host) -> Result<Self> {
        Ok(Self { daemon: (daemon, host), before: read(&[(daemon, host)])? })
    }

    pub fn read(&self) -> Result<Usage> {
        Ok(since(&[self.daemon], &self.before)?.remove(0))
    }
}

/// A daemon's own counters at one moment.
pub struct Metrics(String);

impl Metrics {
    pub fn of(daemon: &Daemon) -> Result<Self> {
        daemon.request("/v1/metrics", None).map(Self)
    }

    /// Adds up the samples of `homing_NAME`, whatever their labels.
    pub fn sum(&self, name: &str) -> f64 {
        let value = |line: &str| {
            let rest = line.strip_prefix("homing_")?.strip_prefix(name)?;
            rest.strip_prefix([' ', '{'])?.rsplit(' ').next()?.parse::<f64>().ok()
        };
        self.0.lines().filter_map(value).sum()
    }
}

/// Reads the counters of several daemons.
pub fn read(daemons: &[(&Daemon, &Host)]) -> Result<Vec<Counters>> {
    let (at, traffic) = (Instant::now(), network::traffic()?);
    let counters = |daemon: &Daemon, host: &Host| -> Result<Counters> {
        let pid = daemon.pid()?;
        let mut thread_ns = BTreeMap::new();
        for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
            // The thread may have ended since it was listed.
            let Ok(text) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
            thread_ns.insert(thread.file_name(), field(&text, "")?);
        }
        Ok(Counters {
            at,
            traffic: *traffic.get(&host.name).context("its interface is missing")?,
            thread_ns,
            process_seconds: cpu_seconds(daemon)?,
            written_bytes: field(&fs::read_to_string(format!("/proc/{pid}/io"))?, "write_bytes:")?,
        })
    };
    let each = daemons.iter().map(|(daemon, host)| {
        counters(daemon, host).with_context(|| format!("measuring {}", host.name))
    });
    each.collect()
}

/// Returns what each daemon has used since `before` was read.
pub fn since(daemons: &[(&Daemon, &Host)], before: &[Counters]) -> Result<Vec<Usage>> {
    Ok(read(daemons)?.iter().zip(before).map(|(now, before)| now.since(before)).collect())
}

/// Returns the resident memory that a daemon shares with no other process.
pub fn private_mb(daemon: &Daemon) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", daemon.pid()?));
    let text = text.with_context(|| format!("a daemon has exited\n{}", daemon.log_tail()))?;
    let kib = field(&text, "Private_Clean:")? + field(&text, "Private_Dirty:")?;
    Ok(kib as f64 * 1_024.0 / 1e6)
}

impl Counters {
    fn since(&self, before: &Self) -> Usage {
        let earlier = |id| before.thread_ns.get(id).copied().unwrap_or_default();
        let ns: u64 = self.thread_ns.iter().map(|(id, ns)| ns.saturating_sub(earlier(id))).sum();
        // Threads that have ended are counted only in the coarser time of the process.
        let at_least = self.process_seconds - before.process_seconds - ROUNDING_SECONDS;
        Usage {
            seconds: (self.at - before.at).as_secs_f64(),
            received_kb: (self.traffic.received - before.traffic.received) as f64 / 1e3,
            sent_kb: (self.traffic.sent - before.traffic.sent) as f64 / 1e3,
            cpu_seconds: (ns as f64 / 1e9).max(at_least),
            written_kb: (self.written_bytes - before.written_bytes) as f64 / 1e3,
        }
    }
}

impl Usage {
    pub fn wire_kb(&self) -> f64 {
        self.received_kb + self.sent_kb
    }
}

/// Returns the first number on the first line that starts with `label`.
fn field(text: &str, label: &str) -> Result<u64> {
    let number = text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next());
    Ok(number.with_context(|| format!("expected `{label}` and a number in {text}"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(threads: &[(&str, u64)], process_seconds: f64) -> Counters {
        Counters {
            at: Instant::now(),
            traffic: Traffic { received: 0, sent: 0 },
            thread_ns: threads.iter().map(|(id, ms)| (id.into(), ms * 1_000_000)).collect(),
            process_seconds,
            written_bytes: 0,
        }
    }

    #[test]
    fn a_metric_is_summed_over_its_labels_but_not_over_longer_names() {
        let text =
            "homing_links 3\nhoming_links_total 9\nhoming_in{a=\"b c\"} 1\nhoming_in{a=\"d\"} 4";
        let metrics = Metrics(text.to_owned());
        assert_eq!([metrics.sum("links"), metrics.sum("in")], [3.0, 5.0]);
    }

    #[test]
    fn a_thread_that_ends_neither_cancels_nor_hides_cpu_time() {
        let before = counters(&[("1", 100), ("2", 900)], 1.0);
        let ms = |after: Counters| (after.since(&before).cpu_seconds * 1e3).round();
        assert_eq!(ms(counters(&[("1", 103), ("3", 1)], 1.0)), 4.0);
        assert_eq!(ms(counters(&[("1", 103)], 1.5)), 480.0);
    }
}
