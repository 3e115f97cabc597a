//! `homing lab plan` recommends a strategy and settings based on simulations.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use homing_api::{ApiError, Code};
use homing_sim::lab::report::Page;
use homing_sim::lab::table::{charts, rows};
use homing_sim::lab::{Advice, Job, Model, Requirements, Span, Trial, Weights};
use serde_json::json;

use super::super::Outcome;
use super::runner::{RunFlags, RunResults, table};
use crate::args::OutputTarget;
use crate::output::{self, Format};
use crate::render::Table;
use crate::session::Session;

/// Largest fleet to which results are extrapolated.
const AGENTS_MAX: u64 = 10_000_000;

/// Recommend a strategy and settings for a fleet, based on short simulations
#[derive(Debug, Args)]
#[command(after_help = help_text!("lab-plan"))]
pub(crate) struct PlanArgs {
    /// Number of concurrent agents
    #[arg(
        long,
        value_name = "N",
        required_unless_present = "resume",
        value_parser = clap::value_parser!(u64).range(2..=AGENTS_MAX)
    )]
    agents: Option<u64>,
    /// Median agent lifetime
    #[arg(long, value_name = "TIME", required_unless_present = "resume")]
    lifetime: Option<Span>,
    /// Lifetime distribution: exponential, weibull, log-normal, pareto or fixed
    #[arg(long, value_name = "MODEL", default_value = "exponential")]
    model: Model,
    /// Require a verifiable audit trail
    #[arg(long)]
    audit: bool,
    /// Plan for shared content, such as saved state and artifacts
    #[arg(long)]
    content: bool,
    /// Avoid external services, such as a blockchain or timestamp authority
    #[arg(long)]
    self_contained: bool,
    /// Weights from 0 to 100 for churn, update, audit, crypto, overhead and versions
    #[arg(long, value_name = "LIST")]
    weights: Option<String>,
    /// Start no new trials after this long
    #[arg(long, value_name = "TIME", default_value = "90s")]
    budget: Span,
    /// Output format: auto, table, json, jsonl, name, or toml for a config.toml
    #[arg(id = "output", long, short = 'o', value_name = "FORMAT", value_parser = format)]
    output: Option<OutputTarget>,
    #[command(flatten)]
    run: RunFlags,
    /// Resume the interrupted run in this directory
    #[arg(long, value_name = "DIR", conflicts_with_all = ["agents", "lifetime", "model", "audit"])]
    #[arg(conflicts_with_all = ["content", "self_contained", "weights", "budget", "run"])]
    resume: Option<PathBuf>,
}

fn format(text: &str) -> Result<OutputTarget, String> {
    if text == "toml" {
        return Ok(OutputTarget::Toml);
    }
    Format::from_str(text, true).map(OutputTarget::Format)
}

impl PlanArgs {
    fn wish(&self) -> Result<Requirements, ApiError> {
        let usage = |what: String| ApiError::new(Code::Usage, what).hint("homing lab plan --help");
        let lifetime = self.lifetime.unwrap_or_default();
        if !(60.0..=3.2e8).contains(&lifetime.as_seconds()) {
            return Err(usage(format!(
                "--lifetime must be between 1m and 10 years, got {lifetime}"
            )));
        }
        let weights =
            Weights::defaults(self.audit).changed(self.weights.as_deref().unwrap_or_default());
        Ok(Requirements {
            agents: usize::try_from(self.agents.unwrap_or_default()).unwrap_or(usize::MAX),
            lifetime,
            model: self.model,
            audit: self.audit,
            content: self.content,
            self_contained: self.self_contained,
            weights: weights.map_err(|e| usage(format!("--weights: {e}")))?,
        })
    }
}

