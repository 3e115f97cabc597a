//! Probes silent links, and closes those that are dead, unauthenticated or no longer needed.
//!
//! An authenticated link that only the DHT uses is not probed; the DHT closes it.

use homing_base::Mono;

use super::Connections;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{Event, LinkId, Output};
use crate::limits::{HELLO_TIMEOUT, LINK_IDLE};
use crate::links::Link;
use crate::links::liveness::Verdict;
use crate::message::{ByeReason, Message};

impl Context<'_, Connections> {
    pub(super) fn tick_links(&mut self) {
        self.use_busy_links();
        let (now, count) = (self.now.mono, self.connections.links.in_use_count());
        let (mut late, mut dead, mut silent, mut unneeded) = (vec![], vec![], vec![], vec![]);
        for link in self.own().links.iter_mut() {
            if link.proven.is_none() {
                late.extend((now.since(link.up_at) >= HELLO_TIMEOUT).then_some(link.id));
            } else if !link.brief {
                match link.liveness.verdict(now, count) {
                    Verdict::Dead => dead.push(link.id),
                    Verdict::Probe => silent.push(link.id),
                    Verdict::Suspect => link.liveness.suspect(),
                    Verdict::Healthy => {}
                }
                if link.idle_since.is_some_and(|at| now.since(at) >= LINK_IDLE) {
                    unneeded.push(link.id);
                }
            }
        }
        self.close_all(late, ByeReason::Protocol);
        for link in dead {
            self.counters().links_dead += 1;
            self.output(Output::Close { link, reason: ByeReason::Idle });
            self.remove(link, "silent for 2 s".to_owned(), None);
        }
        self.probe(silent);
        self.close_all(unneeded, ByeReason::Idle);
    }

    pub(super) fn links_deadline(&self) -> Option<Mono> {
        let count = self.connections.links.in_use_count();
        let deadlines = |link: &Link| match link.proven {
            None => [Some(link.up_at.after(HELLO_TIMEOUT)), None, None],
            Some(_) if link.brief => [self.trust_repeat_at(link), None, None],
            Some(_) => {
                let idle = link.idle_since.map(|at| at.after(LINK_IDLE));
                [self.trust_repeat_at(link), Some(link.liveness.deadline(count)), idle]
            }
        };
        self.connections.links.iter().flat_map(deadlines).flatten().min()
    }

    /// Probes those of the links that are authenticated.
    fn probe(&mut self, links: Vec<LinkId>) {
        for id in links {
            let (now, token) = (self.now.mono, self.rng().token());
            if let Some(link) = self.link_mut(id).filter(|link| link.proven.is_some()) {
                link.liveness.on_probe(now, token);
                self.send(id, Message::Ping(token));
            }
        }
    }

    pub(crate) fn on_pong(&mut self, id: LinkId, token: u64) {
        let now = self.now.mono;
        let Some(link) = self.link_mut(id) else { return };
        link.liveness.on_pong(now, token);
        if let Some(peer) = link.peer() {
            self.drop_duplicates(peer);
        }
    }

    /// Probes every link, ignoring the silence so far. A public node leaves out those at rest: it is
    /// usually late because it is overloaded, and its neighbours probe it themselves.
    pub(crate) fn probe_after_suspend(&mut self) {
        let (now, is_public) = (self.now.mono, self.settings.public);
        let ids = self.connections.links.select(|link| !(is_public && link.liveness.is_at_rest()));
        for id in &ids {
            if let Some(link) = self.link_mut(*id) {
                link.liveness.restart_timers(now);
            }
        }
        self.probe(ids);
    }

    /// Probes links with a short deadline.
    pub(super) fn put_on_trial(&mut self, links: Vec<LinkId>) {
        let now = self.now.mono;
        for id in &links {
            if let Some(link) = self.link_mut(*id) {
                link.liveness.put_on_trial(now);
            }
        }
        self.probe(links);
    }

    /// Notes whether the transport carries a link through a relay.
    pub(crate) fn on_path(&mut self, id: LinkId, relayed: bool) {
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id).filter(|link| link.relayed != relayed) {
            (link.relayed, link.path_since) = (relayed, now);
            // This also measures the new path's round trip.
            self.on_doubt(id);
        }
    }

    /// Promotes the DHT-only links that something else needs, and marks the outbound links that
    /// nothing needs.
    pub(super) fn review_needs(&mut self) {
        let is_needed = |link: &Link| link.peer().is_some_and(|peer| self.dialer.needs(peer));
        let is_idle =
            |link: &Link| link.dial.is_some() && link.proven.is_some() && !is_needed(link);
        let links = &self.connections.links;
        let promoted = links.select(|link| link.brief && is_needed(link));
        let changed =
            links.select(|link| !link.brief && is_idle(link) != link.idle_since.is_some());
        let now = self.now.mono;
        for id in changed {
            if let Some(link) = self.link_mut(id) {
                link.idle_since = link.idle_since.xor(Some(now));
            }
        }
        for id in promoted {
            self.promote(id);
        }
    }

    /// Turns a DHT-only link into an ordinary one.
    pub(super) fn promote(&mut self, id: LinkId) {
        let Some((peer, _)) = self.connections.caller_on(id) else { return };
        if !self.connections.links.has_persistent(peer) {
            self.notify(Event::PeerConnected { peer, link: id });
        }
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id) {
            link.brief = false;
            link.liveness.restart_timers(now);
        }
        self.emit(Change::LinkPromoted { link: id, peer });
    }
}
