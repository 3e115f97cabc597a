//! Injects and repairs infrastructure faults: crashes, moves, partitions, relay outages and clock
//! errors. Attacks are in [`super::hostile`].

use std::time::Duration;

use homing_core::fleets::return_spread;
use homing_core::io::Command;

use super::link::{Frame, IDLE_TIMEOUT, LinkIx, RelayIx};
use super::mesh::{Event, Mesh};
use super::nat::NatKind;
use super::network::HostIx;
use super::run::{AgentIx, CommandKind, Process, Run, RunIx};
use super::stream::CLOSE_DELAY;

/// The state that an agent keeps when it moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MovedState {
    /// The whole home.
    Home,
    /// `identity.json` and the configuration; the store is lost.
    IdentityOnly,
}

impl Mesh {
    /// Kills an agent's latest run without notifying its peers.
    pub fn kill(&mut self, agent: AgentIx) {
        self.kill_run(self.run_of(agent));
    }

    /// Kills one run.
    pub fn kill_run(&mut self, run: RunIx) {
        if !self.runs[run.0].alive() {
            return;
        }
        self.release_run(run);
        self.end_streams(run, IDLE_TIMEOUT, |_, _| true);
        for ix in std::mem::take(&mut self.runs[run.0].links).into_values() {
            self.abandon_link(run, ix);
        }
    }

    fn abandon_link(&mut self, run: RunIx, ix: LinkIx) {
        let link = &mut self.links[ix.0];
        link.ends[link.side_of(run)].open = false;
        self.inspect(ix);
    }

    /// Returns whether the agent is running on any host.
    #[must_use]
    pub fn any_run(&self, agent: AgentIx) -> bool {
        self.runs.iter().any(|run| run.agent == agent && run.alive())
    }

    /// Starts an agent after `delay`, unless it is already running.
    pub fn start_later(&mut self, agent: AgentIx, delay: Duration) {
        self.plan(delay, move |mesh| mesh.start_if_down(agent));
    }

    /// Starts an agent unless its latest run is alive. Superseded runs are ignored.
    pub fn start_if_down(&mut self, agent: AgentIx) {
        let newest = self.identities[agent.0].run;
        if !newest.is_some_and(|run| self.runs[run.0].alive()) {
            self.start(agent);
        }
    }

    /// Crashes and restarts an agent after the given number of outputs.
    pub fn crash_soon(&mut self, agent: AgentIx, outputs: u64, pause: Duration) {
        let run = self.run_of(agent);
        self.runs[run.0].crash_at = Some(self.runs[run.0].outputs + outputs);
        self.plan(Duration::from_secs(2), move |mesh| {
            mesh.runs[run.0].crash_at = None;
            mesh.start_later(agent, pause);
        });
    }

    /// Moves an agent without its store, unless a peer's store was already wiped.
    pub(crate) fn wipe_and_move(&mut self, agent: AgentIx, kind: NatKind) {
        let mut peers = self.pairs.iter().filter_map(|pair| pair.peer_of(agent));
        let lonely = peers.any(|peer| self.wiped.contains(&peer));
        if lonely || !self.any_run(agent) {
            return;
        }
        self.wiped.insert(agent);
        // Undelivered revocations are lost with the store.
        self.pairs.retain(|pair| !(pair.ended && pair.peer_of(agent).is_some()));
        self.void_what_was_not_reissued(agent);
        self.move_to_new_ip(agent, kind, MovedState::IdentityOnly);
    }

    /// Kills a relay until `back` has passed or the faults end.
    pub fn kill_relay(&mut self, relay: RelayIx, back: Option<Duration>) {
        let agent = self.relays[relay.0].agent;
        self.kill(agent);
        if let Some(back) = back {
            self.start_later(agent, back);
        }
    }

    /// Temporarily partitions the hosts, in one or both directions.
    pub fn partition(&mut self, one_way: bool, seed: u64, length: Duration) {
        let mut rng = crate::world::Random::new(seed);
        let share = 100 + u32::try_from(rng.below(400)).expect("small");
        for host in self.network.hosts() {
            self.network.host_mut(host).island = u8::from(rng.chance(share));
        }
        self.block(0, 1);
        if !one_way {
            self.block(1, 0);
        }
        self.plan(length, |mesh| {
            mesh.network.blocked.clear();
            mesh.paths_changed(|_| true);
        });
    }

    /// Shuts down an agent's latest run gracefully.
    pub fn stop(&mut self, agent: AgentIx) {
        let run = self.run_of(agent);
        if self.runs_agent(run) {
            self.command_about(run, Command::Stop, CommandKind::Stop);
        }
    }

    /// Closes the transport and ends the run after a graceful shutdown.
    pub(crate) fn stopped(&mut self, run: RunIx) {
        if !self.runs[run.0].alive() {
            return;
        }
        self.end_streams(run, CLOSE_DELAY, |_, _| true);
        for ix in std::mem::take(&mut self.runs[run.0].links).into_values() {
            self.push_frame(run, ix, Frame::Close);
            self.abandon_link(run, ix);
        }
        self.release_run(run);
    }

    fn release_run(&mut self, run: RunIx) {
        self.silence_streams(run);
        let run = &mut self.runs[run.0];
        run.process = Process::Exited;
        run.dials.clear();
        run.waiting.clear();
        self.sockets.remove(&run.socket);
        if let Some(relay) = self.identities[run.agent.0].serves {
            self.relay_lost(relay);
        }
    }

