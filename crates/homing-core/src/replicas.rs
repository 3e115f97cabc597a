//! Chooses which of the members with a tag gets the next call.
//!
//! ```text
//! members, in this caller's own order
//!   ─► ready, offering the service, not avoided ─► not paused, if any is left
//!   ─► the first SUBSET, and with that many calls open, the least busy of all
//!   ─► fewest open calls, plus a handicap for distance ─► longest unused
//! ```
//! The order is a rendezvous hash (Thaler and Ravishankar, 1998), so that callers use different
//! subsets, and a member that comes or goes changes one place in each. Not here: who the members
//! are ([`crate::Command::Replicas`]), and the calls themselves. See `docs/design/replicas.md`.

mod calls;
mod failures;
mod sticky;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::{Mono, NodeId};
use sha2::{Digest, Sha256};

use crate::io::{Replica, ReplicaHealth};
use failures::Failures;
use sticky::Stickiness;

pub use calls::{Admission, OpenCall, Outcome};

/// The replicas that a caller uses, and so links to, while it has fewer calls open than this.
pub const SUBSET: usize = 16;
/// The open calls that a relayed path counts for, and a far one too. A busy near replica therefore
/// spills over to the others.
const HANDICAP_CALLS: usize = 4;
/// A replica is far if its round trip exceeds twice that of the nearest by this much.
const FAR_MARGIN: Duration = Duration::from_millis(25);
/// Answers that take this long gain more from an idle replica than from a near one.
const SLOW_ANSWER: Duration = Duration::from_millis(800);
/// How long a new link is not judged, because its hole punch may be under way.
const SETTLING: Duration = Duration::from_secs(5);
/// How long the distance of a replica is remembered after its link has closed.
const DISTANCE_MEMORY: Duration = Duration::from_secs(300);

/// One caller's view of the replicas of one service.
#[derive(Clone, Debug)]
pub struct Chooser {
    caller: NodeId,
    members: BTreeMap<NodeId, Member>,
    /// The members that are ready and may offer the service, in the caller's own order.
    usable: BTreeSet<Rank>,
    /// The same members, by their open calls.
    by_load: BTreeSet<(usize, Rank)>,
    /// The running members that list the service. One of them rules out those that do not.
    listing: usize,
    /// Whether a relay is still sending the list of members.
    is_partial: bool,
    open: usize,
    turns: u64,
    /// A moving average of the time until a call is answered.
    answer_time: Duration,
    last_served: Option<Mono>,
    /// The members that have begun to fail since then.
    newly_failing: usize,
    stickiness: Stickiness,
}

/// A measurement of the path to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Path {
    /// Whether packets pass through a relay.
    pub relayed: bool,
    /// The round trip time.
    pub rtt: Duration,
}

/// What has happened to the members with a tag since an earlier look.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The version to name at the next look.
    pub version: u64,
    /// Each peer that may have changed, and what it is now. `None` if all must be listed again.
    pub members: Option<Vec<(NodeId, Option<Replica>)>>,
}

/// A member's place in the caller's own order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    hash: [u8; 32],
    peer: NodeId,
}

#[derive(Clone, Debug)]
struct Member {
    replica: Replica,
    rank: Rank,
    open: usize,
    last_turn: u64,
    failures: Failures,
    /// Until when it gets only the first calls of a burst, unless it serves one earlier.
    probation_ends: Option<Mono>,
    distance: Option<Distance>,
    /// Whether it has accepted its latest stream without asking the caller to stay.
    is_unsticky: bool,
}

#[derive(Clone, Copy, Debug)]
struct Distance {
    /// The latest route with the shortest round trip seen: load only ever adds to a sample.
    path: Path,
    first_seen: Mono,
    last_seen: Mono,
}

impl Chooser {
    /// Creates a chooser without members.
    #[must_use]
    pub fn new(caller: NodeId) -> Self {
        Self {
            caller,
            members: BTreeMap::new(),
            usable: BTreeSet::new(),
            by_load: BTreeSet::new(),
            listing: 0,
            is_partial: false,
            open: 0,
            turns: 0,
            answer_time: Duration::ZERO,
            last_served: None,
            newly_failing: 0,
            stickiness: Stickiness::Off,
        }
    }

