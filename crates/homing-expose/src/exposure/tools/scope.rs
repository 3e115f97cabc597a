//! What the rules for tools need to know about a request's caller and service.

use std::fmt;
use std::sync::Arc;

use homing_mcp::rules::sign_in::SignIn;
use homing_streams::calls::CallSource;
use homing_types::NodeId;
use homing_types::permit::{Ask, Backend, McpAsk, Permit};
use hyper::Request;
use parking_lot::Mutex;

use super::endpoints::{Endpoints, Trial};
use super::feeds::Feeds;
use crate::exposure::inspection::{Budget, Signs};
use crate::exposure::task_owners::{CallerTasks, ServiceTasks};

/// The circumstances of one request.
pub(crate) struct Scope<'a> {
    pub(super) peer: NodeId,
    pub(super) calls: &'a Arc<CallSource>,
    pub(super) state: &'a ServiceState,
    /// Whether the request is admitted as a whole before it comes here, and not by its messages.
    pub(crate) is_admitted: bool,
    pub(super) signs: &'a Signs,
    /// Whether it counts against a rate even if it is not a call, as its URL may not be MCP.
    pub(super) always_counts: bool,
}

impl<'a> Scope<'a> {
    pub(crate) fn new<B>(
        request: &Request<B>,
        permit: &Permit,
        calls: &'a Arc<CallSource>,
        state: &'a ServiceState,
        signs: &'a Signs,
    ) -> Self {
        let is_admitted = !permit.names_tools();
        let peer = calls.peer;
        let mut scope = Self { peer, calls, state, is_admitted, signs, always_counts: false };
        if has_rate_without_tools(request, permit) {
            scope.always_counts = !scope.reaches_mcp(request, permit);
            scope.is_admitted &= scope.always_counts;
        }
        scope
    }

    /// Starts the trial of a request that counts only because its URL is not known.
    pub(super) fn trial<B>(&self, request: &Request<B>) -> Option<Box<Trial>> {
        let trial = || Trial::new(self.state.endpoints.clone(), self.calls.clone(), request);
        self.always_counts.then(trial).map(Box::new)
    }

    /// Returns whether the owner or the server has said that MCP is served at a request's URL.
    fn reaches_mcp<B>(&self, request: &Request<B>, permit: &Permit) -> bool {
        let uri = request.uri();
        let is_exposed_endpoint = matches!(
            permit.backend(),
            Some(Backend::Web { base, .. }) if base.ends_with("/mcp") || base.ends_with("/sse")
        );
        let signs_in = || self.state.sign_in.lock().step(request.method(), uri).is_some();
        (is_exposed_endpoint && uri.path() == "/")
            || (self.signs.is_at_mcp && (permit.is_mcp_endpoint(uri.path()) || signs_in()))
            || self.state.endpoints.contains(uri)
            || self.state.feeds.find(self.peer, uri).is_some()
    }
}

fn has_rate_without_tools<B>(request: &Request<B>, permit: &Permit) -> bool {
    if permit.clauses().iter().all(|clause| clause.rate.is_none()) {
        return false;
    }
    let http = Some((request.method().as_str(), request.uri().path()));
    let meter = permit.meter(&Ask { http, mcp: Some(McpAsk::Session) });
    meter.rate.is_some() && meter.filter.tools.is_empty()
}

/// What the streams of one service share.
#[derive(Default)]
pub(crate) struct ServiceState {
    pub(super) feeds: Arc<Feeds>,
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) sign_in: Mutex<SignIn>,
    pub(crate) budget: Budget,
    /// `None` unless the service keeps its callers' tasks apart.
    tasks: Option<Arc<ServiceTasks>>,
}

impl ServiceState {
    pub(crate) fn new(tasks: Option<Arc<ServiceTasks>>) -> Self {
        Self { tasks, ..Self::default() }
    }

    pub(crate) fn tasks_of(&self, peer: NodeId) -> Option<CallerTasks> {
        self.tasks.clone().map(|service| CallerTasks { service, peer, removed: Default::default() })
    }
}

impl fmt::Debug for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceState").finish_non_exhaustive()
    }
}
