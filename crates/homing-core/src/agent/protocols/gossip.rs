//! Connects [`homing_gossip`] to the agent.
//!
//! Two agents gossip when they trust each other or one of them is public. Records of related peers
//! and of peers being looked up also go to the directory; the others stay in the gossip table until
//! they are requested.
//!
//! An ordinary member of a fleet is a *leaf* if it has a relay, even one that is down. It gossips with
//! nobody: the relay spreads its record, and it asks the relay for the records that it needs.

use std::mem::take;

use homing_types::{Address, Mono, NodeId, Record};
use tracing::debug;

use super::dht::{self, Purpose};
use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::lookups::is_answer;
use crate::agent::privacy;
use crate::agent::state::{Setup, State};
use crate::agent::touched::Partners;
use crate::io::{Answer, Batch, Event, Failure, GossipSettings, GossipView, LinkId, Output, Write};
use crate::limits::ANSWER_RECORDS_MAX;
use crate::message::{LookupKey, Message};
use homing_gossip::{Config, Gossip, GossipInput, GossipOutput, wire};

/// The agent's gossip state.
pub(crate) struct GossipState {
    /// `None` when gossip is disabled.
    machine: Option<Box<Gossip<Record>>>,
    /// The peers that the protocol considers connected.
    up: Partners<()>,
    is_leaf: bool,
    /// Whether it gossiped only with members at the last tick.
    is_closed: bool,
}

impl GossipState {
    pub(crate) fn new(Setup { now, settings, me, stored, rng, .. }: &mut Setup<'_>) -> Self {
        let machine = settings.gossip.map(|GossipSettings { round }| {
            let usual = Config::of(settings.public);
            let config = Config { round, round_fast: usual.round_fast.min(round), ..usual };
            let mut gossip = Gossip::new(config, *me, rng.bytes(), *now);
            let entries = take(&mut stored.gossip).into_iter();
            gossip.restore(*now, entries.filter(|(record, _)| record.node_id() != *me));
            Box::new(gossip)
        });
        let up = Partners::new(|state, peer| link_to(state, peer).map(|_| ()));
        Self { machine, up, is_leaf: false, is_closed: false }
    }

    pub(crate) fn view(&self) -> Option<GossipView> {
        let machine = self.machine.as_deref()?;
        let table = machine.table();
        Some(GossipView {
            entries: table.len(),
            entry_bytes: table.bytes(),
            depth: table.depth(),
            peers: machine.peers().count(),
            eager: machine.peers().filter(|(_, is_eager)| *is_eager).count(),
            changed: machine.changed(),
            stats: *machine.stats(),
        })
    }
}

impl Part for Context<'_, GossipState> {
    fn on_change(&mut self, change: &Change) {
        if self.gossip.machine.is_some() {
            self.own().up.touched.note(change);
        }
        match change {
            Change::OwnRecordPublished => {
                if let Some(record) = self.instance.own.record() {
                    self.feed(GossipInput::Publish(record.clone()));
                    self.pump();
                }
            }
            Change::LinkUp { peer, .. }
            | Change::LinkPromoted { peer, .. }
            | Change::HelloRepeated { peer, .. } => self.adopt_record_of(*peer),
            Change::RecordAccepted { record, .. } if record.is_retirement() => {
                self.spread_retirement(record)
            }
            Change::RecordAccepted { record, .. } => self.adopt_record_of(record.node_id()),
            // The peers have been told by now, so they accept what follows.
            Change::GossipRoleChanged => self.tick(),
            _ => {}
        }
    }

    fn tick(&mut self) {
        if self.machine().is_none() {
            return;
        }
        if self.review_role() {
            return self.emit(Change::GossipRoleChanged);
        }
        self.update_peers();
        self.gossip.up.check(self);
        if self.next_wakeup().is_some_and(|at| at <= self.now.mono) {
            self.feed(GossipInput::Wakeup);
        }
        self.pump();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.gossip.machine.as_deref().filter(|_| self.is_active())?.next_wakeup()
    }
}

impl Protocol for Context<'_, GossipState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 512, shed: |c| c.gossip_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        if self.machine().is_some() && !self.gossip.up.contains(peer) {
            // The peer may have become eligible since the last tick.
            self.own().up.touch(peer);
            self.update_peers();
            self.pump();
        }
        if !self.is_active() || !self.gossip.up.contains(peer) {
            self.counters().gossip_ignored += 1;
        } else if let Ok(message) = wire::decode(bytes) {
            self.feed(GossipInput::Message { from: peer, message });
            self.pump();
        } else {
            self.counters().gossip_shed += 1;
            self.emit(Change::GarbageReceived(link));
        }
    }
}

