//! Delivers DHT messages over an existing link, or dials a *brief* (DHT-only) one.
//!
//! ```text
//! Send ──a link exists──► Message::Dht
//!   └──no link──► queue ≤ 8, dial as `Goal::Dht` ──same node ID──► flush the queue
//!                                 └──2.5 s, refused, wrong identity──► PeerGone
//! ```
//! A brief link is not probed (the DHT has its own timeouts), listed or reported. It becomes an
//! ordinary link when anything else needs the peer. Responses never cause a dial.

use std::collections::BTreeMap;
use std::collections::VecDeque;

use homing_base::{InstanceId, Mono, NodeId, Now};
use tracing::debug;

use super::Agent;
use crate::agent::dialer::Route;
use crate::agent::protocols::PeerEvent;
use crate::dht::{Body, Class, Contact, DhtInput, Reach, wire};
use crate::io::{DialTarget, Door, Event, LinkId};
use crate::limits::{
    DHT_DIAL_TIMEOUT, DHT_DIALS_MAX, DHT_DIALS_OPEN_MAX, DHT_DIALS_QUEUED_MAX, DHT_LINK_IDLE,
    DHT_LINK_SILENCE, DHT_LINKS_INBOUND_MAX, DHT_LINKS_MAX, DHT_QUEUE_MAX, DHT_UNREACHABLE,
    DHT_UNREACHABLE_MAX,
};
use crate::links::Link;
use crate::links::redial::Goal;
use crate::message::{ByeReason, Message};

/// A contact to dial and the messages queued for it.
#[derive(Debug)]
struct QueuedDial {
    contact: Contact<Reach>,
    queue: VecDeque<Message>,
    since: Mono,
    /// The number of unfinished dials; `None` before dialling starts.
    dials: Option<usize>,
    class: Class,
}

#[derive(Debug, Default)]
pub(super) struct DialQueue {
    open: BTreeMap<NodeId, QueuedDial>,
    /// Instances that were recently unreachable.
    unreachable: BTreeMap<NodeId, (InstanceId, Mono)>,
}

impl DialQueue {
    fn begun(&self) -> usize {
        self.open.values().filter(|c| c.dials.is_some()).count()
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.open.values().map(|c| c.since.after(DHT_DIAL_TIMEOUT)).min()
    }

    fn is_unreachable(&self, now: Mono, contact: &Contact<Reach>) -> bool {
        self.unreachable.get(&contact.id).is_some_and(|(instance, at)| {
            *instance == contact.place.instance && now.since(*at) < DHT_UNREACHABLE
        })
    }

    /// Clears the negative cache, so that a node without contacts can retry all of them.
    pub(super) fn forget_unreachable(&mut self) {
        self.unreachable.clear();
    }

    fn remember_unreachable(&mut self, now: Mono, contact: &Contact<Reach>) {
        if self.unreachable.len() >= DHT_UNREACHABLE_MAX {
            self.unreachable.retain(|_, (_, at)| now.since(*at) < DHT_UNREACHABLE);
        }
        if self.unreachable.len() < DHT_UNREACHABLE_MAX {
            self.unreachable.insert(contact.id, (contact.place.instance, now));
        }
    }

    /// Picks the next contact to dial: commands before maintenance, then the oldest.
    fn next(&self) -> Option<NodeId> {
        let waiting = self.open.iter().filter(|(_, c)| c.dials.is_none());
        let first = waiting.min_by_key(|(id, c)| (c.class != Class::Command, c.since, **id));
        first.map(|(id, _)| *id)
    }
}

impl Agent {
    pub(super) fn deliver_dht(
        &mut self,
        now: Now,
        to: Contact<Reach>,
        message: &wire::WireMessage,
        class: Class,
    ) {
        let expects = !message.body.is_answer() && !matches!(message.body, Body::Leaving);
        let envelope = Message::Dht(wire::encode(message));
        if let Some(id) = self.dht_link(to.id) {
            return self.send_dht(now, id, envelope, expects);
        }
        if !expects {
            self.counters.dht_undelivered += 1;
            return;
        }
        self.queue_dht_dial(now, to, envelope, class);
    }

    /// Picks the best link on which the peer has the DHT enabled.
    fn dht_link(&self, peer: NodeId) -> Option<LinkId> {
        let links = self.links.of(peer).filter(|l| l.dht.is_some());
        let best = links.max_by_key(|l| (!l.brief, l.is_confirmed(), l.liveness.heard, l.id));
        best.map(|l| l.id)
    }

    fn send_dht(&mut self, now: Now, id: LinkId, message: Message, expects: bool) {
        if let Some(link) = self.links.link_mut(id) {
            link.dht_sent = now.mono;
            if expects && link.brief {
                let since = *link.dht_pending_since.get_or_insert(now.mono);
                self.wake_by(since.after(DHT_LINK_SILENCE));
            }
        }
        self.send(id, message);
    }

