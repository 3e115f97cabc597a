//! The `cargo sim` command. If a seed fails, it prints how to reproduce it and exits with status 1.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use homing_sim::dht::{self, StudyArgs};
use homing_sim::references::{self, ReferenceScenario};
use homing_sim::swarm::{Outcome, run_with};
use homing_sim::sweep::{FIRST_SEED, sweep};
use homing_sim::{Canary, Scenario, gossip, outage, scenario_file};

/// Run deterministic simulations of the Homing core.
#[derive(Parser)]
#[command(name = "sim", about, version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed of a scenario, such as `scenarios/dht/kill.toml`.
    Run {
        /// The scenario file (TOML); its `world` field selects the simulator.
        file: Option<PathBuf>,
        /// Change a field of a DHT scenario: `--set nodes=500`.
        #[arg(long = "set", value_name = "FIELD=VALUE")]
        changes: Vec<String>,
        /// The seed, decimal or 0x….
        #[arg(long, value_parser = seed, default_value_t = FIRST_SEED)]
        seed: u64,
        #[command(flatten)]
        world: WorldArgs,
        /// Print every input and output.
        #[arg(long)]
        trace: bool,
        /// Break a rule on purpose, to see a check fail.
        #[arg(long)]
        canary: Option<Canary>,
    },
    /// Run many seeds of a scenario.
    Sweep {
        /// The first seed, decimal or 0x….
        #[arg(long, value_parser = seed, default_value_t = FIRST_SEED)]
        first_seed: u64,
        /// The number of seeds.
        #[arg(long, default_value_t = 200)]
        seeds: u64,
        #[command(flatten)]
        world: WorldArgs,
        /// The number of threads.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Count what it costs each member when a fleet loses its relays and gets them back.
    Outage {
        /// The sizes of the fleets.
        #[arg(long, value_delimiter = ',', default_value = "100,1000")]
        #[arg(value_parser = clap::value_parser!(u16).range(8..))]
        members: Vec<u16>,
        /// The seed, decimal or 0x….
        #[arg(long, value_parser = seed, default_value_t = 1)]
        seed: u64,
    },
    /// Simulate a reference whose owner is online one hour a day.
    References {
        /// The random seed.
        #[arg(long, value_parser = seed, default_value_t = 2_026)]
        seed: u64,
        /// Number of DHT nodes that act as keepers.
        #[arg(long, default_value_t = 0)]
        keepers: usize,
        /// Number of other DHT nodes.
        #[arg(long, default_value_t = 12)]
        helpers: usize,
        /// Fraction of nodes that leave per hour.
        #[arg(long, default_value_t = 0.2)]
        turnover: f64,
        /// Record lifetime in hours.
        #[arg(long, default_value_t = 12)]
        lifetime_hours: u64,
        /// Number of days to simulate.
        #[arg(long, default_value_t = 30)]
        days: u64,
    },
    /// Run a DHT parameter study and produce a table and plot.
    Study(StudyArgs),
}

#[derive(clap::Args)]
struct WorldArgs {
    /// A built-in scenario, or the path of a TOML file.
    #[arg(long, default_value = "swarm")]
    scenario: String,
    /// Override the number of agents.
    #[arg(long)]
    agents: Option<usize>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn seed(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| "expected a decimal or 0x-prefixed number".into())
}

