//! Connects [`homing_gossip`] to the agent.
//!
//! Two agents gossip when they trust each other or one of them is public. Records of related peers
//! and of peers being looked up also go to the directory; the others stay in the gossip table until
//! they are requested.
//!
//! A fleet's records stay among its insiders; see `circles`.
//!
//! An ordinary member of a fleet is a *leaf* if it has a relay, even one that is down. It gossips with
//! nobody: the relay spreads its record, and it asks the relay for the records that it needs.

mod circles;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use homing_gossip::{Config, Gossip, GossipInput, GossipOutput};
use homing_types::fleet::Membership;
use homing_types::{Address, Mono, NodeId, Record};
use tracing::debug;

use self::circles::{Circle, Circles};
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

/// The agent's gossip state.
pub(crate) struct GossipState {
    /// `None` when gossip is disabled.
    circles: Option<Circles>,
    /// The stored entries, until the start. Their circles depend on the stored fleets.
    stored: Vec<(Record, bool)>,
    /// The peers that the protocol considers connected, each with the circles that it is in.
    up: Partners<BTreeSet<Circle>>,
    is_leaf: bool,
    /// Whether it gossiped only with members at the last tick.
    is_closed: bool,
}

impl GossipState {
    pub(crate) fn new(Setup { settings, me, stored, rng, .. }: &mut Setup<'_>) -> Self {
        let circles = settings.gossip.map(|GossipSettings { round }| {
            let usual = Config::of(settings.public);
            let config = Config { round, round_fast: usual.round_fast.min(round), ..usual };
            Circles::new(config, *me, rng.bytes())
        });
        let mut stored = take(&mut stored.gossip);
        stored.retain(|(record, _)| circles.is_some() && record.node_id() != *me);
        Self {
            circles,
            stored,
            up: Partners::new(shared_circles),
            is_leaf: false,
            is_closed: false,
        }
    }

    pub(crate) fn view(&self) -> Option<GossipView> {
        let circles = self.circles.as_ref()?;
        let tables = circles.all().map(Gossip::table);
        let peers = circles.all().flat_map(Gossip::peers);
        let eager = peers.clone().filter(|(_, is_eager)| *is_eager);
        Some(GossipView {
            entries: tables.clone().map(|table| table.len()).sum(),
            entry_bytes: tables.clone().map(|table| table.bytes()).sum(),
            depth: tables.map(|table| table.depth()).max().unwrap_or(0),
            peers: BTreeSet::from_iter(peers.map(|(peer, _)| peer)).len(),
            eager: BTreeSet::from_iter(eager.map(|(peer, _)| peer)).len(),
            changed: circles.all().filter_map(Gossip::changed).max(),
            stats: circles.stats(),
        })
    }

    fn is_in(&self, peer: NodeId, circle: Circle) -> bool {
        self.up.all().get(&peer).is_some_and(|circles| circles.contains(&circle))
    }

    fn circles_in_use(&self) -> Vec<Circle> {
        self.circles.iter().flat_map(|it| it.machines.keys().copied()).collect()
    }
}

impl Part for Context<'_, GossipState> {
    fn on_change(&mut self, change: &Change) {
        if self.gossip.circles.is_some() {
            self.own().up.touched.note(change);
        }
        match change {
            Change::Started => {
                let stored = take(&mut self.own().stored);
                self.load(stored);
            }
            Change::OwnRecordPublished => self.publish_own_record(),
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
        if !self.is_running() {
            return;
        }
        if self.review_role() {
            return self.emit(Change::GossipRoleChanged);
        }
        self.review_circles();
        self.update_peers();
        self.gossip.up.check(self);

        let now = self.now;
        let machines = self.own().circles.iter_mut().flat_map(|it| it.machines.values_mut());
        for machine in machines.filter(|it| it.next_wakeup().is_some_and(|at| at <= now.mono)) {
            machine.handle(now, GossipInput::Wakeup);
        }
        self.pump();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.gossip.circles.as_ref().filter(|_| self.is_active())?.next_wakeup()
    }
}

impl Protocol for Context<'_, GossipState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 512, shed: |c| c.gossip_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        let Some((circle, message)) = Circle::decode(bytes) else {
            self.counters().gossip_shed += 1;
            return self.emit(Change::GarbageReceived(link));
        };

        // The peer may have become eligible since the last tick.
        if self.is_running() && !self.gossip.is_in(peer, circle) {
            self.own().up.touch(peer);
            self.update_peers();
        }

        if self.is_running() && self.gossip.is_in(peer, circle) {
            self.feed(circle, GossipInput::Message { from: peer, message });
        } else {
            self.counters().gossip_ignored += 1;
        }
        self.pump();
    }
}

