//! Reads storage on behalf of one caller, and leaves out what that caller may not see.
//!
//! | entity | lookups | lists and searches |
//! |---|---|---|
//! | not of the registry's fleets | everyone | everyone |
//! | a present member | its fleet, the host, and everyone if published | the same |
//! | a stopped or replaced member | the same | nobody |
//! | a former member, or another fleet's | nobody | nobody |
//!
//! A service that the policy denies to the caller is left out, and makes no hit.
//!
//! Every route that shows entities reads through a [`Reader`]. See spec/10-registry.md, "Fleets".

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use homing_types::fleet::FleetId;
use homing_types::{Name, NodeId, Now, Record};

use super::audience::Audience;
use super::problem::{Outcome, Problem};
use super::views::EntityView;
use super::{App, fleets};
use crate::entity::{Entity, EntityKey, Status};
use crate::limits::{COUNTED_MAX, HITS_MAX, OFFSET_MAX, PAGE_MAX, PAGE_READS_MAX};
use crate::listing::services::Denied;
use crate::listing::{Listing, fleet_tag};
use crate::members::{Member, Members};
use crate::storage::{Browse, Cursor, Filter, Hit, Hits, Page, Query};

/// The registry as one caller sees it.
pub(super) struct Reader {
    app: App,
    pub(super) audience: Audience,
    pub(super) members: Arc<Members>,
    /// The fleets that the caller sees in full.
    open: BTreeSet<FleetId>,
}

impl Deref for Reader {
    type Target = App;

    fn deref(&self) -> &App {
        &self.app
    }
}

impl FromRequestParts<App> for Reader {
    type Rejection = Box<Problem>;

    async fn from_request_parts(request: &mut Parts, app: &App) -> Outcome<Self> {
        Self::new(app, Audience::of(&app.settings, request)).await
    }
}

impl Reader {
    pub(super) async fn new(app: &App, audience: Audience) -> Outcome<Self> {
        Ok(Self::among(app, audience, app.members().await?))
    }

    /// Creates a reader that takes its members from the caller and not from the registry's node.
    pub(super) fn among(app: &App, audience: Audience, members: Arc<Members>) -> Self {
        let open = match audience {
            Audience::Local => members.fleets.keys().copied().collect(),
            Audience::Peer(peer) => members.of(&peer).iter().map(|member| member.fleet).collect(),
            Audience::Public => BTreeSet::new(),
        };
        Self { app: Arc::clone(app), audience, members, open }
    }

    fn sees(&self, member: &Member) -> bool {
        let tags = &member.membership.tags;
        let has = |tag: &String| tag == "*" || tags.iter().any(|own| own.as_str() == tag);
        self.open.contains(&member.fleet) || self.settings.published.iter().any(has)
    }

    /// Returns the membership that the caller knows an agent by, preferring a present one.
    pub(super) fn member(&self, agent: &NodeId) -> Option<&Member> {
        let seen = self.members.of(agent).iter().filter(|member| self.sees(member));
        seen.min_by_key(|member| (!member.is_present, member.name.is_none()))
    }

    /// Returns whether the caller may look an agent up.
    pub(super) fn may_read(&self, entity: &Entity) -> bool {
        let agent = entity.node_id();
        !self.members.is_private(&agent, &entity.listing) || self.member(&agent).is_some()
    }

    /// Returns whether an agent appears in the caller's lists and searches.
    pub(super) fn lists(&self, agent: &NodeId, listing: &Listing) -> bool {
        !self.members.is_private(agent, listing)
            || self.member(agent).is_some_and(|member| member.is_present)
    }

    /// Returns what the caller may not use of an agent.
    pub(super) fn denied(&self, record: &Record) -> Denied {
        match self.audience {
            Audience::Peer(peer) => self.members.denied(record, Some(peer)),
            Audience::Local | Audience::Public => self.members.denied(record, None),
        }
    }

    /// Returns whether the caller gets an entity that has passed a filter in storage.
    fn selects(&self, entity: &Entity, filter: &Filter) -> bool {
        self.lists(&entity.node_id(), &entity.listing)
            && self.denied(&entity.record).still_fits(&entity.listing, filter)
    }

    /// Takes the denied services out of a hit's matches, and drops a hit that has no others.
    fn narrowed(&self, mut hit: Hit) -> Option<Hit> {
        let denied = self.denied(&hit.entity.record);
        let had_words = !hit.score.matched.is_empty();
        hit.score.matched.retain(|found| !denied.explains(&hit.entity.listing, found));
        (!had_words || !hit.score.matched.is_empty()).then_some(hit)
    }

