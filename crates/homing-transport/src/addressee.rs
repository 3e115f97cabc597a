//! Keeps a node from answering a handshake that is meant for another.
//!
//! iroh sends each handshake to every address that it has ever known for the peer, and the first
//! answer decides. If a former address now belongs to another node, as cloud addresses soon do, that
//! node's key can end every attempt. So a dialler that has met a wrong key names its *addressee* in an
//! extra ALPN, and all other nodes stay silent.
//!
//! The first attempt names nobody, because a wrong key is also the quickest sign of a restart.

use homing_types::InstanceId;
use iroh::endpoint::{ConnectingError, ConnectionError, Incoming, TransportErrorCode};
use rustls::AlertDescription;

const PREFIX: &[u8] = b"homing/for/";
/// Enough to tell a few nodes apart, but too little for an observer to recognise the key.
const KEY_BYTES: usize = 2;

/// Returns the ALPN that names an endpoint as the addressee.
pub(crate) fn alpn(endpoint: InstanceId) -> Vec<u8> {
    [PREFIX, &endpoint.0[..KEY_BYTES]].concat()
}

/// Returns whether a handshake names another addressee than `own`.
pub(crate) fn is_for_another(incoming: &Incoming, own: InstanceId) -> bool {
    let Some(offered) = incoming.decrypt().and_then(|packet| packet.alpns()) else { return false };
    let named = offered.filter_map(Result::ok).find(|offer| offer.starts_with(PREFIX));
    named.is_some_and(|named| named != alpn(own))
}

/// Returns whether a handshake has failed because the node that answered has another key.
pub(crate) fn is_wrong_key(error: &ConnectingError) -> bool {
    let unknown_key = TransportErrorCode::crypto(AlertDescription::UnknownCA.into());
    matches!(
        error,
        ConnectingError::ConnectionError { source: ConnectionError::TransportError(error), .. }
            if error.code == unknown_key
    )
}
