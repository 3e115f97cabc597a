//! `homing lab simulate` runs one fleet and strategy with one or more seeds.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use homing_api::{ApiError, Code};
use homing_sim::lab::limits::TRIALS_MAX;
use homing_sim::lab::report::Page;
use homing_sim::lab::table::{Row, charts, rows};
use homing_sim::lab::{Fleet, Job, Span, Trial};
use serde_json::json;

use super::super::Outcome;
use super::fleet::FleetFlags;
use super::runner::{RunFlags, RunResults, table};
use crate::output;
use crate::session::Session;

/// Simulate the DHT for a fleet with churn, NATs, packet loss and attackers
#[derive(Debug, Args)]
#[command(after_help = help_text!("lab-simulate"))]
pub(crate) struct SimulateArgs {
    #[command(flatten)]
    fleet: FleetFlags,
    #[command(flatten)]
    run: RunFlags,
    /// First random seed; the same seed gives the same results
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of trials, with consecutive seeds
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u64).range(1..=TRIALS_MAX as u64)
    )]
    seeds: u64,
    /// Resume the interrupted run in this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["FleetFlags", "run", "seed", "seeds"])]
    resume: Option<PathBuf>,
}

pub(crate) async fn run(session: &Session, args: &SimulateArgs) -> Outcome {
    let done = match &args.resume {
        Some(dir) => args.run.resume(session, "simulate", dir).await?,
        None => {
            let fleet = args.fleet.fleet()?;
            args.fleet.check_cluster_size(&[fleet.strategy])?;
            let job = |seed| Job { strategy: fleet.strategy, turnover: None, agents: None, seed };
            let last = args.seed.checked_add(args.seeds - 1).ok_or_else(|| {
                let message = format!("--seed {} is too large for {} seeds", args.seed, args.seeds);
                ApiError::new(Code::Usage, message)
                    .hint(format!("keep the last seed at or below {}", u64::MAX))
            })?;
            let jobs: Vec<Job> = (args.seed..=last).map(job).collect();
            args.run.begin(session, "simulate", (fleet, jobs, json!(null)), None).await?
        }
    };
    if let Some(note) = played(&done) {
        output::inform(&format!("note: {note}"));
    }
    let rows = rows(&done.trials);
    let answer = done.answer("homing.lab_simulation/v1", "summary", &rows);
    args.run.report(&done, || page(&done, &rows))?;
    session.out.result(&answer, || done.traces(), || text(&done, &rows));
    done.outcome()
}

fn text(done: &RunResults, rows: &[Row]) -> String {
    let mut text = table(rows) + "\n";
    for (job, trial) in &done.trials {
        let figures = &trial.figures;
        text.push_str(&format!(
            "seed {}  trace {}\n  {} events in {} of CPU time ({:.0} per second), {} MB peak\n",
            job.seed,
            figures.trace,
            figures.simulator_events,
            homing_api::words::seconds(Duration::from_secs_f64(trial.cpu_seconds.max(0.0))),
            trial.speed(),
            trial.memory_peak_bytes / 1_000_000
        ));
    }
    text.push_str(&verdict(&done.fleet, &done.trials));
    text.push('\n');
    text
}

/// Returns a note if only part of the event log was replayed.
fn played(done: &RunResults) -> Option<String> {
    let (log, played) = (done.log_length?, done.fleet.duration);
    (played.0 < log).then(|| format!("played {played} of {} of the log", Span(log)))
}

/// Summarises the results in one sentence.
fn verdict(fleet: &Fleet, trials: &[(Job, Trial)]) -> String {
    let sum = |f: &dyn Fn(&Trial) -> usize| trials.iter().map(|(_, t)| f(t)).sum::<usize>();
    let (lookups, found) = (sum(&|t| t.figures.lookups), sum(&|t| t.figures.found));
    let lost = sum(&|t| t.figures.records_lost);
    let turnover = trials.first().map_or(0.0, |(_, t)| t.figures.turnover_per_hour);
    let diverged = trials.iter().filter(|(_, t)| t.figures.diverged).count();
    if diverged > 0 {
        return format!(
            "{diverged} of {} trials diverged: traffic exceeded the event limit",
            trials.len()
        );
    }
    let looked = match lookups {
        0 => "no lookups".to_owned(),
        _ => format!("{found} of {lookups} lookups succeeded"),
    };
    format!(
        "{} agents, {:.0} % turnover per hour:\n{looked}, {lost} records lost",
        fleet.agents,
        100.0 * turnover
    )
}

fn page(done: &RunResults, rows: &[Row]) -> Page {
    let mut page = Page::new(&done.fleet.name, &done.fleet.about);
    page.lead(&verdict(&done.fleet, &done.trials));
    page.soft(&played(done).unwrap_or_default());
    page.heading("Figures");
    page.results(rows);
    page.soft(
        "Values are means across seeds, with 95 % confidence intervals. Upkeep is per agent. \
         Converged is the time until 99 % of neighbours are known after a mass failure. Lost \
         counts live agents whose record has no replica.",
    );
    page.heading("Charts");
    page.charts(&charts(&done.trials));
    page.heading("Scenario");
    page.code(&serde_json::to_string_pretty(&done.fleet).expect("a fleet is JSON"));
    let seed = |(job, t): &(Job, Trial)| format!("seed {}: trace {}", job.seed, t.figures.trace);
    page.code(&done.trials.iter().map(seed).collect::<Vec<_>>().join("\n"));
    page
}
