//! Upgrades connections to the daemon into streams to a peer.

use std::os::fd::BorrowedFd;

use hyper::header::{CONNECTION, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;

use super::{Client, header, internal, read_error};
use crate::error::ApiError;
use crate::handover;
use crate::streams::Protocol;
use crate::{
    HEADER_CONTINUES, HEADER_PEER, HEADER_PROTOCOL, HEADER_STREAM, UPGRADE_LISTENER,
    UPGRADE_PROTOCOL, UPGRADE_SOCKET,
};

/// A raw byte stream through the daemon to a peer.
#[derive(Debug)]
pub struct RawStream {
    /// The byte stream; `shutdown` half-closes it.
    pub io: TokioIo<Upgraded>,
    /// The stream's ID, for [`Client::stream_outcome`].
    pub id: u64,
    /// The peer's node ID in hex.
    pub peer: String,
    /// The protocol that the service announced.
    pub protocol: Protocol,
}

/// A stream that is waiting for a socket from the caller; dropping it aborts the stream.
#[derive(Debug)]
pub struct SocketStream {
    daemon: UnixStream,
    /// The stream's ID, for [`Client::stream_outcome`].
    pub id: u64,
    /// The protocol that the service announced.
    pub protocol: Protocol,
}

impl SocketStream {
    /// Passes a connected socket to the daemon, waits for the stream to end, and returns whether it
    /// ended cleanly.
    ///
    /// [`Client::stream_outcome`] has the reason for a failure. The caller's descriptor stays open,
    /// but must not be read or written.
    ///
    /// # Errors
    /// `internal` if the socket cannot be passed.
    pub async fn carry(self, socket: BorrowedFd<'_>) -> Result<bool, ApiError> {
        self.hand_over(&[socket]).await
    }

    /// Works like [`SocketStream::carry`] for a socket pair whose end `ours` the caller reads and
    /// writes. Both processes hold both ends open, so only `shutdown` produces an end of file and
    /// a crash is never mistaken for one.
    ///
    /// # Errors
    /// `internal` if the sockets could not be handed over.
    pub async fn carry_pair(
        self,
        theirs: BorrowedFd<'_>,
        ours: BorrowedFd<'_>,
    ) -> Result<bool, ApiError> {
        self.hand_over(&[theirs, ours]).await
    }

    async fn hand_over(mut self, sockets: &[BorrowedFd<'_>]) -> Result<bool, ApiError> {
        let given = handover::give_all(&self.daemon, sockets).await;
        given.map_err(|e| internal("the socket could not be handed over", &e))?;
        Ok(handover::ended(&mut self.daemon).await)
    }
}

impl Client {
    /// Upgrades a request to a raw byte stream.
    pub async fn upgrade(&self, path: &str) -> Result<RawStream, ApiError> {
        self.switch(path, UPGRADE_PROTOCOL, None).await
    }

    /// Upgrades a request to a stream that will use the caller's socket.
    pub async fn upgrade_socket(&self, path: &str) -> Result<SocketStream, ApiError> {
        self.switch_for_socket(path, UPGRADE_SOCKET).await
    }

    pub(super) async fn upgrade_listener(&self, path: &str) -> Result<UnixStream, ApiError> {
        Ok(self.switch_for_socket(path, UPGRADE_LISTENER).await?.daemon)
    }

    async fn switch_for_socket(&self, path: &str, to: &str) -> Result<SocketStream, ApiError> {
        let RawStream { io, id, protocol, .. } = self.switch(path, to, None).await?;
        let parts = io.into_inner().downcast::<TokioIo<UnixStream>>();
        let parts = parts.map_err(|_| internal("the upgrade", &"unexpected connection type"))?;
        let mut daemon = parts.io.into_inner();
        let invited = handover::invited(&mut daemon, &parts.read_buf).await;
        invited.map_err(|e| internal("the upgrade", &e))?;
        Ok(SocketStream { daemon, id, protocol })
    }

    pub(super) async fn switch(
        &self,
        path: &str,
        to: &str,
        earlier: Option<u64>,
    ) -> Result<RawStream, ApiError> {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(path)
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, to);
        if let Some(earlier) = earlier {
            request = request.header(HEADER_CONTINUES, earlier);
        }
        let response = self.exchange(request, Vec::new()).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(read_error(response).await);
        }
        let id = header(&response, HEADER_STREAM).and_then(|v| v.parse().ok()).unwrap_or(0);
        let peer = header(&response, HEADER_PEER).unwrap_or_default();
        let protocol = header(&response, HEADER_PROTOCOL);
        let protocol = protocol.map_or_default(|text| Protocol::named(&text));
        let io = hyper::upgrade::on(response).await.map_err(|e| internal("the upgrade", &e))?;
        Ok(RawStream { io: TokioIo::new(io), id, peer, protocol })
    }
}
