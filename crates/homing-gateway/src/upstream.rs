//! Sends requests to peers, and decides what is retried and where.
//!
//! | what happened | a name or address | a tag |
//! |---|---|---|
//! | no stream could be opened | fails; the mesh has waited and retried | likewise, among members |
//! | nothing was written, or HTTP/2 refused it | once more, on a new stream | another member |
//! | the daemon answered `target_down` | fails | another member |
//! | the stream broke | once more if idempotent | another member if idempotent |
//!
//! A pooled stream may have been closed a moment ago, so only safe requests without a body
//! (RFC 9110 §9.2) use those that have been idle for long.

use std::collections::HashMap;
use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_base::with_causes;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use crate::affinity::{Affinities, Conversation};
use crate::connection::{Connection, Form, Unanswered, find};
use crate::forwarded::Forwarded;
use crate::hop::UNPROCESSED;
use crate::limits::{
    ATTEMPTS_MAX, FRESH_IDLE_MAX, HOLDER_CACHE, IDLE_MAX, IDLE_STREAMS_MAX, POOLED_PEERS_MAX,
    REPEATS_MAX, REPLAY_BYTES_MAX,
};
use crate::mesh::{Choice, Holder, Mesh, MeshStream, Replica};
use crate::pool::Pool;
use crate::replay::{self, Outgoing, Replay};
use crate::target::{Peer, Target};

/// The response headers that name the member which served a request to a tag.
const REPLICA: HeaderName = HeaderName::from_static("homing-replica");
const REPLICA_ID: HeaderName = HeaderName::from_static("homing-replica-id");

/// The holder of each name or address, and when it was looked up.
type Holders = HashMap<Peer, (Option<Holder>, Instant)>;

/// The client side of the gateway.
#[derive(Clone)]
pub(crate) struct Upstream {
    mesh: Arc<dyn Mesh>,
    holders: Arc<Mutex<Holders>>,
    pool: Pool<Key>,
    affinities: Arc<Affinities>,
}

/// What a pooled stream may be used for.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    target: Target,
    holder: Option<Holder>,
    http2: bool,
}

/// A request across its attempts.
struct Call<'a> {
    target: &'a Target,
    head: Parts,
    body: Replay,
    /// A retry gets a new stream, because the pooled ones may all be closed.
    is_retry: bool,
}

/// Where one attempt goes.
enum Recipient<'a> {
    Holder(Option<Holder>),
    Replica(&'a mut Box<dyn Replica>),
}

/// A failed attempt.
struct Failure {
    error: ApiError,
    progress: Progress,
    /// Whether the stream came from the pool, so that the peer itself may be well.
    was_pooled: bool,
}

/// How far a request has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    NoStream,
    /// The program has provably not seen it.
    Unprocessed,
    Unknown,
}

