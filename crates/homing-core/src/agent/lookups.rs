//! Looks up records through gossip, neighbours and the DHT, and answers the lookups of others.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{Address, Mono, NodeId, Record};
use minicbor::bytes::ByteVec;
use tracing::debug;

use super::change::Change;
use super::context::{Context, Part};
use super::dialer::is_joining;
use super::protocols::dht::{self, Purpose};
use super::protocols::gossip;
use super::state::{Setup, State};
use super::{overload, privacy};
use crate::io::{Layer, LinkId};
use crate::limits::{
    ANSWER_RECORDS_MAX, DHT_DELEGATES_MAX, DHT_MISS_MEMORY, LOOKUP_DHT_TIMEOUT,
    LOOKUP_NEIGHBOURS_MAX, LOOKUP_TIMEOUT, LOOKUP_TIMEOUT_JOINING, MISSES_MAX,
    RECOVERY_LOOKUP_TIMEOUT,
};
use crate::links::redial::Goal;
use crate::message::{LookupKey, LookupRequest, LookupResponse, Message};
use crate::resolve::Resolver;
use homing_dht::{DhtCommand, Item, Outcome, Reach};

/// The running lookups and recent misses.
#[derive(Default)]
pub(crate) struct Lookups {
    pub resolver: Resolver,
    /// When the DHT last had nothing for a key. It is asked again sooner only if a user is waiting.
    dht_misses: BTreeMap<LookupKey, Mono>,
    /// The peers that answer lookups, best first, and each one's place among them.
    neighbours: BTreeMap<(Rank, LinkId), NodeId>,
    places: BTreeMap<NodeId, (Rank, LinkId)>,
}

/// The kinds of neighbours, in the order in which they are asked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Public,
    Seed,
    Trusted,
}

impl Lookups {
    pub(super) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }
}

impl Part for Context<'_, Lookups> {
    fn on_change(&mut self, change: &Change) {
        if let Some(peer) = change.peer() {
            self.rank_neighbour(peer);
        }

        match change {
            Change::AccessChanged(None) => {
                for peer in self.connections.links.peers().collect::<Vec<_>>() {
                    self.rank_neighbour(peer);
                }
            }
            // An agent that lost its store needs the trust floor from its own latest record.
            Change::Started if self.statements.recovering_until().is_some() => {
                let (now, me) = (self.now.mono, LookupKey::NodeId(self.me));
                let resolver = &mut self.own().resolver;
                resolver.begin(now, &me, Layer::Neighbours, RECOVERY_LOOKUP_TIMEOUT, false);
            }
            Change::LookUp(key) => self.look_up(key),
            Change::FoundInGossip(key) => self.own().resolver.on_gossip(key),
            Change::RecordAccepted { record, .. } => {
                let (peer, resolver) = (record.node_id(), &mut self.own().resolver);
                resolver.on_known(&LookupKey::NodeId(peer));
                resolver.on_known(&LookupKey::Address(Address::of(&peer).prefix()));
            }
            Change::LinkUp { link, peer } | Change::LinkPromoted { link, peer } => {
                self.ask_new_neighbour(*link, *peer)
            }
            Change::LinkDown { link, .. } => self.own().resolver.on_link_gone(*link),
            Change::DhtDone { purpose: Purpose::Resolve(key), outcome, report } => {
                self.on_dht_result(key, outcome, report.holders);
            }
            Change::DhtDone { purpose: Purpose::Delegated { link, ask }, .. } => {
                if let Some((peer, _)) = self.connections.caller_on(*link) {
                    self.answer(*link, ask.id, records_for(self, peer, &ask.key));
                }
            }
            _ => {}
        }
    }

    /// Moves lookups on to the DHT, or ends them.
    fn tick(&mut self) {
        let now = self.now.mono;
        let is_joining = is_joining(self);
        self.pass_over_strangers();
        for key in self.own().resolver.take_ended(now, is_joining) {
            let has_found = self.lookups.resolver.has_found(&key);
            if !has_found && self.awaits_slow_neighbour(&key) {
                self.own().resolver.set_deadline(&key, now.after(LOOKUP_TIMEOUT));
            } else if self.is_complete(&key) || !self.continue_in_dht(&key) {
                let lookup = self.own().resolver.finish(now, &key).map(Box::new);
                self.emit(Change::LookupEnded { key, lookup });
            }
        }
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.lookups.resolver.deadline()
    }
}

