//! Waits for one peer, for its link and then for a stream, as long as an [`Attempt`] allows.

use std::time::Duration;

use homing_core::io::{DialTarget, FleetCause, PeerRef};
use homing_core::replicas::OpenCall;
use homing_core::{Answer, Command, Failure};
use homing_retry::{Attempt, Evidence, Setback, judge};
use homing_types::{InstanceId, Mono};

use super::CallIx;
use super::streams::StreamIx;
use crate::agents::mesh::{Canary, Mesh};
use crate::agents::stream::service;

/// A command times out this much earlier than its period, as in the daemon.
pub(super) const CORE_AHEAD: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DialIx(pub usize);

/// The wait of one call for one peer.
pub(super) struct Dial {
    pub call: CallIx,
    pub lease: Option<OpenCall>,
    pub began: Mono,
    /// The stream that the peer has yet to accept.
    pub opening: Option<StreamIx>,
    peer: PeerRef,
    attempt: Attempt,
}

/// A setback, and what is reported if it is the last.
#[derive(Debug)]
pub(super) struct Failed {
    pub setback: Setback,
    pub cause: String,
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        let setback = match &failure {
            Failure::Busy { .. } => Setback::Busy,
            Failure::Offline { .. } | Failure::Timeout { .. } => Setback::Silent,
            Failure::NoRoute { .. } | Failure::NotFound { .. } => Setback::Missing,
            Failure::Fleet(it) if matches!(it.cause, FleetCause::Peer { .. }) => Setback::Missing,
            _ => Setback::Final,
        };
        Self { setback, cause: format!("{failure:?}") }
    }
}

impl Mesh {
    pub(super) fn begin_dial(
        &mut self,
        call: CallIx,
        peer: PeerRef,
        attempt: Attempt,
        lease: Option<OpenCall>,
    ) -> DialIx {
        let ix = DialIx(self.calls.dials.len());
        let began = self.time_of(call);
        self.calls.dials.push(Dial { call, lease, began, opening: None, peer, attempt });
        self.exchange(call).dials.push(ix);
        self.await_link(ix);
        ix
    }

    fn is_dialling(&self, ix: DialIx) -> bool {
        self.calls.exchanges[self.calls.dials[ix.0].call.0].dials.contains(&ix)
    }

    fn period(&self, ix: DialIx) -> Duration {
        let dial = &self.calls.dials[ix.0];
        dial.attempt.period(self.time_of(dial.call))
    }

    fn connect_command(&self, ix: DialIx) -> Command {
        let peer = self.calls.dials[ix.0].peer.clone();
        let timeout = self.period(ix).saturating_sub(CORE_AHEAD);
        Command::Connect { peer, service: service(), timeout }
    }

    fn await_link(&mut self, ix: DialIx) {
        let call = self.calls.dials[ix.0].call;
        let request = self.exchange(call).request;
        self.ask(self.caller(call), self.connect_command(ix), move |mesh, answer| match answer {
            _ if !mesh.is_dialling(ix) => {}
            Ok(Answer::Connected { target: DialTarget::Endpoint { endpoint, .. }, .. }) => {
                mesh.on_linked(ix, endpoint);
            }
            Ok(other) => unreachable!("{other:?} names no endpoint"),
            Err(failure) => match request.to.filter(|_| request.ignores_rules) {
                Some(host) => mesh.on_linked(ix, mesh.runs[mesh.run_of(host).0].main),
                None => mesh.dial_again(ix, failure.into()),
            },
        });
    }

    /// Reports that there was no link, or that the stream was not accepted.
    pub(super) fn dial_again(&mut self, ix: DialIx, failed: Failed) {
        self.calls.dials[ix.0].opening = None;
        let evidence = Evidence { reported: Some(failed.setback), ..Evidence::default() };
        self.on_setback(ix, evidence, failed.cause, move |mesh| mesh.await_link(ix));
    }

