//! Opens a stream's stripes, and exchanges its limits. See `spec/29-stripes.md`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use homing_os::clock;
use homing_types::cbor;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use minicbor::{Decode, Encode};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tracing::debug;

use super::bulk::{Bulk, Origin};
use super::limits::{SHRINK_PERIOD, STRIPES, WINDOW_BYTES_MIN};
use super::table::Windows;
use crate::spans;
use crate::stream::{HEADER_BYTES_MAX, write_frame};

/// The host's answer on each QUIC stream.
const ACCEPTED: u8 = 1;

pub(super) type Halves = (SendStream, RecvStream);

/// Takes the place of a stream's header. It names no service, which tells the two apart.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Header {
    /// The QUIC ID of the stream to be striped.
    #[n(8)]
    pub(super) stream: u64,
    /// Grows with each attempt for that stream.
    #[n(9)]
    pub(super) attempt: u64,
    /// The number of the stripe. The control stream follows the last.
    #[n(10)]
    pub(super) index: usize,
}

impl Header {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let header: Self = cbor::decode(bytes, HEADER_BYTES_MAX).ok()?;
        (header.index <= STRIPES).then_some(header)
    }
}

/// The QUIC streams of the opener's latest attempt, which arrive in any order.
#[derive(Default)]
pub(super) struct Arrivals {
    attempt: u64,
    halves: BTreeMap<usize, Halves>,
    is_complete: bool,
}

impl Arrivals {
    /// Returns the complete set, at most once.
    pub(super) fn add(&mut self, header: &Header, halves: Halves) -> Option<Vec<Halves>> {
        if self.is_complete || header.attempt < self.attempt {
            return None;
        }
        if std::mem::replace(&mut self.attempt, header.attempt) != header.attempt {
            self.halves.clear();
        }
        self.halves.insert(header.index, halves);
        self.is_complete = self.halves.len() > STRIPES;
        self.is_complete.then(|| std::mem::take(&mut self.halves).into_values().collect())
    }
}

/// Asks the host for stripes when a stream has come to `position`, and runs them.
pub(super) async fn ask(bulk: Arc<Bulk>, position: u64) {
    match open(&bulk.origin, position).await {
        Some(set) => run(&bulk, set).await,
        None => bulk.on_refusal(position),
    }
}

async fn open(origin: &Origin, attempt: u64) -> Option<Vec<Halves>> {
    let mut set = Vec::new();
    for index in 0..=STRIPES {
        let (mut send, recv) = origin.connection.open_bi().now_or_never()?.ok()?;
        let header = cbor::encode(&Header { stream: origin.id, attempt, index });
        write_frame(&mut send, &header).await.ok()?;
        set.push((send, recv));
    }
    // One refusal is enough, and the others may then never be answered.
    let answers: Vec<_> = set.iter_mut().map(|(_, recv)| recv.read_u8()).collect();
    let answers = try_join_all(answers).await.ok()?;
    answers.iter().all(|answer| *answer == ACCEPTED).then_some(set)
}

/// Takes one of the opener's QUIC streams, and runs the stripes if it is the last.
pub(crate) async fn answer(
    windows: &Windows,
    connection: &Connection,
    header: Header,
    halves: Halves,
) {
    let key = (connection.stable_id(), header.stream);
    let bulk = windows.hosted.lock().get(&key).and_then(Weak::upgrade);
    let Some(bulk) = bulk else { return };
    let Some(mut set) = bulk.collect(&header, halves) else { return };
    for (send, _) in &mut set {
        if send.write_all(&[ACCEPTED]).await.is_err() {
            return;
        }
    }
    run(&bulk, set).await;
}

/// Runs until either side has closed the stream.
async fn run(bulk: &Bulk, mut set: Vec<Halves>) {
    let Origin { connection, id, on_crowded, .. } = &bulk.origin;
    debug!(stream = spans::stream_id(connection, *id), "spreading the stream over stripes");
    on_crowded(connection);
    let (mut send, mut recv) = set.pop().expect("a set ends with its control stream");
    // A limit must not wait behind the data of the other direction.
    send.set_priority(1).ok();
    bulk.on_stripes(set);
    let receiving = async {
        while let Ok(limit) = recv.read_u64().await {
            bulk.on_limit(limit);
        }
    };
    tokio::select! {
        () = receiving => {}
        () = send_limits(bulk, &mut send) => {}
    }
}

/// Announces the reader's progress. A timer runs only while the window is grown.
async fn send_limits(bulk: &Bulk, send: &mut SendStream) {
    let mut shrinks_at = clock::since_boot().after(SHRINK_PERIOD);
    while !bulk.is_closed() {
        if let Some(limit) = bulk.take_limit()
            && send.write_all(&limit.to_be_bytes()).await.is_err()
        {
            return;
        }
        if bulk.window_bytes() == WINDOW_BYTES_MIN {
            bulk.news.notified().await;
        } else if timeout(shrinks_at.since(clock::since_boot()), bulk.news.notified()).await.is_ok()
        {
            continue;
        } else {
            bulk.shrink();
        }
        shrinks_at = clock::since_boot().after(SHRINK_PERIOD);
    }
}
