//! Counts the slow requests that are open at once between two members, and their memory.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::json;

use super::hosts::Fleet;
use super::load::{Load, Plan, failures, with_calls};
use super::network::Network;
use super::options::Options;
use super::results::{Results, figure};
use super::usage::private_mb;

/// Requests beyond this number may wait for their turn, but must not fail.
const OPEN_MIN: usize = 10_000;
/// The limit for each of the two daemons. Every request has a stream and its buffers.
const KB_EACH_MAX: f64 = 42.0;
const REQUESTS_PER_SECOND: f64 = 1_000.0;
const PATIENCE_SECONDS: f64 = 180.0;
/// If no request reaches the server for this long, the others are taken to be waiting.
const STANDSTILL: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(250);

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let requests = options.requests;
    let fleet = Fleet::of_size(network, options, 2)?;
    let caller = &fleet.members[0];
    let server = &fleet.members[1];
    let mut web = Load::start()?;
    web.serve(&fleet.members[1..], 200)?;
    let mut clients = Load::start()?;
    clients.warm_up(caller, server)?;
    let before = [private_mb(&caller.daemon)?, private_mb(&server.daemon)?];
    let plans = (0..requests).map(|number| Plan {
        delay: number as f64 / REQUESTS_PER_SECOND,
        patience: PATIENCE_SECONDS,
        ..Plan::new(caller, &server.full_name(), "hold")
    });
    clients.begin(&plans.collect::<Vec<_>>())?;
    let open = most_held(&mut web, requests)?;
    let after = [private_mb(&caller.daemon)?, private_mb(&server.daemon)?];
    web.release()?;
    let calls = clients.finish()?;
    let mut row = vec![("open_at_once", json!(open))];
    for (index, name) in ["caller_kb_each", "server_kb_each"].into_iter().enumerate() {
        let kb = (after[index] - before[index]) * 1e3 / open.max(1) as f64;
        row.push((name, figure(kb)));
        results.limit(&format!("open requests, {name}"), kb, KB_EACH_MAX);
    }
    results.add("open", with_calls(row, &calls));
    results.at_least("open requests, open_at_once", open as f64, requests.min(OPEN_MIN) as f64);
    results.limit("open requests, failed", failures(&calls) as f64, 0.0);
    Ok(())
}

/// Waits until all requests have reached the server or no more do, and returns their number.
fn most_held(web: &mut Load, requests: usize) -> Result<usize> {
    let mut most = 0;
    let mut grew = Instant::now();
    while most < requests && grew.elapsed() < STANDSTILL {
        sleep(POLL);
        let held = web.held()?;
        if held > most {
            most = held;
            grew = Instant::now();
        }
    }
    Ok(most)
}
