//! Publishes, renews, replicates and resolves mutable references.
//!
//! ```text
//! own      publish, renew ── Persist ──► Announce to keepers and public neighbours, Put in the DHT
//! kept     every hour: Find ──► latest version ──► Put, Announce
//! resolve  Find in the DHT (5 replicas) ∥ Query the owner and peers ──► latest version
//! gossip   update from a trusted peer ──► all other trusted peers
//! ```
//! A renewal keeps the sequence and extends the expiry. A new value raises the sequence and is
//! saved before it is announced. Poorly replicated records are announced more often.
//! [`crate::agent`] provides links and the DHT; [`homing_types::reference`] defines the format.

mod delegates;
mod gossip;
pub mod holders;
mod kept;
pub mod limits;
mod merge;
mod own;
mod pacing;
mod recovery;
mod renewal;
mod resolve;
mod resting;
mod succession;
pub mod table;
#[cfg(test)]
mod tests;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::{Generation, IdentityKey, Mono, NodeId, Now, Reference, Wall};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::io::{
    Answer, Failure, Kind, ReferenceCommand, ReferenceEvent, ReferenceSettings, ReferenceView,
    ReferenceWrite, RequestId, Slot, StoredReferences,
};
use kept::{RemoteEntry, RemoteGroup};
pub use own::check_times;
use own::{OwnEntry, OwnGroup};
use resolve::{ProxyLookup, Resolution};
use table::Table;
use wire::ReferenceMessage;

/// A connected peer's relationship to this agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerRole {
    /// Trust is mutual.
    pub trusted: bool,
    /// Whether the peer is a public node, which accepts queries and announcements from anyone.
    pub public: bool,
}

/// An input to the reference state machine.
#[derive(Clone, Debug)]
pub enum ReferencesInput {
    /// A peer connected, switched links or changed its role.
    PeerUp {
        /// The connected peer.
        peer: NodeId,
        /// Its relationship to this agent.
        role: PeerRole,
    },
    /// A peer is no longer available.
    PeerDown {
        /// The affected peer.
        peer: NodeId,
    },
    /// A protocol message arrived.
    Note {
        /// The sending peer.
        from: NodeId,
        /// The decoded message.
        note: ReferenceMessage,
    },
    /// A `Put` has ended.
    Stored {
        /// The DHT slot that was written.
        slot: Slot,
        /// The number of nodes that stored the record.
        replicas: usize,
        /// The number of nodes contacted.
        asked: usize,
    },
    /// A `Find` has ended.
    Found {
        /// The DHT slot that was queried.
        slot: Slot,
        /// The references found.
        values: Vec<Reference>,
        /// The number of replicas that returned a value.
        replicas: u32,
        /// The number of replicas that returned the latest version.
        agreed: u32,
    },
    /// A deadline passed.
    Wakeup,
}

/// An action for the caller to perform, in order.
#[derive(Clone, Debug)]
pub enum ReferencesOutput {
    /// Saves a change before any later output is performed.
    Persist(ReferenceWrite),
    /// Sends a protocol message.
    Send {
        /// The receiving peer.
        to: NodeId,
        /// The message to send.
        note: ReferenceMessage,
    },
    /// Stores a reference in all of its DHT slots; `Stored` reports on the primary slot.
    Put(Box<Reference>),
    /// Starts a DHT lookup, which is answered by `Found`.
    Find(Slot),
    /// The answer to a resolution.
    Reply {
        /// The request being answered.
        request: RequestId,
        /// The result of the resolution.
        answer: Result<Answer, Failure>,
    },
    /// Reports a user-visible event.
    Notify(ReferenceEvent),
}

/// The references of one agent.
pub struct References {
    key: IdentityKey,
    me: NodeId,
    settings: ReferenceSettings,
    /// Whether this is a public node.
    public: bool,
    own: Table<homing_types::ReferenceName, OwnEntry>,
    /// The names in `own`, under both of their slots.
    own_slots: BTreeMap<Slot, homing_types::ReferenceName>,
    /// The same names, under each value that they have had.
    own_values: BTreeMap<String, BTreeSet<homing_types::ReferenceName>>,
    known: Table<Slot, RemoteEntry>,
    /// [`limits::WITHDRAWN_MAX`], unless a test has lowered it.
    withdrawn_max: usize,
    /// The epochs of the owners that are known to have had a key stolen.
    epochs: BTreeMap<NodeId, Generation>,
    peers: BTreeMap<NodeId, PeerRole>,
    resolutions: BTreeMap<RequestId, Resolution>,
    proxy_lookups: Vec<ProxyLookup>,
    next_ask: u32,
    outputs: VecDeque<ReferencesOutput>,
    pacer: pacing::Pacer,
    rng: ChaCha8Rng,
    /// The number of invalid or unauthorised messages.
    refused: u64,
    /// The next deadline, cached because the caller polls it after every input.
    due: Option<Mono>,
    /// When the deadlines were last set by the wall clock.
    clock_checked: Now,
}

