//! Puts a fleet to work, one [`Workload`] after another, each with other hosts slowed down.

use std::time::Duration;

use clap::ValueEnum;
use homing_types::fleet::{Body, NoticeId, Token};
use serde_json::json;

use super::calls::{Denial, Request};
use super::driver::Speed;
use super::fault::MovedState;
use super::fleet::Admin;
use super::link::RelayIx;
use super::mesh::Mesh;
use super::nat::NatKind;
use super::run::AgentIx;
use super::scenario::{FleetScenario, Scenario, Workload};
use crate::world::Random;

const SECOND: Duration = Duration::from_secs(1);
/// The workloads of one seed in a swarm. The first finds the members without links to each other.
const WORKLOADS_PER_SEED: usize = 3;
/// The interval between the requests of a steady caller.
const PACE: Duration = Duration::from_millis(250);
/// The time that a notice may take to end a member's access, unless a packet is lost.
const DENIAL_MAX: Duration = Duration::from_millis(500);
/// The time allowed for a stop, or for the queues to empty.
const SETTLING_MAX: Duration = Duration::from_secs(120);

/// A fleet and the script that it follows.
pub(super) struct Work<'a> {
    mesh: &'a mut Mesh,
    limits: &'a FleetScenario,
    networks: &'a [NatKind],
    rng: Random,
    admin: Admin,
    token: Token,
    hub: AgentIx,
    workers: Vec<AgentIx>,
}

impl<'a> Work<'a> {
    /// Founds the fleet and plays the scenario's workloads, up to the first violation.
    pub(super) fn play(
        mesh: &'a mut Mesh,
        scenario: &Scenario,
        limits: &'a FleetScenario,
        networks: &'a [NatKind],
        mut rng: Random,
    ) {
        let listed = &limits.workloads;
        let mut script =
            if listed.is_empty() { Workload::value_variants() } else { listed }.to_vec();
        if scenario.swarm {
            script = (0..WORKLOADS_PER_SEED).map(|_| rng.pick(&script)).collect();
        }
        let laptop = start_agent(mesh, rng.pick(networks), None);
        let mut admin = Admin::found(mesh, laptop);
        let hub_token = admin.invite(mesh, "hub");
        let token = admin.invite(mesh, "worker");
        mesh.run_for(3 * SECOND);
        let hub = start_agent(mesh, rng.pick(networks), Some(hub_token));
        let mut work = Self { mesh, limits, networks, rng, admin, token, hub, workers: Vec::new() };
        work.workers = (1..scenario.agents).map(|_| work.start_worker()).collect();
        for workload in script {
            work.rest();
            if work.mesh.findings().is_empty() {
                work.run(workload);
                work.mesh.await_calls();
            }
        }
    }

    fn start_worker(&mut self) -> AgentIx {
        start_agent(self.mesh, self.rng.pick(self.networks), Some(self.token.clone()))
    }

    /// Brings every host back to its normal speed, and lets it catch up.
    fn rest(&mut self) {
        for identity in &mut self.mesh.identities {
            identity.speed = Some(Speed::NORMAL);
        }
        if self.rng.chance(500) {
            self.mesh.close_kept_streams();
        }
        let commit = Duration::from_millis(self.limits.commit_ms_max);
        self.mesh.run_for(commit.max(self.rng.between(5 * SECOND, 8 * SECOND)));
    }

    /// Slows down the disk, the processor, both or neither of the hub, the relays and the workers.
    fn slow_down(&mut self, workload: Workload) {
        let relays = self.mesh.relays.iter().map(|relay| relay.agent).collect();
        for group in [vec![self.hub], relays, self.workers.clone()] {
            let mut draw = |normal: Duration, max_ms| {
                let slow = self.rng.between(normal, Duration::from_millis(max_ms));
                if self.rng.chance(500) { slow } else { normal }
            };
            let mut speed = Speed {
                input: draw(Speed::NORMAL.input, self.limits.input_ms_max),
                commit: draw(Speed::NORMAL.commit, self.limits.commit_ms_max),
            };
            match workload {
                // No notice arrives in time at a host that is seconds behind with its inputs.
                Workload::Removal | Workload::Rule => speed.input = Speed::NORMAL.input,
                // A stop waits for the disk, and callers wait only so long for a successor.
                Workload::Restart => speed.commit = speed.commit.min(SECOND),
                _ => {}
            }
            for agent in group {
                self.mesh.identities[agent.0].speed = Some(speed);
                let run = self.mesh.run_of(agent);
                self.mesh.trace(run, 65, &[], || format!("{workload:?} with {speed:?}"));
            }
        }
    }

