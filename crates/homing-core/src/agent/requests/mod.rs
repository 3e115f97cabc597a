//! Commands that wait; each waits for one thing at a time and ends by its deadline.
//!
//! ```text
//! Find ──resolved──► the command runs with a node ID ──► Record | Echo | Path ──► Reply
//!                        └─► Statement ──► runs again     (while lost trust is being recovered)
//! ```
//! `start` takes a command as far as its peer's node ID, and `reach` waits for the peer itself.
//! `pending` is the table in which a change finds the commands that it concerns.

mod claim;
mod pending;
mod reach;
mod start;

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::dialer::is_joining;
use super::overload;
use super::protocols::dht::{self, Purpose};
use super::state::Setup;
use crate::deadlines::Deadlines;
use crate::io::{Command, DhtKey, Failure, Output, RequestId};
use crate::limits::{BUSY_MEMORY, COMMANDS_MAX};
use crate::message::LookupKey;
use claim::Claim;
use homing_dht::DhtCommand;
use pending::{Need, Pending, PendingCommand, Stage};
use reach::Echoes;

/// The commands in progress.
#[derive(Default)]
pub(crate) struct Requests {
    pending: Pending,
    /// When each command is next looked at.
    due: Deadlines<RequestId>,
    /// The peers whose commands may be able to go on.
    pub(super) changed: BTreeSet<NodeId>,
    /// The peers that stay needed because a command ended as busy and is expected again.
    held: Deadlines<NodeId>,
    was_joining: bool,
}

impl Requests {
    pub(super) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }

    /// Lists the peers that commands are trying to reach or find.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.pending.peers().chain(self.held.keys().copied())
    }

    /// Returns whether the peer is one of [`Requests::peers`].
    pub(crate) fn waits_for(&self, peer: NodeId) -> bool {
        self.needs_link(peer) || self.pending.needing(peer, Need::Record).next().is_some()
    }

    pub(crate) fn needs_link(&self, peer: NodeId) -> bool {
        self.pending.needing(peer, Need::Link).next().is_some() || self.held.get(&peer).is_some()
    }

    /// Returns whether a user is waiting for this lookup.
    pub(crate) fn awaits(&self, key: &LookupKey) -> bool {
        !self.pending.awaiting(key).is_empty()
            || matches!(key, LookupKey::NodeId(peer) if self.needs_link(*peer))
    }

    /// Returns whether a command is waiting, and its reference was not resolved to `peer`.
    pub(crate) fn waits_for_other(&self, request: RequestId, peer: NodeId) -> bool {
        let pending = self.pending.get(request);
        pending.is_some_and(|pending| pending.stage.need().is_none_or(|(other, _)| other != peer))
    }
}

impl Part for Context<'_, Requests> {
    fn on_change(&mut self, change: &Change) {
        match change {
            // Each new command causes these, which do nothing for the peer's other commands.
            Change::PeerNeeded(_) | Change::NeedChanged(_) | Change::StreamPermitted { .. } => {}
            Change::Superseded | Change::OwnRecordPublished | Change::AccessChanged(None) => {
                self.review_all();
            }
            // This ends a recovery.
            Change::LookupEnded { key, .. } if *key == LookupKey::NodeId(self.me) => {
                self.review_all();
            }
            _ => self.own().changed.extend(change.peer()),
        }

        match change {
            Change::Finished { request, outcome } => {
                self.forget(*request);
                self.output(Output::Reply { request: *request, answer: Outcome::clone(outcome) });
            }
            Change::Locate { request, command, ends } => {
                self.locate(*request, Command::clone(command), *ends)
            }
            Change::LookupEnded { key, lookup } => self.on_lookup_ended(key, lookup.as_deref()),
            Change::AnswerWithRecord { request, peer } => {
                self.reply_with_record(*request, *peer, None)
            }
            // A command that timed out has already been answered.
            Change::DhtDone { purpose: Purpose::Lookup { request, key }, outcome, report }
                if self.requests.pending.get(*request).is_some() =>
            {
                self.reply(*request, dht::describe_lookup(key, outcome, report));
            }
            Change::Stopped => {
                for request in self.requests.pending.ids() {
                    self.time_out(request, "this node, which is stopping");
                }
            }
            _ => {}
        }
    }

    /// Advances the commands that are new or due, or whose peer has changed.
    fn tick(&mut self) {
        let now = self.now.mono;
        let is_joining = is_joining(self);
        if std::mem::replace(&mut self.own().was_joining, is_joining) != is_joining {
            self.review_all();
        }
        for peer in self.own().held.take_due(now) {
            // The repeated command may be stuck in this agent's queue, and would have to start over.
            if overload::is_behind(self) {
                self.own().held.set(peer, Some(now.after(BUSY_MEMORY)));
            } else {
                self.emit(Change::NeedChanged(peer));
            }
        }
        let Requests { pending, due, changed, .. } = self.own();
        let mut requests = BTreeSet::from_iter(due.take_due(now));
        for peer in std::mem::take(changed) {
            requests.extend(pending.needing(peer, Need::Link));
            requests.extend(pending.needing(peer, Need::Statement));
        }
        for request in requests {
            self.advance(request);
        }
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.requests.due.next().into_iter().chain(self.requests.held.next()).min()
    }
}

