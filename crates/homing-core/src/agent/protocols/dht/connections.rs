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

use homing_types::{InstanceId, Mono, NodeId};
use tracing::debug;

use super::DhtState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::{privacy, routes};
use crate::io::{DialTarget, Door, LinkId};
use crate::limits::{
    DHT_DIAL_TIMEOUT, DHT_DIALS_MAX, DHT_DIALS_OPEN_MAX, DHT_DIALS_QUEUED_MAX, DHT_LINK_IDLE,
    DHT_LINK_SILENCE, DHT_LINKS_INBOUND_MAX, DHT_LINKS_MAX, DHT_QUEUE_MAX, DHT_UNREACHABLE,
    DHT_UNREACHABLE_MAX, DHT_UPKEEP_LINK_IDLE,
};
use crate::links::Link;
use crate::links::redial::Goal;
use crate::message::{ByeReason, Message};
use homing_dht::{Body, Class, Contact, DhtInput, Reach, wire};

/// How the DHT has used a brief link.
pub(super) struct BriefLink {
    sent: Mono,
    /// When the oldest unanswered request was sent.
    pub pending_since: Option<Mono>,
    /// Whether a lookup or a store has used it. The next one often asks the same nodes.
    has_served_command: bool,
}

impl BriefLink {
    fn used(&self, link: &Link) -> Mono {
        self.sent.max(link.liveness.heard)
    }

    fn deadline(&self, link: &Link) -> Mono {
        let idle_limit = if link.dial.is_none() {
            2 * DHT_LINK_IDLE
        } else if self.has_served_command || link.dht.is_none() {
            DHT_LINK_IDLE
        } else {
            DHT_UPKEEP_LINK_IDLE
        };
        let silent = self.pending_since.map_or(Mono::MAX, |at| at.after(DHT_LINK_SILENCE));
        self.used(link).after(idle_limit).min(silent)
    }
}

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

