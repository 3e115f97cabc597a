//! Decides from a client's first bytes whether a tunnel is served request by request.
//!
//! | the client sends | to a tag | to a name |
//! |---|---|---|
//! | HTTP/1.1 or HTTP/2 to a service that is known for MCP or A2A | yes | yes |
//! | an HTTP/1.1 request of MCP or A2A | yes | yes |
//! | another HTTP/1.1 request | yes | no: bytes are faster |
//! | a WebSocket, another protocol, or what the host would not read as HTTP | no | no |

use homing_api::streams::Reads;
use homing_mcp::observe::{Framing, Observer, Seen};
use httparse::{EMPTY_HEADER, Request, Status};
use hyper::HeaderMap;

use crate::limits::{DETECTION_BYTES_MAX, DETECTION_FIELDS_MAX};
use crate::serve::PREFACE;
use crate::site::is_public_host;

/// How the requests of MCP clients begin.
const MCP_STARTS: [&[u8]; 3] = [b"POST /", b"GET /", b"DELETE /"];

/// What a tunnel carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    Bytes,
    /// Requests, for each of which a tag needs a member.
    Web,
    /// Requests of MCP or A2A.
    Agent,
}

/// What is known about a tunnel's service.
#[derive(Clone, Copy)]
pub(super) struct Facts {
    pub(super) reads: Reads,
    pub(super) is_tag: bool,
    /// Whether it is known to speak MCP or A2A.
    pub(super) is_agent: bool,
}

/// Returns `None` if more bytes are needed, which the host or its server would wait for too.
pub(super) fn classify(first: &[u8], facts: Facts) -> Option<Traffic> {
    if facts.reads == Reads::Nothing {
        return Some(Traffic::Bytes);
    }
    if facts.is_agent && first.starts_with(PREFACE) {
        return Some(Traffic::Agent);
    }

    // A host that reads only MCP passes everything else on as bytes.
    let is_command = facts.reads == Reads::Mcp;
    if is_command && !first.is_empty() && !MCP_STARTS.iter().any(|start| first.starts_with(start)) {
        return Some(Traffic::Bytes);
    }

    let mut fields = [EMPTY_HEADER; DETECTION_FIELDS_MAX];
    let mut request = Request::new(&mut fields);
    let body = match request.parse(first) {
        Ok(Status::Complete(length)) if is_ordinary(&request) => &first[length..],
        Ok(Status::Partial) if first.len() < DETECTION_BYTES_MAX => return None,
        _ => return Some(Traffic::Bytes),
    };

    if facts.is_agent || is_mcp(&request) {
        Some(Traffic::Agent)
    } else if is_command {
        Some(Traffic::Bytes)
    } else if is_a2a(&request) || has_known_method(body) {
        Some(Traffic::Agent)
    } else if body.is_empty() && has_json_coming(&request) {
        // The method in the body may yet show that this is MCP or A2A.
        None
    } else if facts.is_tag {
        Some(Traffic::Web)
    } else {
        Some(Traffic::Bytes)
    }
}

/// Returns whether a web page may have made the first request.
pub(super) fn is_from_browser(first: &[u8]) -> bool {
    let mut fields = [EMPTY_HEADER; DETECTION_FIELDS_MAX];
    let mut request = Request::new(&mut fields);
    match request.parse(first) {
        Ok(Status::Complete(_)) => {}
        // A page can pad its request until the head is too large to read here.
        Ok(Status::Partial) => return request.method.is_some(),
        Err(error) => return error == httparse::Error::TooManyHeaders,
    }

    // After DNS rebinding, a page's `GET` has neither of these headers.
    ["origin", "sec-fetch-site"].iter().any(|name| !field(&request, name).is_empty())
        || is_public_host(field(&request, "host"))
}

/// Returns whether further requests may follow. No host accepts an upgrade to `h2c`.
fn is_ordinary(request: &Request<'_, '_>) -> bool {
    request.version == Some(1)
        && request.path.is_some_and(|path| path.starts_with('/'))
        && matches!(field(request, "upgrade"), "" | "h2c")
}

fn is_mcp(request: &Request<'_, '_>) -> bool {
    let accept = field(request, "accept");
    let accepts_both = accept.contains("application/json") && accept.contains("text/event-stream");
    has_field_from(request, "mcp-") || (request.method == Some("POST") && accepts_both)
}

