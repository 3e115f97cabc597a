//! Decides which peers should be connected and dials them.
//!
//! The goals are trusted peers, peers with an undelivered statement or a pending command, seeds and
//! main doors. Each attempt tries all known [routes](super::routes) in parallel.
//!
//! `goals` keeps the goals up to date and attempts them, and `queue` limits the attempts. This file
//! has the seeds and the dials.

mod goals;
mod inquiries;
mod lan;
mod leads;
mod progress;
mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::fleet::FleetId;
use homing_types::{Mono, NodeId, RelayRef};
use tracing::debug;

pub(super) use self::progress::{is_expected, is_joining, is_reached, is_unroutable};
use super::change::Change;
use super::context::{Context, Outcome, Part};
use super::seeds;
use super::seeds::Handover;
use super::state::Setup;
use crate::deadlines::Deadlines;
use crate::fleets::return_spread;
use crate::io::{
    Answer, DialError, DialId, DialTarget, Failure, Output, PeerHint, PeerRef, RequestId,
    TrustState,
};
use crate::limits::{PEERING_REDIAL_MAX, RELAY_BRIEFING, SEEDS_MAX};
use crate::links::rate::Bucket;
use crate::links::redial::{Goal, Redial, backoff};

/// The links that should exist, and the dials in progress.
#[derive(Default)]
pub(crate) struct Dialer {
    pub goals: BTreeMap<Goal, Redial>,
    pub seeds: Vec<Seed>,
    next_seed: usize,
    pub leads: BTreeMap<NodeId, leads::Lead>,
    lan: lan::Lan,
    inquiries: BTreeMap<DialId, inquiries::Inquiry>,
    /// When the relays of a peer that has been called are asked once more.
    second_inquiries: Deadlines<NodeId>,
    /// The commands that wait to learn who answers a dial.
    meetings: BTreeMap<DialId, RequestId>,
    /// Each fleet's relays, as the transport has last been told.
    pub fleet_relays: Vec<Vec<RelayRef>>,
    /// The configured relays with their current certificates.
    configured: Vec<RelayRef>,
    /// The relays that were connected at the last look.
    connected: Vec<RelayRef>,
    /// The newly listed relays that lack a fleet's ledger, with the time to give up.
    unaware: BTreeMap<(FleetId, RelayRef), Mono>,
    handover: Handover,
    dials: BTreeMap<DialId, Goal>,
    next_dial: u64,
    dht_dials: usize,
    /// The dials that have led to a link which is not authenticated yet.
    pub(super) answered: BTreeSet<DialId>,
    review: goals::Review,
    /// When the goals that are not queued are attempted next.
    due: Deadlines<Goal>,
    queue: queue::Queue,
    /// The budget for the lookups that accompany dials, created on first use.
    lookups: Option<Bucket>,
}

/// A relay or peer to join through.
#[derive(Clone, Debug)]
pub(crate) struct Seed {
    pub id: usize,
    pub target: SeedTarget,
    purpose: Purpose,
    /// The identity that answered there.
    pub peer: Option<NodeId>,
    /// Whether that was a public node, and whether it then served the DHT.
    pub is_public: bool,
    pub serves_dht: bool,
}

impl Seed {
    pub(crate) fn is_registry(&self) -> bool {
        self.is_public && matches!(self.target, SeedTarget::Hint(_))
    }
}

/// Why there is a seed. Only those that the user has named stay for the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Configured,
    /// This agent reaches a fleet through the relay.
    Home,
    /// This node's own relay shares a fleet with it.
    Peering,
    /// It has just been listed, and needs the ledger.
    Briefing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SeedTarget {
    Relay(RelayRef),
    Hint(PeerHint),
}

impl Dialer {
    pub(super) fn new(setup: &mut Setup<'_>) -> Self {
        let mut dialer = Self {
            configured: setup.settings.relays.clone(),
            lan: lan::Lan::new(setup),
            ..Self::default()
        };
        let public = &setup.settings.public_relays;
        for relay in setup.settings.relays.iter().filter(|relay| !relay.is_among(public)) {
            dialer.push_seed(SeedTarget::Relay(relay.clone()), Purpose::Configured, None);
        }
        dialer
    }

