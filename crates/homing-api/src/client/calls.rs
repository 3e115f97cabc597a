//! Client methods for the general operations; see [`super`] for their errors.

use std::time::Duration;

use hyper::Method;

use super::{
    Client, EventStream, RawStream, SocketStream, internal, percent_encode, read_body, read_error,
    with_query,
};
use crate::agent::{ConfigView, Done, Info, Version};
use crate::cards::{PublishCardRequest, PublishedCard};
use crate::dht::{DhtLookup, DhtLookupRequest, DhtPeers, DhtStats};
use crate::error::ApiError;
use crate::exposures::{ExposeRequest, Exposed, Services, UnexposeRequest};
use crate::find::{FindRequest, Found};
use crate::gossip::GossipStats;
use crate::network::{Doctor, FullNetcheck, Netcheck};
use crate::operations as op;
use crate::peers::{
    AddPeerRequest, AliasRequest, Aliases, FullStatus, PingRequest, Pong, Resolution,
    ResolveRequest, Status,
};
use crate::streams::{ListenRequest, StreamOutcome};
use crate::trust::{
    ApproveRequest, HandshakeRequest, PeerRequest, Pending, TrustChange, TrustList, TrustShow,
};

/// One method per operation; the paths are those of [`crate::operations`].
impl Client {
    /// Returns the program and API versions.
    pub async fn version(&self) -> Result<Version, ApiError> {
        self.fetch(op::VERSION).await
    }

    /// Returns this agent's identity and addresses.
    pub async fn info(&self) -> Result<Info, ApiError> {
        self.fetch(op::INFO).await
    }

