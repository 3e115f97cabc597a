//! Runs a randomised fault-injection test for one seed.
//!
//! The agents start and establish trust, then suffer a random subset of faults. Once the faults
//! stop, they must converge and answer pings. A fleet follows `workload` instead.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use homing_core::io::{DhtSettings, GossipSettings};
use serde::Serialize;

use super::calls::CallCounts;
use super::error_log::capture_errors;
use super::fault::MovedState;
use super::link::{Loss, RelayIx};
use super::mesh::{Canary, Mesh};
use super::nat::NatKind;
use super::run::AgentIx;
use super::scenario::{Fault, LossProfile, Scenario};
use super::workload::Work;
use crate::resource_usage::timed;
use crate::world::Random;

/// Hourly message budget: 8 links probed every 0.8 s from both ends, doubled for other traffic.
const MESSAGES_PER_AGENT_HOUR_MAX: u64 = 8 * 2 * 4_500 * 2;
/// Budget per run for DHT messages, which cover its join and publish and those of its peers, and for
/// gossip, where each restart or relay change sends a new record to every peer.
const MESSAGES_PER_RUN_MAX: u64 = 3_000;
/// Time by which all agents have started.
const STARTED: Duration = Duration::from_millis(1_200);
/// Time by which all trust requests have been sent.
const ASKED: Duration = Duration::from_millis(2_500);
/// Maximum number of pairs in the final ping check.
const PINGS_MAX: usize = 40;

/// The result of simulating one seed.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The random seed.
    pub seed: u64,
    /// The scenario's name.
    pub scenario: String,
    /// Number of agents, excluding relays.
    pub agents: usize,
    /// Number of simulator events processed.
    pub events: u64,
    /// Messages sent.
    pub messages: u64,
    /// Total simulated time.
    pub virtual_ms: u64,
    /// Time to converge after the faults stopped.
    pub healed_ms: Option<u64>,
    /// Number of pairs that requested trust, and number that established it.
    pub pairs: (usize, usize),
    /// The calls of a fleet.
    pub calls: CallCounts,
    /// CPU time in seconds.
    pub cpu_s: f64,
    /// SHA-256 of the history.
    pub trace: String,
    /// Invariant violations; empty if the run passed.
    pub findings: Vec<String>,
}

impl Outcome {
    /// Returns whether all invariants held.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.findings.is_empty()
    }

    /// Returns the command that reproduces this run.
    #[must_use]
    pub fn reproduce(&self) -> String {
        let Self { seed, scenario, agents, .. } = self;
        format!("reproduce: cargo sim run --seed {seed:#x} --scenario {scenario} --agents {agents}")
    }
}

/// Runs one seed of a scenario.
#[must_use]
pub fn run(scenario: &Scenario, seed: u64) -> Outcome {
    run_with(scenario, seed, None, false).0
}

/// Runs one seed, optionally injecting a bug or recording a readable trace.
#[must_use]
pub fn run_with(
    scenario: &Scenario,
    seed: u64,
    canary: Option<Canary>,
    lines: bool,
) -> (Outcome, Mesh) {
    let mut mesh = Mesh::new(seed);
    mesh.history = lines.then(Vec::new);
    mesh.options.canary = canary;
    let play = || Swarm::new(scenario, seed).play(&mut mesh);
    let ((healed, errors), cpu_s) = timed(|| capture_errors(play));
    for error in errors {
        mesh.found(None, format!("error!: {error}"));
    }
    let outcome = Outcome {
        seed,
        scenario: scenario.name.clone(),
        agents: scenario.agents,
        events: mesh.world.events,
        messages: mesh.world.traffic.messages,
        virtual_ms: mesh.now().0 / 1_000,
        healed_ms: healed.map(|time| time.as_millis() as u64),
        pairs: (mesh.pairs.len(), mesh.pairs.iter().filter(|p| p.established).count()),
        calls: mesh.calls.counts,
        cpu_s,
        trace: mesh.world.trace.hash(),
        findings: mesh.findings().iter().map(ToString::to_string).collect(),
    };
    (outcome, mesh)
}

