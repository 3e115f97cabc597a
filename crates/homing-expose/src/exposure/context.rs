//! The state shared by the handlers of an exposed service and of one of its streams.

use std::fmt;
use std::sync::{Arc, OnceLock};

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_control::decisions::Caller;
use homing_gateway::client::Client;
use homing_streams::calls::CallSource;
use homing_streams::streams::Streams;
use homing_transport::reset::ResetCause;
use homing_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::admission::Applicant;
use super::bridge::Bridge;
use super::file::Entry;
use super::headers::Identity;
use super::places::Place;
use super::proxy::{Proxy, ShutdownSignal};
use super::withheld::Folder;

/// The backend of a service.
pub(super) enum Content {
    Proxy(Box<Proxy>),
    Directory(Arc<Folder>),
    Command(Box<Bridge>),
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Content::Proxy(_) => "Proxy",
            Content::Directory(_) => "Directory",
            Content::Command(_) => "Command",
        })
    }
}

/// The context of one incoming stream, held while it is served.
pub(super) struct StreamContext {
    pub(super) host: Arc<Host>,
    pub(super) peer: NodeId,
    pub(super) applicant: Applicant,
    pub(super) ended: ShutdownSignal,
    pub(super) id: u64,
    pub(super) calls: Arc<CallSource>,
    /// The stream's place among those that the service serves at once.
    pub(super) place: Place,
    /// The connection to the target for this stream's gRPC calls. On a common one, the uploads of
    /// one channel could use up the server's window, or its limit of calls, for all.
    pub(super) grpc: OnceLock<Client>,
    /// The caller as it was at the latest request, and the headers that say so.
    pub(super) identity: Mutex<Option<(Arc<Caller>, Arc<Identity>)>>,
}

impl StreamContext {
    /// Resolves when trust ends or the service is removed.
    pub(super) fn ended(&self) -> ShutdownSignal {
        self.ended.clone()
    }

    /// Resolves when the service asks its connections to end after their running requests.
    pub(super) async fn draining(&self) {
        let is_draining = self.host.phase.clone().wait_for(|p| *p == Phase::Draining).await.is_ok();
        if !is_draining {
            std::future::pending().await
        }
    }

    /// Returns whether a new connection might take the caller to another replica.
    pub(super) fn may_call_by_tag(&self) -> bool {
        let (_, memberships) = &*self.calls.caller();
        !memberships.is_empty()
    }

    /// Describes the caller as it is now. Its stream can outlast a name or a tag.
    pub(super) fn identity(&self) -> Arc<Identity> {
        let caller = self.calls.caller();
        let mut known = self.identity.lock();
        known.take_if(|(described, _)| !Arc::ptr_eq(described, &caller));
        let (_, identity) = known.get_or_insert_with(|| {
            let (summary, memberships) = &*caller;
            let identity = Identity::new(summary, &self.host.entry.name, memberships.first());
            (caller, Arc::new(identity))
        });
        identity.clone()
    }

    /// Aborts the stream.
    pub(super) fn cut(&self, why: ApiError) {
        self.host.streams.cut(self.id, ResetCause::Aborted, why);
    }
}

impl Drop for StreamContext {
    fn drop(&mut self) {
        self.host.open.lock().remove(&self.id);
    }
}

/// Where a service is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Serving,
    /// It takes no new streams or requests, and running ones may finish.
    Draining,
    Stopped,
}

/// The state shared by all streams of a service.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) agent: AgentHandle,
    pub(super) streams: Arc<Streams>,
    pub(super) entry: Entry,
    pub(super) content: Content,
    pub(super) tools: Arc<super::tools::ServiceState>,
    /// The IDs of the open streams.
    pub(super) open: Arc<Mutex<std::collections::BTreeSet<u64>>>,
    pub(super) phase: watch::Receiver<Phase>,
}
