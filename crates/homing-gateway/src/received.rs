//! The body of a message from the previous hop, whichever way it came.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::shared::SharedBody;

/// A request's or response's body.
pub enum Received {
    /// From a connection that hyper reads.
    Plain(Incoming),
    /// From a [shared stream](crate::shared).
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

impl Body for Received {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Self::Plain(body) => Pin::new(body).poll_frame(cx).map_err(BodyError::Plain),
            Self::Shared(body) => body.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Plain(body) => body.is_end_stream(),
            Self::Shared(body) => body.remaining() == Some(0),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Plain(body) => body.size_hint(),
            Self::Shared(body) => body.remaining().map_or_else(SizeHint::new, SizeHint::with_exact),
        }
    }
}
