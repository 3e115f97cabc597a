//! The broadcast tree: pushes on eager links and announces on lazy ones.
//!
//! A new record makes its link eager, and a duplicate makes it lazy at both ends (Plumtree, SRDS
//! 2007 §3.4). Unlike in Plumtree, only some duplicates prune; otherwise concurrent records would
//! cut a cycle at different points and the tree would never settle. An unacknowledged record is
//! resent once and then announced with backoff, so a loss costs half a second instead of a round.

use homing_types::limits::RECORDS_PER_MESSAGE_MAX;
use homing_types::{Mono, NodeId, Now};
use rand_core::Rng;

use super::Gossip;
use super::accept::Reception;
use super::announcements::{Announcement, DueBatch};
use super::limits::{
    BULK_MIN, HAVE_DELAY, HAVES_MAX, ITEMS_MAX, PRUNE_PART, PRUNE_SETTLES, SERVE_QUEUE_MAX, SETTLED,
};
use super::message::{Item, Message, RecordInTransit};
use super::peer::Peer;
use super::value::{Value, announced, prefix};
use super::wire::carried_len;

impl<W> Peer<W> {
    pub(super) fn announce(&mut self, prefix: u64, announcement: Announcement) {
        self.have_at = Some(self.have_at.unwrap_or(Mono::MAX).min(announcement.due));
        self.have.put(prefix, announcement);
    }

    /// Announces records that reconciliation found missing. A large batch triggers another round.
    pub(super) fn offer(&mut self, due: Mono, prefixes: Vec<u64>) {
        let most = if prefixes.len() < BULK_MIN { HAVES_MAX } else { 1 };
        for prefix in prefixes {
            self.announce(prefix, Announcement { due, made: 0, most, sync: true, pushed: None });
        }
    }

    /// Queues one acknowledgement, so that the peer does not retransmit.
    pub(super) fn acknowledge(&mut self, now: Mono, prefix: u64) {
        let due = now.after(HAVE_DELAY);
        self.announce(prefix, Announcement { due, made: 0, most: 1, sync: false, pushed: None });
    }

    /// Takes the due announcements and all unsent ones.
    fn take_due(&mut self, now: Mono) -> DueBatch {
        let due = self.have.take_due(now, self.returns.timeout());
        self.have_at = self.have.next_due();
        if !due.resend.is_empty() {
            self.returns.missed();
        }
        due
    }
}

impl<V: Value> Gossip<V> {
    /// Forwards a record to all peers and acknowledges it to `from`. A reconciled record (`sync`)
    /// is pushed only over established links.
    pub(super) fn spread(
        &mut self,
        now: Now,
        value: &V,
        hops: u8,
        from: Option<NodeId>,
        sync: bool,
    ) {
        let place = prefix(&value.signer());
        let carried = RecordInTransit { hops: hops.saturating_add(1), wire: value.wire() };
        let len = carried_len::<V>(&carried);
        let offenders = &self.offenders;

        for (id, peer) in &mut self.peers {
            let muted = offenders.get(id).is_some_and(|offence| offence.muted_until > now.mono);
            if muted {
                continue;
            }
            if Some(*id) == from {
                peer.acknowledge(now.mono, place);
                self.peers_at = self.peers_at.min(peer.next_due());
                continue;
            }

            // A young link gets reconciled records from its own first reconciliation.
            let settled = now.mono.since(peer.since) >= SETTLED;
            let eager = peer.eager && (settled || !sync);

            // The bytes are checked first, so that a push that cannot go costs neither budget.
            let budget = &mut peer.budget;
            let pushed = eager
                && budget.bytes_out.available(now.mono) >= len
                && budget.pushes_out.take(now.mono)
                && budget.bytes_out.take_many(now.mono, len);
            if pushed {
                peer.pushing.push(carried.clone());
                self.unflushed = true;
                self.stats.pushed += 1;
            }

            // A pushed record is followed up if it is not acknowledged in time. Any other is
            // announced, so that the peer can pull it.
            let wait = if pushed { peer.returns.timeout() } else { HAVE_DELAY };
            let due = now.mono.after(wait);
            let (most, pushed) = (HAVES_MAX, pushed.then_some(now.mono));
            peer.announce(place, Announcement { due, made: 0, most, sync, pushed });
            self.peers_at = self.peers_at.min(peer.next_due());
        }
    }

