//! Downloads a file or folder in up to three steps: the content that its CID names, and for a folder
//! the parts of its manifest and then its files. Each step gets only what the store lacks.
//!
//! Only verified data is written, so any holder can continue where another stopped.

mod appended;
mod batch;
mod failure;
mod holders;
mod origin;
mod plan;
mod receive;
mod sink;
mod sources;

use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_control::agent::blocking;
use homing_streams::streams::Stream;
use homing_types::ContentId;
use parking_lot::Mutex;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::time::timeout;

use self::appended::Grown;
use self::batch::{Batch, Output};
use self::holders::Holders;
use super::download::{Download, FetchSpec, FetchSummary, Progress, Purpose, Tally};
use super::folder::Destination;
use super::folder::manifest::{Blob, Manifest};
use super::limits::{MANIFEST_BYTES_MAX, SYNC_BYTES, SYNC_PAUSE};
use super::role::Content;
use super::store::quota::Loan;
use super::store::shelves::Shelf;
use super::store::{Condition, Lease, Store, unreadable, unstored};

/// A download in progress.
struct Fetch<'a> {
    role: &'a Arc<Content>,
    wanted: &'a FetchSpec,
    holders: Holders<'a>,
    tally: Arc<Mutex<Tally>>,
    lease: Arc<Lease>,
    loan: Arc<Loan>,
    /// Whether no further step can turn out to be too large. Until then, room is only borrowed.
    is_last_step: bool,
    /// Taken once anything is missing.
    permit: Option<SemaphorePermit<'a>>,
    /// Whether a folder's files are read even if they look as they did when they were last verified.
    rereads: bool,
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
        self.presume_origins().await;

        // Downloads of the same content write to the same partial files, so they take turns.
        let download = self.download(wanted.cid);
        let _gate = download.gate.lock().await;
        *download.progress.lock() = Progress::default();
        let tally = Tally { download: download.clone(), done: FetchSummary::default() };
        let tally = Arc::new(Mutex::new(tally));

        let holders = Holders::new(self, wanted, tally.clone(), lent);
        let lease = self.store.lease();
        // What goes to a destination is verified on its way there.
        let rereads = wanted.purpose == Purpose::Use && wanted.folder_to.is_none();
        let mut fetch = Fetch {
            role: self,
            wanted,
            holders,
            tally,
            lease,
            loan: Arc::new(self.store.loan()),
            is_last_step: false,
            permit: None,
            rereads,
        };
        let outcome = fetch.run().await;

        // Only a fetch that lacked something has taken a permit, and only that is a download.
        let done = fetch.tally.lock().done.clone();
        if fetch.permit.is_some() {
            self.counts.fetched_bytes.add(done.fetched);
            self.counts.blamed.add(done.blamed.len() as u64);
            if outcome.is_ok() { &self.counts.fetched } else { &self.counts.failed }.add(1);
        }

        // The lease ends first, or the upkeep would find this content still protected.
        drop(fetch);
        self.changed.notify_one();
        outcome.map(|()| done)
    }
}

impl<'a> Fetch<'a> {
    async fn run(&mut self) -> Result<(), ApiError> {
        let destination = self.obtain().await?;
        let mut written = self.write(destination).await;
        if written.as_ref().is_err_and(|error| error.code == Code::ContentInvalid) {
            self.rereads = true;
            let destination = self.obtain().await?;
            written = self.write(destination).await;
        }
        self.tally.lock().done.notes = written?;
        Ok(())
    }

    /// Gets what the store lacks, and returns the destination that is waiting for it.
    async fn obtain(&mut self) -> Result<Option<Destination>, ApiError> {
        let cid = self.wanted.cid;
        self.fetch_top().await?;

        let load = move |store: &Arc<Store>| {
            Manifest::load(&store.shelves, cid).map_err(|e| unreadable(&e))
        };
        let destination = match self.role.with_store(load).await? {
            Some(manifest) => self.fetch_folder(manifest).await?,
            None => None,
        };

        // The store's copy must be durable before the book calls it complete, unless it is only a
        // cache for the destination.
        let label = self.wanted.label.clone();
        let (source, me) = (self.find_source().await?, self.role.me);
        let is_cache = destination.is_some();
        let loan = self.loan.clone();
        self.role
            .with_store(move |store| {
                if !is_cache {
                    store.flush_all(cid).map_err(|e| unstored(&e))?;
                }
                store.repay(&loan);
                store.edit_book(|book| {
                    if let Some(source) = source {
                        book.add_source(cid, source, me);
                    }
                    if let Some(label) = label {
                        book.complete(&label, cid);
                    }
                })
            })
            .await?;

        self.role.note_damage(cid, false);
        // Waiting readers can start while the destination is written.
        self.role.changed.notify_one();
        Ok(destination)
    }

