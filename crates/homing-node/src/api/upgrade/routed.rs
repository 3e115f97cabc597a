//! Serves `POST /v1/connect` for a connection whose requests the gateway may route one by one.

use std::io;

use axum::response::Response;
use homing_api::streams::Protocol;
use homing_api::{ApiError, UPGRADE_SOCKET, handover};
use homing_os::task;
use homing_streams::forward::RequestServer;
use homing_streams::local::Local;
use homing_streams::streams::Stream;
use homing_transport::reset::ResetCause;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tracing::{Span, debug};

use super::{PendingUpgrade, carry_for, switching, take_socket};
use crate::api::answer::ErrorResponse;
use crate::node::Node;

/// The stream ID of a connection that begins without a stream.
const NO_STREAM: u64 = 0;

pub(super) async fn connect(
    switch: PendingUpgrade,
    server: Box<dyn RequestServer>,
    opening: impl Future<Output = Result<Stream, ApiError>>,
    node: &Node,
) -> Result<Response, ErrorResponse> {
    let (peer, stream) = tokio::select! {
        biased;
        opened = opening => opened.map(|stream| (stream.peer(), Some(stream)))?,
        host = server.until_draining() => (host, None),
    };
    let id = stream.as_ref().map_or(NO_STREAM, Stream::id);
    let protocol = stream.as_ref().map_or(Protocol::Http, Stream::protocol);
    let to = switch.to;
    let owner = node.clone();
    task::spawn_in(stream.as_ref().map_or_else(Span::none, Stream::span), async move {
        if let Err(error) = serve(switch, &*server, stream, &owner).await {
            debug!(%error, "stream broke");
        }
    });
    switching(to, id, peer, protocol, node).await
}

async fn serve(
    switch: PendingUpgrade,
    server: &dyn RequestServer,
    stream: Option<Stream>,
    node: &Node,
) -> Result<(), ApiError> {
    let id = stream.as_ref().map_or(NO_STREAM, Stream::id);
    if let Some(stream) = &stream {
        stream.allow_lanes();
    }

    let Ok((local, unsent, control)) = sockets(switch).await else {
        node.shared.streams.abort(id, ResetCause::Aborted);
        return Ok(());
    };

    // A client that has passed no socket has no control connection to watch.
    let mut serving = server.serve(stream, local, unsent);
    let Some(mut control) = control else {
        let Some(plain) = serving.await? else { return Ok(()) };
        return plain.stream.carry_over(plain.local, plain.unsent).await;
    };

    let plain = tokio::select! {
        biased;
        served = &mut serving => served?,
        // The client has closed the connection or died, and waits for no response.
        _ = handover::ended(&mut control) => {
            node.shared.streams.abort(id, ResetCause::Exited);
            return Ok(());
        }
    };

    if let Some(plain) = plain {
        return carry_for(control, plain, node).await;
    }
    handover::end(&mut control).await.ok();
    Ok(())
}

/// Returns the socket for the data, what has been read from it, and the control socket if any.
async fn sockets(pending: PendingUpgrade) -> io::Result<(Local, Vec<u8>, Option<UnixStream>)> {
    let upgraded = pending.switch.await.map_err(io::Error::other)?;
    let parts = upgraded.downcast::<TokioIo<UnixStream>>().or(Err(io::ErrorKind::Unsupported))?;
    let mut caller = parts.io.into_inner();
    if pending.to != UPGRADE_SOCKET {
        return Ok((Local::Unix(caller), parts.read_buf.into(), None));
    }
    Ok((take_socket(&mut caller).await?, Vec::new(), Some(caller)))
}
