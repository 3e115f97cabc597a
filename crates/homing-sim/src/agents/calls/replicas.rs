//! Calls any worker: keeps each caller's [`Chooser`] current, and races the members that it picks.

use std::time::Duration;

use homing_core::io::PeerRef;
use homing_core::replicas::{Admission, Chooser, OpenCall, Outcome};
use homing_core::{Answer, Command};
use homing_retry::{Attempt, Fate, Setback};
use homing_types::{Mono, NodeId};

use super::CallIx;
use super::attempt::{CORE_AHEAD, DialIx, Failed};
use crate::agents::fleet::workers;
use crate::agents::mesh::Mesh;
use crate::agents::run::RunIx;
use crate::agents::stream::service;

/// How long a list of members is used if the core reports no change.
const LIST_AGE_MAX: Duration = Duration::from_secs(1);
/// How often a call that the chooser holds back asks again.
const ADMISSION_PERIOD: Duration = Duration::from_millis(100);

/// One caller's view of the workers.
pub(super) struct ReplicaSet {
    chooser: Chooser,
    current_until: Mono,
}

impl Mesh {
    pub(in crate::agents) fn on_replicas_changed(&mut self, run: RunIx) {
        self.replica_set(run).current_until = Mono(0);
    }

    fn replica_set(&mut self, run: RunIx) -> &mut ReplicaSet {
        let me = self.runs[run.0].node_id;
        let empty = || ReplicaSet { chooser: Chooser::new(me), current_until: Mono(0) };
        self.calls.replicas.entry(run).or_insert_with(empty)
    }

    fn chooser(&mut self, ix: CallIx) -> &mut Chooser {
        &mut self.replica_set(self.caller(ix)).chooser
    }

    pub(super) fn lease_replica(&mut self, ix: CallIx) {
        let now = self.time_of(ix);
        let attempt = self.exchange(ix).call.attempt(now);
        self.read_replicas(ix, attempt);
    }

    fn read_replicas(&mut self, ix: CallIx, mut attempt: Attempt) {
        let run = self.caller(ix);
        let now = self.time_of(ix);
        if now < self.replica_set(run).current_until {
            return self.choose_replica(ix);
        }

        let timeout = attempt.period(now).saturating_sub(CORE_AHEAD);
        let list = Command::Replicas { tag: workers(), service: Some(service()), timeout };
        self.ask(run, list, move |mesh, answer| match answer.map_err(Failed::from) {
            Ok(Answer::Replicas(mut all)) => {
                // A call to itself uses no network, so it is not simulated.
                all.retain(|replica| replica.peer != mesh.running_core(run).node_id());
                let is_partial = mesh.running_core(run).is_listing(&workers());

                let set = mesh.replica_set(run);
                set.chooser.set_replicas(all);
                set.chooser.set_partial(is_partial);
                set.current_until = now.after(LIST_AGE_MAX);
                mesh.choose_replica(ix);
            }
            Ok(other) => unreachable!("{other:?} lists no replicas"),
            Err(failed) => match attempt.on_setback(mesh.time_of(ix), failed.setback) {
                Some(pause) => {
                    mesh.plan_in(run, pause, move |mesh| mesh.read_replicas(ix, attempt))
                }
                None => mesh.on_loss(ix, Fate::Unopened, failed.cause),
            },
        });
    }

    fn choose_replica(&mut self, ix: CallIx) {
        let held_back = self.exchange(ix).lease.take();
        let Some(lease) = held_back.or_else(|| self.lease(ix, Chooser::choose)) else {
            return self.await_replica(ix, "no member can take the call".into());
        };
        let run = self.caller(ix);
        let now = self.time_of(ix);
        match self.chooser(ix).admission(now, lease) {
            Admission::Send if self.send_on_kept(ix, lease.peer) => {
                self.exchange(ix).lease = Some(lease);
            }
            Admission::Send => self.dial_replica(ix, lease),
            Admission::Wait(_) => {
                self.exchange(ix).lease = Some(lease);
                self.plan_in(run, ADMISSION_PERIOD, move |mesh| mesh.lease_replica(ix));
            }
            Admission::ChooseAgain => {
                self.end_lease(run, Some(lease), None);
                self.query(run, move |mesh| mesh.lease_replica(ix));
            }
        }
    }

