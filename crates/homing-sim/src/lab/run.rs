//! Runs trials in parallel and saves each one as it finishes.
//!
//! ```text
//! DIR/run.json                         the request
//! DIR/trials/kademlia-0.5-7.json       strategy, turnover per hour, seed: one finished trial
//! ```
//! Resuming a run repeats only the trials whose files are missing or unreadable.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::events::EventLog;
use super::fleet::{Fleet, FleetError};
use super::limits::TRIALS_MAX;
use super::strategy::Strategy;
use super::trial::{Figures, Stop, Trial, play};
use crate::references::{self, ReferenceScenario};
use crate::world::hex;

/// The version of `run.json`.
const FORMAT: u32 = 1;
/// Interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Length of a reference trial. It outlasts the owner's last record, since the DHT holds a valid
/// one without keepers.
const REFERENCE_DAYS: u64 = 10;
const REFERENCE_OWNER_DAYS: u64 = 2;
const REFERENCE_KEEPERS: usize = 12;

/// The parameters of one trial.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    /// The discovery strategy.
    pub strategy: Strategy,
    /// Overrides the fleet's turnover per hour.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub turnover: Option<f64>,
    /// Overrides the fleet's size.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub agents: Option<usize>,
    /// The random seed.
    pub seed: u64,
}

impl Job {
    fn file(&self) -> String {
        let turnover = self.turnover.map_or_default(|t| format!("-{t}"));
        let agents = self.agents.map_or_default(|n| format!("-{n}"));
        format!("{}{agents}{turnover}-{}.json", self.strategy, self.seed)
    }
}

/// The run's parameters, stored in `run.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    format: u32,
    /// The subcommand that created the run and can resume it.
    pub command: String,
    /// The fleet to simulate.
    pub fleet: Fleet,
    /// The trials to run.
    pub jobs: Vec<Job>,
    /// SHA-256 of the event log, if there is one.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    log: Option<String>,
    /// Additional state that the subcommand needs to resume.
    #[serde(default)]
    pub extra: serde_json::Value,
}

/// An error creating, opening or executing a run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The scenario is invalid.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// The directory cannot be used.
    #[error("{path}: {error}")]
    Directory {
        /// The affected path.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The directory is not empty.
    #[error("{path} is not empty")]
    Occupied {
        /// The affected path.
        path: PathBuf,
    },
    /// The directory contains no resumable run.
    #[error("{path} contains no run to resume: {what}")]
    NoRun {
        /// The affected path.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// The run belongs to a different subcommand.
    #[error("{path} was created by homing lab {command}")]
    OtherCommand {
        /// The affected path.
        path: PathBuf,
        /// The subcommand that created the run and can resume it.
        command: String,
    },
    /// The number of trials is out of range.
    #[error("a run must have 1 to {TRIALS_MAX} trials, got {0}")]
    Trials(usize),
}

/// The progress of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Progress {
    /// Number of finished trials.
    pub done: usize,
    /// Total number of trials.
    pub all: usize,
    /// Fraction of the work completed.
    pub share: f64,
    /// Estimated time remaining.
    pub left: Option<Duration>,
}

/// Options for executing a run.
#[derive(Debug)]
pub struct RunOptions<'a> {
    /// Number of trials to run in parallel.
    pub jobs: usize,
    /// Set by Ctrl-C.
    pub stop: &'a AtomicBool,
    /// The time after which no new trial starts.
    pub deadline: Option<Instant>,
}

/// A run and its directory.
#[derive(Debug)]
pub struct Run {
    /// The run directory.
    pub dir: PathBuf,
    /// The run's parameters, stored in `run.json`.
    pub request: Request,
    log: Option<EventLog>,
}