    async fn write(&self, destination: Option<Destination>) -> Result<Vec<String>, ApiError> {
        let Some(destination) = destination else { return Ok(Vec::new()) };
        let cid = self.wanted.cid;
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

        // The lease comes before the look, so that what is found intact is not removed meanwhile.
        self.role.store.protect(&self.lease, [cid]);
        let condition = self.conditions(vec![cid], self.wanted.purpose == Purpose::Use).await?[0];
        let (size, proof) = if let Condition::Intact { size } = condition {
            (size, None)
        } else {
            self.take_permit().await;
            let (size, peer, items) = self.holders.prove_size().await?;
            (size, Some((peer, items)))
        };

        self.check_size(size)?;
        self.tally.lock().done.size = size;
        if self.wanted.purpose != Purpose::Repair {
            let label = self.wanted.label.clone();
            self.role.with_store(move |store| store.expect(label.as_ref(), cid)).await?;
        }

        let Some((peer, items)) = proof else {
            return self.role.with_store(move |it| it.promote(cid).map_err(|e| unstored(&e))).await;
        };

        self.note_audience().await?;
        self.tally.lock().begin(size);
        self.is_last_step = size > MANIFEST_BYTES_MAX;
        let place = (Shelf::Top, Output::Store);
        let batch = self.open_batch(place, cid.fmt_short(), vec![Blob { cid, size }]).await?;
        let batch = blocking(move || batch.store_proof(peer, &items).map(|()| batch)).await??;
        self.download(batch).await
    }

    async fn fetch_folder(&mut self, manifest: Manifest) -> Result<Option<Destination>, ApiError> {
        self.check_size(manifest.size)?;
        self.tally.lock().begin(manifest.size);
        self.tally.lock().done.files = Some(manifest.files);
        let destination = match self.wanted.folder_to.clone() {
            Some((path, overwrite)) => {
                let destination = blocking(move || Destination::open(&path, overwrite)).await??;
                Some(destination.following(&self.wanted.lineage))
            }
            None => None,
        };
        let output = destination.as_ref().map_or(Output::Store, |it| Output::Mirror(it.mirror()));
        let parts = manifest.parts.len();
        // A part is not a file of the folder, so it is never mirrored.
        self.fetch_inner(manifest.parts, Output::Store, self.wanted.purpose == Purpose::Use)
            .await?;
        let cid = self.wanted.cid;
        let list = move |store: &Arc<Store>| store.contents(cid).map_err(|e| unreadable(&e));
        let files = self.role.with_store(list).await?[parts..].to_vec();
        self.is_last_step = true;
        self.fetch_inner(files, output, self.rereads).await?;
        Ok(destination)
    }

    async fn fetch_inner(
        &mut self,
        mut blobs: Vec<Blob>,
        output: Output,
        rereads: bool,
    ) -> Result<(), ApiError> {
        self.role.store.protect(&self.lease, blobs.iter().map(|blob| blob.cid));
        let listed: u64 = blobs.iter().map(|blob| blob.size).sum();
        blobs.sort_unstable();
        blobs.dedup();
        if blobs.windows(2).any(|pair| pair[0].cid == pair[1].cid) {
            return Err(wrong_size());
        }
        let conditions = self.conditions(blobs.iter().map(|it| it.cid).collect(), rereads).await?;
        let mut missing = Vec::new();
        for (blob, condition) in blobs.into_iter().zip(conditions) {
            match condition {
                Condition::Intact { size } if size == blob.size => {}
                Condition::Intact { .. } => return Err(wrong_size()),
                Condition::Damaged | Condition::Absent => missing.push(blob),
            }
        }
        self.tally.lock().skip(listed - missing.iter().map(|blob| blob.size).sum::<u64>());
        if missing.is_empty() {
            return Ok(());
        }
        self.take_permit().await;
        let what = format!("the folder {}", self.wanted.cid.fmt_short());
        let batch = self.open_batch((Shelf::Inner, output), what, missing).await?;
        self.download(batch).await
    }

    /// Looks at stored copies, and reports any damage.
    async fn conditions(
        &self,
        content: Vec<ContentId>,
        rereads: bool,
    ) -> Result<Vec<Condition>, ApiError> {
        let look = move |store: &Arc<Store>| {
            let check =
                |cid| if rereads { store.reread(cid) } else { store.presumed_condition(cid) };
            content
                .into_iter()
                .map(check)
                .collect::<Result<Vec<_>, _>>()
                .map_err(|e| unreadable(&e))
        };
        let conditions = self.role.with_store(look).await?;
        if conditions.contains(&Condition::Damaged) {
            self.role.note_damage(self.wanted.cid, true);
        }
        Ok(conditions)
    }

    /// Makes room for missing content, and reuses what the previous version has of it.
    async fn open_batch(
        &self,
        (shelf, output): (Shelf, Output),
        what: String,
        blobs: Vec<Blob>,
    ) -> Result<Batch, ApiError> {
        let (root, label) = (self.wanted.cid, self.wanted.label.clone());
        let loan = (!self.is_last_step).then(|| self.loan.clone());
        let prepare = move |store: &Arc<Store>| {
            let more =
                blobs.iter().map(|it| it.size.saturating_sub(store.allocated(shelf, it.cid)));
            store.make_room(&what, more.sum(), loan.as_deref())?;
            let grown = label.map(|label| Grown::find(store, &label, root, &blobs));
            Ok((grown.unwrap_or_default(), blobs))
        };
        let (grown, blobs) = self.role.with_store(prepare).await?;
        for file in grown {
            let (.., proof) = self.holders.prove(file.blob.cid, Some(file.shared_group())).await?;
            self.role.with_store(move |store| file.seed(store, shelf, &proof)).await?;
        }
        let tally = self.tally.clone();
        self.role
            .with_store(move |store| Batch::new(store.clone(), (shelf, output), blobs, tally))
            .await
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
