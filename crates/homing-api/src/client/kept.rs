//! The connections to the daemon that a client may use again.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::client::conn::http1::SendRequest;
use tokio::time::Instant;

/// Well below the daemon's wait for the next request, so that no request crosses its close.
const IDLE_MAX: Duration = Duration::from_secs(4);
const KEPT_MAX: usize = 8;

type Sender = SendRequest<Full<Bytes>>;

/// Each connection with the time of its last response, whose body may still be on its way.
#[derive(Debug, Default)]
pub(super) struct KeptConnections(Mutex<Vec<(Sender, Instant)>>);

impl KeptConnections {
    /// Returns a connection that is free for another request.
    pub(super) fn take(&self) -> Option<Sender> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_MAX);
        let free = all.iter().rposition(|(sender, _)| sender.is_ready())?;
        Some(all.remove(free).0)
    }

    pub(super) fn put(&self, sender: Sender) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() < KEPT_MAX {
            all.push((sender, Instant::now()));
        }
    }
}
