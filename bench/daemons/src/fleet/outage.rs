//! Measures what it costs each member when the only relay goes away, or all members restart.
//!
//! Meanwhile each member makes one first call a minute. Every fleet is watched for the same time, so
//! that the costs of different sizes can be compared.

use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use homing_testing::daemon::Signal;
use homing_testing::exec;
use serde_json::json;

use super::hosts::{Fleet, Member, SETTLE, TAG};
use super::load::{Load, Plan, failures, with_calls};
use super::network::{self, Network};
use super::options::Options;
use super::results::{Results, figure};
use super::usage::Metrics;

const SIZES: [usize; 2] = [100, 400];
/// How long a relay that restarts is away.
const RESTART_GAP: Duration = Duration::from_secs(2);
/// How long calls go on after the fault. All members must be linked by then.
const AFTERMATH: Duration = Duration::from_secs(30);
/// The time after which a fleet counts as not recovering.
const RECOVERY_WAIT: Duration = Duration::from_secs(150);
const POLL: Duration = Duration::from_millis(500);
/// The limit for the cost to a member, as a multiple of that in the smallest fleet.
const GROWTH_MAX: f64 = 1.5;
const CALL_PATIENCE_SECONDS: f64 = 30.0;
/// The pace at which the members first call their tag.
const TAG_CALLS_PER_SECOND: f64 = 10.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    /// The relay stops cleanly and starts again.
    Restart,
    /// The relay does not run, but its port stays open.
    Freeze,
    Kill,
    /// All members are killed and started at once.
    Members,
    /// The relay is killed after every member has called the tag that they all have.
    TagKill,
}

impl Outage {
    /// The members go on following a tag for minutes, so that comes last.
    pub const ALL: [Self; 5] =
        [Self::Restart, Self::Freeze, Self::Kill, Self::Members, Self::TagKill];

    pub fn named(name: &str) -> Result<Self> {
        let outage = Self::ALL.into_iter().find(|outage| outage.name() == name);
        outage.with_context(|| {
            format!("expected restart, freeze, kill, members or tagkill, not `{name}`")
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Freeze => "freeze",
            Self::Kill => "kill",
            Self::Members => "members",
            Self::TagKill => "tagkill",
        }
    }
}

/// A fleet in which every member has a web server.
struct Stage<'a> {
    fleet: Fleet<'a>,
    load: Load,
    /// The calls that have been planned, which decides who calls whom next.
    turn: usize,
}

/// Totals over all members.
struct Totals {
    kb: f64,
    messages: f64,
}

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let sizes = options.sizes.as_deref().unwrap_or(&SIZES);
    let mut smallest = Vec::new();
    for &size in sizes {
        results.progress(&format!("starting {size} members"));
        let mut stage = Stage::new(network, options, size)?;
        for (index, &outage) in options.outages.iter().enumerate() {
            let what = format!("{size} members, {}", outage.name());
            let Some(kb) = stage.play(outage, options.window, results)? else {
                results.miss(format!("{what}: not all were linked after {RECOVERY_WAIT:?}"));
                return Ok(());
            };
            if let Some(first) = smallest.get(index) {
                let what = format!("{what}, kb_per_member over that at {}", sizes[0]);
                results.limit(&what, kb / first, GROWTH_MAX);
            } else {
                smallest.push(kb);
            }
        }
    }
    Ok(())
}

impl<'a> Stage<'a> {
    fn new(network: &'a Network, options: &Options, size: usize) -> Result<Self> {
        let mut fleet = Fleet::create(network, &options.binaries[0], options.mixed.as_deref(), 1)?;
        behind_relay(|| fleet.grow(size.max(2)))?;
        let mut load = Load::start()?;
        load.serve(&fleet.members, 200)?;
        sleep(SETTLE);
        Ok(Self { fleet, load, turn: 0 })
    }

    /// Adds a row, and returns the kB for each member if the fleet has recovered.
    fn play(
        &mut self,
        outage: Outage,
        window: Duration,
        results: &mut Results,
    ) -> Result<Option<f64>> {
        let size = self.fleet.members.len();
        let what = format!("{size} members, {}", outage.name());
        if outage == Outage::TagKill {
            let failed = self.call_tag()? as f64;
            results.limit(&format!("{what}, failed before the fault"), failed, 0.0);
        }
        let mut before = self.totals()?;
        let linked = if outage == Outage::Members {
            before.messages = 0.0;
            let linked = self.restart_members()?;
            self.begin_calls(AFTERMATH, false)?;
            linked
        } else {
            let gap = if outage == Outage::Restart { RESTART_GAP } else { window };
            self.begin_calls(gap + AFTERMATH, outage == Outage::TagKill)?;
            self.interrupt_relay(outage, gap)?
        };
        let calls = self.load.finish()?;
        let after = self.totals()?;
        let kb = (after.kb - before.kb) / size as f64;
        let row = vec![
            ("members", json!(size)),
            ("fault", json!(outage.name())),
            ("kb_per_member", figure(kb)),
            ("messages_per_member", figure((after.messages - before.messages) / size as f64)),
            ("all_linked_s", json!(linked.map(figure))),
        ];
        results.add("outage", with_calls(row, &calls));
        results.limit(&format!("{what}, failed"), failures(&calls) as f64, 0.0);
        let Some(linked) = linked else { return Ok(None) };
        results.limit(&format!("{what}, all_linked_s"), linked, AFTERMATH.as_secs_f64());
        Ok(Some(kb))
    }