    /// Announces local values outside the horizon, which reconciliation does not cover.
    pub(super) fn announce_outside_horizon(&mut self, now: Now, peer: &NodeId) {
        let uncovered = self.table.local().filter(|(id, _)| !self.table.covers(prefix(id)));
        let uncovered: Vec<u64> = uncovered.map(|(id, _)| prefix(id)).take(ITEMS_MAX).collect();
        let Some(peer) = self.peers.get_mut(peer) else { return };
        peer.offer(now.mono.after(HAVE_DELAY), uncovered);
    }

    pub(super) fn on_push(&mut self, now: Now, from: NodeId, list: Vec<RecordInTransit<V::Wire>>) {
        let (mut fresh, mut again) = (0, 0);
        for carried in list {
            match self.on_record(now, from, carried) {
                Reception::Fresh => fresh += 1,
                Reception::Again => again += 1,
                Reception::Refused => {}
            }
        }
        let others = self.peers.iter().any(|(id, p)| *id != from && p.eager);
        let drawn = again > 0 && self.rng.next_u32().is_multiple_of(PRUNE_PART);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let in_flight = peer.pruned.is_some_and(|at| now.mono.since(at) < PRUNE_SETTLES);
        if fresh > 0 && fresh >= again {
            // A push that crossed our prune must not undo it.
            peer.eager |= !in_flight;
        } else if again > 0 && others && !in_flight && (drawn || !peer.eager) {
            // If the link is already lazy here, the peer has missed the prune.
            (peer.prune, peer.pruned) = (true, Some(now.mono));
            self.unflushed = true;
            self.stats.prunes += u64::from(peer.eager);
            peer.eager = false;
        }
    }

    /// Sends the pushes batched during one input.
    pub(super) fn flush_pushes(&mut self) {
        if !std::mem::take(&mut self.unflushed) {
            return;
        }
        let mut messages = Vec::new();
        for (id, peer) in &mut self.peers {
            if std::mem::take(&mut peer.prune) {
                messages.push((*id, Message::Prune));
            }
            let mut rest = std::mem::take(&mut peer.pushing);
            while !rest.is_empty() {
                let tail = rest.split_off(rest.len().min(RECORDS_PER_MESSAGE_MAX));
                messages.push((*id, Message::Push(std::mem::replace(&mut rest, tail))));
            }
        }
        messages.into_iter().for_each(|(to, message)| self.send(to, message));
    }

    /// Sends announcements that are due.
    pub(super) fn flush_haves(&mut self, now: Now) {
        let is_due = |p: &Peer<V::Wire>| p.have_at.is_some_and(|at| at <= now.mono);
        let due: Vec<NodeId> =
            self.peers.iter().filter(|(_, p)| is_due(p)).map(|(id, _)| *id).collect();
        for id in due {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            let due = peer.take_due(now.mono);
            self.resend(now, id, due.resend);
            for (sync, prefixes) in [false, true].into_iter().zip(due.announce) {
                let items = prefixes.iter().filter_map(|place| self.item(now, *place)).collect();
                self.send_have(now, id, sync, items);
            }
        }
    }

    /// Retransmits as `Records` rather than `Push`, so that a duplicate does not prune the link.
    fn resend(&mut self, now: Now, to: NodeId, prefixes: Vec<u64>) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let room = SERVE_QUEUE_MAX.saturating_sub(peer.serve.len());
        self.stats.resent += prefixes.len().min(room) as u64;
        peer.serve.extend(prefixes.into_iter().take(room));
        self.serve(now, to);
    }

    fn item(&self, now: Now, place: u64) -> Option<Item> {
        let (value, _) = self.held(now, place)?;
        Some(Item::of(&value.signer(), announced(value.rank()), value.mark()))
    }

    /// Sends a `Have` of up to [`ITEMS_MAX`] items, budget permitting; reconciliation fills gaps.
    pub(super) fn send_have(&mut self, now: Now, to: NodeId, sync: bool, items: Vec<Item>) {
        if items.is_empty() {
            return;
        }
        let message = Message::Have { sync, items };
        let len = message.wire_len::<V>();
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if peer.budget.bytes_out.take_many(now.mono, len) {
            self.send(to, message);
        } else {
            self.stats.shed += 1;
        }
    }
}
