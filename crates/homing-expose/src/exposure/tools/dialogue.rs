//! Passes the messages of one request, event stream or stdio stream to all that follow them.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_mcp::observe::{Framing, Seen};
use homing_mcp::rules::View;
use homing_mcp::rules::listeners::Listeners;
use homing_mcp::rules::sieve::{Audience, Sieve};
use homing_streams::calls::{CallSource, Origin, Pending};
use homing_types::permit::Permit;
use hyper::body::Bytes;
use parking_lot::Mutex;

use super::endpoints::Trial;
use super::view::PermitView;
use crate::exposure::task_owners::CallerTasks;

/// What the client's and the server's direction share.
pub(super) struct Dialogue {
    pub(super) pending: Arc<Pending>,
    pub(super) listeners: Mutex<Listeners>,
    pub(super) trial: Option<Box<Trial>>,
    pub(super) tasks: Option<CallerTasks>,
}

impl Dialogue {
    pub(super) fn new(trial: Option<Box<Trial>>, tasks: Option<CallerTasks>) -> Arc<Self> {
        Arc::new(Self { pending: Arc::default(), listeners: Mutex::default(), trial, tasks })
    }

    /// Returns whether anything waits for the server's messages.
    pub(super) fn awaits_response(&self) -> bool {
        !self.pending.is_empty()
            || self.listeners.lock().has_subscriptions()
            || self.trial.as_deref().is_some_and(Trial::is_open)
    }

    /// Notes a message of the server.
    pub(super) fn on_output(&self, seen: &Seen) {
        if let Some(trial) = &self.trial {
            trial.on_response(seen);
        }
        self.pending.on_message(seen);
    }
}

/// The client's direction.
pub(super) struct Inbound {
    pub(super) origin: Origin,
    pub(super) dialogue: Arc<Dialogue>,
}

impl Inbound {
    /// Notes a message on its way to the server.
    pub(super) fn on_message(&mut self, seen: &Seen) {
        self.dialogue.listeners.lock().on_input(seen);
        if let Some(trial) = &self.dialogue.trial {
            trial.on_request(seen);
        }
        self.origin.on_message(seen);
    }
}

/// The server's direction.
pub(super) struct Outbound {
    pub(super) sieve: Sieve,
    pub(super) dialogue: Arc<Dialogue>,
    source: Arc<CallSource>,
    /// `None` on stdio.
    path: Option<String>,
    /// The permit whose tools the client knows of.
    announced: Arc<Permit>,
    change: Option<BoxFuture<'static, Arc<Permit>>>,
}

impl Outbound {
    pub(super) fn new(
        framing: Framing,
        dialogue: Arc<Dialogue>,
        source: Arc<CallSource>,
        path: Option<String>,
    ) -> Self {
        let announced = source.permit();
        Self { sieve: Sieve::new(framing), dialogue, source, path, announced, change: None }
    }

    /// Returns the bytes to pass on in place of the server's, or `None` if those pass as they are.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Option<Bytes> {
        if self.dialogue.awaits_response() {
            self.sieve.observe();
        }
        self.sift(|sieve, audience| sieve.push(bytes, audience))
    }

    /// Returns what is still held when the server's output ends.
    pub(super) fn finish(&mut self) -> Bytes {
        self.sift(Sieve::finish).into()
    }

    /// Returns the next notification that the caller's tools have changed. A server's message can
    /// make one due without a wake-up, so this must be polled after each [`Self::push`].
    pub(super) fn poll_notification(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        let Self { sieve, dialogue, source, path, announced, change } = self;
        while let Poll::Ready(permit) = change
            .get_or_insert_with(|| source.permit_after(announced.clone()).boxed())
            .poll_unpin(cx)
        {
            let tasks = dialogue.tasks.as_ref();
            let view = PermitView { source, tasks, permit: &permit, path: path.as_deref() };
            // A caller that has lost the whole service is about to lose this stream too.
            if permit.for_stream().allows && view.differs_from(announced) {
                dialogue.listeners.lock().on_change();
            }
            *announced = permit;
            *change = None;
        }
        let due = dialogue.listeners.lock().poll_notification();
        due.map_or(Poll::Pending, |message| Poll::Ready(sieve.framed(&[message]).into()))
    }

    fn sift<T>(&mut self, step: impl FnOnce(&mut Sieve, &mut Audience<'_>) -> T) -> T {
        let permit = self.source.permit();
        let view = PermitView {
            source: &self.source,
            tasks: self.dialogue.tasks.as_ref(),
            permit: &permit,
            path: self.path.as_deref(),
        };
        let view = permit.names_tools().then_some::<&dyn View>(&view);
        let found = &mut |seen| self.dialogue.on_output(&seen);
        let listeners = &mut *self.dialogue.listeners.lock();
        step(&mut self.sieve, &mut Audience { view, listeners, found })
    }
}
