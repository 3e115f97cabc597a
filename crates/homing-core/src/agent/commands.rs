//! Handles local commands; each gets exactly one reply and is safe to repeat.

use std::time::Duration;

use homing_base::attestation::Requirement;
use homing_base::limits::{CARD_URL_BYTES_MAX, SERVICES_MAX};
use homing_base::record::CardRef;
use homing_base::{InstanceId, Mono, Name, NodeId, Now, Scope, Seq, Service, StatementKind, Wall};

use super::Agent;
use super::lookups::LocalResolution;
use super::pending::{Echoes, Stage};
use crate::io::{
    Answer, Command, Failure, LinkId, Output, PeerHint, PeerRef, RequestId, TrustState, Write,
};
use crate::limits::{ALIASES_MAX, COMMANDS_MAX, LOOKUP_TIMEOUT_JOINING, SEEDS_MAX};
use crate::message::{ByeReason, LookupKey, Refusal};
use crate::names::NameMatch;
use crate::resolve::FinishedLookup;
use crate::trust::access::{scope_of, services_of, union};
use crate::trust::{Terms, state::is_consent};

type Outcome = Result<Answer, Failure>;

impl Agent {
    pub(super) fn on_command(&mut self, now: Now, request: RequestId, command: Command) {
        self.dirty = true;
        let outcome = match command {
            Command::Handshake { .. }
            | Command::Resolve { .. }
            | Command::Ping { .. }
            | Command::Connect { .. }
            | Command::Send { .. }
            | Command::Alias { peer: Some(_), .. } => return self.begin(now, request, command),
            Command::DhtLookup { key, timeout } => {
                return self.look_up_in_dht(now, request, key, timeout);
            }
            Command::Fleet(command) => return self.on_fleet_command(now, request, command),
            Command::DhtMode(mode) => Ok(self.set_dht_mode(now, mode)),
            Command::ResolveReference { key, timeout } => {
                return self.resolve_reference(now, request, key, timeout);
            }
            Command::Reference(command) => self.on_reference_command(now, command),
            Command::Approve { peer, services, lifetime } => {
                self.approve(now, &peer, services, lifetime, None)
            }
            Command::ApproveIf { peer, services, lifetime, requirement } => {
                self.approve(now, &peer, services, lifetime, Some(requirement))
            }
            Command::Attestation(command) => Ok(self.on_attestation_command(now, command)),
            Command::Reject { peer } => self.reject(now, &peer),
            Command::Revoke { peer } => self.revoke(now, &peer),
            Command::Authorize { endpoint, service } => {
                return self.authorize_stream(now, request, endpoint, service);
            }
            Command::Alias { name, peer: None } => Ok(self.set_alias(name, None)),
            Command::AddPeer(hint) => self.add_peer(now, hint),
            Command::SetServices(services) => self.set_services(services),
            Command::SetCard(card) => self.set_card(card),
            Command::Offer { record } => self.offer(now, *record),
            Command::OfferBatch(records) => Ok(self.offer_batch(now, records)),
            Command::RestoreGossip(entries) => Ok(self.restore_gossip(now, entries)),
            Command::Cosign(submission) => Ok(self.cosign_for_registry(now, &submission)),
            Command::Messages(command) => self.on_message_command(now, command),
            Command::NetworkChanged => {
                self.try_all(now);
                self.redial_all(now);
                self.ports.on_network_changed(now.mono);
                self.pump_ports(now);
                Ok(Answer::Done { changed: true })
            }
            Command::Stop => self.stop(now),
        };
        self.reply(request, outcome);
    }

    /// Starts a command, resolving its peer first if necessary.
    fn begin(&mut self, now: Now, request: RequestId, command: Command) {
        if self.pending_commands.len() + self.member_lookups() >= COMMANDS_MAX {
            let failure = Failure::Limit { what: "commands in progress", max: COMMANDS_MAX };
            return self.reply(request, Err(failure));
        }
        let timeout = command.timeout().unwrap_or(2 * LOOKUP_TIMEOUT_JOINING);
        self.begin_with_fleets(now, request, command, now.mono.after(timeout));
    }

