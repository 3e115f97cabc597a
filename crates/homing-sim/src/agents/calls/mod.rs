//! HTTP requests between members, from the caller's gateway to the host's program and back.
//!
//! ```text
//! request ─► `replicas` ─► a kept stream, or `attempt` ─► `streams` ─► `host` ─► response
//!               ▲                                             │ lost
//!               └──────────────────── `Call` ◄────────────────┘
//! ```
//! The core, [`Call`] and the chooser of replicas decide. These files stand in for the tasks of
//! `homing-streams` and the gateway that ask them. `check` has the invariants.

mod attempt;
mod check;
mod host;
mod replicas;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::io::PeerRef;
use homing_core::replicas::{OpenCall, Outcome};
use homing_retry::{Call, CallLimit, Fate, Loss, Recipient, Setback, Verdict};
use homing_types::{InstanceId, Mono, NodeId};

use super::mesh::{Canary, Mesh};
use super::run::{AgentIx, RunIx};
use attempt::{Dial, DialIx, Failed};
use replicas::ReplicaSet;
use streams::{HttpStream, StreamIx};

pub use check::CallCounts;
pub(super) use check::Denial;

/// What a program asks of its gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub from: AgentIx,
    /// The member to call by name, or `None` for any worker.
    pub to: Option<AgentIx>,
    pub is_post: bool,
    /// How long the host's program needs for it.
    pub work: Duration,
    /// Whether it is a violation if it is not served.
    pub must_succeed: bool,
    /// Whether the caller's daemon leaves it to the host to refuse it.
    pub ignores_rules: bool,
}

impl Request {
    /// Creates a short POST that must succeed.
    pub(super) fn post(from: AgentIx, to: Option<AgentIx>) -> Self {
        let work = Duration::from_millis(20);
        Self { from, to, is_post: true, work, must_succeed: true, ignores_rules: false }
    }

    fn method(self) -> &'static str {
        if self.is_post { "POST" } else { "GET" }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CallIx(usize);

/// A request on its way.
struct Exchange {
    request: Request,
    run: RunIx,
    call: Call,
    began: Mono,
    /// How it has ended, if it has.
    outcome: Option<Result<(), String>>,
    /// How often a program has run it.
    executions: u32,
    was_kept: bool,
    lease: Option<OpenCall>,
    /// The dials that are running, oldest first.
    dials: Vec<DialIx>,
    /// The peer's instance after the first attempt.
    first_instance: Option<Option<InstanceId>>,
}

/// The calls of all members.
#[derive(Default)]
pub(crate) struct Calls {
    exchanges: Vec<Exchange>,
    dials: Vec<Dial>,
    streams: Vec<HttpStream>,
    /// The streams that each run is at either end of, oldest first.
    streams_by_run: BTreeMap<RunIx, Vec<StreamIx>>,
    replicas: BTreeMap<RunIx, ReplicaSet>,
    draining: BTreeSet<RunIx>,
    /// The peers with open streams, as last reported to each core.
    in_use: BTreeMap<RunIx, BTreeSet<NodeId>>,
    pub(super) denials: Vec<Denial>,
    pub(super) counts: CallCounts,
}

impl Mesh {
    /// Hands a request to the gateway of a running member.
    pub(super) fn request(&mut self, request: Request) {
        let ix = CallIx(self.calls.exchanges.len());
        let mut call = Call::new(CallLimit::PATIENT);
        if request.to.is_none() {
            call.set_recipient(Recipient::AnyMember);
        }
        self.calls.exchanges.push(Exchange {
            request,
            run: self.run_of(request.from),
            call,
            began: self.now(),
            outcome: None,
            executions: 0,
            was_kept: false,
            lease: None,
            dials: Vec::new(),
            first_instance: None,
        });
        self.calls.counts.made += 1;
        self.trace_call(ix, &request);
        self.find_stream(ix);
    }

