//! `homing lab compare` runs every combination of strategy, turnover and seed.

use std::path::PathBuf;

use clap::Args;
use homing_sim::lab::limits::TRIALS_MAX;
use homing_sim::lab::report::Page;
use homing_sim::lab::table::{Mean, Row, charts, distinct, rows};
use homing_sim::lab::{Job, Strategy};
use serde_json::json;

use super::super::Outcome;
use super::fleet::FleetFlags;
use super::runner::{RunFlags, RunResults, table};
use crate::session::Session;

/// Compare discovery strategies at several churn rates
#[derive(Debug, Args)]
#[command(after_help = help_text!("lab-compare"))]
pub(crate) struct CompareArgs {
    #[command(flatten)]
    fleet: FleetFlags,
    #[command(flatten)]
    run: RunFlags,
    /// Strategies to compare: kademlia, kademlia-no-pns, reactive, cluster, chord, ipns, ipns-kept
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "kademlia,cluster,chord"
    )]
    strategies: Vec<Strategy>,
    /// Churn rates, as the share of agents that leave per hour
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        value_parser = turnover,
        default_value = "5%,20%,100%,400%"
    )]
    turnover: Vec<f64>,
    /// Number of seeds per combination
    #[arg(
        long,
        value_name = "N",
        default_value_t = 3,
        value_parser = clap::value_parser!(u64).range(1..=TRIALS_MAX as u64)
    )]
    seeds: u64,
    /// Resume the interrupted run in this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["FleetFlags", "run", "strategies", "turnover", "seeds"])]
    resume: Option<PathBuf>,
}

/// Largest turnover accepted without `%`. Larger values were probably meant as percentages.
const BARE_SHARE_MAX: f64 = 4.0;

/// Parses a turnover such as `20%` or `0.2`.
pub(super) fn turnover(text: &str) -> Result<f64, String> {
    let (number, factor) = match text.strip_suffix('%') {
        Some(number) => (number.trim(), 0.01),
        None => (text, 1.0),
    };
    let share = number
        .parse::<f64>()
        .map_err(|_| format!("expected a percentage such as 20%, got {text:?}"))?;
    if factor == 1.0 && share > BARE_SHARE_MAX {
        let percent = 100.0 * share;
        return Err(format!(
            "ambiguous value: write {share}%, or {percent}% for {share} times the fleet"
        ));
    }
    let share = (share * factor * 1e6).round() / 1e6;
    if (0.001..=100.0).contains(&share) {
        Ok(share)
    } else {
        Err("must be between 0.1% and 10000%".to_owned())
    }
}

impl CompareArgs {
    fn jobs(&self) -> Vec<Job> {
        let mut jobs = Vec::new();
        for seed in 1..=self.seeds {
            for turnover in distinct(self.turnover.clone()).map(Some) {
                let job = |strategy| Job { strategy, turnover, agents: None, seed };
                jobs.extend(distinct(self.strategies.clone()).map(job));
            }
        }
        jobs
    }
}

pub(crate) async fn run(session: &Session, args: &CompareArgs) -> Outcome {
    let done = match &args.resume {
        Some(dir) => args.run.resume(session, "compare", dir).await?,
        None => {
            args.fleet.check_compared()?;
            args.fleet.check_cluster_size(&args.strategies)?;
            let mut fleet = args.fleet.fleet()?;
            if fleet.events.is_some() {
                let message = "compare varies the turnover, so it cannot replay an event log";
                return Err(homing_api::ApiError::new(homing_api::Code::Usage, message)
                    .hint("replay it with `lab simulate`, once for each --strategy"));
            }
            if let Some(sessions) = &mut fleet.sessions
                && sessions.median.or(sessions.mean).is_none()
            {
                // Use the first turnover for validation; each trial overrides it.
                *sessions = sessions.at_turnover(args.turnover[0]);
            }
            args.run.begin(session, "compare", (fleet, args.jobs(), json!(null)), None).await?
        }
    };

    let mut rows = rows(&done.trials);
    rows.sort_by(|a, b| a.turnover.total_cmp(&b.turnover));
    let answer = done.answer("homing.lab_comparison/v1", "rows", &rows);
    args.run.report(&done, || page(&done, &rows))?;
    session.out.result(&answer, || done.traces(), || table(&rows));
    done.outcome()
}

/// Returns the best row if its confidence interval overlaps no other.
fn best<'a>(
    rows: &[&'a Row],
    figure: impl Fn(&Row) -> Mean,
    is_better: impl Fn(f64, f64) -> bool,
) -> Option<&'a Row> {
    let beats = |a: &Row, b: &Row| {
        let (a, b) = (figure(a), figure(b));
        a.differs(&b) && is_better(a.mean, b.mean)
    };
    let wins = |a: &&&Row| rows.iter().all(|b| std::ptr::eq(**a, *b) || beats(a, b));
    rows.iter().find(wins).copied()
}

/// Summarises the significant differences at one turnover.
fn verdict(rows: &[Row], turnover: f64) -> Option<String> {
    let is_here = |r: &&Row| r.turnover == turnover && !r.strategy.is_reference();
    let here: Vec<&Row> = rows.iter().filter(is_here).collect();
    if here.len() < 2 {
        return None;
    }
    let low = |a: f64, b: f64| a < b;
    let describe = |row: Option<&Row>, what: &str, none: &str| match row {
        Some(row) => format!("{} {what}", row.strategy),
        None => format!("no difference in {none}"),
    };
    let surest = best(&here, |r| r.success.unwrap_or_default(), |a, b| a > b);
    Some(format!(
        "{} % per hour: {}; {}; {}.",
        (1e6 * turnover).round() / 1e4,
        describe(surest, "has the best success rate", "success"),
        describe(best(&here, |r| r.latency_p95_ms, low), "is fastest at p95", "p95"),
        describe(best(&here, |r| r.upkeep_bytes, low), "has the lowest upkeep", "upkeep"),
    ))
}

fn page(done: &RunResults, rows: &[Row]) -> Page {
    let name = format!("Strategies compared: {}", done.fleet.name);
    let mut page = Page::new(&name, &done.fleet.about);
    let turnovers = distinct(rows.iter().map(|row| row.turnover));
    let verdicts: Vec<_> = turnovers.filter_map(|turnover| verdict(rows, turnover)).collect();
    if !verdicts.is_empty() {
        page.lead(&verdicts.join(" "));
    }
    page.heading("Results by turnover");
    page.charts(&charts(&done.trials));
    page.soft(
        "Dots show individual seeds and lines show their means. The latency, recovery and topology \
         charts use the last turnover and seed. Reference strategies simulate ten days with \
         the owner away for the last eight, and report no network figures.",
    );
    page.heading("Figures");
    page.results(rows);
    page.soft(
        "Values are means with 95 % confidence intervals. Ranking requires at least two seeds. \
         Chord and reactive recovery exist only in the lab.",
    );
    page.heading("Scenario");
    page.code(&serde_json::to_string_pretty(&done.fleet).expect("a fleet is JSON"));
    page
}
