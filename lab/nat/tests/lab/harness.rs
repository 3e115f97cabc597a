//! Runs scenarios side by side, and then the timed ones alone.

use std::env;
use std::fs::File;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use homing_nat_lab::{agent, capability};
use homing_testing::{logs, namespace};

/// The prefix of the scenarios that run alone.
const TIMED: &str = "timed::";
/// How many of the other scenarios run at once, unless `--test-threads` is given.
const THREADS: usize = 3;
/// The time after which a scenario counts as hung, which fails the whole run.
const HANG_LIMIT: Duration = Duration::from_secs(600);

/// A lab test.
pub(crate) struct Scenario {
    /// The test name. It starts with [`TIMED`] if the scenario sets a limit on real time.
    pub(crate) name: &'static str,
    /// Whether the scenario runs daemons rather than plain sockets.
    pub(crate) needs_binary: bool,
    /// The test body.
    pub(crate) run: fn(&mut Notes) -> Result<()>,
}

/// The body of a scenario, or of one of its cases.
pub(crate) type Body<'a> = &'a (dyn Fn(&mut Notes) -> Result<()> + Sync);

/// An error that marks a scenario as skipped, with the missing requirement.
#[derive(Debug)]
pub(crate) struct Skip(pub(crate) String);

impl std::fmt::Display for Skip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Skip {}

/// A scenario's measurements, printed in the final summary.
pub(crate) struct Notes {
    scenario: &'static str,
    lines: Vec<String>,
    skipped: Vec<String>,
}

impl Notes {
    fn new(scenario: &'static str) -> Self {
        Self { scenario, lines: Vec::new(), skipped: Vec::new() }
    }

    /// Writes one line.
    pub(crate) fn add(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Reports part of a scenario as skipped.
    pub(crate) fn skip(&mut self, what: &str, reason: &str) {
        println!("SKIPPED: {}: {what}: {reason}", self.scenario);
        self.skipped.push(format!("{what}: {reason}"));
    }
}

/// The test filters from the command line.
#[derive(Default)]
struct Selection {
    words: Vec<String>,
    skip: Vec<String>,
    exact: bool,
    list: bool,
    threads: Option<usize>,
}

impl Selection {
    fn from_arguments() -> Self {
        let mut selection = Self::default();
        let mut arguments = env::args().skip(1);
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--list" => selection.list = true,
                "--exact" => selection.exact = true,
                "--skip" => selection.skip.extend(arguments.next()),
                "--test-threads" => {
                    selection.threads = arguments.next().and_then(|n| n.parse().ok())
                }
                word if word.starts_with("--test-threads=") => {
                    selection.threads = word.rsplit('=').next().and_then(|n| n.parse().ok())
                }
                "--format" | "--color" => drop(arguments.next()),
                word if word.starts_with('-') => {}
                word => selection.words.push(word.to_owned()),
            }
        }
        selection
    }

    fn takes(&self, name: &str) -> bool {
        let fits = |word: &String| if self.exact { name == word } else { name.contains(word) };
        (self.words.is_empty() || self.words.iter().any(fits)) && !self.skip.iter().any(fits)
    }
}

/// How one scenario ended.
enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

/// Runs what the command line selects.
pub(crate) fn run(groups: &[&[Scenario]]) -> ExitCode {
    let selection = Selection::from_arguments();
    let all = groups.iter().flat_map(|group| group.iter());
    let chosen: Vec<&Scenario> = all.filter(|scenario| selection.takes(scenario.name)).collect();
    if selection.list || chosen.is_empty() {
        chosen.iter().for_each(|scenario| println!("{}: test", scenario.name));
        return ExitCode::SUCCESS;
    }
    // A user who cannot open the lock also fails the capability check below.
    // Runs with different temporary folders must share the lock.
    let lock = File::create("/tmp/homing-lab.lock");
    let _ = lock.as_ref().map(File::lock);
    namespace::remove_stale();
    let machine = capability::check();
    let binary = agent::binary();
    if let Ok(path) = &binary {
        println!("lab: testing {}", path.display());
    }
    let tally = Mutex::new(Tally::default());
    let play = |scenario: &Scenario| {
        let obstacle = machine.clone().err();
        let obstacle = obstacle.or_else(|| binary.clone().err().filter(|_| scenario.needs_binary));
        let started = Instant::now();
        let mut notes = Notes::new(scenario.name);
        let outcome = obstacle.map_or_else(|| bounded(scenario, &mut notes), Outcome::Skipped);
        tally.lock().unwrap().add(notes, outcome, started.elapsed());
    };
    let (timed, others): (Vec<_>, Vec<_>) =
        chosen.into_iter().partition(|scenario| scenario.name.starts_with(TIMED));
    let queue = Mutex::new(others.into_iter());
    let next = || queue.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..selection.threads.unwrap_or(THREADS).max(1) {
            scope.spawn(|| {
                while let Some(scenario) = next() {
                    play(scenario);
                }
            });
        }
    });
    for scenario in timed {
        play(scenario);
    }
    tally.into_inner().unwrap().conclude()
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: Vec<String>,
    skipped: Vec<String>,
    lines: Vec<String>,
}

