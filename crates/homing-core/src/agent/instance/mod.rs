//! This run of the agent: publishes its record, and yields to a newer run of the same identity.

mod addresses;
mod standby;

use homing_types::limits::{CARD_URL_BYTES_MAX, SERVICES_MAX};
use homing_types::record::CardRef;
use homing_types::{Generation, Mono, Rank, Record, Service, ServiceProtocols, StatementKind};
use tracing::{info, warn};

use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::state::{Setup, State};
use crate::audit::Hash;
use crate::audit::entry::{Fact, RecordChange, endpoints_digest};
use crate::io::floors::{Floors, Subject};
use crate::io::{Answer, EndpointFacts, Event, Failure, Write};
use crate::links::hello;
use crate::records::own::{OwnRecord, OwnRecordOutcome, PendingRecord, inherited_floors};
use addresses::Addresses;
pub(crate) use addresses::{is_open, range};
use standby::Standby;

/// This run's record and reachability.
pub(crate) struct Instance {
    pub own: OwnRecord,
    /// What the transport reports, with the addresses that only peers or the settings know.
    pub facts: Option<EndpointFacts>,
    addresses: Addresses,
    /// Binds the main door's endpoint to this run; `None` if there is only one door.
    pub main_proof: Option<Vec<u8>>,
    pub stopped: bool,
    /// Set once a newer instance has superseded this one.
    standby: Option<Standby>,
    /// Whether the streams of this superseded run have been closed.
    drained: bool,
    /// The digest of the endpoints most recently written to the audit log.
    audited_endpoints: Option<Hash>,
    /// The last record of the run before this one, if that ran with another store.
    pub predecessor: Option<Record>,
    /// The newest record of an earlier run that a relay or peer has returned, whatever its store.
    pub returned: Option<Box<Record>>,
    /// The rank of the newest record of an earlier run, stored or received.
    earlier_rank: Rank,
    /// The latest epoch that this identity is known to have had. This run's key may lack it.
    pub latest_epoch: Generation,
}

impl Instance {
    pub(super) fn new(Setup { now, settings, key, stored, .. }: &mut Setup<'_>) -> Self {
        let mut own = OwnRecord::new(*now, settings, key, stored.own_record.as_ref());

        // A revocation raises the floor even if no record was ever published with it.
        let revocations = stored.statements.iter().filter(|s| s.kind == StatementKind::Revoke);
        let revocations = revocations.filter(|s| s.unconfirmed().is_none());
        let published = own.floors.highest();
        for it in revocations.filter(|s| s.from == key.public() && Some(s.issued) > published) {
            own.floors.raise(key.public().node_id(), &Subject::Peer(it.to), it.issued);
        }

        let (instance, main) = (settings.instance, settings.main);
        Self {
            own,
            facts: None,
            addresses: Addresses::new(
                !settings.peers.is_empty() || !stored.dht_contacts.is_empty(),
            ),
            main_proof: (main != instance).then(|| hello::sign_proof(key, instance, main)),
            stopped: false,
            standby: None,
            drained: false,
            audited_endpoints: stored.own_record.as_ref().map(|record| endpoints_digest(record)),
            predecessor: None,
            returned: None,
            earlier_rank: stored.own_record.as_ref().map_or_default(Record::rank),
            latest_epoch: stored.own_record.as_ref().map_or_default(Record::epoch),
        }
    }

    /// Returns the newest record of this identity, which may be a newer instance's.
    pub(crate) fn newest_record(&self) -> Option<&Record> {
        self.own.superseded().or(self.own.record())
    }

    /// Returns whether a relay is connected.
    pub(crate) fn is_relayed(&self) -> bool {
        !self.relays().is_empty()
    }

    /// Lists the relays that are connected.
    pub(crate) fn relays(&self) -> &[homing_types::RelayRef] {
        self.facts.as_ref().map_or(&[], |facts| &facts.relays)
    }
}