    /// Lists the present members whose cards a search misses, because they are not stored yet.
    pub(super) async fn missing_cards(&self) -> Outcome<BTreeSet<NodeId>> {
        let counts = |it: &Member| it.is_present && it.may_have_card && self.sees(it);
        let members = self.members.iter().filter(|(_, member)| counts(member));
        let mut missing: BTreeSet<NodeId> = members.map(|(agent, _)| agent).collect();
        missing.remove(&self.network.node_id());
        if !missing.is_empty() {
            let stored = self.storage.summaries(missing.iter().copied().collect()).await?;
            for summary in stored.iter().filter(|summary| summary.has_card) {
                missing.remove(&summary.node_id);
            }
        }
        Ok(missing)
    }

    /// Returns whether the caller may hear of a change to an agent.
    pub(super) async fn may_follow(&self, agent: &NodeId) -> Outcome<bool> {
        if !self.members.has_fleets() || self.audience == Audience::Local {
            return Ok(true);
        }
        // An entity that has been swept no longer says whether it was private.
        let Some(entity) = self.storage.entity(agent).await? else {
            return Ok(self.member(agent).is_some());
        };
        // A new member's record can arrive before the cached members have it.
        let is_fellow = self.open.iter().any(|id| entity.listing.tags.contains(&fleet_tag(*id)));
        Ok(is_fellow || self.may_read(&entity))
    }

    /// Lists the registries that a search on the caller's behalf may ask through the tunnel.
    pub(super) async fn registries(&self) -> Vec<NodeId> {
        let serves = |member: &Member| member.is_present && member.is_registry;
        let fellows =
            self.members.iter().filter(|(_, it)| serves(it) && self.open.contains(&it.fleet));
        let mut all: Vec<NodeId> = fellows.map(|(agent, _)| agent).collect();
        all.dedup();
        let trusted = self.network.registries().await;
        all.extend(trusted.into_iter().filter(|peer| self.members.of(peer).is_empty()));
        all.retain(|peer| *peer != self.network.node_id());
        all
    }

    /// Lists the members that hold a name, in one fleet or in any.
    pub(super) fn holders(&self, name: &Name, fleet: Option<&Name>) -> BTreeSet<NodeId> {
        let holds = |member: &Member| {
            member.name.as_ref() == Some(name) && fleet.is_none_or(|it| *it == member.fleet_name)
        };
        let holders = self.members.iter().filter(|(_, member)| holds(member) && self.sees(member));
        holders.map(|(agent, _)| agent).collect()
    }

    /// Returns an entity of any status.
    pub(super) async fn entity(&self, id: &NodeId) -> Outcome<Option<Entity>> {
        Ok(self.storage.entity(id).await?.filter(|entity| self.may_read(entity)))
    }

    /// Returns the entities that a key can mean. A name's holder goes before all who only claim it.
    pub(super) async fn by_key(&self, now: Now, key: &EntityKey) -> Outcome<Vec<Entity>> {
        let agents = match key {
            EntityKey::NodeId(id) => BTreeSet::from([*id]),
            EntityKey::Member(name) => self.holders(&name.member, Some(&name.fleet)),
            EntityKey::Address(address) => {
                let all = self.storage.by_address(address).await?;
                return Ok(all.into_iter().filter(|entity| self.may_read(entity)).collect());
            }
            EntityKey::Name(name) => match self.holders(name, None) {
                holders if !holders.is_empty() => holders,
                _ => {
                    let mut all = self.storage.by_name(now, name).await?;
                    all.retain(|it| !self.members.is_private(&it.node_id(), &it.listing));
                    return Ok(all);
                }
            },
        };
        let mut entities = Vec::new();
        for agent in agents {
            entities.extend(self.entity(&agent).await?);
        }
        Ok(entities)
    }

