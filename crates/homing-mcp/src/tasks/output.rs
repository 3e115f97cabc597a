//! Reads a server's response: notes the IDs that it gives the caller, and narrows its lists.
//!
//! Only what may be a list is held. A list anywhere else fails the response, which happens only to
//! a client that disguises its request or gives two requests the same ID.

use std::mem::take;

use homing_api::sse::lexer::{Field, Lexer, Token};
use hyper::body::Bytes;

use super::screen::{Asked, Caller, Kind, Owner, Unreadable};
use super::{grpc, lists};
use crate::event;
use crate::observe::{Framing, Observer, Seen};
use crate::wire::MESSAGE_BYTES_MAX;

/// How much of a message shows whether it is a list, or in gRPC, which task it is about.
const START_BYTES_MAX: usize = 4_096;

/// How the messages of a response are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON value.
    Json,
    /// Server-Sent Events.
    Events,
    /// gRPC's `Task`.
    GrpcTask,
    /// gRPC's `SendMessageResponse`, `StreamResponse` or `ListTasksResponse`.
    Grpc,
}

impl Format {
    /// Returns the format of the response to a gRPC call, if that shows tasks.
    pub fn of_grpc(path: &str) -> Option<Self> {
        match path.rsplit('/').next()? {
            "GetTask" | "CancelTask" => Some(Self::GrpcTask),
            "SendMessage" | "SendStreamingMessage" | "ListTasks" => Some(Self::Grpc),
            "SubscribeToTask" | "TaskSubscription" => Some(Self::Grpc),
            _ => None,
        }
    }
}

/// The reader of one response.
#[derive(Debug)]
pub struct Output {
    format: Format,
    asked: Asked,
    observer: Observer,
    lexer: Lexer,
    unit: Unit,
}

/// The current event, or the whole body.
#[derive(Debug, Default)]
struct Unit {
    held: Vec<u8>,
    /// Whether its start has been passed on, so that the rest follows.
    is_released: bool,
    has_list: bool,
    /// Whether it is news of another caller's task.
    is_hidden: bool,
}

impl Output {
    /// Creates a reader for the response to what was `asked`.
    pub fn new(format: Format, asked: Asked) -> Self {
        let framing = if format == Format::Events { Framing::Events } else { Framing::Json };
        let observer = Observer::new(framing);
        Self { format, asked, observer, lexer: Lexer::default(), unit: Unit::default() }
    }

    /// Returns whether the response may change. An event stream that starts no work can carry the
    /// responses to other requests.
    pub fn may_change(&self) -> bool {
        let Asked { lists, starts, is_unread, .. } = self.asked;
        lists || (self.format == Format::Events && !starts && !is_unread)
    }

    /// Reads more of the response, and returns the bytes to pass on. Unless the response
    /// [may change](Self::may_change), `found` gets each message of JSON that they complete.
    pub fn push(
        &mut self,
        bytes: Bytes,
        caller: &dyn Caller,
        found: &mut dyn FnMut(Seen),
    ) -> Result<Bytes, Unreadable> {
        match self.format {
            Format::Events if self.may_change() => {
                return self.push_events(&bytes, caller).map(Bytes::from);
            }
            _ if self.asked.lists => return self.hold(&bytes).map(|()| Bytes::new()),
            Format::Grpc | Format::GrpcTask => self.watch_grpc(&bytes, caller),
            Format::Json | Format::Events => self.watch(&bytes, caller, found),
        }
        // The result of a call may have a member of that name, but the call cannot list.
        let is_call = self.asked.starts && self.asked.methods == 1 && !self.asked.has_session;
        let may_list = is_call || self.asked.is_unread;
        if self.unit.has_list && !may_list { Err(Unreadable) } else { Ok(bytes) }
    }

    /// Returns what is held, at the end of an event or of the response.
    pub fn finish(&mut self, caller: &dyn Caller) -> Result<Vec<u8>, Unreadable> {
        let Unit { held, has_list, is_hidden, .. } = take(&mut self.unit);
        match self.format {
            _ if is_hidden || held.is_empty() || !self.may_change() => Ok(Vec::new()),
            Format::Events if !has_list => Ok(held),
            Format::Events => {
                let data = lists::narrowed(event::data(&held).trim(), caller, 0)?;
                Ok(event::with(&held, None, Some(&data)).into_bytes())
            }
            Format::Json => {
                let text = str::from_utf8(&held).map_err(|_| Unreadable)?;
                let json = text.trim_start_matches('\u{feff}').trim_start();
                lists::narrowed(json, caller, 0).map(String::into_bytes)
            }
            Format::Grpc | Format::GrpcTask => {
                let length = grpc::length(&held).filter(|_| held[0] == 0).ok_or(Unreadable)?;
                // gRPC-Web sends its trailers after the message.
                let (message, rest) = held.split_at_checked(length).ok_or(Unreadable)?;
                let page = grpc::narrowed(&message[grpc::PREFIX_BYTES..], caller)?;
                Ok([&page[..], rest].concat())
            }
        }
    }