impl Part for Context<'_, Instance> {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::Started => self.audit_new_key(),
            Change::LinkUp { link, .. } => {
                let now = self.now.mono;
                self.own().own.on_linked(now);
                self.note_tester(*link);
            }
            Change::RecordFound { record, .. } if record.node_id() == self.me => {
                self.on_own_seen(record);
                self.note_predecessor(record);
            }
            Change::EarlierRecordFound(record) => self.note_predecessor(record),
            // Peers drop an earlier key's record once they see this one's, so it may never arrive.
            Change::EpochReturned(epoch) => self.note_epoch(*epoch),
            Change::FloorRaised { floors, record } => {
                self.own().own.floors.merge(floors);
                if let Some(record) = record {
                    self.adopt(PendingRecord::clone(record));
                }
            }
            Change::MarksChanged(marks) => self.own().own.set_marks(marks),
            Change::OwnMembershipsChanged(all) => self.own().own.memberships.clone_from(all),
            Change::OwnInstanceGreeted { record, .. } => self.on_instance_alive(record.instance),
            Change::StandbyReached => self.on_others_alive(),
            Change::Stopped => self.own().stopped = true,
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.tick_standby();
        self.review_addresses();
        self.publish_if_due();
        self.finish_draining();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let own = &self.instance.own;
        let publication = facts_to_publish(self).and_then(|facts| {
            let is_due = own.due(self.now, &self.key, &self.settings, facts);
            if is_due { own.not_before() } else { own.deadline(self.now) }
        });
        let test = self.instance.addresses.deadline();
        [publication, test, self.drain_deadline(), self.standby_deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl Context<'_, Instance> {
    pub(crate) fn set_services(
        &mut self,
        mut services: Vec<Service>,
        held: Vec<Service>,
        protocols: ServiceProtocols,
    ) -> Outcome {
        let held_count = held.len();
        services.extend(held);
        if services.len() > SERVICES_MAX {
            return Err(Failure::Limit { what: "services", max: SERVICES_MAX });
        }
        let changed = self.instance.own.services != services;
        self.own().own.services = services;
        self.own().own.held = held_count;
        self.own().own.protocols = protocols;
        Ok(Answer::Done { changed })
    }

    pub(crate) fn renew_record(&mut self) -> Outcome {
        self.own().own.mark_changed();
        Ok(Answer::Done { changed: true })
    }

    pub(crate) fn set_card(&mut self, card: Option<CardRef>) -> Outcome {
        if let Some(CardRef { url, .. }) = &card
            && (url.len() > CARD_URL_BYTES_MAX || url.contains(char::is_control))
        {
            let why = format!("a card's URL must be at most {CARD_URL_BYTES_MAX} printable bytes");
            return Err(Failure::Invalid(why));
        }
        let changed = self.instance.own.card != card;
        self.own().own.card = card;
        Ok(Answer::Done { changed })
    }

    /// Sets the digest of this agent's attestation evidence for its next record.
    pub(crate) fn set_evidence(&mut self, digest: Option<[u8; 32]>) {
        self.own().own.attestation = digest;
    }

    pub(crate) fn publish_if_due(&mut self) {
        self.own().own.has_pointer = self.uses_public_relay();
        let Some(facts) = facts_to_publish(self) else { return };
        let own = &self.instance.own;
        if own.due(self.now, &self.key, &self.settings, facts)
            && own.may_publish(self.now)
            && let Some(signed) = sign_record(self, &self.instance.own.floors)
        {
            self.persist(vec![Write::OwnRecord(signed.record.clone())]);
            self.adopt(signed);
        }
    }

    /// Makes a persisted record the current one.
    fn adopt(&mut self, signed: PendingRecord) {
        let (now, sequence) = (self.now, signed.record.sequence);
        self.audit_record(&signed.record);
        self.own().own.keep(now, signed);
        let links = self.connections.links.proven().count();
        info!(seq = sequence.0, links, "own record published");
        self.notify(Event::Published { sequence, links });
        self.emit(Change::OwnRecordPublished);
    }

    /// Logs this agent's record when its endpoints change or it is withdrawn.
    fn audit_record(&mut self, record: &Record) {
        let new = endpoints_digest(record);
        let old = self.own().audited_endpoints.replace(new);
        if old != Some(new) || record.withdrawn.is_some() {
            let (sequence, withdrawn) = (record.sequence.0, record.withdrawn);
            let record = Hash::digest(record.bytes());
            self.audit(Fact::Record(RecordChange { sequence, old, new, record, withdrawn }));
        }
    }

    /// Logs the first start with a working key.
    fn audit_new_key(&mut self) {
        let earlier = self.instance.earlier_rank.generation;
        if let Some(new) = self.key.certificate().filter(|c| c.generation() > earlier).cloned() {
            self.audit_certificate(&new, new.epoch() == new.generation());
        }
    }

    fn note_epoch(&mut self, epoch: Generation) {
        self.own().latest_epoch = self.instance.latest_epoch.max(epoch);
    }

    /// Keeps the newest record of the runs that this one has replaced.
    fn note_predecessor(&mut self, seen: &Record) {
        self.note_epoch(seen.epoch());
        if seen.instance == self.settings.instance
            || seen.generation() < self.key.epoch()
            || self.instance.standby.is_some()
        {
            return;
        }
        if self.instance.returned.as_ref().is_none_or(|known| seen.rank() > known.rank()) {
            self.own().returned = Some(Box::new(seen.clone()));
        }
        if seen.rank() > self.instance.earlier_rank {
            self.own().earlier_rank = seen.rank();
            self.own().predecessor = Some(seen.clone());
            let (now, settings) = (self.now, self.settings.clone());
            self.own().own.note_replaced(now, seen, &settings);
            self.emit(Change::OtherHomeFound(Box::new(seen.clone())));
        }
    }

    /// Handles a record of this identity from another run.
    fn on_own_seen(&mut self, seen: &Record) {
        let (now, settings, seq) = (self.now, self.settings.clone(), seen.sequence.0);

        // Even an outdated record can tell of something that its run has ended.
        let floors = inherited_floors(&self.key, seen);
        let own = &mut self.own().own;
        let has_risen = own.floors.merge(&floors);

        let before = own.superseded().map(|newer| newer.instance);
        match own.on_seen(now, seen, &settings) {
            OwnRecordOutcome::Known | OwnRecordOutcome::Old => {}
            OwnRecordOutcome::Outbid => {
                info!(seq, "superseding an older run's higher sequence");
                self.publish_if_due();
            }
            OwnRecordOutcome::Superseded => {
                self.persist(vec![Write::OwnRecord(seen.clone())]);
                if before != Some(seen.instance) {
                    warn!(seq, "a newer instance of this identity runs elsewhere");
                    self.audit_instance(format!("superseded at sequence {seq}"), seen.instance);
                    self.notify(Event::Superseded { by: seen.instance });
                    self.enter_standby(seen.instance);
                    self.emit(Change::Superseded);
                    // The successor logs that this run was alive, since no keeper can be told.
                    self.dial_successor();
                }
            }
        }

        if has_risen && self.is_active() {
            self.emit(Change::FloorInherited(floors));
        }
    }
}

/// Signs this agent's next record, with these floors.
pub(super) fn sign_record(state: &State, floors: &Floors) -> Option<PendingRecord> {
    let State { now, key, settings, instance, .. } = state;
    let signed = instance.own.sign(*now, key, settings, facts_to_publish(state)?, floors);
    signed.inspect_err(|error| warn!(%error, "cannot sign this agent's record")).ok()
}

/// Returns the endpoint facts, except during a takeover before this run is reachable.
fn facts_to_publish(state: &State) -> Option<&EndpointFacts> {
    let facts = state.instance.facts.as_ref().filter(|_| state.is_active())?;
    let begins = !state.settings.takeover || facts.online;
    (begins || state.instance.own.record().is_some()).then_some(facts)
}