impl Context<'_, DhtState> {
    pub(super) fn deliver(
        &mut self,
        to: Contact<Reach>,
        message: &wire::WireMessage,
        class: Class,
    ) {
        let expects = !message.body.is_answer() && !matches!(message.body, Body::Leaving);
        let envelope = Message::Dht(wire::encode(message));
        if let Some(id) = self.link_to(to.id) {
            // Maintenance must not keep a link in use.
            if expects && class == Class::Command && !self.dht.brief_links.contains_key(&id) {
                return self.send_request(id, envelope);
            }
            return self.send_on(id, envelope, expects.then_some(class));
        }
        if !expects {
            self.counters().dht_undelivered += 1;
            return;
        }
        self.queue_dial(to, envelope, class);
    }

    /// Picks the best link on which the peer has the DHT enabled, if it may take part.
    fn link_to(&self, peer: NodeId) -> Option<LinkId> {
        if !privacy::may_learn_all(self, peer) {
            return None;
        }
        let links = self.connections.links.of(peer).filter(|l| l.dht.is_some());
        let best = links.max_by_key(|l| (!l.brief, l.is_confirmed(), l.liveness.heard, l.id));
        best.map(|l| l.id)
    }

    /// Sends a message, with its class if it expects an answer.
    fn send_on(&mut self, id: LinkId, message: Message, request: Option<Class>) {
        let now = self.now;
        let DhtState { brief_links, brief_deadline, .. } = self.own();
        if let Some(brief) = brief_links.get_mut(&id) {
            brief.sent = now.mono;
            brief.pending_since = brief.pending_since.or(request.map(|_| now.mono));
            brief.has_served_command |= request == Some(Class::Command);
            let silent = brief.pending_since.map(|at| at.after(DHT_LINK_SILENCE));
            *brief_deadline = brief_deadline.take().into_iter().chain(silent).min();
        }
        self.send(id, message);
    }

    fn queue_dial(&mut self, to: Contact<Reach>, message: Message, class: Class) {
        let now = self.now;
        let takes_no_part = self.connections.links.is_connected(to.id);
        let Some(dht) = self.node_mut() else { return };
        let peer = to.id;
        let dial_queue = &mut dht.dial_queue;
        if let Some(queued) = dial_queue.open.get_mut(&peer) {
            if queued.queue.len() < DHT_QUEUE_MAX {
                queued.queue.push_back(message);
                return dht.enqueue(DhtInput::Dialling { peer });
            }
            self.counters().dht_undelivered += 1;
            return;
        }
        let full = dial_queue.open.len() >= DHT_DIALS_QUEUED_MAX;
        if takes_no_part || full || dial_queue.is_unreachable(now.mono, &to) {
            dht.enqueue(DhtInput::PeerGone { peer });
            self.counters().dht_undelivered += 1;
            return;
        }
        let queue = VecDeque::from([message]);
        let queued = QueuedDial { contact: to, queue, since: now.mono, dials: None, class };
        dial_queue.open.insert(peer, queued);
        dht.enqueue(DhtInput::Dialling { peer });
    }

    /// Dials the next queued contact if the limits allow, and returns the number of dials. `unseen`
    /// dials were queued earlier, and are not known to the dialer yet.
    pub(super) fn dial_next(&mut self, unseen: usize) -> Option<usize> {
        let queue = &self.dht.node.as_deref()?.dial_queue;
        let peer = queue.next()?;
        if queue.begun() >= DHT_DIALS_MAX || self.dialer.dht_dials() + unseen >= DHT_DIALS_OPEN_MAX
        {
            return None;
        }
        let targets = self.routes_to_contact(&queue.open[&peer].contact);
        let count = targets.len();
        self.node_mut()?.dial_queue.open.get_mut(&peer)?.dials = Some(count);
        if targets.is_empty() {
            self.abandon_dial(peer);
        }
        for target in targets {
            self.emit(Change::Dial(Goal::Dht(peer), target));
        }
        Some(count)
    }

    /// Lists the routes to a contact that do not reveal a private address.
    fn routes_to_contact(&self, contact: &Contact<Reach>) -> Vec<DialTarget> {
        let now = self.now;
        let place = &contact.place;
        let one_door = !self.has_two_doors();
        let hides = !one_door && !self.is_pairwise(contact.id);

        if let Some(record) = self.directory.known.valid(now, contact.id)
            && record.instance == place.instance
        {
            let targets = routes::to_peer(self, contact.id).into_iter().map(|(target, _)| target);
            return targets.filter(|target| !hides || comes_from_front(target)).collect();
        }

        // Without a record of that instance, only the contact itself says where it is.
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
        routes.push(target);

        // A contact that restarted has a new instance key at the same address.
        let alone = self.dht.node.as_deref().is_some_and(|f| f.machine.table().is_empty());
        if alone && one_door && !direct.is_empty() {
            routes.push(DialTarget::Sockets { direct });
        }
        routes
    }

    /// Handles a failed DHT dial.
    pub(super) fn on_dial_failed(&mut self, peer: NodeId) {
        let Some(dht) = self.node_mut() else { return };
        let Some(queued) = dht.dial_queue.open.get_mut(&peer) else { return };
        let left = queued.dials.map_or(0, |n| n.saturating_sub(1));
        queued.dials = Some(left);
        if left == 0 {
            self.abandon_dial(peer);
        }
    }

    fn abandon_dial(&mut self, peer: NodeId) {
        let now = self.now;
        let Some(dht) = self.node_mut() else { return };
        let Some(queued) = dht.dial_queue.open.remove(&peer) else { return };
        dht.dial_queue.remember_unreachable(now.mono, &queued.contact);
        dht.enqueue(DhtInput::PeerGone { peer });
        self.counters().dht_undelivered += queued.queue.len() as u64;
        debug!(peer = %peer.fmt_short(), "a DHT contact cannot be reached");
    }

    /// Abandons the dials that are overdue.
    pub(super) fn abandon_late_dials(&mut self) {
        let now = self.now;
        let Some(dht) = self.node_mut() else { return };
        let late = |c: &QueuedDial| now.mono.since(c.since) >= DHT_DIAL_TIMEOUT;
        let over: Vec<NodeId> =
            dht.dial_queue.open.iter().filter(|(_, c)| late(c)).map(|(id, _)| *id).collect();
        for peer in over {
            self.abandon_dial(peer);
        }
    }

    /// Flushes the messages queued for a newly authenticated peer.
    pub(super) fn on_link_up(&mut self, id: LinkId, peer: NodeId) {
        let Some(link) = self.connections.links.link(id) else { return };
        let takes_part = link.dht.is_some() && privacy::may_learn_all(self, peer);
        if link.brief {
            let brief =
                BriefLink { sent: link.up_at, pending_since: None, has_served_command: false };
            self.own().brief_links.insert(id, brief);
            self.own().brief_changed = true;
        }
        let Some(dht) = self.node_mut() else { return };
        dht.dial_queue.unreachable.remove(&peer);
        let Some(queued) = dht.dial_queue.open.remove(&peer) else { return };
        if !takes_part {
            dht.enqueue(DhtInput::PeerGone { peer });
            self.counters().dht_undelivered += queued.queue.len() as u64;
            return;
        }
        dht.enqueue(DhtInput::Connected { peer });
        for message in queued.queue {
            self.send_on(id, message, Some(queued.class));
        }
    }

    /// Closes the brief links that have expired, and the least recently used ones beyond the limits.
    pub(super) fn close_brief_links(&mut self) {
        let is_due = self.dht.brief_deadline.is_some_and(|at| at <= self.now.mono);
        if !std::mem::take(&mut self.own().brief_changed) && !is_due {
            return;
        }

        let (mut unneeded, mut outbound, mut inbound) = (Vec::new(), Vec::new(), Vec::new());
        let mut next: Option<Mono> = None;
        for (id, brief) in &self.dht.brief_links {
            let Some(link) = self.connections.links.link(*id) else { continue };
            let deadline = brief.deadline(link);
            if deadline <= self.now.mono {
                unneeded.push(link.id);
                continue;
            }
            next = next.into_iter().chain([deadline]).min();

            // A link that awaits a response is never closed to make room.
            if brief.pending_since.is_none() {
                let idle = if link.dial.is_some() { &mut outbound } else { &mut inbound };
                idle.push((brief.used(link), link.id));
            }
        }

        for (mut idle, max) in [(outbound, DHT_LINKS_MAX), (inbound, DHT_LINKS_INBOUND_MAX)] {
            if let Some(surplus @ 1..) = idle.len().checked_sub(max) {
                idle.sort_unstable();
                unneeded.extend(idle[..surplus].iter().map(|(_, id)| *id));
            }
        }

        self.own().brief_deadline = next;
        for link in unneeded {
            self.emit(Change::CloseLink(link, ByeReason::Idle));
        }
    }
}

fn comes_from_front(target: &DialTarget) -> bool {
    matches!(target, DialTarget::Endpoint { from: Door::Front, .. })
}
