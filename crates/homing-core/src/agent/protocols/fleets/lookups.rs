//! Resolves members for commands, before the ordinary lookup.
//!
//! A command that names a member is tracked until it ends, and starts again if the name gets a new
//! holder meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Address, Mono, NodeId};

use super::{FleetState, awaits_stand_in};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::naming::{self, fleet_of, lookup_key};
use crate::agent::state::State;
use crate::agent::{dialer, overload};
use crate::deadlines::Deadlines;
use crate::fleets::Need;
use crate::fleets::limits::{MEMBERSHIP_RETURN, REPEATS_MAX, STARTUP_SLOW, WATCHES_MAX};
use crate::io::{Command, Failure, PeerRef, RequestId};
use crate::limits::BUSY_MAX;
use crate::links::Link;
use crate::message::LookupKey;

/// The commands whose peer may be a member.
#[derive(Default)]
pub(super) struct MemberCommands {
    all: BTreeMap<RequestId, MemberCommand>,
    /// Those that are new, or wait for the first seed.
    awaiting_seed: BTreeSet<RequestId>,
    /// Those that have been resolved, by what they name.
    running: BTreeSet<(LookupKey, RequestId)>,
    /// When each of the others stops waiting.
    pub deadlines: Deadlines<RequestId>,
}

struct MemberCommand {
    command: Command,
    reference: PeerRef,
    /// When the command stops waiting for a seed, early enough to leave time to connect.
    seed_deadline: Mono,
    ends: Mono,
}

impl MemberCommands {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn remove(&mut self, request: RequestId) {
        if let Some(tracked) = self.all.remove(&request) {
            self.awaiting_seed.remove(&request);
            self.running.remove(&(lookup_key(&tracked.reference), request));
            self.deadlines.set(request, None);
        }
    }

    fn naming(&self, key: LookupKey) -> impl Iterator<Item = RequestId> {
        let range = (key.clone(), RequestId(0))..=(key, RequestId(u64::MAX));
        self.running.range(range).map(|(_, request)| *request)
    }
}

impl FleetState {
    /// Counts the commands that are waiting for a fleet.
    pub(crate) fn member_lookups(&self) -> usize {
        self.commands.all.len() - self.commands.running.len()
    }
}

/// Returns whether a relay or seed may still connect after a start or a join.
pub(super) fn awaits_seed(state: &State) -> bool {
    state.now.mono < state.fleets.startup_ends
        && state.dialer.seeds.iter().any(|seed| seed.peer != Some(state.me))
}

/// Returns whether that is so, or the first exchange with a relay is slow but under way.
pub(super) fn is_joining(state: &State) -> bool {
    let is_early = state.now.mono < state.fleets.startup_ends.after(STARTUP_SLOW);
    let is_under_way = || {
        dialer::is_joining(state)
            || overload::awaits_seed(state)
            || overload::awaits_first_seed(state)
            || state.dialer.seed_peers().any(|seed| is_syncing(state, seed))
    };
    state.fleets.has_joined() && (awaits_seed(state) || (is_early && is_under_way()))
}

/// Returns whether no seed agrees on a fleet yet, although one soon may. An agent with only its key
/// is in no fleet until a seed that has just been linked returns its membership.
pub(in crate::agent) fn is_reaching_fleet(state: &State) -> bool {
    let machine = &state.fleets.machine;
    let is_in_sync = |seed| machine.ids(None).any(|id| machine.is_in_sync(seed, id));
    let has_spoken = |seed| {
        let is_old = |link: &Link| state.now.mono.since(link.up_at) >= MEMBERSHIP_RETURN;
        state.connections.links.of(seed).any(is_old)
    };
    if state.fleets.has_joined() {
        is_joining(state) && !state.dialer.seed_peers().any(is_in_sync)
    } else {
        awaits_seed(state) && !state.dialer.seed_peers().any(has_spoken)
    }
}

/// Returns whether a public seed is linked, but agrees on no ledger yet.
fn is_syncing(state: &State, seed: NodeId) -> bool {
    let machine = &state.fleets.machine;
    state.connections.is_public(seed) && !machine.ids(None).any(|id| machine.is_in_sync(seed, id))
}

fn is_unknown(state: &State, reference: &PeerRef) -> bool {
    matches!(naming::resolve(state, state.now, reference, 0), Err(Failure::NotFound { .. }))
}

