//! HTTP requests and event streams, shared by the two HTTP transports.

use homing_api::ApiError;
use homing_mcp::message::Message;
use homing_tools::client::REDIRECTS_MAX;
use homing_tools::client::events::{Event, EventStream};
use homing_tools::client::reply::{Reply, redirect, request};
use homing_tools::tunnel::{Holder, is_gone, is_unread};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Response, StatusCode};

use super::leg::Leg;
use super::remote::Remote;

/// Why a request has no reply from the server.
pub(super) enum Failure {
    /// The server has not acted on it, and will take no new work.
    Unread(ApiError),
    Other(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

/// The way to one host's server.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) remote: &'a Remote,
    pub(super) holder: &'a Holder,
    /// Whether any other server could take the request.
    pub(super) is_free: bool,
}

impl Route<'_> {
    /// Sends a request, following redirects that keep the method and stay within the service.
    pub(super) async fn send(
        self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: &str,
    ) -> Result<Reply, Failure> {
        let mut path = path.to_owned();
        let mut redirects = 0;
        loop {
            let request = request(&method, &path, headers.clone(), body)?;
            let stream = self.remote.open_at(self.holder, self.is_free).await.map_err(|error| {
                if is_gone(&error) { Failure::Unread(error) } else { Failure::Other(error) }
            })?;
            let response = self.remote.tunnel.exchange(stream, request).await?;
            match redirect(&path, &response) {
                Some(next) if redirects < REDIRECTS_MAX => path = next,
                _ => return self.read(path, response).await,
            }
            redirects += 1;
        }
    }

    async fn read(self, path: String, response: Response<Incoming>) -> Result<Reply, Failure> {
        let is_unread = is_unread(&response);
        if is_unread && response.status() == StatusCode::SERVICE_UNAVAILABLE {
            return Err(Failure::Unread(self.remote.tunnel.host_is_leaving()));
        }
        let reply = Reply::read(path, response, |error| self.remote.tunnel.broken(error)).await?;
        if is_unread { Err(Failure::Unread(reply.unexpected())) } else { Ok(reply) }
    }
}

/// Fails unless the server has accepted a message that gets no response here.
pub(super) fn accepted(reply: &Reply) -> Result<(), Failure> {
    if reply.status.is_success() { Ok(()) } else { Err(reply.unexpected().into()) }
}

/// Delivers messages to the client until the HTTP response ends or `awaited` is answered.
pub(super) async fn forward(
    events: &mut EventStream,
    leg: &Leg,
    awaited: Option<&str>,
) -> Option<Message> {
    loop {
        if let Event::Frame(frame) = events.next().await?
            && let Some(response) = leg.receive(*frame, awaited).await
        {
            return Some(response);
        }
    }
}