impl References {
    /// Restores the saved references. `seed` is used for jitter.
    #[must_use]
    pub fn new(
        settings: ReferenceSettings,
        key: IdentityKey,
        public: bool,
        stored: StoredReferences,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let mut references = Self {
            me: key.node_id(),
            key,
            settings,
            public,
            own: Table::default(),
            own_slots: BTreeMap::new(),
            own_values: BTreeMap::new(),
            known: Table::default(),
            withdrawn_max: limits::WITHDRAWN_MAX,
            epochs: BTreeMap::new(),
            peers: BTreeMap::new(),
            resolutions: BTreeMap::new(),
            proxy_lookups: Vec::new(),
            next_ask: 0,
            outputs: VecDeque::new(),
            rng: ChaCha8Rng::from_seed(seed),
            pacer: pacing::Pacer::default(),
            refused: 0,
            due: None,
            clock_checked: now,
        };

        references.restore(stored, now);
        references.due = references.soonest();
        references
    }

    /// Processes an input and queues the resulting outputs.
    pub fn handle(&mut self, now: Now, input: ReferencesInput) {
        match input {
            ReferencesInput::PeerUp { peer, role } => self.on_peer_up(now, peer, role),
            ReferencesInput::PeerDown { peer } => self.on_peer_down(now, peer),
            ReferencesInput::Note { from, note } => self.on_note(now, from, note),
            ReferencesInput::Stored { slot, replicas, asked } => {
                self.on_stored(now, slot, replicas, asked);
            }
            ReferencesInput::Found { slot, values, replicas, agreed } => {
                self.on_found(now, slot, values, replicas, agreed);
            }
            ReferencesInput::Wakeup => self.on_wakeup(now),
        }
        self.due = self.soonest();
    }

    /// Stores all published and kept references in the DHT again, because a server may lack them.
    pub fn replicate_again(&mut self, now: Now) {
        let hasten = |at: &mut Option<Mono>| *at = at.map(|at| now.mono.min(at));
        let (own, kept) = self.due_by(Mono::MAX);
        self.own.edit(own, |own| hasten(&mut own.announce_at));
        self.known.edit(kept, |entry| hasten(&mut entry.announce_at));
        self.due = self.soonest();
    }

    /// Catches up with a wall clock that may have jumped. Records expire by that clock, while the
    /// deadlines here follow the monotonic one.
    pub fn follow_clock(&mut self, now: Now) {
        let last = std::mem::replace(&mut self.clock_checked, now);
        self.hasten_renewals(now);
        let gain = now.wall.since(last.wall).saturating_sub(now.mono.since(last.mono));
        if gain >= self.settings.announce {
            // The DHT's copies have aged as much.
            self.replicate_again(now);
        }
        self.due = self.soonest();
    }

    /// Runs a local command.
    ///
    /// # Errors
    /// A [`Failure`], in which case nothing was changed.
    pub fn command(&mut self, now: Now, command: ReferenceCommand) -> Result<Answer, Failure> {
        let answer = match command {
            ReferenceCommand::Publish { name, value, lifetime, ttl, keepers, adopts } => {
                let options = own::PublishOptions { lifetime, ttl, keepers, adopts };
                self.publish(now, name, value, options)
            }
            ReferenceCommand::Renew(name) => self.renew_now(now, &name),
            ReferenceCommand::Withdraw(name) => self.withdraw(now, &name),
            ReferenceCommand::Keep { key, keep: true } => self.keep(now, key),
            ReferenceCommand::Keep { key, keep: false } => Ok(self.stop_keeping(now, &key)),
            ReferenceCommand::Offer(reference) => Ok(self.offer(now, *reference)),
        };
        self.due = self.soonest();
        answer
    }

    /// Returns the next output, in order.
    pub fn poll_output(&mut self) -> Option<ReferencesOutput> {
        self.outputs.pop_front()
    }

