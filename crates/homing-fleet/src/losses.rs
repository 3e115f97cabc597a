//! Finds what an update would undo, and signs it again.
//!
//! A dismissal or rotation keeps only the notices that its signer knew, so one that was signed
//! offline voids whatever the outgoing key has signed since.

use homing_api::fleet_admin::FleetLosses;
use homing_api::{ApiError, Schema, words};
use homing_control::agent::AgentHandle;
use homing_control::problem::fleet as problem;
use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_types::fleet::{Body, FleetError, Ledger, Notice, NoticeId, short_key};
use homing_types::{NodeId, PublicKey};

use crate::signer::Signer;
use crate::{clock, roster};

/// The number of IDs that a description names.
const NAMED_MAX: usize = 5;

/// Compares two states of a ledger. `roster` holds the members of the first.
pub(crate) fn between(before: &Ledger, after: &Ledger, roster: &[RosterEntry]) -> FleetLosses {
    let counts = before.losses(after);
    let (mut removed, mut revoked, mut closed) = (Vec::new(), Vec::new(), Vec::new());
    for body in lost_bodies(before, after) {
        match body {
            Body::Exclusion { members } => removed.extend(members.iter().map(NodeId::fmt_short)),
            Body::Revocation { invitation } => revoked.push(short_key(&invitation)),
            Body::Closure(closure) => closed.push(short_key(&closure.invitation)),
            _ => {}
        }
    }

    let mut members = Vec::new();
    let mut confirmations = Vec::new();
    for RosterEntry { membership, pending, .. } in roster {
        let id = membership.node_id();
        // A list proves nothing, and whatever is retained gains the fleet key's authority.
        let notices = [membership.notice()].into_iter().chain(pending);
        let mut is_lost = false;
        for notice in notices.filter(|notice| before.check_standing(id, notice).is_ok()) {
            match after.check_standing(id, notice) {
                Err(FleetError::Outdated { .. }) => is_lost = true,
                Err(FleetError::Unauthorized { .. }) if only_lacks_signer(after, id, notice) => {
                    is_lost = true;
                    confirmations.push(roster::encode_id(notice.id()));
                }
                _ => {}
            }
        }
        members.extend(is_lost.then_some(id));
    }

    let ended = members.iter().map(NodeId::fmt_short).collect();
    let kinds = [
        ("the removal of", counts.removals, "member", removed),
        ("the revocation of", counts.revocations, "invitation", revoked),
        ("the closure of", counts.closures, "invitation", closed),
        ("the membership of", members.len(), "agent", ended),
    ];
    let mut descriptions: Vec<_> = (kinds.into_iter().filter(|(_, count, ..)| *count > 0))
        .map(|(what, count, noun, ids)| {
            format!("{what} {}{}", words::count(count, noun), named(ids, count))
        })
        .collect();
    let policy = before.policy().filter(|_| counts.policy);
    descriptions.extend(policy.map(|(version, _)| format!("version {version} of the policy")));

    // These cannot be signed again, because tokens, memberships or other notices refer to them.
    let unseen = unseen_grants(before, after);
    let invitations = unseen.iter().filter(|notice| notice.invitation().is_some()).count();
    let is_delegation = |body: &Body| {
        matches!(body, Body::Delegation { .. } | Body::Confirmer { .. } | Body::Inviter { .. })
    };
    let delegations = unseen.iter().filter(|notice| is_delegation(notice.body())).count();
    for (count, noun) in [(invitations, "invitation"), (delegations, "delegation")] {
        descriptions.extend((count > 0).then(|| words::count(count, noun)));
    }
    descriptions.extend(counts.relays.then(|| "changes to the list of relays".to_owned()));

    FleetLosses {
        schema: Schema::new(),
        descriptions,
        removals: counts.removals as u64,
        revocations: counts.revocations as u64,
        closures: counts.closures as u64,
        policy: counts.policy,
        members,
        confirmations,
    }
}

/// Describes the notices of `update` that `after` has rejected because of their signer.
pub(crate) fn left_out(update: &Ledger, after: &Ledger) -> FleetLosses {
    // Notices that only lack room are not lost, because the import compacts the ledger.
    if void_notices(update, after).is_empty() {
        return FleetLosses::default();
    }
    between(update, after, &[])
}

/// Returns the notices of `before` whose signers have no authority in `after`.
fn void_notices<'a>(before: &'a Ledger, after: &Ledger) -> Vec<&'a Notice> {
    let mut scratch = after.clone();
    let is_void = |notice: &&Notice| {
        let inserted = scratch.insert(clock::wall(), (*notice).clone());
        matches!(inserted, Err(FleetError::Unauthorized { .. }))
    };
    before.notices().filter(is_void).collect()
}

/// Lists the first few of `count` IDs in parentheses. Snapshots do not keep whole IDs.
fn named(mut ids: Vec<String>, count: usize) -> String {
    ids.dedup();
    ids.truncate(NAMED_MAX);
    if ids.is_empty() {
        return String::new();
    }
    format!(" ({}{})", ids.join(", "), if count > ids.len() { ", …" } else { "" })
}

/// Returns whether a member would stay if its invitation or confirmation were retained.
fn only_lacks_signer(after: &Ledger, member: NodeId, notice: &Notice) -> bool {
    after.removal(member).is_none()
        && notice.invitation().is_some_and(|invitation| !after.is_revoked(&invitation.key))
        && !notice.inviter().is_some_and(|key| is_dismissed(after, key))
}

