//! The cached members of each tag and service in use, so that choosing needs no trip to the driver.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::fleet::TagRef;
use homing_base::{InstanceId, Mono, Name, NodeId, Service};
use homing_control::agent::expect_answer;
use homing_core::io::{PeerRef, Replica, ReplicaHealth};
use homing_core::replicas::{Chooser, Path};
use homing_core::{Answer, Command};
use homing_system::clock::Clock;
use homing_transport::Via;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::explain;
use crate::dialer::{CORE_AHEAD, Dialer};

/// Cached sets. At the limit, the one that has been unused for longest is dropped.
const SETS_MAX: usize = 256;
/// How long an unused set is kept up to date.
const UNUSED_MAX: Duration = Duration::from_secs(600);
/// The age at which a call reads the members again, and with them their paths.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The time allowed for reading the members after a change.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a successor is expected after a member was last seen draining.
const SUCCESSOR_GAP: Duration = Duration::from_secs(10);
/// The time that a member which stops in good order gets to close its streams itself.
const LOSS_GRACE: Duration = Duration::from_millis(250);

type Key = (TagRef, Option<Service>);

/// The sets of one node.
#[derive(Default)]
pub(crate) struct ReplicaSets(Mutex<HashMap<Key, Arc<ReplicaSet>>>);

/// The members that can stand for one tag and service.
pub(super) struct ReplicaSet {
    pub(super) tag: TagRef,
    pub(super) service: Option<Service>,
    /// Changes whenever the list of members does.
    pub(super) updated: watch::Sender<()>,
    clock: Clock,
    state: Mutex<State>,
    /// Lets concurrent calls share one reading.
    reading: tokio::sync::Mutex<()>,
}

