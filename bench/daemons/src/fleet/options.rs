//! The command line of `cargo xtask bench fleet`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::churn::BATCHES;
use super::failover::Fault;
use super::outage::Outage;

pub const USAGE: &str = "\
usage: cargo xtask bench fleet [MEASUREMENT...] [OPTIONS]

Runs real daemons with default settings, each in its own network namespace. The default is idle.
Exits with 1 if a figure misses its limit. The measurements from fan onwards need python3.

  --binary PATH      The binary to measure [default: $HOMING_BIN, or a release build]
  --mixed PATH       Run every other member on this binary; not relays, hubs or the key holder
  --json             Print the results as JSON
  --keep             Keep the daemons' homes and logs

idle: traffic, CPU time, memory and disk writes; the cost of a join and of a move
  --sizes N,N...     Grow the fleet to each of these sizes [default: 15,150,500]
  --relays N         The number of relays [default: 1]
  --settle SECONDS   The wait before each window [default: 40]
  --window SECONDS   The time to measure for [default: 60]

moves: how soon a moved member answers, and how soon a killed one is noticed
  --rounds N         The number of rounds [default: 9]; repeat --binary to compare binaries

failover: calls between random pairs while each of three relays fails in turn
  --members N        The members that call each other [default: 50]
  --rate N           Calls per second [default: 10]
  --faults LIST      Any of kill, stop and replace [default: all three]

overload: a fleet starts at once while its relay is short of CPU for one --window
  --members N        The size of the fleet [default: 50]
  --share PERCENT    The share of the time in which the relay runs [default: 5]

crowd: one relay with light clients, which are idle for a --window and then return after its restart
  --clients N        Their number, which must be below half of `ulimit -Hn` [default: 8000]
  --settle SECONDS   The wait before the window [default: 40]

fan: one hub calls all members, all call one, and all call one that restarts; slow jobs to a tag
  --sizes N,N...     Start a fleet of each of these sizes [default: 40,150,500]
  --baseline PATH    Allow hubs half of this binary's CPU time per peer at the first size

outage: the only relay goes away, or all members restart, while each makes a first call a minute
  --sizes N,N...     Start a fleet of each of these sizes [default: 100,400]
  --outages LIST     Any of restart, freeze, kill, members and tagkill [default: all five]
  --window SECONDS   How long the relay is frozen or dead [default: 60]

churn: short-lived members call one server, which is idle for a --window before and afterwards
  --callers N        The number of such members [default: 5000]
  --settle SECONDS   The wait before the first window [default: 40]
  --rest SECONDS     The wait before the second [default: 120]

trips: round trips and bytes of a first call, and of a POST after a pause; needs /dev/net/tun

open: slow requests that are open at once between two members, and the memory for each
  --requests N       The number of requests, which must be below `ulimit -Hn` [default: 10000]

failing: 1,000 requests to three replicas, of which one answers 503

removal: how soon a member that keeps calling loses its access";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Measurement {
    Idle,
    Moves,
    Failover,
    Overload,
    Crowd,
    Fan,
    Outage,
    Churn,
    Trips,
    Open,
    Failing,
    Removal,
}

/// The settings that [`USAGE`] describes.
#[derive(Debug)]
pub struct Options {
    pub measurements: Vec<Measurement>,
    /// All are compared in `moves`. The other measurements use the first.
    pub binaries: Vec<PathBuf>,
    pub mixed: Option<PathBuf>,
    pub baseline: Option<PathBuf>,
    pub json: bool,
    pub keep: bool,
    /// Each measurement has its own default.
    pub sizes: Option<Vec<usize>>,
    pub relays: usize,
    pub settle: Duration,
    pub window: Duration,
    pub rounds: u32,
    pub members: usize,
    pub rate: u32,
    pub faults: Vec<Fault>,
    pub outages: Vec<Outage>,
    pub share_percent: u32,
    pub clients: usize,
    pub callers: usize,
    pub rest: Duration,
    pub requests: usize,
}

