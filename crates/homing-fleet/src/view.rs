//! Converts the core's view of fleets to API types.

use homing_api::fleet_admin::FullFleetMember;
use homing_api::{Schema, Stamp, fleets as api};
use homing_base::NodeId;
use homing_base::fleet::{FleetError, Invitation, Ledger};
use homing_control::memberships::membership;
use homing_core::io::{FleetView, RosterEntry};

use crate::keyring::Keyring;
use crate::{roster, update};

/// Describes a fleet without this agent's membership.
pub(crate) fn of_ledger(ledger: &Ledger, keyring: &Keyring) -> api::Fleet {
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
    }
}

/// Converts the core's view of a fleet to its API form.
pub fn fleet(view: &FleetView, keyring: &Keyring, members: usize) -> api::Fleet {
    let state = match &view.validity {
        None | Some(Err(FleetError::Left | FleetError::UsedUp { .. })) => "not_member",
        Some(Ok(())) if lost_name(view).is_some() => "replaced",
        Some(Ok(())) => "member",
        Some(Err(FleetError::Uncounted)) => "joining",
        Some(Err(FleetError::Expired { .. } | FleetError::InvitationExpired { .. })) => "expired",
        Some(Err(_)) => "removed",
    };
    api::Fleet {
        state: state.to_owned(),
        membership: view.membership.as_ref().map(|m| membership(m, lost_name(view).is_none())),
        members: members as u64,
        connected: view.peers > 0,
        ..of_ledger(&view.ledger, keyring)
    }
}

/// Returns the other member that holds this agent's name, if there is one.
pub(crate) fn lost_name(view: &FleetView) -> Option<NodeId> {
    let me = view.membership.as_ref()?.node_id();
    view.name_holder.filter(|holder| *holder != me)
}

/// Adds the state of its confirmation to the description of a member.
pub fn member(ledger: &Ledger, entry: &RosterEntry, member: api::FleetMember) -> FullFleetMember {
    let notice = entry.membership.notice();
    let held = entry.membership.is_confirmed().then(|| notice.id());
    let confirmation = entry.confirmation.or(held);
    let latest = ledger.latest_invitation(&entry.membership).unwrap_or(notice);
    FullFleetMember {
        member,
        confirmed: latest.invitation().filter(|it| it.is_lasting()).map(|_| confirmation.is_some()),
        confirmation: held.or(confirmation).map(roster::encode_id),
        confirmer: held.map(|_| notice.signer()),
        inviter: notice.inviter(),
        draining: entry.presence.online && entry.presence.draining == Some(true),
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
    }
}
