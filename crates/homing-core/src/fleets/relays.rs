//! Chooses the relays that this node uses for each fleet, and those that its own relay peers with.

pub(super) mod in_use;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use homing_types::fleet::{FleetId, Ledger, Notice, Token, rank_relays};
use homing_types::{NodeId, Now, RelayRef};

use super::limits::PEERED_RELAYS_MAX;
use super::rows::involved_ledgers;
use super::{Fleets, is_provisional};
use crate::io::TokenRelays;

/// Returns what [`Fleets::relay_candidates`] will, for a transport that starts before the agent.
#[must_use]
pub fn stored_relay_candidates(
    me: NodeId,
    rows: &BTreeMap<Vec<u8>, Vec<u8>>,
    tokens: &BTreeMap<FleetId, TokenRelays>,
) -> Vec<Vec<RelayRef>> {
    let all = candidates(me, involved_ledgers(rows).iter(), tokens);
    all.into_iter().map(|fleet| fleet.relays).collect()
}

/// The relays that a node may use for one fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayCandidates {
    /// The relays, in this node's order of preference.
    pub relays: Vec<RelayRef>,
    /// Whether the fleet has a signed list, so that its relays peer with each other.
    pub peered: bool,
}

impl Fleets {
    /// Sets the relays of the tokens that this agent has joined with, or is about to.
    pub fn set_token_relays(&mut self, tokens: BTreeMap<FleetId, TokenRelays>) {
        self.token_relays = tokens;
    }

    /// Takes the relays of a token that has been accepted, unless a later one has named others.
    pub(super) fn adopt_relays(&mut self, token: &Token, is_in_force: bool) {
        let (id, new) = (token.ledger().id(), TokenRelays::of(token));
        let is_latest = self.token_relays.get(&id).is_none_or(|old| old.signed <= new.signed);
        if !new.relays.is_empty() && (is_in_force || is_latest) {
            self.token_relays.insert(id, new);
        }
    }

    /// Lists the candidates of each fleet that this agent has joined, is joining or administers.
    #[must_use]
    pub fn relay_candidates(&self) -> Vec<RelayCandidates> {
        candidates(self.me, self.relay_ledgers().into_values(), &self.token_relays)
    }

    /// Lists the candidates of one fleet.
    pub(crate) fn relays_of(&self, id: FleetId) -> Vec<RelayRef> {
        of_fleet(self.me, self.relay_ledgers().remove(&id), self.token_relays.get(&id)).relays
    }

    /// Lists where a fleet's stand-ins were when this agent's token was written.
    pub(crate) fn stand_ins_of_token(&self, id: FleetId) -> &[SocketAddr] {
        self.token_relays.get(&id).map_or(&[], |token| &token.stand_ins)
    }

    /// Returns a configured relay, or what a fleet lists in place of its certificate.
    #[must_use]
    pub fn current_relay(&self, configured: &RelayRef) -> RelayRef {
        let mut ledgers = self.relay_ledgers().into_values();
        ledgers.find_map(|it| it.relay_successor(configured)).unwrap_or(configured).clone()
    }

    /// Lists the relays of the fleets that have removed this one. It is empty if none has.
    pub(crate) fn relays_in_place_of(&self, relay: &RelayRef) -> Vec<RelayRef> {
        let aware =
            self.relay_ledgers().into_values().filter(|it| it.relay_changed(relay).is_some());
        let listed: Vec<_> = aware.flat_map(Ledger::relays).collect();
        if relay.is_among(&listed) { Vec::new() } else { listed }
    }

    /// Lists the fleets that this agent reaches through a relay's host and port.
    #[must_use]
    pub fn fleets_at(&self, relay: &RelayRef) -> BTreeSet<FleetId> {
        let listed = self.relay_ledgers().into_iter().map(|(id, it)| (id, it.relays()));
        let in_tokens = self.token_relays.iter().map(|(id, it)| (*id, it.relays.clone()));
        listed.chain(in_tokens).filter(|(_, all)| relay.is_among(all)).map(|(id, _)| id).collect()
    }

    /// Takes notices from an unknown sender, and returns whether they list other relays than the
    /// stored ledger. They only choose relays: a part of a ledger must not be stored, because its
    /// rotation would void the removals and the policy that the rest replaces.
    pub fn hear_announcement(&mut self, now: Now, id: FleetId, notices: Vec<Notice>) -> bool {
        let earlier = self.announced.remove(&id);
        let earlier: Vec<_> = earlier.iter().flat_map(Ledger::announcement).cloned().collect();
        let Some(any) = notices.first().or(earlier.first()) else { return false };
        let empty = || Ledger::new(id, any.fleet_name().clone());
        let mut ledger = self.ledger(id).cloned().unwrap_or_else(empty);
        let stored = ledger.relays();
        ledger.merge(now.wall, earlier);
        ledger.merge(now.wall, notices);
        let is_news = ledger.relays() != stored && !ledger.relays().is_empty();
        if is_news {
            self.announced.insert(id, ledger);
        }
        is_news
    }

