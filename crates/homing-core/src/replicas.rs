//! Chooses which of the members with a tag gets the next call.
//!
//! ```text
//! members, in this caller's own order
//!   ─► ready, offering the service, not avoided ─► not paused after a failure, if any is left
//!   ─► the first SUBSET_MAX ─► fewest open calls, plus a handicap for distance ─► longest unused
//! ```
//! The order is a rendezvous hash (Thaler and Ravishankar, 1998), so that callers use different
//! subsets, and a member that comes or goes changes one place in each. Not here: who the members
//! are ([`crate::Command::Replicas`]), and the calls themselves. See `docs/design/replicas.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{Mono, NodeId};
use sha2::{Digest, Sha256};

use crate::io::{Replica, ReplicaHealth};

/// The replicas that one caller uses at a time, and so links to. Others stand in when these fail.
pub const SUBSET_MAX: usize = 16;
/// The open calls that a relayed path counts for, and a far one too. A busy near replica therefore
/// spills over to the others.
const HANDICAP_CALLS: u32 = 4;
/// A replica is far if its round trip exceeds twice that of the nearest by this much.
const FAR_MARGIN: Duration = Duration::from_millis(25);
/// How long a new link is not judged, because its hole punch may be under way.
const SETTLING: Duration = Duration::from_secs(5);
/// How long the distance of a replica is remembered after its link has closed.
const DISTANCE_MEMORY: Duration = Duration::from_secs(300);
/// How long a replica is avoided after its first failure. Each further one doubles the time.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest that a replica is avoided.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// One caller's view of the replicas of one service.
#[derive(Clone, Debug)]
pub struct Chooser {
    caller: NodeId,
    /// In the caller's own order.
    members: Vec<Member>,
    /// Whether a running member lists the service, which rules out those that do not.
    is_listed: bool,
    turns: u64,
}

/// A measurement of the path to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Path {
    /// Whether packets pass through a relay.
    pub relayed: bool,
    /// The round trip time.
    pub rtt: Duration,
}

