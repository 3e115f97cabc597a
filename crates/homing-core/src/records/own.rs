//! Decides when and with which sequence this agent signs its record, and when a run must stop.
//!
//! ```text
//! facts, settings ──► wanted content ──differs, half its life gone, clock set back──► sign (seq+1)
//! a higher sequence of this identity from elsewhere:
//!    signed during this run by a new instance ──► superseded
//!    first 15 s of the run, at most twice     ──► outbid it   (clock set back, store lost)
//!    otherwise                                ──► superseded, until that instance stops
//! a later generation of this identity's key   ──► superseded for good
//! ```
//! A takeover's run counts from its first link, because the old instance may renew its record until
//! then. `sequence = max(previous + 1, unix ms)`. The trust floor only rises.

use std::time::Duration;

use homing_types::cbor::CborError;
use homing_types::fleet::Membership;
use homing_types::limits::{DIRECT_ADDRESSES_MAX, RECORD_LIFETIME_MAX, RELAYS_MAX, SERVICES_MAX};
use homing_types::pointer::PointerKey;
use homing_types::record::CardRef;
use homing_types::{
    AgentRecord, Generation, IdentityKey, InstanceId, Mono, Now, Record, RecordError, Seq, Service,
    ServiceProtocols, Wall,
};

use crate::io::floors::Floors;
use crate::io::{EndpointFacts, Settings};
use crate::limits::{
    ADOPT_WINDOW, ADOPTIONS_MAX, CLOCK_BACK_MAX, EPHEMERAL_RECORD_LIFETIME, PUBLISH_INTERVAL,
    SUCCESSOR_SKEW_MAX,
};

/// The state of this agent's own record.
#[derive(Debug)]
pub(crate) struct OwnRecord {
    /// The record of this run.
    record: Option<Record>,
    /// The same without memberships, for tickets. It is signed with the record and not on demand,
    /// because every `info` asks for it, and one sequence must never get two contents.
    short: Option<Record>,
    /// The record's content before it was trimmed to fit.
    wanted: Option<AgentRecord>,
    generation: Generation,
    /// The highest sequence ever seen, of any run with this key.
    previous: Seq,
    /// Grants issued before these are void unless they are still stored.
    pub floors: Floors,
    /// The marks of restrictions for the next record.
    pub marks: Vec<u8>,
    /// The memberships for the next record.
    pub memberships: Vec<Membership>,
    /// The memberships at the time of the current record.
    attached: Vec<Membership>,
    /// Whether the current record has an ephemeral member's short lifetime.
    is_short_lived: bool,
    pub services: Vec<Service>,
    /// How many of the services, at the end of the list, are held by a program.
    pub held: usize,
    /// That number at the time of the current record.
    published_held: usize,
    pub protocols: ServiceProtocols,
    /// The protocols at the time of the current record.
    published_protocols: ServiceProtocols,
    /// Whether the next record names the pointer key, and whether the current one does.
    pub has_pointer: bool,
    had_pointer: bool,
    pub card: Option<CardRef>,
    /// The digest of this instance's published evidence.
    pub attestation: Option<[u8; 32]>,
    started: Mono,
    /// When this run first had a link, and could learn which instance it replaces.
    first_linked: Option<Mono>,
    published: Option<Mono>,
    /// The instance that ran before this one, which may still be signing records.
    pub replaced: Option<InstanceId>,
    adoptions: u8,
    superseded: Option<Record>,
    superseded_at: Mono,
    /// After a resumption, sequences grow by this step and no longer follow the clock.
    resumed_step: Option<u64>,
    /// Whether a higher sequence must be signed at once, even if the content is unchanged.
    outbid: bool,
}

/// The consequence of receiving a record of this agent's own identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnRecordOutcome {
    /// Nothing new.
    Known,
    /// The record is outdated, so its sender should get the current one.
    Old,
    /// A record with a higher sequence must be signed.
    Outbid,
    /// Another instance has taken over.
    Superseded,
}

