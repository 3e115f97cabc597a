//! Reads a client's JSON-RPC messages, if every server would read them the same way.
//!
//! Parsers differ on repeated keys (the first or the last wins), on the case of keys (Go ignores
//! it, and folds `ſ` to `s`), on escapes and on what ends a line. Whatever depends on that is
//! refused. Arguments are read once and for their syntax only, because no decision depends on them.

use hyper::HeaderMap;
use serde_json::Value;
use serde_json::value::RawValue;

use super::BATCH_MAX;
use super::members::{Envelope, Members, folded};
use crate::headers::{METHOD, NAME, represents};
use crate::methods::{Access, Effect, Method, Subject, Tie};
use crate::observe::roots::RootsFilter;
use crate::observe::{Framing, Observer, Seen, TEXT_BYTES_MAX};
use crate::wire::CALL_TOOL;

const ENVELOPE_KEYS: [&str; 6] = ["jsonrpc", "id", "method", "params", "result", "error"];
/// The [`folded`] keys that can make an object a call. `serde_json` reads the string under the second
/// as JSON if it has its feature `raw_value`, which `axum` turns on.
const CALL_KEYS: [&str; 2] = ["method", "serdejsonprivaterawvalue"];
/// The length up to which an invalid ID is still read, so that a refusal can repeat it.
const INVALID_ID_BYTES_MAX: usize = 256;

/// Why a request cannot be judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum Doubt {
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
pub struct Batch<'a> {
    /// At least one message.
    pub messages: Vec<Message<'a>>,
    /// Whether they came in an array.
    pub is_array: bool,
}

/// A message with one meaning.
#[derive(Debug)]
pub struct Message<'a> {
    /// The message as the client has written it.
    pub text: &'a str,
    /// The ID of a request.
    pub id: Option<Value>,
    /// `None` in a reply to the server.
    pub method: Option<String>,
    /// What a rule has to allow.
    pub need: Need,
    /// What an [`Observer`] finds in it.
    pub seen: Seen,
    pub(super) params: Members<'a>,
}

/// What a message needs of a rule for tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Only that some tool is allowed.
    Session,
    /// That this tool is allowed.
    Tool(String),
    /// That this task is the caller's own.
    Task(String),
    /// A list of the caller's own tasks.
    Tasks,
    /// A list of something other than tools, under this key.
    List(&'static str),
    /// A subscription, which may ask for more than tools.
    Subscription,
    /// Something that no rule for tools allows.
    Other,
}

impl<'a> Batch<'a> {
    /// Parses the body of a request.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Doubt> {
        let text = str::from_utf8(bytes).map_err(|_| Doubt::Syntax)?;
        if !text.trim_ascii_start().starts_with('[') {
            return Ok(Self { messages: vec![Message::parse(text)?], is_array: false });
        }
        let items = items(text)?;
        if items.is_empty() || items.len() > BATCH_MAX {
            return Err(Doubt::Shape);
        }
        let messages = items.into_iter().map(|item| Message::parse(item.get()));
        Ok(Self { messages: messages.collect::<Result<_, _>>()?, is_array: true })
    }

    /// Parses a line of stdio. Python ends a line at a carriage return too.
    pub fn parse_line(line: &'a [u8]) -> Result<Self, Doubt> {
        if line.trim_ascii_end().contains(&b'\r') {
            return Err(Doubt::LineBreak);
        }
        Self::parse(line)
    }

    /// Checks the headers by which a server or its proxy may route instead of by the body.
    pub fn check_headers(&self, headers: &HeaderMap) -> Result<(), Doubt> {
        let agrees = |name, text: Option<&str>| {
            let mut values = headers.get_all(name).iter();
            values.all(|value| text.is_some_and(|text| represents(value, text)))
        };
        let is_consistent = |message: &Message<'_>| {
            let is_named = match &message.need {
                Need::Tool(name) | Need::Task(name) => agrees(NAME, Some(name)),
                Need::Other => true,
                _ => agrees(NAME, None),
            };
            is_named && agrees(METHOD, message.method.as_deref())
        };
        self.messages.iter().all(is_consistent).then_some(()).ok_or(Doubt::Header)
    }

    /// Returns whether a [`RootsFilter`] would leave the messages alone. It skips their arguments.
    pub fn is_without_roots(&self) -> bool {
        self.messages.iter().all(|message| {
            let outline = without_arguments(message.text, &message.params).concat().into_bytes();
            RootsFilter::of_body(true).push(outline.clone()) == Ok(outline)
        })
    }
}

