//! Lets a message that was sent to a member's name follow that name to its replacement.
//!
//! A relay announces the holders of the names that this agent has asked about. A new link to it knows
//! of no earlier question, so the fleet's part asks about [`MailState::awaited_names`] again.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::fleet::{MemberName, TagRef};
use homing_types::{Name, NodeId, Service};

use super::MailState;
use crate::agent::access::built_in;
use crate::agent::context::Context;
use crate::agent::{meanings, naming};
use crate::io::{Addressee, Outgoing, PeerRef, Placement};

impl MailState {
    /// Lists the names that undelivered messages would follow.
    pub(crate) fn awaited_names(&self) -> BTreeSet<Name> {
        self.machine.named().map(|(name, _)| name.member.clone()).collect()
    }
}

impl Context<'_, MailState> {
    /// Returns what a message for `peer` is sent to, if that can mean another member later.
    pub(super) fn addressee(
        &self,
        reference: &PeerRef,
        peer: NodeId,
        tag: Option<&TagRef>,
    ) -> Option<Addressee> {
        if let Some(tag) = tag {
            return Some(Addressee::Tag(tag.clone(), meanings::fleet_of_tag(self, tag, peer)));
        }
        let name = naming::member_name(self, reference, peer)?;
        let meaning = self.fleets.machine.meanings_of(Some(&name.fleet), peer).pop();
        Some(Addressee::Name(name, meaning))
    }

    /// Moves the messages whose name has a new holder, if a name may have changed hands.
    pub(super) fn follow_names(&mut self) {
        if !std::mem::take(&mut self.own().are_holders_stale) {
            return;
        }
        let mut holders = BTreeMap::new();
        let mut moves = Vec::new();
        for (name, message) in self.mail.machine.named() {
            let holder = *holders.entry(name).or_insert_with(|| self.permitted_holder(name));
            let next = holder.filter(|it| *it != message.to && self.may_inherit(message, *it));
            moves.extend(next.map(|it| (message.parcel.id, it)));
        }
        if moves.is_empty() {
            return;
        }
        let now = self.now;
        self.own().machine.redirect_all(now, moves);
        self.pump();
    }

    /// Returns whether the holder of a name is in the role that a message's recipient had, or has.
    fn may_inherit(&self, message: &Outgoing, holder: NodeId) -> bool {
        let Placement::Movable(Addressee::Name(name, saved)) = &message.placement else {
            return false;
        };
        let describe = |peer| self.fleets.machine.meanings_of(Some(&name.fleet), peer).pop();
        let Some(holder) = describe(holder) else { return false };
        let meant: Vec<_> = saved.iter().cloned().chain(describe(message.to)).collect();
        meant.is_empty() || meant.iter().any(|it| it.passes_to(&holder))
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