    /// Replaces all members, and returns those that have changed.
    pub fn set_replicas(&mut self, replicas: Vec<Replica>) -> Vec<NodeId> {
        let mut all: BTreeMap<_, _> = self.members.keys().map(|peer| (*peer, None)).collect();
        all.extend(replicas.into_iter().map(|replica| (replica.peer, Some(replica))));
        self.update(all.into_iter().collect())
    }

    /// Adds, replaces or removes some members, and returns those that have changed. A change of
    /// health ends a pause.
    pub fn update(&mut self, members: Vec<(NodeId, Option<Replica>)>) -> Vec<NodeId> {
        let was_listed = self.listing > 0;
        let mut changed = Vec::new();
        for (peer, replica) in members {
            if self.replica(peer) == replica.as_ref() {
                continue;
            }
            changed.push(peer);

            let known = self.members.remove(&peer);
            if let Some(member) = &known {
                self.listing -= usize::from(member.is_listing());
                self.usable.remove(&member.rank);
                self.by_load.remove(&(member.open, member.rank));
            }
            let Some(replica) = replica else { continue };
            let member = match known {
                Some(member) => member.updated(replica),
                None => Member::new(self.caller, replica),
            };
            self.listing += usize::from(member.is_listing());
            self.members.insert(peer, member);
        }

        // Members that do not list the service are usable only while none does, so every member is
        // judged again when that changes.
        if was_listed != (self.listing > 0) {
            self.usable.clear();
            self.by_load.clear();
            changed.extend(self.members.keys().copied());
        }

        for member in changed.iter().filter_map(|peer| self.members.get(peer)) {
            if member.replica.health == ReplicaHealth::Ready && self.may_offer(&member.replica) {
                self.usable.insert(member.rank);
                self.by_load.insert((member.open, member.rank));
            }
        }

        changed
    }

    /// Notes whether a relay is still sending the list of members, and returns whether that is news.
    pub fn set_partial(&mut self, is_partial: bool) -> bool {
        std::mem::replace(&mut self.is_partial, is_partial) != is_partial
    }

    /// Returns the members.
    pub fn replicas(&self) -> impl ExactSizeIterator<Item = &Replica> {
        self.members.values().map(|member| &member.replica)
    }

    /// Returns one member.
    #[must_use]
    pub fn replica(&self, peer: NodeId) -> Option<&Replica> {
        self.members.get(&peer).map(|member| &member.replica)
    }

    /// Returns whether a member is worth asking for the service when it is ready.
    #[must_use]
    pub fn may_offer(&self, replica: &Replica) -> bool {
        replica.lists_service || self.listing == 0
    }

    /// Chooses the replica for the next call, or `None` if none outside `avoid` can take it.
    pub fn choose(&mut self, now: Mono, avoid: &[NodeId]) -> Option<NodeId> {
        if let Some(peer) = self.choose_sticky(now, avoid) {
            return self.take_turn(peer);
        }
        let peer = self.best(now, avoid, false).or_else(|| self.best(now, avoid, true))?.rank.peer;
        self.take_turn(peer)
    }

    /// Chooses a replica that has no open call and is not paused, to stand in for a slow one.
    pub fn choose_idle(&mut self, now: Mono, avoid: &[NodeId]) -> Option<NodeId> {
        let idle = self.by_load.iter().take_while(|(open, _)| *open == 0);
        let peer = idle.map(|(_, rank)| rank.peer).find(|peer| {
            !avoid.contains(peer) && !self.members[peer].failures.is_paused(now, self.turns)
        })?;
        self.take_turn(peer)
    }

    /// Returns whether a connection that has used this replica may go on using it.
    #[must_use]
    pub fn may_keep(&self, now: Mono, peer: NodeId) -> bool {
        self.stickiness == Stickiness::Off
            && self.is_usable(peer)
            && !self.members[&peer].failures.is_paused(now, self.turns)
    }

    fn is_usable(&self, peer: NodeId) -> bool {
        self.members.get(&peer).is_some_and(|member| self.usable.contains(&member.rank))
    }