    /// Returns the status of all peers, or of one.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        self.fetch(&with_query(op::STATUS, &[("peer", peer)])).await
    }

    /// Works like [`Client::status`] and includes each peer's presence.
    pub async fn full_status(&self, peer: Option<&str>) -> Result<FullStatus, ApiError> {
        self.fetch(&with_query(op::STATUS, &[("peer", peer)])).await
    }

    /// Measures the round-trip time to a peer.
    pub async fn ping(&self, peer: &str, timeout: Duration) -> Result<Pong, ApiError> {
        self.post(op::PING, &PingRequest { peer: peer.into(), timeout_ms: millis(timeout) }).await
    }

    /// Requests mutual trust with a peer.
    pub async fn handshake(&self, request: &HandshakeRequest) -> Result<TrustChange, ApiError> {
        self.post(op::HANDSHAKE, request).await
    }

    /// Lists trust requests awaiting a decision.
    pub async fn pending(&self) -> Result<Pending, ApiError> {
        self.fetch(op::PENDING).await
    }

    /// Approves a trust request.
    pub async fn approve(&self, request: &ApproveRequest) -> Result<TrustChange, ApiError> {
        self.post(op::APPROVE, request).await
    }

    /// Rejects a trust request.
    pub async fn reject(&self, peer: &str) -> Result<TrustChange, ApiError> {
        self.post(op::REJECT, &PeerRequest { peer: peer.into() }).await
    }

    /// Lists the trust state of all peers.
    pub async fn trust_list(&self) -> Result<TrustList, ApiError> {
        self.fetch(op::TRUST).await
    }

    /// Returns the trust state of one peer.
    pub async fn trust_show(&self, peer: &str) -> Result<TrustShow, ApiError> {
        self.fetch(&op::TRUST_ONE.replace("{peer}", &percent_encode(peer))).await
    }

    /// Revokes a peer's trust.
    pub async fn revoke(&self, peer: &str) -> Result<TrustChange, ApiError> {
        self.post(op::REVOKE, &PeerRequest { peer: peer.into() }).await
    }

    /// Looks up an agent's current verified record.
    pub async fn resolve(&self, what: &str, timeout: Duration) -> Result<Resolution, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::RESOLVE, &ResolveRequest { what: what.into(), timeout_ms }).await
    }

    /// Searches for agents by capability.
    pub async fn find(&self, request: &FindRequest) -> Result<Found, ApiError> {
        self.post(op::FIND, request).await
    }

    /// Returns the published card.
    pub async fn card(&self) -> Result<PublishedCard, ApiError> {
        self.fetch(op::CARD).await
    }

    /// Publishes or withdraws a card.
    pub async fn publish_card(&self, request: &PublishCardRequest) -> Result<Done, ApiError> {
        self.post(op::CARD_SET, request).await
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

    /// Opens a stream that the daemon will connect to the caller's socket.
    pub async fn connect_socket(
        &self,
        peer: &str,
        service: &str,
        timeout: Duration,
    ) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&connect_path(peer, service, timeout)).await
    }

    /// Listens on a service; incoming streams arrive as events until the result is dropped.
    pub async fn listen(&self, request: &ListenRequest) -> Result<EventStream, ApiError> {
        let body = serde_json::to_vec(request).map_err(|e| internal("the request", &e))?;
        self.stream_events(op::LISTEN, Some(body)).await
    }

    /// Accepts an incoming stream.
    pub async fn take_stream(&self, id: u64) -> Result<RawStream, ApiError> {
        self.upgrade(&op::STREAM_TAKE.replace("{id}", &id.to_string())).await
    }

    /// Accepts an incoming stream that the daemon will connect to the caller's socket.
    ///
    /// # Errors
    /// `not_found` if the stream is no longer waiting.
    pub async fn take_stream_socket(&self, id: u64) -> Result<SocketStream, ApiError> {
        self.upgrade_socket(&op::STREAM_TAKE.replace("{id}", &id.to_string())).await
    }

    /// Returns the state of a stream, including why it broke.
    pub async fn stream_outcome(&self, id: u64) -> Result<StreamOutcome, ApiError> {
        self.fetch(&op::STREAM.replace("{id}", &id.to_string())).await
    }

    /// Exposes a local service to trusted peers.
    ///
    /// # Errors
    /// `already_exists` if the name is used for another target.
    pub async fn expose(&self, request: &ExposeRequest) -> Result<Exposed, ApiError> {
        self.post(op::EXPOSE, request).await
    }

    /// Exposes a service until the result is dropped; the first event, `exposed`, confirms it.
    ///
    /// # Errors
    /// `already_exists` if the name is in use.
    pub async fn expose_held(&self, request: &ExposeRequest) -> Result<EventStream, ApiError> {
        let body = serde_json::to_vec(request).map_err(|e| internal("the request", &e))?;
        self.stream_events(op::EXPOSE_HELD, Some(body)).await
    }

    /// Lists the exposed services.
    pub async fn services(&self) -> Result<Services, ApiError> {
        self.fetch(op::SERVICES).await
    }

    /// Stops exposing a service.
    ///
    /// # Errors
    /// `not_found` if it is not exposed.
    pub async fn unexpose(&self, request: &UnexposeRequest) -> Result<Done, ApiError> {
        self.post(op::UNEXPOSE, request).await
    }

    /// Aborts a stream so that the peer sees an error; closing the socket would look like a normal
    /// end.
    pub async fn abort_stream(&self, id: u64) -> Result<Done, ApiError> {
        self.post(&op::STREAM_ABORT.replace("{id}", &id.to_string()), &()).await
    }

    /// Adds a bootstrap peer.
    pub async fn add_peer(&self, peer: &str) -> Result<Done, ApiError> {
        self.post(op::PEERS, &AddPeerRequest { peer: peer.into() }).await
    }

    /// Returns the DHT routing table, or fails with `dht_disabled`.
    pub async fn dht_peers(&self) -> Result<DhtPeers, ApiError> {
        self.fetch(op::DHT_PEERS).await
    }

    /// Traces a DHT lookup, or fails with `dht_disabled`.
    pub async fn dht_lookup(&self, key: &str, timeout: Duration) -> Result<DhtLookup, ApiError> {
        let timeout_ms = millis(timeout);
        self.post(op::DHT_LOOKUP, &DhtLookupRequest { key: key.into(), timeout_ms }).await
    }

    /// Returns DHT statistics, or fails with `dht_disabled`.
    pub async fn dht_stats(&self) -> Result<DhtStats, ApiError> {
        self.fetch(op::DHT_STATS).await
    }

    /// Returns gossip statistics.
    pub async fn gossip_stats(&self) -> Result<GossipStats, ApiError> {
        self.fetch(op::GOSSIP_STATS).await
    }

    /// Lists aliases and pinned names.
    pub async fn aliases(&self) -> Result<Aliases, ApiError> {
        self.fetch(op::ALIASES).await
    }

    /// Sets or removes an alias.
    pub async fn set_alias(&self, request: &AliasRequest) -> Result<Done, ApiError> {
        self.post(op::ALIAS_SET, request).await
    }

    /// Returns the effective configuration.
    pub async fn config(&self) -> Result<ConfigView, ApiError> {
        self.fetch(op::CONFIG).await
    }

    /// Checks NAT behaviour and connectivity.
    pub async fn netcheck(&self, peer: Option<&str>) -> Result<Netcheck, ApiError> {
        self.fetch(&with_query(op::NETCHECK, &[("peer", peer)])).await
    }

    /// Works like [`Client::netcheck`] and includes the peer's presence.
    pub async fn full_netcheck(&self, peer: Option<&str>) -> Result<FullNetcheck, ApiError> {
        self.fetch(&with_query(op::NETCHECK, &[("peer", peer)])).await
    }

    /// Runs the daemon's self-checks.
    pub async fn doctor(&self) -> Result<Doctor, ApiError> {
        self.fetch(op::DOCTOR).await
    }

    /// Returns metrics in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let response = self.send(Method::GET, op::METRICS, None).await?;
        if !response.status().is_success() {
            return Err(read_error(response).await);
        }
        String::from_utf8(read_body(response).await?).map_err(|e| internal("the metrics", &e))
    }

    /// Subscribes to the daemon's events.
    pub async fn events(&self) -> Result<EventStream, ApiError> {
        self.stream_events(op::EVENTS, None).await
    }

    /// Stops the daemon.
    pub async fn stop(&self) -> Result<Done, ApiError> {
        self.post(op::STOP, &serde_json::json!({})).await
    }
}

fn connect_path(peer: &str, service: &str, timeout: Duration) -> String {
    let timeout = millis(timeout).to_string();
    let query = [("peer", Some(peer)), ("service", Some(service)), ("timeout_ms", Some(&*timeout))];
    with_query(op::CONNECT, &query)
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
