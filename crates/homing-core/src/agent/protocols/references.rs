//! Connects [`crate::references`] to the agent's links and to the DHT.
//!
//! A node that hides its address relies on its public neighbours to store its references in the
//! DHT.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use homing_types::{Mono, NodeId, Record, Reference, Service};

use super::dht::{self, Purpose};
use super::{Budget, Protocol};
use crate::agent::access::built_in;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::state::{Setup, State};
use crate::agent::touched::Partners;
use crate::io::{
    Answer, Event, Holding, LinkId, ReferenceCommand, ReferenceEvent, ReferenceKey,
    ReferenceSettings, RequestId, Write,
};
use crate::message::Message;
use crate::references::holders::{Holders, HoldersOutput};
use crate::references::wire::{HolderMessage, ReferenceMessage};
use crate::references::{PeerRole, References, ReferencesInput, ReferencesOutput, wire};
use homing_dht::{DhtCommand, Item, Slot};

/// The agent's reference state.
pub(crate) struct ReferenceState {
    pub machine: References,
    pub holders: Holders,
    /// The peers that the protocol considers connected, each with the link that is up to date.
    up: Partners<(PeerRole, LinkId)>,
}

impl ReferenceState {
    pub(crate) fn new(Setup { now, settings, key, stored, rng, .. }: &mut Setup<'_>) -> Self {
        let chosen = ReferenceSettings { gossip: settings.gossip.is_some(), ..settings.references };
        let (public, stored) = (settings.public, take(&mut stored.references));
        let machine = References::new(chosen, key.clone(), public, stored, rng.bytes(), *now);
        Self { machine, holders: Holders::new(chosen.stored_since), up: Partners::new(partner) }
    }
}

impl Part for Context<'_, ReferenceState> {
    fn on_change(&mut self, change: &Change) {
        self.own().up.touched.note(change);

        match change {
            // Messages in flight may be lost, so everything is resent on any remaining link.
            Change::LinkDown { peer, .. } => self.own().up.repeat(*peer),
            Change::Started => {
                for owner in self.directory.known.ids().collect::<Vec<_>>() {
                    self.note_epoch(owner);
                }
            }
            Change::RecordAccepted { record, .. } => self.note_epoch(record.node_id()),
            Change::Resumed => {
                let now = self.now;
                self.own().machine.follow_clock(now);
                // The input that has shown the jump may be a question about a reference.
                if self.is_active() && self.instance.own.record().is_some() {
                    self.feed(ReferencesInput::Wakeup);
                    self.pump();
                }
            }
            Change::DhtRejoined => {
                let now = self.now;
                self.own().machine.replicate_again(now);
            }
            Change::DhtDone { purpose: Purpose::PutReference(slot), outcome, .. } => {
                let (replicas, asked) = match **outcome {
                    homing_dht::Outcome::Stored { replicas, asked } => (replicas, asked),
                    _ => (0, 0),
                };
                self.feed(ReferencesInput::Stored { slot: *slot, replicas, asked });
                self.pump();
            }
            Change::DhtDone { purpose: Purpose::FindReference(slot), outcome, report } => {
                let values = dht::values_in(outcome).iter().filter_map(|item| match item {
                    Item::Reference(reference) => Some(Reference::clone(reference)),
                    Item::Agent(_) => None,
                });
                let (values, replicas, agreed) = (values.collect(), report.holders, report.agreed);
                self.feed(ReferencesInput::Found { slot: *slot, values, replicas, agreed });
                self.pump();
            }
            _ => {}
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        self.own().holders.handle_wakeup(now);
        self.pump_holders();
        if !self.is_active() {
            return;
        }
        self.update_peers();
        self.references.up.check(self);
        if self.next_wakeup().is_some_and(|at| at <= self.now.mono) {
            self.feed(ReferencesInput::Wakeup);
        }
        self.pump();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        // Before the first record is published there are no peers to announce to.
        let is_ready = self.is_active() && self.instance.own.record().is_some();
        let due = self.references.machine.next_wakeup().filter(|_| is_ready);
        due.into_iter().chain(self.references.holders.next_wakeup()).min()
    }
}

