//! Tells a reference that does not exist from one that nobody can be asked for.
//!
//! A job that is told "none" starts from nothing, and its next save replaces the checkpoint. So that
//! answer needs the word of every running keeper, and of a relay for those that are away. A relay's
//! word does not cover the time before its store began, a stolen key, or an owner's oldest names.
//! The members that are away must then speak for themselves, so the relay has to know them all.

use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING, words};
use homing_control::problem;
use homing_core::io::{FleetView, ReferenceKey, RosterEntry};
use homing_core::references::limits::REPEATED_MAX;
use homing_types::fleet::Membership;
use homing_types::{NodeId, ReferenceName, Wall};

use super::recall::Recall;
use super::value::content_of;
use crate::content::holdings::Subject;
use crate::content::role::{Content, service};
use crate::content::store::versions::Label;

/// The members or references that an error names.
pub(super) const NAMED_MAX: usize = 5;

impl Content {
    /// Asks the keepers for a reference. If the core then has none, it certainly does not exist.
    ///
    /// # Errors
    /// `relay_unavailable` or `peer_offline` if nobody can say, or if an earlier holder of the
    /// owner's name has it; `key_replaced` after a theft.
    pub async fn find_for_certain(
        self: &Arc<Self>,
        owner: NodeId,
        name: &str,
    ) -> Result<(), ApiError> {
        let recall = self.recall(owner, Some(name)).await;
        if self.known(owner, name).await.is_some() {
            return Ok(());
        }
        let local = self.store.read_book(|book| book.get(&Label::Own(name.to_owned()))?.current);
        let local = local.filter(|_| owner == self.me && self.settings.had_theft);
        if let Some(cid) = local.or(recall.as_ref().and_then(|it| it.stored.get(name).copied())) {
            let message = format!("{name} was saved with a key that has been reported stolen");
            return Err(ApiError::new(Code::KeyReplaced, message)
                .why("the thief could have written its last version")
                .hint(format!("check it with {HOMING} fetch {cid}, then on its owner: homing publish {name} {cid}")));
        }
        let doubt = if owner == self.me {
            self.doubt(recall).await?
        } else {
            self.doubt_about(owner, recall).await
        };
        match doubt {
            Some(doubt) => Err(doubt.into_error(&format!("whether {name} has been saved"))),
            None => self.expect_no_legacy(owner, name).await,
        }
    }

    /// Gets all of this agent's references back.
    ///
    /// # Errors
    /// As for [`Self::find_for_certain`], if some may be missing.
    pub async fn list_for_certain(self: &Arc<Self>, patience: Duration) -> Result<(), ApiError> {
        let legacies = tokio::time::timeout(patience, self.expect_no_legacies());
        let (own, legacies) = tokio::join!(self.list_own_for_certain(patience), legacies);
        own.and(legacies.unwrap_or(Ok(())))
    }

    async fn list_own_for_certain(self: &Arc<Self>, patience: Duration) -> Result<(), ApiError> {
        if !self.has_fleet().await || (self.settings.is_first_home && !self.settings.had_theft) {
            return Ok(());
        }
        let what = "which references this agent has";
        let recall = tokio::time::timeout(patience, self.recall(self.me, None)).await;
        let recall = recall.map_err(|_| Doubt::Slow.into_error(what))?;
        let mut missing = Vec::new();
        let disowned = self.recovery.lock().disowned.clone();
        for name in disowned {
            missing.extend(self.known(self.me, &name).await.is_none().then_some(name));
        }
        if let Some(first) = missing.first().cloned() {
            let names = words::abridged(missing.into_iter(), NAMED_MAX).join(", ");
            return Err(ApiError::new(
                Code::KeyReplaced,
                format!("a key that has been reported stolen saved {names}"),
            )
            .hint(format!("see how to take one back: {HOMING} fetch {first}")));
        }
        self.doubt(recall).await?.map_or(Ok(()), |it| Err(it.into_error(what)))
    }

