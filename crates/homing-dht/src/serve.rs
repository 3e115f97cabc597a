//! Serves requests. Handlers never send requests themselves; they queue contacts for verification.

use homing_types::{InvalidValue, NodeId, Now, Wall};

use super::contact::{Contact, Distance, Locator, id_prefix};
use super::io::Class;
use super::limits::{
    CACHE_LIFE_MAX, CACHE_LIFE_MIN, FRESH_MAX, GROUP_PER_QUEUE, K_MAX, KNOWN_MAX, OFFER_MAX,
    VALUES_PER_ANSWER_MAX, VERIFY_QUEUE_MAX, contact_bytes_max,
};
use super::message::{Body, Message, Verdict};
use super::table::Entry;
use super::value::{Slot, Value};
use super::wire::contact_len;
use super::{Dht, Recovery};
use crate::cluster::Leaf;

impl<P: Locator, V: Value> Dht<P, V> {
    pub(super) fn on_request(&mut self, from: Contact<P>, message: Message<P, V::Wire>, now: Now) {
        self.observe_sender(&from, message.server, now);
        let (id, body) = (message.id, message.body);

        // A refusal is answered too, so that the sender need not wait for its timeout.
        let storing = matches!(body, Body::Store { .. });
        let granted = match storing {
            true => self.rates.store(&from.id, now.mono),
            false => self.rates.question(&from.id, now.mono),
        };
        if !granted || (!self.server && !matches!(body, Body::Ping)) {
            self.stats.shed += 1;
            return self.send_one_way(from, id, Body::Busy, Class::Maintenance);
        }

        let answer = match body {
            Body::Ping => Body::Pong,
            Body::FindNode { target } => Body::Nodes { contacts: self.near(&target, &from.id) },
            Body::FindValue { slot } => Body::Values {
                values: self.find_here(&slot, now),
                contacts: self.near(&slot.key, &from.id),
            },
            Body::Store { slot, value } => {
                Body::Stored { verdict: self.store(slot, &value, from.id, now) }
            }
            Body::Exchange { known, fresh, session_s, leaf } => {
                // Only a verified contact may influence the estimates and the cluster.
                if self.table.entry(&from.id).is_some() {
                    self.estimates.on_report(from.id, session_s);
                    self.on_leaf(&from, leaf, now);
                }
                self.compare_siblings(&from, &known, fresh, leaf, now)
            }
            Body::Offer { digests } => {
                let digests = &digests[..digests.len().min(OFFER_MAX)];
                Body::Wanted { digests: self.values.missing(digests, now.mono) }
            }
            Body::Leaving => return self.on_leaving(&from.id),
            _ => return,
        };

        self.send_one_way(from, id, answer, Class::Maintenance);
    }

    /// Marks a known sender as alive, or queues an unknown one for verification if it would fit.
    fn observe_sender(&mut self, from: &Contact<P>, server: bool, now: Now) {
        if !server {
            return;
        }
        if let Some(entry) = self.table.entry_mut(&from.id) {
            (entry.heard, entry.failures) = (now.mono, 0);
            entry.contact.place = from.place.clone();
        } else if self.table.has_room_for(from) {
            self.queue_verification(from);
        } else {
            self.table.add_spare(from, None);
        }
    }

    /// Queues a ping; the timer sends it.
    pub(super) fn queue_verification(&mut self, contact: &Contact<P>) {
        let queued = self.verify.iter().any(|c| c.id == contact.id)
            || self.requests.to(&contact.id).next().is_some();
        if !queued && !self.exceeds_queue_limit(contact) && self.verify.len() < VERIFY_QUEUE_MAX {
            self.verify.push_back(contact.clone());
        }
    }

