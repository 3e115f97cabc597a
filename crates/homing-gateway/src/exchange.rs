//! One request to a peer: how it is written, and what follows when an attempt is lost.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_retry::{Call, CallLimit, Fate, Loss, Recipient, Verdict};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{Request, Response, Version};
use tracing::debug;

use crate::affinity::{Affinities, Conversation};
use crate::connection::{Connection, Form};
use crate::failure::Failure;
use crate::hop::{FAREWELL_GIVEN, FAREWELL_WANTED, KEEP_ALIVE};
use crate::kept::{Key, Needs};
use crate::limits::{BACK_TO_BACK, DELIVERY_PATIENCE, REPLAY_BYTES_MAX};
use crate::mesh::{Host, Replica};
use crate::outcome::AwaitedHead;
use crate::received::Received;
use crate::replay::{self, Outgoing, Replay};
use crate::shared::{self, Channel, Lost};
use crate::target::{Peer, Target};

/// A request across its attempts.
pub(crate) struct Exchange<'a> {
    pub(crate) target: &'a Target,
    pub(crate) head: Parts,
    pub(crate) body: Replay,
    pub(crate) call: Call,
    /// The member of the current attempt, if the target is a tag.
    pub(crate) replica: Option<Box<dyn Replica>>,
    /// Whether the current attempt uses a kept stream.
    pub(crate) was_kept: bool,
    /// The result of the attempt before, for when no other member is left.
    earlier: Option<Box<Answer>>,
}

/// What the client is told: a response with the member that gave it, or an error.
type Answer = Result<(Response<Received>, Option<Box<dyn Replica>>), ApiError>;

impl<'a> Exchange<'a> {
    pub(crate) fn new(target: &'a Target, request: Request<Incoming>) -> Self {
        let (head, body) = request.into_parts();
        let body = Replay::new(replay::boxed(body), REPLAY_BYTES_MAX);
        let call = Call::new(CallLimit::PATIENT);
        Self { target, head, body, call, replica: None, was_kept: false, earlier: None }
    }

    pub(crate) fn is_to_tag(&self) -> bool {
        matches!(self.target.peer, Peer::Tag(_))
    }

    fn is_safe(&self) -> bool {
        self.head.method.is_safe() && self.body.is_empty()
    }

    pub(crate) fn needs(&self) -> Needs {
        // A repeat takes a stream of its own, which cannot be going away already.
        let is_shareable =
            self.call.may_reuse() && shared::is_shareable(&self.head, self.body.length());
        Needs { is_safe: self.is_safe(), is_shareable }
    }

    pub(crate) fn key(&self) -> Key {
        let member = self.replica.as_ref().map(|replica| replica.member());
        Key { target: self.target.clone(), member, http2: self.head.version == Version::HTTP_2 }
    }

    /// Ties the call to the member that holds its session or task.
    pub(crate) async fn read_conversation(&mut self, affinities: &Arc<Affinities>) -> Conversation {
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
    pub(crate) async fn send(
        &mut self,
        connection: &mut Connection,
    ) -> Result<Response<Received>, Failure> {
        let request = self.request(connection)?;
        let host = connection.host.clone();
        // A safe request can afford to wait for the stream to break, since it is then repeated.
        let is_urgent = !self.is_safe() && connection.idle > BACK_TO_BACK;
        let response = {
            let sent = pin!(connection.send(request, Form::Origin));
            let sent = self.await_head(host.as_deref(), is_urgent, sent).await?;
            sent.map_err(|cause| Failure::of_http(self.target, &cause))?
        };
        if !self.was_kept {
            note_farewell(connection, &response);
        }
        Ok(response.map(Received::Plain))
    }

    pub(crate) async fn send_shared(
        &self,
        channel: Channel,
    ) -> Result<Response<Received>, Failure> {
        let host = channel.stream().host.clone();
        // The rest of a burst learns of a dead host as soon as it would on new streams.
        let may_wait = self.is_safe() && channel.is_alone;
        let is_urgent = !may_wait && channel.idle > BACK_TO_BACK;
        let sent = pin!(channel.send(&self.head, self.outgoing()?));
        let sent = self.await_head(Some(&*host), is_urgent, sent).await?;
        sent.map_err(|Lost { cause, is_unprocessed }| {
            Failure::of_cause(self.target, &*cause, is_unprocessed)
        })
    }

    pub(crate) fn request(&self, connection: &Connection) -> Result<Request<Outgoing>, Failure> {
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

    /// Runs `sent`. It fails if the host is offline and has not acknowledged the request.
    async fn await_head<T, E>(
        &self,
        host: Option<&dyn Host>,
        is_urgent: bool,
        sent: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, Failure> {
        if let Some(host) = host {
            host.on_request();
        }
        let is_gone = async {
            let Some(host) = host else { return false };
            if is_urgent {
                return host.is_gone(Duration::ZERO).await;
            }
            tokio::time::sleep(DELIVERY_PATIENCE).await;
            host.is_gone(DELIVERY_PATIENCE).await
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
    pub(crate) async fn on_loss(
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
pub(crate) fn note_farewell(connection: &mut Connection, response: &Response<Incoming>) {
    let promise = response.headers().get(KEEP_ALIVE);
    connection.announces_close |= promise.is_some_and(|value| value == FAREWELL_GIVEN);
}

/// Builds the 404 after which an MCP client starts a new session.
fn session_ended(target: &Target, cause: &ApiError) -> ApiError {
    let message = format!("the member of {} that held this session is gone", target.peer);
    ApiError::new(Code::NotFound, message).why(cause.message.clone()).hint("start a new session")
}
