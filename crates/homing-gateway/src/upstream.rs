//! Sends requests to peers, and again for as long as their [`Call`] says so.
//!
//! Not here: which kept stream will do ([`crate::kept`]), and how far a lost request has come
//! ([`crate::failure`]).

use std::pin::pin;
use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_retry::{Call, CallLimit, Fate, Loss, Recipient, Verdict};
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, Version};
use tracing::debug;

use crate::affinity::{Affinities, Conversation};
use crate::connection::{Connection, Form};
use crate::early::EarlyStream;
use crate::failure::{Failure, fate_of};
use crate::forwarded::Forwarded;
use crate::hop::{FAREWELL_GIVEN, FAREWELL_WANTED, KEEP_ALIVE};
use crate::kept::{Carrier, KeptStreams, Key, Needs};
use crate::limits::{BACK_TO_BACK, REPLAY_BYTES_MAX};
use crate::mesh::{Host, Mesh, MeshStream, Replica};
use crate::outcome::{AwaitedHead, Judge};
use crate::received::Received;
use crate::replay::{self, Outgoing, Replay};
use crate::shared::{self, Channel, Lost};
use crate::target::{Peer, Target};

/// The response headers that name the member which served a request to a tag.
const REPLICA: HeaderName = HeaderName::from_static("homing-replica");
const REPLICA_ID: HeaderName = HeaderName::from_static("homing-replica-id");

/// The client side of the gateway.
#[derive(Clone)]
pub(crate) struct Upstream {
    mesh: Arc<dyn Mesh>,
    kept: Arc<KeptStreams>,
    affinities: Arc<Affinities>,
}

/// A request across its attempts.
struct Exchange<'a> {
    target: &'a Target,
    head: Parts,
    body: Replay,
    call: Call,
    /// The member of the current attempt, if the target is a tag.
    replica: Option<Box<dyn Replica>>,
    /// Whether the current attempt uses a kept stream.
    was_kept: bool,
    /// The result of the attempt before, for when no other member is left.
    earlier: Option<Box<Answer>>,
}

/// What the client is told: a response with the member that gave it, or an error.
type Answer = Result<(Response<Received>, Option<Box<dyn Replica>>), ApiError>;

