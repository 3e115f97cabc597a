//! Lets a message that was sent to a member's name follow that name to its next holder.
//!
//! A relay announces the holders of the names that this agent has asked about. A new link to it knows
//! of no earlier question, so the fleet's part asks about [`MailState::awaited_names`] again.

use std::collections::{BTreeMap, BTreeSet};

use homing_base::fleet::MemberName;
use homing_base::{Name, NodeId, Service};

use super::MailState;
use crate::agent::access::built_in;
use crate::agent::context::Context;
use crate::agent::naming;
use crate::io::PeerRef;

impl MailState {
    /// Lists the names that undelivered messages would follow.
    pub(crate) fn awaited_names(&self) -> BTreeSet<Name> {
        self.machine.named().map(|(name, _)| name.member.clone()).collect()
    }
}

impl Context<'_, MailState> {
    /// Moves the messages whose name has a new holder, if a name may have changed hands.
    pub(super) fn follow_names(&mut self) {
        if !std::mem::take(&mut self.own().are_holders_stale) {
            return;
        }
        let mut holders = BTreeMap::new();
        let mut moves = Vec::new();
        for (name, message) in self.mail.machine.named() {
            let holder = *holders.entry(name).or_insert_with(|| self.permitted_holder(name));
            moves.extend(holder.filter(|it| *it != message.to).map(|it| (message.parcel.id, it)));
        }
        if moves.is_empty() {
            return;
        }
        let now = self.now;
        self.own().machine.redirect_all(now, moves);
        self.pump();
    }

    /// Returns whether a member has no link, and another holds its name.
    pub(super) fn is_replaced(&self, peer: NodeId) -> bool {
        let fleets = &self.fleets.machine;
        !self.mail.up.contains(peer)
            && self.access(self.now, peer).is_member()
            && fleets.claims_of(peer).any(|claim| claim.name.is_some())
            && fleets.name_of(self.now, peer).is_none()
    }

    /// Returns the other member that holds a name, if this agent may send it messages.
    fn permitted_holder(&self, name: &MemberName) -> Option<NodeId> {
        let holder = naming::member(self, self.now, &PeerRef::Member(name.clone())).ok()??;
        let decision = self.access(self.now, holder).outgoing(&built_in(Service::MESSAGE));
        (holder != self.me && decision.is_permitted()).then_some(holder)
    }
}
