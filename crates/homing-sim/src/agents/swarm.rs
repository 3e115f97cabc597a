//! Runs a randomised fault-injection test for one seed.
//!
//! The agents start and establish trust, then suffer a random subset of faults. Once the faults
//! stop, they must converge and answer pings.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use homing_core::io::{DhtSettings, GossipSettings};
use serde::Serialize;

use crate::error_log::ErrorLog;
use crate::fault::MovedState;
use crate::link::{Loss, RelayIx};
use crate::nat::NatKind;
use crate::random::Random;
use crate::resource_usage::thread_cpu_seconds;
use crate::run::AgentIx;
use crate::scenario::{Fault, LossProfile, Scenario};
use crate::world::{Canary, World};

/// Hourly message budget: 8 links probed every 0.8 s from both ends, doubled for other traffic.
const MESSAGES_PER_AGENT_HOUR_MAX: u64 = 8 * 2 * 4_500 * 2;
/// DHT message budget per run, covering its own join and publish and those of its peers.
const DHT_MESSAGES_PER_RUN_MAX: u64 = 3_000;
/// Gossip message budget per run. Each restart or relay change sends a new record to every peer.
const GOSSIP_MESSAGES_PER_RUN_MAX: u64 = 3_000;
/// Time by which all agents have started.
const STARTED: Duration = Duration::from_millis(1_200);
/// Time by which all trust requests have been sent.
const ASKED: Duration = Duration::from_millis(2_500);
/// Maximum number of pairs in the final ping check.
const PINGS_MAX: usize = 40;
/// A real clock, used only to report the simulator's speed.
type Stopwatch = Instant;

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
) -> (Outcome, World) {
    let (error_log, watch, cpu) = (ErrorLog::default(), Stopwatch::now(), thread_cpu_seconds());
    let (mut world, healed) = error_log.listen(|| {
        let mut world = World::new(seed);
        if lines {
            world.trace.keep_lines();
        }
        world.options.canary = canary;
        let healed = Swarm::new(scenario, seed).play(&mut world);
        (world, healed)
    });
    for error in error_log.take() {
        world.found_anywhere(format!("error!: {error}"));
    }
    let spent = cpu.zip(thread_cpu_seconds()).map(|(before, after)| after - before);
    let cpu_s = spent.unwrap_or_else(|| watch.elapsed().as_secs_f64());
    (outcome(scenario, &world, healed, cpu_s), world)
}