impl<'a> Message<'a> {
    fn parse(text: &'a str) -> Result<Self, Doubt> {
        let Envelope { members, params } = serde_json::from_str(text)
            .map_err(|error| if error.is_data() { Doubt::Shape } else { Doubt::Syntax })?;
        if !members.are_distinct(&ENVELOPE_KEYS) {
            return Err(Doubt::Key);
        }

        // A message that is both a reply and a call could be taken for either.
        let is_reply = members.get("result").or(members.get("error")).is_some();
        let method = members.get("method").map(name).transpose()?;
        if is_reply == method.is_some() {
            return Err(Doubt::Shape);
        }

        let id = members.get("id").filter(|_| !is_reply);
        // No valid ID is an array or an object, and as a `Value` one can take sixty times its length.
        if id.is_some_and(|id| {
            id.get().starts_with(['[', '{']) && id.get().len() > INVALID_ID_BYTES_MAX
        }) {
            return Err(Doubt::Shape);
        }
        let id = id.map(|id| serde_json::from_str::<Value>(id.get())).transpose();
        let id = id.map_err(|_| Doubt::Shape)?;

        let need = match &method {
            Some(method) => Need::of(method, id.as_ref(), params.as_ref())?,
            None => Need::Session,
        };

        let text = text.trim_ascii();
        let params = params.unwrap_or_default();
        let mut observer = Observer::new(Framing::Json);
        let mut seen = Seen::default();
        for piece in without_arguments(text, &params) {
            observer.push(piece.as_bytes(), |found| seen = found);
        }
        seen.bytes = text.len() as u64;
        Ok(Self { text, id, method, need, seen, params })
    }

    /// Returns whether it is a request that says it is the next round of an earlier one.
    pub fn may_answer(&self) -> bool {
        let seen = &self.seen;
        (seen.has_answers || seen.request_state.is_some())
            && seen.id.is_some()
            && seen.entry().is_some_and(|entry| entry.tie == Tie::Question)
    }

    /// Returns whether it counts against a rate, unless it answers a question of an earlier call.
    pub fn is_call(&self) -> bool {
        matches!(self.need, Need::Tool(_) | Need::Other) && self.seen.effect() != Effect::Sets
    }
}

impl Need {
    fn of(method: &str, id: Option<&Value>, params: Option<&Members<'_>>) -> Result<Self, Doubt> {
        if !method.is_ascii() || (method != CALL_TOOL && method.eq_ignore_ascii_case(CALL_TOOL)) {
            return Err(Doubt::Name);
        }
        if method.starts_with("notifications/") {
            return Ok(if id.is_none() { Self::Session } else { Self::Other });
        }
        let Some(entry) = Method::named(method) else { return Ok(Self::Other) };
        let has_id = id.is_some_and(|id| id.is_string() || id.is_number());
        Ok(match entry.access {
            Access::Tool if has_id => Self::Tool(tool(params.ok_or(Doubt::Call)?)?),
            Access::Tool => return Err(Doubt::Call),
            Access::Session if entry.effect != Effect::Listens => Self::Session,
            _ if !has_id => Self::Other,
            Access::Session => Self::Subscription,
            Access::OwnTask if entry.subject == Subject::Unnamed => Self::Tasks,
            Access::OwnTask => params.and_then(task).map_or(Self::Other, Self::Task),
            Access::List(key) => Self::List(key),
            Access::Other => Self::Other,
        })
    }
}

fn tool(params: &Members<'_>) -> Result<String, Doubt> {
    if !params.is_object {
        return Err(Doubt::Shape);
    }
    if !params.are_distinct(&["name"]) {
        return Err(Doubt::Key);
    }
    name(params.get("name").ok_or(Doubt::Call)?)
}

/// Returns the task that every server would find. A2A's methods of the same name look at `id`.
fn task(params: &Members<'_>) -> Option<String> {
    let task: String = serde_json::from_str(params.get("taskId")?.get()).ok()?;
    let is_clear = params.are_distinct(&["id"]) && params.get("id").is_none();
    // A longer ID is remembered by its start, which another task may share.
    (is_clear && task.len() < TEXT_BYTES_MAX).then_some(task)
}

/// Returns the pieces of a message with empty arguments. `params` borrows from `text`.
fn without_arguments<'a>(text: &'a str, params: &Members<'a>) -> [&'a str; 3] {
    let Some(arguments) = params.get("arguments").map(RawValue::get) else { return [text, "", ""] };
    let start = arguments.as_ptr().addr() - text.as_ptr().addr();
    [&text[..start], "{}", &text[start + arguments.len()..]]
}

/// Returns whether no server would take a body for JSON-RPC, even if it ignores `Content-Type`.
pub fn is_other_data(bytes: &[u8]) -> bool {
    let may_be_call = |raw: &RawValue| match serde_json::from_str::<Members<'_>>(raw.get()) {
        Ok(members) if members.is_object => members
            .keys()
            .any(|key| key.contains('\\') || CALL_KEYS.contains(&folded(key).as_str())),
        // Serde fills a struct from an array by position, so the method needs no key.
        Err(_) if raw.get().starts_with('"') => {
            serde_json::from_str::<String>(raw.get()).is_ok_and(|text| text == CALL_TOOL)
        }
        _ => raw.get().starts_with(['{', '[']),
    };
    match serde_json::from_slice::<&RawValue>(bytes) {
        Ok(whole) if whole.get().starts_with('[') => {
            items(whole.get()).is_ok_and(|items| !items.into_iter().any(may_be_call))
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

fn items(array: &str) -> Result<Vec<&RawValue>, Doubt> {
    serde_json::from_str(array).map_err(|_| Doubt::Syntax)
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
