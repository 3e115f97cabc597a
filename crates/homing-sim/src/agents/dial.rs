//! Simulates connection setup and path selection.
//!
//! An endpoint dials through the target's relay, or directly if the NATs allow it. Relayed links
//! then attempt hole punching. Dials are sent at 0, 1, 3 and 7 s and time out at 10 s.

use std::net::SocketAddr;
use std::time::Duration;

use homing_core::io::{DialError, DialId, DialTarget, Door, Input, LinkId};
use homing_types::{InstanceId, RelayRef};

use super::link::{End, Lane, Link, LinkIx, Paths, RelayIx};
use super::mesh::{Event, Mesh};
use super::network::{HostIx, Network};
use super::run::RunIx;

/// Send times of a dial's packets, relative to its start.
const RETRIES_MS: [u64; 4] = [0, 1_000, 3_000, 7_000];
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between hole-punching attempts, matching iroh.
const PUNCH_AGAIN: Duration = Duration::from_secs(5);
/// Timeout for fetching a relay's record.
const RELAY_TIMEOUT: Duration = Duration::from_secs(3);

struct Route {
    to: RunIx,
    door: Door,
    from: Door,
    paths: Paths,
}

impl Mesh {
    /// Sends one packet of a connection attempt.
    pub(crate) fn attempt(&mut self, run: RunIx, dial: DialId, number: u32) {
        let Some(attempt) = self.runs[run.0].dials.get(&dial).cloned() else { return };
        let is_late = self.now().since(attempt.since) >= limit(&attempt.target);
        if is_late || !self.has_address(run, &attempt.target) {
            self.runs[run.0].dials.remove(&dial);
            let error = match &attempt.target {
                _ if !is_late => DialError::NoAddress,
                DialTarget::Relay(relay) => DialError::Relay(format!("{relay} does not answer")),
                _ => DialError::Unreachable("nobody answered".into()),
            };
            return self.feed(run, Input::DialFailed { dial, error });
        }
        let lost = self.world.random.chance(self.options.loss.bad / 8);
        match self.route(run, &attempt.target).filter(|_| !lost) {
            Some(route) => self.establish(run, dial, route),
            None => self.attempt_later(run, dial, number, limit(&attempt.target)),
        }
    }

    fn attempt_later(&mut self, run: RunIx, dial: DialId, number: u32, limit: Duration) {
        let since = self.runs[run.0].dials[&dial].since;
        let next = RETRIES_MS.get(number as usize + 1).map(|ms| Duration::from_millis(*ms));
        let at = since.after(next.unwrap_or(limit).min(limit));
        self.world.schedule(at, Event::Attempt(run, dial, number + 1));
    }

    fn has_address(&self, run: RunIx, target: &DialTarget) -> bool {
        let run = &self.runs[run.0];
        match target {
            DialTarget::Endpoint { from, relays, direct, .. } => {
                let relay_only = run.two_doors() && *from == Door::Front;
                !relays.is_empty() || (!relay_only && !direct.is_empty())
            }
            DialTarget::Sockets { direct } => !direct.is_empty(),
            DialTarget::Host { .. } => false,
            DialTarget::Relay(_) => true,
        }
    }

    fn route(&mut self, run: RunIx, target: &DialTarget) -> Option<Route> {
        match target {
            DialTarget::Endpoint { endpoint, from, relays, direct } => {
                self.route_to_endpoint(run, *endpoint, *from, relays, direct)
            }
            DialTarget::Sockets { direct } => {
                let to = direct.iter().find_map(|addr| self.direct(run, *addr))?;
                let paths = Paths { relay: None, direct: true };
                Some(Route { to, door: Door::Main, from: Door::Main, paths })
            }
            DialTarget::Host { .. } => None,
            DialTarget::Relay(reference) => {
                let relay = self.relay_by_url(reference)?;
                let to = self.relay_run(relay)?;
                // After an outage, the transport dials the node only once it has reconnected.
                let is_waiting = self.runs[run.0].has_lost_relays(self.now());
                let reached = to != run && !is_waiting && self.reaches_relay(run, relay);
                let from = if self.runs[run.0].two_doors() { Door::Front } else { Door::Main };
                let paths = Paths { relay: Some(relay), direct: false };
                reached.then_some(Route { to, door: Door::Main, from, paths })
            }
        }
    }

