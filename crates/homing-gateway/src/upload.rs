//! A request body that fails once its client has closed, although more of it could be read.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use homing_os::upload::UploadWatch;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::replay::BoxError;

pub(crate) struct Upload {
    pub(crate) body: Incoming,
    pub(crate) watch: UploadWatch,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx)?);
        let data = frame.as_ref().and_then(Frame::data_ref);
        if data.is_some_and(|data| self.watch.finds_closed(data.len())) {
            return Poll::Ready(Some(Err("the client has closed its connection".into())));
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
