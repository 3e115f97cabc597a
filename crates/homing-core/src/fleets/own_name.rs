//! The name that this agent claims in its fleets, where that changes after the join.
//!
//! Both changes wait for a seed's word, because a member knows only some of the others.

use homing_types::fleet::{FleetError, FleetId, Ledger, Membership, Party, Terms};
use homing_types::{Name, NodeId, Now};

use super::basis::assigned_name;
use super::own::start_after;
use super::wire::{Exchange, Listing};
use super::{Fleet, Fleets};
use crate::io::NameObstacle;
use crate::message::LookupKey;

/// The ID of the question who has the configured name. It is just below those of lookups.
pub(super) const NAME_QUERY: u64 = (1 << 62) - 1;

impl Fleets {
    /// Sets the name that this agent takes if it joins a fleet without one.
    pub fn set_default_name(&mut self, name: Option<Name>) {
        self.default_name = name;
    }

    /// Sets the name in this agent's settings, which its memberships follow where they may.
    pub fn set_configured_name(&mut self, now: Now, name: Option<Name>) {
        self.configured_name = name;
        // An administrator knows all members, and may have no seed.
        let administered = self.ids(None).filter(|id| self.administers(*id));
        for id in administered.collect::<Vec<_>>() {
            self.take_configured_name(now, id);
        }
    }

    /// Asks the seeds who has the configured name, if this agent has another.
    pub(super) fn ask_for_name(&mut self, now: Now, id: FleetId) {
        let Some((_, name)) = self.wanted_name(now, &self.fleets[&id]) else { return };
        let question = Exchange::Find(NAME_QUERY, LookupKey::Name(name.clone()));
        for seed in self.seeds_of(id).collect::<Vec<_>>() {
            self.send(seed, id, question.clone());
        }
    }

    pub(super) fn on_name_answer(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        listings: &[Listing],
    ) {
        if !self.is_seed(id, from) {
            return;
        }
        if let Some(holder) = listings.first() {
            self.accept_found(now, from, id, holder);
        }
        self.take_configured_name(now, id);
    }

    fn take_configured_name(&mut self, now: Now, id: FleetId) {
        if let Some(Ok(membership)) = self.renamed(now, &self.fleets[&id]) {
            self.adopt(now, membership);
        }
    }

    /// Returns this agent's membership and its configured name, if they disagree.
    fn wanted_name<'a>(&'a self, now: Now, fleet: &'a Fleet) -> Option<(&'a Membership, &'a Name)> {
        let own = self.latest(fleet)?;
        let name = self.configured_name.as_ref().filter(|name| own.name.as_ref() != Some(*name))?;
        // A token for a single name supplies that setting, but only for its own fleet.
        let is_from_token = self
            .own(now)
            .filter_map(|it| it.invitation().names.as_ref())
            .any(|names| names.only_name().as_ref() == Some(name));
        fleet.directory.valid(now.wall, self.me).filter(|_| !is_from_token).map(|_| (own, name))
    }

    /// Signs a membership under the configured name, or says why not. `None` means that it has it.
    pub(super) fn renamed(
        &self,
        now: Now,
        fleet: &Fleet,
    ) -> Option<Result<Membership, NameObstacle>> {
        let (own, name) = self.wanted_name(now, fleet)?;
        let ledger = &fleet.directory.ledger;
        if let Some(assigned) = assigned_name(own.invitation()) {
            return Some(Err(NameObstacle::Assigned(assigned)));
        }
        if let Some(rule) = evaded_rule(ledger, own.party(), name) {
            return Some(Err(NameObstacle::Rule(rule)));
        }

        let mut terms = Terms::clone(own);
        (terms.name, terms.default_name) = (Some(name.clone()), None);
        if let Some(holder) = fleet.directory.holder(now.wall, name).map(|it| &it.membership) {
            let is_twin = holder.role().is_replaceable_by(own.role())
                && holder.invitation().names == own.invitation().names;
            if !is_twin {
                return Some(Err(NameObstacle::Held(name.clone(), holder.node_id())));
            }
            // It replaces that member, as a join under this name would.
            terms.since = now.wall;
        } else if let Some(title) = fleet.directory.titles.get(name)
            && title.holder != self.me
            && !title.role().passes_name_to(own.role())
        {
            return Some(Err(NameObstacle::Held(name.clone(), title.holder)));
        }

        Some(self.sign_name(now, ledger, own, terms).map_err(NameObstacle::Refused))
    }

    /// Adds part of the node ID to the machine's name, after a seed has said whose that name is.
    pub(super) fn give_way(&mut self, now: Now, id: FleetId) {
        let Fleet { directory, application, .. } = &*self.fleets[&id];
        let Some(own) = directory.member(self.me).filter(|own| {
            own.membership.is_named_by_default()
                && application.is_none()
                && directory.needs_other_name(now.wall, own)
        }) else {
            return;
        };
        let mut terms = Terms::clone(&own.membership);
        terms.name = terms.name.and_then(|name| {
            let stem = format!("{:.58}", name.as_str());
            format!("{}-{:.4}", stem.trim_end_matches('-'), self.me.fmt_short()).parse().ok()
        });
        match self.sign_name(now, &directory.ledger, &own.membership, terms) {
            Ok(membership) if membership.name != own.membership.name => self.adopt(now, membership),
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot take another name"),
        }
    }

    fn sign_name(
        &self,
        now: Now,
        ledger: &Ledger,
        own: &Membership,
        terms: Terms,
    ) -> Result<Membership, FleetError> {
        let membership = own.reissue(start_after(now.wall, own), &self.key, own.notice(), terms)?;
        ledger.check_name(now.wall, &membership).map(|()| membership)
    }
}

/// Finds a rule that restricts a member only under its present name, and returns its number.
fn evaded_rule(ledger: &Ledger, before: Party<'_>, name: &Name) -> Option<usize> {
    let (_, policy) = ledger.policy()?;
    let after = Party { name: Some(name), ..before };
    let index = policy.rules.iter().position(|rule| {
        rule.restricts()
            && [&rule.from, &rule.to]
                .into_iter()
                .any(|side| policy.selects(side, before) && !policy.selects(side, after))
    })?;
    Some(index + 1)
}
