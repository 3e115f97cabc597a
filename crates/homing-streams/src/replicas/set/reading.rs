//! Keeps a set up to date: a change is read for its own member, and all members now and then.

use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_control::agent::expect_answer;
use homing_core::io::{LinkId, Replica, ReplicaHealth};
use homing_core::replicas::{Changes, Path};
use homing_core::{Answer, Command};
use homing_transport::Via;
use homing_types::{Mono, NodeId};
use tokio::sync::{Notify, watch};

use super::{Reading, ReplicaSet, State};
use crate::dialer::{CORE_AHEAD, Dialer};

/// How long an unused set is kept up to date.
const UNUSED_MAX: Duration = Duration::from_secs(600);
/// The age at which a call has all members read again, for their paths and for what has expired.
const AGE_MIN: Duration = Duration::from_secs(1);
/// A large set is read less often, so that the cost per second hardly depends on its size.
const AGE_PER_MEMBER: Duration = Duration::from_millis(30);
/// The limit of that age.
const AGE_MAX: Duration = Duration::from_secs(10);
/// The time allowed for reading the members after a change.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// What a reading has found.
enum Members {
    All(Vec<Replica>),
    Changed(Vec<(NodeId, Option<Replica>)>),
}

impl Members {
    fn replicas(&self) -> Vec<&Replica> {
        match self {
            Self::All(all) => all.iter().collect(),
            Self::Changed(changed) => changed.iter().filter_map(|(_, it)| it.as_ref()).collect(),
        }
    }
}

impl Dialer {
    /// Follows changes between calls too, because open streams depend on them.
    pub(super) async fn keep_current(
        self,
        set: Weak<ReplicaSet>,
        aged: Arc<Notify>,
        mut changes: watch::Receiver<()>,
        mut updates: watch::Receiver<()>,
    ) {
        loop {
            tokio::select! {
                _ = tokio::time::timeout(UNUSED_MAX, changes.changed()) => {}
                () = aged.notified() => {}
                // This ends when the set is dropped.
                () = async { while updates.changed().await.is_ok() {} } => return,
            }
            let Some(set) = set.upgrade() else { return };
            let unused = set.clock.mono().since(set.state.lock().used);
            // Every call and stream holds the set, besides the table and this task.
            let is_held = Arc::strong_count(&set) > 2;
            if unused >= UNUSED_MAX && !is_held && set.sticky_member().is_none() {
                self.replica_sets.0.lock().retain(|_, other| !Arc::ptr_eq(other, &set));
            } else {
                let _ = self.read_replicas(&set, READ_TIMEOUT).await;
            }
        }
    }

