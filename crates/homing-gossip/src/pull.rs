//! Fetches announced records from one peer at a time, limited by a window and by the signature
//! budget. After a timeout, the next source is tried.

use homing_types::limits::RECORDS_PER_MESSAGE_MAX;
use homing_types::{Mono, NodeId, Now, Rank, Seq};

use super::Gossip;
use super::accept::Reception;
use super::limits::{
    BUDGET_TICK, BULK_MIN, GRAFT_DELAY, MISSING_MAX, PULL_MAX, PULL_TIMEOUT, SERVE_QUEUE_MAX,
    SOURCES_MAX, TRIES_MAX, WINDOW,
};
use super::message::{Item, Message, RecordInTransit};
use super::value::{Value, announced, covers};
use super::wire::carried_len;

/// A missing record that a peer has announced.
#[derive(Clone, Debug)]
pub(super) struct MissingRecord {
    sequence: Seq,
    /// The peers that announced it, in the order to try them.
    sources: Vec<NodeId>,
    pub(super) asked: Option<NodeId>,
    tries: u8,
    /// Found by reconciliation.
    pub(super) sync: bool,
}

impl<V: Value> Gossip<V> {
    // ---- requests

    pub(super) fn on_have(&mut self, now: Now, from: NodeId, sync: bool, items: &[Item]) {
        for item in items {
            let mine = self.version(now, item.prefix);
            let known = mine.is_some_and(|(sequence, mark)| {
                covers(item.sequence, sequence) || (sequence, mark) == (item.sequence, item.mark)
            });
            if known && let Some(peer) = self.peers.get_mut(&from) {
                peer.heard_of(now.mono, item.prefix);
            }
            if mine != Some((item.sequence, item.mark)) {
                self.note_missing(now, from, *item, sync, !sync);
            }
        }
        self.ask(now, from);
    }

    /// Records `from` as a source of a missing item within the horizon. With `later`, waits for a
    /// push first.
    pub(super) fn note_missing(
        &mut self,
        now: Now,
        from: NodeId,
        item: Item,
        sync: bool,
        later: bool,
    ) {
        let Item { prefix, sequence, mark } = item;
        if !self.table.covers(prefix) || self.knows(prefix, sequence, mark) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&from) else { return };

