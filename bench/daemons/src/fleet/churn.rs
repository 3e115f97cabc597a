//! Measures what short-lived members cost the server that they call, then and afterwards.

use std::thread::{self, sleep};

use anyhow::Result;
use serde_json::json;

use super::hosts::{Fleet, Member};
use super::load::{Call, Load, Plan, failures, with_calls};
use super::network::{Host, Network};
use super::options::Options;
use super::results::{Results, figure};
use super::usage::{Meter, private_mb};

/// The callers are reported in this many groups.
pub const BATCHES: usize = 5;
/// How many callers are alive at once.
const HOSTS: usize = 4;
/// The limit for the last batch over the first, and for the idle cost afterwards over that before.
const GROWTH_MAX: f64 = 1.2;
/// The idle figures, each with the amount by which a rare periodic task can raise it.
const IDLE_FIGURES: [(&str, f64); 2] = [("cpu_s_per_min", 0.01), ("kb_per_min", 5.0)];

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let fleet = Fleet::of_size(network, options, 1)?;
    let server = &fleet.members[0];
    let mut web = Load::start()?;
    web.serve(&fleet.members, 200)?;
    let mut hosts = Vec::new();
    for _ in 0..HOSTS {
        hosts.push((network.host()?, Load::start()?));
    }
    results.progress(&format!("settling for {:?}", options.settle));
    sleep(options.settle);
    let before = idle("before", server, options, results)?;
    let mut costs = Vec::new();
    let mut failed = 0;
    for batch in 0..BATCHES {
        let first = options.callers * batch / BATCHES;
        let end = options.callers * (batch + 1) / BATCHES;
        let relay = Meter::start(&fleet.relays[0].daemon, &fleet.relays[0].host)?;
        let meter = server.meter()?;
        let calls = visit(&fleet, &mut hosts, first, end)?;
        let used = meter.read()?;
        let count = calls.len() as f64;
        costs.push(used.cpu_seconds * 1e3 / count);
        failed += failures(&calls);
        let row = vec![
            ("callers_so_far", json!(end)),
            ("cpu_ms_per_caller", figure(costs[batch])),
            ("kb_per_caller", figure(used.wire_kb() / count)),
            ("private_mb", figure(private_mb(&server.daemon)?)),
            ("relay_cpu_ms_per_caller", figure(relay.read()?.cpu_seconds * 1e3 / count)),
        ];
        results.add("churn", with_calls(row, &calls));
    }
    results.limit("churn, failed", failed as f64, 0.0);
    let growth = costs[BATCHES - 1] / costs[0];
    results.limit("churn, CPU of the last batch over the first", growth, GROWTH_MAX);
    results.progress(&format!("resting for {:?}", options.rest));
    sleep(options.rest);
    let after = idle("after", server, options, results)?;
    for (index, (name, noise)) in IDLE_FIGURES.into_iter().enumerate() {
        let limit = before[index] * GROWTH_MAX + noise;
        results.limit(&format!("after churn, {name}"), after[index], limit);
    }
    Ok(())
}

/// Lets each caller from `first` until `end` start, make one call and be killed.
fn visit(fleet: &Fleet, hosts: &mut [(Host, Load)], first: usize, end: usize) -> Result<Vec<Call>> {
    let server = &fleet.members[0].full_name();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (offset, (host, load)) in hosts.iter_mut().enumerate() {
            threads.push(scope.spawn(move || -> Result<Vec<Call>> {
                let mut calls = Vec::new();
                for number in (first + offset..end).step_by(HOSTS) {
                    let caller = fleet.ephemeral(host, number)?;
                    calls.extend(load.call(&[Plan::new(&caller, server, "")])?);
                    caller.daemon.delete()?;
                }
                Ok(calls)
            }));
        }
        let mut calls = Vec::new();
        for thread in threads {
            calls.extend(thread.join().expect("calls do not panic")?);
        }
        Ok(calls)
    })
}

/// Measures the server's [`IDLE_FIGURES`] for one window.
fn idle(when: &str, server: &Member, options: &Options, results: &mut Results) -> Result<[f64; 2]> {
    let meter = server.meter()?;
    sleep(options.window);
    let used = meter.read()?;
    let rates = [used.cpu_seconds, used.wire_kb()].map(|amount| amount * 60.0 / used.seconds);
    let mut row = vec![("when", json!(when))];
    row.extend(IDLE_FIGURES.iter().zip(rates).map(|((name, _), rate)| (*name, figure(rate))));
    row.push(("private_mb", figure(private_mb(&server.daemon)?)));
    results.add("idle around churn", row);
    Ok(rates)
}