    fn push_seed(&mut self, target: SeedTarget, purpose: Purpose, peer: Option<NodeId>) {
        let id = self.next_seed;
        self.seeds.push(Seed { id, target, purpose, peer, is_public: false, serves_dht: false });
        self.next_seed += 1;
    }

    /// Returns a seed, unless it has been dropped since it was dialled.
    fn seed(&self, id: usize) -> Option<&Seed> {
        self.seeds.iter().find(|seed| seed.id == id)
    }

    fn set_seed_peer(&mut self, id: usize, peer: NodeId) {
        if let Some(seed) = self.seeds.iter_mut().find(|seed| seed.id == id) {
            seed.peer = Some(peer);
        }
    }

    /// Returns the seed for a relay. A configured relay keeps its own pin.
    pub(super) fn seed_at(&self, relay: &RelayRef) -> Option<&Seed> {
        self.seeds.iter().find(|seed| match (&seed.target, seed.purpose) {
            (SeedTarget::Relay(own), Purpose::Configured) => own.is_same_relay(relay),
            (SeedTarget::Relay(own), _) => own == relay,
            (SeedTarget::Hint(_), _) => false,
        })
    }

    pub(crate) fn unaware_relays(&self) -> impl Iterator<Item = &RelayRef> {
        self.unaware.keys().map(|(_, relay)| relay)
    }

    pub(crate) fn seed_peers(&self) -> impl Iterator<Item = NodeId> {
        self.seeds.iter().filter_map(|seed| seed.peer)
    }

    pub(crate) fn is_seed(&self, peer: NodeId) -> bool {
        self.seed_peers().any(|seed| seed == peer)
    }

    /// Returns the relay at which a peer has answered as its node.
    pub(crate) fn relay_of(&self, peer: NodeId) -> Option<&RelayRef> {
        self.seeds.iter().find_map(|seed| match &seed.target {
            SeedTarget::Relay(relay) if seed.peer == Some(peer) => Some(relay),
            _ => None,
        })
    }

    /// Returns whether a peer is a seed that the user has named.
    pub(crate) fn is_configured(&self, peer: NodeId) -> bool {
        self.seeds.iter().any(|seed| seed.peer == Some(peer) && seed.purpose == Purpose::Configured)
    }

    /// Returns whether a peer is the node of a relay to which this agent is connected.
    pub(crate) fn is_connected_relay(&self, peer: NodeId) -> bool {
        let mut seeds = self.connected.iter().filter_map(|relay| self.seed_at(relay));
        seeds.any(|seed| seed.peer == Some(peer))
    }

    /// Returns the URLs of a peer that is a seed only because fleets list it beside this node's relay.
    pub(crate) fn listed_as(&self, peer: NodeId) -> Option<Vec<RelayRef>> {
        let listed = |seed: &Seed| match (&seed.target, seed.purpose) {
            (SeedTarget::Relay(relay), Purpose::Peering) => Some(relay.clone()),
            _ => None,
        };
        self.seeds.iter().filter(|seed| seed.peer == Some(peer)).map(listed).collect()
    }

    /// Returns whether anything but the DHT needs a link to the peer.
    pub(crate) fn needs(&self, peer: NodeId) -> bool {
        self.goals.contains_key(&Goal::Peer(peer)) || self.is_seed(peer)
    }

    /// Returns the peer for which a dial is to make an ordinary link.
    pub(crate) fn peer_of(&self, dial: DialId) -> Option<NodeId> {
        self.dials.get(&dial)?.peer()
    }

    /// Returns when a goal's pending dial began.
    pub(crate) fn start_of(&self, dial: DialId) -> Option<Mono> {
        let mut dials = self.goals.get(self.dials.get(&dial)?)?.dials();
        dials.find(|(other, _)| *other == dial).map(|(_, began)| began)
    }

    pub(crate) fn is_for_dht(&self, dial: DialId) -> bool {
        matches!(self.dials.get(&dial), Some(Goal::Dht(_)))
    }

