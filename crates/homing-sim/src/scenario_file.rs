//! Loading and reporting shared by the DHT and gossip scenarios of `homing-sim run`.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Serialize;

use crate::resource_usage::{memory_peak_bytes, timed};

/// Version of the JSON report. Fields are only added within a version.
const JSON_VERSION: u32 = 1;

/// Resolves a scenario path, falling back to the `dht` subdirectory.
#[must_use]
pub fn locate(path: &Path) -> PathBuf {
    let fallback = path.file_name().map(|name| path.with_file_name("dht").join(name));
    fallback.filter(|other| !path.exists() && other.exists()).unwrap_or_else(|| path.into())
}

/// Reads a scenario file, naming it in the error.
pub fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

/// Returns the `world` field, which selects the simulator for a scenario.
#[must_use]
pub fn world_kind(text: &str) -> Option<String> {
    Some(text.parse::<toml::Table>().ok()?.get("world")?.as_str()?.to_owned())
}

/// Parses a scenario and applies `field=value` overrides.
pub(crate) fn parse(text: &str, overrides: &[String]) -> Result<toml::Table> {
    let mut table: toml::Table = text.parse().context("the scenario is not valid TOML")?;
    for entry in overrides {
        let parsed = entry.parse::<toml::Table>();
        table.extend(parsed.with_context(|| format!("expected field=value, got {entry:?}"))?);
    }
    Ok(table)
}

/// Runs a simulation and formats its results and resource usage.
pub fn report<S: Serialize, R: Serialize + Display>(
    scenario: &S,
    simulate: fn(&S, u64) -> R,
    seed: u64,
    as_json: bool,
) -> String {
    let (results, cpu) = timed(|| simulate(scenario, seed));
    let memory = memory_peak_bytes();
    let mut json = serde_json::json!({
        "version": JSON_VERSION, "seed": seed, "scenario": scenario, "measured": results,
    });
    let speed = json["measured"]["events"].as_f64().unwrap_or(0.0) / cpu.max(0.01);
    if as_json {
        json["price"] = serde_json::json!({
            "cpu_seconds": cpu, "events_per_cpu_second": speed, "memory_peak_bytes": memory,
        });
        return format!("{json:#}");
    }
    let (about, mb) = (json["scenario"]["about"].as_str().unwrap_or(""), memory / 1_000_000);
    format!(
        "{about}\n{results}{cpu:.1} CPU-seconds, {speed:.0} events per CPU-second, {mb} MB peak"
    )
}
