//! Joins the DHT, and merges networks that meet.
//!
//! The agent bootstraps through connected servers or its stored contacts until one responds. After
//! that, each new server on a long-lived link or among the k closest is asked for its neighbours,
//! which reveals whether it belongs to a different network. A client joins again through each
//! public server that it links to, because a restarted server has lost the client's values.

use std::time::Duration;

use homing_types::{Mono, NodeId};
use tracing::debug;

use super::DhtState;
use super::Purpose;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::{dialer, overload, privacy};
use crate::io::LinkId;
use crate::limits::{DHT_NEWCOMERS_INTERVAL, DHT_NEWCOMERS_MAX, DHT_REJOIN, DHT_ROLE_DELAY};
use homing_dht::{Contact, DhtCommand, DhtInput, Item, Outcome, Reach, Report};

/// How often in one run a linked seed is asked again after a join that it did not answer.
const SEED_RETRIES_MAX: u8 = 8;

/// The bootstrap contacts and the retry schedule.
#[derive(Debug)]
pub(super) struct Bootstrap {
    /// Contacts from this run or the previous one.
    pub(super) stored: Vec<Contact<Reach>>,
    /// Servers that are not in the routing table yet.
    newcomers: Vec<Contact<Reach>>,
    /// Whether to join through the newcomers even if the table has contacts.
    rejoin: bool,
    /// Whether a join is in progress.
    pub(super) under_way: bool,
    /// The next time to try the stored contacts while the table is empty.
    retry_at: Option<Mono>,
    retry_after: Duration,
    /// The linked seeds that did not answer the last join, and are asked again after a pause.
    slow_seeds: Vec<Contact<Reach>>,
    seed_retries: u8,
    /// The earliest time for the next check of new servers.
    newcomers_at: Option<Mono>,
    /// When the current role became unsuitable.
    pub(super) unsuitable_since: Option<Mono>,
}

impl Bootstrap {
    pub(super) fn new(stored: Vec<Contact<Reach>>) -> Self {
        Self {
            stored,
            newcomers: Vec::new(),
            rejoin: false,
            under_way: false,
            retry_at: None,
            retry_after: DHT_REJOIN.first,
            slow_seeds: Vec::new(),
            seed_retries: 0,
            newcomers_at: None,
            unsuitable_since: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        let meet = self.newcomers_at.filter(|_| !self.newcomers.is_empty() && !self.under_way);
        let role = self.unsuitable_since.map(|at| at.after(DHT_ROLE_DELAY));
        let retry = self.retry_at.filter(|_| !self.under_way);
        [meet, role, retry].into_iter().flatten().min()
    }

    fn enqueue(&mut self, contact: Contact<Reach>) {
        self.newcomers.retain(|c| c.id != contact.id);
        if self.newcomers.len() == DHT_NEWCOMERS_MAX {
            self.newcomers.remove(0);
        }
        self.newcomers.push(contact);
    }
}

impl Context<'_, DhtState> {
    /// Queues a newly seen server; on a DHT-only link, only if it is among our k closest.
    pub(super) fn meet_server(&mut self, id: LinkId, peer: NodeId) {
        self.rejoin_through(id, peer);
        let Some(link) = self.connections.links.link(id).filter(|l| l.dht == Some(true)) else {
            return;
        };
        let Some(place) = link.place.clone().filter(|_| privacy::may_learn_all(self, peer)) else {
            return;
        };
        let persistent = !link.brief;
        let Some(dht) = self.node_mut() else { return };
        let table = dht.machine.table();
        if table.entry(&peer).is_none() && (persistent || table.is_sibling(&peer)) {
            dht.bootstrap.enqueue(Contact { id: peer, place });
            if persistent {
                dht.bootstrap.newcomers_at = None;
            }
        }
    }

    /// Makes a client join through the peer, if it is a public server on a long-lived link.
    pub(super) fn rejoin_through(&mut self, id: LinkId, peer: NodeId) {
        let link = self.connections.links.link(id).filter(|l| l.dht == Some(true) && !l.brief);
        let is_hub = self.connections.is_public(peer) && privacy::may_learn_all(self, peer);
        let place = link.filter(|_| is_hub).and_then(|l| l.place.clone());
        if let (Some(place), Some(dht)) = (place, self.node_mut().filter(|dht| !dht.serving)) {
            dht.bootstrap.enqueue(Contact { id: peer, place });
            dht.bootstrap.rejoin = true;
        }
    }

    /// Starts a network of one when the first client uses a public server that knows no other.
    pub(super) fn note_client(&mut self) {
        let (now, is_public) = (self.now.mono, self.settings.public);
        let Some(dht) = self.node_mut().filter(|dht| is_public && dht.serving) else { return };
        let was_joined = dht.is_joined();
        dht.has_clients = true;
        if !was_joined {
            // The join starts the timers that republish values and drop expired ones.
            dht.start(Purpose::Nothing, DhtCommand::Join { seeds: Vec::new() });
            dht.put_soon(now);
        }
    }

