//! Decides which links are in use, and so are probed within seconds.
//!
//! Streams, commands and requests put a link in use. Probes, answers and periodic maintenance do
//! not, so that two idle agents never keep each other awake.

use std::time::Duration;

use homing_types::NodeId;

use super::Connections;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::io::LinkId;
use crate::limits::{IN_USE_BRIEFLY, IN_USE_TRUSTED};
use crate::message::Message;

/// Requests extend a link's use at most this often, because each extension makes the parts tick.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(1);

impl<P> Context<'_, P> {
    /// Sends a message that expects an answer, so that a dead link is noticed quickly.
    pub(crate) fn send_request(&mut self, id: LinkId, message: Message) {
        self.send(id, message);
        let Some(link) = self.connections.links.link(id).filter(|link| !link.brief) else { return };
        let Some(peer) = link.peer() else { return };
        let until = self.now.mono.after(time_in_use(self, peer).saturating_sub(EXTENSION_INTERVAL));
        if !link.liveness.is_used_until(until) {
            self.emit(Change::RequestSent(peer));
        }
    }
}

impl Context<'_, Connections> {
    /// Puts a peer's links in use.
    pub(super) fn use_links_of(&mut self, peer: NodeId) {
        let until = self.now.mono.after(time_in_use(self, peer));
        for id in self.connections.links.ids_of(peer) {
            if let Some(link) = self.link_mut(id) {
                link.liveness.use_until(until);
            }
        }
    }

    /// Keeps a link in use while its peer has open streams or waiting commands.
    pub(super) fn use_if_busy(&mut self, id: LinkId) {
        let Some((peer, _)) = self.connections.caller_on(id) else { return };
        let is_active = self.fleets.has_active_streams(peer) || self.requests.needs_link(peer);
        if !is_active && !self.fleets.has_streams(peer) {
            return;
        }
        let until = self.now.mono.after(time_in_use(self, peer));
        let Some(link) = self.link_mut(id) else { return };
        if is_active { link.liveness.use_until(until) } else { link.liveness.hold_until(until) }
    }

    /// Notes that the link's endpoint has left its relay, or that the relay was lost.
    pub(crate) fn on_transport_doubt(&mut self, id: LinkId) {
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id) {
            link.doubted_at = Some(now);
        }
        self.on_doubt(id);
    }

    /// Finds out within seconds whether a link still works.
    pub(super) fn on_doubt(&mut self, id: LinkId) {
        let now = self.now.mono;
        if let Some(link) = self.link_mut(id) {
            link.liveness.doubt(now);
        }
    }

    pub(super) fn doubt_links_of(&mut self, peer: NodeId) {
        for id in self.connections.links.ids_of(peer) {
            self.on_doubt(id);
        }
    }
}

fn time_in_use(state: &State, peer: NodeId) -> Duration {
    if state.is_admitted(peer) { IN_USE_TRUSTED } else { IN_USE_BRIEFLY }
}
