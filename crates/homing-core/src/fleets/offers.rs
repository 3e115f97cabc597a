//! What this agent offers to a fleet, and which members may use it.
//!
//! The owner's choice is stored apart from the membership, because it can precede the join. Each
//! membership repeats it, which tells the callers and carries it to a host that has only the key.

use homing_types::fleet::{FleetId, Invitation, Membership, Party, Selector};
use homing_types::{Name, NodeId, Now, Scope, Service, cbor};

use super::Fleets;
use super::rows::Row;

/// The members that may use a service, in the words of the policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callers {
    /// Those who may; empty if nobody may.
    pub to: Vec<Selector>,
    /// Those who may not, if `to` is every member.
    pub except: Vec<Selector>,
}

impl Fleets {
    /// Limits what this agent offers to a fleet that it has joined or is about to join, and returns
    /// whether that has changed.
    pub fn set_offer(&mut self, now: Now, id: FleetId, offer: Scope) -> bool {
        self.fresh_offers.insert(id);
        self.store_offer(now, id, offer)
    }

    fn store_offer(&mut self, now: Now, id: FleetId, offer: Scope) -> bool {
        let held = self.fleets.get(&id).and_then(|fleet| self.latest(fleet)).cloned();
        let before = self.choice(id, held.as_ref());
        let choice: Option<Vec<_>> = match offer {
            Scope::All => None,
            Scope::Only(services) => Some(services.into_iter().collect()),
        };
        if self.offers.insert(id, choice.clone()).as_ref() != Some(&choice) {
            self.write(id, Row::Offer, Some(&cbor::encode(&choice)));
        }
        if let Some(held) = held
            && held.offers != self.offers_under(id, held.invitation(), None)
        {
            self.reissue(now, &held, held.notice());
        }
        before != choice
    }

    /// Takes back the choice in a membership that this identity has signed on another host.
    pub(super) fn recover_offer(&mut self, now: Now, returned: &Membership) {
        let id = returned.fleet();
        if !self.offers.contains_key(&id)
            && let Some(choice) = self.choice(id, Some(returned))
        {
            self.store_offer(now, id, Scope::Only(choice.into_iter().collect()));
        }
    }

    /// Offers no more than a membership does that was signed after this store was copied.
    pub(crate) fn inherit_offer(&mut self, now: Now, later: &Membership) {
        let id = later.fleet();
        let Some(held) = self.fleets.get(&id).and_then(|fleet| self.latest(fleet)) else { return };
        let stored = self.choice(id, Some(held));
        if let Some(mut limit) = signed_choice(later).filter(|_| !self.fresh_offers.contains(&id)) {
            limit.retain(|it| stored.as_ref().is_none_or(|stored| stored.contains(it)));
            self.store_offer(now, id, Scope::Only(limit.into_iter().collect()));
        }
    }

    /// Returns what the owner has chosen to offer to a fleet.
    #[must_use]
    pub fn offer(&self, id: FleetId) -> Scope {
        let held = self.fleets.get(&id).and_then(|fleet| self.latest(fleet));
        self.choice(id, held).map_or(Scope::All, |choice| Scope::Only(choice.into_iter().collect()))
    }

    /// Returns the only services that the owner wants to offer, if there is such a limit.
    fn choice(&self, id: FleetId, held: Option<&Membership>) -> Option<Vec<Service>> {
        self.offers.get(&id).cloned().unwrap_or_else(|| held.and_then(signed_choice))
    }

    /// Returns the limit for a membership under `invitation` that follows the one `held`.
    pub(super) fn offers_under(
        &self,
        id: FleetId,
        invitation: &Invitation,
        held: Option<&Membership>,
    ) -> Option<Vec<Service>> {
        let Some(mut choice) = self.choice(id, held) else { return invitation.offers.clone() };
        choice.retain(|it| invitation.offers.as_ref().is_none_or(|limit| limit.contains(it)));
        Some(choice)
    }

    /// Returns whether the owner keeps a service from a fleet. A membership says so only once the
    /// counter of its invitation, if there is one, has signed it.
    pub(super) fn withholds(&self, id: FleetId, service: &Service) -> bool {
        matches!(self.offers.get(&id), Some(Some(choice)) if !choice.contains(service))
    }

    /// Returns who may use a service of this agent, or `None` without a membership or a policy.
    #[must_use]
    pub fn callers(&self, id: FleetId, service: &Service) -> Option<Callers> {
        let fleet = self.fleets.get(&id)?;
        let (own, (_, policy)) = (self.latest(fleet)?, fleet.directory.ledger.policy()?);

        let may_use = |callers: &Selector| {
            // This stands for a member that nothing else in the policy selects.
            let name: Option<Name> =
                callers.name_pattern().and_then(|names| names.replace('*', "x").parse().ok());
            let caller = Party {
                node_id: if let Selector::Node(node) = callers { *node } else { NodeId([0; 32]) },
                name: name.as_ref(),
                tags: if let Selector::Tag(tag) = callers {
                    std::slice::from_ref(tag)
                } else {
                    &[]
                },
                uses: None,
                offers: None,
            };
            let ports = self.ports_behind(service);
            !self.withholds(id, service)
                && policy.decide_exposed(caller, own.party(), service, ports).allowed
        };

        // The answer is what holds for any member, and the selectors for which the opposite holds.
        let is_open = may_use(&Selector::Any);
        let rules = policy.rules.iter().filter(|rule| policy.selects(&rule.to, own.party()));
        let mut others = Vec::new();
        for callers in rules.flat_map(|rule| policy.expand(&rule.from)) {
            if !others.contains(callers) && may_use(callers) != is_open {
                others.push(callers.clone());
            }
        }

        Some(if is_open {
            Callers { to: vec![Selector::Any], except: others }
        } else {
            Callers { to: others, except: Vec::new() }
        })
    }
}

/// Returns the limit in a membership, unless it only repeats that of its invitation.
fn signed_choice(membership: &Membership) -> Option<Vec<Service>> {
    membership.offers.clone().filter(|_| membership.offers != membership.invitation().offers)
}
