//! Periodic maintenance: leafset exchange, probes, refresh, value sync, republishing and expiry.
//!
//! Following Rhea et al. (USENIX ATC 2004), a failure triggers no more than a ping of the suspect.
//! Intervals are jittered and scale with the session estimate ([`super::config::Intervals`]). All
//! pings are sent from here.

use std::collections::VecDeque;
use std::time::Duration;

use homing_types::{Mono, NodeId, Now};
use rand_core::Rng;

use super::Dht;
use super::churn::Estimates;
use super::contact::{Contact, Distance, Locator, flip_bit, id_prefix};
use super::io::{Class, CommandId, DhtOutput, Outcome, Report};
use super::limits::{
    FRESH_MAX, K_MAX, KNOWN_MAX, OFFER_MAX, PARTITION_PROBE_INTERVAL, PERSIST_INTERVAL, PERSIST_MAX,
};
use super::message::Body;
use super::request::Purpose;
use super::search::Goal;
use super::value::Value;

/// The interval between verification pings while joining.
const VERIFY_JOINING: Duration = Duration::from_millis(50);
const VERIFY_STEADY: Duration = Duration::from_millis(500);
/// How long after startup a node counts as joining.
pub(super) const JOINING: Duration = Duration::from_secs(60);
/// How soon a suspect contact is checked. A calm network probes every 100 s, and would take minutes
/// to notice that it is calm no longer. The suspect may also be a passive node's only server.
const PROBE_SUSPECT: Duration = Duration::from_secs(2);
/// How often a passive node looks at the timers whose work it skips.
const SKIPPED: Duration = Duration::from_secs(120);
/// Suspect contacts pinged per probe tick.
const SUSPECTS_PER_TICK: usize = 2;
/// The number of siblings probed per exchange is k divided by this value.
const SIBLINGS_SHARE: usize = 10;
/// Refreshes right after joining, one per second.
const FILL_ROUNDS_MAX: u32 = 40;
/// Minimum number of those refreshes: nodes that start together find an almost empty network.
const FILL_ROUNDS_MIN: u32 = 8;
/// The network growth factor that triggers republishing.
const GROWTH: f64 = 4.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    Exchange,
    Probe,
    Refresh,
    Sync,
    Verify,
    Republish,
    Sweep,
    Persist,
    Heal,
}

const TIMERS: [Timer; 9] = [
    Timer::Exchange,
    Timer::Probe,
    Timer::Refresh,
    Timer::Sync,
    Timer::Verify,
    Timer::Republish,
    Timer::Sweep,
    Timer::Persist,
    Timer::Heal,
];

/// One deadline per timer; none is set until the node joins.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timers([Mono; TIMERS.len()]);

impl Default for Timers {
    fn default() -> Self {
        Self([Mono::MAX; TIMERS.len()])
    }
}

impl Timers {
    pub(super) fn next(&self) -> Mono {
        self.0.iter().copied().min().unwrap_or(Mono::MAX)
    }

    pub(super) fn set(&mut self, timer: Timer, at: Mono) {
        self.0[timer as usize] = at;
    }

    fn due(&self, now: Mono) -> Option<Timer> {
        TIMERS.into_iter().find(|t| self.0[*t as usize] <= now)
    }
}

impl<P: Locator, V: Value> Dht<P, V> {
    pub(super) fn on_wakeup(&mut self, now: Now) {
        self.expire_requests(now);
        while let Some(timer) = self.timers.due(now.mono) {
            let interval = self.tick(timer, now);
            let next = now.mono.after(self.jittered(interval).max(Duration::from_millis(1)));
            self.timers.set(timer, next);
        }
        self.end_old_lookups(now);
    }

    /// Runs the verification timer only while its queue has entries.
    pub(super) fn arm_verification(&mut self, now: Now) {
        let resting = self.timers.0[Timer::Verify as usize] == Mono::MAX;
        if self.verify.is_empty() {
            // The queue is usually empty, so free its memory.
            self.verify = VecDeque::new();
            self.timers.set(Timer::Verify, Mono::MAX);
        } else if resting {
            let at = now.mono.after(self.verify_interval(now));
            self.timers.set(Timer::Verify, at);
        }
    }