impl Protocol for Context<'_, ReferenceState> {
    // A message costs up to two signature checks; the burst covers all references of one agent.
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 512, shed: |c| c.references_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        if !self.is_active() {
            return;
        }
        let Ok(note) = wire::decode(bytes) else { return self.emit(Change::GarbageReceived(link)) };
        if !self.references.up.contains(peer) {
            // The peer may have become eligible since the last tick.
            self.own().up.touch(peer);
            self.update_peers();
        }
        match note {
            ReferenceMessage::Holders(message) => self.on_holder_message(peer, message),
            ReferenceMessage::Announce(announcement)
                if self.settings.public
                    && !self.fleets.machine.memberships(self.now, peer).is_empty() =>
            {
                let now = self.now;
                self.own().machine.handle_members_announcement(now, peer, &announcement);
            }
            note => self.feed(ReferencesInput::Note { from: peer, note }),
        }
        self.pump();
    }
}

impl Context<'_, ReferenceState> {
    fn feed(&mut self, input: ReferencesInput) {
        let now = self.now;
        self.own().machine.handle(now, input);
    }

    fn update_peers(&mut self) {
        for (peer, up) in self.review_partners(|references| &mut references.up).changes {
            let now = self.now;
            if up.is_none() {
                self.own().holders.handle_peer_down(now, peer);
            } else if is_tracker(self, peer) {
                self.own().holders.handle_tracker_up(peer);
            }
            self.feed(match up {
                Some((role, _)) => ReferencesInput::PeerUp { peer, role },
                None => ReferencesInput::PeerDown { peer },
            });
        }
    }

    pub(crate) fn on_command(&mut self, command: ReferenceCommand) -> Outcome {
        let now = self.now;
        self.check_active()?;
        let answer = self.own().machine.command(now, command);
        self.pump();
        answer
    }

    pub(crate) fn resolve(&mut self, request: RequestId, key: ReferenceKey, timeout: Duration) {
        if let Err(failure) = self.check_active() {
            return self.finish(request, Err(failure));
        }
        let now = self.now;
        self.own().machine.resolve(now, request, key, timeout);
        self.pump();
    }

    pub(crate) fn hold(&mut self, keys: BTreeSet<Holding>) -> Outcome {
        let changed = self.own().holders.hold(keys);
        self.pump_holders();
        Ok(Answer::Done { changed })
    }

    pub(crate) fn find_holders(&mut self, request: RequestId, key: Holding) {
        let mut holders = take(&mut self.own().holders);
        holders.find(self.now, request, key, |holder| {
            may_list(self, self.me, holder, key == Holding::FULL_KEEPER)
        });
        self.own().holders = holders;
        self.pump_holders();
    }

    fn on_holder_message(&mut self, peer: NodeId, message: HolderMessage) {
        if !self.references.up.contains(peer) {
            return;
        }
        let mut holders = take(&mut self.own().holders);
        if self.references.machine.may_have_evicted() {
            holders.note_full_store();
        }
        // An administrator hears of a full keeper even if the policy keeps it from the content.
        let is_for_all = matches!(message, HolderMessage::Query(_, Holding::FULL_KEEPER));
        let may_ask = |holder| may_list(self, peer, holder, is_for_all);
        holders.handle_message(self.now, self.me, peer, message, may_ask);
        self.own().holders = holders;
    }

    fn pump_holders(&mut self) {
        while let Some(output) = self.own().holders.poll_output() {
            match output {
                HoldersOutput::Send(to, message) => {
                    let Some(link) = self.connections.usable_link(to) else { continue };
                    let bytes = wire::encode(&ReferenceMessage::Holders(message));
                    self.send(link.id, Message::Reference(bytes));
                }
                HoldersOutput::Reply(request, found) => {
                    self.finish(request, found.map(Answer::Holders));
                }
            }
        }
    }

    fn pump(&mut self) {
        self.pump_holders();
        while let Some(output) = self.own().machine.poll_output() {
            match output {
                ReferencesOutput::Persist(write) => self.persist(vec![Write::Reference(write)]),
                ReferencesOutput::Send { to, note } => {
                    use wire::ReferenceMessage::{Announce, Pull, Query};
                    let Some(link) = self.connections.usable_link(to) else { continue };
                    let (link, message) = (link.id, Message::Reference(wire::encode(&note)));
                    if matches!(note, Announce(_) | Pull(_) | Query(_)) {
                        self.send_request(link, message);
                    } else {
                        self.send(link, message);
                    }
                }
                ReferencesOutput::Put(reference) => self.put(*reference),
                ReferencesOutput::Find(slot) if dht::node(self).is_some() => {
                    let find = DhtCommand::FindValue { slot };
                    self.emit(Change::run_in_dht(Purpose::FindReference(slot), find));
                }
                ReferencesOutput::Find(slot) => {
                    // Without a DHT the search ends at once, so that nothing waits for its result.
                    let (values, agreed) = (Vec::new(), Default::default());
                    self.feed(ReferencesInput::Found { slot, values, replicas: 0, agreed });
                }
                ReferencesOutput::Reply { request, answer } => self.finish(request, answer),
                ReferencesOutput::Notify(event) => {
                    if let ReferenceEvent::Updated { version, reference, .. } = &event {
                        self.audit_reference(version, reference);
                    }
                    self.notify(Event::Reference(event));
                }
            }
        }
    }

    /// Tells the protocol which of an identity's keys count as stolen.
    fn note_epoch(&mut self, owner: NodeId) {
        let known = &self.directory.known;
        let Some(epoch) = known.record(owner).map(Record::epoch) else { return };
        if self.references.machine.thefts() > 2 * known.len() {
            let owners = known.ids().collect();
            self.own().machine.retain_thefts(&owners);
        }
        self.own().machine.note_epoch(owner, epoch);
    }

    /// Stores a reference under its IPNS name and, if it is bound, under its owner and name.
    fn put(&mut self, reference: Reference) {
        let slot = Slot::reference(&reference);
        if dht::node(self).is_none_or(|node| !node.is_joined()) {
            return self.feed(ReferencesInput::Stored { slot, replicas: 0, asked: 0 });
        }
        let unbound = reference.binding.is_some().then(|| (Purpose::Nothing, reference.unbound()));
        for (purpose, reference) in
            unbound.into_iter().chain([(Purpose::PutReference(slot), reference)])
        {
            let (slot, value) = (Slot::reference(&reference), Item::Reference(Arc::new(reference)));
            self.emit(Change::run_in_dht(purpose, DhtCommand::Put { slot, value, keep: false }));
        }
    }
}

fn is_tracker(state: &State, peer: NodeId) -> bool {
    state.connections.usable_link(peer).is_some()
        && (state.connections.is_public(peer) || state.dialer.is_seed(peer))
}

/// Returns whether a member may learn that another has a key: as a rule, only if it may fetch there.
fn may_list(state: &State, reader: NodeId, holder: NodeId, is_for_all: bool) -> bool {
    let content: Service = built_in(Service::CONTENT);
    let mut verdicts = state.fleets.machine.verdicts(state.now, reader, holder, &content);
    verdicts.any(|(_, verdict)| is_for_all || verdict.allowed)
}

fn partner(state: &State, peer: NodeId) -> Option<(PeerRole, LinkId)> {
    let link = state.connections.usable_link(peer)?;
    let role =
        PeerRole { trusted: state.is_admitted(peer), public: state.connections.is_public(peer) };
    (state.settings.public || role != PeerRole::default()).then_some((role, link.id))
}
