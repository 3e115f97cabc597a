//! `cargo xtask bench [NAME…]` runs benchmarks and prints their results.
//!
//! The default set is `streams`, `agent`, `audit`, `registry`, `gateway`, `expose` and `sdk`. The
//! slower `anchor`, `swarm`, `clusters` and `forecast` run only when named, as do `dht [ARGS]` and
//! `congestion [SECONDS [ROUNDS]]`. Results are never asserted, because they depend on machine
//! load.

mod agent;
mod clusters;
mod congestion;
mod daemon;
mod dht;
mod forecast;
mod swarm;

use std::path::Path;

use anyhow::{Result, bail};

use crate::{foreign, run};

/// Runs the measurements named in `args`, or all.
pub fn all(root: &Path, args: &[String]) -> Result<bool> {
    if let Some((first, rest)) = args.split_first()
        && first == "dht"
    {
        println!("== dht: ours, libp2p-kad and mainline in one process, interleaved rounds");
        return dht::measure(root, rest);
    }
    if let Some((first, rest)) = args.split_first()
        && first == "congestion"
    {
        println!("== congestion: controllers over links with delay, loss and a bottleneck");
        return congestion::measure(root, rest);
    }
    if args == ["console"] {
        println!("== console: 10,000 agents in the table, in headless Chromium");
        return crate::console::bench(root);
    }
    if let Some(unknown) = args.iter().find(|a| {
        ![
            "streams", "agent", "registry", "gateway", "expose", "audit", "anchor", "swarm",
            "clusters", "forecast", "sdk",
        ]
        .contains(&a.as_str())
    }) {
        bail!(
            "unknown benchmark `{unknown}`; expected streams, agent, registry, gateway, expose, audit, anchor, swarm, clusters, forecast, console, sdk, dht or congestion"
        );
    }
    let wanted = |name: &str| args.is_empty() || args.iter().any(|a| a == name);
    let mut good = true;
    if wanted("streams") {
        println!("== streams: one process, loopback, interleaved rounds, medians");
        let bench = ["bench", "--quiet", "-p", "homing-node", "--bench", "streams"];
        good &= run::cargo(root, &bench).stream()?.success;
    }
    if wanted("agent") {
        println!("== agent: the release binary, real daemons on loopback");
        good &= run::cargo(root, &["build", "--release", "-p", "homing"]).stream()?.success;
        agent::measure(&run::target_dir(root).join("release/homing"))?;
    }
    if wanted("sdk") {
        println!("== sdk: Go and Python streams through two daemons, interleaved rounds, medians");
        good &= crate::sdk::bench(root)?;
    }
    if wanted("audit") {
        println!("== audit: a million entries, compared with raw disk and CPU speed");
        let bench = ["bench", "--quiet", "-p", "homing-audit", "--bench", "log"];
        good &= run::cargo(root, &bench).stream()?.success;
    }
    if args.iter().any(|a| a == "anchor") {
        println!("== anchor: gas used by 10,000 updates on a development chain");
        good &= anchor(root)?;
    }
    if wanted("registry") {
        println!("== registry: HTTP/1.1 with keep-alive, the load generator on the same machine");
        let bench = ["bench", "--quiet", "-p", "homing-registry", "--bench", "http"];
        good &= run::cargo(root, &bench).stream()?.success;
        println!("== registry: storage of 100,000 cards, SQLite and PostgreSQL");
        let bench = ["bench", "--quiet", "-p", "homing-registry", "--bench", "storage"];
        good &= run::cargo(root, &bench).stream()?.success;
    }
    if wanted("gateway") {
        println!("== gateway: small requests over one connection, the service on the same machine");
        let bench = ["bench", "--quiet", "-p", "homing-gateway", "--bench", "overhead"];
        good &= run::cargo(root, &bench).stream()?.success;
    }
    if wanted("expose") {
        println!(
            "== expose: small requests through two daemons, server and load on the same machine"
        );
        let bench = ["bench", "--quiet", "-p", "homing", "--bench", "expose"];
        good &= run::cargo(root, &bench).stream()?.success;
    }
    if args.iter().any(|a| a == "swarm") {
        println!("== swarm: real daemons in one DHT on loopback");
        good &= run::cargo(root, &["build", "--release", "-p", "homing"]).stream()?.success;
        swarm::measure(&run::target_dir(root).join("release/homing"))?;
    }
    if args.iter().any(|a| a == "clusters") {
        println!(
            "== clusters: real daemons on loopback, a turnover of 400 % per hour, the mode changes twice"
        );
        good &= run::cargo(root, &["build", "--release", "-p", "homing"]).stream()?.success;
        clusters::measure(&run::target_dir(root).join("release/homing"))?;
    }
    if args.iter().any(|a| a == "forecast") {
        println!(
            "== forecast: forty daemons at 400 % turnover per hour, compared with their simulation"
        );
        good &= run::cargo(root, &["build", "--release", "-p", "homing"]).stream()?.success;
        forecast::measure(&run::target_dir(root).join("release/homing"))?;
    }
    Ok(good)
}

fn anchor(root: &Path) -> Result<bool> {
    let tools = std::env::var_os(foreign::CHAIN_VARIABLE);
    let tools = tools.map_or_else(|| foreign::install_chain(root), Into::into);
    let test = ["test", "--quiet", "-p", "homing-anchor", "--features", "evm", "--test", "chain"];
    let args = [&test[..], &["volume", "--", "--nocapture", "--test-threads=1"]].concat();
    let run = run::cargo(root, &args).env("HOMING_BENCH_UPDATES", "10000");
    Ok(run.env(foreign::CHAIN_VARIABLE, tools).stream()?.success)
}
