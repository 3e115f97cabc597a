//! Says which of an agent's earlier grants it has ended, so that a later home does not take them back.
//!
//! A home that has only the key gets its grants back from its peers, who may return an outdated one.
//! So each restriction leaves a *floor* in the agent's record: older grants do not count. With one
//! floor for all, ending one share would also end that of every borrower who was off meanwhile, and
//! never got its reissued grant. Each floor therefore names its subject. A record has room for few,
//! so the oldest becomes the *common* floor, which errs towards refusing.
//! Test: `ending_one_share_leaves_the_others_through_a_move`.

use std::collections::BTreeMap;

use homing_types::{NodeId, Record, Service, Statement, Wall};
use sha2::{Digest, Sha256};

/// The floors with a subject. Memberships and marks must still fit into the record.
const NAMED_MAX: usize = 12;
const TIME_BYTES: usize = 6;
const NAME_BYTES: usize = 4;

type Name = [u8; NAME_BYTES];

/// What a restriction is about.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// All that one peer was granted.
    Peer(NodeId),
    /// One service in one peer's grant.
    Share(NodeId, Service),
    /// One service in every grant that lists it.
    Service(Service),
}

impl Subject {
    fn name(&self, issuer: NodeId) -> Name {
        let (peer, service) = match self {
            Self::Peer(peer) => (peer.0, ""),
            Self::Share(peer, service) => (peer.0, service.as_str()),
            Self::Service(service) => ([0; 32], service.as_str()),
        };
        let digest = Sha256::digest([&issuer.0, &peer, service.as_bytes()].concat());
        *digest[..].first_chunk().expect("a part of the hash")
    }
}

/// The floors of one agent. They only rise.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Floors {
    common: Option<Wall>,
    named: BTreeMap<Name, Wall>,
}

impl Floors {
    /// Reads them from a record. One that was signed without named floors has only the common one.
    pub(crate) fn of(record: &Record) -> Self {
        let named = Self::decode(&record.named_floors());
        let whole = named.filter(|it| it.highest() == record.trust_floor);
        whole.unwrap_or(Self { common: record.trust_floor, named: BTreeMap::new() })
    }

    /// Returns the record's trust floor, which applies to every grant if the named ones are missing.
    pub(crate) fn highest(&self) -> Option<Wall> {
        self.named.values().max().copied().max(self.common)
    }

    pub(crate) fn raise(&mut self, issuer: NodeId, subject: &Subject, to: Wall) {
        self.merge(&Self { common: None, named: [(subject.name(issuer), to)].into() });
    }

    /// Takes the higher of each floor, and returns whether any has risen.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        for (name, floor) in &other.named {
            let own = self.named.entry(*name).or_insert(*floor);
            *own = (*own).max(*floor);
        }
        let mut times: Vec<_> = self.named.values().copied().collect();
        times.sort_unstable();
        let displaced = times.iter().rev().nth(NAMED_MAX).copied();
        let common = self.common.max(other.common).max(displaced);
        self.named.retain(|_, floor| Some(*floor) > common);
        self.common = common;
        *self != before
    }

    /// Lowers every floor to at most `limit`.
    pub(crate) fn capped(self, limit: Wall) -> Self {
        let named = self.named.into_iter().map(|(name, floor)| (name, floor.min(limit)));
        Self { common: self.common.map(|floor| floor.min(limit)), named: named.collect() }
    }

    /// Returns the floor that voids a whole consent, if there is one.
    pub(crate) fn above(&self, consent: &Statement) -> Option<Wall> {
        let floor = self.floor(consent, &Subject::Peer(consent.to)).max(self.common);
        floor.filter(|floor| consent.issued < *floor)
    }

    /// Returns whether a service that a consent lists has been ended since.
    pub(crate) fn has_ended(&self, consent: &Statement, service: &Service) -> bool {
        let subjects =
            [Subject::Share(consent.to, service.clone()), Subject::Service(service.clone())];
        subjects.iter().any(|subject| Some(consent.issued) < self.floor(consent, subject))
    }

    fn floor(&self, consent: &Statement, subject: &Subject) -> Option<Wall> {
        self.named.get(&subject.name(consent.from.node_id())).copied()
    }

    /// Returns field 21 of the record (`spec/02-agent-record.md`).
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.named.is_empty() {
            return Vec::new();
        }
        let time = |floor: Wall| floor.0.to_be_bytes().into_iter().skip(8 - TIME_BYTES);
        let named = self.named.iter().flat_map(|(name, it)| (*name).into_iter().chain(time(*it)));
        time(self.common.unwrap_or_default()).chain(named).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let time = |bytes: &[u8]| Wall(bytes.iter().fold(0, |sum, it| (sum << 8) | u64::from(*it)));
        let (common, rest) = bytes.split_at_checked(TIME_BYTES)?;
        let (entries, []) = rest.as_chunks::<{ NAME_BYTES + TIME_BYTES }>() else { return None };
        let named = entries.iter().map(|[a, b, c, d, floor @ ..]| ([*a, *b, *c, *d], time(floor)));
        Some(Self { common: Some(time(common)).filter(|it| it.0 > 0), named: named.collect() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_floor_is_lost_when_they_overflow_or_pass_through_a_record(
            raises in prop::collection::vec((0..20u8, 1..1_000u64), 1..40),
        ) {
            let me = NodeId([99; 32]);
            let subject = |peer| Subject::Peer(NodeId([peer; 32]));
            let mut floors = Floors::default();
            for (peer, at) in &raises {
                floors.raise(me, &subject(*peer), Wall(*at));
            }
            prop_assert!(floors.named.len() <= NAMED_MAX);
            if !floors.named.is_empty() {
                prop_assert_eq!(Floors::decode(&floors.encode()), Some(floors.clone()));
            }
            for (peer, at) in raises {
                let own = floors.named.get(&subject(peer).name(me)).copied();
                prop_assert!(own.max(floors.common) >= Some(Wall(at)));
            }
        }
    }
}
