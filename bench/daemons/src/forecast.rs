//! Compares the lab's predictions with real daemons.
//!
//! Forty daemons run under churn, and the lab then replays their joins and leaves with three seeds.
//! Bytes are counted on the loopback of the daemons' own network namespace, so they include every
//! handshake and keep-alive. The benchmark fails if the lab is off by more than a factor of two.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_testing::daemon::Daemon;
use homing_testing::namespace::Namespace;
use serde_json::Value;

use super::clusters::{AGENTS, SETTLED, TURNOVER};
use super::setup::{agents_or, enter, in_scratch};

const LENGTH: Duration = Duration::from_secs(300);
/// The factor by which the lab may miss the daemons' traffic.
const ERROR_MAX: f64 = 2.0;
/// The Ethernet header that loopback counts with each packet.
const FRAME_BYTES: u64 = 14;
/// Pause between two lookups of one agent.
const ASKS_EVERY: Duration = Duration::from_secs(60);
const CONFIG: &str =
    "[dht]\nmode = \"cluster\"\ncluster_size = 16\nserver = \"always\"\n[log]\nlevel = \"error\"\n";

struct Agent {
    daemon: Daemon,
    id: String,
    name: String,
    born: Instant,
}

impl Agent {
    fn age(&self) -> f64 {
        self.born.elapsed().as_secs_f64()
    }
}

struct Fleet<'a> {
    binary: &'a Path,
    scratch: &'a Path,
    network: Namespace,
    began: Instant,
    living: VecDeque<Agent>,
    births: usize,
    log: String,
    bytes: u64,
    agent_seconds: f64,
    asked: usize,
    found: usize,
}

/// Runs the benchmark and prints the results.
pub fn measure(binary: &Path) -> Result<()> {
    in_scratch(|scratch| {
        let count = agents_or(AGENTS)?;
        ensure!(count >= 10, "at least ten agents are required");
        let mut fleet = Fleet {
            binary,
            scratch,
            network: Namespace::create("forecast")?,
            began: Instant::now(),
            living: VecDeque::new(),
            births: 0,
            log: String::new(),
            bytes: 0,
            agent_seconds: 0.0,
            asked: 0,
            found: 0,
        };
        fleet.live(count)?;
        let log = scratch.join("log.jsonl");
        std::fs::write(&log, &fleet.log)?;
        let (success, bytes) = predicted(binary, &log)?;
        let (found, sent) = (
            fleet.found as f64 / fleet.asked.max(1) as f64,
            fleet.bytes as f64 / fleet.agent_seconds,
        );
        println!("{:<44} {:>10} {:>10} {:>8}", "", "daemons", "lab", "ratio");
        row("found", found, success);
        row("bytes sent per agent-second", sent, bytes);
        println!("{} agents, {} joins, {} lookups", count, fleet.births, fleet.asked);
        ensure!(
            (sent / bytes).max(bytes / sent) <= ERROR_MAX,
            "the lab misses the daemons' traffic"
        );
        Ok(())
    })
}

fn row(what: &str, came: f64, predicted: f64) {
    println!("{what:<44} {came:>10.3} {predicted:>10.3} {:>8.2}", came / predicted);
}

impl Fleet<'_> {
    fn live(&mut self, count: usize) -> Result<()> {
        let ticket = self.spawn_agent(None)?;
        for _ in 1..count {
            self.spawn_agent(Some(&ticket))?;
        }
        let death = Duration::from_secs_f64(3_600.0 / TURNOVER / count as f64);
        let ask = ASKS_EVERY / u32::try_from(count)?;
        let (mut deaths, mut asks) = (1, 1);
        while self.began.elapsed() < LENGTH {
            let (dies, asked) = (death * deaths, ask * asks);
            std::thread::sleep(dies.min(asked).saturating_sub(self.began.elapsed()));
            if dies < asked {
                deaths += 1;
                // Keep the first agent, which is the bootstrap node.
                let oldest = self.living.remove(1).context("there are agents")?;
                self.end(oldest)?;
                self.spawn_agent(Some(&ticket))?;
            } else {
                asks += 1;
                self.ask(usize::try_from(asks)?);
            }
        }
        self.bytes = sent_bytes(&self.living[0].daemon)?;
        self.agent_seconds += self.living.iter().map(Agent::age).sum::<f64>();
        Ok(())
    }

    /// Starts an agent and returns the bootstrap ticket.
    fn spawn_agent(&mut self, ticket: Option<&str>) -> Result<String> {
        let name = self.births.to_string();
        let mut daemon = Daemon::new(self.binary, self.scratch, &name)?.in_namespace(&self.network);
        daemon.configure(CONFIG)?;
        let born = Instant::now();
        let info = enter(&mut daemon, ticket)?;
        let text = |field: &str| info[field].as_str().map(str::to_owned).context("no such field");
        let (id, own) = (text("node_id")?, text("ticket")?);
        self.note(born, "join", &name)?;
        self.births += 1;
        self.living.push_back(Agent { daemon, id, name, born });
        Ok(own)
    }

    fn end(&mut self, mut agent: Agent) -> Result<()> {
        self.agent_seconds += agent.age();
        agent.daemon.kill()?;
        self.note(Instant::now(), "leave", &agent.name)
    }

    fn note(&mut self, at: Instant, event: &str, agent: &str) -> Result<()> {
        let at = at.duration_since(self.began).as_secs_f64();
        let line = serde_json::json!({ "at": at, "event": event, "agent": agent });
        writeln!(self.log, "{line}").context("a line of the log")
    }

    fn ask(&mut self, turn: usize) {
        let settled = |agent: &&Agent| agent.born.elapsed() > SETTLED;
        let old: Vec<&Agent> = self.living.iter().skip(2).filter(settled).collect();
        let Some(whom) = old.get(turn * 7 % old.len().max(1)) else { return };
        let asker = &self.living[turn % self.living.len()];
        let found = asker.daemon.json(&["dht", "lookup", &whom.id]).is_ok();
        self.asked += 1;
        self.found += usize::from(found);
    }
}

/// Returns the IP bytes that have passed the loopback of a daemon's network namespace.
fn sent_bytes(daemon: &Daemon) -> Result<u64> {
    let table = std::fs::read_to_string(format!("/proc/{}/net/dev", daemon.pid()?))?;
    let row =
        table.lines().find_map(|line| line.trim().strip_prefix("lo:")).context("no loopback")?;
    let counters: Vec<u64> = row.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    Ok(counters[0] - FRAME_BYTES * counters[1])
}

/// Replays the log and returns the predicted success rate and traffic.
fn predicted(binary: &Path, log: &Path) -> Result<(f64, f64)> {
    let mut command = Command::new(binary);
    command.args(["lab", "simulate", "--json", "--strategy", "cluster", "--cluster-size", "16"]);
    command.args(["--warmup", "1s", "--rtt", "2ms", "--lookups", "1", "--reclaim", "0"]);
    let output = command.args(["--seeds", "3", "--events"]).arg(log).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let answer: Value = serde_json::from_slice(&output.stdout)?;
    let trials = answer["trials"].as_array().context("no trials")?;
    let mean = |field: &str| {
        let values = trials.iter().filter_map(|t| t["figures"][field].as_f64());
        values.sum::<f64>() / trials.len().max(1) as f64
    };
    Ok((mean("success"), mean("upkeep_bytes") + mean("command_bytes")))
}
