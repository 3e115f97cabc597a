//! Simulations, with one module per topic.
//!
//! A test that runs a world belongs here and not beside the source, where it would make cargo
//! optimise the whole simulator a second time.

#![allow(clippy::print_stdout, reason = "a failed test shows what it printed")]

mod busy_fleet;
mod canary;
mod chord;
mod clocks;
mod clusters;
mod crash;
mod dht;
mod dht_scenarios;
mod gossip;
mod kept_references;
mod lab;
mod logs;
mod messages;
mod moves;
mod outage;
mod privacy;
mod references;
mod relays;
mod replay;
mod theft;
mod trust;
mod twins;

use std::time::Duration;

use homing_core::io::{Answer, Command};
use homing_sim::link::RelayIx;
use homing_sim::{AgentIx, Mesh, NatKind};

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// A world with two agents and their relays.
struct Two {
    world: Mesh,
    a: AgentIx,
    b: AgentIx,
    relays: Vec<RelayIx>,
}

/// Creates two agents with no trust between them.
fn strangers(seed: u64, a: NatKind, b: NatKind, relays: usize) -> Two {
    let mut world = Mesh::new(seed);
    let relays: Vec<_> = (0..relays).map(|_| world.add_relay()).collect();
    world.run_for(ms(300));
    let a = world.agent(a, &relays);
    let b = world.agent(b, &relays);
    world.run_for(secs(2));
    Two { world, a, b, relays }
}

/// Builds two agents that trust each other and are linked.
fn friends(seed: u64, a: NatKind, b: NatKind, relays: usize) -> Two {
    let mut two = strangers(seed, a, b, relays);
    two.world.establish_trust(two.a, two.b);
    two.world.demand_convergence_of_friends(two.a, two.b);
    two
}

trait Expectations {
    fn demand_convergence_of_friends(&mut self, a: AgentIx, b: AgentIx);
    fn holds(&self);
    fn first_ping(&mut self, from: AgentIx, to: AgentIx, limit: Duration) -> Option<Duration>;
    fn ping(&mut self, from: AgentIx, to: AgentIx) -> Result<Answer, String>;
}

impl Expectations for Mesh {
    fn demand_convergence_of_friends(&mut self, a: AgentIx, b: AgentIx) {
        let mutual = self.run_until(secs(20), |w| w.reports_mutual(a, b) && w.reports_mutual(b, a));
        self.holds();
        assert!(mutual, "trust: {:?} and {:?}", self.trust_state(a, b), self.trust_state(b, a));
        self.run_for(secs(1));
        self.require_convergence(secs(20));
        self.holds();
    }

    /// Asserts that no invariant was violated.
    fn holds(&self) {
        let findings: Vec<_> = self.findings().iter().map(ToString::to_string).collect();
        assert!(findings.is_empty(), "seed {:#x}: {findings:#?}", self.seed);
    }

    /// Pings every 100 ms and returns the time until the first reply.
    fn first_ping(&mut self, from: AgentIx, to: AgentIx, limit: Duration) -> Option<Duration> {
        let start = self.now();
        let mut asked = Vec::new();
        while self.now().since(start) < limit {
            let (run, peer) = (self.run_of(from), self.peer(to));
            asked.push((run, self.command(run, Command::Ping { peer, timeout: secs(3) })));
            self.run_for(ms(100));
            let answers = asked.iter().filter_map(|(run, request)| {
                let answered = self.runs[run.0].answered.get(request)?;
                matches!(answered.answer, Ok(Answer::Pinged { .. })).then_some(answered.at)
            });
            if let Some(at) = answers.min() {
                return Some(at.since(start));
            }
        }
        None
    }

    fn ping(&mut self, from: AgentIx, to: AgentIx) -> Result<Answer, String> {
        let (run, peer) = (self.run_of(from), self.peer(to));
        let request = self.command(run, Command::Ping { peer, timeout: secs(3) });
        self.run_for(secs(4));
        let answered = self.runs[run.0].answered.get(&request);
        let answered = answered.ok_or("no answer at all".to_owned())?;
        assert!(answered.at > homing_types::Mono(0));
        answered.answer.clone().map_err(|failure| format!("{failure:?}"))
    }
}
