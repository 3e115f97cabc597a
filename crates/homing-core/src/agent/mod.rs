//! One agent: composes the parts that each own a share of its state.
//!
//! ```text
//! Input ──► the part that owns it ──► Output
//!                  │       ▲
//!                  ▼       │  every part may react
//!               queue of changes
//! ```
//! A part reads the others through its `Context`, and affects them only by queueing a `Change`.
//! `state` lists the parts, `inputs` routes to them, and `views` has the read-only queries.
//! [`access`], `naming`, `overload`, `routes` and `seeds` keep no state; they answer questions
//! about several parts. [`writes`] is for the shell, and says which outputs wait for the disk.

pub mod access;
mod audit_log;
mod authorization;
mod change;
mod connections;
mod context;
mod dialer;
mod directory;
mod inputs;
mod instance;
mod locality;
mod lookups;
mod meanings;
mod naming;
mod overload;
mod privacy;
pub(crate) mod protocols;
mod requests;
mod routes;
mod seeds;
mod state;
mod statements;
#[cfg(test)]
mod tests;
mod touched;
mod trust_view;
mod unanswered;
mod views;
pub mod writes;

use std::time::Duration;

use homing_types::{IdentityKey, InstanceId, MessageId, Mono, NodeId, Now};

use crate::io::{
    DialId, Incoming, Input, Obstacle, Outgoing, OutgoingState, Output, ServiceRequirements,
    Settings, Stored, Stranded, Subscription,
};
use crate::limits::{CHANGES_MAX, CLOCK_JUMP_MAX, LAG_MEMORY, LATE_MAX, STALL_MIN};
use crate::restrictions::{Losses, StartRestrictions};
use crate::rng::SeededRng;
use authorization::Authorization;
use change::Change;
use connections::Connections;
use context::{Context, Effects};
use dialer::Dialer;
use protocols::mail::MailState;
use state::{PARTS, Setup, State};

/// One agent. See the crate's documentation for the contract.
pub struct Agent {
    state: Box<State>,
    effects: Effects,
    wakeup: Option<Mono>,
    /// When a wakeup was last late enough for a suspend.
    late_at: Option<Mono>,
}

impl Agent {
    /// Creates an agent from its stored state; `seed` determines its jitter and tokens.
    #[must_use]
    pub fn new(
        settings: Settings,
        key: IdentityKey,
        stored: Stored,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let (me, mut rng) = (key.node_id(), SeededRng::new(seed));
        let state = Box::new(State::new(Setup { now, settings, key, me, stored, rng: &mut rng }));
        let mut agent = Self { state, effects: Effects::new(rng), wakeup: None, late_at: None };
        agent.effects.changes.push(Change::Started);
        agent.apply_changes();
        agent.schedule_wakeup();
        agent
    }

    /// Handles one input and queues the results for [`Agent::poll_output`].
    pub fn handle(&mut self, now: Now, input: Input) {
        self.advance_clock(now);
        self.route(input);
        self.settle();
    }

