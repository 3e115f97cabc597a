//! Removes and readmits members, and revokes invitations and delegates.
//!
//! A change that ends memberships is planned first, so that a user can be asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_api::documents::{FleetMember, FleetMembers, RevokeInvitation};
use homing_api::fleet_admin::ReadmitMember;
use homing_api::fleets::{FleetChange, RemoveMember};
use homing_api::{ApiError, Code, HOMING, words};
use homing_control::agent::peer_ref;
use homing_core::io::{PeerRef, RosterEntry};
use homing_os::boxed;
use homing_types::fleet::limits::REMOVAL_MEMBERS_MAX;
use homing_types::fleet::{Body, Invitation, Ledger, Notice, NoticeId, short_key};
use homing_types::{NodeId, PublicKey, Wall};

use crate::admin::{Admin, is_prefix, only};
use crate::invitations::{Named, closure, members_of};
use crate::losses::is_dismissed;
use crate::policy_tests::Subject;
use crate::{clock, roster};

/// The members that a warning names when their delegate is revoked.
const KEPT_NAMED_MAX: usize = 20;

/// A change that has been worked out, and that [`Admin::carry_out`] signs.
#[derive(Debug)]
pub struct Plan {
    /// The known members that lose their membership.
    pub removed: Vec<NodeId>,
    /// The invitations that are closed because one of those members counts their uses.
    pub closed: Vec<PublicKey>,
    /// Whether a running daemon has heard from the fleet, so that the members are known.
    pub knows_members: bool,
    /// What else the change does or fails to do, one sentence each.
    pub warnings: Vec<String>,
    /// Whether a name to which the policy gives access can pass to a member with other tags.
    pub frees_names: bool,
    pub(crate) ledger: Ledger,
    pub(crate) retained: Vec<NoticeId>,
    pub(crate) retires: Option<Retired>,
    /// The confirmations that members need before their delegate is dismissed.
    adoptions: Vec<Notice>,
    pub(crate) bodies: Vec<Body>,
    pub(crate) invitation: Option<String>,
}

/// A key that stops signing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retired {
    Delegate(PublicKey),
    FleetKey,
}

