//! Discovers the endpoint key at a UDP address.
//!
//! A throwaway socket and key perform a QUIC handshake with raw public keys (RFC 7250), accept any
//! Ed25519 server key and close. iroh then connects to that key, and the record sent over the link
//! proves who owns it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_core::io::DialError;
use homing_http::raw_keys::AnyRawKey;
use homing_os::task;
use homing_types::InstanceId;
use iroh::SecretKey;
use noq::crypto::rustls::QuicClientConfig;
use tokio::time::timeout;

use crate::limits;
use crate::types::ALPN_MESH;

/// Queries all addresses concurrently, and returns the first key that `is_wanted`, with its address.
/// If there is none, it returns the first other key.
///
/// # Errors
/// [`DialError::NoAddress`] without addresses, [`DialError::Unreachable`] when none answers in 3 s.
pub(crate) async fn ask(
    addrs: &[SocketAddr],
    is_wanted: impl Fn(InstanceId) -> bool,
) -> Result<(InstanceId, SocketAddr), DialError> {
    if addrs.is_empty() {
        return Err(DialError::NoAddress);
    }
    let addrs = addrs.iter().copied().take(limits::WHOIS_ADDRESSES_MAX);
    let mut asked: FuturesUnordered<_> = addrs.map(ask_one).collect();

    let silent = |_| DialError::Unreachable("no response from any of these addresses".into());
    let first = timeout(limits::WHOIS_TIMEOUT, next_key(&mut asked)).await.map_err(silent)?;
    let first = first.map_err(DialError::Unreachable)?;
    if is_wanted(first.0) {
        return Ok(first);
    }

    // The node that has taken over one of the addresses may be the nearer one.
    let wanted = async {
        while let Ok(found) = next_key(&mut asked).await {
            if is_wanted(found.0) {
                return found;
            }
        }
        first
    };
    Ok(timeout(limits::WHOIS_STRAGGLERS, wanted).await.unwrap_or(first))
}

/// Returns whether `endpoint` is at one of these addresses.
pub(crate) async fn finds(endpoint: InstanceId, addrs: &[SocketAddr]) -> bool {
    let found = Box::pin(ask(addrs, |key| key == endpoint)).await;
    found.is_ok_and(|(key, _)| key == endpoint)
}

/// Returns the next key that arrives, or the last error if no more can.
async fn next_key(
    asked: &mut FuturesUnordered<impl Future<Output = Result<(InstanceId, SocketAddr), String>>>,
) -> Result<(InstanceId, SocketAddr), String> {
    let mut last = "no answer".to_owned();
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(found) => return Ok(found),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn ask_one(addr: SocketAddr) -> Result<(InstanceId, SocketAddr), String> {
    let any = if addr.is_ipv4() {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))
    } else {
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))
    };
    let verifier = AnyRawKey::new();
    let socket = noq::Endpoint::client(any).map_err(|e| e.to_string())?;
    let config = client_config(&verifier)?;
    let connecting =
        socket.connect_with(config, addr, "whois.homing.invalid").map_err(|e| e.to_string())?;
    let connection = connecting.await.map_err(|e| e.to_string())?;
    connection.close(noq::VarInt::from_u32(0), b"whois");
    socket.close(noq::VarInt::from_u32(0), b"whois");
    task::spawn(async move {
        // Flush the close frame, with a timeout in case the peer is gone.
        timeout(limits::CLOSE_TIMEOUT, socket.wait_idle()).await.ok();
    });
    verifier.seen().map(|key| (InstanceId(key), addr)).ok_or_else(|| "no key".to_owned())
}

/// Configures one handshake with a single-use client key.
fn client_config(verifier: &Arc<AnyRawKey>) -> Result<noq::ClientConfig, String> {
    let secret = SecretKey::generate();
    let tls = verifier.client_config(&secret.to_bytes(), secret.public().as_bytes());
    let mut tls = tls.map_err(|e| e.to_string())?;
    tls.alpn_protocols = vec![ALPN_MESH.to_vec()];

    let quic = QuicClientConfig::try_from(tls).map_err(|e| e.to_string())?;
    Ok(noq::ClientConfig::new(Arc::new(quic)))
}
