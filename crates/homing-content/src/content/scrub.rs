//! Rereads the store at a gentle rate, and fetches again what a disk has damaged.
//!
//! A round goes through the content in the order of its CIDs. `content/.scrub` says how far it has
//! come, so an agent that restarts often still reaches the end.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_os::boxed;
use homing_types::ContentId;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::download::{FetchSpec, Purpose};
use super::durable;
use super::holdings::Subject;
use super::limits::{
    REPAIR_RETRY, SCRUB_GROUP_TIME, SCRUB_REST_FACTOR, SCRUB_REST_MAX, SCRUB_REST_MIN,
    SCRUB_STEP_GROUPS, UPKEEP_PAUSE,
};
use super::role::Content;
use super::store::shelves::{Shelf, listing};
use super::store::versions::{Entry, Group, Label};
use super::store::{Condition, Store, unreadable};
use super::tree::groups;

/// Content, and the first of its groups that the round has not read.
type Position = (ContentId, u64);

impl Content {
    /// Rereads and repairs the store until the node stops.
    #[boxed]
    pub async fn scrub(self: Arc<Self>) {
        tokio::join!(self.keep_rereading(), self.keep_repairing());
    }

    async fn keep_rereading(&self) {
        // The wall clock also counts the time for which a laptop sleeps.
        let now = || self.dialer.agent.now().wall;
        let (mut ended, mut rest) = (now(), Duration::ZERO);
        sleep(UPKEEP_PAUSE).await;
        loop {
            self.tended.notified().await;
            if (ended..ended.after(rest)).contains(&now()) {
                continue;
            }
            let began = self.mono();
            if self.reread_store().await.is_err() {
                return;
            }
            ended = now();
            rest = (self.mono().since(began) * SCRUB_REST_FACTOR)
                .clamp(SCRUB_REST_MIN, SCRUB_REST_MAX);
        }
    }

    async fn reread_store(&self) -> Result<(), ApiError> {
        self.note_incomplete().await?;
        let mut left = self.with_store(|store| Ok(remaining(store))).await?;
        let mut saved = self.mono();
        while let Some(position) = left.pop() {
            if self.mono().since(saved) >= UPKEEP_PAUSE {
                saved = self.mono();
                self.save_position(Some(position)).await;
            }
            match self.with_store(move |store| Ok(read_step(store, position))).await? {
                Some((end, total)) => {
                    left.extend((end < total).then_some((position.0, end)));
                    sleep(SCRUB_GROUP_TIME * end.saturating_sub(position.1) as u32).await;
                }
                None => {
                    if let Err(error) = self.examine(position.0).await {
                        debug!(%error, "cannot examine stored content");
                    }
                }
            }
        }
        self.save_position(None).await;
        Ok(())
    }

    /// Looks closely at content that could not be read. It may only have been removed meanwhile.
    async fn examine(&self, cid: ContentId) -> Result<(), ApiError> {
        let look = move |store: &Arc<Store>| {
            let roots = store.roots_of(cid);
            Ok((roots, store.reread(cid).map_err(|e| unreadable(&e))?))
        };
        if let (roots, Condition::Damaged) = self.with_store(look).await? {
            self.report_damage(cid, roots);
            self.note_incomplete().await?;
        }
        Ok(())
    }

    /// Finds the versions that were whole once, also those whose damage an earlier run has found.
    async fn note_incomplete(&self) -> Result<(), ApiError> {
        let look = |store: &Arc<Store>| {
            let entries: Vec<Entry> =
                store.read_book(|book| book.entries(Group::All).cloned().collect());
            // A second name, such as `best`, has no versions of its own.
            let named =
                entries.iter().filter_map(|it| it.current).filter(|it| store.is_listed(*it));
            let mut roots: BTreeSet<_> =
                entries.iter().flat_map(|it| it.versions.clone()).chain(named).collect();
            roots.retain(|root| !store.has_all(*root));
            Ok(roots)
        };
        for root in self.with_store(look).await? {
            self.note_damage(root, true);
        }
        Ok(())
    }

    /// Saves the position without a sync, since losing it only repeats some reading.
    async fn save_position(&self, position: Option<Position>) {
        let path = position_path(&self.store);
        let _ = homing_os::task::blocking(move || match position {
            Some(position) => std::fs::write(path, serde_json::to_vec(&position)?),
            None => std::fs::remove_file(path),
        })
        .await;
    }

