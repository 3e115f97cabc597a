//! Measures calls between random pairs, and a removal, while each of three relays fails in turn.

use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use homing_testing::daemon::Signal;
use serde_json::json;

use super::hosts::{Fleet, Member, Relay, SETTLE};
use super::network::Network;
use super::options::Options;
use super::results::{Results, figure, maximum};

const RELAYS: usize = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// No call that starts later than this after an event may fail.
const FAILURE_SECONDS_MAX: f64 = 3.0;
const REMOVAL_SECONDS_MAX: f64 = 5.0;
/// How long calls are made before each event, and after it.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(7);
/// The time after which a removal counts as lost.
const REMOVAL_WAIT: Duration = Duration::from_secs(20);
const REMOVAL_POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Kill,
    Stop,
    /// The relay is killed, and one with a new URL takes its place in the fleet's list.
    Replace,
}

impl Fault {
    pub const ALL: [Self; 3] = [Self::Kill, Self::Stop, Self::Replace];

    pub fn named(name: &str) -> Result<Self> {
        let fault = Self::ALL.into_iter().find(|fault| fault.name() == name);
        fault.with_context(|| format!("expected kill, stop or replace, not `{name}`"))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Replace => "replace",
        }
    }
}

/// The members that call each other and must learn of every removal.
struct Callers<'a> {
    members: &'a [Member],
    admin: &'a Member,
    rate: u32,
}

struct Call {
    /// Seconds since the event; negative before it.
    start: f64,
    seconds: f64,
    outcome: Result<()>,
}

pub fn measure(network: &Network, options: &Options, results: &mut Results) -> Result<()> {
    let mut fleet = Fleet::create(network, &options.binaries[0], options.mixed.as_deref(), RELAYS)?;
    let removals = RELAYS * options.faults.len();
    results.progress(&format!("starting {} members, and {removals} to remove", options.members));
    fleet.grow(options.members + removals)?;
    let mut victims = fleet.members.split_off(options.members);
    let mut relays = std::mem::take(&mut fleet.relays);
    thread::sleep(SETTLE);
    let callers = Callers { members: &fleet.members, admin: &fleet.admin, rate: options.rate };
    callers.observe("none", None, results, || Ok(()))?;
    for &fault in &options.faults {
        for (number, relay) in (1..).zip(&mut relays) {
            let spare = (fault == Fault::Replace).then(|| fleet.spare_relay()).transpose()?;
            let event = format!("{} relay {number}", fault.name());
            callers.observe(&event, victims.pop(), results, || match spare {
                Some(spare) => replace(&fleet.admin, relay, spare),
                None if fault == Fault::Stop => relay.daemon.signal(Signal::SIGTERM),
                None => relay.daemon.kill(),
            })?;
            if fault != Fault::Replace {
                // This collects a stopped relay's exit status.
                relay.daemon.kill()?;
                callers
                    .observe(&format!("restart relay {number}"), None, results, || relay.start())?;
            }
        }
    }
    Ok(())
}

fn replace(admin: &Member, relay: &mut Relay, spare: Relay) -> Result<()> {
    let mut old = std::mem::replace(relay, spare);
    old.daemon.kill()?;
    admin.daemon.json(&["fleet", "relay", "add", &relay.url])?;
    admin.daemon.json(&["fleet", "relay", "remove", &old.url]).map(drop)
}

impl Callers<'_> {
    /// Causes an event under steady calls, removes `victim` straight afterwards, and adds a row.
    fn observe(
        &self,
        event: &str,
        victim: Option<Member>,
        results: &mut Results,
        cause: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let victim_id = victim.as_ref().map(Member::node_id).transpose()?;
        let moment = Instant::now() + BEFORE;
        let (calls, removal) = thread::scope(|scope| {
            let calls = scope.spawn(|| self.call_around(moment));
            thread::sleep(BEFORE);
            let removal = cause().and_then(|()| victim_id.map(|id| self.remove(&id)).transpose());
            (calls.join().expect("calls do not panic"), removal)
        });
        let removal = removal.with_context(|| event.to_owned())?;
        let failed: Vec<&Call> = calls.iter().filter(|call| call.outcome.is_err()).collect();
        let slowest = maximum(&calls.iter().map(|call| call.seconds).collect::<Vec<_>>());
        let row = vec![
            ("event", json!(event)),
            ("calls", json!(calls.len())),
            ("failed", json!(failed.len())),
            ("last_failed_start_s", json!(failed.last().map(|call| figure(call.start)))),
            ("slowest_call_s", figure(slowest)),
            ("removal_s", json!(removal.map(|(seconds, _)| figure(seconds)))),
            ("removal_not_reached", json!(removal.map(|(_, unaware)| unaware))),
        ];
        results.add("failover", row);
        if let Some(Call { start, outcome: Err(error), .. }) = failed.last() {
            results.progress(&format!("the last failure: {error:#}"));
            results.limit(&format!("{event}, last_failed_start_s"), *start, FAILURE_SECONDS_MAX);
        }
        if let Some((seconds, _)) = removal {
            results.limit(&format!("{event}, removal_s"), seconds, REMOVAL_SECONDS_MAX);
        }
        Ok(())
    }

    /// Starts calls at a fixed rate until [`AFTER`] has passed since `moment`, however slow they are.
    fn call_around(&self, moment: Instant) -> Vec<Call> {
        let (random, count) = (RandomState::new(), self.members.len());
        let began = moment - BEFORE;
        thread::scope(|scope| {
            let mut calls = Vec::new();
            for number in 0..(BEFORE + AFTER).as_secs() as u32 * self.rate {
                let due = began + Duration::from_secs(1) * number / self.rate;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let pick = random.hash_one(number) as usize;
                let (from, step) = (pick % count, 1 + pick / count % (count - 1));
                let (from, to) = (&self.members[from], &self.members[(from + step) % count]);
                calls.push(scope.spawn(move || {
                    let started = Instant::now();
                    let outcome = from.call(to, CALL_TIMEOUT);
                    let start = (started - began).as_secs_f64() - BEFORE.as_secs_f64();
                    Call { start, seconds: started.elapsed().as_secs_f64(), outcome }
                }));
            }
            calls.into_iter().map(|call| call.join().expect("calls do not panic")).collect()
        })
    }

    /// Removes a member. Returns the seconds until all callers knew, and how many never did.
    fn remove(&self, node_id: &str) -> Result<(f64, usize)> {
        let knows = |member: &Member| {
            // The fleet's details would also list its members, which takes longer than the removal.
            let log = member.daemon.read(&format!("/v1/audit?subject={node_id}"));
            let log = log.unwrap_or_default();
            let mut entries = log["entries"].as_array().into_iter().flatten();
            entries.any(|entry| entry["fact"]["event"] == "removed")
        };
        let began = Instant::now();
        thread::scope(|scope| {
            // The command waits for confirmations, which may take longer than the removal.
            let command =
                scope.spawn(|| self.admin.daemon.json(&["fleet", "remove", node_id, "--yes"]));
            let mut unaware: Vec<&Member> = self.members.iter().collect();
            while !unaware.is_empty() && began.elapsed() < REMOVAL_WAIT {
                thread::sleep(REMOVAL_POLL);
                // One member is enough to wait for, and polling all would slow them down.
                while unaware.pop_if(|member| knows(member)).is_some() {}
            }
            let seconds = began.elapsed().as_secs_f64();
            command.join().expect("commands do not panic")?;
            Ok((seconds, unaware.into_iter().filter(|member| !knows(member)).count()))
        })
    }
}
