//! The pieces of content that one step of a download gets, as if they were one long file.
//!
//! Their groups are numbered in one row, so a [`Plan`] divides a thousand small files among holders
//! in the same way as one large file.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bao_tree::io::BaoContentItem;
use homing_api::ApiError;
use homing_os::{clock, disk};
use homing_types::NodeId;
use parking_lot::Mutex;

use super::plan::{Plan, Ranges, merge};
use super::receive::{Answers, FetchError};
use super::sink::{Sink, Target};
use crate::content::download::Tally;
use crate::content::durable;
use crate::content::folder::manifest::Blob;
use crate::content::limits::{
    MIRROR_BYTES_MIN, REQUESTS_MAX, SHARE_PATIENCE, UNCACHED_BYTES_MIN, UNSYNCED_MAX,
};
use crate::content::store::shelves::Shelf;
use crate::content::store::{Store, unstored};
use crate::content::tree::{bytes_in, groups};

/// What is to become durable while it arrives.
#[derive(Clone, Debug)]
pub(super) enum Output {
    /// The store's copy.
    Store,
    /// A second copy of each large file in this directory. The store's copy is only a cache then.
    Mirror(PathBuf),
}

pub(super) struct Batch {
    store: Arc<Store>,
    shelf: Shelf,
    output: Output,
    items: Vec<Item>,
    pub(super) plan: Mutex<Plan>,
    /// The bytes that were missing at the start.
    pub(super) missing_bytes: u64,
    tally: Arc<Mutex<Tally>>,
    /// The large files that have been written since the last sync.
    unsynced: Mutex<Vec<Arc<Target>>>,
}

struct Item {
    blob: Blob,
    /// The number of its first group in the row.
    start: u64,
    /// Whether nothing of it had arrived before.
    is_fresh: bool,
    state: Mutex<ItemState>,
}

#[derive(Default)]
struct ItemState {
    missing_groups: u64,
    target: Option<Arc<Target>>,
    is_stored: bool,
}

/// Groups of one item.
pub(super) struct Want {
    index: usize,
    pub(super) blob: Blob,
    pub(super) groups: Ranges,
}

impl Batch {
    /// Finds out what earlier attempts have left.
    pub(super) fn new(
        store: Arc<Store>,
        (shelf, output): (Shelf, Output),
        blobs: Vec<Blob>,
        tally: Arc<Mutex<Tally>>,
    ) -> Result<Self, ApiError> {
        let mut items = Vec::new();
        let mut row = Ranges::new();
        let mut start = 0;
        let mut missing_bytes = 0;
        for blob in blobs {
            let is_fresh = store.allocated(shelf, blob.cid) == 0;
            let missing = if is_fresh {
                vec![(0, groups(blob.size))]
            } else {
                store.partial(shelf, blob)?.missing().map_err(|e| unstored(&e))?
            };

            // What an earlier attempt has left counts as progress, but is not credited to any
            // holder.
            let lacking = bytes_in(&missing, blob.size);
            missing_bytes += lacking;
            tally.lock().skip(blob.size - lacking);

            row.extend(missing.iter().map(|(from, to)| (start + from, start + to)));
            let missing_groups = missing.iter().map(|(from, to)| to - from).sum();
            let state = Mutex::new(ItemState { missing_groups, ..ItemState::default() });
            items.push(Item { blob, start, is_fresh, state });
            start += groups(blob.size);
        }

        merge(&mut row);
        let plan = Mutex::new(Plan::new(row));
        Ok(Self {
            store,
            shelf,
            output,
            items,
            plan,
            missing_bytes,
            tally,
            unsynced: Mutex::default(),
        })
    }

    /// Returns the last item, which a holder that has the others is sure to have been given too.
    pub(super) fn sample(&self) -> Blob {
        self.items.last().expect("a batch that is asked for has items").blob
    }

    /// Turns ranges of the row into at most [`REQUESTS_MAX`] requests.
    pub(super) fn wants(&self, ranges: &[(u64, u64)]) -> Vec<Want> {
        let mut wants: Vec<Want> = Vec::new();
        for (index, range) in ranges.iter().flat_map(|range| self.split(*range)) {
            let is_full = wants.len() == REQUESTS_MAX;
            match wants.last_mut().filter(|want| want.index == index) {
                Some(want) => want.groups.push(range),
                None if is_full => break,
                None => {
                    wants.push(Want { index, blob: self.items[index].blob, groups: vec![range] })
                }
            }
        }
        wants
    }

    /// Lists the items that a range of the row covers, each with its own groups.
    fn split(&self, (from, to): (u64, u64)) -> impl Iterator<Item = (usize, (u64, u64))> {
        let first = self.items.partition_point(|item| item.start <= from) - 1;
        let covered =
            self.items.iter().enumerate().skip(first).take_while(move |(_, it)| it.start < to);
        covered.map(move |(index, item)| {
            let end = (to - item.start).min(groups(item.blob.size));
            (index, (from.saturating_sub(item.start), end))
        })
    }

    /// Stores the last group of the only item, which has proven its size.
    pub(super) fn store_proof(
        &self,
        peer: NodeId,
        proof: &[BaoContentItem],
    ) -> Result<(), ApiError> {
        let Some(target) = self.open(0)? else { return Ok(()) };
        let mut sink = Sink::new(target);
        let written = proof.iter().try_for_each(|item| sink.add(item).map(drop));
        written.and_then(|()| sink.flush()).map_err(|e| unstored(&e))?;
        let stored = self.plan.lock().strike_from(groups(self.items[0].blob.size) - 1);
        self.credit(peer, &stored)
    }

