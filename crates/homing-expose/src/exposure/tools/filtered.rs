//! The bodies of responses that are watched, or filtered and added to, as they pass.

use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::stream;
use homing_mcp::observe::Framing;
use homing_mcp::rules::{events, merged};
use homing_mcp::wire::{MESSAGE_BYTES_MAX, too_large};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Bytes, Frame, SizeHint};
use tokio::sync::mpsc;

use super::dialogue::Outbound;
use super::limits::KEEP_ALIVE_PERIOD;
use crate::exposure::inspection::BoxError;

pub(super) type OwnBody = UnsyncBoxBody<Bytes, BoxError>;

/// A body that is shown to a watcher as it passes.
pub(super) struct Watched<B, W> {
    pub(super) body: B,
    pub(super) watcher: W,
}

impl<B: Body<Data = Bytes> + Unpin, W: FnMut(&[u8]) + Unpin> Body for Watched<B, W> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            (this.watcher)(&data[..]);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A body without what the caller may not see, and with this agent's own messages.
pub(super) struct Filtered {
    /// `None` once it has ended.
    body: Option<OwnBody>,
    framing: Framing,
    outbound: Outbound,
    /// This agent's responses to a part of the batch.
    pub(super) answers: Vec<String>,
    /// The JSON to which they will be added.
    held: Vec<u8>,
    /// Its responses to other requests.
    pub(super) inserted: Option<mpsc::Receiver<Bytes>>,
    /// Whether the client may be listening for changes of its tools.
    pub(super) has_listeners: bool,
}

impl Filtered {
    pub(super) fn new(body: OwnBody, framing: Framing, outbound: Outbound) -> Self {
        let has_subscriptions = outbound.dialogue.listeners.lock().has_subscriptions();
        Self {
            body: Some(body),
            framing,
            outbound,
            answers: Vec::new(),
            held: Vec::new(),
            inserted: None,
            has_listeners: has_subscriptions && framing == Framing::Events,
        }
    }

    /// Returns the next event that the server has not sent.
    fn poll_own(&mut self, cx: &mut Context<'_>) -> Poll<Bytes> {
        if self.framing != Framing::Events || !self.outbound.sieve.is_between_units() {
            return Poll::Pending;
        }
        if !self.answers.is_empty() {
            return Poll::Ready(events(&take(&mut self.answers)).into());
        }
        if let Some(inserted) = &mut self.inserted
            && let Poll::Ready(Some(bytes)) = inserted.poll_recv(cx)
        {
            return Poll::Ready(bytes);
        }
        if self.has_listeners { self.outbound.poll_notification(cx) } else { Poll::Pending }
    }

    fn finish(&mut self) -> Bytes {
        let rest = self.outbound.finish();
        let is_ours = self.outbound.dialogue.listeners.lock().has_own_subscription();
        self.body = (self.has_listeners && is_ours).then(idle_events);
        rest
    }

    /// Holds a JSON body to its end, if there are answers to add to it.
    fn merge(&mut self, bytes: Bytes) -> Result<Bytes, BoxError> {
        if self.answers.is_empty() {
            return Ok(bytes);
        }
        self.held.extend_from_slice(&bytes);
        if self.held.len() > MESSAGE_BYTES_MAX {
            return Err(too_large().into());
        }
        if self.body.is_some() {
            return Ok(Bytes::new());
        }
        Ok(merged(&String::from_utf8_lossy(&self.held), take(&mut self.answers)).into())
    }
}

impl Body for Filtered {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        loop {
            if let Poll::Ready(bytes) = this.poll_own(cx) {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
            let Some(body) = &mut this.body else { return Poll::Ready(None) };
            let frame = ready!(Pin::new(body).poll_frame(cx)).transpose()?;
            let bytes = match frame.map(Frame::into_data) {
                Some(Ok(chunk)) => this.outbound.push(&chunk).unwrap_or(chunk),
                Some(Err(trailers))
                    if this.outbound.sieve.is_empty() && this.answers.is_empty() =>
                {
                    return Poll::Ready(Some(Ok(trailers)));
                }
                Some(Err(_)) | None => this.finish(),
            };
            let bytes = this.merge(bytes)?;
            if !bytes.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
        }
    }
}

/// Returns an endless event stream of comments. The first makes clients see the response at once.
pub(super) fn idle_events() -> OwnBody {
    let comments = stream::unfold(false, |waits| async move {
        if waits {
            tokio::time::sleep(KEEP_ALIVE_PERIOD).await;
        }
        Some((Ok(Frame::data(Bytes::from_static(b": keep-alive\n\n"))), true))
    });
    StreamBody::new(comments).boxed_unsync()
}