impl Context<'_, Lookups> {
    fn rank_neighbour(&mut self, peer: NodeId) {
        let link = self.connections.links.of(peer).find(|link| !link.brief);
        let place = link.and_then(|link| Some((neighbour_rank(self, peer)?, link.id)));
        let Lookups { neighbours, places, .. } = self.own();
        if places.get(&peer) == place.as_ref() {
            return;
        }
        if let Some(old) = places.remove(&peer) {
            neighbours.remove(&old);
        }
        if let Some(place) = place {
            places.insert(peer, place);
            neighbours.insert(place, peer);
        }
    }

    /// Stops waiting for private seeds that have no trust with this agent, since they ignore it.
    ///
    /// They are asked all the same, because an agent that has moved does not know yet who trusts it.
    /// For that reason, a lookup that cannot go on in the DHT keeps waiting.
    fn pass_over_strangers(&mut self) {
        let is_stranger = |link| {
            let peer = self.connections.links.link(link).and_then(|link| link.peer());
            peer.is_some_and(|peer| !self.connections.is_public(peer) && !self.is_admitted(peer))
        };
        for key in self.lookups.resolver.waiting_only_for(is_stranger) {
            // The trust floor in this agent's own record is worth the wait.
            if key == LookupKey::NodeId(self.me) || !dht::has_network(self) {
                continue;
            }
            if self.is_complete(&key) {
                let now = self.now.mono;
                self.own().resolver.set_deadline(&key, now);
            } else {
                self.continue_in_dht(&key);
            }
        }
    }

    /// Returns whether a lookup has found all that it looks for.
    ///
    /// A neighbour may know just one claimant of a name, because it once looked that one up by its
    /// ID. Only gossip and the DHT hear of every claimant.
    fn is_complete(&self, key: &LookupKey) -> bool {
        let resolver = &self.lookups.resolver;
        match key {
            LookupKey::Name(_) => resolver.found_in(key) == Some(Layer::Gossip),
            LookupKey::NodeId(_) | LookupKey::Address(_) => resolver.has_found(key),
        }
    }

    fn awaits_slow_neighbour(&self, key: &LookupKey) -> bool {
        let mut open = self.lookups.resolver.unanswered(key);
        open.any(|(link, since)| self.connections.is_slow(self.now.mono, link, since))
    }

    fn look_up(&mut self, key: &LookupKey) {
        if self.lookups.resolver.is_in_flight(key) {
            return;
        }

        // An agent that is still joining may get neighbours soon. Any other has nobody to wait for
        // if it has none.
        let now = self.now;
        let neighbours: Vec<_> = neighbours(self).collect();
        let timeout = match (is_joining(self), neighbours.is_empty()) {
            (true, _) => LOOKUP_TIMEOUT_JOINING,
            (false, false) => LOOKUP_TIMEOUT,
            (false, true) => Duration::ZERO,
        };

        let known = &self.directory.known;
        let is_known = matches!(key, LookupKey::NodeId(id) if known.valid(now, *id).is_some());
        let gossips = self.settings.gossip.is_some();
        let first = if gossips { Layer::Gossip } else { Layer::Neighbours };
        if !is_possible(self, key)
            || !self.own().resolver.begin(now.mono, key, first, timeout, is_known)
        {
            return self.emit(Change::LookupEnded { key: key.clone(), lookup: None });
        }

        // A name can have several claimants, so neighbours are asked even after a hit.
        if self.find_in_gossip(key) && !matches!(key, LookupKey::Name(_)) {
            return;
        }

        if gossips {
            self.own().resolver.enter(now.mono, key, Layer::Neighbours, timeout);
        }
        for (link, peer) in neighbours {
            self.ask(link, peer, key);
        }
    }

    /// Takes the matching records from the gossip table, and returns whether one is an answer.
    fn find_in_gossip(&mut self, key: &LookupKey) -> bool {
        let records: Vec<Record> = gossip::records_about(self, key).into_iter().cloned().collect();
        let found = records.iter().any(|record| is_answer(self, key, record));
        if found {
            self.own().resolver.on_gossip(key);
        }
        for record in records {
            self.emit(Change::record_found(record));
        }
        found
    }

    fn ask(&mut self, link: LinkId, peer: NodeId, key: &LookupKey) {
        // A peer is not asked for its own location.
        if *key != LookupKey::NodeId(peer)
            && (self.connections.is_public(peer) || !is_left_to_relay(self, key))
            && let Some(ask) = self.own().resolver.question(key, link, peer)
        {
            self.send_request(link, Message::Ask(ask));
        }
    }

    /// Sends the running lookups to a newly connected neighbour.
    fn ask_new_neighbour(&mut self, link: LinkId, peer: NodeId) {
        let persistent = self.connections.links.link(link).is_some_and(|link| !link.brief);
        if persistent && neighbour_rank(self, peer).is_some() {
            for key in self.lookups.resolver.keys() {
                self.ask(link, peer, &key);
            }
        }
    }

    pub(crate) fn on_answer(&mut self, link: LinkId, peer: NodeId, answer: &LookupResponse) {
        let Some(key) = self.lookups.resolver.key_of(link, answer.id) else { return };
        let mut found = false;
        for bytes in answer.records.iter().take(ANSWER_RECORDS_MAX) {
            match self.read_record(link, bytes) {
                Ok(None) => found |= !self.lookups.resolver.requires_newer(&key),
                Ok(Some(record)) if key.is_about(&record) => {
                    found |= record.node_id() == self.me || is_answer(self, &key, &record);
                    self.emit(Change::RecordFound { record: Box::new(record), from: Some(link) });
                }
                Ok(Some(_)) => debug!(link = link.0, "an answer does not match its lookup"),
                Err(_) => {}
            }
        }
        self.own().resolver.on_answer(&key, answer.id, peer, found);
    }

    /// Continues a lookup in the DHT; returns `false` if it is unavailable or was already queried.
    fn continue_in_dht(&mut self, key: &LookupKey) -> bool {
        let is_asked = self.lookups.resolver.layer_of(key).is_none_or(|layer| layer == Layer::Dht);
        // The DHT would only return this run's own record.
        if is_asked || *key == LookupKey::NodeId(self.me) || !may_ask_dht(self, key) {
            return false;
        }
        if is_left_to_relay(self, key) && self.lookups.resolver.unanswered(key).next().is_none() {
            return false;
        }
        let now = self.now.mono;
        self.own().resolver.enter(now, key, Layer::Dht, LOOKUP_DHT_TIMEOUT);
        for link in dht::delegate_links(self).take(DHT_DELEGATES_MAX).collect::<Vec<_>>() {
            if let Some(ask) = self.own().resolver.delegated(key, link) {
                self.send_request(link, Message::Ask(ask));
            }
        }
        let find = DhtCommand::FindValue { slot: dht::slot(key) };
        self.emit(Change::run_in_dht(Purpose::Resolve(key.clone()), find));
        true
    }

    fn on_dht_result(&mut self, key: &LookupKey, outcome: &Outcome<Reach, Item>, holders: u32) {
        let (now, records) = (self.now.mono, dht::records_in(outcome));
        let found = records.iter().any(|r| key.is_about(r) && is_answer(self, key, r));
        let Lookups { resolver, dht_misses, .. } = self.own();
        resolver.on_dht(key, found.then_some(holders));
        if dht_misses.len() >= MISSES_MAX {
            dht_misses.retain(|_, at| now.since(*at) < DHT_MISS_MEMORY);
        }
        if !found && dht_misses.len() < MISSES_MAX {
            dht_misses.insert(key.clone(), now);
        }
        for record in records {
            self.emit(Change::record_found(record));
        }
    }

    /// Answers a lookup. Only a public node answers peers that it has not admitted.
    pub(crate) fn on_ask(&mut self, link: LinkId, peer: NodeId, ask: LookupRequest) {
        if !self.settings.public && !self.is_admitted(peer) {
            return;
        }
        let records = records_for(self, peer, &ask.key);
        let may_lack_some = records.is_empty() || matches!(ask.key, LookupKey::Name(_));
        if may_lack_some && ask.delegated == Some(true) && dht::takes_delegated_lookup(self) {
            let find = DhtCommand::FindValue { slot: dht::slot(&ask.key) };
            return self.emit(Change::run_in_dht(Purpose::Delegated { link, ask }, find));
        }
        self.answer(link, ask.id, records);
    }

    fn answer(&mut self, link: LinkId, id: u32, records: Vec<ByteVec>) {
        self.counters().asks_answered += 1;
        self.send(link, Message::Answer(LookupResponse { id, records }));
    }
}

