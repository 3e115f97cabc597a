//! Streams that carry one request at a time, and the caller's end of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::Command;
use homing_core::io::{FleetCommand, LinkId};
use homing_retry::{Fate, Setback};
use homing_types::permit::Permit;
use homing_types::{Mono, NodeId};

use super::CallIx;
use super::attempt::{DialIx, Failed};
use crate::agents::link::{Lane, Paths, RelayIx};
use crate::agents::mesh::{Canary, Mesh};
use crate::agents::run::{Run, RunIx};

/// How long the transport takes to give up a stream to a host that has died.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same once the host is known to have a successor.
const SUPERSEDED_GRACE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamIx(pub usize);

/// A stream from a gateway to an exposed service.
pub(super) struct HttpStream {
    pub caller: RunIx,
    pub host: RunIx,
    /// What the caller may do, while the host has the stream open.
    pub permit: Option<Permit>,
    /// Whether the host waits for the first request, or is running one.
    pub has_work: bool,
    /// Whether the host knows that the caller has closed it.
    pub is_abandoned: bool,
    state: State,
    accepted_at: Option<Mono>,
    /// Whether the caller keeps it open against the word of its own core.
    ignores_rules: bool,
    one_way: Duration,
    /// Towards the host, and back.
    lanes: [Lane; 2],
}

/// The caller's view of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Opening(DialIx),
    Waiting(CallIx),
    Kept,
    Closed,
}

/// What a caller learns about its stream.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    Accepted,
    Refused(Setback),
    Response,
    /// The host's daemon has turned the request away.
    Forbidden,
    Closed(Fate),
}

impl Mesh {
    pub(super) fn open_http_stream(
        &mut self,
        dial: DialIx,
        caller: RunIx,
        host: RunIx,
    ) -> StreamIx {
        let ix = StreamIx(self.calls.streams.len());
        let paths = Paths { relay: Some(RelayIx(0)), direct: self.could_punch(caller, host) };
        let one_way = self.one_way(caller, host, paths);
        self.calls.streams.push(HttpStream {
            caller,
            host,
            permit: None,
            has_work: false,
            is_abandoned: false,
            state: State::Opening(dial),
            accepted_at: None,
            ignores_rules: false,
            one_way,
            lanes: Default::default(),
        });
        for run in [caller, host] {
            self.calls.streams_by_run.entry(run).or_default().push(ix);
        }
        self.tell_host(ix, move |mesh| mesh.admit_stream(ix, mesh.now()));
        if !self.runs[host.0].alive() {
            self.give_up_later(ix);
        }
        ix
    }

    pub(super) fn host_of(&self, ix: StreamIx) -> NodeId {
        self.runs[self.calls.streams[ix.0].host.0].node_id
    }

    /// Lists the wanted ones among the streams that a run has opened or been asked for.
    pub(super) fn streams_of(
        &self,
        run: RunIx,
        wanted: impl Fn(&HttpStream) -> bool,
    ) -> Vec<StreamIx> {
        let all = self.calls.streams_by_run.get(&run).into_iter().flatten().copied();
        all.filter(|ix| wanted(&self.calls.streams[ix.0])).collect()
    }

    /// Returns whether a peer has accepted one of a run's streams `since` then.
    pub(super) fn has_accepted(&self, run: RunIx, peer: NodeId, since: Mono) -> bool {
        let recent = self.streams_of(run, |it| it.caller == run && it.accepted_at >= Some(since));
        recent.into_iter().any(|ix| self.host_of(ix) == peer)
    }

    /// Returns whether the host's transport acknowledges packets, which it does however busy it is.
    pub(super) fn is_acknowledged(&self, ix: StreamIx) -> bool {
        let HttpStream { caller, host, .. } = self.calls.streams[ix.0];
        let mut links = self.runs[caller.0].links.values().map(|link| &self.links[link.0]);
        links.any(|link| link.far_end(caller).run == host && link.broken_since.is_none())
    }

    /// Sends a request on a kept stream to the peer, and returns whether there was one.
    pub(super) fn send_on_kept(&mut self, call: CallIx, peer: NodeId) -> bool {
        let exchange = &self.calls.exchanges[call.0];
        let serving = self.running_core(exchange.run).serving_endpoint(peer);
        let kept = self.streams_of(exchange.run, |stream| {
            let host = &self.runs[stream.host.0];
            stream.caller == exchange.run
                && stream.state == State::Kept
                && host.node_id == peer
                && (serving == Some(host.main) || stream.ignores_rules)
        });
        let Some(&kept) = kept.last().filter(|_| exchange.call.may_reuse()) else { return false };
        self.exchange(call).was_kept = true;
        self.send_request(call, kept);
        true
    }

    pub(super) fn send_request(&mut self, call: CallIx, ix: StreamIx) {
        let stream = &mut self.calls.streams[ix.0];
        stream.state = State::Waiting(call);
        stream.ignores_rules = self.calls.exchanges[call.0].request.ignores_rules;
        self.tell_host(ix, move |mesh| mesh.serve(ix, call));
    }

    fn transit(&mut self, ix: StreamIx, lane: usize) -> Duration {
        let now = self.now();
        let HttpStream { lanes, one_way, .. } = &mut self.calls.streams[ix.0];
        lanes[lane].arrival(now, *one_way, self.options.loss, &mut self.world.random).since(now)
    }

