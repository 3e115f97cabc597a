//! Finds MCP tool calls, A2A tasks and their outcomes in bytes that pass by.
//!
//! An [`Observer`] takes a body or a stream in pieces of any size, and yields one [`Seen`] for each
//! message, also in a batch. It keeps a few short strings, however large a message is, and never
//! arguments or results. It does not validate, so nothing may be allowed on its word.

pub mod roots;

use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::wire::{CALL_TOOL, CANCELLED};

/// Longer names and IDs are cut.
pub const TEXT_BYTES_MAX: usize = 512;
/// The JSON-RPC methods of A2A 0.3 and 1.0 that send a message or concern a task.
const TASK_METHODS: [&str; 9] = [
    "message/send",
    "message/stream",
    "tasks/resubscribe",
    "SendMessage",
    "SendStreamingMessage",
    "GetTask",
    "ListTasks",
    "CancelTask",
    "SubscribeToTask",
];
/// The methods that MCP has too. There, the task is in `taskId` instead of `id`.
const SHARED_TASK_METHODS: [&str; 2] = ["tasks/get", "tasks/cancel"];
const DATA_FIELD: &[u8] = b"data:";

/// How messages are delimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// One message or batch, as in an HTTP body.
    Json,
    /// One per line, as on stdio.
    Lines,
    /// One per Server-Sent Event.
    Events,
}

impl Framing {
    /// Returns the framing that `Content-Type` names, if any.
    pub fn declared(headers: &HeaderMap) -> Option<Self> {
        let kind = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
        let suffix = kind.rsplit(['/', '+']).next()?;
        if suffix.eq_ignore_ascii_case("json") {
            return Some(Self::Json);
        }
        kind.eq_ignore_ascii_case("text/event-stream").then_some(Self::Events)
    }

    /// Returns the framing of an HTTP body that can be observed, which a compressed one cannot.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        Self::declared(headers).filter(|_| !is_encoded(headers))
    }
}

/// Returns whether a body has a content coding, such as gzip.
pub fn is_encoded(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(CONTENT_ENCODING).iter();
    let mut transfer = headers.get_all("transfer-encoding").iter();
    codings.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"identity"))
        || transfer.any(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
}

/// What was seen of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The JSON-RPC ID as JSON text, spelled the same in a request and its response.
    pub id: Option<String>,
    /// The JSON-RPC method of a request or notification.
    pub method: Option<String>,
    /// The tool of a `tools/call`.
    pub tool: Option<String>,
    /// The A2A task that a request or response names.
    pub task: Option<String>,
    /// `params._meta.traceparent`.
    pub traceparent: Option<String>,
    /// The ID of the request that this notification cancels.
    pub cancels: Option<String>,
    /// The code of a JSON-RPC error.
    pub error_code: Option<i64>,
    /// Whether a tool's result has `isError`.
    pub is_error: bool,
    /// The serving agent's reason, if the message refuses a call.
    pub refusal: Option<Refusal>,
    /// The size of the message.
    pub bytes: u64,
}

/// The `error.data.homing` with which a serving agent refuses a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusal {
    /// `policy_denied` or `rate_limited`.
    pub code: String,
    /// The policy rule that caused the refusal.
    pub rule: String,
}

impl Seen {
    /// Returns whether the method is `tools/call`.
    pub fn is_tool_call(&self) -> bool {
        self.method.as_deref() == Some(CALL_TOOL)
    }

    /// Returns whether the method starts or acts on an A2A task.
    pub fn is_task_call(&self) -> bool {
        self.method.as_deref().is_some_and(|method| {
            TASK_METHODS.contains(&method)
                || (self.task.is_some() && SHARED_TASK_METHODS.contains(&method))
        })
    }