    /// Runs a command as soon as the ordinary lookup has resolved its peer.
    pub(super) fn locate_and_run(
        &mut self,
        now: Now,
        request: RequestId,
        command: Command,
        ends: Mono,
    ) {
        let Some(reference) = command.peer().cloned() else { return };
        match self.locate(&reference) {
            LocalResolution::Found(found) => self.run(now, request, command, found, ends, None),
            LocalResolution::Failed(failure) => self.reply(request, Err(failure)),
            LocalResolution::Lookup(key) => {
                if self.look_up(now, &key) {
                    let command = Box::new(command);
                    return self.wait(now, request, Stage::Find { reference, command }, ends);
                }
                match self.decide(now, &reference, 0) {
                    Ok(found) => self.run(now, request, command, found, ends, None),
                    Err(failure) => self.reply(request, Err(failure)),
                }
            }
        }
    }

    /// Runs a command whose peer is resolved.
    pub(super) fn run(
        &mut self,
        now: Now,
        request: RequestId,
        command: Command,
        found: NameMatch,
        ends: Mono,
        finished: Option<&FinishedLookup>,
    ) {
        let peer = found.peer;
        let until = self.recovery_deadline(now, peer, &command);
        if let Some(until) = until.filter(|_| ends > now.mono) {
            let stage = Stage::Statement { peer, command: Box::new(command), until };
            return self.wait(now, request, stage, ends);
        }
        let reference = command.peer().cloned();
        if let (true, Some(PeerRef::Name(name))) = (found.pin && peer != self.me, reference) {
            self.persist(vec![Write::Pin { name: name.clone(), peer }]);
            self.names.keep_pin(name, peer);
        }
        let outcome = match command {
            Command::Resolve { .. } => return self.resolve(now, request, peer, ends, finished),
            _ if peer == self.me => Err(Failure::Myself),
            Command::Handshake { reason, services, lifetime, .. } => {
                self.handshake(now, peer, reason, services, lifetime)
            }
            Command::Alias { name, .. } => self.alias(name, peer),
            Command::Send { draft, .. } => self.send_message(now, peer, draft),
            Command::Ping { .. } => match self.check_ping(now, peer) {
                Ok(()) => {
                    let stage = Stage::Echo { peer, echoes: Echoes::default() };
                    return self.wait_for_peer(now, request, peer, stage, ends);
                }
                Err(failure) => Err(failure),
            },
            Command::Connect { service, .. } => match self.check_scope(now, peer, &service) {
                Ok(()) => {
                    let stage = Stage::Path { peer, service };
                    return self.wait_for_peer(now, request, peer, stage, ends);
                }
                Err(failure) => Err(failure),
            },
            _ => Err(Failure::Invalid("this command does not specify a peer".into())),
        };
        self.reply(request, outcome);
    }

    fn wait_for_peer(
        &mut self,
        now: Now,
        request: RequestId,
        peer: NodeId,
        stage: Stage,
        ends: Mono,
    ) {
        self.wait(now, request, stage, ends);
        self.add_contact(now, peer);
        self.skip_backoff(now.mono, peer);
    }

    fn resolve(
        &mut self,
        now: Now,
        request: RequestId,
        peer: NodeId,
        ends: Mono,
        finished: Option<&FinishedLookup>,
    ) {
        if peer == self.me {
            let own = self.own.superseded().or(self.own.record()).cloned();
            let what = peer.to_string();
            let outcome = own.ok_or(Failure::NotFound { what, asked: 0 });
            return self.reply(request, outcome.map(|record| Answer::local(now, record)));
        }
        let key = LookupKey::NodeId(peer);
        let is_known = self.known.valid(now, peer).is_some();
        // Serve the known record now, and refresh it unless the peer pushes its own updates.
        let asks = !self.links.is_connected(peer) && finished.is_none() && self.look_up(now, &key);
        if is_known || finished.is_some() || !asks {
            return self.finish_record(now, request, peer, finished);
        }
        self.wait(now, request, Stage::Record { peer }, ends);
    }

    pub(super) fn check_active(&self) -> Result<(), Failure> {
        match self.superseded_by() {
            Some(by) => Err(Failure::Superseded { by }),
            None => Ok(()),
        }
    }

