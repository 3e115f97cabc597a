//! Parameter studies that produce the tables and plots for `docs/design/simulations.md`.
//!
//! ```text
//! convergence  converge-leave.toml, N = 100 … 10,000 at k = 20, k = 5 … 40 at N = 1,000
//! recovery     recovery.toml, three uplinks, periodic and reactive
//! pace         churn.toml, intervals from a quarter to eighty times the usual
//! ```

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::plot::{Axis, Chart, Style, svg};
use super::report::Measurements;
use super::{Scenario, play};
use crate::scenario_file;
use crate::statistics::{Line, mean, ratio};

/// The available studies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Study {
    /// Convergence after 10 % of nodes leave, for several N and k
    Convergence,
    /// Reactive versus periodic recovery on three uplink speeds
    Recovery,
    /// Maintenance intervals from 0.25 to 80 times the default
    Pace,
}

/// Runs a family of scenarios and produces a table and a plot.
#[derive(Clone, Debug, clap::Args)]
pub struct StudyArgs {
    /// The study to run
    pub study: Study,
    /// Number of seeds per combination
    #[arg(long, default_value_t = 5)]
    pub seeds: u64,
    /// Directory of scenario files
    #[arg(long, default_value = "scenarios/dht")]
    pub scenarios: PathBuf,
    /// Write the plot to this SVG file
    #[arg(long)]
    pub plot: Option<PathBuf>,
}

/// Runs a study, reporting each run to `progress`, and returns its table.
///
/// # Errors
/// Fails if a scenario cannot be read or the plot cannot be written.
pub fn study(args: &StudyArgs, progress: &mut dyn FnMut(&str)) -> Result<String> {
    let mut runs = Runs { args, progress };
    let (table, charts) = match args.study {
        Study::Convergence => convergence(&mut runs)?,
        Study::Recovery => recovery(&mut runs)?,
        Study::Pace => pace(&mut runs)?,
    };
    if let Some(path) = &args.plot {
        std::fs::write(path, svg(&charts))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(table)
}

struct Runs<'a> {
    args: &'a StudyArgs,
    progress: &'a mut dyn FnMut(&str),
}

impl Runs<'_> {
    fn run(&mut self, file: &str, seed: u64, changes: &[String]) -> Result<Measurements> {
        let text = scenario_file::read(&self.args.scenarios.join(file))?;
        let measured = play(&Scenario::parse(&text, changes)?, seed);
        let (changes, events) = (changes.join(" "), measured.events);
        (self.progress)(&format!("{file} seed {seed} {changes}: {events} events"));
        Ok(measured)
    }

    fn seeds(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.args.seeds
    }
}

/// Starts a Markdown table with the columns in `head`, which are separated by `|`.
fn table(head: &str) -> String {
    format!("| {head} |\n{}|\n", "|---".repeat(head.split('|').count()))
}

const SIZES: [usize; 5] = [100, 300, 1_000, 3_000, 10_000];
const WIDTHS: [usize; 4] = [5, 10, 20, 40];
const WIDTHS_AT: usize = 1_000;
const WIDTH: usize = 20;

fn convergence(runs: &mut Runs<'_>) -> Result<(String, Vec<Chart>)> {
    let mut table = table("N | k | rounds, by seed | mean | most | seconds, mean");

    // The shape that belongs to both series is run only once.
    let shapes = SIZES.iter().map(|n| (*n, WIDTH));
    let widths = WIDTHS.iter().filter(|k| **k != WIDTH).map(|k| (WIDTHS_AT, *k));
    let (mut by_size, mut by_width) = (Vec::new(), Vec::new());

    for (n, k) in shapes.chain(widths) {
        let (mut rounds, mut seconds) = (Vec::new(), Vec::new());
        for seed in runs.seeds() {
            let joins = (n / 100).max(50);
            let changes = [
                format!("nodes={n}"),
                format!("k={k}"),
                format!("alpha_last={}", k.min(10)),
                format!("join_per_second={joins}"),
            ];
            let converged = runs.run("converge-leave.toml", seed, &changes)?.converge;

            let Some(made) = converged.and_then(|c| c.rounds) else {
                let _ = writeln!(table, "| {n} | {k} | seed {seed}: never | – | – | – |");
                continue;
            };

            seconds.extend(converged.and_then(|c| c.seconds));
            rounds.push(made);
            if k == WIDTH {
                by_size.push((n as f64, made));
            }
            if n == WIDTHS_AT {
                by_width.push((k as f64, made));
            }
        }

        let each: Vec<_> = rounds.iter().map(|r| format!("{r:.1}")).collect();
        let (each, most) = (each.join(", "), rounds.iter().copied().fold(0.0, f64::max));
        let (rounds, seconds) = (mean(rounds), mean(seconds));
        let _ = writeln!(table, "| {n} | {k} | {each} | {rounds:.1} | {most:.1} | {seconds:.0} |");
    }

    let charts = vec![
        fitted(&mut table, "N", "nodes, k = 20", &by_size, &SIZES),
        fitted(&mut table, "k", "k, N = 1,000", &by_width, &WIDTHS),
    ];
    Ok((table, charts))
}

/// Fits rounds against log x, prints the fit below the table and plots it with the data.
fn fitted(
    table: &mut String,
    what: &str,
    label: &'static str,
    points: &[(f64, f64)],
    ticks: &[usize],
) -> Chart {
    let ticks: Vec<_> = ticks.iter().map(|t| *t as f64).collect();
    let logs: Vec<_> = points.iter().map(|(x, y)| (x.log2(), *y)).collect();
    let mut series = vec![Style::Dots.series("one seed", 0, points.to_vec())];
    if let Some(line) = Line::through(&logs) {
        let terms = format!("{:.2} {:+.2}", line.intercept, line.slope);
        let fit = format!("log2 {what}, R² = {:.2}", line.r_squared);
        let _ = writeln!(table, "\nrounds = {terms}·{fit}, {} runs", points.len());
        let points = ticks.iter().map(|x| (*x, line.at(x.log2()))).collect();
        series.push(Style::Line.series(&format!("{terms} {fit}"), 1, points));
    }
    Chart {
        title: format!("Rounds after 10 % left, against {what}"),
        x: Axis::log(label, &ticks),
        y: Axis::linear("exchange rounds until 99 % are right"),
        series,
    }
}

