//! The state and the events of the full-agent simulation.
//!
//! ```text
//! World ─► event ─► input ─► the real core ─► outputs ─► shell ─► new events, trace, checkers
//! ```
//! [`super::build`] creates hosts, [`super::shell`] performs outputs, [`super::dial`] routes
//! connections and [`super::check`] verifies invariants. In a fleet, [`super::driver`] makes
//! inputs and writes take time, and [`super::calls`] carries requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::io::{
    DhtSettings, DialId, Door, GossipSettings, Input, LinkUp, LogEvent, PeerHint,
};
use homing_types::fleet::Token;
use homing_types::{IdentityKey, InstanceId, Mono, Name, NodeId, Now, RelayRef};

use super::audit::AuditLog;
use super::calls::Calls;
use super::check::{Checks, Finding};
use super::clock::EPOCH;
use super::converge::Pair;
use super::disk::Disk;
use super::driver::Speed;
use super::hostile::Archive;
use super::link::{End, Frame, Link, LinkIx, Loss, RelayIx};
use super::network::{HostIx, Network, Socket};
use super::run::{AgentIx, Process, Run, RunIx};
use super::stream::Stream;
use super::theft::Theft;
use crate::defaults::with_defaults;
use crate::world::{Model, Random, World};

/// A deliberately injected bug, used to test the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Canary {
    /// The store lets an older record replace a newer one.
    #[value(name = "older-records")]
    AcceptOlderRecords,
    /// The driver sends before persisting, then crashes.
    ForgetPersist,
    /// The shell leaves streams open when trust ends.
    #[value(name = "keep-streams")]
    KeepStreamsAfterRevoke,
    /// The store does not load the records that have a certificate.
    #[value(skip)]
    ForgetCertificates,
    /// The gateway sends a POST again although it may have run.
    RepeatPosts,
    /// A member stops without draining.
    StopWithoutNotice,
    /// A call gives up on a peer that is only busy.
    BusyIsOffline,
    /// The streams to a host that has died never time out.
    WaitForTheDead,
}

with_defaults! {
    /// Settings for the whole simulation.
    #[derive(Clone, Copy, Debug)]
    pub struct Options {
        /// How links lose packets.
        pub loss: Loss = Loss::NONE,
        /// Whether to report a closed link to the core even if the core closed it.
        pub echo_close: bool = false,
        /// Half-open connections per thousand, which only the acceptor sees.
        pub ghosts: u32 = 0,
        /// Whether trust requests are approved automatically.
        pub approve: bool = true,
        /// The bug to inject, if any.
        pub canary: Option<Canary> = None,
        /// DHT settings for new runs, or `None` to disable the DHT.
        pub dht: Option<DhtSettings> = None,
        /// Gossip settings for new runs, or `None` to disable gossip.
        pub gossip: Option<GossipSettings> = None,
        /// Whether new runs keep an audit log.
        pub audit: bool = false,
        /// Whether new agents need time for their inputs and writes.
        pub takes_time: bool = false,
    }
}

/// Something to do later.
pub(crate) type Action = Box<dyn FnOnce(&mut Mesh) + Send>;

