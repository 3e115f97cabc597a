//! The body of a message from the previous hop, whichever way it came.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::mesh::RequestRecord;
use crate::shared::SharedBody;

/// A request's or response's body.
pub enum Received {
    /// From a connection that hyper reads.
    Plain(Incoming),
    /// A peer's response in HTTP/2, which the call log cannot read from the stream.
    Recorded(Incoming, Arc<dyn RequestRecord>),
    /// A request from a [shared stream](crate::shared).
    Shared(SharedBody),
}

/// Why a body is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// Its connection has failed.
    #[error(transparent)]
    Plain(hyper::Error),
    /// Its request or its shared stream has been reset.
    #[error(transparent)]
    Shared(h2::Error),
    /// The peer's daemon got only a part of it.
    #[error("the body was truncated")]
    Truncated,
}

impl Received {
    /// Shows a response's next frame, error or end to the call log.
    fn record(&self, next: Option<&Result<Frame<Bytes>, BodyError>>) {
        let Self::Recorded(_, record) = self else { return };
        match next {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    record.on_received(data);
                }
                if frame.is_trailers() || self.is_end_stream() {
                    record.on_end(frame.trailers_ref());
                }
            }
            Some(Err(_)) => record.on_cut(),
            None => record.on_end(None),
        }
    }
}

impl Body for Received {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let frame = ready!(match this {
            Self::Plain(body) | Self::Recorded(body, _) => {
                Pin::new(body).poll_frame(cx).map_err(BodyError::Plain)
            }
            Self::Shared(body) => body.poll_frame(cx),
        });
        this.record(frame.as_ref());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Plain(body) | Self::Recorded(body, _) => body.is_end_stream(),
            Self::Shared(body) => body.remaining() == Some(0),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Plain(body) | Self::Recorded(body, _) => body.size_hint(),
            Self::Shared(body) => body.remaining().map_or_else(SizeHint::new, SizeHint::with_exact),
        }
    }
}
