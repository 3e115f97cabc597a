//! Opens streams to peers and explains why a peer cannot be reached.

use std::sync::Arc;
use std::time::Duration;

use homing_api::calls::{CallKind, Direction};
use homing_api::{ApiError, Code};
use homing_base::{Mono, Name, NodeId, Service};
use homing_control::agent::{AgentHandle, expect_answer, peer_ref, tag_ref};
use homing_control::problem;
use homing_core::io::DialTarget;
use homing_core::{Answer, Command, Failure};
use homing_home::config::keys::nearest;
use homing_home::health::Health;
use homing_system::{boxed, task};
use homing_transport::{StreamError, StreamHeader, Transport};
use parking_lot::RwLock;
use tokio::sync::{Notify, Semaphore, watch};
use tracing::{debug, debug_span};

use crate::attestation::wait::Exchanges;
use crate::attestation::wire::{self, Request};
use crate::call_limit::{CallLimit, Delay, EXTENSION, is_timeout};
use crate::replicas::ReplicaSets;
use crate::service_list;
use crate::streams::{Stream, Streams};

/// A live peer accepts or refuses a stream within this time; a shorter timeout proves nothing.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// What arrives this soon after a call began may have been sent by a peer that has died since.
const IN_FLIGHT_MAX: Duration = Duration::from_millis(250);

/// The core times out this much earlier, because its error lists the routes it tried.
pub(crate) const CORE_AHEAD: Duration = Duration::from_millis(100);

/// The time allowed for asking a peer why it refused a call.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest and longest pause between calls to a peer that is being replaced.
const SUCCESSOR_PAUSES: (Duration, Duration) =
    (Duration::from_millis(25), Duration::from_millis(400));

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
    fn as_written(peer: &'a str) -> Self {
        Self { peer, label: peer }
    }
}

/// The refusal of a peer that is about to stop. For users, it has the code of an offline peer.
pub(crate) struct Draining;