/// A scheduled event.
pub(crate) enum Event {
    /// Delivers the next frame sent by this side.
    Deliver(LinkIx, usize),
    /// The connection is established on this side.
    LinkUp(LinkIx, usize),
    /// A side learns that its link is gone.
    LinkDown(LinkIx, usize, &'static str),
    /// Tells both ends of a link that has broken to check it.
    Doubt(LinkIx),
    /// Checks a link's idle timeout.
    Idle(LinkIx),
    /// A notification from a run's audit log.
    Log(RunIx, Box<LogEvent>),
    /// Attempts hole punching on a link.
    Punch(LinkIx),
    /// Retransmits a connection attempt.
    Attempt(RunIx, DialId, u32),
    /// A run learns about its own reachability.
    Facts(RunIx),
    /// Checks whether a run's paths have recovered.
    Inspect(RunIx),
    /// A stream's first bytes reach the acceptor.
    StreamKnock(usize),
    /// One side learns that a stream has closed.
    StreamEnd(usize, usize),
    /// Approves all pending trust requests.
    Review(RunIx),
    /// An action scheduled by the scenario.
    Plan(Action),
    /// Checks command deadlines and streams once a second.
    Tick,
}

/// An agent's identity and configuration.
pub struct Identity {
    /// The identity key.
    pub key: IdentityKey,
    /// Its node ID.
    pub node_id: NodeId,
    /// The name it claims.
    pub name: Name,
    /// Relays in its configuration.
    pub relays: Vec<RelayIx>,
    /// The relay it serves, if that is its role.
    pub serves: Option<RelayIx>,
    /// Peers in its configuration.
    pub hints: Vec<PeerHint>,
    /// Whether this agent is an attacker.
    pub hostile: bool,
    /// The newest run that was started.
    pub run: Option<RunIx>,
    /// The host of that run.
    pub host: HostIx,
    /// The UDP port of that run, which is kept when the agent moves with its store.
    pub port: u16,
    /// The speed of its host, or `None` if its work takes no time.
    pub(super) speed: Option<Speed>,
    /// The token with which it joins a fleet.
    pub(super) token: Option<Token>,
}

/// A relay, which is available while its agent is running.
pub struct Relay {
    /// The agent that runs the relay.
    pub agent: AgentIx,
    /// The relay's URL and pin.
    pub reference: RelayRef,
}

/// A deterministic simulation of complete agents.
#[derive(Default)]
pub struct Mesh {
    /// The random seed.
    pub seed: u64,
    /// Settings for the whole simulation.
    pub options: Options,
    /// The hosts and the networks between them.
    pub network: Network,
    /// All identities.
    pub identities: Vec<Identity>,
    /// All runs, including those that have exited.
    pub runs: Vec<Run>,
    /// All links, including closed ones.
    pub links: Vec<Link>,
    /// All relays.
    pub relays: Vec<Relay>,
    /// All streams.
    pub streams: Vec<Stream>,
    /// The store of each agent on each host.
    pub homes: BTreeMap<(AgentIx, HostIx), Disk>,
    /// The audit log of each agent on each host.
    pub audits: BTreeMap<(AgentIx, HostIx), AuditLog>,
    /// The invariant checkers and their findings.
    pub checks: Checks,
    /// All inputs and outputs as text, if they are kept.
    pub history: Option<Vec<String>>,
    pub(crate) world: World<Event>,
    pub(crate) endpoints: BTreeMap<InstanceId, (RunIx, Door)>,
    pub(crate) sockets: BTreeMap<Socket, RunIx>,
    pub(crate) live_links: BTreeSet<LinkIx>,
    pub(crate) by_node: BTreeMap<NodeId, AgentIx>,
    /// Signed objects captured for replay attacks.
    pub(crate) archive: Archive,
    pub(super) calls: Calls,
    pub(super) theft: Option<Theft>,
    /// Agents that have lost their store once.
    pub(crate) wiped: BTreeSet<AgentIx>,
    /// Pairs that asked for trust.
    pub pairs: Vec<Pair>,
}

impl Model for Mesh {
    type Event = Event;

    fn world(&mut self) -> &mut World<Event> {
        &mut self.world
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Deliver(link, side) => self.deliver(link, side),
            Event::LinkUp(link, side) => self.link_up(link, side),
            Event::LinkDown(link, side, why) => self.link_down(link, side, why),
            Event::Doubt(link) => self.doubt(link),
            Event::Idle(link) => self.idle(link),
            Event::Punch(link) => self.punch(link),
            Event::Attempt(run, dial, number) => self.attempt(run, dial, number),
            Event::Facts(run) => self.report_facts(run),
            Event::Log(run, event) if self.runs[run.0].alive() => {
                self.feed(run, Input::Audit(event))
            }
            Event::Log(..) => {}
            Event::Inspect(run) => self.inspect_run(run),
            Event::StreamKnock(stream) => self.authorize_stream(stream),
            Event::StreamEnd(stream, side) => self.streams[stream].open[side] = false,
            Event::Review(run) => self.review(run),
            Event::Plan(plan) => plan(self),
            Event::Tick => self.tick(),
        }
    }

    fn on_wake(&mut self, run: usize) {
        let run = RunIx(run);
        match self.runs[run.0].core().and_then(homing_core::Agent::next_wakeup) {
            Some(due) if due <= self.now_of(run).mono => self.feed(run, Input::Wakeup),
            // The deadline has moved since the wakeup was scheduled.
            _ => self.schedule_wake(run),
        }
    }
}