    pub(super) fn hasten_probe(&mut self, now: Now) {
        if self.table.entries().iter().any(|e| e.failures > 0) {
            let at = self.timers.0[Timer::Probe as usize];
            self.timers.set(Timer::Probe, at.min(now.mono.after(PROBE_SUSPECT)));
        }
    }

    fn verify_interval(&self, now: Now) -> Duration {
        if now.mono.since(self.started) < JOINING { VERIFY_JOINING } else { VERIFY_STEADY }
    }

    /// Runs a timer's task and returns its next interval.
    fn tick(&mut self, timer: Timer, now: Now) -> Duration {
        let every = self.intervals();
        match timer {
            Timer::Exchange | Timer::Refresh | Timer::Sync | Timer::Persist | Timer::Heal
                if self.passive =>
            {
                SKIPPED
            }
            Timer::Exchange => {
                self.exchange(now);
                every.exchange
            }
            Timer::Probe => {
                self.probe(every.stale, now);
                every.probe
            }
            Timer::Refresh => {
                self.refresh(now);
                if self.config.proximity {
                    self.sample(now);
                }
                if self.fill_rounds > 0 { Duration::from_secs(1) } else { every.refresh }
            }
            Timer::Sync => {
                self.sync(now);
                every.sync
            }
            Timer::Verify => {
                self.verify_one(now);
                self.verify_interval(now)
            }
            Timer::Republish => {
                self.republish(now);
                self.config.republish
            }
            Timer::Sweep => {
                self.values.sweep(now);
                self.own.retain(|(_, v)| v.is_current(now));
                self.config.sweep
            }
            Timer::Persist => {
                self.persist();
                PERSIST_INTERVAL
            }
            Timer::Heal => {
                self.probe_evicted(now);
                PARTITION_PROBE_INTERVAL.max(every.exchange)
            }
        }
    }

    /// Starts the timers and looks up the local ID through the seeds.
    pub(super) fn join(&mut self, id: CommandId, seeds: Vec<Contact<P>>, now: Now) {
        for timer in TIMERS {
            let interval = match timer {
                Timer::Exchange => Duration::from_secs(4),
                Timer::Probe => self.intervals().probe,
                Timer::Refresh => Duration::from_secs(1),
                Timer::Sync => self.intervals().sync,
                Timer::Verify => VERIFY_JOINING,
                Timer::Republish => self.config.republish,
                Timer::Sweep => self.config.sweep,
                Timer::Persist => PERSIST_INTERVAL,
                Timer::Heal => PARTITION_PROBE_INTERVAL,
            };
            // Rejoining must not postpone running timers.
            let at = now.mono.after(self.jittered(interval)).min(self.timers.0[timer as usize]);
            self.timers.set(timer, at);
        }
        self.fill_rounds = FILL_ROUNDS_MAX;
        self.start(Some(id), Goal::Join, self.me.id, seeds, Class::Maintenance, now);
    }

    pub(super) fn on_joined(&mut self, id: Option<CommandId>, report: Report) {
        let rounds = 2 * (self.table.deepest_bucket() as u32 + 1);
        self.fill_rounds = self.fill_rounds.min(rounds.max(FILL_ROUNDS_MIN));
        let contacts = self.table.len();
        if let Some(id) = id {
            self.finish(id, Outcome::Joined { contacts }, report);
        }
        self.persist();
    }

    /// Saves the contacts whenever the table doubles. Otherwise an early node that crashed before
    /// the next periodic save would restart with almost none.
    pub(super) fn persist_growth(&mut self) {
        if self.handed_out < PERSIST_MAX && self.table.len() >= 2 * self.handed_out {
            self.persist();
        }
    }

    fn persist(&mut self) {
        let mut entries: Vec<_> = self.table.entries().iter().filter(|e| e.failures == 0).collect();
        entries.sort_by_key(|e| e.since);
        let contacts: Vec<_> =
            entries.iter().take(PERSIST_MAX).map(|e| e.contact.clone()).collect();
        self.handed_out = contacts.len();
        if !contacts.is_empty() {
            self.outputs.push_back(DhtOutput::Persist { contacts });
        }
    }

    // ---- leafset exchange