pub(crate) async fn run(session: &Session, args: &PlanArgs) -> Outcome {
    let done = match &args.resume {
        Some(dir) => args.run.resume(session, "plan", dir).await?,
        None => {
            let wish = args.wish()?;
            let budget = Duration::from_secs_f64(args.budget.as_seconds().min(1e6));
            let asked = (wish.fleet(), wish.jobs(), json!(wish));
            args.run.begin(session, "plan", asked, Some(Instant::now() + budget)).await?
        }
    };

    // The requirements come from the run, because a resumed one does not get them as flags.
    let wish: Requirements = serde_json::from_value(done.extra.clone()).map_err(|e| {
        ApiError::new(Code::ConfigInvalid, format!("run.json: {e}"))
            .hint("run the plan again without --resume")
    })?;

    let finished: Vec<_> =
        done.trials.iter().filter(|(_, t)| !t.figures.partial).cloned().collect();
    let as_toml = matches!(args.output, Some(OutputTarget::Toml));
    let advice = match wish.advice(&finished) {
        Ok(advice) => advice,
        Err(_) if done.interruption.is_some() => {
            // There is too little data for a recommendation, so only show the measurements.
            let rows = rows(&done.trials);
            if !rows.is_empty() && !as_toml {
                let answer =
                    json!({ "schema": "homing.lab_plan/v1", "partial": true, "simulated": rows });
                session.out.result(&answer, Vec::new, || table(&rows));
            }
            return done.outcome();
        }
        Err(error) => {
            done.discard();
            return Err(ApiError::new(Code::Timeout, error).hint("allow more time with --budget"));
        }
    };
    let (fitting, all) = advice.trials;
    if fitting < all {
        output::inform(&format!("note: based on {fitting} of {all} trials"));
    }

    args.run.report(&done, || page(&advice, &done.trials))?;
    if as_toml {
        output::print(&advice.config());
    } else {
        show(session, &advice, &done);
    }
    done.outcome()
}

fn show(session: &Session, advice: &Advice, done: &RunResults) {
    let answer = json!({
        "schema": "homing.lab_plan/v1",
        "partial": done.interruption.is_some(),
        "recommendation": advice.sentence(),
        "advice": advice,
        "config": advice.config(),
        "simulated": rows(&done.trials),
    });
    session.out.result(&answer, || vec![advice.strategy.to_string()], || text(advice));
}

fn matrix(advice: &Advice) -> (Vec<&'static str>, Vec<Vec<String>>) {
    let mut head = vec!["CRITERION", "WEIGHT"];
    head.extend(advice.candidates.iter().map(|c| c.strategy.name()));
    let mut lines = Vec::new();
    for (i, weight) in advice.wish.weights.0.iter().enumerate() {
        let mut line =
            vec![advice.candidates[0].scores[i].criterion.to_owned(), format!("{weight}")];
        line.extend(advice.candidates.iter().map(|c| format!("{:.1}", c.scores[i].points)));
        lines.push(line);
    }
    let mut total = vec!["weighted mean".to_owned(), String::new()];
    total.extend(advice.candidates.iter().map(|c| format!("{:.2}", c.total)));
    lines.push(total);
    (head, lines)
}

fn text(advice: &Advice) -> String {
    let (head, lines) = matrix(advice);
    let columns = head.into_iter().enumerate();
    let table = columns.fold(Table::of(&lines), |table, (i, head)| table.column(head, |l| &l[i]));
    let list =
        |items: &[String]| items.iter().map(|item| format!("- {item}\n")).collect::<String>();
    let config: String = advice.config().lines().map(|line| format!("  {line}\n")).collect();
    let (steps, limits) = (list(&advice.steps), list(&advice.limits));
    let settings = format!("Settings (homing lab plan … -o toml):\n\n{config}");
    format!(
        "{}\n\n{}\n{steps}\n{settings}\nLimitations:\n{limits}",
        advice.sentence(),
        table.render()
    )
}

fn page(advice: &Advice, trials: &[(Job, Trial)]) -> Page {
    let wish = &advice.wish;
    let title =
        format!("Plan for {} agents with a median lifetime of {}", wish.agents, wish.lifetime);
    let mut page =
        Page::new(&title, "Generated by homing lab plan from simulations of the daemon's code.");
    page.lead(&advice.sentence());

    page.heading("How the decision was made");
    advice.steps.iter().for_each(|step| page.text(step));

    page.heading("Scores");
    let (head, lines) = matrix(advice);
    page.table(&head, &lines);
    page.soft(
        "Scores range from 0 to 10. The choice is between kademlia and cluster; references can be \
         added to either.",
    );

    page.heading("Evidence");
    let mut lines = Vec::new();
    for candidate in &advice.candidates {
        for score in &candidate.scores {
            let (strategy, points) =
                (candidate.strategy.to_string(), format!("{:.1}", score.points));
            lines.push(vec![strategy, score.criterion.to_owned(), points, score.evidence.clone()]);
        }
    }
    page.table(&["strategy", "criterion", "score", "because"], &lines);

    page.heading("Simulated");
    page.results(&rows(trials));
    page.charts(&charts(trials));

    page.heading("config.toml");
    page.code(&advice.config());

    page.heading("Limitations");
    advice.limits.iter().for_each(|limit| page.text(limit));
    page
}
