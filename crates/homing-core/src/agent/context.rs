//! What a part of the agent may touch.
//!
//! A [`Context`] dereferences to the whole [`State`] for reading. It writes only to the part's own
//! state and to the [`Effects`], so no part can call into another.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::Deref;

use homing_types::Mono;

use super::change::Change;
use super::state::{Field, State};
use crate::io::{Answer, Batch, Event, Failure, LinkId, Output, RequestId};
use crate::message::Message;
use crate::rng::SeededRng;
use crate::view::Counters;

/// The result of a command.
pub(crate) type Outcome = Result<Answer, Failure>;

/// The behaviour of a part, implemented by its [`Context`].
pub(crate) trait Part {
    /// Reacts to a change, which any part may have queued.
    fn on_change(&mut self, change: &Change);
    /// Does the work that is due.
    fn tick(&mut self);
    /// Returns the time at which `tick` is next needed.
    fn next_wakeup(&self) -> Option<Mono>;
}

/// What every part may write to.
pub(crate) struct Effects {
    pub outputs: VecDeque<Output>,
    /// The changes that the running part has queued, oldest first.
    pub changes: Vec<Change>,
    pub counters: Counters,
    rng: SeededRng,
}

impl Effects {
    pub(super) fn new(rng: SeededRng) -> Self {
        Self { outputs: VecDeque::new(), changes: Vec::new(), counters: Counters::default(), rng }
    }
}

/// The access that the part with the state `P` has to the agent.
pub(crate) struct Context<'a, P> {
    state: &'a mut State,
    effects: &'a mut Effects,
    part: PhantomData<P>,
}

impl<P> Deref for Context<'_, P> {
    type Target = State;

    fn deref(&self) -> &State {
        self.state
    }
}

impl<'a, P> Context<'a, P> {
    pub(super) fn new(state: &'a mut State, effects: &'a mut Effects) -> Self {
        Self { state, effects, part: PhantomData }
    }

    /// Returns the part's own state for writing.
    pub(crate) fn own(&mut self) -> &mut P
    where
        P: Field,
    {
        P::of(self.state)
    }

    /// Queues a change. The parts see it after the running function has returned.
    pub(crate) fn emit(&mut self, change: Change) {
        self.effects.changes.push(change);
    }

    /// Answers a command, after the changes that are already queued have taken effect.
    pub(crate) fn finish(&mut self, request: RequestId, outcome: Outcome) {
        self.emit(Change::Finished { request, outcome: Box::new(outcome) });
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.effects.outputs.push_back(output);
    }

    pub(crate) fn send(&mut self, link: LinkId, message: Message) {
        *self.counters().messages_out.entry(message.kind()).or_default() += 1;
        self.output(Output::Send { link, message });
    }

    pub(crate) fn notify(&mut self, event: Event) {
        if let Event::Message(crate::io::MessageEvent::Arrived(message)) = &event {
            // The event holds the message's body, which must stay out of the log.
            tracing::debug!(peer = %message.from.fmt_short(), "a message arrived");
        } else {
            tracing::debug!(?event, "event");
        }
        self.output(Output::Notify(event));
    }

    /// Persists a batch atomically, unless it is empty.
    pub(crate) fn persist(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.counters().batches += 1;
            self.output(Output::Persist(batch));
        }
    }

    pub(crate) fn counters(&mut self) -> &mut Counters {
        &mut self.effects.counters
    }

    pub(crate) fn rng(&mut self) -> &mut SeededRng {
        &mut self.effects.rng
    }
}