/// Lists what an earlier fleet key has signed, that `after` lacks, and that cannot be signed again
/// because tokens, memberships or other notices refer to it.
fn unseen_grants<'a>(before: &'a Ledger, after: &Ledger) -> Vec<&'a Notice> {
    let is_delegate =
        |key| before.delegates().any(|(it, _)| *it == key) || is_dismissed(before, key);
    let mut unseen = void_notices(before, after);
    unseen.retain(|notice| {
        let is_signed_again = matches!(
            notice.body(),
            Body::Removal { .. }
                | Body::Exclusion { .. }
                | Body::Revocation { .. }
                | Body::Closure(_)
                | Body::Snapshot(_)
                | Body::Relays { .. }
                | Body::Policy { .. }
        );
        !is_signed_again
            && !is_rotation(notice)
            && !is_delegate(notice.signer())
            && !notice.inviter().is_some_and(|key| is_dismissed(after, key))
    });
    unseen
}

pub(crate) fn is_rotation(notice: &Notice) -> bool {
    matches!(notice.body(), Body::Rotation { .. })
}

pub(crate) fn is_dismissed(ledger: &Ledger, delegate: PublicKey) -> bool {
    let ends = |body: &Body| matches!(body, Body::Dismissal { key, .. } if *key == delegate);
    ledger.retirement(&delegate).is_some() || ledger.authority().map(Notice::body).any(ends)
}

/// Returns the notices that give `after` back what it has lost, except for the policy and relays.
fn lost_bodies(before: &Ledger, after: &Ledger) -> Vec<Body> {
    if before.losses(after).is_empty() {
        return Vec::new();
    }

    let lost = |notice: &Notice| match notice.body() {
        Body::Removal { members } | Body::Exclusion { members } => {
            // A member that was readmitted later is back on purpose, and is not removed again.
            let later = after.notices().filter(|other| other.issued() > notice.issued());
            let readmitted: Vec<_> = later.flat_map(readmitted).collect();
            let is_lost = |id: &&NodeId| {
                before.removal(**id).is_some()
                    && after.removal(**id).is_none()
                    && !readmitted.contains(id)
            };
            let members: Vec<_> = members.iter().filter(is_lost).copied().collect();
            (!members.is_empty()).then_some(Body::Exclusion { members })
        }
        body @ Body::Revocation { invitation } if !after.is_revoked(invitation) => {
            Some(body.clone())
        }
        body @ Body::Closure(closure) if !after.is_closed(&closure.invitation) => {
            Some(body.clone())
        }
        body @ Body::Snapshot(_) => Some(body.clone()),
        _ => None,
    };

    void_notices(before, after).into_iter().filter_map(lost).collect()
}

fn readmitted(notice: &Notice) -> &[NodeId] {
    if let Body::Readmission { members } = notice.body() { members } else { &[] }
}

impl Signer<'_> {
    /// Adds what `before` has, and makes good what a rotation or a dismissal in the ledger takes from
    /// it, as far as the key may. Only the fleet key can retain the `confirmations`, and what an
    /// earlier fleet key has signed.
    pub(crate) fn make_good(
        &mut self,
        before: &Ledger,
        confirmations: &[NoticeId],
    ) -> Result<(), FleetError> {
        self.merge(before)?;
        if self.key.public() == self.ledger.root() {
            let unseen = unseen_grants(before, self.ledger).into_iter().map(Notice::id);
            self.sign_all(self.ledger.retention(unseen.chain(confirmations.iter().copied())))?;
            self.merge(before)?;
        }
        self.repair(before)
    }

    /// Signs again the removals, relays and policy that `before` had and the ledger has lost.
    pub(crate) fn repair(&mut self, before: &Ledger) -> Result<(), FleetError> {
        if !self.ledger.may_administer(self.key.public()) {
            return Ok(());
        }
        self.sign_all(lost_bodies(before, self.ledger))?;
        if before.losses(self.ledger).relays {
            self.sign_all(before.relay_history())?;
        }
        match before.policy().filter(|_| before.losses(self.ledger).policy) {
            Some((_, policy)) => self.sign(|ledger| ledger.next_policy(policy.clone())),
            None => Ok(()),
        }
    }
}

/// Works out what publishing `update` would undo at a running agent.
///
/// # Errors
/// `limit_reached` if the agent's ledger has no room for all of it.
#[boxed]
pub async fn of_update(agent: &AgentHandle, update: &Ledger) -> Result<FleetLosses, ApiError> {
    let Some(before) = held(agent, update).await? else { return Ok(FleetLosses::default()) };
    let (now, mut after) = (clock::wall(), before.clone());
    after.merge(now, update.notices().cloned().collect());
    if update.notices().any(|notice| after.insert(now, notice.clone()) == Err(FleetError::Full)) {
        return Err(problem::of_signing(update.name(), &FleetError::Full));
    }
    with_roster(agent, &before, &after).await
}

async fn held(agent: &AgentHandle, fleet: &Ledger) -> Result<Option<Ledger>, ApiError> {
    let now = agent.now();
    let fleets = agent.query(move |agent| agent.fleets(now)).await?;
    Ok(fleets.into_iter().map(|view| view.ledger).find(|ledger| ledger.id() == fleet.id()))
}

/// Works like [`between`], and asks for the members only if the new notices can end any.
async fn with_roster(
    agent: &AgentHandle,
    before: &Ledger,
    after: &Ledger,
) -> Result<FleetLosses, ApiError> {
    let can_end = |notice: &Notice| {
        !before.contains(notice.id())
            && (notice.retires_key() || matches!(notice.body(), Body::Snapshot(_)))
    };
    let mut members = Vec::new();
    if after.notices().any(can_end) {
        (members, _) = roster::all(agent, before.id()).await?;
    }
    Ok(between(before, after, &members))
}
