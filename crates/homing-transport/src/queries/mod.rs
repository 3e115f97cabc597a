//! Short side streams on which either end of a connection asks the other for something.
//!
//! ```text
//! length u32 BE ‖ {12 bytes, 13 stream}   ─────►   a receipt for so many bytes of that stream
//! length u32 BE ‖ {12 bytes}              ─────►   so much padding, to race a lane
//! length u32 BE ‖ {12 0, 14 true} ‖ packet ────►   nothing; the packet counts as relayed
//! length u32 BE ‖ {12 0, 15 true}         ─────►   nothing; the receiver checks its relays
//! ```
//! A query names no service, which tells it from a stream's header. See `spec/06-stream.md`.

pub(crate) mod alert;
pub(crate) mod handover;
pub(crate) mod readers;
pub mod receipts;
pub(crate) mod wire;

use std::sync::{Arc, Weak};

use homing_os::task;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::time::timeout;

use self::wire::Query;
use crate::lanes::race;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::shared::Shared;
use crate::stream::read_frame;

/// Does what a query asks for. Its frame has been read.
pub(crate) async fn answer(
    shared: &Shared,
    connection: &Connection,
    query: Query,
    (send, recv): (SendStream, RecvStream),
) {
    match query.stream {
        Some(stream) => receipts::answer(shared, connection, stream, query.bytes, send).await,
        None if query.has_packet == Some(true) => handover::receive(shared, connection, recv).await,
        None if query.is_alert == Some(true) => alert::receive(shared),
        None => race::answer(shared, connection, query.bytes, send).await,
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
        answer(&shared, &connection, query, (send, recv)).await;
    }
}
