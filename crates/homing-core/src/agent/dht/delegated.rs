//! DHT access through a public neighbour, for nodes that hide their address.
//!
//! Such a node can only query contacts through relays, so a public server queries the rest for it.
//!
//! ```text
//! B (private) ── Ask {key, delegated} ──► R (public server) ── FindValue ──► DHT
//! B (private) ── its record ────────────► R ── Store ──► DHT
//! ```
//! Records are signed, so it does not matter which node stores or fetches them.

use std::collections::{BTreeMap, VecDeque};

use homing_base::{Mono, NodeId, Now, Seq};

use super::Agent;
use super::{Purpose, slot};
use crate::dht::{DhtCommand, Item, Outcome, Reach, Slot};
use crate::io::LinkId;
use crate::limits::{
    DHT_DELEGATED_LOOKUPS_MAX, DHT_DELEGATED_PUT_INTERVAL, DHT_DELEGATES_MAX, LINKS_MAX,
};
use crate::message::{LookupKey, LookupRequest, LookupResponse, Message};

/// The records that a public node stores on behalf of its neighbours.
#[derive(Debug, Default)]
pub(super) struct DelegatedRecords {
    /// The sequence that was stored last.
    stored: BTreeMap<NodeId, Seq>,
    queue: VecDeque<NodeId>,
    next_at: Option<Mono>,
}

impl DelegatedRecords {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.next_at.filter(|_| !self.queue.is_empty())
    }
}

impl Agent {
    /// Lists the neighbours that can query the DHT for us; empty if we can do it ourselves.
    pub(super) fn delegate_links(&self) -> impl Iterator<Item = LinkId> {
        let hides = self.settings.main != self.settings.instance && self.dht.is_some();
        let serving = self.links.proven().filter(move |(link, proven)| {
            hides && proven.public && !link.brief && link.dht == Some(true)
        });
        serving.map(|(link, _)| link.id)
    }

    pub(in crate::agent) fn delegate_lookup(&mut self, key: &LookupKey) {
        let links: Vec<LinkId> = self.delegate_links().take(DHT_DELEGATES_MAX).collect();
        for link in links {
            if let Some(ask) = self.resolver.delegated(key, link) {
                self.send(link, Message::Ask(ask));
            }
        }
    }

    /// Starts a DHT lookup for a neighbour; returns `true` if the answer will be sent later.
    pub(in crate::agent) fn start_delegated_lookup(
        &mut self,
        now: Now,
        link: LinkId,
        ask: &LookupRequest,
    ) -> bool {
        let public = self.settings.public && ask.delegated == Some(true);
        let Some(dht) = self.dht().filter(|f| public && f.serving) else { return false };
        let running = dht.running(|purpose| matches!(purpose, Purpose::Delegated { .. }));
        if dht.machine.table().is_empty() || running >= DHT_DELEGATED_LOOKUPS_MAX {
            return false;
        }
        let purpose = Purpose::Delegated { link, ask: ask.clone() };
        dht.start(purpose, DhtCommand::FindValue { slot: slot(&ask.key) });
        self.pump_dht(now);
        true
    }

    pub(super) fn on_delegated_done(
        &mut self,
        now: Now,
        link: LinkId,
        ask: &LookupRequest,
        outcome: Outcome<Reach, Item>,
    ) {
        if let Outcome::Values(values) = outcome {
            values.into_iter().filter_map(Item::agent).for_each(|r| self.learn_found(now, r));
        }
        if self.links.link(link).is_some_and(|l| l.proven.is_some()) {
            let records = self.records_for(now, &ask.key);
            self.counters.asks_answered += 1;
            self.send(link, Message::Answer(LookupResponse { id: ask.id, records }));
        }
    }

    /// Queues the new record of a private neighbour for storage in the DHT.
    pub(in crate::agent) fn queue_delegated_record(&mut self, now: Now, peer: NodeId) {
        let public = self.settings.public;
        let takes_part = self.links.of(peer).any(|l| !l.brief && l.dht.is_some());
        let Some(record) = self.known.valid(now, peer) else { return };
        let (hides, sequence) = (record.direct.is_empty(), record.sequence);
        let Some(dht) = self.dht().filter(|_| public && takes_part && hides) else {
            return;
        };
        let delegated = &mut dht.delegated;
        let is_old = delegated.stored.get(&peer).is_some_and(|stored| *stored >= sequence);
        if !is_old && delegated.queue.len() < LINKS_MAX && !delegated.queue.contains(&peer) {
            delegated.queue.push_back(peer);
            delegated.next_at = delegated.next_at.max(Some(now.mono));
            self.dirty = true;
        }
    }

    /// Stores the next queued record.
    pub(super) fn put_delegated_record(&mut self, now: Now) {
        let Some(dht) = self.dht.as_deref_mut() else { return };
        let due = dht.delegated.deadline().is_some_and(|at| at <= now.mono);
        if !due {
            return;
        }
        dht.delegated.next_at = Some(now.mono.after(DHT_DELEGATED_PUT_INTERVAL));
        let Some(peer) = dht.delegated.queue.pop_front() else { return };
        // Without contacts it cannot be stored; `on_joined` queues it again.
        let Some(record) = self.known.valid(now, peer).cloned() else { return };
        if dht.machine.table().is_empty() {
            return;
        }
        let linked = &self.links;
        dht.delegated.stored.retain(|peer, _| linked.is_connected(*peer));
        dht.delegated.stored.insert(peer, record.sequence);
        let name = record.name.as_ref().map(Slot::name);
        for slot in [Some(Slot::agent(peer)), name].into_iter().flatten() {
            let put = DhtCommand::Put { slot, value: record.clone().into(), keep: false };
            dht.start(Purpose::Nothing, put);
        }
    }
}
