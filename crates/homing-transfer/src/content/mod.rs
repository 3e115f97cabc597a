//! Content-addressed files, exchanged with trusted peers.
//!
//! ```text
//! publish ──copy, hash──► content/CID + CID.tree ──service "content"──► groups with proofs
//! fetch   ◄──rename── .partial/CID ◄──verify each 16 KiB, write──┘   from up to four holders at once
//! ```
//! A CID is the file's BLAKE3 hash. Every 16 KiB group is verified before it is written or sent, so
//! a failing holder can be replaced without losing progress. See `spec/16-content.md` and decision
//! 010.

mod counts;
mod fetch;
mod limits;
mod pipe;
mod plan;
mod receive;
mod serve;
mod sink;
mod store;
pub mod tree;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use homing_api::content::ContentList;
use homing_api::{ApiError, Code, HomeFlag, Schema};
use homing_base::ContentId;
use homing_streams::dialer::Dialer;
use homing_system::task::blocking;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::warn;

use self::fetch::Download;

pub use self::fetch::FetchSpec;

/// A node's content store and active transfers.
pub struct Content {
    dialer: Dialer,
    store: store::Store,
    downloads: Mutex<BTreeMap<ContentId, Arc<Download>>>,
    fetching: Semaphore,
    damaged: Mutex<BTreeSet<ContentId>>,
    serving: Arc<Semaphore>,
    /// The transfer totals that the metrics report.
    pub counts: counts::Counts,
}

impl Content {
    /// Opens the content store of a home with a quota of `max_bytes`.
    pub fn open(home: &Path, max_bytes: u64, dialer: Dialer) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            store: store::Store::open(home, max_bytes),
            downloads: Mutex::default(),
            fetching: Semaphore::new(limits::FETCHED_MAX),
            damaged: Mutex::default(),
            serving: Arc::new(Semaphore::new(limits::SERVED_MAX)),
            counts: counts::Counts::default(),
        })
    }

    /// Returns the numbers of active uploads and downloads.
    pub fn active(&self) -> (usize, usize) {
        let serving = limits::SERVED_MAX - self.serving.available_permits();
        (serving, limits::FETCHED_MAX - self.fetching.available_permits())
    }

    /// Stores a copy of a file and returns its CID, its size and whether it is new. Stops if
    /// dropped.
    pub async fn keep_content(
        self: &Arc<Self>,
        path: String,
    ) -> Result<(ContentId, u64, bool), ApiError> {
        let wanted = Arc::new(());
        let (still, content) = (Arc::downgrade(&wanted), self.clone());
        let add = HomeFlag::current().scope_blocking(move || content.store.add(&path, &still));
        let added = tokio::task::spawn_blocking(add).await;
        drop(wanted);
        let added = added.map_err(|e| read_error(&e))??;
        self.note_damage(added.0, false);
        Ok(added)
    }

    /// Returns where the store keeps `cid`, whether or not the file exists.
    pub fn content_path(&self, cid: ContentId) -> std::path::PathBuf {
        self.store.path(cid)
    }

    /// Lists the stored content, with the space that it uses and may use.
    pub async fn kept_content(self: &Arc<Self>) -> Result<ContentList, ApiError> {
        let content = self.clone();
        let listed = blocking(move || Ok((content.store.list()?, content.store.used_bytes())));
        let (items, used_bytes) = listed.await.map_err(|e| read_error(&e))?;
        let max_bytes = self.store.max_bytes;
        Ok(ContentList { schema: Schema::new(), items, used_bytes, max_bytes })
    }

    /// Removes content and returns whether it was stored.
    pub async fn drop_content(self: &Arc<Self>, cid: ContentId) -> Result<bool, ApiError> {
        let download = self.download(cid);
        let _gate = download.gate.try_lock().map_err(|_| {
            ApiError::new(Code::AlreadyExists, "this content is being downloaded")
                .hint("stop the download first")
        })?;
        let content = self.clone();
        let removed =
            blocking(move || content.store.remove(cid)).await.map_err(|e| read_error(&e))?;
        self.note_damage(cid, false);
        Ok(removed)
    }

    fn note_damage(&self, cid: ContentId, is_damaged: bool) {
        let mut damaged = self.damaged.lock();
        match is_damaged {
            true => damaged.insert(cid),
            false => damaged.remove(&cid),
        };
        let text = || damaged.iter().map(ContentId::to_string).collect::<Vec<_>>().join(", ");
        self.dialer.health.set("content_damaged", !damaged.is_empty(), text);
    }
}

/// Stops serving corrupt content and raises a health condition.
async fn on_damaged(role: &Arc<Content>, cid: ContentId) {
    warn!(%cid, "stored content is corrupt and no longer served");
    role.note_damage(cid, true);
    let content = role.clone();
    if let Err(error) = blocking(move || content.store.demote(cid)).await {
        warn!(%cid, %error, "damaged content could not be set aside");
    }
}

fn read_error(error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, "the content cannot be read").why(error.to_string())
}
