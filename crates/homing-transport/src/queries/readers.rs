//! The open streams that a peer can ask about.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use iroh::endpoint::Connection;
use parking_lot::Mutex;

/// The holder of a stream.
pub trait Reader: Send + Sync {
    /// Returns the application bytes that have been read.
    fn position(&self) -> u64;

    /// Returns whether every read is counted. An embedder can use the QUIC half directly.
    fn is_counted(&self) -> bool;

    /// Notes that the peer is about to reset the stream, and relies on the delivery of its bytes.
    fn on_receipt(&self);
}

/// The open streams, by connection.
#[derive(Default)]
pub(crate) struct Readers(pub(super) Mutex<BTreeMap<usize, ConnectionReaders>>);

/// The streams of one connection, by QUIC ID.
type ConnectionReaders = BTreeMap<u64, Weak<dyn Reader>>;

impl Readers {
    pub(super) fn find(&self, connection: &Connection, stream: u64) -> Option<Arc<dyn Reader>> {
        self.0.lock().get(&connection.stable_id())?.get(&stream)?.upgrade()
    }
}