    fn run(&mut self, workload: Workload) {
        self.slow_down(workload);

        match workload {
            Workload::FanOut => {
                for worker in &self.workers {
                    self.mesh.request(Request::post(self.hub, Some(*worker)));
                }
            }
            Workload::FanIn => self.call_hub_within(Duration::ZERO),
            Workload::Restart => {
                // The calls are spread out, so that they meet the hub before, during and after its
                // restart.
                self.call_hub_within(2 * SECOND);
                self.call_hub_within(6 * SECOND);
                self.mesh.run_for(SECOND);
                self.replace(self.hub);
                self.call_hub_within(Duration::ZERO);
                self.mesh.run_for(5 * SECOND);
            }
            Workload::Crash => self.crash_hub(),
            Workload::Join => {
                for _ in 0..self.workers.len().div_ceil(4) {
                    let newcomer = self.start_worker();
                    self.mesh.request(Request::post(newcomer, Some(self.hub)));
                    self.workers.push(newcomer);
                }
            }
            Workload::ReplicaDrain | Workload::ReplicaCrash => {
                self.lose_replica(workload == Workload::ReplicaDrain);
            }
            Workload::Removal => self.deny(|work, member| {
                let members = vec![work.mesh.id(member)];
                work.admin.publish(work.mesh, Body::Removal { members })
            }),
            Workload::Rule => self.deny(|work, member| {
                let name = work.mesh.identities[member.0].name.as_str();
                let mut rule = json!({"from": name, "to": "*", "action": "deny"});
                if work.rng.chance(500) {
                    rule["methods"] = "POST".into();
                }
                work.admin.add_rule(work.mesh, rule)
            }),
        }

        // The requests that are planned for this moment count too.
        self.mesh.run_for(PACE);
    }

    fn request_within(&mut self, time: Duration, request: Request) {
        let delay = self.rng.between(Duration::ZERO, time);
        self.mesh.plan(delay, move |mesh| mesh.request(request));
    }

    fn call_hub_within(&mut self, time: Duration) {
        for worker in self.workers.clone() {
            let work = self.rng.between(Duration::ZERO, SECOND);
            self.request_within(time, Request { work, ..Request::post(worker, Some(self.hub)) });
        }
    }

    /// Stops a member with notice, and starts it again on the same host or another.
    fn replace(&mut self, member: AgentIx) {
        self.mesh.drain_and_stop(self.mesh.run_of(member));
        self.mesh.run_until(SETTLING_MAX, |mesh| !mesh.any_run(member));
        self.mesh.run_for(self.rng.between(Duration::ZERO, 2 * SECOND));
        if self.rng.chance(500) {
            self.mesh.start(member);
        } else {
            self.mesh.move_to_new_ip(member, self.rng.pick(self.networks), MovedState::Home);
        }
    }

    fn crash_hub(&mut self) {
        // A POST on a stream to the dead instance may fail.
        self.mesh.close_kept_streams();
        self.mesh.kill(self.hub);
        self.mesh.run_for(self.rng.between(Duration::ZERO, 4 * SECOND));
        let run = self.mesh.start(self.hub);
        self.mesh.run_until(SETTLING_MAX, |mesh| mesh.attached(run, RelayIx(0)));
        self.call_hub_within(Duration::ZERO);
    }

    /// Has the hub keep all workers busy while one of them stops.
    fn lose_replica(&mut self, has_notice: bool) {
        let has_others = self.workers.len() > 1;
        for _ in 0..3 * self.workers.len() {
            let is_post = self.rng.chance(700);
            let must_succeed = has_others && (has_notice || !is_post);
            let job = Request::post(self.hub, None);
            let job = Request { is_post, must_succeed, work: 3 * SECOND, ..job };
            self.request_within(4 * SECOND, job);
        }
        self.mesh.run_for(3 * SECOND);
        let lost = self.rng.pick(&self.workers);
        if has_notice {
            self.replace(lost);
        } else {
            self.mesh.kill(lost);
        }
        self.mesh.run_for(SECOND);
        self.mesh.await_calls();
        self.mesh.start_if_down(lost);
    }

    /// Takes away the access of a worker that goes on calling. The others must not notice.
    fn deny(&mut self, publish: fn(&mut Self, AgentIx) -> NoticeId) {
        let caller = self.workers.swap_remove(self.rng.index(self.workers.len()));
        let request = Request::post(caller, Some(self.hub));
        self.mesh.request(request);
        self.mesh.await_calls();
        let request = Request { must_succeed: false, ignores_rules: true, ..request };
        for nth in 0..20 {
            self.mesh.plan(nth * PACE, move |mesh| mesh.request(request));
        }
        self.call_hub_within(2 * SECOND);
        self.mesh.run_for(SECOND);
        let notice = publish(self, caller);
        let is_lossy = self.mesh.options.loss.good > 0;
        let deadline = self.mesh.now().after(if is_lossy { 3 * SECOND } else { DENIAL_MAX });
        self.mesh.calls.denials.push(Denial {
            caller,
            fleet: self.admin.fleet(),
            notice,
            deadline,
        });
        self.mesh.run_for(4 * SECOND);
        let successor = self.start_worker();
        self.workers.push(successor);
    }
}

/// Starts an agent that uses all relays.
fn start_agent(mesh: &mut Mesh, network: NatKind, token: Option<Token>) -> AgentIx {
    let relays: Vec<_> = (0..mesh.relays.len()).map(RelayIx).collect();
    let host = mesh.add_host(network);
    let agent = mesh.add_agent(host, &relays);
    mesh.identities[agent.0].token = token;
    mesh.start(agent);
    agent
}