struct Swarm<'s> {
    scenario: &'s Scenario,
    rng: Random,
    faults: Vec<Fault>,
    networks: Vec<NatKind>,
    agents: Vec<AgentIx>,
    relays: Vec<RelayIx>,
    wiped: BTreeSet<AgentIx>,
}

impl<'s> Swarm<'s> {
    fn new(scenario: &'s Scenario, seed: u64) -> Self {
        let mut rng = Random::new(seed ^ 0x5eed_5eed);
        let (mut faults, mut networks) = (scenario.faults.clone(), scenario.networks.clone());
        if networks.is_empty() {
            networks = NatKind::value_variants().to_vec();
        }
        if scenario.swarm {
            let possible = if faults.is_empty() { Fault::value_variants() } else { &faults };
            (faults, networks) = (subset(possible, &mut rng), subset(&networks, &mut rng));
        }
        let (agents, relays, wiped) = (Vec::new(), Vec::new(), BTreeSet::new());
        Self { scenario, rng, faults, networks, agents, relays, wiped }
    }

    fn play(mut self, mesh: &mut Mesh) -> Option<Duration> {
        self.build_network(mesh);
        if let Some(fleet) = &self.scenario.fleet {
            Work::play(mesh, self.scenario, fleet, &self.networks, self.rng);
            return None;
        }
        self.add_agents(mesh);
        self.establish_trust(mesh);
        self.inject_faults(mesh);
        mesh.run_for(ASKED + Duration::from_secs(self.scenario.misfortune_s));
        self.heal(mesh);
        let healed = mesh.require_convergence(Duration::from_secs(self.scenario.bound_s));
        if mesh.findings().is_empty() {
            mesh.require_pings(PINGS_MAX);
            self.check_totals(mesh);
        }
        healed
    }

    fn build_network(&mut self, mesh: &mut Mesh) {
        let wireless = match self.scenario.weather {
            LossProfile::Calm | LossProfile::Lossy => false,
            LossProfile::Wireless => true,
            LossProfile::Either => self.rng.chance(500),
        };
        if wireless {
            mesh.options.loss = Loss::WIRELESS;
            mesh.options.ghosts = 5;
        } else if self.scenario.weather == LossProfile::Lossy {
            mesh.options.loss = Loss::STEADY;
        }
        mesh.options.takes_time = self.scenario.fleet.is_some();
        mesh.options.audit = self.scenario.fleet.is_some();
        mesh.options.dht = self.scenario.dht.then(DhtSettings::default);
        mesh.options.gossip = self.scenario.gossip.then(GossipSettings::default);
        mesh.options.echo_close = self.rng.chance(500);
        self.relays = (0..self.scenario.relays).map(|_| mesh.add_relay()).collect();
    }

    fn add_agents(&mut self, mesh: &mut Mesh) {
        for _ in 0..self.scenario.agents {
            let kind = self.rng.pick(&self.networks);
            let host = mesh.add_host(kind);
            let first = self.rng.index(self.relays.len());
            let second = (first + 1) % self.relays.len();
            let agent = mesh.add_agent(host, &[self.relays[first], self.relays[second]]);
            self.agents.push(agent);
            let when = self.rng.between(Duration::ZERO, STARTED / 2);
            mesh.start_later(agent, when);
        }
    }

    /// Sends one trust request per agent (two for every fourth), giving 2.5 peers on average.
    fn establish_trust(&mut self, mesh: &mut Mesh) {
        for i in 0..self.agents.len() {
            let asks = 1 + usize::from(i % 4 == 0);
            for _ in 0..asks {
                let a = self.agents[i];
                let b = self.another(a);
                let when = self.rng.between(STARTED, ASKED);
                let short = self.faults.contains(&Fault::Expire) && self.rng.chance(50);
                let lifetime = short.then(|| Duration::from_secs(6 + self.rng.below(20)));
                mesh.plan(when, move |mesh| ask(mesh, a, b, lifetime, 3));
                if self.rng.chance(250) {
                    let open = when + Duration::from_secs(2 + self.rng.below(6));
                    mesh.plan(open, move |mesh| open_stream(mesh, a, b));
                }
            }
        }
    }

