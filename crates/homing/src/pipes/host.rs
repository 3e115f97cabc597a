//! Routes incoming streams, already authorised by the daemon, to their sessions.
//!
//! Sessions are keyed by peer and session ID, so one peer cannot resume another's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::documents::IncomingStream;
use homing_api::{ApiError, Client, Code};
use homing_core::session::frame::read_open;
use homing_core::session::{Frame, OPEN_BYTES, PREAMBLE, Reason, Session, SessionId, limits};
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::resume::Arrival;

/// The maximum number of concurrent sessions, each of which buffers up to 2 MiB.
const SESSIONS_MAX: usize = 256;
/// The maximum number of sessions per peer.
const SESSIONS_PER_PEER_MAX: usize = SESSIONS_MAX / 4;
/// How long to wait for a client's first frame.
const OPEN_MAX: Duration = Duration::from_secs(5);

type Key = (NodeId, SessionId);

/// All sessions of one listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(Arc<Mutex<BTreeMap<Key, mpsc::Sender<Arrival>>>>);

/// A newly opened session.
#[derive(Debug)]
pub(crate) struct NewSession {
    pub(crate) session: Session,
    pub(crate) arrivals: mpsc::Receiver<Arrival>,
    pub(crate) registration: Registration,
}

/// Removes the session from the table when dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    key: Key,
    sessions: Sessions,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.sessions.0.lock().remove(&self.key);
    }
}

impl Sessions {
    /// Sends the preamble and routes the stream. Returns the session if it is new.
    pub(crate) async fn accept(
        &self,
        client: &Client,
        incoming: &IncomingStream,
    ) -> Result<Option<NewSession>, ApiError> {
        let mut stream = client.take_stream(incoming.id).await?;
        let mut first = [0; OPEN_BYTES];
        let written = async {
            stream.io.write_all(&PREAMBLE).await?;
            stream.io.read_exact(&mut first).await
        };
        let open = match timeout(OPEN_MAX, written).await {
            Ok(Ok(_)) => read_open(&first).map_err(|e| e.to_string()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("it sent nothing within 5 s".to_owned()),
        };
        let open = open.map_err(|why| {
            ApiError::new(Code::StreamBroken, "the peer did not open a session")
                .why(why)
                .hint("the peer must add --resume to its connect or forward command")
        })?;

        let key = (incoming.peer.node_id, open.session);
        let known = self.0.lock().get(&key).cloned();
        if let Some(known) = known {
            return match known.send(Arrival { open, stream }).await {
                Ok(()) => Ok(None),
                // The session has ended since it was looked up.
                Err(late) => refuse(late.0.stream, Reason::Unknown).await.map(|()| None),
            };
        }

        let session = match Session::host(Mono(0), &open, limits::DETACHED_MAX) {
            Ok(session) => session,
            Err(reason) => return refuse(stream, reason).await.map(|()| None),
        };
        let (sender, arrivals) = mpsc::channel(4);
        match self.enter(key, sender.clone()) {
            Some(registration) => {
                // The channel is empty and has room.
                let _ = sender.send(Arrival { open, stream }).await;
                Ok(Some(NewSession { session, arrivals, registration }))
            }
            None => refuse(stream, Reason::Busy).await.map(|()| None),
        }
    }

    fn enter(&self, key: Key, sender: mpsc::Sender<Arrival>) -> Option<Registration> {
        let mut table = self.0.lock();
        let of_peer = table.keys().filter(|(peer, _)| *peer == key.0).count();
        let full = table.len() >= SESSIONS_MAX || of_peer >= SESSIONS_PER_PEER_MAX;
        if full || table.contains_key(&key) {
            return None;
        }
        table.insert(key, sender);
        Some(Registration { key, sessions: self.clone() })
    }
}

impl NewSession {
    pub(crate) async fn refuse(mut self, reason: Reason) {
        if let Some(arrival) = self.arrivals.recv().await {
            let _ = refuse(arrival.stream, reason).await;
        }
    }
}

async fn refuse(mut stream: RawStream, reason: Reason) -> Result<(), ApiError> {
    let mut frame = Vec::new();
    Frame::Reset(reason).write(&mut frame);
    let _ = stream.io.write_all(&frame).await;
    let _ = stream.io.shutdown().await;
    // Closing with unread input would reset the stream and lose the frame.
    let mut rest = tokio::io::sink();
    let _ = timeout(OPEN_MAX, tokio::io::copy(&mut stream.io, &mut rest)).await;
    Ok(())
}
