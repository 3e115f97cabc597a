//! Dials a target and reports a link or an error within 10 s.
//!
//! All relays and, from the main door, all direct addresses are tried in parallel. For a bare
//! socket address, [`crate::whois`] first learns the key. A relay's own node is found by fetching
//! `/.well-known/homing`.

use std::net::SocketAddr;
use std::sync::Arc;

use homing_core::io::{DialError, DialId, DialTarget, Door, Input, LinkId};
use homing_types::{InstanceId, RelayRef};
use iroh::endpoint::{ConnectOptions, Connection};
use iroh::{EndpointAddr, EndpointId, TransportAddr};

use crate::doors::instance_of;
use crate::https::RelayNode;
use crate::lifetime::stranded;
use crate::links::NewLink;
use crate::relays::loopback;
use crate::shared::Shared;
use crate::types::{ALPN_MESH, ALPN_SHARED, TransportEvent};
use crate::{addressee, detour, limits, whois};

/// Performs one dial and reports the result.
pub(crate) async fn run(
    shared: Arc<Shared>,
    dial: DialId,
    target: DialTarget,
    alpn: &'static [u8],
) {
    let attempt =
        tokio::time::timeout(limits::DIAL_TIMEOUT, link(&shared, dial, &target, alpn)).await;
    let error = match attempt {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error,
        Err(_) => DialError::Unreachable("no answer".into()),
    };
    shared.emit(TransportEvent::Input(Input::DialFailed { dial, error })).await;
}

/// Asks who is at an address, and reports it if that is the expected endpoint.
pub(crate) async fn back(
    shared: Arc<Shared>,
    link: LinkId,
    address: SocketAddr,
    endpoint: InstanceId,
) {
    if whois::finds(endpoint, &[address]).await {
        shared.emit(TransportEvent::Input(Input::DialledBack { link, address })).await;
    }
}

async fn link(
    shared: &Arc<Shared>,
    dial: DialId,
    target: &DialTarget,
    alpn: &[u8],
) -> Result<(), DialError> {
    let (connection, door) = connect(shared, target, alpn).await?;
    let (send, recv) =
        connection.open_bi().await.map_err(|e| DialError::Unreachable(e.to_string()))?;
    shared
        .links
        .start(shared, NewLink { connection, send, recv, dial: Some(dial), door, greeting: None });
    Ok(())
}

async fn connect(
    shared: &Arc<Shared>,
    target: &DialTarget,
    alpn: &[u8],
) -> Result<(Connection, Door), DialError> {
    match target {
        DialTarget::Endpoint { endpoint, from, relays, direct } => {
            reach(shared, *endpoint, *from, relays, direct, alpn).await
        }
        DialTarget::Sockets { direct } => reach_anyone(shared, direct).await,
        DialTarget::Host { host, port } => reach_anyone(shared, &resolve(host, *port).await?).await,
        DialTarget::Relay(relay) => Box::pin(behind(shared, relay)).await,
    }
}

async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, DialError> {
    let was_failing = homing_http::dial::report(host).is_some_and(|report| report.is_failing);
    let found = homing_http::dial::Dial::keeping_addresses().look_up(host).await;
    if found.is_err() && !was_failing {
        tracing::warn!(peer = host, "a peer's host name does not resolve; retrying");
    }
    let mut direct = found.map_err(|error| DialError::Unreachable(error.to_string()))?;
    for address in &mut direct {
        address.set_port(port);
    }
    Ok(direct)
}

async fn reach_anyone(
    shared: &Arc<Shared>,
    direct: &[SocketAddr],
) -> Result<(Connection, Door), DialError> {
    let own = instance_of(shared.doors.main_id);
    let (endpoint, addr) = whois::ask(direct, |key| key != own).await?;
    if endpoint == own {
        return Err(DialError::Myself);
    }
    reach(shared, endpoint, Door::Main, &[], &[addr], ALPN_MESH).await
}

/// Connects one of our doors to an endpoint, trying all of the endpoint's addresses at once.
pub(crate) async fn reach(
    shared: &Arc<Shared>,
    endpoint: InstanceId,
    from: Door,
    relays: &[RelayRef],
    direct: &[SocketAddr],
    alpn: &[u8],
) -> Result<(Connection, Door), DialError> {
    let mut handshake = Handshake { shared, endpoint, from, relays, direct, alpn, is_named: false };
    let reached = handshake.run().await;

    // The wrong key may have come from a former address, which only iroh remembers.
    if matches!(reached, Err(DialError::OtherKey)) && whois::finds(endpoint, direct).await {
        handshake.is_named = true;
        return handshake.run().await;
    }
    reached
}

