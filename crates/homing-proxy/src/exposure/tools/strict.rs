//! Reads a client's JSON-RPC messages, if every server would read them the same way.
//!
//! Parsers differ on repeated keys (the first or the last wins), on the case of keys (Go ignores
//! it, and folds `ſ` to `s`), on escapes and on what ends a line. Whatever depends on that is
//! refused. Arguments are checked for syntax only, because no decision depends on them.

use std::collections::BTreeSet;
use std::fmt;

use homing_base::permit::McpAsk;
use homing_mcp::headers::{METHOD, NAME, represents};
use homing_mcp::observe::TEXT_BYTES_MAX;
use homing_mcp::wire::{CALL_TOOL, INITIALIZE, LIST_TOOLS};
use hyper::HeaderMap;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::limits::BATCH_MAX;

/// The requests that any client needs to reach a tool.
const SESSION_METHODS: [&str; 4] = [INITIALIZE, "server/discover", "ping", LIST_TOOLS];
const ENVELOPE_KEYS: [&str; 6] = ["jsonrpc", "id", "method", "params", "result", "error"];
/// The [`folded`] keys that can make an object a call. `serde_json` reads the string under the second
/// as JSON if it has its feature `raw_value`, which `axum` turns on.
const CALL_KEYS: [&str; 2] = ["method", "serdejsonprivaterawvalue"];

/// Why a request cannot be judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("it is not one JSON value in UTF-8")]
    Syntax,
    #[error("it is not a JSON-RPC message or a batch of 1 to {BATCH_MAX}")]
    Shape,
    #[error("a key is repeated, escaped, not ASCII or in the wrong case")]
    Key,
    #[error("a name is too long, or has escapes, control characters or outer spaces")]
    Name,
    #[error("tools/call needs a tool's name, and a string or number as its ID")]
    Call,
    #[error("it has a carriage return within a line")]
    LineBreak,
    #[error("it is compressed, or not declared as JSON in UTF-8")]
    Encoding,
    #[error("it is too large")]
    Size,
    #[error("too many large requests are waiting")]
    Busy,
    #[error("the rule changed while it arrived")]
    Changed,
    #[error("its body did not arrive")]
    Incomplete,
    #[error("the header Mcp-Method or Mcp-Name differs from the body")]
    Header,
}

/// The messages of one body or line.
#[derive(Debug)]
pub(super) struct Batch<'a> {
    pub(super) messages: Vec<Message<'a>>,
    pub(super) is_array: bool,
}

/// A message with one meaning.
#[derive(Debug)]
pub(super) struct Message<'a> {
    pub(super) text: &'a str,
    /// The ID of a request.
    pub(super) id: Option<Value>,
    /// `None` in a reply to the server.
    pub(super) method: Option<String>,
    pub(super) tool: Option<String>,
}

impl<'a> Batch<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Doubt> {
        let text = str::from_utf8(bytes).map_err(|_| Doubt::Syntax)?;
        let whole: &RawValue = serde_json::from_str(text).map_err(|_| Doubt::Syntax)?;
        let is_array = whole.get().starts_with('[');
        let items = if is_array { items(whole)? } else { vec![whole] };
        if items.is_empty() || items.len() > BATCH_MAX {
            return Err(Doubt::Shape);
        }
        let messages = items.into_iter().map(Message::parse).collect::<Result<_, _>>()?;
        Ok(Self { messages, is_array })
    }

    /// Parses a line of stdio. Python ends a line at a carriage return too.
    pub(super) fn parse_line(line: &'a [u8]) -> Result<Self, Doubt> {
        if line.trim_ascii_end().contains(&b'\r') {
            return Err(Doubt::LineBreak);
        }
        Self::parse(line)
    }

    /// Checks the headers by which a server or its proxy may route instead of by the body.
    pub(super) fn check_headers(&self, headers: &HeaderMap) -> Result<(), Doubt> {
        let agrees = |name, text: Option<&str>| {
            let mut values = headers.get_all(name).iter();
            values.all(|value| text.is_some_and(|text| represents(value, text)))
        };
        let is_consistent = |message: &Message<'_>| {
            agrees(METHOD, message.method.as_deref())
                && (matches!(message.ask(), McpAsk::Other) || agrees(NAME, message.tool.as_deref()))
        };
        self.messages.iter().all(is_consistent).then_some(()).ok_or(Doubt::Header)
    }
}

impl<'a> Message<'a> {
    fn parse(raw: &'a RawValue) -> Result<Self, Doubt> {
        let members = Members::parse(raw, &ENVELOPE_KEYS)?;
        let is_reply = members.get("result").or(members.get("error")).is_some();
        let method = members.get("method").map(name).transpose()?;
        if is_reply == method.is_some() {
            return Err(Doubt::Shape);
        }
        let id = members.get("id").filter(|_| !is_reply);
        let id = id.map(|id| serde_json::from_str::<Value>(id.get())).transpose();
        let id = id.map_err(|_| Doubt::Shape)?;
        let mut tool = None;
        if method.as_deref() == Some(CALL_TOOL) {
            let params = Members::parse(members.get("params").ok_or(Doubt::Call)?, &["name"])?;
            tool = Some(name(params.get("name").ok_or(Doubt::Call)?)?);
            if !id.as_ref().is_some_and(|id| id.is_string() || id.is_number()) {
                return Err(Doubt::Call);
            }
        } else if method
            .as_ref()
            .is_some_and(|m| !m.is_ascii() || m.eq_ignore_ascii_case(CALL_TOOL))
        {
            return Err(Doubt::Name);
        }
        Ok(Self { text: raw.get(), id, method, tool })
    }