    /// Returns how a response reports a failure, as the call log names it.
    pub fn error(&self) -> Option<&'static str> {
        self.error_code.map(|_| "rpc_error").or(self.is_error.then_some("tool_error"))
    }

    /// Returns the ID of the request that this message answers.
    pub fn response_id(&self) -> Option<&str> {
        self.id.as_deref().filter(|_| self.method.is_none())
    }

    /// Returns the call that a request in A2A's REST binding makes, named as in JSON-RPC.
    ///
    /// Many web services have `GET /tasks/ID`, so that counts only with the `A2A-Version` header.
    pub fn of_rest(method: &str, path: &str, headers: &HeaderMap) -> Option<Self> {
        let (parent, last) = path.rsplit_once('/')?;
        let is_task = parent.ends_with("/tasks");
        if !is_task && !last.starts_with("message") {
            return None;
        }
        let last = percent_decode_str(last).decode_utf8_lossy();
        let (name, task) = match (method, last.rsplit_once(':')) {
            ("POST", Some(("message", "send"))) => ("SendMessage", None),
            ("POST", Some(("message", "stream"))) => ("SendStreamingMessage", None),
            ("POST", Some((task, "cancel"))) if is_task => ("CancelTask", Some(task)),
            (_, Some((task, "subscribe"))) if is_task => ("SubscribeToTask", Some(task)),
            ("GET", _) if is_task && headers.contains_key("a2a-version") => {
                ("GetTask", Some(&*last))
            }
            _ => return None,
        };
        let task = task.map(|task| task.chars().take(TEXT_BYTES_MAX).collect());
        Some(Self { method: Some(name.to_owned()), task, ..Self::default() })
    }
}

/// Reads one direction of a body or stream.
#[derive(Debug)]
pub struct Observer {
    framing: Framing,
    scanner: Scanner,
    /// How much of `data:` the current line of an event begins with, or `None` for another field.
    matched: Option<usize>,
    after_cr: bool,
}

impl Observer {
    /// Creates an observer for the start of a body or stream with this framing.
    pub fn new(framing: Framing) -> Self {
        Self { framing, scanner: Scanner::default(), matched: Some(0), after_cr: false }
    }

    /// Reads more bytes, and passes each message that they complete to `found`.
    pub fn push(&mut self, bytes: &[u8], mut found: impl FnMut(Seen)) {
        match self.framing {
            Framing::Json => self.scanner.push(bytes, &mut found),
            Framing::Lines => {
                for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                    self.scanner.push(piece, &mut found);
                    if piece.ends_with(b"\n") {
                        self.scanner = Scanner::default();
                    }
                }
            }
            Framing::Events => {
                for piece in bytes.split_inclusive(|byte| matches!(byte, b'\r' | b'\n')) {
                    self.on_event_piece(piece, &mut found);
                }
            }
        }
    }

    /// Reads a line of an event stream, or a part of one (WHATWG HTML §9.2.6).
    fn on_event_piece(&mut self, piece: &[u8], found: &mut impl FnMut(Seen)) {
        if std::mem::replace(&mut self.after_cr, piece.ends_with(b"\r")) && piece == b"\n" {
            return;
        }
        let complete = piece.strip_suffix(b"\n").or(piece.strip_suffix(b"\r"));
        let text = complete.unwrap_or(piece);
        if let Some(matched) = self.matched {
            let (name, data) = text.split_at(text.len().min(DATA_FIELD.len() - matched));
            self.matched = DATA_FIELD[matched..].starts_with(name).then_some(matched + name.len());
            if self.matched.is_some() {
                self.scanner.push(data, found);
            }
        }
        if complete.is_some() && self.matched.replace(0) == Some(0) {
            self.scanner = Scanner::default();
        }
    }
}

/// An object whose members are read. All others are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Message,
    Params,
    Meta,
    Result,
    Task,
    /// An A2A message or update, which refers to its task.
    Update,
    Error,
    ErrorData,
    Refusal,
    /// An object on the way to a client's roots.
    Client(roots::Object),
}