    fn lease(
        &mut self,
        ix: CallIx,
        choose: fn(&mut Chooser, Mono, &[NodeId]) -> Option<NodeId>,
    ) -> Option<OpenCall> {
        let now = self.time_of(ix);
        let avoided = self.exchange(ix).call.avoided();
        let chooser = self.chooser(ix);
        choose(chooser, now, &avoided).map(|peer| chooser.begin(now, peer))
    }

    pub(super) fn end_lease(&mut self, run: RunIx, lease: Option<OpenCall>, how: Option<Outcome>) {
        let Some(lease) = lease else { return };
        let now = self.now_of(run).mono;
        let chooser = &mut self.replica_set(run).chooser;
        match how {
            Some(Outcome::Served) => {
                chooser.on_answer(lease.peer, now.since(lease.began));
                chooser.on_outcome(now, lease, Outcome::Served);
            }
            Some(Outcome::Failed) => chooser.on_failure(now, lease.peer),
            None => {}
        }
        chooser.end(lease);
    }

    fn dial_replica(&mut self, ix: CallIx, lease: OpenCall) {
        let now = self.time_of(ix);
        let attempt = self.exchange(ix).call.dial(now, lease.peer);
        let dial = self.begin_dial(ix, PeerRef::NodeId(lease.peer), attempt, Some(lease));
        self.plan_rival(ix, dial, lease.peer);
    }

    /// Dials another member beside `peer` once that has had its head start.
    fn plan_rival(&mut self, ix: CallIx, dial: DialIx, peer: NodeId) {
        let run = self.caller(ix);
        let now = self.time_of(ix);
        let Some(race_at) = self.exchange(ix).call.race_at(now) else { return };
        self.plan_in(run, race_at.since(now), move |mesh| {
            if mesh.exchange(ix).dials.last() != Some(&dial) {
                return;
            }
            let now = mesh.now_of(run);
            let links = mesh.running_core(run).peer(now, peer).links;
            let is_heard =
                links.iter().any(|link| link.last_heard > mesh.calls.dials[dial.0].began);
            let seems_dead = !links.is_empty() && !is_heard;
            let choose = if seems_dead { Chooser::choose } else { Chooser::choose_idle };
            if mesh.exchange(ix).call.on_slow(now.mono, is_heard)
                && let Some(rival) = mesh.lease(ix, choose)
            {
                mesh.dial_replica(ix, rival);
            } else {
                mesh.plan_rival(ix, dial, peer);
            }
        });
    }

    pub(super) fn on_replica_failed(&mut self, ix: CallIx, lease: OpenCall, failed: Failed) {
        let is_to_blame = !matches!(failed.setback, Setback::Busy | Setback::Full);
        self.end_lease(self.caller(ix), Some(lease), is_to_blame.then_some(Outcome::Failed));
        let now = self.time_of(ix);
        if self.exchange(ix).call.may_dial(now)
            && let Some(next) = self.lease(ix, Chooser::choose)
        {
            self.dial_replica(ix, next);
        } else if self.exchange(ix).dials.is_empty() {
            self.await_replica(ix, failed.cause);
        }
    }

    /// Ends a round in which no member has taken the call.
    fn await_replica(&mut self, ix: CallIx, cause: String) {
        let run = self.caller(ix);
        let now = self.now_of(run);
        let core = self.running_core(run);
        let excluded = self.calls.exchanges[ix.0].call.excluded();
        let expects_successor = self.calls.replicas[&run].chooser.replicas().any(|replica| {
            !excluded.contains(&replica.peer)
                && core.expects_successor(now, &PeerRef::NodeId(replica.peer))
        });
        match self.exchange(ix).call.next_round(now.mono, expects_successor) {
            Some(pause) => self.plan_in(run, pause, move |mesh| mesh.lease_replica(ix)),
            None => self.on_loss(ix, Fate::Unopened, cause),
        }
    }
}
