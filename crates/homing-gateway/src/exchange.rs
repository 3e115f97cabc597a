//! One request to a peer: how it is written, and what follows when an attempt is lost.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use homing_api::{ApiError, Code};
use homing_mcp::observe::Framing;
use homing_mcp::observe::shared::{Reading, Readings};
use homing_retry::{Call, CallLimit, Fate, Loss, Recipient, Verdict};
use homing_types::NodeId;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT, HeaderValue, TRANSFER_ENCODING, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Request, Response, Version};
use tracing::debug;

use crate::answer::{Answer, Place, Sent};
use crate::connection::{Connection, Form};
use crate::failure::Failure;
use crate::forwarded::Forwarded;
use crate::hop::{FAREWELL_GIVEN, FAREWELL_WANTED, KEEP_ALIVE};
use crate::kept::Key;
use crate::limits::{BACK_TO_BACK, DELIVERY_PATIENCE, REPLAY_BYTES_MAX, SMALL_BODY_BYTES_MAX};
use crate::mesh::{Holder, Host, Replica};
use crate::outcome::AwaitedHead;
use crate::received::Received;
use crate::replay::{self, Outgoing, Replay, SourceBody};
use crate::target::{Peer, Target};
use crate::upload::Upload;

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
    earlier: Option<Box<Sent>>,
    /// Whether the current attempt's stream leads to a host that other requests must not get.
    pub(crate) is_aside: bool,
    /// What has been read of the body, if it is observed.
    pub(crate) reading: Option<Reading>,
    /// The same for the response to the current attempt.
    response_reading: Option<Reading>,
}

/// Where a request is sent.
#[derive(Clone, Copy)]
pub(crate) enum Aim {
    /// To any agent that the target means, or a successor.
    Any,
    /// To this agent, as new work.
    Member(NodeId),
    /// To where the work is that it continues, even if that host drains.
    Holder(Place),
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(target: &'a Target, request: Request<Incoming>) -> Self {
        let (mut head, body) = request.into_parts();
        let body = match head.extensions.remove() {
            Some(watch) => SourceBody::new(Upload { body, watch }),
            None => replay::boxed(body),
        };
        Self::of(target, head, Replay::new(body, REPLAY_BYTES_MAX))
    }

    /// Creates a request that the gateway makes on a client's behalf.
    pub(crate) fn own(target: &'a Target, head: Parts, body: Bytes) -> Self {
        let mut exchange = Self::of(target, head, Replay::of_bytes(Bytes::new()));
        exchange.set_body(body);
        exchange
    }

    fn of(target: &'a Target, head: Parts, body: Replay) -> Self {
        Self {
            target,
            head,
            body,
            call: Call::new(CallLimit::PATIENT),
            replica: None,
            was_kept: false,
            earlier: None,
            is_aside: false,
            reading: None,
            response_reading: None,
        }
    }

    pub(crate) fn set_body(&mut self, body: Bytes) {
        for name in [CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT] {
            self.head.headers.remove(name);
        }
        self.body = Replay::of_bytes(body);
        self.reading = None;
    }

    /// Has the body read as JSON-RPC, for the gateway and the call log together.
    pub(crate) fn observe(&mut self) -> Reading {
        let reading = self.reading.insert(Reading::kept());
        self.body.observe(reading.clone().observer(Framing::Json));
        reading.clone()
    }

    fn readings(&mut self) -> Option<Readings> {
        let request = self.reading.clone()?;
        let response = self.response_reading.insert(Reading::default()).clone();
        Some(Readings { request, response })
    }

    pub(crate) fn is_to_tag(&self) -> bool {
        matches!(self.target.peer, Peer::Tag(_))
    }

    pub(crate) fn is_safe(&self) -> bool {
        self.head.method.is_safe() && self.body.is_empty()
    }

    /// Returns whether the request may be written while its stream opens. It must be easy to send
    /// again, and be meant for whoever has the name.
    pub(crate) fn may_go_early(&self) -> bool {
        self.head.version == Version::HTTP_11
            && ![UPGRADE, EXPECT].iter().any(|name| self.head.headers.contains_key(name))
            && self.body.length().is_some_and(|length| length <= SMALL_BODY_BYTES_MAX)
            && self.call.may_reuse()
            && self.call.owner().is_none()
            && !self.is_to_tag()
    }

    pub(crate) fn key(&self) -> Key {
        let member = self.replica.as_ref().map(|replica| replica.member());
        Key { target: self.target.clone(), member, http2: self.head.version == Version::HTTP_2 }
    }