#[derive(Clone, Debug)]
struct Member {
    replica: Replica,
    rank: [u8; 32],
    open: u32,
    last_turn: u64,
    pause: Option<Pause>,
    distance: Option<Distance>,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    length: Duration,
    until: Mono,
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
        Self { caller, members: Vec::new(), is_listed: false, turns: 0 }
    }

    /// Replaces the members, and forgets the failures of those whose health has changed.
    pub fn set_replicas(&mut self, replicas: Vec<Replica>) {
        let mut known: BTreeMap<_, _> =
            self.members.drain(..).map(|member| (member.replica.peer, member)).collect();
        for replica in replicas {
            self.members.push(match known.remove(&replica.peer) {
                Some(member) => member.updated(replica),
                None => Member::new(self.caller, replica),
            });
        }
        self.members.sort_by_key(|member| member.rank);
        let is_listed =
            self.replicas().any(|r| r.lists_service && r.health != ReplicaHealth::Offline);
        self.is_listed = is_listed;
    }

    /// Returns the members.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.members.iter().map(|member| &member.replica)
    }

    /// Returns one member.
    #[must_use]
    pub fn replica(&self, peer: NodeId) -> Option<&Replica> {
        self.replicas().find(|replica| replica.peer == peer)
    }

    /// Returns whether a member is worth asking for the service when it is ready.
    #[must_use]
    pub fn may_offer(&self, replica: &Replica) -> bool {
        replica.lists_service || !self.is_listed
    }

    /// Chooses the replica for the next call, or `None` if none outside `avoid` can take it.
    pub fn choose(&mut self, now: Mono, avoid: &[NodeId]) -> Option<NodeId> {
        let subset = self.subset(now, avoid);
        let paths = || subset.iter().filter_map(|member| member.settled_path(now));
        let nearest = paths().map(|path| path.rtt).min().unwrap_or_default();
        let class =
            |path: Path| u32::from(path.relayed) + u32::from(path.rtt > 2 * nearest + FAR_MARGIN);
        // A replica that is not measured yet neither starves nor takes all the calls.
        let best_class = paths().map(class).min().unwrap_or_default();
        let cost = |member: &Member| {
            let handicap = HANDICAP_CALLS * member.settled_path(now).map_or(best_class, class);
            (member.open.saturating_add(handicap), member.last_turn)
        };
        let peer = subset.iter().min_by_key(|member| cost(member))?.replica.peer;
        self.turns += 1;
        let turn = self.turns;
        self.member(peer)?.last_turn = turn;
        Some(peer)
    }

    fn subset(&self, now: Mono, avoid: &[NodeId]) -> Vec<&Member> {
        let usable = self.members.iter().filter(|Member { replica, .. }| {
            replica.health == ReplicaHealth::Ready
                && self.may_offer(replica)
                && !avoid.contains(&replica.peer)
        });
        let rested: Vec<_> =
            usable.clone().filter(|m| !m.is_paused(now)).take(SUBSET_MAX).collect();
        if rested.is_empty() { usable.take(SUBSET_MAX).collect() } else { rested }
    }

    /// Counts a request or stream as open.
    pub fn on_begin(&mut self, peer: NodeId) {
        if let Some(member) = self.member(peer) {
            member.open = member.open.saturating_add(1);
        }
    }

    /// Counts a request or stream as ended.
    pub fn on_end(&mut self, peer: NodeId) {
        if let Some(member) = self.member(peer) {
            member.open = member.open.saturating_sub(1);
        }
    }

    /// Notes that a replica has answered a call, which took at least one round trip.
    pub fn on_answer(&mut self, peer: NodeId, elapsed: Duration) {
        let Some(member) = self.member(peer) else { return };
        member.pause = None;
        if let Some(distance) = &mut member.distance {
            distance.path.rtt = distance.path.rtt.min(elapsed);
        }
    }

    /// Avoids a replica for a while. Calls that fail together count as one failure.
    pub fn on_failure(&mut self, now: Mono, peer: NodeId) {
        let Some(member) = self.member(peer).filter(|member| !member.is_paused(now)) else {
            return;
        };
        let length = member.pause.map_or(PAUSE_MIN, |pause| PAUSE_MAX.min(2 * pause.length));
        member.pause = Some(Pause { length, until: now.after(length) });
    }

    /// Notes the current path of a replica's link.
    pub fn on_path(&mut self, now: Mono, peer: NodeId, path: Path) {
        let Some(member) = self.member(peer) else { return };
        let first = Distance { path, first_seen: now, last_seen: now };
        let distance = member.distance.get_or_insert(first);
        distance.path = Path { rtt: distance.path.rtt.min(path.rtt), ..path };
        distance.last_seen = now;
    }

    fn member(&mut self, peer: NodeId) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| member.replica.peer == peer)
    }
}

impl Member {
    fn new(caller: NodeId, replica: Replica) -> Self {
        let rank = Sha256::new().chain_update(caller.0).chain_update(replica.peer.0).finalize();
        Self { replica, rank: rank.into(), open: 0, last_turn: 0, pause: None, distance: None }
    }

    fn updated(mut self, replica: Replica) -> Self {
        let before = &self.replica;
        if (before.health, before.lists_service) != (replica.health, replica.lists_service) {
            self.pause = None;
        }
        // The member may come back on another host.
        let has_new_link = replica.link.is_some() && replica.link != before.link;
        if has_new_link || replica.health == ReplicaHealth::Offline {
            self.distance = None;
        }
        Self { replica, ..self }
    }

    fn is_paused(&self, now: Mono) -> bool {
        self.pause.is_some_and(|pause| now < pause.until)
    }

    fn settled_path(&self, now: Mono) -> Option<Path> {
        let Distance { path, first_seen, last_seen } = self.distance?;
        let is_settled = last_seen.since(first_seen) >= SETTLING;
        (is_settled && now.since(last_seen) < DISTANCE_MEMORY).then_some(path)
    }
}

#[cfg(test)]
mod tests;
