//! Removes and readmits members, and revokes invitations and delegates.
//!
//! Not here: what such a change consists of, and how it is signed ([`crate::ending`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_api::documents::{FleetMember, FleetMembers, RevokeInvitation};
use homing_api::fleet_admin::ReadmitMember;
use homing_api::fleets::{FleetChange, RemoveMember};
use homing_api::{ApiError, Apply, Code, HOMING, Plan, words};
use homing_control::agent::peer_ref;
use homing_core::io::{PeerRef, RosterEntry};
use homing_os::boxed;
use homing_types::fleet::limits::REMOVAL_MEMBERS_MAX;
use homing_types::fleet::{Body, Ledger, short_key};
use homing_types::{NodeId, PublicKey, Wall};

use crate::admin::{Admin, is_prefix, only};
use crate::clock;
use crate::ending::{Ending, Extent, returning};
use crate::invitations::{Named, admits, closure, members_of};

impl Admin<'_> {
    /// Removes a member for good. If the fleet cannot be reached, that takes its node ID.
    #[boxed]
    pub async fn remove(&self, request: &RemoveMember) -> Result<FleetChange, ApiError> {
        let agents = std::slice::from_ref(&request.member);
        let RemoveMember { fleet, keep_invitation, apply, .. } = request;
        Ok(self.remove_all(fleet.as_deref(), agents, *keep_invitation, apply).await?.0)
    }

    /// Removes several members at once, or none if one of them is unknown, and closes their
    /// invitations unless it is to keep them.
    #[boxed]
    pub async fn remove_all(
        &self,
        fleet: Option<&str>,
        agents: &[String],
        keep_invitation: bool,
        apply: &Apply,
    ) -> Result<(FleetChange, Extent), ApiError> {
        let _turn = self.take_turn().await?;
        self.end(self.plan_removal(fleet, agents, keep_invitation).await?, apply).await
    }

    /// Removes every member that has not been seen for some time.
    #[boxed]
    pub async fn remove_absent(
        &self,
        fleet: Option<&str>,
        away: Duration,
        apply: &Apply,
    ) -> Result<(FleetChange, Extent), ApiError> {
        let _turn = self.take_turn().await?;
        let mut ending = self.plan_removal_of_absent(fleet, away).await?;
        ending.needs_review |= !ending.removed.is_empty();
        self.end(ending, apply).await
    }

    #[boxed]
    async fn plan_removal(
        &self,
        fleet: Option<&str>,
        agents: &[String],
        keep_invitation: bool,
    ) -> Result<Ending, ApiError> {
        let mut ledger = self.ledger_for(fleet, agents).await?;
        self.hear(&mut ledger).await?;
        let roster = self.roster(&ledger).await?;
        let (mut ending, mut seen) = (Ending::new(ledger, &roster), BTreeSet::new());
        for agent in agents {
            let id = match peer_ref(agent)? {
                PeerRef::NodeId(id) => id,
                _ => match self.find(ending.ledger.name(), &roster.members, agent).await {
                    Ok(member) => member.node_id,
                    Err(error) => removed_with_prefix(&ending.ledger, agent).ok_or(error)?,
                },
            };
            ending.removed.extend(seen.insert(id).then_some(id));
        }

        // Unless the fleet has been heard, an earlier removal may have been cancelled elsewhere.
        let mut new = ending.removed.clone();
        new.retain(|id| !(roster.complete && ending.ledger.removal(*id).is_some()));
        let exclusion = |chunk: &[NodeId]| Body::Exclusion { members: chunk.to_vec() };
        ending.bodies = new.chunks(REMOVAL_MEMBERS_MAX).map(exclusion).collect();

        let unknown = new.iter().filter(|id| !ending.labels.contains_key(id)).count();
        if roster.complete && unknown > 0 {
            let count = words::count(unknown, "node ID");
            ending.warnings.push(format!("this bars {count} that no current member has"));
        }
        let first = roster.members.iter().find(|member| seen.contains(&member.node_id));
        let key = first.and_then(|member| member.membership.invitation.as_ref()?.parse().ok());
        let open = key.filter(|key| admits(&ending.ledger, key));
        if let Some(key) = open
            && !self.is_used_up(&ending.ledger, &key).await?
        {
            ending.invitation = Some(key.to_string());
        }
        ending.end_counted_members(&roster);
        ending.end_roles(&roster, None);
        if !keep_invitation {
            self.close_invitations(&mut ending, &roster, &new).await?;
        }
        Ok(ending)
    }

    /// Returns whether this agent has counted all uses of an invitation.
    async fn is_used_up(&self, ledger: &Ledger, key: &PublicKey) -> Result<bool, ApiError> {
        let limit = ledger.invitation(key).and_then(|notice| notice.invitation()?.limit);
        let (Some(limit), Some(daemon)) = (limit, self.daemon) else { return Ok(false) };
        let uses = daemon.export_fleets().await?.uses;
        Ok(uses.get(&key.to_string()).is_some_and(|used| *used >= limit.count))
    }

    /// Closes the invitations with which the removed machines could join again under new keys.
    async fn close_invitations(
        &self,
        ending: &mut Ending,
        roster: &FleetMembers,
        removed: &[NodeId],
    ) -> Result<(), ApiError> {
        // Without a relay, members join at the administrator's daemon. It knows them even while none is
        // connected.
        let is_hub = self.daemon.is_some()
            && ending.ledger.relays().is_empty()
            && !roster.members.is_empty();

        // A closure lists the members that stay. A removal is too urgent to wait for that list.
        if !(roster.complete || is_hub) || self.require_complete(ending.ledger.name()).is_err() {
            ending.warnings.push(format!(
                "the members are not known here, so no invitation is closed, and a removed machine \
                 can join again with its token; once they are: {HOMING} fleet close TOKEN"
            ));
            return Ok(());
        }

        let entries = self.signed_roster(&ending.ledger).await?.unwrap_or_default();
        for member in roster.members.iter().filter(|it| removed.contains(&it.node_id)) {
            let is_tidying = member.membership.ephemeral || is_replaced(member, &entries, removed);
            let key = member.membership.invitation.as_ref().and_then(|id| id.parse().ok());
            if let Some(key) = key
                && !is_tidying
                && admits(&ending.ledger, &key)
                && !ending.closed.contains(&key)
                && let Some(notice) = ending.ledger.invitation(&key)
            {
                // The removed members stay on its list, so that they can be readmitted.
                ending.bodies.extend(closure(notice, roster, &[]));
                ending.closed.push(key);
                ending.notes.push(format!(
                    "the token of invitation {} admits no new machine after this, though its other \
                     members stay and can move; --keep-invitation leaves it open",
                    short_key(&key)
                ));
            }
        }
        Ok(())
    }

    #[boxed]
    async fn plan_removal_of_absent(
        &self,
        fleet: Option<&str>,
        away: Duration,
    ) -> Result<Ending, ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        let entries = self.whole_roster(&ledger).await?;
        let members = self.roster(&ledger).await?.members;
        let mut seen: BTreeMap<_, _> = members.iter().map(|it| (it.node_id, it)).collect();
        let absent = entries.iter().map(|entry| &entry.membership).filter(|membership| {
            seen.remove(&membership.node_id()).is_some_and(|member| {
                // A relay that restarts forgets when it saw a member, but not its last renewal.
                let signs = [member.last_seen, member.moved].into_iter().flatten().map(|at| at.0);
                !member.online
                    && clock::wall().since(signs.fold(membership.from, Wall::max)) >= away
            })
        });
        let others = absent.map(|it| it.node_id()).filter(|id| Some(*id) != self.own_agent);
        let ids: Vec<_> = others.map(|id| id.to_string()).collect();
        self.plan_removal(Some(&ledger.id().to_string()), &ids, true).await
    }

    /// Revokes an invitation or a delegate key, with every membership that depends on it.
    /// The members that a trusted relay has confirmed stay, unless its key is declared stolen.
    #[boxed]
    pub async fn revoke_invitation(
        &self,
        request: &RevokeInvitation,
    ) -> Result<FleetChange, ApiError> {
        Ok(self.revoke(request).await?.0)
    }

    /// Works like [`Admin::revoke_invitation`], and also says how far that reaches.
    #[boxed]
    pub async fn revoke(
        &self,
        request: &RevokeInvitation,
    ) -> Result<(FleetChange, Extent), ApiError> {
        let _turn = self.take_turn().await?;
        let ending = match self.plan_relay_revocation(request).await? {
            Some(ending) => ending,
            None if request.keep_members => self.plan_key_handover(request).await?,
            None => self.plan_key_revocation(request).await?,
        };
        self.end(ending, &request.apply).await
    }

    #[boxed]
    async fn plan_key_revocation(&self, request: &RevokeInvitation) -> Result<Ending, ApiError> {
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let Named { ledger, roster, key, .. } = named;
        let mut ending = Ending::new(ledger, &roster);
        if ending.ledger.delegates().any(|(delegate, _)| *delegate == key) {
            let entries = self.signed_roster(&ending.ledger).await?.unwrap_or_default();
            ending.dismiss(&roster, &entries, key);
            if request.apply.dry_run && !ending.removed.is_empty() {
                ending.notes.push("--keep-members would keep the delegate's members".to_owned());
            }
        } else if !ending.ledger.is_revoked(&key) {
            let entries = self.signed_roster(&ending.ledger).await?.unwrap_or_default();
            let staying =
                returning(&entries, |notice| notice.invitation().is_some_and(|it| it.key == key));
            ending.removed = members_of(&roster, &key).map(|member| member.node_id).collect();
            ending.removed.retain(|id| !staying.contains(id));
            ending.bodies.push(Body::Revocation { invitation: key });
        }
        ending.end_roles(&roster, Some(key));
        if !roster.complete {
            ending.needs_review = true;
            ending.warn_of_unknown_counters(key);
        }
        Ok(ending)
    }

    /// Works out the revocation of a delegate whose members stay. Its tokens admit nobody else.
    #[boxed]
    async fn plan_key_handover(&self, request: &RevokeInvitation) -> Result<Ending, ApiError> {
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let Named { ledger, roster, key, .. } = named;
        if !ledger.delegates().any(|(delegate, _)| *delegate == key) {
            let id = short_key(&key);
            return Err(ApiError::new(Code::Usage, format!("{id} is not a delegate")).hint(
                format!("to end an invitation and keep its members: {HOMING} fleet close {id}"),
            ));
        }
        self.require_complete(ledger.name())?;
        let entries = self.whole_roster(&ledger).await?;
        let mut ending = Ending::new(ledger, &roster);
        ending.adoptions = self.adoptions(&ending.ledger, &entries, key)?;
        ending.dismiss(&roster, &entries, key);
        ending.name_adopted(&roster);
        Ok(ending)
    }

    /// Cancels a removal. The member returns by itself if its membership can still be renewed.
    #[boxed]
    pub async fn readmit(&self, request: &ReadmitMember) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let text = request.member.trim().to_ascii_lowercase();
        let member = match text.parse::<NodeId>() {
            Ok(id) => ledger.removal(id).map(|_| id),
            Err(_) => removed_with_prefix(&ledger, &text),
        };
        if member.is_none() {
            let members = self.members(&ledger).await?;
            if let Some(member) =
                members.iter().find(|it| is_prefix(&text, &it.node_id.to_string()))
            {
                return Ok(self.planned(Plan::on(&member.node_id), &ledger));
            }
        }
        let member = member.ok_or_else(|| {
            let fleet = ledger.name();
            ApiError::new(Code::NotFound, format!("fleet {fleet} has no removed member {text:.64}"))
                .why("a removed member has no name, and an old removal needs the full node ID")
                .hint(format!("{HOMING} fleet show {fleet}; or on that host: homing info"))
        })?;

        let mut plan = Plan::on(&ledger.removal(member).map(|removed| removed.0));
        plan.change(format!("readmit {}", member.fmt_short()));
        plan.gains.push(format!("{}: the access that its name and tags have", member.fmt_short()));
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }
        self.keyring.sign(&mut ledger, |_| Body::Readmission { members: vec![member] })?;
        Ok(self.applied(plan, self.publish(&ledger).await?))
    }
}

/// Returns whether a member has stopped, and another in its role has taken over its name.
fn is_replaced(member: &FleetMember, entries: &[RosterEntry], removed: &[NodeId]) -> bool {
    let mut memberships = entries.iter().map(|entry| &entry.membership);
    let Some(own) = memberships.find(|it| it.node_id() == member.node_id) else { return false };
    let is_successor = |RosterEntry { membership, holds_name, .. }: &RosterEntry| {
        *holds_name
            && membership.name == own.name
            && own.role().is_replaceable_by(membership.role())
            && !removed.contains(&membership.node_id())
    };
    !member.online && own.name.is_some() && entries.iter().any(is_successor)
}

fn removed_with_prefix(ledger: &Ledger, text: &str) -> Option<NodeId> {
    only(ledger.removals().map(|(id, _)| id).filter(|id| is_prefix(text, &id.to_string())))
}
