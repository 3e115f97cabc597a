//! Finds what a member has saved under a name that has since passed to a new key.
//!
//! A reference belongs to a key, so a replacement has none. It must not be told that nothing has
//! been saved, or its job starts from nothing. A *predecessor* is another member whose last name
//! in a fleet is the same, and from whose role that name may pass. Relays forget members in time, so
//! keepers remember names and tags too.
//!
//! An adoption retires the predecessor's reference. That host may boot again, and holds the name
//! whenever its replacement is stopped, but it must not lead readers back to what it had saved.
//!
//! Nothing here gives access. A reference is taken over by fetching it, like any other reader.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_api::{ApiError, Code, HOMING, words};
use homing_core::io::{Holding, Meaning, PeerRef, ReferenceKey, RosterEntry};
use homing_core::{Agent, Command};
use homing_retry::CallLimit;
use homing_streams::streams::Stream;
use homing_types::fleet::FleetId;
use homing_types::{Name, NodeId, Reference, cbor};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::certainty::NAMED_MAX;
use super::list::Keepers;
use super::value::content_of;
use super::wire::NO_CONTENT;
use crate::content::download::FetchSpec;
use crate::content::holdings::{Subject, aliases_of};
use crate::content::limits::{FRAME_BYTES_MAX, IDLE_TIMEOUT, PREDECESSORS_MAX, RECALL_TIMEOUT};
use crate::content::role::{Content, service};
use crate::content::store::versions::{Book, Group, Label};
use crate::content::wire::{Request, read_frame, write_frame};

/// A member's fleet, with its name and tags there.
type Claim = (FleetId, Name, Vec<Name>);

/// The latest version of a name among a member's predecessors.
#[derive(Debug)]
pub struct Legacy {
    /// The signed reference.
    pub reference: Reference,
    owner: NodeId,
    keepers: Option<Keepers>,
}

impl Content {
    /// Lists the predecessors of a member. A `name` makes sure of those that have such a reference.
    pub async fn predecessors(&self, member: NodeId, name: Option<&str>) -> Vec<NodeId> {
        let mut all = BTreeSet::new();
        for place in self.held_names(member).await {
            all.extend(self.predecessors_in(&place, name, true).await);
        }
        all.into_iter().collect()
    }

    async fn held_names(&self, member: NodeId) -> Vec<RosterEntry> {
        let now = self.dialer.agent.now();
        let look = move |agent: &Agent| agent.memberships(now, member);
        let all = self.dialer.agent.query(look).await.unwrap_or_default();
        all.into_iter().filter(|it| it.holds_name).collect()
    }

    /// Asks the keepers and, with `asks_fleet`, also the relay, which knows those whose keepers are off.
    async fn predecessors_in(
        &self,
        place: &RosterEntry,
        name: Option<&str>,
        asks_fleet: bool,
    ) -> Vec<NodeId> {
        let own = &place.membership;
        let Some(held) = &own.name else { return Vec::new() };
        let claim = Subject::KeeperOfClaim(own.fleet(), held, &own.tags);
        let kept = self.owners_known_as(claim, name).await;
        let mut candidates = kept.clone();
        if asks_fleet {
            candidates.extend(self.namesakes_and_removed(place).await);
        }
        candidates.remove(&own.node_id());

        // One that has been renamed keeps its references for itself.
        let is_namesake = |(fleet, name, _): &Claim| *fleet == own.fleet() && name == held;
        let heir = Meaning::of_member(own.fleet(), own.node_id(), own.role());
        let check = async |id: NodeId| {
            self.dialer.agent.ask_fleets(&PeerRef::NodeId(id)).await.ok()?;
            let Some(claims) = self.last_claims(id).await else {
                return kept.contains(&id).then_some(id);
            };
            let describe = move |agent: &Agent| agent.fleet_state().meanings_of(None, id);
            let roles = self.dialer.agent.query(describe).await.ok()?;
            let is_passed_on = roles.iter().any(|role| role.passes_to(&heir));
            (is_passed_on && claims.iter().any(is_namesake)).then_some(id)
        };
        join_all(candidates.into_iter().map(check)).await.into_iter().flatten().collect()
    }

