//! Tells a home which restrictions it has lost in a move or a restore.
//!
//! A requirement on a service, a block on a member and a setting are stored only in the home. They
//! are too large for the agent's record, so that has a *mark* for each (`spec/02-agent-record.md`):
//!
//! ```text
//! kind (2 bits) | digest of the subject (30 bits) | digest of the terms (16 bits)
//! ```
//! A mark of an earlier run that this home cannot match is *lost*, and its subject is closed until
//! the owner decides again. A lost mark stays in the record, and so outlasts restarts and moves.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_types::attestation::Requirement;
use homing_types::{NodeId, Service, Statement, Wall, cbor};

use crate::audit::Hash;

/// The setting that confines a sandbox.
pub const MESH_ONLY: &str = "gateway.mesh_only";
/// The settings whose defaults allow more, each with the service that it would close.
pub const SETTINGS: [(&str, Option<&str>); 6] = [
    ("attest.respond", Some(Service::ATTEST)),
    ("content.serve", Some(Service::CONTENT)),
    (MESH_ONLY, None),
    ("references.keep_for_trusted", None),
    ("relay.access", None),
    ("relay.fleets", None),
];
/// Stands for all services when they have too many marks. It cannot have a requirement itself.
const ALL: &str = "all";
/// The marks for services in a record, and those for peers. Memberships must still fit beside them.
const MARKS_MAX: usize = 12;
const MARK_BYTES: usize = 6;
/// The terms of a setting that its home has, and of one that it has lost.
const SET: Terms = [0, 1];
const UNSET: Terms = [0, 0];
/// Dates what the owner has decided in this run, which no other host's clock may outrank.
const THIS_RUN: Wall = Wall(u64::MAX);

type Key = [u8; 4];
type Terms = [u8; 2];

#[derive(Clone, Copy)]
enum Kind {
    Service = 0,
    Peer = 1,
    Setting = 2,
}