    fn queue_dht_dial(&mut self, now: Now, to: Contact<Reach>, message: Message, class: Class) {
        let takes_no_part = self.links.is_connected(to.id);
        let Some(dht) = self.dht() else { return };
        let peer = to.id;
        let dial_queue = &mut dht.dial_queue;
        if let Some(queued) = dial_queue.open.get_mut(&peer) {
            if queued.queue.len() < DHT_QUEUE_MAX {
                queued.queue.push_back(message);
                return dht.enqueue(DhtInput::Dialling { peer });
            }
            self.counters.dht_undelivered += 1;
            return;
        }
        let full = dial_queue.open.len() >= DHT_DIALS_QUEUED_MAX;
        if takes_no_part || full || dial_queue.is_unreachable(now.mono, &to) {
            dht.enqueue(DhtInput::PeerGone { peer });
            self.counters.dht_undelivered += 1;
            return;
        }
        let queue = VecDeque::from([message]);
        let queued = QueuedDial { contact: to, queue, since: now.mono, dials: None, class };
        dial_queue.open.insert(peer, queued);
        dht.enqueue(DhtInput::Dialling { peer });
        self.start_dht_dials(now);
    }

    /// Starts queued dials up to the limits.
    fn start_dht_dials(&mut self, now: Now) {
        loop {
            let open = self.dials.values().filter(|g| matches!(g, Goal::Dht(_))).count();
            let Some(dht) = self.dht() else { return };
            if dht.dial_queue.begun() >= DHT_DIALS_MAX || open >= DHT_DIALS_OPEN_MAX {
                return;
            }
            let Some(peer) = dht.dial_queue.next() else { return };
            let contact = dht.dial_queue.open[&peer].contact.clone();
            let routes = self.routes_to_contact(now, &contact);
            for (target, _) in &routes {
                self.dial(Goal::Dht(peer), target.clone());
            }
            let Some(dht) = self.dht() else { return };
            if let Some(queued) = dht.dial_queue.open.get_mut(&peer) {
                queued.dials = Some(routes.len());
            }
            if routes.is_empty() {
                self.abandon_dht_dial(now, peer);
            }
        }
    }

    /// Lists the routes to a contact that do not reveal a private address.
    fn routes_to_contact(&self, now: Now, contact: &Contact<Reach>) -> Vec<Route> {
        let place = &contact.place;
        let one_door = self.settings.main == self.settings.instance;
        let hides = !one_door && !self.trust.is_mutual(now, contact.id);
        if let Some(record) = self.known.valid(now, contact.id)
            && record.instance == place.instance
        {
            let mut routes = self.routes_to(now, contact.id);
            routes.retain(|(target, _)| !hides || comes_from_front(target));
            return routes;
        }
        let relays: Vec<_> = place.relay.iter().map(|r| r.as_ref().clone()).collect();
        // A private node only queries contacts through relays; see `delegated`.
        let direct: Vec<_> = place.direct.into_iter().filter(|_| !hides).collect();
        let mut routes = Vec::new();
        if relays.is_empty() && direct.is_empty() {
            return routes;
        }
        let from = if hides { Door::Front } else { Door::Main };
        let endpoint = place.instance;
        let target = DialTarget::Endpoint { endpoint, from, relays, direct: direct.clone() };
        routes.push((target, "its address from the DHT".to_owned()));
        // A contact that restarted has a new instance key at the same address.
        let alone = self.dht.as_deref().is_some_and(|f| f.machine.table().is_empty());
        if alone && one_door && !direct.is_empty() {
            routes.push((DialTarget::Sockets { direct }, "its last address".to_owned()));
        }
        routes
    }

    /// Handles a failed DHT dial.
    pub(in crate::agent) fn on_dht_dial_failed(&mut self, now: Now, peer: NodeId) {
        let Some(dht) = self.dht() else { return };
        let Some(queued) = dht.dial_queue.open.get_mut(&peer) else { return };
        let left = queued.dials.map_or(0, |n| n.saturating_sub(1));
        queued.dials = Some(left);
        if left == 0 {
            self.abandon_dht_dial(now, peer);
            self.start_dht_dials(now);
        }
        self.pump_dht(now);
    }

    fn abandon_dht_dial(&mut self, now: Now, peer: NodeId) {
        let Some(dht) = self.dht() else { return };
        let Some(queued) = dht.dial_queue.open.remove(&peer) else { return };
        dht.dial_queue.remember_unreachable(now.mono, &queued.contact);
        dht.enqueue(DhtInput::PeerGone { peer });
        self.counters.dht_undelivered += queued.queue.len() as u64;
        debug!(peer = %peer.fmt_short(), "a DHT contact cannot be reached");
    }

