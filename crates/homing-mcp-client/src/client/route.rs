//! What the [transport](super::transport) needs from its user, and what the two tell each other.

use std::fmt::Display;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_mcp::message::{Frame, Message};
use homing_mcp::moves::router::Outgoing;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Method, Request, Response};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::events::{self, EventStream};
use super::headers::ToolHeaders;
use super::limits::REDIRECTS_MAX;
use super::reply::{Reply, redirect, request};

/// The inputs of a transport, which closes when they end.
pub type Inputs = mpsc::Receiver<Input>;
/// The wait for the head of a response.
pub type Exchange<'a> = BoxFuture<'a, Result<Response<Incoming>, Fault>>;

/// What a transport is given.
pub enum Input {
    /// A message for the server.
    Message(Outgoing),
    /// The client will send nothing more, but still waits for responses.
    End,
}

/// What a transport reports.
pub enum Event {
    /// A message of the server, and the ID of the request on whose stream it came.
    Output(Message, Option<String>),
    /// Our own reply to a defective request of the server.
    Reply(Message),
    /// The server takes no new work. A message that it has not read is handed back.
    Left(Option<Message>, ApiError),
    /// The request with this ID gets no response, though the server may have read it.
    Failure(String, ApiError),
    /// Something has gone wrong that fails no request.
    Warning(String),
    /// The transport has ended, without having taken these inputs.
    Ended(Result<(), ApiError>, Inputs),
}

impl Event {
    /// Lists what follows from a server's frame on the stream of `request`.
    pub fn of_frame(frame: Frame, request: Option<&str>) -> Vec<Self> {
        let mut events = Vec::new();
        if let Some(defect) = &frame.defect {
            let why = defect.why.as_ref().unwrap_or(&defect.message);
            events.push(Self::Warning(format!("dropped output of the MCP server: {why}")));
        }
        let (onward, back) = frame.into_deliveries();
        events.extend(back.into_iter().map(Self::Reply));
        events.extend(onward.into_iter().map(|it| Self::Output(it, request.map(str::to_owned))));
        events
    }
}

/// Why an HTTP request has no reply from the server.
pub enum Fault {
    /// The server has not acted on it, and will take no new work.
    Unread(ApiError),
    /// Any other reason.
    Other(ApiError),
}

impl From<ApiError> for Fault {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

/// A transport's way to one server and to its own user.
pub trait Route: Send + Sync {
    /// Sends one HTTP request. If it `is_movable`, any other server could take it.
    fn exchange(&self, request: Request<Full<Bytes>>, is_movable: bool) -> Exchange<'_>;
    /// Sees each reply first, and fails if a daemon has written it in the server's place.
    fn check(&self, posted: Option<&Message>, reply: &Reply) -> Result<(), Fault>;
    /// Takes an event. The stream that it came on waits meanwhile.
    fn report(&self, event: Event) -> BoxFuture<'_, ()>;
    /// Returns what is known of the headers that the server's tools need.
    fn tool_headers(&self) -> &Mutex<ToolHeaders>;
    /// Words an incomplete response.
    fn broken(&self, why: &dyn Display) -> ApiError;

    /// Words a reply that lacks the expected message.
    fn unexpected(&self, reply: &Reply) -> ApiError {
        reply.unexpected()
    }

    /// Returns whether an error ends the transport, and not only its request.
    fn is_fatal(&self, _error: &ApiError) -> bool {
        false
    }

    /// Returns whether an answer to the server is sent again after it was left unread.
    fn retries(&self, _error: &ApiError) -> bool {
        false
    }

    /// Returns whether an idle session gives up a server that has left its `GET` unread.
    fn gives_up(&self, _error: &ApiError) -> bool {
        true
    }
}

impl dyn Route + '_ {
    /// Sends a request, following redirects that keep the method and stay within the service.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        outgoing: Option<&Outgoing>,
    ) -> Result<Reply, Fault> {
        let posted = outgoing.map(|outgoing| &outgoing.message);
        let body = posted.map_or("", |message| message.line.as_str());
        let is_movable = outgoing.is_some_and(|outgoing| outgoing.is_movable);
        let mut path = path.to_owned();
        let mut redirects = 0;
        let response = loop {
            let request = request(&method, &path, headers.clone(), body)?;
            let response = self.exchange(request, is_movable).await?;
            match redirect(&path, &response) {
                Some(next) if redirects < REDIRECTS_MAX => path = next,
                _ => break response,
            }
            redirects += 1;
        };
        let reply = Reply::read(path, response, self).await?;
        self.check(posted, &reply)?;
        Ok(reply)
    }

    /// Reports a frame from the server, except for the response to `awaited`, which is returned.
    pub(super) async fn receive(&self, frame: Frame, awaited: Option<&str>) -> Option<Message> {
        let mut response = None;
        for event in Event::of_frame(frame, awaited) {
            match event {
                Event::Output(message, Some(_)) if message.response_id() == awaited => {
                    response = Some(message);
                }
                event => self.report(event).await,
            }
        }
        response
    }

    /// Reports messages until the HTTP response ends or `awaited` is answered.
    pub(super) async fn forward(
        &self,
        stream: &mut EventStream,
        awaited: Option<&str>,
    ) -> Option<Message> {
        loop {
            if let events::Event::Frame(frame) = stream.next().await?
                && let Some(response) = self.receive(*frame, awaited).await
            {
                return Some(response);
            }
        }
    }
}
