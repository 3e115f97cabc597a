//! Resolves members for commands, before the ordinary lookup.
//!
//! A command that names a member is tracked until it ends, and starts again if the name gets a new
//! holder meanwhile.

use homing_base::Mono;

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::naming::{self, fleet_of, lookup_key};
use crate::agent::state::State;
use crate::fleets::Need;
use crate::fleets::limits::REPEATS_MAX;
use crate::io::{Command, PeerRef, RequestId};
use crate::message::LookupKey;

/// A command whose peer may be a member.
pub(super) struct MemberCommand {
    command: Command,
    reference: PeerRef,
    stage: Stage,
    /// When the command stops waiting for a seed, early enough to leave time to connect.
    seed_deadline: Mono,
    ends: Mono,
}

impl MemberCommand {
    pub(super) fn deadline(&self) -> Mono {
        if self.stage == Stage::AwaitingSeed { self.seed_deadline } else { self.ends }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    AwaitingSeed,
    Resolving,
    Running,
}

impl FleetState {
    /// Counts the commands that are waiting for a fleet.
    pub(crate) fn member_lookups(&self) -> usize {
        self.commands.values().filter(|tracked| tracked.stage != Stage::Running).count()
    }
}

/// Returns whether a relay or seed may still connect after a start or a join.
pub(super) fn awaits_seed(state: &State) -> bool {
    state.now.mono < state.fleets.startup_ends
        && state.dialer.seeds.iter().any(|seed| seed.peer != Some(state.me))
}

/// Returns whether a command can go on without an answer, because its peer and a route are known.
fn is_located(state: &State, reference: &PeerRef) -> bool {
    naming::resolve(state, state.now, reference, 0).is_ok_and(|found| {
        let has_route = found.peer == state.me
            || state.connections.links.is_connected(found.peer)
            || state.directory.known.valid(state.now, found.peer).is_some();
        found.settled && has_route
    })
}

impl Context<'_, FleetState> {
    pub(super) fn track_command(
        &mut self,
        request: RequestId,
        reference: &PeerRef,
        command: &Command,
        ends: Mono,
    ) {
        let (now, reference, command) = (self.now.mono, reference.clone(), command.clone());
        // Without a fleet, the command can only succeed if a seed returns a lost membership.
        let seed_deadline =
            if self.fleets.has_joined() { now.after(ends.since(now) / 3) } else { ends };
        let stage = Stage::AwaitingSeed;
        self.own()
            .commands
            .insert(request, MemberCommand { command, reference, stage, seed_deadline, ends });
    }

    /// Asks this agent's fleets about a member that is not known here.
    pub(crate) fn look_up_member(&mut self, key: &LookupKey) {
        let now = self.now;
        if !self.fleets.machine.is_settled(now, None, key) {
            // No command waits for the answer. The IDs of commands count up and never get this high.
            let request = RequestId(self.rng().token() | (1 << 63));
            self.own().machine.find(now, request, None, key, Need::Answer);
        }
    }

    pub(super) fn advance_commands(&mut self) {
        for request in self.fleets.commands.keys().copied().collect::<Vec<_>>() {
            let MemberCommand { stage, ends, .. } = self.fleets.commands[&request];
            match stage {
                Stage::Running => self.follow_name(request),
                _ if ends <= self.now.mono || !self.is_active() => self.resume_command(request),
                Stage::AwaitingSeed => self.find_member(request),
                Stage::Resolving => {}
            }
        }
    }

    fn find_member(&mut self, request: RequestId) {
        let (now, awaits_seed) = (self.now, awaits_seed(self));
        let is_located = is_located(self, &self.fleets.commands[&request].reference);
        let FleetState { machine, commands, .. } = self.own();
        let Some(tracked) = commands.get_mut(&request) else { return };
        let (fleet, key) = (fleet_of(&tracked.reference), lookup_key(&tracked.reference));
        let is_ready = |id| {
            machine.has_seed(id)
                && machine.ledger(id).is_some_and(|ledger| ledger.policy().is_some())
        };
        if awaits_seed && now.mono < tracked.seed_deadline && !machine.ids(fleet).any(is_ready) {
            return;
        }
        if is_located && machine.is_settled(now, fleet, &key) {
            return self.resume_command(request);
        }
        tracked.stage = Stage::Resolving;
        let need = if is_located { Need::Refresh } else { Need::Answer };
        machine.find(now, request, fleet, &key, need);
    }

    /// Asks a new seed about the peers of running commands, which may have moved or been replaced
    /// while no seed could say so.
    pub(super) fn refresh_commands(&mut self) {
        let now = self.now;
        let FleetState { machine, commands, .. } = self.own();
        let running = commands.iter().filter(|(_, tracked)| tracked.stage == Stage::Running);
        for (request, MemberCommand { reference, .. }) in running.take(REPEATS_MAX) {
            machine.find(now, *request, fleet_of(reference), &lookup_key(reference), Need::Refresh);
        }
    }

    pub(super) fn resume_command(&mut self, request: RequestId) {
        if let Some(tracked) = self.own().commands.get_mut(&request)
            && std::mem::replace(&mut tracked.stage, Stage::Running) != Stage::Running
        {
            self.run_command(request);
        }
    }

    /// Restarts a waiting command whose name has a new holder.
    fn follow_name(&mut self, request: RequestId) {
        let reference = &self.fleets.commands[&request].reference;
        if let Ok(Some(holder)) = naming::member(self, self.now, reference)
            && self.requests.waits_for_other(request, holder)
        {
            self.run_command(request);
        }
    }

    fn run_command(&mut self, request: RequestId) {
        let MemberCommand { command, ends, .. } = &self.fleets.commands[&request];
        self.emit(Change::Locate { request, command: Box::new(command.clone()), ends: *ends });
    }
}