    /// Returns what the message asks for.
    pub(super) fn ask(&self) -> McpAsk<'_> {
        match (self.method.as_deref(), &self.tool) {
            (_, Some(tool)) => McpAsk::Tool(tool),
            (None, _) => McpAsk::Session,
            (Some(method), _) if SESSION_METHODS.contains(&method) => McpAsk::Session,
            (Some(method), _) if method.starts_with("notifications/") && self.id.is_none() => {
                McpAsk::Session
            }
            (Some(_), _) => McpAsk::Other,
        }
    }
}

/// Returns whether no server would take a body for JSON-RPC, even if it ignores `Content-Type`.
pub(super) fn is_other_data(bytes: &[u8]) -> bool {
    let may_be_call = |raw: &RawValue| match serde_json::from_str::<Members<'_>>(raw.get()) {
        Ok(members) => members.0.iter().any(|(key, _)| CALL_KEYS.contains(&folded(key).as_str())),
        // Serde fills a struct from an array by position, so the method needs no key.
        Err(_) if raw.get().starts_with('"') => {
            serde_json::from_str::<String>(raw.get()).is_ok_and(|text| text == CALL_TOOL)
        }
        Err(_) => raw.get().starts_with(['{', '[']),
    };
    match serde_json::from_slice::<&RawValue>(bytes) {
        Ok(whole) if whole.get().starts_with('[') => {
            items(whole).is_ok_and(|items| !items.into_iter().any(may_be_call))
        }
        Ok(whole) => !may_be_call(whole),
        // Lenient parsers skip comments and junk, and detect UTF-16 and UTF-32.
        Err(_) => {
            let letters = letters(bytes);
            !matches!(letters.trim_ascii_start(), [b'{' | b'[' | b'/' | 0xef | 0xfe, ..])
                && !letters.starts_with(&[0xff, 0xfe])
                && !letters.windows(CALL_TOOL.len()).any(|word| word == CALL_TOOL.as_bytes())
        }
    }
}

/// Returns text in lower case, without zeros and backslashes, and with escapes of ASCII decoded.
fn letters(bytes: &[u8]) -> Vec<u8> {
    let mut letters = Vec::with_capacity(bytes.len());
    for mut byte in bytes.iter().copied() {
        while let [.., b'u', b'0', b'0', high @ b'0'..=b'7'] = letters[..]
            && let Some(low) = char::from(byte).to_digit(16)
        {
            letters.truncate(letters.len() - 4);
            byte = (high - b'0') * 16 + low as u8;
        }
        if !matches!(byte, 0 | b'\\') {
            letters.push(byte.to_ascii_lowercase());
        }
    }
    letters
}

fn items(array: &RawValue) -> Result<Vec<&RawValue>, Doubt> {
    serde_json::from_str(array.get()).map_err(|_| Doubt::Shape)
}

/// Decodes the name of a method or tool. It accepts the escapes that Python writes for all that is
/// not ASCII, and PHP for slashes.
fn name(raw: &RawValue) -> Result<String, Doubt> {
    let text: String = serde_json::from_str(raw.get()).map_err(|_| Doubt::Shape)?;
    let escapes = raw.get().matches('\\').count() - raw.get().matches("\\/").count();
    let wide = text.encode_utf16().filter(|unit| *unit > 0x7f).count();
    let is_plain = (escapes == 0 || (escapes == wide && raw.get().is_ascii()))
        && (1..=TEXT_BYTES_MAX).contains(&text.len())
        && text.trim() == text
        && !text.contains(char::is_control);
    is_plain.then_some(text).ok_or(Doubt::Name)
}

/// Returns a key as the most lenient servers compare it.
fn folded(key: &str) -> String {
    key.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

/// The members of an object in their order, with repetitions. An escaped key fails to parse.
struct Members<'a>(Vec<(&'a str, &'a RawValue)>);

impl<'a> Members<'a> {
    /// Parses an object in which no key can be taken for another, or for one of `known`.
    fn parse(raw: &'a RawValue, known: &[&str]) -> Result<Self, Doubt> {
        if !raw.get().starts_with('{') {
            return Err(Doubt::Shape);
        }
        let members: Self = serde_json::from_str(raw.get()).map_err(|_| Doubt::Key)?;
        let mut keys = BTreeSet::new();
        for &(key, _) in &members.0 {
            let folded = folded(key);
            let is_disguised = folded != key && known.contains(&folded.as_str());
            if !key.is_ascii() || is_disguised || !keys.insert(folded) {
                return Err(Doubt::Key);
            }
        }
        Ok(members)
    }

    fn get(&self, wanted: &str) -> Option<&'a RawValue> {
        self.0.iter().find(|(key, _)| *key == wanted).map(|(_, value)| *value)
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