    /// Returns whether the contact's subnet has too many pending pings; see [`GROUP_PER_QUEUE`].
    fn exceeds_queue_limit(&self, contact: &Contact<P>) -> bool {
        let Some(group) = contact.place.group().filter(|_| self.config.ip_caps) else {
            return false;
        };
        let same = |c: &Contact<P>| c.place.group() == Some(group);
        let waiting = self.verify.iter().filter(|c| same(c)).count();
        let pending = waiting + self.requests.pings().filter(|f| same(&f.to)).count();
        let verified = || self.table.same_subnet(contact, 0..self.table.len());
        pending
            .checked_sub(GROUP_PER_QUEUE)
            .is_some_and(|n| n >= verified().min(VERIFY_QUEUE_MAX / 2))
    }

    /// Marks a known contact as suspect when it announces that it is leaving.
    fn on_leaving(&mut self, from: &NodeId) {
        match self.table.entry_mut(from) {
            Some(entry) => entry.failures = entry.failures.max(1),
            None => self.stats.unsolicited += 1,
        }
    }

    /// Returns up to k closest contacts, as many as fit in a response.
    fn near(&self, target: &NodeId, asker: &NodeId) -> Vec<Contact<P>> {
        self.fitting(self.table.closest(target, self.config.k, Some(asker)))
    }

    /// Truncates a list to fit in one reply.
    fn fitting(&self, mut contacts: Vec<Contact<P>>) -> Vec<Contact<P>> {
        let mut left = contact_bytes_max(self.config.k);
        let room = |c: &Contact<P>| {
            let len = contact_len(c);
            left = left.checked_sub(len)?;
            Some(len)
        };
        let fitting = contacts.iter().map_while(room).count();
        contacts.truncate(fitting);
        contacts
    }

    fn find_here(&self, slot: &Slot, now: Now) -> Vec<V::Wire> {
        let own =
            self.own.iter().filter(|(_, v)| v.fits(slot) && v.is_current(now)).map(|(_, v)| v);
        let mut found: Vec<&V> = Vec::new();
        for value in self.values.find(slot, now).chain(own) {
            if !found.iter().any(|f| f.signer() == value.signer()) {
                found.push(value);
            }
        }
        found.into_iter().take(VALUES_PER_ANSWER_MAX).map(Value::wire).collect()
    }

    /// Returns the locally stored values for a slot.
    pub(super) fn held_here(&self, slot: &Slot, now: Now) -> Vec<V> {
        let own =
            self.own.iter().filter(|(_, v)| v.fits(slot) && v.is_current(now)).map(|(_, v)| v);
        self.values.find(slot, now).chain(own).cloned().collect()
    }

    /// Verifies and stores a value; its lifetime depends on our distance to it.
    pub(super) fn store(&mut self, slot: Slot, wire: &V::Wire, by: NodeId, now: Now) -> Verdict {
        if !self.rates.verify(now.mono) {
            self.stats.shed += 1;
            return Verdict::Full;
        }
        let value = match self.verify_value(wire, &slot, now) {
            Ok(value) => value,
            Err(_) => return Verdict::Refused,
        };
        let Some(until) = self.local_expiry(&slot, now) else { return Verdict::Full };
        let verdict = self.values.put(slot, value, by, until, now);
        self.stats.shed += u64::from(verdict == Verdict::Full);
        verdict
    }

    /// Verifies a value received from the network and checks that it belongs in `slot`.
    pub(super) fn verify_value(
        &mut self,
        wire: &V::Wire,
        slot: &Slot,
        now: Now,
    ) -> Result<V, InvalidValue> {
        let verified = V::verify(wire, now);
        let fitting =
            verified.and_then(|v| if v.fits(slot) { Ok(v) } else { Err(InvalidValue::Forged) });
        self.stats.unverified += u64::from(fitting.is_err());
        fitting
    }