impl Context<'_, GossipState> {
    /// Returns whether gossip is enabled and the agent is active.
    fn is_running(&self) -> bool {
        self.gossip.circles.is_some() && self.is_active()
    }

    /// Returns a circle's machine, unless gossip is disabled or the agent is inactive.
    fn machine(&mut self, circle: Circle) -> Option<&mut Gossip<Record>> {
        let (now, is_active) = (self.now, self.is_active());
        Some(self.own().circles.as_mut().filter(|_| is_active)?.machine(now, circle))
    }

    fn feed(&mut self, circle: Circle, input: GossipInput<Record>) {
        if let (now, Some(machine)) = (self.now, self.machine(circle)) {
            machine.handle(now, input);
        }
    }

    fn update_peers(&mut self) {
        for (peer, shared) in self.review_partners(|gossip| &mut gossip.up).changes {
            let shared = shared.unwrap_or_default();
            for circle in self.gossip.circles_in_use() {
                if !shared.contains(&circle) {
                    self.feed(circle, GossipInput::PeerDown { peer });
                }
            }
            for circle in shared {
                self.feed(circle, GossipInput::PeerUp { peer });
            }
        }
    }

    /// Drops the tables of fleets that are forgotten, and empties one if they take too much room.
    fn review_circles(&mut self) {
        let is_forgotten = |circle: &Circle| {
            let Circle::Fleet(id) = circle else { return false };
            self.fleets.machine.ledger(*id).is_none()
        };
        let Some(circles) = &self.gossip.circles else { return };
        let forgotten = circles.machines.keys().copied().filter(is_forgotten);
        for circle in forgotten.chain(circles.excess()).collect::<Vec<_>>() {
            self.clear(circle);
        }
    }

    /// Drops a circle's table. The peers that are still in it fill a new one.
    fn clear(&mut self, circle: Circle) {
        let GossipState { circles, up, .. } = self.own();
        let Some(machine) = circles.as_mut().and_then(|it| it.machines.remove(&circle)) else {
            return;
        };
        for (peer, _) in machine.peers() {
            up.repeat(*peer);
        }
        let stored = machine.table().iter_after(None).map(|(id, _)| Write::ForgetGossip(*id));
        self.persist(stored.collect());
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

    /// Publishes this agent's record in its fleets, or to everyone if it has none or is public.
    fn publish_own_record(&mut self) {
        let Some(record) = self.instance.own.record().cloned() else { return };
        let joined = self.fleets.machine.credentials().map(|it| Circle::Fleet(it.fleet()));
        let mut circles: BTreeSet<_> = joined.collect();

        let open = self.gossip.circles.as_ref().and_then(|it| it.machines.get(&Circle::Open));
        if circles.is_empty() || self.settings.public {
            circles.insert(Circle::Open);
        } else if open.is_some_and(|it| it.table().entry(&self.me).is_some()) {
            // An agent that starts with a token signs its first record just before it joins.
            self.clear(Circle::Open);
        }

        for circle in circles {
            self.feed(circle, GossipInput::Publish(record.clone()));
        }
        self.pump();
    }

    /// Spreads the record of a peer that is a leaf of this public node.
    fn adopt_record_of(&mut self, peer: NodeId) {
        let links = &self.connections.links;
        if self.settings.public
            && links.of(peer).any(|link| !link.brief && link.is_leaf)
            && let Some(record) = self.directory.known.valid(self.now, peer).cloned()
        {
            // A leaf is a member, even if its membership has not arrived yet.
            self.adopt(&record, fleet_circles(self, peer));
        }
    }

    fn adopt(&mut self, record: &Record, circles: Vec<Circle>) {
        for circle in circles {
            if let (now, Some(machine)) = (self.now, self.machine(circle)) {
                machine.adopt(now, record.clone());
            }
        }
        self.pump();
    }

    /// Passes on a retirement, whose identity has no instance to do that.
    fn spread_retirement(&mut self, record: &Record) {
        let peer = record.node_id();
        if record.check_lifetime(self.now).is_err() || record_of(self, &peer) == Some(record) {
            return;
        }
        for put in dht::puts(record, false) {
            self.emit(Change::run_in_dht(Purpose::Nothing, put));
        }

        // Whoever may still trust the key must hear of it, within its fleets or not.
        let mut circles = fleet_circles(self, peer);
        circles.push(Circle::Open);
        self.adopt(record, circles);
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
        if !self.is_running() && dht::node(self).is_none() {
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

            // A member that has registered with another's registry has chosen to be public.
            let mut circles = fleet_circles(self, record.node_id());
            if circles.is_empty() {
                circles.push(Circle::Open);
            }
            for circle in circles {
                self.feed(circle, GossipInput::Publish(record.clone()));
            }
        }
        self.pump();
    }

    /// Adds stored entries to the table and deletes the rows of those that it does not keep.
    pub(crate) fn restore(&mut self, entries: Vec<(Record, bool)>) -> Outcome {
        if !self.is_running() {
            return Ok(Answer::Done { changed: false });
        }
        let mut ids: Vec<NodeId> = entries.iter().map(|(record, _)| record.node_id()).collect();
        self.load(entries);

        let machines = || self.gossip.circles.iter().flat_map(Circles::all);
        ids.retain(|id| machines().all(|machine| machine.table().entry(id).is_none()));
        self.persist(ids.into_iter().map(Write::ForgetGossip).collect());
        self.pump();
        Ok(Answer::Done { changed: true })
    }

    /// Puts stored entries back into their circles.
    fn load(&mut self, entries: Vec<(Record, bool)>) {
        let mut by_circle = BTreeMap::<Circle, Vec<_>>::new();
        for (record, is_local) in entries {
            let mut circles = fleet_circles(self, record.node_id());
            if circles.is_empty() && (is_local || !names_fleet(&record)) {
                circles.push(Circle::Open);
            }
            for circle in circles {
                by_circle.entry(circle).or_default().push((record.clone(), is_local));
            }
        }

        let now = self.now;
        let Some(circles) = &mut self.own().circles else { return };
        for (circle, entries) in by_circle {
            circles.machine(now, circle).restore(now, entries);
        }
    }

    fn pump(&mut self) {
        for circle in self.gossip.circles_in_use() {
            self.pump_circle(circle);
        }
    }

    fn pump_circle(&mut self, circle: Circle) {
        let (mut batch, mut messages) = (Batch::new(), Vec::new());
        while let Some(output) = self.machine(circle).and_then(Gossip::poll_output) {
            match output {
                GossipOutput::Persist { value, .. } if value.node_id() == self.me => {}
                // After a restart, nothing might show that it belongs to a fleet.
                GossipOutput::Persist { value, local: false }
                    if circle != Circle::Open && !names_fleet(&value) =>
                {
                    batch.push(Write::ForgetGossip(value.node_id()));
                }
                GossipOutput::Persist { value, local } => {
                    batch.push(Write::GossipEntry { record: value, local });
                }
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
            // A membership can end by the clock alone, which no change announces.
            if let Circle::Fleet(id) = circle
                && !self.fleets.machine.is_insider(self.now, id, to)
            {
                self.own().up.touch(to);
            } else if let Some(link) = link_to(self, to) {
                self.send(link, Message::Gossip(circle.encode(&message)));
            }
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

/// Lists the circles in which this agent gossips with a peer, if the peer is eligible.
fn shared_circles(state: &State, peer: NodeId) -> Option<BTreeSet<Circle>> {
    link_to(state, peer)?;
    let fleets = state.fleets.machine.open_to(state.now, peer).map(Circle::Fleet);
    Some(fleets.chain((!privacy::is_closed(state)).then_some(Circle::Open)).collect())
}

/// Lists the circles of the known fleets that an identity has joined.
fn fleet_circles(state: &State, node: NodeId) -> Vec<Circle> {
    state.fleets.machine.joined_by(node).map(Circle::Fleet).collect()
}

fn names_fleet(record: &Record) -> bool {
    !Membership::encoded_in(record).is_empty()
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
    let record = state.gossip.circles.as_ref()?.record(state.now, peer)?;
    (!state.directory.known.is_outdated(record)).then_some(record)
}

/// Lists the unexpired records by node ID, including tombstones.
pub(crate) fn records_after(state: &State, after: Option<NodeId>) -> impl Iterator<Item = &Record> {
    let next = |after| state.gossip.circles.as_ref()?.next_id(after);
    let ids = std::iter::successors(next(after), move |id| next(Some(*id)));
    ids.filter_map(|id| record_of(state, &id))
}

/// Lists the records of other identities that match `key`, without tombstones.
pub(crate) fn records_about<'a>(state: &'a State, key: &LookupKey) -> Vec<&'a Record> {
    // What a leaf heard earlier is not kept up to date.
    let is_current = state.is_active() && !(is_leaf(state) && state.gossip.up.all().is_empty());
    let Some(circles) = state.gossip.circles.as_ref().filter(|_| is_current) else {
        return Vec::new();
    };

    let tables = circles.all().map(Gossip::table);
    let mut ids: Vec<_> = match key {
        LookupKey::NodeId(id) => vec![*id],
        LookupKey::Address(prefix) => {
            tables.filter_map(|table| table.by_address(&Address::from_prefix(*prefix))).collect()
        }
        LookupKey::Name(name) => tables.flat_map(|it| it.claimants(state.now, name)).collect(),
    };
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));

    let records = ids.iter().filter_map(|id| record_of(state, id));
    let live = records.filter(|record| !record.is_withdrawn() && record.node_id() != state.me);
    live.take(ANSWER_RECORDS_MAX).collect()
}