    /// Begins a new call for the request.
    pub(crate) fn aim(&mut self, aim: Aim) {
        self.earlier = None;
        self.call = Call::new(CallLimit::PATIENT);
        self.call.set_recipient(match aim {
            Aim::Any if self.is_to_tag() => Recipient::AnyMember,
            Aim::Any => Recipient::Peer,
            Aim::Member(member) => Recipient::Session(member),
            Aim::Holder(place) => Recipient::Task(place.member),
        });
        if let Aim::Holder(Place { endpoint: Some(endpoint), .. }) = aim {
            self.call.set_endpoint(endpoint);
        }
    }

    /// Returns whether a host was not there for the request, which may safely go to another.
    pub(crate) fn may_go_elsewhere(&self, sent: &Sent) -> bool {
        let is_unserved = match sent {
            Ok(answer) => answer.fate == Some(Fate::Down),
            Err(Failure { fate, error }) => match fate {
                Fate::Absent | Fate::Down | Fate::Unread => true,
                Fate::Unopened => error.code.denies_access() && self.call.owner().is_some(),
                Fate::Broken | Fate::Cut => self.is_safe(),
                Fate::Refused => false,
            },
        };
        is_unserved && self.body.is_repeatable()
    }

    /// Ends an attempt that has got a response.
    pub(crate) fn on_response(
        &mut self,
        response: Response<Received>,
        fate: Option<Fate>,
        holder: Option<Holder>,
    ) -> Answer {
        let replica = self.replica.take();
        let member = replica.as_ref().map(|it| Place { member: it.member(), endpoint: None });
        let place = holder.map(Place::from).or(member);
        let reading = self.response_reading.take();
        Answer { response: response.map(Forwarded::new), fate, place, leg: 0, replica, reading }
    }

    /// Writes the request, and waits for the head of its response.
    pub(crate) async fn send(
        &mut self,
        connection: &mut Connection,
    ) -> Result<Response<Received>, Failure> {
        let mut request = self.request(connection)?;
        let host = connection.host.clone();
        if let Some(host) = &host {
            let readings = self.readings();
            request.body_mut().record = host.record(&self.head, readings);
        }
        let record = request.body().record.clone();

        // A safe request can afford to wait for the stream to break, since it is then repeated.
        let is_urgent = !self.is_safe() && connection.idle > BACK_TO_BACK;
        let response = {
            let sent = pin!(connection.send(request, Form::Origin));
            let sent = self.await_head(host.as_deref(), is_urgent, sent).await?;
            if let Some(record) = &record
                && sent.as_ref().is_err_and(|cause| cause.is_unprocessed)
            {
                record.discard();
            }
            sent.map_err(|cause| Failure::of_http(self.target, &cause))?
        };

        // Only the first request on a stream asks for a farewell.
        if !self.was_kept {
            note_farewell(connection, &response);
        }

        if let Some(record) = &record {
            record.on_response(response.status(), response.headers());
            if response.body().is_end_stream() {
                record.on_end(None);
            }
        }
        Ok(response.map(|body| Received { body, record }))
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
    pub(crate) async fn on_loss(&mut self, fate: Fate, answer: Sent) -> Option<Sent> {
        let was_kept = self.was_kept;
        let error = answer.as_ref().err().map(|failure| &failure.error);
        debug!(?fate, ?error, was_kept, "an attempt failed");
        self.response_reading = None;

        let silent = self.replica.take();
        let replica = answer.as_ref().map_or(&silent, |answer| &answer.replica);
        let is_response = answer.is_ok();
        if let Some(replica) = replica {
            // A body that the client has broken off says nothing against the member.
            if matches!(fate, Fate::Down | Fate::Broken | Fate::Cut) && !self.body.has_failed() {
                replica.on_failure();
            }

            // Members with the same rules for this agent would give the same answer.
            if is_response && self.call.owner().is_none() {
                let alike = replica.alike().await;
                self.call.exclude(&alike);
            }
        }

        let member = replica.as_ref().map(|replica| replica.member());
        let is_idempotent = self.head.method.is_idempotent();
        match self.call.on_loss(Loss { fate, member, was_kept, is_idempotent }) {
            // The restart stops the upload, and with it a response that may yet be the answer.
            Verdict::Again if is_response || self.body.restart().is_some() => {
                self.earlier = Some(Box::new(answer));
                None
            }
            Verdict::Again | Verdict::Fail => Some(answer),
            Verdict::Exhausted => Some(self.earlier.take().map_or(answer, |earlier| *earlier)),
        }
    }
}

/// Notes whether the first response on a stream promises a farewell.
pub(crate) fn note_farewell(connection: &mut Connection, response: &Response<Incoming>) {
    let promise = response.headers().get(KEEP_ALIVE);
    connection.announces_close |= promise.is_some_and(|value| value == FAREWELL_GIVEN);
}
