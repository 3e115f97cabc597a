//! Whole JSON-RPC messages, for those who pass them on one at a time.
//!
//! A message keeps its text, and what the [`Observer`] has seen of it. Arguments and results are
//! only checked for their syntax. IDs are JSON text, so that `1` and `"1"` differ.

use std::borrow::Cow;

use homing_api::json_size::has_too_many_values;
use homing_api::{ApiError, Code};
use hyper::header::HeaderName;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::headers::{METHOD, NAME, VERSION};
use crate::methods::Method;
use crate::observe::parts::Parts;
use crate::observe::{Framing, Observer, Seen, TEXT_BYTES_MAX, read_whole, roots};
use crate::scan::replace_lone_surrogates;
use crate::wire::{
    CANCELLED, CONNECTION_CLOSED, DISCOVER, INITIALIZE, INVALID_REQUEST, LIST_TOOLS, too_large,
};

pub use crate::observe::parts::Part;

/// The ID of the response to a request whose own ID is unknown.
pub const NO_ID: &str = "null";
/// The messages in one batch, and how many of a defective one get an error. No peer has more
/// requests pending.
const ENVELOPES_MAX: usize = 1_024;

/// A request, response or notification.
#[derive(Clone, Debug)]
pub struct Message {
    /// The text, on one line.
    pub line: String,
    /// What the text said when it was read.
    pub seen: Box<Seen>,
    parts: Parts,
}

impl Message {
    /// Reads a text that is known to be valid JSON on one line.
    pub fn of_line(line: String) -> Self {
        let (seen, parts) = read_whole(&line);
        Self::of_parts(line, seen, parts)
    }

    fn without_roots(mut line: String) -> Self {
        let (seen, parts) = roots::read_whole(&mut line);
        Self::of_parts(line, seen, parts)
    }

    fn of_parts(line: String, seen: Seen, parts: Parts) -> Self {
        let mut message = Self { line, seen: Box::new(seen), parts };
        // A response must have the whole ID, which the observer would cut.
        if let Some(id) = message.json(Part::Id).filter(|id| id.len() > TEXT_BYTES_MAX) {
            message.seen.id = Some(id.to_owned());
        }
        message
    }

    /// Creates a message from its value.
    pub fn new(value: &Value) -> Self {
        Self::of_line(value.to_string())
    }

    /// Builds a request. `id` and `params` are JSON.
    pub fn request(id: &str, method: &str, params: &str) -> Self {
        let method = Value::from(method);
        let text = format!(r#"{{"jsonrpc":"2.0","id":{id},"method":{method},"params":{params}}}"#);
        Self::of_line(one_line(text))
    }

    /// Builds the response to the request `id`. `result` is JSON on one line.
    pub fn response(id: &str, result: &str) -> Self {
        Self::of_line(format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{result}}}"#))
    }

