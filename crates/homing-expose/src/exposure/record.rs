//! Completes the record of an HTTP request from its response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use homing_api::Code;
use homing_api::calls::{CallKind, CallOutcome};
use homing_gateway::downstream::DeferredError;
use homing_mcp::headers::{LAST_EVENT_ID, SESSION_ID};
use homing_streams::calls::{CallSource, Feed, RunningCall};
use homing_streams::streams::RunningRequest;
use homing_types::permit::Permit;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::header::{CONTENT_LENGTH, HeaderName};
use hyper::{Method, Request, Response, StatusCode};

use super::failures::Tally;
use super::guard::{self, Refusal};
use super::inspection::BoxError;
use super::problem::ProblemCode;
use super::tasks::ScreenedBody;
use super::tools::ResponseBody;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The record of one request, which is written when this is dropped.
pub(super) struct Record {
    /// `None` once tool calls or a task are recorded in its place.
    pub(super) call: Option<RunningCall>,
    /// The bytes of the request's body that have been read.
    pub(super) received: Arc<AtomicU64>,
    /// The permit by which the request was judged.
    pub(super) permit: Arc<Permit>,
    calls: Arc<CallSource>,
    feed: Option<Box<Feed>>,
    is_head: bool,
    removed: Option<super::task_owners::TasksRemoved>,
    sent: u64,
    /// The response is whole after this many bytes, though hyper may not read its body to the end.
    whole_after: Option<u64>,
    /// Whether the caller may leave before that, as from an event stream.
    may_leave: bool,
}

impl Record {
    /// Starts the record, and continues the request's trace.
    pub(super) fn begin<B>(calls: &Arc<CallSource>, request: &mut Request<B>) -> Self {
        let mut call = calls.begin(CallKind::Http);
        call.set_request(request.method().as_str(), request.uri().path());
        let parent = request.headers().get(TRACEPARENT).and_then(|value| value.to_str().ok());
        if let Some(Ok(value)) = call.trace(parent).map(|next| next.parse()) {
            request.headers_mut().insert(TRACEPARENT, value);
        }
        if let Some(id) = request.headers().get(SESSION_ID) {
            calls.set_session(&mut call, id.as_bytes());
        }
        Self {
            feed: request.headers().get(LAST_EVENT_ID).and_then(|_| Feed::resumed(calls, &call)),
            call: Some(call),
            received: Arc::default(),
            removed: None,
            permit: calls.permit(),
            calls: calls.clone(),
            is_head: request.method() == Method::HEAD,
            sent: 0,
            whole_after: None,
            may_leave: false,
        }
    }

    /// Notes the response's head. A caller may leave one without a length, unless it is gRPC.
    pub(super) fn on_response(&mut self, response: &Response<impl Body>) {
        let status = response.status();
        let has_no_body = self.is_head
            || status.is_informational()
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        let length = || response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        self.whole_after =
            if has_no_body { Some(0) } else { response.body().size_hint().exact().or_else(length) };
        self.may_leave =
            self.whole_after.is_none() && guard::grpc_type(response.headers()).is_none();
        let Some(call) = &mut self.call else { return };
        call.status = Some(status.as_u16());
        self.removed = response.extensions().get().cloned();
        if let Some(Refusal { denial, .. }) = response.extensions().get::<Refusal>() {
            call.rule = Some(denial.rule.clone());
        }
        if let Some(ProblemCode(code)) = response.extensions().get::<ProblemCode>() {
            call.fail_with(code);
        } else if status.is_server_error() {
            call.outcome = CallOutcome::Failed;
        }
        call.on_grpc_status(response.headers());
    }

    fn on_frame(&mut self, frame: &Frame<Bytes>) {
        if let Some(data) = frame.data_ref() {
            self.sent += data.len() as u64;
            if let Some(feed) = &mut self.feed {
                feed.push(data);
            }
        } else if let Some((call, trailers)) = self.call.as_mut().zip(frame.trailers_ref()) {
            call.on_grpc_status(trailers);
        }
    }

    /// Fails if the permit has changed, and no longer allows the request.
    fn check_permit(&mut self) -> Result<(), BoxError> {
        let permit = self.calls.permit();
        if Arc::ptr_eq(&permit, &self.permit) {
            return Ok(());
        }
        if permit != self.permit
            && let Some(call) = &mut self.call
            && let (Some(method), Some(path)) = (&call.method, &call.path)
            && let Some(clause) = guard::revoking(&permit, method, path)
        {
            call.rule = Some(clause.rule.clone());
            call.fail(Code::PolicyDenied);
            // The request was served, and its caller sees only that the response breaks off.
            call.outcome = CallOutcome::Failed;
            return Err("the caller's rules no longer allow the request".into());
        }
        self.permit = permit;
        Ok(())
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let Some(call) = &mut self.call else { return };
        call.received_bytes = self.received.load(Ordering::Relaxed);
        call.sent_bytes = self.sent;
        call.tasks_removed = self.removed.as_ref().is_some_and(|removed| removed.is_set());
        let was_left = self.may_leave && !self.calls.is_broken();
        if !was_left && self.whole_after.is_none_or(|all| self.sent < all) {
            call.on_cut();
        }
    }
}

/// A response body that keeps its request counted as running, and counts its bytes.
///
/// It is not generic: with a boxed error among its parameters, rustc cannot prove that a future
/// which holds hyper's connection is `Send`.
pub(super) struct RecordedBody {
    pub(super) body: ResponseBody<ScreenedBody>,
    pub(super) error: DeferredError<BoxError>,
    pub(super) record: Record,
    pub(super) tally: Tally,
    pub(super) running: RunningRequest,
}

impl Body for RecordedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, error, record, tally, running } = self.get_mut();
        let frame = ready!(error.poll(body, cx));
        let is_last = match &frame {
            Some(Ok(frame)) => {
                // A response can last for hours, so a change of the rules is looked for at each
                // frame.
                if let Err(error) = record.check_permit() {
                    return Poll::Ready(Some(Err(error)));
                }

                record.on_frame(frame);
                if let Some(data) = frame.data_ref() {
                    running.on_data(data);
                }
                if let Some(trailers) = frame.trailers_ref() {
                    tally.on_trailers(trailers);
                }
                frame.is_trailers() || body.is_end_stream()
            }
            Some(Err(_)) => {
                // A body that has failed is recorded as cut, however many bytes it has sent.
                record.whole_after = None;
                record.may_leave = false;
                tally.fail();
                false
            }
            None => true,
        };

        if is_last {
            record.whole_after = Some(0);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
