//! `cargo xtask bench replicas` measures three replicas behind one tag, with real daemons on
//! loopback. The servers and callers are those of the tests.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use homing_testing::daemon::{Daemon, LOOPBACK_RELAY};
use homing_testing::load::{Call, Load, describe, failures, repeated, share_percent};
use homing_testing::web::{Client, Server};
use serde_json::{Value, json};

use super::fleet::hosts::until;
use super::fleet::results::{Results, figure, maximum, median};
use super::setup::{self, in_scratch};

const USAGE: &str = "\
usage: cargo xtask bench replicas [--binary PATH] [--json]

Sends 200 requests a second to three replicas while they are restarted and killed. Also measures
what choosing a replica costs, and how soon a name passes on. Exits with 1 if a figure misses its
limit.

  --binary PATH   The binary to measure [default: $HOMING_BIN, or a release build]
  --json          Print the results as JSON";

const REPLICAS: [&str; 3] = ["worker-0", "worker-1", "worker-2"];
const TAG: &str = "tag:worker";
/// Eight callers at this interval make 200 requests a second.
const CALLERS: usize = 8;
const INTERVAL: Duration = Duration::from_millis(40);
const STEADY: Duration = Duration::from_secs(5);
/// How long the load runs before and after a replica stops.
const MARGIN: Duration = Duration::from_secs(1);
const SHARE_PERCENT: std::ops::RangeInclusive<f64> = 25.0..=42.0;

/// The ways of calling take turns, so that a change in the machine's load affects all alike.
const CHOICE_ROUNDS: usize = 60;
const CHOICE_BATCH: usize = 30;
const CHOICE_PERCENT_MAX: f64 = 10.0;

const NAME_ROUNDS: usize = 3;
const NAME_MS_MAX: f64 = 2_000.0;
const LOOPBACK: [&str; 4] = ["--listen", "127.0.0.1:0", "--set", "dht.server=never"];

/// Runs the benchmark and returns whether all limits were kept.
pub fn measure(args: &[String]) -> Result<bool> {
    let (mut binary, mut is_json) = (None, false);
    let mut args = args.iter().map(String::as_str);
    while let Some(arg) = args.next() {
        match arg {
            "--binary" => {
                let path = args.next().context("--binary needs a path")?;
                binary = Some(std::fs::canonicalize(path).context(path.to_owned())?);
            }
            "--json" => is_json = true,
            "--help" | "-h" => {
                println!("{USAGE}");
                return Ok(true);
            }
            _ => bail!("invalid argument `{arg}`; see `cargo xtask bench replicas --help`"),
        }
    }
    let binary = binary.map_or_else(setup::binary, Ok)?;
    let mut results = Results::new();
    let outcome = in_scratch(|scratch| {
        let fleet = Fleet::create(&binary, scratch)?;
        // The first replica has a second tag, which stands for it alone.
        let tags = ["worker,solo", "worker", "worker"];
        let members = REPLICAS.iter().zip(tags).map(|(name, tags)| fleet.member(name, name, tags));
        let mut replicas = members.collect::<Result<Vec<_>>>()?;
        for name in REPLICAS {
            until(|| fleet.caller.json(&["wait", "direct", &format!("{name}.bench")]))?;
            fleet.until_answered(TAG, name)?;
        }
        choosing(&fleet, &mut results)?;
        under_load(&fleet, &mut replicas, &mut results)?;
        names(&fleet, &mut results)
    });
    // The figures before a failure are still worth having.
    println!("{}", if is_json { format!("{:#}", results.json()) } else { results.text() });
    outcome.map(|()| results.are_within_limits())
}

