//! `homing lab fleet` simulates membership by token and compares its cost with a small fleet's.

use std::io::IsTerminal;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use homing_api::{ApiError, Code};
use homing_sim::fleets::{self, Attack, Report, Scenario};
use homing_sim::lab::Span;
use serde_json::json;

use super::super::Outcome;
use super::compare::turnover;
use super::runner::{stopped, until_stopped};
use crate::output;
use crate::render::{Table, words};
use crate::session::Session;

/// The size of the fleet that the results are compared with.
const BASELINE_MEMBERS: usize = 100;
/// Keeps a run below about 2 GB, because every relay stores every membership.
const JOINS_MAX: f64 = 50_000.0;

/// Simulate a fleet that agents join by token, with turnover and hostile members
#[derive(Debug, Args)]
#[command(after_help = help_text!("lab-fleet"))]
pub(crate) struct MembershipArgs {
    /// Number of concurrent members, 10 to 20000
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u16).range(10..=20_000)
    )]
    members: u16,
    /// Share of the members that is replaced per hour
    #[arg(long, value_name = "SHARE", default_value = "100%", value_parser = share)]
    turnover: f64,
    /// Share of the members that attack the others, up to 50%
    #[arg(long, value_name = "SHARE", default_value = "10%", value_parser = share)]
    hostile: f64,
    /// Simulated time, 1m to 10h
    #[arg(long, value_name = "TIME", default_value = "1h")]
    duration: Span,
    /// Seed for keys and random choices
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

fn share(text: &str) -> Result<f64, String> {
    if text.trim_end_matches('%').parse() == Ok(0.0) { Ok(0.0) } else { turnover(text) }
}

impl MembershipArgs {
    fn scenario(&self) -> Result<Scenario, ApiError> {
        let Self { members, turnover, hostile, seed, .. } = *self;
        let minutes = self.duration.as_seconds() / 60.0;
        let joins =
            f64::from(members).max(BASELINE_MEMBERS as f64) * (1.0 + turnover * minutes / 60.0);
        let problem = if hostile > 0.5 {
            "--hostile must be at most 50%".to_owned()
        } else if !(1.0..=600.0).contains(&minutes) {
            "--duration must be between 1m and 10h".to_owned()
        } else if joins > JOINS_MAX {
            format!(
                "this run needs {joins:.0} joins, and the limit is {JOINS_MAX}; reduce --members, \
                 --turnover or --duration"
            )
        } else {
            let (members, minutes) = (members.into(), minutes as u32);
            return Ok(Scenario { members, turnover, hostile, minutes, seed });
        };
        Err(ApiError::new(Code::Usage, problem).hint("homing lab fleet --help"))
    }
}

pub(super) async fn run(session: &Session, args: &MembershipArgs) -> Outcome {
    let scenario = args.scenario()?;
    let (exit, reports) = until_stopped(session, move |stop| {
        let baseline = simulate(Scenario { members: BASELINE_MEMBERS, ..scenario }, stop)?;
        Some((baseline, simulate(scenario, stop)?))
    })
    .await?;
    let Some((baseline, fleet)) = reports else {
        let error = stopped(exit, "the simulation was stopped before it finished");
        return Err(error.hint("use fewer --members or a shorter --duration"));
    };
    let answer = json!({ "schema": "homing.lab_fleet/v1", "scenario": scenario, "fleet": fleet, "baseline": baseline });
    session.finish(&answer, Vec::new, || render(&fleet, &baseline))
}

fn simulate(scenario: Scenario, stop: &AtomicBool) -> Option<Report> {
    let (terminal, mut shown) = (std::io::stderr().is_terminal(), None);
    fleets::run(scenario, &mut |share| {
        let percent = (100.0 * share) as u8;
        if terminal && shown.replace(percent) != Some(percent) {
            output::show_progress(&format!("simulating {} members: {percent} %", scenario.members));
        }
        if stop.load(Ordering::Relaxed) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    })
}

fn render(fleet: &Report, baseline: &Report) -> String {
    let mut rows = Vec::new();
    let mut row = |label: &str, cell: &dyn Fn(&Report) -> String| {
        rows.push([label.to_owned(), cell(fleet), cell(baseline)]);
    };
    row("members", &|r| r.members.to_string());
    row("relays", &|r| r.relays.to_string());
    row("joins", &|r| r.joins.to_string());
    row("failed calls", &|r| format!("{} of {}", r.calls_failed, r.calls));
    row("members that missed a removal", &|r| r.ledgers_behind.to_string());
    for attack in Attack::ALL {
        row(&format!("attacks accepted: {attack:?}").to_lowercase(), &|r| {
            let attempts = r.attacks.get(&attack).copied().unwrap_or_default();
            format!("{} of {}", attempts.accepted, attempts.tried)
        });
    }
    row("hourly traffic per member", &|r| words::bytes(r.traffic_bytes_per_member_hour));
    row("state per member", &|r| words::bytes(r.state_bytes_per_member as u64));
    row("largest member state", &|r| words::bytes(r.state_bytes_max as u64));
    row("state per relay", &|r| words::bytes(r.state_bytes_per_relay as u64));
    row("memory per member (estimated)", &|r| words::bytes(r.memory_bytes_per_member as u64));
    let table = Table::of(&rows).column("MEASURE", |row| &row[0]);
    let table = table.column("FLEET", |row| &row[1]).column("BASELINE", |row| &row[2]);
    table.render() + "\nThese figures cover the fleet protocol, without links, gossip or the DHT.\n"
}
