//! Sends this agent's record and statements on every link that lacks them.

use homing_types::{Mono, NodeId};

use super::Connections;
use crate::agent::context::Context;
use crate::io::LinkId;
use crate::limits::TRUST_REPEAT;
use crate::links::Link;
use crate::message::Message;
use crate::trust::is_undelivered;

impl Context<'_, Connections> {
    /// Sends a new record, as a `Hello` on the links that were waiting for the first one.
    pub(super) fn announce_record(&mut self) {
        for id in self.connections.links.select(|link| link.last_sent.record.is_none()) {
            self.send_hello(id);
        }
        for id in self.connections.links.ids() {
            self.send_own_record(id);
        }
        self.send_candidates_to_all();
    }

    pub(super) fn repeat_hellos(&mut self) {
        for id in self.connections.links.select(|link| link.last_sent.record.is_some()) {
            self.send_hello(id);
        }
    }

    /// Sends our latest record on an authenticated link that has carried an older one.
    pub(super) fn send_own_record(&mut self, id: LinkId) {
        let Some((record, link)) = self.instance.own.record().zip(self.connections.links.link(id))
        else {
            return;
        };
        if link.proven.is_some() && link.last_sent.record.is_some_and(|s| s < record.sequence) {
            let (sequence, bytes) = (record.sequence, record.bytes().to_vec());
            self.send_record(id, &bytes);
            if let Some(link) = self.link_mut(id) {
                link.last_sent.record = Some(sequence);
            }
        }
    }

    /// Sends both statements with a peer.
    pub(super) fn send_trust(&mut self, peer: NodeId) {
        let (now, sync) = (self.now.mono, self.statements.trust.sync(peer));
        let is_empty = sync.mine.is_none() && sync.yours.is_none();
        for id in self.connections.links.ids_of(peer) {
            let Some(Link { last_sent, .. }) = self.link_mut(id) else { continue };
            if last_sent.trust.as_ref().map_or(!is_empty, |sent| *sent != sync) {
                last_sent.trust = Some(sync.clone());
                (last_sent.trust_at, last_sent.trust_repeats) = (now, 0);
                self.send_request(id, Message::Trust(sync.clone()));
            }
        }
    }

    /// Resends statements that a connected peer has not confirmed.
    pub(super) fn repeat_trust(&mut self, id: LinkId) {
        let now = self.now.mono;
        let due = self.connections.links.link(id).and_then(|link| self.trust_repeat_at(link));
        if due.is_some_and(|at| at <= now)
            && let Some(Link { last_sent, .. }) = self.link_mut(id)
        {
            last_sent.trust_at = now;
            last_sent.trust_repeats += 1;
            if let Some(sync) = last_sent.trust.clone() {
                self.send_request(id, Message::Trust(sync));
            }
        }
    }

    pub(super) fn trust_repeat_at(&self, link: &Link) -> Option<Mono> {
        link.last_sent.trust.as_ref()?;
        self.statements.trust.pair(link.peer()?).filter(|pair| is_undelivered(self.now, pair))?;
        let wait = TRUST_REPEAT.nth(link.last_sent.trust_repeats);
        Some(link.last_sent.trust_at.after(wait))
    }
}
