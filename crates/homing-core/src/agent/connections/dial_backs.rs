//! Tests whether strangers can dial a peer. `instance/addresses` is the side that asks.

use std::net::SocketAddr;

use homing_types::InstanceId;
use homing_types::ip::is_public;

use super::Connections;
use crate::agent::context::Context;
use crate::io::{LinkId, Output};
use crate::limits::{
    DIAL_BACK, DIAL_BACK_BY_RELAY, RELAY_DIAL_BACKS_BURST, RELAY_DIAL_BACKS_PER_MINUTE,
};
use crate::links::rate::Bucket;
use crate::message::{Message, Socket};

impl Context<'_, Connections> {
    pub(crate) fn on_dial_back(&mut self, id: LinkId, address: SocketAddr, endpoint: InstanceId) {
        let now = self.now.mono;
        let Some(link) = self.connections.links.link(id) else { return };
        let has_waited = |pause| link.dial_back.served_at.is_none_or(|at| now.since(at) >= pause);

        // Only the host that the link comes from is tried, so that nobody can aim this agent at
        // another. A relay's node cannot see that host, so it tries seldom and only public addresses.
        let may_try = if link.dial_back.theirs.is_some_and(|theirs| theirs.ip() == address.ip()) {
            has_waited(DIAL_BACK.first)
        } else {
            self.settings.own_relay.is_some()
                && is_public(address.ip())
                && has_waited(DIAL_BACK_BY_RELAY.first / 2)
                && self.take_unseen_dial_back()
        };

        if may_try && let Some(link) = self.link_mut(id) {
            link.dial_back.served_at = Some(now);
            self.output(Output::DialBack { link: id, address, endpoint });
        }
    }

    fn take_unseen_dial_back(&mut self) -> bool {
        let now = self.now.mono;
        let full = || Bucket::new(now, RELAY_DIAL_BACKS_BURST, RELAY_DIAL_BACKS_PER_MINUTE);
        self.own().unseen_dial_backs.get_or_insert_with(full).take(now)
    }

    pub(crate) fn on_dialled_back(&mut self, id: LinkId, address: SocketAddr) {
        if self.connections.caller_on(id).is_some() {
            self.send(id, Message::Reached(Socket(address)));
        }
    }

    /// Notes that a link's peer has reached this agent, so that it is not asked about that again.
    pub(crate) fn note_reached(&mut self, id: LinkId, address: SocketAddr) {
        if let Some(link) = self.link_mut(id) {
            link.dial_back.reached_at = Some(address);
        }
    }
}