    fn handshake(
        &mut self,
        now: Now,
        peer: NodeId,
        reason: Option<String>,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
    ) -> Outcome {
        self.check_active()?;
        let state = self.trust.state(now, peer);
        let name = self.settings.name.clone();
        let expires = end_of(now, lifetime)?;
        let scope = checked_scope(services)?;
        let pair = self.trust.pair(peer);
        if state == TrustState::Mutual {
            return match pair.zip(scope).and_then(|(pair, more)| pair.request_more(now, more)) {
                Some(terms) => self.give(now, peer, Terms { reason, ..terms }),
                None => Ok(Answer::Trust { peer, state, changed: false }),
            };
        }
        // Renewing or repeating our consent must not widen it.
        let previous = pair.and_then(|p| p.ours.as_ref()).filter(|s| is_consent(s));
        let services = scope.or(previous.map(|s| s.scope())).and_then(services_of);
        let kind = StatementKind::Request;
        let terms = Terms {
            kind,
            services,
            expires,
            reason,
            name,
            above: Seq(0),
            requested: None,
            require: None,
        };
        if self.already_asks(peer, state, &terms, lifetime) {
            return Ok(Answer::Trust { peer, state, changed: false });
        }
        self.give(now, peer, terms)
    }

    /// Returns whether an identical request is already outstanding.
    fn already_asks(
        &self,
        peer: NodeId,
        state: TrustState,
        terms: &Terms,
        lifetime: Option<Duration>,
    ) -> bool {
        let ours = self.trust.pair(peer).and_then(|p| p.ours.as_ref());
        state == TrustState::Requested
            && ours.is_some_and(|s| {
                s.kind == StatementKind::Request
                    && s.services == terms.services
                    && s.reason == terms.reason
                    && s.expires.map(|end| end.since(s.issued)) == lifetime
            })
    }

    fn give(&mut self, now: Now, peer: NodeId, terms: Terms) -> Outcome {
        self.issue_statement(now, peer, terms).map_err(|e| Failure::Invalid(e.to_string()))?;
        Ok(Answer::Trust { peer, state: self.trust.state(now, peer), changed: true })
    }

    /// Finds the pending requester that `reference` identifies.
    fn requester(&self, now: Now, reference: &PeerRef) -> Result<NodeId, Failure> {
        match self.decide(now, reference, 0) {
            Ok(found) if found.peer == self.me => Err(Failure::Myself),
            Ok(found) => Ok(found.peer),
            Err(Failure::NotFound { what, .. }) => Err(Failure::NoRequest { what }),
            Err(failure) => Err(failure),
        }
    }

    fn approve(
        &mut self,
        now: Now,
        reference: &PeerRef,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
        require: Option<Option<Requirement>>,
    ) -> Outcome {
        self.check_active()?;
        let peer = self.requester(now, reference)?;
        let state = self.trust.state(now, peer);
        let pair = self.trust.pair(peer).cloned().unwrap_or_default();
        let scope = checked_scope(services)?;
        let new_condition = require.clone().is_some_and(|new| new.map(Ok) != pair.required);
        let (default_scope, default_end) = match (state, &pair.ours, &pair.theirs) {
            (TrustState::Pending, _, Some(asked)) => {
                (asked.services.clone().map_or(Scope::All, scope_of), asked.expires)
            }
            (TrustState::Expired, Some(ours), Some(asked)) if asked.consents(now) => {
                (ours.approved_scope(), asked.expires)
            }
            (TrustState::Mutual, Some(ours), _) => {
                let more = pair.requested_by_peer(now);
                let same_scope = scope.as_ref().is_none_or(|s| *s == ours.approved_scope());
                if same_scope && more.is_none() && lifetime.is_none() && !new_condition {
                    return Ok(Answer::Trust { peer, state, changed: false });
                }
                (union(ours.approved_scope(), more), ours.expires)
            }
            _ => return Err(Failure::NoRequest { what: reference.to_string() }),
        };
        let scope = scope.unwrap_or(default_scope);
        let terms = Terms {
            kind: StatementKind::Grant,
            services: services_of(scope.clone()),
            expires: end_of(now, lifetime)?.or(default_end),
            reason: None,
            name: self.settings.name.clone(),
            above: Seq(0),
            requested: pair.requested_by_us(now),
            require,
        };
        let Some(old) = pair.ours.filter(|_| state == TrustState::Mutual || new_condition) else {
            return self.give(now, peer, terms);
        };
        let shorter = terms.expires.is_some_and(|end| old.expires.is_none_or(|old| end < old));
        let issued =
            match shorter || new_condition || union(scope.clone(), Some(old.scope())) != scope {
                true => self.issue_restriction(now, peer, terms),
                false => self.issue_statement(now, peer, terms),
            };
        issued.map_err(|e| Failure::Invalid(e.to_string()))?;
        self.outputs.push_back(Output::Confine { peer, scope });
        Ok(Answer::Trust { peer, state: self.trust.state(now, peer), changed: true })
    }