    /// Stores a holder's answers until they end, or until other holders have taken the rest over.
    /// What has arrived counts even if it then fails.
    pub(super) fn store_answers(
        &self,
        answers: &mut Answers,
        peer: NodeId,
        share: u64,
        wants: &[Want],
    ) -> Result<(), FetchError> {
        let fatal = |error: io::Error| FetchError::Fatal(unstored(&error));
        let end_of =
            |want: &Want| self.items[want.index].start + want.groups.last().map_or(0, |it| it.1);
        let last = wants.last().map(end_of);

        for want in wants {
            if answers.size()? != want.blob.size {
                return Err(FetchError::Invalid("reported inconsistent sizes".into()));
            }

            // If the item is complete already, other holders have overtaken this one.
            let Some(target) = self.open(want.index).map_err(FetchError::Fatal)? else {
                return Ok(());
            };

            let mut sink = Sink::new(target.clone());
            let mut flushed = clock::since_boot();
            let keep = |item: Option<BaoContentItem>| {
                if let Some(item) = &item
                    && !sink.add(item).map_err(fatal)?
                    // The others may be waiting for a slow holder's last group.
                    && clock::since_boot().since(flushed) < SHARE_PATIENCE
                {
                    return Ok(true);
                }

                // The plan moves on only by what has been flushed.
                flushed = clock::since_boot();
                let end = self.items[want.index].start + sink.flush().map_err(fatal)?;
                self.note_written(&target, want.blob);

                // A share also closes at its own last group, and then the end of the answer is
                // still checked.
                let mut plan = self.plan.lock();
                let stored = plan.advance(share, end);
                let is_taken_over = !plan.is_open(share) && Some(end) != last;
                drop(plan);
                self.credit(peer, &stored).map_err(FetchError::Fatal)?;
                Ok(!is_taken_over)
            };
            if !answers.groups(want.blob, &want.groups, keep)? {
                return Ok(());
            }
        }

        answers.end()
    }

    /// Opens an item for writing, unless it is complete.
    fn open(&self, index: usize) -> Result<Option<Arc<Target>>, ApiError> {
        let item = &self.items[index];
        let mut state = item.state.lock();
        if state.target.is_none() && !state.is_stored {
            let tree = self.store.partial(self.shelf, item.blob)?;
            let mirror = match &self.output {
                Output::Mirror(dir) if item.is_fresh && item.blob.size >= MIRROR_BYTES_MIN => {
                    // Without room, the error comes when the destination is written, and names it.
                    let has_room = disk::check_space(dir, item.blob.size).is_ok();
                    has_room
                        .then(|| File::create_new(dir.join(item.blob.cid.to_string())).ok())
                        .flatten()
                }
                _ => None,
            };
            if let Some(mirror) = &mirror {
                mirror.set_len(item.blob.size).map_err(|e| unstored(&e))?;
            }
            state.target = Some(Arc::new(Target { tree, mirror }));
        }
        Ok(state.target.clone())
    }

    fn credit(&self, peer: NodeId, stored: &[(u64, u64)]) -> Result<(), ApiError> {
        for (index, range) in stored.iter().flat_map(|range| self.split(*range)) {
            let item = &self.items[index];
            self.tally.lock().credit(peer, bytes_in(&[range], item.blob.size));
            let mut state = item.state.lock();
            state.missing_groups -= range.1 - range.0;
            // The last item waits for the end of its answer, which may yet turn out to be invalid.
            if state.missing_groups == 0 && index + 1 < self.items.len() {
                self.commit(item, &mut state)?;
            }
        }
        Ok(())
    }

    fn commit(&self, item: &Item, state: &mut ItemState) -> Result<(), ApiError> {
        if let Some(target) = state.target.take() {
            self.store.commit(self.shelf, item.blob.cid, &target.tree).map_err(|e| unstored(&e))?;
        }
        state.is_stored = true;
        Ok(())
    }

    /// Moves the items that are left to their final names, once the plan is complete.
    pub(super) fn finish(&self) -> Result<(), ApiError> {
        for (index, item) in self.items.iter().enumerate() {
            self.open(index)?;
            self.commit(item, &mut item.state.lock())?;
        }
        Ok(())
    }

    fn note_written(&self, target: &Arc<Target>, blob: Blob) {
        let mut unsynced = self.unsynced.lock();
        let is_listed = unsynced.iter().any(|other| Arc::ptr_eq(other, target));
        if blob.size >= MIRROR_BYTES_MIN && !is_listed && unsynced.len() < UNSYNCED_MAX {
            unsynced.push(target.clone());
        }
    }

    /// Has the disk write what has arrived, so that little is left to write at the end.
    pub(super) fn sync(&self) -> io::Result<()> {
        let written = std::mem::take(&mut *self.unsynced.lock());
        for target in written {
            match (&self.output, &target.mirror) {
                (Output::Store, _) => target.tree.data.sync_data()?,
                (Output::Mirror(_), Some(mirror)) => {
                    mirror.sync_data()?;
                    // The store's copy is in memory already, and a second would displace as much.
                    if self.missing_bytes >= UNCACHED_BYTES_MIN {
                        durable::uncache(mirror);
                    }
                }
                (Output::Mirror(_), None) => {}
            }
        }
        Ok(())
    }
}
