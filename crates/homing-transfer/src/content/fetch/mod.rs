//! Downloads a file or folder in up to three steps: the content that its CID names, and for a folder
//! the parts of its manifest and then its files. Each step gets only what the store lacks.
//!
//! Only verified data is written, so any holder can continue where another stopped.

mod batch;
mod failure;
mod holders;
mod plan;
mod receive;
mod sink;
mod sources;

use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_base::ContentId;
use homing_control::agent::blocking;
use homing_streams::streams::Stream;
use parking_lot::Mutex;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::time::timeout;

use self::batch::{Batch, Output};
use self::holders::Holders;
use super::download::{Download, FetchSpec, FetchSummary, Progress, Tally};
use super::folder::Destination;
use super::folder::manifest::{Blob, Manifest};
use super::limits::{SYNC_BYTES, SYNC_PAUSE};
use super::role::Content;
use super::store::shelves::Shelf;
use super::store::{Condition, Lease, Store, unreadable, unstored};

/// A download in progress.
struct Fetch<'a> {
    role: &'a Arc<Content>,
    wanted: &'a FetchSpec,
    holders: Holders<'a>,
    tally: Arc<Mutex<Tally>>,
    lease: Arc<Lease>,
    /// Taken once anything is missing.
    permit: Option<SemaphorePermit<'a>>,
}

impl Content {
    pub(super) fn download(&self, cid: ContentId) -> Arc<Download> {
        let mut downloads = self.downloads.lock();
        downloads.retain(|_, download| Arc::strong_count(download) > 1);
        downloads.entry(cid).or_default().clone()
    }

    /// Returns how far the download of `cid` has come.
    pub fn fetch_progress(&self, cid: ContentId) -> Progress {
        *self.download(cid).progress.lock()
    }

    /// Downloads and verifies content. Dropping the future keeps the partial download.
    ///
    /// # Errors
    /// `not_found`, `content_invalid`, `limit_reached`, `disk_full`, or a connection error.
    pub async fn fetch_content(
        self: &Arc<Self>,
        wanted: &FetchSpec,
    ) -> Result<FetchSummary, ApiError> {
        self.fetch_over(wanted, None).await
    }

    /// Works like [`Self::fetch_content`]. If a holder has lent a stream, only that holder is asked.
    pub(super) async fn fetch_over(
        self: &Arc<Self>,
        wanted: &FetchSpec,
        lent: Option<&tokio::sync::Mutex<Stream>>,
    ) -> Result<FetchSummary, ApiError> {
        let download = self.download(wanted.cid);
        let _gate = download.gate.lock().await;
        *download.progress.lock() = Progress::default();
        let tally = Tally { download: download.clone(), done: FetchSummary::default() };
        let tally = Arc::new(Mutex::new(tally));
        let holders = Holders::new(self, wanted, tally.clone(), lent);
        let lease = self.store.lease();
        let mut fetch = Fetch { role: self, wanted, holders, tally, lease, permit: None };
        let outcome = fetch.run().await;
        let done = fetch.tally.lock().done.clone();
        if fetch.permit.is_some() {
            self.counts.fetched_bytes.add(done.fetched);
            self.counts.blamed.add(done.blamed.len() as u64);
            if outcome.is_ok() { &self.counts.fetched } else { &self.counts.failed }.add(1);
        }
        drop(fetch);
        self.changed.notify_one();
        outcome.map(|()| done)
    }
}

impl<'a> Fetch<'a> {
    async fn run(&mut self) -> Result<(), ApiError> {
        let cid = self.wanted.cid;
        self.fetch_top().await?;
        let load = move |store: &Arc<Store>| {
            Manifest::load(&store.shelves, cid).map_err(|e| unreadable(&e))
        };
        let destination = match self.role.with_store(load).await? {
            Some(manifest) => self.fetch_folder(manifest).await?,
            None => None,
        };
        let label = self.wanted.label.clone();
        let is_cache = destination.is_some();
        self.role
            .with_store(move |store| {
                if !is_cache {
                    store.flush_all(cid).map_err(|e| unstored(&e))?;
                }
                label.map_or(Ok(()), |label| store.edit_book(|book| book.complete(&label, cid)))
            })
            .await?;
        self.role.note_damage(cid, false);
        // Waiting readers can start while the destination is written.
        self.role.changed.notify_one();
        let Some(destination) = destination else { return Ok(()) };
        let lease = self.lease.clone();
        self.role
            .with_store(move |store| {
                let _lease = lease;
                destination.write(&store.shelves, cid)
            })
            .await
    }

