//! The route of the HTTP transport: one stream of the local API for each request.

use std::fmt::Display;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_mcp::message::Message;
use homing_mcp_client::client::headers::ToolHeaders;
use homing_mcp_client::client::reply::Reply;
use homing_mcp_client::client::route::{Event, Exchange, Fault, Route};
use homing_mcp_client::tunnel::{Holder, is_gone, is_unread};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use parking_lot::Mutex;

use super::leg::Leg;
use super::remote::is_fatal;

/// The way to one host's server.
pub(super) struct HostRoute {
    pub(super) leg: Leg,
    pub(super) holder: Holder,
}

impl Route for HostRoute {
    fn exchange(&self, request: Request<Full<Bytes>>, is_movable: bool) -> Exchange<'_> {
        Box::pin(async move {
            let stream =
                self.leg.remote.open_at(&self.holder, is_movable).await.map_err(|error| {
                    if is_gone(&error) { Fault::Unread(error) } else { Fault::Other(error) }
                })?;
            Ok(self.leg.remote.tunnel.exchange(stream, request).await?)
        })
    }

    fn check(&self, _posted: Option<&Message>, reply: &Reply) -> Result<(), Fault> {
        if !is_unread(reply.status, &reply.headers) {
            return Ok(());
        }
        Err(Fault::Unread(match reply.status {
            StatusCode::SERVICE_UNAVAILABLE => self.leg.remote.tunnel.host_is_leaving(),
            _ => reply.unexpected(),
        }))
    }

    fn report(&self, event: Event) -> BoxFuture<'_, ()> {
        Box::pin(self.leg.report(event))
    }

    fn tool_headers(&self) -> &Mutex<ToolHeaders> {
        &self.leg.remote.tools
    }

    fn broken(&self, why: &dyn Display) -> ApiError {
        self.leg.remote.tunnel.broken(why)
    }

    fn is_fatal(&self, error: &ApiError) -> bool {
        is_fatal(error)
    }

    fn retries(&self, error: &ApiError) -> bool {
        self.leg.remote.retries(error)
    }

    fn gives_up(&self, error: &ApiError) -> bool {
        self.leg.remote.looks_elsewhere(error)
    }
}