impl Upstream {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        let pool = Pool::new(IDLE_STREAMS_MAX);
        Self { mesh, holders: Arc::default(), pool, affinities: Arc::default() }
    }

    /// Sends a request to a peer's service, keeping its HTTP version.
    pub(crate) async fn to_peer(
        &self,
        target: &Target,
        request: Request<Incoming>,
    ) -> Result<Response<Forwarded>, ApiError> {
        let (head, body) = request.into_parts();
        let body = Replay::new(replay::boxed(body), REPLAY_BYTES_MAX);
        let mut call = Call { target, head, body, is_retry: false };
        if matches!(target.peer, Peer::Tag(_)) {
            return self.to_tag(call).await;
        }
        let mut body = call.first_body()?;
        loop {
            let holder = Recipient::Holder(self.holder(&target.peer).await);
            let failure = match self.attempt(&call, body, holder).await {
                Ok(response) => return Ok(response.map(Forwarded::new)),
                Err(failure) => failure,
            };
            if call.is_retry || !failure.is_broken_stream() {
                return Err(failure.error);
            }
            body = call.retry(&failure).ok_or(failure.error)?;
        }
    }

    /// Returns the agent that `peer` means now.
    async fn holder(&self, peer: &Peer) -> Option<Holder> {
        let now = Instant::now();
        let known = self.holders.lock().get(peer).copied();
        if let Some((holder, _)) = known.filter(|(_, checked)| now < *checked + HOLDER_CACHE) {
            return holder;
        }
        let holder = self.mesh.holder(peer).await;
        let mut holders = self.holders.lock();
        if holders.len() >= POOLED_PEERS_MAX {
            holders.clear();
        }
        holders.insert(peer.clone(), (holder, now));
        holder
    }

    async fn to_tag(&self, mut call: Call<'_>) -> Result<Response<Forwarded>, ApiError> {
        let conversation =
            Conversation::read(&self.affinities, call.target, &mut call.head, &call.body).await;
        let (mut owner, mut body) = (conversation.owner(), call.first_body()?);
        let (mut avoid, mut earlier) = (Vec::new(), None);
        let (mut attempts, mut repeats) = (0, 0);
        loop {
            let choice = owner.map_or(Choice::Except(&avoid), |owner| Choice::Only(owner.member));
            debug!("choosing a replica");
            let failure = match self.mesh.choose(call.target, choice).await {
                Ok(mut replica) => match self.try_replica(&call, body, &mut replica).await {
                    Ok(response) => return Ok(served(response, replica, conversation)),
                    Err(failure) if failure.progress == Progress::NoStream => failure,
                    Err(failure) if failure.was_pooled && failure.is_broken_stream() => failure,
                    Err(failure) => {
                        avoid.push(replica.holder().node);
                        failure
                    }
                },
                Err(error) => Failure::no_stream(error),
            };
            attempts += 1;
            repeats += usize::from(failure.progress == Progress::Unknown);
            match owner {
                Some(gone) if failure.is_absence() && gone.holds_session => {
                    return Err(session_ended(call.target, &failure.error));
                }
                // Another member says in the client's own dialect that it does not know the task.
                Some(_) if failure.is_absence() => owner = None,
                Some(_) if !failure.was_pooled => return Err(failure.error),
                None if failure.progress == Progress::NoStream => {
                    return Err(earlier.unwrap_or(failure.error));
                }
                _ => {}
            }
            let may_go_on = attempts < ATTEMPTS_MAX && repeats <= REPEATS_MAX;
            let Some(again) = call.retry(&failure).filter(|_| may_go_on) else {
                return Err(failure.error);
            };
            (body, earlier) = (again, Some(failure.error));
        }
    }

    async fn try_replica(
        &self,
        call: &Call<'_>,
        body: Outgoing,
        replica: &mut Box<dyn Replica>,
    ) -> Result<Response<Incoming>, Failure> {
        let failure = match self.attempt(call, body, Recipient::Replica(&mut *replica)).await {
            Ok(response) if is_target_down(&response) => Failure::target_down(call.target),
            Ok(response) => {
                replica.on_answer();
                return Ok(response);
            }
            Err(failure) => failure,
        };
        if failure.progress != Progress::NoStream && !call.body.has_failed() {
            replica.on_failure();
        }
        Err(failure)
    }

    /// Sends a request once, on a pooled stream if it may use one.
    async fn attempt(
        &self,
        call: &Call<'_>,
        body: Outgoing,
        recipient: Recipient<'_>,
    ) -> Result<Response<Incoming>, Failure> {
        let holder = match &recipient {
            Recipient::Holder(holder) => *holder,
            Recipient::Replica(replica) => Some(replica.holder()),
        };
        let http2 = call.head.version == Version::HTTP_2;
        let mut key = Key { target: call.target.clone(), holder, http2 };
        let is_safe = call.head.method.is_safe() && call.body.is_empty();
        let idle_max = if is_safe { IDLE_MAX } else { FRESH_IDLE_MAX };
        let (pooled, turn) = if call.is_retry {
            (None, None)
        } else {
            self.pool.take_or_turn(&key, idle_max, http2).await
        };
        let was_pooled = pooled.is_some();
        let failure =
            |unanswered: Unanswered| Failure::of_http(call.target, &unanswered, was_pooled);
        let mut connection = match pooled {
            Some(connection) => connection,
            None => {
                let stream = self.open(&mut key, recipient).await.map_err(Failure::no_stream)?;
                stream.on_pooled();
                let opened = Connection::over(Box::new(stream), http2).await.map_err(failure)?;
                if let Some(shared) = opened.share() {
                    self.pool.put(key.clone(), shared, idle_max);
                }
                opened
            }
        };
        drop(turn);
        debug!(was_pooled, is_retry = call.is_retry, "waiting for the host's response");
        let sent =
            connection.send(Request::from_parts(call.head.clone(), body), Form::Origin).await;
        let response = sent.map_err(failure)?;
        // A daemon that has not read a body may be about to close the stream.
        if call.body.is_empty() || !is_target_down(&response) {
            self.pool.put(key, connection, idle_max);
        }
        Ok(response)
    }

    /// Opens a stream, and corrects `key` if another agent has taken over in the meantime.
    async fn open(
        &self,
        key: &mut Key,
        recipient: Recipient<'_>,
    ) -> Result<Box<dyn MeshStream>, ApiError> {
        if let Recipient::Replica(replica) = recipient {
            let stream = replica.open().await?;
            key.holder = Some(replica.holder());
            return Ok(stream);
        }
        let stream = self.mesh.open(&key.target).await?;
        if let Some((expected, node)) = key.holder.zip(stream.peer())
            && expected.node != node
        {
            key.holder = Some(Holder { node, instance: None });
        }
        Ok(stream)
    }
}

