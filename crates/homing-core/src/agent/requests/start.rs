//! Resolves the peer of a command, and then runs the command or hands it to the part that owns it.

use std::time::Duration;

use homing_types::{Mono, NodeId, Record};

use super::{Echoes, PendingCommand, Requests, Stage};
use crate::agent::access::Relation;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::naming::{self, lookup_key};
use crate::agent::overload;
use crate::io::{Answer, Command, Failure, Layer, PeerRef, RequestId, Resolution, TrustState};
use crate::limits::{COMMAND_RETRY, LOOKUP_TIMEOUT_JOINING, RECOVERY_TIMEOUT};
use crate::message::LookupKey;
use crate::names::NameMatch;
use crate::resolve::RunningLookup;

impl Context<'_, Requests> {
    /// Starts a command, first asking this agent's fleets about its peer if that may be a member.
    pub(crate) fn begin(&mut self, request: RequestId, command: Command) {
        if let Err(failure) = self.check_room() {
            return self.reply(request, Err(failure));
        }
        let ends = self.now.mono.after(timeout_of(&command));
        let reference = match peer_of(&command) {
            PeerRef::Name(name) => self.directory.names.aliases().get(name).copied(),
            _ => None,
        };
        let reference = reference.map_or_else(|| peer_of(&command).clone(), PeerRef::NodeId);
        let may_be_member = self.fleets.has_joined() || naming::fleet_of(&reference).is_some();
        // A call to this agent's own name must not wait for a relay.
        let is_own_call = matches!(command, Command::Connect { .. })
            && naming::member(self, self.now, &reference) == Ok(Some(self.me));
        if may_be_member && !is_own_call && !naming::is_personal(self, self.now, &reference) {
            self.emit(Change::FindMember { request, reference, command: Box::new(command), ends });
        } else {
            self.locate(request, command, ends);
        }
    }

    /// Runs a command as soon as the ordinary lookup has resolved its peer.
    pub(super) fn locate(&mut self, request: RequestId, command: Command, ends: Mono) {
        let reference = peer_of(&command).clone();
        let is_stream = matches!(command, Command::Connect { .. });
        match naming::resolve(self, self.now, &reference, 0) {
            Ok(found) if found.settled || (is_stream && found.peer == self.me) => {
                self.run(request, command, found, ends, None)
            }
            Ok(_) | Err(Failure::NotFound { .. }) => {
                let key = lookup_key(&reference);
                self.emit(Change::LookUp(key.clone()));
                let stage = Stage::Find { key, command: Box::new(command), again: None };
                self.wait(request, stage, ends);
            }
            Err(failure) => self.reply(request, Err(failure)),
        }
    }

    pub(super) fn on_lookup_ended(&mut self, key: &LookupKey, lookup: Option<&RunningLookup>) {
        for request in self.requests.pending.awaiting(key) {
            let Some(PendingCommand { stage, ends }) = self.requests.pending.get(request).cloned()
            else {
                continue;
            };
            match stage {
                Stage::Find { key, command, .. } if self.is_early_miss(&command, lookup) => {
                    let again = Some(self.now.mono.after(COMMAND_RETRY));
                    self.wait(request, Stage::Find { key, command, again }, ends);
                }
                Stage::Find { command, .. } => {
                    self.resolve_and_run(request, *command, ends, lookup)
                }
                Stage::Record { peer } => self.reply_with_record(request, peer, lookup),
                _ => {}
            }
        }
    }

    /// Returns whether a lookup found nothing only because it came too early.
    fn is_early_miss(&self, command: &Command, lookup: Option<&RunningLookup>) -> bool {
        let had_no_room = lookup.is_none() && self.lookups.resolver.is_full();
        (had_no_room || overload::awaits_seed(self) || self.lacks_relay_for(command))
            && matches!(
                naming::resolve(self, self.now, peer_of(command), 0),
                Err(Failure::NotFound { .. })
            )
    }

    fn lacks_relay_for(&self, command: &Command) -> bool {
        is_call(command) && overload::is_cut_off(self, naming::fleet_of(peer_of(command)))
    }

    /// Ends a command whose time ran out before its peer was found.
    pub(super) fn give_up_finding(&mut self, request: RequestId, command: &Command, ends: Mono) {
        let reference = peer_of(command);
        let what = format!("an answer about {reference}");
        let is_busy = overload::is_congested(self, self.now.mono, start_of(command, ends))
            || self.lookups.resolver.is_full()
            || (is_call(command) && overload::awaits_seed(self));
        let failure = match naming::resolve(self, self.now, reference, 0) {
            Ok(_) | Err(Failure::NotFound { .. }) if is_busy => Failure::Busy { what },
            Ok(_) => Failure::Timeout { what },
            Err(failure) => naming::unless_cut_off(self, reference, failure),
        };
        self.reply(request, Err(failure));
    }

    /// Resumes a command if its peer has sent its statements or its wait has expired.
    pub(super) fn resume_after_recovery(
        &mut self,
        request: RequestId,
        peer: NodeId,
        command: Command,
        ends: Mono,
    ) {
        match self.recovery_deadline(peer, &command).filter(|_| ends > self.now.mono) {
            // A membership ends the wait too, and no change announces that of a peer without a link.
            Some(until) => self.look_again(request, until.min(self.now.mono.after(COMMAND_RETRY))),
            // The name may resolve to a different peer by now.
            None => self.resolve_and_run(request, command, ends, None),
        }
    }

    /// Returns how long a command should wait for the peer to resend statements that were lost here.
    fn recovery_deadline(&self, peer: NodeId, command: &Command) -> Option<Mono> {
        let until = self.statements.recovering_until().max(self.dialling_until(peer));
        let until = until.filter(|until| *until > self.now.mono)?;
        let needs_trust = matches!(
            command,
            Command::Ping { .. } | Command::Connect { .. } | Command::Send { .. }
        );
        // `Pending` means that the peer's statement has arrived and ours is held back.
        let is_open = matches!(
            self.access(self.now, peer).on_return().relation(),
            Relation::Untrusted(TrustState::None | TrustState::Pending)
        );
        (needs_trust && is_open && peer != self.me).then_some(until)
    }

    /// Returns until when an agent that has moved dials a peer, and then waits for its statements.
    fn dialling_until(&self, peer: NodeId) -> Option<Mono> {
        let until = self.statements.redialled_by().filter(|until| *until > self.now.mono)?;
        // A member needs no statement, but this agent's membership, which the relay returns.
        if self.fleets.machine.claims_of(peer).next().is_some() {
            return None;
        }
        let linked = self.connections.links.of(peer).map(|link| link.up_at).min();
        Some(linked.map_or(until, |at| at.after(RECOVERY_TIMEOUT)))
    }

    fn resolve_and_run(
        &mut self,
        request: RequestId,
        command: Command,
        ends: Mono,
        lookup: Option<&RunningLookup>,
    ) {
        let asked = lookup.map_or(0, |lookup| lookup.asked.len());
        match naming::resolve(self, self.now, peer_of(&command), asked) {
            Ok(found) => self.run(request, command, found, ends, lookup),
            Err(failure) => {
                let failure = naming::unless_cut_off(self, peer_of(&command), failure);
                self.reply(request, Err(failure));
            }
        }
    }

    fn run(
        &mut self,
        request: RequestId,
        command: Command,
        NameMatch { peer, pin, .. }: NameMatch,
        ends: Mono,
        lookup: Option<&RunningLookup>,
    ) {
        if self.recovery_deadline(peer, &command).is_some() && ends > self.now.mono {
            let dials = self.dialling_until(peer).is_some();
            let stage = Stage::Statement { peer, command: Box::new(command), dials };
            return self.wait(request, stage, ends);
        }
        if let (true, PeerRef::Name(name)) = (pin && peer != self.me, peer_of(&command)) {
            self.emit(Change::Pin(name.clone(), peer));
        }
        if let reference @ PeerRef::Name(name) = peer_of(&command)
            && self.fleets.machine.fleet_of_short_name(name).is_none()
            && let Some(full_name) = naming::member_name(self, reference, peer)
        {
            self.emit(Change::ShortNameUsed(full_name, peer));
        }

        let access = self.access(self.now, peer).on_return();
        let began = start_of(&command, ends);
        let stage = match command {
            Command::Resolve { .. } => return self.find_record(request, peer, ends, lookup),
            Command::Connect { service, .. } if peer == self.me => {
                let outcome = self.own_path(&service);
                return self.reply(request, outcome);
            }
            _ if peer == self.me => Err(Failure::Myself),
            Command::Ping { .. } => {
                access.check_ping().map(|()| Stage::Echo { peer, echoes: Echoes::default(), began })
            }
            Command::Connect { service, .. } => {
                access.outgoing(&service).check().map(|_| Stage::Path { peer, service, began })
            }
            command => {
                self.forget(request);
                let command = Box::new(command);
                return self.emit(Change::CommandResolved { request, peer, command });
            }
        };
        match stage {
            Ok(stage) => {
                self.wait(request, stage, ends);
                self.emit(Change::PeerNeeded(peer));
            }
            Err(failure) => self.reply(request, Err(failure)),
        }
    }

    fn find_record(
        &mut self,
        request: RequestId,
        peer: NodeId,
        ends: Mono,
        lookup: Option<&RunningLookup>,
    ) {
        // A connected peer pushes its own updates.
        if peer == self.me || lookup.is_some() || self.connections.links.is_connected(peer) {
            return self.reply_with_record(request, peer, lookup.filter(|_| peer != self.me));
        }
        self.emit(Change::LookUp(LookupKey::NodeId(peer)));
        if self.directory.known.valid(self.now, peer).is_some() {
            // A known record is served at once, and refreshed in the background.
            self.forget(request);
            self.emit(Change::AnswerWithRecord { request, peer });
        } else if self.access(self.now, peer).is_away() && !overload::is_cut_off(self, None) {
            // The fleet has just been asked, and a member that runs would have renewed.
            self.reply_with_record(request, peer, None);
        } else {
            self.wait(request, Stage::Record { peer }, ends);
        }
    }

    pub(super) fn reply_with_record(
        &mut self,
        request: RequestId,
        peer: NodeId,
        lookup: Option<&RunningLookup>,
    ) {
        let own = self.instance.newest_record().filter(|_| peer == self.me);
        let local = [(Layer::Local, Duration::ZERO)];
        let resolve = |record: &Record| Resolution {
            record: record.clone(),
            age: self.now.wall.since(record.issued),
            layer: lookup.and_then(|lookup| lookup.found_in).unwrap_or(Layer::Local),
            spent: local.into_iter().chain(lookup.iter().flat_map(|l| l.spent.clone())).collect(),
            from: lookup.and_then(|lookup| lookup.found_by),
            replicas: lookup.and_then(|lookup| lookup.replicas),
        };
        let asked = lookup.map_or(0, |lookup| lookup.asked.len());
        let outcome = match own.or(self.directory.known.valid(self.now, peer)) {
            Some(record) => Ok(Answer::Resolved(Box::new(resolve(record)))),
            None if self.is_expected_back(peer) => Err(self.offline(peer, Vec::new())),
            None => Err(Failure::NotFound { what: peer.to_string(), asked }),
        };
        self.reply(request, outcome);
    }
}

/// Returns the peer that must be resolved before the command can run.
fn peer_of(command: &Command) -> &PeerRef {
    match command {
        Command::Handshake { peer, .. }
        | Command::Resolve { peer, .. }
        | Command::Ping { peer, .. }
        | Command::Connect { peer, .. }
        | Command::Send { peer, .. }
        | Command::Alias { peer: Some(peer), .. } => peer,
        Command::BeyondPolicy(handshake)
        | Command::DryRun(handshake)
        | Command::Limited(_, handshake)
        | Command::Offering(_, handshake) => peer_of(handshake),
        _ => unreachable!("only commands with a peer are routed here"),
    }
}

/// Returns when a command with this deadline was given.
fn start_of(command: &Command, ends: Mono) -> Mono {
    ends.before(timeout_of(command))
}

fn timeout_of(command: &Command) -> Duration {
    match command {
        Command::Resolve { timeout, .. }
        | Command::Ping { timeout, .. }
        | Command::Connect { timeout, .. } => *timeout,
        _ => 2 * LOOKUP_TIMEOUT_JOINING,
    }
}

/// Only calls wait for a relay that is down.
fn is_call(command: &Command) -> bool {
    matches!(command, Command::Connect { .. } | Command::Ping { .. })
}
