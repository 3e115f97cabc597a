//! Aggregates trials into tables and charts with 95 % confidence intervals.

use std::collections::BTreeSet;

use serde::Serialize;

use super::run::Job;
use super::strategy::Strategy;
use super::trial::{Figures, Trial};
use crate::dht::plot::{Axis, Chart, Series, Style};
use crate::statistics::{mean, ratio};

/// Student's t at 97.5 % for 1 to 9 degrees of freedom. Larger samples use 2.0.
const STUDENT: [f64; 9] = [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26];

/// A mean over seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Mean {
    /// The sample mean.
    pub mean: f64,
    /// Half-width of the 95 % confidence interval, or `None` for a single seed.
    pub band: Option<f64>,
}

impl Mean {
    /// Computes the mean and its confidence interval.
    #[must_use]
    pub fn of(values: &[f64]) -> Self {
        let (n, mean) = (values.len() as f64, mean(values.iter().copied()));
        if values.len() < 2 {
            return Self { mean, band: None };
        }
        let variance = values.iter().map(|v| (v - mean).powi(2)).sum::<f64>() / (n - 1.0);
        let t = STUDENT.get(values.len() - 2).copied().unwrap_or(2.0);
        Self { mean, band: Some(t * (variance / n).sqrt()) }
    }

    /// Returns whether the confidence intervals are disjoint.
    #[must_use]
    pub fn differs(&self, other: &Self) -> bool {
        let Some((a, b)) = self.band.zip(other.band) else { return false };
        (self.mean - other.mean).abs() > a + b
    }
}

impl std::fmt::Display for Mean {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digits = f.precision().unwrap_or(1);
        write!(f, "{:.digits$}", self.mean)?;
        self.band.map_or(Ok(()), |band| write!(f, " ± {band:.digits$}"))
    }
}

/// The combined results for one strategy, turnover and fleet size.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The discovery strategy.
    pub strategy: Strategy,
    /// The requested turnover per hour, or else the measured one.
    pub turnover: f64,
    /// The number of agents.
    pub agents: usize,
    /// The number of seeds.
    pub seeds: usize,
    /// Total number of lookups.
    pub lookups: usize,
    /// Number of failed lookups.
    pub failed: usize,
    /// The success rate, or `None` if there were no lookups.
    pub success: Option<Mean>,
    /// Fraction of successful lookups that found the latest version.
    pub newest: f64,
    /// Median latency.
    pub latency_p50_ms: Mean,
    /// The 95th-percentile latency.
    pub latency_p95_ms: Mean,
    /// Fraction of successful lookups that the asker answered from its own store.
    pub local_share: f64,
    /// Median latency of the other lookups, or 0 if there were none.
    pub network_p50_ms: f64,
    /// Mean hops per successful lookup.
    pub hops: Mean,
    /// Timeouts per lookup.
    pub timeouts: Mean,
    /// Upkeep per agent-second.
    pub upkeep_bytes: Mean,
    /// Joins and leaves per change of topology.
    pub events_per_change: Mean,
    /// Mean time until 99 % of neighbours are known, over the seeds that converged.
    pub converged_seconds: Option<f64>,
    /// The success rate in the 30 s after the mass failure.
    pub shock_success: Option<f64>,
    /// Number of live agents whose record has no replica.
    pub records_lost: usize,
    /// Seeds that diverged.
    pub diverged: usize,
    /// Whether the row is based on interrupted trials.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// Removes duplicates, preserving order.
pub fn distinct<T: PartialEq>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let mut kept = Vec::new();
    for item in all {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept.into_iter()
}

/// Groups trials by strategy, turnover and size, in order of first appearance.
#[must_use]
pub fn rows(trials: &[(Job, Trial)]) -> Vec<Row> {
    let group = |job: &Job| Job { seed: 0, ..*job };
    let row_of = |key: Job| {
        let mine = trials.iter().filter(|(job, _)| group(job) == key);
        let mut figures: Vec<_> = mine.map(|(_, trial)| &trial.figures).collect();
        // Interrupted trials would skew the means, so they are only a fallback.
        if figures.iter().any(|f| !f.partial) {
            figures.retain(|f| !f.partial);
        }
        row(key, &figures)
    };
    distinct(trials.iter().map(|(job, _)| group(job))).map(row_of).collect()
}