    fn reject(&mut self, now: Now, reference: &PeerRef) -> Outcome {
        self.check_active()?;
        let peer = self.requester(now, reference)?;
        // Declining a request for more access leaves the existing grant in force.
        let asking = self.trust.pair(peer).filter(|pair| pair.requested_by_peer(now).is_some());
        if let Some(terms) = asking.and_then(|pair| pair.same_grant(now)) {
            return self.give(now, peer, terms);
        }
        match self.trust.state(now, peer) {
            TrustState::Pending => self.give(now, peer, Terms::no(StatementKind::Reject)),
            state @ TrustState::RejectedByUs => Ok(Answer::Trust { peer, state, changed: false }),
            _ => Err(Failure::NoRequest { what: reference.to_string() }),
        }
    }

    fn revoke(&mut self, now: Now, reference: &PeerRef) -> Outcome {
        self.check_active()?;
        let peer = self.decide(now, reference, 0)?.peer;
        if peer == self.me {
            return Err(Failure::Myself);
        }
        let ours = self.trust.pair(peer).and_then(|p| p.ours.as_ref());
        // In a fleet, any peer may turn out to be a member, even if it is not known as one now.
        let in_fleet = self.fleets.machine.ids(None).next().is_some();
        let changed = ours.map_or(in_fleet, |s| is_consent(s));
        if changed {
            self.issue_restriction(now, peer, Terms::no(StatementKind::Revoke))
                .map_err(|e| Failure::Invalid(e.to_string()))?;
        }
        Ok(Answer::Trust { peer, state: self.trust.state(now, peer), changed })
    }

    pub(super) fn authorize(
        &mut self,
        now: Now,
        endpoint: InstanceId,
        service: Service,
    ) -> Outcome {
        let unproven = Failure::Unproven { endpoint };
        let peer = self.admission.owner(endpoint).ok_or(unproven)?;
        match self.effective_trust(now, peer) {
            TrustState::Mutual => {}
            TrustState::Expired => {
                return Err(Failure::Refused { peer, refusal: Refusal::TrustExpired });
            }
            state => return Err(Failure::NotTrusted { peer, state }),
        }
        if self.allows(peer, &service) {
            self.note_stream(now, peer, service);
            Ok(Answer::Authorized { peer })
        } else {
            Err(Failure::ScopeDenied { peer, service, scope: self.allowed(peer) })
        }
    }

    /// Returns whether our grant to a peer, or else a fleet's policy, covers a service.
    pub(super) fn allows(&self, peer: NodeId, service: &Service) -> bool {
        if self.trust.is_mutual(self.last, peer) {
            return self.allowed(peer).admits(service);
        }
        !self.fleet_requirements(self.last, peer, service).is_empty()
    }

    pub(super) fn allowed(&self, peer: NodeId) -> Scope {
        let ours = self.trust.pair(peer).and_then(|p| p.ours.as_ref());
        ours.map_or(Scope::Only([].into()), |s| s.scope())
    }

    fn alias(&mut self, name: Name, peer: NodeId) -> Outcome {
        let is_new = !self.names.aliases().contains_key(&name);
        if is_new && self.names.aliases().len() >= ALIASES_MAX {
            return Err(Failure::Limit { what: "aliases", max: ALIASES_MAX });
        }
        Ok(self.set_alias(name, Some(peer)))
    }

