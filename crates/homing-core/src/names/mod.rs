//! Resolves names locally. The order of precedence is alias, pin, trusted peer, any other claim.
//!
//! Any agent can claim any name, so a claim is accepted only if it is unique. The first use pins
//! the name to that peer. If another agent later claims it instead, resolution fails until an alias
//! settles the conflict. Network lookups are in `resolve`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use homing_types::{Name, NodeId};

use crate::ids::is_id_prefix;
use crate::io::Failure;

/// Aliases and pins of one user.
#[derive(Debug, Default)]
pub(crate) struct Names {
    aliases: BTreeMap<Name, NodeId>,
    pins: BTreeMap<Name, NodeId>,
}

/// The agents known to claim a name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    /// Peers with mutual trust.
    pub trusted: Vec<NodeId>,
    /// All claimants, trusted or not.
    pub all: Vec<NodeId>,
}

/// The result of resolving a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameMatch {
    pub peer: NodeId,
    /// Whether the result is final without a network lookup.
    pub settled: bool,
    /// Whether to pin the name on first use.
    pub pin: bool,
}

impl Names {
    pub(crate) fn new(aliases: Vec<(Name, NodeId)>, pins: Vec<(Name, NodeId)>) -> Self {
        Self { aliases: aliases.into_iter().collect(), pins: pins.into_iter().collect() }
    }

    pub(crate) fn aliases(&self) -> &BTreeMap<Name, NodeId> {
        &self.aliases
    }

    pub(crate) fn pins(&self) -> &BTreeMap<Name, NodeId> {
        &self.pins
    }

    pub(crate) fn alias_of(&self, peer: NodeId) -> Option<&Name> {
        self.aliases.iter().find(|(_, id)| **id == peer).map(|(name, _)| name)
    }

    /// Returns whether the user has named or used this peer.
    pub(crate) fn mentions(&self, peer: NodeId) -> bool {
        self.aliases.values().chain(self.pins.values()).any(|id| *id == peer)
    }

    /// Sets or removes an alias once the change has been persisted.
    pub(crate) fn keep_alias(&mut self, name: Name, peer: Option<NodeId>) {
        match peer {
            Some(peer) => self.aliases.insert(name, peer),
            None => self.aliases.remove(&name),
        };
    }

    /// Records a pin once it has been persisted.
    pub(crate) fn keep_pin(&mut self, name: Name, peer: NodeId) {
        self.pins.insert(name, peer);
    }

    /// Resolves `name`, or returns `None` if no agent claims it.
    pub(crate) fn resolve_locally(
        &self,
        name: &Name,
        claims: &Claims,
    ) -> Result<Option<NameMatch>, Failure> {
        let settled = |peer| Ok(Some(NameMatch { peer, settled: true, pin: false }));
        if let Some(peer) = self.aliases.get(name) {
            return settled(*peer);
        }
        if let Some(pinned) = self.pins.get(name) {
            return match claims.trusted.first().or(claims.all.first()) {
                Some(claimant) if !claims.all.contains(pinned) => Err(Failure::NameMoved {
                    name: name.clone(),
                    pinned: *pinned,
                    claimant: *claimant,
                }),
                _ => settled(*pinned),
            };
        }
        match (claims.trusted.as_slice(), claims.all.as_slice()) {
            ([peer], _) => Ok(Some(NameMatch { peer: *peer, settled: true, pin: true })),
            ([], []) => Ok(None),
            ([], [peer]) => Ok(Some(NameMatch { peer: *peer, settled: false, pin: true })),
            ([], claimants) | (claimants, _) => {
                Err(Failure::Ambiguous { name: name.clone(), claimants: claimants.to_vec() })
            }
        }
    }
}

/// Finds the known node whose ID starts with the hexadecimal prefix `text`.
pub(crate) fn by_prefix(
    text: &Name,
    known: impl Iterator<Item = NodeId>,
) -> Option<Result<NodeId, Failure>> {
    let digits = text.as_str();
    if !is_id_prefix(digits) {
        return None;
    }
    let matching: Vec<NodeId> = known.filter(|id| id.to_string().starts_with(digits)).collect();
    match matching.as_slice() {
        [] => None,
        [one] => Some(Ok(*one)),
        _ => Some(Err(Failure::Ambiguous { name: text.clone(), claimants: matching })),
    }
}