/// What the value of a member means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    Object(Place),
    Id,
    Method,
    Name,
    Task,
    Traceparent,
    RequestId,
    ErrorCode,
    IsError,
    RefusalCode,
    RefusalRule,
    /// A value that [`roots`] reads itself.
    Client(roots::Field),
    Other,
}

impl Place {
    /// No place contains itself, which bounds the depth.
    fn member(self, key: &str) -> Member {
        match (self, key) {
            (Self::Client(object), _) => object.member(key),
            (Self::Message, "id") => Member::Id,
            (Self::Message, "method") => Member::Method,
            (Self::Message, "params") => Member::Object(Self::Params),
            (Self::Message, "result") => Member::Object(Self::Result),
            (Self::Message, "error") => Member::Object(Self::Error),
            (Self::Params, "name") => Member::Name,
            (Self::Params, "requestId") => Member::RequestId,
            (Self::Params, "_meta") => Member::Object(Self::Meta),
            (Self::Meta, "traceparent") => Member::Traceparent,
            (Self::Result, "isError") => Member::IsError,
            (Self::Message | Self::Result, "task") => Member::Object(Self::Task),
            (Self::Message | Self::Params | Self::Result, "message")
            | (Self::Message | Self::Result, "statusUpdate" | "artifactUpdate") => {
                Member::Object(Self::Update)
            }
            (Self::Params | Self::Result | Self::Task, "id")
            | (Self::Result | Self::Update, "taskId" | "task_id") => Member::Task,
            (Self::Error, "code") => Member::ErrorCode,
            (Self::Error, "data") => Member::Object(Self::ErrorData),
            (Self::ErrorData, "homing") => Member::Object(Self::Refusal),
            (Self::Refusal, "code") => Member::RefusalCode,
            (Self::Refusal, "rule") => Member::RefusalRule,
            _ => Member::Other,
        }
    }
}

/// Reads one JSON text.
#[derive(Debug, Default)]
struct Scanner {
    /// The open objects that are read, each with the member whose value comes next.
    objects: Vec<(Place, Option<Member>)>,
    /// The open arrays and objects within them that are not.
    skipped: usize,
    is_in_batch: bool,
    /// Set when the text is neither a message nor a batch.
    has_given_up: bool,
    is_in_string: bool,
    is_escaped: bool,
    /// The start of the current string or literal.
    text: Vec<u8>,
    seen: Seen,
}

impl Scanner {
    fn push(&mut self, mut bytes: &[u8], found: &mut impl FnMut(Seen)) {
        while !self.has_given_up && !bytes.is_empty() {
            if self.is_in_string {
                let read = self.read_string(bytes);
                self.seen.bytes += read as u64;
                bytes = &bytes[read..];
                continue;
            }
            if self.objects.is_empty() {
                self.on_outer_byte(bytes[0]);
            } else {
                self.seen.bytes += 1;
                self.on_inner_byte(bytes[0], found);
            }
            bytes = &bytes[1..];
        }
    }

    fn on_outer_byte(&mut self, byte: u8) {
        match byte {
            b'{' => {
                self.objects.push((Place::Message, None));
                self.seen.bytes = 1;
            }
            b'[' if !self.is_in_batch => self.is_in_batch = true,
            // Commas of a batch, and a byte-order mark.
            b',' | 0xef | 0xbb | 0xbf => {}
            _ => self.has_given_up = !byte.is_ascii_whitespace(),
        }
    }

    fn on_inner_byte(&mut self, byte: u8, found: &mut impl FnMut(Seen)) {
        match (byte, self.member()) {
            (b'"', _) => {
                self.is_in_string = true;
                self.text.clear();
            }
            (b'{', Some(Member::Object(place))) => self.objects.push((place, None)),
            (b'{' | b'[', _) => self.skipped += 1,
            (b'}' | b']', _) if self.skipped > 0 => self.skipped -= 1,
            (b',' | b'}', member) if self.skipped == 0 => {
                if let Some(member) = member
                    && !self.text.is_empty()
                {
                    let literal = serde_json::from_slice(&self.text).unwrap_or_default();
                    self.on_value(member, literal);
                }
                self.text.clear();
                self.expect(None);
                if byte == b'}' && self.objects.pop().is_some() && self.objects.is_empty() {
                    found(self.finish());
                }
            }
            (b':' | b' ' | b'\t' | b'\r' | b'\n', _) => {}
            _ => self.keep(&[byte]),
        }
    }

