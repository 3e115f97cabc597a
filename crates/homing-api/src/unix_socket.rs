//! Tells a busy Unix socket from an abandoned one.
//!
//! Linux reports a full backlog with `EAGAIN`. macOS refuses the connection, as if nobody listened.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

/// How long a connection waits for room in the backlog, as in the SDKs.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(30);
/// The pause between attempts. No event says that there is room.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);

/// Finds out without connecting whether a process has a stream socket at `path`.
#[must_use]
pub fn is_bound(path: &Path) -> Option<bool> {
    // A stream socket that is bound refuses a datagram socket for its type, unnoticed.
    let error = UnixDatagram::unbound().ok()?.connect(path).err()?;
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => Some(false),
        _ => (Errno::from_io_error(&error) == Some(Errno::PROTOTYPE)).then_some(true),
    }
}

/// Connects, and waits while the server's backlog is full.
///
/// # Errors
/// `TimedOut` if it stays full, or the system's error.
pub async fn connect(path: &Path) -> io::Result<UnixStream> {
    let is_busy = |error: &io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => is_bound(path) == Some(true),
        kind => kind == ErrorKind::WouldBlock,
    };
    let deadline = Instant::now() + BACKLOG_WAIT_MAX;
    while Instant::now() < deadline {
        match UnixStream::connect(path).await {
            Err(error) if is_busy(&error) => sleep(BACKLOG_PAUSE).await,
            connected => return connected,
        }
    }
    Err(ErrorKind::TimedOut.into())
}