impl WorldArgs {
    fn scenario(&self) -> anyhow::Result<Scenario> {
        let path = Path::new(&self.scenario);
        let mut scenario = if path.extension().is_some_and(|e| e == "toml") {
            let text = scenario_file::read(path)?;
            Scenario::parse(&text).with_context(|| format!("in {}", path.display()))?
        } else {
            Scenario::named(&self.scenario)?
        };
        if let Some(agents) = self.agents {
            anyhow::ensure!(agents >= 2, "at least 2 agents are required");
            scenario.agents = agents;
        }
        Ok(scenario)
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let outcomes = match Cli::parse().command {
        Command::Study(args) => {
            println!("{}", dht::study(&args, &mut |line| eprintln!("{line}"))?);
            return Ok(ExitCode::SUCCESS);
        }
        Command::Outage { members, seed } => {
            let mut passed = true;
            for size in members {
                let report = outage::play(size.into(), seed);
                println!("{size} members\n{report}");
                passed &= report.passed();
            }
            return Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Command::References { seed, keepers, helpers, turnover, lifetime_hours, days } => {
            let lifetime = std::time::Duration::from_secs(lifetime_hours * 3_600);
            let (owner_days, asks_keepers) = (days, false);
            let scenario = ReferenceScenario {
                seed,
                keepers,
                helpers,
                turnover,
                lifetime,
                days,
                owner_days,
                asks_keepers,
            };
            println!("{:#?}", references::play(scenario));
            return Ok(ExitCode::SUCCESS);
        }
        Command::Run { file, changes, seed, mut world, trace, canary } => {
            if let Some(file) = file {
                let file = scenario_file::locate(&file);
                let text = scenario_file::read(&file)?;

                // A file that names another world is run by the model of that protocol.
                if let Some(kind) = scenario_file::world_kind(&text) {
                    anyhow::ensure!(
                        !trace && canary.is_none() && world.agents.is_none(),
                        "--agents, --trace and --canary only apply to full-agent scenarios; try --set nodes=N"
                    );
                    let report = run_protocol(&kind, &text, &changes, seed, world.json);
                    println!("{}", report.with_context(|| format!("in {}", file.display()))?);
                    return Ok(ExitCode::SUCCESS);
                }

                world.scenario = file.to_string_lossy().into_owned();
            }

            anyhow::ensure!(changes.is_empty(), "--set only applies to DHT and gossip scenarios");
            let (outcome, played) = run_with(&world.scenario()?, seed, canary, trace);
            for line in played.history.iter().flatten() {
                println!("{line}");
            }
            show(&outcome, world.json)?;
            vec![outcome]
        }
        Command::Sweep { first_seed, seeds, world, jobs } => {
            let start = Instant::now();
            let outcomes = sweep(&world.scenario()?, first_seed, seeds, jobs);

            for outcome in outcomes.iter().filter(|o| world.json || !o.passed()) {
                show(outcome, world.json)?;
            }
            if !world.json {
                total(&outcomes, start.elapsed().as_secs_f64());
            }
            outcomes
        }
    };

    for failed in outcomes.iter().filter(|outcome| !outcome.passed()) {
        eprintln!("{}", failed.reproduce());
    }
    let passed = outcomes.iter().all(Outcome::passed);
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a DHT or gossip scenario and returns its report.
fn run_protocol(
    kind: &str,
    text: &str,
    changes: &[String],
    seed: u64,
    json: bool,
) -> anyhow::Result<String> {
    use scenario_file::report;
    match kind {
        "dht" => Ok(report(&dht::Scenario::parse(text, changes)?, dht::play, seed, json)),
        "gossip" => Ok(report(&gossip::Scenario::parse(text, changes)?, gossip::play, seed, json)),
        _ => anyhow::bail!("unknown world {kind:?}; expected dht or gossip"),
    }
}

fn show(outcome: &Outcome, json: bool) -> anyhow::Result<()> {
    if json {
        println!("{}", serde_json::to_string(outcome)?);
        return Ok(());
    }
    let verdict = if outcome.passed() { "pass" } else { "FAIL" };
    println!("seed {:#x}  {}  {verdict}", outcome.seed, outcome.scenario);
    println!("  trace     {}", outcome.trace);
    println!("  events    {}", events(outcome.events, outcome.cpu_s));
    println!("  messages  {}", outcome.messages);
    if outcome.calls.made > 0 {
        println!("  calls     {}", calls(std::slice::from_ref(outcome)));
        println!("  time      {} ms", outcome.virtual_ms);
    } else {
        println!("  pairs     {} asked, {} trusted", outcome.pairs.0, outcome.pairs.1);
        let healed = outcome.healed_ms.map_or("never".into(), |ms| format!("in {ms} ms"));
        println!("  time      {} ms, healed {healed}", outcome.virtual_ms);
    }
    for finding in &outcome.findings {
        println!("  finding   {finding}");
    }
    Ok(())
}

fn total(outcomes: &[Outcome], wall_s: f64) {
    let failed = outcomes.iter().filter(|outcome| !outcome.passed()).count();
    let count = outcomes.iter().map(|outcome| outcome.events).sum();
    let messages: u64 = outcomes.iter().map(|outcome| outcome.messages).sum();
    let cpu: f64 = outcomes.iter().map(|outcome| outcome.cpu_s).sum();
    let slowest = outcomes.iter().filter_map(|outcome| outcome.healed_ms).max().unwrap_or(0);
    println!("{} seeds, {failed} failed", outcomes.len());
    println!("  events    {}", events(count, cpu));
    println!("  messages  {messages}");
    if outcomes.iter().any(|outcome| outcome.calls.made > 0) {
        println!("  calls     {}", calls(outcomes));
    } else {
        println!("  healed    slowest in {slowest} ms");
    }
    println!("  time      {wall_s:.1} s wall, {cpu:.1} s CPU");
}

fn calls(outcomes: &[Outcome]) -> String {
    let all = || outcomes.iter().map(|outcome| outcome.calls);
    let made: usize = all().map(|calls| calls.made).sum();
    let served: usize = all().map(|calls| calls.served).sum();
    let slowest = all().map(|calls| calls.slowest_ms).max().unwrap_or(0);
    format!("{made} made, {served} served, slowest in {slowest} ms")
}

fn events(count: u64, cpu_s: f64) -> String {
    format!("{count} ({} per CPU-second)", (count as f64 / cpu_s.max(1e-9)) as u64)
}
