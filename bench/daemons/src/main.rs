//! The benchmarks of whole daemons, which `cargo xtask bench` runs.
//!
//! They are not part of xtask, because every task would then wait for `homing-testing` to compile.

mod agent;
mod clients;
mod clusters;
mod fleet;
mod forecast;
mod process;
mod replicas;
mod setup;
mod swarm;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match dispatch(&args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs a benchmark, and returns whether its limits were kept.
fn dispatch(args: &[String]) -> Result<bool> {
    let (name, rest) = args.split_first().context("name a benchmark")?;
    let measure = match name.as_str() {
        "fleet" => return fleet::measure(rest),
        "replicas" => return replicas::measure(rest),
        "clients" => return clients::run(rest),
        "agent" => agent::measure,
        "clusters" => clusters::measure,
        "forecast" => forecast::measure,
        "swarm" => swarm::measure,
        _ => bail!("unknown benchmark `{name}`"),
    };
    measure(&setup::binary()?).map(|()| true)
}
