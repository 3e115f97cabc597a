//! Pending commands; each waits for one thing and ends by its deadline.
//!
//! ```text
//! Find ──resolved──► the command runs with a node ID ──► Record | Echo | Path ──► Reply
//!                        └─► Statement ──► runs again     (see super::recovery)
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{Mono, NodeId, Now, Service};

use super::Agent;
use super::attestation::Gate;
use super::lookups::{is_from_neighbour, lookup_key};
use crate::io::{
    Answer, Command, DialTarget, Door, Failure, Layer, LinkId, Output, PeerRef, RequestId,
    Resolution, TrustState,
};
use crate::limits::{ECHO_AFTER_REFUSAL, ECHO_REFUSALS_MAX, ECHO_REPEAT};
use crate::links::redial::Goal;
use crate::message::{EchoReply, LookupKey, Message, Refusal};
use crate::resolve::FinishedLookup;

/// A command in progress.
#[derive(Clone, Debug)]
pub(super) struct PendingCommand {
    pub(super) stage: Stage,
    pub(super) started: Mono,
    /// The command's deadline.
    pub(super) ends: Mono,
}

/// The event that a command is waiting for.
#[derive(Clone, Debug)]
pub(super) enum Stage {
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

/// A user's ping and its retries.
#[derive(Clone, Debug, Default)]
pub(super) struct Echoes {
    sent: BTreeMap<u64, (LinkId, Mono)>,
    again: Option<Mono>,
    refusals: u32,
    refusal: Option<Refusal>,
}

impl PendingCommand {
    pub(super) fn peer(&self) -> Option<NodeId> {
        match &self.stage {
            Stage::Find { .. } | Stage::Statement { .. } | Stage::DhtLookup => None,
            Stage::Record { peer } | Stage::Echo { peer, .. } | Stage::Path { peer, .. } => {
                Some(*peer)
            }
        }
    }

    /// Returns the peer that the command's reference was resolved to.
    pub(super) fn target(&self) -> Option<NodeId> {
        if let Stage::Statement { peer, .. } = self.stage { Some(peer) } else { self.peer() }
    }

    /// Returns the peer that this command needs a link to.
    pub(super) fn needs_link(&self) -> Option<NodeId> {
        self.peer().filter(|_| !matches!(self.stage, Stage::Record { .. }))
    }

    pub(super) fn deadline(&self) -> Mono {
        match &self.stage {
            Stage::Echo { echoes, .. } => echoes.again.unwrap_or(Mono::MAX).min(self.ends),
            Stage::Statement { until, .. } => (*until).min(self.ends),
            _ => self.ends,
        }
    }
}

impl Agent {
    pub(super) fn reply(&mut self, request: RequestId, answer: Result<Answer, Failure>) {
        self.pending_commands.remove(&request);
        self.dirty = true;
        self.outputs.push_back(Output::Reply { request, answer });
    }

    pub(super) fn wait(&mut self, now: Now, request: RequestId, stage: Stage, ends: Mono) {
        let started = self.pending_commands.get(&request).map_or(now.mono, |wait| wait.started);
        self.pending_commands.insert(request, PendingCommand { stage, started, ends });
        self.dirty = true;
    }

    /// Resumes the commands that were waiting for a finished lookup.
    pub(super) fn resume_pending(&mut self, now: Now, finished: &FinishedLookup) {
        let waiting = |wait: &PendingCommand| match &wait.stage {
            Stage::Find { reference, .. } => lookup_key(reference) == finished.key,
            Stage::Record { peer } => LookupKey::NodeId(*peer) == finished.key,
            _ => false,
        };
        let resumed: Vec<(RequestId, PendingCommand)> = self
            .pending_commands
            .iter()
            .filter(|(_, wait)| waiting(wait))
            .map(|(request, wait)| (*request, wait.clone()))
            .collect();
        for (request, wait) in resumed {
            match wait.stage {
                Stage::Find { reference, command } => {
                    match self.decide(now, &reference, finished.flight.asked.len()) {
                        Ok(meaning) => {
                            self.run(now, request, *command, meaning, wait.ends, Some(finished));
                        }
                        Err(failure) => self.reply(request, Err(failure)),
                    }
                }
                Stage::Record { peer } => self.finish_record(now, request, peer, Some(finished)),
                Stage::Statement { .. }
                | Stage::Echo { .. }
                | Stage::Path { .. }
                | Stage::DhtLookup => {}
            }
        }
    }

    /// Returns whether a user is waiting for this lookup.
    pub(super) fn is_awaited(&self, key: &LookupKey) -> bool {
        self.pending_commands.values().any(|wait| match &wait.stage {
            Stage::Find { reference, .. } => lookup_key(reference) == *key,
            Stage::Record { peer } | Stage::Echo { peer, .. } | Stage::Path { peer, .. } => {
                LookupKey::NodeId(*peer) == *key
            }
            Stage::Statement { .. } | Stage::DhtLookup => false,
        })
    }