/// Times single requests to a tag and to the same members by name.
///
/// Three daemons that take turns find colder caches than one that gets every request. Each tag is
/// therefore compared with names that spread the requests as it does.
fn choosing(fleet: &Fleet, results: &mut Results) -> Result<()> {
    let named = REPLICAS.map(|name| path(&format!("{name}.bench")));
    let ways = [named[..1].to_vec(), vec![path("tag:solo")], named.to_vec(), vec![path(TAG)]];
    let mut times: [Vec<f64>; 4] = Default::default();
    let mut client = Client::of_gateway(fleet.gateway);
    for round in 0..CHOICE_ROUNDS {
        for way in (0..ways.len()).map(|turn| (round + turn) % ways.len()) {
            for path in ways[way].iter().cycle().take(CHOICE_BATCH) {
                let began = Instant::now();
                client.get(path).map_err(anyhow::Error::msg)?;
                times[way].push(began.elapsed().as_secs_f64() * 1e6);
            }
        }
    }
    let [one_name, one_tag, three_names, three_tag] = times.map(|times| median(&times));
    for (replicas, by_name, by_tag) in [(1, one_name, one_tag), (3, three_names, three_tag)] {
        let added = 100.0 * (by_tag / by_name - 1.0);
        let row = vec![
            ("replicas", json!(replicas)),
            ("by_name_us", figure(by_name)),
            ("by_tag_us", figure(by_tag)),
            ("added_percent", figure(added)),
            ("over_one_name_percent", figure(100.0 * (by_tag / one_name - 1.0))),
        ];
        results.add("choosing", row);
        results.limit(&format!("choosing among {replicas}, percent"), added, CHOICE_PERCENT_MAX);
    }
    Ok(())
}

fn under_load(fleet: &Fleet, replicas: &mut [Member], results: &mut Results) -> Result<()> {
    let calls = phase(fleet, "steady", 0, results, |_| {
        thread::sleep(STEADY);
        Ok(())
    })?;
    for name in REPLICAS {
        let share = share_percent(&calls, name);
        if !SHARE_PERCENT.contains(&share) {
            results.miss(format!("the share of {name}: {share:.1} is outside {SHARE_PERCENT:?}"));
        }
    }
    phase(fleet, "rolling", 0, results, |load| {
        for replica in &mut *replicas {
            replica.stop()?;
            let stopped = Instant::now();
            replica.start()?;
            let name = replica.server.name();
            until(|| load.has_reached(name, stopped).then_some(()).context("it gets no requests"))?;
            thread::sleep(MARGIN);
        }
        Ok(())
    })?;
    phase(fleet, "kill", CALLERS, results, |load| {
        replicas[0].daemon.kill()?;
        thread::sleep(MARGIN);
        let later = Instant::now();
        let is_answered = |call: &Call| call.began > later && call.outcome.is_ok();
        until(|| load.each_has(is_answered).map_err(anyhow::Error::msg))
    })?;
    let twice = repeated(replicas.iter().flat_map(|replica| replica.server.processed()));
    results.limit("POST requests that were processed twice", twice.len() as f64, 0.0);
    Ok(())
}

/// Runs `event` under load, half of it GET and half POST, and adds a row.
fn phase(
    fleet: &Fleet,
    name: &str,
    failures_max: usize,
    results: &mut Results,
    event: impl FnOnce(&Load) -> Result<()>,
) -> Result<Vec<Call>> {
    let (mut load, began) = (Load::every(INTERVAL), Instant::now());
    for index in 0..CALLERS {
        let (mut client, path) = (Client::of_gateway(fleet.gateway), path(TAG));
        load.add(&format!("{name}-{index}"), move |id| {
            if index % 2 == 0 { client.get(&path) } else { client.post(&path, id) }
        });
        thread::sleep(INTERVAL / CALLERS as u32);
    }
    thread::sleep(MARGIN);
    event(&load)?;
    let calls = load.finish();
    let failed = failures(&calls);
    let times: Vec<_> = calls.iter().map(|call| ms(call.ended - call.began)).collect();
    let shares = REPLICAS.map(|name| format!("{:.1}", share_percent(&calls, name)));
    let row = vec![
        ("phase", json!(name)),
        ("requests", json!(calls.len())),
        ("per_second", figure(calls.len() as f64 / began.elapsed().as_secs_f64())),
        ("failed", json!(failed.len())),
        ("shares_percent", json!(shares.join("/"))),
        ("median_ms", figure(median(&times))),
        ("max_ms", figure(maximum(&times))),
    ];
    results.add("load", row);
    if failed.len() > failures_max {
        results.miss(format!("{name}: {} requests failed\n{}", failed.len(), describe(&failed)));
    }
    Ok(calls)
}