    /// Returns when a copy expires here. Outside the 2k closest nodes it is only cached, for a time
    /// that shrinks with distance (Kademlia §2.3).
    fn local_expiry(&self, slot: &Slot, now: Now) -> Option<Wall> {
        let replicas = 2 * self.config.k;
        if self.table.count_closer(&slot.key, &self.me.id, replicas) < replicas {
            return Some(now.wall.after(self.config.expiry));
        }
        let share = Distance::between(&self.me.id, &slot.key).share();
        let between = (self.estimates.size().unwrap_or(0.0) * share).max(replicas as f64);
        let life = CACHE_LIFE_MAX.mul_f64(self.config.k as f64 / between);
        (life >= CACHE_LIFE_MIN).then(|| now.wall.after(life))
    }

    /// Answers a leafset exchange.
    fn compare_siblings(
        &mut self,
        from: &Contact<P>,
        known: &[u64],
        fresh: Vec<Contact<P>>,
        leaf: Option<Leaf>,
        now: Now,
    ) -> Body<P, V::Wire> {
        let trusted = self.table.entry(&from.id).is_some();
        let limit = if self.config.recovery == Recovery::Reactive { K_MAX } else { FRESH_MAX };
        for contact in fresh.into_iter().take(limit) {
            self.on_referral(&contact);
        }
        let known = &known[..known.len().min(KNOWN_MAX)];
        let contacts = self.missing_from(&from.id, known, leaf);
        if trusted {
            contacts.iter().for_each(|c| self.recheck_omitted(c, now));
        }
        let suspected = known.iter().filter(|p| self.is_doubtful(**p)).copied().collect();
        Body::Siblings { contacts, suspected, session_s: self.session_s(), leaf: self.leaf() }
    }

    /// Returns nodes missing from the requester's leafset. Listed nodes are excluded before
    /// truncating to k, or they would fill the response.
    fn missing_from(&self, asker: &NodeId, known: &[u64], leaf: Option<Leaf>) -> Vec<Contact<P>> {
        let distance = |prefix: u64| prefix ^ id_prefix(asker);
        let whole = known.len() >= self.config.k;
        let reach = known.iter().map(|p| distance(*p)).max().filter(|_| whole).unwrap_or(u64::MAX);
        let reach = reach.max(Self::reach_of(leaf));
        let mut lacking = Vec::new();
        self.table.visit_closest(asker, |e| {
            let prefix = id_prefix(&e.contact.id);
            if distance(prefix) >= reach {
                return false;
            }
            let skip = known.contains(&prefix) || e.contact.id == *asker || e.failures > 0;
            if !skip {
                lacking.push(e.contact.clone());
            }
            lacking.len() < self.config.k
        });
        self.fitting(lacking)
    }

    /// Pings a node that a sibling omitted, so that the responder also learns about failures.
    fn recheck_omitted(&mut self, contact: &Contact<P>, now: Now) {
        let recent = self.intervals().exchange;
        let quiet = |e: &Entry<P>| now.mono.since(e.heard) > recent;
        if self.table.is_sibling(&contact.id) && self.table.entry(&contact.id).is_some_and(quiet) {
            self.queue_verification(contact);
        }
    }

    fn is_doubtful(&self, prefix: u64) -> bool {
        self.is_suspected(prefix)
            || self
                .table
                .entries()
                .iter()
                .any(|e| e.failures > 0 && id_prefix(&e.contact.id) == prefix)
    }

    pub(super) fn session_s(&self) -> u32 {
        u32::try_from(self.estimates.own_session().as_secs()).unwrap_or(u32::MAX)
    }

    /// Queues a referred contact for verification if it would fit, or keeps it as a spare.
    pub(super) fn on_referral(&mut self, contact: &Contact<P>) {
        if self.table.entry(&contact.id).is_some() || self.is_suspected(id_prefix(&contact.id)) {
            return;
        }
        if self.table.has_room_for(contact) {
            self.queue_verification(contact);
        } else {
            let replace = self.below(4 * super::limits::SPARES_PER_BUCKET);
            self.table.add_spare(contact, Some(replace));
        }
    }
}