    /// Returns the next output; after `None`, wait for [`Agent::next_wakeup`] or an input.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.effects.outputs.pop_front()
    }

    /// Returns the deadline for calling [`Agent::handle`] with [`Input::Wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        self.wakeup
    }

    /// Sets the restrictions that are not in the store. Call it before the first input.
    pub fn set_restrictions(&mut self, services: ServiceRequirements, start: &StartRestrictions) {
        self.part::<Authorization>().start_with(services, start);
        self.apply_changes();
    }

    /// Names the restrictions that an earlier run had and this home lacks.
    #[must_use]
    pub fn lost_restrictions(&self) -> Losses {
        authorization::losses::view(&self.state)
    }

    /// Returns the offers to lend a service, oldest first.
    #[must_use]
    pub fn share_offers(&self) -> &[crate::io::ShareOffer] {
        &self.state.statements.offers
    }

    /// Lists the addresses of the unlinked peers to join through, unless a relay leads to them.
    #[must_use]
    pub fn silent_seeds(&self) -> Vec<String> {
        unanswered::of_seeds(&self.state)
    }

    /// Lists the linked registries that exchange registrations, with their instances.
    #[must_use]
    pub fn linked_registries(&self) -> Vec<(NodeId, InstanceId)> {
        protocols::registry::linked(&self.state)
    }

    /// Returns whether the gateway may lead only to agents.
    #[must_use]
    pub fn is_sandboxed(&self) -> bool {
        self.state.is_sandboxed()
    }

    /// Reports whether the store is writable. While it is not, new messages stay with their senders.
    pub fn set_store_writable(&mut self, now: Now, writable: bool) {
        self.advance_clock(now);
        self.part::<MailState>().set_writable(writable);
        self.wake_now();
        self.settle();
    }

    /// Reports that inputs are waiting in the shell, so that no peer is blamed for its silence.
    pub fn note_backlog(&mut self, now: Now) {
        self.state.connections.stalled_at = Some(now.mono);
    }

    /// Returns whether a call that has waited for a peer `since` then is slow for another reason
    /// than the peer's silence.
    #[must_use]
    pub fn is_busy(&self, now: Now, peer: NodeId, since: Mono) -> bool {
        overload::is_busy(&self.state, now.mono, peer, since)
            || overload::is_unasked(&self.state, now.mono, peer, since)
            || overload::was_heard(&self.state, now, peer, since)
    }

    /// Returns whether a stand-in may yet answer a call, although no relay or peer is heard.
    #[must_use]
    pub fn awaits_stand_in(&self) -> bool {
        protocols::fleets::awaits_stand_in(&self.state, None)
    }

    /// Returns whether streams may use the connection that a dial makes. Severing them then ends the
    /// link too, so this excludes peers to whom it would have to carry a revocation.
    #[must_use]
    pub fn is_for_streams(&self, dial: DialId) -> bool {
        self.state.dialer.peer_of(dial).is_some_and(|peer| {
            self.state.fleets.is_contact(peer) && self.state.statements.trust.pair(peer).is_none()
        })
    }

    /// Returns unread messages, oldest first, including files not yet fetched.
    pub fn inbox(&self) -> impl Iterator<Item = &Incoming> {
        self.state.mail.machine.inbox()
    }

    /// Returns undelivered messages, ordered by peer and age.
    pub fn outbox(&self) -> impl Iterator<Item = (&Outgoing, OutgoingState)> {
        self.state.mail.machine.outbox()
    }

    /// Gives read access to the inbox and the outbox.
    #[must_use]
    pub fn mail(&self) -> &crate::messages::Messages {
        &self.state.mail.machine
    }

    /// Looks up an undelivered message.
    #[must_use]
    pub fn outgoing(&self, id: MessageId) -> Option<(&Outgoing, OutgoingState)> {
        self.state.mail.machine.outgoing(id)
    }

    /// Returns what this agent knows to be in the way of an undelivered message.
    #[must_use]
    pub fn obstacle(&self, now: Now, message: &Outgoing) -> Option<Obstacle> {
        protocols::mail::obstacle(&self.state, now, message)
    }

    /// Lists the messages that should go to another member, or returns `None` if the outbox has no
    /// message for a tag.
    #[must_use]
    pub fn stranded_messages(&self, now: Now) -> Option<Vec<Stranded>> {
        let all = self.state.mail.machine.stranded(now)?.into_iter();
        Some(all.filter_map(|it| meanings::within_fleet(&self.state, it)).collect())
    }

    /// Returns this agent's subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<Subscription> {
        self.state.mail.machine.subscriptions()
    }

    /// Returns the peers' subscriptions to this agent's topics.
    #[must_use]
    pub fn subscribers(&self) -> Vec<(NodeId, Subscription)> {
        self.state.mail.machine.subscribers()
    }

    fn part<P>(&mut self) -> Context<'_, P> {
        Context::new(&mut self.state, &mut self.effects)
    }

    /// Takes the time of an input. A late wakeup or a jump of the wall clock means that the machine
    /// was suspended, but wakeups that are a little late again and again mean overload.
    fn advance_clock(&mut self, now: Now) {
        let last = std::mem::replace(&mut self.state.now, now);
        let delay = self.wakeup.map_or(Duration::ZERO, |at| now.mono.since(at));
        if delay > STALL_MIN {
            self.note_backlog(now);
        }
        let is_overloaded = self.late_at.is_some_and(|at| now.mono.since(at) < LAG_MEMORY);
        if delay > LATE_MAX {
            self.late_at = Some(now.mono);
        }
        let late = delay > if is_overloaded { CLOCK_JUMP_MAX } else { LATE_MAX };
        let jumped = now.wall.since(last.wall) > now.mono.since(last.mono) + CLOCK_JUMP_MAX;
        if late || jumped {
            tracing::debug!(late, jumped, "woke up late, probing every link");
            self.part::<Connections>().probe_after_suspend();
            if jumped {
                self.part::<Connections>().retry_early_records();
            }
            self.effects.changes.push(Change::Resumed);
            self.apply_changes();
            self.wake_now();
        }
    }

    /// Shows each queued change to every part. The consequences of a change are applied before the
    /// change that was queued after it.
    fn apply_changes(&mut self) {
        let mut stack = Vec::new();
        for _ in 0..CHANGES_MAX {
            stack.extend(self.effects.changes.drain(..).rev());
            let Some(change) = stack.pop() else { return };
            if change.needs_tick(self.state.me) {
                self.wake_now();
            }
            match &change {
                Change::Redeliver { link, peer, message } => self.deliver(*link, *peer, message),
                Change::Release { link, message } => {
                    self.part::<Connections>().confirm(*link, message);
                    self.dispatch(*link, *message.clone());
                }
                _ => {}
            }
            for visit in PARTS {
                visit(&mut self.state, &mut self.effects, &mut |part| part.on_change(&change));
            }
        }
        unreachable!("the parts keep causing changes in each other");
    }

    /// Applies the queued changes, and lets every part do its work if a wakeup is due.
    fn settle(&mut self) {
        self.apply_changes();
        if self.wakeup.is_none_or(|at| at > self.state.now.mono) {
            return;
        }
        for visit in PARTS {
            visit(&mut self.state, &mut self.effects, &mut |part| part.tick());
            self.apply_changes();
        }
        // Commands that started or ended change which peers are needed.
        self.part::<Dialer>().follow_commands();
        self.apply_changes();
        self.part::<Connections>().send_watches();
        self.part::<Connections>().schedule_links();
        self.schedule_wakeup();
        #[cfg(test)]
        self.compare_with_full_scan();
    }

    /// Checks that no change has gone unnoticed, if the tables are small.
    #[cfg(test)]
    fn compare_with_full_scan(&mut self) {
        let state = &self.state;
        let size = state.connections.links.len().max(state.directory.known.len());
        if crate::work::may_scan(size) && !state.fleets.machine.has_affected() {
            self.part::<Connections>().check_schedule();
            self.part::<Connections>().check_watches();
            self.part::<Dialer>().check_goals();
        }
    }

    fn schedule_wakeup(&mut self) {
        let mut earliest: Option<Mono> = None;
        for visit in PARTS {
            visit(&mut self.state, &mut self.effects, &mut |part| {
                earliest = earliest.into_iter().chain(part.next_wakeup()).min();
            });
        }
        // Leftover work must not cause a busy loop.
        let soonest = self.state.now.mono.after(Duration::from_millis(1));
        self.wakeup = earliest.map(|at| at.max(soonest));
    }

    /// Makes the parts tick before the current input is done.
    fn wake_now(&mut self) {
        self.wakeup = Some(self.state.now.mono);
    }
}
