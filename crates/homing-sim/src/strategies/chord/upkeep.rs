//! Periodic upkeep: stabilisation, fingers, the predecessor, copies of records, republishing.

use homing_dht::contact::id_prefix;
use homing_dht::{Class, Value};
use homing_types::Now;

use super::lookup::Purpose;
use super::message::{Body, Message};
use super::ring::{Peer, between};
use super::{Chord, FINGERS, REPUBLISH, REPUBLISH_FIRST, RequestKind};
use crate::dht::value::Token;

/// Rounds between full replications to all successors.
const COPY_ROUNDS: u32 = 10;

impl Chord {
    pub(super) fn upkeep(&mut self, now: Now) {
        self.records.retain(|_, record| record.is_current(now));
        match self.successors.first().copied() {
            Some(first) => {
                self.request(now, first, RequestKind::Links, Class::Maintenance, Body::AskLinks);
            }
            None => self.rejoin(now),
        }
        if let Some(before) = self.predecessor {
            self.request(now, before, RequestKind::Predecessor, Class::Maintenance, Body::Ping);
        }
        self.refresh_finger(now);
        self.republish(now);
    }

    /// Rejoins the ring through a seed or any known node.
    fn rejoin(&mut self, now: Now) {
        let known = self.fingers.iter().flatten().copied().chain(self.predecessor);
        self.seeds.splice(0..0, known.take(4));
        self.seeds.truncate(8);
        let underway = !self.lookups.is_empty();
        if !self.seeds.is_empty() && !underway {
            self.begin(now, Purpose::Join, None, self.me.at.wrapping_add(1));
        }
    }

    fn refresh_finger(&mut self, now: Now) {
        let Some(first) = self.successors.first() else { return };
        // Skip fingers that would point to the successor.
        let gap = first.at.wrapping_sub(self.me.at).max(1);
        let lowest = gap.ilog2() as usize;
        if self.next_finger <= lowest || self.next_finger >= FINGERS {
            self.next_finger = FINGERS;
        }
        self.next_finger -= 1;
        let i = self.next_finger.max(lowest);
        self.begin(now, Purpose::Finger(i), None, self.me.at.wrapping_add(1 << i));
    }

    /// Republishes the record, more often at first because the ring may still be forming.
    fn republish(&mut self, now: Now) {
        let Some((record, stored)) = self.own else { return };
        let interval = stored.since(self.born).clamp(REPUBLISH_FIRST, REPUBLISH);
        if now.mono.since(stored) >= interval {
            self.own = Some((record, now.mono));
            self.begin(now, Purpose::Put(record), None, id_prefix(&record.signer()));
        }
    }

    pub(super) fn notify(&mut self, peer: Peer) {
        let id = self.number();
        self.send(peer, Class::Maintenance, Message { id, body: Body::Notify });
    }

    /// Handles a node that claims to be the predecessor.
    pub(super) fn on_notify(&mut self, now: Now, from: Peer) {
        let nearer = self
            .predecessor
            .is_none_or(|p| from.handle != p.handle && between(from.at, p.at, self.me.at));
        if self.successors.is_empty() && from.handle != self.me.handle {
            self.successors.push(from);
        }
        if nearer && from.handle != self.me.handle {
            self.predecessor = Some(from);
            // Hand over the records that it is now responsible for.
            let theirs = |t: &&Token| !between(id_prefix(&t.signer()), from.at, self.me.at);
            let records: Vec<Token> = self.records.values().filter(theirs).copied().collect();
            self.copy_to(now, from, &records);
        }
    }

    fn copy_to(&mut self, now: Now, to: Peer, records: &[Token]) {
        for record in records {
            let body = Body::Store { record: *record };
            self.request(now, to, RequestKind::Predecessor, Class::Maintenance, body);
        }
    }

    /// Updates the successor list from the successor's neighbours.
    pub(super) fn on_links(
        &mut self,
        now: Now,
        from: Peer,
        predecessor: Option<Peer>,
        theirs: &[Peer],
    ) {
        let me = self.me;
        let mut list = vec![from];
        let nearer =
            |p: &Peer| p.handle != me.handle && p.at != from.at && between(p.at, me.at, from.at);
        if let Some(p) = predecessor.filter(nearer) {
            list.insert(0, p);
            // Follow up immediately. At one step per interval, a burst of joins takes minutes to settle.
            self.request(now, p, RequestKind::Links, Class::Maintenance, Body::AskLinks);
        }

        list.extend(theirs.iter().filter(|p| p.handle != me.handle && p.handle != from.handle));
        list.truncate(self.k);

        let is_new = |p: &Peer| !self.successors.iter().any(|s| s.handle == p.handle);
        let fresh: Vec<Peer> = list.iter().copied().filter(is_new).collect();
        self.successors = list;
        if let Some(first) = self.successors.first().copied() {
            self.notify(first);
        }

        // Replicate to new successors immediately and to all of them periodically.
        let Some(before) = self.predecessor else { return };
        let ours = |t: &&Token| between(id_prefix(&t.signer()), before.at, me.at);
        let records: Vec<Token> = self.records.values().filter(ours).copied().collect();
        self.rounds += 1;
        let whole = self.rounds.is_multiple_of(COPY_ROUNDS);
        let targets = if whole { self.successors.clone() } else { fresh };
        for peer in targets {
            self.copy_to(now, peer, &records);
        }
    }
}
