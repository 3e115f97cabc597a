//! Serves the HTTP in a connection to a peer's service like the gateway's other requests.
//!
//! ```text
//! open a stream ──► who speaks first? ── the server, or not HTTP ──► plain bytes
//!   └ the host drains ──┘    └── a request ──► each one goes where its session or task is
//! ```
//! The stream comes first, so that a tunnel to nobody fails and a server can greet.

use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;

use homing_api::ApiError;
use homing_api::streams::Reads;
use homing_retry::{Call, CallLimit};
use homing_types::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use super::client::TunnelClient;
use super::detect::{Facts, Traffic, classify, is_from_browser};
use super::tie::{Choice, Tie};
use crate::limits::{AGENT_SERVICES_MAX, DETECTION_WAIT_MAX};
use crate::mesh::MeshStream;
use crate::serve::{self, Gateway, PREFACE};
use crate::splice::splice;
use crate::target::{Peer, Target};

/// Room for the head of a usual request.
const READ_BYTES: usize = 2_048;

/// The way to one service, for connections by `CONNECT`, SOCKS, `homing forward` or an SDK.
pub struct PeerTunnel {
    gateway: Gateway,
    target: Target,
    choice: Choice,
}

impl PeerTunnel {
    /// Creates one that shares sessions and tasks with the gateway's other routes.
    #[must_use]
    pub fn new(gateway: Gateway, target: Target, choice: Choice) -> Self {
        Self { gateway, target, choice }
    }

    /// Refuses the requests that a browser makes for a page of another origin.
    #[must_use]
    pub fn refusing_pages(mut self) -> Self {
        self.gateway.refuses_pages = true;
        self
    }

    /// Returns whether a connection that begins so is served by request, or `None` if that is open.
    #[must_use]
    pub fn takes(&self, reads: Reads, first: &[u8]) -> Option<bool> {
        let is_known = self.is_known();
        let is_named = match self.target.service.as_str() {
            "mcp" => true,
            "a2a" => reads == Reads::Http,
            _ => false,
        };
        let is_tag = matches!(self.target.peer, Peer::Tag(_));
        let traffic = classify(first, Facts { reads, is_tag, is_agent: is_known || is_named })?;
        if traffic == Traffic::Agent && !is_known {
            let mut known = self.gateway.agent_services.lock();
            if known.len() >= AGENT_SERVICES_MAX {
                known.clear();
            }
            known.insert(self.target.clone());
        }

        // A browser uses one connection for several pages, so each of its requests is checked.
        let is_guarded =
            self.gateway.refuses_pages && reads == Reads::Http && is_from_browser(first);
        Some(traffic != Traffic::Bytes || self.takes_all() || is_guarded)
    }

    /// An SDK believes `Homing-Replica`, so no response from a tag may reach it unread.
    fn takes_all(&self) -> bool {
        self.choice == Choice::PerRequest && matches!(self.target.peer, Peer::Tag(_))
    }

    fn is_known(&self) -> bool {
        self.gateway.agent_services.lock().contains(&self.target)
    }

    /// Resolves if a connection should begin without a stream, with the host that refuses one. Its
    /// drain may be waiting for the very reply or poll that the client is about to send.
    pub async fn until_draining(&self) -> NodeId {
        if !self.is_known() {
            return pending().await;
        }
        self.gateway.mesh.until_draining(&self.target).await
    }

    /// Adds the client's bytes to `first` until it can return whether they are served by request.
    /// A `greeting` of the server says that they are not, and is passed on.
    ///
    /// # Errors
    /// If the client has failed.
    pub async fn detect(
        &self,
        reads: Reads,
        client: &mut (impl AsyncRead + AsyncWrite + Unpin),
        first: &mut Vec<u8>,
        greeting: Option<impl Future<Output = Vec<u8>>>,
    ) -> std::io::Result<bool> {
        let mut greeting = pin!(async {
            match greeting {
                Some(greeting) if !self.takes_all() => greeting.await,
                _ => pending().await,
            }
        });
        let mut deadline = None;

        loop {
            if let Some(is_taken) = self.takes(reads, first) {
                return Ok(is_taken);
            }

            // The limit starts with the client's first byte, because an idle client may still send
            // a request.
            if deadline.is_none() && !first.is_empty() {
                deadline = Some(Instant::now() + DETECTION_WAIT_MAX);
            }

            first.reserve(READ_BYTES);
            tokio::select! {
                biased;
                read = client.read_buf(first) => if read? == 0 {
                    return Ok(false);
                },
                bytes = &mut greeting => return client.write_all(&bytes).await.map(|()| false),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    return Ok(self.takes_all());
                }
            }
        }
    }

    /// Serves requests until the client closes. `first` has been read from it.
    // Boxed, because the server that this runs is also the one that opens tunnels.
    pub fn serve(
        &self,
        client: Box<dyn MeshStream>,
        first: Vec<u8>,
        stream: Option<Box<dyn MeshStream>>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        debug!(peer = %self.target.peer, service = %self.target.service, "a tunnel carries HTTP");
        let gateway = Arc::new(Gateway {
            upstream: self.gateway.upstream.for_tunnel(Tie::new(stream, self.choice)),
            tunnel: Some(self.target.clone()),
            ..self.gateway.clone()
        });
        let is_http2 = first.starts_with(PREFACE);
        let (open, closed) = oneshot::channel();
        let client = TunnelClient::new(client, first, Arc::downgrade(&gateway), open);
        Box::pin(async move {
            if is_http2 {
                Box::pin(serve::http2(gateway, client)).await;
            } else {
                serve::http1(gateway, client).await;
            }
            closed.await.ok();
        })
    }

    pub(super) async fn open(&self) -> Result<Box<dyn MeshStream>, ApiError> {
        self.gateway.mesh.open(&self.target, &mut Call::new(CallLimit::PATIENT)).await
    }

    /// Carries a connection of `CONNECT` or SOCKS, whatever its protocol.
    pub(super) async fn carry(
        &self,
        mut client: Box<dyn MeshStream>,
        mut first: Vec<u8>,
        mut stream: Option<Box<dyn MeshStream>>,
    ) {
        let reads = stream.as_ref().map_or(Reads::Http, |stream| stream.reads());
        let greeting = stream.as_mut().map(|stream| stream.read_greeting());
        let detected = self.detect(reads, &mut client, &mut first, greeting).await;
        match (detected, stream) {
            (Ok(true), stream) => self.serve(client, first, stream).await,
            (Ok(false), Some(stream)) => splice(client, first, stream).await,
            (Ok(false), None) => match self.open().await {
                Ok(stream) => splice(client, first, stream).await,
                Err(_) => client.abort(),
            },
            (Err(_), Some(mut stream)) => {
                stream.write_all(&first).await.ok();
                stream.abort();
                stream.deliver().await;
            }
            (Err(_), None) => {}
        }
    }
}