    pub(crate) fn is_for_relay(&self, dial: DialId) -> bool {
        let Some(Goal::Seed(id)) = self.dials.get(&dial) else { return false };
        self.seed(*id).is_some_and(|seed| matches!(seed.target, SeedTarget::Relay(_)))
    }

    pub(crate) fn dht_dials(&self) -> usize {
        self.dht_dials
    }

    /// Returns whether the peer waits for a slot, and so cannot have answered.
    pub(crate) fn is_queued(&self, peer: NodeId) -> bool {
        let goal = Goal::Peer(peer);
        self.queue.contains(goal) && self.goals.get(&goal).is_some_and(Redial::is_idle)
    }

    /// Returns whether a goal has a link whose `Hello` is still to come.
    pub(super) fn is_answered(&self, redial: &Redial) -> bool {
        redial.dials().any(|(dial, _)| self.answered.contains(&dial))
    }

    fn begin_dial(&mut self, goal: Goal) -> DialId {
        self.next_dial += 1;
        let dial = DialId(self.next_dial);
        self.dials.insert(dial, goal);
        self.dht_dials += usize::from(matches!(goal, Goal::Dht(_)));
        dial
    }

    fn end_dial(&mut self, dial: DialId) -> Option<Goal> {
        self.answered.remove(&dial);
        let goal = self.dials.remove(&dial)?;
        self.dht_dials -= usize::from(matches!(goal, Goal::Dht(_)));
        Some(goal)
    }
}

impl Part for Context<'_, Dialer> {
    fn on_change(&mut self, change: &Change) {
        let now = self.now.mono;
        self.note_change(change);
        self.note_change_for_lan(change);

        match change {
            Change::Started => {
                for hint in self.settings.peers.clone() {
                    self.add_seed(hint);
                }
                self.own().seeds.truncate(SEEDS_MAX);
                self.review_seeds();
            }
            Change::RelayListed(fleet, relay) => {
                let own = self.settings.own_relay.as_ref();
                if own.is_none_or(|own| !own.is_same_relay(relay))
                    && !relay.is_among(&self.settings.public_relays)
                {
                    self.own().unaware.insert((*fleet, relay.clone()), now.after(RELAY_BRIEFING));
                }
            }
            Change::EndpointChanged { came_online: false, .. } => self.redial_returned_relays(),
            Change::Dial(goal, target) => {
                self.dial(*goal, target.clone());
            }
            Change::DialSucceeded { dial, peer } => self.on_dial_succeeded(*dial, *peer),
            Change::DialRefused(dial) => self.on_dial_failed(*dial),
            Change::DialCutShort(dial) => self.on_dial_cut_short(*dial),
            Change::IntroductionEnded(dial) => self.on_introduction_ended(*dial),
            Change::DialledSelf(dial) => self.on_dialled_self(*dial),
            Change::LinkUp { peer, .. } => {
                self.own().leads.remove(peer);
                self.note_roles(*peer);
            }
            Change::HelloRepeated { peer, .. } => self.note_roles(*peer),
            Change::LinkDown { peer, was_stable, was_last, .. } => {
                self.on_link_down(*peer, *was_stable, *was_last)
            }
            Change::PeerMoved(record) => {
                self.with_goal(Goal::Peer(record.node_id()), |redial| redial.began = now);
            }
            Change::RecordAccepted { record, .. } => self.skip_backoff(record.node_id()),
            Change::AddressesFound { peer, .. } => {
                self.with_goal(Goal::Peer(*peer), |redial| redial.began = now);
                self.skip_backoff(*peer);
            }
            Change::ContactAdded(peer)
            | Change::DialAgain(peer)
            | Change::TrustChanged { peer, to: TrustState::Mutual, .. } => self.skip_backoff(*peer),
            Change::PeerNeeded(peer) => {
                self.inquire_for_call(*peer);
                self.retry_for_call(*peer);
            }
            // Whatever failed while we were cut off is worth another try now.
            Change::NetworkChanged | Change::EndpointChanged { came_online: true, .. } => {
                self.redial_returned_relays();
                let has_moved = matches!(change, Change::NetworkChanged);
                for goal in self.dialer.goals.keys().copied().collect::<Vec<_>>() {
                    self.with_goal(goal, |redial| {
                        // Every start comes online during the first dial of its relay.
                        if has_moved || redial.attempted || !matches!(goal, Goal::Seed(_)) {
                            redial.allow_redial();
                        }
                        redial.skip_backoff(now);
                    });
                }
                self.own().queue.slots.clear();
            }
            Change::Superseded | Change::Stopped => self.drop_goals(),
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.review_seeds();
        self.follow_commands();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let Dialer { due, queue, handover, unaware, inquiries, second_inquiries, lan, .. } =
            &self.dialer;
        let deadlines = [
            due.next(),
            queue.deadline(),
            handover.deadline(),
            second_inquiries.next(),
            lan.due.next(),
        ];
        let answers = inquiries.values().map(|inquiry| inquiry.deadline);
        deadlines.into_iter().chain(answers).flatten().chain(unaware.values().copied()).min()
    }
}