/// Returns whether only a seed that is still connecting can say who is meant.
fn depends_on_seed(state: &State, reference: &PeerRef) -> bool {
    let machine = &state.fleets.machine;
    let has_other_source = || {
        state.connections.links.peers().any(|peer| !state.dialer.is_seed(peer))
            || machine.ids(None).any(|id| machine.stand_ins(state.now, id).any(|it| it != state.me))
    };
    let is_member = fleet_of(reference).is_some();
    is_joining(state)
        && (is_member || state.has_relay())
        && !has_other_source()
        && is_unknown(state, reference)
}

/// Returns whether a command can go on without an answer, because its peer and a route are known.
fn is_located(state: &State, reference: &PeerRef) -> bool {
    naming::resolve(state, state.now, reference, 0)
        .is_ok_and(|found| found.settled && has_route(state, found.peer))
}

/// Returns whether that is so, or the peer has addresses to try without a relay.
fn can_be_dialled(state: &State, reference: &PeerRef) -> bool {
    naming::resolve(state, state.now, reference, 0).is_ok_and(|found| {
        (found.settled && has_route(state, found.peer))
            || state.connections.addresses.knows(found.peer)
    })
}

fn has_route(state: &State, peer: NodeId) -> bool {
    peer == state.me
        || state.connections.links.is_connected(peer)
        || state.directory.known.valid(state.now, peer).is_some()
}

