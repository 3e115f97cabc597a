//! Starts the records of a stream's calls, with who is on the other side and what they may do.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use homing_api::calls::{Call, CallKind, CallRoute, Direction};
use homing_api::{ApiError, Code};
use homing_call_log::CallLog;
use homing_control::decisions::{Caller, read_caller};
use homing_core::Agent;
use homing_core::replicas::Outcome;
use homing_os::boxed;
use homing_os::clock::Clock;
use homing_types::permit::{Backend, Permit};
use homing_types::{Mono, NodeId, Now, Service};
use iroh::endpoint::{Connection, WeakConnectionHandle};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{Span, debug_span};

use super::rates::Rates;
use super::running::{RequestCounts, RunningCall};
use super::unfinished::Unfinished;
use super::work::StreamWork;

/// How long a stream's route is taken to be the same.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(1);

/// What the core says about the other side of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Party {
    /// The node ID of the other side.
    pub peer: NodeId,
    /// The name by which this agent knows the peer, if any.
    pub name: Option<String>,
    /// The tags that the peer holds as a fleet member.
    pub tags: Vec<String>,
    /// What servers are told of the peer.
    pub caller: Arc<Caller>,
    /// The rules that decide which requests the peer may make.
    pub permit: Arc<Permit>,
}

impl Party {
    pub(crate) fn read(
        agent: &Agent,
        now: Now,
        peer: NodeId,
        service: &Service,
        direction: Direction,
    ) -> Self {
        let access = agent.access(now, peer);
        let decision = match direction {
            Direction::In => access.incoming(service),
            Direction::Out => access.outgoing(service),
        };
        Self::new(read_caller(agent, now, peer), Arc::new(decision.permit))
    }

    pub(crate) fn new(caller: Caller, permit: Arc<Permit>) -> Self {
        let (summary, memberships) = &caller;
        let member_name = memberships.iter().find_map(|membership| membership.name.clone());
        let name = summary.name.clone().or(member_name).map(|name| name.to_string());
        let tags = memberships.iter().flat_map(|membership| membership.tags.clone()).collect();
        Self { peer: summary.node_id, name, tags, caller: Arc::new(caller), permit }
    }

    /// Tells the permit what is behind its service.
    pub(crate) fn at(self, backend: Option<Backend>) -> Self {
        Self { permit: Arc::new(Arc::unwrap_or_clone(self.permit).at(backend)), ..self }
    }

    /// Fills in the other side of a call, and the rule for the service as a whole.
    pub fn describe(&self, call: &mut Call) {
        call.peer = Some(self.peer);
        call.peer_name.clone_from(&self.name);
        call.peer_tags.clone_from(&self.tags);
        call.rule = Some(self.permit.for_stream().rule.clone());
    }
}

/// A [`Party`], and the number of changes to permits before it was read.
pub(crate) type DatedParty = (Party, u64);

/// Hears how the requests on a stream to a replica went.
pub(crate) trait OutcomeSink: std::fmt::Debug + Send + Sync {
    fn report(&self, outcome: Outcome);
}

/// The origin of one stream's records.
#[derive(Debug)]
pub struct CallSource {
    /// The agent at the other end of the stream.
    pub peer: NodeId,
    /// The service for which the stream was opened.
    pub service: Service,
    /// Whether this agent opened or accepted the stream.
    pub direction: Direction,
    /// The stream's span in the log.
    pub span: Span,
    pub(crate) requests: Arc<RequestCounts>,
    is_broken: AtomicBool,
    /// The number of the next call's span.
    next_call: AtomicU64,
    pub(super) clock: Clock,
    pub(super) rates: Arc<Rates>,
    pub(super) unfinished: Arc<Unfinished>,
    pub(crate) work: OnceLock<StreamWork>,
    log: Arc<CallLog>,
    party: watch::Sender<Party>,
    connection: Option<WeakConnectionHandle>,
    route: Mutex<Option<(Mono, CallRoute)>>,
    /// Set if the whole stream is one call to a tag.
    lease: OnceLock<Weak<dyn OutcomeSink>>,
}

impl CallSource {
    pub(crate) fn new(
        (log, rates, unfinished, clock): (Arc<CallLog>, Arc<Rates>, Arc<Unfinished>, Clock),
        party: Party,
        service: Service,
        direction: Direction,
        connection: Option<&Connection>,
        span: Span,
    ) -> Self {
        let (peer, party) = (party.peer, watch::Sender::new(party));
        let (connection, route) = (connection.map(Connection::weak_handle), Mutex::new(None));
        let next_call = AtomicU64::new(1);
        Self {
            peer,
            service,
            direction,
            span,
            requests: Arc::default(),
            is_broken: AtomicBool::new(false),
            next_call,
            clock,
            rates,
            unfinished,
            log,
            party,
            connection,
            route,
            lease: OnceLock::new(),
            work: OnceLock::new(),
        }
    }

