//! Withholds a caller's MCP roots from a server, unless its owner has allowed them.
//!
//! A server takes roots for folders of its own host, and some let them replace the folders that
//! they were started with. No setting says that a service is MCP, so a [`RootsFilter`] reads every
//! command's input and every POST that has a [`Sign`] of MCP, after the caller's rules.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_mcp::observe::roots::{RootsFilter, Unfit};
use homing_mcp::observe::{Framing, is_encoded};
use hyper::body::{Body, Buf, Bytes, Frame, SizeHint};
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request};
use percent_encoding::percent_decode_str;
use tokio::io::AsyncWrite;
use tracing::warn;

use super::context::StreamContext;
use super::file::Entry;
use super::tools::RequestBody;

/// The body of a request, without roots.
pub(super) struct FilteredBody {
    body: RequestBody,
    filter: Option<RootsFilter>,
    /// What ended the body, if held bytes had to go first: its trailers, or nothing.
    end: Option<Option<Frame<Bytes>>>,
}

/// Filters a request's body. Fails for an MCP message that the server would decode first.
pub(super) fn of_request(
    request: Request<RequestBody>,
    entry: &Entry,
) -> Result<Request<FilteredBody>, &'static str> {
    let is_read = request.method() == Method::POST && !entry.allow_roots;
    let filter = match is_read.then(|| Sign::of(&request, entry)).flatten() {
        Some(Sign::Certain) if !is_plain_utf8(request.headers()) => {
            return Err("an MCP message must be in UTF-8 and not compressed");
        }
        sign => sign.map(|sign| RootsFilter::of_body(sign == Sign::Certain)),
    };
    Ok(request.map(|body| FilteredBody { body, filter, end: None }))
}

/// How clearly the head of a POST shows that it is for an MCP server.
#[derive(Clone, Copy, PartialEq)]
enum Sign {
    Certain,
    /// The body decides.
    Possible,
}

impl Sign {
    /// A caller cannot avoid every sign: a server accepts a list of roots only with its session or
    /// version in a header, or, for HTTP+SSE, its session in the query.
    fn of(request: &Request<RequestBody>, entry: &Entry) -> Option<Self> {
        let headers = request.headers();
        let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().to_ascii_lowercase();
        let path = plain(request.uri().path());
        let has_session =
            request.uri().query().is_some_and(|query| plain(query).contains("session"));
        let is_json = Framing::declared(headers) == Some(Framing::Json);
        let is_named = entry.name.as_str() == "mcp" && path == "/";
        if matches!(entry.target, Target::Command { .. })
            || headers.keys().any(|name| name.as_str().starts_with("mcp-"))
            || (is_json && (is_named || (has_session && path.contains("/message"))))
        {
            return Some(Self::Certain);
        }
        let endpoint = match &entry.target {
            Target::Url { url } if path == "/" => url,
            _ => &path,
        };
        let accepts = |kind: &str| {
            let mut lists = headers.get_all(ACCEPT).iter();
            lists.any(|list| list.to_str().is_ok_and(|list| list.contains(kind)))
        };
        let is_possible = has_session
            || is_named
            || endpoint.trim_end_matches('/').ends_with("/mcp")
            || (accepts("application/json") && accepts("text/event-stream"));
        is_possible.then_some(Self::Possible)
    }
}

/// Returns whether a server reads a body as the bytes that it has, in UTF-8.
pub(super) fn is_plain_utf8(headers: &HeaderMap) -> bool {
    let is_utf8 = |kind: &HeaderValue| {
        let kind = String::from_utf8_lossy(kind.as_bytes()).to_ascii_lowercase().replace('"', "");
        let mut charsets = kind.split(';').map(str::trim).filter(|part| part.contains("charset"));
        charsets.all(|charset| matches!(charset, "charset=utf-8" | "charset=utf8"))
    };
    !is_encoded(headers) && headers.get_all(CONTENT_TYPE).iter().all(is_utf8)
}

impl FilteredBody {
    fn held_bytes(&self) -> u64 {
        self.filter.as_ref().map_or(0, |filter| filter.held_bytes() as u64)
    }
}

impl Body for FilteredBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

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
            let Some(filter) = this.filter.as_mut().filter(|filter| !filter.is_done()) else {
                return Poll::Ready(frame.map(Ok));
            };
            let passed = match frame.map(Frame::into_data) {
                Some(Ok(data)) => filter.push(data.into())?,
                end => {
                    this.end = Some(end.and_then(Result::err));
                    filter.finish()?
                }
            };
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

/// A process's stdin, without roots. Nobody flushes it, so a write completes only once its bytes
/// have gone on, and a pending write must be repeated with the same bytes.
pub(super) struct FilteredInput<'a, W> {
    stdin: W,
    context: &'a StreamContext,
    filter: Option<Result<RootsFilter, Unfit>>,
    /// The size of the pending write.
    taken: usize,
    ready: Bytes,
}

impl<'a, W: AsyncWrite + Unpin> FilteredInput<'a, W> {
    /// `is_mcp` says whether the command is known to be an MCP server.
    pub(super) fn new(stdin: W, context: &'a StreamContext, is_mcp: bool) -> Self {
        let entry = &context.host.entry;
        let is_filtered = !entry.allow_roots && (is_mcp || entry.mode != Mode::Tcp);
        let filter = is_filtered.then(|| Ok(RootsFilter::of_stdio(is_mcp)));
        Self { stdin, context, filter, taken: 0, ready: Bytes::new() }
    }

    /// Resets the stream, and lets nothing more through.
    fn refuse(&mut self, unfit: Unfit) -> io::Error {
        let service = &self.context.host.entry.name;
        warn!(%service, "{unfit}; if the command is not an MCP server, expose it with --allow-roots");
        self.context.cut(ApiError::new(Code::StreamBroken, unfit.to_string()));
        self.filter = Some(Err(unfit));
        io::Error::other(unfit)
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.ready.is_empty() {
            match ready!(Pin::new(&mut self.stdin).poll_write(cx, &self.ready))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.ready.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for FilteredInput<'_, W> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.taken == 0 {
            let passed = match &mut this.filter {
                None => return Pin::new(&mut this.stdin).poll_write(cx, bytes),
                Some(Ok(filter)) => filter.push(bytes.to_vec()),
                Some(Err(unfit)) => return Poll::Ready(Err(io::Error::other(*unfit))),
            };
            this.ready = passed.map_err(|unfit| this.refuse(unfit))?.into();
            this.taken = bytes.len();
        }
        let drained = ready!(this.poll_drain(cx));
        let taken = std::mem::take(&mut this.taken);
        Poll::Ready(drained.map(|()| taken))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stdin).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.ready.is_empty()
            && let Some(Ok(filter)) = &mut this.filter
        {
            this.ready = filter.finish().unwrap_or_default().into();
        }
        // A process may exit without reading its last input.
        ready!(this.poll_drain(cx)).ok();
        Pin::new(&mut this.stdin).poll_shutdown(cx)
    }
}