    fn another(&mut self, not: AgentIx) -> AgentIx {
        loop {
            let other = self.rng.pick(&self.agents);
            if other != not {
                return other;
            }
        }
    }

    fn inject_faults(&mut self, mesh: &mut Mesh) {
        if self.faults.is_empty() {
            return;
        }
        let length = Duration::from_secs(self.scenario.misfortune_s);
        let count = self.scenario.agents * self.scenario.faults_per_hundred as usize / 100;
        for _ in 0..count {
            // Include the handshake phase, where partial state is most likely.
            let when = self.rng.between(STARTED, ASKED + length);
            let fault = self.rng.pick(&self.faults);
            self.plan_fault(mesh, when, fault);
        }
    }

    fn plan_fault(&mut self, mesh: &mut Mesh, when: Duration, fault: Fault) {
        // Every fault draws all four values, so that its kind does not shift the later draws.
        let victim = self.rng.pick(&self.agents);
        let pause = self.rng.between(Duration::from_millis(50), Duration::from_secs(4));
        let kind = self.rng.pick(&self.networks);
        let number = self.rng.number();

        match fault {
            Fault::MoveIdentityOnly => {
                if self.may_wipe(victim) {
                    mesh.plan(when, move |w| w.wipe_and_move(victim, kind));
                }
            }
            Fault::RelayRestart | Fault::RelayDeath => {
                // Keep one relay running. Losing all of them is tested separately.
                let doomed = &self.relays[..self.relays.len() - 1];
                if let Some(relay) = doomed.get((number as usize) % doomed.len().max(1)).copied() {
                    let back = (fault == Fault::RelayRestart).then_some(pause);
                    mesh.plan(when, move |w| w.kill_relay(relay, back));
                }
            }
            Fault::Hostile => {
                let relays = self.relays.clone();
                mesh.plan(when, move |w| {
                    if w.identities.iter().filter(|i| i.hostile).count() < 3 {
                        w.add_hostile(&relays);
                    }
                });
            }
            // The expiry is set in `establish_trust`.
            Fault::Expire => {}
            _ => mesh.plan(when, move |w| apply_fault(w, fault, victim, pause, kind, number)),
        }
    }

    /// Limits store wipes, because trust cannot be recovered if both peers lose their stores.
    fn may_wipe(&mut self, victim: AgentIx) -> bool {
        self.wiped.len() < self.agents.len() / 10 && self.wiped.insert(victim)
    }

    fn heal(&mut self, mesh: &mut Mesh) {
        for run in &mut mesh.runs {
            run.crash_at = None;
        }
        mesh.heal();
        mesh.options.loss = Loss::NONE;
        mesh.options.ghosts = 0;
        for agent in mesh.honest_agents() {
            let when = self.rng.between(Duration::ZERO, Duration::from_secs(1));
            mesh.start_later(agent, when);
        }
        mesh.run_for(Duration::from_secs(1));
        // Retry requests that the faults prevented.
        let missing = mesh.pairs.iter().filter(|pair| !pair.established && !pair.ended);
        let missing: Vec<_> = missing.map(|pair| (pair.a, pair.b)).collect();
        for (a, b) in missing {
            let when = self.rng.between(Duration::ZERO, Duration::from_secs(1));
            mesh.plan(when, move |mesh| ask(mesh, a, b, None, 12));
        }
    }