    fn on_linked(&mut self, ix: DialIx, endpoint: InstanceId) {
        let call = self.calls.dials[ix.0].call;
        let now = self.time_of(call);
        let stream = self.open_http_stream(ix, self.caller(call), self.endpoints[&endpoint].0);
        let dial = &mut self.calls.dials[ix.0];
        dial.attempt.on_linked(now);
        dial.opening = Some(stream);
        self.await_answer(ix, stream, None);
    }

    /// Lets the period pass, and then finds out why the stream has had no answer. `unlinked` is what
    /// the core has said in this period instead of confirming the link.
    fn await_answer(&mut self, ix: DialIx, stream: StreamIx, unlinked: Option<Setback>) {
        let Dial { call, began, .. } = self.calls.dials[ix.0];
        let run = self.caller(call);
        let since = self.now();

        let gather = move |mesh: &mut Mesh| {
            if mesh.calls.dials[ix.0].opening != Some(stream) {
                return;
            }

            let peer = mesh.host_of(stream);
            let now = mesh.now_of(run);
            let evidence = Evidence {
                reported: unlinked.filter(|setback| *setback == Setback::Busy),
                waited: now.mono.since(began),
                has_accepted_another: mesh.has_accepted(run, peer, since),
                core_says_busy: mesh.running_core(run).is_busy(now, peer, began),
                has_acknowledged: unlinked.is_none() && mesh.is_acknowledged(stream),
                ..Evidence::default()
            };

            let cause = "the stream was not answered".into();
            mesh.on_setback(ix, evidence, cause, move |mesh| mesh.keep_link(ix, stream));
        };

        // The stream may be answered during the period, and again while the query waits for its
        // turn, so both steps check that it is still opening.
        self.plan_in(run, self.period(ix), move |mesh| {
            if mesh.calls.dials[ix.0].opening == Some(stream) {
                mesh.query(run, gather);
            }
        });
    }

    /// The core dials again, and asks the relay about the peer, only while a command waits.
    fn keep_link(&mut self, ix: DialIx, stream: StreamIx) {
        let run = self.caller(self.calls.dials[ix.0].call);
        self.ask(run, self.connect_command(ix), move |mesh, answer| {
            mesh.await_answer(ix, stream, answer.err().map(|it| Failed::from(it).setback));
        });
    }

    /// Adds the evidence about the caller's own network, and acts on the judgement.
    fn on_setback(
        &mut self,
        ix: DialIx,
        mut evidence: Evidence,
        cause: String,
        go_on: impl FnOnce(&mut Mesh) + Send + 'static,
    ) {
        let Dial { call, lease, .. } = self.calls.dials[ix.0];
        let run = self.caller(call);
        let now = self.time_of(call);

        let core = self.running_core(run);
        let callee = core.resolve_locally(self.now_of(run), &self.calls.dials[ix.0].peer);
        evidence.has_link =
            callee.is_ok_and(|id| !core.peer(self.now_of(run), id).links.is_empty());
        evidence.is_isolated = self.runs[run.0].is_isolated(self.now());

        let mut failed = Failed { setback: judge(&evidence).setback, cause };
        if failed.setback == Setback::Busy && self.options.canary == Some(Canary::BusyIsOffline) {
            failed.setback = Setback::Silent;
        }
        self.trace_call(call, &failed);

        if let Some(pause) = self.calls.dials[ix.0].attempt.on_setback(now, failed.setback) {
            return self.plan_in(run, pause, go_on);
        }

        // The attempt allows no further wait, so this peer is given up.
        self.abandon_opening(ix);
        let exchange = self.exchange(call);
        exchange.dials.retain(|dial| *dial != ix);
        exchange.call.on_failure(failed.setback);

        let peer = self.calls.dials[ix.0].peer.clone();
        match lease {
            Some(lease) => self.on_replica_failed(call, lease, failed),
            None => self.query(run, move |mesh| mesh.end_round(call, peer, failed)),
        }
    }

    pub(super) fn abandon_opening(&mut self, ix: DialIx) {
        if let Some(stream) = self.calls.dials[ix.0].opening.take() {
            self.close_as_caller(stream);
        }
    }
}
