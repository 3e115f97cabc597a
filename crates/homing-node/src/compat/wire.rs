//! The released form of a JSON-RPC message, which holds all of its parsed value.

use std::collections::BTreeMap;

use homing_api::{ApiError, Code};
use homing_mcp::headers::{METHOD, NAME, VERSION};
use homing_mcp::methods::Method;
use homing_mcp::scan::replace_lone_surrogates;
use homing_mcp::wire::{MESSAGE_BYTES_MAX, too_large};
use hyper::header::HeaderName;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use super::outline::Outline;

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
        Self::new(homing_mcp::message::Message::failure(&id.to_string(), error).to_value())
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

fn broken(error: std::io::Error) -> ApiError {
    ApiError::new(Code::StreamBroken, "the stream was interrupted").why(error.to_string())
}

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
