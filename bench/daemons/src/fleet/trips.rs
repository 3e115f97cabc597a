//! Counts the round trips and bytes of a first call, and of later ones, on a long path.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::hosts::{Fleet, SETTLE};
use super::load::{Call, Load, Plan, durations, failures, with_calls};
use super::network::Network;
use super::options::Options;
use super::results::{Results, figure, maximum, median};

/// The round trip between any two hosts, including the relay. It dwarfs the processing time.
const ROUND_TRIP: Duration = Duration::from_millis(200);
const PAIRS: usize = 3;
const FIRST_TRIPS_MAX: f64 = 6.0;
const FIRST_KB_MAX: f64 = 75.0;
/// Traffic that follows the first answer within this time counts too, as for finding a direct path.
const AFTERMATH: Duration = Duration::from_secs(3);
const PAUSES_SECONDS: [f64; 2] = [0.3, 5.0];
const WARM_CALLS: usize = 3;

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let _delay = network.delay(ROUND_TRIP / 2)?;
    let fleet = Fleet::of_size(network, options, 2 * PAIRS)?;
    let (callers, servers) = fleet.members.split_at(PAIRS);
    let mut load = Load::start()?;
    load.serve(servers, 200)?;
    sleep(SETTLE);
    let mut plans = Vec::new();
    let mut calls = Vec::new();
    let mut until_answer = Vec::new();
    let mut in_all = Vec::new();
    for (caller, server) in callers.iter().zip(servers) {
        let plan = Plan::new(caller, &server.full_name(), "");
        let meter = caller.meter()?;
        calls.extend(load.call(std::slice::from_ref(&plan))?);
        until_answer.push(meter.read()?.wire_kb());
        sleep(AFTERMATH);
        in_all.push(meter.read()?.wire_kb());
        plans.push(plan);
    }
    let kb = median(&in_all);
    report("first call", &calls, kb, Some(median(&until_answer)), FIRST_TRIPS_MAX, results);
    results.limit("first call, kb", kb, FIRST_KB_MAX);
    for pause in PAUSES_SECONDS {
        for plan in &mut plans {
            *plan = Plan { calls: WARM_CALLS, delay: pause, pause, ..plan.clone() };
        }
        let meter = callers[0].meter()?;
        let calls = load.call(&plans)?;
        let kb = meter.read()?.wire_kb() / WARM_CALLS as f64;
        report(&format!("POST after {pause} s"), &calls, kb, None, 1.0, results);
    }
    Ok(())
}

fn report(
    name: &str,
    calls: &[Call],
    kb: f64,
    kb_until_answer: Option<f64>,
    trips_max: f64,
    results: &mut Results,
) {
    let trips = median(&durations(calls)) / ROUND_TRIP.as_secs_f64();
    // The median would hide one call that has to connect again.
    let most_trips = maximum(&durations(calls)) / ROUND_TRIP.as_secs_f64();
    let row = vec![
        ("call", json!(name)),
        ("round_trips", figure(trips)),
        ("most_round_trips", figure(most_trips)),
        ("kb", figure(kb)),
        ("kb_until_answer", json!(kb_until_answer.map(figure))),
    ];
    results.add("trips", with_calls(row, calls));
    // Less than half a round trip is processing time.
    results.limit(&format!("{name}, most_round_trips"), most_trips.round(), trips_max);
    results.limit(&format!("{name}, failed"), failures(calls) as f64, 0.0);
}