    /// Lists the latest members that claim the same name, and the latest that have been removed.
    async fn namesakes_and_removed(&self, place: &RosterEntry) -> Vec<NodeId> {
        let fleet = place.membership.fleet();
        let mut namesakes = self.roster(fleet).await.unwrap_or_default();
        namesakes.retain(|it| it.membership.name == place.membership.name);
        let namesakes = namesakes.iter().map(|it| (it.membership.node_id(), it.membership.since));
        let look = move |agent: &Agent| Some(agent.fleet_ledger(fleet)?.removals().collect());
        let removed = self.dialer.agent.query(look).await.ok().flatten().unwrap_or_default();
        let latest = |mut all: Vec<(NodeId, homing_types::Wall)>| {
            all.sort_by_key(|(_, at)| Reverse(*at));
            all.into_iter().take(PREDECESSORS_MAX).map(|(id, _)| id)
        };
        latest(namesakes.collect()).chain(latest(removed)).collect()
    }

    /// Returns a member's last name and tags in each fleet, or `None` if it is unknown here.
    async fn last_claims(&self, id: NodeId) -> Option<Vec<Claim>> {
        let look = move |agent: &Agent| agent.fleet_state().last_claims(id, &service());
        self.dialer.agent.query(look).await.ok()?
    }

    /// Lists names for a member's reference, of which it shares one with those of its predecessors.
    pub async fn lasting_names(&self, owner: NodeId, reference: &str) -> Vec<String> {
        let mut names = Vec::new();
        for (fleet, name, tags) in self.last_claims(owner).await.unwrap_or_default() {
            let tags = tags.iter().map(Name::as_str).chain(tags.is_empty().then_some(""));
            names.extend(tags.map(|tag| format!("{}/{tag}/{name}/{reference}", fleet.fmt_short())));
        }
        names
    }

