//! Asks a relay which node runs it.

use std::sync::Arc;

use homing_base::{NodeId, RelayRef};
use homing_core::io::DialError;
use homing_http::Outbound;

use super::relay_book::RelayBook;
use super::{Proxy, https};

/// Fetches the ID of a relay's node, without a running transport. Errors are messages for the user.
pub(crate) async fn fetch(relay: &RelayRef) -> Result<NodeId, String> {
    let (outbound, relays) = (Outbound::current(), std::slice::from_ref(relay));
    let mut book = RelayBook::trusting(relays, outbound.authorities).map_err(|e| e.to_string())?;
    book.proxy = Proxy::for_relays(&outbound.proxies, relays).map_err(|e| e.to_string())?;
    match https::well_known(&Arc::new(book), relay).await {
        Ok((record, _)) => Ok(record.node_id()),
        Err(DialError::Relay(cause) | DialError::Unreachable(cause)) => Err(cause),
        Err(_) => Err("its record is out of date; check its clock and this machine's".to_owned()),
    }
}