impl OwnRecord {
    pub(crate) fn new(
        now: Now,
        settings: &Settings,
        key: &IdentityKey,
        stored: Option<&Record>,
    ) -> Self {
        let generation = key.generation();
        Self {
            record: None,
            short: None,
            wanted: None,
            marks: Vec::new(),
            memberships: Vec::new(),
            attached: Vec::new(),
            is_short_lived: false,
            generation,
            previous: stored
                .filter(|r| r.generation() == generation)
                .map_or(Seq(0), |r| r.sequence),
            floors: stored.map_or_default(|r| inherited_floors(key, r)),
            services: settings.services.clone(),
            held: 0,
            published_held: 0,
            protocols: ServiceProtocols::new(),
            published_protocols: ServiceProtocols::new(),
            card: stored.filter(|r| r.generation() >= key.epoch()).and_then(|r| r.card.clone()),
            attestation: None,
            has_pointer: false,
            had_pointer: false,
            started: now.mono,
            first_linked: None,
            published: None,
            adoptions: 0,
            replaced: stored.map(|record| record.instance),
            superseded: stored.filter(|r| r.generation() > generation).cloned(),
            superseded_at: now.mono,
            resumed_step: None,
            outbid: false,
        }
    }

    pub(crate) fn record(&self) -> Option<&Record> {
        self.record.as_ref()
    }

    /// Returns the shortest record that leads to this run.
    pub(crate) fn for_ticket(&self) -> Option<&Record> {
        self.short.as_ref().or(self.record.as_ref())
    }

    /// Returns the record of the instance that replaced this one.
    pub(crate) fn superseded(&self) -> Option<&Record> {
        self.superseded.as_ref()
    }

    pub(crate) fn superseded_at(&self) -> Mono {
        self.superseded_at
    }

    /// Returns whether a successor with the same key neither withdrew the identity nor
    /// revoked a peer.
    pub(crate) fn may_resume(&self) -> bool {
        let floor = self.record.as_ref().and_then(|own| own.trust_floor);
        self.superseded.as_ref().is_some_and(|r| {
            r.generation() == self.generation && !r.is_withdrawn() && r.trust_floor <= floor
        })
    }

    /// Takes the identity back with a sequence just above the successor's last one.
    pub(crate) fn resume(&mut self, settings: &Settings) {
        let Some(successor) = self.superseded.take() else { return };
        self.previous = self.previous.max(successor.sequence);
        // Instances that resume together should not sign the same sequence.
        let [.., high, low] = settings.instance.0;
        self.resumed_step = Some(1 + u64::from(u16::from_be_bytes([high, low]) % 1_024));
        self.adoptions = ADOPTIONS_MAX;
        self.outbid = true;
    }

    pub(crate) fn on_linked(&mut self, now: Mono) {
        self.first_linked.get_or_insert(now);
    }

    /// Handles a record of this identity that was received from the network.
    pub(crate) fn on_seen(
        &mut self,
        now: Now,
        seen: &Record,
        settings: &Settings,
    ) -> OwnRecordOutcome {
        if seen.instance == settings.instance {
            return OwnRecordOutcome::Known;
        }

        // Between different keys, the generation decides and the sequence does not count.
        if seen.generation() < self.generation {
            return OwnRecordOutcome::Old;
        }
        if seen.generation() > self.generation {
            let is_new = self.superseded.as_ref().is_none_or(|r| r.precedence(seen).is_lt());
            return if is_new { self.yield_to(now, seen) } else { OwnRecordOutcome::Old };
        }

        // Before this run has published anything, its first record can simply go above the other.
        let Some(own) = &self.record else {
            self.previous = self.previous.max(seen.sequence);
            return OwnRecordOutcome::Known;
        };
        if self.superseded.as_ref().unwrap_or(own).precedence(seen).is_ge() {
            return OwnRecordOutcome::Old;
        }

        // At the start of a run, a higher sequence may be left over from a clock that was set back
        // or a store that was lost. The limit keeps two live runs from outbidding each other.
        let age = now.mono.since(self.started);
        let is_later_run = self.is_of_later_run(now, seen, settings);
        let early = age < ADOPT_WINDOW && !is_later_run;
        if self.superseded.is_none() && early && self.adoptions < ADOPTIONS_MAX {
            self.adoptions += 1;
            self.previous = self.previous.max(seen.sequence);
            self.outbid = true;
            return OwnRecordOutcome::Outbid;
        }

        self.yield_to(now, seen)
    }

