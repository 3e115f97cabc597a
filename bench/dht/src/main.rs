//! Compares our DHT with `libp2p-kad` and `mainline` in interleaved rounds.
//!
//! ```text
//! homing-bench-dht [--nodes 100] [--rounds 5] [--jobs 60] [--only NAME,…]   the tables of docs/figures.md
//! homing-bench-dht --memory NAME [--nodes 100]                             memory of one contender, alone
//! ```
//! Memory is measured in a separate process per implementation. `ours-udp` does not encrypt, so
//! compare it with mainline, whose threads sleep for up to 50 ms. libp2p encrypts even in memory, so
//! compare it with `ours-quic`, which runs complete agents.

mod bittorrent;
mod daemons;
mod libp2p_kad;
mod numbers;
mod ours;
mod table;
mod work;

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use bittorrent::{Bittorrent, Clients};
use daemons::Daemons;
use libp2p_kad::{Carrier, Libp2p};
use numbers::{Meter, resident, short};
use ours::Ours;
use table::{Idle, Results};
use work::{Contender, Job};

/// The implementations in running order. The first is the baseline.
const NAMES: [&str; 7] = [
    "ours-udp",
    "ours-udp-alpha3",
    "ours-quic",
    "mainline",
    "mainline-one-client",
    "libp2p-memory",
    "libp2p-tcp",
];
/// A configuration used only for memory measurements.
const APART: &str = "ours-quic-unconnected";
const TASKS: [&str; 4] = ["full lookup", "put", "first value", "full lookup, 8 in parallel"];
/// The task in [`TASKS`] that is measured in jobs per second.
const PARALLEL: usize = 3;
/// The period over which idle resource use is measured.
const PAUSE: Duration = Duration::from_secs(2);
/// Jobs of the memory runs, per kind.
const MEMORY_JOBS: u64 = 200;

fn main() -> Result<()> {
    let arguments = Arguments::read(std::env::args().skip(1))?;
    match &arguments.memory {
        Some(name) => memory(name, arguments.nodes),
        None => compare(&arguments),
    }
}

struct Arguments {
    nodes: usize,
    rounds: u64,
    jobs: u64,
    only: Vec<String>,
    memory: Option<String>,
}

impl Arguments {
    fn read(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let mut arguments =
            Self { nodes: 100, rounds: 5, jobs: 60, only: Vec::new(), memory: None };
        while let Some(flag) = args.next() {
            let value = args.next().with_context(|| format!("{flag} needs a value"))?;
            match flag.as_str() {
                "--nodes" => arguments.nodes = value.parse()?,
                "--rounds" => arguments.rounds = value.parse()?,
                "--jobs" => arguments.jobs = value.parse()?,
                "--only" => arguments.only = value.split(',').map(str::to_owned).collect(),
                "--memory" => arguments.memory = Some(value),
                _ => bail!(
                    "unknown flag {flag}; expected --nodes, --rounds, --jobs, --only or --memory"
                ),
            }
        }
        if let Some(name) = arguments.only.iter().find(|n| !NAMES.contains(&n.as_str())) {
            bail!("unknown implementation {name}; expected one of {}", NAMES.join(", "));
        }
        Ok(arguments)
    }

    fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|n| n == name)
    }
}

fn start(name: &str, nodes: usize) -> Result<Box<dyn Contender>> {
    Ok(match name {
        "ours-udp" => Box::new(Ours::start(nodes, homing_core::dht::limits::ALPHA_LAST)?),
        "ours-udp-alpha3" => Box::new(Ours::start(nodes, work::ALPHA)?),
        APART => Box::new(Daemons::apart(nodes)?),
        "ours-quic" => Box::new(Daemons::start(nodes)?),
        "mainline" => Box::new(Bittorrent::start(nodes, Clients::All)?),
        "mainline-one-client" => Box::new(Bittorrent::start(nodes, Clients::One)?),
        "libp2p-memory" => Box::new(Libp2p::start(nodes, Carrier::Memory)?),
        "libp2p-tcp" => Box::new(Libp2p::start(nodes, Carrier::Tcp)?),
        _ => bail!("unknown implementation {name}; expected one of {}", NAMES.join(", ")),
    })
}

/// Measures speed in this process, then memory in separate ones.
fn compare(arguments: &Arguments) -> Result<()> {
    let mut contenders = Vec::new();
    for (who, name) in NAMES.iter().enumerate().filter(|(_, name)| arguments.wants(name)) {
        let begun = Instant::now();
        let contender = start(name, arguments.nodes).with_context(|| format!("starting {name}"))?;
        println!("{name}: {} nodes ready after {:.1?}", arguments.nodes, begun.elapsed());
        contenders.push((who, contender));
    }
    let mut results = Results::default();
    for round in 0..=arguments.rounds {
        for (who, contender) in &mut contenders {
            rounds(&mut results, arguments, round, *who, contender.as_mut())?;
        }
    }
    println!();
    results.print(&TASKS, &NAMES);
    for (who, contender) in &mut contenders {
        println!("{}: {}", NAMES[*who], contender.remark());
    }
    drop(contenders);
    println!(
        "\n| contender | kB/node after start | kB/node after {} jobs |\n|---|---|---|",
        3 * MEMORY_JOBS
    );
    for name in NAMES.iter().chain([&APART]).filter(|name| arguments.wants(name)) {
        let nodes = arguments.nodes.to_string();
        let args = ["--memory", name, "--nodes", nodes.as_str()];
        let status = Command::new(std::env::current_exe()?).args(args).status()?;
        if !status.success() {
            bail!("the memory of {name} could not be measured");
        }
    }
    Ok(())
}

/// Runs one round of all tasks. Round 0 is a warm-up.
fn rounds(
    results: &mut Results,
    arguments: &Arguments,
    round: u64,
    who: usize,
    contender: &mut dyn Contender,
) -> Result<()> {
    let idle = Meter::read()?;
    std::thread::sleep(PAUSE);
    let idle = Idle::of(idle.used()?);
    for task in 0..TASKS.len() {
        let first = round * arguments.jobs;
        let jobs: Vec<Job> = (first..first + arguments.jobs)
            .map(|n| match task {
                0 => Job::Find(n),
                1 => Job::Put(n),
                2 => Job::Get(n),
                _ => Job::Find(1 << 32 | n),
            })
            .collect();
        if !contender.can(jobs[0]) {
            continue;
        }
        let meter = Meter::read()?;
        let samples = contender.run(&jobs, if task == PARALLEL { work::WIDTH } else { 1 })?;
        let used = meter.used()?;
        if round > 0 {
            results.add(task, who, &samples, used, idle);
        }
    }
    Ok(())
}

/// Measures one contender's resident memory per node, in a separate process.
fn memory(name: &str, nodes: usize) -> Result<()> {
    let before = resident()?;
    let mut contender = start(name, nodes)?;
    let built = resident()?;
    for make in [Job::Find, Job::Put, Job::Get] {
        let jobs: Vec<Job> = (0..MEMORY_JOBS).map(make).collect();
        if contender.can(jobs[0]) {
            contender.run(&jobs, 1)?;
        }
    }
    let used = resident()?;
    let per_node = |bytes: u64| short((bytes - before) as f64 / 1e3 / nodes as f64);
    println!("| {name} | {} | {} |", per_node(built), per_node(used));
    Ok(())
}
