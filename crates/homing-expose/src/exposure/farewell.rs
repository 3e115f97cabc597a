//! Tells a caller's gateway that a kept HTTP/1 stream ends with no further request read.
//!
//! A request can cross the close. Without this proof, the gateway could not send a POST again
//! (`spec/06-stream.md`).

use std::io;

use futures_util::FutureExt;
use homing_gateway::hop::{FAREWELL, FAREWELL_GIVEN, FAREWELL_WANTED, KEEP_ALIVE};
use homing_streams::streams::{Activity, Stream};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, Version};
use tokio::io::AsyncWriteExt;

/// Returns whether the caller asks for a farewell. Other clients would take it for a response.
pub(super) fn is_wanted<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_11
        && request.method() != Method::CONNECT
        && request.headers().get(KEEP_ALIVE).is_some_and(|value| value == FAREWELL_WANTED)
}

/// Promises a farewell if it is wanted. An upgrade ends the promise.
pub(super) fn on_response<B>(response: &mut Response<B>, is_wanted: bool, activity: &Activity) {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        activity.set_owes_farewell(false);
    } else if is_wanted {
        activity.set_owes_farewell(true);
        response.headers_mut().insert(KEEP_ALIVE, HeaderValue::from_static(FAREWELL_GIVEN));
    }
}

/// Ends a stream that hyper has left open for the farewell. `was_closed` is for a connection that
/// this side has shut down.
pub(super) async fn close(
    stream: &mut Stream,
    ended: &hyper::Result<()>,
    was_closed: bool,
) -> io::Result<()> {
    match ended {
        Ok(()) if was_closed => stream.write_all(FAREWELL).await?,
        Ok(()) => return stream.shutdown().await,
        // The only timeout is that for the head of the next request. If the stream has no room,
        // the end of a response may be missing, and nothing must be taken for it.
        Err(error) if error.is_timeout() && !error.is_user() => {
            stream.write_all(FAREWELL).now_or_never().transpose()?;
        }
        // The last request may have run without a response.
        Err(_) => return Ok(()),
    }
    stream.activity().set_quiet();
    stream.shutdown().await
}
