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

use crate::methods::Method;
use crate::wire::Message;

/// The header that names the session to which a request belongs.
pub const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
/// The header that states which revision of MCP a request uses.
pub const VERSION: HeaderName = HeaderName::from_static("mcp-protocol-version");
/// The header that repeats the JSON-RPC method of the body.
pub const METHOD: HeaderName = HeaderName::from_static("mcp-method");
/// The header that repeats the tool, prompt or resource that the body names.
pub const NAME: HeaderName = HeaderName::from_static("mcp-name");

/// Returns the protocol version of a stateless message, or `None` for a message in a session.
pub fn stateless_version(message: &Message) -> Option<&str> {
    message.params()["_meta"]["io.modelcontextprotocol/protocolVersion"].as_str()
}

/// Returns the headers that repeat parts of a stateless message, with their text before encoding.
pub fn mirrored(message: &Message) -> impl Iterator<Item = (HeaderName, &str)> {
    let key = message.method().and_then(Method::named).and_then(Method::name_key);
    let name = key.and_then(|key| message.params()[key].as_str());
    let all = [(VERSION, stateless_version(message)), (METHOD, message.method()), (NAME, name)];
    all.into_iter().filter_map(|(header, text)| Some((header, text?)))
}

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
    use serde_json::json;

    #[test]
    fn a_session_message_carries_no_version() {
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {} });
        assert_eq!(stateless_version(&Message::new(call)), None);
    }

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