impl Context<'_, Dialer> {
    pub(crate) fn add_peer(&mut self, hint: PeerHint) -> Outcome {
        let named = self.dialer.seeds.iter().filter(|seed| seed.purpose == Purpose::Configured);
        if named.count() >= SEEDS_MAX {
            return Err(Failure::Limit { what: "peers to join through", max: SEEDS_MAX });
        }
        Ok(Answer::Done { changed: self.add_seed(hint) })
    }

    /// Follows the fleets that have removed a configured relay, or replaced its certificate.
    fn review_configured(&mut self) {
        let current = seeds::configured(self, &self.dialer.configured);
        if current == self.dialer.configured {
            return;
        }
        let dialer = self.own();
        let earlier = std::mem::replace(&mut dialer.configured, current.clone());
        for new in current.iter().filter(|new| !earlier.contains(new)) {
            dialer.seeds.retain(
                |seed| !matches!(&seed.target, SeedTarget::Relay(old) if old.is_same_relay(new)),
            );
            dialer.push_seed(SeedTarget::Relay(new.clone()), Purpose::Configured, None);
        }
        // A removed relay is handed over like one that only the fleet had named.
        for old in earlier.into_iter().filter(|old| !old.is_among(&current)) {
            let old = SeedTarget::Relay(old);
            for seed in dialer.seeds.iter_mut().filter(|seed| seed.target == old) {
                seed.purpose = Purpose::Home;
            }
        }
        self.output(Output::ConfiguredRelays(current));
    }

    /// Makes the seeds and the transport follow the fleets' relays.
    fn review_seeds(&mut self) {
        self.review_configured();
        let fleets = self.fleets.machine.relay_candidates();
        let seeds::Choice { relays: mut wanted, is_moving } = seeds::choose(self, &fleets);
        self.review_briefings();
        wanted.extend(self.dialer.unaware_relays().map(|relay| (relay.clone(), Purpose::Briefing)));
        wanted.retain(|(relay, _)| !relay.is_among(&self.settings.public_relays));
        let mut kept = BTreeSet::new();
        for (relay, purpose) in wanted {
            let id = self.dialer.seed_at(&relay).map_or(self.dialer.next_seed, |seed| seed.id);
            let (dialer, is_first) = (self.own(), kept.insert(id));
            match dialer.seeds.iter_mut().find(|seed| seed.id == id) {
                Some(seed) if is_first && seed.purpose != Purpose::Configured => {
                    seed.purpose = purpose;
                }
                Some(_) => {}
                None => dialer.push_seed(SeedTarget::Relay(relay), purpose, None),
            }
        }
        let handover = self.dialer.handover.next(self.now.mono, is_moving);
        self.own().handover = handover;
        let stays = |seed: &&Seed| match seed.purpose {
            Purpose::Configured => true,
            Purpose::Home => handover != Handover::Done && is_reached(self, Goal::Seed(seed.id)),
            Purpose::Peering | Purpose::Briefing => false,
        };
        kept.extend(self.dialer.seeds.iter().filter(stays).map(|seed| seed.id));
        self.own().seeds.retain(|seed| kept.contains(&seed.id));

        // A relay's node is reached through its own relay.
        let used = fleets.into_iter().filter(|_| self.settings.own_relay.is_none());
        let relays: Vec<_> = used.map(|fleet| fleet.relays).collect();
        if relays != self.dialer.fleet_relays {
            self.own().fleet_relays.clone_from(&relays);
            self.output(Output::FleetRelays(relays));
        }
    }

    /// Forgets the newly listed relays that have the ledger, or have had their time.
    fn review_briefings(&mut self) {
        let mut unaware = std::mem::take(&mut self.own().unaware);
        unaware.retain(|(fleet, relay), until| {
            let peer = self.dialer.seed_at(relay).and_then(|seed| seed.peer);
            *until > self.now.mono
                && !peer.is_some_and(|peer| self.fleets.machine.is_in_sync(peer, *fleet))
        });
        self.own().unaware = unaware;
    }

    /// Skips the backoff for the node of each relay that has just been connected.
    fn redial_returned_relays(&mut self) {
        let (now, connected) = (self.now.mono, self.instance.relays().to_vec());
        let returned = connected.iter().filter(|relay| !self.dialer.connected.contains(relay));
        let seeds = returned.filter_map(|relay| self.dialer.seed_at(relay));
        for goal in seeds.map(|seed| Goal::Seed(seed.id)).collect::<Vec<_>>() {
            self.with_goal(goal, |redial| {
                if redial.failures() > 0 {
                    redial.allow_redial();
                    redial.skip_backoff(now);
                }
            });
        }
        self.own().connected = connected;
    }

    /// Remembers what a seed is, so that this agent does not change its own roles while it is away.
    fn note_roles(&mut self, peer: NodeId) {
        let is_public = self.connections.is_public(peer);
        let serves_dht = self.connections.links.of(peer).any(|link| link.dht == Some(true));
        for seed in self.own().seeds.iter_mut().filter(|seed| seed.peer == Some(peer)) {
            seed.is_public = is_public;
            seed.serves_dht = is_public && serves_dht;
        }
    }

    /// Adds a seed; returns `false` if it already exists.
    fn add_seed(&mut self, hint: PeerHint) -> bool {
        let target = SeedTarget::Hint(hint.clone());
        if self.dialer.seeds.iter().any(|seed| seed.target == target) {
            return false;
        }
        let peer = match &hint {
            PeerHint::Ticket { record, .. } => Some(record.node_id()),
            PeerHint::At { peer, .. } | PeerHint::Named { peer, .. } => match peer {
                Some(PeerRef::NodeId(id)) => Some(*id),
                _ => None,
            },
        };
        self.own().push_seed(target, Purpose::Configured, peer);
        if let PeerHint::Ticket { record, .. } = hint
            && record.node_id() != self.me
            && record.check_lifetime(self.now).is_ok()
        {
            self.emit(Change::RecordFound { record, from: None });
        }
        true
    }

    /// Changes a goal, given the delay that applies after one more failure.
    fn with_backoff(&mut self, goal: Goal, change: impl FnOnce(&mut Redial, Duration)) {
        let Some(failures) = self.dialer.goals.get(&goal).map(Redial::failures) else { return };
        let mut wait = self.rng().jitter(backoff(failures + 1));
        if let Goal::Seed(id) = goal
            && self.dialer.seed(id).is_some_and(|seed| seed.purpose == Purpose::Peering)
        {
            wait = wait.min(PEERING_REDIAL_MAX);
        }
        let spread = self.spread_of(goal);
        if !spread.is_zero() {
            wait += self.rng().below(spread);
        }
        self.with_goal(goal, |redial| change(redial, wait));
    }

    /// Returns the time over which a relay's members spread their dials of its node. The transport
    /// does the same for their connections, and a new connection ends this wait.
    fn spread_of(&self, goal: Goal) -> Duration {
        let is_for_relay = |seed: &Seed| matches!(seed.target, SeedTarget::Relay(_));
        match goal {
            Goal::Seed(id) if self.dialer.seed(id).is_some_and(is_for_relay) => {
                return_spread(self.fleets.crowd())
            }
            _ => Duration::ZERO,
        }
    }

    fn skip_backoff(&mut self, peer: NodeId) {
        let now = self.now.mono;
        self.with_goal(Goal::Peer(peer), |redial| redial.skip_backoff(now));
    }

    fn dial(&mut self, goal: Goal, target: DialTarget) -> DialId {
        let dial = self.own().begin_dial(goal);
        self.counters().dials += 1;
        debug!(attempt = dial.0, ?target, "dial");
        self.output(Output::Dial { dial, target });
        dial
    }

    pub(crate) fn on_dial_error(&mut self, dial: DialId, error: &DialError) {
        debug!(attempt = dial.0, ?error, "dial failed");
        self.counters().dials_failed += 1;
        if *error == DialError::Myself {
            self.on_dialled_self(dial);
        }
        self.on_dial_failed(dial);
    }

    fn on_dialled_self(&mut self, dial: DialId) {
        // This host may only have got the former address of a known seed.
        if let Some(&Goal::Seed(id)) = self.dialer.dials.get(&dial)
            && self.dialer.seed(id).is_some_and(|seed| seed.peer.is_none())
        {
            let me = self.me;
            self.own().set_seed_peer(id, me);
        }
    }

    /// Notes that the peer of a dial runs, but has no room for the link yet.
    pub(crate) fn on_overloaded(&mut self, dial: DialId) {
        let now = self.now.mono;
        if let Some(&goal) = self.dialer.dials.get(&dial) {
            self.with_goal(goal, |redial| redial.overloaded_at = Some(now));
        }
    }

    fn on_dial_failed(&mut self, dial: DialId) {
        self.end_meeting(dial, None);
        let now = self.now.mono;
        match self.own().end_dial(dial) {
            Some(Goal::Inquiry) => self.end_inquiry(dial),
            Some(Goal::Dht(peer)) => self.emit(Change::DhtDialFailed(peer)),
            Some(goal) if self.dialer.goals.get(&goal).is_some_and(|redial| redial.owns(dial)) => {
                self.with_backoff(goal, |redial, wait| redial.on_failed(now, dial, wait));
            }
            _ => {}
        }
    }

    /// A host that stops during the dial has refused nobody, so calls go on waiting for its relay's word.
    fn on_dial_cut_short(&mut self, dial: DialId) {
        let goal = self.dialer.dials.get(&dial).copied();
        self.on_dial_failed(dial);
        if let Some(goal @ Goal::Peer(_)) = goal {
            self.with_goal(goal, |redial| redial.refused_at = None);
        }
    }

    fn on_dial_succeeded(&mut self, dial: DialId, peer: NodeId) {
        self.end_meeting(dial, Some(peer));
        let Some(goal) = self.own().end_dial(dial) else { return };
        if goal == Goal::Inquiry {
            return self.send_questions(dial, peer);
        }
        self.with_goal(goal, |redial| redial.on_connected(dial));
        if let Goal::Seed(id) = goal {
            self.own().set_seed_peer(id, peer);
            let write = self.write_record_of(peer);
            self.persist(write.into_iter().collect());
        }
    }

    fn on_link_down(&mut self, peer: NodeId, was_stable: bool, was_last: bool) {
        let (now, mut lost) = (self.now.mono, vec![Goal::Main(peer)]);
        if was_last {
            let seeds = self.dialer.seeds.iter().filter(|seed| seed.peer == Some(peer));
            lost.push(Goal::Peer(peer));
            lost.extend(seeds.map(|seed| Goal::Seed(seed.id)));
        }
        for goal in lost {
            let is_at_once = was_stable && self.spread_of(goal).is_zero();
            self.with_backoff(goal, |redial, wait| redial.on_lost(now, is_at_once, wait));
        }
    }
}
