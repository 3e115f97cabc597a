//! Passes the response to a screened request through its reader.

use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use homing_mcp::observe::{Framing, is_encoded};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::tasks::{Asked, Format, Output};
use http_body_util::{BodyExt, Either};
use hyper::Response;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::header::CONTENT_LENGTH;

use crate::exposure::announced::UpstreamBody;
use crate::exposure::directory::FileBody;
use crate::exposure::inspection::{BoxError, Budget, HeldBody, Json, Unheld};
use crate::exposure::task_owners::CallerTasks;
use crate::exposure::tools::{KnownMessages, mark_filtered};

/// The body of a response from a web server, a directory, the bridge or this node.
pub(crate) type ContentBody = Either<UpstreamBody, FileBody>;

/// What a request has settled about the reading of its response.
pub(crate) struct Reader {
    caller: CallerTasks,
    asked: Asked,
    grpc: Option<Format>,
    /// Whether the request may have been a call. Otherwise only an event stream can show tasks.
    is_call: bool,
}

impl Reader {
    pub(super) fn new(
        caller: CallerTasks,
        asked: Asked,
        grpc: Option<Format>,
        is_call: bool,
    ) -> Self {
        Self { caller, asked, grpc, is_call }
    }

    /// Wraps the body of a response, or returns why its list of tasks cannot be passed on.
    pub(crate) async fn read(
        self,
        mut response: Response<ContentBody>,
        budget: &Budget,
    ) -> Result<Response<ScreenedBody>, Unheld> {
        let format = self.grpc.or(match Framing::declared(response.headers()) {
            Some(Framing::Events) => Some(Format::Events),
            _ if self.asked.lists || self.asked.starts => Some(Format::Json),
            declared => declared.filter(|_| self.is_call).map(|_| Format::Json),
        });

        // A compressed list is refused, because unread it would show the tasks of other callers.
        let has_answer = response.status().is_success() && !response.body().is_end_stream();
        let is_compressed = is_encoded(response.headers());
        if has_answer && self.asked.lists {
            if is_compressed {
                return Err(Doubt::Encoding.into());
            }
            mark_filtered(response.headers_mut());
        }

        let Some(format) = format.filter(|_| has_answer && !is_compressed) else {
            return Ok(response.map(ScreenedBody::unread));
        };
        response.extensions_mut().insert(self.caller.removed.clone());

        let is_json_list = self.asked.lists && format == Format::Json;
        let output = Output::new(format, self.asked);
        if is_json_list {
            return Box::pin(narrowed(response, output, &self.caller, budget)).await;
        }

        let mut known = Weak::new();
        if output.may_change() {
            response.headers_mut().remove(CONTENT_LENGTH);
        } else if self.grpc.is_none() {
            let messages = Arc::<KnownMessages>::default();
            known = Arc::downgrade(&messages);
            response.extensions_mut().insert(messages);
        }

        let reading = Box::new(Reading { caller: self.caller, output, known, end: None });
        Ok(response.map(|body| ScreenedBody { body: Either::Left(body), reading: Some(reading) }))
    }
}

/// Reads a list to its end before the head goes on, so that a failure can still be told.
async fn narrowed(
    response: Response<ContentBody>,
    mut output: Output,
    caller: &CallerTasks,
    budget: &Budget,
) -> Result<Response<ScreenedBody>, Unheld> {
    let (head, body) = response.into_parts();
    let mut body = HeldBody::new(body.boxed_unsync(), budget, None);
    let mut list = Json::read(&mut body, caller.spool_folder()).await?;
    let own = output.push(list.text, caller, &mut drop).and_then(|_| output.finish(caller));
    list.text = own.map_err(|_| Doubt::Syntax)?.into();
    list.put_back(&mut body);
    Ok(Response::from_parts(head, ScreenedBody { body: Either::Right(body), reading: None }))
}

/// A body without the tasks of other callers.
pub(crate) struct ScreenedBody {
    body: Either<ContentBody, HeldBody>,
    reading: Option<Box<Reading>>,
}

struct Reading {
    caller: CallerTasks,
    output: Output,
    /// Spares the call log a second reading, for as long as that follows the response.
    known: Weak<KnownMessages>,
    /// What ended the body, once it has: its trailers, or nothing.
    end: Option<Option<Frame<Bytes>>>,
}

impl ScreenedBody {
    pub(crate) fn unread(body: ContentBody) -> Self {
        Self { body: Either::Left(body), reading: None }
    }

    fn may_change(&self) -> bool {
        self.reading.as_ref().is_some_and(|reading| reading.output.may_change())
    }
}

impl Body for ScreenedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, reading } = self.get_mut();
        let Some(Reading { caller, output, known, end }) = reading.as_deref_mut() else {
            return Pin::new(body).poll_frame(cx);
        };
        loop {
            if let Some(trailers) = end {
                return Poll::Ready(take(trailers).map(Ok));
            }
            let frame = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose()?;
            let passed = match frame.map(Frame::into_data) {
                Some(Ok(data)) => output.push(data, &*caller, &mut |seen| {
                    if let Some(known) = known.upgrade() {
                        known.push(seen);
                    }
                })?,
                last => {
                    *end = Some(last.and_then(Result::err));
                    output.finish(&*caller)?.into()
                }
            };
            if !passed.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(passed))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        !self.may_change() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.may_change() { SizeHint::default() } else { self.body.size_hint() }
    }
}