    fn tell_host(&mut self, ix: StreamIx, on_arrival: impl FnOnce(&mut Mesh) + Send + 'static) {
        let delay = self.transit(ix, 0);
        self.plan_in(self.calls.streams[ix.0].host, delay, on_arrival);
    }

    pub(super) fn tell_caller(&mut self, ix: StreamIx, reply: Reply) {
        let delay = self.transit(ix, 1);
        self.plan_in(self.calls.streams[ix.0].caller, delay, move |mesh| mesh.on_reply(ix, reply));
    }

    fn on_reply(&mut self, ix: StreamIx, reply: Reply) {
        let now = self.now();
        let stream = &mut self.calls.streams[ix.0];
        let cause = format!("the stream ended with {reply:?}");

        // A reply closes the stream, unless what handles it sets another state.
        match (std::mem::replace(&mut stream.state, State::Closed), reply) {
            (State::Opening(dial), Reply::Accepted) => {
                stream.accepted_at = Some(now);
                self.calls.dials[dial.0].opening = None;
                self.on_accepted(dial, ix);
            }
            (State::Opening(dial), Reply::Refused(setback)) => {
                self.dial_again(dial, Failed { setback, cause });
            }
            (State::Opening(dial), _) => {
                self.dial_again(dial, Failed { setback: Setback::Broken, cause });
            }
            (State::Waiting(call), Reply::Closed(fate)) => self.on_loss(call, fate, cause),
            (State::Waiting(call), Reply::Response) => {
                stream.state = State::Kept;
                self.on_response(call);
            }
            (State::Waiting(call), _) => {
                stream.state = State::Kept;
                self.on_loss(call, Fate::Refused, cause);
            }
            (State::Kept | State::Closed, _) => {}
        }
    }

    pub(super) fn close_as_caller(&mut self, ix: StreamIx) {
        self.calls.streams[ix.0].state = State::Closed;
        self.tell_host(ix, move |mesh| {
            let stream = &mut mesh.calls.streams[ix.0];
            stream.permit = None;
            stream.is_abandoned = true;
        });
    }

    /// Closes every kept stream, as the gateways do after a while.
    pub(in crate::agents) fn close_kept_streams(&mut self) {
        for ix in (0..self.calls.streams.len()).map(StreamIx) {
            if self.calls.streams[ix.0].state == State::Kept {
                self.close_as_caller(ix);
            }
        }
    }

    /// Ends a run's streams to and from the peers that have lost their access.
    pub(in crate::agents) fn cut_calls(&mut self, run: RunIx, is_meant: impl Fn(&Run) -> bool) {
        self.cut_callers(run, &is_meant);
        let outgoing = self.streams_of(run, |stream| {
            stream.caller == run
                && stream.state != State::Closed
                && !stream.ignores_rules
                && is_meant(&self.runs[stream.host.0])
        });
        for ix in outgoing {
            self.on_reply(ix, Reply::Closed(Fate::Broken));
            self.close_as_caller(ix);
        }
    }

    /// Ends the streams with a superseded instance, unless it acknowledges the close of its link.
    pub(in crate::agents) fn cut_if_dead(&mut self, run: RunIx, link: LinkId) {
        let Some(link) = self.runs[run.0].links.get(&link) else { return };
        let old = &self.runs[self.links[link.0].far_end(run).run.0];
        let endpoint = old.main;
        if !old.alive() {
            let cut = move |mesh: &mut Mesh| mesh.cut_calls(run, |other| other.main == endpoint);
            self.plan_in(run, SUPERSEDED_GRACE, cut);
        }
    }

    /// Lets the streams to a run that has ended time out.
    pub(in crate::agents) fn silence_streams(&mut self, host: RunIx) {
        for ix in self.streams_of(host, |it| it.host == host && it.state != State::Closed) {
            self.give_up_later(ix);
        }
    }

    fn give_up_later(&mut self, ix: StreamIx) {
        if self.options.canary != Some(Canary::WaitForTheDead) {
            let give_up = move |mesh: &mut Mesh| mesh.on_reply(ix, Reply::Closed(Fate::Broken));
            self.plan_in(self.calls.streams[ix.0].caller, SILENCE_MAX, give_up);
        }
    }

    /// Tells each core which peers have open streams, if that has changed.
    pub(in crate::agents) fn report_streams(&mut self) {
        let before = std::mem::take(&mut self.calls.in_use);
        let mut in_use: BTreeMap<_, _> = before.keys().map(|run| (*run, BTreeSet::new())).collect();
        for HttpStream { caller, host, state, permit, .. } in &self.calls.streams {
            if matches!(state, State::Waiting(_) | State::Kept) {
                in_use.entry(*caller).or_default().insert(self.runs[host.0].node_id);
            }
            if permit.is_some() {
                in_use.entry(*host).or_default().insert(self.runs[caller.0].node_id);
            }
        }
        for (run, peers) in in_use.iter().filter(|(run, peers)| before.get(run) != Some(peers)) {
            let peers = peers.iter().copied().collect();
            self.command(*run, Command::Fleet(FleetCommand::InUse { peers, silent: Vec::new() }));
        }
        self.calls.in_use = in_use;
    }
}