    /// Returns whether a keeper that cannot be asked may have a later version of an own reference.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn may_be_outdated(self: &Arc<Self>, name: &str) -> Result<bool, ApiError> {
        let Ok(parsed) = name.parse::<ReferenceName>() else { return Ok(false) };
        let look = move |agent: &homing_core::Agent| agent.may_have_missed_version(&parsed);
        if !self.dialer.agent.query(look).await? || !self.has_fleet().await {
            return Ok(false);
        }
        let recall = self.recall(self.me, Some(name)).await;
        Ok(self.doubt(recall).await?.is_some())
    }

    /// Fails if a newcomer holds a name that may belong to a member whom the relay has lost. It must
    /// neither receive that member's checkpoints, nor supply its own in their place.
    pub(crate) async fn refuse_provisional_name(
        &self,
        text: &str,
        holder: NodeId,
    ) -> Result<(), ApiError> {
        let agent = &self.dialer.agent;
        let now = agent.now();
        let name = text.split('.').next().unwrap_or(text).to_lowercase();
        let look = move |core: &homing_core::Agent| {
            let mut all = core.memberships(now, holder).into_iter().map(|it| it.membership);
            all.find(|it| {
                core.fleet_state().is_incomplete(it.fleet())
                    && it.name.as_ref().is_some_and(|own| own.as_str() == name)
            })
        };
        let Some(claim) = agent.query(look).await?.filter(|_| holder != self.me) else {
            return Ok(());
        };
        // A relay tells its age only along with an answer.
        self.holders_of(Subject::KeeperOf(holder)).await;
        if claim.since < agent.query(homing_core::Agent::remembered_since).await? {
            return Ok(());
        }
        Err(problem::fleet::incomplete(&format!("whether {text} is the name of an absent member")))
    }

    /// Another agent's reference needs the word of that agent, or of its keepers.
    async fn doubt_about(&self, owner: NodeId, recall: Option<Recall>) -> Option<Doubt> {
        let now = self.dialer.agent.now();
        let look = move |agent: &homing_core::Agent| (agent.peer(now, owner), agent.fleets(now));
        let (view, fleets) = self.dialer.agent.query(look).await.ok()?;
        // The owner may know no more than the relay, or may hold its name only provisionally.
        if fleets.iter().any(|fleet| fleet.is_incomplete) {
            return Some(Doubt::NewRelay);
        }
        let has_word = recall.is_some_and(|it| it.silent.is_empty() && !it.answered.is_empty());
        let is_away =
            view.links.is_empty() && (view.trust.relation.is_trusted() || self.has_fleet().await);
        if has_word {
            return None;
        }
        let mut absent = self.unheard_keepers(owner, &fleets).await.unwrap_or_default();
        absent.extend(is_away.then_some(owner));
        if absent.is_empty() { None } else { Some(self.away(&absent).await) }
    }

    /// Lists the members that may keep what an owner has saved before the relays' stores began.
    /// One that has signed its membership since may have moved, and then does not know either.
    async fn unheard_keepers(&self, owner: NodeId, fleets: &[FleetView]) -> Option<Vec<NodeId>> {
        let now = self.dialer.agent.now();
        let look = move |agent: &homing_core::Agent| {
            (agent.memberships(now, owner), agent.remembered_since())
        };
        let (entries, since) = self.dialer.agent.query(look).await.ok()?;
        let mut unheard = Vec::new();
        for fleet in fleets {
            let mut all = entries.iter().map(|it| &it.membership);
            let moved = all.find(|it| it.fleet() == fleet.ledger.id() && it.from >= since);
            let Some(moved) = moved else { continue };
            let roster = self.roster(fleet.ledger.id()).await?;
            let mut absent = possible_keepers(fleet, moved, &roster, &[]);
            absent.retain(|it| is_unheard(it, since));
            unheard.extend(absent.iter().map(|it| it.membership.node_id()));
        }
        Some(unheard)
    }

    async fn doubt(&self, recall: Option<Recall>) -> Result<Option<Doubt>, ApiError> {
        let now = self.dialer.agent.now();
        let look = move |agent: &homing_core::Agent| (agent.fleets(now), agent.remembered_since());
        let (fleets, since) = self.dialer.agent.query(look).await?;

        // Without a relay nobody can say, unless the fleet was founded in this very home.
        let is_origin = |fleet: &FleetView| fleet.administered && self.settings.is_first_home;
        if !fleets.is_empty() && fleets.iter().all(|it| it.synced == 0 && !is_origin(it)) {
            return Ok(Some(Doubt::NoRelay));
        }

        // No earlier host has published with a key that was made here.
        let has_older = self.may_have_older().await?;
        if self.settings.is_first_home && !has_older {
            return Ok(None);
        }

        let is_untracked = recall.is_none();
        if is_untracked && since > Wall(0) {
            return Ok(Some(Doubt::Slow));
        }
        // A stand-in knows the members, but not which of them keep what.
        if is_untracked && fleets.iter().any(|it| !it.ledger.relays().is_empty()) {
            return Ok(Some(Doubt::NoRelay));
        }

        let Recall { answered, silent, .. } = recall.unwrap_or_default();
        if !silent.is_empty() {
            return Ok(Some(self.away(&silent).await));
        }

        // Where the relays' word has gaps, the members that are away have to speak for themselves.
        let has_gaps = is_untracked || self.settings.had_theft || has_older;
        for fleet in &fleets {
            if let Some(doubt) = self.doubt_in(fleet, &answered, since, has_gaps).await {
                return Ok(Some(doubt));
            }
        }
        Ok(None)
    }

    /// Looks for absent members that the relays cannot speak for. With `has_gaps`, that is any.
    async fn doubt_in(
        &self,
        fleet: &FleetView,
        answered: &[NodeId],
        since: Wall,
        has_gaps: bool,
    ) -> Option<Doubt> {
        if fleet.is_incomplete {
            return Some(Doubt::NewRelay);
        }
        let Some(mut others) = self.roster(fleet.ledger.id()).await else {
            return Some(Doubt::NoRelay);
        };
        others.retain(|it| it.membership.node_id() != self.me);
        let mut absent = possible_keepers(fleet, fleet.membership.as_ref()?, &others, answered);
        absent.retain(|it| has_gaps || is_unheard(it, since));
        let absent: Vec<_> = absent.iter().map(|it| it.membership.node_id()).collect();
        if absent.is_empty() { None } else { Some(self.away(&absent).await) }
    }

    /// Returns whether the relays have returned as many references as they take from one keeper, and
    /// no keeper has answered for them.
    async fn may_have_older(&self) -> Result<bool, ApiError> {
        let now = self.dialer.agent.now();
        let mut views = self
            .dialer
            .agent
            .query(move |agent| agent.reference_state().announced_views(now))
            .await?;
        views.retain(|it| it.reference.as_ref().and_then(content_of).is_some());
        let lacks_entry = |key: &ReferenceKey| match key {
            ReferenceKey::Bound { name, .. } => {
                self.store.read_book(|book| book.get(&Label::Own(name.to_string())).is_none())
            }
            ReferenceKey::Ipns(_) => false,
        };
        Ok(views.len() >= REPEATED_MAX && views.iter().any(|it| lacks_entry(&it.key)))
    }

    async fn away(&self, members: &[NodeId]) -> Doubt {
        let mut names = vec![String::new(); members.len()];
        for (name, member) in names.iter_mut().zip(members).take(NAMED_MAX) {
            *name = self.label(*member).await;
        }
        Doubt::Away(words::abridged(names.into_iter(), NAMED_MAX).join(", "))
    }
}

