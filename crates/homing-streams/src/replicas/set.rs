//! The cached members of each tag and service in use, so that choosing needs no trip to the driver.

mod reading;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_core::io::{PeerRef, Replica, ReplicaHealth};
use homing_core::replicas::{Admission, Chooser, OpenCall, Outcome};
use homing_os::boxed;
use homing_os::clock::Clock;
use homing_types::fleet::TagRef;
use homing_types::{InstanceId, Mono, Name, NodeId, Service};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::explain;
use crate::calls::OutcomeSink;
use crate::dialer::Dialer;

/// Cached sets. At the limit, the one that has been unused for longest is dropped.
const SETS_MAX: usize = 256;
/// How long a successor is expected after a member was last seen draining.
const SUCCESSOR_GAP: Duration = Duration::from_secs(10);
/// The time that a member which stops in good order gets to close its streams itself.
const LOSS_GRACE: Duration = Duration::from_millis(250);
/// How often a stream to a lost member looks for another one.
const STAND_IN_POLL: Duration = Duration::from_secs(1);

type Key = (TagRef, Option<Service>);

/// The sets of one node.
#[derive(Default)]
pub(crate) struct ReplicaSets(Mutex<HashMap<Key, Arc<ReplicaSet>>>);

/// The members that can stand for one tag and service.
pub(crate) struct ReplicaSet {
    pub(super) tag: TagRef,
    pub(super) service: Option<Service>,
    /// Changes whenever the list of members does.
    pub(super) updated: watch::Sender<()>,
    clock: Clock,
    state: Mutex<State>,
    /// Lets concurrent calls share one reading.
    reading: tokio::sync::Mutex<()>,
    /// Asks for a reading that no call waits for.
    aged: Arc<Notify>,
}

struct State {
    chooser: Chooser,
    /// The instances of the linked members.
    instances: BTreeMap<NodeId, InstanceId>,
    read: Option<Reading>,
    /// Wakes the calls and streams that wait for news of one member.
    watchers: BTreeMap<NodeId, watch::Sender<()>>,
    used: Mono,
    /// The member that was last seen draining, which may leave the list when it stops.
    drained: Option<(NodeId, Mono)>,
}

/// The latest look at the core's members.
struct Reading {
    began: Mono,
    /// When all members were last read, and not only those that had changed.
    listed: Mono,
    version: u64,
    /// Tells of changes since.
    changes: watch::Receiver<()>,
}

/// One request or stream, which counts as open at a member until this is dropped.
pub struct Lease {
    /// The member that was chosen.
    pub peer: NodeId,
    /// The running instance of that member, if it is known.
    pub instance: Option<InstanceId>,
    /// The member's name in the fleet, if it has one.
    pub name: Option<Name>,
    pub(super) set: Arc<ReplicaSet>,
    call: OpenCall,
}

impl Dialer {
    /// Returns the set for a tag and service. It is empty until [`Dialer::refresh`] has run.
    pub(super) fn replica_set(&self, tag: &TagRef, service: Option<&Service>) -> Arc<ReplicaSet> {
        let (key, now) = ((tag.clone(), service.cloned()), self.agent.clock.mono());
        let mut sets = self.replica_sets.0.lock();
        if let Some(set) = sets.get(&key) {
            set.state.lock().used = now;
            return set.clone();
        }

        // Calls and streams hold their own references, so dropping a set does not disturb them.
        if sets.len() >= SETS_MAX {
            let oldest = sets.iter().min_by_key(|(_, set)| set.state.lock().used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                sets.remove(&oldest);
            }
        }

        let chooser = Chooser::new(self.agent.node_id);
        let state = State {
            chooser,
            instances: BTreeMap::new(),
            read: None,
            watchers: BTreeMap::new(),
            used: now,
            drained: None,
        };
        let set = Arc::new(ReplicaSet {
            tag: tag.clone(),
            service: service.cloned(),
            updated: watch::Sender::default(),
            clock: self.agent.clock,
            state: Mutex::new(state),
            reading: tokio::sync::Mutex::default(),
            aged: Arc::default(),
        });

        // The task holds the set weakly, so that it ends when the set is dropped.
        let (changes, updates) = (self.replicas_changed.subscribe(), set.updated.subscribe());
        let aged = set.aged.clone();
        self.agent.spawn(self.clone().keep_current(Arc::downgrade(&set), aged, changes, updates));

        sets.insert(key, set.clone());
        set
    }