    /// Has the outcomes of the stream's requests count for or against its replica.
    pub(crate) fn report_to(&self, lease: Weak<dyn OutcomeSink>) {
        self.lease.get_or_init(|| lease);
    }

    pub(crate) fn report(&self, outcome: Outcome) {
        if let Some(lease) = self.lease.get().and_then(Weak::upgrade) {
            lease.report(outcome);
        }
    }

    /// Notes that this agent has cut the stream, or that its connection is lost.
    pub fn on_break(&self) {
        self.is_broken.store(true, Ordering::Release);
    }

    /// Returns whether that has happened, so that an open response was not just left by its caller.
    pub fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Acquire)
    }

    pub(crate) fn peer_name(&self) -> Option<String> {
        self.party.borrow().name.clone()
    }

    /// Returns the other side's present name and memberships.
    pub fn caller(&self) -> Arc<Caller> {
        self.party.borrow().caller.clone()
    }

    /// Resolves once the other side's name and memberships meet a condition.
    pub async fn until_caller(&self, is_met: impl Fn(&Caller) -> bool) {
        let mut party = self.party.subscribe();
        party.wait_for(|party| is_met(&party.caller)).await.expect("this source holds the sender");
    }

    /// Returns what the caller may do now.
    pub fn permit(&self) -> Arc<Permit> {
        self.party.borrow().permit.clone()
    }

    /// Resolves with the caller's permit once that differs from `known`.
    pub fn permit_after(&self, known: Arc<Permit>) -> impl Future<Output = Arc<Permit>> + use<> {
        let mut party = self.party.subscribe();
        async move {
            if party.wait_for(|party| party.permit != known).await.is_err() {
                std::future::pending::<()>().await;
            }
            party.borrow().permit.clone()
        }
    }

    /// Resolves once the caller's permit has a filter or denies everything.
    pub(crate) fn restricted(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut party = self.party.subscribe();
        async move {
            if party.wait_for(|party| !party.permit.is_open()).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Resolves once a rule forbids the caller a WebSocket at `path`, with the reason to end it.
    #[boxed]
    pub async fn websocket_forbidden(&self, path: &str) -> ApiError {
        let mut party = self.party.subscribe();
        loop {
            let permit = party.borrow_and_update().permit.clone();
            // If the caller has lost the whole service, the core ends its streams with the cause.
            if permit.for_stream().allows
                && let Some(clause) = permit.against_websocket(path)
            {
                let message = format!("{} does not allow this WebSocket", clause.rule);
                return ApiError::new(Code::ScopeDenied, message);
            }
            party.changed().await.expect("this source holds the sender");
        }
    }

    /// Starts the record of a call.
    pub fn begin(&self, kind: CallKind) -> RunningCall {
        let mut call = RunningCall::new(&self.log, self.clock, self.direction, kind, &self.service);
        self.party.borrow().describe(&mut call);
        call.route = self.route_at(call.began);
        if kind != CallKind::Stream {
            self.requests.begun.fetch_add(1, Ordering::Relaxed);
            call.counts = Some(self.requests.clone());
            let number = || self.next_call.fetch_add(1, Ordering::Relaxed);
            call.span = debug_span!(parent: &self.span, "call", call = number());
        }
        call
    }

    /// Returns how the stream is connected now, or was last.
    pub fn route(&self) -> Option<CallRoute> {
        self.route_at(self.clock.mono())
    }

    fn route_at(&self, now: Mono) -> Option<CallRoute> {
        let mut known = self.route.lock();
        if known.is_none_or(|(read, _)| now.since(read) > ROUTE_AGE_MAX)
            && let Some(connection) = self.connection.as_ref().and_then(|weak| weak.upgrade())
            && let Some(path) = homing_transport::in_use::path(&connection.paths())
        {
            let is_direct = homing_transport::is_direct(&connection, &path);
            *known = Some((now, if is_direct { CallRoute::Direct } else { CallRoute::Relayed }));
        }
        known.map(|(_, route)| route)
    }

    pub(crate) fn read_party(&self, agent: &Agent, now: Now) -> Party {
        Party::read(agent, now, self.peer, &self.service, self.direction)
    }

    /// Replaces the other side's name, tags and permit. Without a `backend`, it keeps its own,
    /// because a stream can outlast its service.
    pub(crate) fn refresh(&self, party: Party, backend: Option<Backend>) {
        let backend = backend.or_else(|| self.permit().backend().cloned());
        let current = party.at(backend);
        self.party.send_if_modified(|party| std::mem::replace(party, current) != *party);
    }
}