const UPLINKS: [(u64, &str); 3] =
    [(64_000, "64 kB/s"), (256_000, "256 kB/s"), (1_000_000, "1 MB/s")];

fn recovery(runs: &mut Runs<'_>) -> Result<(String, Vec<Chart>)> {
    let mut table = table(
        "uplink | recovery | seed | bytes per node-second, first 10 s, most, all | \
         dropped | from | lookups found | end",
    );
    let mut charts = Vec::new();

    for (rate, name) in UPLINKS {
        let mut series = Vec::new();
        for (reactive, mode) in [(false, "periodic"), (true, "reactive")] {
            for seed in runs.seeds() {
                let changes =
                    [format!("uplink_bytes_per_second={rate}"), format!("reactive={reactive}")];
                let measured = runs.run("recovery.toml", seed, &changes)?;
                recovery_row(&mut table, name, mode, seed, &measured);

                // The axis is logarithmic, so it cannot show zero.
                let points = measured.samples.iter().map(|s| (s.at, s.bytes.max(1.0))).collect();
                let name = if seed == 1 { mode } else { "" };
                series.push(Style::Line.series(name, usize::from(reactive), points));
            }
        }

        charts.push(Chart {
            title: format!("Uplink {name}"),
            x: Axis::linear("seconds of churn"),
            y: Axis::log("bytes per node-second", &[100.0, 1e3, 1e4, 1e5, 1e6]),
            series,
        });
    }

    Ok((table, charts))
}

fn recovery_row(table: &mut String, uplink: &str, mode: &str, seed: u64, measured: &Measurements) {
    let samples = &measured.samples;
    let (first, last) = (samples.first().copied(), samples.last().copied());
    let most = samples.iter().map(|s| s.bytes).fold(0.0, f64::max);
    let upkeep = measured.churn_upkeep.clone().unwrap_or_default();
    let from = samples.iter().find(|s| s.dropped > 0).map(|s| format!("{:.0} s", s.at));
    let found = measured.churn.unwrap_or_default();
    let end = if measured.diverged { "hit the event limit" } else { "stood" };
    let _ = writeln!(
        table,
        "| {uplink} | {mode} | {seed} | {:.0}, {most:.0}, {:.0} | {} | {} | {} of {} | {end}, {:.0} s |",
        first.map_or(0.0, |s| s.bytes),
        upkeep.maintenance_bytes + upkeep.command_bytes,
        upkeep.dropped,
        from.unwrap_or_else(|| "–".into()),
        found.found,
        found.count,
        last.map_or(0.0, |s| s.at)
    );
}

const PACES: [f64; 8] = [0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 80.0];
/// Network size for the pace study.
const PACE_NODES: u32 = 300;
/// The median session of this study, in seconds.
const PACE_SESSION: u32 = 600;

fn pace(runs: &mut Runs<'_>) -> Result<(String, Vec<Chart>)> {
    let mut table = table(
        "pace | exchange, probe of an entry, sync, as shares of the mean session | \
         timeouts per lookup | p90 | p99 | found | upkeep, bytes per node-second",
    );
    let mut points: [Vec<(f64, f64)>; 3] = Default::default();

    for pace in PACES {
        let mut results = Vec::new();
        for seed in runs.seeds() {
            let changes = [
                format!("pace={pace:?}"),
                format!("nodes={PACE_NODES}"),
                format!("median_session_seconds={PACE_SESSION}"),
                "churn_seconds=900".into(),
            ];
            let measured = runs.run("churn.toml", seed, &changes)?;

            let churn = measured.churn.unwrap_or_default();
            let upkeep = measured.churn_upkeep.unwrap_or_default().maintenance_bytes;
            for (list, y) in points.iter_mut().zip([churn.timeouts, churn.latency_ms.p90, upkeep]) {
                list.push((pace, y));
            }
            results.push((churn, upkeep));
        }

        let lookups = || results.iter().map(|(churn, _)| churn);
        let _ = writeln!(
            table,
            "| {pace} | {:.3}, {:.2}, {:.2} | {:.2} | {:.0} ms | {:.0} ms | {:.2} % | {:.0} |",
            pace / 80.0,
            pace / 5.0,
            pace / 10.0,
            mean(lookups().map(|l| l.timeouts)),
            mean(lookups().map(|l| l.latency_ms.p90)),
            mean(lookups().map(|l| l.latency_ms.p99)),
            ratio(lookups().map(|l| 100 * l.found).sum(), lookups().map(|l| l.count).sum()),
            mean(results.iter().map(|(_, upkeep)| *upkeep))
        );
    }

    let panel = |title: &str, label, points| Chart {
        title: title.into(),
        x: Axis::log("pace: 1 is usual; at 5 an entry is probed once per mean session", &PACES),
        y: Axis::linear(label),
        series: vec![Style::Dots.series("one seed", 0, points)],
    };
    let [timeouts, p90, upkeep] = points;
    let charts = vec![
        panel("Timeouts", "timeouts per lookup", timeouts),
        panel("Latency", "FindValue p90, ms", p90),
        panel("Price", "upkeep, bytes per node-second", upkeep),
    ];
    Ok((table, charts))
}
