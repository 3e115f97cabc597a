//! Executes lab runs and handles their directories, progress, signals and reports.

use std::fs::OpenOptions;
use std::io::{ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code};
use homing_sim::lab::events::LogError;
use homing_sim::lab::report::Page;
use homing_sim::lab::table::{COLUMNS, Row, cells};
use homing_sim::lab::{Fleet, FleetError, Job, Progress, Run, RunError, RunOptions, Trial};

use super::super::{OK, Outcome};
use crate::output;
use crate::render::{Table, words};
use crate::session::Session;
use crate::signals;

/// File that marks a run directory for deletion once the run finishes.
const TEMPORARY_MARKER: &str = "passing";
/// Share of the free memory that trials may take.
const MEMORY_SHARE: f64 = 0.75;
const TABLE_WIDTH: usize = 80;
/// Leading columns that identify a row and are repeated in each part of the table.
const KEY_COLUMNS: usize = 3;

/// Flags that control how trials are executed.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Execution")]
pub(super) struct RunFlags {
    /// Save finished trials in this directory [default: keep them only if interrupted]
    #[arg(long, value_name = "DIR")]
    run: Option<PathBuf>,
    /// Number of parallel trials [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

pub(super) struct RunResults {
    command: String,
    dir: PathBuf,
    temporary: bool,
    pub(super) log_length: Option<Duration>,
    pub(super) fleet: Fleet,
    pub(super) extra: serde_json::Value,
    pub(super) trials: Vec<(Job, Trial)>,
    /// The error to report after the partial results, if the run was stopped early.
    pub(super) interruption: Option<ApiError>,
}

impl RunFlags {
    /// Returns the run directory and whether it is temporary.
    fn directory(&self, session: &Session) -> (PathBuf, bool) {
        let name = format!("run-{}-{}", homing_os::clock::wall().0, std::process::id());
        let temporary = || session.home.dir().join("lab").join(name);
        (self.run.clone().unwrap_or_else(temporary), self.run.is_none())
    }

    /// Creates and executes a run.
    pub(super) async fn begin(
        &self,
        session: &Session,
        command: &str,
        (fleet, jobs, extra): (Fleet, Vec<Job>, serde_json::Value),
        deadline: Option<Instant>,
    ) -> Result<RunResults, ApiError> {
        self.check()?;
        let (dir, temporary) = self.directory(session);
        let run = Run::create(&dir, command, fleet, jobs, extra).map_err(|e| run_error(&e))?;
        if temporary {
            let marked = std::fs::write(dir.join(TEMPORARY_MARKER), "");
            marked.map_err(|e| io_error(format!("{}: {e}", dir.display()), &e))?;
        }
        self.play(session, run, temporary, deadline).await
    }

    pub(super) async fn resume(
        &self,
        session: &Session,
        command: &str,
        dir: &Path,
    ) -> Result<RunResults, ApiError> {
        self.check()?;
        let run = Run::open(dir, command).map_err(|e| run_error(&e))?;
        let own = dir.canonicalize().ok().zip(session.home.dir().join("lab").canonicalize().ok());
        let temporary = own.is_some_and(|(dir, lab)| dir.parent() == Some(lab.as_path()))
            && dir.join(TEMPORARY_MARKER).is_file();
        self.play(session, run, temporary, None).await
    }

    /// Checks that the report is writable before the simulation starts.
    fn check(&self) -> Result<(), ApiError> {
        let Some(path) = &self.html else { return Ok(()) };
        let new = path.symlink_metadata().is_err();
        let opened = OpenOptions::new().write(true).create(true).truncate(false).open(path);
        opened.map_err(|e| {
            ApiError::new(Code::Usage, format!("--html {}: {e}", path.display()))
                .hint("choose a writable file in an existing directory")
        })?;
        if new {
            let _ = std::fs::remove_file(path);
        }
        Ok(())
    }

    /// Writes the report, if requested, and cleans up. Fails if the run was stopped without
    /// results.
    pub(super) fn report(
        &self,
        done: &RunResults,
        page: impl FnOnce() -> Page,
    ) -> Result<(), ApiError> {
        if let Some(error) = &done.interruption
            && done.trials.is_empty()
        {
            return Err(error.clone());
        }
        if let Some(path) = &self.html {
            std::fs::write(path, page().html()).map_err(|e| {
                let message = format!("cannot write the report {}: {e}", path.display());
                let (command, dir) = (&done.command, shell_path(&done.dir));
                ApiError::new(code_of(&e), message)
                    .hint(format!("homing lab {command} --resume {dir} --html {dir}/report.html"))
            })?;
            output::inform(&format!("report: {}", path.display()));
        }
        done.discard();
        Ok(())
    }