impl Mesh {
    /// Creates a mesh without hosts.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        homing_types::verification::cache_on_this_thread();
        let mut world = World::new(Random::new(seed), EPOCH);
        world.later(Duration::from_secs(1), Event::Tick);
        Self { seed, world, ..Self::default() }
    }

    /// Returns the current simulated time.
    #[must_use]
    pub fn now(&self) -> Mono {
        self.world.time
    }

    /// Returns the time on a run's host.
    #[must_use]
    pub fn now_of(&self, run: RunIx) -> Now {
        self.network.host(self.runs[run.0].socket.host).clock.now(self.world.time)
    }

    /// Returns the invariant violations in chronological order.
    #[must_use]
    pub fn findings(&self) -> &[Finding] {
        &self.checks.findings
    }

    /// Schedules an action after `delay`.
    pub fn plan(&mut self, delay: Duration, what: impl FnOnce(&mut Mesh) + Send + 'static) {
        self.world.later(delay, Event::Plan(Box::new(what)));
    }

    /// Advances time, stopping at the first violation.
    pub fn run_for(&mut self, duration: Duration) {
        let until = self.world.time.after(duration);
        self.advance_until(duration, |mesh| !mesh.findings().is_empty());
        self.world.time = until;
    }

    /// Advances time in 10 ms steps until `done` holds. Returns `false` if `limit` passes first.
    pub fn run_until(&mut self, limit: Duration, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.world.time.after(limit);
        while self.findings().is_empty() && self.world.time < end {
            if done(self) {
                return true;
            }
            self.run_for(Duration::from_millis(10));
        }
        done(self)
    }

    pub(crate) fn schedule_wake(&mut self, run: RunIx) {
        let state = &self.runs[run.0];
        let clock = self.network.host(state.socket.host).clock;
        let due = state.core().and_then(homing_core::Agent::next_wakeup);
        self.world.wake_at(run.0, due.map(|due| clock.when(due).max(self.world.time)));
    }

    fn link_up(&mut self, ix: LinkIx, side: usize) {
        let link = &mut self.links[ix.0];
        let remote = link.ends[1 - side].endpoint;
        let end = &mut link.ends[side];
        let run = &mut self.runs[end.run.0];
        if !run.alive() {
            return;
        }
        end.open = true;
        run.links.insert(end.id, ix);
        if let Some(dial) = end.dial {
            run.dials.remove(&dial);
        }
        let up = LinkUp { link: end.id, dial: end.dial, remote, door: end.door, address: None };
        let run = end.run;
        self.live_links.insert(ix);
        self.check_introduction(ix);
        self.inspect(ix);
        self.feed(run, Input::LinkUp(up));
        self.report_path(ix, side);
    }

    pub(super) fn close_end(&mut self, ix: LinkIx, side: usize) {
        let end = &mut self.links[ix.0].ends[side];
        end.open = false;
        self.runs[end.run.0].links.remove(&end.id);
        if !self.links[ix.0].alive() {
            self.live_links.remove(&ix);
        }
    }

    pub(crate) fn link_down(&mut self, ix: LinkIx, side: usize, why: &str) {
        let End { run, id, .. } = self.links[ix.0].ends[side];
        self.close_end(ix, side);
        if self.runs[run.0].alive() {
            self.feed(run, Input::LinkDown { link: id, reason: why.to_owned() });
        }
    }

    /// Delivers the next frame, or schedules a retry if no path is available.
    fn deliver(&mut self, ix: LinkIx, side: usize) {
        let receiver = self.links[ix.0].ends[1 - side];
        if !receiver.open || !self.runs[receiver.run.0].alive() {
            self.links[ix.0].lanes[side].frames.clear();
            return;
        }
        if !self.carries(ix, side) {
            if !self.runs[self.links[ix.0].ends[side].run.0].alive() {
                // Frames from a crashed sender are never retransmitted.
                self.links[ix.0].lanes[side].frames.clear();
                return;
            }
            let again = Duration::from_millis(150 + self.world.random.below(150));
            self.world.later(again, Event::Deliver(ix, side));
            return;
        }
        let lane = &mut self.links[ix.0].lanes[side];
        let Some((_, frame)) = lane.frames.pop_front() else { return };
        if let Some(&(due, _)) = lane.frames.front() {
            self.world.schedule(due.max(self.world.time), Event::Deliver(ix, side));
        }
        match frame {
            Frame::Message(bytes) => self.receive(receiver.run, receiver.id, &bytes),
            Frame::Close => self.link_down(ix, 1 - side, "closed by the peer"),
        }
    }

    fn idle(&mut self, ix: LinkIx) {
        let Some(since) = self.links[ix.0].broken_since else { return };
        let end = since.after(super::link::IDLE_TIMEOUT);
        if end > self.world.time {
            self.world.schedule(end, Event::Idle(ix));
            return;
        }
        for side in [0, 1] {
            if self.links[ix.0].ends[side].open {
                self.link_down(ix, side, "timed out");
            }
        }
    }

    /// The real transport reports only relayed links. For a direct one this stands in for its next
    /// use, so that scenarios need no traffic of their own.
    fn doubt(&mut self, ix: LinkIx) {
        for side in [0, 1] {
            let end = self.links[ix.0].ends[side];
            if end.open && self.runs[end.run.0].alive() {
                self.feed(end.run, Input::LinkInDoubt { link: end.id });
            }
        }
    }

    fn tick(&mut self) {
        self.check_deadlines();
        self.check_streams();
        self.check_links();
        self.watch_pairs();
        self.report_streams();
        self.world.later(Duration::from_secs(1), Event::Tick);
    }

    /// Returns a run's store.
    pub(super) fn disk(&self, run: RunIx) -> &Disk {
        &self.homes[&self.runs[run.0].home()]
    }

    pub(super) fn runs_where(&self, wanted: impl Fn(&Run) -> bool) -> Vec<RunIx> {
        (0..self.runs.len()).map(RunIx).filter(|run| wanted(&self.runs[run.0])).collect()
    }

    pub(super) fn honest_agents(&self) -> Vec<AgentIx> {
        (0..self.identities.len()).filter(|ix| !self.identities[*ix].hostile).map(AgentIx).collect()
    }

    pub(crate) fn runs_agent(&self, run: RunIx) -> bool {
        matches!(self.runs[run.0].process, Process::Agent(_))
    }
}
