//! A change that ends memberships or keys: whom it affects, and the order in which it is signed.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING, Plan, words};
use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_types::fleet::{Body, Invitation, Ledger, Notice, NoticeId, short_key};
use homing_types::{NodeId, PublicKey};

use crate::admin::Admin;
use crate::invitations::{admits, closure, members_of};
use crate::losses::is_dismissed;
use crate::policy_conflict::holder;
use crate::policy_tests::Subject;
use crate::{clock, roster, view};

/// The members that one phrase names.
const NAMED_MAX: usize = 20;

/// A change that has been worked out, and that [`Admin::end`] signs.
#[derive(Debug)]
pub(crate) struct Ending {
    /// The known members that lose their membership.
    pub removed: Vec<NodeId>,
    /// The invitations that are closed along with it.
    pub closed: Vec<PublicKey>,
    /// What messages call each known member.
    pub labels: BTreeMap<NodeId, String>,
    /// Whether the fleet has been heard, so that the members are known.
    pub knows_members: bool,
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
    pub needs_review: bool,
    pub is_of_relay: bool,
    pub ledger: Ledger,
    pub retained: Vec<NoticeId>,
    pub retires: Option<Retired>,
    /// The confirmations that members need before their delegate is dismissed.
    pub adoptions: Vec<Notice>,
    pub bodies: Vec<Body>,
    /// The removed member's invitation, if that stays open.
    pub invitation: Option<String>,
}

/// How far a removal, a revocation or a rotation reaches.
#[derive(Debug)]
pub struct Extent {
    /// The names of the known members that lose their membership.
    pub removed: Vec<String>,
    /// The invitations that are closed along with it.
    pub closed: Vec<PublicKey>,
    /// Whether the fleet has been heard, so that nobody else is affected.
    pub knows_members: bool,
    /// The number of members that stay although their delegate is revoked.
    pub kept: usize,
    /// Whether it ends the key of a trusted relay.
    pub is_of_relay: bool,
}

/// A key that stops signing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retired {
    Delegate(PublicKey),
    FleetKey,
}

impl Admin<'_> {
    /// Plans a change, and carries it out if `apply` lets it.
    #[boxed]
    pub(crate) async fn end(
        &self,
        ending: Ending,
        apply: &Apply,
    ) -> Result<(FleetChange, Extent), ApiError> {
        let mut plan = ending.plan();
        self.warn_of_outliving_grants(&mut plan, &ending.removed).await;
        let mut change = view::change(&ending.ledger);
        if plan.goes_ahead(apply)? {
            change = self.carry_out(&ending).await?;
        }

        let extent = Extent {
            removed: ending.removed.iter().map(|id| ending.label(id)).collect(),
            closed: ending.closed,
            knows_members: ending.knows_members,
            kept: ending.adoptions.len(),
            is_of_relay: ending.is_of_relay,
        };
        change.removed = ending.removed;
        change.invitation =
            ending.invitation.filter(|id| extent.closed.iter().all(|key| key.to_string() != *id));
        Ok((self.applied(plan, change), extent))
    }

    /// Names the grants that hold for these members after their removal.
    async fn warn_of_outliving_grants(&self, plan: &mut Plan, removed: &[NodeId]) {
        if removed.is_empty() {
            return;
        }

        if let Some(daemon) = self.daemon
            && let Ok(list) = daemon.trust_list().await
        {
            let concerned =
                list.entries.iter().filter(|entry| removed.contains(&entry.peer.node_id));
            for entry in concerned.filter(|entry| entry.outlives_membership(clock::wall())) {
                let services = entry.ours.as_ref().and_then(|ours| ours.services.as_deref());
                plan.warnings.push(format!(
                    "{} keeps a grant of this agent beyond the policy (allowed: {}). To end it: \
                     {HOMING} trust revoke {} --yes",
                    entry.peer.label(),
                    words::scope(services),
                    entry.peer.node_id.fmt_short()
                ));
            }
        } else {
            plan.notes.push(format!(
                "this agent's own grants were not checked; once it runs: {HOMING} trust list"
            ));
        }

        plan.notes.push(
            "other members may hold grants beyond the policy, which outlive a removal; `homing \
             trust list` on each shows them"
                .to_owned(),
        );
    }

    /// Signs and publishes the change.
    #[boxed]
    pub(crate) async fn carry_out(&self, ending: &Ending) -> Result<FleetChange, ApiError> {
        let mut ledger = ending.ledger.clone();
        // The members need their new confirmations before their delegate's become void.
        if !ending.adoptions.is_empty()
            && let late @ [_, ..] = &self.hand_over(&ledger, &ending.adoptions).await?[..]
        {
            let members = words::count(late.len(), "member");
            return Err(ApiError::new(Code::Timeout, "the delegate was not revoked")
                .why(format!("{members}, such as {}, would not have stayed", late[0].fmt_short()))
                .hint(format!("retry, or check them: {HOMING} fleet members {}", ledger.name())));
        }

        let retention = ledger.retention(ending.retained.iter().copied());
        if !retention.is_empty() {
            // Members must have this before the notice that would void their confirmations.
            self.keyring.edit(&mut ledger, |signer| signer.sign_all(retention))?;
            self.publish(&ledger).await?;
        }

        match ending.retires {
            Some(Retired::FleetKey) => {
                self.keyring.edit(&mut ledger, |signer| signer.sign_all(ending.bodies.clone()))?;
                self.keyring.rotate(&mut ledger)?;
            }
            Some(Retired::Delegate(key)) => self.keyring.edit(&mut ledger, |signer| {
                signer.sign_all(ending.bodies.clone())?;
                signer.sign(|ledger| ledger.dismissal(key))
            })?,
            None => {
                self.keyring.edit(&mut ledger, |signer| signer.sign_all(ending.bodies.clone()))?
            }
        }

        self.publish(&ledger).await
    }
}