    pub(super) fn finish_record(
        &mut self,
        now: Now,
        request: RequestId,
        peer: NodeId,
        finished: Option<&FinishedLookup>,
    ) {
        let Some(record) = self.known.valid(now, peer).cloned() else {
            let asked = finished.map_or(0, |l| l.flight.asked.len());
            let failure = Failure::NotFound { what: peer.to_string(), asked };
            return self.reply(request, Err(failure));
        };
        let local = (Layer::Local, Duration::ZERO);
        let asked = finished.iter().flat_map(|l| l.flight.spent.iter().copied());
        let found = finished.and_then(|l| l.flight.found_in);
        let resolution = Resolution {
            age: now.wall.since(record.issued),
            record,
            layer: found.unwrap_or(Layer::Local),
            spent: [local].into_iter().chain(asked).collect(),
            from: is_from_neighbour(finished),
            replicas: finished.and_then(|l| l.flight.replicas),
        };
        self.reply(request, Ok(Answer::Resolved(Box::new(resolution))));
    }

    /// Advances every pending command as far as possible.
    pub(super) fn advance_pending(&mut self, now: Now) {
        self.resume_after_recovery(now);
        for request in self.pending_commands.keys().copied().collect::<Vec<_>>() {
            if let Some(by) = self.superseded_by() {
                self.reply(request, Err(Failure::Superseded { by }));
                continue;
            }
            let awaits_statement =
                |wait: &&PendingCommand| matches!(wait.stage, Stage::Statement { .. });
            let wait = self.pending_commands.get(&request).filter(|wait| !awaits_statement(wait));
            let Some(wait) = wait.cloned() else { continue };
            let is_over = wait.ends <= now.mono;
            match wait.stage {
                Stage::Find { reference, .. } if is_over => {
                    let failure = self.decide(now, &reference, 0).err();
                    let what = format!("an answer about {reference}");
                    self.reply(request, Err(failure.unwrap_or(Failure::Timeout { what })));
                }
                Stage::Record { peer } if is_over => {
                    self.finish_record(now, request, peer, None);
                }
                Stage::DhtLookup if is_over => {
                    let what = "the DHT to answer".to_owned();
                    self.reply(request, Err(Failure::Timeout { what }));
                }
                Stage::Find { .. }
                | Stage::Statement { .. }
                | Stage::Record { .. }
                | Stage::DhtLookup => {}
                Stage::Echo { peer, echoes } => {
                    self.advance_echo(now, request, peer, echoes, is_over);
                }
                Stage::Path { peer, service } => {
                    self.advance_path(now, request, peer, &service, is_over);
                }
            }
        }
    }

    fn advance_echo(
        &mut self,
        now: Now,
        request: RequestId,
        peer: NodeId,
        mut echoes: Echoes,
        is_over: bool,
    ) {
        if let Err(failure) = self.check_ping(now, peer) {
            return self.reply(request, Err(failure));
        }
        let main = self.candidates.get(&peer).map(|c| c.endpoint);
        let Some(link) = self.links.best(peer, main).map(|l| l.id) else {
            return self.advance_unconnected(now, request, peer, is_over);
        };
        if is_over {
            let what = "an answer over a live link".to_owned();
            let failure = match echoes.refusal {
                Some(refusal) => Failure::Refused { peer, refusal },
                None => Failure::Timeout { what },
            };
            return self.reply(request, Err(failure));
        }
        let is_new_link = echoes.sent.values().all(|(over, _)| *over != link);
        if is_new_link || echoes.again.is_none_or(|at| at <= now.mono) {
            let token = self.rng.token();
            echoes.sent.insert(token, (link, now.mono));
            echoes.again = Some(now.mono.after(ECHO_REPEAT));
            self.send(link, Message::Echo(token));
            if let Some(wait) = self.pending_commands.get_mut(&request) {
                wait.stage = Stage::Echo { peer, echoes };
            }
        }
    }

    pub(super) fn on_echo_reply(&mut self, now: Now, _: LinkId, peer: NodeId, reply: EchoReply) {
        let asked = |wait: &PendingCommand| match &wait.stage {
            Stage::Echo { peer: asked, echoes } if *asked == peer => {
                echoes.sent.get(&reply.token).copied()
            }
            _ => None,
        };
        let found =
            self.pending_commands.iter().find_map(|(r, wait)| asked(wait).map(|sent| (*r, sent)));
        let Some((request, (link, sent))) = found else { return };
        let Some(refusal) = reply.refused else {
            let rtt = now.mono.since(sent);
            return self.reply(request, Ok(Answer::Pinged { peer, rtt, link }));
        };
        let Some(PendingCommand { stage: Stage::Echo { echoes, .. }, .. }) =
            self.pending_commands.get_mut(&request)
        else {
            return;
        };
        echoes.refusals += 1;
        echoes.refusal = Some(refusal);
        echoes.again = Some(now.mono.after(ECHO_AFTER_REFUSAL));
        // The peer does not see mutual trust yet; our statements may still be in flight.
        if refusal != Refusal::NotTrusted || echoes.refusals >= ECHO_REFUSALS_MAX {
            self.reply(request, Err(Failure::Refused { peer, refusal }));
        }
    }

