//! The host's end of a stream: admission, the permit for each request, and draining.

use std::time::Duration;

use homing_core::{Command, Failure};
use homing_retry::{Fate, Setback};
use homing_types::permit::{Ask, Permit};
use homing_types::{Mono, NodeId};

use super::CallIx;
use super::streams::{Reply, StreamIx};
use crate::agents::mesh::{Canary, Mesh};
use crate::agents::run::{Run, RunIx};
use crate::agents::stream::service;

/// How long a connection waits for the core to admit its endpoint, as in the transport.
const ADMIT_GRACE: Duration = Duration::from_millis(500);
/// With this many events queued, it waits longer.
const EVENTS_BEHIND: usize = 32;
/// The time in which the notice of a drain takes effect at most callers.
const NOTICE_TIME: Duration = Duration::from_millis(200);
/// How often an admission, a drain or a stop looks whether it can go on.
const CHECK_PERIOD: Duration = Duration::from_millis(20);

impl Mesh {
    /// Handles the header of a stream whose connection has been waiting `since` then.
    pub(super) fn admit_stream(&mut self, ix: StreamIx, mut since: Mono) {
        let host = self.calls.streams[ix.0].host;
        let endpoint = self.runs[self.calls.streams[ix.0].caller.0].main;
        if self.runs[host.0].admitted.contains(&endpoint) {
            let command = Command::Authorize { endpoint, service: service() };
            // A stream stays behind the messages that came before it.
            return self.after_events(host, move |mesh| {
                mesh.ask(host, command, move |mesh, answer| mesh.answer_stream(ix, answer.err()));
            });
        }
        if self.driver(host).queued_events() >= EVENTS_BEHIND {
            since = self.now();
        }
        if self.now().since(since) < ADMIT_GRACE {
            self.plan_in(host, CHECK_PERIOD, move |mesh| mesh.admit_stream(ix, since));
        } else {
            self.tell_caller(ix, Reply::Closed(Fate::Unread));
        }
    }

    fn answer_stream(&mut self, ix: StreamIx, denial: Option<Failure>) {
        let stream = &self.calls.streams[ix.0];
        let reply = match denial {
            _ if stream.is_abandoned => return,
            Some(Failure::Limit { .. }) => Reply::Refused(Setback::Full),
            Some(_) => Reply::Refused(Setback::Final),
            None if self.calls.draining.contains(&stream.host) => Reply::Refused(Setback::Draining),
            None => {
                self.calls.streams[ix.0].permit = Some(self.permit(ix));
                self.calls.streams[ix.0].has_work = true;
                Reply::Accepted
            }
        };
        self.tell_caller(ix, reply);
    }

    fn permit(&self, ix: StreamIx) -> Permit {
        let stream = &self.calls.streams[ix.0];
        let caller = self.runs[stream.caller.0].node_id;
        let access = self.running_core(stream.host).access(self.now_of(stream.host), caller);
        access.incoming(&service()).permit
    }

    /// Gives a request to the program, if the stream is still open and its permit allows that.
    pub(super) fn serve(&mut self, ix: StreamIx, call: CallIx) {
        let request = self.exchange(call).request;
        let stream = &mut self.calls.streams[ix.0];
        let host = stream.host;
        let Some(permit) = &stream.permit else { return };
        let ask = Ask { http: Some((request.method(), "/")), mcp: None };
        stream.has_work = permit.decide(&ask).allows;
        if !stream.has_work {
            return self.tell_caller(ix, Reply::Forbidden);
        }
        self.check_execution(host, call);
        self.plan_in(host, request.work, move |mesh| {
            mesh.calls.streams[ix.0].has_work = false;
            mesh.tell_caller(ix, Reply::Response);
        });
    }

    /// Lists the streams that a host has open, from the callers that a change concerns.
    fn affected_streams(&self, host: RunIx, is_meant: impl Fn(&Run) -> bool) -> Vec<StreamIx> {
        if self.options.canary == Some(Canary::KeepStreamsAfterRevoke) {
            return Vec::new();
        }
        self.streams_of(host, |stream| {
            stream.host == host && stream.permit.is_some() && is_meant(&self.runs[stream.caller.0])
        })
    }

    pub(in crate::agents) fn refresh_permits(&mut self, host: RunIx, peer: Option<NodeId>) {
        for ix in self.affected_streams(host, |run| peer.is_none_or(|peer| run.node_id == peer)) {
            self.calls.streams[ix.0].permit = Some(self.permit(ix));
        }
    }

    pub(in crate::agents) fn cut_callers(&mut self, host: RunIx, is_meant: impl Fn(&Run) -> bool) {
        for ix in self.affected_streams(host, is_meant) {
            self.close_as_host(ix, Fate::Cut);
        }
    }

    fn close_as_host(&mut self, ix: StreamIx, fate: Fate) {
        self.calls.streams[ix.0].permit = None;
        self.tell_caller(ix, Reply::Closed(fate));
    }

    /// Stops a member with notice, once its running requests have ended.
    pub(in crate::agents) fn drain_and_stop(&mut self, run: RunIx) {
        if self.options.canary == Some(Canary::StopWithoutNotice) {
            return self.kill_run(run);
        }
        self.calls.draining.insert(run);
        self.ask(run, Command::SetDraining(true), move |mesh, _| {
            mesh.plan_in(run, NOTICE_TIME, move |mesh| mesh.stop_when_idle(run));
        });
    }

    fn stop_when_idle(&mut self, run: RunIx) {
        let open = self.streams_of(run, |stream| stream.host == run && stream.permit.is_some());
        if open.is_empty() {
            return self.ask(run, Command::Stop, move |mesh, _| {
                mesh.driver(run).is_stopping = true;
                mesh.plan_in(run, CHECK_PERIOD, move |mesh| mesh.exit_when_saved(run));
            });
        }
        for ix in open {
            if !self.calls.streams[ix.0].has_work {
                // The farewell proves that no further request was read.
                self.close_as_host(ix, Fate::Unread);
            }
        }
        self.plan_in(run, CHECK_PERIOD, move |mesh| mesh.stop_when_idle(run));
    }

    fn exit_when_saved(&mut self, run: RunIx) {
        if self.driver(run).is_committing {
            return self.plan_in(run, CHECK_PERIOD, move |mesh| mesh.exit_when_saved(run));
        }
        for ix in self.streams_of(run, |stream| stream.host == run) {
            self.close_as_host(ix, Fate::Broken);
        }
        self.stopped(run);
    }
}
