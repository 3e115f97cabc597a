//! Connects [`crate::gossip`] to the agent.
//!
//! Two agents gossip when they trust each other or one of them is public. Records of related peers
//! and of peers being looked up also go to [`super::records`]; the others stay in the gossip table
//! until they are requested.

use std::collections::BTreeSet;

use homing_base::{Address, Mono, NodeId, Now, Record};
use tracing::debug;

use super::Agent;
use super::protocols::Protocol;
use crate::dht::{DhtCommand, Slot};
use crate::fleets::Interest;
use crate::gossip::{Config, Gossip, GossipInput, GossipOutput, wire};
use crate::io::{
    Answer, Batch, Event, Failure, GossipSettings, GossipView, LinkId, Output, Settings, Write,
};
use crate::limits::ANSWER_RECORDS_MAX;
use crate::message::{LookupKey, Message};

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Gossip(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_gossip_message,
    on_peer: None,
    tick: Agent::tick_gossip,
    next_wakeup: |agent| agent.gossip.as_deref().filter(|_| agent.active())?.deadline(),
};

/// The agent's gossip state.
pub(super) struct GossipState {
    machine: Gossip<Record>,
    /// The peers that the protocol considers connected.
    up: BTreeSet<NodeId>,
}

impl GossipState {
    pub(super) fn new(
        settings: &Settings,
        me: NodeId,
        stored: Vec<(Record, bool)>,
        seed: [u8; 32],
        now: Now,
    ) -> Option<Box<Self>> {
        let GossipSettings { round } = settings.gossip?;
        let usual = Config::of(settings.public);
        let round_fast = usual.round_fast.min(round);
        let config = Config { round, round_fast, ..usual };
        let mut gossip = Gossip::new(config, me, seed, now);
        gossip.restore(now, stored.into_iter().filter(|(record, _)| record.node_id() != me));
        Some(Box::new(Self { machine: gossip, up: BTreeSet::new() }))
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.machine.next_wakeup()
    }
}

impl Agent {
    /// Returns gossip unless it is disabled or the agent is inactive.
    fn gossip(&mut self) -> Option<&mut GossipState> {
        let active = self.active();
        self.gossip.as_deref_mut().filter(|_| active)
    }

    fn feed_gossip(&mut self, now: Now, input: GossipInput<Record>) {
        if let Some(gossip) = self.gossip() {
            gossip.machine.handle(now, input);
            self.pump_gossip(now);
        }
    }

    /// Returns the link for gossip with `peer`, if the peer is eligible.
    fn gossip_link(&self, now: Now, peer: NodeId) -> Option<LinkId> {
        let may = self.settings.public || self.is_neighbour(peer) || self.is_admitted(now, peer);
        let main = self.candidates.get(&peer).map(|door| door.endpoint);
        let link =
            self.links.best(peer, main).filter(|_| may && self.links.has_persistent(peer))?;
        (!link.brief && link.last_sent.record.is_some()).then_some(link.id)
    }

    fn tick_gossip(&mut self, now: Now) {
        if self.gossip().is_none() {
            return;
        }
        let peers: Vec<NodeId> = self.links.peers().collect();
        let up: BTreeSet<NodeId> =
            peers.into_iter().filter(|peer| self.gossip_link(now, *peer).is_some()).collect();
        let Some(gossip) = self.gossip() else { return };
        let before = std::mem::replace(&mut gossip.up, up.clone());
        for peer in before.difference(&up) {
            gossip.machine.handle(now, GossipInput::PeerDown { peer: *peer });
        }
        for peer in up.difference(&before) {
            gossip.machine.handle(now, GossipInput::PeerUp { peer: *peer });
        }
        if gossip.deadline().is_some_and(|at| at <= now.mono) {
            gossip.machine.handle(now, GossipInput::Wakeup);
        }
        self.pump_gossip(now);
    }

