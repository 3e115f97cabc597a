//! The state and counters of one stream.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use homing_api::calls::{CallKind, CallOutcome, Direction};
use homing_api::streams::{Handling, Protocol, Reads, StreamState};
use homing_api::{ApiError, Code};
use homing_core::replicas::Outcome::{Failed, Served};
use homing_transport::lanes::Switch;
use homing_transport::reset::ResetCause;
use homing_types::{InstanceId, NodeId, Service};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::debug;

use super::ending::{Ending, gone};
use super::outcomes::{Facts, Outcome};
use crate::activity::{Activity, Load, SILENCE};
use crate::calls::{CallSource, RunningCall, Tap, is_recorded};

/// What the holder of a stream shares with the table of all streams.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    pub(crate) peer: NodeId,
    pub(super) endpoint: InstanceId,
    pub(crate) service: Service,
    pub(crate) protocol: Protocol,
    /// What the host of an outgoing stream has said about the service.
    pub(super) handling: OnceLock<Handling>,
    /// Whether the peer opened the stream.
    pub(super) incoming: bool,
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
    pub(super) activity: Arc<Activity>,
    /// Is told when the stream ends a silence.
    resumed: Arc<Notify>,
    pub(super) switch: Weak<Switch>,
    pub(super) calls: Arc<CallSource>,
    pub(super) end: Mutex<Option<Result<(), ApiError>>>,
    pub(super) ending: Ending,
    /// The reason sent to the peer if the stream breaks.
    pub(super) cause: OnceLock<ResetCause>,
    /// The reason that the peer has sent.
    peer_cause: OnceLock<ResetCause>,
    pub(super) severed: watch::Sender<bool>,
    /// The stream's own record, until it ends.
    pub(super) record: Mutex<Option<RunningCall>>,
    pub(super) tap: Mutex<Tap>,
    /// The requests that the gateway has reported, and whose records are not written yet.
    pub(super) open_requests: AtomicU64,
    has_ended: AtomicBool,
    /// The large HTTP/2 requests without a whole response. A cancelled one stays, as its bytes do.
    pub(super) bulk_requests: AtomicU64,
    /// Whether the local program has aborted the stream only because it was done with it.
    pub(super) is_dismissed: AtomicBool,
    /// Whether the stream was allowed, and has lost its access later.
    is_withdrawn: AtomicBool,
}

/// A stream's load, with what is needed to name it after the stream has closed.
#[derive(Debug)]
pub(super) struct StreamLoad {
    pub(super) calls: Arc<CallSource>,
    pub(super) activity: Arc<Activity>,
    pub(super) load: Load,
}

impl StreamLoad {
    pub(super) fn of(entry: &Entry, load: Load) -> Self {
        Self { calls: entry.calls.clone(), activity: entry.activity.clone(), load }
    }
}

impl Entry {
    pub(super) fn new(
        id: u64,
        endpoint: InstanceId,
        protocol: Protocol,
        calls: Arc<CallSource>,
        switch: Weak<Switch>,
        resumed: Arc<Notify>,
    ) -> Self {
        let (incoming, is_recorded) =
            (calls.direction == Direction::In, is_recorded(&calls.service));

        // Only a caller's bytes are tapped. A host reports the requests that it has parsed itself.
        let tap = if is_recorded && !incoming { Tap::Waiting(calls.clone()) } else { Tap::Off };

        Self {
            id,
            peer: calls.peer,
            endpoint,
            service: calls.service.clone(),
            protocol,
            handling: OnceLock::new(),
            incoming,
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            activity: Activity::new(),
            resumed,
            switch,
            end: Mutex::new(None),
            ending: Ending::default(),
            cause: OnceLock::new(),
            peer_cause: OnceLock::new(),
            severed: watch::Sender::new(false),
            record: Mutex::new(is_recorded.then(|| calls.begin(CallKind::Stream))),
            tap: Mutex::new(tap),
            open_requests: AtomicU64::new(0),
            has_ended: AtomicBool::new(false),
            bulk_requests: AtomicU64::new(0),
            is_dismissed: AtomicBool::new(false),
            is_withdrawn: AtomicBool::new(false),
            calls,
        }
    }

    /// Shows bytes to the call log before the peer can have answered them.
    pub(super) fn watch_sent(&self, bytes: &[u8]) {
        if !self.incoming {
            self.activity.watch_caller(bytes);
        }
        self.tap.lock().on_sent(bytes);
    }