impl Upstream {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        let kept = Arc::new(KeptStreams::new(mesh.clone()));
        Self { mesh, kept, affinities: Arc::default() }
    }

    /// Sends a request to a peer's service, keeping its HTTP version.
    pub(crate) async fn to_peer(
        &self,
        target: &Target,
        request: Request<Incoming>,
    ) -> Result<Response<Forwarded>, ApiError> {
        let mut exchange = Exchange::new(target, request);
        let mut conversation = None;
        if exchange.is_to_tag() {
            conversation = Some(Box::pin(exchange.read_conversation(&self.affinities)).await);
        }
        let (response, replica) = loop {
            let lost = match self.attempt(&mut exchange).await {
                Ok((response, None)) => break (response, exchange.replica.take()),
                Ok((response, Some(fate))) => Box::pin(exchange.on_loss(fate, Ok(response))),
                Err(Failure { error, fate }) => Box::pin(exchange.on_loss(fate, Err(error))),
            };
            if let Some(answer) = lost.await {
                break answer?;
            }
        };
        Ok(match replica.zip(conversation) {
            Some((replica, conversation)) => {
                served(response, &exchange.head.method, replica, conversation)
            }
            None => response.map(Forwarded::new),
        })
    }

    /// Sends a request once. The response has a fate unless it comes from the program.
    async fn attempt(
        &self,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Response<Received>, Option<Fate>), Failure> {
        let target = exchange.target;
        let (key, carrier) = Box::pin(self.connection(exchange)).await?;
        if carrier.is_some() {
            debug!(was_kept = exchange.was_kept, "waiting for the host's response");
        }
        let (response, own) = match carrier {
            Some(Carrier::Shared(channel)) => (exchange.send_shared(channel).await?, None),
            Some(Carrier::Own(mut own)) => (Box::pin(exchange.send(&mut own)).await?, Some(own)),
            None => {
                let (response, own) = Box::pin(self.send_early(&key, exchange)).await?;
                (response, Some(own))
            }
        };
        let fate = fate_of(&response, &exchange.head.method);
        if fate == Some(Fate::Unread) {
            return Err(Failure::unread(target));
        }
        // A daemon that has not read a body may be about to close the stream.
        if let Some(connection) = own.filter(|_| fate.is_none() || exchange.body.is_empty()) {
            self.kept.put(key, connection);
        }
        if let Some(replica) = &exchange.replica {
            if fate == Some(Fate::Down) {
                return Err(Failure::target_down(target));
            }
            replica.on_answer();
        }
        Ok((response, fate))
    }

    /// Chooses the member if the target is a tag, and takes a kept stream or opens one. There is
    /// no carrier for a request that is to be written while its stream opens.
    async fn connection(
        &self,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Key, Option<Carrier>), Failure> {
        let target = exchange.target;
        exchange.was_kept = false;
        if exchange.is_to_tag() {
            debug!("choosing a replica");
            let chosen = self.mesh.choose(target, &mut exchange.call).await;
            exchange.replica = Some(chosen.map_err(Failure::no_stream)?);
        }
        let key = exchange.key();
        let needs = exchange.needs();
        let mut turn = None;
        if exchange.call.may_reuse() {
            let mut kept = self.kept.take(&key, needs).await;
            if kept.is_none() && key.http2 {
                turn = self.kept.turn(&key).await;
                kept = self.kept.take(&key, needs).await;
            }
            if let Some(carrier) = kept {
                exchange.was_kept = true;
                return Ok((key, Some(carrier)));
            }
        }
        let is_first = !self.kept.has_offer(&key);
        if is_first && needs.is_shareable && !key.http2 && !exchange.is_to_tag() {
            return Ok((key, None));
        }
        let (key, connection) = Box::pin(self.open(exchange)).await?;
        drop(turn);
        if is_first || !needs.is_shareable {
            return Ok((key, Some(Carrier::Own(connection))));
        }
        let carrier = self.kept.share_new(&key, connection);
        Ok((key, Some(carrier)))
    }

    async fn open(&self, exchange: &mut Exchange<'_>) -> Result<(Key, Connection), Failure> {
        let target = exchange.target;
        let opening = match &mut exchange.replica {
            Some(replica) => replica.open(&mut exchange.call),
            None => self.mesh.open(target, &mut exchange.call),
        };
        let stream = opening.await.map_err(Failure::no_stream)?;
        // Another member may have stood in.
        let key = exchange.key();
        let host = stream.on_pooled();
        let opened = Connection::over(Box::new(stream), key.http2).await;
        let mut connection = opened.map_err(|cause| Failure::of_http(target, &cause))?;
        connection.host = host;
        self.kept.on_opened(&key, connection.host.as_ref());
        if let Some(shared) = connection.share() {
            self.kept.put(key.clone(), shared);
        }
        Ok((key, connection))
    }

    /// Opens a stream, writes the request meanwhile, and waits for the head of its response.
    async fn send_early(
        &self,
        key: &Key,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Response<Received>, Connection), Failure> {
        let target = exchange.target;
        let lost = |cause| Failure::of_http(target, &cause);
        let (early, place) = EarlyStream::new(&mut exchange.call);
        let mut connection = Connection::over(Box::new(early), false).await.map_err(lost)?;
        let request = exchange.request(&connection)?;
        let call = &mut exchange.call;
        let opening = async {
            let opened = self.mesh.open(target, call).await;
            let stream = match opened {
                Ok(stream) => stream,
                Err(error) if call.may_have_arrived() => return Err(Failure::in_doubt(error)),
                Err(error) => return Err(Failure::no_stream(error)),
            };
            debug!(was_kept = false, "waiting for the host's response");
            let host = stream.on_pooled();
            self.kept.on_opened(key, host.as_ref());
            if let Err(mut stream) = place.send(stream) {
                stream.abort();
            }
            Ok(host)
        };
        let sending = async { connection.send(request, Form::Origin).await.map_err(lost) };
        let (response, host) = tokio::try_join!(sending, opening)?;
        connection.host = host;
        note_farewell(&mut connection, &response);
        Ok((response.map(Received::Plain), connection))
    }
}

