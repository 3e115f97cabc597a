//! Short side streams on which either end of a connection asks the other for something.
//!
//! ```text
//! length u32 BE ‖ {12 bytes, 13 stream}   ─────►   a receipt for so many bytes of that stream
//! length u32 BE ‖ {12 bytes}              ─────►   so much padding, to race a lane
//! ```
//! A query names no service, so an older host refuses it, and an older opener never reads it. See
//! `spec/06-stream.md`.

pub(crate) mod readers;
pub mod receipts;

use std::sync::{Arc, Weak};

use homing_base::cbor;
use homing_system::task;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use minicbor::{Decode, Encode};
use tokio::time::timeout;

use crate::lanes::race;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;
use crate::stream::{HEADER_BYTES_MAX, read_frame, write_frame};

/// What stands in place of a stream's header.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Query {
    #[n(12)]
    pub(crate) bytes: u64,
    /// The QUIC ID of the stream, for a receipt.
    #[n(13)]
    pub(crate) stream: Option<u64>,
}

impl Query {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, HEADER_BYTES_MAX).ok()
    }

    /// Sends the query on a stream of its own. Waits while the connection has no room for one.
    pub(crate) async fn send(&self, connection: &Connection) -> Option<(SendStream, RecvStream)> {
        let (mut send, recv) = connection.open_bi().await.ok()?;
        write_frame(&mut send, &cbor::encode(self)).await.ok()?;
        send.finish().ok()?;
        Some((send, recv))
    }

    pub(crate) async fn answer(self, shared: &Shared, connection: &Connection, send: SendStream) {
        match self.stream {
            Some(stream) => receipts::answer(shared, connection, stream, self.bytes, send).await,
            None => race::answer(shared, connection, self.bytes, send).await,
        }
    }
}

/// Answers a host's queries until the connection closes. It may open no other streams on a connection
/// that this side has dialled. On any other, `streams` accepts the queries and this only waits.
pub(crate) async fn accept_until_closed(shared: &Weak<Shared>, connection: &Connection) {
    while connection.side().is_client()
        && let Ok(halves) = connection.accept_bi().await
        && let Some(shared) = shared.upgrade()
    {
        task::spawn(serve(shared, connection.clone(), halves));
    }
    connection.closed().await;
}

async fn serve(shared: Arc<Shared>, connection: Connection, halves: (SendStream, RecvStream)) {
    let (send, mut recv) = halves;
    if let Ok(Ok(bytes)) = timeout(HANDSHAKE_TIMEOUT, read_frame(&mut recv)).await
        && let Some(query) = Query::decode(&bytes)
    {
        query.answer(&shared, &connection, send).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lanes::Offer;
    use crate::stream::StreamHeader;

    #[test]
    fn the_bytes_of_queries_are_pinned_and_mean_nothing_to_older_hosts() {
        for (stream, bytes) in [(Some(4), &[0xa2, 12, 23, 13, 4][..]), (None, &[0xa1, 12, 23])] {
            let query = Query { bytes: 23, stream };
            assert_eq!(cbor::encode(&query), bytes);
            assert_eq!(Query::decode(bytes), Some(query));
            assert!(StreamHeader::decode(bytes).is_err() && Offer::decode(bytes).is_none());
        }
    }
}