    fn exchange(&mut self, now: Now) {
        self.estimates.observe(self.table.len(), now.mono);
        self.expire_suspicions(now);
        self.sample_own_size();
        self.follow_growth(now);
        self.maintain_cluster(now);

        let siblings: Vec<_> = self.table.siblings().map(|entry| entry.contact.clone()).collect();
        let Some(partner) = self.partner(&siblings) else { return };
        let body = self.exchange_body(&siblings, FRESH_MAX);
        self.stats.exchanges += 1;
        self.ask(partner.clone(), body, Purpose::Exchange, now);

        // The siblings that have been quiet for longest are the most likely to have died.
        let mut quiet: Vec<_> = self
            .table
            .siblings()
            .filter(|entry| entry.contact.id != partner.id)
            .map(|entry| (entry.heard, entry.contact.clone()))
            .collect();
        quiet.sort_by_key(|(heard, _)| *heard);
        for spare in self.table.spare_siblings() {
            self.queue_verification(&spare);
        }
        let recent = self.intervals().exchange;
        for (heard, contact) in quiet.into_iter().take(self.probed_per_exchange()) {
            if now.mono.since(heard) > recent {
                self.queue_verification(&contact);
            }
        }
    }

    /// Returns how many siblings to probe per exchange. Cluster members share results, so each
    /// probes fewer as the cluster grows, keeping the rate per member constant.
    fn probed_per_exchange(&self) -> usize {
        let most = self.config.k.div_ceil(SIBLINGS_SHARE);
        self.sharing_members()
            .map_or(most, |members| (most * self.config.k).div_ceil(members).max(1))
    }

    /// Picks an exchange partner: a random sibling or, half the time, a node from the bucket where
    /// the leafset ends. Errors occur at that edge, and nodes in that bucket know it best.
    fn partner(&mut self, siblings: &[Contact<P>]) -> Option<Contact<P>> {
        if let Some(partner) = self.sibling_partner() {
            return Some(partner);
        }
        let edge = self.table.bucket(self.table.bucket_of(&siblings.last()?.id));
        let beyond: Vec<_> = edge.filter(|at| self.table.entries()[*at].failures == 0).collect();
        if self.below(2) == 0 && !beyond.is_empty() {
            let at = beyond[self.below(beyond.len())];
            return Some(self.table.entries()[at].contact.clone());
        }
        siblings.get(self.below(siblings.len())).cloned()
    }

    pub(super) fn exchange_body(
        &mut self,
        siblings: &[Contact<P>],
        fresh_max: usize,
    ) -> Body<P, V::Wire> {
        let known = siblings.iter().take(KNOWN_MAX).map(|c| id_prefix(&c.id)).collect();
        let is_fresh = |c: &&Contact<P>| fresh_max > FRESH_MAX || self.fresh.contains(&c.id);
        let fresh = siblings.iter().filter(is_fresh).take(fresh_max).cloned().collect();
        Body::Exchange { known, fresh, session_s: self.session_s(), leaf: self.leaf() }
    }

    fn sample_own_size(&mut self) {
        let last = self.table.siblings().enumerate().last();
        let sample =
            last.map(|(i, e)| (i + 1, Distance::between(&self.me.id, &e.contact.id).share()));
        if let Some((rank, share)) = sample {
            self.estimates.sample_size(rank, share);
        }
    }

    /// Probes the siblings that a peer reports as dead.
    pub(super) fn probe_suspected(&mut self, suspected: &[u64]) {
        let listed: Vec<_> = self
            .table
            .siblings()
            .filter(|e| suspected.contains(&id_prefix(&e.contact.id)))
            .map(|e| e.contact.clone())
            .collect();
        for contact in listed {
            self.queue_verification(&contact);
        }
    }

    /// Announces a new sibling in the next exchanges and offers it the values it should store.
    pub(super) fn on_new_sibling(&mut self, contact: &Contact<P>, now: Now) {
        if self.fresh.len() == FRESH_MAX {
            self.fresh.pop_front();
        }
        self.fresh.push_back(contact.id);
        let mine = self.offers_for(contact, true, now.mono);
        self.offer(contact, mine, now);
    }