    pub(super) fn watch_received(&self, bytes: &[u8]) {
        if self.incoming {
            self.activity.watch_caller(bytes);
        }
        self.tap.lock().on_received(bytes);
    }

    /// Notes that the peer has ended its output.
    pub(super) fn on_peer_end(&self) {
        if self.incoming {
            self.activity.on_caller_done();
        } else if !self.activity.is_caller_done() {
            // A server is not at fault if it breaks off because its client has left.
            self.tap.lock().on_peer_end();
        }
    }

    /// Notes that nothing more can be read, after an error or at the end of the peer's output.
    pub(super) fn on_input_end(&self, is_error: bool) {
        self.tap.lock().on_input_end(is_error);
    }

    /// Returns whether a local program's HTTP/1 request has no complete response yet.
    pub(super) fn awaits_response(&self) -> bool {
        self.tap.lock().sees_requests()
    }

    /// Returns whether a close would cancel an HTTP upload. Raw bytes are delivered after a close.
    pub(super) fn has_upload(&self) -> bool {
        let is_read = self.handling.get().is_some_and(|handling| handling.reads == Reads::Http);
        (is_read || self.activity.is_http()) && self.tap.lock().has_upload()
    }

    pub(super) fn has_bulk(&self) -> bool {
        self.bulk_requests.load(Ordering::Relaxed) > 0
    }

    /// Notes that the stream and its requests began this much earlier than their records.
    pub(super) fn backdate(&self, by: Duration) {
        self.tap.lock().backdate(by);
        if let Some(call) = &mut *self.record.lock() {
            call.backdate(by);
        }
    }

    /// Writes the records of the stream and of the requests that were open on it.
    pub(super) fn record_end(&self) {
        let error = self.recorded_error();
        if error.is_some() {
            self.report_break();
        }
        self.tap.lock().on_end(error);
        self.has_ended.store(true, Ordering::SeqCst);
        self.write_record();
    }

    fn recorded_error(&self) -> Option<Code> {
        // At the host, a stream that its caller did not need is reset before its first byte.
        let is_unused = self.incoming && self.bytes() == (0, 0) && self.state().1 == Some(gone());
        let is_dismissed = is_unused || self.is_dismissed.load(Ordering::Acquire);
        if is_dismissed { None } else { self.break_code() }
    }

    /// Returns why the stream has broken, for the call log. Only a call that was turned away counts
    /// as denied there, or every change of a policy would look like an intrusion.
    pub(super) fn break_code(&self) -> Option<Code> {
        let code = self.state().1?.code;
        Some(if self.is_withdrawn.load(Ordering::Acquire) { Code::StreamBroken } else { code })
    }

    /// Writes the stream's own record, once it and all its reported requests have ended.
    pub(super) fn write_record(&self) {
        if !self.has_ended.load(Ordering::SeqCst) || self.open_requests.load(Ordering::SeqCst) > 0 {
            return;
        }
        let Some(mut call) = self.record.lock().take() else { return };

        (call.received_bytes, call.sent_bytes) = self.bytes();
        call.route = self.calls.route();

        // A service's own refusal stands, however the stream has ended after it.
        let error = if call.error.is_none() { self.recorded_error() } else { None };
        // Each request that has lost its access has a record, and an idle connection is no call.
        let counts = &self.calls.requests;
        let has_requests = counts.begun.load(Ordering::Relaxed) > 0;
        let is_excused = has_requests && self.is_withdrawn.load(Ordering::Acquire);
        let error = if is_excused { None } else { error };
        error.into_iter().for_each(|code| call.fail(code));

        if error.is_some() && call.outcome == CallOutcome::Denied {
            // The rule that allowed the stream is not the one that has ended it.
            let permit = self.calls.permit();
            call.rule = (!permit.is_open()).then(|| permit.for_stream().rule.clone());
        }

        call.requests = Some(counts.begun.load(Ordering::Relaxed)).filter(|count| *count > 0);
        // If nothing on it was served, its record would only contradict or repeat the others.
        let is_unserved = call.requests == Some(counts.unserved.load(Ordering::Relaxed));
        if is_unserved && matches!(call.outcome, CallOutcome::Ok | CallOutcome::Failed) {
            call.discard();
        }
    }