    /// Has every member call the tag once, and returns how many of those calls failed.
    fn call_tag(&mut self) -> Result<usize> {
        let plans = self.fleet.members.iter().enumerate().map(|(number, member)| Plan {
            delay: number as f64 / TAG_CALLS_PER_SECOND,
            ..Plan::new(member, TAG, "")
        });
        let calls = self.load.call(&plans.collect::<Vec<_>>())?;
        sleep(SETTLE);
        Ok(failures(&calls))
    }

    /// Starts calls at an even pace. In each round, a member calls the next one of the others.
    fn begin_calls(&mut self, length: Duration, uses_tag: bool) -> Result<()> {
        let members = &self.fleet.members;
        let size = members.len();
        let count = (size * length.as_secs() as usize).div_ceil(60);
        let mut plans = Vec::new();
        for number in 1..=count {
            let from = self.turn % size;
            let to = (from + 1 + self.turn / size % (size - 1)) % size;
            let is_by_tag = uses_tag && number.is_multiple_of(2);
            let peer = if is_by_tag { TAG.to_owned() } else { members[to].full_name() };
            plans.push(Plan {
                delay: length.as_secs_f64() * number as f64 / count as f64,
                patience: CALL_PATIENCE_SECONDS,
                ..Plan::new(&members[from], &peer, "")
            });
            self.turn += 1;
        }
        self.load.begin(&plans)
    }

    /// Takes the relay away for `gap`, and returns the seconds from then until all are linked.
    fn interrupt_relay(&mut self, outage: Outage, gap: Duration) -> Result<Option<f64>> {
        let relay = &mut self.fleet.relays[0];
        match outage {
            Outage::Freeze => relay.daemon.signal(Signal::SIGSTOP)?,
            Outage::Restart => relay.stop()?,
            _ => relay.daemon.kill()?,
        }
        sleep(gap);
        let returned = Instant::now();
        if outage == Outage::Freeze {
            relay.daemon.signal(Signal::SIGCONT)?;
        } else {
            relay.start()?;
        }
        Ok(self.until_linked(returned))
    }

    fn restart_members(&mut self) -> Result<Option<f64>> {
        let fleet = &mut self.fleet;
        fleet.members.iter_mut().try_for_each(|member| member.daemon.kill())?;
        let began = Instant::now();
        behind_relay(|| (0..fleet.members.len()).try_for_each(|index| fleet.start(index)))?;
        Ok(self.until_linked(began))
    }

    /// Asks both sides, because the relay counts dead links for a while.
    fn until_linked(&self, since: Instant) -> Option<f64> {
        let is_linked = |member: &Member| {
            let metrics = Metrics::of(&member.daemon);
            metrics.is_ok_and(|it| it.sum("online") > 0.0 && it.sum("links") > 0.0)
        };
        let size = self.fleet.members.len();
        let mut absent: Vec<&Member> = self.fleet.members.iter().collect();
        while since.elapsed() < RECOVERY_WAIT {
            while absent.pop_if(|member| is_linked(member)).is_some() {}
            // One link is the key holder's.
            if absent.is_empty() && self.fleet.relays[0].links().is_ok_and(|links| links > size) {
                return Some(since.elapsed().as_secs_f64());
            }
            sleep(POLL);
        }
        None
    }

    fn totals(&self) -> Result<Totals> {
        let traffic = network::traffic()?;
        let mut totals = Totals { kb: 0.0, messages: 0.0 };
        for member in &self.fleet.members {
            let bytes = traffic.get(&member.host.name).context("an interface is missing")?;
            totals.kb += (bytes.received + bytes.sent) as f64 / 1e3;
            totals.messages += Metrics::of(&member.daemon)?.sum("messages_received_total");
        }
        Ok(totals)
    }
}

/// Starts processes that give way to the relay, which would have a machine of its own.
///
/// On Linux a priority belongs to a thread, and its children inherit it.
pub fn behind_relay<T: Send>(start: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let starter = scope.spawn(|| {
            let mut renice = Command::new("renice");
            renice.args(["-n", "10", "-p", &nix::unistd::gettid().to_string()]);
            exec::must(renice, "")?;
            start()
        });
        starter.join().expect("starting a process does not panic")
    })
}
