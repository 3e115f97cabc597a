//! What the rules for tools need to know about a request's caller and service.

use std::fmt;
use std::sync::Arc;

use homing_base::NodeId;
use homing_streams::calls::CallSource;
use tokio::sync::Semaphore;

use super::feeds::Feeds;
use super::limits::BODY_BUDGET_BYTES;

/// The circumstances of one request.
pub(crate) struct Scope<'a> {
    pub(crate) peer: NodeId,
    pub(crate) calls: &'a Arc<CallSource>,
    pub(crate) state: &'a ServiceState,
    /// Whether the request has been admitted already, because no rule names tools.
    pub(crate) is_admitted: bool,
    /// Whether the service is known to be an MCP server.
    pub(crate) is_mcp: bool,
}

/// What the streams of one service share.
pub(crate) struct ServiceState {
    pub(super) feeds: Arc<Feeds>,
    /// The memory for bodies that are held.
    pub(super) budget: Arc<Semaphore>,
}

impl Default for ServiceState {
    fn default() -> Self {
        Self { feeds: Arc::default(), budget: Arc::new(Semaphore::new(BODY_BUDGET_BYTES)) }
    }
}

impl fmt::Debug for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceState").finish_non_exhaustive()
    }
}