    fn set_alias(&mut self, name: Name, peer: Option<NodeId>) -> Answer {
        let changed = self.names.aliases().get(&name).copied() != peer;
        if changed {
            let mut batch = vec![Write::Alias { name: name.clone(), peer }];
            batch.extend(peer.and_then(|peer| self.write_record_of(peer)));
            self.persist(batch);
            self.names.keep_alias(name, peer);
        }
        Answer::Done { changed }
    }

    fn add_peer(&mut self, now: Now, hint: PeerHint) -> Outcome {
        if self.seeds.len() >= SEEDS_MAX {
            return Err(Failure::Limit { what: "peers to join through", max: SEEDS_MAX });
        }
        Ok(Answer::Done { changed: self.add_seed(now, hint) })
    }

    fn set_services(&mut self, services: Vec<Service>) -> Outcome {
        if services.len() > SERVICES_MAX {
            return Err(Failure::Limit { what: "services", max: SERVICES_MAX });
        }
        let changed = self.own.services != services;
        self.own.services = services;
        Ok(Answer::Done { changed })
    }

    /// Returns the card for the next record. The previous run's card applies until it is changed.
    #[must_use]
    pub fn own_card(&self) -> Option<&CardRef> {
        self.own.card.as_ref()
    }

    fn set_card(&mut self, card: Option<CardRef>) -> Outcome {
        if let Some(card) = &card {
            let well_formed = !card.url.chars().any(char::is_control);
            if card.url.len() > CARD_URL_BYTES_MAX || !well_formed {
                let why =
                    format!("a card's URL must be at most {CARD_URL_BYTES_MAX} printable bytes");
                return Err(Failure::Invalid(why));
            }
        }
        let changed = self.own.card != card;
        self.own.card = card;
        Ok(Answer::Done { changed })
    }

    fn stop(&mut self, now: Now) -> Outcome {
        self.leave_dht(now);
        let all: Vec<LinkId> = self.links.iter().map(|l| l.id).collect();
        all.into_iter().for_each(|id| self.close(now, id, ByeReason::Stopping));
        self.stopped = true;
        self.goals.clear();
        for request in self.pending_commands.keys().copied().collect::<Vec<_>>() {
            let what = "this node, which is stopping".to_owned();
            self.reply(request, Err(Failure::Timeout { what }));
        }
        Ok(Answer::Done { changed: true })
    }
}

impl Command {
    /// Returns the peer that must be resolved before the command can run.
    pub(super) fn peer(&self) -> Option<&PeerRef> {
        match self {
            Command::Handshake { peer, .. }
            | Command::Resolve { peer, .. }
            | Command::Ping { peer, .. }
            | Command::Connect { peer, .. }
            | Command::Send { peer, .. }
            | Command::Alias { peer: Some(peer), .. } => Some(peer),
            _ => None,
        }
    }

    fn timeout(&self) -> Option<Duration> {
        match self {
            Command::Resolve { timeout, .. }
            | Command::Ping { timeout, .. }
            | Command::Connect { timeout, .. } => Some(*timeout),
            _ => None,
        }
    }
}

impl Answer {
    fn local(now: Now, record: homing_base::Record) -> Self {
        Answer::Resolved(Box::new(crate::io::Resolution {
            age: now.wall.since(record.issued),
            record,
            layer: crate::io::Layer::Local,
            spent: vec![(crate::io::Layer::Local, Duration::ZERO)],
            from: None,
            replicas: None,
        }))
    }
}

fn end_of(now: Now, lifetime: Option<Duration>) -> Result<Option<Wall>, Failure> {
    match lifetime {
        Some(d) if d < Duration::from_millis(1) => {
            Err(Failure::Invalid("the lifetime must be greater than zero".into()))
        }
        _ => Ok(lifetime.map(|d| now.wall.after(d))),
    }
}

fn checked_scope(services: Option<Vec<Service>>) -> Result<Option<Scope>, Failure> {
    let Some(list) = services else { return Ok(None) };
    if list.is_empty() {
        return Err(Failure::Invalid("the list of services cannot be empty".into()));
    }
    Ok(Some(scope_of(list)))
}
