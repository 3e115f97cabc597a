//! Checkpoint comparison between witnesses, which detects split views at linear cost.
//!
//! Two connected witnesses detect a split view as soon as one sends its checkpoint to the other. A
//! node with at most [`FANOUT`] peers sends every checkpoint it cosigned to all of them. A node with
//! more peers is a *hub* and only has to cover other hubs. Hubs exchange the lists of owners they
//! witness, and send each checkpoint to the next [`FANOUT`] hubs in node ID order that list its
//! owner. In a full mesh these form a ring, so every split separates two neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::{NodeId, Now};

use super::super::limits::{FANOUT, HEADS_PER_ROUND_MAX, LOGS_WITNESSED_MAX};
use super::super::tree::Hash;
use super::{Observation, Witness, WitnessMessage, WitnessOutput, read_head, read_log};

/// How long changes are batched before a comparison round.
pub const COMPARE_DELAY: Duration = Duration::from_secs(10);

/// The state of the exchange with one peer over its current link.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// Node ID prefixes of the owners that the peer witnesses, if it is a hub.
    owners: Option<BTreeSet<[u8; 4]>>,
    /// Digest of the last owner list sent.
    announced: Option<Hash>,
    /// Size of the last checkpoint sent, by origin.
    sent: BTreeMap<String, u64>,
}

impl Witness {
    pub(super) fn schedule_comparison(&mut self, now: Now) {
        self.compare_at.get_or_insert(now.mono.after(COMPARE_DELAY));
    }

    pub(super) fn is_hub(&self) -> bool {
        self.up.len() > FANOUT
    }

    /// Sends each cosigned checkpoint to the peers that still need it.
    pub(super) fn compare(&mut self, now: Now) {
        if self.is_hub() {
            self.announce_owners();
        }
        let mut counts = BTreeMap::<NodeId, usize>::new();
        for (origin, log) in &self.logs {
            for peer in self.recipients(log.owner) {
                let sent = &mut self.exchanges.entry(peer).or_default().sent;
                let count = counts.entry(peer).or_default();
                if *count < HEADS_PER_ROUND_MAX
                    && sent.insert(origin.clone(), log.head.size) != Some(log.head.size)
                {
                    *count += 1;
                    let (delegation, note) = (log.held.delegation.clone(), log.held.note.clone());
                    let seen = Observation { delegation, note, owners: None };
                    self.outputs
                        .push_back(WitnessOutput::Send(peer, WitnessMessage::Observation(seen)));
                }
            }
        }
        if counts.values().any(|count| *count == HEADS_PER_ROUND_MAX) {
            self.schedule_comparison(now);
        }
    }

    fn recipients(&self, owner: NodeId) -> Vec<NodeId> {
        let is_interested = |exchange: &Exchange| {
            !self.is_hub() || exchange.owners.as_ref().is_some_and(|o| o.contains(&prefix(owner)))
        };
        let ring = self.exchanges.range(self.me..).chain(self.exchanges.range(..self.me));
        let interested = ring.filter(|(peer, exchange)| **peer != owner && is_interested(exchange));
        interested.map(|(peer, _)| *peer).take(FANOUT).collect()
    }

    /// Sends the owner list to hubs. Other peers get an empty list, which marks this node as a hub.
    fn announce_owners(&mut self) {
        let all: Vec<u8> = self.logs.values().flat_map(|log| prefix(log.owner)).collect();
        for (peer, exchange) in &mut self.exchanges {
            let list = if exchange.owners.is_some() { all.clone() } else { Vec::new() };
            let digest = Hash::digest(&list);
            if exchange.announced.replace(digest) != Some(digest) {
                let seen =
                    Observation { delegation: Vec::new(), note: String::new(), owners: Some(list) };
                self.outputs
                    .push_back(WitnessOutput::Send(*peer, WitnessMessage::Observation(seen)));
            }
        }
    }

    pub(super) fn on_seen(&mut self, now: Now, from: NodeId, seen: &Observation) {
        if let (Some(list), Some(exchange)) = (&seen.owners, self.exchanges.get_mut(&from)) {
            let prefixes = list.as_chunks::<4>().0.iter().take(LOGS_WITNESSED_MAX);
            exchange.owners = Some(prefixes.copied().collect());
            return self.schedule_comparison(now);
        }
        let Some((owner, key)) = read_log(&seen.delegation) else { return };
        let Some((note, head)) = read_head(&seen.note, &key) else { return };
        // A stranger may become a peer later, and this checkpoint is not sent a second time.
        if (self.concerns(owner) || self.watch.has_spare_room())
            && let Some(fork) = self.watch.see(owner, &seen.delegation, &head, &note.to_string())
        {
            self.on_fork(fork);
        }
    }
}

fn prefix(owner: NodeId) -> [u8; 4] {
    let [a, b, c, d, ..] = owner.0;
    [a, b, c, d]
}
