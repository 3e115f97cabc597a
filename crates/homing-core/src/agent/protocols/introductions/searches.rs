//! Answers the searches of version 0.4, which has no stand-ins. They are never passed on.

use homing_types::fleet::FleetId;
use homing_types::{Address, NodeId};

use super::{IntroductionState, link_to};
use crate::agent::context::Context;
use crate::introductions::{Found, IntroductionMessage, Search, Step};
use crate::limits::INTRODUCTION_BYTES_MAX;
use crate::message::{LookupKey, Message, Sought};

impl Context<'_, IntroductionState> {
    pub(super) fn on_search(&mut self, sender: NodeId, search: &Search) {
        // Until it has caught up, this agent may not know that a member has been removed. Every
        // node on the path can read the answer.
        let is_acceptable = !self.fleets.is_catching_up()
            && (self.fleets.machine.is_valid_member(self.now, search.fleet, sender)
                || self.dialer.is_connected_relay(sender))
            && !search.path.iter().chain([&sender]).any(|it| self.is_barred(search.fleet, *it));
        if is_acceptable
            && let Some(link) = link_to(self, sender)
            && let Some(found) = self.own_answer(search)
        {
            let bytes = IntroductionMessage::Found(found).encode();
            if bytes.len() <= INTRODUCTION_BYTES_MAX {
                self.send(link, Message::Introduction(bytes));
            }
        }
    }

    fn own_answer(&self, search: &Search) -> Option<Found> {
        let own = self.fleets.machine.own(self.now).find(|own| own.fleet() == search.fleet)?;
        let is_meant = match &search.sought {
            Sought::Member(LookupKey::NodeId(id)) => *id == self.me,
            Sought::Member(LookupKey::Address(prefix)) => Address::of(&self.me).prefix() == *prefix,
            // A standby answers too, because the holder of its name may have stopped.
            Sought::Member(LookupKey::Name(name)) => own.name.as_ref() == Some(name),
            Sought::Tag(tag) => own.tags.contains(tag),
        };
        let record = self.instance.own.record().filter(|_| is_meant)?.bytes().to_vec().into();
        let Step::Welcome(welcome) = self.welcome(search.endpoint)? else { return None };
        Some(Found { fleet: search.fleet, path: search.path.clone(), record, welcome })
    }

    fn is_barred(&self, fleet: FleetId, node: NodeId) -> bool {
        let machine = &self.fleets.machine;
        let is_removed = machine.ledger(fleet).is_none_or(|ledger| ledger.removal(node).is_some());
        (is_removed && !machine.is_valid_member(self.now, fleet, node))
            || self.access(self.now, node).is_excluded()
    }
}
