//! The body of a request on its way from the proxy to the target.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use hyper::body::{Body, Bytes, Frame, SizeHint};

use super::headers;
use super::method_field::FieldScanner;
use super::roots::FilteredBody;

/// A request body without identity fields in its trailers.
pub(super) struct ForwardedBody {
    body: FilteredBody,
    form: Option<(Box<FieldScanner>, Arc<AtomicBool>)>,
}

impl ForwardedBody {
    /// Wraps a body. With a `form`, it sets that flag and fails before a forbidden value of the
    /// `_method` field has been passed on.
    pub(super) fn new(
        body: FilteredBody,
        form: Option<(Box<FieldScanner>, Arc<AtomicBool>)>,
    ) -> Self {
        Self { body, form }
    }
}

impl Body for ForwardedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Self { body, form } = self.get_mut();
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if let (Some((scanner, is_overridden)), Some(Ok(frame))) = (form, &frame)
            && frame.data_ref().is_some_and(|data| scanner.finds(data))
        {
            is_overridden.store(true, Ordering::Release);
            return Poll::Ready(Some(Err("the form overrides the request's method".into())));
        }
        Poll::Ready(frame.map(|frame| frame.map(headers::of_trailers)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
