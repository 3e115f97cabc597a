//! The request headers of Streamable HTTP.
//!
//! ```text
//! sessions (2025-03-26 … 2025-11-25)   Mcp-Session-Id, MCP-Protocol-Version: as negotiated
//! stateless (2026-07-28)               MCP-Protocol-Version: params._meta, Mcp-Method, Mcp-Name
//! ```
//! See "Request Metadata" in the Streamable HTTP transport of MCP 2026-07-28. Values that are not
//! plain ASCII are encoded as `=?base64?…?=`.

use data_encoding::BASE64;
use hyper::header::{HeaderName, HeaderValue};

/// The header that names the session to which a request belongs.
pub const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
/// The header that states which revision of MCP a request uses.
pub const VERSION: HeaderName = HeaderName::from_static("mcp-protocol-version");
/// The header that repeats the JSON-RPC method of the body.
pub const METHOD: HeaderName = HeaderName::from_static("mcp-method");
/// The header that repeats the tool, prompt or resource that the body names.
pub const NAME: HeaderName = HeaderName::from_static("mcp-name");
/// The header with which a client resumes a stream of events.
pub const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Encodes `text` as a header value.
pub fn field_value(text: &str) -> HeaderValue {
    let plain = text.bytes().all(|b| (b' '..=b'~').contains(&b))
        && text.trim() == text
        && !(text.starts_with("=?base64?") && text.ends_with("?="));
    let text = if plain { text.to_owned() } else { encoded(text) };
    HeaderValue::from_str(&text).expect("printable ASCII")
}

/// Returns whether a header value stands for `text`. A client may encode plain text too.
pub fn represents(value: &HeaderValue, text: &str) -> bool {
    value == field_value(text) || *value == encoded(text)
}

fn encoded(text: &str) -> String {
    format!("=?base64?{}?=", BASE64.encode(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_are_unsafe_in_a_header_are_base64_encoded() {
        for (text, wrapped) in
            [("a b", false), (" a", true), ("a\r\nHost: x", true), ("=?base64?eA==?=", true)]
        {
            assert_eq!(
                field_value(text).to_str().unwrap().starts_with("=?base64?"),
                wrapped,
                "{text:?}"
            );
        }
    }
}