/// The handshake of one dial.
struct Handshake<'a> {
    shared: &'a Arc<Shared>,
    endpoint: InstanceId,
    from: Door,
    relays: &'a [RelayRef],
    direct: &'a [SocketAddr],
    alpn: &'a [u8],
    /// Whether it names its [`addressee`].
    is_named: bool,
}

impl Handshake<'_> {
    async fn run(&self) -> Result<(Connection, Door), DialError> {
        if self.from == Door::Main {
            tokio::select! {
                biased;
                reached = Box::pin(self.attempt()) => return reached,
                () = Box::pin(self.until_worth_restarting()) => {}
            }
        }
        Box::pin(self.attempt()).await
    }

    /// Waits until a new handshake would take a better path than the running one.
    ///
    /// A handshake stays on the path that has first answered it, even if only small packets pass there.
    /// If it ended after all, its connection would hold that path, and iroh's punches on it would no
    /// longer bring the pair back from the detour.
    async fn until_worth_restarting(&self) {
        tokio::select! {
            () = stranded::make_way(self.shared, self.endpoint, self.direct) => {}
            () = self.shared.detours.until_direct_path_left(self.endpoint) => {}
        }
    }

    async fn attempt(&self) -> Result<(Connection, Door), DialError> {
        let Self { shared, endpoint, from, relays, direct, alpn, .. } = *self;
        let id = EndpointId::from_bytes(&endpoint.0)
            .map_err(|_| DialError::Unreachable("the instance ID is not a valid key".into()))?;
        let (ours, door) = shared.doors.dialler(from).ok_or(DialError::NoAddress)?;

        let mut addrs = Vec::new();
        if !relays.is_empty() {
            shared.relays.expect(door, id, relays);
            addrs.push(TransportAddr::Relay(loopback::url()));
        }
        if door == Door::Main {
            let entries = shared.ports.entries(endpoint);
            addrs.extend(direct.iter().copied().chain(entries).map(TransportAddr::Ip));
        }
        if addrs.is_empty() {
            return Err(DialError::NoAddress);
        }

        let start =
            ours.connect_with_opts(EndpointAddr::from_parts(id, addrs), alpn, self.options());
        let started = shared.crowd.place(shared.links.count(), start).await;
        let handshake = started.map_err(|e| DialError::Unreachable(format!("{e:#}")))?;
        let connection = match handshake.await {
            Ok(connection) => connection,
            Err(error) if addressee::is_wrong_key(&error) => return Err(DialError::OtherKey),
            Err(error) => return Err(DialError::Unreachable(format!("{error:#}"))),
        };

        if door == Door::Main {
            detour::watch(shared, &connection);
        }
        Ok((connection, door))
    }

    fn options(&self) -> ConnectOptions {
        let mut others = Vec::new();
        // Every endpoint takes a plain link. So a peer that cannot share the connection still gets
        // as far as the hello, which tells both sides if their versions differ.
        if self.alpn == ALPN_SHARED {
            others.push(ALPN_MESH.to_vec());
        }
        if self.is_named {
            others.push(addressee::alpn(self.endpoint));
        }

        let options = ConnectOptions::new().with_additional_alpns(others);
        if self.alpn == ALPN_MESH {
            return options;
        }
        options.with_transport_config(self.shared.doors.stream_client.clone())
    }
}

async fn behind(shared: &Arc<Shared>, relay: &RelayRef) -> Result<(Connection, Door), DialError> {
    shared.relays.until_usable(relay).await?;
    let node = match shared.relays.known_node(relay) {
        Some(known) => tokio::select! {
            reached = reach_node(shared, relay, &known) => return reached,
            successor = shared.relays.successor_of(relay, &known) => successor?,
        },
        None => shared.relays.fetch_node(relay).await?,
    };
    reach_node(shared, relay, &node).await
}

async fn reach_node(
    shared: &Arc<Shared>,
    relay: &RelayRef,
    node: &RelayNode,
) -> Result<(Connection, Door), DialError> {
    let record = &node.record;
    let mut direct = node.direct.clone();
    direct.extend(record.direct.iter().copied());
    direct.truncate(homing_types::limits::DIRECT_ADDRESSES_MAX);
    let mut relays = record.relays.clone();
    relays.push(relay.clone());
    // Use the front door for an untrusted node, unless it is only reachable directly.
    let from =
        if record.relays.is_empty() && !direct.is_empty() { Door::Main } else { Door::Front };
    reach(shared, record.instance, from, &relays, &direct, ALPN_MESH).await
}
