//! Connects one stream to one local end until both directions have ended.
//!
//! A socket is handed to the daemon. Any other local end is copied to and from a socket pair that
//! is handed over instead. Either way, the daemon reports whether the stream ended cleanly.

use std::future::pending;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use homing_api::agent::Done;
use homing_api::client::SocketStream;
use homing_api::documents::StreamOutcome;
use homing_api::operations::STREAM_ABORT;
use homing_api::{ApiError, Client, Code};
use homing_os::child::Group;
use homing_transport::reset::ResetCause;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::ByteCounts;
use super::socket::Socket;

const CHUNK_BYTES: usize = 64 * 1_024;

/// Hands a socket to the daemon and waits for the stream to end.
pub(crate) async fn hand_over(
    client: &Client,
    stream: SocketStream,
    socket: Socket,
) -> (ByteCounts, Result<(), ApiError>) {
    let id = stream.id;
    let ended = async { stream.carry(socket.into_idle().map_err(local_error)?.as_fd()).await };
    conclude(client, id, ended.await).await
}

/// Copies bytes between a stream and `local`. If `local` is a process, `process` is its group.
pub(crate) async fn carry(
    client: &Client,
    stream: SocketStream,
    local: &mut (dyn homing_http::Stream + 'static),
    process: Option<Group>,
) -> (ByteCounts, Result<(), ApiError>) {
    let (id, mut carried) = (stream.id, ByteCounts::default());
    let ended = copy_both(stream, local, process, &mut carried).await;
    match conclude(client, id, ended).await {
        // The peer closed while input was on its way to the daemon.
        (daemon, Ok(())) if daemon.sent_bytes < carried.sent_bytes => {
            (carried, Err(ResetCause::Unread.error()))
        }
        (_, result) => (carried, result),
    }
}

/// Returns whether the daemon reported a clean end.
async fn copy_both(
    stream: SocketStream,
    local: &mut (dyn homing_http::Stream + 'static),
    process: Option<Group>,
    carried: &mut ByteCounts,
) -> Result<bool, ApiError> {
    let (ours, theirs) = UnixStream::pair().map_err(local_error)?;
    ours.set_nonblocking(true).map_err(local_error)?;
    let socket = ours.try_clone().and_then(tokio::net::UnixStream::from_std);
    let mut socket = socket.map_err(local_error)?;
    let (mut from_peer, to_peer) = socket.split();
    let (from_local, mut to_local) = tokio::io::split(local);
    let broken = AtomicBool::new(false);

    // Neither direction ends the copy unless it fails. Only the daemon knows how the stream ended.
    let sending = async {
        copy(from_local, to_peer, &mut carried.sent_bytes).await?;
        end_output(&ours)?;
        if let Some(process) = process {
            process.leader_ended().await;
            end_output(&theirs)?;
        }
        pending::<io::Result<bool>>().await
    };

    let mut receiving = pin!(async {
        match copy(&mut from_peer, &mut to_local, &mut carried.received_bytes).await {
            Ok(()) if broken.load(Ordering::Relaxed) => {}
            Ok(()) => drop(to_local.shutdown().await),
            // The output of a process that stops reading is still delivered.
            Err(_) if process.is_some() => {
                end_output(&theirs)?;
                tokio::io::copy(&mut from_peer, &mut tokio::io::sink()).await?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    });

    let mut received = false;
    let receive_error = async {
        receiving.as_mut().await?;
        received = true;
        pending::<io::Result<bool>>().await
    };
    let clean = tokio::select! {
        biased;
        clean = stream.carry_pair(theirs.as_fd(), ours.as_fd()) => clean?,
        failed = receive_error => failed.map_err(local_error)?,
        failed = sending => failed.map_err(local_error)?,
    };

    // Deliver what the daemon has already written, unless it is for a process about to be killed.
    if !received && (clean || process.is_none()) {
        broken.store(!clean, Ordering::Relaxed);
        end_output(&theirs).map_err(local_error)?;
        receiving.await.map_err(local_error)?;
    }
    Ok(clean)
}

/// Ends one direction of a pair at its writer. macOS would not tell the writer of a reader that
/// shuts down, and fails for a direction that has already ended.
fn end_output(socket: &UnixStream) -> io::Result<()> {
    match socket.shutdown(Shutdown::Write) {
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(()),
        ended => ended,
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    count: &mut u64,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let read @ 1.. = from.read(&mut buffer).await? {
        *count += read as u64;
        to.write_all(&buffer[..read]).await?;
        to.flush().await?;
    }
    Ok(())
}

/// Resets a stream and sends the cause to the peer.
pub(crate) async fn abort(client: &Client, id: u64, cause: ResetCause) {
    let path = STREAM_ABORT.replace("{id}", &id.to_string());
    let path = format!("{path}?cause={}", serde_json::json!(cause).as_str().unwrap_or_default());
    let _: Result<Done, _> = client.post(&path, &()).await;
}

/// Asks the daemon for a stream's byte counts and whether it is broken.
async fn outcome(client: &Client, id: u64) -> (ByteCounts, Result<(), ApiError>) {
    match client.stream_outcome(id).await {
        Ok(StreamOutcome { error, received_bytes, sent_bytes, .. }) => {
            (ByteCounts { sent_bytes, received_bytes }, error.map_or(Ok(()), Err))
        }
        Err(_) => (ByteCounts::default(), Err(daemon_stopped())),
    }
}

async fn conclude(
    client: &Client,
    id: u64,
    clean: Result<bool, ApiError>,
) -> (ByteCounts, Result<(), ApiError>) {
    let (carried, outcome) = outcome(client, id).await;
    let result =
        clean.and_then(|clean| if clean { Ok(()) } else { outcome.and(Err(daemon_stopped())) });
    (carried, result)
}

pub(crate) fn daemon_stopped() -> ApiError {
    ApiError::new(Code::StreamBroken, "the stream broke")
        .why("the local daemon stopped")
        .hint("use --resume on both sides to survive a restart")
}

pub(super) fn local_error(error: io::Error) -> ApiError {
    ApiError::new(Code::StreamBroken, "local input or output failed").why(error.to_string())
}