impl Kind {
    fn has(self, key: Key) -> bool {
        key[0] >> 6 == self as u8
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Mark {
    terms: Terms,
    /// When the terms were known to be the owner's latest.
    as_of: Wall,
    /// Whether they restrict anything, and so belong in the record.
    restricts: bool,
}

/// What a run starts with, besides its store.
#[derive(Clone, Debug, Default)]
pub struct StartRestrictions {
    /// The services whose requirement, or lack of one, the start declares.
    pub declared: Vec<Service>,
    /// Those of [`SETTINGS`] that are given, and whether each differs from its default.
    pub settings: Vec<(&'static str, bool)>,
}

/// What has been lost, as far as its names are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The services that have lost their requirement.
    pub services: Vec<Service>,
    /// Whether others have too.
    pub has_other_services: bool,
    /// The linked peers that were blocked or limited.
    pub peers: Vec<NodeId>,
    /// The settings.
    pub settings: Vec<&'static str>,
}

/// The restrictions that this home has, and those that it lacks.
#[derive(Debug)]
pub(crate) struct Restrictions {
    me: NodeId,
    kept: BTreeMap<Key, Mark>,
    lost: BTreeMap<Key, Mark>,
}

impl Restrictions {
    /// Starts with the marks of the stored record, which are lost until the home matches them.
    pub(crate) fn new(me: NodeId, stored: &[u8], as_of: Wall) -> Self {
        let mut restrictions = Self { me, kept: BTreeMap::new(), lost: BTreeMap::new() };
        restrictions.inherit(stored, as_of);
        // If this home had a setting and no longer has it, its owner has removed it.
        restrictions.lost.retain(|key, mark| !Kind::Setting.has(*key) || mark.terms == UNSET);
        restrictions
    }

    /// Compares the marks of an earlier run with this home.
    pub(crate) fn inherit(&mut self, marks: &[u8], as_of: Wall) {
        let mark = |(key, terms)| (key, Mark { terms, as_of, restricts: true });
        self.lost.extend(decode(marks).map(mark));
        self.settle();
    }

    /// Notes a requirement from the home's files, which may be an old copy.
    pub(crate) fn load_service(&mut self, service: &Service, requirement: &Requirement) {
        let terms = digest(&cbor::encode(requirement));
        let key = self.key(Kind::Service, service.as_str());
        self.keep(key, Mark { terms, as_of: Wall(0), restricts: true });
    }

    /// Notes what the owner requires for a service. `all` gives up every lost requirement.
    pub(crate) fn decide_service(&mut self, service: &Service, requirement: Option<&Requirement>) {
        if service.as_str() == ALL {
            self.lost.retain(|key, _| !Kind::Service.has(*key));
        }
        let terms = requirement.map_or(UNSET, |it| digest(&cbor::encode(it)));
        let key = self.key(Kind::Service, service.as_str());
        self.keep(key, Mark { terms, as_of: THIS_RUN, restricts: requirement.is_some() });
    }

    /// Does the same for a declaration, which has changed the file behind this home's own summary.
    pub(crate) fn declare_service(&mut self, service: &Service, requirement: Option<&Requirement>) {
        let all = self.key(Kind::Service, ALL);
        self.lost.retain(|key, mark| *key != all || mark.terms == flagged(mark.terms, true));
        self.decide_service(service, requirement);
    }

    pub(crate) fn decide_setting(&mut self, name: &str, restricts: bool) {
        self.keep(self.key(Kind::Setting, name), Mark { terms: SET, as_of: THIS_RUN, restricts });
    }

    /// Notes this agent's statement about a peer, and returns whether the marks may have changed.
    pub(crate) fn note_statement(&mut self, ours: &Statement, restricts: bool) -> bool {
        let key = self.key(Kind::Peer, ours.to.0);
        let terms = digest(&ours.sequence.0.to_be_bytes());
        let mark = Mark { terms, as_of: ours.issued, restricts };
        let (old, was_lost) = (self.kept.get(&key).copied(), self.lost.contains_key(&key));
        self.keep(key, mark);
        old != Some(mark) && (restricts || was_lost || old.is_some_and(|old| old.restricts))
    }

    fn keep(&mut self, key: Key, mark: Mark) {
        self.kept.insert(key, mark);
        self.settle();
    }

    /// Forgets the lost marks that this home matches, or on which it has a later decision.
    fn settle(&mut self) {
        let (all, kept) = (self.key(Kind::Service, ALL), &self.kept);
        self.lost.retain(|key, lost| {
            let is_matched =
                *key == all && summary(&listed(kept, Kind::Service)) == flagged(lost.terms, false);
            let differs = |own: &Mark| own.terms != lost.terms && own.as_of < lost.as_of;
            !is_matched && kept.get(key).is_none_or(differs)
        });
    }

    pub(crate) fn lost_count(&self) -> usize {
        self.lost.len()
    }

    pub(crate) fn has_lost_service(&self, service: &Service) -> bool {
        self.has_lost(Kind::Service, service.as_str())
            || (service.as_str() != Service::ATTEST && self.has_lost(Kind::Service, ALL))
    }

    pub(crate) fn has_lost_peer(&self, peer: NodeId) -> bool {
        self.has_lost(Kind::Peer, peer.0)
    }

    /// Returns the lost marks of peers, by which the holders of this agent's content refuse them too.
    pub(crate) fn lost_peers(&self) -> Vec<u8> {
        encode(&listed(&self.lost, Kind::Peer))
    }

    pub(crate) fn has_lost_setting(&self, name: &str) -> bool {
        self.has_lost(Kind::Setting, name)
    }

    /// Returns whether a lost restriction may have kept the peer from the service, whatever its
    /// evidence.
    pub(crate) fn shuts_out(&self, peer: NodeId, service: &Service) -> bool {
        let mut settings = SETTINGS.iter().filter(|(_, closed)| *closed == Some(service.as_str()));
        self.has_lost_peer(peer) || settings.any(|(name, _)| self.has_lost_setting(name))
    }

    /// Returns whether a call is refused because of any lost restriction.
    pub(crate) fn closes(&self, peer: NodeId, service: &Service) -> bool {
        self.has_lost_service(service) || self.shuts_out(peer, service)
    }

    /// Finds the subjects of the lost marks among these candidates.
    pub(crate) fn losses(
        &self,
        services: impl Iterator<Item = Service>,
        peers: impl Iterator<Item = NodeId>,
    ) -> Losses {
        if self.lost.is_empty() {
            return Losses::default();
        }
        let mut services: Vec<_> =
            services.filter(|it| self.has_lost(Kind::Service, it.as_str())).collect();
        services.sort();
        services.dedup();
        let settings = SETTINGS.iter().map(|(name, _)| *name);
        Losses {
            has_other_services: listed(&self.lost, Kind::Service).len() > services.len(),
            services,
            peers: peers.filter(|peer| self.has_lost_peer(*peer)).collect(),
            settings: settings.filter(|name| self.has_lost_setting(name)).collect(),
        }
    }

    /// Returns the marks for the next record.
    pub(crate) fn marks(&self) -> Vec<u8> {
        let mut services = listed(&self.kept, Kind::Service);
        let lost = listed(&self.lost, Kind::Service);
        services.extend(&lost);
        let all = self.key(Kind::Service, ALL);
        let overflow = (services.len() > MARKS_MAX).then(|| summary(&services));
        let mut marks = match services.get(&all).copied().or(overflow) {
            Some(terms) => BTreeMap::from([(all, flagged(terms, !lost.is_empty()))]),
            None => services,
        };
        // Peers also return their statements, most likely the older ones.
        let mut peers: Vec<_> = listed(&self.kept, Kind::Peer).into_iter().collect();
        peers.sort_by_key(|(key, _)| Reverse(self.kept[key].as_of));
        for (key, terms) in listed(&self.lost, Kind::Peer).into_iter().chain(peers).take(MARKS_MAX)
        {
            marks.entry(key).or_insert(terms);
        }
        marks.extend(listed(&self.kept, Kind::Setting));
        let unset = SETTINGS.iter().filter(|(name, _)| self.has_lost_setting(name));
        marks.extend(unset.map(|(name, _)| (self.key(Kind::Setting, name), UNSET)));
        encode(&marks)
    }

    fn has_lost(&self, kind: Kind, subject: impl AsRef<[u8]>) -> bool {
        !self.lost.is_empty() && self.lost.contains_key(&self.key(kind, subject))
    }

    fn key(&self, kind: Kind, subject: impl AsRef<[u8]>) -> Key {
        let mut key: Key = digest(&[self.me.0.as_slice(), subject.as_ref()].concat());
        key[0] = ((kind as u8) << 6) | (key[0] & 0x3f);
        key
    }
}

/// Returns whether the marks `later` stand for a restriction that those of `own` do not.
pub(crate) fn adds_to(own: &[u8], later: &[u8]) -> bool {
    let own: BTreeMap<Key, Terms> = decode(own).collect();
    decode(later)
        .any(|(key, terms)| own.get(&key).is_none_or(|it| *it != terms && !Kind::Setting.has(key)))
}

fn listed(marks: &BTreeMap<Key, Mark>, kind: Kind) -> BTreeMap<Key, Terms> {
    let wanted = marks.iter().filter(|(key, mark)| mark.restricts && kind.has(**key));
    wanted.map(|(key, mark)| (*key, mark.terms)).collect()
}

fn summary(marks: &BTreeMap<Key, Terms>) -> Terms {
    flagged(digest(&encode(marks)), false)
}

/// Sets the bit of a summary that says whether it covers a lost mark.
fn flagged([high, low]: Terms, has_loss: bool) -> Terms {
    [high, (low & !1) | u8::from(has_loss)]
}

fn encode(marks: &BTreeMap<Key, Terms>) -> Vec<u8> {
    marks.iter().flat_map(|(key, terms)| key.iter().chain(terms)).copied().collect()
}

fn decode(marks: &[u8]) -> impl Iterator<Item = (Key, Terms)> {
    let (marks, _) = marks.as_chunks::<MARK_BYTES>();
    marks.iter().map(|&[key @ .., high, low]| (key, [high, low]))
}

fn digest<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *Hash::digest(bytes).0.first_chunk().expect("a part of the hash")
}