impl Context<'_, GossipState> {
    /// Returns the protocol unless it is disabled or the agent is inactive.
    fn machine(&mut self) -> Option<&mut Gossip<Record>> {
        let is_active = self.is_active();
        self.own().machine.as_deref_mut().filter(|_| is_active)
    }

    fn feed(&mut self, input: GossipInput<Record>) {
        if let (now, Some(machine)) = (self.now, self.machine()) {
            machine.handle(now, input);
        }
    }

    fn update_peers(&mut self) {
        for (peer, up) in self.review_partners(|gossip| &mut gossip.up).changes {
            self.feed(match up {
                Some(()) => GossipInput::PeerUp { peer },
                None => GossipInput::PeerDown { peer },
            });
        }
    }

    /// Decides whether this agent is a leaf, and returns whether that has changed.
    fn review_role(&mut self) -> bool {
        let is_closed = privacy::is_closed(self);
        if std::mem::replace(&mut self.own().is_closed, is_closed) != is_closed {
            self.own().up.touched.everyone = true;
        }
        let is_leaf = self.has_carrier() && is_ordinary_member(self);
        std::mem::replace(&mut self.own().is_leaf, is_leaf) != is_leaf
    }

    /// Spreads the record of a peer that is a leaf of this public node.
    fn adopt_record_of(&mut self, peer: NodeId) {
        let (now, links) = (self.now, &self.connections.links);
        if self.settings.public
            && links.of(peer).any(|link| !link.brief && link.is_leaf)
            && let Some(record) = self.directory.known.valid(now, peer).cloned()
            && let Some(machine) = self.machine()
        {
            machine.adopt(now, record);
            self.pump();
        }
    }

    /// Passes on a retirement, whose identity has no instance to do that.
    fn spread_retirement(&mut self, record: &Record) {
        let (now, peer) = (self.now, record.node_id());
        if record.check_lifetime(now).is_err() || record_of(self, &peer) == Some(record) {
            return;
        }
        if let Some(machine) = self.machine() {
            machine.adopt(now, record.clone());
        }
        for put in dht::puts(record, false) {
            self.emit(Change::run_in_dht(Purpose::Nothing, put));
        }
        self.pump();
    }

    /// Returns whether a public node must keep this peer's record current for its neighbours, which
    /// may be leaves.
    fn is_followed(&self, peer: NodeId) -> bool {
        self.settings.public
            && (self.directory.known.record(peer).is_some()
                || self.connections.links.watchers_of(peer).next().is_some())
    }

    /// Spreads a record that this node's registry accepted, by gossip and in the DHT.
    pub(crate) fn offer(&mut self, record: Record) -> Outcome {
        record.check_lifetime(self.now).map_err(|error| Failure::Invalid(error.to_string()))?;
        if self.machine().is_none() && dht::node(self).is_none() {
            return Err(Failure::Disabled { what: "gossip and the DHT" });
        }
        let changed = record_of(self, &record.node_id()) != Some(&record);
        self.spread(vec![record]);
        Ok(Answer::Done { changed })
    }

    pub(crate) fn offer_batch(&mut self, mut records: Vec<Record>) -> Outcome {
        records.retain(|record| record.check_lifetime(self.now).is_ok());

        // Gossip keeps its table through a restart, but the DHT does not.
        let is_gossiped = |record: &mut Record| record_of(self, &record.node_id()) == Some(record);
        for record in records.extract_if(.., is_gossiped).collect::<Vec<_>>() {
            self.emit(Change::RecordRegistered(Box::new(record)));
        }

        let changed = !records.is_empty();
        self.spread(records);
        Ok(Answer::Done { changed })
    }

    fn spread(&mut self, mut records: Vec<Record>) {
        records.retain(|record| !self.directory.known.is_outdated(record));
        for record in records {
            self.share_memberships(&record);
            let is_kept = record.certificate().is_some() || self.is_related(record.node_id());
            if record.node_id() != self.me && is_kept {
                self.emit(Change::record_found(record.clone()));
            }
            self.emit(Change::RecordRegistered(Box::new(record.clone())));
            self.feed(GossipInput::Publish(record));
        }
        self.pump();
    }

    /// Adds stored entries to the table and deletes the rows of those that it does not keep.
    pub(crate) fn restore(&mut self, entries: Vec<(Record, bool)>) -> Outcome {
        let (now, Some(machine)) = (self.now, self.machine()) else {
            return Ok(Answer::Done { changed: false });
        };
        let mut ids: Vec<NodeId> = entries.iter().map(|(record, _)| record.node_id()).collect();
        machine.restore(now, entries);
        ids.retain(|id| machine.table().entry(id).is_none());
        self.persist(ids.into_iter().map(Write::ForgetGossip).collect());
        self.pump();
        Ok(Answer::Done { changed: true })
    }

    fn pump(&mut self) {
        let (mut batch, mut messages) = (Batch::new(), Vec::new());
        while let Some(output) = self.machine().and_then(Gossip::poll_output) {
            match output {
                GossipOutput::Persist { value, local } if value.node_id() != self.me => {
                    batch.push(Write::GossipEntry { record: value, local });
                }
                GossipOutput::Persist { .. } => {}
                GossipOutput::Forget(peer) => batch.push(Write::ForgetGossip(peer)),
                GossipOutput::Send { to, message } => messages.push((to, message)),
                GossipOutput::Accepted { value, from, hops, .. } => {
                    self.on_heard(value, from, hops)
                }
                GossipOutput::Equivocation { kept, other } => {
                    self.notify(Event::Equivocation {
                        peer: kept.node_id(),
                        sequence: kept.sequence,
                    });
                    batch.push(Write::Evidence { first: kept, second: other });
                }
                GossipOutput::Muted { peer } => {
                    if let Some(link) = link_to(self, peer) {
                        let what = "gossiped forged records".to_owned();
                        self.notify(Event::Misbehaviour { link, what });
                    }
                }
            }
        }
        // Records are durable before they are forwarded.
        self.persist(batch);
        for (to, message) in messages {
            let Some(link) = link_to(self, to) else { continue };
            self.send(link, Message::Gossip(wire::encode(&message)));
        }
    }

    fn on_heard(&mut self, record: Record, from: NodeId, hops: u8) {
        let peer = record.node_id();
        debug!(peer = %peer.fmt_short(), seq = record.sequence.0, hops, "record heard");
        if peer == self.me {
            return self.emit(Change::record_found(record));
        }
        if self.directory.known.is_outdated(&record) {
            return;
        }
        self.share_memberships(&record);
        self.output(Output::Heard { record: Box::new(record.clone()), from, hops });
        let by_name = record.name.clone().filter(|_| !record.is_withdrawn()).map(LookupKey::Name);
        let by_id = [LookupKey::NodeId(peer), LookupKey::Address(Address::of(&peer).prefix())];
        let mut keys: Vec<LookupKey> = by_id.into_iter().chain(by_name).collect();
        keys.retain(|key| self.lookups.resolver.is_in_flight(key) && is_answer(self, key, &record));
        // The directory remembers a generation for longer than gossip does.
        if record.certificate().is_some()
            || self.is_related(peer)
            || !keys.is_empty()
            || self.is_followed(peer)
        {
            for key in keys {
                self.emit(Change::FoundInGossip(key));
            }
            self.emit(Change::record_found(record));
        }
    }

    fn share_memberships(&mut self, record: &Record) {
        if self.settings.public || self.fleets.has_joined() {
            self.emit(Change::MembershipsSeen(Box::new(record.clone())));
        }
    }
}