    /// Holds a broken stream against its replica, if that has broken it or has never answered.
    fn report_break(&self) {
        let (received, sent) = self.bytes();
        let is_by_peer = self.peer_cause.get().is_some();
        let mut tap = self.tap.lock();
        if is_by_peer {
            tap.on_peer_reset();
        }
        if !tap.sees_requests() && received == 0 && (is_by_peer || sent > 0) {
            self.calls.report(Failed);
        }
    }

    /// Returns the state and, for a broken stream, the error.
    pub(crate) fn state(&self) -> (StreamState, Option<ApiError>) {
        match &*self.end.lock() {
            None => (StreamState::Open, None),
            Some(Ok(())) => (StreamState::Closed, None),
            Some(Err(error)) => (StreamState::Broken, Some(error.clone())),
        }
    }

    pub(super) fn on_received(&self, bytes: usize) {
        if bytes > 0 {
            let is_first = self.received.fetch_add(bytes as u64, Ordering::Relaxed) == 0;
            // In an unknown protocol, any answer speaks for a replica.
            if is_first && !self.tap.lock().sees_requests() {
                self.calls.report(Served);
            }
            self.on_bytes(self.incoming, bytes);
        }
    }

    pub(super) fn on_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        self.on_bytes(!self.incoming, bytes);
    }

    fn on_bytes(&self, by_caller: bool, count: usize) {
        if self.activity.on_bytes(by_caller, count) >= SILENCE {
            self.resumed.notify_one();
        }
    }

    /// Returns the bytes received and sent.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.sent.load(Ordering::Relaxed))
    }

    pub(super) fn outcome(&self) -> Outcome {
        let ((state, error), (received, sent)) = (self.state(), self.bytes());
        let peer_cause = self.peer_cause.get().copied();
        let is_sticky = self.handling.get().is_some_and(|handling| handling.is_sticky);
        let facts = Facts {
            peer: self.peer,
            endpoint: self.endpoint,
            service: self.service.clone(),
            state,
            error,
            peer_cause,
            is_sticky,
        };
        Outcome { id: self.id, received, sent, facts: Arc::new(facts) }
    }

    pub(super) async fn idle_for(&self, idle: Duration) {
        loop {
            let before = self.bytes();
            tokio::time::sleep(idle).await;
            if self.bytes() == before {
                return;
            }
        }
    }

    /// Resets the stream for its local program.
    pub(super) fn abort(&self, cause: ResetCause, why: ApiError) {
        self.dismiss_if_answered();
        self.reset(cause, why);
    }

    /// HTTP clients drop their idle connections and event feeds, which is not a failed call.
    pub(super) fn dismiss_if_answered(&self) {
        if self.state().0 == StreamState::Open && self.tap.lock().is_answered(self.protocol) {
            self.is_dismissed.store(true, Ordering::Release);
        }
    }

    pub(super) fn reset(&self, cause: ResetCause, why: ApiError) {
        self.cause.get_or_init(|| cause);
        self.cut(why);
    }

    /// Resets a stream that has lost its access.
    pub(super) fn withdraw(&self, cause: ResetCause, why: ApiError) {
        self.is_withdrawn.store(true, Ordering::Release);
        self.reset(cause, why);
    }

    /// Records why the peer has reset the stream, and returns that as an error.
    pub(super) fn on_peer_reset(&self, cause: ResetCause) -> ApiError {
        // A rule against raw bytes refuses a stream before the host's first byte, unless it is new.
        let was_served = self.bytes().0 > 0;
        if was_served && matches!(cause, ResetCause::Withdrawn | ResetCause::Filtered) {
            self.is_withdrawn.store(true, Ordering::Release);
        }
        self.peer_cause.get_or_init(|| cause);
        cause.error()
    }

    pub(super) fn cut(&self, why: ApiError) {
        self.calls.on_break();
        self.end(Err(why));
        self.severed.send_replace(true);
    }

    /// Records the outcome. Only the first call has an effect.
    pub(super) fn end(&self, how: Result<(), ApiError>) {
        self.end.lock().get_or_insert_with(|| {
            self.log_end(&how);
            how
        });
    }

    fn log_end(&self, how: &Result<(), ApiError>) {
        let _span = self.calls.span.enter();
        let (received, sent) = self.bytes();
        match how {
            Ok(()) => debug!(received, sent, "stream closed"),
            Err(error) => {
                let reason = &error.why;
                debug!(code = %error.code, %error, reason, received, sent, "stream reset");
            }
        }
    }
}