    /// Treats a contact's new run as a death and an arrival. An agent keeps its ID when its host is
    /// replaced, but not its replicas, and it is often back before a probe has missed it. A fleet
    /// on spot instances would look calm while it lost every copy of a value.
    /// Test: `a_value_outlives_a_restart_of_every_replica`.
    pub(super) fn notice_restart(&mut self, contact: &Contact<P>, now: Now) {
        let known = self.table.entry(&contact.id);
        if known.is_none_or(|known| known.contact.place.is_same_run(&contact.place)) {
            return;
        }
        self.table.relocate(contact);
        self.count_death(&contact.id, now);
        if self.table.is_sibling(&contact.id) {
            self.on_new_sibling(contact, now);
        }
    }

    fn count_death(&mut self, peer: &NodeId, now: Now) {
        self.estimates.on_death(peer);
        if let Some(topology) = &mut self.topology {
            topology.forget(id_prefix(peer));
        }
        // These timers were set for the churn that was known then.
        let every = self.intervals();
        for (timer, interval) in [(Timer::Exchange, every.exchange), (Timer::Sync, every.sync)] {
            let at = self.timers.0[timer as usize];
            if at < Mono::MAX {
                self.timers.set(timer, at.min(now.mono.after(interval)));
            }
        }
    }

    // ---- probes

    /// Evicts dead contacts, then pings suspects and the stalest entry.
    fn probe(&mut self, stale: Duration, now: Now) {
        self.evict_dead(now);

        // More suspects are listed than pinged, because a bucket takes only one ping at a time.
        let suspects: Vec<_> = self
            .table
            .entries()
            .iter()
            .filter(|entry| entry.failures > 0)
            .map(|entry| entry.contact.clone())
            .take(4 * SUSPECTS_PER_TICK)
            .collect();
        let mut left = SUSPECTS_PER_TICK;
        for contact in suspects {
            if left > 0 && self.ping(contact, Purpose::Probe, now) {
                left -= 1;
            }
        }

        if self.passive {
            return;
        }

        // The exchange already monitors cluster members.
        let members = self.sharing_members().unwrap_or(0);
        let stalest = self.table.entries()[members..].iter().min_by_key(|entry| entry.heard);
        let stalest = stalest
            .filter(|entry| now.mono.since(entry.heard) > stale)
            .map(|entry| entry.contact.clone());
        if let Some(contact) = stalest {
            self.ping(contact, Purpose::Probe, now);
        }
    }

    fn evict_dead(&mut self, now: Now) {
        for id in self.table.dead() {
            if let Some(contact) = self.table.evict(&id) {
                self.remember_evicted(contact);
            }
            self.count_death(&id, now);
            self.stats.evicted += 1;
            self.suspect(&id, now);
            let bucket = self.table.bucket_of(&id);
            let spare = self.table.spares_of(bucket).next().cloned();
            if let Some(spare) = spare {
                self.queue_verification(&spare);
            }
        }
    }

    /// Sends a ping. Returns `false` if its bucket already has one in flight.
    pub(super) fn ping(&mut self, contact: Contact<P>, purpose: Purpose, now: Now) -> bool {
        let bucket = self.table.bucket_of(&contact.id);
        let busy = self.requests.pings().any(|f| self.table.bucket_of(&f.to.id) == bucket);
        !busy && self.ask(contact, Body::Ping, purpose, now)
    }

    fn verify_one(&mut self, now: Now) {
        for _ in 0..self.verify.len().min(8) {
            let Some(contact) = self.verify.pop_front() else { return };
            let known = self.table.entry(&contact.id).is_some();
            if !known && !self.table.has_room_for(&contact) {
                self.table.add_spare(&contact, None);
                continue;
            }
            if self.ping(contact.clone(), Purpose::Verify, now) {
                return;
            }
            self.verify.push_back(contact);
        }
    }

    // ---- refresh

