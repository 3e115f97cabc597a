//! The messages between `homing forward` and the daemon that accepts its connections.
//!
//! ```text
//! a zero byte, which may carry a socket | length u32 | JSON [length]
//! ```
//! See `homing-listener` in spec/22-local-api.md.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use homing_api::peers::PeerSummary;
use homing_api::{ApiError, handover};
use homing_os::boxed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// The longest message. A report with an error has a few hundred bytes.
const MESSAGE_BYTES_MAX: usize = 1_024 * 1_024;

/// The command's only message, which carries the listener.
#[derive(Serialize, Deserialize)]
pub(super) struct Options {
    pub(super) reports_all: bool,
}

/// How far a connection has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It is new.
    #[default]
    Accepted,
    /// It has no stream yet. Its socket is attached in case the daemon stops, unless bytes have gone.
    Waiting,
    /// It got no stream. Its socket is attached, and nothing has been read from it.
    Returned,
    /// The daemon is carrying it.
    Open,
    /// Its stream has ended.
    Ended,
}

/// What the daemon says about one connection.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Counts the connections since the listener was handed over.
    pub id: u64,
    /// The client's address or process.
    pub from: String,
    /// How far the connection has come.
    pub state: State,
    /// The member that was chosen for a tag.
    pub member: Option<PeerSummary>,
    /// Bytes sent to the peer, once the stream has ended.
    pub sent_bytes: u64,
    /// Bytes received from the peer, once the stream has ended.
    pub received_bytes: u64,
    /// Why the stream broke or was not opened.
    pub error: Option<ApiError>,
}

/// The command's end. Dropping it makes the daemon close the listener and reset the connections.
#[derive(Debug)]
pub struct Reports {
    from_daemon: OwnedReadHalf,
    _to_daemon: OwnedWriteHalf,
}

impl Reports {
    /// Hands a listener to a daemon that is waiting for it. Without `reports_all`, the daemon is
    /// silent about short connections that end well.
    ///
    /// # Errors
    /// If the daemon has disconnected.
    pub async fn start(
        daemon: UnixStream,
        listener: BorrowedFd<'_>,
        reports_all: bool,
    ) -> io::Result<Self> {
        let (from_daemon, mut to_daemon) = daemon.into_split();
        write(&mut to_daemon, &Options { reports_all }, Some(listener)).await?;
        Ok(Self { from_daemon, _to_daemon: to_daemon })
    }

    /// Returns the next report and its socket, or `None` once the daemon has stopped.
    #[boxed]
    pub async fn recv(&mut self) -> Option<(Report, Option<OwnedFd>)> {
        read(&mut self.from_daemon).await.ok()
    }
}

pub(super) async fn write(
    to: &mut OwnedWriteHalf,
    message: &impl Serialize,
    socket: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let bytes = [&[0][..], &(json.len() as u32).to_be_bytes(), &json].concat();
    // One call sends both, because a crash between them would leave a socket without its report.
    // The kernel limits the sockets in transit. The message still counts without its socket.
    let sent = match socket {
        Some(socket) => handover::give_with((*to).as_ref(), &[socket], &bytes).await.unwrap_or(0),
        None => 0,
    };
    to.write_all(&bytes[sent..]).await
}

pub(super) async fn read<T: DeserializeOwned>(
    from: &mut OwnedReadHalf,
) -> io::Result<(T, Option<OwnedFd>)> {
    // This reads the first byte even if it has no socket. A closed connection fails the next read.
    let socket = handover::take((*from).as_ref()).await.ok();
    let length = from.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut json = vec![0; length];
    from.read_exact(&mut json).await?;
    Ok((serde_json::from_slice(&json)?, socket))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_socket_and_its_report_are_sent_in_one_call() {
        let (daemon, mut command) = UnixStream::pair().unwrap();
        let (socket, _other) = UnixStream::pair().unwrap();
        let (_from_command, mut to_command) = daemon.into_split();
        write(&mut to_command, &7, Some(socket.as_fd())).await.unwrap();
        // A read ends with the bytes that were sent together with a socket (unix(7)).
        let mut bytes = [0; 16];
        let count = command.read(&mut bytes).await.unwrap();
        assert_eq!(bytes[..count], [0, 0, 0, 0, 1, b'7']);
    }

    #[tokio::test]
    async fn each_socket_arrives_with_its_own_report() {
        let (daemon, command) = UnixStream::pair().unwrap();
        let (socket, _other) = UnixStream::pair().unwrap();
        let mut reports = Reports::start(daemon, socket.as_fd(), true).await.unwrap();
        let (mut from_command, mut to_command) = command.into_split();
        let (options, listener) = read::<Options>(&mut from_command).await.unwrap();
        assert!(options.reports_all && listener.is_some());
        let sent = [(1, false), (2, true), (3, true), (4, false)];
        for (id, has_socket) in sent {
            let report = Report { id, ..Report::default() };
            write(&mut to_command, &report, has_socket.then(|| socket.as_fd())).await.unwrap();
        }
        drop(to_command);
        for expected in sent {
            let (report, socket) = reports.recv().await.unwrap();
            assert_eq!((report.id, socket.is_some()), expected);
        }
        assert!(reports.recv().await.is_none());
    }
}