impl Context<'_, Requests> {
    fn review_all(&mut self) {
        for request in self.requests.pending.ids() {
            self.look_again(request, self.now.mono);
        }
    }

    /// Has a waiting command advanced at this time, unless that happens sooner anyway.
    fn look_again(&mut self, request: RequestId, at: Mono) {
        let due = &mut self.own().due;
        let at = due.get(&request).map_or(at, |sooner| sooner.min(at));
        due.set(request, Some(at));
    }

    fn advance(&mut self, request: RequestId) {
        let Some(PendingCommand { stage, ends }) = self.requests.pending.get(request).cloned()
        else {
            return;
        };
        if let Err(failure) = self.check_active() {
            return self.reply(request, Err(failure));
        }

        // Whatever its stage waits for, the command is looked at again when its time is over.
        self.own().due.set(request, Some(ends));
        let is_over = ends <= self.now.mono;
        match stage {
            Stage::Find { command, .. } if is_over => self.give_up_finding(request, &command, ends),
            Stage::Find { command, again: Some(at), .. } if at <= self.now.mono => {
                self.locate(request, *command, ends);
            }
            Stage::Find { again: Some(at), .. } => self.look_again(request, at),
            Stage::Statement { peer, command, .. } => {
                self.resume_after_recovery(request, peer, *command, ends);
            }
            Stage::Record { peer } if is_over => self.reply_with_record(request, peer, None),
            Stage::DhtLookup if is_over => self.time_out(request, "the DHT to answer"),
            Stage::Claim(claim) => self.advance_claim(request, claim, ends),
            Stage::Echo { peer, echoes, began } => {
                self.advance_echo(request, peer, echoes, began, ends);
            }
            Stage::Path { peer, service, began } => {
                self.advance_path(request, peer, &service, began, is_over);
            }
            _ => {}
        }
    }

    /// Moves a command to a stage, in which the next tick advances it.
    fn wait(&mut self, request: RequestId, stage: Stage, ends: Mono) {
        self.forget(request);
        self.announce_if_alone(&stage);
        if let Some((peer, Need::Link)) = stage.need() {
            // This command keeps the peer needed, so the end of the hold would wake all parts in vain.
            self.own().held.set(peer, None);
        }
        self.own().pending.insert(request, PendingCommand { stage, ends });
        self.look_again(request, self.now.mono);
    }

    fn forget(&mut self, request: RequestId) {
        if let Some(PendingCommand { stage, .. }) = self.own().pending.remove(request) {
            self.own().due.set(request, None);
            self.announce_if_alone(&stage);
        }
    }

    /// Tells the other parts of a need that comes or goes, unless another command has it too.
    fn announce_if_alone(&mut self, stage: &Stage) {
        let Some((peer, need)) = stage.need() else { return };
        if self.requests.pending.needing(peer, need).next().is_none() {
            self.emit(Change::NeedChanged(peer));
        }
    }

    fn reply(&mut self, request: RequestId, outcome: Outcome) {
        self.forget(request);
        self.finish(request, outcome);
    }

    fn time_out(&mut self, request: RequestId, what: &str) {
        self.reply(request, Err(Failure::Timeout { what: what.to_owned() }));
    }

    fn check_room(&self) -> Result<(), Failure> {
        let is_full = self.requests.pending.len() + self.fleets.member_lookups() >= COMMANDS_MAX;
        if is_full {
            return Err(Failure::Busy { what: format!("a turn after {COMMANDS_MAX} commands") });
        }
        Ok(())
    }

    /// Starts a user's lookup in the DHT, which is answered when it ends.
    pub(crate) fn look_up_in_dht(&mut self, request: RequestId, key: DhtKey, timeout: Duration) {
        if let Err(failure) = self.check_room().and_then(|()| self.check_active()) {
            return self.reply(request, Err(failure));
        }
        if dht::node(self).is_none() {
            return self.reply(request, Err(Failure::Disabled { what: "the DHT" }));
        }
        let command = match key.slot() {
            Some(slot) => DhtCommand::FindValue { slot },
            None => DhtCommand::FindNode { target: key.point() },
        };
        self.wait(request, Stage::DhtLookup, self.now.mono.after(timeout));
        self.emit(Change::run_in_dht(Purpose::Lookup { request, key }, command));
    }
}