    /// Fills a page with the listed entities that `select` accepts. After [`PAGE_READS_MAX`] reads
    /// it returns a short page with a cursor.
    pub(super) async fn page<T>(
        &self,
        now: Now,
        browse: &Browse,
        after: Option<Cursor>,
        limit: u32,
        select: impl Fn(&Entity) -> Option<T>,
    ) -> Outcome<Page<T>> {
        let mut page = Page { items: Vec::new(), next: after };
        let index_only = *browse == Browse { filter: browse.filter.clone(), ..Browse::default() };
        for _ in 0..PAGE_READS_MAX {
            let after = page.next.as_ref();
            let missing = limit - page.items.len() as u32;
            let read = if index_only {
                self.storage.page(now, &browse.filter, after, missing).await?
            } else {
                self.storage.browse(now, browse, after, missing).await?
            };
            let listed = read.items.iter().filter(|it| self.selects(it, &browse.filter));
            page.items.extend(listed.filter_map(&select));
            page.next = read.next;
            if page.next.is_none() || page.items.len() == limit as usize {
                break;
            }
        }
        Ok(page)
    }

    /// Searches the listed entities. The others take no place among the hits and are not counted.
    pub(super) async fn search(&self, now: Now, query: &Query) -> Outcome<Hits> {
        if !self.members.has_fleets() {
            let mut found = self.storage.search(now, query).await?;
            let before = found.hits.len();
            found.hits.retain(|hit| !hit.entity.listing.is_private());
            found.total = found.total.saturating_sub((before - found.hits.len()) as u64);
            return Ok(found);
        }
        let wanted = u64::from(query.offset)..u64::from(query.offset + query.limit);
        let mut found = Hits { hits: Vec::new(), total: 0 };
        for offset in (0..=OFFSET_MAX).step_by(HITS_MAX as usize) {
            let part = Query { offset, limit: HITS_MAX, ..query.clone() };
            let hits = self.storage.search(now, &part).await?.hits;
            let is_last = hits.len() < HITS_MAX as usize;
            let selected = hits.into_iter().filter(|it| self.selects(&it.entity, &query.filter));
            for hit in selected.filter_map(|hit| self.narrowed(hit)) {
                found.hits.extend(wanted.contains(&found.total).then_some(hit));
                found.total += 1;
            }
            if is_last || (found.total >= wanted.end && offset >= COUNTED_MAX) {
                break;
            }
        }
        Ok(found)
    }

    /// Counts the words of the live entities that storage counts and the caller's lists omit.
    pub(super) async fn unlisted(
        &self,
        now: Now,
        words: impl Fn(&Entity) -> Vec<String>,
    ) -> Outcome<BTreeMap<String, u64>> {
        let filter = Filter { tag_groups: vec![self.members.private_tags()], ..Filter::default() };
        let mut counts = BTreeMap::new();
        let mut after = None;
        loop {
            let page = self.storage.page(now, &filter, after.as_ref(), PAGE_MAX).await?;
            let unlisted = page.items.iter().filter(|it| !self.lists(&it.node_id(), &it.listing));
            for word in unlisted.flat_map(&words) {
                *counts.entry(word).or_default() += 1;
            }
            after = page.next;
            if after.is_none() {
                return Ok(counts);
            }
        }
    }

    /// Describes an entity, with its verified memberships.
    pub(super) async fn view(&self, entity: &Entity, now: Now) -> EntityView {
        let mut view = self.brief_view(entity, now);
        self.add_fleets(&entity.record, &mut view).await;
        view
    }

    /// Describes an entity without asking the node for its memberships.
    pub(super) fn brief_view(&self, entity: &Entity, now: Now) -> EntityView {
        self.corrected(&entity.record, EntityView::of(entity, now))
    }

    /// Replaces what a member's record claims with what its fleet says.
    pub(super) fn corrected(&self, record: &Record, mut view: EntityView) -> EntityView {
        let Some(member) = self.member(&record.node_id()) else { return view };
        view.name = member.name.as_ref().map(ToString::to_string);
        view.member = member.full_name();
        let denied = self.denied(record);
        view.services.retain(|service| !denied.has_service(service));
        view.protocols.retain(|protocol| !denied.has_protocol(protocol));
        if !member.is_present && view.status == Status::Active {
            view.status = Status::Inactive;
        }
        view
    }

    /// Adds the verified memberships, except those in the registry's fleets that are not seen.
    pub(super) async fn add_fleets(&self, record: &Record, view: &mut EntityView) {
        let memberships = self.members.of(&record.node_id());
        let unseen = memberships.iter().filter(|member| !self.sees(member));
        let unseen: Vec<String> = unseen.map(|member| member.fleet.to_string()).collect();
        view.fleets = fleets::verified(&*self.network, record).await;
        view.fleets.retain(|fleet| !unseen.contains(&fleet.id));
    }
}
