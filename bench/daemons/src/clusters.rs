//! Benchmarks real daemons switching from Kademlia to clusters and back under churn.
//!
//! Lookups run throughout and target live agents older than [`SETTLED`]. The simulated equivalent
//! is `scenarios/dht/migration.toml`.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_testing::daemon::Daemon;

use super::setup::{agents_or, enter, in_scratch};

/// Default number of agents; `HOMING_SWARM` overrides it.
pub(super) const AGENTS: usize = 40;
/// Replacements per agent per hour.
pub(super) const TURNOVER: f64 = 4.0;
/// The setting that splits forty agents into three or four clusters.
const CLUSTERED: &str = "/homing/dht/cluster/16";
const PLAIN: &str = "/homing/dht/kademlia";
/// How long each mode is watched.
const PHASES: [(&str, &str, Duration); 3] = [
    ("plain", PLAIN, Duration::from_secs(60)),
    ("switch to clusters", CLUSTERED, Duration::from_secs(150)),
    ("switch back to Kademlia", PLAIN, Duration::from_secs(90)),
];
/// Minimum age of a lookup target, so that its record has been published.
pub(super) const SETTLED: Duration = Duration::from_secs(30);
/// Number of concurrent lookup processes.
const ASKERS: usize = 2;

struct Agent {
    daemon: Daemon,
    id: String,
    born: Instant,
}

#[derive(Default)]
struct Count {
    asked: usize,
    failed: Vec<String>,
    slowest: Duration,
}

/// Runs the benchmark and prints the results.
pub fn measure(binary: &Path) -> Result<()> {
    in_scratch(|scratch| measure_in(binary, scratch))
}

fn measure_in(binary: &Path, scratch: &Path) -> Result<()> {
    let count = agents_or(AGENTS)?;
    ensure!(count >= 10, "at least ten agents are required");
    let began = Instant::now();
    let mut owner = Daemon::new(binary, scratch, "owner")?;
    // Start once to generate the key that the configuration refers to.
    owner.start(&["--listen", "127.0.0.1:0"])?;
    let key = owner.json(&["info"])?["node_id"].as_str().context("an ID")?.to_owned();
    owner.kill()?;
    owner.configure(&config(&key))?;
    owner.start(&["--listen", "127.0.0.1:0"])?;
    let ticket = owner.json(&["info"])?["ticket"].as_str().context("a ticket")?.to_owned();
    let born = Spawner { binary, scratch, key: &key, ticket: &ticket };
    let outside = born.spawn_agent("outside")?;
    let mut agents = VecDeque::new();
    for i in 0..count - 2 {
        agents.push_back(born.spawn_agent(&i.to_string())?);
    }
    row(&format!("{count} have joined (s)"), began.elapsed().as_secs_f64());
    std::thread::sleep(SETTLED);
    for (what, choice, length) in PHASES {
        owner.json(&["publish", "dht-setting", choice])?;
        let began = Instant::now();
        let counted = churn(&born, &outside.daemon, &mut agents, length)?;
        println!("{what}, {:.0} s", began.elapsed().as_secs_f64());
        row("  lookups", counted.asked as f64);
        row("  failed", counted.failed.len() as f64);
        row(
            "  found (%)",
            100.0 - 100.0 * counted.failed.len() as f64 / counted.asked.max(1) as f64,
        );
        row("  slowest, including process startup (s)", counted.slowest.as_secs_f64());
        counted.failed.iter().take(5).for_each(|why| println!("    {why}"));
        row("  agents in the selected mode (%)", 100.0 * following(&agents, choice));
    }
    Ok(())
}

fn config(key: &str) -> String {
    format!("[dht]\nmode = \"auto\"\nnetwork_key = \"{key}\"\nserver = \"always\"\n")
}

struct Spawner<'a> {
    binary: &'a Path,
    scratch: &'a Path,
    key: &'a str,
    ticket: &'a str,
}

impl Spawner<'_> {
    fn spawn_agent(&self, name: &str) -> Result<Agent> {
        let mut daemon = Daemon::new(self.binary, self.scratch, name)?;
        daemon.configure(&config(self.key))?;
        let info = enter(&mut daemon, Some(self.ticket))?;
        let id = info["node_id"].as_str().context("an ID")?.to_owned();
        Ok(Agent { daemon, id, born: Instant::now() })
    }
}

/// Replaces agents at the turnover rate while running lookups continuously.
fn churn(
    born: &Spawner,
    outside: &Daemon,
    agents: &mut VecDeque<Agent>,
    length: Duration,
) -> Result<Count> {
    let every = Duration::from_secs_f64(3_600.0 / TURNOVER / agents.len() as f64);
    let living = Mutex::new(settled(agents));
    let (over, count) = (AtomicBool::new(false), Mutex::new(Count::default()));
    std::thread::scope(|scope| {
        for nth in 0..ASKERS {
            let (living, over, count) = (&living, &over, &count);
            scope.spawn(move || ask(outside, nth, living, over, count));
        }
        let result = run_churn(born, agents, length, every, &living);
        over.store(true, Ordering::Relaxed);
        result
    })?;
    Ok(count.into_inner().expect("the lock is not poisoned"))
}

fn settled(agents: &VecDeque<Agent>) -> Vec<String> {
    // Skip the oldest agent, which could be killed during the lookup.
    let old = agents.iter().skip(1).filter(|a| a.born.elapsed() > SETTLED);
    old.map(|a| a.id.clone()).collect()
}

fn run_churn(
    born: &Spawner,
    agents: &mut VecDeque<Agent>,
    length: Duration,
    every: Duration,
    living: &Mutex<Vec<String>>,
) -> Result<()> {
    let (began, mut deaths) = (Instant::now(), 0);
    while began.elapsed() < length {
        *living.lock().expect("the lock is not poisoned") = settled(agents);
        std::thread::sleep(every.mul_f64(f64::from(deaths + 1)).saturating_sub(began.elapsed()));
        let mut oldest = agents.pop_front().context("there are agents")?;
        oldest.daemon.kill()?;
        deaths += 1;
        let name = format!("{}-{deaths}", oldest.id);
        agents.push_back(born.spawn_agent(&name[48..])?);
    }
    Ok(())
}

fn ask(
    outside: &Daemon,
    nth: usize,
    living: &Mutex<Vec<String>>,
    over: &AtomicBool,
    count: &Mutex<Count>,
) {
    for turn in (nth..).step_by(ASKERS) {
        if over.load(Ordering::Relaxed) {
            return;
        }
        let id = {
            let living = living.lock().expect("the lock is not poisoned");
            living.get(turn * 7 % living.len().max(1)).cloned()
        };
        let Some(id) = id else {
            std::thread::sleep(Duration::from_millis(100));
            continue;
        };
        let began = Instant::now();
        let found = outside.json(&["dht", "lookup", &id]);
        let mut count = count.lock().expect("the lock is not poisoned");
        count.asked += 1;
        count.slowest = count.slowest.max(began.elapsed());
        if let Err(error) = found {
            count.failed.push(format!("{id}: {error}"));
        }
    }
}

fn following(agents: &VecDeque<Agent>, choice: &str) -> f64 {
    let wanted = if choice == PLAIN { "kademlia" } else { "cluster" };
    let works = |agent: &&Agent| {
        agent.daemon.json(&["dht", "stats"]).is_ok_and(|stats| stats["mode"] == wanted)
    };
    agents.iter().filter(works).count() as f64 / agents.len().max(1) as f64
}

fn row(what: &str, value: f64) {
    println!("{what:<60} {value:>10.2}");
}
