//! Measures QUIC with padding while the lanes go on. `choice::lane` says when, and with how much.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use homing_os::clock;
use iroh::endpoint::{Connection, SendStream, VarInt};
use tokio::time::timeout;
use tracing::debug;

use crate::choice::lane::RACE_BYTES_MAX;
use crate::doors::remote_of;
use crate::queries::wire::Query;
use crate::shared::Shared;
use crate::stream::RESET_REFUSED;

const PIECE_BYTES: usize = 64 << 10;
/// The `STOP_SENDING` code by which the asker says that all of the padding has come in time.
const WON: VarInt = VarInt::from_u32(32);

/// Asks the peer for padding, and notes if it arrives in time.
pub(super) async fn run(shared: Arc<Shared>, connection: Connection, bytes: u64, time: Duration) {
    let racing = async {
        let query = Query { bytes, ..Query::default() };
        let (_, mut recv) = query.send(&connection, &[]).await?;
        let mut piece = vec![0; PIECE_BYTES];
        let mut received = 0;
        while received < bytes {
            received += recv.read(&mut piece).await.ok()?? as u64;
        }
        recv.stop(WON).ok()
    };
    let has_won = matches!(timeout(time, racing).await, Ok(Some(())));
    debug!(bytes, has_won, "QUIC has raced a slow TCP lane");
    if has_won {
        on_won(&shared, &connection);
    }
}

/// Sends padding to a peer that has a lane.
pub(crate) async fn answer(
    shared: &Shared,
    connection: &Connection,
    bytes: u64,
    mut send: SendStream,
) {
    if bytes > RACE_BYTES_MAX || shared.lanes.with(remote_of(connection)).open == 0 {
        return;
    }
    send.set_priority(-1).ok();
    let piece = Bytes::from(vec![0; PIECE_BYTES]);
    let mut left = bytes as usize;
    while left > 0 && send.write_chunk(piece.slice(..left.min(PIECE_BYTES))).await.is_ok() {
        left = left.saturating_sub(PIECE_BYTES);
    }
    if matches!(send.stopped().await, Ok(Some(WON))) {
        on_won(shared, connection);
    }
    send.reset(RESET_REFUSED).ok();
}

fn on_won(shared: &Shared, connection: &Connection) {
    shared.lanes.peer(remote_of(connection)).choice.on_outrun(clock::since_boot());
}