impl<'a> Exchange<'a> {
    fn new(target: &'a Target, request: Request<Incoming>) -> Self {
        let (head, body) = request.into_parts();
        let body = Replay::new(replay::boxed(body), REPLAY_BYTES_MAX);
        let call = Call::new(CallLimit::PATIENT);
        Self { target, head, body, call, replica: None, was_kept: false, earlier: None }
    }

    fn is_to_tag(&self) -> bool {
        matches!(self.target.peer, Peer::Tag(_))
    }

    fn is_safe(&self) -> bool {
        self.head.method.is_safe() && self.body.is_empty()
    }

    fn needs(&self) -> Needs {
        // A repeat takes a stream of its own, which cannot be going away already.
        let is_shareable =
            self.call.may_reuse() && shared::is_shareable(&self.head, self.body.length());
        Needs { is_safe: self.is_safe(), is_shareable }
    }

    fn key(&self) -> Key {
        let member = self.replica.as_ref().map(|replica| replica.member());
        Key { target: self.target.clone(), member, http2: self.head.version == Version::HTTP_2 }
    }

    /// Ties the call to the member that holds its session or task.
    async fn read_conversation(&mut self, affinities: &Arc<Affinities>) -> Conversation {
        let conversation =
            Conversation::read(affinities, self.target, &mut self.head, &self.body).await;
        self.call.set_recipient(match conversation.owner() {
            Some(owner) if owner.holds_session => Recipient::Session(owner.member),
            Some(owner) => Recipient::Task(owner.member),
            None => Recipient::AnyMember,
        });
        conversation
    }

    /// Writes the request, and waits for the head of its response.
    async fn send(&mut self, connection: &mut Connection) -> Result<Response<Received>, Failure> {
        let request = self.request(connection)?;
        let host = connection.host.clone();
        // A safe request can afford to wait for the stream to break, since it is then repeated.
        let is_watched = !self.is_safe() && connection.idle > BACK_TO_BACK;
        let response = {
            let sent = pin!(connection.send(request, Form::Origin));
            let sent = self.await_head(host.as_deref(), is_watched, sent).await?;
            sent.map_err(|cause| Failure::of_http(self.target, &cause))?
        };
        if !self.was_kept {
            note_farewell(connection, &response);
        }
        Ok(response.map(Received::Plain))
    }

    async fn send_shared(&self, channel: Channel) -> Result<Response<Received>, Failure> {
        let host = channel.stream().host.clone();
        // The rest of a burst learns of a dead host as soon as it would on new streams.
        let may_wait = self.is_safe() && channel.is_alone;
        let is_watched = !may_wait && channel.idle > BACK_TO_BACK;
        let sent = pin!(channel.send(&self.head, self.outgoing()?));
        let sent = self.await_head(Some(&*host), is_watched, sent).await?;
        sent.map_err(|Lost { cause, is_unprocessed }| {
            Failure::of_cause(self.target, &*cause, is_unprocessed)
        })
    }

    fn request(&self, connection: &Connection) -> Result<Request<Outgoing>, Failure> {
        let mut request = Request::from_parts(self.head.clone(), self.outgoing()?);
        if !self.was_kept && !connection.announces_close {
            request.headers_mut().insert(KEEP_ALIVE, HeaderValue::from_static(FAREWELL_WANTED));
        }
        Ok(request)
    }

