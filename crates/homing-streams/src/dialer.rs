//! Opens streams to peers and explains why a peer cannot be reached.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use homing_api::calls::{CallKind, Direction};
use homing_api::{ApiError, Code};
use homing_control::agent::{AgentHandle, tag_ref};
use homing_control::problem;
use homing_core::io::DialTarget;
use homing_core::{Answer, Command, Failure};
use homing_home::config::keys::nearest;
use homing_home::health::Health;
use homing_os::{boxed, clock, task};
use homing_retry::{Attempt, Call, CallLimit, FirstBytes, Recipient, Setback};
use homing_transport::stream::Header;
use homing_transport::{StreamError, Transport};
use homing_types::{Name, NodeId, Service};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore, watch};
use tracing::{debug, debug_span};

use crate::attestation::wait::Exchanges;
use crate::replicas::ReplicaSets;
use crate::service_list;
use crate::streams::{Stream, Streams};
use crate::targets::Targets;

/// The core times out this much earlier, because its error lists the routes it tried.
pub(crate) const CORE_AHEAD: Duration = Duration::from_millis(100);

/// The dials of all calls that run beside a slow one. Further ones wait, so that racing adds little
/// load when every member is slow.
const EXTRA_DIALS_MAX: usize = 4;

/// The reports of withheld calls that may be on their way. Further calls are not reported.
const WITHHELD_REPORTS_MAX: usize = 64;

/// The peer of a call.
#[derive(Clone, Copy)]
pub struct Callee<'a> {
    /// The name, address, node ID or tag that is dialled.
    pub peer: &'a str,
    /// What errors call it.
    pub label: &'a str,
}

impl<'a> Callee<'a> {
    pub(crate) fn as_written(peer: &'a str) -> Self {
        Self { peer, label: peer }
    }
}

/// A setback, and what the user is told if it is the last.
pub(crate) struct Failed {
    pub(crate) setback: Setback,
    pub(crate) error: ApiError,
}

impl From<ApiError> for Failed {
    fn from(error: ApiError) -> Self {
        use Code::{NoRoute, NoSuchService, NotAMember, NotFound, StreamBroken};
        let setback = match error.code {
            Code::PeerOffline | Code::Timeout => Setback::Silent,
            NoRoute | NoSuchService | NotAMember | NotFound | StreamBroken => Setback::Missing,
            _ => Setback::Final,
        };
        Self { setback, error }
    }
}

/// The handle for roles that open streams.
#[derive(Clone)]
pub struct Dialer {
    /// The connection to the driver, which resolves and authorises peers.
    pub agent: AgentHandle,
    /// The names of this agent's fleets, for parsing host names without a query.
    pub fleet_names: Arc<RwLock<Vec<Name>>>,
    /// Whether the gateway may lead only to agents, as the core has last decided.
    pub is_sandboxed: Arc<AtomicBool>,
    /// Wakes the task that confirms members whenever those names have been read again.
    pub fleets_refreshed: Arc<Notify>,
    /// Changes whenever the state of a fleet may have changed, so that nothing has to poll for it.
    pub fleet_activity: watch::Sender<()>,
    /// Changes whenever the members that stand for a tag, or their health, may have changed.
    pub replicas_changed: watch::Sender<()>,
    pub(crate) replica_sets: Arc<ReplicaSets>,
    pub(crate) targets: Arc<Mutex<Targets>>,
    pub(crate) extra_dials: Arc<Semaphore>,
    pub(crate) withheld_reports: Arc<Semaphore>,
    /// The attestation exchanges for which a call may have to wait.
    pub exchanges: Exchanges,
    /// The network endpoint on which streams are opened.
    pub transport: Transport,
    /// The table in which opened streams are registered.
    pub streams: Arc<Streams>,
    /// The health conditions that the node reports.
    pub health: Arc<Health>,
}

impl Dialer {
    /// Creates a dialer with an empty table of streams.
    pub fn new(agent: AgentHandle, transport: Transport, health: Arc<Health>) -> Self {
        let (exchanges, streams) = (Exchanges::new(agent.clone()), Streams::new(agent.clone()));
        streams.receipts.get_or_init(|| transport.receipts());
        let (fleet_names, fleets_refreshed, fleet_activity) = Default::default();
        Self {
            agent,
            fleet_names,
            is_sandboxed: Arc::default(),
            fleets_refreshed,
            fleet_activity,
            replicas_changed: watch::Sender::default(),
            replica_sets: Arc::default(),
            targets: Arc::default(),
            extra_dials: Arc::new(Semaphore::new(EXTRA_DIALS_MAX)),
            withheld_reports: Arc::new(Semaphore::new(WITHHELD_REPORTS_MAX)),
            exchanges,
            transport,
            streams,
            health,
        }
    }

