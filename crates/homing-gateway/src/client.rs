//! Sends requests to web servers on kept connections: to exposed ones, and to hosts outside the mesh.
//!
//! A server may close a kept connection just as a request arrives (RFC 9112 §9.3.1). The request is
//! then sent once more on a new connection, if it is idempotent or has provably not been processed.
//! Not here: requests to peers, which `upstream` sends over the same kind of connection.

use std::io;

use async_trait::async_trait;
use homing_http::Stream;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, Scheme};
use hyper::{Request, Response, Version};
use tracing::debug;

pub use crate::connection::Form;
use crate::connection::{Connection, Unanswered, find};
use crate::limits::{IDLE_MAX, SERVER_FRESH_IDLE_MAX, SERVER_REPLAY_BYTES_MAX};
use crate::pool::Pool;
pub use crate::replay::SourceBody;
use crate::replay::{Outgoing, Replay};

/// A web server or proxy.
#[async_trait]
pub trait Server: Sync {
    /// Returns the name under which connections to it are kept.
    fn authority(&self) -> &Authority;

    /// Returns how it wants a request's target named.
    fn form(&self) -> Form {
        Form::Origin
    }

    /// Returns whether other requests wait for a connection to close, so that none may be kept.
    fn is_crowded(&self) -> bool {
        false
    }

    /// Opens a connection for one version of HTTP.
    ///
    /// # Errors
    /// If that fails or takes too long.
    async fn connect(&self, version: Version) -> io::Result<Box<dyn Stream>>;
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// No connection could be opened, and the server has not processed the request.
    #[error(transparent)]
    Connect(io::Error),
    /// The connection ended, or the response was invalid.
    #[error(transparent)]
    Http(hyper::Error),
}

/// The kept connections to some servers.
#[derive(Clone)]
pub struct Client {
    pool: Pool<Key>,
}

type Key = (Authority, Version);

impl Client {
    /// Creates a client that keeps up to `idle_max` idle connections to each server.
    #[must_use]
    pub fn new(idle_max: usize) -> Self {
        Self { pool: Pool::new(idle_max) }
    }

    /// Sends a request that has an absolute URI, in its own version: HTTP/1.1 or HTTP/2.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send(
        &self,
        server: &dyn Server,
        request: Request<SourceBody>,
    ) -> Result<Response<Incoming>, SendError> {
        let (head, body) = request.into_parts();
        let replay = Replay::new(body, SERVER_REPLAY_BYTES_MAX);
        let body = replay.restart().expect("nothing has been read");
        let key = (server.authority().clone(), head.version);
        let (connection, was_kept) = self.connection(server, &key, &head).await?;
        let failure = match self.attempt(server, connection, head.clone(), body).await {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };
        let is_harmless = failure.is_unprocessed
            || (was_kept && head.method.is_idempotent() && is_close(&failure.cause));
        let Some(body) = replay.restart().filter(|_| is_harmless) else {
            return Err(SendError::Http(failure.cause));
        };
        debug!(error = %failure.cause, "repeating the request on a new connection");
        let connection = match self.open(server, &key).await {
            Err(_) if !failure.is_unprocessed => return Err(SendError::Http(failure.cause)),
            opened => opened?,
        };
        self.attempt(server, connection, head, body).await.map_err(|e| SendError::Http(e.cause))
    }

    /// Returns a connection for the first attempt, and whether it has been used before.
    async fn connection(
        &self,
        server: &dyn Server,
        key: &Key,
        head: &Parts,
    ) -> Result<(Connection, bool), SendError> {
        let http2 = head.version == Version::HTTP_2;
        // What cannot be repeated avoids a connection that may be about to time out. HTTP/2
        // announces its close, and a TLS handshake costs too much for so rare a race.
        let takes_any =
            head.method.is_idempotent() || http2 || head.uri.scheme() == Some(&Scheme::HTTPS);
        let idle_max = if takes_any { IDLE_MAX } else { SERVER_FRESH_IDLE_MAX };
        let (kept, _turn) = self.pool.take_or_turn(key, idle_max, http2).await;
        match kept {
            Some(connection) => Ok((connection, true)),
            None => Ok((self.open(server, key).await?, false)),
        }
    }

    async fn open(&self, server: &dyn Server, key: &Key) -> Result<Connection, SendError> {
        // A server that takes one connection at a time would go on waiting on an idle one.
        self.pool.close_idle(key);
        let (_, version) = *key;
        let stream = server.connect(version).await.map_err(SendError::Connect)?;
        let opened = Box::pin(Connection::over(stream, version == Version::HTTP_2)).await;
        let connection = opened.map_err(|failure| SendError::Http(failure.cause))?;
        if let Some(shared) = connection.share() {
            self.pool.put(key.clone(), shared, IDLE_MAX);
        }
        Ok(connection)
    }

    async fn attempt(
        &self,
        server: &dyn Server,
        mut connection: Connection,
        head: Parts,
        body: Outgoing,
    ) -> Result<Response<Incoming>, Unanswered> {
        let key = (server.authority().clone(), head.version);
        let response = connection.send(Request::from_parts(head, body), server.form()).await?;
        if key.1 == Version::HTTP_2 || !server.is_crowded() {
            self.pool.put(key, connection, IDLE_MAX);
        }
        Ok(response)
    }
}

/// Returns whether the connection has ended, as opposed to an invalid response or a reset request.
fn is_close(error: &hyper::Error) -> bool {
    !error.is_parse() && !find(error).is_some_and(h2::Error::is_reset)
}
