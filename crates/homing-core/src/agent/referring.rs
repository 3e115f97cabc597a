//! Connects [`crate::references`] to the agent's links and to the DHT.
//!
//! A node that hides its address relies on its public neighbours to store its references in the
//! DHT.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_base::{IdentityKey, IpnsName, Mono, NodeId, Now, Reference, ReferenceName};

use super::Agent;
use super::finding::{Finding, Want};
use crate::dht::{DhtCommand, Item, Outcome, Reach, Report, Slot};
use crate::io::{
    Answer, Event, Failure, LinkId, ReferenceCommand, ReferenceEvent, ReferenceKey,
    ReferenceSettings, ReferenceView, RequestId, Settings, StoredReferences, Write,
};
use crate::message::Message;
use crate::references::{
    References, ReferencesInput, ReferencesOutput, Standing,
    wire::{self, Note},
};

/// The agent's reference state.
pub(super) struct Referring {
    references: References,
    /// The peers that the protocol considers connected.
    up: BTreeMap<NodeId, (Standing, LinkId)>,
    /// Links, trust or main doors changed since `up` was compared with them.
    stale: bool,
}

impl Referring {
    pub(super) fn new(
        settings: &Settings,
        key: &IdentityKey,
        stored: StoredReferences,
        seed: [u8; 32],
        now: Now,
    ) -> Box<Self> {
        let (gossip, public) = (settings.gossip.is_some(), settings.public);
        let chosen = ReferenceSettings { gossip, ..settings.references };
        let references = References::new(chosen, key.clone(), public, stored, seed, now);
        Box::new(Self { references, up: BTreeMap::new(), stale: true })
    }

    /// Notes that a link, trust or a main door has changed.
    pub(super) fn peers_changed(&mut self) {
        self.stale = true;
    }

    /// Forces a full resend to a peer after one of its links closed.
    pub(super) fn forget_link(&mut self, peer: NodeId) {
        self.up.remove(&peer);
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.references.next_wakeup()
    }
}

impl Agent {
    /// Returns the link for reference messages to `peer`.
    fn note_link(&self, peer: NodeId) -> Option<LinkId> {
        let main = self.candidates.get(&peer).map(|door| door.endpoint);
        let link = self.links.best(peer, main).filter(|l| !l.brief && l.told.record.is_some())?;
        link.proven.map(|_| link.id)
    }

    fn standing(&self, now: Now, peer: NodeId) -> Option<(Standing, LinkId)> {
        let trusted = self.trust.is_mutual(now, peer);
        let standing = Standing { trusted, public: self.is_neighbour(peer) };
        let matters = self.settings.public || standing != Standing::default();
        let link = self.note_link(peer).filter(|_| matters)?;
        Some((standing, link))
    }

    /// Returns early when nothing is due, because this runs after almost every input.
    pub(super) fn tend_references(&mut self, now: Now) {
        let due = self.referring.deadline().is_some_and(|at| at <= now.mono);
        if !self.active() || !(due || self.referring.stale) {
            return;
        }
        self.tell_references_who_is_up(now);
        // Before the first record is published there are no peers to announce to.
        if due && self.own.record().is_some() {
            self.referring.references.handle(now, ReferencesInput::Wakeup);
        }
        self.pump_references(now);
    }

    fn tell_references_who_is_up(&mut self, now: Now) {
        let peers = self.links.peers();
        let up: BTreeMap<_, _> =
            peers.filter_map(|peer| Some((peer, self.standing(now, peer)?))).collect();
        let Referring { references, up: before, stale } = &mut *self.referring;
        for peer in before.keys().filter(|peer| !up.contains_key(peer)) {
            references.handle(now, ReferencesInput::PeerDown { peer: *peer });
        }
        for (peer, at) in up.iter().filter(|(peer, at)| before.get(peer) != Some(at)) {
            references.handle(now, ReferencesInput::PeerUp { peer: *peer, standing: at.0 });
        }
        (*before, *stale) = (up, false);
    }

    pub(super) fn on_note(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.active() {
            return;
        }
        let note: Note = match wire::decode(bytes) {
            Ok(note) => note,
            Err(_) => return self.on_garbage(now, id),
        };
        if !self.referring.up.contains_key(&peer) {
            // The peer may have become eligible since the last tick.
            self.tell_references_who_is_up(now);
        }
        self.referring.references.handle(now, ReferencesInput::Note { from: peer, note });
        self.pump_references(now);
    }

    pub(super) fn on_reference_command(
        &mut self,
        now: Now,
        command: ReferenceCommand,
    ) -> Result<Answer, Failure> {
        self.check_active()?;
        let answer = self.referring.references.command(now, command);
        self.pump_references(now);
        answer
    }

