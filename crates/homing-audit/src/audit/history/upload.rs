//! Sends new entries of this agent's log to each of its keepers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use homing_audit_log::{LogKeys, Reader, earlier_logs};
use homing_control::agent::blocking;
use homing_core::audit::history::Link;
use homing_core::audit::history::wire::{Refusal, Reply, Request};
use homing_core::audit::{Checkpoint, SignedNote, begun};
use homing_home::config::Keeper;
use homing_types::backoff::Backoff;
use homing_types::{NodeId, Wall};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::exchange::objection;
use super::recall::PAGE_PAUSE;
use super::{FIRST_ENTRY_WAIT, History, LINK_POLL};

/// The pause after an upload, which batches entries, and after each of the first failures.
const PAUSES: Backoff = Backoff::from_millis(200, 60_000);
/// The failures after which the pause doubles. At a start, the keeper may not know the agent yet.
const QUICK_RETRIES: u32 = 25;
/// The longest pause while the fleet's relay is not linked. Looking for it sends nothing.
const UNLINKED_PAUSE_MAX: Duration = Duration::from_secs(1);
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

type Head = watch::Receiver<Option<SignedNote>>;

impl History {
    pub(super) async fn upload(self: Arc<Self>, mut head: Head) {
        if self.config.follows_fleet && !self.await_custody(&mut head).await {
            return;
        }
        self.restore_link().await;
        join_all(self.keepers().iter().map(|keeper| self.follow(keeper, head.clone()))).await;
    }

    /// Waits until a fleet of this agent trusts a relay, and returns whether one has. Joining and
    /// every change of a fleet are logged, so the log's head says when to look.
    async fn await_custody(&self, head: &mut Head) -> bool {
        let started = self.agent.now().mono;
        loop {
            let is_found = self.agent.query(|it| it.fleet_state().in_custody().next().is_some());
            if is_found.await.unwrap_or(false) {
                self.is_in_custody.store(true, Ordering::Relaxed);
                self.recall_now.notify_one();
                head.mark_changed();
                return true;
            }
            // A new log has no head until it has heard from its keeper, or has given up on that.
            let is_starting = self.agent.now().mono.since(started) < 2 * FIRST_ENTRY_WAIT;
            tokio::select! {
                changed = head.changed() => if changed.is_err() { return false },
                () = sleep(LINK_POLL), if is_starting => {}
            }
        }
    }

    /// Logs the stop, and waits until every keeper has the whole log.
    pub(super) async fn close(self: Arc<Self>) {
        let Some(audit) = self.audit.upgrade() else { return };
        audit.record_stop(self.agent.now().wall).await;
        drop(audit);
        if self.agent.query(|agent| agent.superseded_by().is_some()).await.unwrap_or(true) {
            return;
        }
        // Nobody has asked for the fleet's relay, so a stop does not wait for one that takes nothing.
        self.flush(!self.config.follows_fleet).await;
    }

    /// Uploads at once, and waits until each keeper has every signed entry. Unless it is to
    /// `insist`, a keeper's failure ends the wait too.
    pub async fn flush(&self, insist: bool) {
        let dir = self.home.audit();
        let Ok(Ok(size)) = blocking(move || Reader::open(&dir).map(|log| log.size())).await else {
            return;
        };
        let mut progress = self.progress.subscribe();
        self.hurry.send_replace(());
        let mut counts_failures = false;
        loop {
            let is_done = |keeper: &Keeper| match progress.borrow().get(&keeper.name) {
                Some(Ok(stored)) => *stored >= size,
                Some(Err(_)) => counts_failures,
                None => false,
            };
            if self.keepers().iter().all(is_done) || progress.changed().await.is_err() {
                return;
            }
            counts_failures = !insist;
        }
    }

    async fn follow(&self, keeper: &Keeper, mut head: Head) {
        let (mut hurry, mut stored, mut failures) = (self.hurry.subscribe(), None, 0_u32);
        let mut links = self.exchange.links.subscribe();
        loop {
            // After a failure there is something to send already. Otherwise there is work only when
            // the log grows, or when the keeper returns without what it had.
            if failures == 0 {
                tokio::select! {
                    changed = head.changed() => if changed.is_err() { return },
                    linked = links.recv() => {
                        let is_keeper = |(id, _): &(NodeId, u64)| !linked.is_ok_and(|it| it != *id);
                        match stored.filter(is_keeper) {
                            Some(known) if !self.still_has(known).await => stored = None,
                            _ => continue,
                        }
                    }
                }
            }

            let note = head.borrow_and_update().clone();
            let Some(Ok(latest)) = note.map(|note| Checkpoint::parse(&note.text)) else { continue };
            let result = self.sync(keeper, &latest, stored).await;
            stored = result.as_ref().ok().map(|peer| (*peer, latest.size));
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            self.report(keeper, result.map(|_| latest.size));

            // There is a pause after a success too, so that a busy log is sent in batches.
            let mut pause = PAUSES.nth(failures.saturating_sub(QUICK_RETRIES));
            if failures > 0 && self.config.follows_fleet && self.custodian().await.is_none() {
                pause = pause.min(UNLINKED_PAUSE_MAX);
            }
            let _ = timeout(pause, hurry.changed()).await;
        }
    }

