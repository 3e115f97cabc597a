//! Moves the URL that an MCP HTTP+SSE server announces below the path router's prefix.
//!
//! ```text
//! event: endpoint
//! data: /messages/?session_id=1    becomes    data: /@PEER/SERVICE/messages/?session_id=1
//! ```
//! Only the first event is read, and no other kind of event is ever held back.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use homing_mcp::endpoint::ENDPOINT_EVENT;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{HeaderMap, Uri};

use crate::forwarded::Forwarded;
use crate::limits::ENDPOINT_LINE_BYTES_MAX;
use crate::received::BodyError;

/// A response body in which an endpoint may be rewritten.
pub(crate) struct EndpointBody {
    body: Forwarded,
    rewriter: Option<Box<Rewriter>>,
}

#[derive(Default)]
struct Rewriter {
    prefix: String,
    line: Vec<u8>,
    /// Whether the event is an endpoint, so that `line` has not been passed on.
    is_endpoint: bool,
    is_done: bool,
}

/// Returns whether a response is an open stream of events.
pub(crate) fn may_be_announced(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
        && !headers.contains_key(CONTENT_LENGTH)
}

impl EndpointBody {
    pub(crate) fn new(body: Forwarded) -> Self {
        Self { body, rewriter: None }
    }

    pub(crate) fn move_below(&mut self, prefix: &str) {
        self.rewriter = Some(Box::new(Rewriter { prefix: prefix.into(), ..Rewriter::default() }));
    }
}

impl Rewriter {
    /// Reads a piece of the body, and returns what is to be passed on.
    fn push(&mut self, data: Bytes) -> Bytes {
        if self.is_done {
            return data;
        }
        let mut output = Vec::with_capacity(data.len());
        for piece in data.split_inclusive(|byte| matches!(byte, b'\r' | b'\n')) {
            if self.is_done || !self.is_endpoint {
                output.extend_from_slice(piece);
            }
            if self.is_done {
                continue;
            }
            self.line.extend_from_slice(piece);
            self.is_done = self.line.len() > ENDPOINT_LINE_BYTES_MAX;
            if self.is_done || matches!(piece.last(), Some(b'\r' | b'\n')) {
                self.on_line(&mut output);
            }
        }
        output.into()
    }

    fn on_line(&mut self, output: &mut Vec<u8>) {
        let line = std::mem::take(&mut self.line);
        if self.is_endpoint {
            let rewritten = self.rewrite(&line).filter(|_| !self.is_done);
            output.extend_from_slice(rewritten.as_ref().map_or(&line[..], String::as_bytes));
        }
        if let Some(name) = line.strip_prefix(b"event:") {
            self.is_endpoint = name.trim_ascii() == ENDPOINT_EVENT;
        }
        self.is_done |= line.starts_with(b"data:");
    }

    /// Returns `None` for a line that is right as it is, such as one with a relative URL.
    fn rewrite(&self, line: &[u8]) -> Option<String> {
        let line = str::from_utf8(line).ok()?;
        let url = line.strip_prefix("data:")?.trim();
        // A server names itself by an address that only its own host can use.
        let parsed: Uri = url.parse().ok()?;
        let path = parsed.path_and_query()?.as_str();
        let end = &line[line.trim_end().len()..];
        (path.starts_with('/') && !path.starts_with(&self.prefix))
            .then(|| format!("data: {}{path}{end}", self.prefix))
    }
}

impl Body for EndpointBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(match (frame, &mut self.rewriter) {
            (Some(Ok(frame)), Some(rewriter)) => Some(Ok(frame.map_data(|it| rewriter.push(it)))),
            (frame, _) => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.rewriter.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(body: &str, piece_bytes: usize) -> String {
        let mut rewriter = Rewriter { prefix: "/@b/mcp".into(), ..Rewriter::default() };
        let pieces = body.as_bytes().chunks(piece_bytes).map(Bytes::copy_from_slice);
        String::from_utf8(pieces.flat_map(|piece| rewriter.push(piece)).collect()).unwrap()
    }

    #[test]
    fn only_the_first_event_is_rewritten_however_it_is_cut() {
        let body = |url| format!(": hi\r\n\r\nevent: endpoint\r\ndata: {url}\r\n\r\ndata: /x\n\n");
        for size in 1..100 {
            for url in ["/m/?s=1", "http://localhost:8001/m/?s=1", "/@b/mcp/m/?s=1"] {
                assert_eq!(rewritten(&body(url), size), body("/@b/mcp/m/?s=1"));
            }
            let late = "data: 1\n\nevent: endpoint\ndata: /m\n\n".to_owned();
            for same in [body("m?s=1"), body("m"), body("?s=1"), late, "data: /unfinished".into()] {
                assert_eq!(rewritten(&same, size), same);
            }
        }
    }
}