    /// Opens a stream, trying for at most `timeout`.
    #[boxed]
    pub async fn connect(
        &self,
        peer: &str,
        service: &Service,
        timeout: Duration,
    ) -> Result<Stream, ApiError> {
        self.connect_to(Callee::as_written(peer), service, timeout).await
    }

    /// Opens a stream like [`Dialer::connect`], to a peer that errors call by another name.
    pub async fn connect_to(
        &self,
        callee: Callee<'_>,
        service: &Service,
        timeout: Duration,
    ) -> Result<Stream, ApiError> {
        let mut call = Call::new(CallLimit { timeout, extensible: false });
        self.run(callee, service, &mut call).await
    }

    /// Opens a stream like [`Dialer::connect`], but neither waits for the peer's successor nor
    /// records a failure.
    #[boxed]
    pub async fn try_connect(
        &self,
        peer: NodeId,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let attempt = Call::new(limit).attempt(self.agent.clock.mono());
        self.attempt_by_id(peer, service, attempt).await.map_err(|failed| failed.error)
    }

    pub(crate) async fn attempt_by_id(
        &self,
        peer: NodeId,
        service: &Service,
        attempt: Attempt,
    ) -> Result<Stream, Failed> {
        let span = debug_span!("dial", peer = peer.fmt_short(), %service);
        let peer = peer.to_string();
        let opening = Box::pin(self.attempt(Callee::as_written(&peer), service, attempt));
        task::in_span(span, opening).await
    }

    async fn run(
        &self,
        callee: Callee<'_>,
        service: &Service,
        call: &mut Call,
    ) -> Result<Stream, ApiError> {
        let span = debug_span!("dial", peer = callee.label, %service);
        let is_tied = call.owner().is_some();
        let rounds = task::in_span(span, Box::pin(self.run_rounds(callee, service, call)));
        // If the host of some work has gone, a call to another follows.
        if is_tied {
            return rounds.await;
        }
        self.recording_failure(CallKind::Stream, callee.peer, service, rounds).await
    }

    /// Repeats a call that fails while its peer is being replaced. A name may pass on meanwhile.
    async fn run_rounds(
        &self,
        callee: Callee<'_>,
        service: &Service,
        call: &mut Call,
    ) -> Result<Stream, ApiError> {
        // The name may have passed on, while the work stays where it began.
        let owner = call.owner().map(|owner| owner.to_string());
        let peer = owner.as_deref().unwrap_or(callee.peer);
        let callee = Callee { peer, label: callee.label };
        if let Some(tag) = tag_ref(peer)? {
            return self.connect_to_tag(&tag, service, call).await;
        }

        let mut earlier = None;
        let mut first_instance = None;
        loop {
            let attempt = call.attempt(self.agent.clock.mono());
            let Failed { setback, error } = match self.attempt(callee, service, attempt).await {
                Ok(stream) => return Ok(stream),
                Err(failed) => failed,
            };

            // Another round could deliver the first bytes twice.
            if call.may_have_arrived() {
                return Err(if setback == Setback::Final { error } else { in_doubt(&error) });
            }

            call.on_failure(setback);
            let instance = self.agent.view(peer).await.and_then(|view| Some(view.record?.instance));
            let is_new = *first_instance.get_or_insert(instance) != instance && instance.is_some();

            // A successor that has only just come may be too busy to give any sign of life.
            let expects_successor = (is_new
                && matches!(setback, Setback::Silent | Setback::Broken))
                || (setback.may_be_replacement() && self.agent.expects_successor(peer).await);

            let Some(pause) = call.next_round(self.agent.clock.mono(), expects_successor) else {
                // The last attempt may have had too little time to find the reason.
                let is_vague = error.code == Code::Timeout && !is_new;
                if is_vague && let Some(earlier) = earlier {
                    return Err(earlier);
                }
                return Err(error);
            };

            debug!(%error, "waiting for the peer's successor");
            earlier = Some(error);
            tokio::time::sleep(pause).await;
        }
    }

    /// Adds what on this side may be the reason for a peer's silence.
    pub(crate) fn with_own_fault(&self, error: ApiError) -> ApiError {
        if self.transport.facts().online {
            self.with_missing_relay(error)
        } else {
            problem::blame_relays(error, &self.transport.relays())
        }
    }

    fn with_missing_relay(&self, error: ApiError) -> ApiError {
        if self.transport.relays().is_empty() { problem::without_relay(error) } else { error }
    }

