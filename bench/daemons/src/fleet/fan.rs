//! Measures first calls between one hub and all members at once, and slow jobs to their tag.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::hosts::{Fleet, Member, SETTLE, TAG};
use super::load::{Load, Plan, failures, tally, with_calls};
use super::network::Network;
use super::options::Options;
use super::results::{Results, figure};
use super::usage::Meter;

const SIZES: [usize; 3] = [40, 150, 500];
/// The steps in which no caller has a link to the member that it calls.
const COLD_STEPS: [&str; 3] = ["one calls all", "all call one", "all call one that restarts"];
/// The limits for a hub's CPU time per peer, as multiples of that in the smallest fleet. Where all
/// daemons share two cores, it about doubles from 40 to 500 members.
const GROWTH_MAX: f64 = 2.5;
const OVER_BASELINE_MAX: f64 = 0.5;
/// The time from the start of the hub's new process to the calls.
const RESTART_LEAD: Duration = Duration::from_millis(200);
const JOB_SECONDS: &str = "3";
/// Jobs must reach this share of the members, counting at most [`SPREAD_MEMBERS`] of them.
const SPREAD_PERCENT_MIN: usize = 80;
const SPREAD_MEMBERS: usize = 150;

/// A fleet whose members have never called each other.
struct Stage<'a> {
    fleet: Fleet<'a>,
    load: Load,
    /// The hubs, which do not have the members' tag.
    caller: Member,
    server: Member,
    dispatcher: Member,
}

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let sizes = options.sizes.as_deref().unwrap_or(&SIZES);
    let mut baseline = None;
    if let Some(binary) = &options.baseline {
        results.progress(&format!("starting {} members of the baseline", sizes[0]));
        // What the baseline misses does not count.
        baseline = Some(Stage::new(network, binary, None, sizes[0])?.calls(&mut Results::new())?);
    }
    let mut smallest = None;
    for &size in sizes {
        results.progress(&format!("starting {size} members"));
        let mut stage = Stage::new(network, &options.binaries[0], options.mixed.as_deref(), size)?;
        let costs = stage.calls(results)?;
        stage.jobs(results)?;
        for (index, step) in COLD_STEPS.into_iter().enumerate() {
            let what = format!("{size} members, {step}, hub's CPU per peer");
            if let Some(growth) = smallest.map(|first: [f64; 3]| costs[index] / first[index]) {
                results.limit(&format!("{what} over that at {}", sizes[0]), growth, GROWTH_MAX);
            }
            if let Some(ratio) = baseline.map(|baseline| costs[index] / baseline[index]) {
                results.limit(&format!("{what} over the baseline"), ratio, OVER_BASELINE_MAX);
            }
        }
        smallest = smallest.or(Some(costs));
    }
    Ok(())
}

impl<'a> Stage<'a> {
    fn new(network: &'a Network, binary: &Path, mixed: Option<&Path>, size: usize) -> Result<Self> {
        let mut fleet = Fleet::create(network, binary, mixed, 1)?;
        let caller = fleet.hub()?;
        let server = fleet.hub()?;
        let dispatcher = fleet.hub()?;
        fleet.grow(size)?;
        let mut load = Load::start()?;
        load.serve(std::slice::from_ref(&server), 200)?;
        load.serve(&fleet.members, 200)?;
        sleep(SETTLE);
        Ok(Self { fleet, load, caller, server, dispatcher })
    }

    /// Returns the hub's CPU time per peer in each of [`COLD_STEPS`].
    fn calls(&mut self, results: &mut Results) -> Result<[f64; 3]> {
        let Self { fleet, load, caller, server, .. } = self;
        let size = fleet.members.len();
        let mut outward = Vec::new();
        let mut inward = Vec::new();
        for member in &fleet.members {
            outward.push(Plan::new(caller, &member.full_name(), ""));
            inward.push(Plan::new(member, &server.full_name(), ""));
        }
        let mut step = |name: &str, hub: &Member, plans: &[Plan]| -> Result<f64> {
            let relay = Meter::start(&fleet.relays[0].daemon, &fleet.relays[0].host)?;
            let meter = hub.meter()?;
            let calls = load.call(plans)?;
            let used = meter.read()?;
            let cpu_ms = used.cpu_seconds * 1e3 / size as f64;
            let row = vec![
                ("members", json!(size)),
                ("step", json!(name)),
                ("hub_cpu_ms_per_peer", figure(cpu_ms)),
                ("hub_kb_per_peer", figure(used.wire_kb() / size as f64)),
                ("relay_cpu_s", figure(relay.read()?.cpu_seconds)),
            ];
            results.add("fan", with_calls(row, &calls));
            results.limit(&format!("{size} members, {name}, failed"), failures(&calls) as f64, 0.0);
            Ok(cpu_ms)
        };
        let calling = step(COLD_STEPS[0], caller, &outward)?;
        step("one calls all again", caller, &outward)?;
        let serving = step(COLD_STEPS[1], server, &inward)?;
        step("all call one again", server, &inward)?;
        server.restart()?;
        sleep(RESTART_LEAD);
        Ok([calling, serving, step(COLD_STEPS[2], server, &inward)?])
    }

    /// Sends as many jobs at once as there are members, twice.
    fn jobs(&mut self, results: &mut Results) -> Result<()> {
        let size = self.fleet.members.len();
        let plans = vec![Plan::new(&self.dispatcher, TAG, JOB_SECONDS); size];
        let wanted = size.min(SPREAD_MEMBERS) * SPREAD_PERCENT_MIN / 100;
        for step in ["first jobs", "second jobs"] {
            let calls = self.load.call(&plans)?;
            let jobs = tally(calls.iter().flat_map(|call| &call.outcome).collect());
            let row = vec![
                ("members", json!(size)),
                ("step", json!(step)),
                ("members_used", json!(jobs.len())),
                ("most_at_one", json!(jobs.values().max())),
            ];
            results.add("jobs", with_calls(row, &calls));
            let what = format!("{size} members, {step}");
            results.limit(&format!("{what}, failed"), failures(&calls) as f64, 0.0);
            results.at_least(&format!("{what}, members_used"), jobs.len() as f64, wanted as f64);
        }
        Ok(())
    }
}