/// Why "none" would be a guess.
enum Doubt {
    NoRelay,
    NewRelay,
    Slow,
    /// These members may know, and do not answer.
    Away(String),
}

impl Doubt {
    fn into_error(self, what: &str) -> ApiError {
        let error = |code| ApiError::new(code, format!("cannot tell {what}"));
        match self {
            Self::NoRelay => error(Code::RelayUnavailable)
                .why("the fleet's relay is unreachable")
                .hint(format!("try again once the relay is back: {HOMING} status")),
            Self::Slow => error(Code::PeerOffline)
                .why("its relay and its keepers have not finished answering")
                .hint("try again in a moment"),
            Self::NewRelay => problem::fleet::incomplete(what),
            Self::Away(names) => error(Code::PeerOffline)
                .why(format!("those who may know do not answer: {names}"))
                .hint(format!(
                    "start them, or remove those that are gone for good: {HOMING} fleet members"
                )),
        }
    }
}

/// Lists the absent members that the policy lets an owner save at. Once a keeper has answered,
/// only those with its tags count, or every finished job would hold the others up for good.
fn possible_keepers<'a>(
    fleet: &FleetView,
    owner: &Membership,
    roster: &'a [RosterEntry],
    answered: &[NodeId],
) -> Vec<&'a RosterEntry> {
    let known = roster.iter().filter(|it| answered.contains(&it.membership.node_id()));
    let tags: Vec<_> = known.flat_map(|it| &it.membership.tags).collect();
    let is_possible = |it: &&RosterEntry| {
        !it.presence.online
            && fleet.ledger.decide(owner.party(), it.membership.party(), &service()).allowed
            && (tags.is_empty() || it.membership.tags.iter().any(|tag| tags.contains(&tag)))
    };
    roster.iter().filter(is_possible).collect()
}

/// Returns whether a member joined before the relays' stores began, and has not been seen since.
fn is_unheard(member: &RosterEntry, since: Wall) -> bool {
    let recorded = member.record.as_ref().map(|record| record.issued);
    let last_sign = member.presence.last_seen.max(recorded);
    member.membership.from < since && last_sign.is_none_or(|at| at < since)
}
