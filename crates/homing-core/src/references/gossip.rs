//! Gossips references between trusted peers, independently of the DHT (`spec/17-references.md`).
//!
//! On a new link both sides send `Have`, then exchange the differences with `Pull` and `Update`.
//! One `Have` is enough, since the other side may not be ready yet. Updates are forwarded to all
//! other trusted peers at most once per [`FORWARD_INTERVAL`].
//!
//! Only unexpired bound references and tombstones are gossiped, and never those received from
//! strangers. Each peer has a cache quota.

use homing_types::{Mono, NodeId, Now, Reference};
use minicbor::bytes::ByteVec;

use super::kept::{RemoteEntry, RemoteGroup};
use super::limits::{FORWARD_INTERVAL, HAVE_MAX, PULL_MAX};
use super::wire::{Have, Item, Pull, ReferenceMessage, Update};
use super::{PeerRole, References};
use crate::io::Slot;

impl Item {
    /// Summarises a reference, or returns `None` if it has no binding.
    fn of(reference: &Reference) -> Option<Self> {
        let binding = reference.binding.as_ref()?;
        Some(Self {
            prefix: prefix(&Slot::reference(reference)),
            binding: binding.sequence.0,
            sequence: reference.record.sequence,
            ends: reference.record.ends(),
        })
    }
}

fn prefix(slot: &Slot) -> u64 {
    u64::from_be_bytes(slot.key.0[..8].try_into().expect("a key has 32 bytes"))
}

impl RemoteEntry {
    /// Schedules forwarding to every peer except the source.
    pub(super) fn schedule_forward(&mut self, now: Now, from: Option<NodeId>) {
        self.heard |= from.is_some();
        let ends = self.ends();
        self.announced.extend(from.map(|from| (from, ends)));
        let earliest = self.passed.map_or(now.mono, |at| at.after(FORWARD_INTERVAL));
        self.forward_at = Some(earliest.max(now.mono));
    }

    fn for_gossip(&self) -> Option<&Reference> {
        let for_gossip = if self.known.kept.is_some() { !self.is_resting() } else { self.heard };
        self.known.reference.as_ref().filter(|r| for_gossip && r.binding.is_some())
    }
}

impl References {
    /// Returns whether references are gossiped with this peer.
    pub(super) fn gossips(&self, role: PeerRole) -> bool {
        role.trusted && self.settings.gossip
    }

    /// Iterates over the references that are eligible for gossip.
    fn gossip_references(&self, now: Now) -> impl Iterator<Item = &Reference> {
        let own = self.own.values().filter(|own| !own.is_resting).map(|own| &own.stored.reference);
        let known = self.known.values().filter_map(RemoteEntry::for_gossip);
        own.chain(known).filter(move |r| r.record.ends() > now.wall)
    }

    /// Sends the inventory to a trusted peer. An empty one still prompts it to send its references.
    pub(super) fn send_have(&mut self, now: Now, peer: NodeId) {
        let items: Vec<Item> =
            self.gossip_references(now).filter_map(Item::of).take(HAVE_MAX).collect();
        self.send(peer, ReferenceMessage::Have(Have::of(&items)));
    }

    pub(super) fn on_have(&mut self, now: Now, from: NodeId, role: PeerRole, have: &Have) {
        let Some(items) = have.items().filter(|_| self.gossips(role)) else {
            self.refused += 1;
            return;
        };
        let held: Vec<Item> = self.gossip_references(now).filter_map(Item::of).collect();
        let wanted = newer(&items, &held, now);
        if !wanted.is_empty() {
            self.send(from, ReferenceMessage::Pull(Pull::of(&wanted)));
        }
        self.send_updates(now, from, &newer(&held, &items, now));
    }

    pub(super) fn on_pull(&mut self, now: Now, from: NodeId, role: PeerRole, pull: &Pull) {
        let Some(prefixes) = pull.prefixes().filter(|_| self.gossips(role)) else {
            self.refused += 1;
            return;
        };
        self.send_updates(now, from, &prefixes);
    }

    fn send_updates(&mut self, now: Now, peer: NodeId, prefixes: &[u64]) {
        let is_wanted = |r: &&Reference| prefixes.contains(&prefix(&Slot::reference(r)));
        let announced: Vec<_> = self.gossip_references(now).filter(is_wanted).map(update).collect();
        announced.into_iter().take(PULL_MAX).for_each(|note| self.send_paced(now, peer, note));
    }

    pub(super) fn on_update(&mut self, now: Now, from: NodeId, role: PeerRole, update: &Update) {
        let verified = Reference::verify_standing(&update.reference, now).ok();
        let bound = verified.filter(|r| self.gossips(role) && r.binding.is_some());
        let Some(reference) = bound else {
            self.refused += 1;
            return;
        };
        let slot = Slot::reference(&reference);
        // An inventory has no generations, so the peer may take its version for the later one.
        let held = self.known.get(&slot).and_then(RemoteEntry::for_gossip);
        if held.is_some_and(|held| held.generation() > reference.generation()) {
            return self.send_updates(now, from, &[prefix(&slot)]);
        }
        if self.recover(now, &reference) || self.is_own(&slot) {
            return self.follow_delegate(now, &reference.record);
        }
        if !self.remember(now, slot, &reference, Some(from)) {
            return;
        }
        if let Some(known) = self.known.get_mut(&slot) {
            known.schedule_forward(now, Some(from));
        }
        self.tick_gossip(now);
    }

    /// Forwards the updates that are due.
    pub(super) fn tick_gossip(&mut self, now: Now) {
        for slot in self.known.up_to(RemoteGroup::Forwarding, now.mono.0) {
            let Some(known) = self.known.get_mut(&slot) else { continue };
            (known.forward_at, known.passed) = (None, Some(now.mono));
            let ends = known.ends();
            let Some(reference) = known.for_gossip().filter(|_| ends > now.wall).cloned() else {
                continue;
            };
            let trusted = self.peers.iter().filter(|(_, s)| s.trusted).map(|(peer, _)| *peer);
            let lacking = |peer: &NodeId| known.announced.get(peer) != Some(&ends);
            let peers: Vec<NodeId> = trusted.filter(lacking).collect();
            known.announced.extend(peers.iter().map(|peer| (*peer, ends)));
            peers.into_iter().for_each(|peer| self.send_paced(now, peer, update(&reference)));
        }
    }

    pub(super) fn gossip_deadline(&self) -> Option<Mono> {
        self.known.lowest(RemoteGroup::Forwarding).map(Mono)
    }
}

/// Returns up to [`PULL_MAX`] prefixes that are missing or outdated in `others`.
fn newer(these: &[Item], others: &[Item], now: Now) -> Vec<u64> {
    let is_new = |item: &&Item| {
        let other = others.iter().find(|other| other.prefix == item.prefix);
        item.ends > now.wall && other.is_none_or(|other| item.order() > other.order())
    };
    these.iter().filter(is_new).map(|item| item.prefix).take(PULL_MAX).collect()
}

pub(super) fn update(reference: &Reference) -> ReferenceMessage {
    ReferenceMessage::Update(Update { reference: ByteVec::from(reference.to_bytes()) })
}
