//! Measures how soon a moved member answers, and how soon a killed member's stream ends.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::hosts::{Fleet, until};
use super::network::{Host, Network};
use super::options::Options;
use super::results::{Results, figure, maximum, median};

/// The limit for the median time from the new daemon's start to its first answer.
const ANSWER_MS_MAX: f64 = 150.0;
/// The pause before the caller repeats a call that has failed.
const CALL_PAUSE: Duration = Duration::from_millis(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a member is left alone before it is killed.
const QUIET: Duration = Duration::from_secs(2);
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// Waiting for a stream to end is slow, so a member is killed only once in this many rounds.
const DEATH_EVERY: u32 = 3;
const CALLER: usize = 0;
const MOVER: usize = 1;

/// The times from a kill until the caller reports it, and until its stream ends.
struct Death {
    reported: Duration,
    stream_ended: Duration,
}

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let mut runs = Vec::new();
    for binary in &options.binaries {
        let mut fleet = Fleet::create(network, binary, options.mixed.as_deref(), 1)?;
        fleet.grow(2)?;
        runs.push((fleet, Vec::new(), Vec::new()));
    }
    for round in 0..options.rounds {
        results.progress(&format!("round {} of {}", round + 1, options.rounds));
        // Each round meets the daemons' timers in another phase.
        let quiet = QUIET + Duration::from_secs(1) * round / options.rounds;
        for (fleet, answers, deaths) in &mut runs {
            until(|| fleet.members[CALLER].call(&fleet.members[MOVER], CALL_TIMEOUT))?;
            let host = network.host()?;
            thread::sleep(quiet);
            answers.push(ms(first_answer(fleet, host)?));
            if round % DEATH_EVERY == 0 {
                deaths.push(death(fleet, quiet)?);
                fleet.start(MOVER)?;
            }
        }
    }
    for (binary, (_, answers, deaths)) in options.binaries.iter().zip(&runs) {
        let of_deaths = |time: fn(&Death) -> Duration| {
            figure(median(&deaths.iter().map(time).map(ms).collect::<Vec<_>>()))
        };
        let row = vec![
            ("binary", json!(binary.display().to_string())),
            ("answer_median_ms", figure(median(answers))),
            ("answer_max_ms", figure(maximum(answers))),
            ("death_reported_median_ms", of_deaths(|death| death.reported)),
            ("stream_ended_median_ms", of_deaths(|death| death.stream_ended)),
        ];
        results.add("moves", row);
        let what = format!("{}, answer_median_ms", binary.display());
        results.limit(&what, median(answers), ANSWER_MS_MAX);
    }
    Ok(())
}

/// Moves a member and returns the time from the start of its new daemon to the first answer.
fn first_answer(fleet: &mut Fleet, host: Host) -> Result<Duration> {
    let started = fleet.relocate(MOVER, host)?;
    while fleet.members[CALLER].call(&fleet.members[MOVER], CALL_TIMEOUT).is_err() {
        ensure!(started.elapsed() < WAIT_LIMIT, "a moved member does not answer");
        thread::sleep(CALL_PAUSE);
    }
    Ok(started.elapsed())
}

/// Kills a member with an open, silent stream.
fn death(fleet: &mut Fleet, quiet: Duration) -> Result<Death> {
    let start = |index: usize, args: &[&str]| {
        let mut command = fleet.members[index].daemon.command_outside(args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
    };
    let mut server = start(MOVER, &["listen", "echo", "--exec", "cat", "-o", "jsonl"])?;
    let mut announcements = BufReader::new(server.stdout.take().expect("stdout is piped"));
    ensure!(announcements.read_line(&mut String::new())? > 0, "`homing listen` failed");
    let mut client = start(CALLER, &["connect", &fleet.members[MOVER].full_name(), "echo"])?;
    client.stdin.as_mut().expect("stdin is piped").write_all(b"x")?;
    let mut output = client.stdout.take().expect("stdout is piped");
    output.read_exact(&mut [0]).context("the stream did not open")?;
    let mut watcher = start(CALLER, &["events", "-o", "jsonl"])?;
    let events = BufReader::new(watcher.stdout.take().expect("stdout is piped"));
    let (report, reports) = mpsc::channel();
    thread::spawn(move || {
        let events = events.lines().map_while(Result::ok);
        let mut disconnections = events.filter(|event| event.contains("peer_disconnected"));
        disconnections.try_for_each(|_| report.send(Instant::now()))
    });
    thread::sleep(quiet);
    let killed = Instant::now();
    fleet.members[MOVER].daemon.kill()?;
    while client.try_wait()?.is_none() {
        ensure!(killed.elapsed() < WAIT_LIMIT, "the stream to a killed member stays open");
        thread::sleep(Duration::from_millis(5));
    }
    let stream_ended = killed.elapsed();
    let mut reports = std::iter::from_fn(|| reports.recv_timeout(WAIT_LIMIT).ok());
    let reported = reports.find_map(|at| at.checked_duration_since(killed));
    for mut command in [server, watcher] {
        command.kill()?;
        command.wait()?;
    }
    Ok(Death { reported: reported.context("the caller reported no disconnection")?, stream_ended })
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