/// Returns the link for gossip with `peer`, if the peer is eligible.
fn link_to(state: &State, peer: NodeId) -> Option<LinkId> {
    let link = state.connections.usable_link(peer)?;
    if state.gossip.is_leaf || link.is_leaf {
        return None;
    }
    let may = state.settings.public || state.connections.is_public(peer) || state.is_admitted(peer);
    (may && privacy::may_learn_all(state, peer)).then_some(link.id)
}

/// Returns whether this agent takes no part in gossip because its relay does.
pub(crate) fn is_leaf(state: &State) -> bool {
    state.gossip.is_leaf
}

/// Returns whether this agent is a member that needs only the records of those it works with. An
/// administrator tracks all members, a subscriber connects to every new publisher, and a peer that
/// is trusted pairwise may have no other source.
fn is_ordinary_member(state: &State) -> bool {
    let fleets = &state.fleets.machine;
    !state.settings.public
        && state.fleets.has_joined()
        && !fleets.ids(None).any(|id| fleets.administers(id))
        && state.mail.machine.subscriptions().is_empty()
        && !state.statements.has_pairwise()
}

/// Returns the unexpired record of `peer` in the gossip table.
pub(crate) fn record_of<'a>(state: &'a State, peer: &NodeId) -> Option<&'a Record> {
    let record = &state.gossip.machine.as_deref()?.table().current(state.now, peer)?.value;
    (!state.directory.known.is_outdated(record)).then_some(record)
}

/// Lists the unexpired records by node ID, including tombstones.
pub(crate) fn records_after(state: &State, after: Option<NodeId>) -> impl Iterator<Item = &Record> {
    let entries = state.gossip.machine.iter().flat_map(move |m| m.table().iter_after(after));
    entries.map(|(_, entry)| &entry.value).filter(|record| {
        record.expires > state.now.wall && !state.directory.known.is_outdated(record)
    })
}

/// Lists the records of other identities that match `key`, without tombstones.
pub(crate) fn records_about<'a>(state: &'a State, key: &LookupKey) -> Vec<&'a Record> {
    // What a leaf heard earlier is not kept up to date.
    let is_current = state.is_active() && !(is_leaf(state) && state.gossip.up.all().is_empty());
    let Some(machine) = state.gossip.machine.as_deref().filter(|_| is_current) else {
        return Vec::new();
    };
    let ids = match key {
        LookupKey::NodeId(id) => vec![*id],
        LookupKey::Address(prefix) => {
            Vec::from_iter(machine.table().by_address(&Address::from_prefix(*prefix)))
        }
        LookupKey::Name(name) => machine.table().claimants(state.now, name),
    };
    let records = ids.iter().filter_map(|id| record_of(state, id));
    let live = records.filter(|record| !record.is_withdrawn() && record.node_id() != state.me);
    live.take(ANSWER_RECORDS_MAX).collect()
}
