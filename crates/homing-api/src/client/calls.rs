//! The methods that a row of the table cannot express; see [`super`] for their errors.

use std::time::Duration;

use hyper::Method;
use serde_json::json;

use super::rows::target;
use super::{Client, RawStream, SocketStream, internal, read_body, read_error};
use crate::dht::{DhtLookup, DhtLookupRequest};
use crate::documents::{ApproveRequest, FindRequest, Found, Resolution, TrustChange};
use crate::error::ApiError;
use crate::operations as op;
use crate::peers::{PingRequest, Pong, ResolveRequest};

impl Client {
    /// Measures the round-trip time to a peer.
    pub async fn ping(&self, peer: &str, timeout: Duration) -> Result<Pong, ApiError> {
        self.post(op::PING, &PingRequest { peer: peer.into(), timeout_ms: millis(timeout) }).await
    }

    /// Approves a trust request, with a condition or beyond a fleet's policy if it says so.
    pub async fn approve(&self, request: &ApproveRequest) -> Result<TrustChange, ApiError> {
        self.post(op::APPROVE, request).await
    }

    /// Looks up an agent's current verified record.
    pub async fn resolve(&self, what: &str, timeout: Duration) -> Result<Resolution, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::RESOLVE, &ResolveRequest { what: what.into(), timeout_ms }).await
    }

    /// Searches for agents in one fleet, or in all of this agent's fleets and registries.
    pub async fn find(
        &self,
        fleet: Option<&str>,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        self.post(&target(op::FIND, &json!({"fleet": fleet})), request).await
    }

    /// Opens a stream to a trusted peer's service.
    pub async fn connect(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
    ) -> Result<RawStream, ApiError> {
        self.upgrade(&connect_path(peer, service, timeout)).await
    }

    /// Opens a stream for an HTTP request that continues the work of an `earlier` stream. It
    /// reaches that one's host even while it drains, and does not wait for a successor.
    pub async fn connect_continuing(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
        earlier: u64,
    ) -> Result<RawStream, ApiError> {
        let path = connect_path(peer, service, timeout);
        self.switch(&path, crate::UPGRADE_PROTOCOL, Some(earlier)).await
    }

    /// Opens a stream that the daemon will connect to the caller's socket.
    pub async fn connect_socket(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
    ) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&connect_path(peer, service, timeout)).await
    }

    /// Returns a connection on which the daemon waits for a listener, as `spec/22-local-api.md`
    /// describes under `homing-listener`.
    pub async fn connect_listener(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
        is_shared: bool,
    ) -> Result<tokio::net::UnixStream, ApiError> {
        let path = connect_path(peer, service, timeout);
        self.upgrade_listener(&format!("{path}&shared={is_shared}")).await
    }

    /// Accepts an incoming stream.
    pub async fn take_stream(&self, id: u64) -> Result<RawStream, ApiError> {
        self.upgrade(&target(op::STREAM_TAKE, &json!({"id": id}))).await
    }

    /// Accepts an incoming stream that the daemon will connect to the caller's socket.
    ///
    /// # Errors
    /// `not_found` if the stream is no longer waiting.
    pub async fn take_stream_socket(&self, id: u64) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&target(op::STREAM_TAKE, &json!({"id": id}))).await
    }

    /// Traces a DHT lookup, or fails with `dht_disabled`.
    pub async fn dht_lookup(&self, key: &str, timeout: Duration) -> Result<DhtLookup, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::DHT_LOOKUP, &DhtLookupRequest { key: key.into(), timeout_ms }).await
    }

    /// Returns metrics in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let response = self.send(Method::GET, op::METRICS, None).await?;
        if !response.status().is_success() {
            return Err(read_error(response).await);
        }
        String::from_utf8(read_body(response).await?).map_err(|e| internal("the metrics", &e))
    }
}

fn connect_path(peer: &str, service: &str, timeout: Duration) -> String {
    target(op::CONNECT, &json!({"peer": peer, "service": service, "timeout_ms": millis(timeout)}))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