    /// Returns the time when [`ReferencesInput::Wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        self.due
    }

    fn soonest(&self) -> Option<Mono> {
        let own = self.own.lowest(OwnGroup::Due).map(Mono).into_iter();
        let known = self.known.lowest(RemoteGroup::Announcing).map(Mono);
        let resolutions = self.resolutions.values().map(Resolution::deadline);
        let proxy_lookups = self.proxy_lookups.iter().map(|e| e.ends);
        let passing = self.gossip_deadline().into_iter().chain(self.pacer.deadline());
        own.chain(known).chain(resolutions).chain(proxy_lookups).chain(passing).min()
    }

    /// References of this identity and those kept for others.
    #[must_use]
    pub fn views(&self, now: Now) -> Vec<ReferenceView> {
        let own = self.own.iter().map(|(name, own)| own.view(self.me, name, now));
        own.chain(self.known.values().filter_map(|known| known.view(now))).collect()
    }

    /// Returns this identity's references that neither rest nor are withdrawn.
    #[must_use]
    pub fn announced_views(&self, now: Now) -> Vec<ReferenceView> {
        let names = self.own.ranked(OwnGroup::Awake { is_withdrawn: false });
        names.map(|(_, name)| self.own[name].view(self.me, name, now)).collect()
    }

    /// Returns a few of this identity's references that have, or have had, a value.
    #[must_use]
    pub fn views_with_value(&self, now: Now, value: &str) -> Vec<ReferenceView> {
        let names = self.own_values.get(value).into_iter().flatten().take(limits::SYNONYMS_MAX);
        names.filter_map(|name| Some(self.own.get(name)?.view(self.me, name, now))).collect()
    }

    /// Returns the latest locally known version in a slot, even if it has expired. For an IPNS name
    /// the binding is removed, because anyone can claim such a name.
    #[must_use]
    pub fn newest(&self, slot: &Slot) -> Option<Reference> {
        let mut candidates: Vec<&Reference> = self.own_in(slot).into_iter().collect();
        candidates.extend(self.known.get(slot).and_then(|k| k.known.reference.as_ref()));
        if slot.kind == Kind::Reference {
            // A bound reference is also a candidate for its IPNS name.
            let named = self.known.group(RemoteGroup::Point(slot.key));
            candidates.extend(named.filter_map(|k| k.known.reference.as_ref()));
            return candidates.into_iter().map(Reference::unbound).max_by(|a, b| a.precedence(b));
        }
        candidates.into_iter().max_by(|a, b| a.precedence(b)).cloned()
    }

    /// Returns the name of this identity's reference that has an IPNS name.
    #[must_use]
    pub fn own_name(&self, ipns: homing_types::IpnsName) -> Option<&homing_types::ReferenceName> {
        self.own_slots.get(&crate::io::ReferenceKey::Ipns(ipns).slot())
    }

    fn is_own(&self, slot: &Slot) -> bool {
        self.own_slots.contains_key(slot)
    }

    fn own_in(&self, slot: &Slot) -> Option<&Reference> {
        Some(&self.own.get(self.own_slots.get(slot)?)?.stored.reference)
    }

    /// Returns the number of messages rejected since startup.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused
    }

    fn on_peer_up(&mut self, now: Now, peer: NodeId, role: PeerRole) {
        self.peers.insert(peer, role);
        // Messages sent over the previous link may have been lost.
        self.forget_sent(peer);
        self.send_all_own(now, peer);
        if self.gossips(role) {
            self.send_have(now, peer);
        }
        self.ask_for_kept_of(peer);
        if self.public && !self.gossips(role) {
            self.return_references(now, peer);
        }
        // A relay that has restarted knows nothing of owners that are away.
        if role.public {
            self.send_all_kept(now, peer);
        }
    }

    fn forget_sent(&mut self, peer: NodeId) {
        self.pacer.forget(peer);
        let own = self.own.iter().filter(|(_, it)| it.announced.contains_key(&peer));
        let own: Vec<_> = own.map(|(name, _)| name.clone()).collect();
        self.own.edit(own, |it| {
            it.announced.remove(&peer);
        });
        let known = self.known.iter().filter(|(_, it)| it.announced.contains_key(&peer));
        let known: Vec<_> = known.map(|(slot, _)| *slot).collect();
        self.known.edit(known, |it| {
            it.announced.remove(&peer);
        });
    }

    /// Lists the own and the kept references that are to be renewed or announced by this time.
    fn due_by(&self, at: Mono) -> (BTreeSet<homing_types::ReferenceName>, BTreeSet<Slot>) {
        (self.own.up_to(OwnGroup::Due, at.0), self.known.up_to(RemoteGroup::Announcing, at.0))
    }

    fn on_peer_down(&mut self, now: Now, peer: NodeId) {
        self.peers.remove(&peer);
        self.forget_sent(peer);
        self.proxy_lookups.retain(|e| e.from != peer);
        self.on_peer_silent(now, peer);
    }

    fn on_note(&mut self, now: Now, from: NodeId, note: ReferenceMessage) {
        let Some(role) = self.peers.get(&from).copied() else {
            self.refused += 1;
            return;
        };
        match note {
            ReferenceMessage::Announce(announcement) => {
                self.on_announce(now, from, role, &announcement);
            }
            ReferenceMessage::Receipt(held) => self.on_receipt(now, from, held),
            ReferenceMessage::Query(query) => self.on_query(now, from, role, query),
            ReferenceMessage::Answer(answer) => self.on_answer(now, from, answer),
            ReferenceMessage::Update(update) => self.on_update(now, from, role, &update),
            ReferenceMessage::Have(have) => self.on_have(now, from, role, &have),
            ReferenceMessage::Pull(pull) => self.on_pull(now, from, role, &pull),
            // These belong to `holders`.
            ReferenceMessage::Holders(_) => {}
        }
    }

    fn on_stored(&mut self, now: Now, slot: Slot, replicas: usize, asked: usize) {
        let announce = self.settings.announce;
        let jitter = self.jitter(announce);
        if let Some(own) = self.own_slots.get(&slot).and_then(|name| self.own.get_mut(name)) {
            return own.on_stored(now, replicas, asked, jitter);
        }
        if let Some(known) = self.known.get_mut(&slot) {
            known.on_stored(now, replicas, asked, jitter);
        }
    }

    fn on_found(
        &mut self,
        now: Now,
        slot: Slot,
        values: Vec<Reference>,
        replicas: u32,
        agreed: u32,
    ) {
        let newest = values.into_iter().max_by(|a, b| a.precedence(b));
        if let Some(reference) = &newest {
            self.recover(now, reference);
            if self.is_own(&slot) {
                self.follow_delegate(now, &reference.record);
            } else if self.proxy_lookups.iter().any(|lookup| lookup.slot == slot) {
                self.remember(now, slot, reference, None);
            } else {
                self.adopt(now, slot, reference);
            }
            if reference.binding.is_none() {
                self.merge_record(now, &reference.record);
            }
        }
        self.announce_kept(now, slot);
        self.finish_proxy_lookups(now, |lookup| lookup.slot == slot);
        self.on_replicas(now, slot, newest.as_ref(), (replicas, agreed));
    }

    fn on_wakeup(&mut self, now: Now) {
        for (to, note) in self.pacer.release(now.mono) {
            self.send(to, note);
        }
        let mut stagger = pacing::stagger(now.mono);
        let (own, kept) = self.due_by(now.mono);
        self.own.edit(own, |own| {
            stagger(&mut own.renew_at);
            stagger(&mut own.announce_at);
        });
        self.known.edit(kept, |entry| stagger(&mut entry.announce_at));
        self.tick_own(now);
        self.tick_kept(now);
        self.tick_gossip(now);
        self.finish_proxy_lookups(now, |lookup| lookup.ends <= now.mono);
        self.finish_resolutions(now);
    }

    fn query_id(&mut self) -> u32 {
        self.next_ask = self.next_ask.wrapping_add(1);
        self.next_ask
    }

    fn send(&mut self, to: NodeId, note: ReferenceMessage) {
        self.outputs.push_back(ReferencesOutput::Send { to, note });
    }

    fn send_paced(&mut self, now: Now, to: NodeId, note: ReferenceMessage) {
        if let Some(note) = self.pacer.admit(now.mono, to, note) {
            self.send(to, note);
        }
    }

    fn persist(&mut self, write: ReferenceWrite) {
        self.outputs.push_back(ReferencesOutput::Persist(write));
    }

    /// Varies `duration` by up to 25% so that agents do not synchronise.
    fn jitter(&mut self, duration: Duration) -> Duration {
        duration.mul_f64(0.75 + f64::from(self.rng.next_u32() % 501) / 1_000.0)
    }
}