    pub(crate) async fn open(
        &self,
        peer: NodeId,
        target: &DialTarget,
        service: &Service,
        attempt: Attempt,
        patience: Duration,
    ) -> Result<Result<Stream, StreamError>, ApiError> {
        self.targets.lock().note(target);
        let header =
            Header::new(service.clone(), attempt.continues()).for_tag(attempt.is_for_tag());
        let first = attempt.first_bytes();
        // This can wait behind a crowd at the core, and a host closes a stream that stays silent.
        let party = self.streams.party(peer, service, Direction::Out).await?;
        let opened = self.transport.open_stream_within(target, header, first, patience).await;
        Ok(opened.map(|(opened, acceptance)| {
            self.streams.counts.opened.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let stream = self.streams.register(party, service, opened, Direction::Out);
            stream.set_handling(acceptance.handling);
            stream.span().in_scope(|| debug!("stream opened"));
            if let Some((bytes, at)) = first.and_then(FirstBytes::sent) {
                stream.span().in_scope(|| debug!(sent = bytes.len(), "bytes went with the header"));
                stream.on_sent_early(&bytes, clock::since_boot().since(at));
            }
            stream
        }))
    }

    /// Works like [`Dialer::connect`], but a `no_such_service` error lists the available services.
    /// A stream that continues the work of an `earlier` one goes to that one's host.
    #[boxed]
    pub async fn connect_for_user(
        &self,
        peer: &str,
        service: &Service,
        limit: CallLimit,
        earlier: Option<u64>,
    ) -> Result<Stream, ApiError> {
        let mut call = Call::new(limit);
        if let Some(earlier) = earlier {
            if let Some(known) = self.streams.find(earlier) {
                call.set_recipient(Recipient::Task(known.facts.peer));
                call.set_endpoint(known.facts.endpoint);
            } else if let Some(holder) = self.agent.holder(peer).await {
                call.set_recipient(Recipient::Task(holder));
            }
        }
        self.connect_for_call(peer, service, &mut call).await
    }

    /// Works like [`Dialer::connect_for_user`], as a step of a call that may need several streams.
    #[boxed]
    pub async fn connect_for_call(
        &self,
        peer: &str,
        service: &Service,
        call: &mut Call,
    ) -> Result<Stream, ApiError> {
        let mut error = match self.run(Callee::as_written(peer), service, call).await {
            Err(error) if error.code == Code::NoSuchService => error,
            other => return other,
        };
        // For a tag, the error already says what its members offer.
        if tag_ref(peer)?.is_some() {
            return Err(error);
        }
        let card = Service::CARD.parse().expect("a valid service name");
        if let Ok(stream) = self.connect(peer, &card, service_list::TIMEOUT).await
            && let Some(services) = service_list::fetch(stream, service).await
        {
            error = error.why(service_list::describe(&services));
        }
        Err(error)
    }

    /// Runs a command and adds likely causes to its error: a wrong clock, dead relays, a typo.
    #[boxed]
    pub async fn command(&self, what: &str, command: Command) -> Result<Answer, ApiError> {
        match self.agent.raw_command(command).await? {
            Ok(answer) => Ok(answer),
            Err(failure) => Err(self.explain_failure(what, &failure).await),
        }
    }

    #[boxed]
    pub(crate) async fn explain_failure(&self, what: &str, failure: &Failure) -> ApiError {
        if let Some(error) = self.agent.detailed_error(what, failure).await {
            return error;
        }
        let mut error = self.agent.plain_error(what, failure).await;
        error = self.with_missing_relay(error);
        if let Some(skew) = self.health.text_of("clock_skew") {
            error = problem::with_wrong_clock(error, failure, &skew);
        }
        if let Some(advice) = self.health.text_of("version_mismatch") {
            error = problem::with_other_versions(error, failure, &advice);
        }
        if !self.transport.facts().online {
            error = problem::with_dead_relays(error, failure, &self.transport.relays());
        }
        match failure {
            Failure::NotFound { .. } => {
                self.with_nearest_name(what, error).await.unwrap_or_else(|stopped| stopped)
            }
            _ => error,
        }
    }

    /// Adds a "did you mean" hint if a known name resembles `what`.
    #[boxed]
    pub async fn with_nearest_name(
        &self,
        what: &str,
        error: ApiError,
    ) -> Result<ApiError, ApiError> {
        let now = self.agent.now();
        let names = self
            .agent
            .query(move |agent| {
                let claimed = agent.peers(now).into_iter().filter_map(|view| view.name);
                let given = agent.aliases().into_iter().map(|(name, _)| name);
                given.chain(claimed).collect::<Vec<Name>>()
            })
            .await?;
        let nearest = nearest(what, names.iter().map(Name::as_str));
        Ok(match nearest.filter(|name| *name != what) {
            Some(name) => error.hint(format!("did you mean {name}?")),
            None => error,
        })
    }
}

/// Rewords the failure of a stream whose first bytes have gone. `peer_offline` would promise that
/// nothing was sent.
fn in_doubt(cause: &ApiError) -> ApiError {
    ApiError::new(Code::StreamBroken, cause.message.clone())
        .why("the first bytes were sent but not answered, so they may or may not have arrived")
        .hint("try again, if the request can safely run twice")
}
