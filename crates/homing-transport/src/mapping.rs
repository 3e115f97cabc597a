//! Detects a symmetric NAT, which uses a different external port for each destination (RFC 4787
//! §4.1).
//!
//! One socket queries at least two address discovery servers and compares the results. A Homing
//! relay runs two, on its `quic` port and the next, so one relay is enough. A public relay runs one.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures_util::StreamExt;
use homing_os::task;
use homing_types::RelayRef;
use homing_types::relay::QUIC_PORT_DEFAULT;
use iroh_relay::quic::{QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON, QuicClient};

use crate::limits::{CLOSE_TIMEOUT, MAPPING_TIMEOUT};
use crate::relay_book::{RelayBook, bare_host};

/// Returns whether the IPv4 mapping varies by destination, or `None` if unknown.
pub(crate) async fn varies(book: &Arc<RelayBook>) -> Option<bool> {
    let socket = noq::Endpoint::client(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).ok()?;
    let client = QuicClient::new(socket.clone(), book.client_config());
    let servers = servers(book);
    let asked = servers.iter().map(|(relay, port)| observed(book, &client, relay, *port));
    let answers = futures_util::future::join_all(asked).await;
    task::spawn(async move {
        tokio::time::timeout(CLOSE_TIMEOUT, socket.wait_idle()).await.ok();
    });
    let mut seen = answers.into_iter().flatten();
    let first = seen.next()?;
    let others: Vec<_> = seen.collect();
    (!others.is_empty()).then(|| others.iter().any(|other| *other != first))
}

/// Returns the address discovery servers of the relays in use.
pub(crate) fn servers(book: &RelayBook) -> Vec<(RelayRef, u16)> {
    let secure = book.in_use().into_iter().filter(|r| r.url.starts_with("https://"));
    let both = secure.flat_map(|relay| {
        let first = relay.quic_port.unwrap_or(QUIC_PORT_DEFAULT);
        let ports = if relay.is_among(&book.public) { 1 } else { 2 };
        [(relay.clone(), first), (relay, first.saturating_add(1))].into_iter().take(ports)
    });
    both.collect()
}

/// Asks one server for the socket's external address.
pub(crate) async fn observed(
    book: &Arc<RelayBook>,
    client: &QuicClient,
    relay: &RelayRef,
    port: u16,
) -> Option<SocketAddr> {
    let ask = async {
        let host = book.url(relay)?.host().map(|h| bare_host(&h))?;
        let addrs = book.addresses(relay, port).await;
        let server = addrs.into_iter().find(SocketAddr::is_ipv4)?;
        let connection = client.create_conn(server, &host).await.ok()?;
        let seen = connection.observed_external_addr().next().await;
        connection.close(QUIC_ADDR_DISC_CLOSE_CODE, QUIC_ADDR_DISC_CLOSE_REASON);
        seen.map(|addr| SocketAddr::new(addr.ip().to_canonical(), addr.port()))
    };
    tokio::time::timeout(MAPPING_TIMEOUT, ask).await.ok().flatten()
}