        if let Some(wanted) = self.wanted.get_mut(&prefix) {
            if sequence > wanted.sequence {
                wanted.sequence = sequence;
            }
            if wanted.sources.len() < SOURCES_MAX && !wanted.sources.contains(&from) {
                wanted.sources.push(from);
                if !later && peer.offered.len() < MISSING_MAX {
                    peer.offered.push_back(prefix);
                }
            }
        } else if self.wanted.len() < MISSING_MAX {
            let sources = vec![from];
            self.wanted
                .insert(prefix, MissingRecord { sequence, sources, asked: None, tries: 0, sync });
            // A push may be on its way, so an ordinary announcement waits before it is pulled.
            if !later {
                peer.offered.push_back(prefix);
            } else {
                self.delayed.push_back((now.mono.after(GRAFT_DELAY), prefix, from));
            }
        }
    }

    /// Requests a peer's announced records, within the window and rate limits.
    pub(super) fn ask(&mut self, now: Now, of: NodeId) {
        // Each answer costs a signature check, so no more is asked for than can be verified.
        let affordable = self.verifies.available(now.mono);
        let mut room = affordable.saturating_sub(self.asked.len());
        let Some(peer) = self.peers.get_mut(&of) else { return };

        // A record that the tree failed to bring makes its link eager. One that reconciliation has
        // found does not, so the two kinds go in separate messages.
        let mut batches: [Vec<u64>; 2] = [Vec::new(), Vec::new()];
        while peer.asked < WINDOW && room > 0 {
            let Some(prefix) = peer.offered.pop_front() else { break };
            let Some(wanted) = self.wanted.get_mut(&prefix) else { continue };
            if wanted.asked.is_some() {
                continue;
            }
            wanted.asked = Some(of);
            peer.asked += 1;
            room -= 1;
            self.asked.push_back((now.mono.after(PULL_TIMEOUT), prefix, of));
            batches[usize::from(!wanted.sync)].push(prefix);
        }

        // The budget refills with time, and no input may come to try again.
        if room == 0 && !peer.offered.is_empty() {
            self.tick(now);
        }

        for (graft, prefixes) in [false, true].into_iter().zip(batches) {
            if graft && !prefixes.is_empty() {
                self.graft(&of);
            }
            for chunk in prefixes.chunks(PULL_MAX) {
                self.send(of, Message::Pull { graft, prefixes: chunk.to_vec() });
            }
        }
    }

    fn graft(&mut self, peer: &NodeId) {
        if let Some(peer) = self.peers.get_mut(peer)
            && !peer.eager
        {
            (peer.eager, peer.pruned) = (true, None);
            self.stats.grafts += 1;
        }
    }

    fn tick(&mut self, now: Now) {
        let at = now.mono.after(BUDGET_TICK);
        self.tick_at = Some(self.tick_at.unwrap_or(Mono::MAX).min(at));
    }

    /// Stops fetching a record once the wanted version or a newer one arrives.
    pub(super) fn finish_pull(&mut self, prefix: u64, rank: Rank) {
        let Some(wanted) = self.wanted.get(&prefix) else { return };
        let asked = wanted.asked;
        if announced(rank) >= wanted.sequence {
            self.wanted.remove(&prefix);
        } else if let Some(wanted) = self.wanted.get_mut(&prefix) {
            wanted.asked = None;
        }
        if let Some(peer) = asked.and_then(|id| self.peers.get_mut(&id)) {
            peer.asked = peer.asked.saturating_sub(1);
        }
    }

    pub(super) fn on_records(
        &mut self,
        now: Now,
        from: NodeId,
        list: Vec<RecordInTransit<V::Wire>>,
    ) {
        let fresh = list.into_iter().filter_map(|carried| {
            (self.on_record(now, from, carried) == Reception::Fresh).then_some(())
        });
        let fresh = fresh.count();
        self.ask(now, from);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.pulled += fresh;
        if peer.pulled >= BULK_MIN && peer.asked == 0 && peer.offered.is_empty() {
            self.begin(now, from);
        }
    }

    // ---- deadlines

    pub(super) fn pull_due(&mut self, now: Now) {
        while self.delayed.front().is_some_and(|(at, ..)| *at <= now.mono) {
            let Some((_, prefix, from)) = self.delayed.pop_front() else { break };
            if self.wanted.get(&prefix).is_some_and(|w| w.asked.is_none())
                && let Some(peer) = self.peers.get_mut(&from)
            {
                peer.offered.push_back(prefix);
            }
        }
        while self.asked.front().is_some_and(|(at, ..)| *at <= now.mono) {
            let Some((_, prefix, of)) = self.asked.pop_front() else { break };
            if self.wanted.get(&prefix).is_some_and(|w| w.asked == Some(of)) {
                if let Some(peer) = self.peers.get_mut(&of) {
                    peer.asked = peer.asked.saturating_sub(1);
                }
                self.next_source(prefix, of, false);
            }
        }
        let waiting =
            self.peers.iter().filter(|(_, p)| !p.offered.is_empty() || !p.serve.is_empty());
        let waiting: Vec<NodeId> = waiting.map(|(id, _)| *id).collect();
        for id in waiting {
            self.ask(now, id);
            self.serve(now, id);
        }
    }

    /// Moves a request to the next source. With `gone`, removes `of` as a source.
    fn next_source(&mut self, prefix: u64, of: NodeId, gone: bool) {
        let Some(wanted) = self.wanted.get_mut(&prefix) else { return };
        wanted.sources.retain(|id| *id != of);
        if !gone {
            wanted.sources.push(of);
        }
        wanted.asked = None;
        wanted.tries += u8::from(!gone);
        let next = wanted.sources.first().copied().filter(|_| wanted.tries < TRIES_MAX);
        match next.and_then(|id| self.peers.get_mut(&id)) {
            Some(peer) => peer.offered.push_front(prefix),
            None => drop(self.wanted.remove(&prefix)),
        }
    }

    /// Reassigns the requests of a disconnected or muted peer.
    pub(super) fn reassign_pulls(&mut self, now: Now, peer: &NodeId) {
        let mentions = self.wanted.iter().filter(|(_, w)| w.sources.contains(peer));
        let mentions: Vec<(u64, bool)> =
            mentions.map(|(prefix, w)| (*prefix, w.asked == Some(*peer))).collect();
        for (prefix, asked) in mentions {
            let alone = self.wanted.get(&prefix).is_some_and(|w| w.sources.len() == 1);
            if asked || alone {
                self.next_source(prefix, *peer, true);
            } else if let Some(wanted) = self.wanted.get_mut(&prefix) {
                wanted.sources.retain(|id| id != peer);
            }
        }
        self.tick(now);
    }

    // ---- serving

    pub(super) fn on_pull(&mut self, now: Now, from: NodeId, graft: bool, prefixes: Vec<u64>) {
        if graft {
            self.graft(&from);
        }
        let Some(peer) = self.peers.get_mut(&from) else { return };
        for prefix in prefixes {
            peer.shown(now.mono, prefix);
            if peer.serve.len() < SERVE_QUEUE_MAX {
                peer.serve.push_back(prefix);
            }
        }
        self.serve(now, from);
    }

    /// Sends requested records, within the rate limit.
    pub(super) fn serve(&mut self, now: Now, to: NodeId) {
        loop {
            let mut batch = Vec::new();
            let mut starved = false;
            while batch.len() < RECORDS_PER_MESSAGE_MAX {
                let Some(prefix) = self.peers.get(&to).and_then(|p| p.serve.front().copied())
                else {
                    break;
                };
                let carried = self.held(now, prefix).map(|(value, hops)| RecordInTransit {
                    hops: hops.saturating_add(1),
                    wire: value.wire(),
                });

                // A request leaves the queue only once it is paid for. One for a record that has
                // gone costs nothing, and is dropped.
                let len = carried.as_ref().map_or(0, carried_len::<V>);
                let Some(peer) = self.peers.get_mut(&to) else { return };
                starved = !peer.budget.bytes_out.take_many(now.mono, len);
                if starved {
                    break;
                }
                peer.serve.pop_front();
                batch.extend(carried);
            }

            if starved {
                self.tick(now);
            }
            if batch.is_empty() {
                return;
            }
            self.send(to, Message::Records(batch));
        }
    }
}
