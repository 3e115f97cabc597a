//! The format of a query (`spec/06-stream.md`).

use homing_types::cbor;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use minicbor::{Decode, Encode};

use crate::stream::{HEADER_BYTES_MAX, write_frame};

/// What stands in place of a stream's header.
#[derive(Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Query {
    #[n(12)]
    pub(crate) bytes: u64,
    /// The QUIC ID of the stream, for a receipt.
    #[n(13)]
    pub(crate) stream: Option<u64>,
    /// Whether the rest of the stream is a packet that is handed over.
    #[n(14)]
    pub(crate) has_packet: Option<bool>,
    /// Whether the receiver is asked to check its relays.
    #[n(15)]
    pub(crate) is_alert: Option<bool>,
}

impl Query {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, HEADER_BYTES_MAX).ok()
    }

    /// Sends the query on a stream of its own. Waits while the connection has no room for one.
    pub(crate) async fn send(
        &self,
        connection: &Connection,
        rest: &[u8],
    ) -> Option<(SendStream, RecvStream)> {
        let (mut send, recv) = connection.open_bi().await.ok()?;
        write_frame(&mut send, &cbor::encode(self)).await.ok()?;
        send.write_all(rest).await.ok()?;
        send.finish().ok()?;
        Some((send, recv))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lanes::Offer;
    use crate::stream::Header;

    #[test]
    fn the_bytes_of_queries_are_pinned_and_are_no_stream_header() {
        for (stream, bytes) in [(Some(4), &[0xa2, 12, 23, 13, 4][..]), (None, &[0xa1, 12, 23])] {
            let query = Query { bytes: 23, stream, ..Query::default() };
            assert_eq!(cbor::encode(&query), bytes);
            assert_eq!(Query::decode(bytes), Some(query));
            assert!(Header::decode(bytes).is_err() && Offer::decode(bytes).is_none());
        }
        let handover = Query { has_packet: Some(true), ..Query::default() };
        assert_eq!(cbor::encode(&handover), [0xa2, 12, 0, 14, 0xf5]);
        let alert = Query { is_alert: Some(true), ..Query::default() };
        assert_eq!(cbor::encode(&alert), [0xa2, 12, 0, 15, 0xf5]);
    }
}