    async fn play(
        &self,
        session: &Session,
        run: Run,
        temporary: bool,
        deadline: Option<Instant>,
    ) -> Result<RunResults, ApiError> {
        // The largest trial decides how many fit into memory at once.
        let most = run.request.jobs.iter().filter_map(|j| j.agents).max();
        let agents = most.unwrap_or(run.request.fleet.agents);
        let fleet = Fleet { agents, ..run.request.fleet.clone() };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let wanted = self.jobs.map_or(cores, usize::from).clamp(1, 256);
        let free = (memory_free_bytes() as f64 * MEMORY_SHARE) as u64;
        let jobs = fleet.jobs_that_fit(wanted, free).map_err(|error| {
            discard(&run.dir, temporary);
            fleet_error(&error)
        })?;

        let (exit, (run, played)) = until_stopped(session, move |stop| {
            let played = run.play(&RunOptions { jobs, stop, deadline }, &mut show);
            (run, played)
        })
        .await?;
        let trials = played.map_err(|e| run_error(&e))?;

        let done = trials.iter().filter(|(_, trial)| !trial.figures.partial).count();
        let all = run.request.jobs.len();
        let (log_length, dir, request) = (run.log_length(), run.dir, run.request);
        let (command, fleet, extra) = (request.command, request.fleet, request.extra);
        let interruption = (exit != OK && done < all).then(|| {
            stopped(exit, format!("stopped after {done} of {all} trials"))
                .hint(format!("homing lab {command} --resume {}", shell_path(&dir)))
        });
        Ok(RunResults { command, dir, temporary, log_length, fleet, extra, trials, interruption })
    }
}

impl RunResults {
    /// Deletes a temporary run directory, unless it is needed to resume.
    pub(super) fn discard(&self) {
        discard(&self.dir, self.temporary && self.interruption.is_none());
    }

    /// Returns the JSON answer, with `rows` in the field `key`.
    pub(super) fn answer(&self, schema: &str, key: &str, rows: &[Row]) -> serde_json::Value {
        serde_json::json!({
            "schema": schema,
            "partial": self.interruption.is_some(),
            "scenario": self.fleet,
            key: rows,
            "trials": self.trials.iter().map(|(_, trial)| trial).collect::<Vec<_>>(),
        })
    }

    pub(super) fn traces(&self) -> Vec<String> {
        self.trials.iter().map(|(_, trial)| trial.figures.trace.clone()).collect()
    }

    pub(super) fn outcome(self) -> Outcome {
        self.interruption.map_or(Ok(OK), Err)
    }
}

/// Runs a simulation, setting its flag on a signal or timeout, and returns the exit status too.
pub(super) async fn until_stopped<T: Send + 'static>(
    session: &Session,
    simulate: impl FnOnce(&AtomicBool) -> T + Send + 'static,
) -> Result<(u8, T), ApiError> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = stop.clone();
    let mut task = tokio::task::spawn_blocking(move || simulate(&flag));
    let (exit_code, ended) = tokio::select! {
        ended = &mut task => (OK, ended),
        exit = interrupted(session.timeout) => {
            stop.store(true, Ordering::Relaxed);
            (exit, task.await)
        }
    };
    if std::io::stderr().is_terminal() {
        output::show_progress("");
    }
    Ok((exit_code, ended.map_err(|e| ApiError::new(Code::Internal, e.to_string()))?))
}

/// Returns the error for a simulation that was stopped with the given exit status.
pub(super) fn stopped(exit: u8, message: impl Into<String>) -> ApiError {
    let code = if exit == Code::Timeout.exit() { Code::Timeout } else { Code::Interrupted };
    ApiError { exit, ..ApiError::new(code, message) }
}

/// Waits for Ctrl-C, SIGTERM or the timeout, and returns the matching exit status.
pub(super) async fn interrupted(timeout: Option<Duration>) -> u8 {
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Code::Interrupted.exit(),
        Some(()) = async { signals::terminate().ok()?.recv().await } => signals::TERMINATED,
        () = tokio::time::sleep(timeout.unwrap_or(Duration::MAX)) => Code::Timeout.exit(),
    }
}