    /// Reads the members from the core, unless they are current.
    pub(crate) async fn refresh(
        &self,
        set: &ReplicaSet,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        if set.may_be_used() {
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
        let asked = set.clock.mono();
        let _turn = set.reading.lock().await;

        let now = self.agent.now();
        let last = {
            let state = set.state.lock();
            let age_max = state.age_max();
            let last = state.read.as_ref().filter(|last| now.mono.since(last.listed) < age_max);
            // While changes keep coming, each call in the queue would otherwise read for itself.
            if last.is_some_and(|last| last.began > asked || !last.is_outdated()) {
                return Ok(());
            }
            last.map(|last| (last.version, last.listed))
        };

        // Subscribe before the query, so that a change during it marks this reading as outdated.
        let changes = self.replicas_changed.subscribe();
        let tag = set.tag.clone();
        let service = set.service.clone();
        let since = last.map(|(version, _)| version);
        let query = self
            .agent
            .query(move |agent| agent.replica_changes(now, &tag, service.as_ref(), since));
        let Changes { version, members } = query.await?;

        // Only the command can say why no member is left.
        let (members, listed) = match members.filter(|it| set.keeps_a_member(it)).zip(last) {
            Some((changed, (_, listed))) => (Members::Changed(changed), listed),
            None => (Members::All(self.list_replicas(set, timeout).await?), set.clock.mono()),
        };
        self.store_replicas(set, members, Reading { began: now.mono, listed, version, changes })
            .await
    }

    async fn list_replicas(
        &self,
        set: &ReplicaSet,
        timeout: Duration,
    ) -> Result<Vec<Replica>, ApiError> {
        let timeout = timeout.saturating_sub(CORE_AHEAD);
        let command =
            Command::Replicas { tag: set.tag.clone(), service: set.service.clone(), timeout };
        let what = set.tag.to_string();
        expect_answer!(Answer::Replicas(replicas) = self.command(&what, command).await?);
        Ok(replicas)
    }

    /// Stores what was read, with the instances and paths of the members that have a link.
    async fn store_replicas(
        &self,
        set: &ReplicaSet,
        members: Members,
        reading: Reading,
    ) -> Result<(), ApiError> {
        let links: Vec<(NodeId, LinkId)> = members
            .replicas()
            .into_iter()
            .filter_map(|replica| Some((replica.peer, replica.link?)))
            .collect();

        let now = self.agent.now();
        let linked = links.clone();
        let tag = set.tag.clone();
        let query = self.agent.query(move |agent| {
            let instance = |peer| Some((peer, agent.peer(now, peer).record?.instance));
            let instances = linked.into_iter().filter_map(|(peer, _)| instance(peer));
            (instances.collect::<Vec<_>>(), agent.is_listing(&tag))
        });
        let (instances, is_partial) = query.await?;

        let paths = links.into_iter().filter_map(|(peer, link)| {
            let view = self.transport.path(link)?;
            Some((peer, Path { relayed: matches!(view.via, Via::Relay(_)), rtt: view.rtt }))
        });
        let paths: Vec<_> = paths.collect();

        let mut state = set.state.lock();
        let has_changed = state.update(now.mono, members, is_partial);
        state.instances.extend(instances);
        for (peer, path) in paths {
            state.chooser.on_path(now.mono, peer, path);
        }
        state.read = Some(reading);
        if has_changed {
            set.updated.send_replace(());
        }
        Ok(())
    }
}

impl Reading {
    fn is_outdated(&self) -> bool {
        self.changes.has_changed().unwrap_or(true)
    }
}

impl State {
    fn age_max(&self) -> Duration {
        (self.chooser.replicas().len() as u32 * AGE_PER_MEMBER).clamp(AGE_MIN, AGE_MAX)
    }

    /// Applies a reading, and returns whether a member has changed.
    fn update(&mut self, now: Mono, members: Members, is_partial: bool) -> bool {
        // A member may leave the list when it stops, and calls must still expect its successor.
        for replica in members.replicas() {
            if replica.health == ReplicaHealth::Draining {
                self.drained = Some((replica.peer, now));
            }
        }

        let changed = match members {
            Members::All(all) => {
                self.instances.clear();
                self.watchers.retain(|_, watchers| !watchers.is_closed());
                self.chooser.set_replicas(all)
            }
            Members::Changed(changed) => {
                for (peer, _) in &changed {
                    self.instances.remove(peer);
                }
                self.chooser.update(changed)
            }
        };

        for peer in &changed {
            self.wake(*peer);
        }
        if self.chooser.set_partial(is_partial) {
            for watchers in self.watchers.values() {
                watchers.send_replace(());
            }
        }

        !changed.is_empty()
    }
}

impl ReplicaSet {
    /// Returns whether a call can choose now. Steady calls have the members read ahead of them.
    fn may_be_used(&self) -> bool {
        let state = self.state.lock();
        let Some(read) = state.read.as_ref().filter(|it| !it.is_outdated()) else { return false };
        let age = self.clock.mono().since(read.listed);
        let is_usable = age < 2 * state.age_max();
        if is_usable && age >= state.age_max() {
            self.aged.notify_one();
        }
        is_usable
    }

    /// Returns whether one of the known members is left after these changes.
    fn keeps_a_member(&self, changed: &[(NodeId, Option<Replica>)]) -> bool {
        let state = self.state.lock();
        let gone = changed
            .iter()
            .filter(|(peer, now)| now.is_none() && state.chooser.replica(*peer).is_some());
        gone.count() < state.chooser.replicas().len()
    }
}