    fn outgoing(&self) -> Result<Outgoing, Failure> {
        self.body.restart().ok_or_else(|| {
            Failure::no_stream(ApiError::new(Code::Usage, "the request body is incomplete"))
        })
    }

    /// Runs `sent`. If the host `is_watched`, this fails once that is known to have died.
    async fn await_head<T, E>(
        &self,
        host: Option<&dyn Host>,
        is_watched: bool,
        sent: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Failure> {
        if let Some(host) = host {
            host.on_request();
        }
        let is_gone = async {
            let Some(host) = host.filter(|_| is_watched) else { return false };
            host.is_gone().await
        };
        let awaited = AwaitedHead(self.replica.as_deref());
        let sent = tokio::select! {
            biased;
            sent = sent => Ok(sent),
            true = is_gone => Err(Failure::silent(self.target, self.is_safe())),
        };
        awaited.end();
        if let (Some(host), Ok(Ok(_))) = (host, &sent) {
            host.on_response();
        }
        sent
    }

    /// Ends an attempt that the program has not answered. Returns `None` if another one follows.
    async fn on_loss(
        &mut self,
        fate: Fate,
        result: Result<Response<Received>, ApiError>,
    ) -> Option<Answer> {
        let was_kept = self.was_kept;
        debug!(?fate, error = ?result.as_ref().err(), was_kept, "an attempt failed");
        let replica = self.replica.take();
        let is_response = result.is_ok();
        if let Some(replica) = &replica {
            if matches!(fate, Fate::Down | Fate::Broken | Fate::Cut) && !self.body.has_failed() {
                replica.on_failure();
            }
            if is_response && self.call.owner().is_none() {
                let alike = replica.alike().await;
                self.call.exclude(&alike);
            }
        }
        let member = replica.as_ref().map(|replica| replica.member());
        let is_idempotent = self.head.method.is_idempotent();
        let answer = result.map(|response| (response, replica));
        match self.call.on_loss(Loss { fate, member, was_kept, is_idempotent }) {
            // The restart stops the upload, and with it a response that may yet be the answer.
            Verdict::Again if is_response || self.body.restart().is_some() => {
                self.earlier = Some(Box::new(answer));
                None
            }
            Verdict::Again | Verdict::Fail => Some(answer),
            Verdict::Exhausted => Some(self.earlier.take().map_or(answer, |earlier| *earlier)),
            Verdict::SessionEnded => {
                Some(answer.map_err(|cause| session_ended(self.target, &cause)))
            }
        }
    }
}

/// Notes whether the first response on a stream promises a farewell.
fn note_farewell(connection: &mut Connection, response: &Response<Incoming>) {
    let promise = response.headers().get(KEEP_ALIVE);
    connection.announces_close |= promise.is_some_and(|value| value == FAREWELL_GIVEN);
}

/// Names the member in its response, and ties to it what the response begins.
fn served(
    mut response: Response<Received>,
    method: &Method,
    replica: Box<dyn Replica>,
    conversation: Conversation,
) -> Response<Forwarded> {
    let member = replica.member();
    let id = member.to_string();
    let name = replica.name().map_or_else(|| id.clone(), |name| name.to_string());
    for (header, text) in [(REPLICA, name), (REPLICA_ID, id)] {
        if let Ok(value) = HeaderValue::try_from(text) {
            response.headers_mut().insert(header, value);
        }
    }
    let watcher = conversation.on_response(member, response.status(), response.headers());
    let judge = Judge::new(replica, method, response.status(), response.headers());
    let mut response = response.map(Forwarded::new);
    response.body_mut().judge = Some(judge);
    response.body_mut().watcher = watcher;
    response
}

/// Builds the 404 after which an MCP client starts a new session.
fn session_ended(target: &Target, cause: &ApiError) -> ApiError {
    let message = format!("the member of {} that held this session is gone", target.peer);
    ApiError::new(Code::NotFound, message).why(cause.message.clone()).hint("start a new session")
}
