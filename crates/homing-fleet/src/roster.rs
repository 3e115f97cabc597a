//! Checks and encodes a fleet's member list.

use std::collections::BTreeMap;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use homing_api::fleet_upkeep::FleetMemberships;
pub use homing_control::roster::{MEMBERS_MAX, all, page};
use homing_core::Agent;
use homing_core::io::{FleetView, Presence, RosterEntry};
use homing_types::fleet::{Invitation, Ledger, Membership, Notice, NoticeId};

/// Returns whether a roster says who runs. Only the node that all members link to knows that: a
/// relay, or else the administrator.
#[must_use]
pub fn knows_presence(agent: &Agent, fleet: &FleetView, is_complete: bool) -> bool {
    let is_hub = fleet.administered && fleet.ledger.relays().is_empty();
    is_hub || (is_complete && agent.fleet_state().has_seed(fleet.ledger.id()))
}

/// Returns the entry without whatever the ledger does not bear out. Its source may be dishonest.
pub(crate) fn verified(ledger: &Ledger, mut entry: RosterEntry) -> Option<RosterEntry> {
    let member = entry.membership.member;
    let stands = |notice: &Notice| ledger.check_standing(member.node_id(), notice).is_ok();
    let is_its =
        |notice: &Notice| notice.invitation().and_then(Invitation::confirmed) == Some(member);
    entry.pending = entry.pending.filter(|notice| is_its(notice) && stands(notice));
    entry.confirmation = entry.pending.as_ref().map(Notice::id);
    (entry.pending.is_some() || stands(entry.membership.notice())).then_some(entry)
}

/// Converts a roster to the signed form of the local API.
#[must_use]
pub fn encode(entries: &[RosterEntry], complete: bool) -> FleetMemberships {
    let mut listed = FleetMemberships::default();
    for RosterEntry { membership, pending, .. } in entries {
        listed.memberships.push(BASE64URL_NOPAD.encode(membership.bytes()));
        listed.confirmations.extend(pending.iter().map(|it| BASE64URL_NOPAD.encode(it.bytes())));
    }
    listed.complete = complete;
    listed
}

/// Reverses [`encode`]. The entries say nothing of names and presence.
pub(crate) fn decode(ledger: &Ledger, listed: &FleetMemberships) -> Vec<RosterEntry> {
    let bytes = |text: &String| BASE64URL_NOPAD.decode(text.as_bytes()).ok();
    let notices = listed.confirmations.iter().filter_map(|text| Notice::parse(&bytes(text)?).ok());
    let mut pending: BTreeMap<_, _> =
        notices.filter_map(|notice| Some((notice.invitation()?.confirmed()?, notice))).collect();
    let entries = listed.memberships.iter().filter_map(|text| {
        let membership = Membership::parse(&bytes(text)?).ok()?;
        Some(RosterEntry {
            pending: pending.remove(&membership.member),
            membership,
            confirmation: None,
            holds_name: false,
            record: None,
            presence: Presence::default(),
        })
    });
    entries.filter_map(|entry| verified(ledger, entry)).collect()
}

/// Returns the form of a confirmation's ID in the local API.
pub(crate) fn encode_id(id: NoticeId) -> String {
    HEXLOWER.encode(&id.0)
}

pub(crate) fn decode_id(text: &str) -> Option<NoticeId> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok().map(NoticeId)
}