    /// Notes another run's record. A successor's first one can rank below this run's, and must
    /// not make it pass for a predecessor, which would be outbid.
    pub(crate) fn note_replaced(&mut self, now: Now, seen: &Record, settings: &Settings) {
        if !self.is_of_later_run(now, seen, settings) {
            self.replaced = Some(seen.instance);
        }
    }

    /// Returns whether a new instance has signed this record during this run.
    fn is_of_later_run(&self, now: Now, seen: &Record, settings: &Settings) -> bool {
        // A takeover expects a running instance, which may renew its record while this one starts.
        let begun =
            if settings.takeover { self.first_linked.unwrap_or(now.mono) } else { self.started };
        self.replaced != Some(seen.instance)
            && now.wall.since(seen.issued) < now.mono.since(begun)
            && seen.issued <= now.wall.after(SUCCESSOR_SKEW_MAX)
    }

    fn yield_to(&mut self, now: Now, seen: &Record) -> OwnRecordOutcome {
        if self.superseded.is_none() {
            self.superseded_at = now.mono;
        }
        self.superseded = Some(seen.clone());
        OwnRecordOutcome::Superseded
    }

    /// Returns the time when [`OwnRecord::due`] may next become true without an input.
    pub(crate) fn deadline(&self, now: Now) -> Option<Mono> {
        let record = self.record.as_ref().filter(|_| self.superseded.is_none())?;
        let half = record.issued.after(half_life(record));
        Some(now.mono.after(half.since(now.wall).max(Duration::from_millis(1))))
    }

    /// Returns the time when changed content may be published.
    pub(crate) fn not_before(&self) -> Option<Mono> {
        self.published.map(|at| if self.outbid { at } else { at.after(PUBLISH_INTERVAL) })
    }

    /// Returns whether a new record is needed and allowed.
    pub(crate) fn due(
        &self,
        now: Now,
        key: &IdentityKey,
        settings: &Settings,
        facts: &EndpointFacts,
    ) -> bool {
        let Some(record) = &self.record else { return true };
        let aged = now.wall.since(record.issued) >= half_life(record);
        let clock_went_back = record.issued.since(now.wall) > CLOCK_BACK_MAX;
        if self.outbid || aged || clock_went_back {
            return true;
        }
        self.memberships != self.attached
            || self.has_pointer != self.had_pointer
            || self.held != self.published_held
            || self.protocols != self.published_protocols
            || self.differs(key, settings, facts)
    }

    /// Makes a new record due as if the content had changed.
    pub(crate) fn mark_changed(&mut self) {
        self.wanted = None;
    }

    /// Has new marks published at once, because the host may be gone in a second.
    pub(crate) fn set_marks(&mut self, marks: &[u8]) {
        self.marks = marks.to_vec();
        self.outbid = true;
    }

    /// Applies the rate limit, which only affects content changes.
    pub(crate) fn may_publish(&self, now: Now) -> bool {
        self.outbid || self.not_before().is_none_or(|at| at <= now.mono)
    }

    fn differs(&self, key: &IdentityKey, settings: &Settings, facts: &EndpointFacts) -> bool {
        self.wanted.as_ref() != Some(&self.content(key, settings, facts))
    }

    /// Builds the record's content, apart from sequence and lifetime, within the format's limits.
    fn content(
        &self,
        key: &IdentityKey,
        settings: &Settings,
        facts: &EndpointFacts,
    ) -> AgentRecord {
        let mut content =
            AgentRecord::new(key.public(), settings.instance, Seq::default(), Wall::default());
        content.name = settings.name.clone().or_else(|| self.memberships.first()?.name.clone());
        content.relays = facts.relays.iter().take(RELAYS_MAX).cloned().collect();
        if facts.publish_direct {
            content.direct = facts.direct.iter().take(DIRECT_ADDRESSES_MAX).copied().collect();
        }
        content.services = self.services.iter().take(SERVICES_MAX).cloned().collect();
        content.card = self.card.clone();
        content.attestation = self.attestation;
        content.trust_floor = self.floors.highest();
        content
    }