fn discard(dir: &Path, temporary: bool) {
    if temporary {
        let _ = std::fs::remove_dir_all(dir);
        if let Some(parent) = dir.parent() {
            let _ = std::fs::remove_dir(parent);
        }
    }
}

fn show(Progress { done, all, share, left }: Progress) {
    if !std::io::stderr().is_terminal() {
        return;
    }
    let filled = (share * 24.0) as usize;
    let bar: String = (0..24).map(|i| if i < filled { '█' } else { '░' }).collect();
    let left = left.map_or_default(|l| format!(" · {} left", words::duration(l)));
    output::show_progress(&format!("{bar} {:3.0} %  {done} of {all} trials{left}", 100.0 * share));
}

/// Returns the available memory, or no limit if `/proc` is missing.
fn memory_free_bytes() -> u64 {
    let info = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = info.lines().find_map(|l| l.strip_prefix("MemAvailable:"));
    let kb = line.and_then(|l| l.split_whitespace().next()).and_then(|kb| kb.parse::<u64>().ok());
    kb.map_or(u64::MAX, |kb| kb * 1_024)
}

/// Renders the results, split into as many tables as it takes to fit 80 columns.
pub(super) fn table(rows: &[Row]) -> String {
    let rows: Vec<_> = rows.iter().map(cells).collect();
    let width = |&i: &usize| {
        rows.iter().map(|row| row[i].chars().count()).fold(COLUMNS[i].len(), usize::max)
    };
    let mut parts: Vec<Vec<usize>> = Vec::new();
    for column in KEY_COLUMNS..COLUMNS.len() {
        let fits = |part: &[usize]| {
            part.iter().chain([&column]).map(width).sum::<usize>() + 2 * part.len() <= TABLE_WIDTH
        };
        match parts.last_mut() {
            Some(part) if fits(part) => part.push(column),
            _ => parts.push((0..KEY_COLUMNS).chain([column]).collect()),
        }
    }
    let render = |part: &Vec<usize>| {
        part.iter().fold(Table::of(&rows), |t, &i| t.column(COLUMNS[i], |row| &row[i])).render()
    };
    parts.iter().map(render).collect::<Vec<_>>().join("\n")
}

/// Converts a scenario error into a user-facing error with a hint.
pub(super) fn fleet_error(error: &FleetError) -> ApiError {
    let message = error.to_string();
    match error {
        FleetError::Unreadable { error, .. } => io_error(message, error),
        FleetError::NoScenario { .. } => ApiError::new(Code::ConfigInvalid, message)
            .hint("see docs/guides/lab.md for the scenario fields, or use flags instead"),
        FleetError::Field { .. } => ApiError::new(Code::Usage, message)
            .hint("correct the flag or scenario field; see homing lab simulate --help"),
        FleetError::Memory { .. } => ApiError::new(Code::Usage, message)
            .hint("use fewer agents or a machine with more memory"),
        FleetError::Log(LogError::Unreadable { error, .. }) => io_error(message, error),
        FleetError::Log(_) => ApiError::new(Code::ConfigInvalid, message)
            .hint("see docs/guides/lab.md for the event log format"),
    }
}

fn code_of(error: &std::io::Error) -> Code {
    match error.kind() {
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::PermissionDenied => Code::PermissionDenied,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Code::DiskFull,
        _ => Code::ConfigInvalid,
    }
}

fn io_error(message: String, error: &std::io::Error) -> ApiError {
    ApiError::new(code_of(error), message).hint("check the path")
}

fn run_error(error: &RunError) -> ApiError {
    let message = error.to_string();
    match error {
        RunError::Fleet(error) => fleet_error(error),
        RunError::Directory { error, .. } => io_error(message, error),
        RunError::Occupied { path } => ApiError::new(Code::AlreadyExists, message).hint(format!(
            "continue that run with --resume {}, or choose another directory",
            shell_path(path)
        )),
        RunError::NoRun { .. } => ApiError::new(Code::NotFound, message)
            .hint("pass the directory printed by the interrupted run"),
        RunError::OtherCommand { path, command } => ApiError::new(Code::NotFound, message)
            .hint(format!("homing lab {command} --resume {}", shell_path(path))),
        RunError::Trials(_) => {
            ApiError::new(Code::Usage, message).hint("use fewer strategies, turnovers or seeds")
        }
    }
}