    /// Queries the closest contact for a random ID in one bucket.
    fn refresh(&mut self, now: Now) {
        // One timeout must not isolate a new node until the next probe, up to 100 s later.
        let joining = now.mono.since(self.started) < JOINING;
        if joining && !self.table.is_empty() && self.table.siblings().next().is_none() {
            let at = self.below(self.table.len());
            let suspect = self.table.entries()[at].contact.clone();
            return self.queue_verification(&suspect);
        }

        self.fill_rounds = self.fill_rounds.saturating_sub(1);
        let buckets = self.table.deepest_bucket() + 1;
        // The search starts at a random bucket, so that ties do not always go to the same one. The
        // deepest buckets count as full, because few nodes exist that could fill them.
        let first = self.below(buckets);
        let emptiest = (0..buckets).map(|i| (first + i) % buckets).min_by_key(|b| {
            let len = self.table.bucket(*b).len();
            if *b + 5 > buckets { self.config.k } else { len }
        });
        let bucket = match self.fill_rounds {
            0 => first,
            // In a small network, the nodes outside the leafset are all in the farthest bucket.
            round if round % 2 == 1 && self.size() < 2.0 * self.config.k as f64 => 0,
            _ => emptiest.unwrap_or(first),
        };

        self.queue_spares(bucket);
        let target = self.random_in_bucket(bucket);
        if let Some(to) = self.table.closest(&target, 1, None).pop() {
            self.ask(to, Body::FindNode { target }, Purpose::Refresh, now);
        }
    }

    fn queue_spares(&mut self, bucket: usize) {
        let room = self.config.k.saturating_sub(self.table.bucket(bucket).len());
        let spares: Vec<_> = self.table.spares_of(bucket).take(room).cloned().collect();
        for spare in spares {
            self.queue_verification(&spare);
        }
    }

    pub(super) fn random_in_bucket(&mut self, bucket: usize) -> NodeId {
        let mut random = [0; 32];
        self.rng.fill_bytes(&mut random);
        let mut id = flip_bit(&self.me.id, bucket);
        for bit in bucket + 1..256 {
            let mask = 0x80 >> (bit % 8);
            id.0[bit / 8] = (id.0[bit / 8] & !mask) | (random[bit / 8] & mask);
        }
        id
    }

    // ---- values

    /// Returns the best estimate of the network size.
    pub(super) fn size(&self) -> f64 {
        let known = self.table.len() as f64 + 1.0;
        self.estimates.size().unwrap_or(known).max(known)
    }

    /// Returns that, or more if a full leafset says so. The estimate is a median, which a calm
    /// network's rare exchanges would take many minutes to move after a sudden growth.
    fn latest_size(&self) -> f64 {
        let edge = self.table.siblings().nth(self.config.k.saturating_sub(1));
        let share = edge.map(|edge| Distance::between(&self.me.id, &edge.contact.id).share());
        let size = share.and_then(|share| Estimates::size_at(self.config.k, share));
        self.size().max(size.unwrap_or(0.0))
    }

    /// Republishes after fourfold growth, because other nodes are now closest to the key and values
    /// are only handed over between siblings.
    fn follow_growth(&mut self, now: Now) {
        if !self.own.is_empty() && self.latest_size() >= GROWTH * self.size_at_publish {
            self.timers.set(Timer::Republish, now.mono);
        }
    }

    /// Republishes this node's values. Also republishes a replica if this node is the closest to it
    /// and it has not been refreshed for a whole interval.
    fn republish(&mut self, now: Now) {
        self.size_at_publish = self.latest_size();
        for (slot, value) in self.own.clone() {
            self.put(None, slot, value, Class::Maintenance, now);
        }
        let interval = self.config.republish;
        let forgotten: Vec<_> = self
            .values
            .iter()
            .filter(|(_, h)| now.mono.since(h.refreshed) >= interval)
            .filter(|(slot, _)| self.table.count_closer(&slot.key, &self.me.id, 1) == 0)
            .map(|(slot, h)| (*slot, h.value.clone()))
            .take(OFFER_MAX)
            .collect();
        for (slot, value) in forgotten {
            self.put(None, slot, value, Class::Maintenance, now);
        }
    }

    // ---- reactive recovery, for comparison

    /// Evicts at once, looks for a replacement and pushes the whole leafset to every sibling.
    pub(super) fn react(&mut self, peer: &NodeId, now: Now) {
        let bucket = self.table.bucket_of(peer);
        self.table.evict(peer);
        self.estimates.on_death(peer);
        self.stats.evicted += 1;
        let target = self.random_in_bucket(bucket);
        self.start(None, Goal::Fill, target, Vec::new(), Class::Maintenance, now);
        let siblings: Vec<_> = self.table.siblings().map(|e| e.contact.clone()).collect();
        let body = self.exchange_body(&siblings, K_MAX);
        for sibling in &siblings {
            self.ask(sibling.clone(), body.clone(), Purpose::Exchange, now);
        }
    }
}
