//! The deprecated HTTP+SSE transport of MCP 2024-11-05.
//!
//! ```text
//! GET PATH ──► event "endpoint": the URL for messages, then every message of the server
//! POST URL ──► 202
//! ```
//! The session lasts as long as the event stream.

use homing_mcp::message::Message;
use homing_tools::client::events::{Event, EventStream};
use homing_tools::client::reply::resolve;
use hyper::{HeaderMap, Method};
use tokio::time::timeout;

use super::http::{self, Failure, Route};
use super::limits::HANDSHAKE_TIMEOUT;

/// Opens a session, and returns the URL for its messages with the server's events.
pub(super) async fn open(route: Route<'_>, path: &str) -> Result<(String, EventStream), Failure> {
    let mut reply = route.send(Method::GET, path, HeaderMap::new(), "").await?;
    let mut events = EventStream::new(reply.events.take().ok_or_else(|| reply.unexpected())?);
    let Ok(Some(Event::Endpoint(url))) = timeout(HANDSHAKE_TIMEOUT, events.next()).await else {
        return Err(reply.unexpected().into());
    };
    let endpoint = resolve(&reply.path, &url).ok_or_else(|| reply.unexpected())?;
    Ok((endpoint, events))
}

pub(super) async fn post(
    route: Route<'_>,
    endpoint: &str,
    message: &Message,
) -> Result<(), Failure> {
    http::accepted(&route.send(Method::POST, endpoint, HeaderMap::new(), &message.line).await?)
}
