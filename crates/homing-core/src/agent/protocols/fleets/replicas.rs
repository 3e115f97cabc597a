//! Answers which members can stand for a tag, and says when the answer may have changed.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use homing_types::fleet::{FleetId, Membership, TagRef};
use homing_types::{Mono, NodeId, Now, Service};

use super::lookups::{awaits_seed, is_joining};
use super::stand_ins::is_relay_unreliable;
use super::{FleetState, awaits_stand_in};
use crate::agent::context::{Context, Outcome};
use crate::agent::overload;
use crate::agent::state::State;
use crate::fleets::Status;
use crate::fleets::limits::HANDOVER;
use crate::io::{
    Answer, Failure, FleetCause, FleetFailure, Output, Replica, ReplicaHealth, RequestId,
};
use crate::limits::COMMANDS_MAX;
use crate::replicas::Changes;

/// A request for the replicas of a tag.
pub(super) struct ReplicaCommand {
    tag: TagRef,
    service: Option<Service>,
    /// When it stops waiting for a seed's list, early enough to leave time to connect.
    pub deadline: Mono,
}

impl Context<'_, FleetState> {
    /// Queues the command for the tick that follows it.
    pub(crate) fn find_replicas(
        &mut self,
        request: RequestId,
        tag: TagRef,
        service: Option<Service>,
        timeout: Duration,
    ) {
        if self.fleets.replica_commands.len() >= COMMANDS_MAX {
            let limit = Failure::Limit { what: "commands in progress", max: COMMANDS_MAX };
            return self.finish(request, Err(limit));
        }
        let deadline = self.now.mono.after(HANDOVER.min(timeout / 2));
        let command = ReplicaCommand { tag, service, deadline };
        self.own().replica_commands.insert(request, command);
    }

    /// Reports changes before it answers, so that an answer is not taken for outdated.
    pub(super) fn answer_replica_commands(&mut self) {
        if self.own().machine.take_replicas_changed() {
            self.output(Output::ReplicasChanged);
        }
        for (request, command) in take(&mut self.own().replica_commands) {
            let outcome = match self.check_active().and_then(|()| self.watch(&command)) {
                Ok(false) if self.now.mono < command.deadline && self.is_active() => {
                    self.own().replica_commands.insert(request, command);
                    continue;
                }
                Ok(false) => self.list_known_replicas(&command),
                Ok(true) => self.list_all_replicas(&command),
                Err(failure) => Err(failure),
            };
            self.finish(request, outcome);
        }
    }

    /// Follows a tag in its fleets, and returns whether there is nothing more to wait for.
    fn watch(
        &mut self,
        ReplicaCommand { tag, service, .. }: &ReplicaCommand,
    ) -> Result<bool, Failure> {
        let now = self.now;
        let mut knows_member = offering_self(self, now, tag, service.as_ref()).is_some();
        let awaits_seed = awaits_seed(self) || is_joining(self);
        let is_cut_off = overload::is_cut_off(self, tag.fleet.as_ref());
        let fleets: Vec<FleetId> = self.fleets.machine.ids(tag.fleet.as_ref()).collect();
        // After a start with only the key, a seed may yet return the membership.
        let mut is_ready = !fleets.is_empty() || !awaits_seed;
        for id in fleets {
            let is_unreliable = is_relay_unreliable(self, id) && !overload::awaits_first_seed(self);
            let machine = &mut self.own().machine;
            let has_policy = machine.ledger(id).is_some_and(|ledger| ledger.policy().is_some());
            let is_listed = machine.watch_tag(now, id, &tag.tag)? && has_policy;
            let has_member = is_unreliable && machine.sample_tag(now, id, &tag.tag) && has_policy;
            is_ready &= has_member || is_listed || !(awaits_seed || machine.expects_seed(now, id));
            knows_member |= has_member
                || (is_cut_off
                    && machine.replicas(now, id, &tag.tag).any(|(it, _)| it.until > now.wall));
            is_ready &= has_member || !is_unreliable || !awaits_stand_in(self, None);
        }
        Ok(is_ready && (knows_member || !is_cut_off))
    }

    /// Answers with the whole list. An agent that is alone with a tag stands for it even if the
    /// service is not known here, because a program may be listening under that name.
    fn list_all_replicas(&self, command: &ReplicaCommand) -> Outcome {
        let all = self.list_replicas(command)?;
        if !matches!(&all, Answer::Replicas(all) if all.is_empty()) {
            return Ok(all);
        }
        match own_replica(self, self.now, &command.tag, command.service.as_ref()) {
            None | Some(Err(Failure::Myself)) => {
                self.doubt_of_absence(&command.tag).map_or(Ok(all), Err)
            }
            Some(own) => Ok(Answer::Replicas(vec![own?])),
        }
    }

    /// Explains why a tag may have members although none is known.
    fn doubt_of_absence(&self, tag: &TagRef) -> Option<Failure> {
        let (fleet, machine) = (tag.fleet.as_ref(), &self.fleets.machine);
        if machine
            .ids(fleet)
            .any(|id| machine.lacks_list(id, &tag.tag) || machine.is_crowd_returning(id))
        {
            return Some(list_is_coming(tag));
        }
        machine.doubt_of_absence(fleet)
    }

    /// Answers without a seed's list. While that is on its way, having no member proves nothing.
    fn list_known_replicas(&self, command: &ReplicaCommand) -> Outcome {
        self.fleets.machine.check_tag(self.now, &command.tag)?;
        let known = self.list_replicas(command);
        let is_recent = |it: &Replica| !self.access(self.now, it.peer).is_away();
        let has_members = matches!(&known, Ok(Answer::Replicas(all)) if all.iter().any(is_recent));
        let fleet = command.tag.fleet.as_ref();
        let machine = &self.fleets.machine;
        let is_returning = |id| machine.expects_seed(self.now, id) && !machine.has_seed(id);
        let is_coming = is_joining(self)
            || awaits_stand_in(self, None)
            || machine.ids(fleet).any(|id| machine.lacks_list(id, &command.tag.tag))
            || is_listing(self, &command.tag)
            || (known.is_ok() && machine.ids(fleet).any(is_returning));
        if !has_members && is_coming && self.fleets.has_joined() {
            return Err(list_is_coming(&command.tag));
        }
        if !has_members && known.is_ok() && overload::is_cut_off(self, fleet) {
            return Err(overload::relay_unreachable(&command.tag));
        }
        known
    }

    fn list_replicas(&self, ReplicaCommand { tag, service, .. }: &ReplicaCommand) -> Outcome {
        let (now, machine) = (self.now, &self.fleets.machine);
        if machine.ids(tag.fleet.as_ref()).next().is_none() {
            return Err(match tag.fleet.clone() {
                Some(fleet) => {
                    Failure::Fleet(Box::new(FleetFailure { fleet, cause: FleetCause::Unknown }))
                }
                None => Failure::Invalid(format!(
                    "{tag} means members of a fleet, and this agent is not in one"
                )),
            });
        }
        machine.check_tag(now, tag)?;

        let mut replicas = BTreeMap::new();
        let mut denial = None;
        for id in machine.ids(tag.fleet.as_ref()) {
            let has_relay = machine.expects_seed(now, id);
            for member in machine.replicas(now, id, &tag.tag) {
                match describe(self, now, member, service.as_ref(), has_relay) {
                    Ok(replica) => {
                        replicas.entry(replica.peer).or_insert(replica);
                    }
                    Err(failure) => denial = denial.or(Some(failure)),
                }
            }
        }

        // A denial is the answer only if it leaves no member to call.
        replicas.extend(offering_self(self, now, tag, service.as_ref()).map(|it| (it.peer, it)));
        match denial {
            Some(failure) if replicas.is_empty() => Err(failure),
            _ => Ok(Answer::Replicas(replicas.into_values().collect())),
        }
    }
}