    fn take_turn(&mut self, peer: NodeId) -> Option<NodeId> {
        self.turns += 1;
        self.members.get_mut(&peer)?.last_turn = self.turns;
        Some(peer)
    }

    /// Compares at most twice [`SUBSET`] members, however many there are.
    fn best(&self, now: Mono, avoid: &[NodeId], with_paused: bool) -> Option<&Member> {
        let candidate = |rank: Rank| {
            let member = &self.members[&rank.peer];
            let is_due = with_paused || !member.failures.is_paused(now, self.turns);
            (is_due && !avoid.contains(&rank.peer)).then_some(member)
        };
        let subset: Vec<_> =
            self.usable.iter().copied().filter_map(candidate).take(SUBSET).collect();

        let paths = || subset.iter().filter_map(|member| member.settled_path(now));
        let nearest = paths().map(|path| path.rtt).min().unwrap_or_default();
        let class = |path: Path| {
            usize::from(path.relayed) + usize::from(path.rtt > 2 * nearest + FAR_MARGIN)
        };
        // A replica that is not measured yet neither starves nor takes all the calls.
        let best_class = paths().map(class).min().unwrap_or_default();

        let is_busy = self.open >= SUBSET;
        let prefers_idle = is_busy || self.answer_time >= SLOW_ANSWER;
        let cost = |member: &Member| {
            let handicap = HANDICAP_CALLS * member.settled_path(now).map_or(best_class, class);
            (prefers_idle && member.open > 0, member.open + handicap)
        };
        let within = subset.iter().copied().min_by_key(|member| (cost(member), member.last_turn));
        if !is_busy {
            return within;
        }

        // A tie goes to the earlier in the order, so no more members are linked than calls are open.
        let beyond = self.by_load.iter().map(|(_, rank)| *rank).filter_map(candidate).take(SUBSET);
        within.into_iter().chain(beyond).min_by_key(|member| cost(member))
    }

    /// Notes that a replica has answered a call, which took at least one round trip.
    pub fn on_answer(&mut self, peer: NodeId, elapsed: Duration) {
        self.answer_time = (3 * self.answer_time + elapsed) / 4;
        let Some(member) = self.members.get_mut(&peer) else { return };
        if let Some(distance) = &mut member.distance {
            distance.path.rtt = distance.path.rtt.min(elapsed);
        }
    }

    /// Notes the current path of a replica's link.
    pub fn on_path(&mut self, now: Mono, peer: NodeId, path: Path) {
        let Some(member) = self.members.get_mut(&peer) else { return };
        let first = Distance { path, first_seen: now, last_seen: now };
        let distance = member.distance.get_or_insert(first);
        distance.path = Path { rtt: distance.path.rtt.min(path.rtt), ..path };
        distance.last_seen = now;
    }
}

impl Member {
    fn new(caller: NodeId, replica: Replica) -> Self {
        let hash = Sha256::new().chain_update(caller.0).chain_update(replica.peer.0).finalize();
        Self {
            rank: Rank { hash: hash.into(), peer: replica.peer },
            replica,
            open: 0,
            last_turn: 0,
            failures: Failures::default(),
            probation_ends: None,
            distance: None,
            is_unsticky: false,
        }
    }

    fn updated(mut self, replica: Replica) -> Self {
        let before = &self.replica;
        if (before.health, before.lists_service) != (replica.health, replica.lists_service) {
            self.failures = Failures::default();
            self.is_unsticky = false;
        }
        // The member may come back on another host.
        let has_new_link = replica.link.is_some() && replica.link != before.link;
        if has_new_link || replica.health == ReplicaHealth::Offline {
            self.distance = None;
        }
        Self { replica, ..self }
    }

    fn is_listing(&self) -> bool {
        self.replica.lists_service && self.replica.health != ReplicaHealth::Offline
    }

    fn settled_path(&self, now: Mono) -> Option<Path> {
        let Distance { path, first_seen, last_seen } = self.distance?;
        let is_settled = last_seen.since(first_seen) >= SETTLING;
        (is_settled && now.since(last_seen) < DISTANCE_MEMORY).then_some(path)
    }
}

#[cfg(test)]
mod tests;
