//! Converts the core's view of fleets to API types.

use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::{ApiError, Schema, Stamp, fleets as api};
use homing_control::agent::AgentHandle;
use homing_control::memberships::{in_force, membership};
use homing_core::fleets::is_provisional;
use homing_core::io::{FleetView, RosterEntry};
use homing_types::fleet::{FleetError, FleetId, Invitation, Ledger};
use homing_types::{Address, NodeId, Record};

use crate::keyring::Keyring;
use crate::{roster, update};

/// Describes a fleet without this agent's membership.
#[must_use]
pub fn of_ledger(ledger: &Ledger, keyring: &Keyring) -> api::Fleet {
    api::Fleet {
        schema: Schema::new(),
        name: ledger.name().clone(),
        id: ledger.id().to_string(),
        state: "not_member".to_owned(),
        membership: None,
        can_sign: keyring.can_sign(ledger),
        members: 0,
        policy_version: ledger.policy().map(|(version, _)| version.into()),
        connected: false,
        needs_signer: false,
    }
}

/// Converts the core's view of a fleet to its API form.
pub fn fleet(view: &FleetView, keyring: &Keyring, members: usize) -> api::Fleet {
    let state = match &view.validity {
        None
        | Some(Err(FleetError::Left | FleetError::UsedUp { .. } | FleetError::Closed { .. })) => {
            "not_member"
        }
        Some(Ok(())) if lost_name(view).is_some() => "replaced",
        Some(Ok(())) => "member",
        Some(Err(FleetError::Uncounted | FleetError::Reassigned { .. })) => "joining",
        Some(Err(_)) if is_waiting(view) => "joining",
        Some(Err(FleetError::Expired { .. } | FleetError::InvitationExpired { .. })) => "expired",
        Some(Err(_)) => "removed",
    };
    api::Fleet {
        state: state.to_owned(),
        membership: view.membership.as_ref().map(|m| membership(m, lost_name(view).is_none())),
        members: members as u64,
        connected: view.peers > 0,
        needs_signer: needs_signer(view),
        ..of_ledger(&view.ledger, keyring)
    }
}

/// Returns whether a membership that is meant to last is unconfirmed, and only another member could
/// confirm it. A trusted relay would do so as soon as it has time.
#[must_use]
pub fn needs_signer(view: &FleetView) -> bool {
    let Some(own) = &view.membership else { return false };
    let is_due = own.invitation().is_lasting() && !own.is_ephemeral() && !own.is_confirmed();
    is_due && !view.administered && view.ledger.trusted_relays().next().is_none()
}

/// Returns the other member that holds this agent's name, if there is one.
pub(crate) fn lost_name(view: &FleetView) -> Option<NodeId> {
    let me = view.membership.as_ref()?.node_id();
    view.name_holder.filter(|holder| *holder != me)
}

/// Describes the members that a relay has listed.
pub(crate) fn members(ledger: &Ledger, entries: &[RosterEntry]) -> FleetMembers {
    let describe = |entry| member(ledger, entry);
    let mut members: Vec<_> = entries.iter().map(describe).collect();
    members.sort_by(|a, b| a.membership.name.cmp(&b.membership.name));
    FleetMembers { schema: Schema::new(), fleet: ledger.name().clone(), members, complete: true }
}

/// Describes a member that is neither this agent nor linked to it.
#[must_use]
pub fn member(ledger: &Ledger, entry: &RosterEntry) -> FleetMember {
    let RosterEntry { membership: signed, record, presence, .. } = entry;
    let relays = record.iter().flat_map(|r| &r.relays).map(|r| format!("relay {}", r.authority()));
    let direct = record.iter().flat_map(|r| &r.direct).map(ToString::to_string);

    let notice = signed.notice();
    let stands = ledger.check_standing(signed.node_id(), notice).is_ok();
    let held = (signed.is_confirmed() && stands).then(|| notice.id());
    let confirmation = entry.confirmation.or(held);
    let latest = ledger.latest_invitation(signed).unwrap_or(notice);

    // A member that is away has not heard of an extension.
    let renewable_until = Stamp(ledger.expiry(signed));
    let terms = api::Membership { renewable_until, ..in_force(ledger, entry) };
    // A relay that restarts forgets when it saw a member, but not its last renewal.
    let renewed = (!presence.online).then_some(signed.from);

    FleetMember {
        node_id: signed.node_id(),
        address: Address::of(&signed.node_id()),
        membership: terms,
        is_self: false,
        online: presence.online,
        last_seen: presence.last_seen.max(renewed).map(Stamp),
        path: None,
        locations: direct.chain(relays).collect(),
        software: presence.software.as_ref().map(|text| text.replace(char::is_control, " ")),
        moved: presence.moved.map(Stamp),
        confirmed: latest.invitation().filter(|it| it.is_lasting()).map(|_| confirmation.is_some()),
        confirmation: held.or(confirmation).map(roster::encode_id),
        confirmer: held.map(|_| notice.signer()),
        inviter: notice.inviter(),
        draining: presence.online && presence.draining == Some(true),
        retired: record.as_ref().is_some_and(Record::is_retirement),
    }
}

pub(crate) fn invitation(ledger: &Ledger, invitation: &Invitation) -> api::Invitation {
    api::Invitation {
        fleet: ledger.name().clone(),
        id: invitation.key.to_string(),
        tags: invitation.tags.iter().map(ToString::to_string).collect(),
        name: invitation.names.as_ref().map(ToString::to_string),
        expires: Stamp(invitation.expires),
        uses: invitation.limit.as_ref().map(|limit| limit.count),
        ephemeral: invitation.ephemeral == Some(true),
        label: invitation.label.as_ref().map(|label| label.name.clone()),
    }
}

/// Describes a change that is signed but not yet published.
pub fn change(ledger: &Ledger) -> api::FleetChange {
    api::FleetChange {
        schema: Schema::new(),
        fleet: ledger.name().clone(),
        changed: true,
        removed: Vec::new(),
        invitation: None,
        published: false,
        confirmed_by: 0,
        update: update::encode(ledger.notices()),
        plan: None,
    }
}

/// Returns whether the agent has only an expired token, and nobody who would know it has answered.
#[must_use]
pub fn is_waiting(fleet: &FleetView) -> bool {
    let may_return = matches!(&fleet.validity, Some(Err(error)) if ends_only_token(error));
    (fleet.peers == 0 || (fleet.is_incomplete && may_return))
        && fleet.membership.as_ref().is_some_and(is_provisional)
}

/// Returns whether a confirmed member outlasts what has made its token useless. A removal or a
/// revocation ends the member too.
#[must_use]
pub fn ends_only_token(error: &FleetError) -> bool {
    matches!(
        error,
        FleetError::InvitationExpired { .. }
            | FleetError::Closed { .. }
            | FleetError::Outdated { .. }
            | FleetError::Reassigned { .. }
            | FleetError::Unauthorized { .. }
    )
}

/// Returns the agent's view of one fleet.
pub(crate) async fn fetch(agent: &AgentHandle, id: FleetId) -> Result<Option<FleetView>, ApiError> {
    let now = agent.now();
    agent.query(move |agent| agent.fleets(now).into_iter().find(|f| f.ledger.id() == id)).await
}
