//! Probes silent links, and closes those that are dead, unauthenticated or no longer needed.
//!
//! An authenticated link that only the DHT uses is not probed; the DHT closes it.

use homing_types::NodeId;

use super::Connections;
use super::pace::crowd_pace;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{Event, LinkId, Output};
use crate::limits::LINK_IDLE;
use crate::links::liveness::Verdict;
use crate::links::set_member;
use crate::message::{ByeReason, Message};

impl Context<'_, Connections> {
    pub(super) fn tick_links(&mut self) {
        self.schedule_links();
        let now = self.now.mono;
        self.own().probers.take_due(now);
        for id in self.own().schedule.due.take_due(now) {
            self.own().links.touched.insert(id);
            self.tick_link(id);
            self.repeat_trust(id);
        }
    }

    fn tick_link(&mut self, id: LinkId) {
        let now = self.now.mono;
        let Some(link) = self.connections.links.link(id) else { return };
        let Some(peer) = link.peer() else {
            if self.hello_deadline(link) <= now {
                self.close(id, ByeReason::Protocol);
            }
            return;
        };

        // The DHT has its own timeouts for a brief link, and closes it itself.
        if link.brief {
            return;
        }

        let is_unneeded = link.idle_since.is_some_and(|at| now.since(at) >= LINK_IDLE);
        let is_excused = now < self.silence_deadline(link);
        match link.liveness.verdict(now, self.connections.schedule.pace) {
            Verdict::Dead if !is_excused => {
                self.counters().links_dead += 1;
                self.output(Output::Close { link: id, reason: ByeReason::Idle });
                self.remove(id, "it has stopped answering".to_owned(), None);
            }
            Verdict::Probe => self.probe(vec![id]),
            Verdict::Suspect => {
                if let Some(link) = self.link_mut(id) {
                    link.liveness.suspect();
                }
                self.emit(Change::LivenessChanged(peer));
            }
            Verdict::Healthy | Verdict::Dead => {}
        }

        if is_unneeded {
            self.close(id, ByeReason::Idle);
        }
    }

    /// Probes those of the links that are authenticated.
    fn probe(&mut self, links: Vec<LinkId>) {
        for id in links {
            let now = self.now.mono;
            let token = self.rng().token();
            if let Some(link) = self.link_mut(id)
                && let Some(peer) = link.peer()
            {
                link.liveness.on_probe(now, token);
                self.send(id, Message::Ping(token));
                self.emit(Change::LivenessChanged(peer));
            }
        }
    }

    pub(crate) fn on_pong(&mut self, id: LinkId, token: u64) {
        let now = self.now.mono;
        let Some(link) = self.link_mut(id) else { return };
        let was_suspected = link.liveness.is_suspected();
        link.liveness.on_pong(now, token);
        if let Some(peer) = link.peer() {
            if was_suspected {
                self.emit(Change::LivenessChanged(peer));
            }
            self.drop_duplicates(peer);
        }
    }

    /// Notes that the peer's transport works, although its agent has not answered.
    pub(crate) fn on_alive(&mut self, id: LinkId) {
        let now = self.now.mono;
        let Some(link) = self.link_mut(id) else { return };
        // The answer may have overtaken the report.
        if link.proven.is_none() || link.liveness.unanswered_probe().is_some() {
            link.liveness.on_acknowledged(now);
            if let Some(peer) = link.peer() {
                self.emit(Change::LivenessChanged(peer));
            }
        }
    }

    /// Probes every link, ignoring the silence so far. A public node leaves out those at rest: it is
    /// usually late because it is overloaded, and its neighbours probe it themselves. An agent with a
    /// crowd spreads the probes over its pace, because all answers at once would make it late again.
    /// Test: `a_hub_that_wakes_up_late_spreads_its_probes_over_its_pace`.
    pub(crate) fn probe_after_suspend(&mut self) {
        let (now, is_public) = (self.now.mono, self.settings.public);
        let ids = self.connections.links.select(|link| !(is_public && link.liveness.is_at_rest()));
        let pace = crowd_pace(self);
        let step = pace.unwrap_or_default() / ids.len().max(1) as u32;
        for (index, id) in (0..).zip(&ids) {
            if let Some(link) = self.link_mut(*id) {
                link.liveness.restart_timers(now.before(step * index));
            }
        }
        if pace.is_none() {
            self.probe(ids);
        }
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

    /// Has a link replaced by one that shares its connection with no streams.
    pub(crate) fn on_crowded(&mut self, id: LinkId) {
        let Some(link) = self.link_mut(id) else { return };
        link.is_crowded = true;
        if let Some(peer) = link.peer() {
            self.emit(Change::PeerChanged(peer));
        }
    }

    /// Notes whether the transport carries a link through a relay.
    pub(crate) fn on_path(&mut self, id: LinkId, relayed: bool) {
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id).filter(|link| link.relayed != relayed) {
            link.relayed = relayed;
            link.path_since = now;
            if let Some(peer) = link.peer() {
                self.emit(Change::LivenessChanged(peer));
            }
            // This also measures the new path's round trip.
            self.on_doubt(id);
        }
    }

    /// Works out what this agent needs of the peers that have changed.
    pub(super) fn review_needs(&mut self) {
        for peer in std::mem::take(&mut self.own().changed) {
            self.review_links_of(peer);
            self.review_watch(peer);
            let is_stranger = self.connections.links.has_persistent(peer) && !self.is_related(peer);
            set_member(&mut self.own().strangers, peer, is_stranger);
        }
    }

    /// Promotes the DHT-only links that something else needs, and marks the outbound links that
    /// nothing needs.
    fn review_links_of(&mut self, peer: NodeId) {
        let now = self.now.mono;
        let is_needed = self.dialer.needs(peer);
        for id in self.connections.links.ids_of(peer) {
            let Some(link) = self.link_mut(id) else { continue };
            if !link.brief {
                let is_idle = link.dial.is_some() && !is_needed;
                link.idle_since = is_idle.then_some(link.idle_since.unwrap_or(now));
            } else if is_needed {
                self.promote(id);
            }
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