    /// Returns a member that drains, unless another is ready.
    pub(crate) fn only_draining(&self, tag: &TagRef, service: &Service) -> Option<NodeId> {
        let set = self.replica_set(tag, Some(service));
        if set.has_ready_member() {
            return None;
        }
        let state = set.state.lock();
        state.chooser.replicas().find(|it| it.health == ReplicaHealth::Draining).map(|it| it.peer)
    }

    /// Lists the members that this agent has paused for a service, because they keep failing.
    pub fn paused_replicas(&self) -> BTreeSet<(NodeId, Service)> {
        let now = self.agent.clock.mono();
        let mut paused = BTreeSet::new();
        for set in self.replica_sets.0.lock().values() {
            let Some(service) = &set.service else { continue };
            let members = set.state.lock().chooser.paused(now);
            paused.extend(members.into_iter().map(|peer| (peer, service.clone())));
        }
        paused
    }

    /// Returns whether a member outside `avoid` is draining or has just drained.
    pub(super) async fn expects_replica(&self, set: &ReplicaSet, avoid: &[NodeId]) -> bool {
        let now = self.agent.now();
        let peers: Vec<NodeId> = {
            let state = set.state.lock();
            let drained = state.drained.filter(|(_, at)| now.mono.since(*at) < SUCCESSOR_GAP);
            if drained.is_some_and(|(peer, _)| !avoid.contains(&peer)) {
                return true;
            }
            state.chooser.replicas().map(|r| r.peer).filter(|peer| !avoid.contains(peer)).collect()
        };
        let expected = self.agent.query(move |agent| {
            peers.into_iter().any(|peer| agent.expects_successor(now, &PeerRef::NodeId(peer)))
        });
        expected.await.unwrap_or(false)
    }
}

impl State {
    fn watch(&mut self, peer: NodeId) -> watch::Receiver<()> {
        self.watchers.entry(peer).or_default().subscribe()
    }

    fn wake(&self, peer: NodeId) {
        if let Some(watchers) = self.watchers.get(&peer) {
            watchers.send_replace(());
        }
    }
}