    async fn keep_repairing(self: &Arc<Self>) {
        let mut failures = 0;
        loop {
            let is_sound = self.damaged.lock().is_empty();
            let pause = if is_sound { Duration::MAX } else { REPAIR_RETRY.nth(failures) };
            let news = timeout(pause, self.damage_found.notified()).await;
            failures = if news.is_ok() { 0 } else { failures.saturating_add(1) };
            let damaged = self.damaged.lock().clone();
            for root in damaged {
                if let Err(error) = self.repair(root).await {
                    debug!(cid = %root, %error, "cannot repair stored content yet");
                }
            }
        }
    }

    /// Repairs a version of a reference. What a user has stored by its CID is only reported.
    async fn repair(self: &Arc<Self>, root: ContentId) -> Result<(), ApiError> {
        let look = move |store: &Arc<Store>| {
            let has_it = |it: &&Entry| it.versions.contains(&root) || it.current == Some(root);
            let label = store.read_book(|book| {
                Some(book.entries(Group::Needing(root)).find(has_it)?.label.clone())
            });
            Ok((label, store.is_listed(root) && !store.has_all(root)))
        };

        let owner = match self.with_store(look).await? {
            (Some(Label::Kept(Some(owner), _)), _) => owner,
            (Some(_), _) => self.me,
            (None, true) => return Ok(()),
            (None, false) => {
                self.note_damage(root, false);
                return Ok(());
            }
        };

        // A keeper whose damage is in another file does not announce the folder, but can help.
        let keepers = self.holders_of(Subject::KeeperOf(owner)).await.unwrap_or_default();
        let from = keepers.iter().map(ToString::to_string).collect();

        // The owner announces only its newest content.
        let publisher = (owner != self.me).then_some((owner, false));
        let wanted = FetchSpec { from, publisher, purpose: Purpose::Repair, ..FetchSpec::of(root) };

        self.fetch_content(&wanted).await?;
        info!(cid = %root, "damaged content has been repaired");
        Ok(())
    }
}

/// Lists what the round still has to read, the next last.
fn remaining(store: &Store) -> Vec<Position> {
    let saved = std::fs::read(position_path(store)).unwrap_or_default();
    let saved: Position = serde_json::from_slice(&saved).unwrap_or((ContentId([0; 32]), 0));
    let all = [Shelf::Top, Shelf::Inner].into_iter().flat_map(|it| listing(&store.shelves.dir(it)));
    let mut left: Vec<_> =
        all.filter(|(cid, _)| *cid >= saved.0).map(|(cid, _)| saved.max((cid, 0))).collect();
    left.sort_unstable_by(|a, b| b.cmp(a));
    left
}

/// Verifies some groups, and returns the next one and the number of all, or `None` for any fault.
fn read_step(store: &Store, (cid, from): Position) -> Option<(u64, u64)> {
    let tree = store.shelves.whole(cid).ok()??;
    let total = groups(tree.pairs.tree.size());
    let end = from.saturating_add(SCRUB_STEP_GROUPS).min(total);
    // The bytes must come from the disk, and must not displace what programs use.
    durable::uncache(&tree.data);
    tree.encode(&[(from.min(end - 1), end)], std::io::sink()).ok()?;
    Some((end, total))
}

fn position_path(store: &Store) -> PathBuf {
    store.shelves.dir(Shelf::Top).join(".scrub")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::store::tests::add;

    #[test]
    fn a_round_continues_where_the_last_run_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir.path().join("home"), 1 << 20);
        for byte in 0..3 {
            std::fs::write(dir.path().join("file"), [byte; 40_000]).unwrap();
            add(&store, &dir.path().join("file"), None).unwrap();
        }
        let all = remaining(&store);
        let stopped = (all[1].0, 2);
        std::fs::write(position_path(&store), serde_json::to_vec(&stopped).unwrap()).unwrap();
        assert_eq!(remaining(&store), [all[0], stopped]);
        assert_eq!(read_step(&store, stopped), Some((3, 3)));
        std::fs::write(position_path(&store), "torn").unwrap();
        assert_eq!(remaining(&store), all);
    }
}