fn outcome(scenario: &Scenario, world: &World, healed: Option<Duration>, cpu_s: f64) -> Outcome {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Outcome {
        seed: world.seed,
        scenario: scenario.name.clone(),
        agents: scenario.agents,
        events: world.events(),
        messages: world.runs.iter().map(|run| run.messages).sum(),
        virtual_ms: world.now().0 / 1_000,
        healed_ms: healed.map(ms),
        pairs: (world.pairs.len(), world.pairs.iter().filter(|p| p.established).count()),
        cpu_s,
        trace: world.trace.hash().to_string(),
        findings: world.findings().iter().map(ToString::to_string).collect(),
    }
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
        let (faults, networks) = (scenario.possible_faults(), scenario.possible_networks());
        let (faults, networks) = if scenario.swarm {
            (subset(&faults, &mut rng), subset(&networks, &mut rng))
        } else {
            (faults, networks)
        };
        let (agents, relays, wiped) = (Vec::new(), Vec::new(), BTreeSet::new());
        Self { scenario, rng, faults, networks, agents, relays, wiped }
    }

    fn play(mut self, world: &mut World) -> Option<Duration> {
        self.build(world);
        self.establish_trust(world);
        self.inject_faults(world);
        world.run_for(ASKED + Duration::from_secs(self.scenario.misfortune_s));
        self.heal(world);
        let healed = world.require_convergence(Duration::from_secs(self.scenario.bound_s));
        if world.findings().is_empty() {
            world.require_pings(PINGS_MAX);
            self.check_totals(world);
        }
        healed
    }

    fn build(&mut self, world: &mut World) {
        let wireless = match self.scenario.weather {
            LossProfile::Calm => false,
            LossProfile::Wireless => true,
            LossProfile::Either => self.rng.chance(500),
        };
        if wireless {
            world.options.loss = Loss::WIRELESS;
            world.options.ghosts = 5;
        }
        world.options.dht = self.scenario.dht.then(DhtSettings::default);
        world.options.gossip = self.scenario.gossip.then(GossipSettings::default);
        world.options.echo_close = self.rng.chance(500);
        self.relays = (0..self.scenario.relays).map(|_| world.add_relay()).collect();
        for _ in 0..self.scenario.agents {
            let kind = self.rng.pick(&self.networks);
            let host = world.add_host(kind);
            let first = self.rng.index(self.relays.len());
            let second = (first + 1) % self.relays.len();
            let agent = world.add_agent(host, &[self.relays[first], self.relays[second]]);
            self.agents.push(agent);
            let when = self.rng.between(Duration::ZERO, STARTED / 2);
            world.start_later(agent, when);
        }
    }

    /// Sends one trust request per agent (two for every fourth), giving 2.5 peers on average.
    fn establish_trust(&mut self, world: &mut World) {
        for i in 0..self.agents.len() {
            let asks = 1 + usize::from(i % 4 == 0);
            for _ in 0..asks {
                let a = self.agents[i];
                let b = self.another(a);
                let when = self.rng.between(STARTED, ASKED);
                let short = self.faults.contains(&Fault::Expire) && self.rng.chance(50);
                let lifetime = short.then(|| Duration::from_secs(6 + self.rng.below(20)));
                world.plan(when, move |world| ask(world, a, b, lifetime, 3));
                if self.rng.chance(250) {
                    let open = when + Duration::from_secs(2 + self.rng.below(6));
                    world.plan(open, move |world| open_stream(world, a, b));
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

    fn inject_faults(&mut self, world: &mut World) {
        if self.faults.is_empty() {
            return;
        }
        let length = Duration::from_secs(self.scenario.misfortune_s);
        let count = self.scenario.agents * self.scenario.faults_per_hundred as usize / 100;
        for _ in 0..count {
            // Include the handshake phase, where partial state is most likely.
            let when = self.rng.between(STARTED, ASKED + length);
            let fault = self.rng.pick(&self.faults);
            self.plan_fault(world, when, fault);
        }
    }

    fn plan_fault(&mut self, world: &mut World, when: Duration, fault: Fault) {
        let victim = self.rng.pick(&self.agents);
        let pause = self.rng.between(Duration::from_millis(50), Duration::from_secs(4));
        let kind = self.rng.pick(&self.networks);
        let number = self.rng.number();
        match fault {
            Fault::MoveIdentityOnly => {
                if self.may_wipe(victim) {
                    world.plan(when, move |w| w.wipe_and_move(victim, kind));
                }
            }
            Fault::RelayRestart | Fault::RelayDeath => {
                // Keep one relay running. Losing all of them is tested separately.
                let doomed = &self.relays[..self.relays.len() - 1];
                if let Some(relay) = doomed.get((number as usize) % doomed.len().max(1)).copied() {
                    let back = (fault == Fault::RelayRestart).then_some(pause);
                    world.plan(when, move |w| w.kill_relay(relay, back));
                }
            }
            Fault::Hostile => {
                let relays = self.relays.clone();
                world.plan(when, move |w| {
                    if w.identities.iter().filter(|i| i.hostile).count() < 3 {
                        w.add_hostile(&relays);
                    }
                });
            }
            // The expiry is set in `establish_trust`.
            Fault::Expire => {}
            _ => world.plan(when, move |w| apply_fault(w, fault, victim, pause, kind, number)),
        }
    }

    /// Limits store wipes, because trust cannot be recovered if both peers lose their stores.
    fn may_wipe(&mut self, victim: AgentIx) -> bool {
        self.wiped.len() < self.agents.len() / 10 && self.wiped.insert(victim)
    }

    fn heal(&mut self, world: &mut World) {
        for run in &mut world.runs {
            run.crash_at = None;
        }
        world.heal();
        world.options.loss = Loss::NONE;
        world.options.ghosts = 0;
        for ix in 0..world.identities.len() {
            let agent = AgentIx(ix);
            if world.identities[ix].hostile {
                continue;
            }
            let when = self.rng.between(Duration::ZERO, Duration::from_secs(1));
            world.start_later(agent, when);
        }
        world.run_for(Duration::from_secs(1));
        // Retry requests that the faults prevented.
        let missing = world.pairs.iter().filter(|pair| !pair.established && !pair.ended);
        let missing: Vec<_> = missing.map(|pair| (pair.a, pair.b)).collect();
        for (a, b) in missing {
            let when = self.rng.between(Duration::ZERO, Duration::from_secs(1));
            world.plan(when, move |world| ask(world, a, b, None, 12));
        }
    }

    fn check_totals(&self, world: &mut World) {
        let all: u64 = world.runs.iter().map(|run| run.messages).sum();
        let dht = world.checks.dht_messages;
        let per_run = dht / (world.runs.len() as u64).max(1);
        if per_run > DHT_MESSAGES_PER_RUN_MAX {
            world.found_anywhere(format!("{per_run} DHT messages per run"));
        }
        let gossip = world.checks.gossip_messages;
        let per_run = gossip / (world.runs.len() as u64).max(1);
        if per_run > GOSSIP_MESSAGES_PER_RUN_MAX {
            world.found_anywhere(format!("{per_run} gossip messages per run"));
        }
        let messages = all - (dht + gossip).min(all);
        let agents = (self.agents.len() + self.relays.len()) as u64;
        let per_hour = messages * 3_600_000 / (agents * (world.now().0 / 1_000).max(1));
        if per_hour > MESSAGES_PER_AGENT_HOUR_MAX {
            world.found_anywhere(format!("{per_hour} messages per agent-hour"));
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
fn ask(world: &mut World, a: AgentIx, b: AgentIx, lifetime: Option<Duration>, more: u32) {
    if !world.any_run(a) {
        world.plan(Duration::from_secs(2), move |w| ask(w, a, b, lifetime, more));
        return;
    }
    world.establish_trust_for(a, b, lifetime);
    if more > 0 {
        world.plan(Duration::from_secs(4), move |w| {
            let ended =
                w.pairs.iter().any(|p| (p.a, p.b) == (a, b) && p.ended && lifetime.is_none());
            let none = w.trust_state(a, b) == homing_core::io::TrustState::None;
            if none && !ended {
                ask(w, a, b, lifetime, more - 1);
            }
        });
    }
}

fn open_stream(world: &mut World, a: AgentIx, b: AgentIx) {
    let run = world.run_of(a);
    if world.runs_agent(run) {
        let peer = world.id(b);
        world.connect(run, peer);
    }
}

fn apply_fault(
    world: &mut World,
    fault: Fault,
    victim: AgentIx,
    pause: Duration,
    kind: NatKind,
    number: u64,
) {
    if !world.any_run(victim) {
        return;
    }
    let host = world.identities[victim.0].host;
    match fault {
        Fault::Kill => world.restart(victim, pause),
        Fault::CrashBetweenOutputs => world.crash_soon(victim, number % 24, pause),
        Fault::Stop => {
            world.stop(victim);
            world.plan(pause, move |w| w.start_if_down(victim));
        }
        Fault::Move => {
            world.move_to_new_ip(victim, kind, MovedState::Home);
        }
        Fault::Twin | Fault::Takeover => {
            world.start_twin(victim, kind, fault == Fault::Takeover);
        }
        Fault::Partition | Fault::OneWay => {
            world.partition(fault == Fault::OneWay, number, pause * 3)
        }
        Fault::Address => world.change_address(host, kind),
        Fault::Unplug => {
            world.unplug(host, true);
            world.plan(pause * 3, move |w| w.unplug(host, false));
        }
        Fault::ClockMinutes | Fault::ClockHour => {
            let minutes = if fault == Fault::ClockHour { 60 } else { 1 + number % 8 };
            let skew = i64::try_from(minutes * 60_000).expect("small");
            world.set_clock(host, if number & 64 == 0 { skew } else { -skew });
            world.plan(pause * 2, move |w| w.set_clock(host, 0));
        }
        Fault::Revoke => revoke_some(world, number),
        _ => {}
    }
}

fn revoke_some(world: &mut World, number: u64) {
    if world.pairs.is_empty() {
        return;
    }
    let pair = world.pairs[number as usize % world.pairs.len()];
    let (a, b) = if number & 1024 == 0 { (pair.a, pair.b) } else { (pair.b, pair.a) };
    world.revoke(a, b);
}