    /// Reads on in a string, and returns the number of bytes read.
    fn read_string(&mut self, bytes: &[u8]) -> usize {
        if std::mem::take(&mut self.is_escaped) {
            self.keep(&bytes[..1]);
            return 1;
        }
        let Some(at) = bytes.iter().position(|byte| matches!(byte, b'"' | b'\\')) else {
            self.keep(bytes);
            return bytes.len();
        };
        if bytes[at] == b'\\' {
            self.is_escaped = true;
            self.keep(&bytes[..=at]);
        } else {
            self.is_in_string = false;
            self.keep(&bytes[..at]);
            self.on_string_end();
        }
        at + 1
    }

    fn on_string_end(&mut self) {
        if self.is_reading() {
            let mut text = String::from_utf8_lossy(&self.text).into_owned();
            if text.contains('\\') {
                text = serde_json::from_str(&format!("\"{text}\"")).unwrap_or(text);
            }
            match self.objects.last().copied() {
                Some((_, Some(member))) => self.on_value(member, Value::String(text)),
                Some((place, None)) => self.expect(Some(place.member(&text))),
                None => {}
            }
        }
        self.text.clear();
    }

    fn on_value(&mut self, member: Member, value: Value) {
        let seen = &mut self.seen;
        let id = || (value.is_string() || value.is_number()).then(|| value.to_string());
        // Protocol Buffers' JSON may write an absent ID as an empty string.
        let text = || value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        match member {
            Member::Id => seen.id = id(),
            Member::RequestId => seen.cancels = id(),
            Member::Method => seen.method = text(),
            Member::Name => seen.tool = text(),
            Member::Task => seen.task = text().or(seen.task.take()),
            Member::Traceparent => seen.traceparent = text(),
            Member::ErrorCode => seen.error_code = value.as_i64(),
            Member::IsError => seen.is_error = value == true,
            Member::RefusalCode => {
                seen.refusal.get_or_insert_default().code = text().unwrap_or_default();
            }
            Member::RefusalRule => {
                seen.refusal.get_or_insert_default().rule = text().unwrap_or_default();
            }
            Member::Object(_) | Member::Client(_) | Member::Other => {}
        }
    }

    /// Takes the message, without the parameters that mean something else for its method.
    fn finish(&mut self) -> Seen {
        let mut seen = std::mem::take(&mut self.seen);
        if !seen.is_tool_call() {
            seen.tool = None;
        }
        if seen.method.is_some() && !seen.is_task_call() {
            seen.task = None;
        }
        if seen.method.as_deref() != Some(CANCELLED) {
            seen.cancels = None;
        }
        seen
    }

    /// Returns the member whose value is being read, or `None` within a key.
    fn member(&self) -> Option<Member> {
        if self.skipped > 0 { Some(Member::Other) } else { self.objects.last()?.1 }
    }

    fn expect(&mut self, next: Option<Member>) {
        if let Some((_, member)) = self.objects.last_mut() {
            *member = next;
        }
    }

    fn is_reading(&self) -> bool {
        !matches!(self.member(), Some(Member::Other | Member::Object(_) | Member::Client(_)))
    }

    fn keep(&mut self, bytes: &[u8]) {
        if self.is_reading() {
            let room = TEXT_BYTES_MAX - self.text.len();
            self.text.extend_from_slice(&bytes[..bytes.len().min(room)]);
        }
    }
}

#[cfg(test)]
mod tests;
