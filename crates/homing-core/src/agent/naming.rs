//! Decides which identity a user means, from local knowledge alone.
//!
//! An alias comes first, then a fleet's members, then pins and claims as in [`crate::names`], and
//! last a prefix of a node ID.

use std::collections::BTreeSet;

use homing_types::fleet::MemberName;
use homing_types::{Name, NodeId, Now};

use super::access::Relation;
use super::overload;
use super::state::State;
use crate::io::{Failure, PeerRef, TrustState};
use crate::message::LookupKey;
use crate::names::{self, Claims, NameMatch};

/// Resolves `reference`; `asked` is the number of neighbours that were queried without success.
pub(super) fn resolve(
    state: &State,
    now: Now,
    reference: &PeerRef,
    asked: usize,
) -> Result<NameMatch, Failure> {
    let settled = |peer| NameMatch { peer, settled: true, pin: false };
    if let Some(member) = member(state, now, reference)? {
        return Ok(settled(member));
    }

    let found = match reference {
        PeerRef::NodeId(id) => Some(*id).filter(|id| knows(state, *id)),
        PeerRef::Member(_) => None,
        PeerRef::Address(address) => known_ids(state).find(|id| address.matches(id)),
        PeerRef::Name(name) => {
            let claims = claims(state, now, name);
            if let Some(found) = state.directory.names.resolve_locally(name, &claims)? {
                // Anyone can claim a name, so a former member's does not pass to an outsider unasked.
                let mut former = state.fleets.machine.former_holders(now, name);
                return match former.find(|it| found.pin && ![*it, state.me].contains(&found.peer)) {
                    Some(member) => {
                        let claimants = vec![member, found.peer];
                        Err(Failure::Ambiguous { name: name.clone(), claimants })
                    }
                    None => Ok(found),
                };
            }

            let mut ids = state.fleets.machine.ids_with_prefix(name);
            ids.extend(known_ids(state));
            names::by_prefix(name, ids.into_iter()).transpose()?
        }
    };

    found.map(settled).ok_or_else(|| Failure::NotFound { what: reference.to_string(), asked })
}

/// Keeps a peer from being called unknown while the fleet that may know it cannot be asked.
pub(super) fn unless_cut_off(state: &State, reference: &PeerRef, failure: Failure) -> Failure {
    match failure {
        Failure::NotFound { .. } if overload::is_cut_off(state, fleet_of(reference)) => {
            overload::relay_unreachable(reference)
        }
        Failure::NotFound { .. } => {
            state.fleets.machine.doubt_of_absence(fleet_of(reference)).unwrap_or(failure)
        }
        failure => failure,
    }
}

/// Resolves a reference among the known members.
pub(super) fn member(
    state: &State,
    now: Now,
    reference: &PeerRef,
) -> Result<Option<NodeId>, Failure> {
    let fleets = &state.fleets.machine;
    if fleets.is_empty() && fleet_of(reference).is_none() || is_personal(state, now, reference) {
        return Ok(None);
    }
    fleets.resolve(now, fleet_of(reference), &lookup_key(reference))
}

/// Returns the full name in a fleet by which a reference means `peer`.
pub(super) fn member_name(state: &State, reference: &PeerRef, peer: NodeId) -> Option<MemberName> {
    let (now, fleets) = (state.now, &state.fleets.machine);
    let key = lookup_key(reference);
    let LookupKey::Name(member) = &key else { return None };
    if is_personal(state, now, reference) {
        return None;
    }
    let ledgers = fleets.ids(fleet_of(reference)).filter_map(|id| fleets.ledger(id));
    let fleet = ledgers
        .map(|ledger| ledger.name())
        .find(|fleet| fleets.resolve(now, Some(fleet), &key).is_ok_and(|it| it == Some(peer)))?;
    Some(MemberName { member: member.clone(), fleet: fleet.clone() })
}