impl Call<'_> {
    fn first_body(&self) -> Result<Outgoing, ApiError> {
        let broken = || ApiError::new(Code::Usage, "the request body is incomplete");
        self.body.restart().ok_or_else(broken)
    }

    /// Returns the body for another attempt, if that is harmless and possible.
    fn retry(&mut self, failure: &Failure) -> Option<Outgoing> {
        let Failure { error, progress, was_pooled } = failure;
        debug!(code = %error.code, %error, reason = error.why, was_pooled, "an attempt failed");
        if *progress == Progress::Unknown && !self.head.method.is_idempotent() {
            debug!("not repeating a request that the program may have processed");
            return None;
        }
        self.is_retry = true;
        self.body.restart()
    }
}

impl Failure {
    fn no_stream(error: ApiError) -> Self {
        Self { error, progress: Progress::NoStream, was_pooled: false }
    }

    fn target_down(target: &Target) -> Self {
        let message = format!("the program behind {} is down", target.path());
        let error = ApiError::new(Code::TargetDown, message)
            .hint(format!("see which members are affected: {} services", homing_api::HOMING));
        Self { error, progress: Progress::Unprocessed, was_pooled: false }
    }

    fn of_http(target: &Target, unanswered: &Unanswered, was_pooled: bool) -> Self {
        let cause = &unanswered.cause;
        let error = find::<ApiError>(cause).cloned().unwrap_or_else(|| {
            ApiError::new(Code::StreamBroken, format!("{} did not respond", target.path()))
                .why(with_causes(cause))
                .hint(
                    "the peer stopped during the request, or does not support this version of HTTP",
                )
        });
        // The peer's daemon resets a stream in these ways before its program is reached.
        let is_unreached = matches!(error.code, Code::TargetDown | Code::LimitReached);
        let is_unprocessed = unanswered.is_unprocessed || is_unreached;
        let progress = if is_unprocessed { Progress::Unprocessed } else { Progress::Unknown };
        Self { error, progress, was_pooled }
    }

    fn is_broken_stream(&self) -> bool {
        self.progress != Progress::NoStream && self.error.code == Code::StreamBroken
    }

    /// Returns whether the member, or its program, has stopped or is about to.
    fn is_absence(&self) -> bool {
        use Code::{NoRoute, NoSuchService, NotFound, PeerOffline, StreamBroken, Timeout};
        match self.error.code {
            Code::TargetDown => true,
            PeerOffline | NoRoute | Timeout | StreamBroken | NotFound | NoSuchService => {
                self.progress == Progress::NoStream
            }
            _ => false,
        }
    }
}

/// Names the member in its response, and ties to it what the response begins.
fn served(
    mut response: Response<Incoming>,
    replica: Box<dyn Replica>,
    conversation: Conversation,
) -> Response<Forwarded> {
    let member = replica.holder().node;
    let id = member.to_string();
    let name = replica.name().map_or_else(|| id.clone(), |name| name.to_string());
    for (header, text) in [(REPLICA, name), (REPLICA_ID, id)] {
        if let Ok(value) = HeaderValue::try_from(text) {
            response.headers_mut().insert(header, value);
        }
    }
    let watcher = conversation.on_response(member, response.status(), response.headers());
    let mut response = response.map(Forwarded::new);
    response.body_mut().replica = Some(replica);
    response.body_mut().watcher = watcher;
    response
}

/// Builds the 404 after which an MCP client starts a new session.
fn session_ended(target: &Target, cause: &ApiError) -> ApiError {
    let message = format!("the member of {} that held this session is gone", target.peer);
    ApiError::new(Code::NotFound, message).why(cause.message.clone()).hint("start a new session")
}

fn is_target_down(response: &Response<Incoming>) -> bool {
    response.status() == StatusCode::BAD_GATEWAY && response.headers().contains_key(UNPROCESSED)
}