    fn route_to_endpoint(
        &mut self,
        run: RunIx,
        endpoint: InstanceId,
        from: Door,
        relays: &[RelayRef],
        direct: &[SocketAddr],
    ) -> Option<Route> {
        let (to, door) = *self.endpoints.get(&endpoint)?;
        if to == run || !self.runs[to.0].alive() {
            return None;
        }
        let mine = self.runs[run.0].endpoint(from);
        let called: Vec<_> = relays.iter().filter_map(|r| self.relay_by_url(r)).collect();
        let relay = called.into_iter().find(|relay| {
            self.reaches_relay(run, *relay)
                && self.attached(to, *relay)
                && self.accepts_relayed(to, door, mine)
        });
        let udp = self.has_udp(run, from) && self.has_udp(to, door);
        let direct = udp && direct.iter().any(|addr| self.direct(run, *addr) == Some(to));
        let found = relay.is_some() || direct;
        found.then_some(Route { to, door, from, paths: Paths { relay, direct } })
    }

    /// Returns whether an endpoint accepts a relayed connection. The main one requires prior
    /// admission.
    fn accepts_relayed(&self, to: RunIx, door: Door, dialler: InstanceId) -> bool {
        let to = &self.runs[to.0];
        !to.two_doors() || door == Door::Front || to.admitted.contains(&dialler)
    }

    fn has_udp(&self, run: RunIx, door: Door) -> bool {
        !self.runs[run.0].two_doors() || door == Door::Main
    }

    /// Finds the run that receives a UDP packet sent to `addr`.
    fn direct(&mut self, run: RunIx, addr: SocketAddr) -> Option<RunIx> {
        let (now, from) = (self.now(), self.runs[run.0].socket);
        let (arrived, seen) = self.network.send(now, from, addr)?;
        let to = *self.sockets.get(&arrived).filter(|to| **to != run)?;
        let back = self.network.send(now, arrived, seen).is_some_and(|(back, _)| back == from);
        (back && self.runs[to.0].alive()).then_some(to)
    }

    pub(crate) fn relay_by_url(&self, reference: &RelayRef) -> Option<RelayIx> {
        self.relays.iter().position(|relay| relay.reference == *reference).map(RelayIx)
    }

    /// Returns the run that serves a relay now.
    pub(crate) fn relay_run(&self, relay: RelayIx) -> Option<RunIx> {
        let run = self.identities[self.relays[relay.0].agent.0].run?;
        self.runs[run.0].alive().then_some(run)
    }

    pub(crate) fn relay_host(&self, relay: RelayIx) -> HostIx {
        self.identities[self.relays[relay.0].agent.0].host
    }

    /// Returns whether a relay is up and a run can reach it over TCP.
    pub(crate) fn reaches_relay(&self, run: RunIx, relay: RelayIx) -> bool {
        let (here, there) = (self.runs[run.0].socket.host, self.relay_host(relay));
        self.relay_run(relay).is_some()
            && self.network.passes(here, there)
            && self.network.passes(there, here)
    }

    /// Returns whether a relay forwards packets to a run.
    pub(crate) fn attached(&self, run: RunIx, relay: RelayIx) -> bool {
        let since = self.runs[run.0].attached.get(&relay);
        since.is_some_and(|since| *since <= self.now()) && self.reaches_relay(run, relay)
    }

    fn establish(&mut self, run: RunIx, dial: DialId, route: Route) {
        let Route { to, door, from, paths } = route;
        let ix = LinkIx(self.links.len());
        let one_way = self.one_way(run, to, paths);
        let ends = [self.end(run, from, Some(dial)), self.end(to, door, None)];
        let dialler_up = self.now().after(one_way * 2);
        let acceptor_up = self.now().after(one_way * 3);
        let lanes = [Lane::opened(acceptor_up), Lane::opened(dialler_up)];
        self.links.push(Link { ends, paths, broken_since: None, lanes });
        self.world.schedule(acceptor_up, Event::LinkUp(ix, 1));
        if self.world.random.chance(self.options.ghosts) {
            // Simulate a half-open connection while the dialler keeps trying.
            self.attempt_later(run, dial, 0, DIAL_TIMEOUT);
            return;
        }
        self.world.schedule(dialler_up, Event::LinkUp(ix, 0));
        if paths.relay.is_some() && !paths.direct && self.may_punch(ix) {
            self.world.schedule(acceptor_up.after(one_way), Event::Punch(ix));
        }
    }