fn is_a2a(request: &Request<'_, '_>) -> bool {
    let path = request.path.unwrap_or_default();
    has_field_from(request, "a2a-")
        || path.contains("/.well-known/agent")
        || Seen::of_rest(request.method.unwrap_or_default(), path, &HeaderMap::new()).is_some()
}

/// Many clients write a head and its body separately.
fn has_json_coming(request: &Request<'_, '_>) -> bool {
    field(request, "content-type").contains("json")
        && !matches!(field(request, "content-length"), "" | "0")
        && field(request, "expect").is_empty()
}

/// Returns whether the start of a body names a method of MCP or A2A.
fn has_known_method(body: &[u8]) -> bool {
    let mut observer = Observer::new(Framing::Json);
    let mut whole = None;
    observer.push(body, |seen| whole = Some(seen));
    whole.or_else(|| observer.unfinished()).is_some_and(|seen| seen.entry().is_some())
}

fn field<'a>(request: &Request<'_, 'a>, name: &str) -> &'a str {
    let found = request.headers.iter().find(|field| field.name.eq_ignore_ascii_case(name));
    found.and_then(|field| str::from_utf8(field.value).ok()).unwrap_or_default()
}

fn has_field_from(request: &Request<'_, '_>, prefix: &str) -> bool {
    let mut starts = request.headers.iter().filter_map(|field| field.name.get(..prefix.len()));
    starts.any(|start| start.eq_ignore_ascii_case(prefix))
}

#[cfg(test)]
mod tests {
    use super::Traffic::{Agent, Bytes, Web};
    use super::*;

    #[test]
    fn only_requests_that_the_host_reads_are_taken() {
        let json =
            "POST / HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 99\r\n\r\n";
        let a2a = format!(r#"{json}{{"jsonrpc": "2.0", "id": 1, "method": "message/send", "#);
        let other = format!(r#"{json}{{"method":"eth_call"}}"#);
        let services = [(Reads::Http, true), (Reads::Http, false), (Reads::Mcp, true)];
        for (first, expected) in [
            ("", [None; 3]),
            ("GE", [None, None, Some(Bytes)]),
            ("GET / HTTP/1.1\r\n\r\n", [Web, Bytes, Bytes].map(Some)),
            ("GET / HTTP/1.1\r\nMcp-Session-Id: 1\r\n\r\n", [Some(Agent); 3]),
            (json, [None, None, Some(Bytes)]),
            (&a2a, [Agent, Agent, Bytes].map(Some)),
            (&other, [Web, Bytes, Bytes].map(Some)),
            ("GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n", [Some(Bytes); 3]),
            ("GET / HTTP/1.0\r\n\r\n", [Some(Bytes); 3]),
            ("GET /key\r\n", [Some(Bytes); 3]),
            ("OPTIONS / RTSP/1.0\r\n", [Some(Bytes); 3]),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", [Some(Bytes); 3]),
            ("SSH-2.0-OpenSSH\r\n", [Some(Bytes); 3]),
            ("\x16\x03\x01", [Some(Bytes); 3]),
        ] {
            let judge = |(reads, is_tag)| {
                classify(first.as_bytes(), Facts { reads, is_tag, is_agent: false })
            };
            assert_eq!(services.map(judge), expected, "{first:?}");
            assert_eq!(judge((Reads::Nothing, true)), Some(Bytes));
        }
    }

    #[test]
    fn a_page_cannot_pass_for_a_program() {
        let is_page = |path: &str, fields: &str| {
            let head = format!("GET /{path} HTTP/1.1\r\n{fields}\r\n");
            is_from_browser(&head.as_bytes()[..head.len().min(DETECTION_BYTES_MAX)])
        };
        assert!(!is_page("", "Host: localhost:9\r\n"));

        assert!(is_page("", "Host: localhost:9\r\nOrigin: null\r\n"));
        assert!(is_page("", "Host: rebound.example:9\r\n"));
        assert!(is_page("", &"X: y\r\n".repeat(DETECTION_FIELDS_MAX + 1)));
        assert!(is_page(&"x".repeat(DETECTION_BYTES_MAX), ""));
    }
}
