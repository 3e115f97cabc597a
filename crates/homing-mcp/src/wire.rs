//! JSON-RPC messages and their framing on stdio: one message or batch per line.
//!
//! Messages are forwarded byte for byte. They are parsed only to match responses to requests.

use std::collections::BTreeMap;

use homing_api::{ApiError, Code};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::scan::{Outline, replace_lone_surrogates};

/// The largest message, equal to the body limit of the local API. A larger one fails its request.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1_024 * 1_024;

// JSON-RPC 2.0 §5.1.
/// The JSON-RPC error code for text that is not valid JSON.
pub const PARSE_ERROR: i64 = -32_700;
/// The JSON-RPC error code for JSON that is not a valid request.
pub const INVALID_REQUEST: i64 = -32_600;
/// The JSON-RPC error code for a method that the receiver does not offer.
pub const METHOD_NOT_FOUND: i64 = -32_601;
/// The JSON-RPC error code for parameters that the method does not accept.
pub const INVALID_PARAMS: i64 = -32_602;
/// The error code for missing or wrong `Mcp-*` headers (MCP 2026-07-28).
pub const HEADER_MISMATCH: i64 = -32_020;
/// The first implementation-defined code; MCP's SDKs use it for a closed connection.
pub(crate) const CONNECTION_CLOSED: i64 = -32_000;

/// The method with which a client begins a session.
pub const INITIALIZE: &str = "initialize";
/// The notification with which a client completes the handshake.
pub const INITIALIZED: &str = "notifications/initialized";
/// The notification that withdraws an earlier request.
pub const CANCELLED: &str = "notifications/cancelled";
/// The method with which a client subscribes to a server's notifications.
pub const LISTEN: &str = "subscriptions/listen";
/// The method that runs one of a server's tools.
pub const CALL_TOOL: &str = "tools/call";
/// The method that asks a server which tools it offers.
pub const LIST_TOOLS: &str = "tools/list";

/// A request, response or notification.
#[derive(Clone, Debug)]
pub struct Message {
    /// The original text, on one line.
    pub line: String,
    /// The parsed form of `line`.
    pub value: Value,
}

impl Message {
    /// Creates a message by serialising `value` on one line.
    pub fn new(value: Value) -> Self {
        Self { line: value.to_string(), value }
    }

    /// Builds the JSON-RPC response that fails the request `id` with `error`.
    pub fn error_response(id: &Value, error: &Value) -> Self {
        Self::new(json!({ "jsonrpc": "2.0", "id": id, "error": error }))
    }

    /// Builds the response to a request that failed in transit; `data` holds Homing's own error.
    pub fn failure(id: &Value, error: &ApiError) -> Self {
        let why = error.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let message = format!("{}{why}", error.message);
        let code =
            if error.code == Code::AgentFailed { INVALID_REQUEST } else { CONNECTION_CLOSED };
        Self::error_response(id, &json!({ "code": code, "message": message, "data": error }))
    }

    fn from_raw(raw: &RawValue) -> Self {
        // Valid JSON has line breaks only between tokens.
        let line = raw.get().replace(['\n', '\r'], " ");
        Self { value: lenient_value(&replace_lone_surrogates(&line), 2), line }
    }

    /// Returns the method of a request or notification, or `None` for a response.
    pub fn method(&self) -> Option<&str> {
        self.value["method"].as_str()
    }

    /// Returns the ID if the message is a request.
    pub fn request_id(&self) -> Option<&Value> {
        self.method().and(self.value.get("id"))
    }

    /// Returns the ID of the request that this message answers, if it is a response.
    pub fn response_id(&self) -> Option<&Value> {
        self.value.get("id").filter(|_| self.method().is_none())
    }

    /// Returns the `params` member, or JSON null if there is none.
    pub fn params(&self) -> &Value {
        &self.value["params"]
    }

    /// Replaces the member at `path`, if it exists. All other values keep their text.
    #[doc(hidden)]
    pub fn replace(&mut self, path: &[&str], new: &Value) {
        let member = path.iter().try_fold(&mut self.value, |value, key| value.get_mut(key));
        if let (Some(member), Some(line)) = (member, replaced(&self.line, path, new)) {
            (*member, self.line) = (new.clone(), line);
        }
    }
}

fn replaced(json: &str, path: &[&str], new: &Value) -> Option<String> {
    let Some((key, rest)) = path.split_first() else { return Some(new.to_string()) };
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
    let inner = RawValue::from_string(replaced(members.get(*key)?.get(), rest, new)?).ok()?;
    members.insert((*key).to_owned(), &inner);
    serde_json::to_string(&members).ok()
}

/// Parses valid JSON, with `null` for members that are nested too deeply or hold too large a number.
fn lenient_value(json: &str, levels: usize) -> Value {
    serde_json::from_str(json).unwrap_or_else(|_| {
        match serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
            Ok(members) if levels > 0 => members
                .into_iter()
                .map(|(key, raw)| (key, lenient_value(raw.get(), levels - 1)))
                .collect(),
            _ => Value::Null,
        }
    })
}

/// The content of one line, event or HTTP body.
#[derive(Debug)]
pub struct Frame {
    /// The messages in the order in which they were written.
    pub messages: Vec<Message>,
    /// Whether the messages came in a JSON array.
    pub is_batch: bool,
    /// Why the frame cannot be forwarded. `messages` then holds only the envelopes that were recovered.
    pub defect: Option<ApiError>,
}

