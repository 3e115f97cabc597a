//! The invariants of calls, judged by what the scenario has done and not by what a core believes.
//!
//! * No program runs the request of a caller that is denied or removed.
//! * No POST runs twice.
//! * A call succeeds unless the scenario has given it a reason to fail. Slow hosts and stops with
//!   notice do not count as one.
//! * Every call ends.

use std::time::Duration;

use homing_types::Mono;
use homing_types::fleet::{FleetId, NoticeId};
use serde::Serialize;

use super::CallIx;
use crate::agents::clock::timestamp;
use crate::agents::mesh::Mesh;
use crate::agents::run::{AgentIx, RunIx};

/// The two minutes that a call may wait for a busy peer, and the time for its request.
const CALL_MAX: Duration = Duration::from_secs(140);

/// A notice after which a member's POSTs must not be served.
pub(in crate::agents) struct Denial {
    pub caller: AgentIx,
    pub fleet: FleetId,
    pub notice: NoticeId,
    /// From when it also binds a host that has not received it.
    pub deadline: Mono,
}

/// What has become of the calls of one seed.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct CallCounts {
    /// The calls that were begun.
    pub made: usize,
    /// Those that got their response.
    pub served: usize,
    /// Those that ended without it.
    pub failed: usize,
    /// The time that the slowest took.
    pub slowest_ms: u64,
}

impl Mesh {
    /// Checks a request that a host's program is about to run.
    pub(super) fn check_execution(&mut self, host: RunIx, ix: CallIx) {
        let exchange = self.exchange(ix);
        exchange.executions += 1;
        let request = exchange.request;
        if request.is_post && exchange.executions > 1 {
            self.found(host, format!("{} ran twice", self.describe(ix)));
        }
        let binds = |denial: &Denial| {
            let ledger = self.running_core(host).fleet_ledger(denial.fleet);
            let is_known = ledger.is_some_and(|ledger| ledger.contains(denial.notice));
            denial.caller == request.from && (is_known || self.now() > denial.deadline)
        };
        if request.is_post && self.calls.denials.iter().any(binds) {
            self.found(host, format!("{} was served without access", self.describe(ix)));
        }
    }

    pub(super) fn end_call(&mut self, ix: CallIx, failure: Option<String>) {
        self.trace_call(ix, &failure.as_deref().unwrap_or("served"));
        let failure = failure.map(|cause| format!("{} failed: {cause}", self.describe(ix)));
        let exchange = &mut self.calls.exchanges[ix.0];
        assert!(exchange.outcome.is_none(), "a call ends once");
        exchange.outcome = Some(failure.clone().map_or(Ok(()), Err));
        let counts = &mut self.calls.counts;
        let took = self.world.time.since(exchange.began);
        counts.slowest_ms = counts.slowest_ms.max(took.as_millis() as u64);
        counts.served += usize::from(failure.is_none());
        counts.failed += usize::from(failure.is_some());
        if let Some(failure) = failure.filter(|_| exchange.request.must_succeed) {
            self.found(self.caller(ix), failure);
        }
    }

    /// Advances time until every call has ended.
    pub(in crate::agents) fn await_calls(&mut self) {
        self.run_until(CALL_MAX, |mesh| {
            let counts = mesh.calls.counts;
            counts.served + counts.failed == counts.made
        });
        let open = self.calls.exchanges.iter().position(|it| it.outcome.is_none());
        if let Some(ix) = open.map(CallIx).filter(|_| self.findings().is_empty()) {
            self.found(self.caller(ix), format!("{} never ended", self.describe(ix)));
        }
    }

    /// Lists the caller, the start and the failure of each call that has ended.
    pub(in crate::agents) fn ended_calls(
        &self,
    ) -> impl Iterator<Item = (AgentIx, Mono, Option<&str>)> {
        self.calls.exchanges.iter().filter_map(|it| {
            let failure = it.outcome.as_ref()?.as_ref().err();
            Some((it.request.from, it.began, failure.map(String::as_str)))
        })
    }

    fn describe(&self, ix: CallIx) -> String {
        let exchange = &self.calls.exchanges[ix.0];
        let request = exchange.request;
        let to = request.to.map_or("any worker", |host| self.identities[host.0].name.as_str());
        format!("call {} ({} to {to} at {})", ix.0, request.method(), timestamp(exchange.began))
    }
}