struct State {
    chooser: Chooser,
    /// The instances of the linked members.
    instances: BTreeMap<NodeId, InstanceId>,
    /// When the members were read, and what tells of changes since.
    read: Option<(Mono, watch::Receiver<()>)>,
    used: Mono,
    /// The member that was last seen draining, which may leave the list when it stops.
    drained: Option<(NodeId, Mono)>,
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
    began: Mono,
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
        if sets.len() >= SETS_MAX {
            let oldest = sets.iter().min_by_key(|(_, set)| set.state.lock().used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                sets.remove(&oldest);
            }
        }
        let chooser = Chooser::new(self.agent.node_id);
        let state =
            State { chooser, instances: BTreeMap::new(), read: None, used: now, drained: None };
        let set = Arc::new(ReplicaSet {
            tag: tag.clone(),
            service: service.cloned(),
            updated: watch::Sender::default(),
            clock: self.agent.clock,
            state: Mutex::new(state),
            reading: tokio::sync::Mutex::default(),
        });
        let (changes, updates) = (self.replicas_changed.subscribe(), set.updated.subscribe());
        self.agent.spawn(self.clone().keep_current(Arc::downgrade(&set), changes, updates));
        sets.insert(key, set.clone());
        set
    }

    /// Follows changes between calls too, because open streams depend on them.
    async fn keep_current(
        self,
        set: Weak<ReplicaSet>,
        mut changes: watch::Receiver<()>,
        mut updates: watch::Receiver<()>,
    ) {
        loop {
            tokio::select! {
                _ = tokio::time::timeout(UNUSED_MAX, changes.changed()) => {}
                // This ends when the set is dropped.
                () = async { while updates.changed().await.is_ok() {} } => return,
            }
            let Some(set) = set.upgrade() else { return };
            let unused = set.clock.mono().since(set.state.lock().used);
            // Every call and stream holds the set, besides the table and this task.
            if unused >= UNUSED_MAX && Arc::strong_count(&set) <= 2 {
                self.replica_sets.0.lock().retain(|_, other| !Arc::ptr_eq(other, &set));
            } else {
                let _ = self.refresh(&set, READ_TIMEOUT).await;
            }
        }
    }

    /// Reads the members from the core, unless they are current.
    pub(super) async fn refresh(
        &self,
        set: &ReplicaSet,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        if set.is_current() {
            return Ok(());
        }
        match tokio::time::timeout(timeout, Box::pin(self.read_replicas(set, timeout))).await {
            Ok(result) => result,
            Err(_) if set.state.lock().read.is_some() => Ok(()),
            Err(_) => {
                let message = format!("the members with {} could not be listed in time", set.tag);
                Err(ApiError::new(Code::Timeout, message)
                    .hint("try again, or use a longer --timeout"))
            }
        }
    }

    async fn read_replicas(&self, set: &ReplicaSet, timeout: Duration) -> Result<(), ApiError> {
        let _turn = set.reading.lock().await;
        if set.is_current() {
            return Ok(());
        }
        let (changes, timeout) =
            (self.replicas_changed.subscribe(), timeout.saturating_sub(CORE_AHEAD));
        let command =
            Command::Replicas { tag: set.tag.clone(), service: set.service.clone(), timeout };
        let what = set.tag.to_string();
        expect_answer!(Answer::Replicas(replicas) = self.command(&what, command).await?);
        let links: Vec<_> = replicas.iter().filter_map(|r| Some((r.peer, r.link?))).collect();
        let (now, linked) = (self.agent.now(), links.clone());
        let instances = self.agent.query(move |agent| {
            let instance = |peer| Some((peer, agent.peer(now, peer).record?.instance));
            linked.into_iter().filter_map(|(peer, _)| instance(peer)).collect::<BTreeMap<_, _>>()
        });
        let instances = instances.await?;
        let paths = links.into_iter().filter_map(|(peer, link)| {
            let view = self.transport.path(link)?;
            Some((peer, Path { relayed: matches!(view.via, Via::Relay(_)), rtt: view.rtt }))
        });
        set.update(replicas, instances, paths.collect(), changes);
        Ok(())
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

impl ReplicaSet {
    fn is_current(&self) -> bool {
        self.state.lock().read.as_ref().is_some_and(|(at, changes)| {
            self.clock.mono().since(*at) < AGE_MAX && !changes.has_changed().unwrap_or(true)
        })
    }

    fn update(
        &self,
        replicas: Vec<Replica>,
        instances: BTreeMap<NodeId, InstanceId>,
        paths: Vec<(NodeId, Path)>,
        changes: watch::Receiver<()>,
    ) {
        let (now, mut state) = (self.clock.mono(), self.state.lock());
        let before: Vec<Replica> = state.chooser.replicas().cloned().collect();
        if let Some(draining) = replicas.iter().find(|r| r.health == ReplicaHealth::Draining) {
            state.drained = Some((draining.peer, now));
        }
        state.chooser.set_replicas(replicas);
        for (peer, path) in paths {
            state.chooser.on_path(now, peer, path);
        }
        (state.instances, state.read) = (instances, Some((now, changes)));
        if !state.chooser.replicas().eq(&before) {
            self.updated.send_replace(());
        }
    }

    /// Leases the member that is next in line.
    pub(super) fn choose(self: &Arc<Self>, avoid: &[NodeId]) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        let peer = state.chooser.choose(self.clock.mono(), avoid)?;
        self.begin(&mut state, peer)
    }

    /// Leases one member, unless it is offline or no longer in the set.
    pub(super) fn lease(self: &Arc<Self>, peer: NodeId) -> Option<Arc<Lease>> {
        self.begin(&mut self.state.lock(), peer)
    }

    fn begin(self: &Arc<Self>, state: &mut State, peer: NodeId) -> Option<Arc<Lease>> {
        let replica = state.chooser.replica(peer).filter(|r| r.health != ReplicaHealth::Offline)?;
        let (name, instance) = (replica.name.clone(), state.instances.get(&peer).copied());
        state.chooser.on_begin(peer);
        Some(Arc::new(Lease { peer, instance, name, set: self.clone(), began: self.clock.mono() }))
    }

    /// Explains why no member can be chosen.
    pub(super) fn shortage(&self) -> ApiError {
        explain::shortage(&self.tag, self.service.as_ref(), &self.state.lock().chooser)
    }

    /// Resolves when a member has gone offline and its link has ended.
    pub(super) async fn lost(&self, peer: NodeId) {
        let is_lost = || {
            let state = self.state.lock();
            let replica = state.chooser.replica(peer);
            replica.is_some_and(|r| r.health == ReplicaHealth::Offline && r.link.is_none())
        };
        let mut updates = self.updated.subscribe();
        loop {
            if is_lost() {
                tokio::time::sleep(LOSS_GRACE).await;
                if is_lost() {
                    return;
                }
            }
            let _ = updates.changed().await;
        }
    }
}

impl Lease {
    /// Reports that the member has answered.
    pub fn on_answer(&self) {
        let elapsed = self.set.clock.mono().since(self.began);
        self.set.state.lock().chooser.on_answer(self.peer, elapsed);
    }

    /// Reports that the member has failed, so that it is avoided for a while.
    pub fn on_failure(&self) {
        self.set.state.lock().chooser.on_failure(self.set.clock.mono(), self.peer);
    }

    /// Reports a refusal for draining, which can overtake the member's notice.
    pub(super) fn on_draining(&self) {
        self.set.state.lock().drained = Some((self.peer, self.set.clock.mono()));
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set.state.lock().chooser.on_end(self.peer);
    }
}