    fn advance_path(
        &mut self,
        now: Now,
        request: RequestId,
        peer: NodeId,
        service: &Service,
        is_over: bool,
    ) {
        if let Err(failure) = self.check_scope(now, peer, service) {
            return self.reply(request, Err(failure));
        }
        let link = self.main_link(peer).filter(|l| l.is_confirmed()).map(|l| l.id);
        if let (Some(link), Some(door)) = (link, self.candidates.get(&peer)) {
            let target = DialTarget::Endpoint {
                endpoint: door.endpoint,
                from: Door::Main,
                relays: door.relays.clone(),
                direct: door.direct.clone(),
            };
            let exempt = service.as_str() == Service::ATTEST;
            let outcome = match if exempt { Gate::Open } else { self.link_gate(now, link, None) } {
                Gate::Open => Ok(Answer::Connected { peer, link, target }),
                Gate::Wait if !is_over => return,
                Gate::Wait => Err(Failure::Timeout { what: "attestation evidence".into() }),
                Gate::Closed(reason) => Err(Failure::Unattested { peer, reason }),
            };
            return self.reply(request, outcome);
        }
        if !self.links.is_connected(peer) {
            self.advance_unconnected(now, request, peer, is_over);
        } else if is_over {
            let what = "a link with the peer's main door".to_owned();
            self.reply(request, Err(Failure::Timeout { what }));
        }
    }

    /// Keeps waiting for a link, or fails if no route or time is left.
    fn advance_unconnected(&mut self, now: Now, request: RequestId, peer: NodeId, is_over: bool) {
        let goal = self.goals.get(&Goal::Peer(peer));
        let tried: Vec<String> =
            goal.map(|g| g.tried.iter().cloned().collect()).unwrap_or_default();
        let was_attempted = goal.is_some_and(|g| g.attempted);
        if was_attempted && self.is_unroutable(now, peer) {
            let missing = self.missing_for(peer);
            return self.reply(request, Err(Failure::NoRoute { peer, missing }));
        }
        if !is_over {
            return;
        }
        let last_seen = self.last_seen.get(&peer).copied();
        let failure = if self.own.record().is_none() {
            let missing = "this node has no endpoint yet".to_owned();
            Failure::NoRoute { peer, missing }
        } else if tried.is_empty() {
            Failure::NoRoute { peer, missing: self.missing_for(peer) }
        } else {
            Failure::Offline { peer, last_seen, tried }
        };
        self.reply(request, Err(failure));
    }

    /// Describes what is missing for a route to the peer.
    fn missing_for(&self, peer: NodeId) -> String {
        let neighbours = self.links.peers().filter(|p| *p != peer).count();
        let record = match self.known.record(peer) {
            None => "no record of the peer is known",
            Some(r) if r.relays.is_empty() && r.direct.is_empty() => {
                "the peer's record has no relay or address"
            }
            Some(r) if r.is_withdrawn() => "the peer's record is withdrawn",
            Some(_) => "the peer's last record has expired",
        };
        let relay = if self.settings.relays.is_empty() {
            "no relay is configured"
        } else {
            "no configured relay answers"
        };
        let asked = match neighbours {
            0 => "no other peer is connected to ask".to_owned(),
            n => format!("{n} connected peers have no newer record"),
        };
        format!("{record}, no last address works, {relay}, {asked}")
    }

    pub(super) fn check_trusted(&self, now: Now, peer: NodeId) -> Result<(), Failure> {
        match self.effective_trust(now, peer) {
            TrustState::Mutual => Ok(()),
            state @ TrustState::None => Err(self
                .fleets
                .machine
                .exclusion(now, peer)
                .unwrap_or(Failure::NotTrusted { peer, state })),
            state => Err(Failure::NotTrusted { peer, state }),
        }
    }

    /// Checks a ping against a fleet's policy. A pairwise grant is checked by the peer alone.
    pub(super) fn check_ping(&self, now: Now, peer: NodeId) -> Result<(), Failure> {
        if self.trust.is_mutual(now, peer) {
            return Ok(());
        }
        self.check_scope(now, peer, &Service::PING.parse().expect("a service name"))
    }

    /// Returns whether the peer lets us use `service`, as far as we know.
    pub(super) fn check_scope(
        &self,
        now: Now,
        peer: NodeId,
        service: &Service,
    ) -> Result<(), Failure> {
        self.check_trusted(now, peer)?;
        if !self.trust.is_mutual(now, peer) {
            return self.fleets.machine.denial(now, peer, service).map_or(Ok(()), Err);
        }
        let theirs = self.trust.pair(peer).and_then(|p| p.theirs.as_ref());
        match theirs.map(|s| s.scope()) {
            Some(scope) if !service.is_for_all_trusted() && !scope.covers(service) => {
                Err(Failure::ScopeDenied { peer, service: service.clone(), scope })
            }
            _ => Ok(()),
        }
    }
}