/// Times how soon an older member answers to its name after the newer one stops.
fn names(fleet: &Fleet, results: &mut Results) -> Result<()> {
    let _twin = fleet.member("twin", "db", "db")?;
    fleet.until_answered("db.bench", "twin")?;
    for how in ["down", "kill"] {
        let mut times = Vec::new();
        for round in 0..NAME_ROUNDS {
            let label = format!("{how}-{round}");
            let mut holder = fleet.member(&label, "db", "db")?;
            fleet.until_answered("db.bench", &label)?;
            thread::sleep(MARGIN / 2);
            let began = Instant::now();
            // `down` returns only when the holder's idle connections have closed.
            thread::scope(|scope| {
                let stop = || if how == "down" { holder.stop() } else { holder.daemon.kill() };
                let stopping = scope.spawn(stop);
                fleet.until_answered("db.bench", "twin")?;
                times.push(ms(began.elapsed()));
                stopping.join().expect("stopping does not panic")
            })?;
        }
        let row = vec![
            ("after", json!(how)),
            ("median_ms", figure(median(&times))),
            ("max_ms", figure(maximum(&times))),
        ];
        results.add("name passes on", row);
        results.limit(&format!("a name passes on after {how}, ms"), maximum(&times), NAME_MS_MAX);
    }
    Ok(())
}

/// A relay, and the member that holds the fleet's key and makes the calls.
struct Fleet {
    binary: PathBuf,
    scratch: PathBuf,
    caller: Daemon,
    gateway: SocketAddr,
    _relay: Daemon,
}

/// A member with a web server.
struct Member {
    daemon: Daemon,
    server: Server,
    flags: Vec<String>,
}

impl Fleet {
    fn create(binary: &Path, scratch: &Path) -> Result<Self> {
        let mut relay = Daemon::new(binary, scratch, "relay")?;
        let url = relay.start_relay(&LOOPBACK_RELAY)?;
        let mut caller = Daemon::new(binary, scratch, "caller")?;
        caller.start(&[&["--hostname", "caller", "--relay", &url], &LOOPBACK[..]].concat())?;
        caller.json(&["fleet", "create", "bench"])?;
        let gateway = text(&caller.read("/v1/info")?["gateway"]["listen"])?.parse()?;
        Ok(Self { binary: binary.into(), scratch: scratch.into(), caller, gateway, _relay: relay })
    }

    /// Starts a member called `name`, whose server answers with `label`.
    fn member(&self, label: &str, name: &str, tags: &str) -> Result<Member> {
        let token =
            text(&self.caller.json(&["fleet", "invite", "bench", "--tag", tags])?["token"])?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let web = format!("web={}", listener.local_addr()?);
        let flags = ["--hostname", name, "--join", &token, "--expose", &web];
        let mut member = Member {
            daemon: Daemon::new(&self.binary, &self.scratch, label)?,
            server: Server::start(label, listener),
            flags: flags.into_iter().chain(LOOPBACK).map(str::to_owned).collect(),
        };
        member.start()?;
        Ok(member)
    }

    /// Calls `peer` until `server` answers.
    fn until_answered(&self, peer: &str, server: &str) -> Result<()> {
        let mut client = Client::of_gateway(self.gateway);
        until(|| {
            let by = client.get(&path(peer)).map_err(|error| anyhow!("calling {peer}: {error}"))?;
            ensure!(by == server, "{by} answers for {peer}, and {server} does not");
            Ok(())
        })
    }
}

impl Member {
    fn start(&mut self) -> Result<()> {
        let flags: Vec<_> = self.flags.iter().map(String::as_str).collect();
        self.daemon.start(&flags)
    }

    fn stop(&mut self) -> Result<()> {
        self.daemon.json(&["down"])?;
        self.daemon.kill()
    }
}

fn path(peer: &str) -> String {
    format!("/@{peer}/web/work")
}

fn text(value: &Value) -> Result<String> {
    value.as_str().map(str::to_owned).with_context(|| format!("expected a string, not {value}"))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}