    fn exchange(&mut self, ix: CallIx) -> &mut Exchange {
        &mut self.calls.exchanges[ix.0]
    }

    fn caller(&self, ix: CallIx) -> RunIx {
        self.calls.exchanges[ix.0].run
    }

    /// Reads the caller's clock.
    fn time_of(&self, ix: CallIx) -> Mono {
        self.now_of(self.caller(ix)).mono
    }

    fn trace_call(&mut self, ix: CallIx, step: &dyn std::fmt::Debug) {
        let number = (ix.0 as u64).to_be_bytes();
        self.trace(self.caller(ix), 64, &number, || format!("call {}: {step:?}", ix.0));
    }

    fn find_stream(&mut self, ix: CallIx) {
        self.exchange(ix).was_kept = false;
        let request = self.exchange(ix).request;
        match request.to {
            Some(host) if self.send_on_kept(ix, self.id(host)) => {}
            Some(host) => self.begin_round(ix, self.member_name(host)),
            None => self.lease_replica(ix),
        }
    }

    fn begin_round(&mut self, ix: CallIx, peer: PeerRef) {
        let now = self.time_of(ix);
        let attempt = self.exchange(ix).call.attempt(now);
        self.begin_dial(ix, peer, attempt, None);
    }

    /// Asks whether a call by name waits for a successor.
    fn end_round(&mut self, ix: CallIx, peer: PeerRef, failed: Failed) {
        let run = self.caller(ix);
        let now = self.now_of(run);
        let core = self.running_core(run);
        let holder = core.resolve_locally(now, &peer).ok();
        let instance = holder.and_then(|holder| Some(core.peer(now, holder).record?.instance));
        let is_replaced = failed.setback.may_be_replacement() && core.expects_successor(now, &peer);
        let exchange = self.exchange(ix);
        let is_new = *exchange.first_instance.get_or_insert(instance) != instance
            && instance.is_some()
            && matches!(failed.setback, Setback::Silent | Setback::Broken);
        match exchange.call.next_round(now.mono, is_replaced || is_new) {
            Some(pause) => self.plan_in(run, pause, move |mesh| mesh.begin_round(ix, peer)),
            None => self.on_loss(ix, Fate::Unopened, failed.cause),
        }
    }

    /// Sends the request on the first stream that is accepted.
    fn on_accepted(&mut self, dial: DialIx, stream: StreamIx) {
        let Dial { call: ix, lease, .. } = self.calls.dials[dial.0];
        let run = self.caller(ix);
        for loser in std::mem::take(&mut self.exchange(ix).dials) {
            if loser != dial {
                self.abandon_opening(loser);
                self.end_lease(run, self.calls.dials[loser.0].lease, None);
            }
        }
        self.exchange(ix).lease = lease;
        self.send_request(ix, stream);
    }

    fn on_response(&mut self, ix: CallIx) {
        let lease = self.exchange(ix).lease.take();
        self.end_lease(self.caller(ix), lease, Some(Outcome::Served));
        self.end_call(ix, None);
    }

    fn on_loss(&mut self, ix: CallIx, fate: Fate, cause: String) {
        self.trace_call(ix, &fate);
        let lease = self.exchange(ix).lease.take();
        let outcome = matches!(fate, Fate::Broken | Fate::Cut).then_some(Outcome::Failed);
        self.end_lease(self.caller(ix), lease, outcome);
        let repeats_posts = self.options.canary == Some(Canary::RepeatPosts);
        let exchange = self.exchange(ix);
        let loss = Loss {
            fate,
            member: lease.map(|lease| lease.peer),
            was_kept: exchange.was_kept,
            is_idempotent: !exchange.request.is_post || repeats_posts,
        };
        exchange.first_instance = None;
        if exchange.call.on_loss(loss) == Verdict::Again {
            self.find_stream(ix);
        } else {
            self.end_call(ix, Some(cause));
        }
    }
}
