//! Asks public neighbours for the new records of the peers that this agent deals with.
//!
//! A `Watch` replaces the whole list, so a long list is sent less often.

use std::collections::BTreeSet;

use homing_types::{Generation, Mono, NodeId};

use super::Connections;
use crate::agent::context::Context;
use crate::io::LinkId;
use crate::limits::{WATCH_PAUSE, WATCHES_MAX, WATCHES_UNPACED_MAX};
use crate::links::set_member;
use crate::message::Message;

/// The peers to watch, and what the neighbours have been told.
#[derive(Default)]
pub(super) struct Watches {
    peers: BTreeSet<NodeId>,
    has_changed: bool,
    paused_until: Mono,
    /// The list that neighbours get, and how often it has been replaced.
    list: Vec<NodeId>,
    version: u64,
    /// The links that may lack it.
    links: BTreeSet<LinkId>,
}

impl Watches {
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.has_changed.then_some(self.paused_until)
    }
}

impl Context<'_, Connections> {
    pub(super) fn review_watch(&mut self, peer: NodeId) {
        let is_watched = self.is_watched(peer);
        // The theft of a working key must be heard of from the moment that the key was checked.
        let is_urgent = is_watched && self.is_protected(peer);
        let now = self.now.mono;
        let Connections { links, watches, .. } = self.own();
        watches.links.extend(links.of(peer).map(|link| link.id));
        if set_member(&mut watches.peers, peer, is_watched) {
            watches.has_changed = true;
            if is_urgent {
                watches.paused_until = now;
            }
        }
    }

    fn is_protected(&self, peer: NodeId) -> bool {
        self.directory.known.generation(peer) > Generation::ROOT
    }

    fn is_watched(&self, peer: NodeId) -> bool {
        // A visitor never moves, and is gone in a moment.
        let stays = !self.fleets.is_visitor(peer) || self.is_protected(peer);
        peer != self.me
            && ((self.fleets.is_contact(peer) && stays)
                || self.statements.trust.pair(peer).is_some()
                || self.requests.waits_for(peer)
                || self.mail.machine.is_holder(peer)
                || self.directory.names.mentions(peer))
    }

    /// Lists the peers to watch. If there are too many, those that only call this agent are left out
    /// first, because they bring their new record with their next call.
    fn choose_watches(&self) -> Vec<NodeId> {
        let mut list = Vec::from_iter(self.connections.watches.peers.iter().copied());
        if list.len() > WATCHES_MAX {
            list.sort_by_cached_key(|peer| {
                (!self.is_protected(*peer), self.fleets.is_mere_caller(*peer))
            });
            list.truncate(WATCHES_MAX);
        }
        list
    }

    /// Sends the list to the public neighbours that lack it.
    pub(crate) fn send_watches(&mut self) {
        let now = self.now.mono;
        let is_active = self.is_active();
        let is_due = self.connections.watches.deadline().is_some_and(|at| at <= now);
        let list = is_due.then(|| self.choose_watches());
        let Connections { links, watches, .. } = self.own();
        if let Some(list) = list {
            let paced = list.len().saturating_sub(WATCHES_UNPACED_MAX) as u32;
            watches.paused_until = now.after(WATCH_PAUSE * paced);
            watches.has_changed = false;
            if list != watches.list {
                watches.list = list;
                watches.version += 1;
                watches.links.extend(links.public().map(|link| link.id));
            }
        }

        // The links stay noted, and get the list once this instance is active.
        if !is_active {
            return;
        }

        let version = watches.version;
        let is_empty = watches.list.is_empty();
        for id in std::mem::take(&mut watches.links) {
            let Some(link) = self.link_mut(id) else { continue };
            let is_neighbour = link.proven.is_some_and(|proven| proven.public) && !link.brief;
            if is_neighbour && link.last_sent.watches.map_or(!is_empty, |sent| sent != version) {
                link.last_sent.watches = Some(version);
                let list = self.connections.watches.list.clone();
                self.send(id, Message::Watch(list));
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn check_watches(&self) {
        let Connections { watches, changed, .. } = &self.connections;
        for peer in self.related().union(&watches.peers).filter(|peer| !changed.contains(*peer)) {
            assert_eq!(watches.peers.contains(peer), self.is_watched(*peer), "watch of {peer}");
        }
    }
}