    fn check_totals(&self, mesh: &mut Mesh) {
        let (dht, gossip) = (mesh.checks.dht_messages, mesh.checks.gossip_messages);
        for (what, sent) in [("DHT", dht), ("gossip", gossip)] {
            let per_run = sent / (mesh.runs.len() as u64).max(1);
            if per_run > MESSAGES_PER_RUN_MAX {
                mesh.found(None, format!("{per_run} {what} messages per run"));
            }
        }
        let messages = mesh.world.traffic.messages.saturating_sub(dht + gossip);
        let agents = (self.agents.len() + self.relays.len()) as u64;
        let per_hour = messages * 3_600_000 / (agents * (mesh.now().0 / 1_000).max(1));
        if per_hour > MESSAGES_PER_AGENT_HOUR_MAX {
            mesh.found(None, format!("{per_hour} messages per agent-hour"));
        }
    }
}

/// Picks a random, non-empty subset of about half the items.
fn subset<T: Copy>(all: &[T], rng: &mut Random) -> Vec<T> {
    let mut some: Vec<T> = all.iter().copied().filter(|_| rng.chance(500)).collect();
    if some.is_empty() {
        some.extend(all.get(rng.index(all.len().max(1))));
    }
    some
}

/// Requests trust, retrying if the peer is not found.
fn ask(mesh: &mut Mesh, a: AgentIx, b: AgentIx, lifetime: Option<Duration>, more: u32) {
    if !mesh.any_run(a) {
        mesh.plan(Duration::from_secs(2), move |w| ask(w, a, b, lifetime, more));
        return;
    }
    mesh.establish_trust_for(a, b, lifetime);
    if more > 0 {
        mesh.plan(Duration::from_secs(4), move |w| {
            let ended =
                w.pairs.iter().any(|p| (p.a, p.b) == (a, b) && p.ended && lifetime.is_none());
            let none = w.trust_state(a, b) == homing_core::io::TrustState::None;
            if none && !ended {
                ask(w, a, b, lifetime, more - 1);
            }
        });
    }
}

fn open_stream(mesh: &mut Mesh, a: AgentIx, b: AgentIx) {
    let run = mesh.run_of(a);
    if mesh.runs_agent(run) {
        mesh.connect(run, mesh.id(b));
    }
}

fn apply_fault(
    mesh: &mut Mesh,
    fault: Fault,
    victim: AgentIx,
    pause: Duration,
    kind: NatKind,
    number: u64,
) {
    // An earlier fault may have stopped the victim since this one was planned.
    if !mesh.any_run(victim) {
        return;
    }

    let host = mesh.identities[victim.0].host;
    match fault {
        Fault::Kill => mesh.restart(victim, pause),
        Fault::CrashBetweenOutputs => mesh.crash_soon(victim, number % 24, pause),
        Fault::Stop => {
            mesh.stop(victim);
            mesh.start_later(victim, pause);
        }
        Fault::Move => _ = mesh.move_to_new_ip(victim, kind, MovedState::Home),
        Fault::Twin => _ = mesh.start_twin(victim, kind, false),
        Fault::Takeover => _ = mesh.start_twin(victim, kind, true),
        Fault::Partition => mesh.partition(false, number, pause * 3),
        Fault::OneWay => mesh.partition(true, number, pause * 3),
        Fault::Address => mesh.change_address(host, kind),
        Fault::Unplug => {
            mesh.unplug(host, true);
            mesh.plan(pause * 3, move |w| w.unplug(host, false));
        }
        Fault::ClockMinutes | Fault::ClockHour => {
            let minutes = if fault == Fault::ClockHour { 60 } else { 1 + number % 8 };
            let skew = i64::try_from(minutes * 60_000).expect("small");
            mesh.set_clock(host, if number & 64 == 0 { skew } else { -skew });
            mesh.plan(pause * 2, move |w| w.set_clock(host, 0));
        }
        Fault::Revoke => revoke_some(mesh, number),
        _ => {}
    }
}

fn revoke_some(mesh: &mut Mesh, number: u64) {
    if mesh.pairs.is_empty() {
        return;
    }
    let pair = mesh.pairs[number as usize % mesh.pairs.len()];
    let (a, b) = if number & 1024 == 0 { (pair.a, pair.b) } else { (pair.b, pair.a) };
    mesh.revoke(a, b);
}
