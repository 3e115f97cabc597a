//! Reads CPU and memory usage from `/proc`.

use std::time::Instant;

/// Runs `work` and returns its CPU time in seconds, or the elapsed time if that is unavailable.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let (start, before) = (Instant::now(), thread_cpu_seconds());
    let result = work();
    let cpu = before.zip(thread_cpu_seconds()).map(|(before, after)| after - before);
    (result, cpu.unwrap_or_else(|| start.elapsed().as_secs_f64()))
}

fn thread_cpu_seconds() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanos: u64 = text.split_whitespace().next()?.parse().ok()?;
    Some(nanos as f64 / 1e9)
}

/// Returns the process's peak resident memory, or zero if unavailable.
pub(crate) fn memory_peak_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find(|l| l.starts_with("VmHWM:")).unwrap_or_default();
    line.split_whitespace().nth(1).and_then(|kb| kb.parse::<u64>().ok()).unwrap_or(0) * 1_024
}
