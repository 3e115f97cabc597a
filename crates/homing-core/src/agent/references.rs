//! Connects [`crate::references`] to the agent's links and to the DHT.
//!
//! A node that hides its address relies on its public neighbours to store its references in the
//! DHT.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_base::{IdentityKey, IpnsName, Mono, NodeId, Now, Reference, ReferenceName};

use super::Agent;
use super::dht::{DhtState, Purpose};
use super::protocols::{PeerEvent, Protocol};
use crate::dht::{DhtCommand, Item, Outcome, Reach, Report, Slot};
use crate::io::{
    Answer, Event, Failure, LinkId, ReferenceCommand, ReferenceEvent, ReferenceKey,
    ReferenceSettings, ReferenceView, RequestId, Settings, StoredReferences, Write,
};
use crate::message::Message;
use crate::references::{
    PeerRole, References, ReferencesInput, ReferencesOutput,
    wire::{self, ReferenceMessage},
};

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Reference(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_reference_message,
    on_peer: Some(Agent::on_reference_peer),
    tick: Agent::tick_references,
    next_wakeup: Agent::references_deadline,
};

/// The agent's reference state.
pub(super) struct ReferenceState {
    machine: References,
    /// The peers that the protocol considers connected.
    up: BTreeMap<NodeId, (PeerRole, LinkId)>,
    /// Whether links, trust or main doors have changed since `up` was updated.
    stale: bool,
}

impl ReferenceState {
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
        Box::new(Self { machine: references, up: BTreeMap::new(), stale: true })
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.machine.next_wakeup()
    }
}

impl Agent {
    fn on_reference_peer(&mut self, _: Now, event: PeerEvent) {
        self.references.stale = true;
        // Messages in flight may be lost, so everything is resent on the remaining link.
        if let PeerEvent::LinkDown { peer } = event
            && self.links.is_connected(peer)
        {
            self.references.up.remove(&peer);
        }
    }

    /// Returns the link for reference messages to `peer`.
    fn reference_link(&self, peer: NodeId) -> Option<LinkId> {
        let main = self.candidates.get(&peer).map(|door| door.endpoint);
        let link =
            self.links.best(peer, main).filter(|l| !l.brief && l.last_sent.record.is_some())?;
        link.proven.map(|_| link.id)
    }

    fn peer_role(&self, now: Now, peer: NodeId) -> Option<(PeerRole, LinkId)> {
        let trusted = self.is_admitted(now, peer);
        let role = PeerRole { trusted, public: self.is_neighbour(peer) };
        let is_relevant = self.settings.public || role != PeerRole::default();
        let link = self.reference_link(peer).filter(|_| is_relevant)?;
        Some((role, link))
    }

    /// Returns early when nothing is due, because this runs after almost every input.
    fn tick_references(&mut self, now: Now) {
        let due = self.references.deadline().is_some_and(|at| at <= now.mono);
        if !self.active() || !(due || self.references.stale) {
            return;
        }
        self.sync_reference_peers(now);
        // Before the first record is published there are no peers to announce to.
        if due && self.own.record().is_some() {
            self.references.machine.handle(now, ReferencesInput::Wakeup);
        }
        self.pump_references(now);
    }

    fn sync_reference_peers(&mut self, now: Now) {
        let peers = self.links.peers();
        let up: BTreeMap<_, _> =
            peers.filter_map(|peer| Some((peer, self.peer_role(now, peer)?))).collect();
        let ReferenceState { machine: references, up: before, stale } = &mut *self.references;
        for peer in before.keys().filter(|peer| !up.contains_key(peer)) {
            references.handle(now, ReferencesInput::PeerDown { peer: *peer });
        }
        for (peer, at) in up.iter().filter(|(peer, at)| before.get(peer) != Some(at)) {
            references.handle(now, ReferencesInput::PeerUp { peer: *peer, role: at.0 });
        }
        (*before, *stale) = (up, false);
    }

    fn on_reference_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.active() {
            return;
        }
        let note: ReferenceMessage = match wire::decode(bytes) {
            Ok(note) => note,
            Err(_) => return self.on_garbage(now, id),
        };
        if !self.references.up.contains_key(&peer) {
            // The peer may have become eligible since the last tick.
            self.sync_reference_peers(now);
        }
        self.references.machine.handle(now, ReferencesInput::Note { from: peer, note });
        self.pump_references(now);
    }

    pub(super) fn on_reference_command(
        &mut self,
        now: Now,
        command: ReferenceCommand,
    ) -> Result<Answer, Failure> {
        self.check_active()?;
        let answer = self.references.machine.command(now, command);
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
        self.references.machine.resolve(now, request, key, timeout);
        self.pump_references(now);
    }

    /// Returns the next deadline, once this agent has published its record.
    fn references_deadline(&self) -> Option<Mono> {
        let ready = self.active() && self.own.record().is_some();
        self.references.deadline().filter(|_| ready)
    }

    fn pump_references(&mut self, now: Now) {
        while let Some(output) = self.references.machine.poll_output() {
            match output {
                ReferencesOutput::Persist(write) => self.persist(vec![Write::Reference(write)]),
                ReferencesOutput::Send { to, note } => {
                    if let Some(link) = self.reference_link(to) {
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
        let joined = |f: &&mut DhtState| !f.machine.table().is_empty();
        let Some(dht) = self.dht().filter(joined) else {
            let input = ReferencesInput::Stored { slot, replicas: 0, asked: 0 };
            return self.references.machine.handle(now, input);
        };
        if reference.binding.is_some() {
            let plain = reference.unbound();
            let at = Slot::reference(&plain);
            let value = Item::Reference(Arc::new(plain));
            dht.start(Purpose::Nothing, DhtCommand::Put { slot: at, value, keep: false });
        }
        let value = Item::Reference(Arc::new(reference));
        dht.start(Purpose::PutReference(slot), DhtCommand::Put { slot, value, keep: false });
    }

    fn find_reference(&mut self, now: Now, slot: Slot) {
        match self.dht() {
            Some(dht) => {
                dht.start(Purpose::FindReference(slot), DhtCommand::FindValue { slot });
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
        self.references.machine.handle(now, input);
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
        self.references.machine.handle(now, input);
        self.pump_references(now);
    }

    /// References of this identity and those kept for others.
    #[must_use]
    pub fn references(&self, now: Now) -> Vec<ReferenceView> {
        self.references.machine.views(now)
    }

    /// Returns the latest known version of a reference, even if it has expired.
    #[must_use]
    pub fn known_reference(&self, key: &ReferenceKey) -> Option<Reference> {
        self.references.machine.newest(&key.slot())
    }

    /// Returns whether a peer is trusted, pairwise or as a fellow member.
    #[must_use]
    pub fn is_trusted(&self, now: Now, peer: NodeId) -> bool {
        self.trust.is_mutual(now, peer) || self.shares_fleet(now, peer)
    }

    /// Returns the IPNS name of a local reference, published or not.
    #[must_use]
    pub fn ipns_name(&self, name: &ReferenceName) -> IpnsName {
        self.references.machine.ipns_name(name)
    }
}