    /// Signs the next record, which takes effect after [`OwnRecord::keep`]. An oversized record
    /// drops addresses first, then services, then all relays except the home relay. `floors` may be
    /// higher than those that have been saved.
    pub(crate) fn sign(
        &self,
        now: Now,
        key: &IdentityKey,
        settings: &Settings,
        facts: &EndpointFacts,
        floors: &Floors,
    ) -> Result<PendingRecord, RecordError> {
        let mut content = self.content(key, settings, facts);
        content.trust_floor = floors.highest();

        let mut record = content.clone();
        record.sequence = match self.resumed_step {
            Some(step) => Seq(self.previous.0.saturating_add(step)),
            None => self.previous.next(now.wall),
        };
        record.issued = now.wall;
        let most =
            if self.is_ephemeral() { EPHEMERAL_RECORD_LIFETIME } else { RECORD_LIFETIME_MAX };
        record.expires = now.wall.after(settings.record_lifetime.min(most));

        let lasting = self.services.len().saturating_sub(self.held);
        let pointer = self.has_pointer.then(|| PointerKey::of(key));
        let sign = |record: AgentRecord| {
            record.sign_with_all(
                key,
                lasting,
                &self.protocols,
                pointer,
                &self.marks,
                &floors.encode(),
            )
        };

        loop {
            match sign(record.clone()) {
                Err(RecordError::Encoding(CborError::TooLong { .. })) if shrink(&mut record) => {}
                Err(error) => return Err(error),
                Ok(signed) => {
                    let short = self.short_content(record).map(sign).transpose()?;
                    let record = Membership::attach(signed, key, &self.memberships);
                    return Ok(PendingRecord { record, short, content, marks: self.marks.clone() });
                }
            }
        }
    }

    /// Returns the content of a member's record for tickets, which memberships would make three
    /// times as long. It ranks just below `next`, so the first connection replaces it.
    fn short_content(&self, next: AgentRecord) -> Option<AgentRecord> {
        let sequence = Seq(next.sequence.0.saturating_sub(1));
        // A sequence that is used twice would be an equivocation.
        let is_unused = sequence > self.previous;
        (is_unused && !self.memberships.is_empty()).then_some(AgentRecord { sequence, ..next })
    }

    /// Returns whether all memberships are ephemeral, or were when this run last had any.
    fn is_ephemeral(&self) -> bool {
        if self.memberships.is_empty() {
            return self.is_short_lived;
        }
        self.memberships.iter().all(|membership| membership.is_ephemeral())
    }

    /// Makes a signed record current once it has been persisted.
    pub(crate) fn keep(&mut self, now: Now, signed: PendingRecord) {
        self.previous = self.previous.max(signed.record.sequence);
        self.record = Some(signed.record);
        self.short = signed.short;
        self.wanted = Some(signed.content);
        self.attached.clone_from(&self.memberships);
        self.published_held = self.held;
        self.had_pointer = self.has_pointer;
        self.published_protocols.clone_from(&self.protocols);
        self.is_short_lived = self.is_ephemeral();
        self.published = Some(now.mono);
        // A revocation signs its record before the marks have changed.
        self.outbid = signed.marks != self.marks;
    }
}

/// A record that must be persisted before it is [kept](OwnRecord::keep).
#[derive(Clone, Debug)]
pub(crate) struct PendingRecord {
    pub record: Record,
    short: Option<Record>,
    content: AgentRecord,
    marks: Vec<u8>,
}

/// Returns the floors that `key` takes over from another run's record. An earlier key must not
/// be able to void what this one signs, and a stolen one voids nothing.
pub(crate) fn inherited_floors(key: &IdentityKey, record: &Record) -> Floors {
    if record.generation() < key.epoch() {
        Floors::default()
    } else if record.generation() < key.generation() {
        Floors::of(record).capped(Wall(key.generation().0))
    } else {
        Floors::of(record)
    }
}

fn shrink(record: &mut AgentRecord) -> bool {
    let shorter = record.direct.pop().is_some() || record.services.pop().is_some();
    shorter || (record.relays.len() > 1 && record.relays.pop().is_some())
}

pub(crate) fn half_life(record: &Record) -> Duration {
    record.expires.since(record.issued) / 2
}
