//! Moves the URL that an MCP HTTP+SSE server announces below the path router's prefix.
//!
//! ```text
//! event: endpoint
//! data: /messages/?session_id=1    becomes    data: /@PEER/SERVICE/messages/?session_id=1
//! ```
//! Only the first event is read. Its type may follow its data, so data that begins like a URL is
//! held until the event ends.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use homing_api::sse::lexer::{Field, Lexer, Token};
use homing_mcp::endpoint::EndpointReader;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{HeaderMap, Uri};

use crate::forwarded::{Content, Forwarded};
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
    lexer: Lexer,
    reader: EndpointReader,
    /// The first event from its data on, which has not been passed on.
    held: Vec<u8>,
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
        let mut rest = &data[..];
        while let Some((token, text)) = self.lexer.read(&mut rest) {
            let (passed, held) = text.split_at(text.len() - self.bytes_to_hold(token, text));
            output.extend_from_slice(passed);
            self.held.extend_from_slice(held);
            if let Some(moved) = self.reader.push(text).and_then(|url| self.rewrite(&url)) {
                self.held = moved;
            }
            if self.reader.is_done() || !self.may_hold_url() {
                self.is_done = true;
                output.extend(std::mem::take(&mut self.held));
                output.extend_from_slice(rest);
                break;
            }
        }
        output.into()
    }

    fn bytes_to_hold(&self, token: Token<'_>, text: &[u8]) -> usize {
        match token {
            _ if !self.held.is_empty() => text.len(),
            Token::Line { field: Field::Data, value, is_complete } => {
                let start = text.len() - value.len() - usize::from(is_complete);
                text[start..].trim_ascii_start().len()
            }
            _ => 0,
        }
    }

    fn may_hold_url(&self) -> bool {
        let fits =
            |start: &[u8]| self.held.iter().zip(start).all(|(a, b)| a.eq_ignore_ascii_case(b));
        (fits(b"/") || fits(b"http")) && self.held.len() <= ENDPOINT_LINE_BYTES_MAX
    }

    /// Returns what is held with its URL moved, or `None` if the URL is right as it is.
    fn rewrite(&self, url: &str) -> Option<Vec<u8>> {
        let end = self.held.strip_prefix(url.as_bytes())?;
        // A server names itself by an address that only its own host can use.
        let parsed: Uri = url.parse().ok()?;
        let path = parsed.path_and_query()?.as_str();
        (path.starts_with('/') && !path.starts_with(&self.prefix))
            .then(|| [self.prefix.as_bytes(), path.as_bytes(), end].concat())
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
            (None, Some(rewriter)) if !rewriter.held.is_empty() => {
                let held = std::mem::take(&mut rewriter.held);
                self.body = Forwarded::of(Content::whole(held.into()));
                self.rewriter = None;
                return self.poll_frame(cx);
            }
            (frame, _) => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && self.rewriter.as_ref().is_none_or(|it| it.held.is_empty())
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
        let passed: Vec<u8> = pieces.flat_map(|piece| rewriter.push(piece)).collect();
        String::from_utf8([passed, rewriter.held].concat()).unwrap()
    }

    #[test]
    fn the_type_may_follow_the_url_and_other_data_is_not_held() {
        let body = |url| format!("\u{feff}data:{url}\rid: 1\revent:endpoint\r\r");
        for size in 1..50 {
            assert_eq!(rewritten(&body("/m"), size), body("/@b/mcp/m"));
        }
        assert_eq!(Rewriter::default().push("data: hello".into()), "data: hello");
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
