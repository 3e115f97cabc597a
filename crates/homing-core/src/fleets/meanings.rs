//! Keeps an agent's fleets apart: says which of them a tag or a saved name belongs to.

use homing_types::fleet::{FleetId, TagRef};
use homing_types::{Name, NodeId, Now};

use super::directory::Directory;
use super::{Fleets, failure};
use crate::io::{Failure, FleetCause, Meaning};

impl Fleets {
    /// Lists the fleets that have a tag. One with an open invitation for it has it too: otherwise its
    /// calls would go to another fleet whenever its own members are gone, or not known yet.
    pub fn with_tag(&self, now: Now, tag: &TagRef) -> impl Iterator<Item = FleetId> {
        let has_tag = move |directory: &Directory| {
            let ledger = &directory.ledger;
            tagged(now, directory, &tag.tag).next().is_some()
                || ledger.invitations().any(|(_, it)| {
                    it.tags.contains(&tag.tag)
                        && it.expires > now.wall
                        && !ledger.is_revoked(&it.key)
                        && !ledger.is_closed(&it.key)
                })
        };
        self.named(tag.fleet.as_ref()).filter(move |(_, it)| has_tag(&it.directory)).map(|it| it.0)
    }

    /// Fails if a tag stands for different members in two fleets.
    pub(crate) fn check_tag(&self, now: Now, tag: &TagRef) -> Result<(), Failure> {
        if self.ids(tag.fleet.as_ref()).nth(1).is_none() {
            return Ok(());
        }
        let mut all = self.with_tag(now, tag).map(|id| &self.fleets[&id].directory);
        let Some(first) = all.next() else { return Ok(()) };
        let Some(other) = all.find(|it| tagged(now, it, &tag.tag).ne(tagged(now, first, &tag.tag)))
        else {
            return Ok(());
        };
        let other = other.ledger.name().clone();
        Err(failure(first.ledger.name(), FleetCause::AmbiguousTag { tag: tag.tag.clone(), other }))
    }

    /// Adds a fleet's name to a tag, unless this agent has left that fleet or the tag names another.
    #[must_use]
    pub fn tag_in(&self, id: FleetId, tag: &TagRef) -> Option<TagRef> {
        let (_, fleet) = self.named(tag.fleet.as_ref()).find(|(other, _)| *other == id)?;
        Some(TagRef { tag: tag.tag.clone(), fleet: Some(fleet.directory.ledger.name().clone()) })
    }

    /// Lists the fleets that this agent was in before this run.
    #[must_use]
    pub fn earlier_fleets(&self, now: Now) -> Vec<FleetId> {
        let is_earlier = |directory: &Directory| {
            let own = directory.member(self.me);
            own.is_none_or(|it| now.wall.since(it.membership.since) > now.mono.since(self.started))
        };
        self.involved().filter(|(_, it)| is_earlier(&it.directory)).map(|(id, _)| id).collect()
    }

    /// Describes the holder of a name in each fleet that has one.
    pub(crate) fn holders(&self, now: Now, fleet: Option<&Name>, name: &Name) -> Vec<Meaning> {
        let holders = self.named(fleet).filter_map(|(_, it)| {
            let holder = it.directory.holder(now.wall, name)?;
            describe(&it.directory, holder.membership.node_id())
        });
        holders.collect()
    }

    /// Describes an identity in each fleet that knows it, even if its membership has ended.
    #[must_use]
    pub fn meanings_of(&self, fleet: Option<&Name>, node: NodeId) -> Vec<Meaning> {
        self.named(fleet).filter_map(|(_, it)| describe(&it.directory, node)).collect()
    }
}

fn describe(directory: &Directory, node: NodeId) -> Option<Meaning> {
    let role = directory.role_of(directory.member(node)?);
    Some(Meaning::of_member(directory.ledger.id(), node, role))
}

fn tagged<'a>(
    now: Now,
    directory: &'a Directory,
    tag: &Name,
) -> impl Iterator<Item = NodeId> + use<'a> {
    let all = directory.tagged(tag, NodeId([0; 32]));
    all.filter(move |it| directory.has_place(now.wall, it)).map(|it| it.membership.node_id())
}
