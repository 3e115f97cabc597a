//! Tells the mesh which requests are running, so that an agent that stops can wait for them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response};

use crate::http;
use crate::serve::Gateway;
use crate::sessions::Subscription;

/// A response body that keeps its request counted as running.
pub(crate) struct CountedBody<B> {
    body: B,
    /// Tells a tunnel that its client still waits.
    _gateway: Arc<Gateway>,
    _running: Option<Box<dyn Send + Sync>>,
}

/// Answers a request. A subscription to events need not ever end, so only its head is counted.
pub(crate) async fn answer(
    gateway: Arc<Gateway>,
    request: Box<Request<Incoming>>,
) -> Result<Response<CountedBody<crate::problem::Body>>, !> {
    let running = gateway.mesh.begin_request();
    let is_get = request.method() == Method::GET;
    let response = http::answer(&gateway, request).await;
    let kind = response.headers().get(CONTENT_TYPE);
    let is_feed = is_get && kind.is_some_and(|k| k.as_bytes().starts_with(b"text/event-stream"));
    let is_feed = is_feed || response.extensions().get::<Subscription>().is_some();
    Ok(response.map(|body| CountedBody {
        body,
        _gateway: gateway,
        _running: running.filter(|_| !is_feed),
    }))
}

impl<B: Body + Unpin> Body for CountedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
