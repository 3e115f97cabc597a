//! Measures what an idle fleet costs as it grows, and what one join or move costs the others.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use homing_testing::daemon::Daemon;
use serde_json::json;

use super::hosts::{Fleet, Relay};
use super::network::{Host, Network};
use super::options::Options;
use super::results::{Results, figure, maximum, median};
use super::usage::{self, Usage};

const SIZES: [usize; 3] = [15, 150, 500];
/// The figures of each daemon, with their limits for the median member. These guard against a
/// regression of a release build, which needs more time and memory than the packaged binary.
const COLUMNS: [(&str, Option<f64>); 6] = [
    ("kb_per_min", Some(11.0)),
    ("in_kb_per_min", None),
    ("out_kb_per_min", None),
    ("cpu_s_per_min", Some(0.06)),
    ("private_mb", Some(14.0)),
    ("disk_kb_per_min", None),
];
/// A relay may use this share of a core for up to [`RELAY_MEMBERS`], and in proportion for more.
const RELAY_CORE_PERCENT_MAX: f64 = 10.0;
const RELAY_MEMBERS: f64 = 500.0;
/// How long the effects of a join or move are watched.
const AFTERMATH: Duration = Duration::from_secs(10);

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let mut fleet =
        Fleet::create(network, &options.binaries[0], options.mixed.as_deref(), options.relays)?;
    for &size in options.sizes.as_deref().unwrap_or(&SIZES) {
        results.progress(&format!("growing the fleet to {size} members"));
        fleet.grow(size)?;
        let Options { settle, window, .. } = options;
        results.progress(&format!("settling for {settle:?}, then measuring for {window:?}"));
        sleep(*settle);
        let before = usage::read(&daemons(&fleet, size))?;
        sleep(*window);
        let idle = usage::since(&daemons(&fleet, size), &before)?;
        report(&fleet, &idle, results)?;
        event(&mut fleet, "join", &idle, results, |fleet| fleet.grow(size + 1))?;
        event(&mut fleet, "move", &idle, results, |fleet| {
            fleet.relocate(size, network.host()?)?;
            fleet.members[size].wait_online()
        })?;
    }
    Ok(())
}

/// Lists the first `size` members, then the key holder, then the relays.
fn daemons<'a>(fleet: &'a Fleet, size: usize) -> Vec<(&'a Daemon, &'a Host)> {
    let members = fleet.members[..size].iter().chain([&fleet.admin]);
    let relays = fleet.relays.iter().map(|relay| (&relay.daemon, &relay.host));
    members.map(|member| (&member.daemon, &member.host)).chain(relays).collect()
}

fn report(fleet: &Fleet, idle: &[Usage], results: &mut Results) -> Result<()> {
    let size = fleet.members.len();
    let mut all = Vec::new();
    for ((daemon, _), used) in daemons(fleet, size).into_iter().zip(idle) {
        let rates =
            [used.wire_kb(), used.received_kb, used.sent_kb, used.cpu_seconds, used.written_kb];
        let [wire, received, sent, cpu, disk] = rates.map(|amount| amount * 60.0 / used.seconds);
        all.push([wire, received, sent, cpu, usage::private_mb(daemon)?, disk]);
    }
    let of_members = |summary: fn(&[f64]) -> f64| -> [f64; 6] {
        std::array::from_fn(|i| summary(&all[..size].iter().map(|row| row[i]).collect::<Vec<_>>()))
    };
    let links: Vec<usize> = fleet.relays.iter().map(Relay::links).collect::<Result<_>>()?;
    let core_percent = |index: usize| 100.0 * idle[index].cpu_seconds / idle[index].seconds;
    let mut add = |who: &str, figures: [f64; 6], relay: Option<usize>| {
        let mut row = vec![("members", json!(size)), ("daemon", json!(who))];
        row.extend(COLUMNS.iter().zip(figures).map(|((name, _), value)| (*name, figure(value))));
        row.push(("core_percent", json!(relay.map(|i| figure(core_percent(size + 1 + i))))));
        row.push(("links", json!(relay.map(|i| links[i]))));
        results.add("idle", row);
    };
    add("median member", of_members(median), None);
    add("maximum of members", of_members(maximum), None);
    add("key holder", all[size], None);
    for (index, figures) in all[size + 1..].iter().enumerate() {
        add(&format!("relay {}", index + 1), *figures, Some(index));
    }
    for ((name, limit), value) in COLUMNS.into_iter().zip(of_members(median)) {
        let Some(limit) = limit else { continue };
        results.limit(&format!("{size} members, {name} of the median member"), value, limit);
    }
    let busiest = maximum(&(size + 1..idle.len()).map(core_percent).collect::<Vec<_>>());
    let limit = RELAY_CORE_PERCENT_MAX * (size as f64 / RELAY_MEMBERS).max(1.0);
    results.limit(&format!("{size} members, core_percent of a relay"), busiest, limit);
    // A fleet that has fallen apart would look cheap.
    if links.iter().sum::<usize>() <= size {
        results
            .miss(format!("{size} members and the key holder have only {links:?} links to relays"));
    }
    Ok(())
}

/// Measures what `cause` adds to the idle usage of the other members, on average, and the relays.
fn event(
    fleet: &mut Fleet,
    name: &str,
    idle: &[Usage],
    results: &mut Results,
    cause: impl FnOnce(&mut Fleet) -> Result<()>,
) -> Result<()> {
    let size = idle.len() - 1 - fleet.relays.len();
    let entries = audit_entries(fleet, size)?;
    let before = usage::read(&daemons(fleet, size))?;
    cause(fleet)?;
    sleep(AFTERMATH);
    let used = usage::since(&daemons(fleet, size), &before)?;
    let entries = audit_entries(fleet, size)? - entries;
    let extra = |amount: fn(&Usage) -> f64| -> Vec<f64> {
        let pairs = used.iter().zip(idle);
        pairs
            .map(|(used, idle)| amount(used) - amount(idle) * used.seconds / idle.seconds)
            .collect()
    };
    let mean = |values: &[f64]| figure(values[..size].iter().sum::<f64>() / size as f64);
    let wire = extra(Usage::wire_kb);
    let writers = used[..size].iter().filter(|used| used.written_kb > 0.0).count();
    let row = vec![
        ("members", json!(size)),
        ("event", json!(name)),
        ("kb_per_member", mean(&wire)),
        ("disk_kb_per_member", mean(&extra(|used| used.written_kb))),
        ("members_that_wrote", json!(writers)),
        ("audit_entries_per_member", figure(entries as f64 / size as f64)),
        ("relays_kb", figure(wire[size + 1..].iter().sum())),
    ];
    results.add("events", row);
    Ok(())
}

/// Returns the total length of the first `size` members' audit logs.
fn audit_entries(fleet: &Fleet, size: usize) -> Result<u64> {
    let lengths = fleet.members[..size].iter().map(|member| {
        member.daemon.read("/v1/audit?limit=1")?["size"].as_u64().context("the log has no size")
    });
    lengths.sum()
}