    /// Returns whether a keeper still has the entries that it has acknowledged. After a restore it
    /// does not. The next entry would show that too, but the host may be gone by then.
    async fn still_has(&self, (keeper, size): (NodeId, u64)) -> bool {
        let Some(head) = self.own_head() else { return true };
        let reply = self.store(keeper, &head, head.size, head.size).await;
        matches!(reply, Ok(Reply::Stored(theirs)) if theirs >= size)
    }

    fn report(&self, keeper: &Keeper, result: Result<u64, String>) {
        self.progress.send_modify(|progress| {
            progress.insert(keeper.name.clone(), result);
            let causes = progress
                .iter()
                .filter_map(|(name, result)| Some(format!("{name}: {}", result.as_ref().err()?)));
            // A member can do nothing about its fleet's relay, which reports a full store itself.
            self.health
                .set_all("audit_keeper_behind", causes.filter(|_| !self.config.follows_fleet));
        });
    }

    /// Brings a keeper's copy up to `head`. `known` is the node and size of the last success.
    async fn sync(
        &self,
        keeper: &Keeper,
        head: &Checkpoint,
        known: Option<(NodeId, u64)>,
    ) -> Result<NodeId, String> {
        let peer = self.reach(keeper).await?;
        let mut stored = match known {
            Some((same, stored)) if same == peer => stored,
            _ => self.meet(peer, head).await?,
        };

        while stored < head.size {
            match self.store(peer, head, stored, head.size).await? {
                Reply::Stored(size) if size > stored => stored = size,
                Reply::Stored(_) => return Err("it has lost entries of its copy".into()),
                other => {
                    if other == Reply::Refused(Refusal::Diverged) {
                        // A checkpoint of the copy's size lets the keeper prove the fork.
                        self.store(peer, head, stored, stored).await?;
                    }
                    return Err(objection(&other));
                }
            }
        }

        if stored > head.size {
            let size = head.size;
            return Err(format!(
                "it has {stored} entries but this log has {size}; was it restored?"
            ));
        }

        Ok(peer)
    }

    /// Asks a keeper for the previous log, and for the size of its copy of this one.
    async fn meet(&self, peer: NodeId, head: &Checkpoint) -> Result<u64, String> {
        if let Some(link) = self.previous_in(&self.exchange.list(peer, REPLY_TIMEOUT).await?) {
            self.link(link);
        }
        match self.store(peer, head, head.size, head.size).await? {
            Reply::Stored(stored) => {
                // Only the silence of a node that does keep logs means anything.
                self.link(Link::NoneFound);
                // It may have been replaced, and then lacks the earlier logs too.
                self.recall_now.notify_one();
                Ok(stored)
            }
            other => Err(objection(&other)),
        }
    }

    /// Sends the next few entries in `first..end`.
    async fn store(
        &self,
        peer: NodeId,
        head: &Checkpoint,
        first: u64,
        end: u64,
    ) -> Result<Reply, String> {
        let log = begun(&head.origin).ok_or("invalid origin")?;
        self.store_from(peer, (log, self.home.audit()), first, end).await
    }

    /// Gives a keeper what it lacks of the earlier logs, as after the loss of its disk. Those that
    /// it may have deleted for their age are left out.
    pub(super) async fn restock(&self, peer: NodeId, theirs: &BTreeMap<Wall, u64>) {
        for dir in earlier_logs(&self.home.audit()) {
            let path = dir.clone();
            let look = move || Reader::open(&path).map(|it| (begun(&it.key().name), it.size()));
            let Ok(Ok((Some(log), size))) = blocking(look).await else { continue };
            // A log from before a theft has another key.
            if self.agent.now().wall.since(log) > self.config.keep_for || log.0 < self.key.epoch().0
            {
                return;
            }
            let mut stored = theirs.get(&log).copied().unwrap_or(0);
            while stored < size {
                sleep(PAGE_PAUSE).await;
                match self.store_from(peer, (log, dir.clone()), stored, size).await {
                    Ok(Reply::Stored(more)) if more > stored => stored = more,
                    _ => return,
                }
            }
        }
    }

    async fn store_from(
        &self,
        peer: NodeId,
        (log, dir): (Wall, PathBuf),
        first: u64,
        end: u64,
    ) -> Result<Reply, String> {
        let keys = LogKeys::new(&self.key, log);
        let upload = blocking(move || Reader::open(&dir)?.upload(&keys, first, end)).await;
        let upload = upload.map_err(|error| error.message.clone())?.map_err(|e| e.to_string())?;
        self.exchange.ask(peer, Request::Store(upload), REPLY_TIMEOUT).await
    }
}