impl Admin<'_> {
    /// Removes a member for good. If the fleet cannot be reached, that takes its node ID.
    #[boxed]
    pub async fn remove(&self, request: &RemoveMember) -> Result<FleetChange, ApiError> {
        self.remove_all(request.fleet.as_deref(), std::slice::from_ref(&request.member)).await
    }

    /// Removes several members at once, or none if one of them is unknown.
    #[boxed]
    pub async fn remove_all(
        &self,
        fleet: Option<&str>,
        agents: &[String],
    ) -> Result<FleetChange, ApiError> {
        self.carry_out(&self.plan_removal(fleet, agents).await?).await
    }

    /// Works out what [`Admin::remove_all`] does.
    #[boxed]
    pub async fn plan_removal(
        &self,
        fleet: Option<&str>,
        agents: &[String],
    ) -> Result<Plan, ApiError> {
        let mut ledger = self.ledger_for(fleet, agents).await?;
        self.hear(&mut ledger).await?;
        let roster = self.roster(&ledger).await?;
        let (mut plan, mut seen) = (Plan::new(ledger, &roster), BTreeSet::new());
        for agent in agents {
            let id = match peer_ref(agent)? {
                PeerRef::NodeId(id) => id,
                _ => match self.find(plan.ledger.name(), &roster.members, agent).await {
                    Ok(member) => member.node_id,
                    Err(error) => removed_with_prefix(&plan.ledger, agent).ok_or(error)?,
                },
            };
            plan.removed.extend(seen.insert(id).then_some(id));
        }
        // An earlier removal may have been cancelled elsewhere, so this one is always signed.
        let exclusion = |chunk: &[NodeId]| Body::Exclusion { members: chunk.to_vec() };
        plan.bodies = plan.removed.chunks(REMOVAL_MEMBERS_MAX).map(exclusion).collect();
        let unknown =
            seen.len() - roster.members.iter().filter(|m| seen.contains(&m.node_id)).count();
        if roster.complete && unknown > 0 {
            let count = words::count(unknown, "node ID");
            plan.warnings.push(format!("this bars {count} that no current member has"));
        }
        let first = roster.members.iter().find(|member| seen.contains(&member.node_id));
        let key = first.and_then(|member| member.membership.invitation.as_ref()?.parse().ok());
        let open = key.filter(|key| admits(&plan.ledger, key));
        plan.invitation = open.map(|key| key.to_string());
        plan.end_counted_members(&roster);
        plan.end_roles(&roster, None);
        self.warn_of_freed_names(&mut plan, &roster, None).await;
        Ok(plan)
    }

    /// Works out the removal of every member that has not been seen for some time.
    #[boxed]
    pub async fn plan_removal_of_absent(
        &self,
        fleet: Option<&str>,
        away: Duration,
    ) -> Result<Plan, ApiError> {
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
        self.plan_removal(Some(&ledger.id().to_string()), &ids).await
    }

    /// Revokes an invitation or a delegate key, with every membership that depends on it.
    /// The members that a trusted relay has confirmed stay, unless its key is declared stolen.
    #[boxed]
    pub async fn revoke_invitation(
        &self,
        request: &RevokeInvitation,
    ) -> Result<FleetChange, ApiError> {
        self.carry_out(&self.plan_key_revocation(request).await?).await
    }

    /// Works out what [`Admin::revoke_invitation`] does.
    #[boxed]
    pub async fn plan_key_revocation(&self, request: &RevokeInvitation) -> Result<Plan, ApiError> {
        if let Some(plan) = self.plan_relay_revocation(request).await? {
            return Ok(plan);
        }
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let Named { ledger, roster, key, .. } = named;
        let mut plan = Plan::new(ledger, &roster);
        if plan.ledger.delegates().any(|(delegate, _)| *delegate == key) {
            let entries = self.signed_roster(&plan.ledger).await?.unwrap_or_default();
            plan.dismiss(&roster, &entries, key);
        } else if !plan.ledger.is_revoked(&key) {
            let entries = self.signed_roster(&plan.ledger).await?.unwrap_or_default();
            let staying =
                returning(&entries, |notice| notice.invitation().is_some_and(|it| it.key == key));
            plan.removed = members_of(&roster, &key).map(|member| member.node_id).collect();
            plan.removed.retain(|id| !staying.contains(id));
            plan.bodies.push(Body::Revocation { invitation: key });
        }
        plan.end_roles(&roster, Some(key));
        self.warn_of_freed_names(&mut plan, &roster, Some(key)).await;
        if !roster.complete {
            plan.warn_of_unknown_counters(key);
        }
        Ok(plan)
    }

    /// Works out the revocation of a delegate whose members stay. Its tokens admit nobody else.
    #[boxed]
    pub async fn plan_key_handover(&self, request: &RevokeInvitation) -> Result<Plan, ApiError> {
        if let Some(plan) = self.plan_relay_revocation(request).await? {
            return Ok(plan);
        }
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
        let mut plan = Plan::new(ledger, &roster);
        plan.adoptions = self.adoptions(&plan.ledger, &entries, key)?;
        plan.dismiss(&roster, &entries, key);
        plan.name_adopted(&roster);
        Ok(plan)
    }

    /// Signs and publishes a planned change.
    #[boxed]
    pub async fn carry_out(&self, plan: &Plan) -> Result<FleetChange, ApiError> {
        let mut ledger = plan.ledger.clone();
        if !plan.adoptions.is_empty() {
            // The relays' answers may be old, if the user was asked in between.
            self.hear(&mut ledger).await?;
            if let late @ [_, ..] = &self.hand_over(&ledger, &plan.adoptions).await?[..] {
                let members = words::count(late.len(), "member");
                return Err(ApiError::new(Code::Timeout, "the delegate was not revoked")
                    .why(format!(
                        "{members}, such as {}, would not have stayed",
                        late[0].fmt_short()
                    ))
                    .hint(format!(
                        "retry, or check them: {HOMING} fleet members {}",
                        ledger.name()
                    )));
            }
        }
        let retention = ledger.retention(plan.retained.iter().copied());
        if !retention.is_empty() {
            // Members must have this before the notice that would void their confirmations.
            self.keyring.edit(&mut ledger, |signer| signer.sign_all(retention))?;
            self.publish(&ledger).await?;
        }
        match plan.retires {
            Some(Retired::FleetKey) => self.keyring.rotate(&mut ledger)?,
            Some(Retired::Delegate(key)) => self.keyring.edit(&mut ledger, |signer| {
                signer.sign_all(plan.bodies.clone())?;
                signer.sign(|ledger| ledger.dismissal(key))
            })?,
            None => {
                self.keyring.edit(&mut ledger, |signer| signer.sign_all(plan.bodies.clone()))?
            }
        }
        Ok(FleetChange {
            changed: plan.retires.is_some() || !plan.bodies.is_empty(),
            removed: plan.removed.clone(),
            invitation: plan.invitation.clone(),
            ..self.publish(&ledger).await?
        })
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
        let member = member.ok_or_else(|| {
            let fleet = ledger.name();
            ApiError::new(Code::NotFound, format!("fleet {fleet} has no removed member {text:.64}"))
                .why("a removed member has no name, and an old removal needs the full node ID")
                .hint(format!("{HOMING} fleet show {fleet}; or on that host: homing info"))
        })?;
        self.keyring.sign(&mut ledger, |_| Body::Readmission { members: vec![member] })?;
        Ok(FleetChange { changed: true, ..self.publish(&ledger).await? })
    }
}

