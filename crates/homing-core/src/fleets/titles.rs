//! Remembers the role that each name belongs to, so that it outlasts the name's holder.
//!
//! A membership is forgotten some time after it has ended, and a rename replaces it at once. But rules
//! and scripts go on using the name, so it must not become free for any guest. Each node therefore
//! keeps a *title* for every name whose holder it has seen. A member sees only some claims, so a
//! seed's word replaces its own title.

use homing_types::fleet::{FleetId, Membership, Party, Role};
use homing_types::{Name, NodeId, Now, Wall, cbor};

use super::Fleets;
use super::directory::{Directory, Member};
use super::limits::{TITLES_PAGE_MAX, TITLES_UNCLAIMED_MAX};
use super::rows::Row;
use super::wire::{Exchange, Title};

impl Title {
    pub(super) fn role(&self) -> Role<'_> {
        Role { invitation: Some(self.invitation), tags: &self.tags, is_given_name: false }
    }
}

impl Directory {
    /// Returns whether the title of a name lets a claimant hold it.
    pub(super) fn is_entitled(&self, name: &Name, claimant: &Member) -> bool {
        self.titles.get(name).is_none_or(|title| {
            title.holder == claimant.membership.node_id()
                || title.role().passes_name_to(self.role_of(claimant))
                // A seed has seen this claim before the one from which the title comes.
                || claimant.seniority < title.seniority
        })
    }

    /// Returns the title of a name that nobody holds.
    pub(super) fn vacant_title(&self, now: Wall, name: &Name) -> Option<&Title> {
        self.titles.get(name).filter(|_| self.holder(now, name).is_none())
    }

    /// Returns the holder of the name in `claim`, or its last holder if the title excludes the claim.
    pub(super) fn owner_for(&self, now: Wall, claim: &Membership) -> Option<NodeId> {
        if let Some(holder) = self.holder_for(now, claim) {
            return Some(holder);
        }
        let title = self.titles.get(claim.name.as_ref()?)?;
        (!self.is_entitled_to_claim(claim.node_id())).then_some(title.holder)
    }

    /// Describes the title as the name's present holder gives it.
    fn current_title(&self, now: Wall, name: &Name) -> Option<Title> {
        let holder = self.holder(now, name)?;
        let invitation = self.invitation_of(holder);
        let earlier = self.titles.get(name).map_or(i64::MAX, |title| title.seniority);
        Some(Title {
            name: name.clone(),
            holder: holder.membership.node_id(),
            invitation: invitation.key,
            tags: invitation.tags.clone(),
            seniority: holder.seniority.min(earlier),
            is_ephemeral: holder.membership.is_ephemeral(),
        })
    }

    /// Returns whether any rule depends on who has a title's name.
    fn is_in_policy(&self, title: &Title) -> bool {
        let Some((_, policy)) = self.ledger.policy() else { return false };
        let nameless =
            Party { node_id: title.holder, name: None, tags: &[], uses: None, offers: None };
        let named = Party { name: Some(&title.name), ..nameless };
        let mut sides = policy.rules.iter().flat_map(|rule| [&rule.from, &rule.to]);
        sides.any(|side| policy.selects(side, named) != policy.selects(side, nameless))
    }
}

impl Fleets {
    /// Gives the title of the name in `claim` to that name's present holder.
    pub(super) fn update_title(&mut self, now: Now, claim: &Membership) {
        let id = claim.fleet();
        let directory = &self.fleets[&id].directory;
        if let Some(name) = &claim.name
            && let Some(title) = directory.current_title(now.wall, name)
        {
            self.set_title(id, title);
        }
    }

    /// Gives a title to each holder that has none stored.
    pub(super) fn complete_titles(&mut self, now: Now, id: FleetId) {
        let directory = &self.fleets[&id].directory;
        let lacking = directory.iter().map(|member| &member.membership).filter(|claim| {
            claim.name.as_ref().is_some_and(|name| !directory.titles.contains_key(name))
        });
        for claim in lacking.cloned().collect::<Vec<_>>() {
            self.update_title(now, &claim);
        }
    }

    fn set_title(&mut self, id: FleetId, title: Title) {
        if self.fleets[&id].directory.titles.get(&title.name) != Some(&title) {
            self.write(id, Row::title(&title.name), Some(&cbor::encode(&title)));
            self.fleet_mut(id).directory.titles.insert(title.name.clone(), title);
        }
    }

    /// Tells peers to whom a name belongs, if no listing of a holder can tell them.
    pub(super) fn send_title_if_vacant(
        &mut self,
        now: Now,
        to: &[NodeId],
        id: FleetId,
        name: &Name,
    ) {
        let directory = &self.fleets[&id].directory;
        let Some(title) = directory.vacant_title(now.wall, name).cloned() else { return };
        for node in to {
            self.send(*node, id, Exchange::Titles(vec![title.clone()]));
        }
    }

    /// Gives another carrier or a stand-in the titles that it cannot work out from the members.
    pub(super) fn send_vacant_titles(&mut self, now: Now, to: NodeId, id: FleetId) {
        let directory = &self.fleets[&id].directory;
        let vacant = directory.titles.keys().filter_map(|it| directory.vacant_title(now.wall, it));
        for page in vacant.cloned().collect::<Vec<_>>().chunks(TITLES_PAGE_MAX) {
            self.send(to, id, Exchange::Titles(page.to_vec()));
        }
    }

    pub(super) fn on_titles(&mut self, now: Now, from: NodeId, id: FleetId, titles: Vec<Title>) {
        // An ordinary member that serves as a seed may have met a later claimant first.
        let is_trusted = self.is_seed(id, from)
            && (self.is_carrying_seed(id, from) || self.peers[&from].administers.contains(&id));
        if !is_trusted {
            return;
        }

        for mut title in titles {
            let directory = &self.fleets[&id].directory;
            let claimants = directory.claimants(&title.name);
            title.seniority = title.seniority.max(i64::MIN / 2);
            if !self.public {
                // A member ranks claims by its own clock, and none of them came before the seed's.
                title.seniority =
                    claimants.clone().map(|it| it.seniority).fold(title.seniority, i64::min);
            } else if directory.titles.get(&title.name).is_some_and(|own| {
                // Carriers settle on the earliest claim, so that they agree.
                own.seniority <= title.seniority
            }) {
                continue;
            }

            let claimant = claimants.map(|it| it.membership.node_id()).next();
            self.set_title(id, title);
            if let Some(claimant) = claimant {
                self.note_affected(id, claimant);
            }
        }
        self.give_way(now, id);
    }

    /// Forgets the titles beyond the limit: those of ephemeral members first, and then the oldest.
    pub(super) fn sweep_titles(&mut self, id: FleetId) {
        let directory = &self.fleets[&id].directory;
        if directory.titles.len() <= TITLES_UNCLAIMED_MAX {
            return;
        }

        let is_unclaimed = |title: &&Title| directory.claimants(&title.name).next().is_none();
        let mut unclaimed: Vec<_> = directory.titles.values().filter(is_unclaimed).collect();
        let excess = unclaimed.len().saturating_sub(TITLES_UNCLAIMED_MAX);
        unclaimed
            .sort_by_cached_key(|it| (directory.is_in_policy(it), !it.is_ephemeral, it.seniority));

        let forgotten: Vec<_> = unclaimed[..excess].iter().map(|it| it.name.clone()).collect();
        for name in forgotten {
            self.fleet_mut(id).directory.titles.remove(&name);
            self.write(id, Row::title(&name), None);
        }
    }
}