fn row(job: Job, trials: &[&Figures]) -> Row {
    let known = |figure: &dyn Fn(&Figures) -> Option<f64>| {
        let values: Vec<f64> = trials.iter().filter_map(|f| figure(f)).collect();
        (!values.is_empty()).then(|| Mean::of(&values))
    };
    let all = |figure: fn(&Figures) -> f64| known(&|f| Some(figure(f))).unwrap_or_default();
    // A trial that found nothing has no latency, and its zeros would lower the mean.
    let successful = |figure: fn(&Figures) -> f64| {
        known(&|f| (f.found > 0).then(|| figure(f))).unwrap_or_default()
    };
    let sum = |figure: fn(&Figures) -> usize| trials.iter().map(|f| figure(f)).sum::<usize>();
    let (lookups, found) = (sum(|f| f.lookups), sum(|f| f.found));

    Row {
        strategy: job.strategy,
        turnover: job.turnover.unwrap_or_else(|| all(|f| f.turnover_per_hour).mean),
        agents: all(|f| f.agents as f64).mean.round() as usize,
        seeds: trials.len(),
        lookups,
        failed: lookups - found,
        success: known(&|f| (f.lookups > 0).then_some(f.success)),
        newest: ratio(sum(|f| f.newest), found),
        latency_p50_ms: successful(|f| f.latency_p50_ms),
        latency_p95_ms: successful(|f| f.latency_p95_ms),
        local_share: successful(local_share).mean,
        network_p50_ms: known(&network_median).unwrap_or_default().mean,
        hops: successful(|f| f.hops),
        timeouts: all(|f| f.timeouts),
        upkeep_bytes: all(|f| f.upkeep_bytes),
        events_per_change: all(|f| f.events_per_change),
        converged_seconds: known(&|f| f.converged_seconds).map(|m| m.mean),
        shock_success: known(&|f| f.shock_success).map(|m| m.mean),
        records_lost: sum(|f| f.records_lost),
        diverged: sum(|f| usize::from(f.diverged)),
        partial: trials.iter().any(|f| f.partial),
    }
}

/// Estimates the share of lookups that took no time, from the quantiles.
fn local_share(figures: &Figures) -> f64 {
    ratio(figures.latency_ms.iter().filter(|ms| **ms <= 0.0).count(), figures.latency_ms.len())
}

fn network_median(figures: &Figures) -> Option<f64> {
    let timed: Vec<f64> = figures.latency_ms.iter().copied().filter(|ms| *ms > 0.0).collect();
    timed.get(timed.len() / 2).copied()
}

/// Column headings for [`cells`].
pub const COLUMNS: [&str; 12] = [
    "strategy",
    "turnover/h",
    "agents",
    "seeds",
    "success",
    "p50 ms",
    "p95 ms",
    "hops",
    "upkeep B/s",
    "events/change",
    "converged s",
    "lost",
];

/// Formats a row in the order of [`COLUMNS`].
#[must_use]
pub fn cells(row: &Row) -> Vec<String> {
    let dash = || "–".to_owned();
    let network = |text: String| if row.strategy.is_reference() { dash() } else { text };
    let found = |text: String| if row.lookups > row.failed { network(text) } else { dash() };
    let success = row.success.map_or_else(dash, |success| {
        let band = success.band.map_or_default(|band| format!(" ± {:.3}", 100.0 * band));
        format!("{:.3} %{band}", 100.0 * success.mean)
    });
    let diverged =
        if row.diverged > 0 { format!(" ({} diverged)", row.diverged) } else { String::new() };
    vec![
        row.strategy.to_string(),
        format!("{:.0} %", 100.0 * row.turnover),
        row.agents.to_string(),
        if row.partial { "partial".to_owned() } else { row.seeds.to_string() },
        success + &diverged,
        found(format!("{:.0}", row.latency_p50_ms)),
        found(format!("{:.0}", row.latency_p95_ms)),
        found(format!("{:.2}", row.hops.mean)),
        network(format!("{:.0}", row.upkeep_bytes)),
        network(format!("{:.0}", row.events_per_change.mean)),
        row.converged_seconds.map_or_else(dash, |s| format!("{s:.0}")),
        row.records_lost.to_string(),
    ]
}

