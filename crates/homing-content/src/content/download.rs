//! What a download asks for, and how far it has come.

use std::path::PathBuf;
use std::sync::Arc;

use homing_types::{ContentId, NodeId};
use parking_lot::Mutex;

use super::folder::Overwrite;
use super::store::versions::Label;

/// What to download, and where to look for it first.
#[derive(Clone, Debug)]
pub struct FetchSpec {
    /// The ID against which the downloaded bytes are verified.
    pub cid: ContentId,
    /// The peers that the user has named, which are tried first.
    pub from: Vec<String>,
    /// The owner of the reference that names the content, and whether it has just answered.
    pub publisher: Option<(NodeId, bool)>,
    /// The largest size to accept, in bytes.
    pub size_max: Option<u64>,
    /// The reference of which it is the latest version. Without one it is stored for good.
    pub label: Option<Label>,
    /// Where to write it if it is a folder, and what it may replace there.
    pub folder_to: Option<(PathBuf, Overwrite)>,
    /// The names of its reference and the CIDs of earlier versions, which it replaces there.
    pub lineage: Vec<String>,
    /// Why it is wanted.
    pub purpose: Purpose,
}

/// Why content is fetched, which decides whether a stored copy is read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Somebody will rely on the bytes, so every one is verified now.
    Use,
    /// An owner asks again for a version that this keeper has acknowledged, perhaps each minute.
    Recount,
    /// Damage has been set aside. The content keeps its place among the versions.
    Repair,
}

impl FetchSpec {
    /// Asks for content from any peer that has it.
    #[must_use]
    pub fn of(cid: ContentId) -> Self {
        Self {
            cid,
            from: Vec::new(),
            publisher: None,
            size_max: None,
            label: None,
            folder_to: None,
            lineage: Vec::new(),
            purpose: Purpose::Use,
        }
    }
}

/// How far a download has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of bytes obtained so far.
    pub received: u64,
    /// The total size, or 0 until it is verified.
    pub size: u64,
    /// A peer that is supplying the content, if any.
    pub from: Option<NodeId>,
}

/// The result of a successful download.
#[derive(Clone, Debug, Default)]
pub struct FetchSummary {
    /// The size of the file, or of all files in the folder, in bytes.
    pub size: u64,
    /// The number of files, if it is a folder.
    pub files: Option<u64>,
    /// Bytes that came from peers.
    pub fetched: u64,
    /// The peers that supplied data.
    pub from: Vec<NodeId>,
    /// The peers that sent invalid data.
    pub blamed: Vec<NodeId>,
    /// What became of the destination's other files.
    pub notes: Vec<String>,
}

/// State shared by concurrent requests for the same content.
#[derive(Debug, Default)]
pub(super) struct Download {
    pub(super) gate: tokio::sync::Mutex<()>,
    pub(super) progress: Mutex<Progress>,
}

/// What has arrived so far, which the verifying threads update.
pub(super) struct Tally {
    pub download: Arc<Download>,
    pub done: FetchSummary,
}

impl Tally {
    pub(super) fn begin(&mut self, size: u64) {
        self.done.size = size;
        let mut progress = self.download.progress.lock();
        progress.size = size;
        progress.received = 0;
    }

    /// Counts bytes that need not travel. A manifest adds a little to a folder's size.
    pub(super) fn skip(&mut self, bytes: u64) {
        let mut progress = self.download.progress.lock();
        progress.received = (progress.received + bytes).min(progress.size);
    }

    pub(super) fn credit(&mut self, peer: NodeId, bytes: u64) {
        self.skip(bytes);
        self.download.progress.lock().from = Some(peer);
        self.done.fetched += bytes;
        if !self.done.from.contains(&peer) {
            self.done.from.push(peer);
        }
    }
}