impl Frame {
    /// Parses a message or batch, and sets `defect` if the JSON is invalid.
    pub fn parse(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let text = text.trim_start_matches('\u{feff}').trim();
        Self::from_json(text).unwrap_or_else(|error| {
            let mut outline = Outline::default();
            outline.push(text.as_bytes());
            let start: String = text.chars().take(60).collect();
            let defect = ApiError::new(Code::AgentFailed, "the message is not valid JSON");
            Self::defective(outline, defect.why(format!("{error} of {start:?}")))
        })
    }

    /// Builds a defective frame from the outline of content that exceeds the size limit.
    pub fn oversized(outline: Outline) -> Self {
        Self::defective(outline, too_large())
    }

    fn defective(outline: Outline, defect: ApiError) -> Self {
        let empty = Self { messages: Vec::new(), is_batch: false, defect: None };
        let envelopes = Self::from_json(&String::from_utf8_lossy(&outline.finish()));
        Self { defect: Some(defect), ..envelopes.unwrap_or(empty) }
    }

    fn from_json(text: &str) -> serde_json::Result<Self> {
        let is_batch = text.starts_with('[');
        let raw: Vec<&RawValue> =
            if is_batch { serde_json::from_str(text)? } else { vec![serde_json::from_str(text)?] };
        let messages = raw.into_iter().map(Message::from_raw).collect();
        Ok(Self { messages, is_batch, defect: None })
    }
}

/// Returns the error for a message that exceeds the size limit.
pub fn too_large() -> ApiError {
    let message = format!("the message exceeds the limit of {} MiB", MESSAGE_BYTES_MAX >> 20);
    ApiError::new(Code::LimitReached, message).hint("transfer the data in smaller parts")
}

/// Reads the next non-blank line, or `None` at the end of input. An oversized line is consumed whole.
pub async fn read_frame(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> Result<Option<Frame>, ApiError> {
    let mut oversized: Option<Outline> = None;
    loop {
        let mut line = Vec::new();
        let mut limited = reader.take(MESSAGE_BYTES_MAX as u64 + 1);
        limited.read_until(b'\n', &mut line).await.map_err(broken)?;
        if line.len() > MESSAGE_BYTES_MAX && !line.ends_with(b"\n") {
            oversized.get_or_insert_default().push(&line);
        } else if let Some(mut outline) = oversized.take() {
            outline.push(&line);
            return Ok(Some(Frame::oversized(outline)));
        } else if line.is_empty() {
            return Ok(None);
        } else if !line.trim_ascii().is_empty() {
            return Ok(Some(Frame::parse(&line)));
        }
    }
}

/// Writes `line` and a newline, then flushes the writer.
pub async fn write_line(
    writer: &mut (impl AsyncWrite + Unpin),
    mut line: String,
) -> Result<(), ApiError> {
    line.push('\n');
    writer.write_all(line.as_bytes()).await.map_err(broken)?;
    writer.flush().await.map_err(broken)
}

fn broken(error: std::io::Error) -> ApiError {
    ApiError::new(Code::StreamBroken, "the stream was interrupted").why(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_responses_and_notifications_are_distinguished() {
        let frame =
            Frame::parse(br#"[{"id":"1","method":"a"},{"id":1,"result":{}},{"method":"b"}]"#);
        let ids: Vec<_> =
            frame.messages.iter().map(|m| (m.request_id(), m.response_id())).collect();
        assert_eq!(ids, [(Some(&json!("1")), None), (None, Some(&json!(1))), (None, None)]);
    }

    #[test]
    fn valid_json_that_rust_cannot_represent_is_forwarded_unchanged() {
        let deep = "[".repeat(500) + &"]".repeat(500);
        for value in [r#""\ud83d""#, r#"{"\udc00":1}"#, "1e999", &deep] {
            let line =
                format!(r#"{{"params":{{"arguments":{value},"name":"n"}},"method":"m","id":7}}"#);
            let message = &Frame::parse(line.as_bytes()).messages[0];
            assert_eq!((&message.line, message.request_id()), (&line, Some(&json!(7))));
            assert_eq!(message.params()["name"], "n");
        }
    }

    #[test]
    fn replacing_a_member_keeps_the_text_of_the_others() {
        let line = r#"{"id":1,"params":{"n":18446744073709551617,"token":"a","x":1.50}}"#;
        let mut message = Frame::parse(line.as_bytes()).messages.remove(0);
        message.replace(&["params", "token"], &json!(7));
        message.replace(&["params", "absent"], &json!(8));
        assert_eq!(
            (message.line, &message.value["params"]["token"]),
            (line.replace(r#""a""#, "7"), &json!(7))
        );
    }

    #[tokio::test]
    async fn blank_lines_are_skipped_and_an_invalid_line_keeps_its_id() {
        let mut input = "\u{feff}{}\r\n\n  \n{\"result\":{\"x\":NaN},\"id\":3}".as_bytes();
        assert_eq!(read_frame(&mut input).await.unwrap().unwrap().messages[0].line, "{}");
        let invalid = read_frame(&mut input).await.unwrap().unwrap();
        assert!(invalid.defect.is_some());
        assert_eq!(invalid.messages[0].response_id(), Some(&json!(3)));
        assert!(read_frame(&mut input).await.unwrap().is_none());
    }
}
