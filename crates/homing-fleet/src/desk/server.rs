//! The relay's end: decides whom to answer, and with what.

use std::collections::BTreeSet;

use homing_core::fleets::Fleets;
use homing_types::fleet::limits::NEVER;
use homing_types::fleet::{Body, FleetId, Invitation, Ledger, Notice, NoticeId};
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{NodeId, Now, Wall};
use minicbor::bytes::ByteVec;

use super::wire::{Credential, Member, PAGE_MEMBERS_MAX, Proof, Reply, State};

/// Checks the signature and the time of a proof, or returns the refusal.
pub fn proof(now: Wall, credential: &Credential) -> Result<Proof, Reply> {
    let proof = Proof::parse(&credential.proof).ok_or(Reply::UnknownKey)?;
    if now.since(proof.signed).max(proof.signed.since(now)) > CLOCK_SKEW_MAX {
        return Err(Reply::Clock(now));
    }
    Ok(proof)
}

/// Copies the notices that [`admit`] needs, if the relay carries the fleet.
#[must_use]
pub fn authority(fleets: &Fleets, fleet: FleetId) -> Option<Vec<Notice>> {
    let ledger = fleets.ledger(fleet)?;
    // A retention may be all that keeps a delegation valid.
    let is_retention = |it: &&Notice| matches!(it.body(), Body::Retention { .. });
    Some(ledger.authority().chain(ledger.notices().filter(is_retention)).cloned().collect())
}

/// Returns the fleet for which the sender has a key, or else the refusal.
pub fn admit(
    proof: &Proof,
    credential: &Credential,
    known: Option<Vec<Notice>>,
) -> Result<FleetId, Reply> {
    let mut ledger = Ledger::new(proof.fleet, "fleet".parse().expect("a valid name"));
    // The relay's own notices go first, so that a second rotation by an old key loses. Dates do not
    // matter here, because a delegation may have been signed while the clock was ahead.
    ledger.merge(NEVER, known.ok_or(Reply::UnknownFleet)?);
    if !ledger.accepts_signer(proof.key) {
        ledger.merge(NEVER, parse(proof.fleet, &credential.authority));
    }
    if ledger.accepts_signer(proof.key) { Ok(proof.fleet) } else { Err(Reply::UnknownKey) }
}

fn parse(fleet: FleetId, notices: &[ByteVec]) -> Vec<Notice> {
    let parsed = notices.iter().filter_map(|bytes| Notice::parse(bytes).ok());
    parsed.filter(|notice| notice.fleet() == fleet).collect()
}

/// Parses what a signer publishes into notices for the ledger, and confirmations.
#[must_use]
pub fn published(fleet: FleetId, notices: &[ByteVec]) -> (Vec<Notice>, Vec<Notice>) {
    let is_for_ledger = |it: &Notice| it.invitation().and_then(Invitation::confirmed).is_none();
    parse(fleet, notices).into_iter().partition(is_for_ledger)
}

/// Describes a fleet to a signer that has these notices.
#[must_use]
pub fn state(fleets: &Fleets, fleet: FleetId, have: &[NoticeId]) -> Reply {
    let Some(ledger) = fleets.ledger(fleet) else { return Reply::UnknownFleet };
    let have: BTreeSet<_> = have.iter().collect();
    let missing = ledger.notices().filter(|notice| !have.contains(&notice.id()));
    let (synced, connected) = fleets.spread(fleet);
    Reply::State(State {
        ids: ledger.notices().map(Notice::id).collect(),
        notices: missing.map(|notice| notice.bytes().to_vec().into()).collect(),
        synced: synced.try_into().unwrap_or(u32::MAX),
        connected: connected.try_into().unwrap_or(u32::MAX),
        is_incomplete: fleets.is_incomplete(fleet),
    })
}

/// Lists the members whose node IDs are greater than `after`.
#[must_use]
pub fn members(now: Now, fleets: &Fleets, fleet: FleetId, after: NodeId) -> Reply {
    let entries = fleets.known_members(now, fleet, after, PAGE_MEMBERS_MAX).into_iter();
    let page = entries.map(|entry| Member {
        membership: entry.membership.bytes().to_vec().into(),
        pending: entry.pending.map(|notice| notice.bytes().to_vec().into()),
        holds_name: entry.holds_name,
        presence: entry.presence,
    });
    Reply::Members(page.collect())
}
