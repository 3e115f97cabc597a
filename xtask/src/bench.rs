//! `cargo xtask bench [NAME…]` runs benchmarks and prints their results.
//!
//! Benchmarks of whole daemons measure `$HOMING_BIN` if it is set, so that two builds can be
//! compared. Results depend on machine load, so only `fleet` and `replicas` have limits.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{console, foreign, run, sdk};

/// A benchmark's name, heading and entry point.
type Benchmark = (&'static str, &'static str, fn(&Path) -> Result<bool>);

/// The benchmarks that run when none is named.
const DEFAULT: &[Benchmark] = &[
    ("streams", "one process, loopback, interleaved rounds, medians", |root| {
        cargo_bench(root, "homing-node", "streams")
    }),
    ("agent", "real daemons on loopback", |root| daemons(root, "agent")),
    ("sdk", "Go and Python streams through two daemons, interleaved rounds, medians", sdk::bench),
    ("audit", "a million entries, compared with raw disk and CPU speed", |root| {
        cargo_bench(root, "homing-audit-log", "log")
    }),
    ("registry", "HTTP/1.1 with keep-alive, then 100,000 cards in SQLite and PostgreSQL", |root| {
        Ok(cargo_bench(root, "homing-registry", "http")?
            & cargo_bench(root, "homing-registry", "storage")?)
    }),
    ("gateway", "small requests over one connection to a local service", |root| {
        cargo_bench(root, "homing-gateway", "overhead")
    }),
    ("expose", "small requests through two daemons to a local service", |root| {
        cargo_bench(root, "homing", "expose")
    }),
    ("calls", "small requests with the call log on and off, interleaved rounds, medians", |root| {
        let args = ["bench", "--quiet", "-p", "homing", "--bench", "expose", "--", "calls"];
        Ok(run::cargo(root, &args).stream()?.success)
    }),
];

/// Slower benchmarks, which run only when named.
const OPTIONAL: &[Benchmark] = &[
    ("anchor", "gas used by 10,000 updates on a development chain", anchor),
    (
        "features",
        "each feature through each interface, interleaved rounds, medians",
        sdk::bench_features,
    ),
    ("console", "10,000 agents in the table, in headless Chromium", console::bench),
    ("swarm", "real daemons in one DHT on loopback", |root| daemons(root, "swarm")),
    ("clusters", "real daemons change mode twice at 400 % turnover per hour", |root| {
        daemons(root, "clusters")
    }),
    ("forecast", "forty daemons at 400 % turnover per hour, and their simulation", |root| {
        daemons(root, "forecast")
    }),
];

/// Runs the named benchmarks; `fleet` and `replicas` take arguments.
pub fn all(root: &Path, args: &[String]) -> Result<bool> {
    let selected = match args {
        [] => DEFAULT.to_vec(),
        [name, rest @ ..] if name == "fleet" || name == "replicas" => {
            // Unoptimised, thousands of light clients would take the processors from their relay.
            let profile = if rest.iter().any(|arg| arg == "crowd") { "release" } else { "debug" };
            let mut program = program(root, profile)?;
            if !rest.iter().any(|arg| ["--binary", "--help", "-h"].contains(&arg.as_str())) {
                program.env("HOMING_BIN", run::binary(root, "release")?);
            }
            // In the place of this process, the program gets its signals and gives the exit code.
            return Err(program.args(args).exec()).context("starting the benchmark");
        }
        names => names.iter().map(|name| find(name)).collect::<Result<_>>()?,
    };
    let mut success = true;
    for (name, heading, measure) in selected {
        println!("== {name}: {heading}");
        success &= measure(root)?;
    }
    Ok(success)
}

fn find(name: &str) -> Result<Benchmark> {
    let all = || DEFAULT.iter().chain(OPTIONAL).copied();
    all().find(|(known, ..)| *known == name).with_context(|| {
        let names: Vec<_> = all().map(|(name, ..)| name).collect();
        format!("unknown benchmark `{name}`; expected {}, fleet or replicas", names.join(", "))
    })
}

fn cargo_bench(root: &Path, package: &str, name: &str) -> Result<bool> {
    Ok(run::cargo(root, &["bench", "--quiet", "-p", package, "--bench", name]).stream()?.success)
}

fn daemons(root: &Path, name: &str) -> Result<bool> {
    let binary = run::binary(root, "release")?;
    Ok(program(root, "debug")?.arg(name).env("HOMING_BIN", binary).status()?.success())
}

/// Builds the program in `bench/daemons`.
fn program(root: &Path, profile: &str) -> Result<Command> {
    let name = if profile == "debug" { "dev" } else { profile };
    // With `--package`, the dependencies would get other features, and be compiled a second time.
    run::cargo(root, &["build", "--quiet", "--bin", "homing-bench", "--profile", name]).text()?;
    Ok(Command::new(root.join(run::target_dir(root)).join(profile).join("homing-bench")))
}

fn anchor(root: &Path) -> Result<bool> {
    let tools = std::env::var_os(foreign::CHAIN_VARIABLE);
    let tools = tools.map_or_else(|| foreign::install_chain(root), Into::into);
    let test = ["test", "--quiet", "-p", "homing-anchor", "--test", "main"];
    let args = [&test[..], &["chain::volume", "--", "--nocapture", "--test-threads=1"]].concat();
    let run = run::cargo(root, &args).env("HOMING_BENCH_UPDATES", "10000");
    Ok(run.env(foreign::CHAIN_VARIABLE, tools).stream()?.success)
}