    /// Stores the name and tags of a kept reference's owner, for as long as they are known.
    pub(super) async fn note_claims(&self, label: &Label) -> Result<(), ApiError> {
        let Some(owner) = label.owner() else { return Ok(()) };
        let Some(claims) = self.last_claims(owner).await else { return Ok(()) };
        let key = |(fleet, name, tags): &Claim| Subject::KeeperOfClaim(*fleet, name, tags).key().0;
        let claims: Vec<_> = claims.iter().map(key).collect();
        if self.store.read_book(|book| book.get(label).is_some_and(|it| it.claims != claims)) {
            let label = label.clone();
            let note = move |book: &mut Book| book.entry(&label).claims = claims;
            self.with_store(move |store| store.edit_book(note)).await?;
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Finds the owner that a keeper lists by a short node ID, although its fleet has forgotten it.
    pub async fn owner_with_short_id(&self, text: &str) -> Option<NodeId> {
        if !text.bytes().all(|it| it.is_ascii_hexdigit()) {
            return None;
        }
        let mut owners = self.owners_known_as(Subject::KeeperOfShortId(text), None).await;
        owners.retain(|it| it.fmt_short() == text);
        owners.pop_first().filter(|_| owners.is_empty())
    }

    async fn owners_known_as(&self, alias: Subject<'_>, name: Option<&str>) -> BTreeSet<NodeId> {
        let keepers = self.holders_of(alias).await.unwrap_or_default();
        let ask = |keeper| timeout(RECALL_TIMEOUT, self.ask_for_owners(keeper, alias.key(), name));
        let answers = join_all(keepers.into_iter().map(ask)).await;
        let theirs = answers.into_iter().flatten().flatten().flatten();
        theirs.chain(self.kept_owners(alias.key(), name)).collect()
    }

    async fn ask_for_owners(
        &self,
        keeper: NodeId,
        alias: Holding,
        name: Option<&str>,
    ) -> Option<Vec<NodeId>> {
        let limit = CallLimit { timeout: RECALL_TIMEOUT, extensible: false };
        let mut stream = self.dialer.try_connect(keeper, &service(), limit).await.ok()?;
        stream.annotate(|call| call.method = Some("list".to_owned()));
        let name = name.map(str::to_owned);
        let request = Request { alias: Some(alias.0), name, ..Request::last_group(NO_CONTENT) };
        write_frame(&mut stream, &request).await.ok()?;
        stream.shutdown().await.ok()?;
        let frame = read_frame(&mut stream).await.ok()??;
        let mut owners: Vec<NodeId> = cbor::decode(&frame, FRAME_BYTES_MAX).ok()?;
        owners.truncate(PREDECESSORS_MAX);
        read_frame(&mut stream).await.ok().map(|_| owners)
    }

    /// Lists the owners that this agent has announced under a key.
    pub(crate) async fn answer_alias(
        &self,
        stream: &mut Stream,
        alias: Holding,
        name: Option<&str>,
    ) -> io::Result<()> {
        stream.annotate(|call| call.method = Some("list".to_owned()));
        let owners = self.kept_owners(alias, name);
        timeout(IDLE_TIMEOUT, write_frame(stream, &owners)).await??;
        stream.finish(IDLE_TIMEOUT).await
    }

    /// Lists those with the latest versions first.
    fn kept_owners(&self, alias: Holding, wanted: Option<&str>) -> Vec<NodeId> {
        self.store.read_book(|book| {
            let mut owners = Vec::new();
            for entry in book.entries(Group::All) {
                if let Label::Kept(Some(owner), name) = &entry.label
                    && owners.len() < PREDECESSORS_MAX
                    && wanted.is_none_or(|wanted| wanted == name)
                    && !owners.contains(owner)
                    && aliases_of(entry).contains(&alias)
                {
                    owners.push(*owner);
                }
            }
            owners
        })
    }

    /// Lists the names that running keepers have of these predecessors, and this agent lacks or has
    /// lost to one of them.
    pub async fn legacy_names(self: &Arc<Self>, predecessors: &[NodeId]) -> Vec<String> {
        let recalls = join_all(predecessors.iter().map(|it| self.recall(*it, None))).await;
        let all: BTreeSet<_> =
            recalls.into_iter().flatten().flat_map(|it| it.lists.into_keys()).collect();
        let mut names = Vec::new();
        for name in all {
            if self.known(self.me, &name).await.is_none()
                || self.adopter(self.me, &name).await.is_some()
            {
                names.push(name);
            }
        }
        names
    }

    /// Finds the latest version of a name among predecessors, unless that has ended.
    pub async fn legacy(self: &Arc<Self>, predecessors: &[NodeId], name: &str) -> Option<Legacy> {
        let mut found = self.look_up_all(predecessors, name).await;

        // A host that was replaced may have saved something since, but that is a dead branch.
        let all: Vec<_> = found.iter().map(|it| it.reference.clone()).collect();
        found.retain(|it| !all.iter().any(|other| other.retires(&it.reference)));

        let latest = found.into_iter().max_by_key(|it| it.reference.record.sequence)?;
        let now = self.dialer.agent.now().wall;
        (!latest.reference.is_withdrawn() && latest.reference.stands(now)).then_some(latest)
    }

    /// Finds the member that has last adopted one of `owner`'s references, and so retired it.
    pub async fn adopter(self: &Arc<Self>, owner: NodeId, name: &str) -> Option<NodeId> {
        let twins = move |agent: &Agent| agent.fleet_state().twins_of(owner);
        let twins = self.dialer.agent.query(twins).await.ok()?;
        let found = self.look_up_all(&twins, name).await;

        let adoptions = found.into_iter().filter_map(|it| {
            let binding = it.reference.binding.as_ref()?;
            (binding.adopted == Some(true)).then_some((binding.sequence, it))
        });
        let (_, latest) = adoptions.max_by_key(|(sequence, _)| *sequence)?;

        // An owner without such a reference is told to adopt it, so readers have to wait for that.
        let own = self.look_up_all(&[owner], name).await.pop()?;
        latest.reference.retires(&own.reference).then_some(latest.owner)
    }

    /// Gets what each of some members has saved under a name, from the network and their keepers.
    async fn look_up_all(self: &Arc<Self>, owners: &[NodeId], name: &str) -> Vec<Legacy> {
        let look_up = async |owner: NodeId| {
            let key = ReferenceKey::Bound { owner, name: name.parse().ok()? };
            let lookup = Command::ResolveReference { key, timeout: RECALL_TIMEOUT };
            let (recall, _) =
                tokio::join!(self.recall(owner, Some(name)), self.dialer.agent.raw_command(lookup));
            let keepers = recall.and_then(|mut it| it.lists.remove(name)?);
            let keepers = keepers.filter(|it| it.check().is_ok());
            Some(Legacy { reference: self.known(owner, name).await?, owner, keepers })
        };
        join_all(owners.iter().copied().map(look_up)).await.into_iter().flatten().collect()
    }

    /// Gets a predecessor's content and its list of keepers for a reference of this agent.
    ///
    /// # Errors
    /// Those of a download.
    pub async fn take_legacy(
        self: &Arc<Self>,
        name: &str,
        legacy: &Legacy,
    ) -> Result<(), ApiError> {
        let label = Label::Own(name.to_owned());
        if let Some(cid) = content_of(&legacy.reference) {
            let publisher = Some((legacy.owner, false));
            let wanted = FetchSpec { label: Some(label.clone()), publisher, ..FetchSpec::of(cid) };
            self.fetch_content(&wanted).await?;
        }
        let keepers = legacy.keepers.clone();
        let note = move |book: &mut Book| book.entry(&label).keepers = keepers;
        self.with_store(move |store| store.edit_book(note)).await
    }

    /// Fails if a predecessor of `owner` has a reference that `owner` lacks.
    pub(super) async fn expect_no_legacy(
        self: &Arc<Self>,
        owner: NodeId,
        name: &str,
    ) -> Result<(), ApiError> {
        let predecessors = self.predecessors(owner, Some(name)).await;
        let Some(legacy) = self.legacy(&predecessors, name).await else { return Ok(()) };
        let earlier = format!("{}/{name}", legacy.owner.fmt_short());
        // Only keepers can list references, so one that none has must be named.
        let which = if legacy.keepers.is_some() { String::new() } else { format!(" {name}") };
        let holder = self.label(owner).await;
        let hint = if owner == self.me {
            format!(
                "take it over: {HOMING} ref adopt{which}; to start from nothing, publish a new version"
            )
        } else {
            format!("get it with {HOMING} fetch {earlier}; or on {holder}: homing ref adopt{which}")
        };
        Err(ApiError::new(Code::PeerOffline, format!("{holder} has not taken {name} over yet"))
            .why(format!("an earlier host with that name and another key has saved {earlier}"))
            .hint(hint))
    }

    /// Fails if running keepers have references of this agent's predecessors that it lacks.
    pub(super) async fn expect_no_legacies(self: &Arc<Self>) -> Result<(), ApiError> {
        let mut predecessors = Vec::new();
        for place in self.held_names(self.me).await {
            predecessors.extend(self.predecessors_in(&place, None, false).await);
        }
        let names = self.legacy_names(&predecessors).await;
        if names.is_empty() {
            return Ok(());
        }
        let names = words::abridged(names.into_iter(), NAMED_MAX).join(", ");
        Err(ApiError::new(Code::PeerOffline, format!("this agent has not taken over {names}"))
            .why("an earlier host with its name had another key")
            .hint(format!("take them over: {HOMING} ref adopt")))
    }
}