    /// Kills an agent and restarts it on the same host after `pause`.
    pub fn restart(&mut self, agent: AgentIx, pause: Duration) {
        self.kill(agent);
        self.start_later(agent, pause);
    }

    /// Kills an agent and starts it with the same key on a new host behind `kind`.
    pub fn move_to_new_ip(&mut self, agent: AgentIx, kind: NatKind, carry: MovedState) -> RunIx {
        self.kill(agent);
        let host = self.new_home(agent, kind, carry);
        self.start_on(agent, host, false)
    }

    /// Starts a second instance on a new host without stopping the first.
    pub fn start_twin(&mut self, agent: AgentIx, kind: NatKind, takeover: bool) -> RunIx {
        let host = self.new_home(agent, kind, MovedState::Home);
        self.start_on(agent, host, takeover)
    }

    pub(super) fn new_home(&mut self, agent: AgentIx, kind: NatKind, carry: MovedState) -> HostIx {
        let old = self.identities[agent.0].host;
        let host = self.add_host(kind);
        let skew = self.network.host(old).clock.skew_ms;
        self.network.host_mut(host).clock.skew_ms = skew;
        if carry == MovedState::Home {
            let home = self.homes.get(&(agent, old)).cloned().unwrap_or_default();
            self.homes.insert((agent, host), home);
        }
        host
    }

    /// Moves a running host to a different network.
    pub fn change_address(&mut self, host: HostIx, kind: NatKind) {
        let site = self.network.add_site(kind);
        self.network.replug(host, site);
        for run in self.runs_where(|run| run.alive() && run.socket.host == host) {
            for ix in self.runs[run.0].links.values().copied().collect::<Vec<_>>() {
                self.links[ix.0].paths.direct = false;
                self.inspect(ix);
                let found = Duration::from_millis(300 + self.world.random.below(300));
                self.world.later(found, Event::Punch(ix));
            }
            self.attach(run, Duration::from_millis(250));
            self.plan(Duration::from_millis(350), move |mesh| {
                if mesh.runs_agent(run) {
                    mesh.command(run, Command::NetworkChanged);
                }
            });
        }
    }

    /// Disconnects or reconnects a host.
    pub(crate) fn unplug(&mut self, host: HostIx, out: bool) {
        self.network.host_mut(host).unplugged = out;
        self.paths_changed(|run| run.socket.host == host);
    }

    /// Drops all packets from one partition group to another.
    pub(crate) fn block(&mut self, from: u8, to: u8) {
        self.network.blocked.insert((from, to));
        self.inspect_all();
    }

    /// Removes all network and clock faults.
    pub fn heal(&mut self) {
        self.network.blocked.clear();
        for host in self.network.hosts() {
            self.set_clock(host, 0);
            let state = self.network.host_mut(host);
            state.island = 0;
            state.unplugged = false;
        }
        self.paths_changed(|_| true);
    }

    fn paths_changed(&mut self, affected: impl Fn(&Run) -> bool) {
        for run in self.runs_where(|run| run.alive() && affected(run)) {
            self.attach(run, Duration::from_millis(100));
        }
        self.inspect_all();
    }

    /// Sets a host's wall-clock error.
    pub fn set_clock(&mut self, host: HostIx, skew_ms: i64) {
        self.network.host_mut(host).clock.skew_ms = skew_ms;
    }

    /// Stalls the links through a failed relay and notifies its clients after a delay.
    pub(crate) fn relay_lost(&mut self, relay: RelayIx) {
        self.links_through(relay);
        for run in self.clients_of(relay) {
            let notices = Duration::from_millis(800 + self.world.random.below(1_500));
            self.world.later(notices, Event::Facts(run));
        }
    }

    /// Reconnects clients to a restarted relay at staggered times.
    pub(crate) fn relay_returns(&mut self, relay: RelayIx) {
        for run in self.clients_of(relay) {
            let mut back = Duration::from_millis(100 + self.world.random.below(900));
            let spread = return_spread(self.runs[run.0].relay_crowd);
            if !spread.is_zero() {
                // Each pause of the transport is a random share of the spread. What is left of the
                // running one is distributed like the shorter of two.
                let mut share = || self.world.random.between(Duration::ZERO, spread);
                back += share().min(share());
            }
            let at = self.now().after(back);
            let since = self.runs[run.0].attached.entry(relay).or_insert(at);
            *since = (*since).max(at);
            self.world.later(back + Duration::from_millis(1), Event::Inspect(run));
            self.world.later(back + Duration::from_millis(2), Event::Facts(run));
        }
        self.links_through(relay);
    }

    fn clients_of(&self, relay: RelayIx) -> Vec<RunIx> {
        let served_by = self.relays[relay.0].agent;
        self.runs_where(|run| {
            let relays = &self.identities[run.agent.0].relays;
            run.alive() && run.agent != served_by && relays.contains(&relay)
        })
    }

    fn links_through(&mut self, relay: RelayIx) {
        let through = |ix: &LinkIx| self.links[ix.0].paths.relay == Some(relay);
        let links: Vec<_> = self.live_links.iter().copied().filter(through).collect();
        for ix in links {
            self.inspect(ix);
        }
    }
}