    /// Gets the file or manifest that the CID names. Its last group comes first and proves its size.
    async fn fetch_top(&mut self) -> Result<(), ApiError> {
        let cid = self.wanted.cid;
        self.role.store.protect(&self.lease, [cid]);
        let check = move |store: &Arc<Store>| store.condition(cid).map_err(|e| unreadable(&e));
        let condition = self.role.with_store(check).await?;
        let (size, proof) = if let Condition::Intact { size } = condition {
            (size, None)
        } else {
            if condition == Condition::Damaged {
                self.role.note_damage(cid, true);
            }
            self.take_permit().await;
            let (size, peer, items) = self.holders.prove_size().await?;
            (size, Some((peer, items)))
        };
        self.check_size(size)?;
        self.tally.lock().done.size = size;
        if proof.is_some() {
            self.tally.lock().begin(size);
        }
        let label = self.wanted.label.clone();
        let tally = self.tally.clone();
        let batch = self.role.with_store(move |store| {
            store.expect(label.as_ref(), cid)?;
            let Some((peer, items)) = proof else {
                return store.promote(cid).map(|()| None).map_err(|e| unstored(&e));
            };
            let blobs = vec![Blob { cid, size }];
            let place = (Shelf::Top, Output::Store);
            let batch = Batch::new(store.clone(), place, &cid.fmt_short(), blobs, tally)?;
            batch.store_proof(peer, &items)?;
            Ok(Some(batch))
        });
        match batch.await? {
            Some(batch) => self.download(batch).await,
            None => Ok(()),
        }
    }

    async fn fetch_folder(&mut self, manifest: Manifest) -> Result<Option<Destination>, ApiError> {
        self.check_size(manifest.size)?;
        self.tally.lock().begin(manifest.size);
        self.tally.lock().done.files = Some(manifest.files);
        let destination = match self.wanted.folder_to.clone() {
            Some((path, is_forced)) => {
                Some(blocking(move || Destination::open(&path, is_forced)).await??)
            }
            None => None,
        };
        let output = destination.as_ref().map_or(Output::Store, |it| Output::Mirror(it.mirror()));
        let parts = manifest.parts.len();
        // A part is not a file of the folder, so it is never mirrored.
        self.fetch_inner(manifest.parts, Output::Store).await?;
        let cid = self.wanted.cid;
        let list = move |store: &Arc<Store>| store.contents(cid).map_err(|e| unreadable(&e));
        let files = self.role.with_store(list).await?[parts..].to_vec();
        self.fetch_inner(files, output).await?;
        Ok(destination)
    }

    async fn fetch_inner(&mut self, mut blobs: Vec<Blob>, output: Output) -> Result<(), ApiError> {
        self.role.store.protect(&self.lease, blobs.iter().map(|blob| blob.cid));
        let listed: u64 = blobs.iter().map(|blob| blob.size).sum();
        blobs.sort_unstable();
        blobs.dedup();
        if blobs.windows(2).any(|pair| pair[0].cid == pair[1].cid) {
            return Err(wrong_size());
        }
        let missing = self.role.with_store(move |store| {
            let mut missing = Vec::new();
            for blob in blobs {
                match store.condition(blob.cid).map_err(|e| unreadable(&e))? {
                    Condition::Intact { size } if size == blob.size => {}
                    Condition::Intact { .. } => return Err(wrong_size()),
                    Condition::Damaged | Condition::Absent => missing.push(blob),
                }
            }
            Ok(missing)
        });
        let missing = missing.await?;
        self.tally.lock().skip(listed - missing.iter().map(|blob| blob.size).sum::<u64>());
        if missing.is_empty() {
            return Ok(());
        }
        self.take_permit().await;
        let what = format!("the folder {}", self.wanted.cid.fmt_short());
        let tally = self.tally.clone();
        let open = move |store: &Arc<Store>| {
            Batch::new(store.clone(), (Shelf::Inner, output), &what, missing, tally)
        };
        let batch = self.role.with_store(open).await?;
        self.download(batch).await
    }

    async fn take_permit(&mut self) {
        if self.permit.is_none() {
            let role: &'a Content = self.role;
            self.permit = Some(role.fetching.acquire().await.expect("it is never closed"));
        }
    }

    async fn download(&self, batch: Batch) -> Result<(), ApiError> {
        let batch = Arc::new(batch);
        let is_over = Notify::new();
        let asking = async { self.holders.complete(&batch).await.map(|()| is_over.notify_one()) };
        // The kernel reports a failed write only once, so the last of these syncs is not abandoned.
        let syncing = async {
            let mut synced = 0;
            while timeout(SYNC_PAUSE, is_over.notified()).await.is_err() {
                let fetched = self.tally.lock().done.fetched;
                if fetched - synced >= SYNC_BYTES {
                    synced = fetched;
                    let batch = batch.clone();
                    blocking(move || batch.sync()).await?.map_err(|e| unstored(&e))?;
                }
            }
            Ok(())
        };
        tokio::try_join!(asking, syncing)?;
        blocking(move || batch.finish()).await?
    }

    fn check_size(&self, size: u64) -> Result<(), ApiError> {
        match self.wanted.size_max {
            Some(max) if size > max => {
                Err(ApiError::new(Code::LimitReached, format!("{} is too large", self.wanted.cid))
                    .why(format!("it is {size} bytes; the limit is {max}"))
                    .hint("raise --max-size"))
            }
            _ => Ok(()),
        }
    }
}

fn wrong_size() -> ApiError {
    ApiError::new(Code::ContentInvalid, "the folder's manifest is invalid")
        .why("it has the wrong size for a file")
}