impl Ending {
    pub(crate) fn new(ledger: Ledger, roster: &FleetMembers) -> Self {
        let label = |member: &FleetMember| (member.node_id, Subject::of_member(member).label);
        Self {
            removed: Vec::new(),
            closed: Vec::new(),
            labels: roster.members.iter().map(label).collect(),
            knows_members: roster.complete,
            warnings: Vec::new(),
            notes: Vec::new(),
            needs_review: false,
            is_of_relay: false,
            ledger,
            retained: Vec::new(),
            retires: None,
            adoptions: Vec::new(),
            bodies: Vec::new(),
            invitation: None,
        }
    }

    fn label(&self, member: &NodeId) -> String {
        self.labels.get(member).cloned().unwrap_or_else(|| member.fmt_short())
    }

    fn names(&self, members: &[NodeId]) -> String {
        words::abridged(members.iter().map(|id| self.label(id)), NAMED_MAX).join(", ")
    }

    /// Describes the change. It rests on who is affected, so a member that joins meanwhile counts.
    fn plan(&self) -> Plan {
        let mut plan = Plan::on(&self.removed);
        let fleet = self.ledger.name();
        for body in &self.bodies {
            plan.change(match body {
                Body::Exclusion { members } => {
                    format!("remove {} from fleet {fleet}", self.names(members))
                }
                Body::Revocation { invitation } => {
                    format!("revoke invitation {}", short_key(invitation))
                }
                Body::Closure(closure) => {
                    format!("close invitation {}", short_key(&closure.invitation))
                }
                Body::Retirement { key } => format!("retire the relay's key {}", short_key(key)),
                Body::Dismissal { key, .. } => {
                    format!("revoke the relay's key {} as stolen", short_key(key))
                }
                _ => continue,
            });
        }
        // A long list of members takes several notices.
        plan.changes.dedup();
        match self.retires {
            Some(Retired::FleetKey) => plan.change(format!("replace the key of fleet {fleet}")),
            Some(Retired::Delegate(key)) => {
                plan.change(format!("revoke {}", holder(&self.ledger, key)));
            }
            None => {}
        }

        if plan.changed && !self.removed.is_empty() {
            plan.losses.push(format!("{}: all access as a member", self.names(&self.removed)));
        }
        plan.needs_review = plan.changed
            && (self.needs_review || self.removed.len() > 1 || !self.closed.is_empty());
        plan.warnings.clone_from(&self.warnings);
        plan.notes.clone_from(&self.notes);
        plan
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

    pub(crate) fn dismiss(
        &mut self,
        roster: &FleetMembers,
        entries: &[RosterEntry],
        key: PublicKey,
    ) {
        let invitations = self.ledger.invitations().filter(|(n, _)| n.inviter() == Some(key));
        let ids: BTreeSet<_> =
            invitations.map(|(_, invitation)| invitation.key.to_string()).collect();
        let is_its = |member: &&FleetMember| {
            member.inviter == Some(key)
                || member.membership.invitation.as_ref().is_some_and(|id| ids.contains(id))
        };

        // Of those whom the delegate invited, a member stays if it has another confirmation.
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
    pub(crate) fn name_adopted(&mut self, roster: &FleetMembers) {
        let kept = self.adoptions.iter().filter_map(|it| it.invitation()?.confirmed());
        let kept: BTreeSet<_> = kept.map(|key| key.node_id()).collect();
        let members = roster.members.iter().filter(|it| kept.contains(&it.node_id));
        let labels: Vec<_> = members.map(|it| Subject::of_member(it).label).collect();
        if !labels.is_empty() {
            self.warnings.push(format!(
                "these members keep their access: {}; remove any that the delegate's holder runs: \
                 {HOMING} fleet remove NAME --fleet {}",
                words::abridged(labels.into_iter(), NAMED_MAX).join(", "),
                self.ledger.name()
            ));
        }
    }

    /// Adds the unconfirmed members whose counter is removed, because they end with it.
    pub(crate) fn end_counted_members(&mut self, roster: &FleetMembers) {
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
    pub(crate) fn end_roles(&mut self, roster: &FleetMembers, revoked: Option<PublicKey>) {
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

    pub(crate) fn warn_of_unknown_counters(&mut self, revoked: PublicKey) {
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
pub(crate) fn returning(
    entries: &[RosterEntry],
    is_ended: impl Fn(&Notice) -> bool,
) -> BTreeSet<NodeId> {
    let covered =
        entries.iter().filter(|entry| entry.pending.as_ref().is_some_and(|it| !is_ended(it)));
    covered.map(|entry| entry.membership.node_id()).collect()
}

fn is_counted_by(invitation: &Invitation, hosts: &[NodeId]) -> bool {
    invitation.use_limit().is_some_and(|limit| hosts.contains(&limit.counter.node_id()))
}
