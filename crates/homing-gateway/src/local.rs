//! The daemon's own use of the gateway: as a client without a socket, and as the server at `/mcp`.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::io::DuplexStream;

use crate::endpoint::EndpointBody;
use crate::forwarded::{Content, Forwarded};
use crate::mesh::MeshStream;
use crate::problem::Body;
use crate::serve::{self, Gateway};
use crate::target::Target;

/// The path of the MCP server that has the tools of all peers.
pub const TOOLS_PATH: &str = "/mcp";
/// What a connection in memory holds in each direction.
const BUFFER_BYTES: usize = 64 * 1_024;

/// The response of a [`LocalServer`].
pub type LocalResponse = Response<BoxStream<'static, Bytes>>;

/// A server inside the daemon.
pub trait LocalServer: Send + Sync + 'static {
    /// Answers a request that has passed the gateway's checks.
    fn answer(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, LocalResponse>;
}

impl Gateway {
    /// Adds the server at [`TOOLS_PATH`].
    #[must_use]
    pub fn with_tools(self, server: Arc<dyn LocalServer>) -> Self {
        Self { tools: Some(server), ..self }
    }

    /// Opens an HTTP/1 connection whose requests all go to one service.
    ///
    /// Its MCP sessions never move: the daemon's client must learn when their state is lost.
    #[must_use]
    pub fn connect(&self, target: Target) -> DuplexStream {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let mut gateway = Self { tunnel: Some(target), ..self.clone() };
        gateway.upstream.moves_sessions = false;
        homing_os::task::spawn(serve::http1(Arc::new(gateway), far));
        near
    }
}

pub(crate) fn body(pieces: BoxStream<'static, Bytes>) -> Body {
    Either::Left(EndpointBody::new(Forwarded::of(Content::stream(pieces.map(Ok)))))
}

/// HTTP shows a truncated message by itself.
#[async_trait]
impl MeshStream for DuplexStream {
    fn abort(&mut self) {}

    async fn deliver(&mut self) {}
}
