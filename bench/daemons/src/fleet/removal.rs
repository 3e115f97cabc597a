//! Measures how soon a removal ends the access of a member that keeps calling.

use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use serde_json::json;

use super::hosts::Fleet;
use super::load::{Load, Plan, failures, with_calls};
use super::network::Network;
use super::options::Options;
use super::results::{Results, figure};

const REMOVALS: usize = 3;
/// The limit, counted from the start of the command.
const ACCESS_SECONDS_MAX: f64 = 0.5;
/// How long calls are made before the removal, and in all.
const BEFORE: Duration = Duration::from_secs(1);
const CALLING_SECONDS: f64 = 4.0;
const PAUSE_SECONDS: f64 = 0.005;

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let fleet = Fleet::of_size(network, options, 2 + REMOVALS)?;
    let server = &fleet.members[0];
    let bystander = &fleet.members[1];
    let mut others = Load::start()?;
    others.serve(&fleet.members[..1], 200)?;
    others.warm_up(bystander, server)?;
    let mut load = Load::start()?;
    let plan = |from, work, calls| Plan {
        calls,
        pause: PAUSE_SECONDS,
        patience: CALLING_SECONDS,
        ..Plan::new(from, &server.full_name(), work)
    };
    for (number, victim) in (1..).zip(&fleet.members[2..]) {
        let node_id = victim.node_id()?;
        load.warm_up(victim, server)?;
        others.begin(&[plan(bystander, "", usize::MAX)])?;
        load.begin(&[plan(victim, "hold", 1), plan(victim, "", usize::MAX)])?;
        sleep(BEFORE);
        let removed = UNIX_EPOCH.elapsed()?.as_secs_f64();
        fleet.admin.daemon.json(&["fleet", "remove", &node_id, "--yes"])?;
        let calls = load.finish()?;
        let last = calls.iter().rfind(|call| call.outcome.is_ok());
        let last = last.context("no call succeeded before the removal")?;
        let mut row = vec![("removal", json!(number))];
        for (name, value, limit) in [
            ("last_answer_s", last.ended - removed, ACCESS_SECONDS_MAX),
            ("open_request_ended_s", calls[0].ended - removed, ACCESS_SECONDS_MAX),
            ("others_failed", failures(&others.finish()?) as f64, 0.0),
        ] {
            row.push((name, figure(value)));
            results.limit(&format!("removal {number}, {name}"), value, limit);
        }
        results.add("removal", with_calls(row, &calls));
    }
    Ok(())
}