/// The result of the last announcement, and the retry backoff.
#[derive(Clone, Debug, Default)]
struct Replication {
    /// The numbers of DHT nodes that stored the record and that were contacted.
    replicas: Option<(usize, usize)>,
    /// The expiry of the latest record stored in the DHT.
    stored: Option<Wall>,
    /// The wait after the next failure.
    backoff: Duration,
}

impl Replication {
    /// Records the result of a `Put` and returns when the next one is due.
    fn on_stored(
        &mut self,
        now: Now,
        counts: (usize, usize),
        ends: Wall,
        announce: Duration,
    ) -> Option<Mono> {
        let (replicas, asked) = counts;
        self.replicas = Some(counts);
        if replicas == 0 {
            return None;
        }
        self.stored = Some(ends);
        self.backoff = limits::RETRY_FIRST;
        let share = replicas as f64 / asked.max(1) as f64;
        let few = share < limits::REPLICAS_GOOD;
        Some(now.mono.after(if few { announce / 2 } else { announce }))
    }

    /// Returns the delay before the next attempt if this one fails.
    fn retry(&mut self, announce: Duration) -> Duration {
        let wait = self.backoff.max(limits::RETRY_FIRST).min(announce);
        self.backoff = Backoff::new(limits::RETRY_FIRST, announce).after(wait);
        wait
    }
}