    fn on_gossip_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        let is_up = |g: &mut GossipState| g.up.contains(&peer);
        if !self.gossip().is_some_and(is_up) {
            // The peer may have become eligible since the last tick.
            self.tick_gossip(now);
        }
        if !self.gossip().is_some_and(is_up) {
            self.counters.gossip_ignored += 1;
            return;
        }
        match wire::decode(bytes) {
            Ok(message) => self.feed_gossip(now, GossipInput::Message { from: peer, message }),
            Err(_) => {
                self.counters.gossip_shed += 1;
                self.on_garbage(now, id);
            }
        }
    }

    /// Gossips this agent's new record.
    pub(super) fn publish_in_gossip(&mut self, now: Now) {
        if let Some(record) = self.own.record().cloned() {
            self.feed_gossip(now, GossipInput::Publish(record));
        }
    }

    /// Spreads a record that this node's registry accepted, by gossip and in the DHT.
    pub(super) fn offer(&mut self, now: Now, record: Record) -> Result<Answer, Failure> {
        record.check_lifetime(now).map_err(|error| Failure::Invalid(error.to_string()))?;
        if self.gossip().is_none() && self.dht().is_none() {
            return Err(Failure::Disabled { what: "gossip and the DHT" });
        }
        let known = self.gossiped(&record.node_id()).is_some_and(|known| *known == record);
        self.publish_registered(now, record);
        self.pump_gossip(now);
        Ok(Answer::Done { changed: !known })
    }

    pub(super) fn offer_batch(&mut self, now: Now, mut records: Vec<Record>) -> Answer {
        records.retain(|r| r.check_lifetime(now).is_ok() && self.gossiped(&r.node_id()) != Some(r));
        let changed = !records.is_empty();
        records.into_iter().for_each(|record| self.publish_registered(now, record));
        self.pump_gossip(now);
        Answer::Done { changed }
    }

    /// Adds stored entries to the table and deletes the rows of those that it does not keep.
    pub(super) fn restore_gossip(&mut self, now: Now, entries: Vec<(Record, bool)>) -> Answer {
        let Some(state) = self.gossip() else { return Answer::Done { changed: false } };
        let mut ids: Vec<NodeId> = entries.iter().map(|(record, _)| record.node_id()).collect();
        state.machine.restore(now, entries);
        ids.retain(|id| state.machine.table().entry(id).is_none());
        self.persist(ids.into_iter().map(Write::ForgetGossip).collect());
        self.pump_gossip(now);
        Answer::Done { changed: true }
    }

    /// Hands a record to the DHT and to gossip. The caller drains the gossip outputs.
    fn publish_registered(&mut self, now: Now, record: Record) {
        self.learn_memberships(now, &record, Interest::Incidental);
        if self.is_related(record.node_id()) {
            self.accept_record(now, record.clone(), None);
        }
        if let Some(dht) = self.dht() {
            let name = record.name.as_ref().map(Slot::name);
            for slot in [Some(Slot::agent(record.node_id())), name].into_iter().flatten() {
                let put = DhtCommand::Put { slot, value: record.clone().into(), keep: false };
                dht.start(super::dht::Purpose::Nothing, put);
            }
            self.pump_dht(now);
        }
        if let Some(state) = self.gossip() {
            state.machine.handle(now, GossipInput::Publish(record));
        }
    }

    fn pump_gossip(&mut self, now: Now) {
        let (mut batch, mut messages) = (Batch::new(), Vec::new());
        while let Some(output) = self.gossip().and_then(|g| g.machine.poll_output()) {
            match output {
                GossipOutput::Persist { value, local } if value.node_id() != self.me => {
                    batch.push(Write::GossipEntry { record: value, local });
                }
                GossipOutput::Persist { .. } => {}
                GossipOutput::Forget(peer) => batch.push(Write::ForgetGossip(peer)),
                GossipOutput::Send { to, message } => messages.push((to, message)),
                GossipOutput::Accepted { value, from, hops, .. } => {
                    self.on_heard(now, value, from, hops);
                }
                GossipOutput::Equivocation { kept, other } => {
                    let (peer, sequence) = (kept.node_id(), kept.sequence);
                    self.notify(Event::Equivocation { peer, sequence });
                    batch.push(Write::Evidence { first: kept, second: other });
                }
                GossipOutput::Muted { peer } => self.on_muted(now, peer),
            }
        }
        // Records are durable before they are forwarded.
        self.persist(batch);
        for (to, message) in messages {
            if let Some(link) = self.gossip_link(now, to) {
                self.send(link, Message::Gossip(wire::encode(&message)));
            }
        }
        if let Some(at) = self.gossip.as_deref().and_then(GossipState::deadline) {
            self.wake_by(at);
        }
    }

    fn on_heard(&mut self, now: Now, record: Record, from: NodeId, hops: u8) {
        let peer = record.node_id();
        debug!(peer = %peer.fmt_short(), seq = record.sequence.0, hops, "record heard");
        if peer == self.me {
            return self.on_own_seen(now, &record);
        }
        self.learn_memberships(now, &record, Interest::Incidental);
        self.outputs.push_back(Output::Heard { record: Box::new(record.clone()), from, hops });
        let by_name = record.name.clone().filter(|_| !record.is_withdrawn()).map(LookupKey::Name);
        let by_id = [LookupKey::NodeId(peer), LookupKey::Address(Address::of(&peer).prefix())];
        let mut keys: Vec<LookupKey> = by_id.into_iter().chain(by_name).collect();
        keys.retain(|key| self.resolver.is_in_flight(key) && self.is_answer(key, &record));
        if self.is_related(peer) || !keys.is_empty() {
            keys.iter().for_each(|key| self.resolver.on_gossip(key));
            self.accept_record(now, record, None);
        }
    }

    fn on_muted(&mut self, now: Now, peer: NodeId) {
        if let Some(link) = self.gossip_link(now, peer) {
            let what = "gossiped forged records".to_owned();
            self.notify(Event::Misbehaviour { link, what });
        }
    }

    /// Returns the unexpired record of `peer` in the gossip table.
    #[must_use]
    pub fn gossiped(&self, peer: &NodeId) -> Option<&Record> {
        let entry = self.gossip.as_deref()?.machine.table().current(self.last, peer)?;
        Some(&entry.value)
    }

    /// Returns the gossiped records that match `key`, without tombstones.
    pub(super) fn gossiped_about(&self, key: &LookupKey) -> Vec<Record> {
        let Some(gossip) = self.gossip.as_deref().filter(|_| self.active()) else {
            return Vec::new();
        };
        let table = gossip.machine.table();
        let ids = match key {
            LookupKey::NodeId(id) => vec![*id],
            LookupKey::Address(prefix) => {
                table.by_address(&Address::from_prefix(*prefix)).into_iter().collect()
            }
            LookupKey::Name(name) => table.claimants(self.last, name),
        };
        let records = ids.iter().filter_map(|id| self.gossiped(id));
        let live = records.filter(|r| !r.is_withdrawn() && r.node_id() != self.me);
        live.take(ANSWER_RECORDS_MAX).cloned().collect()
    }

    /// Copies matching gossiped records to the local table and returns whether one answers the
    /// lookup.
    pub(super) fn find_in_gossip(&mut self, now: Now, key: &LookupKey) -> bool {
        let records = self.gossiped_about(key);
        let found = records.iter().any(|record| self.is_answer(key, record));
        if found {
            self.resolver.on_gossip(key);
        }
        records.into_iter().for_each(|record| self.accept_record(now, record, None));
        found
    }

    /// Describes gossip; `None` if it is disabled.
    #[must_use]
    pub fn gossip_view(&self) -> Option<GossipView> {
        let gossip = self.gossip.as_deref()?;
        let table = gossip.machine.table();
        let (peers, eager) = gossip
            .machine
            .peers()
            .fold((0, 0), |(all, eager), (_, is_eager)| (all + 1, eager + usize::from(is_eager)));
        Some(GossipView {
            entries: table.len(),
            entry_bytes: table.bytes(),
            depth: table.depth(),
            peers,
            eager,
            changed: gossip.machine.changed(),
            stats: *gossip.machine.stats(),
        })
    }

    /// Lists up to `max` gossiped records after `after`, by node ID, including tombstones.
    #[must_use]
    pub fn gossip_records(&self, after: Option<NodeId>, max: usize) -> Vec<Record> {
        let Some(gossip) = self.gossip.as_deref() else { return Vec::new() };
        let all = gossip.machine.table().iter_after(after);
        let live = all.filter(|(_, entry)| entry.value.expires > self.last.wall);
        live.take(max).map(|(_, entry)| entry.value.clone()).collect()
    }
}