fn list_is_coming(tag: &TagRef) -> Failure {
    Failure::Busy { what: format!("the members with {tag}") }
}

/// Returns how the answer to [`crate::Command::Replicas`] has changed since a version.
pub(crate) fn replica_changes(
    state: &State,
    now: Now,
    tag: &TagRef,
    service: Option<&Service>,
    since: Option<u64>,
) -> Changes {
    let machine = &state.fleets.machine;
    let fleets = machine.ids(tag.fleet.as_ref());
    let fleets: Vec<_> = fleets.map(|id| (id, machine.expects_seed(now, id))).collect();
    let current = |peer: NodeId| {
        if peer == state.me {
            return (peer, offering_self(state, now, tag, service));
        }
        let replica = fleets.iter().find_map(|(id, has_relay)| {
            let member = machine.replica(now, *id, &tag.tag, peer)?;
            describe(state, now, member, service, *has_relay).ok()
        });
        (peer, replica)
    };
    let (version, changed) = machine.changed_replicas(since);
    // Only the command can say that the tag has become ambiguous.
    let changed = changed.filter(|_| machine.check_tag(now, tag).is_ok());
    Changes { version, members: changed.map(|peers| peers.into_iter().map(current).collect()) }
}

pub(crate) fn is_listing(state: &State, tag: &TagRef) -> bool {
    let machine = &state.fleets.machine;
    machine.ids(tag.fleet.as_ref()).any(|id| machine.is_listing(id, &tag.tag))
}