    fn end(&mut self, run: RunIx, door: Door, dial: Option<DialId>) -> End {
        let run_state = &mut self.runs[run.0];
        let id = LinkId(run_state.fresh_number());
        End { run, id, door, endpoint: run_state.endpoint(door), dial, open: false }
    }

    fn may_punch(&self, ix: LinkIx) -> bool {
        self.links[ix.0].ends.iter().all(|end| self.has_udp(end.run, end.door))
    }

    /// Attempts hole punching on a relayed link.
    pub(crate) fn punch(&mut self, ix: LinkIx) {
        let [a, b] = self.links[ix.0].runs();
        let is_linked = self.links[ix.0].ends.iter().all(|end| end.open);
        if !is_linked || !self.may_punch(ix) {
            return;
        }
        let (now, sockets) = (self.now(), [a, b].map(|run| self.runs[run.0].socket));
        if self.network.punch(now, sockets[0], sockets[1]) {
            self.links[ix.0].paths.direct = true;
            self.check_introduction(ix);
            self.report_path(ix, 0);
            self.report_path(ix, 1);
        } else if self.could_punch(a, b) {
            self.world.later(PUNCH_AGAIN, Event::Punch(ix));
        }
        self.inspect(ix);
    }

    /// Returns whether two runs' networks allow a direct path.
    pub(crate) fn could_punch(&self, a: RunIx, b: RunIx) -> bool {
        let [a, b] = [a, b].map(|run| self.network.kind(self.runs[run.0].socket.host));
        Network::can_punch(a, b)
    }

    /// Returns the minimum one-way latency over a link's paths.
    pub(crate) fn one_way(&self, a: RunIx, b: RunIx, paths: Paths) -> Duration {
        let [a, b] = [a, b].map(|run| self.runs[run.0].socket.host);
        match paths.relay.filter(|_| !paths.direct) {
            Some(relay) => {
                let relay = self.relay_host(relay);
                self.network.latency(a, relay) + self.network.latency(relay, b)
            }
            None => self.network.latency(a, b),
        }
    }

    /// Returns whether frames from this side can be delivered.
    pub(crate) fn carries(&self, ix: LinkIx, side: usize) -> bool {
        let link = &self.links[ix.0];
        let (from, to) = (link.ends[side].run, link.ends[1 - side].run);
        let hosts = [from, to].map(|run| self.runs[run.0].socket.host);
        if link.paths.direct && self.network.passes(hosts[0], hosts[1]) {
            return true;
        }
        link.paths.relay.is_some_and(|relay| self.through(from, relay) && self.through(to, relay))
    }

    /// Returns whether a run can use a relay. Its configured relays must be attached first.
    fn through(&self, run: RunIx, relay: RelayIx) -> bool {
        match self.runs[run.0].attached.get(&relay) {
            Some(since) => *since <= self.now() && self.reaches_relay(run, relay),
            None => self.relay_run(relay) == Some(run) || self.reaches_relay(run, relay),
        }
    }

    /// Tracks how long a link has had no path.
    pub(crate) fn inspect(&mut self, ix: LinkIx) {
        let alive = self.links[ix.0].ends.iter().all(|end| self.runs[end.run.0].alive());
        let whole = alive && self.carries(ix, 0) && self.carries(ix, 1);
        let now = self.now();
        let broken = &mut self.links[ix.0].broken_since;
        match (whole, broken.is_some()) {
            (true, true) => *broken = None,
            (false, false) => {
                *broken = Some(now);
                self.world.later(Duration::from_millis(1), Event::Doubt(ix));
                self.world.later(super::link::IDLE_TIMEOUT, Event::Idle(ix));
            }
            _ => {}
        }
    }

    pub(crate) fn inspect_run(&mut self, run: RunIx) {
        for ix in self.runs[run.0].links.values().copied().collect::<Vec<_>>() {
            self.inspect(ix);
        }
    }

    /// Rechecks all links after a network-wide change.
    pub(crate) fn inspect_all(&mut self) {
        for ix in self.live_links.clone() {
            self.inspect(ix);
        }
    }
}

fn limit(target: &DialTarget) -> Duration {
    match target {
        DialTarget::Relay(_) => RELAY_TIMEOUT,
        _ => DIAL_TIMEOUT,
    }
}