fn removed_with_prefix(ledger: &Ledger, text: &str) -> Option<NodeId> {
    only(ledger.removals().map(|(id, _)| id).filter(|id| is_prefix(text, &id.to_string())))
}

impl Plan {
    pub(crate) fn new(ledger: Ledger, roster: &FleetMembers) -> Self {
        Self {
            removed: Vec::new(),
            closed: Vec::new(),
            knows_members: roster.complete,
            warnings: Vec::new(),
            frees_names: false,
            ledger,
            retained: Vec::new(),
            retires: None,
            adoptions: Vec::new(),
            bodies: Vec::new(),
            invitation: None,
        }
    }

    /// Counts the members that stay although their delegate is revoked.
    #[must_use]
    pub fn adopted(&self) -> usize {
        self.adoptions.len()
    }

    /// Returns the fleet's ledger before the change.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Keeps the confirmations that `signer` has signed for the members that stay. An ID that only a
    /// relay has named is never kept, because it could be that of any notice.
    pub(crate) fn retain(
        &mut self,
        roster: &FleetMembers,
        entries: &[RosterEntry],
        signer: PublicKey,
    ) {
        let removed: BTreeSet<_> = self.removed.iter().collect();
        let confirmed = roster.members.iter().filter(|member| member.confirmer == Some(signer));
        let held = confirmed
            .filter_map(|it| Some((it.node_id, roster::decode_id(it.confirmation.as_ref()?)?)));
        let pending = entries.iter().filter_map(|entry| {
            let notice = entry.pending.as_ref().filter(|notice| notice.signer() == signer)?;
            Some((entry.membership.node_id(), notice.id()))
        });
        let kept = held.chain(pending).filter(|(member, _)| !removed.contains(member));
        self.retained.extend(kept.map(|(_, id)| id));
    }

    fn dismiss(&mut self, roster: &FleetMembers, entries: &[RosterEntry], key: PublicKey) {
        let invitations = self.ledger.invitations().filter(|(n, _)| n.inviter() == Some(key));
        let ids: BTreeSet<_> = invitations.map(|(_, it)| it.key.to_string()).collect();
        let is_its = |member: &&FleetMember| {
            member.inviter == Some(key)
                || member.membership.invitation.as_ref().is_some_and(|id| ids.contains(id))
        };
        self.removed = roster.members.iter().filter(is_its).map(|member| member.node_id).collect();
        let mut staying = returning(entries, |notice| notice.inviter() == Some(key));
        staying.extend(
            self.adoptions.iter().filter_map(|it| Some(it.invitation()?.confirmed()?.node_id())),
        );
        self.removed.retain(|id| !staying.contains(id));
        self.retires = Some(Retired::Delegate(key));
        self.retain(roster, entries, key);
        let fleet = self.ledger.name();
        let confirmed = roster.members.iter().filter(|m| m.confirmer == Some(key) && !is_its(m));
        if let count @ 1.. = confirmed.count() {
            self.warnings.push(format!(
                "this keeps {} that the delegate confirmed; if its key was stolen, review them: \
                 {HOMING} fleet members {fleet}",
                words::count(count, "member")
            ));
        }
        if !roster.complete {
            self.warnings.push(
                "the fleet has not been heard, so this is published only once it has; an export \
                 undoes the delegate's changes that are not known here, and its import says which"
                    .to_owned(),
            );
        }
        let policy = self.ledger.policy_notice();
        if policy.is_some_and(|n| n.signer() == key || is_dismissed(&self.ledger, n.signer())) {
            self.warnings.push(format!(
                "a revoked delegate signed the current policy, which stays in force; review it: \
                 {HOMING} fleet policy show {fleet}"
            ));
        }
    }

