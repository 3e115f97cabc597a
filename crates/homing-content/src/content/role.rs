//! The state that a node's transfers share, and the operations on its store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_api::content::{ContentList, PublishContent};
use homing_api::{ApiError, Code, Schema, words};
use homing_control::agent::blocking;
use homing_core::io::Holding;
use homing_streams::dialer::Dialer;
use homing_types::{ContentId, Mono, NodeId, Service};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, Semaphore};
use tracing::warn;

use super::audiences::Audiences;
use super::counts::Counts;
use super::crowd::Crowds;
use super::download::{Download, FetchSpec};
use super::folder::manifest::Manifest;
use super::folder::{Review, check_volumes};
use super::keepers::state::{Copies, Duties, Recovery, Refusals, Versions};
use super::limits;
use super::meter::Meter;
use super::store::import::{Added, Draft, Selection};
use super::store::shelves::Shelf;
use super::store::versions::{Group, Label};
use super::store::{Condition, Store};

/// The settings that concern content.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The quota of the store.
    pub max_bytes: u64,
    /// Whether peers can fetch what is stored.
    pub serves: bool,
    /// Whether peers can make this agent a keeper.
    pub keeps_for_others: bool,
    /// Whether the key was made in this home, so that no earlier host has published with it.
    pub is_first_home: bool,
    /// Whether an earlier key was stolen. Relays have then dropped what that key published.
    pub had_theft: bool,
}

/// A node's content store and active transfers.
pub struct Content {
    pub(super) me: NodeId,
    pub(super) home: PathBuf,
    pub(super) opened: Mono,
    pub(super) dialer: Dialer,
    pub(super) settings: Settings,
    pub(super) store: Arc<Store>,
    pub(super) downloads: Mutex<BTreeMap<ContentId, Arc<Download>>>,
    pub(super) fetching: Semaphore,
    pub(super) damaged: Mutex<BTreeSet<ContentId>>,
    /// Signals each turn of the upkeep, so that other work needs no timer of its own.
    pub(super) tended: Notify,
    /// Starts a repair.
    pub(super) damage_found: Notify,
    pub(super) serving: Semaphore,
    pub(super) crowds: Crowds,
    pub(super) copies: Copies,
    pub(super) audiences: Audiences,
    /// Set once what 0.3.0 has stored has been given its origins.
    pub(super) has_origins: OnceCell<()>,
    pub(super) duties: Duties,
    pub(super) refusals: Mutex<Refusals>,
    pub(super) recovery: Mutex<Recovery>,
    pub(super) versions: Arc<Mutex<Versions>>,
    /// Wakes the upkeep after the store or a reference has changed.
    pub(super) changed: Notify,
    /// The keys that the core was last given. Each command makes all its parts work.
    pub(super) announced: tokio::sync::Mutex<Option<BTreeSet<Holding>>>,
    /// The transfer totals that the metrics report.
    pub counts: Counts,
}

impl Content {
    /// Opens the content store of the agent `me` in its home.
    pub fn open(home: &Path, me: NodeId, settings: Settings, dialer: Dialer) -> Arc<Self> {
        let store = Store::open(home, settings.max_bytes);
        Arc::new(Self {
            me,
            home: home.to_owned(),
            opened: dialer.agent.clock.mono(),
            dialer,
            settings,
            store: Arc::new(store),
            downloads: Mutex::default(),
            fetching: Semaphore::new(limits::FETCHED_MAX),
            damaged: Mutex::default(),
            tended: Notify::new(),
            damage_found: Notify::new(),
            serving: Semaphore::new(limits::SERVED_MAX),
            crowds: Crowds::default(),
            copies: Copies::default(),
            audiences: Audiences::default(),
            has_origins: OnceCell::new(),
            duties: Duties::default(),
            refusals: Mutex::default(),
            recovery: Mutex::default(),
            versions: Arc::new(Mutex::new(Versions::new(home))),
            changed: Notify::new(),
            announced: tokio::sync::Mutex::default(),
            counts: Counts::default(),
        })
    }

    /// Returns the numbers of active uploads and downloads.
    pub fn active(&self) -> (usize, usize) {
        let serving = limits::SERVED_MAX - self.serving.available_permits();
        (serving, limits::FETCHED_MAX - self.fetching.available_permits())
    }

    /// Stores a copy of a file or folder for good.
    pub async fn keep_content(
        self: &Arc<Self>,
        what: Selection,
    ) -> Result<(Added, Review), ApiError> {
        let draft = self.import(what, false, &Arc::default()).await?;
        let review = draft.review.clone();
        Ok((self.settle(draft).await?, review))
    }

    /// Fails if a volume in the request's folder is no longer mounted.
    pub async fn check_volumes(&self, request: PublishContent) -> Result<(), ApiError> {
        self.with_store(move |store| check_volumes(&store.shelves, &request)).await
    }

    /// Stores a copy that may become a version of a reference. It stops when the meter is dropped.
    pub async fn draft_version(
        self: &Arc<Self>,
        what: Selection,
        meter: &Arc<Meter>,
    ) -> Result<Draft, ApiError> {
        self.import(what, true, meter).await
    }