impl Run {
    /// Validates the fleet and creates the run directory.
    ///
    /// # Errors
    /// Fails without writing anything if the fleet is invalid or the directory is not empty.
    pub fn create(
        dir: &Path,
        command: &str,
        mut fleet: Fleet,
        jobs: Vec<Job>,
        extra: serde_json::Value,
    ) -> Result<Self, RunError> {
        if !(1..=TRIALS_MAX).contains(&jobs.len()) {
            return Err(RunError::Trials(jobs.len()));
        }
        let log = fleet.check()?;
        for job in jobs.iter().filter(|job| !job.strategy.is_reference()) {
            of_job(&fleet, job).check_without_log()?;
        }
        let failed = |error| RunError::Directory { path: dir.to_owned(), error };
        if std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(RunError::Occupied { path: dir.to_owned() });
        }
        std::fs::create_dir_all(dir.join("trials")).map_err(failed)?;
        let hash = fleet.events.as_deref().and_then(hash_of);
        let request =
            Request { format: FORMAT, command: command.to_owned(), fleet, jobs, log: hash, extra };
        let text = serde_json::to_string_pretty(&request).expect("a request is JSON");
        write(&dir.join("run.json"), &text).map_err(failed)?;
        Ok(Self { dir: dir.to_owned(), request, log })
    }

    /// Opens an existing run.
    ///
    /// # Errors
    /// Fails if there is none, its event log has changed or another subcommand created it.
    pub fn open(dir: &Path, command: &str) -> Result<Self, RunError> {
        let no_run = |what: String| RunError::NoRun { path: dir.to_owned(), what };
        let text =
            std::fs::read_to_string(dir.join("run.json")).map_err(|e| no_run(e.to_string()))?;
        let mut request: Request =
            serde_json::from_str(&text).map_err(|e| no_run(format!("run.json: {e}")))?;
        if request.format != FORMAT {
            return Err(no_run(format!("run.json has the unsupported format {}", request.format)));
        }
        if request.command != command {
            let command = request.command;
            return Err(RunError::OtherCommand { path: dir.to_owned(), command });
        }
        let log = request.fleet.check()?;
        if request.fleet.events.as_deref().and_then(hash_of) != request.log {
            return Err(no_run("its event log has changed".to_owned()));
        }
        std::fs::create_dir_all(dir.join("trials")).map_err(|e| no_run(e.to_string()))?;
        Ok(Self { dir: dir.to_owned(), request, log })
    }

    /// Returns the full length of the event log, if there is one.
    #[must_use]
    pub fn log_length(&self) -> Option<Duration> {
        self.log.as_ref().map(EventLog::length)
    }

    fn finished(&self, job: &Job) -> Option<Trial> {
        let text = std::fs::read_to_string(self.dir.join("trials").join(job.file())).ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Runs the remaining trials and returns the results in job order, including partial ones if
    /// stopped.
    ///
    /// # Errors
    /// Fails if a result cannot be saved.
    pub fn play(
        &self,
        options: &RunOptions<'_>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Vec<(Job, Trial)>, RunError> {
        let jobs = &self.request.jobs;
        let saved = |job| self.finished(job).map_or_else(OnceLock::new, OnceLock::from);
        let results: Vec<OnceLock<Trial>> = jobs.iter().map(saved).collect();
        let todo: Vec<_> = jobs.iter().zip(&results).filter(|(_, r)| r.get().is_none()).collect();

        // Each worker takes the next job from a shared counter. A failed save stops all of them
        // once their current trials have ended.
        let (next, failure, began) = (AtomicUsize::new(0), OnceLock::new(), Instant::now());
        let work = |stop: &Stop| {
            while !options.stop.load(Ordering::Relaxed)
                && failure.get().is_none()
                && options.deadline.is_none_or(|deadline| Instant::now() <= deadline)
                && let Some((job, result)) = todo.get(next.fetch_add(1, Ordering::Relaxed))
                && let Some(trial) = self.trial(job, stop)
            {
                stop.progress.store(0, Ordering::Relaxed);
                match self.save(job, &trial) {
                    Ok(()) => _ = result.set(trial),
                    Err(error) => _ = failure.set(error),
                }
            }
        };

        let stops: Vec<Stop> = (0..options.jobs.max(1)).map(|_| Stop::default()).collect();
        std::thread::scope(|scope| {
            let workers: Vec<_> = stops.iter().map(|stop| scope.spawn(|| work(stop))).collect();

            // This thread passes a request to stop on to the running trials, and reports progress.
            while workers.iter().any(|worker| !worker.is_finished()) {
                std::thread::sleep(POLL_INTERVAL);
                let (all, done) = (jobs.len(), results.iter().filter_map(OnceLock::get).count());
                let mut worked = done as f64;
                for stop in &stops {
                    stop.now.fetch_or(options.stop.load(Ordering::Relaxed), Ordering::Relaxed);
                    worked += f64::from(stop.progress.load(Ordering::Relaxed)) / 1e3;
                }

                // Trials that were saved earlier took no time in this run, so the estimate leaves
                // them out.
                let (fresh, rest) = (worked - (all - todo.len()) as f64, all as f64 - worked);
                let left = (fresh > 0.05).then(|| began.elapsed().mul_f64(rest.max(0.0) / fresh));
                progress(Progress { done, all, share: (worked / all as f64).min(1.0), left });
            }
        });

        let trials = jobs.iter().zip(results).filter_map(|(job, r)| Some((*job, r.into_inner()?)));
        failure.into_inner().map_or_else(|| Ok(trials.collect()), Err)
    }

    /// Saves a trial unless it was interrupted.
    fn save(&self, job: &Job, trial: &Trial) -> Result<(), RunError> {
        if trial.figures.partial {
            return Ok(());
        }
        let path = self.dir.join("trials").join(job.file());
        let text = serde_json::to_string(trial).expect("a trial is JSON");
        write(&path, &text).map_err(|error| RunError::Directory { path, error })
    }

    fn trial(&self, job: &Job, stop: &Stop) -> Option<Trial> {
        if job.strategy.is_reference() {
            let trial = reference(job, &self.request.fleet, stop);
            return (!stop.now.load(Ordering::Relaxed)).then_some(trial);
        }
        let fleet = of_job(&self.request.fleet, job);
        let trial = play(&fleet, self.log.as_ref(), job.seed, stop)?;
        Some(Trial { turnover: job.turnover, ..trial })
    }
}