/// Returns whether the reference is an alias, or is tied to a peer that is trusted pairwise.
pub(super) fn is_personal(state: &State, now: Now, reference: &PeerRef) -> bool {
    let (names, trust) = (&state.directory.names, &state.statements.trust);
    let is_pairwise = |peer| state.access(now, peer).relation() == Relation::Pairwise;
    match reference {
        PeerRef::Name(name) => {
            let pinned = names.pins().get(name).map(|peer| state.access(now, *peer));
            names.aliases().contains_key(name)
                || pinned.is_some_and(|p| p.relation() == Relation::Pairwise && !p.is_member())
        }
        PeerRef::NodeId(peer) => is_pairwise(*peer),
        PeerRef::Address(address) => {
            trust.mutual(now).any(|peer| address.matches(&peer) && is_pairwise(peer))
        }
        PeerRef::Member(_) => false,
    }
}

/// Returns the name that a peer claims in its record or its statement.
pub(super) fn claimed_name(state: &State, peer: NodeId) -> Option<&Name> {
    match state.directory.known.record(peer) {
        Some(record) => record.name.as_ref(),
        None => state.statements.trust.pair(peer)?.theirs.as_ref()?.name.as_ref(),
    }
}

/// Lists the other identities that claim a pinned name, unless an alias has settled it.
pub(super) fn rivals(state: &State, now: Now, name: &Name) -> impl Iterator<Item = NodeId> + use<> {
    let names = &state.directory.names;
    let pinned = names.pins().get(name).copied().filter(|_| !names.aliases().contains_key(name));
    let claimants = pinned.map(|_| state.directory.known.claimants(now, name));
    claimants.into_iter().flatten().filter(move |claimant| Some(*claimant) != pinned)
}

/// Returns a trusted peer that claims the name pinned to `peer`, as after the loss of a key.
pub(super) fn trusted_namesake(state: &State, now: Now, peer: NodeId) -> Option<NodeId> {
    let is_pinned = |name: &&Name| state.directory.names.pins().get(*name) == Some(&peer);
    let name = claimed_name(state, peer).filter(is_pinned)?;
    let trusted = rivals(state, now, name).filter(|it| state.statements.trust.is_mutual(now, *it));
    trusted.max_by_key(|it| state.directory.known.record(*it).map(|record| record.issued))
}

/// Lists the claimants of `name`, from valid records, trusted peers' last records and requests.
fn claims(state: &State, now: Now, name: &Name) -> Claims {
    let mut all = BTreeSet::from_iter(state.directory.known.claimants(now, name));
    let mut trusted = Vec::new();
    for (peer, pair) in state.statements.trust.iter() {
        if claimed_name(state, peer) == Some(name) && pair.state(now) != TrustState::None {
            all.insert(peer);
            let is_trusted = state.access(now, peer).relation().is_trusted();
            trusted.extend((pair.state(now) == TrustState::Mutual && is_trusted).then_some(peer));
        }
    }
    if state.settings.name.as_ref() == Some(name) {
        all.insert(state.me);
    }
    Claims { trusted, all: all.into_iter().collect() }
}

fn knows(state: &State, peer: NodeId) -> bool {
    peer == state.me
        || state.is_related(peer)
        || state.directory.known.record(peer).is_some()
        || state.connections.addresses.knows(peer)
        || state.dialer.leads.contains_key(&peer)
}

fn known_ids(state: &State) -> impl Iterator<Item = NodeId> {
    let mut ids = state.related();
    ids.extend(state.directory.known.ids().chain(state.dialer.seed_peers()).chain([state.me]));
    ids.into_iter()
}

pub(super) fn fleet_of(reference: &PeerRef) -> Option<&Name> {
    if let PeerRef::Member(name) = reference { Some(&name.fleet) } else { None }
}

/// Converts a peer reference to a lookup key.
pub(super) fn lookup_key(reference: &PeerRef) -> LookupKey {
    match reference {
        PeerRef::NodeId(id) => LookupKey::NodeId(*id),
        PeerRef::Address(address) => LookupKey::Address(address.prefix()),
        PeerRef::Name(name) => LookupKey::Name(name.clone()),
        PeerRef::Member(name) => LookupKey::Name(name.member.clone()),
    }
}