    pub(super) fn resolve_reference(
        &mut self,
        now: Now,
        request: RequestId,
        key: ReferenceKey,
        timeout: Duration,
    ) {
        if let Err(failure) = self.check_active() {
            return self.reply(request, Err(failure));
        }
        self.referring.references.resolve(now, request, key, timeout);
        self.pump_references(now);
    }

    /// Returns the next deadline, once this agent has published its record.
    pub(super) fn references_deadline(&self) -> Option<Mono> {
        let ready = self.active() && self.own.record().is_some();
        self.referring.deadline().filter(|_| ready)
    }

    fn pump_references(&mut self, now: Now) {
        while let Some(output) = self.referring.references.poll_output() {
            match output {
                ReferencesOutput::Persist(write) => self.persist(vec![Write::Reference(write)]),
                ReferencesOutput::Send { to, note } => {
                    if let Some(link) = self.note_link(to) {
                        self.send(link, Message::Reference(wire::encode(&note)));
                    }
                }
                ReferencesOutput::Put(reference) => self.put_reference(now, *reference),
                ReferencesOutput::Find(slot) => self.find_reference(now, slot),
                ReferencesOutput::Reply { request, answer } => self.reply(request, answer),
                ReferencesOutput::Notify(event) => {
                    if let ReferenceEvent::Updated { version, reference, .. } = &event {
                        self.audit_reference(now, version, &reference.record);
                    }
                    self.notify(Event::Reference(event));
                }
            }
        }
        self.pump_dht(now);
        if let Some(at) = self.references_deadline() {
            self.wake_by(at);
        }
    }

    /// Stores a reference under its IPNS name and, if it is bound, under its owner and name.
    fn put_reference(&mut self, now: Now, reference: Reference) {
        let slot = Slot::reference(&reference);
        let joined = |f: &&mut Finding| !f.dht.table().is_empty();
        let Some(finding) = self.finding().filter(joined) else {
            let input = ReferencesInput::Stored { slot, replicas: 0, asked: 0 };
            return self.referring.references.handle(now, input);
        };
        if reference.binding.is_some() {
            let plain = reference.unbound();
            let at = Slot::reference(&plain);
            let value = Item::Reference(Arc::new(plain));
            finding.want(Want::Nothing, DhtCommand::Put { slot: at, value, keep: false });
        }
        let value = Item::Reference(Arc::new(reference));
        finding.want(Want::PutReference(slot), DhtCommand::Put { slot, value, keep: false });
    }

    fn find_reference(&mut self, now: Now, slot: Slot) {
        match self.finding() {
            Some(finding) => {
                finding.want(Want::FindReference(slot), DhtCommand::FindValue { slot });
            }
            None => self.on_reference_found(now, slot, Vec::new(), &Report::default()),
        }
    }

    pub(super) fn on_reference_put(
        &mut self,
        now: Now,
        slot: Slot,
        outcome: &Outcome<Reach, Item>,
    ) {
        let (replicas, asked) = match outcome {
            Outcome::Stored { replicas, asked } => (*replicas, *asked),
            _ => (0, 0),
        };
        let input = ReferencesInput::Stored { slot, replicas, asked };
        self.referring.references.handle(now, input);
        self.pump_references(now);
    }

    pub(super) fn on_reference_found(
        &mut self,
        now: Now,
        slot: Slot,
        values: Vec<Item>,
        report: &Report,
    ) {
        let reference = |item: Item| match item {
            Item::Reference(reference) => Some(Arc::unwrap_or_clone(reference)),
            Item::Agent(_) => None,
        };
        let values: Vec<Reference> = values.into_iter().filter_map(reference).collect();
        let (replicas, agreed) = (report.holders, report.agreed);
        let input = ReferencesInput::Found { slot, values, replicas, agreed };
        self.referring.references.handle(now, input);
        self.pump_references(now);
    }

    /// References of this identity and those kept for others.
    #[must_use]
    pub fn references(&self, now: Now) -> Vec<ReferenceView> {
        self.referring.references.views(now)
    }

    /// Returns the latest known version of a reference, even if it has expired.
    #[must_use]
    pub fn known_reference(&self, key: &ReferenceKey) -> Option<Reference> {
        self.referring.references.newest(&key.slot())
    }

    /// Whether trust with a peer is mutual.
    #[must_use]
    pub fn is_trusted(&self, now: Now, peer: NodeId) -> bool {
        self.trust.is_mutual(now, peer)
    }

    /// The IPNS name of a reference of ours, published or not.
    #[must_use]
    pub fn ipns_name(&self, name: &ReferenceName) -> IpnsName {
        self.referring.references.ipns_name(name)
    }
}
