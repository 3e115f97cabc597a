//! The steps that several benchmarks share.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_testing::daemon::Daemon;
use serde_json::Value;

/// Returns the binary to measure, which xtask names in `HOMING_BIN`.
pub fn binary() -> Result<PathBuf> {
    Ok(std::env::var_os("HOMING_BIN").context("HOMING_BIN must name the binary")?.into())
}

/// Runs a benchmark in a temporary directory whose path is short enough for Unix sockets.
pub fn in_scratch(measure: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let scratch = std::env::temp_dir().join(format!("hb-{}", std::process::id()));
    std::fs::create_dir_all(&scratch)?;
    let result = measure(&scratch);
    std::fs::remove_dir_all(&scratch)?;
    result
}

/// Returns the agent count from `HOMING_SWARM`, or the given default.
pub fn agents_or(usual: usize) -> Result<usize> {
    match std::env::var("HOMING_SWARM") {
        Ok(text) => text.parse().context("HOMING_SWARM must be a number"),
        Err(_) => Ok(usual),
    }
}

/// Starts a daemon on loopback, joins through the ticket `peer`, and returns `homing info`.
pub fn enter(daemon: &mut Daemon, peer: Option<&str>) -> Result<Value> {
    let mut flags = vec!["--listen", "127.0.0.1:0"];
    flags.extend(peer.iter().flat_map(|ticket| ["--peer", ticket]));
    daemon.start(&flags)?;
    daemon.json(&["info"])
}

/// Repeats a command until it succeeds. The pause stays short, because the wait is measured.
pub fn until_ok(daemon: &Daemon, args: &[&str], limit: Duration) -> Result<()> {
    let began = Instant::now();
    loop {
        let done = daemon.run(args)?;
        if done.ok() {
            return Ok(());
        }
        ensure!(began.elapsed() < limit, "homing {}: {}", args.join(" "), done.describe());
        std::thread::sleep(Duration::from_millis(5));
    }
}