    /// Abandons overdue dials and starts queued ones.
    pub(super) fn tick_dht_dials(&mut self, now: Now) {
        let Some(dht) = self.dht() else { return };
        let late = |c: &QueuedDial| now.mono.since(c.since) >= DHT_DIAL_TIMEOUT;
        let over: Vec<NodeId> =
            dht.dial_queue.open.iter().filter(|(_, c)| late(c)).map(|(id, _)| *id).collect();
        over.into_iter().for_each(|peer| self.abandon_dht_dial(now, peer));
        self.start_dht_dials(now);
    }

    /// Flushes the messages queued for a newly authenticated peer.
    pub(super) fn on_dht_link(&mut self, now: Now, id: LinkId, peer: NodeId) {
        let takes_part = self.links.link(id).is_some_and(|l| l.dht.is_some());
        let Some(dht) = self.dht() else { return };
        dht.dial_queue.unreachable.remove(&peer);
        let Some(queued) = dht.dial_queue.open.remove(&peer) else { return };
        if !takes_part {
            dht.enqueue(DhtInput::PeerGone { peer });
            self.counters.dht_undelivered += queued.queue.len() as u64;
            return;
        }
        dht.enqueue(DhtInput::Connected { peer });
        for message in queued.queue {
            self.send_dht(now, id, message, true);
        }
    }

    /// Updates a peer's location on its links and in the routing table.
    pub(in crate::agent) fn update_location(
        &mut self,
        peer: NodeId,
        instance: InstanceId,
        place: &Reach,
    ) {
        let ids = self.links.ids_of(peer);
        for id in ids {
            let link = self.links.link_mut(id).filter(|l| l.proven.is_some());
            if let Some(link) = link
                && link.proven.is_some_and(|p| p.instance == instance)
            {
                link.place = Some(place.clone());
            }
        }
        if let Some(dht) = self.dht() {
            let contact = Contact { id: peer, place: place.clone() };
            dht.enqueue(DhtInput::Moved { contact });
        }
    }

    /// Returns whether a dial was made for the DHT only.
    pub(in crate::agent) fn is_dht_dial(&self, link: &Link) -> bool {
        let goal = link.dial.and_then(|dial| self.dials.get(&dial));
        matches!(goal, Some(Goal::Dht(_)))
    }

    /// Turns brief links into ordinary ones when something else needs their peer.
    pub(in crate::agent) fn promote_links(&mut self, now: Now) {
        let wanted = |link: &&Link| {
            let peer = link.peer().filter(|_| link.brief);
            peer.is_some_and(|p| {
                self.goals.contains_key(&Goal::Peer(p)) || !self.seeds_of(p).is_empty()
            })
        };
        let promoted: Vec<(LinkId, NodeId)> =
            self.links.iter().filter(wanted).filter_map(|l| Some((l.id, l.peer()?))).collect();
        for (id, peer) in promoted {
            self.promote_link(now, id, peer);
            self.sync_fleet_peers(now);
        }
    }

    /// Turns a brief link into an ordinary one.
    pub(in crate::agent) fn promote_link(&mut self, now: Now, id: LinkId, peer: NodeId) {
        let is_first = !self.links.has_persistent(peer);
        if let Some(link) = self.links.link_mut(id) {
            link.brief = false;
            link.liveness.restart_timers(now.mono);
            self.on_peer_event(now, PeerEvent::Changed);
        }
        if is_first {
            self.notify(Event::PeerConnected { peer, link: id });
        }
        self.ask_new_neighbour(now, id, peer);
    }

    /// Returns the time at which a brief link expires.
    pub(in crate::agent) fn brief_deadline(link: &Link) -> Mono {
        let idle_limit = if link.dial.is_some() { DHT_LINK_IDLE } else { 2 * DHT_LINK_IDLE };
        let silent = link.dht_pending_since.map_or(Mono::MAX, |at| at.after(DHT_LINK_SILENCE));
        link.dht_used().after(idle_limit).min(silent)
    }

    /// Closes the least recently used brief links beyond the limits.
    pub(super) fn trim_dht_links(&mut self, now: Now) {
        for (dialled, max) in [(true, DHT_LINKS_MAX), (false, DHT_LINKS_INBOUND_MAX)] {
            let brief = |l: &&Link| l.brief && l.proven.is_some() && l.dial.is_some() == dialled;
            let mut links: Vec<(Mono, LinkId)> = self
                .links
                .iter()
                .filter(brief)
                .filter(|l| l.dht_pending_since.is_none())
                .map(|l| (l.dht_used(), l.id))
                .collect();
            if links.len() <= max {
                continue;
            }
            links.sort_unstable();
            let surplus = links.len() - max;
            for (_, id) in links.into_iter().take(surplus) {
                self.close(now, id, ByeReason::Idle);
            }
        }
    }
}

fn comes_from_front(target: &DialTarget) -> bool {
    matches!(target, DialTarget::Endpoint { from: Door::Front, .. })
}