    /// Builds the response that fails the request `id` with `error`.
    pub fn error_response(id: &str, error: &Value) -> Self {
        Self::of_line(format!(r#"{{"jsonrpc":"2.0","id":{id},"error":{error}}}"#))
    }

    /// Builds the response to a request that failed in transit; `data` holds Homing's own error.
    pub fn failure(id: &str, error: &ApiError) -> Self {
        let message = error.message_with_cause();
        let code =
            if error.code == Code::AgentFailed { INVALID_REQUEST } else { CONNECTION_CLOSED };
        Self::error_response(id, &json!({ "code": code, "message": message, "data": error }))
    }

    /// Builds the notification that withdraws the request `id`.
    pub fn cancellation(id: &str) -> Self {
        let params = format!(r#"{{"requestId":{id}}}"#);
        Self::of_line(format!(r#"{{"jsonrpc":"2.0","method":"{CANCELLED}","params":{params}}}"#))
    }

    /// Returns the ID if the message is a request.
    pub fn request_id(&self) -> Option<&str> {
        self.seen.id.as_deref().filter(|_| self.seen.method.is_some())
    }

    /// Returns the ID of the request that this message answers.
    pub fn response_id(&self) -> Option<&str> {
        self.seen.response_id()
    }

    /// Returns whether the message asks for the list of tools.
    pub fn lists_tools(&self) -> bool {
        self.seen.method.as_deref() == Some(LIST_TOOLS)
    }

    /// Returns whether the message is a line of a server's log.
    pub fn is_log(&self) -> bool {
        self.seen.method.as_deref() == Some("notifications/message")
    }

    /// Returns whether a client sends this to find out which versions a server speaks.
    pub fn is_greeting(&self) -> bool {
        matches!(self.seen.method.as_deref(), Some(INITIALIZE | DISCOVER))
    }

    /// Returns whether the text is a JSON object, as that of every real message is.
    pub fn is_object(&self) -> bool {
        self.line.starts_with('{')
    }

    /// Returns whether a server can be expected to answer or accept it (JSON-RPC 2.0 §4, §5).
    pub fn is_well_formed(&self) -> bool {
        let is_complete = if self.seen.method.is_some() {
            self.json(Part::Id).is_none_or(|id| {
                id.starts_with('"') || id.parse::<i64>().is_ok() || id.parse::<u64>().is_ok()
            })
        } else {
            self.has(Part::Id) && (self.has(Part::Result) || self.has(Part::Error))
        };
        is_complete && self.text(Part::Protocol).as_deref() == Some("2.0")
    }

    /// Returns whether the message has a part.
    pub fn has(&self, part: Part) -> bool {
        self.parts.find(part).is_some()
    }

    /// Returns whether the message has a result that is a JSON object, without reading it.
    pub fn has_object_result(&self) -> bool {
        let rest = self.parts.find(Part::Result).and_then(|result| self.line.get(result.start..));
        rest.is_some_and(|rest| rest.trim_start().starts_with('{'))
    }

    /// Returns a part as JSON text.
    pub fn json(&self, part: Part) -> Option<&str> {
        self.line.get(self.parts.find(part)?).map(str::trim)
    }

    /// Returns a part that is a string.
    pub fn text(&self, part: Part) -> Option<String> {
        let json = self.json(part)?;
        serde_json::from_str(json)
            .or_else(|_| serde_json::from_str(&replace_lone_surrogates(json)))
            .ok()
    }

    /// Replaces a part, if the message has it. All other bytes stay as they are.
    pub fn replace(&mut self, part: Part, json: &str) {
        if let Some(old) = self.parts.find(part) {
            self.line.replace_range(old.clone(), json);
            self.parts.on_replaced(&old, json.len());
        }
    }

    /// Replaces the ID of the subscription that a response ends.
    pub fn replace_ended_subscription(&mut self, id: &str) {
        let path = ["result", "_meta", "io.modelcontextprotocol/subscriptionId"];
        if let Some(line) = crate::renumber::replaced(&self.line, &path, id) {
            *self = Self::of_line(line);
        }
    }

    /// Lists the headers that repeat parts of a stateless request, with their text before encoding.
    pub fn mirrored(&self) -> impl Iterator<Item = (HeaderName, String)> + use<> {
        let named = self.seen.entry().and_then(Method::name_key).and_then(Part::of_subject);
        let all = [
            (VERSION, self.seen.version.clone()),
            (METHOD, self.seen.method.clone()),
            (NAME, named.and_then(|part| self.text(part))),
        ];
        all.into_iter().filter_map(|(header, text)| Some((header, text?)))
    }

    /// Parses all of the text, which is slow. It is `null` if Rust cannot represent it, or if
    /// it is a request with too many values.
    pub fn to_value(&self) -> Value {
        if self.seen.method.is_some() && has_too_many_values(self.line.as_bytes()) {
            return Value::Null;
        }
        serde_json::from_str(&replace_lone_surrogates(&self.line)).unwrap_or_default()
    }
}

/// The content of one line, event or HTTP body.
#[derive(Debug)]
pub struct Frame {
    /// The messages in the order in which they were written.
    pub messages: Vec<Message>,
    /// Whether the messages came in a JSON array.
    pub is_batch: bool,
    /// Why the frame cannot be forwarded. Its messages then have no text.
    pub defect: Option<ApiError>,
}

impl Frame {
    /// Reads a message or batch, and sets `defect` if the JSON is invalid.
    pub fn parse(bytes: &[u8]) -> Self {
        Self::read(bytes, Message::of_line)
    }

    /// Works like [`Self::parse`], and takes a client's [`roots`] out of each message.
    pub fn parse_without_roots(bytes: &[u8]) -> Self {
        Self::read(bytes, Message::without_roots)
    }

    fn read(bytes: &[u8], message: fn(String) -> Message) -> Self {
        // The strict check is much faster than the lossy one.
        let text = str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from);
        let text = text.trim_start_matches('\u{feff}').trim();
        Self::of_json(text, message).unwrap_or_else(|error| {
            let mut envelopes = Envelopes::default();
            envelopes.push(text.as_bytes());
            let start: String = text.chars().take(60).collect();
            let defect = ApiError::new(Code::AgentFailed, "the message is not valid JSON");
            envelopes.into_frame(defect.why(format!("{error} of {start:?}")))
        })
    }

    fn of_json(text: &str, message: fn(String) -> Message) -> serde_json::Result<Self> {
        // A `RawValue` would check its text twice, and a single message can be large.
        if !text.starts_with('[') {
            serde_json::from_str::<IgnoredAny>(text)?;
            let messages = vec![message(one_line(text.to_owned()))];
            return Ok(Self { messages, is_batch: false, defect: None });
        }

        // A message takes hundreds of bytes, and 16 MiB have room for eight million of them.
        let items: Vec<&RawValue> = serde_json::from_str(text)?;
        if items.len() > ENVELOPES_MAX {
            let mut envelopes = Envelopes::default();
            envelopes.push(text.as_bytes());
            let why = format!("the batch has more than {ENVELOPES_MAX} messages");
            return Ok(envelopes.into_frame(ApiError::new(Code::LimitReached, why)));
        }

        let messages = items.iter().map(|item| message(one_line(item.get().to_owned()))).collect();
        Ok(Self { messages, is_batch: true, defect: None })
    }

    /// Returns the messages for the frame's receiver, and those that go back to its sender.
    ///
    /// A defective message becomes an error response to whichever side is waiting.
    pub fn into_deliveries(mut self) -> (Vec<Message>, Vec<Message>) {
        let Some(defect) = self.defect else {
            self.messages.retain(Message::is_object);
            return (self.messages, Vec::new());
        };
        let fail = |id| Message::failure(id, &defect);
        let onward = self.messages.iter().filter_map(Message::response_id).map(fail).collect();
        let back = self.messages.iter().filter_map(Message::request_id).map(fail).collect();
        (onward, back)
    }
}

/// Valid JSON has line breaks only between tokens.
fn one_line(json: String) -> String {
    match memchr::memchr2(b'\n', b'\r', json.as_bytes()) {
        Some(_) => json.replace(['\n', '\r'], " "),
        None => json,
    }
}

/// Finds the IDs in a frame that is invalid, or too large to hold.
#[derive(Debug)]
pub struct Envelopes {
    observer: Observer,
    first_byte: Option<u8>,
    found: Vec<Message>,
}

impl Default for Envelopes {
    fn default() -> Self {
        Self { observer: Observer::new(Framing::Json), first_byte: None, found: Vec::new() }
    }
}

impl Envelopes {
    /// Reads more of the frame.
    pub fn push(&mut self, bytes: &[u8]) {
        self.first_byte = self.first_byte.or(bytes.trim_ascii_start().first().copied());
        self.observer.push(bytes, |seen| {
            if (seen.id.is_some() || seen.method.is_some()) && self.found.len() < ENVELOPES_MAX {
                let seen = Box::new(seen);
                self.found.push(Message { line: String::new(), seen, parts: Parts::default() });
            }
        });
    }

    /// Returns the frame as one that exceeds the size limit.
    pub fn into_oversized(self) -> Frame {
        self.into_frame(too_large())
    }

    fn into_frame(self, defect: ApiError) -> Frame {
        let is_batch = self.first_byte == Some(b'[');
        Frame { messages: self.found, is_batch, defect: Some(defect) }
    }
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
        assert_eq!(ids, [(Some(r#""1""#), None), (None, Some("1")), (None, None)]);
        assert!(frame.messages[1].has(Part::Result) && !frame.messages[1].has(Part::Error));
    }

    #[test]
    fn only_an_object_counts_as_a_result_even_after_the_id_has_changed() {
        let results = [("{}", true), (r#" {"a":{"b":1},"c":2}"#, true), ("[{}]", false)];
        for (result, is_object) in results.into_iter().chain([(r#""{""#, false), ("7", false)]) {
            let mut response = Message::response("1", result);
            response.replace(Part::Id, r#""a longer one""#);
            assert_eq!(response.has_object_result(), is_object, "{result}");
        }
        assert!(!Message::error_response("1", &json!({ "result": {} })).has_object_result());
    }

    #[test]
    fn a_request_is_written_on_one_line() {
        let request = Message::request("1", "a/b", "{\r\n\"x\":1}");
        assert_eq!(request.line, r#"{"jsonrpc":"2.0","id":1,"method":"a/b","params":{  "x":1}}"#);
    }

    #[test]
    fn valid_json_that_rust_cannot_represent_is_forwarded_unchanged() {
        let deep = "[".repeat(500) + &"]".repeat(500);
        for value in [r#""\ud83d""#, r#"{"\udc00":1}"#, "1e999", &deep] {
            let line =
                format!(r#"{{"params":{{"arguments":{value},"name":"n"}},"method":"m","id":7}}"#);
            let message = &Frame::parse(line.as_bytes()).messages[0];
            assert_eq!((&message.line, message.request_id()), (&line, Some("7")));
            assert_eq!(message.text(Part::Name).unwrap(), "n");
        }
    }

    #[test]
    fn replacing_parts_keeps_all_other_bytes() {
        let line = |id: &str, token: &str| {
            let meta = format!(r#""_meta":{{"progressToken":{token}}}"#);
            format!(r#"{{"id" :{id},"params":{{"x":{{"id":1.50}},{meta},"name":"ü"}}}}"#)
        };
        let mut message = Message::of_line(line(r#" "a,\"}" "#, r#"{"b":[1,2]}"#));
        message.replace(Part::Id, "7");
        message.replace(Part::WantedProgress, r#""a much longer token""#);
        message.replace(Part::Progress, "8");
        assert_eq!(message.line, line("7", r#""a much longer token""#));
        assert_eq!(message.text(Part::Name).unwrap(), "ü");
    }

    #[test]
    fn long_ids_and_names_are_kept_whole() {
        let long = "x".repeat(2 * TEXT_BYTES_MAX);
        let read = json!({ "id": long, "method": "resources/read", "params": { "uri": long } });
        let message = Message::new(&read);
        assert_eq!(message.request_id().unwrap(), format!("{long:?}"));
        assert_eq!(message.mirrored().last(), Some((NAME, long)));
    }

    #[test]
    fn invalid_json_fails_whoever_waits_for_it() {
        let frame = Frame::parse(br#"[{"result":{"x":NaN},"id":3},{"method":"m","id":4}]"#);
        let (onward, back) = frame.into_deliveries();
        assert_eq!((onward[0].response_id(), back[0].response_id()), (Some("3"), Some("4")));
        assert_eq!(onward[0].seen.error_code, Some(INVALID_REQUEST));
    }
}