/// Returns whether a lookup of `key` is running or could start: there is a source to ask, and no
/// miss is cached.
pub(super) fn is_possible(state: &State, key: &LookupKey) -> bool {
    let resolver = &state.lookups.resolver;
    let has_source = || {
        neighbours(state).next().is_some()
            || may_ask_dht(state, key)
            || !gossip::records_about(state, key).is_empty()
    };
    resolver.is_in_flight(key)
        || is_joining(state)
        || (state.is_active() && !resolver.missed(state.now.mono, key) && has_source())
}

/// Returns whether a record satisfies a lookup: it must be newer than any previously known one.
pub(super) fn is_answer(state: &State, key: &LookupKey, record: &Record) -> bool {
    let known = state.directory.known.record(record.node_id());
    !state.directory.known.is_outdated(record)
        && (!state.lookups.resolver.requires_newer(key)
            || known.is_none_or(|known| record.precedence(known).is_gt()))
}

fn may_ask_dht(state: &State, key: &LookupKey) -> bool {
    let missed = state.lookups.dht_misses.get(key);
    let missed = missed.is_some_and(|at| state.now.mono.since(*at) < DHT_MISS_MEMORY);
    dht::has_network(state) && (!missed || state.requests.awaits(key))
}

/// Returns whether a lookup only checks that a fellow member has not moved, and nothing suggests
/// that it has. The relay would know, so other members and the DHT are not asked.
fn is_left_to_relay(state: &State, key: &LookupKey) -> bool {
    let &LookupKey::NodeId(peer) = key else { return false };
    let has_failed = state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|g| g.failures() > 0);
    state.fleets.is_contact(peer)
        && state.lookups.resolver.requires_newer(key)
        && state.dialer.seed_peers().any(|seed| state.connections.is_public(seed))
        && (!has_failed || overload::is_busy(state, state.now.mono, peer, Mono::default()))
}