impl ReplicaSet {
    /// Leases a member that has no open call, to stand in for a slow one.
    pub(super) fn choose_idle(self: &Arc<Self>, avoid: &[NodeId]) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        let peer = state.chooser.choose_idle(self.clock.mono(), avoid)?;
        self.begin(&mut state, peer)
    }

    /// Leases the member that is next in line.
    pub(super) fn choose(self: &Arc<Self>, avoid: &[NodeId]) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        let peer = state.chooser.choose(self.clock.mono(), avoid)?;
        self.begin(&mut state, peer)
    }

    /// Leases the member that a connection has used so far, if it is still a good choice.
    pub(super) fn keep(self: &Arc<Self>, peer: NodeId) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        if !state.chooser.may_keep(self.clock.mono(), peer) {
            return None;
        }
        self.begin(&mut state, peer)
    }

    /// Returns the member that gets all calls, if the service is sticky.
    pub(super) fn sticky_member(&self) -> Option<NodeId> {
        self.state.lock().chooser.sticky_member()
    }

    /// Leases one member, unless it is lost or no longer in the set.
    pub(super) fn lease(self: &Arc<Self>, peer: NodeId) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        state.chooser.replica(peer).filter(|replica| !is_lost(replica))?;
        self.begin(&mut state, peer)
    }

    /// Leases the member that holds some work. No other can stand in, so even a lost one is dialled.
    pub(super) fn lease_holder(self: &Arc<Self>, peer: NodeId) -> Option<Arc<Lease>> {
        self.begin(&mut self.state.lock(), peer)
    }

    fn begin(self: &Arc<Self>, state: &mut State, peer: NodeId) -> Option<Arc<Lease>> {
        let replica = state.chooser.replica(peer)?;
        let (name, instance) = (replica.name.clone(), state.instances.get(&peer).copied());
        let call = state.chooser.begin(self.clock.mono(), peer);
        Some(Arc::new(Lease { peer, instance, name, set: self.clone(), call }))
    }

    /// Explains why no member can be chosen.
    pub(super) fn shortage(&self) -> ApiError {
        explain::shortage(&self.tag, self.service.as_ref(), &self.state.lock().chooser)
    }

    pub(super) fn running(&self) -> Vec<NodeId> {
        let chooser = &self.state.lock().chooser;
        let offering = chooser.replicas().filter(|it| chooser.may_offer(it));
        offering.filter(|it| !is_lost(it)).map(|it| it.peer).collect()
    }

    fn has_ready_member(&self) -> bool {
        let chooser = &self.state.lock().chooser;
        chooser.replicas().any(|it| it.health == ReplicaHealth::Ready && chooser.may_offer(it))
    }

    /// Resolves when a member has gone offline and its link has ended, and another could stand in.
    /// Until then, its streams lose nothing by waiting for the end of an outage.
    pub(super) async fn lost(&self, peer: NodeId) {
        let is_lost = || self.state.lock().chooser.replica(peer).is_some_and(is_lost);
        let mut updates = self.state.lock().watch(peer);
        loop {
            let mut pause = LOSS_GRACE;
            while is_lost() {
                tokio::time::sleep(pause).await;
                if is_lost() && self.has_ready_member() {
                    return;
                }
                pause = STAND_IN_POLL;
            }
            let _ = updates.changed().await;
        }
    }
}

/// A member that still has its link may only be slow, and counts as offline for new calls alone.
fn is_lost(replica: &Replica) -> bool {
    replica.health == ReplicaHealth::Offline && replica.link.is_none()
}

impl Lease {
    /// Waits until the call may be sent. Returns `false` if a member must be chosen again.
    #[boxed]
    pub async fn admitted(&self) -> bool {
        loop {
            let now = self.set.clock.mono();
            let (until, mut news) = {
                let mut state = self.set.state.lock();
                match state.chooser.admission(now, self.call) {
                    Admission::Send => return true,
                    Admission::ChooseAgain => return false,
                    Admission::Wait(until) => (until, state.watch(self.peer)),
                }
            };
            let _ = tokio::time::timeout(until.since(now), news.changed()).await;
        }
    }

    /// Reports that the member has answered.
    pub fn on_answer(&self) {
        let elapsed = self.set.clock.mono().since(self.call.began);
        self.set.state.lock().chooser.on_answer(self.peer, elapsed);
    }

    /// Reports that the member has failed, so that it is avoided for a while.
    pub fn on_failure(&self) {
        let mut state = self.set.state.lock();
        state.chooser.on_failure(self.set.clock.mono(), self.peer);
        state.wake(self.peer);
    }

    /// Reports how a request went. A member that keeps failing is paused.
    pub fn on_outcome(&self, outcome: Outcome) {
        let mut state = self.set.state.lock();
        if state.chooser.on_outcome(self.set.clock.mono(), self.call, outcome) {
            state.wake(self.peer);
        }
    }

    /// Reports what the member has said when it accepted a stream.
    pub(super) fn on_accepted(&self, is_sticky: bool) {
        self.set.state.lock().chooser.on_accepted(self.peer, is_sticky);
    }

    /// Reports that the member takes no streams, so that a sticky caller leaves it.
    pub(super) fn on_unreachable(&self) {
        self.set.state.lock().chooser.on_unreachable(self.peer);
    }

    /// Reports a refusal for draining, which can overtake the member's notice.
    pub(super) fn on_draining(&self) {
        self.set.state.lock().drained = Some((self.peer, self.set.clock.mono()));
    }
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lease").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl OutcomeSink for Lease {
    fn report(&self, outcome: Outcome) {
        self.on_outcome(outcome);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set.state.lock().chooser.end(self.call);
    }
}
