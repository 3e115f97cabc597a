//! Commands that wait; each waits for one thing at a time and ends by its deadline.
//!
//! ```text
//! Find ──resolved──► the command runs with a node ID ──► Record | Echo | Path ──► Reply
//!                        └─► Statement ──► runs again     (while lost trust is being recovered)
//! ```
//! `start` takes a command as far as its peer's node ID, and `reach` waits for the peer itself.

mod reach;
mod start;

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{Mono, NodeId, Service};

use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::naming::{self, lookup_key};
use super::protocols::dht::{self, Purpose};
use super::state::Setup;
use crate::dht::DhtCommand;
use crate::io::{Command, DhtKey, Failure, Output, PeerRef, RequestId};
use crate::limits::COMMANDS_MAX;
use crate::message::LookupKey;
use reach::Echoes;

/// The commands in progress.
#[derive(Default)]
pub(crate) struct Requests {
    pending: BTreeMap<RequestId, PendingCommand>,
}

#[derive(Clone, Debug)]
struct PendingCommand {
    stage: Stage,
    /// The command's deadline.
    ends: Mono,
}

/// The event that a command is waiting for.
#[derive(Clone, Debug)]
enum Stage {
    /// The resolution of a peer reference.
    Find { reference: PeerRef, command: Box<Command> },
    /// The peer's trust statements, during recovery.
    Statement { peer: NodeId, command: Box<Command>, until: Mono },
    /// A record of the peer.
    Record { peer: NodeId },
    /// The peer's answer to a ping.
    Echo { peer: NodeId, echoes: Echoes },
    /// A confirmed link between both main doors.
    Path { peer: NodeId, service: Service },
    /// The end of a lookup in the DHT.
    DhtLookup,
}

impl Stage {
    /// Returns the peer that the command is trying to reach or find.
    fn peer(&self) -> Option<NodeId> {
        match self {
            Self::Find { .. } | Self::Statement { .. } | Self::DhtLookup => None,
            Self::Record { peer } | Self::Echo { peer, .. } | Self::Path { peer, .. } => {
                Some(*peer)
            }
        }
    }

    /// Returns the key whose lookup would help the command.
    fn key(&self) -> Option<LookupKey> {
        match self {
            Self::Find { reference, .. } => Some(lookup_key(reference)),
            _ => self.peer().map(LookupKey::NodeId),
        }
    }
}

impl Requests {
    pub(super) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }

    fn stages(&self) -> impl Iterator<Item = &Stage> {
        self.pending.values().map(|pending| &pending.stage)
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.stages().filter_map(Stage::peer)
    }

    /// Lists the peers that commands need a link to.
    pub(crate) fn needed_links(&self) -> impl Iterator<Item = NodeId> {
        self.stages().filter(|stage| !matches!(stage, Stage::Record { .. })).filter_map(Stage::peer)
    }

    /// Returns whether a user is waiting for this lookup.
    pub(crate) fn awaits(&self, key: &LookupKey) -> bool {
        self.stages().any(|stage| stage.key().as_ref() == Some(key))
    }

    /// Returns whether a command is waiting, and its reference was not resolved to `peer`.
    pub(crate) fn waits_for_other(&self, request: RequestId, peer: NodeId) -> bool {
        self.pending.get(&request).is_some_and(|pending| match pending.stage {
            Stage::Statement { peer: target, .. } => target != peer,
            _ => pending.stage.peer() != Some(peer),
        })
    }
}

impl Part for Context<'_, Requests> {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::Finished { request, outcome } => {
                self.own().pending.remove(request);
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
                if self.requests.pending.contains_key(request) =>
            {
                self.reply(*request, dht::describe_lookup(key, outcome, report));
            }
            Change::Stopped => {
                for request in self.requests.pending.keys().copied().collect::<Vec<_>>() {
                    self.time_out(request, "this node, which is stopping");
                }
            }
            _ => {}
        }
    }

    /// Advances every command as far as possible.
    fn tick(&mut self) {
        self.resume_after_recovery();
        for (request, PendingCommand { stage, ends }) in self.requests.pending.clone() {
            if let Err(failure) = self.check_active() {
                self.reply(request, Err(failure));
                continue;
            }
            let is_over = ends <= self.now.mono;
            match stage {
                Stage::Find { reference, .. } if is_over => {
                    match naming::resolve(self, self.now, &reference, 0) {
                        Ok(_) => self.time_out(request, &format!("an answer about {reference}")),
                        Err(failure) => self.reply(request, Err(failure)),
                    }
                }
                Stage::Record { peer } if is_over => self.reply_with_record(request, peer, None),
                Stage::DhtLookup if is_over => self.time_out(request, "the DHT to answer"),
                Stage::Echo { peer, echoes } => self.advance_echo(request, peer, echoes, ends),
                Stage::Path { peer, service } => {
                    self.advance_path(request, peer, &service, is_over)
                }
                _ => {}
            }
        }
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let deadline = |PendingCommand { stage, ends }: &PendingCommand| match stage {
            Stage::Echo { echoes, .. } => echoes.again.unwrap_or(Mono::MAX).min(*ends),
            Stage::Statement { until, .. } => (*until).min(*ends),
            _ => *ends,
        };
        self.requests.pending.values().map(deadline).min()
    }
}

impl Context<'_, Requests> {
    fn wait(&mut self, request: RequestId, stage: Stage, ends: Mono) {
        self.own().pending.insert(request, PendingCommand { stage, ends });
    }

    fn reply(&mut self, request: RequestId, outcome: Outcome) {
        self.own().pending.remove(&request);
        self.finish(request, outcome);
    }

    fn time_out(&mut self, request: RequestId, what: &str) {
        self.reply(request, Err(Failure::Timeout { what: what.to_owned() }));
    }

    fn check_room(&self) -> Result<(), Failure> {
        let is_full = self.requests.pending.len() + self.fleets.member_lookups() >= COMMANDS_MAX;
        let limit = Failure::Limit { what: "commands in progress", max: COMMANDS_MAX };
        if is_full { Err(limit) } else { Ok(()) }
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