    fn push_events(&mut self, mut rest: &[u8], caller: &dyn Caller) -> Result<Vec<u8>, Unreadable> {
        let mut passed = Vec::new();
        while let Some((token, text)) = self.lexer.read(&mut rest) {
            self.watch(text, caller, &mut drop);
            let is_filler =
                matches!(token, Token::LineFeed | Token::Line { field: Field::Comment, .. });
            if self.unit.is_released && self.unit.has_list {
                return Err(Unreadable);
            } else if self.unit.is_released || (is_filler && self.unit.held.is_empty()) {
                passed.extend_from_slice(text);
            } else {
                self.hold(text)?;
            }
            let may_pass = !(self.asked.lists || self.unit.has_list || self.unit.is_hidden);
            if token == Token::EventEnd {
                passed.append(&mut self.finish(caller)?);
            } else if may_pass && self.unit.held.len() > START_BYTES_MAX {
                passed.append(&mut self.unit.held);
                self.unit.is_released = true;
            }
        }
        Ok(passed)
    }

    fn hold(&mut self, bytes: &[u8]) -> Result<(), Unreadable> {
        self.unit.held.extend_from_slice(bytes);
        if self.unit.held.len() > MESSAGE_BYTES_MAX { Err(Unreadable) } else { Ok(()) }
    }

    fn watch(&mut self, bytes: &[u8], caller: &dyn Caller, found: &mut dyn FnMut(Seen)) {
        let Self { observer, asked, unit, .. } = self;
        observer.push(bytes, |seen| {
            unit.on_message(&seen, caller);
            let is_answer = seen.method.is_none() && (asked.methods > 0 || seen.id.is_some());
            if is_answer && !asked.lists && (seen.state.is_some() || seen.context.is_some()) {
                claim(seen.task.as_deref(), seen.context.as_deref(), asked, caller);
            }
            found(seen);
        });
        if let Some(seen) = observer.unfinished() {
            unit.on_message(&seen, caller);
        }
    }

    /// Reads the start of the first message. All later ones are about the same task.
    fn watch_grpc(&mut self, bytes: &[u8], caller: &dyn Caller) {
        let Unit { held, is_released, .. } = &mut self.unit;
        if *is_released {
            return;
        }
        held.extend(bytes.iter().take(START_BYTES_MAX));
        let Some(start) = grpc::length(held).and_then(|it| held.get(..it.min(START_BYTES_MAX)))
        else {
            return;
        };
        *is_released = true;
        if start[0] == 0 {
            let is_task = self.format == Format::GrpcTask;
            let (task, context) = grpc::announced(&start[grpc::PREFIX_BYTES..], is_task);
            claim(task, context, &self.asked, caller);
        }
    }
}

impl Unit {
    fn on_message(&mut self, seen: &Seen, caller: &dyn Caller) {
        let is_foreign = |id: &str| caller.owner(Kind::Task, id) == Owner::Another;
        let is_news = seen.method.as_deref().is_some_and(|it| it.starts_with("notifications/"));
        self.has_list |= seen.has_tasks;
        self.is_hidden |= is_news && seen.task.as_deref().is_some_and(is_foreign);
    }
}

/// Gives the caller what a response shows it. No request names another's task to the server, so an
/// ID that is known already has been issued twice.
fn claim(task: Option<&str>, context: Option<&str>, asked: &Asked, caller: &dyn Caller) {
    let creation = Some(asked).filter(|it| it.starts && it.methods == 1 && !it.names_task);
    if let Some(task) = task {
        caller.claim(Kind::Task, task, creation);
    }
    if let Some(context) = context
        && (creation.is_some() || caller.owner(Kind::Context, context) != Owner::Another)
    {
        caller.claim(Kind::Context, context, creation);
    }
}