    /// Returns the ledger that chooses the relays of each of this agent's fleets.
    fn relay_ledgers(&self) -> BTreeMap<FleetId, &Ledger> {
        let mut ledgers: BTreeMap<_, _> =
            self.involved().map(|(id, fleet)| (id, &fleet.directory.ledger)).collect();
        for (id, announced) in &self.announced {
            if ledgers.contains_key(id) || self.token_relays.contains_key(id) {
                ledgers.insert(*id, announced);
            }
        }
        ledgers
    }

    /// Lists the other relays of the fleets that list `own`. Larger fleets come first.
    #[must_use]
    pub fn peered_relays(&self, own: &RelayRef) -> Vec<RelayRef> {
        let mut fleets: Vec<_> = self.fleets.values().map(|fleet| &fleet.directory).collect();
        fleets.sort_by_key(|directory| Reverse(directory.len()));
        let is_own = |relay: &RelayRef| relay.is_same_relay(own);
        let lists = fleets.into_iter().map(|directory| directory.ledger.relays());
        let mut peers = Vec::new();
        for relay in lists.filter(|list| list.iter().any(is_own)).flatten() {
            if !is_own(&relay) && !peers.contains(&relay) && peers.len() < PEERED_RELAYS_MAX {
                peers.push(relay);
            }
        }
        peers
    }

    /// Returns whether a connected peer has confirmed that it has this node's ledger of a fleet.
    #[must_use]
    pub fn is_in_sync(&self, peer: NodeId, id: FleetId) -> bool {
        let theirs = self.peers.get(&peer).and_then(|peer| peer.follows.get(&id));
        theirs.zip(self.ledger(id)).is_some_and(|(digest, ledger)| *digest == ledger.digest())
    }

    /// Returns whether a peer follows none of this node's fleets, and one of them has no follower.
    pub(crate) fn is_stranded_with(&self, peer: NodeId) -> bool {
        let follows = |id| self.peers.get(&peer).is_some_and(|it| it.follows.contains_key(&id));
        !self.ids(None).any(follows) && self.ids(None).any(|id| self.followers(id).next().is_none())
    }

    /// Counts the connected peers that are in sync, and all that follow the fleet.
    #[must_use]
    pub fn spread(&self, id: FleetId) -> (usize, usize) {
        let digest = self.ledger(id).map(Ledger::digest);
        // A host that the fleet refuses can be connected too, if the relay is open to everyone.
        let is_refused = |node: NodeId| {
            self.fleets.get(&id).is_some_and(|fleet| {
                fleet.directory.member(node).is_some_and(|it| {
                    is_provisional(&it.membership)
                        || fleet
                            .directory
                            .ledger
                            .check_standing(node, it.membership.notice())
                            .is_err()
                })
            })
        };
        let counted = || self.followers(id).filter(|(node, _)| !is_refused(*node));
        (counted().filter(|(_, peer)| Some(peer.follows[&id]) == digest).count(), counted().count())
    }

    /// Returns whether any connected peer has confirmed that.
    pub(crate) fn has_peer_in_sync(&self, id: FleetId) -> bool {
        let digest = self.ledger(id).map(Ledger::digest);
        self.followers(id).any(|(_, peer)| Some(peer.follows[&id]) == digest)
    }
}

fn candidates<'a>(
    me: NodeId,
    ledgers: impl Iterator<Item = &'a Ledger>,
    tokens: &BTreeMap<FleetId, TokenRelays>,
) -> Vec<RelayCandidates> {
    let mut known: BTreeMap<_, _> = tokens.keys().map(|id| (*id, None)).collect();
    known.extend(ledgers.map(|ledger| (ledger.id(), Some(ledger))));
    let all = known.into_iter().map(|(id, ledger)| of_fleet(me, ledger, tokens.get(&id)));
    all.filter(|fleet| !fleet.relays.is_empty()).collect()
}

/// Ranks the list, and appends the token's relays unless the list has newer news of them. A member
/// that was away while all its relays were replaced therefore recovers with a new token.
fn of_fleet(me: NodeId, ledger: Option<&Ledger>, token: Option<&TokenRelays>) -> RelayCandidates {
    let mut relays = ledger.map_or_default(Ledger::relays);
    let peered = !relays.is_empty();
    rank_relays(&me.0, &mut relays);
    let Some(token) = token else { return RelayCandidates { relays, peered } };
    for relay in &token.relays {
        let changed = ledger.and_then(|ledger| ledger.relay_changed(relay));
        // A signer that had not heard of a new certificate writes the old one into later tokens.
        let is_replaced = ledger.is_some_and(|ledger| ledger.relay_successor(relay).is_some());
        if is_replaced || changed.is_some_and(|at| at >= token.signed) {
            continue;
        }
        match relays.iter().position(|known| known.is_same_relay(relay)) {
            Some(index) => relays[index].clone_from(relay),
            None => relays.push(relay.clone()),
        }
    }
    RelayCandidates { relays, peered }
}

#[cfg(test)]
mod tests;
