//! Names the run of an MCP server when it opens a session, and when it denies one.
//!
//! A server answers 404 both for a session that it has ended and for one from before its restart.
//! The caller's gateway replays only the second kind (`spec/06-stream.md`).

use homing_gateway::hop::RUN;
use homing_mcp::headers::SESSION_ID;
use hyper::{Response, StatusCode};

use super::context::Content;

/// Adds the header to such a response. `had_session` says whether the request named a session.
pub(super) fn name<B>(content: &Content, had_session: bool, response: &mut Response<B>) {
    let is_needed = if had_session {
        matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST)
    } else {
        response.headers().contains_key(SESSION_ID)
    };
    let run = match content {
        Content::Proxy(proxy) if is_needed => proxy.upstream.run(),
        // Each session has a process, so an unknown session is one whose run is over.
        Content::Command(_) if is_needed => u64::from(response.status() == StatusCode::NOT_FOUND),
        _ => return,
    };
    response.headers_mut().insert(RUN, run.into());
}