/// Returns whether a peer is being waited for while the relay has a crowd. The relay tells of its
/// stop or move, so a question in each period of the call would only add to the load.
fn is_waiting_in_crowd(state: &State, reference: &PeerRef) -> bool {
    let now = state.now.mono;
    naming::resolve(state, state.now, reference, 0).is_ok_and(|found| {
        overload::awaits_hub(state, now, found.peer)
            || overload::awaits_welcome(state, now, found.peer)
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
        let commands = &mut self.own().commands;
        commands.all.insert(request, MemberCommand { command, reference, seed_deadline, ends });
        commands.awaiting_seed.insert(request);
        commands.deadlines.set(request, Some(seed_deadline));
    }

    /// Asks this agent's fleets about a member that is not known here.
    pub(crate) fn look_up_member(&mut self, key: &LookupKey) {
        if !self.fleets.machine.is_settled(self.now, None, key) {
            self.find_in_background(key, Need::Answer);
        }
    }

    pub(super) fn find_in_background(&mut self, key: &LookupKey, need: Need) {
        let now = self.now;
        // No command waits for the answer. The IDs of commands count up and never get this high.
        let request = RequestId(self.rng().token() | (1 << 63));
        self.own().machine.find(now, request, None, key, need);
    }

    /// Asks a new seed who holds the names that undelivered messages were sent to.
    pub(super) fn look_up_addressees(&mut self) {
        for name in self.mail.awaited_names().into_iter().take(WATCHES_MAX) {
            self.look_up_member(&LookupKey::Name(name));
        }
    }

    /// Lets lookups outlast the link to a relay that still runs, however slowly it is restored.
    pub(super) fn await_returning_relay(&mut self) {
        let now = self.now;
        let machine = &self.fleets.machine;
        let is_returning = |relay| {
            let is_new = |link: &Link| now.mono.since(link.up_at) < BUSY_MAX;
            self.dialer.is_connected_relay(relay)
                && self.connections.links.of(relay).any(is_new)
                && is_syncing(self, relay)
        };
        if machine.ids(None).any(|id| !machine.expects_seed(now, id))
            && (overload::awaits_seed(self) || self.dialer.seed_peers().any(is_returning))
            && self.own().machine.extend_handovers(now)
        {
            // A relay that has fallen silent looks the same, so only commands that need it wait on.
            let all = self.fleets.commands.all.iter();
            let ready = all.filter(|(_, command)| can_be_dialled(self, &command.reference));
            for request in ready.map(|(request, _)| *request).collect::<Vec<_>>() {
                self.resume_command(request);
            }
        }
    }

    /// Test: `a_slow_relay_is_not_asked_the_same_again_at_once`.
    pub(super) fn spare_slow_relay(&mut self) {
        let now = self.now.mono;
        if self.fleets.member_lookups() > 0 && overload::is_congested(self, now, Mono::default()) {
            self.own().machine.skip_repeats(now);
        }
    }

    pub(super) fn advance_commands(&mut self) {
        for request in self.fleets.commands.awaiting_seed.clone() {
            self.find_member(request);
        }
        let until = if self.is_active() { self.now.mono } else { Mono::MAX };
        for request in self.own().commands.deadlines.take_due(until) {
            self.stop_waiting(request);
        }
    }

    fn find_member(&mut self, request: RequestId) {
        let now = self.now;
        let machine = &self.fleets.machine;
        let MemberCommand { ref reference, seed_deadline, ends, .. } =
            self.fleets.commands.all[&request];
        let fleet = fleet_of(reference).cloned();
        let key = lookup_key(reference);

        let is_ready = |id| {
            machine.has_seed(id)
                && machine.ledger(id).is_some_and(|ledger| ledger.policy().is_some())
        };
        if !machine.ids(fleet.as_ref()).any(is_ready) {
            if awaits_seed(self) && now.mono < seed_deadline {
                return;
            }
            if depends_on_seed(self, reference) {
                return self.own().commands.deadlines.set(request, Some(ends));
            }
        }

        let is_located = is_located(self, reference);
        if is_located
            && (machine.is_settled(now, fleet.as_ref(), &key)
                || is_waiting_in_crowd(self, reference))
        {
            return self.resume_command(request);
        }

        let FleetState { machine, commands, .. } = self.own();
        commands.awaiting_seed.remove(&request);
        // A member that is known must not be missed because its relay is slow.
        let until = if is_located { now.mono.after(ends.since(now.mono) / 2) } else { ends };
        commands.deadlines.set(request, Some(until));
        let need = if is_located { Need::Refresh } else { Need::Answer };
        machine.find(now, request, fleet.as_ref(), &key, need);
    }

    /// Runs a command with what is known. While an answer is due, its peer is not called unknown.
    fn stop_waiting(&mut self, request: RequestId) {
        let FleetState { machine, commands, .. } = &self.fleets;
        let reference = &commands.all[&request].reference;
        let is_due = commands.awaiting_seed.contains(&request)
            || awaits_stand_in(self, Some(&lookup_key(reference)))
            || machine.ids(fleet_of(reference)).any(|id| machine.expects_seed(self.now, id));
        if is_due && self.is_active() && is_unknown(self, reference) {
            let what = format!("the fleet's relay to say where {reference} is");
            self.own().commands.remove(request);
            self.finish(request, Err(Failure::Busy { what }));
        } else {
            self.resume_command(request);
        }
    }

    /// Asks a new seed about the peers of running commands, which may have moved or been replaced
    /// while no seed could say so.
    pub(super) fn refresh_commands(&mut self) {
        let now = self.now;
        let FleetState { machine, commands, .. } = self.own();
        for (key, request) in commands.running.iter().take(REPEATS_MAX) {
            let fleet = fleet_of(&commands.all[request].reference);
            machine.find(now, *request, fleet, key, Need::Refresh);
        }
    }

    pub(super) fn resume_command(&mut self, request: RequestId) {
        let commands = &mut self.own().commands;
        if let Some(tracked) = commands.all.get(&request)
            && commands.running.insert((lookup_key(&tracked.reference), request))
        {
            commands.awaiting_seed.remove(&request);
            commands.deadlines.set(request, None);
            self.run_command(request);
        }
    }

    /// Follows the names of the commands that may mean a member, or of all commands.
    pub(super) fn follow_names(&mut self, member: Option<NodeId>) {
        let FleetState { machine, commands, .. } = &self.fleets;
        let requests: BTreeSet<RequestId> = match member {
            None => commands.running.iter().map(|(_, request)| *request).collect(),
            Some(peer) => {
                let names = machine.claims_of(peer).filter_map(|claim| claim.name.clone());
                let ids =
                    [LookupKey::NodeId(peer), LookupKey::Address(Address::of(&peer).prefix())];
                names.map(LookupKey::Name).chain(ids).flat_map(|key| commands.naming(key)).collect()
            }
        };
        for request in requests {
            self.follow_name(request);
        }
    }

    /// Restarts a waiting command whose name has a new holder.
    fn follow_name(&mut self, request: RequestId) {
        let reference = &self.fleets.commands.all[&request].reference;
        if let Ok(Some(holder)) = naming::member(self, self.now, reference)
            && self.requests.waits_for_other(request, holder)
        {
            self.run_command(request);
        }
    }

    fn run_command(&mut self, request: RequestId) {
        let MemberCommand { command, ends, .. } = &self.fleets.commands.all[&request];
        self.emit(Change::Locate { request, command: Box::new(command.clone()), ends: *ends });
    }
}