impl Tally {
    fn add(&mut self, mut notes: Notes, outcome: Outcome, took: Duration) {
        let (name, seconds) = (notes.scenario, took.as_secs_f32());
        self.lines.extend(notes.lines.iter().map(|line| format!("{name:<44} {line}")));
        self.skipped.append(&mut notes.skipped);
        match outcome {
            Outcome::Passed => {
                println!("test {name} ... ok <{seconds:.3}s>");
                self.passed += 1;
            }
            Outcome::Failed(reason) => {
                // CI services know libtest's line, and xtask's summary quotes the lines with a bar.
                let reason = reason.replace('\n', "\n  | ");
                println!("test {name} ... FAILED <{seconds:.3}s>\n  | {reason}");
                self.failed.push(name.to_owned());
            }
            Outcome::Skipped(reason) => {
                println!("SKIPPED: {name}: {reason}");
                self.skipped.push(reason);
            }
        }
    }

    fn conclude(mut self) -> ExitCode {
        println!("\nlab: measured");
        self.lines.iter().for_each(|line| println!("  {line}"));
        let skipped = self.skipped.len();
        self.skipped.dedup();
        println!("lab: passed {}, failed {}", self.passed, self.failed.len());
        if skipped > 0 {
            println!("lab: skipped {skipped} ({})", self.skipped.join("; "));
        }
        // Use libtest's summary format. Skips count as passes there and have their own `SKIPPED:`
        // lines.
        let word = if self.failed.is_empty() { "ok" } else { "FAILED" };
        let (passed, failed) = (self.passed + skipped, self.failed.len());
        println!("test result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured");
        if self.failed.is_empty() {
            return ExitCode::SUCCESS;
        }
        self.failed.iter().for_each(|which| println!("lab: failed: {which}"));
        ExitCode::FAILURE
    }
}

/// Runs one scenario. A timeout exits the process, because a thread cannot be killed.
fn bounded(scenario: &Scenario, notes: &mut Notes) -> Outcome {
    let (done, finished) = mpsc::channel::<()>();
    let name = scenario.name;
    let watchdog = thread::spawn(move || {
        if finished.recv_timeout(HANG_LIMIT) == Err(mpsc::RecvTimeoutError::Timeout) {
            println!("scenario {name} ... FAILED: still running after {HANG_LIMIT:?}; giving up");
            namespace::remove_own();
            std::process::exit(101);
        }
    });
    // As in libtest, each test has a thread with its name, under which its logs are kept.
    let result = thread::scope(|scope| {
        let named = thread::Builder::new().name(name.into());
        named.spawn_scoped(scope, || run_and_keep_logs(&scenario.run, notes)).unwrap().join()
    });
    drop(done);
    watchdog.join().unwrap();
    match result.unwrap_or_else(|_| Err(anyhow!("panicked"))) {
        Ok(()) => Outcome::Passed,
        Err(error) => match error.downcast_ref() {
            Some(Skip(reason)) => Outcome::Skipped(reason.clone()),
            None => Outcome::Failed(format!("{error:#}")),
        },
    }
}

/// Runs the named cases of a scenario at once, which suits cases that mostly wait.
pub(crate) fn side_by_side(notes: &mut Notes, cases: &[(&str, Body<'_>)]) -> Result<()> {
    let scenario = notes.scenario;
    let mut failures = Vec::new();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for &(case, body) in cases {
            let name = format!("{scenario}::{}", case.replace(' ', "_"));
            let thread = thread::Builder::new().name(name).spawn_scoped(scope, move || {
                let mut own = Notes::new(scenario);
                (run_and_keep_logs(body, &mut own), own)
            });
            threads.push((case, thread.unwrap()));
        }
        for (case, thread) in threads {
            let (result, own) = thread.join().unwrap();
            notes.lines.extend(own.lines.iter().map(|line| format!("{case}: {line}")));
            notes.skipped.extend(own.skipped);
            failures.extend(result.err().map(|error| format!("{case}: {error:#}")));
        }
    });
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Keeps the daemons' logs if the scenario fails, or if `HOMING_LAB_LOGS` names a folder for them.
fn run_and_keep_logs(body: Body<'_>, notes: &mut Notes) -> Result<()> {
    let result = body(notes);
    if let Some(folder) = env::var_os("HOMING_LAB_LOGS") {
        logs::keep_in(Path::new(&folder));
    } else if result.as_ref().is_err_and(|error| !error.is::<Skip>()) {
        logs::keep();
    }
    result
}