fn strategies(trials: &[(Job, Trial)]) -> BTreeSet<Strategy> {
    trials.iter().map(|(job, _)| job.strategy).collect()
}

/// Plots the last trial of each strategy.
fn last_of_each(trials: &[(Job, Trial)], points: fn(&Figures) -> Vec<(f64, f64)>) -> Vec<Series> {
    let series = |(colour, strategy): (usize, Strategy)| {
        let (_, trial) = trials.iter().rfind(|(job, _)| job.strategy == strategy)?;
        Some(Style::Line.series(strategy.name(), colour, points(&trial.figures)))
    };
    let each = strategies(trials).into_iter().filter(|s| !s.is_reference());
    each.enumerate().filter_map(series).collect()
}

/// Plots each seed against turnover, with a line through the means.
fn over_turnover(trials: &[(Job, Trial)], y: impl Fn(&Trial) -> Option<f64>) -> Vec<Series> {
    let mut series = Vec::new();
    for (colour, strategy) in strategies(trials).into_iter().enumerate() {
        let mine = trials.iter().filter(|(j, _)| j.strategy == strategy);
        let point = |(_, t): &(Job, Trial)| {
            Some((100.0 * t.turnover.unwrap_or(t.figures.turnover_per_hour), y(t)?))
        };
        let points: Vec<(f64, f64)> = mine.filter_map(point).filter(|p| p.0 > 0.0).collect();
        let mean_at = |x| (x, mean(points.iter().filter(|p| p.0 == x).map(|p| p.1)));
        let mut means: Vec<_> = distinct(points.iter().map(|p| p.0)).map(mean_at).collect();
        means.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        series.push(Style::Line.series(strategy.name(), colour, means));
        series.push(Style::Dots.series("", colour, points));
    }
    series
}

/// Builds the charts for a report.
#[must_use]
pub fn charts(trials: &[(Job, Trial)]) -> Vec<Chart> {
    let mut charts = Vec::new();
    let mut add = |title: &str, x, y, series: Vec<Series>| {
        if series.iter().any(|s| !s.points.is_empty()) {
            charts.push(Chart { title: title.into(), x, y: Axis::linear(y), series });
        }
    };
    let (turnover, seconds) =
        (|| Axis::log("turnover, % per hour", &[]), || Axis::linear("seconds"));
    let network = |t: &Trial| !t.strategy.is_reference();

    // A sweep is plotted over its turnovers, and a single turnover over time.
    if distinct(trials.iter().filter_map(|(job, _)| job.turnover)).count() > 1 {
        let success = |t: &Trial| (t.figures.lookups > 0).then_some(100.0 * t.figures.success);
        add("Lookup success", turnover(), "%", over_turnover(trials, success));
        let bytes = over_turnover(trials, |t| network(t).then_some(t.figures.upkeep_bytes));
        add("Upkeep", turnover(), "bytes per agent-second", bytes);
        let p95 = over_turnover(trials, |t| network(t).then_some(t.figures.latency_p95_ms));
        add("Latency, p95", turnover(), "ms", p95);
    } else {
        let success = last_of_each(trials, |f| {
            f.samples.iter().filter(|_| f.lookups > 0).map(|s| (s.at, 100.0 * s.success)).collect()
        });
        add("Lookup success", seconds(), "%", success);
        let bytes = last_of_each(trials, |f| f.samples.iter().map(|s| (s.at, s.bytes)).collect());
        add("Traffic", seconds(), "bytes per agent-second", bytes);
    }

    let cdf = last_of_each(trials, |f| {
        let all = if f.found > 0 { &f.latency_ms[..] } else { &[] };
        all.iter().enumerate().map(|(i, ms)| (*ms, ratio(100 * i, all.len() - 1))).collect()
    });
    add("Lookup latency", Axis::linear("ms"), "percentile", cdf);

    let known =
        last_of_each(trials, |f| f.convergence.iter().map(|p| (p.0, 100.0 * p.1)).collect());
    add("Recovery after a mass failure", seconds(), "% of true neighbours known", known);

    let changes = last_of_each(trials, |f| {
        f.samples.iter().map(|s| (s.events as f64, s.changes as f64)).collect()
    });
    add("Topology changes", Axis::linear("joins and leaves"), "changes", changes);

    charts
}
