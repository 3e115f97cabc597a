//! Requests to a relay's node that need no running transport. Errors are messages for the user.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use homing_core::io::DialError;
use homing_http::Outbound;
use homing_os::boxed;
use homing_types::{NodeId, RelayRef};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};

use crate::choice::uplink::Segments;
use crate::https::{self, Http};
use crate::proxy::Proxy;
use crate::relay_book::RelayBook;
use crate::relay_server::RelayServer;
use crate::types::OwnRelay;

/// After a suspend or a jump of its clock, a relay takes a few seconds to renew its record.
const RENEWAL_POLLS: usize = 10;
const RENEWAL_PAUSE: Duration = Duration::from_millis(500);

/// Fetches the ID of a relay's node.
#[boxed]
pub async fn fetch(relay: &RelayRef) -> Result<NodeId, String> {
    let server = server(relay, None)?;
    let mut fetched = https::well_known(&server).await;
    for _ in 0..RENEWAL_POLLS {
        if !matches!(fetched, Err(DialError::ClockSkew { .. })) {
            break;
        }
        tokio::time::sleep(RENEWAL_PAUSE).await;
        fetched = https::well_known(&server).await;
    }
    match fetched {
        Ok(node) => Ok(node.record.node_id()),
        Err(DialError::Relay(cause) | DialError::Unreachable(cause)) => Err(cause),
        Err(_) => Err("its record is out of date; check its clock and this machine's".to_owned()),
    }
}

/// Checks that a relay accepts connections. It need not have a node.
#[boxed]
pub async fn knock(relay: &RelayRef) -> Result<(), String> {
    https::connect(&server(relay, None)?, Segments::Smallest).await.map(drop)
}

/// Posts CBOR to a relay, which may be this node's `own`, and reads at most `bytes_max` in return.
#[boxed]
pub async fn post(
    relay: &RelayRef,
    own: Option<OwnRelay>,
    path: &str,
    body: Vec<u8>,
    bytes_max: usize,
) -> Result<(StatusCode, Bytes), String> {
    let request = Request::post(path).header(CONTENT_TYPE, "application/cbor");
    let server = server(relay, own)?;
    let socket = https::connect(&server, Segments::Smallest).await?;
    Http::start(&server, socket).await?.send(request, body, bytes_max).await
}

pub(crate) fn server(relay: &RelayRef, own: Option<OwnRelay>) -> Result<RelayServer, String> {
    let (outbound, relays) = (Outbound::current(), std::slice::from_ref(relay));
    let mut book = RelayBook::trusting(relays, outbound.authorities).map_err(|e| e.to_string())?;
    book.proxy = Proxy::for_relays(&outbound.proxies, relays).map_err(|e| e.to_string())?;
    book.own = own;
    RelayServer::new(&Arc::new(book), relay)
}