    pub(super) fn tick_bootstrap(&mut self) {
        let now = self.now;
        // A member's stored contact is its relay's node. A second link to that would be closed as
        // a duplicate, with the introductions that are on it.
        let awaits_relay =
            self.fleets.has_joined() && dialer::is_joining(self) && overload::awaits_seed(self);
        let Some(dht) = self.node_mut().filter(|f| !f.bootstrap.under_way) else { return };
        let is_alone = dht.machine.table().is_empty();
        if !std::mem::take(&mut dht.bootstrap.rejoin) && !is_alone {
            return self.ask_newcomers();
        }
        let mut seeds = std::mem::take(&mut dht.bootstrap.newcomers);
        if is_alone && !awaits_relay && dht.bootstrap.retry_at.is_none_or(|at| at <= now.mono) {
            dht.dial_queue.forget_unreachable();
            seeds.append(&mut dht.bootstrap.slow_seeds);
            seeds.extend(dht.bootstrap.stored.iter().cloned());
        }
        if seeds.is_empty() {
            // No timer is needed, because `meet_server` queues the next server that connects.
            dht.bootstrap.retry_at = dht.bootstrap.retry_at.filter(|at| *at > now.mono);
            return;
        }
        debug!(seeds = seeds.len(), "joining the DHT");
        dht.bootstrap.under_way = true;
        dht.start(Purpose::Join, DhtCommand::Join { seeds });
    }

    /// Checks whether queued servers belong to a different network.
    fn ask_newcomers(&mut self) {
        let now = self.now;
        let jitter = self.rng().jitter(DHT_NEWCOMERS_INTERVAL);
        let Some(dht) = self.node_mut() else { return };
        let (bootstrap, table) = (&mut dht.bootstrap, dht.machine.table());
        bootstrap.retry_at = None;
        for seed in std::mem::take(&mut bootstrap.slow_seeds) {
            bootstrap.enqueue(seed);
        }
        bootstrap.newcomers.retain(|c| table.entry(&c.id).is_none());
        let due = bootstrap.newcomers_at.is_none_or(|at| at <= now.mono);
        if bootstrap.newcomers.is_empty() || !due {
            return;
        }
        bootstrap.newcomers_at = Some(now.mono.after(jitter));
        for contact in std::mem::take(&mut dht.bootstrap.newcomers) {
            dht.enqueue(DhtInput::Stranger { contact });
        }
    }

    pub(super) fn on_joined(&mut self, outcome: &Outcome<Reach, Item>, report: &Report) {
        let now = self.now;
        let jitter = self.rng().jitter(Duration::from_secs(1));
        let Some(dht) = self.node_mut() else { return };
        let contacts = dht.machine.table().len();
        debug!(?outcome, ?report, contacts, "joined the DHT");

        let bootstrap = &mut dht.bootstrap;
        bootstrap.under_way = false;
        bootstrap.slow_seeds.clear();
        bootstrap.newcomers_at = Some(now.mono.after(DHT_NEWCOMERS_INTERVAL));

        // The retry is spread, so that agents which were cut off together do not return together.
        if contacts == 0 {
            bootstrap.retry_at =
                Some(now.mono.after(bootstrap.retry_after.mul_f64(jitter.as_secs_f64())));
            bootstrap.retry_after = DHT_REJOIN.after(bootstrap.retry_after);
        } else {
            (bootstrap.retry_at, bootstrap.retry_after) = (None, DHT_REJOIN.first);
            dht.put_soon(now.mono);
        }

        // The lookups that have waited for the join go ahead even if it has found nobody.
        for (purpose, command) in std::mem::take(&mut dht.held) {
            dht.start(purpose, command);
        }

        if contacts > 0 && !dht.serving {
            self.emit(Change::DhtRejoined);
        }
        for peer in self.connections.links.peers().collect::<Vec<_>>() {
            self.queue_delegated_record(peer);
        }
        self.retry_slow_seeds();
    }

    /// Queues the linked seeds that have not answered. Nothing else would meet them again, and this
    /// agent would start a network of its own.
    fn retry_slow_seeds(&mut self) {
        for id in self.dialer.seed_peers().collect::<Vec<_>>() {
            let link = self.connections.usable_link(id).filter(|link| link.dht == Some(true));
            if let Some(place) = link.and_then(|link| link.place.clone())
                && let Some(dht) = self.node_mut()
                && dht.machine.table().entry(&id).is_none()
                && dht.bootstrap.seed_retries < SEED_RETRIES_MAX
            {
                dht.bootstrap.seed_retries += 1;
                dht.bootstrap.slow_seeds.push(Contact { id, place });
            }
        }
    }
}
