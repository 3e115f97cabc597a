//! Counts the failed requests to a tag while one of its three members answers 503 at once.

use std::thread::sleep;

use anyhow::Result;

use super::hosts::{Fleet, SETTLE, TAG};
use super::load::{Load, Plan, failures, with_calls};
use super::network::Network;
use super::options::Options;
use super::results::Results;

const CLIENTS: usize = 10;
const REQUESTS: usize = 1_000;
/// Less than 5 % of the requests.
const FAILURES_MAX: f64 = 49.0;
/// The healthy members are slower, so the failing one always has the fewest open requests.
const WORK_SECONDS: &str = "0.1";

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let fleet = Fleet::of_size(network, options, 3)?;
    let caller = fleet.hub()?;
    let mut load = Load::start()?;
    load.serve(&fleet.members[..1], 503)?;
    load.serve(&fleet.members[1..], 200)?;
    sleep(SETTLE);
    let plan = Plan { calls: REQUESTS / CLIENTS, ..Plan::new(&caller, TAG, WORK_SECONDS) };
    let calls = load.call(&vec![plan; CLIENTS])?;
    results.add("failing", with_calls(Vec::new(), &calls));
    results.at_least("one failing replica, calls", calls.len() as f64, REQUESTS as f64);
    results.limit("one failing replica, failed", failures(&calls) as f64, FAILURES_MAX);
    Ok(())
}