    /// Makes a draft a version of one of this agent's references, which is about to be signed.
    pub async fn enter_version(&self, name: &str, draft: &Draft) -> Result<(), ApiError> {
        let (label, cid) = (Label::Own(name.to_owned()), draft.added.cid);
        self.with_store(move |store| store.edit_book(|book| book.complete(&label, cid))).await
    }

    /// Lets a draft that nobody has refused displace earlier versions, if it needs their room.
    pub async fn settle(&self, draft: Draft) -> Result<Added, ApiError> {
        self.with_store(move |store| Ok(draft.settle(store))).await
    }

    async fn import(
        self: &Arc<Self>,
        what: Selection,
        is_version: bool,
        meter: &Arc<Meter>,
    ) -> Result<Draft, ApiError> {
        let meter = Arc::downgrade(meter);
        let draft = self.with_store(move |store| {
            store.add(&what, is_version, &meter).inspect_err(|_| drop(store.tidy()))
        });
        let draft = draft.await?;
        self.note_damage(draft.added.cid, false);
        self.announce_version(None).await;
        Ok(draft)
    }

    /// Returns whether stored content is a folder.
    pub async fn is_folder(self: &Arc<Self>, cid: ContentId) -> bool {
        let load = move |store: &Arc<Store>| {
            Ok(matches!(Manifest::load(&store.shelves, cid), Ok(Some(_))))
        };
        self.with_store(load).await.unwrap_or(false)
    }

    /// Returns whether a file, or a folder with all its contents, is stored.
    pub async fn has_all(&self, cid: ContentId) -> bool {
        self.with_store(move |store| Ok(store.has_all(cid))).await.unwrap_or(false)
    }

    /// Lists the stored versions of a fetch's reference or, without one, of one that has its CID.
    pub fn versions_before(&self, wanted: &FetchSpec) -> Vec<ContentId> {
        self.store.read_book(|book| {
            let entry = match &wanted.label {
                Some(label) => book.get(label),
                None => book.entries(Group::Needing(wanted.cid)).last(),
            };
            entry.map_or_default(|it| it.versions.clone())
        })
    }

    /// Returns where the store keeps `cid`, whether or not the file exists.
    pub fn content_path(&self, cid: ContentId) -> PathBuf {
        self.store.shelves.path(Shelf::Top, cid)
    }

    /// Lists the stored content, with the space that it uses and may use.
    pub async fn kept_content(self: &Arc<Self>) -> Result<ContentList, ApiError> {
        self.with_store(|store| {
            // A full disk must not keep its user from seeing what fills it.
            let _ = store.collect();
            let items = store.list();
            let used_bytes = store.recount();
            Ok(ContentList { schema: Schema::new(), items, used_bytes, max_bytes: store.max_bytes })
        })
        .await
    }

    /// Removes content and returns whether it was stored.
    pub async fn drop_content(self: &Arc<Self>, cid: ContentId) -> Result<bool, ApiError> {
        let download = self.download(cid);
        let _gate = download.gate.try_lock().map_err(|_| {
            ApiError::new(Code::AlreadyExists, "this content is being downloaded")
                .hint("stop the download first")
        })?;
        let removed = self.with_store(move |store| store.remove(cid)).await?;
        if removed {
            self.on_space_freed();
        }
        self.note_damage(cid, false);
        self.announce().await;
        Ok(removed)
    }

    /// Runs the upkeep now, because a reference has been added.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    pub(super) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Store>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let store = self.store.clone();
        blocking(move || work(&store)).await?
    }

    pub(super) fn mono(&self) -> Mono {
        self.dialer.agent.clock.mono()
    }

    /// Stops serving content that has failed a check, unless the store can mend it alone.
    pub(super) fn on_damaged(&self, cid: ContentId) {
        let roots = self.store.roots_of(cid);
        match self.store.reread(cid) {
            Ok(Condition::Intact { .. } | Condition::Absent) => return,
            Ok(Condition::Damaged) => {}
            Err(error) => warn!(%cid, %error, "damaged content could not be set aside"),
        }
        self.report_damage(cid, roots);
    }

    /// Reports corrupt content with each file or folder that it belongs to.
    pub(super) fn report_damage(&self, cid: ContentId, roots: Vec<ContentId>) {
        warn!(%cid, "stored content is corrupt and no longer served");
        for root in roots {
            self.note_damage(root, true);
        }
        self.changed.notify_one();
    }

    pub(super) fn note_damage(&self, cid: ContentId, is_damaged: bool) {
        let mut damaged = self.damaged.lock();
        if !is_damaged {
            damaged.remove(&cid);
        } else if damaged.insert(cid) {
            self.damage_found.notify_one();
        }
        let text = || {
            words::abridged(damaged.iter().map(ContentId::to_string), limits::SHOWN_MAX).join(", ")
        };
        self.dialer.health.set("content_damaged", !damaged.is_empty(), text);
    }
}

pub(super) fn service() -> Service {
    Service::CONTENT.parse().expect("a built-in service has a valid name")
}
