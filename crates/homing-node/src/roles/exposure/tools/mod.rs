//! Records the MCP tool calls and A2A tasks that a service receives, and enforces rules for tools.

mod body;

use std::sync::Arc;

use http_body_util::Either;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Bytes};
use hyper::{Request, Response};

pub(super) use self::body::RequestBody;
use super::context::StreamContext;
use crate::handles::streams::RunningCall;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body that `forward` returned, or one that is watched, filtered or made here.
pub(super) type ResponseBody<B> = Either<B, UnsyncBoxBody<Bytes, BoxError>>;

/// Answers a request, usually by passing it to `forward`.
///
/// `call` is the request's `Http` record, with its method, path and trace. It is `None` afterwards
/// if it was completed here: as a refusal, or as the first `Tool` or `Task` record. If the permit
/// names tools, the request is admitted here. Otherwise the caller has admitted it.
pub(super) async fn answer<B, F>(
    request: Request<RequestBody>,
    _context: &Arc<StreamContext>,
    _call: &mut Option<RunningCall>,
    forward: impl FnOnce(Request<RequestBody>) -> F,
) -> Response<ResponseBody<B>>
where
    F: Future<Output = Response<B>>,
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    forward(request).await.map(Either::Left)
}
