//! Tells a side that is about to reset a stream how much of it has been read.
//!
//! QUIC's reset discards even the bytes that have arrived, and its acknowledgements say nothing of
//! the reader. A receipt only delays the reset, so no failure of it can pass for a clean end.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_os::{boxed, clock, linger};
use iroh::endpoint::{Connection, SendStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

pub use super::readers::Reader;
use super::wire::Query;
use crate::in_use;
use crate::shared::Shared;

/// How long a query waits for room, and for its first answer, with four round trips on top.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a query waits for a stream that it has overtaken, or whose reads are not all counted.
const UNCOUNTED_MAX: Duration = Duration::from_secs(2);

/// Lets the streams of one transport give receipts.
#[derive(Debug)]
pub struct Receipts(pub(crate) Weak<Shared>);

/// Answers the queries about one stream until it is dropped.
#[derive(Debug)]
pub struct Registration {
    shared: Weak<Shared>,
    connection: usize,
    stream: u64,
}

impl Receipts {
    /// Registers the reader of the stream with this QUIC ID.
    pub fn register(
        &self,
        connection: &Connection,
        stream: u64,
        reader: Weak<dyn Reader>,
    ) -> Registration {
        if let Some(shared) = self.0.upgrade() {
            let mut all = shared.readers.0.lock();
            all.entry(connection.stable_id()).or_default().insert(stream, reader);
        }
        Registration { shared: self.0.clone(), connection: connection.stable_id(), stream }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut all = shared.readers.0.lock();
        let Some(readers) = all.get_mut(&self.connection) else { return };
        readers.remove(&self.stream);
        if readers.is_empty() {
            all.remove(&self.connection);
        }
    }
}

/// Waits until the peer has read `bytes` of a stream, or will not tell. `position` follows its reports.
#[boxed]
pub async fn request(connection: &Connection, stream: u64, bytes: u64, position: &AtomicU64) {
    let patience = ANSWER_TIMEOUT + 4 * in_use::rtt(connection);
    let query = Query { bytes, stream: Some(stream), ..Query::default() };
    let Ok(Some((send, mut recv))) = timeout(patience, query.send(connection, &[])).await else {
        return;
    };
    // Only a peer that has the query can be ignoring it, so an outage does not count.
    let ignored = async {
        send.stopped().await.ok();
        sleep(patience).await;
    };
    let mut report = tokio::select! {
        biased;
        report = recv.read_u64() => report,
        () = ignored => return,
    };
    if report.is_err() {
        sleep(linger::GRACE).await;
    }
    while let Ok(read) = report
        && read < bytes
    {
        position.fetch_max(read, Ordering::Relaxed);
        report = recv.read_u64().await;
    }
}

/// Reports a reader's position until it has reached `bytes`, or the peer no longer waits.
pub(super) async fn answer(
    shared: &Shared,
    connection: &Connection,
    stream: u64,
    bytes: u64,
    mut send: SendStream,
) {
    // The reports must not queue behind the upload that the peer is discarding.
    send.set_priority(1).ok();
    let deadline = clock::since_boot().after(UNCOUNTED_MAX);
    let mut checks = linger::Linger::start();
    loop {
        let reader = shared.readers.find(connection, stream);
        let position = reader.as_ref().map_or(0, |reader| reader.position());
        let is_counted = reader.as_ref().is_some_and(|reader| reader.is_counted());
        let is_read = reader.filter(|_| position >= bytes).inspect(|it| it.on_receipt()).is_some();
        let is_last = is_read || (!is_counted && clock::since_boot() >= deadline);
        if send.write_u64(position).await.is_err() || is_last {
            return;
        }
        checks.tick().await;
    }
}