/// Describes this agent if it is known to offer the service. Otherwise its refusal would hide why
/// the other members cannot take a call.
fn offering_self(
    state: &State,
    now: Now,
    tag: &TagRef,
    service: Option<&Service>,
) -> Option<Replica> {
    let own = own_replica(state, now, tag, service)?.ok()?;
    let service = service?;
    let has_card = service.as_str() == Service::CARD && state.instance.own.card.is_some();
    let has_port = !state.fleets.machine.ports_behind(service).is_empty();
    (own.lists_service || has_card || has_port).then_some(own)
}

/// Describes this agent, if it has the tag.
fn own_replica(
    state: &State,
    now: Now,
    tag: &TagRef,
    service: Option<&Service>,
) -> Option<Result<Replica, Failure>> {
    let membership = state.fleets.machine.own(now).find(|own| {
        own.tags.contains(&tag.tag) && tag.fleet.as_ref().is_none_or(|it| it == own.fleet_name())
    })?;
    let availability = state.availability.of(state.me).cloned().unwrap_or_default();
    Some(describe(state, now, (membership, &Status { running: true, availability }), service, true))
}

/// Describes a member, unless this agent may not call it.
fn describe(
    state: &State,
    now: Now,
    (membership, status): (&Membership, &Status),
    service: Option<&Service>,
    has_relay: bool,
) -> Result<Replica, Failure> {
    let peer = membership.node_id();

    // A member that is away is judged as if it were back, so that it is listed as offline rather
    // than denied.
    let access = state.access(now, peer).on_return();
    match service {
        Some(service) => access.outgoing(service).check().map(drop)?,
        None => access.check_ping()?,
    }

    let record = state.newest_record(peer);
    let can_be_found = has_relay
        || state.connections.links.is_connected(peer)
        || state.connections.addresses.knows(peer)
        || state.fleets.machine.addresses_of(membership.fleet(), peer).is_some()
        || state.fleets.machine.stand_ins(now, membership.fleet()).next().is_some()
        || record.is_some_and(|record| record.check_lifetime(now).is_ok());
    let is_running = status.running && membership.until > now.wall;
    let health = if !is_running || !can_be_found || state.fleets.silence.is_in_doubt(peer) {
        ReplicaHealth::Offline
    } else if status.availability.draining {
        ReplicaHealth::Draining
    } else if service.is_some_and(|service| status.availability.down.contains(service)) {
        ReplicaHealth::TargetDown
    } else {
        ReplicaHealth::Ready
    };

    let is_listed =
        |service: &Service| record.is_some_and(|record| record.services.contains(service));
    let link = state.connections.link_for_streams(peer).map(|(link, _)| link);
    Ok(Replica {
        peer,
        name: membership.name.clone(),
        health,
        lists_service: service.is_none_or(is_listed),
        link: link.map(|link| link.id),
    })
}