/// Applies a job's overrides to the fleet.
fn of_job(fleet: &Fleet, job: &Job) -> Fleet {
    let sessions = match job.turnover {
        Some(turnover) => Some(fleet.sessions.unwrap_or_default().at_turnover(turnover)),
        None => fleet.sessions,
    };
    let agents = job.agents.unwrap_or(fleet.agents);
    let records = fleet.records.map(|r| r.min(agents));
    Fleet { strategy: job.strategy, sessions, agents, records, ..fleet.clone() }
}

/// Simulates a lasting reference whose owner publishes on the first days, and then stays away.
fn reference(job: &Job, fleet: &Fleet, stop: &Stop) -> Trial {
    let own = fleet.sessions.map_or(0.01, |s| s.turnover_per_hour());
    let turnover = job.turnover.unwrap_or(own).max(0.001);
    let (keepers, helpers) = match job.strategy {
        Strategy::IpnsKept => (REFERENCE_KEEPERS, 0),
        _ => (0, REFERENCE_KEEPERS),
    };

    let scenario = ReferenceScenario {
        seed: job.seed,
        keepers,
        helpers,
        turnover,
        lifetime: Duration::ZERO,
        days: REFERENCE_DAYS,
        owner_days: REFERENCE_OWNER_DAYS,
        asks_keepers: true,
    };
    let seen = references::play_until(scenario, &stop.now);

    let found = (seen.newest + seen.older) as usize;
    let figures = Figures {
        agents: REFERENCE_KEEPERS,
        simulated_seconds: REFERENCE_DAYS as f64 * 86_400.0,
        turnover_per_hour: turnover,
        leaves: seen.departures,
        lookups: seen.asked as usize,
        found,
        success: found as f64 / seen.asked.max(1) as f64,
        newest: seen.newest as usize,
        ..Figures::default()
    };

    let Job { strategy, seed, turnover, .. } = *job;
    Trial { strategy, seed, turnover, figures, ..Trial::default() }
}

/// Writes a file atomically.
fn write(path: &Path, text: &str) -> std::io::Result<()> {
    let beside = path.with_extension("part");
    std::fs::write(&beside, text)?;
    std::fs::rename(&beside, path)
}

fn hash_of(path: &Path) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    Some(hex(&Sha256::digest(bytes)))
}
