//! Benchmarks an agent's startup time, memory use and downtime during a move.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use homing_testing::daemon::{Daemon, LOOPBACK_RELAY};

use super::process::memory_bytes;
use super::setup::{in_scratch, until_ok};

const STARTS: usize = 9;
const MOVES: usize = 11;
const IDLE_PEERS: usize = 12;

/// Runs the benchmark and prints the results.
pub fn measure(binary: &Path) -> Result<()> {
    in_scratch(|scratch| measure_in(binary, scratch))
}

fn measure_in(binary: &Path, scratch: &Path) -> Result<()> {
    println!("{:<52} {:>10} {:>10}", "what", "median", "worst");
    let mut relay = Daemon::new(binary, scratch, "relay")?;
    let url = relay.start_relay(&LOOPBACK_RELAY)?;
    starts(binary, scratch, &url)?;
    idle_memory(binary, scratch, &url)?;
    peer_memory(binary, scratch, &url)?;
    moves(binary, scratch, &url)
}

fn starts(binary: &Path, scratch: &Path, url: &str) -> Result<()> {
    let (mut commands, mut online) = (Vec::new(), Vec::new());
    for i in 0..STARTS {
        let daemon = Daemon::new(binary, scratch, &format!("start-{i}"))?;
        let began = Instant::now();
        daemon.json(&["daemon", "start", "--hostname", "starter", "--relay", url])?;
        commands.push(began.elapsed());
        daemon.json(&["wait", "online", "--timeout", "10s"])?;
        online.push(began.elapsed());
        daemon.json(&["daemon", "stop"])?;
    }
    row_ms("`daemon start` returns (ms)", &mut commands);
    row_ms("`daemon start` to reachable through the relay (ms)", &mut online);
    Ok(())
}

fn idle_memory(binary: &Path, scratch: &Path, url: &str) -> Result<()> {
    let mut daemon = Daemon::new(binary, scratch, "idle")?;
    daemon.start(&["--hostname", "idle", "--relay", url])?;
    std::thread::sleep(Duration::from_secs(5));
    let with_relay = memory_bytes(&daemon)?;
    row("idle daemon with one relay (MB)", with_relay as f64 / 1e6);
    let mut alone = Daemon::new(binary, scratch, "alone")?;
    alone.start(&["--hostname", "alone"])?;
    std::thread::sleep(Duration::from_secs(5));
    row("idle daemon without relay (MB)", memory_bytes(&alone)? as f64 / 1e6);
    Ok(())
}

fn peer_memory(binary: &Path, scratch: &Path, url: &str) -> Result<()> {
    let mut hub = Daemon::new(binary, scratch, "hub")?;
    hub.start(&["--hostname", "hub", "--relay", url])?;
    std::thread::sleep(Duration::from_secs(2));
    let before = memory_bytes(&hub)?;
    let mut peers = Vec::new();
    for i in 0..IDLE_PEERS {
        let name = format!("peer-{i}");
        let mut peer = Daemon::new(binary, scratch, &name)?;
        peer.start(&["--hostname", &name, "--relay", url])?;
        establish_trust(&peer, &hub, "hub")?;
        peers.push(peer);
    }
    std::thread::sleep(Duration::from_secs(5));
    let grown = memory_bytes(&hub)?.saturating_sub(before);
    row("memory per idle trusted peer (kB)", grown as f64 / 1e3 / IDLE_PEERS as f64);
    Ok(())
}

/// Kills and moves an agent repeatedly, timing each restart until a peer's ping succeeds.
fn moves(binary: &Path, scratch: &Path, url: &str) -> Result<()> {
    let mut watcher = Daemon::new(binary, scratch, "watcher")?;
    watcher.start(&["--hostname", "watcher", "--relay", url])?;
    let mut mover = Daemon::new(binary, scratch, "mover-0")?;
    mover.start(&["--hostname", "mover", "--relay", url])?;
    establish_trust(&mover, &watcher, "watcher")?;
    until_ok(&watcher, &["ping", "mover", "-c", "1"], Duration::from_secs(10))?;
    let mut gaps = Vec::new();
    for i in 1..=MOVES {
        mover.kill()?;
        let mut next = Daemon::new(binary, scratch, &format!("mover-{i}"))?;
        next.copy_key_of(&mover)?;
        let began = Instant::now();
        next.spawn(&["daemon", "run", "--hostname", "mover", "--relay", url])?;
        until_ok(&watcher, &["ping", "mover", "-c", "1"], Duration::from_secs(30))?;
        gaps.push(began.elapsed());
        mover = next;
        std::thread::sleep(Duration::from_millis(500));
    }
    row_ms("move: new daemon's start to first answered ping (ms)", &mut gaps);
    Ok(())
}

/// Sends a trust request from `asker` and approves it on `owner`.
fn establish_trust(asker: &Daemon, owner: &Daemon, owner_name: &str) -> Result<()> {
    until_ok(asker, &["handshake", owner_name], Duration::from_secs(10))?;
    let id = asker.json(&["info"])?["node_id"].as_str().context("a node ID")?.to_owned();
    until_ok(owner, &["approve", &id], Duration::from_secs(10))?;
    asker.json(&["wait", "trusted", owner_name, "--timeout", "10s"])?;
    Ok(())
}

fn row(what: &str, value: f64) {
    println!("{what:<52} {value:>10.1}");
}

fn row_ms(what: &str, times: &mut [Duration]) {
    times.sort();
    let ms = |d: Duration| d.as_secs_f64() * 1e3;
    let (median, worst) = (ms(times[times.len() / 2]), ms(times[times.len() - 1]));
    println!("{what:<52} {median:>10.0} {worst:>10.0}");
}
