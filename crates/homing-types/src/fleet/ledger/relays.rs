//! The fleet's list of relays.
//!
//! A notice states only what changes, and the latest statement about a host and port wins. Signers
//! that have not seen each other's changes therefore lose none of them.

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::Ledger;
use crate::fleet::error::within;
use crate::fleet::limits::{FLEET_RELAYS_MAX, RELAY_ENTRIES_MAX};
use crate::fleet::{Body, FleetError, Notice};
use crate::{RelayRef, Wall};

/// The replaced certificates that a compaction remembers.
const REPLACED_KEPT: usize = 32;

/// A statement that a relay is in a fleet's list, or has been removed from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct RelayEntry {
    /// The date of a statement that is repeated; without it, that of the notice applies.
    #[n(1)]
    at: Option<Wall>,
    #[n(2)]
    listed: bool,
    #[n(3)]
    relay: RelayRef,
}

impl RelayEntry {
    /// Returns whether it only repeats an earlier statement, as after a compaction.
    #[must_use]
    pub fn is_repeated(&self) -> bool {
        self.at.is_some()
    }

    pub(in crate::fleet) fn check_all(entries: &[Self]) -> Result<(), FleetError> {
        within("relays", entries.len(), RELAY_ENTRIES_MAX)?;
        if entries.iter().all(|entry| entry.relay.is_well_formed()) {
            return Ok(());
        }
        Err(FleetError::Invalid("a relay's URL is malformed".into()))
    }
}

/// Orders relays by a rendezvous hash, so that different IDs prefer different relays, and a change
/// of the list moves only those that preferred the relay concerned.
pub fn rank_relays(id: &[u8; 32], relays: &mut [RelayRef]) {
    relays.sort_by_cached_key(|relay| -> [u8; 32] {
        Sha256::new().chain_update(id).chain_update(relay.authority()).finalize().into()
    });
}

/// Lists a notice's entries, each with its date.
fn entries(notice: &Notice) -> impl Iterator<Item = RelayEntry> {
    let issued = notice.issued();
    let all = if let Body::Relays { entries } = notice.body() { &entries[..] } else { &[] };
    all.iter().map(move |entry| RelayEntry {
        at: Some(entry.at.map_or(issued, |at| at.min(issued))),
        ..entry.clone()
    })
}

impl Ledger {
    /// Lists the fleet's relays, oldest first. It is empty only if no list was ever signed.
    #[must_use]
    pub fn relays(&self) -> Vec<RelayRef> {
        let mut listed: Vec<_> = self.relays.values().filter(|entry| entry.listed).collect();
        listed.sort();
        if listed.is_empty() {
            // Two signers have each removed the relay that the other one kept.
            listed.extend(self.relays.values().max());
        }
        listed.into_iter().take(FLEET_RELAYS_MAX).map(|entry| entry.relay.clone()).collect()
    }

    /// Returns when the relay with this host and port was last added, replaced or removed.
    #[must_use]
    pub fn relay_changed(&self, relay: &RelayRef) -> Option<Wall> {
        self.relays.get(relay.authority())?.at
    }

    /// Returns what the fleet lists in place of a relay whose certificate it has replaced. A
    /// certificate that it has never listed may be newer than this ledger, and so has no successor.
    #[must_use]
    pub fn relay_successor(&self, relay: &RelayRef) -> Option<&RelayRef> {
        let is_alike = |it: &RelayEntry| it.relay.url == relay.url && it.relay.pin == relay.pin;
        let latest = self.relays.get(relay.authority())?;
        (!is_alike(latest) && self.listings.iter().any(is_alike)).then_some(&latest.relay)
    }

    /// Lists the notices that prove the list of relays to anyone who knows the fleet's ID.
    pub fn announcement(&self) -> impl Iterator<Item = &Notice> {
        self.notices().filter(|notice| match notice.body() {
            Body::Relays { .. } => true,
            // These keys cannot list a relay, and strangers need not learn their tags.
            Body::Confirmer { .. } | Body::Inviter { .. } => false,
            _ => notice.changes_authority(),
        })
    }

    /// Prepares a change of the list. A relay replaces the one with the same host and port.
    #[must_use]
    pub fn relay_change(&self, add: &[RelayRef], remove: &[RelayRef]) -> Body {
        let is_named =
            |relay: &RelayRef| add.iter().chain(remove).any(|other| other.is_same_relay(relay));
        // A relay that is listed only because it was removed last must outlast this change.
        let mut kept = self.relays();
        kept.retain(|relay| !self.relays[relay.authority()].listed && !is_named(relay));
        let entry =
            |relay: &RelayRef, listed| RelayEntry { at: None, listed, relay: relay.clone() };
        let added = kept.iter().chain(add).map(|relay| entry(relay, true));
        Body::Relays { entries: added.chain(remove.iter().map(|r| entry(r, false))).collect() }
    }

    /// Prepares the notices that repeat the list and its removals, with their original dates.
    #[must_use]
    pub fn relay_history(&self) -> Vec<Body> {
        // A command line may name a replaced certificate for years.
        let is_replaced = |it: &&RelayEntry| self.relay_successor(&it.relay).is_some();
        let replaced = self.listings.iter().rev().filter(is_replaced).take(REPLACED_KEPT);
        let all: Vec<_> = self.relays.values().chain(replaced).cloned().collect();
        all.chunks(RELAY_ENTRIES_MAX).map(|part| Body::Relays { entries: part.to_vec() }).collect()
    }

    pub(super) fn index_relays(&mut self, notice: &Notice) {
        for entry in entries(notice) {
            self.listings.extend(entry.listed.then(|| entry.clone()));
            let authority = entry.relay.authority().to_owned();
            if self.relays.get(&authority).is_none_or(|held| *held < entry) {
                self.relays.insert(authority, entry);
            }
        }
    }

    /// Returns whether later notices repeat or overrule every entry of this one.
    pub(super) fn has_later_relays(&self, notice: &Notice) -> bool {
        let later = self.notices.values().filter(|other| other.order() > notice.order());
        let later: Vec<_> = later.flat_map(entries).collect();
        entries(notice)
            .all(|old| later.iter().any(|new| new.relay.is_same_relay(&old.relay) && *new >= old))
    }

    /// Returns whether a later state of this ledger lacks a change of the list.
    pub(super) fn loses_relays(&self, after: &Self) -> bool {
        self.relays.iter().any(|(authority, old)| {
            after
                .relays
                .get(authority)
                .is_none_or(|new| new < old && (new.listed, &new.relay) != (old.listed, &old.relay))
        })
    }
}