/// Lists the peers to query.
fn neighbours(state: &State) -> impl Iterator<Item = (LinkId, NodeId)> {
    let best = state.lookups.neighbours.values().take(LOOKUP_NEIGHBOURS_MAX);
    best.filter_map(|peer| Some((state.connections.best_link(*peer)?.id, *peer)))
}

fn neighbour_rank(state: &State, peer: NodeId) -> Option<Rank> {
    if state.connections.is_public(peer) {
        Some(Rank::Public)
    } else if state.dialer.is_seed(peer) {
        Some(Rank::Seed)
    } else {
        state.is_admitted(peer).then_some(Rank::Trusted)
    }
}

/// Lists the encoded records that answer another node's lookup.
fn records_for(state: &State, asker: NodeId, key: &LookupKey) -> Vec<ByteVec> {
    let known = &state.directory.known;
    let ids = match key {
        LookupKey::NodeId(id) => vec![*id],
        LookupKey::Address(prefix) => known.by_address(*prefix).into_iter().collect(),
        LookupKey::Name(name) => known.claimants(state.now, name),
    };
    let mut found: Vec<&Record> = ids.iter().filter_map(|id| known.valid(state.now, *id)).collect();
    found.extend(state.instance.newest_record().filter(|record| key.is_about(record)));
    for gossiped in gossip::records_about(state, key) {
        if found.iter().all(|record| record.node_id() != gossiped.node_id()) {
            found.push(gossiped);
        }
    }
    found.retain(|record| privacy::may_learn(state, asker, record.node_id()));
    found.into_iter().take(ANSWER_RECORDS_MAX).map(|r| r.bytes().to_vec().into()).collect()
}
