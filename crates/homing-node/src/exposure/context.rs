//! The state shared by the handlers of an exposed service and of one of its streams.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use homing_api::exposures::{Mode, Target};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code};
use homing_base::NodeId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::connector::{TargetAddress, TargetConnection};
use super::file::Entry;
use super::first::First;
use super::headers::Identity;
use super::limits::{HEADER_TIMEOUT, IDLE_MAX, SILENCE, STREAMS_MAX, STREAMS_PER_PEER_MAX};
use super::opened::Opened;
use super::proxy::{Ended, Proxy};
use crate::handle::AgentHandle;
use crate::reset::ResetCause;
use crate::shares::{Share, Shares};
use crate::streams::{Listener, Stream, Streams};

/// The backend of a service.
pub(super) enum Content {
    Proxy(Box<Proxy>),
    Directory(PathBuf),
    Command { argv: Vec<String>, cwd: Option<PathBuf> },
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Content::Proxy(_) => "Proxy",
            Content::Directory(_) => "Directory",
            Content::Command { .. } => "Command",
        })
    }
}

/// A stream's permits under the per-service and per-peer limits.
pub(super) type Permits = (OwnedSemaphorePermit, Share);

/// The context of one incoming stream, held while it is served.
pub(super) struct Visit {
    pub(super) host: Arc<Host>,
    pub(super) peer: NodeId,
    pub(super) summary: PeerSummary,
    pub(super) identity: Identity,
    pub(super) ended: Ended,
    pub(super) id: u64,
    pub(super) _permit: Permits,
}

impl Visit {
    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Resolves when trust ends or the service is removed.
    pub(super) fn ended(&self) -> Ended {
        self.ended.clone()
    }

    /// Breaks the stream.
    pub(super) fn cut(&self, why: ApiError) {
        self.host.streams.cut(self.id, ResetCause::Aborted, why);
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.host.open.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}

/// The state shared by all streams of a service.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) agent: AgentHandle,
    pub(super) streams: Arc<Streams>,
    pub(super) entry: Entry,
    pub(super) content: Content,
    /// The IDs of the open streams.
    pub(super) open: Arc<Mutex<std::collections::BTreeSet<u64>>>,
}
