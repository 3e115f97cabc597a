//! Resolves members for commands, before the ordinary lookup.
//!
//! A command that names a member is tracked until it ends, and starts again if the name gets a new
//! holder meanwhile.

use homing_base::{Mono, Name, NodeId, Now};

use crate::agent::Agent;
use crate::agent::lookups::lookup_key;
use crate::io::{Command, Failure, PeerRef, RequestId};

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

fn fleet_of(reference: &PeerRef) -> Option<&Name> {
    if let PeerRef::Member(name) = reference { Some(&name.fleet) } else { None }
}

impl Agent {
    /// Resolves a reference among the known members.
    pub(in crate::agent) fn member_meaning(
        &self,
        now: Now,
        reference: &PeerRef,
    ) -> Result<Option<NodeId>, Failure> {
        if self.fleets.machine.is_empty() && fleet_of(reference).is_none()
            || self.is_personal(now, reference)
        {
            return Ok(None);
        }
        self.fleets.machine.resolve(now, fleet_of(reference), &lookup_key(reference))
    }

    /// Returns whether the reference is an alias, or is tied to a peer that is trusted pairwise.
    fn is_personal(&self, now: Now, reference: &PeerRef) -> bool {
        match reference {
            PeerRef::Name(name) => {
                let is_outside = |peer: &NodeId| {
                    self.trust.is_mutual(now, *peer) && !self.shares_fleet(now, *peer)
                };
                self.names.aliases().contains_key(name)
                    || self.names.pins().get(name).is_some_and(is_outside)
            }
            PeerRef::NodeId(peer) => self.trust.is_mutual(now, *peer),
            PeerRef::Address(address) => self.mutual_peers(now).any(|peer| address.matches(&peer)),
            PeerRef::Member(_) => false,
        }
    }

    /// Returns whether a relay or seed may still connect after a start or a join.
    pub(super) fn awaits_seed(&self, now: Now) -> bool {
        now.mono < self.fleets.startup_ends
            && self.seeds.iter().any(|seed| seed.peer != Some(self.me))
    }

    /// Counts the commands that are waiting for a fleet.
    pub(in crate::agent) fn member_lookups(&self) -> usize {
        self.fleets.commands.values().filter(|tracked| tracked.stage != Stage::Running).count()
    }

    /// Starts a command, first asking this agent's fleets about its peer if necessary.
    pub(in crate::agent) fn begin_with_fleets(
        &mut self,
        now: Now,
        request: RequestId,
        command: Command,
        ends: Mono,
    ) {
        let Some(mut reference) = command.peer().cloned() else { return };
        if let PeerRef::Name(name) = &reference
            && let Some(peer) = self.names.aliases().get(name)
        {
            reference = PeerRef::NodeId(*peer);
        }
        let has_fleets = self.fleets.machine.ids(None).next().is_some();
        if !(has_fleets || fleet_of(&reference).is_some()) || self.is_personal(now, &reference) {
            return self.locate_and_run(now, request, command, ends);
        }
        // Without a fleet, the command can only succeed if a seed returns a lost membership.
        let seed_deadline =
            if has_fleets { now.mono.after(ends.since(now.mono) / 3) } else { ends };
        self.fleets.commands.insert(
            request,
            MemberCommand { command, reference, stage: Stage::AwaitingSeed, seed_deadline, ends },
        );
    }

    pub(super) fn advance_member_commands(&mut self, now: Now) {
        for request in self.fleets.commands.keys().copied().collect::<Vec<_>>() {
            let MemberCommand { stage, ends, .. } = self.fleets.commands[&request];
            match stage {
                Stage::Running => self.follow_name(now, request),
                _ if ends <= now.mono || !self.active() => self.resume_member_command(now, request),
                Stage::AwaitingSeed => self.find_member(now, request),
                Stage::Resolving => {}
            }
        }
    }

    fn find_member(&mut self, now: Now, request: RequestId) {
        let awaits_seed = self.awaits_seed(now);
        let super::FleetState { machine, commands, .. } = &mut *self.fleets;
        let Some(tracked) = commands.get_mut(&request) else { return };
        let (fleet, key) = (fleet_of(&tracked.reference), lookup_key(&tracked.reference));
        let is_ready = |id| {
            machine.has_seed(id)
                && machine.ledger(id).is_some_and(|ledger| ledger.policy().is_some())
        };
        if awaits_seed && now.mono < tracked.seed_deadline && !machine.ids(fleet).any(is_ready) {
            return;
        }
        if machine.is_settled(now, fleet, &key) {
            return self.resume_member_command(now, request);
        }
        tracked.stage = Stage::Resolving;
        machine.find(now, request, fleet, &key);
    }

    pub(super) fn resume_member_command(&mut self, now: Now, request: RequestId) {
        let waiting = self
            .fleets
            .commands
            .get_mut(&request)
            .filter(|tracked| tracked.stage != Stage::Running);
        let Some(tracked) = waiting else { return };
        tracked.stage = Stage::Running;
        let (command, ends) = (tracked.command.clone(), tracked.ends);
        self.locate_and_run(now, request, command, ends);
    }

    /// Restarts a waiting command whose name has a new holder, and forgets one that has ended.
    fn follow_name(&mut self, now: Now, request: RequestId) {
        let Some(pending) = self.pending_commands.get(&request) else {
            self.fleets.commands.remove(&request);
            return;
        };
        let tracked = &self.fleets.commands[&request];
        let holder = self.member_meaning(now, &tracked.reference).ok().flatten();
        if holder.is_some() && pending.target() != holder {
            self.locate_and_run(now, request, tracked.command.clone(), tracked.ends);
        }
    }
}
