//! Delivers what a program wrote before it failed, ahead of the stream's reset.
//!
//! ```text
//! the program fails ─► its output is read to the end ─► the peer gives a receipt ─► reset
//! at the peer:         the bytes go to the socket ─► the socket's queue empties ─► reset
//! ```
//! The stream counts as broken from the start, so it never ends cleanly. The loss of access ends
//! every one of these waits. Not here: how long they last (`homing_os::linger`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use futures_util::FutureExt;
use homing_api::ApiError;
use homing_os::boxed;
use homing_os::linger::{DISCARD_BYTES, Linger};
use homing_transport::queries::receipts::{self, Reader};
use homing_transport::reset::ResetCause;
use tokio::io::AsyncReadExt;

use super::carry::CLOSED;
use super::ending::Failure;
use super::{Entry, Stream, Streams, gone};

impl Entry {
    /// Marks the stream as broken, but lets the failed program's bytes go on.
    pub(super) fn fail(&self, failure: Failure, why: ApiError) {
        if failure != Failure::Peer {
            self.dismiss_if_answered();
            self.cause.get_or_init(|| ResetCause::Exited);
        }
        self.end(Err(why));
        self.ending.failure.get_or_init(|| failure);
        self.ending.failed.notify_one();
    }
}

impl Reader for Entry {
    fn position(&self) -> u64 {
        self.received.load(Relaxed)
    }

    fn is_counted(&self) -> bool {
        self.ending.is_counted.load(Relaxed)
    }

    fn on_receipt(&self) {
        self.ending.has_given_receipt.store(true, Relaxed);
    }
}

impl Streams {
    /// Resets a carried stream whose client has gone, after what that client has written.
    pub fn fail(&self, id: u64) {
        let entry = self.tables().open.get(&id).cloned();
        if let Some(entry) = entry {
            entry.fail(Failure::Local, gone());
        }
    }
}

impl Stream {
    /// Waits until a reset would take nothing from the peer that has been written.
    #[boxed]
    pub async fn deliver(&mut self) {
        let entry = self.open.entry.clone();
        let sent = entry.sent.load(Relaxed);
        if sent == 0 {
            return;
        }

        let is_finished = entry.ending.is_finished.load(Relaxed);
        let connection = self.connection();
        let id = self.send.id().into();
        let stopped = self.send.stopped();
        let position = AtomicU64::new(0);

        let receipt = async {
            if !is_finished {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    () = receipts::request(&connection, id, sent, &position) => {}
                }
            } else if matches!(stopped.await, Ok(None)) {
                // QUIC resets no half that is complete, so the peer only has to be told.
                receipts::request(&connection, id, 0, &position).await;
            }
        };

        let stalled = async {
            let mut linger = Linger::start();
            while !linger.is_over(position.load(Relaxed), entry.received.load(Relaxed)) {
                linger.tick().await;
            }
        };
        let severed = self.severed();

        // Keep reading: a peer's program that is blocked writing would never read our last bytes.
        let discarding = async {
            let mut buffer = vec![0; DISCARD_BYTES];
            while let Ok(1..) = self.read(&mut buffer).await {}
            std::future::pending::<()>().await;
        };

        tokio::select! {
            biased;
            () = severed => {}
            () = receipt => {}
            () = stalled => {}
            // A peer that has our end would take a finished upload for a success.
            () = discarding, if !is_finished => {}
        }
    }

    /// Returns whether a failed read or write is due to the peer's program, whose bytes are still
    /// to be delivered. That is not so after an abort, or the loss of access or of the connection.
    pub fn has_last_bytes(&self) -> bool {
        let entry = &self.open.entry;
        let has_closed = match self.send.stopped().now_or_never() {
            Some(Ok(Some(code))) => code == CLOSED || code == ResetCause::Unread.code(),
            _ => false,
        };
        !*entry.severed.borrow() && (has_closed || entry.ending.has_given_receipt.load(Relaxed))
    }

    /// Notes that the local socket was reset before it was carried.
    pub(crate) fn on_local_reset(&self) {
        self.open.entry.fail(Failure::Local, gone().why("it reset the connection"));
    }

    /// Returns whether carrying has ended with a failure of the peer's program.
    pub(crate) fn has_peer_failed(&self) -> bool {
        self.open.entry.ending.failure() == Some(Failure::Peer)
    }
}
