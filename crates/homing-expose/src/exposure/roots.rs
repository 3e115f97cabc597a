//! Withholds a caller's MCP roots from a server, unless its owner has allowed them.
//!
//! A server takes roots for folders of its own host, and some let them replace the folders that
//! they were started with. No setting says that a service is MCP, so a [`RootsFilter`] reads every
//! POST that has [`Signs`] of MCP, after the caller's rules. The call log learns of the body's
//! messages from the same reading. Not here: stdio ([`super::tools::attach`]).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use homing_mcp::message::Frame as MessageFrame;
use homing_mcp::observe::roots::RootsFilter;
use homing_mcp::observe::{Framing, Observer};
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::{Method, Request};

use super::file::Entry;
use super::inspection::{BoxError, HeldBody, RequestBody, Signs, Watcher};

/// The body of a request, without roots.
pub(super) struct FilteredBody {
    body: HeldBody,
    watcher: Option<Watcher>,
    filter: Option<RootsFilter>,
    /// Reads a body that is watched and not filtered.
    observer: Option<Box<Observer>>,
    /// What ended the body, if held bytes had to go first: its trailers, or nothing.
    end: Option<Option<Frame<Bytes>>>,
}

impl FilteredBody {
    /// Returns the body of a request that has none.
    pub(super) fn empty(budget: &super::inspection::Budget) -> Self {
        let body = HeldBody::empty(budget);
        Self { body, watcher: None, filter: None, observer: None, end: None }
    }
}

/// Filters a request's body. Fails for an MCP message that the server would decode first.
pub(super) fn of_request(
    request: Request<RequestBody>,
    signs: &Signs,
    entry: &Entry,
) -> Result<Request<FilteredBody>, &'static str> {
    let is_read = request.method() == Method::POST
        && !entry.options.allow_roots
        && !request.body().is_without_roots;
    let is_mcp = if is_read { signs.of_roots(request.uri(), entry) } else { None };
    if is_mcp == Some(true) && !signs.is_plain_utf8 {
        return Err("an MCP message must be in UTF-8 and not compressed");
    }
    let filter = is_mcp.map(RootsFilter::of_body);
    Ok(request.map(|RequestBody { held, watcher, .. }| FilteredBody {
        body: held,
        watcher,
        filter,
        observer: None,
        end: None,
    }))
}

/// Does the work of a [`FilteredBody`] for a reader that holds the whole body.
pub(super) struct BodyParser {
    is_filtered: bool,
    watcher: Option<Watcher>,
}

impl BodyParser {
    pub(super) fn parse(self, bytes: &[u8]) -> MessageFrame {
        let frame = if self.is_filtered {
            MessageFrame::parse_without_roots(bytes)
        } else {
            MessageFrame::parse(bytes)
        };
        if let Some(mut watcher) = self.watcher {
            for message in &frame.messages {
                watcher(&message.seen);
            }
        }
        frame
    }
}

impl FilteredBody {
    /// Returns the body as the caller sends it, and the parser that it must go through.
    pub(super) fn into_parts(self) -> (HeldBody, BodyParser) {
        (self.body, BodyParser { is_filtered: self.filter.is_some(), watcher: self.watcher })
    }

    fn held_bytes(&self) -> u64 {
        self.filter.as_ref().map_or(0, |filter| filter.held_bytes() as u64)
    }
}

impl Body for FilteredBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        loop {
            if let Some(end) = &mut this.end {
                return Poll::Ready(end.take().map(Ok));
            }

            let frame = ready!(Pin::new(&mut this.body).poll_frame(cx)).transpose()?;
            let Some(filter) = &mut this.filter else {
                let data = frame.as_ref().and_then(Frame::data_ref);
                if let Some((data, watcher)) = data.zip(this.watcher.as_mut()) {
                    let new = || Box::new(Observer::new(Framing::Json));
                    this.observer.get_or_insert_with(new).push(data, |seen| watcher(&seen));
                }
                return Poll::Ready(frame.map(Ok));
            };

            if filter.is_done() {
                return Poll::Ready(frame.map(Ok));
            }

            // The filter may still hold bytes when the body ends. They have to go before the
            // trailers.
            let passed = match frame.map(Frame::into_data) {
                Some(Ok(data)) => match &mut this.watcher {
                    Some(watcher) => filter.observe(data.into(), &mut |seen| watcher(&seen))?,
                    None => filter.push(data.into())?,
                },
                end => {
                    this.end = Some(end.and_then(Result::err));
                    filter.finish(&mut drop)?
                }
            };

            // If the filter has held everything back, there is no frame to pass on yet.
            if !passed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(passed.into()))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.end {
            Some(trailers) => trailers.is_none(),
            None => self.held_bytes() == 0 && self.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact().map(|rest| rest + self.held_bytes());
        exact.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