    /// Names the members that stay, because the delegate's own machine is usually among them.
    fn name_adopted(&mut self, roster: &FleetMembers) {
        let kept = self.adoptions.iter().filter_map(|it| it.invitation()?.confirmed());
        let kept: BTreeSet<_> = kept.map(|key| key.node_id()).collect();
        let members = roster.members.iter().filter(|it| kept.contains(&it.node_id));
        let labels: Vec<_> = members.map(|it| Subject::of_member(it).label).collect();
        if !labels.is_empty() {
            self.warnings.push(format!(
                "these members keep their access: {}; remove any that the delegate's holder runs: \
                 {HOMING} fleet remove NAME --fleet {}",
                words::abridged(labels.into_iter(), KEPT_NAMED_MAX).join(", "),
                self.ledger.name()
            ));
        }
    }

    /// Adds the unconfirmed members whose counter is removed, because they end with it.
    fn end_counted_members(&mut self, roster: &FleetMembers) {
        let mut removed: BTreeSet<_> = self.removed.iter().copied().collect();
        for (_, invitation) in self.ledger.invitations() {
            if !is_counted_by(invitation, &self.removed) {
                continue;
            }
            let members = members_of(roster, &invitation.key).filter(|m| m.confirmer.is_none());
            let ended: Vec<_> = members.map(|m| m.node_id).collect();
            let known = words::count(ended.len(), "known member");
            self.warnings.push(format!(
                "a removed host counted the uses of invitation {}, so everyone who joined with it \
                 and is not confirmed is removed too ({known})",
                short_key(&invitation.key)
            ));
            self.removed.extend(ended.into_iter().filter(|id| removed.insert(*id)));
        }
    }

    /// Closes the invitations that a leaving host counts, so that it can admit nobody.
    fn end_roles(&mut self, roster: &FleetMembers, revoked: Option<PublicKey>) {
        for (notice, invitation) in self.ledger.invitations() {
            let key = invitation.key;
            if is_counted_by(invitation, &self.removed)
                && admits(&self.ledger, &key)
                && Some(key) != revoked
            {
                self.bodies.extend(closure(notice, roster, &self.removed));
                self.closed.push(key);
                self.warnings.push(format!(
                    "this also closes invitation {} to new members, because an affected host \
                     counted its uses",
                    short_key(&key)
                ));
            }
        }
        // A trusted relay's key is never on a member's host.
        let may_be_held =
            |key: &PublicKey| Some(*key) != revoked && !self.ledger.is_trusted_relay(key);
        let delegates = self.ledger.delegates().filter(|(key, _)| may_be_held(key));
        let names: Vec<_> = delegates.map(|(_, name)| name.as_str()).collect();
        if !names.is_empty() && !self.bodies.is_empty() {
            // Among several, only the user knows which key the host has.
            let name = if let [only] = names[..] { only } else { "NAME" };
            self.warnings.push(format!(
                "a host that holds a delegate key ({}) can still sign with it; to end that: \
                 {HOMING} fleet revoke {name} --fleet {}",
                names.join(", "),
                self.ledger.name()
            ));
        }
    }

    fn warn_of_unknown_counters(&mut self, revoked: PublicKey) {
        for (_, invitation) in self.ledger.invitations() {
            let key = invitation.key;
            let is_open =
                key != revoked && !self.closed.contains(&key) && admits(&self.ledger, &key);
            if let Some(limit) = invitation.use_limit().filter(|_| is_open) {
                let (id, counter) = (short_key(&key), limit.counter.node_id().fmt_short());
                self.warnings.push(format!(
                    "{counter} counts the uses of invitation {id} and can still admit agents; if it \
                     is one of the revoked hosts: {HOMING} fleet revoke {id}"
                ));
            }
        }
    }
}

/// Lists the members that have a confirmation to return to, which is not among the `ended`.
fn returning(entries: &[RosterEntry], is_ended: impl Fn(&Notice) -> bool) -> BTreeSet<NodeId> {
    let covered =
        entries.iter().filter(|entry| entry.pending.as_ref().is_some_and(|it| !is_ended(it)));
    covered.map(|entry| entry.membership.node_id()).collect()
}

fn is_counted_by(invitation: &Invitation, hosts: &[NodeId]) -> bool {
    invitation.use_limit().is_some_and(|limit| hosts.contains(&limit.counter.node_id()))
}

/// Returns whether new agents may still be able to join with an invitation.
fn admits(ledger: &Ledger, key: &PublicKey) -> bool {
    let invitation = ledger.invitation(key).and_then(|notice| notice.invitation());
    !ledger.is_revoked(key)
        && !ledger.is_closed(key)
        && invitation.is_none_or(|invitation| invitation.expires > clock::wall())
}