impl Options {
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self {
            measurements: Vec::new(),
            binaries: Vec::new(),
            mixed: None,
            baseline: None,
            json: false,
            keep: false,
            sizes: None,
            relays: 1,
            settle: Duration::from_secs(40),
            window: Duration::from_secs(60),
            rounds: 9,
            members: 50,
            rate: 10,
            faults: Fault::ALL.to_vec(),
            outages: Outage::ALL.to_vec(),
            share_percent: 5,
            clients: 8_000,
            callers: 5_000,
            rest: Duration::from_secs(120),
            requests: 10_000,
        };
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            options.take(arg, &mut args).with_context(|| format!("invalid argument `{arg}`"))?;
        }
        if options.measurements.is_empty() {
            options.measurements.push(Measurement::Idle);
        }
        let sizes = options.sizes.as_deref().unwrap_or_default();
        ensure!(sizes.is_sorted_by(|a, b| a < b), "--sizes must be in ascending order");
        ensure!(options.members >= 2, "--members must be at least 2");
        ensure!(options.share_percent < 100, "--share must be less than 100");
        ensure!(options.callers >= BATCHES, "--callers must be at least {BATCHES}");
        let has_fan = options.measurements.contains(&Measurement::Fan);
        ensure!(has_fan || options.baseline.is_none(), "--baseline applies only to fan");
        Ok(options)
    }

    fn take<'a>(&mut self, arg: &str, rest: &mut impl Iterator<Item = &'a str>) -> Result<()> {
        let mut value = || rest.next().context("it needs a value");
        match arg {
            "idle" => self.measurements.push(Measurement::Idle),
            "moves" => self.measurements.push(Measurement::Moves),
            "failover" => self.measurements.push(Measurement::Failover),
            "overload" => self.measurements.push(Measurement::Overload),
            "crowd" => self.measurements.push(Measurement::Crowd),
            "fan" => self.measurements.push(Measurement::Fan),
            "outage" => self.measurements.push(Measurement::Outage),
            "churn" => self.measurements.push(Measurement::Churn),
            "trips" => self.measurements.push(Measurement::Trips),
            "open" => self.measurements.push(Measurement::Open),
            "failing" => self.measurements.push(Measurement::Failing),
            "removal" => self.measurements.push(Measurement::Removal),
            "--json" => self.json = true,
            "--keep" => self.keep = true,
            "--binary" => self.binaries.push(std::fs::canonicalize(value()?)?),
            "--mixed" => self.mixed = Some(std::fs::canonicalize(value()?)?),
            "--baseline" => self.baseline = Some(std::fs::canonicalize(value()?)?),
            "--sizes" => {
                self.sizes = Some(value()?.split(',').map(positive).collect::<Result<_>>()?)
            }
            "--relays" => self.relays = positive(value()?)?,
            "--settle" => self.settle = Duration::from_secs(value()?.parse()?),
            "--window" => self.window = Duration::from_secs(positive(value()?)?),
            "--rounds" => self.rounds = positive(value()?)?,
            "--members" => self.members = positive(value()?)?,
            "--rate" => self.rate = positive(value()?)?,
            "--faults" => {
                self.faults = value()?.split(',').map(Fault::named).collect::<Result<_>>()?
            }
            "--outages" => {
                self.outages = value()?.split(',').map(Outage::named).collect::<Result<_>>()?
            }
            "--share" => self.share_percent = positive(value()?)?,
            "--clients" => self.clients = positive(value()?)?,
            "--callers" => self.callers = positive(value()?)?,
            "--rest" => self.rest = Duration::from_secs(value()?.parse()?),
            "--requests" => self.requests = positive(value()?)?,
            _ => bail!("see `cargo xtask bench fleet --help`"),
        }
        Ok(())
    }
}

fn positive<T: From<u16>>(text: &str) -> Result<T> {
    let number = text.parse::<u16>().ok().filter(|number| *number > 0);
    number.map(T::from).with_context(|| format!("expected a number from 1 to 65535, not `{text}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn idle_is_measured_unless_something_else_is_named() {
        assert_eq!(parse("--json").unwrap().measurements, [Measurement::Idle]);
        assert_eq!(parse("moves --rounds 3").unwrap().measurements, [Measurement::Moves]);
    }

    #[test]
    fn values_that_cannot_be_measured_are_refused() {
        for line in [
            "--sizes 9,3",
            "--rate 0",
            "--members 1",
            "--window",
            "--faults melt",
            "--outages stop",
            "--callers 4",
            "idle --baseline /",
            "x",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