/// The handle for roles that open streams.
#[derive(Clone)]
pub struct Dialer {
    /// The connection to the driver, which resolves and authorises peers.
    pub agent: AgentHandle,
    /// The names of this agent's fleets, for parsing host names without a query.
    pub fleet_names: Arc<RwLock<Vec<Name>>>,
    /// Wakes the task that confirms members whenever those names have been read again.
    pub fleets_refreshed: Arc<Notify>,
    /// Changes whenever the state of a fleet may have changed, so that nothing has to poll for it.
    pub fleet_activity: watch::Sender<()>,
    /// Changes whenever the members that stand for a tag, or their health, may have changed.
    pub replicas_changed: watch::Sender<()>,
    pub(crate) replica_sets: Arc<ReplicaSets>,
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
        let (fleet_names, fleets_refreshed, fleet_activity) = Default::default();
        Self {
            agent,
            fleet_names,
            fleets_refreshed,
            fleet_activity,
            replicas_changed: watch::Sender::default(),
            replica_sets: Arc::default(),
            withheld_reports: Arc::new(Semaphore::new(WITHHELD_REPORTS_MAX)),
            exchanges,
            transport,
            streams,
            health,
        }
    }

    /// Opens a stream, retrying once in case the peer has moved.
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
        self.connect_within(callee, service, CallLimit { timeout, extensible: false }).await
    }

    /// Opens a stream like [`Dialer::connect`], but never waits for the peer's successor.
    pub(crate) async fn try_connect(
        &self,
        peer: NodeId,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Result<Stream, Draining>, ApiError> {
        let span = debug_span!("dial", peer = peer.fmt_short(), %service);
        let peer = peer.to_string();
        let attempt = Box::pin(self.attempt(Callee::as_written(&peer), service, limit));
        task::in_span(span, attempt).await
    }

    async fn connect_within(
        &self,
        callee: Callee<'_>,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let call = Box::pin(self.connect_or_await_successor(callee, service, limit));
        let span = debug_span!("dial", peer = callee.label, %service);
        let call = task::in_span(span, call);
        self.recording_failure(CallKind::Stream, callee.peer, service, call).await
    }

    /// Repeats a call that fails while its peer is being replaced. A name may pass on meanwhile.
    async fn connect_or_await_successor(
        &self,
        callee: Callee<'_>,
        service: &Service,
        mut limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let Callee { peer, label } = callee;
        if let Some(tag) = tag_ref(peer)? {
            return Box::pin(self.connect_to_tag(&tag, service, limit)).await;
        }
        let (ends, mut pause) =
            (self.agent.clock.mono().after(limit.with_successor()), SUCCESSOR_PAUSES.0);
        let (mut explained, mut replaced) = (None, None);
        loop {
            let attempt = self.attempt(callee, service, limit).await;
            // A draining peer's refusal can overtake its notice.
            let is_draining = matches!(attempt, Ok(Err(Draining)));
            let error = match attempt {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(Draining)) => problem::draining(label),
                Err(error) if may_be_replacement(&error) => error,
                Err(error) => return Err(error),
            };
            let left = ends.since(self.agent.clock.mono().after(pause));
            if left <= 2 * CORE_AHEAD {
                // The last attempt may have had too little time to find the reason.
                return Err(explained.filter(|_| error.code == Code::Timeout).unwrap_or(error));
            }
            // A successor that has only just come may be too busy to answer the first attempt.
            let instance = self.agent.view(peer).await.and_then(|view| Some(view.record?.instance));
            let is_slow_successor = *replaced.get_or_insert(instance) != instance
                && instance.is_some()
                && matches!(error.code, Code::PeerOffline | Code::Timeout);
            if !is_draining && !is_slow_successor && !self.agent.expects_successor(peer).await {
                return Err(error);
            }
            debug!(%error, "waiting for the peer's successor");
            tokio::time::sleep(pause).await;
            (explained, pause) = (Some(error), SUCCESSOR_PAUSES.1.min(2 * pause));
            limit.timeout = limit.timeout.min(left);
        }
    }

    async fn attempt(
        &self,
        callee: Callee<'_>,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Result<Stream, Draining>, ApiError> {
        let Callee { peer, label } = callee;
        let timeout = limit.timeout;
        let first_id = self.streams.next_id();
        let began = self.agent.clock.mono();
        let mut opening = Box::pin(self.connect_twice(callee, service, timeout));
        let within = tokio::time::timeout(timeout, &mut opening).await.ok();
        if within.as_ref().is_none_or(is_timeout) {
            let delay = if self.exchanges.delay(peer).await {
                Some(Delay::Attestation)
            } else if limit.extensible && self.has_answered(peer, began, first_id).await {
                Some(Delay::Busy)
            } else {
                None
            };
            if let Some(delay) = delay {
                debug!(reason = ?delay, "the peer is slow to accept");
                // A stream that the peer is holding must not be opened a second time.
                if within.is_some() {
                    opening = Box::pin(self.connect_twice(callee, service, EXTENSION));
                }
                return limit.extend(label, delay, opening).await;
            }
        }
        if let Some(result) = within {
            result
        } else if timeout < SILENCE_MIN {
            Err(problem::timeout_too_short(label))
        } else {
            Err(self.with_missing_relay(problem::silent(label, timeout)))
        }
    }

    /// Returns whether a peer has shown during a call that it is slow, not gone: it has sent
    /// something on a link, or accepted a stream from `first_id` on.
    async fn has_answered(&self, peer: &str, began: Mono, first_id: u64) -> bool {
        let Some(view) = self.agent.view(peer).await else { return false };
        view.links.iter().any(|link| link.last_heard > began.after(IN_FLIGHT_MAX))
            || self.streams.has_opened(view.node_id, first_id)
    }

    fn with_missing_relay(&self, error: ApiError) -> ApiError {
        if self.transport.relays().is_empty() { problem::without_relay(error) } else { error }
    }

    async fn connect_twice(
        &self,
        callee: Callee<'_>,
        service: &Service,
        timeout: Duration,
    ) -> Result<Result<Stream, Draining>, ApiError> {
        let Callee { peer, label } = callee;
        let opened = match self.connect_once(callee, service, timeout).await? {
            Err(StreamError::Refused(refusal)) => {
                let of_key =
                    self.agent.view(peer).await.and_then(|it| problem::keys::of_peer(label, &it));
                let refused = of_key.unwrap_or_else(|| problem::of_refusal(label, refusal));
                return Err(self.explain_denial(callee, service, refused).await);
            }
            answer @ (Ok(_) | Err(StreamError::Reset(_) | StreamError::Draining)) => answer,
            Err(error) => {
                debug!(%error, "dialling once more");
                self.connect_once(callee, service, timeout).await?
            }
        };
        match opened {
            Ok(stream) => Ok(Ok(stream)),
            Err(StreamError::Draining) => Ok(Err(Draining)),
            Err(error) => Err(problem::of_stream(label, &error)),
        }
    }

    /// Asks a peer that denied a service whether our attestation evidence is the reason.
    pub async fn with_evidence_reason<T>(
        &self,
        peer: &str,
        service: &Service,
        result: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        Err(self.explain_denial(Callee::as_written(peer), service, error).await)
    }

    async fn explain_denial(
        &self,
        callee: Callee<'_>,
        service: &Service,
        error: ApiError,
    ) -> ApiError {
        if error.code != Code::ScopeDenied {
            return error;
        }
        let reason = async {
            let opened = self.connect_once(callee, &wire::service(), EXPLAIN_TIMEOUT).await;
            let request = Request::Explain(service.clone());
            wire::ask(&mut opened.ok()?.ok()?, &request).await.ok()?.err()
        };
        let reason = tokio::time::timeout(EXPLAIN_TIMEOUT, reason).await.ok().flatten();
        reason.map_or(error, |reason| problem::evidence_refused(callee.label, &reason))
    }

    async fn connect_once(
        &self,
        callee: Callee<'_>,
        service: &Service,
        timeout: Duration,
    ) -> Result<Result<Stream, StreamError>, ApiError> {
        let timeout = timeout.saturating_sub(CORE_AHEAD);
        let command =
            Command::Connect { peer: peer_ref(callee.peer)?, service: service.clone(), timeout };
        debug!("waiting for a link to the peer");
        let answer = self.command(callee.label, command).await?;
        expect_answer!(Answer::Connected { peer, target, .. } = answer);
        self.open(peer, &target, service).await
    }

    async fn open(
        &self,
        peer: NodeId,
        target: &DialTarget,
        service: &Service,
    ) -> Result<Result<Stream, StreamError>, ApiError> {
        let header = StreamHeader { service: service.clone() };
        let (opened, party) = tokio::join!(
            self.transport.open_stream(target, header),
            self.streams.party(peer, service, Direction::Out)
        );
        let party = party?;
        Ok(opened.map(|opened| {
            self.streams.counts.opened.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let stream = self.streams.register(party, service, opened, Direction::Out);
            stream.span().in_scope(|| debug!("stream opened"));
            stream
        }))
    }

    /// Works like [`Dialer::connect`], but a `no_such_service` error lists the available services.
    #[boxed]
    pub async fn connect_for_user(
        &self,
        peer: &str,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let mut error = match self.connect_within(Callee::as_written(peer), service, limit).await {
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
        let failure = match self.agent.raw_command(command).await? {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        if let Some(error) = self.agent.detailed_error(what, &failure).await {
            return Err(error);
        }
        let mut error = problem::of_failure(what, &failure, self.agent.now().wall);
        error = self.with_missing_relay(error);
        if let Some(skew) = self.health.text_of("clock_skew") {
            error = problem::with_wrong_clock(error, &failure, &skew);
        }
        if !self.transport.facts().online {
            error = problem::with_dead_relays(error, &failure, &self.transport.relays());
        }
        match failure {
            Failure::NotFound { .. } => Err(self.with_nearest_name(what, error).await?),
            _ => Err(error),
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

/// Returns whether a call can fail this way between one instance's end and the next one's start.
fn may_be_replacement(error: &ApiError) -> bool {
    use Code::{NoRoute, NoSuchService, NotAMember, NotFound, PeerOffline, StreamBroken, Timeout};
    matches!(
        error.code,
        PeerOffline | NoRoute | Timeout | StreamBroken | NotFound | NotAMember | NoSuchService
    )
}
